//! The canonical form of JSON that is stored as a record key or value: no whitespace between
//! tokens, and only the required escapes in strings. `"\u00e9"` and `"é"` are therefore the same
//! key, as are `{"a": 1}` and `{"a":1}`. The order of fields and the digits of numbers are
//! preserved, except that a topic which [sorts keys](sorts_keys) orders the fields of a key.

use memchr::memchr2;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;
use uuid::{Builder, Uuid, Version};

/// The depth below which the fields of a key keep their order. It bounds the recursion.
const SORTED_DEPTH_MAX: usize = 128;

/// Returns whether the fields of a topic's JSON keys are sorted, so that equal keys meet in one
/// partition.
///
/// A change would move the existing keys of a topic, so this is part of its id, in the version of
/// the UUID. No setting can reset it, and a copy of the topic inherits it.
pub fn sorts_keys(topic_id: Uuid) -> bool {
    topic_id.get_version() == Some(Version::Custom)
}

/// Returns a random id for a topic.
pub fn new_topic_id(sorts_keys: bool) -> Uuid {
    let id = Uuid::new_v4();
    if sorts_keys { Builder::from_custom_bytes(id.into_bytes()).into_uuid() } else { id }
}

/// Returns canonical JSON with the fields of each object in the order of their names' code points.
/// Returns `None` unless `json` is an object or an array.
pub fn sort_fields(json: &[u8]) -> Option<Vec<u8>> {
    let json = str::from_utf8(json).ok().filter(|json| json.starts_with(['{', '[']))?;
    let mut output = Vec::with_capacity(json.len());
    write_sorted(json, SORTED_DEPTH_MAX, &mut output).ok()?;
    Some(output)
}

fn write_sorted(json: &str, depth: usize, output: &mut Vec<u8>) -> serde_json::Result<()> {
    let (members, [open, close]): (Vec<(Option<String>, &RawValue)>, _) = match json.bytes().next()
    {
        Some(b'{') if depth > 0 => {
            let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json)?;
            (fields.into_iter().map(|(name, value)| (Some(name), value)).collect(), *b"{}")
        }
        Some(b'[') if depth > 0 => {
            let items: Vec<&RawValue> = serde_json::from_str(json)?;
            (items.into_iter().map(|item| (None, item)).collect(), *b"[]")
        }
        _ => return write(json, output),
    };
    output.push(open);
    for (index, (name, value)) in members.into_iter().enumerate() {
        output.extend((index > 0).then_some(b','));
        if let Some(name) = name {
            serde_json::to_writer(&mut *output, &name)?;
            output.push(b':');
        }
        write_sorted(value.get(), depth - 1, output)?;
    }
    output.push(close);
    Ok(())
}

/// Returns the canonical form of `json`, which must be valid JSON. Fails if a string contains an
/// unpaired surrogate.
pub fn canonicalize(json: &str) -> serde_json::Result<Cow<'_, str>> {
    if !scan(json).is_loose {
        return Ok(Cow::Borrowed(json));
    }
    let mut output = Vec::with_capacity(json.len());
    write(json, &mut output)?;
    Ok(Cow::Owned(String::from_utf8(output).expect("canonical JSON is valid UTF-8")))
}

/// The result of scanning valid JSON once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JsonScan {
    /// The maximum nesting depth.
    pub depth: usize,
    /// Whether the JSON has whitespace between tokens or escapes, and so may not be canonical.
    pub is_loose: bool,
}

/// Scans valid JSON for its nesting depth and for syntax that may not be canonical.
pub fn scan(json: &str) -> JsonScan {
    let mut depth = 0_usize;
    let mut depth_max = 0;
    let mut is_loose = false;
    let mut rest = json.as_bytes();
    while let Some((byte, after)) = rest.split_first() {
        rest = after;
        match byte {
            b'"' => {
                let (len, has_escapes) = string_tail(rest);
                is_loose |= has_escapes;
                rest = rest.get(len..).unwrap_or_default();
            }
            b'{' | b'[' => {
                depth += 1;
                depth_max = depth_max.max(depth);
            }
            b'}' | b']' => depth = depth.saturating_sub(1),
            b' ' | b'\t' | b'\r' | b'\n' => is_loose = true,
            _ => {}
        }
    }
    JsonScan { depth: depth_max, is_loose }
}

/// Appends the canonical form of `json`, which must be valid JSON, to `output`. Fails if a string
/// contains an unpaired surrogate.
pub fn write(json: &str, output: &mut Vec<u8>) -> serde_json::Result<()> {
    let mut rest = json;
    while let Some(start) = rest.find('"') {
        write_tokens(rest.get(..start).unwrap_or_default(), output);
        let (len, has_escapes) = string_tail(rest.as_bytes().get(start + 1..).unwrap_or_default());
        let end = start + 1 + len;
        let literal = rest.get(start..end).unwrap_or_default();
        if has_escapes {
            let literal: String = serde_json::from_str(literal)?;
            serde_json::to_writer(&mut *output, &literal)?;
        } else {
            output.extend_from_slice(literal.as_bytes());
        }
        rest = rest.get(end..).unwrap_or_default();
    }
    write_tokens(rest, output);
    Ok(())
}

