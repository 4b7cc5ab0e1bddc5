//! The canonical form of JSON that is stored as a record key or value: no whitespace between tokens, and only the
//! required escapes in strings. `"\u00e9"` and `"é"` are therefore the same key, as are `{"a": 1}` and `{"a":1}`. The
//! order of fields and the digits of numbers are preserved.

use std::borrow::Cow;

/// Returns the canonical form of `json`, which must be valid JSON. Fails if a string contains an unpaired surrogate.
pub fn spelled(json: &str) -> serde_json::Result<Cow<'_, str>> {
    if !look(json).is_loose {
        return Ok(Cow::Borrowed(json));
    }
    let mut to = Vec::with_capacity(json.len());
    write(json, &mut to)?;
    Ok(Cow::Owned(String::from_utf8(to).expect("canonical JSON is valid UTF-8")))
}

/// The result of scanning valid JSON once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Look {
    /// The maximum nesting depth.
    pub depth: usize,
    /// Whether the JSON has whitespace between tokens or escapes, and so may not be canonical.
    pub is_loose: bool,
}

/// Scans valid JSON for its nesting depth and for syntax that may not be canonical.
pub fn look(json: &str) -> Look {
    let (mut depth, mut deepest, mut is_loose) = (0_usize, 0, false);
    let (mut in_string, mut escaped) = (false, false);
    for byte in json.bytes() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => (escaped, is_loose) = (true, true),
            b'"' => in_string = !in_string,
            _ if in_string => {}
            b'{' | b'[' => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            b'}' | b']' => depth = depth.saturating_sub(1),
            b' ' | b'\t' | b'\r' | b'\n' => is_loose = true,
            _ => {}
        }
    }
    Look { depth: deepest, is_loose }
}

/// Appends the canonical form of `json`, which must be valid JSON, to `to`. Fails if a string contains an unpaired
/// surrogate.
pub fn write(json: &str, to: &mut Vec<u8>) -> serde_json::Result<()> {
    let mut rest = json;
    while let Some(start) = rest.find('"') {
        put_tokens(rest.get(..start).unwrap_or_default(), to);
        let end = string_end(rest, start);
        let text = rest.get(start..end).unwrap_or_default();
        if text.contains('\\') {
            let text: String = serde_json::from_str(text)?;
            serde_json::to_writer(&mut *to, &text)?;
        } else {
            to.extend_from_slice(text.as_bytes());
        }
        rest = rest.get(end..).unwrap_or_default();
    }
    put_tokens(rest, to);
    Ok(())
}

/// Returns the position after the closing quote of the string that begins at `start`.
fn string_end(json: &str, start: usize) -> usize {
    let mut escaped = false;
    for (at, byte) in json.bytes().enumerate().skip(start + 1) {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => return at + 1,
            _ => {}
        }
    }
    json.len()
}

/// Appends the tokens between two strings, without whitespace.
fn put_tokens(tokens: &str, to: &mut Vec<u8>) {
    to.extend(tokens.bytes().filter(|byte| !byte.is_ascii_whitespace()));
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::Value;
    use std::fmt::Write;

    fn written(json: &str) -> String {
        let mut to = Vec::new();
        write(json, &mut to).unwrap();
        let written = String::from_utf8(to).unwrap();
        assert_eq!(spelled(json).unwrap(), written);
        written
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
            assert_eq!(written(json), expected, "{json}");
            assert!(!look(expected).is_loose || expected.contains('\\'), "{expected}");
        }
        assert!(write(r#"["\ud800"]"#, &mut Vec::new()).is_err());
    }

    #[test]
    fn scan_reports_json_nesting_depth() {
        for (json, depth) in [("1", 0), ("[]", 1), (r#"{"a":["[[["],"b":{}}"#, 2), (r#""[\"[""#, 0)]
        {
            assert_eq!(look(json).depth, depth, "{json}");
        }
    }

    /// Escapes all non-ASCII characters, as the JSON encoders of some languages do.
    fn escaped(json: &str) -> String {
        let mut to = String::new();
        for c in json.chars() {
            if c.is_ascii() {
                to.push(c);
            } else {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    write!(to, "\\u{unit:04x}").unwrap();
                }
            }
        }
        to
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
            let loose = serde_json::to_string_pretty(&value).unwrap();
            let ascii = escaped(&loose);
            prop_assert_eq!(&written(&compact), &compact);
            prop_assert_eq!(&written(&loose), &compact);
            prop_assert_eq!(&written(&ascii), &compact);
        }
    }
}
