use super::{assert_contains, decode, join, reference, varint};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost::Message;
use schema::limits::DEPTH_MAX;
use schema::{Format, Frame, Schema};

fn source(definitions: &str) -> String {
    format!("syntax = 'proto3'; {definitions}")
}

fn compile(definitions: &str) -> Schema {
    Schema::compile(Format::Protobuf, &source(definitions), &[]).unwrap()
}

fn number(field: u64, value: u64) -> Vec<u8> {
    [varint(field << 3), varint(value)].concat()
}

fn delimited(field: u64, bytes: &[u8]) -> Vec<u8> {
    let length = u64::try_from(bytes.len()).unwrap();
    [varint(field << 3 | 2), varint(length), bytes.to_vec()].concat()
}

/// Decodes the first message of the schema.
fn decode_first(schema: &Schema, message: &[u8]) -> String {
    decode(schema, &[&[0], message].concat())
}

fn any(name: &str, content: &[u8]) -> Vec<u8> {
    [delimited(1, format!("t/{name}").as_bytes()), delimited(2, content)].concat()
}

#[test]
fn fields_keep_their_names_and_exact_values() {
    let schema = compile(
        "import 'google/protobuf/timestamp.proto'; import 'confluent/type/decimal.proto';
         message M { uint64 big_id = 1; bool paid = 2; optional string note = 3; E e = 4; repeated E list = 5;
           map<int32, bytes> map = 6; google.protobuf.Timestamp at = 7; confluent.type.Decimal price = 8; }
         enum E { A = 0; B = 1; }",
    );
    let entry = |key| delimited(6, &[number(1, key), delimited(2, &[0xff])].concat());
    let message = [
        number(1, u64::MAX),
        delimited(5, &[1, 9]),
        entry(10),
        entry(2),
        delimited(7, &number(1, 60)),
        delimited(8, &[delimited(1, &[0x04, 0xe2]), number(3, 2)].concat()),
        number(99, 1),
    ];
    assert_eq!(
        decode_first(&schema, &message.concat()),
        r#"{"big_id":18446744073709551615,"paid":false,"e":"A","list":["B",9],"map":{"2":"/w==","10":"/w=="},"at":"1970-01-01T00:01:00Z","price":"12.50"}"#
    );
}

