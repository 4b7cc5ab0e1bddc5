//! The HTTP API reference, generated from the `OpenAPI` document.

use super::{assert_page_is_current, code, escape, table};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const INTRODUCTION: &str = "# HTTP API\n\n\
    Every node serves these routes, and describes them at `/openapi.json`. Any route can fail with one of the\n\
    [error codes](error-codes.md), and [Permissions](permissions.md) lists what each requires. For an introduction, see\n\
    [Producing and reading over HTTP](../develop/http.md).";

fn text_or_empty(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn sorted_entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten().collect::<BTreeMap<_, _>>().into_iter()
}

/// Describes the type of a schema in a few words, with links to named schemas.
fn type_of(schema: &Value) -> String {
    let join = |parts: Vec<String>, separator: &str| {
        let parts: Vec<String> = parts.into_iter().filter(|it| it != "null").collect();
        parts.join(separator)
    };
    if let Some((_, name)) = text_or_empty(&schema["$ref"]).rsplit_once('/') {
        return format!("[{name}](#{})", name.to_lowercase());
    }
    for (keyword, separator) in [("oneOf", " or "), ("anyOf", " or "), ("allOf", " and ")] {
        if schema[keyword].is_array() {
            return join(items(&schema[keyword]).map(type_of).collect(), separator);
        }
    }
    if schema["enum"].is_array() {
        return join(
            items(&schema["enum"]).map(|value| code(text_or_empty(value))).collect(),
            " or ",
        );
    }
    if schema["items"].is_object() {
        return format!("array of {}", type_of(&schema["items"]));
    }
    if schema["additionalProperties"].is_object() {
        return format!("map of {}", type_of(&schema["additionalProperties"]));
    }
    if schema["type"].is_array() {
        return join(
            items(&schema["type"]).map(|name| text_or_empty(name).to_owned()).collect(),
            " or ",
        );
    }
    schema["type"].as_str().unwrap_or("any").to_owned()
}

/// Describes the body of a request or a response.
fn body(message: &Value) -> String {
    let schemas = sorted_entries(&message["content"]).map(|(_, media)| &media["schema"]);
    let types: BTreeSet<String> = schemas.filter(|it| !it.is_null()).map(type_of).collect();
    types.into_iter().collect::<Vec<_>>().join(" or ")
}

fn operation(title: &str, operation: &Value) -> Vec<String> {
    let about =
        [&operation["summary"], &operation["description"]].map(|text| escape(text_or_empty(text)));
    let parameters = items(&operation["parameters"]).map(|parameter| {
        let description = text_or_empty(&parameter["description"]).to_owned();
        [
            code(text_or_empty(&parameter["name"])),
            text_or_empty(&parameter["in"]).to_owned(),
            type_of(&parameter["schema"]),
            description,
        ]
    });
    let request = Some(body(&operation["requestBody"])).filter(|text| !text.is_empty());
    // Every operation lists the same errors, which have their own page.
    let responses = sorted_entries(&operation["responses"])
        .filter(|(status, _)| status.starts_with(['2', '3']));
    let responses = responses
        .map(|(status, it)| [status.clone(), body(it), text_or_empty(&it["description"]).into()]);
    let mut sections = vec![format!("### `{title}`")];
    sections.extend(about);
    sections.push(table(["parameter", "in", "type", "description"], parameters));
    sections.extend(request.map(|body| format!("Request body: {body}")));
    sections.push(table(["status", "body", "description"], responses));
    sections
}

fn schema(name: &str, schema: &Value) -> Vec<String> {
    let parts = items(&schema["allOf"]).chain([schema]);
    let fields = parts.flat_map(|part| {
        sorted_entries(&part["properties"]).map(move |(name, field)| {
            let is_required = items(&part["required"]).any(|required| required == name.as_str());
            // The description of an optional reference is on its non-null alternative.
            let descriptions = items(&field["oneOf"])
                .chain([field])
                .map(|alternative| &alternative["description"]);
            let description = descriptions.filter_map(Value::as_str).last().unwrap_or_default();
            let required = if is_required { "yes" } else { "" };
            [code(name), type_of(field), required.to_owned(), description.to_owned()]
        })
    });
    let kind = Some(type_of(schema)).filter(|kind| kind != "object");
    vec![
        format!("### {name}"),
        escape(text_or_empty(&schema["description"])),
        kind.map_or_default(|kind| format!("Type: {kind}")),
        table(["field", "type", "required", "description"], fields),
    ]
}

#[test]
fn the_http_api_reference_is_current() {
    let document = server_http::description();
    let mut by_tag: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (path, item) in sorted_entries(&document["paths"]) {
        for (method, spec) in sorted_entries(item).filter(|(_, spec)| spec["responses"].is_object())
        {
            let title = format!("{} {path}", method.to_uppercase());
            let tag = spec["tags"][0].as_str().unwrap_or("other");
            by_tag.entry(tag).or_default().extend(operation(&title, spec));
        }
    }
    let mut sections = vec![INTRODUCTION.to_owned()];
    for (tag, operations) in by_tag {
        sections.push(format!("## Routes: {tag}"));
        sections.extend(operations);
    }
    sections.push("## Schemas".to_owned());
    sections.extend(
        sorted_entries(&document["components"]["schemas"])
            .flat_map(|(name, definition)| schema(name, definition)),
    );
    assert_page_is_current("http-api.md", &sections);
}
