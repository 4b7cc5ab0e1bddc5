//! Parses an input line into a record. The module does no I/O.

use cli::record::origin::Origin;
use cli::record::{self, ParsedRecord, rpk};
use protocol::{canonical, json_field};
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
    /// Records as `rpk topic consume` prints them.
    Rpk {
        /// Whether records that may have lost binary data are accepted.
        is_lossy: bool,
    },
}

/// The source of record keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum KeySource {
    /// Records have no key.
    None,
    /// Every record has this key.
    Fixed(Vec<u8>),
    /// The key precedes the first occurrence of this separator, and the value follows it.
    Separator(Vec<u8>),
    /// The line is a JSON object, and the key is this field of it. The value is the whole line.
    Field(String),
    /// The same, but a string keeps its quotes, because the key is encoded with a schema.
    JsonField(String),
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
    /// Changes the field that keys are taken from, if there is one.
    pub(super) fn rename_key_field(&mut self, name: String) {
        if let Self::Text(KeySource::Field(field) | KeySource::JsonField(field), _) = self {
            *field = name;
        }
    }

    /// Returns advice if a line seems to come from a tool that this format is not meant for.
    pub(super) fn origin_hint(&self, line: &[u8]) -> Option<String> {
        let origin = Origin::of(line)?;
        let is_intended = match self {
            Self::Text(keys, _) => *keys != KeySource::None,
            Self::Json => matches!(origin, Origin::Ottla | Origin::Kcat),
            Self::Rpk { .. } => origin == Origin::Rpk,
        };
        (!is_intended).then(|| origin.advice())
    }

    /// Returns a note if the record of a line may not be what the user expects.
    pub(super) fn note(
        &self,
        line: &[u8],
        record: &ParsedRecord<'_>,
        is_first: bool,
    ) -> Option<String> {
        match self {
            Self::Rpk { .. } if record.value.is_none() => Some(
                "records without a value were sent as tombstones; older versions of rpk also omit \
                 an empty value"
                    .to_owned(),
            ),
            _ if !is_first => None,
            Self::Text(..) => {
                Some(format!("plain values were sent, but {}", self.origin_hint(line)?))
            }
            Self::Json | Self::Rpk { .. } => self.origin_hint(line),
        }
    }

    /// Returns the flag that fits a line which could not be parsed, if the line suggests another
    /// format.
    pub(super) fn format_hint(&self, line: &[u8]) -> Option<&'static str> {
        match self {
            Self::Json if serde_json::from_slice::<&RawValue>(line).is_ok() => Some(
                "--input json reads records with the fields key, value and headers; pass --input json-values to \
                 send each JSON value as it is",
            ),
            Self::Json | Self::Text(KeySource::Field(_) | KeySource::JsonField(_), _) => {
                csv_hint(line)
            }
            Self::Text(..) | Self::Rpk { .. } => None,
        }
    }

    /// Parses a line into a record. Returns `None` for a blank line if lines are JSON, or if they
    /// need a separator that the line lacks.
    pub(super) fn parse_line<'a>(
        &'a self,
        line: &'a [u8],
    ) -> Result<Option<ParsedRecord<'a>>, String> {
        match self {
            Self::Json
            | Self::Rpk { .. }
            | Self::Text(KeySource::Field(_) | KeySource::JsonField(_), _)
                if line.trim_ascii().is_empty() =>
            {
                Ok(None)
            }
            Self::Text(KeySource::Separator(separator), _)
                if line.trim_ascii().is_empty() && split_once(line, separator).is_none() =>
            {
                Ok(None)
            }
            Self::Json => record::parse(line).map(Some),
            Self::Rpk { is_lossy } => rpk::parse(line, *is_lossy).map(Some),
            Self::Text(key_source, nulls) => {
                let (key, value) = key_source.split(line)?;
                let is_null = nulls.empty_value && value.is_empty() || nulls.is_marker(value);
                let key = key.filter(|key| !nulls.is_marker(key));
                let value = (!is_null).then_some(Cow::Borrowed(value));
                // A string field whose text looks like JSON is not a JSON key, and stays unchanged.
                let has_json_key = match (key_source, key.as_deref()) {
                    (KeySource::Field(field), Some([b'{' | b'[', ..])) => {
                        key_json(line, field)?.is_some_and(|json| !json.starts_with('"'))
                    }
                    _ => false,
                };
                Ok(Some(ParsedRecord { key, has_json_key, value, ..ParsedRecord::default() }))
            }
        }
    }
}