#[test]
fn message_indexes_select_the_message_from_the_payload_or_the_header() {
    let text =
        source("message A { int32 a = 1; } message B { message C {} message D { int32 d = 1; } }");
    let descriptor = protox::file::File::from_source("any.proto", &text).unwrap();
    let serialized = BASE64_STANDARD.encode(descriptor.file_descriptor_proto().encode_to_vec());
    for text in [text, serialized] {
        let schema = Schema::compile(Format::Protobuf, &text, &[]).unwrap();
        assert_eq!(decode(&schema, &[0, 8, 5]), r#"{"a":5}"#);
        assert_eq!(decode(&schema, &[4, 2, 2, 8, 5]), r#"{"d":5}"#);
        let frame = Frame::parse(&[8, 5], Some(&[0, 0, 0, 0, 1, 4, 2, 2])).unwrap();
        assert_eq!(schema.decode(&frame).unwrap(), r#"{"d":5}"#);
        for indexes in
            [vec![2, 4], vec![1], vec![2, 1], [varint(u64::MAX - 1), vec![0, 0]].concat()]
        {
            assert_contains(&decode(&schema, &indexes), "name no message");
        }
    }
}

#[test]
fn message_indexes_count_only_the_messages_that_the_schema_declares() {
    let nested = "message Created { optional string name = 1; } message Deleted { optional string reason = 1; }";
    let event = |schema: &Schema, index: u8| decode(schema, &[4, 0, 2 * index, 10, 1, b'x']);
    let text = source(&format!("message Events {{ map<string,string> labels = 1; {nested} }}"));
    let with_group = format!("message Events {{ optional group Meta = 1 {{}} {nested} }}");
    for text in [&text, &with_group] {
        let schema = Schema::compile(Format::Protobuf, text, &[]).unwrap();
        assert_eq!(event(&schema, 0), r#"{"name":"x"}"#, "{text}");
        assert_eq!(event(&schema, 1), r#"{"reason":"x"}"#, "{text}");
    }

    // A descriptor declares the entry of a map, and so does the text that a registry prints for it.
    let file = protox::file::File::from_source("events.proto", &text).unwrap();
    let descriptor = BASE64_STANDARD.encode(file.file_descriptor_proto().encode_to_vec());
    let printed = source(&format!(
        "message Events {{ repeated LabelsEntry labels = 1;
           message LabelsEntry {{ option map_entry = true; string key = 1; string value = 2; }} {nested} }}"
    ));
    for text in [descriptor, printed] {
        let schema = Schema::compile(Format::Protobuf, &text, &[]).unwrap();
        assert_contains(&event(&schema, 0), "name no message");
        assert_eq!(event(&schema, 1), r#"{"name":"x"}"#, "{text}");
        assert_eq!(event(&schema, 2), r#"{"reason":"x"}"#, "{text}");
    }
}

#[test]
fn fields_may_differ_only_in_case_and_underscores() {
    let schema = compile("message M { int32 id = 1; int32 _id = 2; int32 ID = 3; }");
    assert_eq!(decode_first(&schema, &number(2, 7)), r#"{"id":0,"_id":7,"ID":0}"#);
}

#[test]
fn a_file_with_only_a_public_import_stands_for_that_import() {
    let references = [
        reference("leaf.proto", &source("message A {} message B { int32 b = 1; }")),
        reference("middle.proto", &source("import public 'leaf.proto';")),
    ];
    let text = source("import public 'middle.proto';");
    let schema = Schema::compile(Format::Protobuf, &text, &references).unwrap();
    assert_eq!(decode(&schema, &[2, 2, 8, 5]), r#"{"b":5}"#);
}

#[test]
fn well_known_types_keep_unusual_values() {
    let double =
        |field: u64, value: f64| [varint(field << 3 | 1), value.to_le_bytes().into()].concat();
    let entry =
        |key: &[u8], value: &[u8]| delimited(1, &[delimited(1, key), delimited(2, value)].concat());
    let cases = [
        ("google.protobuf.DoubleValue", double(1, f64::NAN), r#""NaN""#),
        ("google.protobuf.Int64Value", vec![], "0"),
        ("google.protobuf.Value", double(2, f64::INFINITY), r#""Infinity""#),
        ("google.protobuf.Value", vec![], "null"),
        (
            "google.protobuf.Struct",
            [entry(b"b", &number(1, 0)), entry(b"a", &number(4, 0))].concat(),
            r#"{"a":false,"b":null}"#,
        ),
        ("google.protobuf.Timestamp", number(1, 253_402_300_799), r#""9999-12-31T23:59:59Z""#),
        ("google.protobuf.Timestamp", number(1, 1 << 40), r#"{"seconds":1099511627776,"nanos":0}"#),
        ("google.protobuf.Duration", number(1, 1 << 40), r#"{"seconds":1099511627776,"nanos":0}"#),
        ("google.protobuf.FieldMask", delimited(1, b"a_b"), r#""aB""#),
        ("google.protobuf.FieldMask", delimited(1, b"aB"), r#"{"paths":["aB"]}"#),
        ("google.protobuf.Any", any("M", &[0xff]), r#"{"@type":"t/M","value":"/w=="}"#),
        ("confluent.type.Decimal", number(3, 5000), r#"{"unscaled":"","scale":5000}"#),
        ("confluent.type.Variant", delimited(2, &[0xff]), r#"{"metadata":"","value":"/w=="}"#),
    ];
    let imports = ["wrappers", "struct", "timestamp", "duration", "field_mask", "any"]
        .map(|name| format!("import 'google/protobuf/{name}.proto';"))
        .concat();
    for (name, value, expected) in cases {
        let schema = compile(&format!(
            "{imports} import 'confluent/type/variant.proto'; import 'confluent/types/decimal.proto';
             import 'confluent/type/decimal.proto'; message M {{ {name} a = 1; int32 b = 2; }}"
        ));
        let message = [delimited(1, &value), number(2, 7)].concat();
        assert_eq!(decode_first(&schema, &message), format!(r#"{{"a":{expected},"b":7}}"#));
    }
}

#[test]
fn a_redefined_wrapper_that_contains_itself_is_an_ordinary_message() {
    let schema = compile("package google.protobuf; message BoolValue { BoolValue value = 1; }");
    assert_eq!(decode_first(&schema, &delimited(1, &[])), r#"{"value":{}}"#);
}

#[test]
fn a_proto2_string_may_hold_invalid_utf8() {
    let text =
        "message M { optional string a = 1; map<string, string> b = 2; optional bytes c = 3; }";
    let schema = Schema::compile(Format::Protobuf, text, &[]).unwrap();
    let entry = [delimited(1, b"k"), delimited(2, b"v")].concat();
    let message = [delimited(1, b"caf\xe9"), delimited(2, &entry), delimited(3, b"v")].concat();
    assert_eq!(
        decode_first(&schema, &message),
        "{\"a\":\"caf\u{fffd}\",\"b\":{\"k\":\"v\"},\"c\":\"dg==\"}"
    );
}

#[test]
fn imports_resolve_to_references_and_built_in_files() {
    let common = "calendar_period color date datetime dayofweek decimal expr fraction interval latlng money month \
                  phone_number postal_address quaternion timeofday";
    let imports = common.split(' ').map(|name| format!("import 'google/type/{name}.proto';"));
    let imports = imports.collect::<Vec<_>>().concat();
    let base = source(&format!("package p; {imports} message Base {{ google.type.Date on = 1; }}"));
    // Each file publicly imports all earlier ones.
    let mut references = vec![reference("f0.proto", &base)];
    for n in 1..60 {
        let imports = join(n, "", |n| format!("import public 'f{n}.proto';"));
        references.push(reference(&format!("f{n}.proto"), &source(&imports)));
    }
    let text = source(
        "import 'f59.proto'; import 'confluent/meta.proto';
         message M { p.Base base = 1 [(confluent.field_meta) = { doc: 'text' }]; }",
    );
    let schema = Schema::compile(Format::Protobuf, &text, &references).unwrap();
    let message = delimited(1, &delimited(1, &number(1, 2030)));
    assert_eq!(
        decode_first(&schema, &message),
        r#"{"base":{"on":{"year":2030,"month":0,"day":0}}}"#
    );
}

#[test]
fn an_any_is_expanded_if_its_type_is_known() {
    let schema = compile(
        "import 'google/protobuf/any.proto'; message M { google.protobuf.Any a = 1; int32 n = 2; }",
    );
    let decode = |name| decode_first(&schema, &delimited(1, &any(name, &number(2, 3))));
    assert_eq!(decode("M"), r#"{"a":{"@type":"t/M","n":3},"n":0}"#);
    assert_eq!(decode("Other"), r#"{"a":{"@type":"t/Other","value":"EAM="},"n":0}"#);
}

#[test]
fn a_map_entry_written_as_a_message_is_a_map_only_if_it_is_well_formed() {
    let schema = |fields: &str| {
        compile(&format!(
            "message M {{ repeated E m = 1; message E {{ option map_entry = true; {fields} }} }}"
        ))
    };
    let message = delimited(1, &number(2, 3));
    assert_eq!(
        decode_first(&schema("string key = 1; int32 value = 2;"), &message),
        r#"{"m":{"":3}}"#
    );
    assert_eq!(decode_first(&schema("int32 value = 2;"), &message), r#"{"m":[{"value":3}]}"#);
    assert_eq!(
        decode_first(&schema("E key = 1; int32 value = 2;"), &message),
        r#"{"m":[{"value":3}]}"#
    );
}

#[test]
fn hostile_records_fail_with_a_reason() {
    let schema = compile(
        "import 'google/protobuf/any.proto'; import 'google/protobuf/struct.proto';
         message M { M next = 1; google.protobuf.Any any = 2; repeated M many = 3; repeated int32 packed = 4;
           google.protobuf.Value value = 5; }",
    );
    let nested = |levels, wrap: &dyn Fn(&[u8]) -> Vec<u8>| {
        (0..levels).fold(Vec::new(), |inner, _| wrap(&inner))
    };
    let messages = |levels| nested(levels, &|inner| delimited(1, inner));
    let lists = |levels| delimited(5, &nested(levels, &|inner| delimited(6, &delimited(1, inner))));
    assert_contains(&decode_first(&schema, &messages(DEPTH_MAX - 2)), r#"{"next":{"next":"#);
    assert_contains(&decode_first(&schema, &lists(DEPTH_MAX / 2 - 1)), "[[[[");
    let cases = [
        (messages(5000), "64 levels"),
        (lists(5000), "64 levels"),
        (nested(5000, &|inner| delimited(2, &any("M", inner))), "64 levels"),
        (delimited(2, &nested(5000, &|inner| any("google.protobuf.Any", inner))), "64 levels"),
        (vec![9 << 3 | 3; 100_000], "64 levels"),
        (delimited(3, &[]).repeat(1_000_000), "bytes of memory"),
        (delimited(4, &vec![0; 1_000_000]), "bytes of memory"),
        ([vec![1 << 3 | 2], varint(u64::MAX)].concat(), "ends in the middle"),
        (number(1, 1), "invalid wire type"),
    ];
    for (message, expected) in cases {
        assert_contains(&decode_first(&schema, &message), expected);
    }
}

#[test]
fn hostile_schemas_fail_with_a_reason() {
    let cases = [
        ("message M {".repeat(50_000), "recursion limit"),
        (format!("enum E {{ {} }}", join(20_001, "", |n| format!("V{n} = {n};"))), "20000 types"),
        (format!("package {}a; message M {{}}", "a.".repeat(100_000)), "a name exceeds"),
        ("import 'other.proto'; message M { Other o = 1; }".into(), "'Other' is not defined"),
    ];
    for (definitions, expected) in cases {
        let error = Schema::compile(Format::Protobuf, &source(&definitions), &[]).unwrap_err();
        assert_contains(&error.to_string(), expected);
    }
}

#[test]
fn deeply_nested_options_are_ignored() {
    let schema = compile(&format!(
        "import 'google/protobuf/descriptor.proto';
         message M {{ M m = 1; option (o) = {{ {} {} }}; }} extend google.protobuf.MessageOptions {{ M o = 5000; }}",
        "m {".repeat(100_000),
        "}".repeat(100_000)
    ));
    assert_eq!(decode_first(&schema, &[]), "{}");
}
