//! Tests of encoding, with valid and with hostile schemas and values.

mod avro;
mod json;
mod protobuf;
mod round_trip;

use schema::limits::{DEPTH_MAX, RECORD_BYTES_MAX};
use schema::{Error, Format, Frame, Reference, Schema};

/// Half the stack of a thread of the asynchronous runtime.
const STACK_BYTES: usize = 1 << 20;
/// The start of a record with schema 1.
const PREFIX: &[u8] = &[0, 0, 0, 0, 1];

fn encode(schema: &Schema, json: &str) -> Result<Vec<u8>, Error> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
        thread.spawn_scoped(scope, || schema.encode(1, None, json)).unwrap().join().unwrap()
    })
}

#[track_caller]
fn payload(schema: &Schema, json: &str) -> Vec<u8> {
    encode(schema, json).unwrap().strip_prefix(PREFIX).unwrap().to_vec()
}

fn frame(record: &[u8]) -> Frame<'_> {
    Frame::parse(record, None).unwrap()
}

/// Encodes a value and decodes it again.
#[track_caller]
fn stored(schema: &Schema, json: &str) -> String {
    schema.decode(&frame(&encode(schema, json).unwrap())).unwrap()
}

#[track_caller]
fn assert_rejected(schema: &Schema, json: &str, expected: &str) {
    let Err(error) = encode(schema, json) else { panic!("{json:.200} was accepted") };
    assert!(error.to_string().contains(expected), "{expected:?} is not in {error}");
}

/// Checks that the two JSON forms stand for the same record.
#[track_caller]
fn assert_rest_proxy_form(schema: &Schema, native: &str, standard: &str) {
    let record = encode(schema, native).unwrap();
    assert_eq!(schema.decode_rest_proxy(&frame(&record)).unwrap(), standard);
    assert_eq!(schema.encode_rest_proxy(1, standard).unwrap(), record);
}

fn reference(name: &str, text: &str) -> Reference {
    Reference { name: name.to_owned(), text: text.to_owned() }
}

/// Wraps `inner` in `levels` objects with the one field `a`.
fn nested(levels: usize, inner: &str) -> String {
    [&r#"{"a":"#.repeat(levels), inner, &"}".repeat(levels)].concat()
}

#[test]
fn a_record_starts_with_a_positive_schema_id() {
    let schema = avro::compile(r#""int""#);
    assert_eq!(schema.encode(258, None, " 1\n").unwrap(), [0, 0, 0, 1, 2, 2]);
    assert!(schema.encode(0, None, "1").is_err());
    assert!(schema.encode(1, Some("M"), "1").is_err());
}

#[test]
fn the_json_must_be_unambiguous_and_within_the_limits() {
    let schema = Schema::compile(Format::Json, "{}", &[]).unwrap();
    assert_rejected(&schema, "", "EOF");
    assert_rejected(&schema, "1 2", "trailing characters");
    assert_rejected(&schema, r#"[0,{"a":1,"\u0061":2}]"#, "$[1].a: the field appears twice");
    assert_rejected(&schema, r#""\ud800""#, "surrogate");
    assert_rejected(&schema, &nested(100_000, "1"), &format!("{DEPTH_MAX} levels"));
    assert_rejected(&schema, &"1".repeat(RECORD_BYTES_MAX + 1), "exceeds the limit");
    assert_rejected(&schema, &format!("[{}0]", "{},".repeat(200_000)), "bytes of memory");
}
