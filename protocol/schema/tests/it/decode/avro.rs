use super::{assert_contains, decode, join, reference, varint};
use apache_avro::types::Value;
use apache_avro::writer::datum::GenericDatumWriter;
use apache_avro::{BigDecimal, Days, Decimal, Duration, Millis, Months, Uuid};
use schema::limits::DEPTH_MAX;
use schema::{Format, Schema};

fn compile(text: &str) -> Schema {
    Schema::compile(Format::Avro, text, &[]).unwrap()
}

fn long(value: i64) -> Vec<u8> {
    varint(((value << 1) ^ (value >> 63)).cast_unsigned())
}

fn record(name: &str, fields: &str) -> String {
    format!(r#"{{"type":"record","name":"{name}","fields":[{fields}]}}"#)
}

fn field(name: &str, schema: &str) -> String {
    format!(r#"{{"name":"{name}","type":{schema}}}"#)
}

/// Wraps a type in `levels` records.
fn nest(prefix: &str, levels: usize, inner: &str) -> String {
    (0..levels).fold(inner.into(), |inner, n| record(&format!("{prefix}{n}"), &field("f", &inner)))
}

fn fixed(size: u32, rest: &str) -> String {
    format!(r#"{{"type":"fixed","name":"F","size":{size}{rest}}}"#)
}

/// Encodes each value as the item of an array, using the reference implementation, and checks its
/// JSON.
fn assert_decoded(cases: Vec<(String, Value, &str)>) {
    for (text, value, expected) in cases {
        let text = format!(r#"{{"type":"array","items":{text}}}"#);
        let parsed = apache_avro::Schema::parse_str(&text).unwrap();
        let writer = GenericDatumWriter::builder(&parsed).validate(false).build().unwrap();
        let payload = writer.write_value_to_vec(Value::Array(vec![value])).unwrap();
        assert_eq!(decode(&compile(&text), &payload), format!("[{expected}]"), "{text}");
    }
}

#[test]
fn every_basic_type_is_decoded() {
    assert_decoded(vec![
        (r#""boolean""#.into(), true.into(), "true"),
        (r#""long""#.into(), i64::MIN.into(), "-9223372036854775808"),
        (r#""long""#.into(), i64::MAX.into(), "9223372036854775807"),
        (r#""float""#.into(), 0.1_f32.into(), "0.1"),
        (r#""double""#.into(), f64::NEG_INFINITY.into(), r#""-Infinity""#),
        (r#""string""#.into(), "é\n".into(), r#""é\n""#),
        (r#""bytes""#.into(), Value::Bytes(vec![0xff]), r#""/w==""#),
        (fixed(1, ""), Value::Fixed(1, vec![0xff]), r#""/w==""#),
        (r#"["null","int"]"#.into(), Some(-3).into(), "-3"),
        (r#"["null","int"]"#.into(), None::<i32>.into(), "null"),
        (
            r#"{"type":"enum","name":"E","symbols":["A","B"]}"#.into(),
            Value::Enum(1, "B".into()),
            r#""B""#,
        ),
        (
            r#"{"type":"array","items":"int"}"#.into(),
            Value::Array(vec![1.into(), 2.into()]),
            "[1,2]",
        ),
        (
            r#"{"type":"map","values":"int"}"#.into(),
            Value::Map([("a".into(), 1.into())].into()),
            r#"{"a":1}"#,
        ),
    ]);
}

#[test]
fn logical_types_are_readable() {
    let logical = |base: &str, name: &str| format!(r#"{{"type":"{base}","logicalType":"{name}"}}"#);
    let decimal = r#"{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}"#;
    let id = Uuid::from_bytes([0xab; 16]);
    let id_text = r#""abababab-abab-abab-abab-abababababab""#;
    assert_decoded(vec![
        (decimal.into(), Value::Decimal(Decimal::new([0xfb]).unwrap()), r#""-0.05""#),
        (decimal.into(), Value::Decimal(Decimal::new([0x04, 0xe2]).unwrap()), r#""12.50""#),
        (
            logical("bytes", "big-decimal"),
            Value::BigDecimal(BigDecimal::new(15.into(), -2)),
            r#""1500""#,
        ),
        (logical("string", "uuid"), Value::Uuid(id), id_text),
        (fixed(16, r#","logicalType":"uuid""#), Value::Uuid(id), id_text),
        (logical("int", "date"), Value::Date(-1), r#""1969-12-31""#),
        (logical("int", "date"), Value::Date(2_932_896), r#""9999-12-31""#),
        (
            logical("long", "timestamp-micros"),
            Value::TimestampMicros(253_402_300_799_999_999),
            r#""9999-12-31T23:59:59.999999Z""#,
        ),
        (
            logical("long", "local-timestamp-millis"),
            Value::LocalTimestampMillis(-62_135_596_800_000),
            r#""0001-01-01T00:00:00""#,
        ),
        (logical("int", "date"), Value::Date(i32::MAX), "2147483647"),
        (logical("int", "time-millis"), Value::TimeMillis(3_723_004), r#""01:02:03.004""#),
        (logical("long", "time-micros"), Value::TimeMicros(-1), "-1"),
        (
            logical("long", "timestamp-millis"),
            Value::TimestampMillis(-1),
            r#""1969-12-31T23:59:59.999Z""#,
        ),
        (
            logical("long", "timestamp-millis"),
            Value::TimestampMillis(i64::MAX),
            "9223372036854775807",
        ),
        (
            logical("long", "timestamp-nanos"),
            Value::TimestampNanos(1),
            r#""1970-01-01T00:00:00.000000001Z""#,
        ),
        (
            logical("long", "local-timestamp-micros"),
            Value::LocalTimestampMicros(1),
            r#""1970-01-01T00:00:00.000001""#,
        ),
        (logical("long", "unknown"), 5_i64.into(), "5"),
        (
            fixed(12, r#","logicalType":"duration""#),
            Value::Duration(Duration::new(Months::new(1), Days::new(2), Millis::new(3))),
            r#"{"months":1,"days":2,"milliseconds":3}"#,
        ),
    ]);
}

#[test]
fn references_namespaces_and_invalid_defaults_are_accepted() {
    let city = r#"{"type":"enum","name":"City","namespace":"geo","symbols":["OSLO"]}"#;
    let address = record("geo.Address", &field("city", r#""City""#));
    let references = [reference("geo.City", city), reference("geo.Address", &address)];
    let fields = r#"{"name":"z","type":"geo.Address"},{"name":"a","type":"int","default":"none"}"#;
    let schema = Schema::compile(Format::Avro, &record("shop.Order", fields), &references).unwrap();
    assert_eq!(decode(&schema, &[0, 2]), r#"{"z":{"city":"OSLO"},"a":1}"#);
    let union =
        Schema::compile(Format::Avro, r#"["geo.City","geo.Address"]"#, &references).unwrap();
    assert_eq!(decode(&union, &[2, 0]), r#"{"city":"OSLO"}"#);
}

#[test]
fn a_schema_that_is_only_bytes_has_no_length() {
    let decimal = r#"{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}"#;
    assert_eq!(decode(&compile(r#""bytes""#), b"\x04ab"), r#""BGFi""#);
    assert_eq!(decode(&compile(r#"{"type":"bytes"}"#), b""), r#""""#);
    assert_eq!(decode(&compile(decimal), &[0x04, 0xe2]), r#""12.50""#);
    assert_eq!(decode(&compile(r#"["bytes"]"#), b"\x00\x04ab"), r#""YWI=""#);
}

#[test]
fn names_that_the_specification_forbids_are_kept() {
    let size = r#"{"type":"enum","name":"1size","namespace":"my-server.public","symbols":["a.b","","größe"]}"#;
    let fields = [
        field("unit price", size),
        field("_x_61", r#""my-server.public.1size""#),
        field("a", r#""1size""#),
    ];
    let schema = compile(&record("my-server.public.order$", &fields.join(",")));
    assert_eq!(decode(&schema, &[0, 2, 4]), r#"{"unit price":"a.b","_x_61":"","a":"größe"}"#);
}

#[test]
fn one_unusual_value_does_not_hide_its_record() {
    let huge_scale =
        r#"{"type":"bytes","logicalType":"decimal","precision":9000000000,"scale":9000000000}"#;
    let cases = [
        (huge_scale, r#"{"unscaled":"/w==","scale":9000000000}"#),
        (r#"{"type":"bytes","logicalType":"uuid"}"#, r#""/w==""#),
        (r#""string""#, "\"\u{fffd}\""),
    ];
    for (text, expected) in cases {
        let schema = compile(&record("R", &[field("a", text), field("b", r#""int""#)].join(",")));
        assert_eq!(decode(&schema, &[2, 0xff, 14]), format!(r#"{{"a":{expected},"b":7}}"#));
    }
}

#[test]
fn an_array_can_have_several_blocks_with_sizes() {
    let payload = [-2, 2, 7, 8, 1, 9, 0].map(long).concat();
    assert_eq!(decode(&compile(r#"{"type":"array","items":"int"}"#), &payload), "[7,8,9]");
}

#[test]
fn hostile_records_fail_with_a_reason() {
    let list = record("List", &field("next", r#"["null","List"]"#));
    let linked = |length: usize| [vec![2; length - 1], vec![0]].concat();
    assert_contains(&decode(&compile(&list), &linked(DEPTH_MAX)), r#"{"next":null}"#);
    // Each record contains the previous one twice, and the first is empty.
    let doubling = join(40, ",", |n| {
        let previous = if n == 0 { r#""null""#.into() } else { format!(r#""R{}""#, n - 1) };
        let name = format!("R{n}");
        let fields = [field(&"a".repeat(500), &previous), field("b", &previous)].join(",");
        field(&name, &record(&name, &fields))
    });
    let cases: [(String, Vec<u8>, &str); 10] = [
        (list, linked(1_000_000), "64 levels"),
        (record("Loop", &field("again", r#""Loop""#)), vec![], "64 levels"),
        (r#"{"type":"array","items":"null"}"#.into(), long(i64::MAX), "JSON exceeds the limit"),
        (record("Root", &doubling), vec![], "JSON exceeds the limit"),
        (record("R", &field("b", r#""bytes""#)), long(i64::MAX), "ends in the middle"),
        (r#""string""#.into(), long(-1), "ends in the middle"),
        (r#"{"type":"fixed","name":"F","size":99999999999}"#.into(), vec![], "ends in the middle"),
        (r#"["null","int"]"#.into(), long(2), "the union has no index 2"),
        (r#""long""#.into(), vec![0xff; 11], "longer than 10 bytes"),
        (r#""int""#.into(), vec![2, 2], "1 bytes remain"),
    ];
    for (text, payload, expected) in cases {
        assert_contains(&decode(&compile(&text), &payload), expected);
    }
}

#[test]
fn hostile_schemas_fail_with_a_reason() {
    let fields = |count| join(count, ",", |n| field(&format!("f{n}"), r#""int""#));
    let arrays = r#"{"type":"array","items":"#.repeat(100) + r#""int""# + &"}".repeat(100);
    let cases = [
        ("[".repeat(500_000), "recursion limit"),
        (arrays, "64 levels"),
        (record("R", &fields(20_001)), "20000 types"),
        (nest("N", 35, &record("R", &fields(10_000))), "depths of its definitions"),
        (record(&"n".repeat(1000), ""), "a name exceeds"),
        (r#""Missing""#.into(), "Missing"),
        (r#"["null",{"type":["int"]}]"#.into(), "nion"),
    ];
    for (text, expected) in cases {
        let error = Schema::compile(Format::Avro, &text, &[]).unwrap_err();
        assert_contains(&error.to_string(), expected);
    }
}

#[test]
fn deep_references_and_expanding_defaults_compile() {
    let chain: Vec<_> = (0..100)
        .map(|n| {
            let inner = if n == 0 { r#""int""#.into() } else { format!(r#""C{}_39""#, n - 1) };
            reference("", &nest(&format!("C{n}_"), 40, &inner))
        })
        .collect();
    let schema = Schema::compile(Format::Avro, r#""C99_39""#, &chain).unwrap();
    assert_contains(&decode(&schema, &[0]), "64 levels");

    // With its defaults filled in, the last record would have 2^60 values.
    let defaults = join(60, ",", |n| {
        let previous = |name| format!(r#"{{"name":"{name}","type":"R{}","default":{{}}}}"#, n - 1);
        let fields = if n == 0 { String::new() } else { ["a", "b"].map(previous).join(",") };
        record(&format!("R{n}"), &fields)
    });
    assert_eq!(decode(&compile(&format!("[{defaults}]")), &[2]), r#"{"a":{},"b":{}}"#);
}