/// Returns a hint if a line that should be JSON looks like the header of a table.
pub(super) fn csv_hint(line: &[u8]) -> Option<&'static str> {
    let is_json = matches!(line.trim_ascii_start().first(), Some(b'{' | b'['));
    let has_delimiter = line.iter().any(|byte| b",;\t|".contains(byte));
    (has_delimiter && !is_json).then_some("the input looks like CSV; pass --input csv")
}

impl NullRules {
    fn is_marker(&self, bytes: &[u8]) -> bool {
        self.marker.as_ref().is_some_and(|marker| marker.as_bytes() == bytes)
    }
}

impl KeySource {
    /// Splits a line into its key and value.
    ///
    /// | key source | line | key | value |
    /// |---|---|---|---|
    /// | `None` | `a:b` | none | `a:b` |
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
            Self::None => Ok((None, line)),
            Self::Fixed(key) => Ok((Some(Cow::Borrowed(key)), line)),
            Self::Separator(separator) => {
                let (key, value) = split_once(line, separator).ok_or_else(|| {
                    format!("has no separator {:?}", String::from_utf8_lossy(separator))
                })?;
                Ok((Some(Cow::Borrowed(key)), value))
            }
            Self::Field(field) => Ok((extract_key(line, field)?.map(Cow::Owned), line)),
            Self::JsonField(field) => {
                Ok((key_json(line, field)?.map(|json| json.as_bytes().into()), line))
            }
        }
    }
}

fn split_once<'a>(line: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    if separator.is_empty() {
        return None;
    }
    let position = line.windows(separator.len()).position(|window| window == separator)?;
    Some((line.get(..position)?, line.get(position + separator.len()..)?))
}

/// Extracts the key from a JSON line. A string yields its text. Any other value yields its
/// canonical JSON, so that equivalent JSON gives the same key.
fn extract_key(line: &[u8], field: &str) -> Result<Option<Vec<u8>>, String> {
    let Some(json) = key_json(line, field)? else { return Ok(None) };
    if json.starts_with('"') {
        let text = serde_json::from_str::<String>(json);
        return text.map(|text| Some(text.into_bytes())).map_err(|error| error.to_string());
    }
    let canonical_json = canonical::canonicalize(json).map_err(|error| error.to_string())?;
    Ok(Some(canonical_json.into_owned().into_bytes()))
}

/// Returns the JSON of a line's key field, unless it is null.
fn key_json<'a>(line: &'a [u8], field: &str) -> Result<Option<&'a str>, String> {
    let found =
        find_field(line, field).map_err(|error| format!("is not a JSON object: {error}"))?;
    let json = found.ok_or_else(|| format!("has no field {field:?}"))?.get();
    Ok((json != "null").then_some(json))
}

