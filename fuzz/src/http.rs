//! Fuzzes HTTP request headers and produce bodies, and compares the bodies with a second JSON parser.

use crate::json::parsed;
use crate::memory::Bound;
use jiter::JsonValue;
use server::fuzzing::http::{Body, ReadRecord, entries, heads, records};

/// The memory bound for parsing records. One input byte can yield an empty record, whose struct is stored in a growing
/// vector.
const RECORDS: Bound = Bound { per_byte: 200, besides: 16 << 10 };
const BODIES: [Body; 5] = [Body::Native, Body::Lines, Body::V2Json, Body::V2Binary, Body::V2Text];

/// Fuzzes a produce body. The first byte selects the body format.
pub fn bodies(input: &[u8]) {
    let Some((number, text)) = input.split_first() else { return };
    let Ok(text) = std::str::from_utf8(text) else { return };
    let body = BODIES[usize::from(*number) % BODIES.len()];
    let read = RECORDS.hold(text.len(), || records(body, text));
    let Ok(read) = read else { return };
    if body == Body::Lines {
        let lines = text.split('\n').filter(|line| !line.trim_ascii().is_empty());
        lines.zip(&read).for_each(|(line, record)| {
            if let Some(theirs) = parsed(line.as_bytes()) {
                compare(body, &theirs.expect("a record is JSON"), record);
            }
        });
        return;
    }
    let Some(document) = parsed(text.as_bytes()) else { return };
    let document = document.expect("a document is JSON");
    let JsonValue::Array(theirs) = field(&document, "records").expect("records exist") else {
        panic!("records must be an array");
    };
    assert_eq!(theirs.len(), read.len());
    theirs.iter().zip(&read).for_each(|(theirs, ours)| compare(body, theirs, ours));
}

fn field<'a, 'j>(object: &'a JsonValue<'j>, name: &str) -> Option<&'a JsonValue<'j>> {
    let JsonValue::Object(fields) = object else { panic!("{object:?} is not an object") };
    fields.iter().find(|(key, _)| key == name).map(|(_, value)| value)
}

/// Checks that the record has the same key and value as the reference parser found.
fn compare(body: Body, theirs: &JsonValue<'_>, ours: &ReadRecord) {
    for (name, encoding, bytes) in
        [("key", "key_encoding", &ours.key), ("value", "value_encoding", &ours.value)]
    {
        let encoding = match field(theirs, encoding) {
            Some(JsonValue::Str(encoding)) => Some(&**encoding),
            _ => None,
        };
        let is_base64 =
            encoding == Some("base64") || (encoding.is_none() && body == Body::V2Binary);
        let is_json = encoding.is_none() && body == Body::V2Json;
        match (field(theirs, name), bytes) {
            (None | Some(JsonValue::Null), None) => {}
            (Some(JsonValue::Str(_)), Some(_)) if is_base64 => {}
            (Some(JsonValue::Str(text)), Some(bytes)) if !is_json => {
                assert_eq!(text.as_bytes(), bytes);
            }
            (Some(value), Some(bytes)) => {
                assert_eq!(JsonValue::parse(bytes, false).as_ref().ok(), Some(value));
            }
            (theirs, ours) => panic!("{name} is {ours:?} where the other parser has {theirs:?}"),
        }
    }
}

/// Fuzzes the incremental parsers for REST Proxy v3 record streams and for request headers. The result must not depend
/// on how the input is split into chunks. The first byte specifies the chunk size.
pub fn streams(input: &[u8]) {
    let Some((step, bytes)) = input.split_first() else { return };
    let step = usize::from(*step).max(1);
    let whole = RECORDS.hold(bytes.len(), || entries(bytes, usize::MAX));
    assert_eq!(entries(bytes, step), whole);
    assert_eq!(heads(bytes, step), heads(bytes, usize::MAX));
}
