//! Parses an input line into a record. The module does no I/O.

use crate::cli::record::{self, ParsedRecord};
use protocol::canonical;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The format of the input lines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Input {
    /// Each line is a value, optionally with a key.
    Text(KeySource, NullRules),
    /// Records as `ottla consume --format json` prints them.
    Json,
}

/// The source of record keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum KeySource {
    /// Records have no key.
    Without,
    /// Every record has this key.
    Fixed(Vec<u8>),
    /// The key precedes the first occurrence of this separator, and the value follows it.
    Before(Vec<u8>),
    /// The line is a JSON object, and the key is this field of it. The value is the whole line.
    Field(String),
}

/// The rules for which keys and values become null.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct NullRules {
    /// Whether an empty value becomes null.
    pub(super) empty_value: bool,
    /// A key or value equal to this text becomes null.
    pub(super) marker: Option<String>,
}

/// An optional key and a value.
type KeyValue<'a> = (Option<Cow<'a, [u8]>>, &'a [u8]);

impl Input {
    /// Returns whether each line is only a value, without a key.
    pub(super) fn is_plain(&self) -> bool {
        matches!(self, Self::Text(KeySource::Without, _))
    }

    /// Parses a line into a record. Returns `None` for a blank line if lines are JSON.
    pub(super) fn record<'a>(&'a self, line: &'a [u8]) -> Result<Option<ParsedRecord<'a>>, String> {
        match self {
            Self::Json | Self::Text(KeySource::Field(_), _) if line.trim_ascii().is_empty() => {
                Ok(None)
            }
            Self::Json => record::parse(line).map(Some),
            Self::Text(keying, nulls) => {
                let (key, value) = keying.split(line)?;
                let is_null = nulls.empty_value && value.is_empty() || nulls.is_marker(value);
                let key = key.filter(|key| !nulls.is_marker(key));
                let value = (!is_null).then_some(Cow::Borrowed(value));
                Ok(Some(ParsedRecord { key, value, ..ParsedRecord::default() }))
            }
        }
    }
}

impl NullRules {
    fn is_marker(&self, bytes: &[u8]) -> bool {
        self.marker.as_ref().is_some_and(|marker| marker.as_bytes() == bytes)
    }
}

impl KeySource {
    /// Splits a line into its key and value.
    ///
    /// | keying | line | key | value |
    /// |---|---|---|---|
    /// | `Without` | `a:b` | none | `a:b` |
    /// | `Fixed(k)` | `a:b` | `k` | `a:b` |
    /// | `Before(:)` | `a:b:c` | `a` | `b:c` |
    /// | `Before(:)` | `ab` | error | |
    /// | `Field(f)` | `{"f":"x"}` | `x` | the line |
    /// | `Field(f)` | `{"f":7}` | `7`, exactly as written | the line |
    /// | `Field(f)` | `{"f":null}` | none | the line |
    /// | `Field(f.g)` | `{"f":{"g":"x"}}`, `{"f.g":"x"}` | `x` | the line |
    /// | `Field(f)` | `{}`, not JSON | error | |
    fn split<'a>(&'a self, line: &'a [u8]) -> Result<KeyValue<'a>, String> {
        match self {
            Self::Without => Ok((None, line)),
            Self::Fixed(key) => Ok((Some(Cow::Borrowed(key)), line)),
            Self::Before(separator) => {
                let (key, value) = split_at(line, separator).ok_or_else(|| {
                    format!("has no separator {:?}", String::from_utf8_lossy(separator))
                })?;
                Ok((Some(Cow::Borrowed(key)), value))
            }
            Self::Field(field) => Ok((key_in(line, field)?.map(Cow::Owned), line)),
        }
    }
}

fn split_at<'a>(line: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    if separator.is_empty() {
        return None;
    }
    let at = line.windows(separator.len()).position(|window| window == separator)?;
    Some((line.get(..at)?, line.get(at + separator.len()..)?))
}

/// Extracts the key from a JSON line. A string yields its text. Any other value yields its canonical JSON, so that
/// equivalent JSON gives the same key.
fn key_in(line: &[u8], field: &str) -> Result<Option<Vec<u8>>, String> {
    let found = find(line, field).map_err(|error| format!("is not a JSON object: {error}"))?;
    let json = found.ok_or_else(|| format!("has no field {field:?}"))?.get();
    if json == "null" {
        return Ok(None);
    }
    if json.starts_with('"') {
        let text = serde_json::from_str::<String>(json);
        return text.map(|text| Some(text.into_bytes())).map_err(|error| error.to_string());
    }
    let spelled = canonical::spelled(json).map_err(|error| error.to_string())?;
    Ok(Some(spelled.into_owned().into_bytes()))
}

