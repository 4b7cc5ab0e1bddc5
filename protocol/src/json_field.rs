//! Finds a field in JSON text without building a tree.
//!
//! The values are only skipped, which accepts more than parsing them does: any depth, numbers out
//! of range, and unpaired surrogates.

use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer as _};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fmt;

/// The name of a member, which is copied only if it has an escape.
#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

struct Members<'a, 'v> {
    is_wanted: &'v dyn Fn(&str) -> bool,
    visit: &'v mut dyn FnMut(&str, &'a RawValue),
}

impl<'a> Visitor<'a> for Members<'a, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut object: A) -> Result<(), A::Error> {
        while let Some(Name(name)) = object.next_key::<Name<'a>>()? {
            // Skip unwanted fields with `IgnoredAny`, which scans them once. A raw value is scanned
            // twice.
            if (self.is_wanted)(&name) {
                (self.visit)(&name, object.next_value()?);
            } else {
                object.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }
}

/// Passes the wanted members of a JSON object to `visit` in order, including those that repeat a
/// name.
pub fn visit_members<'a>(
    object: &'a [u8],
    is_wanted: &dyn Fn(&str) -> bool,
    visit: &mut dyn FnMut(&str, &'a RawValue),
) -> serde_json::Result<()> {
    let mut parser = serde_json::Deserializer::from_slice(object);
    parser.deserialize_map(Members { is_wanted, visit })?;
    parser.end()?;
    // Ignored strings are not checked for UTF-8. Reading the whole text locates the error.
    if str::from_utf8(object).is_err() {
        serde_json::from_slice::<&RawValue>(object)?;
    }
    Ok(())
}

/// A JSON pointer (RFC 6901) that selects what [`serde_json::Value::pointer`] does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pointer(Vec<String>);

impl Pointer {
    /// The depth beyond which `serde_json` parses no document. It bounds the passes over one.
    const STEPS_MAX: usize = 128;

    /// Parses a pointer to a part of a document. It must start with a slash.
    pub fn parse(text: &str) -> Option<Self> {
        let steps = text.strip_prefix('/')?.split('/');
        Some(Self(steps.map(|step| step.replace("~1", "/").replace("~0", "~")).collect()))
    }

    /// Returns the text of the pointer to a field that is written as a pointer or as a dotted path,
    /// such as `customer.id`.
    pub fn text_of(field: &str) -> Option<String> {
        if field.starts_with('/') {
            return Some(field.to_owned());
        }
        let steps = field.replace('~', "~0").replace('/', "~1").replace('.', "/");
        (!field.is_empty()).then(|| format!("/{steps}"))
    }

    /// Returns the JSON of the selected part. Of the members with one name, the last counts.
    pub fn find<'a>(&self, document: &'a [u8]) -> Option<&'a [u8]> {
        if self.0.len() > Self::STEPS_MAX {
            return None;
        }
        self.0.iter().try_fold(document, |json, step| Some(child(json, step)?.get().as_bytes()))
    }
}

fn child<'a>(json: &'a [u8], step: &str) -> Option<&'a RawValue> {
    if json.trim_ascii_start().starts_with(b"[") {
        let index = step.parse::<usize>().ok().filter(|index| index.to_string() == step)?;
        return serde_json::from_slice::<Vec<&RawValue>>(json).ok()?.get(index).copied();
    }
    let mut found = None;
    visit_members(json, &|name| name == step, &mut |_, value| found = Some(value)).ok()?;
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;
    use std::collections::BTreeMap;

    #[test]
    fn a_pointer_selects_what_it_does_in_a_tree() {
        let document = br#" {"a": {"b": 1}, "\u0061": {"c": [7, {"d/~": null}]}, "": {"0": "x"}} "#;
        let tree: Value = serde_json::from_slice(document).unwrap();
        let pointers =
            "/a /a/b /a/c/0 /a/c/00 /a/c/+1 /a/c/- /a/c/2 /a/c/1/d~1~0 /a/c/0/x / //0 /z";
        for text in pointers.split(' ') {
            let found = Pointer::parse(text).unwrap().find(document);
            let found = found.map(|json| serde_json::from_slice::<Value>(json).unwrap());
            assert_eq!(found.as_ref(), tree.pointer(text), "{text}");
        }
    }

    #[test]
    fn an_invalid_object_has_the_error_of_a_map() {
        let texts: [&[u8]; 7] =
            [b"", b"[1]", b"{a", b"{\"a\":1,}", b"{} x", b"{\"\\ud800\":1}", b"{\"a\":\"\xff\"}"];
        for text in texts {
            let expected = serde_json::from_slice::<BTreeMap<String, &RawValue>>(text).unwrap_err();
            let error = visit_members(text, &|_| false, &mut |_, _| {}).unwrap_err();
            assert_eq!(error.to_string(), expected.to_string());
        }
    }
}
