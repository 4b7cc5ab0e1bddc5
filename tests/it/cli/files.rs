//! The files that commands read: records in every format, plans, declarations and settings.

use crate::harness::cli::{code_and_stderr, ottla};
use crate::harness::demo::Demo;
use crate::harness::http::gzip;
use serde_json::{Value, json};
use std::io::Write as _;
use std::process::Stdio;

/// Returns `text` as Notepad, PowerShell and Excel for Mac save it.
pub fn saved_forms(text: &str) -> [Vec<u8>; 3] {
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    [windows.into(), utf16, text.replace('\n', "\r").into()]
}

fn start_node() -> Demo {
    let demo = Demo::start_with(tempfile::tempdir().unwrap(), &["-n", "1"]);
    demo.stdout_of(&["topic", "create", "t"]);
    demo
}

/// Runs a command with a file as its last argument, and returns the exit code and standard error.
fn run_with_file(demo: &Demo, command: &str, content: impl AsRef<[u8]>) -> (i32, String) {
    let file = demo.data.path().join("input");
    std::fs::write(&file, content).unwrap();
    let args: Vec<&str> = command.split_whitespace().chain(file.to_str()).collect();
    let output = demo.run(&args);
    code_and_stderr(output)
}

/// A topic whose new records are returned by each call of `produce`.
struct Topic {
    demo: Demo,
    seen_bytes: usize,
}

impl Topic {
    /// Produces a file, and returns the exit code, standard error and the new records as
    /// `key=value` lines.
    fn produce_file(&mut self, flags: &str, content: impl AsRef<[u8]>) -> (i32, String, Vec<u8>) {
        let (code, stderr) = run_with_file(&self.demo, &format!("produce t {flags}"), content);
        let mut all = self.demo.run(&["consume", "t", "--no-follow", "-f", "%k=%v\n"]).stdout;
        let seen_bytes = std::mem::replace(&mut self.seen_bytes, all.len());
        (code, stderr, all.split_off(seen_bytes))
    }

    #[track_caller]
    fn assert_stores(
        &mut self,
        flags: &str,
        content: impl AsRef<[u8]>,
        expected: impl AsRef<[u8]>,
    ) {
        let (code, stderr, records) = self.produce_file(flags, content);
        assert_eq!(code, 0, "{stderr}");
        assert_eq!(
            records.escape_ascii().to_string(),
            expected.as_ref().escape_ascii().to_string()
        );
    }
}

