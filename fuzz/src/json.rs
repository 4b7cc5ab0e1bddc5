//! Fuzzes timestamp parsing and the canonical JSON encoding of record keys, using a second JSON parser as a reference.

use crate::memory::Bound;
use jiter::{JsonErrorType, JsonValue};
use protocol::{canonical, timestamp};
use serde_json::value::RawValue;

/// The memory bound for canonicalization, which copies the text once and each of its strings once more.
const SPELLING: Bound = Bound { per_byte: 20, besides: 4096 };

/// Parses `json` with the reference parser. Returns `None` if the input exceeds a limit on number range or nesting that
/// only the reference parser has; Ottla keeps numbers as text.
pub fn parsed(json: &[u8]) -> Option<Result<JsonValue<'_>, String>> {
    match JsonValue::parse(json, false) {
        Ok(value) => Some(Ok(value)),
        Err(error) => match error.error_type {
            JsonErrorType::NumberOutOfRange | JsonErrorType::RecursionLimitExceeded => None,
            _ => Some(Err(error.to_string())),
        },
    }
}

/// Checks that timestamps round-trip, and that canonicalizing JSON preserves its value and is idempotent.
pub fn spelling(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    if let Ok(time) = timestamp::parse(text)
        && let Some(written) = timestamp::format(time)
    {
        assert_eq!(timestamp::parse(&written), Ok(time), "{text}");
    }
    let Some(theirs) = parsed(input) else { return };
    let Ok(json) = serde_json::from_str::<&RawValue>(text) else {
        assert!(theirs.is_err(), "only the reference parser accepts {text:?}");
        return;
    };
    let spelled = SPELLING.hold(input.len(), || canonical::spelled(json.get()));
    match (spelled, theirs) {
        (Ok(spelled), Ok(value)) => {
            assert_eq!(JsonValue::parse(spelled.as_bytes(), false).ok(), Some(value), "{spelled}");
            assert_eq!(canonical::spelled(&spelled).expect("the output is JSON"), spelled);
        }
        (Err(_), Err(_)) => {}
        (ours, theirs) => panic!("the parsers disagree on {text:?}: {ours:?} and {theirs:?}"),
    }
}
