//! Encoding to Avro.

use super::{assert_rejected, assert_rest_proxy_form, nested, payload, reference, stored};
use schema::limits::DEPTH_MAX;
use schema::{Format, Schema};
use serde_json::{Value, json};
use std::fmt::Display;

pub(crate) fn compile(schema: impl Display) -> Schema {
    Schema::compile(Format::Avro, &schema.to_string(), &[]).unwrap()
}

pub(crate) fn logical(underlying: &str, name: &str) -> Value {
    json!({"type": underlying, "logicalType": name})
}

fn fixed(size: usize, logical: &str) -> Value {
    json!({"type": "fixed", "name": "F", "size": size, "logicalType": logical, "precision": 30, "scale": 2})
}

fn decimal() -> Value {
    json!({"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2})
}

fn record(name: &str, fields: &[Value]) -> Value {
    json!({"type": "record", "name": name, "fields": fields})
}

fn field(name: &str, kind: impl Into<Value>) -> Value {
    json!({"name": name, "type": kind.into()})
}

fn defaulted(name: &str, kind: impl Into<Value>, default: impl Into<Value>) -> Value {
    json!({"name": name, "type": kind.into(), "default": default.into()})
}

#[test]
fn decoded_forms_are_stored_unchanged() {
    for (schema, json) in [
        (json!("long"), "-9223372036854775808"),
        (json!("float"), r#""-Infinity""#),
        (json!("double"), "-0.0"),
        (json!("string"), r#""a\\\"é\\""#),
        (json!({"type": "map", "values": "boolean"}), r#"{"b":true,"":false}"#),
        (json!({"type": "enum", "name": "E", "symbols": ["a", "b-c"]}), r#""b-c""#),
        (fixed(16, "decimal"), r#""-1234567890123456789012345678.90""#),
        (fixed(16, "uuid"), r#""01234567-89ab-cdef-0123-456789abcdef""#),
        (fixed(12, "duration"), r#"{"months":1,"days":2,"milliseconds":4294967295}"#),
        (logical("bytes", "big-decimal"), r#"{"unscaled":"AAE=","scale":5000}"#),
        (logical("int", "date"), r#""9999-12-31""#),
        (logical("int", "time-millis"), "-1"),
        (logical("long", "timestamp-micros"), r#""-000001-12-31T23:59:59.999999Z""#),
    ] {
        assert_eq!(stored(&compile(schema), json), json);
    }
}

#[test]
fn other_spellings_of_a_value_are_accepted() {
    for (schema, json, expected) in [
        (json!("long"), "9.007199254740993e15", "9007199254740993"),
        (json!("float"), "0.10000000149011612", "0.1"),
        (json!("double"), "0.10000000000000001", "0.1"),
        (decimal(), "12.5", r#""12.50""#),
        (decimal(), r#""0.000""#, r#""0.00""#),
        (logical("int", "date"), "1", r#""1970-01-02""#),
        (
            logical("long", "timestamp-millis"),
            r#""2030-01-02T03:04:05.600+01:00""#,
            r#""2030-01-02T02:04:05.6Z""#,
        ),
    ] {
        assert_eq!(stored(&compile(schema), json), expected);
    }
}

#[test]
fn a_value_that_would_change_is_rejected_with_its_path() {
    let timestamp = || logical("long", "timestamp-millis");
    for (kind, json, expected) in [
        (json!("int"), "2147483648", "signed 32-bit integer"),
        (json!("long"), "1.5", "signed 64-bit integer"),
        (json!("long"), "1e999999999", "signed 64-bit integer"),
        (json!("long"), r#""1""#, "one of [null, long]"),
        (json!("float"), "16777217", "would round"),
        (json!("float"), "1e39", "to infinity"),
        (json!("double"), "1e-999", "to 0.0"),
        (json!("double"), "9007199254740993", "would round"),
        (json!("bytes"), r#""tea""#, "base64"),
        (fixed(2, "none"), r#""AA==""#, "expected 2 bytes"),
        (decimal(), "0.125", "the scale 2"),
        (decimal(), "100", "at most 4 digits"),
        (logical("int", "date"), r#""2030-01-02T03:04:05""#, "a date"),
        (timestamp(), r#""2030-01-02T03:04:05.6789Z""#, "3 decimal places"),
        (timestamp(), r#""2030-01-02T03:04:05""#, "a time"),
        (timestamp(), r#""2016-12-31T23:59:60Z""#, "a time"),
        (logical("long", "local-timestamp-millis"), r#""2030-01-02T03:04:05Z""#, "a time"),
        (record("B", &[]), r#"{"b":1}"#, ".b: the schema has no such field"),
        (record("B", &[field("b", "null")]), "{}", ".b: the field is missing"),
    ] {
        let list = json!({"type": "array", "items": ["null", kind]});
        let schema = compile(record("A", &[field("a", list)]));
        let json = nested(1, &format!("[null,{json}]"));
        assert_rejected(&schema, &json, "$.a[1]");
        assert_rejected(&schema, &json, expected);
    }
}

#[test]
fn a_union_chooses_the_first_branch_that_keeps_the_value() {
    let small = record("my-shop.Small", &[field("a", "int")]);
    let large = record("Large", &[field("a", "int"), defaulted("b", "int", 0)]);
    for (branches, json, index) in [
        (json!(["int", "long"]), "1", 0),
        (json!(["int", "long"]), "2147483648", 1),
        (json!(["int", "long"]), r#"{"long":1}"#, 1),
        (json!(["double", "long"]), "1", 1),
        (json!(["long", "double"]), "1.0", 1),
        (json!(["null", "double"]), "1", 1),
        (json!(["float", "double"]), "0.5", 0),
        (json!(["float", "double"]), "0.1", 1),
        (json!([decimal(), "string"]), r#""1.50""#, 0),
        (json!([decimal(), "string"]), r#""1.5""#, 1),
        (json!([logical("int", "date"), "long"]), "1", 1),
        (json!([large, small]), r#"{"a":1}"#, 1),
        (json!([large, small]), r#"{"my-shop.Small":{"a":1}}"#, 1),
        (json!(["int", {"type": "map", "values": "int"}]), r#"{"int":1}"#, 1),
    ] {
        assert_eq!(payload(&compile(&branches), json)[0], 2 * index, "{json} in {branches}");
    }
}

#[test]
fn missing_fields_take_their_defaults_also_from_references() {
    let inner = record("Inner", &[defaulted("price", decimal(), "\u{ff}")]).to_string();
    let fields = [
        defaulted("a", "Inner", json!({})),
        defaulted("b", json!(["null", "int"]), Value::Null),
        defaulted("c", json!(["float", "int"]), 16_777_217),
        defaulted("d", "long", i64::MAX),
        defaulted("e", "int", "invalid"),
    ];
    let text = record("Outer", &fields).to_string();
    let schema = Schema::compile(Format::Avro, &text, &[reference("Inner", &inner)]).unwrap();
    let expected =
        r#"{"a":{"price":"-0.01"},"b":null,"c":16777216.0,"d":9223372036854775807,"e":1}"#;
    assert_eq!(stored(&schema, r#"{"e":1}"#), expected);
    assert_rejected(&schema, "{}", "$.e: the field is missing, and its default does not match");
}

#[test]
fn a_schema_of_only_bytes_has_no_length() {
    assert_eq!(payload(&compile(json!("bytes")), r#""YWI=""#), b"ab");
    assert_eq!(payload(&compile(json!(["bytes"])), r#""YWI=""#), b"\0\x04ab");
}

#[test]
fn rest_proxy_uses_the_json_encoding_of_avro() {
    let branches = json!(["null", decimal(), logical("int", "date"), record("a.B", &[])]);
    let schema = compile(json!({"type": "array", "items": branches}));
    let standard = r#"[null,{"bytes":"ÿ"},{"int":1},{"a.B":{}}]"#;
    assert_rest_proxy_form(&schema, r#"[null,"-0.01","1970-01-02",{}]"#, standard);
    assert!(schema.encode_rest_proxy(1, "[1]").is_err());
    assert!(schema.encode_rest_proxy(1, r#"[{"bytes":"€"}]"#).is_err());
}

#[test]
fn recursion_ends_at_the_depth_limit() {
    let list = compile(record("A", &[defaulted("a", json!(["A", "null"]), json!({}))]));
    assert_eq!(stored(&list, &nested(DEPTH_MAX, "null")), nested(DEPTH_MAX, "null"));
    assert_rejected(&list, "{}", "levels");
}

#[test]
fn a_record_whose_decoded_form_is_too_large_is_rejected() {
    let name = "n".repeat(500);
    let scaled = json!({"type": "bytes", "logicalType": "decimal", "precision": 600, "scale": 600});
    let symbols = json!({"type": "enum", "name": "E", "symbols": [name]});
    let items = |count: usize| format!("[{}{{}}]", "{},".repeat(count - 1));
    for (cause, grown, is_rest_proxy) in [
        ("field names", defaulted(&name, "null", Value::Null), false),
        ("symbols", defaulted("a", symbols, name.as_str()), false),
        ("escapes", defaulted("a", "string", "\u{1}".repeat(100)), false),
        ("zeros", defaulted("a", scaled, "\0"), false),
        ("tags", defaulted("a", json!([record(&name, &[])]), json!({})), true),
    ] {
        let schema = compile(json!({"type": "array", "items": record("R", &[grown])}));
        let encode = |json: &str| {
            if is_rest_proxy {
                schema.encode_rest_proxy(1, json)
            } else {
                schema.encode(1, None, json)
            }
        };
        assert!(encode(&items(10_000)).is_ok(), "{cause}");
        let error = encode(&items(18_000)).map(drop).unwrap_err().to_string();
        assert!(error.contains("the JSON exceeds the limit"), "{cause}: {error}");
    }
}

#[test]
fn a_record_whose_decoded_form_is_too_deep_is_rejected() {
    // The decoder shows a duration as an object, and wraps a branch in its tag.
    let duration = defaulted("a", json!([fixed(12, "duration"), "A"]), "\0".repeat(12));
    let tagged =
        [defaulted("a", json!(["null", "A"]), Value::Null), defaulted("b", json!(["int"]), 1)];
    let durations = compile(record("A", &[duration]));
    let tags = compile(json!({"type": "array", "items": record("A", &tagged)}));
    let chain =
        |links: usize| format!("[{}{{}}{}]", r#"{"a":{"A":"#.repeat(links), "}}".repeat(links));
    for (excess, is_accepted) in [(0, true), (1, false)] {
        for result in [
            durations.encode(1, None, &nested(DEPTH_MAX - 2 + excess, "{}")),
            tags.encode_rest_proxy(1, &chain(DEPTH_MAX / 2 - 2 + excess)),
        ] {
            match result {
                Ok(_) => assert!(is_accepted),
                Err(error) => {
                    assert!(!is_accepted && error.to_string().contains("levels"), "{error}");
                }
            }
        }
    }
}

#[test]
fn a_default_that_the_decoder_cannot_read_is_rejected() {
    let with_default = |default: &str| {
        compile(record("R", &[defaulted("a", logical("bytes", "big-decimal"), default)]))
    };
    assert_eq!(stored(&with_default("\u{2}\u{7}\u{2}"), "{}"), r#"{"a":"0.7"}"#);
    for default in ["", "\u{2}", "\u{2}\u{7}"] {
        assert_rejected(&with_default(default), "{}", "ends in the middle");
    }
}

#[test]
fn exponential_unions_and_defaults_exhaust_the_budget() {
    let twin = record("B", &[field("a", json!(["A", "B"]))]);
    let twins = compile(record("A", &[field("a", json!(["A", twin]))]));
    assert_rejected(&twins, &nested(60, "1"), "steps");

    let doubling = (0..30).fold(record("R0", &[]), |inner, level| {
        let fields =
            [defaulted("a", inner, json!({})), defaulted("b", format!("R{level}"), json!({}))];
        record(&format!("R{}", level + 1), &fields)
    });
    assert_rejected(&compile(doubling), "{}", "steps");
    assert_rejected(&compile(fixed(1 << 30, "decimal")), "1", "exceeds the limit");
}
