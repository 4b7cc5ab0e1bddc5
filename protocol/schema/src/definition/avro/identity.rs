//! One spelling for all forms of an Avro schema that Java prints alike. Java's clients look a
//! schema up by the text that they print, not by the text that was registered.
//!
//! The specification's Parsing Canonical Form is too coarse, because it drops defaults and
//! documentation.

use crate::avro::full_name as name;
use crate::avro::resolve::without_comments;
use crate::definition::document;
use crate::error::Error;
use crate::limits::DEFINITIONS_MAX;
use serde_json::{Map, Value};

/// The attributes that Java drops from a type that does not use them.
const RESERVED: [&str; 9] =
    ["name", "namespace", "doc", "aliases", "fields", "symbols", "size", "items", "values"];

pub(in crate::definition) fn canonical_text(text: &str) -> Result<String, Error> {
    let mut schema = document::parse(&without_comments(text))?;
    Speller::default().respell(&mut schema, "")?;
    Ok(document::canonical_text(schema))
}

#[derive(Default)]
struct Speller {
    /// The number of qualified names, each of which holds a copy of its namespace.
    names: usize,
}

impl Speller {
    fn respell(&mut self, schema: &mut Value, namespace: &str) -> Result<(), Error> {
        match schema {
            Value::String(text) if name::primitive(text).is_none() => {
                self.names += 1;
                if self.names > DEFINITIONS_MAX {
                    return Err(Error::too_many_definitions());
                }
                *text = name::qualify(text, namespace);
            }
            Value::Array(items) => {
                items.iter_mut().try_for_each(|it| self.respell(it, namespace))?;
            }
            Value::Object(attributes) => {
                self.respell_attributes(attributes, namespace)?;
                if attributes.len() == 1
                    && let Some(only) = attributes.remove("type")
                {
                    *schema = only;
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
        Ok(())
    }

    fn respell_attributes(
        &mut self,
        attributes: &mut Map<String, Value>,
        namespace: &str,
    ) -> Result<(), Error> {
        let content = match attributes.get("type").and_then(Value::as_str) {
            Some("record" | "error") => return self.respell_named(attributes, "fields", namespace),
            Some("enum") => return self.respell_named(attributes, "symbols", namespace),
            Some("fixed") => return self.respell_named(attributes, "size", namespace),
            Some("array") => "items",
            Some("map") => "values",
            _ => "type",
        };
        drop_unused(attributes, &[content]);
        attributes.get_mut(content).map_or(Ok(()), |nested| self.respell(nested, namespace))
    }

    fn respell_named(
        &mut self,
        attributes: &mut Map<String, Value>,
        content: &str,
        enclosing: &str,
    ) -> Result<(), Error> {
        let full_name = name::declared(attributes, enclosing)?;
        let (namespace, _) = name::split(&full_name);
        drop_unused(attributes, &["doc", "aliases", content]);
        if let Some(aliases) = attributes.get_mut("aliases") {
            self.respell(aliases, namespace)?;
        }
        drop_implied(attributes);
        let fields = attributes.get_mut("fields").and_then(Value::as_array_mut);
        for field in fields.into_iter().flatten().filter_map(Value::as_object_mut) {
            drop_implied(field);
            if let Some(schema) = field.get_mut("type") {
                self.respell(schema, namespace)?;
            }
        }
        attributes.insert("name".to_owned(), full_name.into());
        Ok(())
    }
}

fn drop_unused(attributes: &mut Map<String, Value>, used: &[&str]) {
    attributes.retain(|key, _| used.contains(&key.as_str()) || !RESERVED.contains(&key.as_str()));
}

/// Drops the attributes that mean the same as their absence, and sorts the aliases, which are a
/// set.
fn drop_implied(attributes: &mut Map<String, Value>) {
    attributes.retain(|key, value| match (key.as_str(), value) {
        ("doc", Value::Null) => false,
        ("order", Value::String(order)) => !order.eq_ignore_ascii_case("ascending"),
        ("aliases", Value::Array(aliases)) => {
            aliases.sort_by(|left, right| left.as_str().cmp(&right.as_str()));
            aliases.dedup();
            !aliases.is_empty()
        }
        _ => true,
    });
}
