//! Whatever the decoders show can be encoded again, and is then shown in the same way.

use super::avro::{compile, logical};
use super::protobuf::message;
use super::{PREFIX, frame};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use prost_reflect::prost::encoding::{bytes, double, encode_varint, float, int32, int64, string};
use schema::Schema;
use serde_json::{Value, json};
use std::sync::LazyLock;

static MESSAGE: LazyLock<Schema> = LazyLock::new(|| {
    message(
        "int64 a_1 = 1; repeated sint64 b = 2; optional uint64 c = 3; E d = 4; oneof e { int32 f = 5; bool g = 6; }
         float h = 7; repeated double i = 8; string j = 9; Timestamp k = 10; Duration l = 11;
         map<sint64, int32> m = 12; confluent.type.Decimal n = 13; repeated M o = 14; FieldMask p = 15;",
    )
});

fn check(schema: &Schema, payload: &[u8]) {
    let record = [PREFIX, payload].concat();
    let json = schema.decode(&frame(&record)).unwrap();
    let again = schema.decode(&frame(&schema.encode(1, None, &json).unwrap())).unwrap();
    // A number can move between `float` and `double`, which switch to an exponent at different
    // sizes.
    assert_eq!(again.parse::<Value>().unwrap(), json.parse::<Value>().unwrap());
    let json = schema.decode_rest_proxy(&frame(&record)).unwrap();
    let again = schema.encode_rest_proxy(1, &json).unwrap();
    assert_eq!(schema.decode_rest_proxy(&frame(&again)).unwrap(), json);
}

fn zigzag(value: impl TryInto<i64>) -> Vec<u8> {
    let value = value.try_into().ok().unwrap();
    let mut bytes = Vec::new();
    encode_varint(((value << 1) ^ (value >> 63)).cast_unsigned(), &mut bytes);
    bytes
}

fn counted(bytes: &[u8]) -> Vec<u8> {
    [&zigzag(bytes.len()), bytes].concat()
}

/// Generates integers of all magnitudes.
fn long() -> impl Strategy<Value = i64> {
    (any::<i64>(), 0..64).prop_map(|(bits, shift)| bits >> shift)
}

fn int() -> impl Strategy<Value = i32> {
    (any::<i32>(), 0..32).prop_map(|(bits, shift)| bits >> shift)
}

/// Generates one type for each primitive, so that they can form a union, with an encoded value of
/// each.
fn avro_branches() -> impl Strategy<Value = Vec<(Value, Vec<u8>)>> {
    let ints = select(&["none", "date", "time-millis"][..]);
    let longs = select(
        &["none", "time-micros", "timestamp-millis", "timestamp-nanos", "local-timestamp-micros"][..],
    );
    let content = || prop_oneof![vec(any::<u8>(), 0..20), vec(any::<u8>(), 510..515)];
    let binary = prop_oneof![
        (select(&["none", "uuid", "decimal"][..]), 0..1100, content()).prop_map(|(name, scale, bytes)| {
            let kind = json!({"type": "bytes", "logicalType": name, "precision": 2000, "scale": scale});
            (kind, counted(&bytes))
        }),
        (content(), -1100..1100).prop_map(|(bytes, scale)| {
            (logical("bytes", "big-decimal"), counted(&[counted(&bytes), zigzag(scale)].concat()))
        }),
    ];
    let text = r"(?s).{0,8}|[0-9.e=]{1,4}|NaN|2030-01-02|(2030-01-02T)?03:04:05(\.[01]{1,4})?Z?";
    vec![
        (ints, int()).prop_map(|(name, it)| (logical("int", name), zigzag(it))).boxed(),
        (longs, long()).prop_map(|(name, it)| (logical("long", name), zigzag(it))).boxed(),
        vec(any::<u8>(), 4).prop_map(|bytes| (json!("float"), bytes)).boxed(),
        vec(any::<u8>(), 8).prop_map(|bytes| (json!("double"), bytes)).boxed(),
        text.prop_map(|text| (json!("string"), counted(text.as_bytes()))).boxed(),
        binary.boxed(),
    ]
    .prop_shuffle()
}

fn field<T>(encode: fn(u32, &T, &mut Vec<u8>), number: u32, value: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(number, value, &mut bytes);
    bytes
}

fn submessage(number: u32, fields: &[Vec<u8>]) -> Vec<u8> {
    field(bytes::encode, number, &fields.concat())
}

/// Generates an encoded field of [`MESSAGE`].
fn protobuf_field() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        (1..=6_u32, long()).prop_map(|(number, it)| field(int64::encode, number, &it)),
        any::<u32>().prop_map(|bits| field(float::encode, 7, &f32::from_bits(bits))),
        any::<u64>().prop_map(|bits| field(double::encode, 8, &f64::from_bits(bits))),
        ".{0,8}".prop_map(|text| field(string::encode, 9, &text)),
        (10..=12_u32, long(), int()).prop_map(|(number, first, second)| {
            submessage(number, &[field(int64::encode, 1, &first), field(int32::encode, 2, &second)])
        }),
        (vec(any::<u8>(), 0..20), int()).prop_map(|(unscaled, scale)| {
            submessage(13, &[field(bytes::encode, 1, &unscaled), field(int32::encode, 3, &scale)])
        }),
        "[abA1_.,é]{0,4}".prop_map(|path| submessage(15, &[field(string::encode, 1, &path)])),
    ]
    .prop_recursive(3, 20, 5, |inner| vec(inner, 0..5).prop_map(|fields| submessage(14, &fields)))
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn avro_values_survive_alone_and_in_any_union(branches in avro_branches(), chosen: Index) {
        for (kind, bytes) in &branches {
            check(&compile(json!([kind])), &[&[0], bytes.as_slice()].concat());
        }
        let union: Value = branches.iter().map(|(kind, _)| kind.clone()).collect();
        let index = chosen.index(branches.len());
        check(&compile(union), &[zigzag(index), branches[index].1.clone()].concat());
    }

    #[test]
    fn protobuf_messages_survive(fields in vec(protobuf_field(), 0..12)) {
        check(&MESSAGE, &[vec![0], fields.concat()].concat());
    }
}