#[test]
fn produce_reads_every_format_however_it_was_saved() {
    let mut topic = Topic { demo: start_node(), seen_bytes: 0 };
    topic.assert_stores("", [gzip("a\nb"), gzip("c\nd\n")].concat(), "=a\n=bc\n=d\n");
    topic.assert_stores("", "a\rb\r\r\nc\n", "=a\rb\n=c\n");
    topic.assert_stores("", "a\rb\r", "=a\n=b\n");
    topic.assert_stores("-K :", "ada:call\rbob:no\n", "ada=call\rbob:no\n");
    topic.assert_stores("-K :", "k:v\r\n\r\n", "k=v\n");
    topic.assert_stores("--encoding utf-16le", b"\xe9\0\n\0b\0", "=é\n=b\n");
    topic.assert_stores("--encoding utf-16", b"\xfe\xff\0\xe9\0\n\0b", "=é\n=b\n");
    // The second input is two Chinese characters, without a NUL byte.
    for unmarked in [b"\0a\0\n", b"\x4e\x2d\x65\x87"] {
        let (code, error, records) = topic.produce_file("--encoding utf-16", unmarked);
        assert!(code != 0 && records.is_empty() && error.contains("utf-16be"), "{error}");
    }
    topic.assert_stores("--input binary", b"\x1f\x8b\x08\0\r\n", b"=\x1f\x8b\x08\0\r\n");
    let (code, notes, records) = topic.produce_file("", b"a\ncaf\xe9\n");
    assert_eq!((code, &records[..]), (0, &b"=a\n=caf\xe9\n"[..]));
    assert!(notes.contains("line 2 is not valid UTF-8"), "{notes}");

    let array =
        "[\n  {\"id\": \"1\", \"name\": \"Zoë\"},\n  {\"id\": \"2\", \"name\": \"a;b\"}\n]\n";
    let table = "id;name\n1;Zoë\n2;\"a;b\"\n";
    let keyed = "1={\"id\":\"1\",\"name\":\"Zoë\"}\n2={\"id\":\"2\",\"name\":\"a;b\"}\n";
    for (flags, text) in [("--key-field id", array), ("--input csv --key-field id", table)] {
        for content in saved_forms(text).into_iter().chain([gzip(text)]) {
            topic.assert_stores(flags, content, keyed);
        }
    }
    topic.assert_stores("--input csv --key-field id", table.replace('\n', "\r"), keyed);
    let ansi = b"id;name\r\n1;Zo\xeb\r\n2;\"a;b\"\r\n";
    topic.assert_stores("--input csv --key-field id --encoding windows-1252", ansi, keyed);
    topic.assert_stores("--input csv --null-marker -", "a,b\n-,\n", "={\"a\":null,\"b\":\"\"}\n");
    topic.assert_stores("", array, keyed.replace("1=", "=").replace("2=", "="));
    topic.assert_stores("--input json", r#"[{"key":"k","value":"v"},{"value":7}]"#, "k=v\n=7\n");
    let kcat =
        b"{\"topic\":\"t\",\"tstype\":\"unknown\",\"ts\":-1,\"key\":\"k\",\"payload\":\"\xff\"}\n";
    topic.assert_stores("--input json", kcat, b"k=\xff\n");
    topic.assert_stores(
        "--input csv --key-field index",
        ",a\n0,b\n",
        "0={\"index\":\"0\",\"a\":\"b\"}\n",
    );
    let flags = "--input csv --key-field id --types n=number";
    topic.assert_stores(flags, "ID,N\n1,2\n", "1={\"ID\":\"1\",\"N\":2}\n");
    let joined = saved_forms("\"id\";\"name\"\n1;Zoë\n2;\"a;b\"\n")[1].repeat(2);
    topic.assert_stores("--input csv --key-field id", joined, keyed.repeat(2));
    let flags = "--input csv --columns x,y --skip-lines 1";
    let (code, notes, _) = topic.produce_file(flags, "a,b\n1,2\n".repeat(2));
    assert!(code == 0 && notes.contains("line 3 repeats a skipped line"), "{notes}");
    topic.assert_stores("--input json-values", "[1, [2]]", "=1\n=[2]\n");
    let (code, notes, records) = topic.produce_file("", "[1, [2]]\n");
    assert_eq!((code, &records[..]), (0, &b"=[1, [2]]\n"[..]));
    assert!(notes.contains("--input json-values"), "{notes}");

    let compressed = gzip("a\nb\nc");
    for (flags, content, stored, expected) in [
        ("", &compressed[..compressed.len() - 4], "=a\n=b\n", "gzip data is truncated"),
        ("", &zstd::encode_all(&b"a\n"[..], 1).unwrap(), "", "the input is binary"),
        ("--input csv", b"PK\x03\x04\x14\0", "", "save a spreadsheet as CSV"),
        (
            "--input csv",
            b"a,b\n1,2\nb,a\n3,4\n",
            "={\"a\":\"1\",\"b\":\"2\"}\n",
            "line 3 is a header",
        ),
        ("--input csv", ansi, "", "windows-1252"),
        ("--input csv --key-field key", table.as_bytes(), "", "the columns are id, name"),
        ("--input csv --key-field id", b"ID,Id\n1,2\n", "", r#"could be "ID" or "Id""#),
        ("--input csv --key id", table.as_bytes(), "", "--key-field"),
        ("--input json", table.as_bytes(), "", "--input csv"),
        ("--input json", array.as_bytes(), "", "--input json-values"),
        ("--key-field a", br#"[{"a":1},{},{"a":3}]"#, "1={\"a\":1}\n", "element 2 has no field"),
    ] {
        let (code, error, records) = topic.produce_file(flags, content);
        assert_eq!((code, String::from_utf8(records).unwrap().as_str()), (1, stored), "{error}");
        assert!(error.contains(expected), "{error}");
    }
    let literal = topic.demo.run(&["produce", "t", "it's"]);
    let error = String::from_utf8(literal.stderr).unwrap();
    assert!(literal.status.code() == Some(3) && error.contains(r"echo 'it'\''s' | "), "{error}");
}

#[test]
fn produce_keeps_every_part_of_the_records_that_rpk_prints() {
    let mut topic = Topic { demo: start_node(), seen_bytes: 0 };
    let pretty = r#"{
  "topic": "orders",
  "key": "Zoë",
  "value": "{\"a\": \"\u003c\"}",
  "headers": [
    {
      "key": "via",
      "value": "web"
    },
    {
      "key": "via",
      "value": ""
    }
  ],
  "timestamp": 17,
  "partition": 2,
  "offset": 5
}
"#;
    let compact = r#"{"topic":"orders","key":"gone","timestamp":18,"partition":2,"offset":6}
{"topic":"orders","value":"","timestamp":19,"partition":2,"offset":7}
"#;
    topic.demo.stdout_of(&["topic", "alter", "t", "-c", "retention.ms=-1"]);
    let stored = "Zoë={\"a\": \"<\"}\n";
    topic.assert_stores("--input rpk", pretty, stored);
    let (code, notes, _) = topic.produce_file("--input rpk", compact.repeat(2));
    assert_eq!((code, notes.matches("tombstones").count()), (0, 1), "{notes}");
    let lines = topic.demo.stdout_of(&["consume", "t", "-n", "3", "--format", "json"]);
    let records = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let parts = records.map(|record| {
        json!([record["timestamp"], record["key"], record["value"], record["headers"]])
    });
    let headers = json!([{"name": "via", "value": "web"}, {"name": "via", "value": ""}]);
    assert_eq!(
        parts.collect::<Value>(),
        json!([[17, "Zoë", "{\"a\": \"<\"}", headers], [18, "gone", null, []], [19, null, "", []]])
    );
    for content in saved_forms(&pretty.repeat(2)) {
        topic.assert_stores("--input rpk", content, stored.repeat(2));
    }
    topic.assert_stores("--input rpk-lossy", r#"{"value":"\ufffd"}"#, "=\u{fffd}\n");
}

#[test]
fn produce_does_not_silently_misread_the_output_of_other_tools() {
    let mut topic = Topic { demo: start_node(), seen_bytes: 0 };
    let record = |fields: &str| format!(r#"{{"topic":"t",{fields},"partition":0,"offset":0}}"#);
    let rpk = |fields: &str| record(&format!(r#"{fields},"timestamp":-1"#));
    let plain = rpk(r#""value":"v""#);
    let with_header = rpk(r#""value":"v","headers":[{"key":"a","value":"b"}]"#);
    let kcat = record(r#""ts":-1,"key":null,"payload":"v""#);
    let kaf = record(r#""timestamp":"2026-01-01T00:00:00Z","key":"k","payload":{"a":1}"#);
    let kafkactl = r#"{"Partition":0,"Offset":0,"Value":"/w=="}"#.to_owned();
    for (format, content, exit, expected) in [
        ("json", &with_header, 1, "--input rpk"),
        ("json", &format!("{{}}\n{with_header}"), 1, "--input rpk"),
        ("json", &plain, 0, "--input rpk"),
        ("text", &with_header, 0, "--input rpk"),
        ("text", &kcat, 0, "--input json"),
        ("rpk", &r#"{"key":"k"}"#.to_owned(), 1, "neither a value nor an offset"),
        ("rpk", &kcat, 1, "--input json"),
        ("rpk", &rpk(r#""value":"/w==","value_encoding":"base64""#), 1, "--input json"),
        ("rpk", &rpk(r#""key":"k","value_size":3"#), 1, "--meta-only"),
        ("rpk", &rpk(r#""key":"\ufffd""#), 1, "a key with U+FFFD"),
        ("rpk", &rpk(r#""value":"\u0000\ufffd""#), 1, "a value with U+FFFD"),
        ("rpk", &rpk(r#""headers":[{"key":"a","value":"\ufffd"}]"#), 1, "a header with U+FFFD"),
        ("json", &record(r#""key":null,"value":"dGVh""#), 0, "value_encoding"),
        ("json", &kaf, 1, "kcat -J"),
        ("json", &kafkactl, 1, "kcat -J"),
    ] {
        let (code, stderr, _) = topic.produce_file(&format!("--input {format}"), content);
        assert!(code == exit && stderr.contains(expected), "{format} {content}: {stderr}");
    }
}

#[test]
fn produce_sends_a_record_while_its_pipe_is_still_open() {
    let demo = start_node();
    for (offset, (format, start, rest, expected)) in [
        ("text", b"a\n".to_vec(), "", "a\n"),
        ("text", gzip("b\n"), "", "b\n"),
        ("json-values", b"[{\"a\": 1}".to_vec(), "]", "{\"a\":1}\n"),
        ("csv", b"a,b\r\n1,2\r\n".to_vec(), "", "{\"a\":\"1\",\"b\":\"2\"}\n"),
        ("rpk", b"{\n  \"value\": \"c\"\n}\n".to_vec(), "", "c\n"),
    ]
    .into_iter()
    .enumerate()
    {
        let mut command = demo.command(&["produce", "-q", "--topic", "t", "--input", format]);
        let mut producer = command.stdin(Stdio::piped()).spawn().unwrap();
        let mut input = producer.stdin.take().unwrap();
        input.write_all(&start).unwrap();
        assert_eq!(
            demo.stdout_of(&["consume", "t", "-o", &offset.to_string(), "-n", "1"]),
            expected
        );
        input.write_all(rest.as_bytes()).unwrap();
        drop(input);
        assert!(producer.wait().unwrap().success(), "{format}");
    }
}

#[test]
fn a_declaration_resets_unlisted_topic_settings_only_with_prune() {
    let demo = start_node();
    let topic = "[topics.a]\npartitions = 1\nreplication_factor = 1\n";
    let config_after = |command, settings: &str| {
        assert_eq!(run_with_file(&demo, command, format!("{topic}{settings}")).0, 0);
        demo.json(&["cluster", "export"])["topics"]["a"]["config"].clone()
    };
    config_after("cluster apply", "config.retention.ms = -1\n");
    let other = "config.segment.ms = 5000\n";
    let both = json!({ "retention.ms": "-1", "segment.ms": "5000" });
    assert_eq!(config_after("cluster apply", other), both);
    assert_eq!(config_after("cluster apply --prune", other), json!({ "segment.ms": "5000" }));
}

#[test]
fn a_declaration_with_defaults_for_topics_changes_nothing_the_second_time() {
    let demo = start_node();
    let path = demo.data.path().join("cluster.toml");
    let apply = |file: &str, flags: &[&str]| {
        std::fs::write(&path, file).unwrap();
        demo.stdout_of(
            &[&["cluster", "apply", "--prune", path.to_str().unwrap()][..], flags].concat(),
        )
    };
    let config = |name: &str| demo.json(&["cluster", "export"])["topics"][name]["config"].take();
    let topic = "[topics.a]\nconfig.segment.ms = 5000\n";
    let file = format!(
        "{topic}[settings]\nnew-topic-settings = 'cleanup.policy=delete, compact,retention.ms=-1'"
    );
    let planned = apply(&file, &["--dry-run"]);
    assert_eq!(apply(&file, &[]), planned);
    assert_eq!(apply(&file, &[]), "");
    let expected =
        json!({"cleanup.policy": "delete,compact", "retention.ms": "-1", "segment.ms": "5000"});
    assert_eq!(config("a"), expected);

    // The export says that the older topic does not have the defaults.
    assert_eq!(config("t"), json!({"cleanup.policy": "delete", "retention.ms": "604800000"}));
    assert_eq!(apply(&demo.stdout_of(&["cluster", "export"]), &[]), "");

    let planned = apply(topic, &["--dry-run"]);
    assert!(planned.contains("retention.ms from -1 to default (604800000)"), "{planned}");
    assert_eq!(apply(topic, &[]), planned);
    assert_eq!(config("a"), json!({"segment.ms": "5000"}));
}

#[test]
fn a_declaration_uses_default_counts_only_for_new_topics() {
    let demo = start_node();
    for file in [
        "[topics.a]\npartitions = 3",
        "[topics.b]\n[settings]\nnew-topic-partitions = 2",
        "[topics.a]\n[topics.c]\n[topics.t]\n[offsets.g.c]\n1 = 0",
    ] {
        assert_eq!(run_with_file(&demo, "cluster apply", file), (0, String::new()));
    }
    let topics = demo.json(&["cluster", "export"])["topics"].take();
    for (name, partitions) in [("a", 3), ("b", 2), ("c", 2), ("t", 1)] {
        assert_eq!(topics[name]["partitions"], partitions, "{name}");
    }
}

#[test]
fn a_declaration_creates_the_registry_and_never_prunes_its_settings() {
    let demo = start_node();
    let topic = "[topics._schemas]\npartitions = 1\nreplication_factor = 1\n";
    let settings = "config.cleanup.policy = 'compact'\nconfig.flush.policy = 'always'\n\
                    config.schema.registry.builtin = true\n";
    for file in [format!("{topic}{settings}"), topic.to_owned()] {
        let result = run_with_file(&demo, "cluster apply --prune", file);
        assert_eq!(result.0, 0, "{result:?}");
        let config = demo.json(&["cluster", "export"])["topics"]["_schemas"]["config"].take();
        assert_eq!(config.as_object().unwrap().len(), 3, "{config}");
    }
}

#[test]
fn a_declaration_warns_before_a_queue_leaves_a_topic() {
    let demo = start_node();
    let file = |topics| {
        format!(
            "[topics.a]\npartitions = 1\nreplication_factor = 1\n[queues.q]\ntopics = {topics}\n"
        )
    };
    assert_eq!(run_with_file(&demo, "cluster apply", file("['a']")).0, 0);
    assert_eq!(run_with_file(&demo, "produce a", "job\n").0, 0);
    let result = run_with_file(&demo, "cluster apply --prune --dry-run", file("[]"));
    assert!(
        format!("{result:?}").contains("queue q would skip 1 unfinished job of topic a"),
        "{result:?}"
    );
    let (code, error) = run_with_file(&demo, "cluster apply --prune", file("[]"));
    assert!(code == 2 && error.contains("pass --yes"), "{error}");
}

#[test]
fn a_declaration_is_validated_in_full_before_anything_changes() {
    let demo = start_node();
    let topic = |name: &str, partitions: u32, factor: u32| {
        format!("[topics.{name}]\npartitions = {partitions}\nreplication_factor = {factor}\n")
    };
    let before = demo.stdout_of(&["cluster", "export"]);
    let invalid = [topic("a", 1, 1), topic("b", 5000, 1), topic("c", 1, 2), topic("t", 1, 1)]
        .concat()
        + "config.retension.ms = 1\n[settings]\nlog-levle = 'warn'\n";
    let acl = "[[access_rules]]\nprincipal = 'User:a'\nhost = '*'\npermission = 'allow'\n\
               operation = 'read'\nresource = 'topic'\nname = 'a'\nis_prefix = false\n";
    for command in ["cluster apply --dry-run", "cluster apply"] {
        let (code, error) = run_with_file(&demo, command, &invalid);
        assert_eq!(code, 2, "{error}");
        for problem in
            ["b: 5000 partitions", "c: replication factor 2", "retention.ms", "log-level"]
        {
            assert!(error.contains(problem), "{error}");
        }
        let (code, error) = run_with_file(&demo, command, topic("a", 1, 1) + acl);
        assert!(code != 0 && error.contains("unsecured"), "{error}");
    }
    let valid = topic("a", 2, 1) + "config.retention.ms = 1000\n[settings]\ntrace-every = 7\n";
    assert_eq!(run_with_file(&demo, "cluster apply --dry-run", &valid).0, 0);
    assert_eq!(demo.stdout_of(&["cluster", "export"]), before);

    assert_eq!(run_with_file(&demo, "cluster apply", &valid), (0, String::new()));
    let exported = demo.json(&["cluster", "export"]);
    assert_eq!(exported["topics"]["a"]["config"], json!({ "retention.ms": "1000" }));
    assert_eq!(exported["settings"], json!({ "trace-every": "7" }));
    for content in [valid, format!("{exported:#}")].iter().flat_map(|text| saved_forms(text)) {
        let (code, notes) = run_with_file(&demo, "cluster apply", content);
        assert!(code == 0 && notes.contains("already matches"), "{notes}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_plan_that_lists_each_partition_once_is_accepted() {
    let demo = start_node();
    let entry = json!({ "topic": "t", "partition": 0, "replicas": [1] });
    let plan = |entries: &[&Value]| json!({ "version": 1, "partitions": entries });
    for content in saved_forms(&format!("{:#}", plan(&[&entry]))) {
        assert_eq!(run_with_file(&demo, "partition move --plan", content), (0, String::new()));
    }
    let topics = json!({ "topics": [{ "topic": "t" }] });
    let repeated = plan(&[&entry, &entry]);
    for (content, expected) in [(&topics, "topics-to-move"), (&repeated, "t-0 is listed twice")] {
        let (code, error) = run_with_file(&demo, "partition move --plan", content.to_string());
        assert!(code == 2 && error.contains(expected), "{error}");
    }
    let client = client::Client::new(std::slice::from_ref(&demo.servers), crate::harness::DEADLINE);
    let error = client.move_partitions(&serde_json::from_value(repeated).unwrap()).await;
    assert!(error.unwrap_err().to_string().contains("t-0 is listed twice"));
}

#[test]
fn settings_and_contexts_are_read_however_they_were_saved() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join("ottla")).unwrap();
    let ottla = |args: &[&str], file: &str, content: &[u8]| {
        std::fs::write(home.path().join(file), content).unwrap();
        let mut command = ottla();
        command.args(args).current_dir(home.path()).env("XDG_CONFIG_HOME", home.path());
        let output = command.output().unwrap();
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    let check = |content: &[u8]| ottla(&["server", "--check", "--config", "c"], "c", content);
    for content in saved_forms("# a node\nnode-id = 2\nlog-level = \"warn\"\n") {
        assert_eq!(check(&content), (Some(0), "the settings are valid\n".to_owned()));
    }
    for (content, expected) in [
        ("node.id=1\nlog.dirs=/data\n", "c:2: not valid TOML"),
        ("log.retention.hours=168\n", "unknown key \"log\""),
        ("node-id: 1\n", "c:1: not valid TOML"),
        ("node-id\u{a0}= 1\n", "U+00A0"),
        ("#\0\n\0", "UTF-16 without a byte order mark"),
    ] {
        let (code, error) = check(content.as_bytes());
        assert!(code != Some(0) && error.contains(expected), "{error}");
    }
    for content in saved_forms("[contexts.prod]\nserver = [\"a.example:8080\"]\n") {
        let (code, listed) = ottla(&["context", "list"], "ottla/contexts.toml", &content);
        assert!(code == Some(0) && listed.contains("a.example:8080"), "{listed}");
    }
}
