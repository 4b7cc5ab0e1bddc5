//! Fuzzes timestamp parsing and the canonical JSON encoding of record keys, using a second JSON
//! parser as a reference.

use crate::memory::MemoryBound;
use jiter::{JsonErrorType, JsonValue};
use protocol::{canonical, timestamp};
use serde_json::value::RawValue;

/// The memory bound for canonicalization, which copies the text once and each of its strings once
/// more.
const CANONICALIZE_BOUND: MemoryBound = MemoryBound { per_byte: 20, fixed: 4096 };

/// Parses `json` with the reference parser. Returns `None` if the input exceeds a limit on number
/// range or nesting that only the reference parser has; Ottla keeps numbers as text.
pub fn parse_reference(json: &[u8]) -> Option<Result<JsonValue<'_>, String>> {
    match JsonValue::parse(json, false) {
        Ok(value) => Some(Ok(value)),
        Err(error) => match error.error_type {
            JsonErrorType::NumberOutOfRange | JsonErrorType::RecursionLimitExceeded => None,
            _ => Some(Err(error.to_string())),
        },
    }
}

/// Checks that timestamps round-trip, and that canonicalizing JSON preserves its value and is
/// idempotent.
pub fn canonicalization(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    if let Ok(time) = timestamp::parse(text)
        && let Some(formatted) = timestamp::format(time)
    {
        assert_eq!(timestamp::parse(&formatted), Ok(time), "{text}");
    }
    let Some(expected) = parse_reference(input) else { return };
    let Ok(json) = serde_json::from_str::<&RawValue>(text) else {
        assert!(expected.is_err(), "only the reference parser accepts {text:?}");
        return;
    };
    let normalized =
        CANONICALIZE_BOUND.enforce(input.len(), || canonical::canonicalize(json.get()));
    match (normalized, expected) {
        (Ok(normalized), Ok(value)) => {
            assert_eq!(
                JsonValue::parse(normalized.as_bytes(), false).ok(),
                Some(value),
                "{normalized}"
            );
            assert_eq!(
                canonical::canonicalize(&normalized).expect("the output is JSON"),
                normalized
            );
        }
        (Err(_), Err(_)) => {}
        (actual, expected) => {
            panic!("the parsers disagree on {text:?}: {actual:?} and {expected:?}")
        }
    }
}
