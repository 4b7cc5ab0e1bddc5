//! The full names of Avro types.

use crate::error::Error;
use crate::limits::NAME_BYTES_MAX;
use serde_json::{Map, Value};

const PRIMITIVES: [&str; 8] =
    ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

pub(crate) fn primitive(name: &str) -> Option<&'static str> {
    PRIMITIVES.into_iter().find(|known| *known == name)
}

/// Returns the full name that `name` stands for inside `namespace`.
pub(crate) fn qualify(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() {
        name.strip_prefix('.').unwrap_or(name).to_owned()
    } else {
        format!("{namespace}.{name}")
    }
}

/// Splits a full name into its namespace and its simple name.
pub(crate) fn split(name: &str) -> (&str, &str) {
    name.rsplit_once('.').unwrap_or(("", name))
}

/// Returns the full name of a record, enum or fixed type that is declared inside the namespace
/// `enclosing`.
pub(crate) fn declared(attributes: &Map<String, Value>, enclosing: &str) -> Result<String, Error> {
    let text = |key| attributes.get(key).and_then(Value::as_str);
    let name = text("name").filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| Error::new("a record, enum or fixed type has no name"))?;
    let namespace = text("namespace").unwrap_or(enclosing);
    if name.len().max(namespace.len()) > NAME_BYTES_MAX {
        return Err(Error::name_too_long());
    }
    Ok(qualify(name, namespace))
}