/// Takes the bytes after the opening quote of a string. Returns their number up to and including
/// the closing quote, and whether they have an escape.
fn string_tail(bytes: &[u8]) -> (usize, bool) {
    let (mut len, mut has_escapes) = (0, false);
    while let Some(found) = bytes.get(len..).and_then(|rest| memchr2(b'"', b'\\', rest)) {
        len += found;
        if bytes.get(len) == Some(&b'"') {
            return (len + 1, has_escapes);
        }
        (len, has_escapes) = (len + 2, true);
    }
    (bytes.len(), has_escapes)
}

/// Appends the tokens between two strings, without whitespace.
fn write_tokens(tokens: &str, output: &mut Vec<u8>) {
    output.extend(tokens.bytes().filter(|byte| !byte.is_ascii_whitespace()));
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::Value;
    use std::fmt::Write;

    fn canonical_form(json: &str) -> String {
        let mut output = Vec::new();
        write(json, &mut output).unwrap();
        let canonical = String::from_utf8(output).unwrap();
        assert_eq!(canonicalize(json).unwrap(), canonical);
        canonical
    }

    #[test]
    fn equal_keys_have_the_same_sorted_form() {
        for (json, expected) in [
            (r#"{"b":2,"a":1}"#, Some(r#"{"a":1,"b":2}"#)),
            (
                r#"[{"é":1.50,"z":{"y":[],"x":{}}},2]"#,
                Some(r#"[{"z":{"x":{},"y":[]},"é":1.50},2]"#),
            ),
            ("7", None),
            ("{text", None),
        ] {
            assert_eq!(sort_fields(json.as_bytes()).as_deref(), expected.map(str::as_bytes));
        }
        let deep = ["[".repeat(10_000), "]".repeat(10_000)].concat();
        assert_eq!(sort_fields(deep.as_bytes()), Some(deep.into_bytes()));
    }

    #[test]
    fn only_the_id_of_a_new_topic_sorts_keys() {
        assert!(sorts_keys(new_topic_id(true)));
        assert!(![new_topic_id(false), Uuid::new_v4(), Uuid::nil()].into_iter().any(sorts_keys));
    }

    #[test]
    fn equivalent_json_has_the_same_canonical_form() {
        for (json, expected) in [
            (r#""\u00e9""#, r#""é""#),
            (r#""é""#, r#""é""#),
            (r#"{"a": 1}"#, r#"{"a":1}"#),
            ("{\r\n\t\"a\" : [ 1 , 2 ]\n}", r#"{"a":[1,2]}"#),
            (r#"{"\u0061":"a b"}"#, r#"{"a":"a b"}"#),
            (r#""\/\"\\\n\u001F\ud83d\ude00""#, r#""/\"\\\n\u001f😀""#),
            // Numbers keep their digits, which may exceed the precision of any machine type.
            ("100000000000000000000001", "100000000000000000000001"),
            ("1.0e2", "1.0e2"),
            (r#"{"b":1,"a":"","b":2}"#, r#"{"b":1,"a":"","b":2}"#),
        ] {
            assert_eq!(canonical_form(json), expected, "{json}");
            assert!(!scan(expected).is_loose || expected.contains('\\'), "{expected}");
        }
        assert!(write(r#"["\ud800"]"#, &mut Vec::new()).is_err());
    }

    #[test]
    fn scan_reports_json_nesting_depth() {
        for (json, depth) in [("1", 0), ("[]", 1), (r#"{"a":["[[["],"b":{}}"#, 2), (r#""[\"[""#, 0)]
        {
            assert_eq!(scan(json).depth, depth, "{json}");
        }
    }

    /// Escapes all non-ASCII characters, as the JSON encoders of some languages do.
    fn escape_non_ascii(json: &str) -> String {
        let mut output = String::new();
        for c in json.chars() {
            if c.is_ascii() {
                output.push(c);
            } else {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    write!(output, "\\u{unit:04x}").unwrap();
                }
            }
        }
        output
    }

    fn any_json() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            ".{0,8}".prop_map(Value::from),
        ];
        leaf.prop_recursive(3, 20, 5, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..5).prop_map(Value::from),
                prop::collection::btree_map(".{0,5}", inner, 0..5)
                    .prop_map(|map| map.into_iter().collect::<Value>()),
            ]
        })
    }

    proptest! {
        #[test]
        fn whitespace_and_escapes_do_not_affect_canonical_json(value in any_json()) {
            let compact = value.to_string();
            let pretty = serde_json::to_string_pretty(&value).unwrap();
            let ascii = escape_non_ascii(&pretty);
            prop_assert_eq!(&canonical_form(&compact), &compact);
            prop_assert_eq!(&canonical_form(&pretty), &compact);
            prop_assert_eq!(&canonical_form(&ascii), &compact);
        }
    }
}
