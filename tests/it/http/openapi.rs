//! Checks that the OpenAPI description covers exactly the routes that exist.

use protocol::ErrorKind;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

fn openapi() -> Value {
    serde_json::to_value(server::http::description()).unwrap()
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

fn collect_files(dir: &Path, files: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { collect_files(&path, files) } else { files.push(path) }
    }
}

#[test]
fn no_route_bypasses_the_openapi_spec() {
    let mut files = Vec::new();
    collect_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("server/src/http"), &mut files);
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
    collect_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("server/src/http"), &mut files);
    let described: BTreeSet<String> = operations(&openapi())
        .into_iter()
        .map(|(method, path, _)| format!("{method} {path}"))
        .collect();
    let mut handlers = 0;
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap();
        for block in text.split("#[utoipa::path(").skip(1) {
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
    for (method, path, operation) in operations(&openapi()) {
        for kind in ErrorKind::ALL {
            let status = kind.row().status.to_string();
            assert!(operation["responses"].get(&status).is_some(), "{method} {path}: {status}");
        }
    }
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
