//! Reduces an Avro schema to the attributes that determine how its data is read, and checks its
//! limits.
//!
//! The parser copies a type for each of its aliases and expands defaults recursively, so a short
//! schema could exhaust memory. It also rejects invalid defaults, which registries and writers
//! accept. Defaults are therefore set aside for the encoder, and a field's `doc` carries the
//! position of its default through the parser.

use super::names::{escape, escape_dotted};
use crate::error::Error;
use crate::limits::{DEFINITIONS_MAX, DEPTH_MAX, NAME_BYTES_MAX};
use apache_avro::schema::RecordField;
use serde_json::{Map, Value};

/// The maximum sum of the depths of all definitions. The parser copies a definition once for each
/// enclosing record.
const TOTAL_DEPTH_MAX: usize = 10 * DEFINITIONS_MAX;

/// The running totals of a schema and its references.
#[derive(Debug, Default)]
pub(super) struct Pruner {
    definitions: usize,
    total_depth: usize,
    defaults: Vec<String>,
}

impl Pruner {
    /// Prunes a type that is nested `depth` levels deep. Invalid syntax is left for the parser to
    /// report.
    pub(super) fn prune(&mut self, schema: Value, depth: usize) -> Result<Value, Error> {
        self.count(depth)?;
        match schema {
            Value::Array(items) => items.into_iter().map(|it| self.prune(it, depth + 1)).collect(),
            Value::Object(attributes) => self.prune_object(attributes, depth),
            Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => {
                name(schema, escape_dotted)
            }
        }
    }

    /// Returns the JSON of the default that a field had before it was pruned.
    pub(super) fn default_of(&self, field: &RecordField) -> Option<String> {
        self.defaults.get(field.doc.as_ref()?.parse::<usize>().ok()?).cloned()
    }

    /// Counts a definition that is nested `depth` levels deep.
    fn count(&mut self, depth: usize) -> Result<(), Error> {
        self.definitions += 1;
        self.total_depth += depth;
        if depth > DEPTH_MAX {
            return Err(Error::too_deep());
        }
        if self.definitions > DEFINITIONS_MAX {
            return Err(Error::too_many_definitions());
        }
        if self.total_depth > TOTAL_DEPTH_MAX {
            return Err(Error::new(format_args!(
                "the depths of its definitions add up to more than the limit of {TOTAL_DEPTH_MAX}"
            )));
        }
        Ok(())
    }

    fn prune_object(&mut self, object: Map<String, Value>, depth: usize) -> Result<Value, Error> {
        let kind = object.get("type").and_then(Value::as_str);
        let has_logical_types = matches!(kind, Some("int" | "long" | "bytes" | "fixed"));
        let mut kept = Map::new();
        for (key, value) in object {
            let value = match (key.as_str(), value) {
                ("fields", Value::Array(fields)) => {
                    let fields = fields.into_iter().map(|field| self.prune_field(field, depth));
                    fields.collect::<Result<_, _>>()?
                }
                ("type", Value::String(kind)) if kind == "error" => "record".into(),
                ("type", value @ Value::String(_)) | ("name" | "namespace", value) => {
                    name(value, escape_dotted)?
                }
                ("type" | "items" | "values", nested) => self.prune(nested, depth + 1)?,
                ("symbols", Value::Array(symbols)) => {
                    let symbols = symbols.into_iter().map(|it| self.prune_symbol(it, depth));
                    symbols.collect::<Result<_, _>>()?
                }
                ("size" | "precision" | "scale", value) => scalar(value)?,
                ("logicalType", name @ Value::String(_)) if has_logical_types => scalar(name)?,
                _ => continue,
            };
            kept.insert(key, value);
        }
        Ok(Value::Object(kept))
    }

    fn prune_field(&mut self, mut field: Value, depth: usize) -> Result<Value, Error> {
        let mut take = |key: &str| field.get_mut(key).map_or_default(Value::take);
        let name = name(take("name"), escape)?;
        let schema = self.prune(take("type"), depth + 1)?;
        let position = field.get("default").map(|default| {
            self.defaults.push(default.to_string());
            ("doc", Value::String((self.defaults.len() - 1).to_string()))
        });
        Ok([("name", name), ("type", schema)].into_iter().chain(position).collect())
    }

    fn prune_symbol(&mut self, symbol: Value, depth: usize) -> Result<Value, Error> {
        self.count(depth + 1)?;
        name(symbol, escape)
    }
}

/// Checks an attribute that must be a name, and escapes it.
fn name(value: Value, escape: fn(&str) -> String) -> Result<Value, Error> {
    let value = scalar(value)?;
    Ok(value.as_str().map(escape).map_or(value, Value::String))
}

/// Checks an attribute that must be a name or a number.
fn scalar(value: Value) -> Result<Value, Error> {
    if value.is_array() || value.is_object() {
        Err(Error::new("an array or object appears in place of a name or a number"))
    } else if value.as_str().is_some_and(|name| name.len() > NAME_BYTES_MAX) {
        Err(Error::name_too_long())
    } else {
        Ok(value)
    }
}
