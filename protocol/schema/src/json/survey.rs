//! Measures the parts of a JSON Schema that make validation expensive, and checks their limits.
//!
//! A `$ref` can point anywhere in a document, so every object counts as a schema.

use crate::encoding::{OBJECT_BYTES, VALUE_BYTES};
use crate::error::Error;
use crate::limits::{DEFINITIONS_MAX, PATTERNS_MAX, UNEVALUATED_LINKS_MAX};
use serde_json::{Map, Value};
use std::collections::HashSet;

/// The keywords that apply another schema to the same value.
const IN_PLACE_KEYWORDS: [&str; 10] = [
    "$ref",
    "$dynamicRef",
    "$recursiveRef",
    "allOf",
    "anyOf",
    "oneOf",
    "not",
    "if",
    "dependencies",
    "dependentSchemas",
];

/// The totals of a schema and its references.
#[derive(Debug, Default)]
pub(super) struct Survey {
    objects: usize,
    unevaluated: usize,
    /// The number of schemas with one of the [`IN_PLACE_KEYWORDS`].
    pub(super) links: usize,
    pub(super) patterns: HashSet<String>,
    pub(super) weights: Weights,
}

/// The factors by which a schema can multiply the cost of looking at a value.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Weights {
    /// The states of regular expressions that one byte of a string can visit.
    pub(super) string: usize,
    /// The same for one byte of a property's name.
    pub(super) name: usize,
    /// The references and branches, which the validator can pass between two looks.
    pub(super) branches: usize,
    /// The estimated memory of the schema, of which an error can copy any part.
    pub(super) schema_bytes: usize,
}

impl Survey {
    /// Adds a document. The parser of `serde_json` has limited its depth.
    pub(super) fn add(&mut self, value: &Value) -> Result<(), Error> {
        self.weights.schema_bytes += VALUE_BYTES + value.as_str().map_or(0, str::len);
        match value {
            Value::Array(items) => items.iter().try_for_each(|item| self.add(item)),
            Value::Object(members) => {
                self.add_keywords(members)?;
                members.values().try_for_each(|member| self.add(member))
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Ok(()),
        }
    }

    fn add_keywords(&mut self, schema: &Map<String, Value>) -> Result<(), Error> {
        self.objects += 1;
        self.links += usize::from(IN_PLACE_KEYWORDS.iter().any(|it| schema.contains_key(*it)));
        self.unevaluated += schema.keys().filter(|key| key.starts_with("unevaluated")).count();
        self.weights.schema_bytes += OBJECT_BYTES + schema.keys().map(String::len).sum::<usize>();
        for applied in IN_PLACE_KEYWORDS.iter().filter_map(|it| schema.get(*it)) {
            self.weights.branches += applied.as_array().map_or(1, Vec::len);
        }
        if let Some(Value::String(pattern)) = schema.get("pattern") {
            self.weights.string = self.weights.string.max(expanded_length(pattern));
            self.patterns.insert(pattern.clone());
        }
        if let Some(Value::Object(patterns)) = schema.get("patternProperties") {
            let lengths = patterns.keys().map(|pattern| expanded_length(pattern));
            self.weights.name = self.weights.name.max(lengths.fold(0, usize::saturating_add));
            self.patterns.extend(patterns.keys().cloned());
        }
        if self.objects > DEFINITIONS_MAX {
            return Err(Error::too_many_definitions());
        }
        if self.unevaluated.saturating_mul(self.weights.branches) > UNEVALUATED_LINKS_MAX {
            return Err(Error::new(format_args!(
                "its unevaluated keywords times its references and branches exceed the limit of {UNEVALUATED_LINKS_MAX}"
            )));
        }
        if self.patterns.len() > PATTERNS_MAX {
            return Err(Error::new(format_args!(
                "it exceeds the limit of {PATTERNS_MAX} patterns"
            )));
        }
        Ok(())
    }
}

/// Estimates the length of a pattern whose counted repetitions are written out. A class counts as
/// one character.
fn expanded_length(pattern: &str) -> usize {
    let mut chars = pattern.chars();
    let mut group_starts = Vec::new();
    let mut total = 0_usize;
    let mut last_item = 0_usize;
    let mut is_in_class = false;
    while let Some(char) = chars.next() {
        if char == '\\' {
            chars.next();
        }
        match char {
            _ if is_in_class => is_in_class = char != ']',
            '(' => group_starts.push(total),
            ')' => last_item = total - group_starts.pop().unwrap_or(0),
            '{' => {
                let is_other = |char: char| !char.is_ascii_digit() && char != ',';
                let bounds = chars.as_str().split(is_other).next().unwrap_or_default();
                let count =
                    bounds.split(',').filter_map(|bound| bound.parse().ok()).max().unwrap_or(1);
                last_item = last_item.saturating_mul(count);
                total = total.saturating_add(last_item);
            }
            // Keep `last_item`, because these characters may be part of a quantifier, and another
            // quantifier may repeat the result.
            '0'..='9' | ',' | '}' | '?' | '*' | '+' => {
                last_item = last_item.max(1);
                total = total.saturating_add(1);
            }
            _ => {
                is_in_class = char == '[';
                last_item = 1;
                total = total.saturating_add(1);
            }
        }
    }
    total
}
