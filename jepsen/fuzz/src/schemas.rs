//! Fuzzes the compilation and comparison of schemas, and the decoding and encoding of their
//! records.
//!
//! An input is a schema's text, a zero byte and a payload. An input that starts with the zero byte
//! uses a built-in schema with every kind of type.

use crate::json::parse_reference;
use crate::memory::MemoryBound;
use schema::limits::{MESSAGE_MEMORY_MAX, RECORD_BYTES_MAX};
use schema::{Budget, Definition, Format, Frame, Schema};
use std::sync::LazyLock;

/// The memory bound for compiling. The fixed part covers the built-in Protobuf files and the
/// parsers' tables.
const COMPILE_BOUND: MemoryBound = MemoryBound { per_byte: 4096, fixed: 16 << 20 };
/// The memory bound for decoding. The output buffer grows by doubling, and is copied when it does.
const DECODE_BOUND: MemoryBound =
    MemoryBound { per_byte: 0, fixed: MESSAGE_MEMORY_MAX + 3 * RECORD_BYTES_MAX };

const AVRO: &str = r#"{"type": "record", "name": "R", "fields": [{"name": "f", "type": {"type": "array", "items": [
    "null", "boolean", "float", "double", "string", "R",
    {"type": "int", "logicalType": "date"},
    {"type": "long", "logicalType": "timestamp-micros"},
    {"type": "bytes", "logicalType": "big-decimal"},
    {"type": "map", "values": {"type": "long", "logicalType": "time-micros"}},
    {"type": "enum", "name": "E", "symbols": ["A", "B"]},
    {"type": "fixed", "name": "D", "size": 3, "logicalType": "decimal", "precision": 6, "scale": 2},
    {"type": "fixed", "name": "P", "size": 12, "logicalType": "duration"}]}}]}"#;

const PROTOBUF: &str = "syntax = 'proto2';
    import 'google/protobuf/any.proto'; import 'google/protobuf/struct.proto';
    import 'google/protobuf/timestamp.proto'; import 'confluent/type/decimal.proto';
    message M {
      repeated M m = 1; map<string, M> map = 2; repeated sint64 numbers = 3; repeated double floats = 4;
      oneof choice { string text = 5; bytes data = 6; E e = 7; }
      optional group G = 8 { optional M m = 1; }
      optional google.protobuf.Any any = 9; optional google.protobuf.Value value = 10;
      optional google.protobuf.Timestamp at = 11; optional confluent.type.Decimal decimal = 12;
      enum E { A = 0; }
    }";

/// Fuzzes Avro schemas and records.
pub fn avro(input: &[u8]) {
    static SCHEMA: LazyLock<Schema> = LazyLock::new(|| built_in(Format::Avro, AVRO));
    run(&SCHEMA, input);
}

/// Fuzzes Protobuf schemas and records.
pub fn protobuf(input: &[u8]) {
    static SCHEMA: LazyLock<Schema> = LazyLock::new(|| built_in(Format::Protobuf, PROTOBUF));
    run(&SCHEMA, input);
}

/// Fuzzes what the registry does with a schema of any format. The payload is tried as a second
/// schema, and as JSON to encode.
pub fn definitions(input: &[u8]) {
    let Ok(input) = std::str::from_utf8(input) else { return };
    let (text, payload) = input.split_once('\0').unwrap_or((input, ""));
    for format in [Format::Avro, Format::Protobuf, Format::Json] {
        let Ok(definition) = Definition::parse(format, text, &[]) else { continue };
        let stored =
            Definition::parse(format, definition.text(), &[]).expect("a stored text parses");
        assert_eq!(stored.text(), definition.text());
        if let Ok(other) = Definition::parse(format, payload, &[]) {
            drop(stored.can_read(&other, &mut Budget::default()));
        }
        let schema = Schema::compile(format, stored.text(), &[]).expect("a stored text compiles");
        if let Ok(record) = schema.encode(1, None, payload) {
            let frame = Frame::parse(&record, None).expect("an encoded record has an id");
            schema.decode(&frame).expect("an encoded record decodes");
            decode(&schema, &record[5..]);
        }
    }
}

fn built_in(format: Format, text: &str) -> Schema {
    Schema::compile(format, text, &[]).expect("the built-in schema is valid")
}

fn run(built_in: &Schema, input: &[u8]) {
    let mut parts = input.splitn(2, |byte| *byte == 0);
    let text = parts.next().unwrap_or_default();
    let payload = parts.next().unwrap_or_default();
    if text.is_empty() {
        return decode(built_in, payload);
    }
    let Ok(text) = std::str::from_utf8(text) else { return };
    let compile = || Schema::compile(built_in.format(), text, &[]);
    if let Ok(schema) = COMPILE_BOUND.enforce(text.len(), compile) {
        decode(&schema, payload);
    }
}

/// Checks that a decoded record is one line of valid JSON within the size limit.
fn decode(schema: &Schema, payload: &[u8]) {
    let bytes = [&[0, 0, 0, 0, 1], payload].concat();
    let frame = Frame::parse(&bytes, None).expect("the prefix is valid");
    let Ok(json) = DECODE_BOUND.enforce(payload.len(), || schema.decode(&frame)) else { return };
    assert!(json.len() <= RECORD_BYTES_MAX && !json.contains(['\n', '\r']), "{json}");
    assert!(parse_reference(json.as_bytes()).is_none_or(|parsed| parsed.is_ok()), "{json}");
}
