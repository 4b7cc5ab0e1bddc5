//! `ottla schema`, and `ottla produce` with the schemas of the built-in registry.

use super::selection::{produce_lines, single_node, words};
use crate::harness::cli::code_and_stderr;
use crate::harness::demo::Demo;
use serde_json::{Value, json};
use std::fs::{self, File};
use tempfile::TempDir;

/// A node, and a directory with schema files in which commands run.
struct Project {
    demo: Demo,
    dir: TempDir,
}

impl Project {
    fn new() -> Self {
        let order = |more: &str| {
            format!(
                r#"{{"type":"record","name":"Order","fields":[{{"name":"id","type":"string"}}{more}]}}"#
            )
        };
        let proto = |body: &str| format!("syntax = \"proto3\";\npackage shop;\n{body}\n");
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("v1.avsc", format!("\u{feff}{}\r\n", order(""))),
            ("v2.avsc", order(r#",{"name":"count","type":"int","default":1}"#)),
            ("breaking.avsc", order(r#",{"name":"city","type":"string"}"#)),
            ("avro.json", order("")),
            ("string.avsc", r#""string""#.to_owned()),
            ("unit.proto", proto("message Unit { string name = 1; }")),
            ("money.proto", proto("import \"unit.proto\"; message Money { Unit unit = 1; }")),
            (
                "bill.proto",
                proto("import \"money.proto\"; message Other {} message Bill { Money sum = 1; }"),
            ),
        ] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        Self { demo: single_node(), dir }
    }

    /// Runs `ottla schema` commands, and checks the exit code and a part of the output of each.
    fn expect(&self, steps: &[(&str, i32, &str)]) {
        for (args, code, expected) in steps {
            let mut command = self.demo.command(&words(&format!("schema {args}")));
            let stdin = File::open(self.dir.path().join("v2.avsc")).unwrap();
            let output = command.current_dir(&self.dir).stdin(stdin).output().unwrap();
            let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            assert_eq!(output.status.code(), Some(*code), "{args}: {text}");
            assert!(text.contains(expected) && !text.contains(r#""outcome""#), "{args}: {text}");
        }
    }

    /// Produces to the topic `t`, and returns its last record in decoded form.
    fn produce(&self, flags: &str, input: &str) -> Value {
        produce_lines(&self.demo, &format!("t {flags}"), input);
        self.demo.json(&words("consume t -e -o -1 --decode"))
    }
}

#[test]
fn a_check_agrees_with_a_registration_throughout_the_life_of_a_subject() {
    Project::new().expect(&[
        ("list", 0, "no subjects yet"),
        ("check a/b?%é v1.avsc", 0, "no version to compare"),
        ("register a/b?%é v1.avsc", 0, "version 1 of a/b?%é, with id 1"),
        ("register s v1.avsc", 0, "with id 1"),
        ("check s breaking.avsc", 5, "city"),
        ("register s breaking.avsc --format json", 5, "city"),
        ("check s avro.json --format json", 5, r#""accepted":false"#),
        ("register s avro.json", 5, "--type avro"),
        ("check s missing.avsc", 3, "missing.avsc"),
        ("check s -", 2, "--type"),
        ("check .. v1.avsc", 2, "a subject cannot be"),
        ("mode s --set readonly", 0, "is now READONLY"),
        ("check s v1.avsc", 0, "would accept"),
        ("check s v2.avsc", 5, "READONLY mode"),
        ("register s v2.avsc", 5, "schema mode"),
        ("mode s --reset", 0, "READWRITE (inherited)"),
        ("register s - --type avro", 0, "version 2 of s, with id 2"),
        ("compatibility --set none", 0, "the registry is now NONE"),
        ("compatibility s", 0, "NONE (inherited)"),
        ("check s breaking.avsc", 0, "would accept"),
        ("get s", 0, "count"),
        ("get s --version 3", 3, "schema describe"),
        ("delete s --version 2 --yes", 0, "deleted version 2 of s"),
        ("describe s", 0, "2   2  avro  deleted"),
        ("get --id 2", 0, "count"),
        ("delete s --version 2 --permanent --yes", 0, "permanently"),
        ("get s --version 2", 3, "not found"),
        ("mode s --set import", 5, "--force"),
        ("mode s --set import --force", 0, "IMPORT"),
        ("register s v2.avsc --id 70 --version 9", 0, "version 9 of s, with id 70"),
        ("delete s --permanent --format json --yes", 0, r#""deleted":[1,9]"#),
        ("describe s", 3, "schema list"),
        ("register u\u{202e} unit.proto", 0, r"u\u{202e}"),
        ("delete u\u{202e} --yes", 0, "all versions"),
        ("list --deleted", 0, r"u\u{202e}"),
        ("check m money.proto --reference unit.proto=u\u{202e}", 5, "a deleted version"),
        ("register m money.proto --reference unit.proto=u\u{202e}", 5, "a deleted version"),
        ("list --format json", 0, r#"["a/b?%é"]"#),
    ]);
}

#[test]
fn produced_json_is_encoded_and_what_was_decoded_can_be_produced_again() {
    let project = Project::new();
    project.demo.stdout_of(&words("topic create t -p 1"));
    project.expect(&[
        ("register t-value v1.avsc", 0, "id 1"),
        ("register t-value v2.avsc", 0, "id 2"),
        ("register t-key string.avsc", 0, "id 3"),
        ("register urn:unit unit.proto", 0, "id 4"),
        ("register money money.proto --reference unit.proto=urn:unit", 0, "id 5"),
        ("register bill bill.proto --reference money.proto=money:1", 0, "id 6"),
    ]);
    let order = project.produce("--value-schema --key-schema --key-field id", r#"{"id":"7"}"#);
    assert_eq!(order["key"], "\0\0\0\0\x03\x027");
    assert_eq!(order["value"], "\0\0\0\0\x02\x027\x02");
    let old = project.produce("--value-schema-version 1", "{\"id\":\"7\"}\n\n");
    assert_eq!(old["value"], "\0\0\0\0\x01\x027");
    for (flags, expected) in [("--input json", &old), ("--input json --value-schema-id 2", &order)]
    {
        assert_eq!(project.produce(flags, &old.to_string())["value"], expected["value"], "{flags}");
    }
    assert_eq!(project.produce("--value-schema -K : -Z", "k:")["value"], Value::Null);

    let flags = "--value-schema-subject bill --value-schema-message shop.Bill";
    let bill = project.produce(flags, r#"{"sum":{"unit":{"name":"EUR"}}}"#);
    let mut form = bill["value_schema"].clone();
    assert_eq!(form["message"], "shop.Bill");
    for id in [json!(6), project.demo.json(&words("schema get bill"))["guid"].take()] {
        form["id"] = id;
        let stale = json!({ "name": "__value_schema_id", "value": "\0\0\0\0\x01" });
        let line = json!({ "value_schema": form, "headers": [stale] });
        let copy = project.produce("--input json", &line.to_string());
        assert_eq!((&copy["value"], &copy["headers"]), (&bill["value"], &json!([])));
    }

    for (flags, input, exit, parts) in [
        (
            "--value-schema",
            "{\"id\":\"a\"}\n{\"id\":\"b\",\"count\":[]}",
            1,
            ["line 2 has a value", "count"],
        ),
        ("--key-schema -k ada", "v", 1, ["line 1 has a key", "double quotes"]),
        ("--value-schema-subject none", "", 3, ["'none'", "schema register"]),
        ("--input json", r#"{"key_schema":{"id":99,"decoded":1}}"#, 3, ["line 1", "99"]),
        (
            "--input json",
            r#"{"value":1,"value_schema":{"id":1}}"#,
            1,
            ["line 1", "value_schema.decoded"],
        ),
    ] {
        let (code, stderr) =
            code_and_stderr(project.demo.run_produce(&words(&format!("t {flags}")), input));
        assert!(
            code == exit && parts.iter().all(|it| stderr.contains(it)),
            "{flags}: {code} {stderr}"
        );
    }
}