/// Looks up a field of a JSON object. If no field has the exact name, dots in the name select nested objects.
fn find<'a>(object: &'a [u8], name: &str) -> serde_json::Result<Option<&'a RawValue>> {
    let fields: BTreeMap<String, &'a RawValue> = serde_json::from_slice(object)?;
    if let Some(found) = fields.get(name) {
        return Ok(Some(found));
    }
    for (dot, _) in name.match_indices('.') {
        let (outer, inner) = (name.get(..dot).unwrap_or_default(), name.get(dot + 1..));
        let object = fields.get(outer).map(|json| json.get()).filter(|json| json.starts_with('{'));
        if let (Some(object), Some(inner)) = (object, inner)
            && let Some(found) = find(object.as_bytes(), inner)?
        {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    type KeyValueText = (Option<String>, Option<String>);

    fn text(bytes: Option<Cow<'_, [u8]>>) -> Option<String> {
        bytes.map(|bytes| String::from_utf8(bytes.into_owned()).unwrap())
    }

    fn record(keying: &KeySource, nulls: NullRules, line: &str) -> Result<KeyValueText, String> {
        let input = Input::Text(keying.clone(), nulls);
        let record = input.record(line.as_bytes())?.expect("text lines are records");
        Ok((text(record.key), text(record.value)))
    }

    fn split(keying: &KeySource, line: &str) -> Result<KeyValueText, String> {
        record(keying, NullRules::default(), line)
    }

    fn some(key: &str, value: &str) -> KeyValueText {
        (Some(key.to_owned()), Some(value.to_owned()))
    }

    fn none(value: &str) -> KeyValueText {
        (None, Some(value.to_owned()))
    }

    #[test]
    fn each_keying_mode_splits_a_line_into_key_and_value() {
        let before = KeySource::Before(b":".to_vec());
        let field = KeySource::Field("f".to_owned());
        assert_eq!(split(&KeySource::Without, "a:b"), Ok(none("a:b")));
        assert_eq!(split(&KeySource::Fixed(b"k".to_vec()), "a:b"), Ok(some("k", "a:b")));
        assert_eq!(split(&before, "a:b:c"), Ok(some("a", "b:c")));
        assert_eq!(split(&before, "ab"), Err("has no separator \":\"".to_owned()));
        assert_eq!(split(&field, r#"{"f":"x"}"#), Ok(some("x", r#"{"f":"x"}"#)));
        assert_eq!(split(&field, r#"{"f":7}"#), Ok(some("7", r#"{"f":7}"#)));
        assert_eq!(split(&field, r#"{"f":null}"#), Ok(none(r#"{"f":null}"#)));
        assert_eq!(split(&field, "{}"), Err("has no field \"f\"".to_owned()));
        let input = Input::Text(field.clone(), NullRules::default());
        assert_eq!(input.record(b"  "), Ok(None), "a blank JSON line is skipped");
        for wrong in ["{f", "7", "[1]"] {
            assert!(split(&field, wrong).unwrap_err().contains("JSON object"), "{wrong}");
        }
    }

    #[test]
    fn a_key_from_a_json_field_keeps_its_literal_value() {
        let field = KeySource::Field("a.b".to_owned());
        for (line, key) in [
            (r#"{"a":{"b":"é"}}"#, "é"),
            (r#"{"a":{"b":"\u00e9"}}"#, "é"),
            (r#"{"a":{"b":1},"a.b":2}"#, "2"),
            (r#"{"a":{"b":100000000000000000000001}}"#, "100000000000000000000001"),
            (r#"{"a":{"b":1.10}}"#, "1.10"),
            (r#"{"a":{"b":{"x": [1, "a b"] }}}"#, r#"{"x":[1,"a b"]}"#),
        ] {
            assert_eq!(split(&field, line), Ok(some(key, line)));
        }
        assert_eq!(split(&field, r#"{"a":[{"b":1}]}"#), Err("has no field \"a.b\"".to_owned()));
    }

    #[test]
    fn a_separator_may_have_several_bytes() {
        let before = KeySource::Before(b" | ".to_vec());
        assert_eq!(split(&before, "a|b | c"), Ok(some("a|b", "c")));
    }

    #[test]
    fn null_markers_produce_null_keys_and_values() {
        let before = KeySource::Before(b":".to_vec());
        let tombstone = || NullRules { empty_value: true, marker: None };
        let marker = || NullRules { empty_value: false, marker: Some("NULL".to_owned()) };
        assert_eq!(record(&before, NullRules::default(), "a:"), Ok(some("a", "")));
        assert_eq!(record(&before, tombstone(), "a:"), Ok((Some("a".to_owned()), None)));
        assert_eq!(record(&before, marker(), "a:NULL"), Ok((Some("a".to_owned()), None)));
        assert_eq!(record(&before, marker(), "NULL:a"), Ok(none("a")));
        assert_eq!(record(&before, marker(), "a:"), Ok(some("a", "")));
    }
}
