//! The `decode` parameter and `--decode`, with a stand-in registry that can misbehave.
//! `tests/clients/run schemas` uses a real registry and real serializers.

use crate::harness::cli::ottla;
use crate::harness::{Cluster, Options, eventually, free_addresses};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use parking_lot::Mutex;
use schema::{Frame, Registry};
use serde_json::{Value, json};
use std::process::Output;
use std::sync::Arc;
use tokio::net::TcpListener;

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"tea","type":"Tea"}]}"#;
const TEA: &str = r#"{"type":"enum","name":"Tea","symbols":["ASSAM","SENCHA"]}"#;
const CREDENTIALS: &str = "reader:s3:cret";
const GUID: &str = "07070707-0707-0707-0707-070707070707";

/// A registry under the path `/api`, and the paths that it was asked for.
struct StandIn {
    url: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl StandIn {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/api/", listener.local_addr().unwrap());
        let requests = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&requests);
        let router = axum::Router::new().fallback(move |request: Request| {
            log.lock().push(request.uri().path().to_owned());
            Self::respond(request)
        });
        tokio::spawn(async { axum::serve(listener, router).await });
        Self { url, requests }
    }

    async fn respond(request: Request) -> Response {
        let expected = format!("Basic {}", BASE64_STANDARD.encode(CREDENTIALS));
        if request.headers().get("authorization").is_none_or(|value| *value != *expected) {
            return StatusCode::UNAUTHORIZED.into_response();
        }
        let reference = |subject: &str| json!([{"name": "Tea", "subject": subject, "version": 1}]);
        let body = match request.uri().path().strip_prefix("/api/").unwrap() {
            "schemas/ids/1" => json!({"schema": ORDER, "references": reference("a/tea")}),
            "subjects/a%2Ftea/versions/1" => {
                json!({"schema": TEA, "references": reference("a/tea")})
            }
            "schemas/ids/2" => json!({"schema": "\"string\"", "references": null}),
            "schemas/ids/3" => json!({"schema": r#"{"type":"array","items":"null"}"#}),
            "schemas/ids/4" => return Redirect::temporary("/api/schemas/ids/2").into_response(),
            "schemas/ids/5" => json!({"schema": " ".repeat(3 << 20)}),
            "schemas/ids/6" => return "<html>".into_response(),
            "schemas/ids/7" => std::future::pending().await,
            "schemas/ids/8" => json!({"schema": TEA, "references": reference("x")}),
            path if path.starts_with("subjects/x") => {
                let subject = path.split('/').nth(1).unwrap();
                let next = json!({"name": subject, "subject": format!("{subject}x"), "version": 1});
                json!({"schema": TEA, "references": [next]})
            }
            // The order uses version 2 of `Tea`, and also a schema that still references version 1.
            "schemas/ids/20" => json!({"schema": ORDER, "references": [
                {"name": "Tea", "subject": "a/tea", "version": 2},
                {"name": "Teas", "subject": "teas", "version": 1},
            ]}),
            "subjects/a%2Ftea/versions/2" => json!({"schema": TEA.replace("ASSAM", "OOLONG")}),
            "subjects/teas/versions/1" => {
                json!({"schema": r#"{"type":"array","items":"Tea"}"#, "references": reference("a/tea")})
            }
            path if path.ends_with(GUID) => json!({"schema": "{}", "schemaType": "JSON"}),
            _ => return StatusCode::NOT_FOUND.into_response(),
        };
        axum::Json(body).into_response()
    }

    fn count(&self, path: &str) -> usize {
        self.requests.lock().iter().filter(|requested| requested.contains(path)).count()
    }
}

fn framed(id: i32, payload: &[u8]) -> Vec<u8> {
    [&[0], &id.to_be_bytes()[..], payload].concat()
}

fn base64_record(key: Option<&[u8]>, value: &[u8]) -> Value {
    json!({
        "partition": 0,
        "key": key.map(|key| BASE64_STANDARD.encode(key)), "key_encoding": "base64",
        "value": BASE64_STANDARD.encode(value), "value_encoding": "base64",
    })
}

/// A credentials file as a Windows editor saves it.
fn credentials_file() -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("\u{feff}{CREDENTIALS}\r\n")).unwrap();
    file
}

struct Node(Cluster);

impl Node {
    async fn start(flags: &[&str]) -> Self {
        let flags = flags.iter().map(ToString::to_string).collect();
        Self(Cluster::start(Options { nodes: 1, engine: "segment", flags }).await)
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        self.0.http(0).call(&format!("POST {path}"), &body).await
    }

    async fn create(&self, topic: &str, records: &[Value]) {
        let request = self.0.client.put(self.0.url(0, &format!("/v1/topics/{topic}")));
        let body = json!({"partitions": 1, "replication_factor": 1});
        request.json(&body).send().await.unwrap().error_for_status().unwrap();
        self.post_records(topic, records).await;
    }

    async fn post_records(&self, topic: &str, records: &[Value]) {
        self.post(&format!("/v1/topics/{topic}/records"), json!({"records": records})).await;
    }

    async fn get(&self, path: &str, accept: &str) -> reqwest::Response {
        self.0.client.get(self.0.url(0, path)).header("accept", accept).send().await.unwrap()
    }

    /// Returns the non-empty lines of an NDJSON response.
    async fn lines(&self, path: &str) -> Vec<Value> {
        let response = self.get(path, "application/x-ndjson").await;
        let status = response.status();
        let text = response.text().await.unwrap();
        assert_eq!(status, 200, "{path}: {text}");
        let lines = text.lines().filter(|line| !line.is_empty());
        lines.map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Reads `count` records from a route whose pages may end early. `NEXT` in the path stands for
    /// the next offset.
    async fn records(&self, path: &str, count: usize) -> Vec<Value> {
        let mut records = Vec::new();
        eventually("all records are read", async || {
            records.extend(self.lines(&path.replace("NEXT", &records.len().to_string())).await);
            (records.len() >= count).then_some(())
        })
        .await;
        records
    }

    /// Returns the offsets that a search finds, and its last line.
    async fn search(&self, query: &str) -> (Vec<u64>, Value) {
        let mut lines = self.lines(&format!("/v1/topics/{query}")).await;
        (lines.iter().filter_map(|line| line["offset"].as_u64()).collect(), lines.pop().unwrap())
    }

    /// Runs a command, and returns its exit code, its output and its messages.
    async fn run_cli(&self, args: &[&str]) -> (i32, String, String) {
        let mut command = tokio::process::Command::from(ottla());
        command.args(args).env("OTTLA_SERVER", &self.0.nodes[0].http);
        let Output { status, stdout, stderr } = command.output().await.unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (status.code().unwrap(), text(&stdout), text(&stderr))
    }
}

#[tokio::test]
async fn every_read_path_decodes_records_with_their_schemas() {
    let registry = StandIn::start().await;
    let credentials = credentials_file();
    let path = credentials.path().to_str().unwrap();
    let node =
        Node::start(&["--schema-registry", &registry.url, "--schema-registry-credentials", path])
            .await;
    let guid = BASE64_STANDARD.encode([&[1], &[7; 16][..]].concat());
    let header = json!({"name": "__value_schema_id", "value": guid, "encoding": "base64"});
    let records = [
        base64_record(Some(&framed(2, b"\x06ada")), &framed(1, &[34, 2])),
        base64_record(None, b"plain"),
        base64_record(None, &framed(99, b"?")),
        json!({"value": "null\n", "headers": [header]}),
    ];
    node.create("t", &records).await;
    let expected = json!([
        [
            {"id": 2, "format": "avro", "decoded": "ada"},
            {"id": 1, "format": "avro", "decoded": {"id": 17, "tea": "SENCHA"}},
        ],
        [null, null],
        [null, {"id": 99, "error": "the registry has no schema 99"}],
        [null, {"id": GUID, "format": "json", "decoded": null}],
    ]);
    let schemas = |records: &[Value]| -> Value {
        records.iter().map(|it| json!([it["key_schema"], it["value_schema"]])).collect()
    };

    let join = json!({"topics": ["t"], "at_most_once": true, "session_timeout_ms": 300_000});
    let member = node.post("/v1/groups/polls/members", join).await;
    let plain = node.lines("/v1/topics/t/records").await;
    assert_eq!(registry.count(""), 0);
    for path in [
        "/v1/topics/t/partitions/0/records?offset=NEXT",
        "/v1/topics/t/records?offset=NEXT&max_records_each=3",
        "/v1/topics/t/records?follow=true&max_records=4",
        "/v1/groups/streams/records?topics=t&auto_offset_reset=earliest&max_records=4",
        &format!(
            "/v1/groups/polls/members/{}/records?wait_ms=1000",
            member["member_id"].as_str().unwrap()
        ),
    ] {
        let records = node.records(&format!("{path}&decode=schema"), 4).await;
        assert_eq!(schemas(&records), expected, "{path}");
        assert!(records.iter().zip(&plain).all(|(a, b)| a["value"] == b["value"]), "{path}");
    }
    let queue = node.0.client.put(node.0.url(0, "/v1/queues/q")).json(&json!({"topics": ["t"]}));
    queue.send().await.unwrap().error_for_status().unwrap();
    let mut received = Vec::new();
    while received.len() < records.len() {
        let page = node.post("/v1/queues/q/receive?decode=schema", json!({"max": 3})).await;
        assert_ne!(page["records"], json!([]));
        received.extend_from_slice(page["records"].as_array().unwrap());
    }
    assert_eq!(schemas(&received), expected);
    assert_eq!((registry.count("ids/1"), registry.count("subjects")), (1, 1));
    let page = node
        .get("/v1/topics/t/partitions/0/records?offset=0&max_records=1&decode=schema", "*/*")
        .await;
    assert_eq!(page.headers()["cache-control"], "no-store");
    assert!(!page.headers().contains_key("etag"));

    for condition in ["contains=SENCHA", "json=/id=17", "key=ada"] {
        let (found, last) = node.search(&format!("t/search?{condition}&decode=schema")).await;
        assert_eq!((found, &last["undecoded_records"]), (vec![0], &json!(1)), "{condition}");
        assert!(node.search(&format!("t/search?{condition}")).await.0.is_empty(), "{condition}");
    }

    let text = "\"ada\" {\"id\":17,\"tea\":\"SENCHA\"}\n plain\n \0\0\0\0c?\n null\n";
    for group in [&[][..], &["-g", "cli", "--at-most-once"]] {
        let args = [&["consume", "t", "--decode", "-n", "4", "-f", "%k %v\n"], group].concat();
        let (code, stdout, stderr) = node.run_cli(&args).await;
        assert_eq!((code, stdout.as_str()), (0, text), "{stderr}");
        assert!(
            stderr
                .contains("offset 2: the value (schema 99) is shown as bytes: the registry has no")
        );
    }
    let (_, stdout, _) = node.run_cli(&["consume", "t", "--decode", "-n", "4", "-f", "json"]).await;
    let lines: Vec<Value> =
        stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(schemas(&lines), expected);
    let (code, stdout, _) =
        node.run_cli(&["search", "t", "--decode", "--field", "tea=SENCHA"]).await;
    assert_eq!((code, stdout.as_str()), (0, "{\"id\":17,\"tea\":\"SENCHA\"}\n"));

    // Streams that wait at the same offset share a chunk only if they decode alike.
    let follow = "/v1/topics/t/partitions/0/records?offset=4&max_records=1";
    let raw = node.get(follow, "text/event-stream").await;
    let decoded = node.get(&format!("{follow}&decode=schema"), "text/event-stream").await;
    node.post_records("t", &records[..1]).await;
    assert!(!raw.text().await.unwrap().contains("SENCHA"));
    assert!(decoded.text().await.unwrap().contains("SENCHA"));

    // Four bytes expand to 2.5 MB, so a page ends early. No record is skipped.
    node.create("large", &vec![base64_record(None, &framed(3, &[0xc0, 0x84, 0x3d, 0])); 3]).await;
    assert!(node.lines("/v1/topics/large/records?decode=schema").await.len() < 3);
    let (_, last) = node.search("large/search?contains=x&decode=schema").await;
    assert_eq!((&last["scanned_records"], &last["undecoded_records"]), (&json!(3), &Value::Null));
}

#[tokio::test]
async fn a_decoded_search_fetches_no_match_again() {
    let registry = StandIn::start().await;
    let credentials = credentials_file();
    let path = credentials.path().to_str().unwrap();
    let node =
        Node::start(&["--schema-registry", &registry.url, "--schema-registry-credentials", path])
            .await;
    let key = framed(2, b"\x06ada");
    let values = [framed(1, &[34, 2]), b"plain".to_vec(), framed(99, b"?")];
    node.create("t", &values.map(|value| base64_record(Some(&key), &value))).await;
    let has_fetched = async || {
        let metrics = node.get("/metrics", "*/*").await.text().await.unwrap();
        let route = "/v1/topics/{topic}/partitions/{partition}/records";
        metrics.lines().any(|line| line.contains(route) && line.contains("GET"))
    };
    let mut found = Vec::new();
    for format in ["json", "%k %v\n"] {
        found.push((format, node.run_cli(&["search", "t", "ada", "--decode", "-f", format]).await));
    }
    assert!(!has_fetched().await);
    for (format, (_, stdout, stderr)) in found {
        let consumed = node.run_cli(&["consume", "t", "--decode", "-n", "3", "-f", format]).await;
        assert_eq!(stdout, consumed.1, "{stderr}");
        assert_eq!(stderr.contains("(schema 99) is shown as bytes"), format != "json", "{stderr}");
    }
    assert!(has_fetched().await);
}

#[tokio::test]
async fn decoded_pages_grow_across_small_gaps() {
    let node = Node::start(&[]).await;
    // The first page has four records, so it ends just before a record that needs no decoding.
    let record = |offset: usize| {
        base64_record(None, &if offset % 5 == 4 { b"plain".to_vec() } else { framed(1, b"") })
    };
    node.create("t", &(0..500).map(record).collect::<Vec<_>>()).await;
    let (code, stdout, stderr) =
        node.run_cli(&["consume", "t", "--decode", "--no-follow", "-f", "json"]).await;
    assert_eq!((code, stdout.lines().count()), (0, 500), "{stderr}");
    let metrics = node.get("/metrics", "*/*").await.text().await.unwrap();
    let labels = ["duration_seconds_count", "/partitions/{partition}/records", "GET"];
    let lines = metrics.lines().filter(|line| labels.iter().all(|label| line.contains(label)));
    let reads: u64 =
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum();
    assert!((1..=10).contains(&reads), "{reads} reads");
}

#[tokio::test]
async fn json_values_are_returned_as_json_and_a_registry_is_optional() {
    let node = Node::start(&[]).await;
    let deep = "[".repeat(200) + &"]".repeat(200);
    let values: [&[u8]; 7] = [
        b"{\r\n  \"n\": 18446744073709551617.50\n}\n",
        b"\"quoted\"",
        b"null",
        b"quoted",
        deep.as_bytes(),
        br#""\ud800""#,
        &framed(1, b""),
    ];
    let mut records = values.map(|value| base64_record(Some(b"1"), value)).to_vec();
    records.push(json!({"key": "1", "value": null}));
    node.create("t", &records).await;
    let path = "/v1/topics/t/partitions/0/records?offset=0";
    let lines = node.lines(&format!("{path}&decode=json")).await;
    let pairs: Value = lines[1..]
        .iter()
        .map(|record| json!([record["value"], record["value_encoding"]]))
        .collect();
    let expected = json!([
        ["quoted", "json"],
        [null, "json"],
        ["quoted", null],
        [deep, null],
        [r#""\ud800""#, null],
        ["\0\0\0\0\u{1}", null],
        [null, null],
    ]);
    assert_eq!(pairs, expected);
    let events = node.get(&format!("{path}&decode=json&max_records=1"), "text/event-stream").await;
    let events = events.text().await.unwrap();
    let data = r#""key":"1","value":{"n":18446744073709551617.50},"value_encoding":"json"}"#;
    assert!(events.contains(&format!("{data}\n\n")), "{events}");

    let etag = async |query: &str| {
        node.get(&format!("{path}{query}"), "*/*").await.headers()["etag"].clone()
    };
    assert_ne!(etag("").await, etag("&decode=json").await);
    assert_eq!(
        node.get(&format!("{path}&decode=json"), "application/octet-stream").await.status(),
        406
    );
    assert_eq!(node.get(&format!("{path}&decode=avro"), "*/*").await.status(), 400);

    assert_eq!(node.lines(&format!("{path}&decode=schema")).await, node.lines(path).await);
    let (code, _, stderr) = node.run_cli(&["consume", "t", "--decode", "--no-follow"]).await;
    assert!(code == 0 && stderr.contains("start every node with --schema-registry"), "{stderr}");
    let (code, _, stderr) = node.run_cli(&["search", "t", "absent", "--decode"]).await;
    assert!(code == 2 && stderr.contains("1 record could not be decoded"), "{stderr}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decoded_page_is_produced_again_with_the_same_bytes() {
    let registry = StandIn::start().await;
    let credentials = credentials_file();
    let credentials = credentials.path().to_str().unwrap();
    let flags = ["--schema-registry", &registry.url, "--schema-registry-credentials", credentials];
    let node = Node::start(&flags).await;
    let values: [&[u8]; 8] = [
        b"{\"a\": [1, \"\\u00e9\"]}\r\n",
        br#"{"a":1}"#,
        b"\"quoted\"",
        b"null",
        b"text",
        b"\xff",
        &framed(2, b"\x02x"),
        &framed(99, b""),
    ];
    let mut records = values.map(|value| base64_record(Some(&framed(2, b"\x02k")), value)).to_vec();
    records.push(json!({"key": "1", "value": null}));
    node.create("t", &records).await;
    let read = async |topic: &str, query: &str| {
        let path = format!("/v1/topics/{topic}/partitions/0/records?offset=NEXT{query}");
        node.records(&path, records.len()).await
    };
    let original = read("t", "").await;
    for mode in ["json", "schema"] {
        let decoded = read("t", &format!("&decode={mode}")).await;
        assert_ne!(decoded, original);
        node.create(mode, &decoded).await;
        assert_eq!(read(mode, "").await, original, "{mode}");

        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, serde_json::to_vec_pretty(&decoded).unwrap()).unwrap();
        let copy = format!("{mode}-copy");
        assert_eq!(node.run_cli(&["topic", "create", &copy, "-p", "1"]).await.0, 0);
        let path = file.path().to_str().unwrap();
        let (code, _, stderr) = node.run_cli(&["produce", &copy, path, "--input", "json"]).await;
        assert_eq!(code, 0, "{stderr}");
        assert_eq!(read(&copy, "").await, original, "{mode}");
    }

    let mut edited = read("t", "&decode=json").await.remove(0);
    edited["value"]["a"] = 2.into();
    node.create("edited", &[edited]).await;
    let stored = node.lines("/v1/topics/edited/partitions/0/records?offset=0").await;
    assert_eq!(stored[0]["value"], r#"{"a":2}"#);

    let only_decoded = json!({"records": [{"value_schema": {"id": 2, "decoded": "x"}}]});
    let request = node.0.client.post(node.0.url(0, "/v1/topics/t/records")).json(&only_decoded);
    let response = request.send().await.unwrap();
    assert_eq!(response.status(), 422);
    assert!(response.text().await.unwrap().contains("external registry"));
    let request = node.0.client.post(node.0.url(0, "/subjects/s/versions"));
    let response = request.json(&json!({"schema": TEA})).send().await.unwrap();
    assert!(response.text().await.unwrap().contains("register the schema there"));
}

async fn lookup_error(registry: &Registry, id: i32) -> String {
    registry.lookup(&Frame::parse(&framed(id, b""), None).unwrap()).await.unwrap_err().to_string()
}

#[tokio::test]
async fn the_first_reference_of_a_name_decides_its_version() {
    let stand_in = StandIn::start().await;
    let credentials = credentials_file();
    client::prepare_tls();
    let registry = Registry::new(&stand_in.url, Some(credentials.path()), None).unwrap();
    let bytes = framed(20, &[2, 0]);
    let frame = Frame::parse(&bytes, None).unwrap();
    let schema = registry.lookup(&frame).await.unwrap();
    assert_eq!(schema.decode(&frame).unwrap(), r#"{"id":1,"tea":"OOLONG"}"#);
}

#[tokio::test]
async fn a_failing_registry_gives_reasons_and_gets_few_requests() {
    let stand_in = StandIn::start().await;
    let credentials = credentials_file();
    client::prepare_tls();
    let client = |url: &str| Registry::new(url, Some(credentials.path()), None).unwrap();
    let registry = client(&stand_in.url);
    for (id, expected) in [
        (4, "redirects are not followed"),
        (5, "exceeds the limit"),
        (6, "is not a schema"),
        (8, "limit of 100 references"),
    ] {
        let error = lookup_error(&registry, id).await;
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(stand_in.count("ids/2"), 0);

    // The allowance grows with time, so the bound is derived from the time taken.
    let started = std::time::Instant::now();
    for id in 2_000_000_000..2_000_005_000 {
        lookup_error(&registry, id).await;
    }
    assert!(stand_in.count("ids/200000") as u64 <= 24 + 2 * started.elapsed().as_secs());
    assert_eq!(lookup_error(&registry, 99).await, "the registry has no schema 99");

    assert!(lookup_error(&registry, 7).await.contains("did not respond"));
    assert!(lookup_error(&registry, 1).await.contains("did not respond"));
    assert_eq!(stand_in.count("ids/1"), 0);

    let anonymous = Registry::new(&stand_in.url, None, None).unwrap();
    assert!(lookup_error(&anonymous, 1).await.contains("check --schema-registry-credentials"));
    let address = &free_addresses(1)[0];
    let error = lookup_error(&client(&format!("http://{address}")), 1).await;
    assert!(error.starts_with("cannot reach") && !error.contains(address), "{error}");
}

#[test]
fn invalid_registry_settings_stop_the_node_without_showing_a_password() {
    let url = "--schema-registry=http://127.0.0.1:1";
    for (flags, expected) in [
        (
            &["--schema-registry=http://reader:s3cret@127.0.0.1:1"][..],
            "must not contain a user or password",
        ),
        (&["--schema-registry=reader:s3cret@127.0.0.1:1"], "expected one URL"),
        (&[url, "--schema-registry-credentials=reader:s3cret"], "the credentials file"),
        (&[url, "--schema-registry-ca=/dev/null"], "expected certificates"),
        (&["--schema-registry-ca=/dev/null"], "require schema-registry"),
    ] {
        let cluster = Cluster::prepare(Options::with_nodes(1));
        let output = cluster.command(0).args(flags).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(!output.status.success() && text.contains(expected), "{flags:?}: {text}");
        assert!(!text.contains("s3cret"), "{text}");
    }
}