/// Looks up a field of a JSON object. If no field has the exact name, dots in the name select
/// nested objects.
fn find_field<'a>(object: &'a [u8], name: &str) -> serde_json::Result<Option<&'a RawValue>> {
    let mut exact = None;
    // The fields whose names end at a dot of `name`, by the length of their names.
    let mut outer: BTreeMap<usize, &'a RawValue> = BTreeMap::new();
    let is_wanted = |field: &str| name.starts_with(field);
    json_field::visit_members(
        object,
        &is_wanted,
        &mut |field, value| match name.strip_prefix(field) {
            Some("") => exact = Some(value),
            Some(rest) if rest.starts_with('.') => {
                outer.insert(field.len(), value);
            }
            Some(_) | None => {}
        },
    )?;
    if exact.is_some() {
        return Ok(exact);
    }
    for (dot, json) in outer {
        let inner = name.get(dot + 1..).unwrap_or_default();
        if json.get().starts_with('{')
            && let Some(found) = find_field(json.get().as_bytes(), inner)?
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

    fn record(
        key_source: &KeySource,
        nulls: NullRules,
        line: &str,
    ) -> Result<KeyValueText, String> {
        let input = Input::Text(key_source.clone(), nulls);
        let record = input.parse_line(line.as_bytes())?.expect("text lines are records");
        Ok((text(record.key), text(record.value)))
    }

    fn split(key_source: &KeySource, line: &str) -> Result<KeyValueText, String> {
        record(key_source, NullRules::default(), line)
    }

    fn keyed(key: &str, value: &str) -> KeyValueText {
        (Some(key.to_owned()), Some(value.to_owned()))
    }

    fn keyless(value: &str) -> KeyValueText {
        (None, Some(value.to_owned()))
    }

    #[test]
    fn each_keying_mode_splits_a_line_into_key_and_value() {
        let separator = KeySource::Separator(b":".to_vec());
        let field = KeySource::Field("f".to_owned());
        assert_eq!(split(&KeySource::None, "a:b"), Ok(keyless("a:b")));
        assert_eq!(split(&KeySource::Fixed(b"k".to_vec()), "a:b"), Ok(keyed("k", "a:b")));
        assert_eq!(split(&separator, "a:b:c"), Ok(keyed("a", "b:c")));
        assert_eq!(split(&separator, "ab"), Err("has no separator \":\"".to_owned()));
        assert_eq!(split(&field, r#"{"f":"x"}"#), Ok(keyed("x", r#"{"f":"x"}"#)));
        assert_eq!(split(&field, r#"{"f":7}"#), Ok(keyed("7", r#"{"f":7}"#)));
        assert_eq!(split(&field, r#"{"f":null}"#), Ok(keyless(r#"{"f":null}"#)));
        assert_eq!(split(&field, "{}"), Err("has no field \"f\"".to_owned()));
        let input = Input::Text(field.clone(), NullRules::default());
        assert_eq!(input.parse_line(b"  "), Ok(None), "a blank JSON line is skipped");
        for invalid in ["{f", "7", "[1]"] {
            assert!(split(&field, invalid).unwrap_err().contains("JSON object"), "{invalid}");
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
            (r#"{"a":{"b":1},"a":{"b":2,"b":3}}"#, "3"),
            (r#"{"a":{"b":{"x": [1, "a b"] }}}"#, r#"{"x":[1,"a b"]}"#),
        ] {
            assert_eq!(split(&field, line), Ok(keyed(key, line)));
        }
        assert_eq!(split(&field, r#"{"a":[{"b":1}]}"#), Err("has no field \"a.b\"".to_owned()));
    }

    #[test]
    fn a_blank_line_is_skipped_unless_it_has_the_separator() {
        let tab = KeySource::Separator(b"\t".to_vec());
        let input = Input::Text(tab.clone(), NullRules::default());
        assert_eq!((input.parse_line(b""), input.parse_line(b" ")), (Ok(None), Ok(None)));
        assert_eq!(split(&tab, "\t"), Ok(keyed("", "")));
        assert_eq!(split(&KeySource::None, ""), Ok(keyless("")));
    }

    #[test]
    fn a_separator_may_have_several_bytes() {
        let separator = KeySource::Separator(b" | ".to_vec());
        assert_eq!(split(&separator, "a|b | c"), Ok(keyed("a|b", "c")));
    }

    #[test]
    fn null_markers_produce_null_keys_and_values() {
        let separator = KeySource::Separator(b":".to_vec());
        let tombstone = || NullRules { empty_value: true, marker: None };
        let marker = || NullRules { empty_value: false, marker: Some("NULL".to_owned()) };
        assert_eq!(record(&separator, NullRules::default(), "a:"), Ok(keyed("a", "")));
        assert_eq!(record(&separator, tombstone(), "a:"), Ok((Some("a".to_owned()), None)));
        assert_eq!(record(&separator, marker(), "a:NULL"), Ok((Some("a".to_owned()), None)));
        assert_eq!(record(&separator, marker(), "NULL:a"), Ok(keyless("a")));
        assert_eq!(record(&separator, marker(), "a:"), Ok(keyed("a", "")));
    }
}
