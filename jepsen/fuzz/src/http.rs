//! Fuzzes HTTP request headers and produce bodies, and compares the bodies with a second JSON
//! parser.

use crate::json::parse_reference;
use crate::memory::MemoryBound;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiter::JsonValue;
use server_http::fuzzing::{Body, ReadRecord, entries, heads, records, ticket};

/// The memory bound for parsing records. One input byte can yield an empty record, whose struct is
/// stored in a growing vector.
const RECORDS_BOUND: MemoryBound = MemoryBound { per_byte: 200, fixed: 16 << 10 };
const BODY_FORMATS: [Body; 5] =
    [Body::Native, Body::Lines, Body::V2Json, Body::V2Binary, Body::V2Text];

/// Fuzzes a produce body. The first byte selects the body format.
pub fn bodies(input: &[u8]) {
    let Some((selector, text)) = input.split_first() else { return };
    let Ok(text) = std::str::from_utf8(text) else { return };
    let body = BODY_FORMATS[usize::from(*selector) % BODY_FORMATS.len()];
    let parsed_records = RECORDS_BOUND.enforce(text.len(), || records(body, text));
    let Ok(parsed_records) = parsed_records else { return };
    if body == Body::Lines {
        let lines = text.split('\n').filter(|line| !line.trim_ascii().is_empty());
        lines.zip(&parsed_records).for_each(|(line, record)| {
            if let Some(expected) = parse_reference(line.as_bytes()) {
                assert_same_record(body, &expected.expect("a record is JSON"), record);
            }
        });
        return;
    }
    let Some(document) = parse_reference(text.as_bytes()) else { return };
    let document = document.expect("a document is JSON");
    let JsonValue::Array(expected) = field(&document, "records").expect("records exist") else {
        panic!("records must be an array");
    };
    assert_eq!(expected.len(), parsed_records.len());
    expected
        .iter()
        .zip(&parsed_records)
        .for_each(|(expected, actual)| assert_same_record(body, expected, actual));
}

fn field<'a, 'j>(object: &'a JsonValue<'j>, name: &str) -> Option<&'a JsonValue<'j>> {
    let JsonValue::Object(fields) = object else { panic!("{object:?} is not an object") };
    fields.iter().find(|(key, _)| key == name).map(|(_, value)| value)
}

/// Checks that the record has the same key and value as the reference parser found.
fn assert_same_record(body: Body, expected: &JsonValue<'_>, actual: &ReadRecord) {
    for (name, encoding, bytes) in
        [("key", "key_encoding", &actual.key), ("value", "value_encoding", &actual.value)]
    {
        let encoding = match field(expected, encoding) {
            Some(JsonValue::Str(encoding)) => Some(&**encoding),
            _ => None,
        };
        let is_base64 =
            encoding == Some("base64") || (encoding.is_none() && body == Body::V2Binary);
        let is_json = encoding.is_none() && body == Body::V2Json;
        match (field(expected, name), bytes) {
            (None | Some(JsonValue::Null), None) => {}
            (Some(JsonValue::Str(_)), Some(_)) if is_base64 => {}
            (Some(JsonValue::Str(text)), Some(bytes)) if !is_json => {
                assert_eq!(text.as_bytes(), bytes);
            }
            (Some(value), Some(bytes)) => {
                assert_eq!(JsonValue::parse(bytes, false).as_ref().ok(), Some(value));
            }
            (expected, actual) => {
                panic!("{name} is {actual:?} where the reference parser has {expected:?}")
            }
        }
    }
}

/// Fuzzes the incremental parsers for REST Proxy v3 record streams and for request headers. The
/// result must not depend on how the input is split into chunks. The first byte specifies the chunk
/// size.
pub fn streams(input: &[u8]) {
    let Some((chunk_size, bytes)) = input.split_first() else { return };
    let chunk_size = usize::from(*chunk_size).max(1);
    let unchunked = RECORDS_BOUND.enforce(bytes.len(), || entries(bytes, usize::MAX));
    assert_eq!(entries(bytes, chunk_size), unchunked);
    assert_eq!(heads(bytes, chunk_size), heads(bytes, usize::MAX));
}

/// Fuzzes the contents of a stream ticket, and the URL for which one is requested.
pub fn tickets(input: &[u8]) {
    ticket(&URL_SAFE_NO_PAD.encode(input));
    ticket(&String::from_utf8_lossy(input));
}
