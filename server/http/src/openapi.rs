//! The OpenAPI description. A node serves the stored `openapi.json`, which a unit test generates
//! from the annotations of the handlers.

#[cfg(test)]
mod generate;
#[cfg(test)]
mod headers;
mod native;
#[cfg(test)]
mod schemas;

pub(super) use native::native_only;

use serde_json::Value;

/// The description, indented so that its changes can be reviewed.
pub(super) static STORED: &str = include_str!("../openapi.json");

/// Returns the description without its indentation. No string in JSON spans lines.
pub(super) fn compact() -> String {
    STORED.lines().map(str::trim_start).collect()
}

/// Returns the description in the form that utoipa can read.
pub(super) fn deserializable() -> Value {
    let mut api = serde_json::from_str(STORED).expect("a test parses the stored description");
    type_nested_schemas(&mut api);
    api
}

fn type_nested_schemas(value: &mut Value) {
    if let Value::Array(items) = value {
        items.iter_mut().for_each(type_nested_schemas);
    }
    for (key, nested) in value.as_object_mut().into_iter().flatten() {
        match (key.as_str(), nested) {
            ("schema" | "items" | "additionalProperties", schema) => type_schema(schema),
            ("schemas" | "properties", Value::Object(all)) => {
                all.values_mut().for_each(type_schema);
            }
            ("oneOf" | "anyOf" | "allOf", Value::Array(all)) => {
                all.iter_mut().for_each(type_schema);
            }
            ("example" | "examples", _) => {}
            (_, other) => type_nested_schemas(other),
        }
    }
}

/// utoipa writes no type for a schema that accepts any value, but reads it only from a null one.
fn type_schema(schema: &mut Value) {
    type_nested_schemas(schema);
    if let Value::Object(fields) = schema
        && !["$ref", "oneOf", "anyOf", "allOf"].iter().any(|key| fields.contains_key(*key))
    {
        fields.entry("type").or_insert(Value::Null);
    }
}
