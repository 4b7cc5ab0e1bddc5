//! Producing and consuming with the CLI: file encodings, line endings, keys, nulls and JSON round
//! trips.

use crate::harness::demo::Demo;
use serde_json::{Value, json};
use std::fmt::Write as _;

/// Returns the values of a single-partition topic, in order.
fn consume_values(demo: &Demo, topic: &str) -> Vec<String> {
    let stdout = demo.stdout_of(&["consume", topic, "--no-follow"]);
    stdout.lines().map(str::to_owned).collect()
}

/// Returns the records of a topic, sorted by partition and offset. The topic name is removed so
/// that copies compare equal.
fn consume_json(demo: &Demo, topic: &str) -> Vec<Value> {
    let stdout = demo.stdout_of(&["consume", topic, "--no-follow", "--format", "json"]);
    let mut records: Vec<Value> =
        stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    records.sort_by_key(|record| (record["partition"].as_u64(), record["offset"].as_u64()));
    for record in &mut records {
        assert_eq!(record["topic"], topic);
        record.as_object_mut().unwrap().remove("topic");
    }
    records
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn produce_reads_the_same_lines_from_any_editors_file_format() {
    let demo = Demo::start();
    for (number, file) in
        ["é\nb\n", "é\nb", "\u{feff}é\nb\n", "é\r\nb\r\n", "\u{feff}é\r\nb"].into_iter().enumerate()
    {
        let topic = format!("t{number}");
        demo.stdout_of(&["topic", "create", &topic]);
        let output = demo.run_produce(&[&topic, "-"], file);
        assert_eq!(output.status.code(), Some(0), "{file:?}: {output:?}");
        assert_eq!(consume_values(&demo, &topic), ["é", "b"], "{file:?}");
    }
    demo.stdout_of(&["topic", "create", "wide"]);
    let file = demo.data.path().join("utf16.txt");
    let produce = |text| {
        std::fs::write(&file, utf16(text)).unwrap();
        demo.run(&["produce", "wide", file.to_str().unwrap()])
    };
    let output = produce("ab\ncd\n");
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("UTF-16 without a byte order mark"), "{stderr}");
    assert!(produce("\u{feff}é\r\nb\r\n").status.success());
    assert_eq!(consume_values(&demo, "wide"), ["é", "b"]);
}

#[test]
fn consumed_output_can_be_produced_again() {
    let demo = Demo::start();
    let mut lines = String::new();
    for (key, value) in [
        (json!("a"), json!("plain")),
        (json!("a"), json!("")),
        (json!("a"), json!(null)),
        (json!(null), json!("no key")),
        (json!(null), json!(null)),
        (json!(""), json!("line\r\nend\r")),
    ] {
        let record = json!({ "key": key, "value": value, "timestamp": 17 });
        writeln!(lines, "{record}").unwrap();
    }
    lines += r#"{"key":"AP8=","key_encoding":"base64","value":"/w==","value_encoding":"base64",
        "headers":[{"name":"h","value":null},{"name":"h","value":"/w==","encoding":"base64"}]}"#
        .replace('\n', "")
        .as_str();
    lines += "\n\n";
    for topic in ["first", "second", "third"] {
        demo.stdout_of(&["topic", "create", topic, "-p", "3"]);
    }
    let output = demo.run_produce(&["first", "--input", "json"], &lines);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let sent = consume_json(&demo, "first");
    assert_eq!(sent.len(), 7);
    let binary = sent.iter().find(|record| record["key_encoding"] == "base64").unwrap();
    assert_eq!((&binary["key"], &binary["value"]), (&json!("AP8="), &json!("/w==")));
    assert_eq!(binary["headers"][0], json!({ "name": "h", "value": null }));
    assert!(sent.iter().any(|record| record["value"].is_null() && record["key"] == "a"));

    let consumed = demo.stdout_of(&["consume", "first", "--no-follow", "--format", "json"]);
    let output = demo.run_produce(&["second", "--input", "json"], &consumed);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert_eq!(consume_json(&demo, "second"), sent);

    // Without `--input json`, the lines are sent as plain values and the command prints a note.
    let output = demo.run_produce(&["third"], &consumed);
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(stderr.contains("--input json"), "{stderr}");
}

#[test]
fn keys_are_taken_verbatim_from_input_lines() {
    let demo = Demo::start();
    demo.stdout_of(&["topic", "create", "keys"]);
    for (args, line) in [
        (&["--key-separator", r"\t"][..], "tab\tx"),
        (&["--key-field", "k"], r#"{"k":100000000000000000000001}"#),
        (&["--key-field", "a.b"], r#"{"a":{"b":"in"}}"#),
        (&["--key-separator", ":", "--tombstone"], "gone:"),
        (&["--key-separator", ":", "--null-marker", "-"], "-:x"),
        (&["-k", "any", "-p", "-1"], "x"),
    ] {
        let output = demo.run_produce(&[&["keys"], args].concat(), line);
        assert_eq!(output.status.code(), Some(0), "{args:?}: {output:?}");
    }
    let records = consume_json(&demo, "keys");
    let keys: Vec<&Value> = records.iter().map(|record| &record["key"]).collect();
    let expected = json!(["tab", "100000000000000000000001", "in", "gone", null, "any"]);
    assert_eq!(json!(keys), expected);
    assert_eq!((&records[0]["value"], &records[3]["value"]), (&json!("x"), &Value::Null));
}

#[test]
fn lines_before_a_bad_one_are_kept() {
    let demo = Demo::start();
    demo.stdout_of(&["topic", "create", "lines"]);
    let lines = "a:1\nb:2\nbad\nc:3\n";
    let output = demo.run_produce(&["lines", "--key-separator", ":", "--format", "json"], lines);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let error: Value = serde_json::from_slice(&output.stderr).unwrap();
    assert_eq!(error["error"]["message"], "line 3 has no separator \":\"");
    let summary: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((&summary["records"], &summary["unsent"]), (&json!(2), &json!(0)));
    assert_eq!(consume_values(&demo, "lines"), ["1", "2"]);
}

#[test]
fn quiet_commands_print_only_the_requested_output() {
    let demo = Demo::start();
    assert_eq!(demo.stdout_of(&["-q", "topic", "create", "quiet", "-c", "retention.ms=-1"]), "");
    let output = demo.run_produce(&["quiet", "-q"], "x\ny\nz\n");
    assert_eq!((output.status.code(), output.stdout.len()), (Some(0), 0), "{output:?}");
    assert!(output.stderr.is_empty(), "{output:?}");
    assert_eq!(demo.stdout_of(&["-q", "consume", "quiet", "--no-follow"]), "x\ny\nz\n");
    assert!(demo.stdout_of(&["-q", "topic", "list"]).contains("quiet"));
    let altered =
        demo.json(&["-q", "topic", "alter", "quiet", "-c", "retention.ms=86400005", "--yes"]);
    assert_eq!(altered[0]["value"], "86400005", "-q does not suppress JSON output");

    // All commands accept the same syntax for positions.
    assert_eq!(
        demo.stdout_of(&["-q", "topic", "trim", "quiet", "-p", "0", "--before", "-2", "--yes"]),
        ""
    );
    assert_eq!(demo.stdout_of(&["consume", "quiet", "--no-follow", "-p", "-1"]), "y\nz\n");
    assert_eq!(demo.stdout_of(&["consume", "quiet", "--no-follow", "-o", "@2020-01-01"]), "y\nz\n");
    assert_eq!(demo.stdout_of(&["-q", "topic", "add-partitions", "quiet", "-p", "2"]), "");
}
