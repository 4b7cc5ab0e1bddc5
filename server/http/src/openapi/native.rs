//! The description of the native API in JSON alone, derived from the full one.
//!
//! A generated client does not know which media type it will get, so it gives a response the union
//! of all of them. Here each message has one.

use crate::response::JSON;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

const DESCRIPTION: &str = "The native API of Ottla, with JSON bodies wherever a route has them. \
    /openapi.json also describes the other media types and APIs.";
/// The request headers for raw values and empty responses, which this document omits.
const OMITTED_HEADERS: [&str; 4] =
    ["Prefer", "Record-Key", "Record-Key-Encoding", "Record-Timestamp"];
/// The responses to such requests.
const OMITTED_STATUSES: [&str; 3] = ["204", "304", "307"];

/// Reduces the full description.
pub(crate) fn native_only(mut api: Value) -> Value {
    if let Some(info) = object_at(&mut api, "/info") {
        info.insert("description".to_owned(), DESCRIPTION.into());
    }
    if let Some(paths) = object_at(&mut api, "/paths") {
        paths.retain(|path, _| path.starts_with("/v1/"));
        let items = paths.values_mut().filter_map(Value::as_object_mut);
        items.flat_map(Map::values_mut).for_each(reduce_operation);
    }
    if let Some(errors) = object_at(&mut api, "/components/responses") {
        errors.values_mut().for_each(keep_json);
    }
    let mut used = BTreeSet::new();
    if let Some(paths) = api.get("paths") {
        collect_references(&api, paths, &mut used);
    }
    if let Some(schemas) = object_at(&mut api, "/components/schemas") {
        schemas.retain(|name, _| used.contains(&format!("/components/schemas/{name}")));
    }
    api
}

fn reduce_operation(operation: &mut Value) {
    let revalidates = operation.pointer("/responses/304").is_some();
    if let Some(Value::Array(parameters)) = operation.get_mut("parameters") {
        let is_named = |parameter: &Value, name: &str| {
            parameter.get("name").and_then(Value::as_str) == Some(name)
        };
        parameters
            .retain(|parameter| !OMITTED_HEADERS.iter().any(|name| is_named(parameter, name)));
        parameters.retain(|parameter| !(revalidates && is_named(parameter, "If-None-Match")));
        // A client passes the `next_offset` of a page, which is a number.
        let offset = parameters.iter_mut().find(|parameter| is_named(parameter, "offset"));
        if let Some(kind) = offset.and_then(|offset| offset.pointer_mut("/schema/type")) {
            *kind = json!(["string", "integer"]);
        }
    }
    if let Some(body) = operation.get_mut("requestBody") {
        keep_json(body);
    }
    if let Some(responses) = object_at(operation, "/responses") {
        if responses.contains_key("200") {
            responses.retain(|status, _| !OMITTED_STATUSES.contains(&status.as_str()));
        }
        responses.values_mut().for_each(keep_json);
    }
}

/// Removes the other media types of a request or a response that can be JSON.
fn keep_json(message: &mut Value) {
    if let Some(content) = object_at(message, "/content")
        && content.contains_key(JSON)
    {
        content.retain(|media_type, _| media_type == JSON);
    }
}

/// Collects the JSON pointers of the components that `value` uses, directly or not.
fn collect_references(api: &Value, value: &Value, found: &mut BTreeSet<String>) {
    if let Some(pointer) = value.get("$ref").and_then(|text| text.as_str()?.strip_prefix('#'))
        && found.insert(pointer.to_owned())
        && let Some(component) = api.pointer(pointer)
    {
        collect_references(api, component, found);
    }
    let fields = value.as_object().into_iter().flat_map(Map::values);
    for inner in fields.chain(value.as_array().into_iter().flatten()) {
        collect_references(api, inner, found);
    }
}

fn object_at<'a>(value: &'a mut Value, pointer: &str) -> Option<&'a mut Map<String, Value>> {
    value.pointer_mut(pointer)?.as_object_mut()
}
