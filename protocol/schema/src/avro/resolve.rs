//! Rewrites a schema so that each named type is defined once, where it is first used, and is named
//! without ambiguity elsewhere.
//!
//! Java's parser accepts a use before the definition, a repeated definition, and the simple name of
//! a type without a namespace inside a namespace. The other parsers here need not know that.

use super::full_name::{declared, primitive, qualify, split};
use crate::error::Error;
use crate::limits::{DEFINITIONS_MAX, DEPTH_MAX};
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::io::Read;

/// The named types of a schema and its references.
#[derive(Default)]
pub(crate) struct Resolver {
    known: HashSet<String>,
    /// The definitions that have not been placed yet, in which names replace nested definitions.
    unplaced: HashMap<String, Map<String, Value>>,
    /// The names that the current document defines. It may redefine those of earlier documents.
    own: HashSet<String>,
    steps: usize,
}

/// Replaces the comments that Java's parser allows with spaces.
pub(crate) fn without_comments(text: &str) -> Cow<'_, str> {
    let mut stripped = String::new();
    let has_comments = (text.contains("/*") || text.contains("//"))
        && json_comments::StripComments::new(text.as_bytes()).read_to_string(&mut stripped).is_ok();
    if has_comments { stripped.into() } else { text.into() }
}

impl Resolver {
    /// Resolves a document. The types of the documents that were resolved before stay names.
    pub(crate) fn resolve(&mut self, mut schema: Value) -> Result<Value, Error> {
        self.collect(&mut schema)?;
        self.place(&mut schema, "", 1)?;
        Ok(schema)
    }

    /// Takes the definitions out of a document, so that a later one gets them inline.
    pub(crate) fn collect(&mut self, schema: &mut Value) -> Result<(), Error> {
        self.own.clear();
        self.extract(schema, "")
    }

    /// The JSON parser has limited the depth.
    fn extract(&mut self, schema: &mut Value, enclosing: &str) -> Result<(), Error> {
        let Some(attributes) = schema.as_object_mut().filter(|it| is_definition(it)) else {
            return nested(schema).into_iter().try_for_each(|child| self.extract(child, enclosing));
        };
        let name = declared(attributes, enclosing)?;
        attributes.remove("name");
        attributes.remove("namespace");
        if self.known.len() >= DEFINITIONS_MAX {
            return Err(Error::too_many_definitions());
        }
        nested(schema).into_iter().try_for_each(|child| self.extract(child, split(&name).0))?;
        let Value::Object(attributes) = std::mem::replace(schema, format!(".{name}").into()) else {
            unreachable!("a definition is an object");
        };
        let is_repeated = !self.own.insert(name.clone());
        let earlier = self.unplaced.insert(name.clone(), attributes);
        if primitive(&name).is_some() || is_repeated && earlier.as_ref() != self.unplaced.get(&name)
        {
            return Err(Error::new(format_args!("the type {name} is defined twice")));
        }
        self.known.insert(name);
        Ok(())
    }

    fn place(&mut self, schema: &mut Value, namespace: &str, depth: usize) -> Result<(), Error> {
        self.steps += 1;
        if depth > DEPTH_MAX {
            return Err(Error::too_deep());
        }
        if self.steps > DEFINITIONS_MAX {
            return Err(Error::too_many_definitions());
        }
        let written = schema.get("type").unwrap_or(schema).as_str();
        let is_name = |it: &&str| primitive(it).is_none() && !matches!(*it, "array" | "map");
        let name = written.filter(is_name).and_then(|written| {
            [qualify(written, namespace), written.to_owned()]
                .into_iter()
                .find(|candidate| self.known.contains(candidate))
        });
        let Some(name) = name else {
            return nested(schema)
                .into_iter()
                .try_for_each(|child| self.place(child, namespace, depth + 1));
        };
        let (own_namespace, simple_name) = split(&name);
        let Some(mut attributes) = self.unplaced.remove(&name) else {
            let needs_dot = own_namespace.is_empty() && !namespace.is_empty();
            *schema = if needs_dot { format!(".{name}") } else { name }.into();
            return Ok(());
        };
        attributes.insert("name".to_owned(), simple_name.into());
        if own_namespace != namespace {
            attributes.insert("namespace".to_owned(), own_namespace.into());
        }
        *schema = attributes.into();
        nested(schema).into_iter().try_for_each(|child| self.place(child, own_namespace, depth + 1))
    }
}

fn is_definition(attributes: &Map<String, Value>) -> bool {
    let kind = attributes.get("type").and_then(Value::as_str);
    matches!(kind, Some("record" | "error" | "enum" | "fixed"))
}

/// Returns the types directly inside a type. Invalid syntax is left for the parsers to report.
fn nested(schema: &mut Value) -> Vec<&mut Value> {
    let attributes = match schema {
        Value::Array(branches) => return branches.iter_mut().collect(),
        Value::Object(attributes) => attributes,
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => return Vec::new(),
    };
    let key = match attributes.get("type").map(Value::as_str) {
        Some(Some("record" | "error")) => {
            let fields = attributes.get_mut("fields").and_then(Value::as_array_mut);
            return fields
                .into_iter()
                .flatten()
                .filter_map(|field| field.get_mut("type"))
                .collect();
        }
        Some(Some("array")) => "items",
        Some(Some("map")) => "values",
        Some(None) => "type",
        Some(Some(_)) | None => return Vec::new(),
    };
    attributes.get_mut(key).into_iter().collect()
}
