//! Encoding to Protobuf.

use super::{
    PREFIX, assert_rejected, assert_rest_proxy_form, frame, nested, payload, reference, stored,
};
use schema::limits::DEPTH_MAX;
use schema::{Format, Schema};

/// Compiles a message `M` with these fields, in the package of the well-known types.
pub(crate) fn message(fields: &str) -> Schema {
    let imports = ["any", "duration", "field_mask", "struct", "timestamp", "wrappers"]
        .map(|name| format!("import 'google/protobuf/{name}.proto';"))
        .concat();
    let text = format!(
        "syntax = 'proto3'; package google.protobuf; {imports} import 'confluent/type/decimal.proto';
         message M {{ {fields} }} enum E {{ ZERO = 0; ONE = 1; }}"
    );
    Schema::compile(Format::Protobuf, &text, &[]).unwrap()
}

fn with_field(kind: &str) -> Schema {
    message(&format!("{kind} a = 1;"))
}

#[test]
fn decoded_forms_are_stored_unchanged() {
    for (kind, json) in [
        ("uint64", "18446744073709551615"),
        ("double", "-0.0"),
        ("optional int32", "0"),
        ("repeated E", r#"["ONE",-7]"#),
        ("map<bool, bytes>", r#"{"false":"","true":"/w=="}"#),
        ("DoubleValue", r#""NaN""#),
        ("Value", "null"),
        ("Struct", r#"{"k":[null,1.5,"",false,{},[]]}"#),
        ("Timestamp", r#""1969-12-31T23:59:59.500Z""#),
        ("Timestamp", r#"{"seconds":253402300800,"nanos":0}"#),
        ("Duration", r#""-0.000000001s""#),
        ("FieldMask", r#""id,line.unitPrice""#),
        ("confluent.type.Decimal", r#""-12.50""#),
        ("confluent.type.Decimal", r#"{"unscaled":"","scale":5000}"#),
        ("Any", r#"{"@type":"x/google.protobuf.M","a":{"@type":"","value":""}}"#),
        ("Any", r#"{"@type":"x/google.protobuf.Duration","value":"1s"}"#),
        ("Any", r#"{"@type":"x/google.protobuf.M","value":"/w=="}"#),
        ("Any", r#"{"@type":"x/Unknown","value":"CAE="}"#),
    ] {
        assert_eq!(stored(&with_field(kind), &nested(1, json)), nested(1, json));
    }
}

#[test]
fn the_standard_mapping_is_accepted() {
    let schema =
        message("int64 order_id = 1; bytes b = 2 [json_name = 'x.y z']; E e = 3; M m = 4;");
    let json = r#"{"orderId":"-1","x.y z":"_w","e":1,"m":null}"#;
    assert_eq!(stored(&schema, json), r#"{"order_id":-1,"b":"/w==","e":"ONE"}"#);
    assert_rejected(&schema, r#"{"orderId":1,"order_id":1}"#, "also appears as orderId");
}

#[test]
fn rest_proxy_uses_the_standard_mapping() {
    let schema =
        message("uint64 order_id = 1; confluent.type.Decimal d = 2; NullValue n = 3; Any a = 4;");
    let standard =
        r#"{"orderId":"1","d":{"value":"Dw==","precision":2,"scale":1},"n":null,"a":{}}"#;
    assert_rest_proxy_form(&schema, r#"{"order_id":1,"d":"1.5","a":{}}"#, standard);
    let clashing = r#"{"a_b":1,"aB":2}"#;
    assert_rest_proxy_form(&message("int32 a_b = 1; int32 aB = 2;"), clashing, clashing);
}

#[test]
fn a_value_that_would_change_is_rejected_with_its_path() {
    for (kind, json, expected) in [
        ("uint32", "-1", "$.a: expected an unsigned 32-bit integer, found -1"),
        ("float", r#""inf""#, "$.a: expected a number"),
        ("repeated M", r#"[{},{"b":1}]"#, "$.a[1].b: google.protobuf.M has no such field"),
        ("repeated string", "[null]", "$.a[0]: expected a string"),
        ("map<int32, bool>", r#"{"1":true,"01":true}"#, "$.a.01: the key appears twice"),
        ("E", r#""TWO""#, "$.a: expected a symbol"),
        ("Value", "9007199254740993", "$.a: a 64-bit float would round"),
        ("Duration", r#""0.0000000001s""#, "$.a: expected a duration"),
        ("Timestamp", r#""0000-01-01T00:00:00Z""#, "$.a: expected a time"),
        ("Any", r#"{"@type":"x/Unknown","b":1}"#, "$.a.@type: the schema does not import"),
    ] {
        assert_rejected(&with_field(kind), &nested(1, json), expected);
    }
    let oneof = message("oneof choice { int32 a = 1; int32 b = 2; }");
    assert_rejected(&oneof, r#"{"a":0,"b":0}"#, "$.b: a already sets the oneof choice");
    assert_eq!(stored(&oneof, r#"{"a":null,"b":0}"#), r#"{"b":0}"#);
}

#[test]
fn equal_messages_have_equal_bytes() {
    let schema =
        message("int32 a = 1; repeated int32 b = 2; repeated int32 c = 3 [packed = false];");
    assert_eq!(payload(&schema, r#"{"c":[1,2],"b":[1,2],"a":0}"#), [0, 18, 2, 1, 2, 24, 1, 24, 2]);
}

#[test]
fn proto2_has_groups_and_required_fields() {
    let text =
        "message M { required string a = 1; optional group G = 2 { optional int32 b = 1; } }";
    let schema = Schema::compile(Format::Protobuf, text, &[]).unwrap();
    assert_eq!(payload(&schema, r#"{"a":"x","g":{"b":0}}"#), [0, 10, 1, b'x', 19, 8, 0, 20]);
    assert_rejected(&schema, r#"{"a":null}"#, "$.a: the required field is missing");
}

#[test]
fn indexes_name_the_declared_messages_of_the_file() {
    let text = "syntax = 'proto3'; package p; import 'other'; message A {}
                message B { map<string, Other> tags = 1; message C {} message D {} }";
    let schema =
        Schema::compile(Format::Protobuf, text, &[reference("other", "message Other {}")]).unwrap();
    for (name, indexes) in [("p.A", &[0][..]), ("p.B", &[2, 2]), ("p.B.D", &[4, 2, 2])] {
        let record = schema.encode(1, Some(name), "{}").unwrap();
        assert_eq!(record, [PREFIX, indexes].concat());
        assert_eq!(schema.message_name(&frame(&record)).unwrap(), name);
    }
    for name in ["A", "Other", "p.B.TagsEntry"] {
        assert!(schema.encode(1, Some(name), "{}").is_err(), "{name}");
    }
    assert_eq!(schema.message_name(&frame(&[PREFIX, &[2, 4]].concat())), None);
}

#[test]
fn a_record_that_the_decoder_would_refuse_is_not_encoded() {
    let deepest = nested(DEPTH_MAX - 1, "{}");
    assert_eq!(stored(&with_field("M"), &deepest), deepest);
    assert_rejected(&with_field("Struct"), &deepest, "levels");
    let many = nested(1, &format!("[{}{{}}]", "{},".repeat(80_000)));
    assert_rejected(&with_field("repeated M"), &many, "bytes of memory");
}

#[test]
fn text_is_shown_only_if_it_stands_for_the_same_fields() {
    for (kind, json) in [
        ("FieldMask", r#"{"paths":["a,b"]}"#),
        ("FieldMask", r#"{"paths":["","a"]}"#),
        ("Duration", r#"{"seconds":1,"nanos":-1}"#),
        ("Timestamp", r#"{"seconds":1,"nanos":2000000000}"#),
    ] {
        assert_eq!(stored(&with_field(kind), &nested(1, json)), nested(1, json));
    }
}
