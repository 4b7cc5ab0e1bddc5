//! Checks that the OpenAPI description covers exactly the routes that exist, and everything that
//! they return.

use crate::harness::embedded::{Cluster, stable_leaders, start_one_node};
use crate::harness::http::send;
use protocol::ErrorKind;
use regex_lite::Regex;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

fn openapi() -> Value {
    server_http::description()
}

/// Returns every operation as (method, path, operation object).
fn operations(api: &Value) -> Vec<(String, String, Value)> {
    let mut result = Vec::new();
    for (path, item) in api["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            result.push((method.clone(), path.clone(), operation.clone()));
        }
    }
    result
}

fn resolve<'a>(api: &'a Value, value: &'a Value) -> &'a Value {
    value["$ref"].as_str().map_or(value, |it| api.pointer(it.trim_start_matches('#')).unwrap())
}

fn keys(object: &Value) -> impl Iterator<Item = String> {
    object.as_object().into_iter().flatten().map(|(key, _)| key.to_lowercase())
}

fn collect_files(dir: &Path, files: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { collect_files(&path, files) } else { files.push(path) }
    }
}

#[test]
fn no_route_bypasses_the_openapi_spec() {
    let mut files = Vec::new();
    collect_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("server/http/src"), &mut files);
    files.retain(|file| !file.ends_with("src/routes.rs"));
    // The console's routes serve pages and are not part of the API.
    for file in files.iter().filter(|file| !file.components().any(|it| it.as_os_str() == "console"))
    {
        let text = std::fs::read_to_string(file).unwrap();
        let text = text.split("#[cfg(test)]").next().unwrap();
        for call in [".route(", ".route_service(", ".nest_service(", ".nest("] {
            assert!(!text.contains(call), "{} calls {call}: use routes!", file.display());
        }
    }
}

#[test]
fn every_handler_is_in_the_openapi_spec() {
    let mut files = Vec::new();
    collect_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("server/http/src"), &mut files);
    let described: BTreeSet<String> = operations(&openapi())
        .into_iter()
        .map(|(method, path, _)| format!("{method} {path}"))
        .collect();
    let mut handlers = 0;
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap();
        for block in text.split("#[openapi_macros::operation(").skip(1) {
            let method = block.trim_start().split(',').next().unwrap().trim();
            let path = block.split("path = \"").nth(1).unwrap().split('"').next().unwrap();
            assert!(
                described.contains(&format!("{method} {path}")),
                "{}: {method} {path} is not registered",
                file.display()
            );
            handlers += 1;
        }
    }
    assert_eq!(handlers, described.len());
}

#[test]
fn each_operation_has_a_unique_id_and_a_summary() {
    let mut names = BTreeSet::new();
    for (method, path, operation) in operations(&openapi()) {
        let name = operation["operationId"].as_str().unwrap().to_owned();
        assert!(names.insert(name), "{method} {path}");
        assert!(
            operation["summary"].as_str().is_some_and(|text| !text.is_empty()),
            "{method} {path}"
        );
        assert_eq!(operation["tags"].as_array().map(Vec::len), Some(1), "{method} {path}");
    }
}

