//! Tests of decoding, with valid and with hostile schemas and records.

mod avro;
mod lenient;
mod protobuf;

use schema::limits::{DEPTH_MAX, RECORD_BYTES_MAX, SCHEMA_BYTES_MAX};
use schema::{Format, Frame, Reference, Schema, SchemaId};

/// Half the stack of a thread of the asynchronous runtime.
const STACK_BYTES: usize = 1 << 20;

/// Decodes a payload with the prefix of schema 1. Returns the JSON or the error.
fn decode(schema: &Schema, payload: &[u8]) -> String {
    let bytes = [&[0, 0, 0, 0, 1], payload].concat();
    let decode = || schema.decode(&Frame::parse(&bytes, None).unwrap());
    let decoded = std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
        thread.spawn_scoped(scope, decode).unwrap().join().unwrap()
    });
    decoded.unwrap_or_else(|error| error.to_string())
}

fn reference(name: &str, text: &str) -> Reference {
    Reference { name: name.to_owned(), text: text.to_owned() }
}

fn varint(mut value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    bytes.push(value.to_le_bytes()[0]);
    bytes
}

/// Concatenates `item(0)` to `item(count - 1)`.
fn join(count: usize, separator: &str, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(separator)
}

#[track_caller]
fn assert_contains(text: &str, expected: &str) {
    assert!(text.contains(expected), "{expected:?} is not in {text:.500}");
}

#[test]
fn a_schema_id_is_read_from_the_header_or_else_the_prefix() {
    let id =
        |bytes: &[u8], header: Option<&[u8]>| Frame::parse(bytes, header).map(|frame| frame.id);
    assert_eq!(id(&[0, 0, 0, 1, 2], None), Some(SchemaId::Number(258)));
    assert_eq!(id(&[0, 0, 0, 1, 2], Some(&[0, 0, 0, 0, 7])), Some(SchemaId::Number(7)));
    assert_eq!(id(&[0, 0, 0, 1, 2], Some(b"other")), Some(SchemaId::Number(258)));
    let guid = id(b"", Some(&[1; 17])).unwrap();
    assert_eq!(guid.to_string(), "01010101-0101-0101-0101-010101010101");
    for bytes in
        [&b"text!"[..], &[], &[0, 0, 0, 1], &[1; 16], &[0, 255, 0, 0, 0], &42_u64.to_be_bytes()]
    {
        assert_eq!(id(bytes, None), None, "{bytes:?}");
    }
}

#[test]
fn json_is_compacted_with_its_numbers_unchanged() {
    let schema = Schema::compile(Format::Json, "{}", &[]).unwrap();
    let pretty = b"{\r\n \"n\": 12345678901234567890123.10,\n \"s\": \"a b\"\n}\n";
    assert_eq!(decode(&schema, pretty), r#"{"n":12345678901234567890123.10,"s":"a b"}"#);
    assert_contains(&decode(&schema, b"{} {}"), "trailing characters");
    let deep = "[".repeat(100_000) + &"]".repeat(100_000);
    assert_contains(&decode(&schema, deep.as_bytes()), &format!("{DEPTH_MAX} levels"));
    assert_contains(&decode(&schema, &vec![b'1'; RECORD_BYTES_MAX + 1]), "exceeds the limit");
}

#[test]
fn the_size_limit_of_a_schema_includes_its_references() {
    let half = " ".repeat(SCHEMA_BYTES_MAX / 2 + 1);
    let error = Schema::compile(Format::Protobuf, &half, &[reference("a", &half)]).unwrap_err();
    assert_contains(&error.to_string(), "exceed the limit");
}