#[test]
fn each_operation_documents_every_status_in_the_error_table() {
    let api = openapi();
    for (method, path, operation) in operations(&api) {
        for kind in ErrorKind::ALL {
            let status = kind.row().status.to_string();
            let response = resolve(&api, &operation["responses"][&status]);
            let problem = &response["content"]["application/problem+json"]["schema"]["$ref"];
            assert_eq!(problem, "#/components/schemas/Problem", "{method} {path}: {status}");
            assert!(response["content"]["application/json"].is_object(), "{method} {path}");
            let has_delay = response["headers"]["Retry-After"].is_object();
            assert!(has_delay || !kind.row().retriable, "{method} {path}: {status}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_write_evaluates_a_precondition_or_refuses_it() {
    let (cluster, client) = start_one_node("0", 1).await;
    let parameter = Regex::new(r"\{[^}]*\}").unwrap();
    client.produce_records("0", &[json!({ "key": "0", "value": "v" })]).await;
    let mut evaluated = 0;
    for (method, path, operation) in operations(&openapi()) {
        let is_poll = path.contains("{group}") && path.ends_with("/records");
        if matches!(method.as_str(), "get" | "head") && !is_poll {
            continue;
        }
        let is_key = path.contains("{key}");
        let query = if path == "/v1/topics/{topic}/records" { "?partition=0" } else { "" };
        let line =
            format!("{} {}{query}", method.to_uppercase(), parameter.replace_all(&path, "0"));
        let has_body = operation["requestBody"].is_object();
        let body = if has_body { json!({"records": [{"value": "v"}]}) } else { Value::Null };
        for (name, value) in [
            ("If-Match", if is_key { "\"00000000.0.999\"" } else { "\"999\"" }),
            ("If-None-Match", "*"),
            ("If-Unmodified-Since", "Thu, 01 Jan 1970 00:00:00 GMT"),
        ] {
            let request = client.line(&line, &body);
            let (status, body) = send(request.header(name, value)).await;
            let mut parameters = operation["parameters"].as_array().into_iter().flatten();
            if parameters.any(|it| it["name"] == name) {
                assert_eq!(status, 412, "{line} with {name}: {body}");
                evaluated += 1;
            } else {
                // Many of these requests are invalid anyway, so the status alone proves nothing.
                let names_header = body.to_string().contains(&name.to_lowercase());
                assert!(status == 400 && names_header, "{line} with {name}: {status} {body}");
            }
        }
    }
    assert_eq!(evaluated, 8);
    assert_eq!(client.json("/v1/topics/0").await["partitions"][0]["high_watermark"], 1);
    cluster.stop().await;
}

#[test]
fn every_openapi_reference_resolves() {
    fn collect_references(value: &Value, found: &mut BTreeSet<String>) {
        match value {
            Value::Object(fields) => {
                if let Some(Value::String(reference)) = fields.get("$ref") {
                    found.insert(reference.clone());
                }
                fields.values().for_each(|value| collect_references(value, found));
            }
            Value::Array(values) => {
                for value in values {
                    collect_references(value, found);
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }
    let api = openapi();
    let mut found = BTreeSet::new();
    collect_references(&api, &mut found);
    assert!(!found.is_empty());
    for reference in found {
        let pointer = reference.strip_prefix('#').unwrap();
        assert!(api.pointer(pointer).is_some(), "{reference}");
    }
}

#[test]
fn the_schema_of_a_fetched_record_allows_decoded_json_values() {
    let api = openapi();
    let fields = &api["components"]["schemas"]["Fetched"]["properties"];
    assert!(fields["value"].is_object() && fields["value"].get("type").is_none(), "{fields}");
    let reference = fields["value_encoding"]["$ref"].as_str().unwrap();
    let encoding = api.pointer(reference.trim_start_matches('#')).unwrap();
    assert_eq!(encoding["enum"], serde_json::json!(["utf8", "base64", "json"]));
}

#[test]
fn no_schema_has_a_default_that_generators_would_make_mandatory() {
    fn check(place: &str, value: &Value) {
        assert!(value.get("default").is_none() || place.ends_with("/properties"), "{place}");
        for (key, inner) in value.as_object().into_iter().flatten() {
            check(&format!("{place}/{key}"), inner);
        }
        for item in value.as_array().into_iter().flatten() {
            check(place, item);
        }
    }
    check("", &openapi()["components"]["schemas"]);
}

#[test]
fn a_binary_body_is_described_as_bytes() {
    let mut bodies = 0;
    for (method, path, operation) in operations(&openapi()) {
        let responses = operation["responses"].as_object().unwrap().values();
        for message in responses.chain([&operation["requestBody"]]) {
            for media_type in ["application/octet-stream", "application/vnd.kafka.recordbatch.v2"] {
                let Some(Value::Object(content)) = message["content"].get(media_type) else {
                    continue;
                };
                assert_eq!(content["schema"]["type"], "string", "{method} {path}");
                assert_eq!(content["schema"]["format"], "binary", "{method} {path}");
                bodies += 1;
            }
        }
    }
    assert!(bodies >= 7, "{bodies}");
}

#[test]
fn every_header_that_a_handler_names_is_in_the_openapi_spec() {
    let api = openapi();
    let mut described = BTreeSet::new();
    for (_, _, operation) in operations(&api) {
        let parameters = operation["parameters"].as_array().into_iter().flatten();
        let headers = parameters.filter(|it| it["in"] == "header");
        described.extend(headers.map(|it| it["name"].as_str().unwrap().to_lowercase()));
        for response in operation["responses"].as_object().unwrap().values() {
            described.extend(keys(&resolve(&api, response)["headers"]));
        }
    }
    let header =
        Regex::new(r#"(?:HeaderName::from_static|headers(?:_mut\(\))?\.insert)\("([^"]+)""#);
    let header = header.unwrap();
    let mut files = Vec::new();
    collect_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("server/http/src"), &mut files);
    // Skip CORS and the console, whose headers concern browsers and not the API.
    files.retain(|file| !file.ends_with("cors.rs") && !file.iter().any(|it| it == "console"));
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap();
        for found in header.captures_iter(text.split("#[cfg(test)]").next().unwrap()) {
            let name = &found[1];
            assert!(described.contains(name), "add {name} of {file:?} to openapi/headers.rs");
        }
    }
}

/// Requests in order: the route with a query, a header, the body, and the expected status.
const REQUESTS: &[(&str, &str, &str, u16)] = &[
    ("POST /v1/topics/{topic}/records", "idempotency-key: k", RECORDS, 200),
    ("POST /v1/topics/{topic}/records", "idempotency-key: k", RECORDS, 200),
    ("POST /v1/topics/{topic}/records", "prefer: redirect", RECORDS, 307),
    ("POST /v1/topics/{topic}/records", "accept: application/problem+json", "{", 400),
    ("POST PARTITION/records", "if-match: \"9\"", RECORDS, 412),
    ("POST PARTITION/records", "producer-id: p, producer-epoch: 1, producer-seq: 0", RECORDS, 200),
    ("POST PARTITION/records", "producer-id: p, producer-epoch: 0, producer-seq: 1", RECORDS, 403),
    ("POST PARTITION/records", "producer-id: p, producer-epoch: 1, producer-seq: 99", RECORDS, 409),
    ("HEAD PARTITION", "", "", 200),
    ("GET PARTITION/records?offset=0&rack=a", "", "", 200),
    ("GET PARTITION/records?offset=0", "accept: application/octet-stream", "", 200),
    ("GET PARTITION/records?offset=latest", "accept: application/octet-stream", "", 204),
    ("GET PARTITION/records?offset=0", "accept: text/event-stream", "", 200),
    ("GET PARTITION/records?offset=0", "prefer: redirect", "", 307),
    ("GET PARTITION/records?offset=99", "", "", 416),
    ("GET /v1/topics/{topic}/records", "", "", 200),
    ("GET /v1/topics/{topic}/search?contains=v", "", "", 200),
    (
        "GET /topics/{topic}/partitions/{partition}/records?offset=0&timeout=0&max_bytes=999",
        "",
        "",
        200,
    ),
    ("GET /v1/events", "accept: text/event-stream", "", 200),
    ("POST /v1/groups/{group}/members", "", r#"{"member_id":"t","topics":["t"]}"#, 201),
    ("GET /v1/groups/{group}/members/{member}/records", "", "", 200),
    ("GET /v1/groups/{group}/records?topics=t", "accept: text/event-stream", "", 200),
    ("POST /v1/transactions", "idempotency-key: k", RECORDS, 200),
    ("POST /v1/transactions", "idempotency-key: k", RECORDS, 200),
    ("PUT /v1/topics/{topic}/keys/{key}", "idempotency-key: p", "v", 200),
    ("PUT /v1/topics/{topic}/keys/{key}", "idempotency-key: p", "v", 200),
    ("PUT /v1/topics/{topic}/keys/{key}", "if-none-match: *", "v", 412),
    ("GET /v1/topics/{topic}/keys/{key}", "accept: application/octet-stream", "", 200),
    ("GET /v1/topics/{topic}/keys/{key}/records", "", "", 200),
    ("GET /metrics", "", "", 200),
];
const RECORDS: &str = r#"{"records":[{"topic":"t","partition":0,"key":" k"}]}"#;
/// The headers that concern the connection or a browser's security.
const GENERIC_HEADERS: [&str; 7] = [
    "connection",
    "content-length",
    "content-type",
    "cross-origin-resource-policy",
    "date",
    "transfer-encoding",
    "x-content-type-options",
];

#[tokio::test(flavor = "multi_thread")]
async fn real_responses_have_only_described_headers_and_media_types() {
    let cluster = Cluster::start_with(2, |config| {
        stable_leaders(config);
        config.rack = Some("a".to_owned());
    })
    .await;
    cluster.client(0).create_topic("t", json!({"partitions": 1, "replication_factor": 1})).await;
    let view = cluster.client(0).json("/v1/topics/t").await;
    let client = cluster.client(usize::from(view["partitions"][0]["replicas"][0] == 1));
    let api = openapi();
    let name = Regex::new(r"\{\w+\}").unwrap();
    for (line, headers, body, status) in REQUESTS {
        let line = line.replace("PARTITION", "/v1/topics/{topic}/partitions/{partition}");
        let (method, target) = line.split_once(' ').unwrap();
        let path = name.replace_all(&target.replace("{partition}", "0"), "t").into_owned();
        // A redirect needs a single partition.
        let is_redirect = *status == 307 && method == "POST";
        let path = if is_redirect { format!("{path}?partition=0") } else { path };
        let mut request = client.request(method.parse().unwrap(), &path);
        if !body.is_empty() {
            request = request.header("content-type", "application/json").body(*body);
        }
        for (name, value) in headers.split(", ").filter_map(|header| header.split_once(": ")) {
            request = request.header(name, value);
        }
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), *status, "{line}: {response:?}");

        let operation = &api["paths"][target.split('?').next().unwrap()][method.to_lowercase()];
        let described = resolve(&api, &operation["responses"][status.to_string()]);
        for name in response.headers().keys().map(reqwest::header::HeaderName::as_str) {
            let is_described = keys(&described["headers"]).any(|key| key == name);
            assert!(is_described || GENERIC_HEADERS.contains(&name), "{line}: {status}: {name}");
        }
        if let Some(media_type) = response.headers().get("content-type") {
            let media_type = media_type.to_str().unwrap().split(';').next().unwrap();
            assert!(described["content"].get(media_type).is_some(), "{line}: {media_type}");
        }
    }
    cluster.stop().await;
}
