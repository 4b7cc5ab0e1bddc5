//! Schemas that Confluent's registry accepts although the usual parsers do not.

use super::{decode, reference};
use schema::{Definition, Format, Schema, inline_avro_references};

/// Checks that the stored text converts a record in both directions.
fn assert_converts(format: Format, text: &str, json: &str) {
    let definition =
        Definition::parse(format, text, &[]).unwrap_or_else(|error| panic!("{error}: {text}"));
    let schema = Schema::compile(format, definition.text(), &[]).unwrap();
    let record = schema.encode(1, None, json).unwrap();
    assert_eq!(decode(&schema, &record[5..]), json);
}

#[test]
fn avro_types_may_be_used_before_and_outside_their_definition() {
    let colour = r#"{"type":"enum","name":"Colour","symbols":["RED"]}"#;
    let inner = r#"{"type":"error","name":"shop.Inner","fields":[{"name":"c","type":"Colour"}]}"#;
    for (a, b, json) in [
        ("\"Colour\" /* below */", colour, r#"{"a":"RED","b":"RED"}"#),
        (colour, colour, r#"{"a":"RED","b":"RED"}"#),
        (colour, inner, r#"{"a":"RED","b":{"c":"RED"}}"#),
        (inner, colour, r#"{"a":{"c":"RED"},"b":"RED"}"#),
    ] {
        let fields = format!(r#"[{{"name":"a","type":{a}}},{{"name":"b","type":{b}}}]"#);
        let text = format!(r#"{{"type":"record","name":"R","fields":{fields}}}"#);
        assert_converts(Format::Avro, &text, json);
    }
}

#[test]
fn a_referenced_avro_type_is_defined_at_its_first_use() {
    let money = reference("shop.Money", r#"{"type":"fixed","name":"shop.Money","size":8}"#);
    let text = r#"{"type":"map","values":["shop.Money",{"type":"array","items":"shop.Money"}]}"#;
    assert_eq!(
        inline_avro_references(text, &[money]).unwrap(),
        r#"{"type":"map","values":[{"name":"Money","namespace":"shop","size":8,"type":"fixed"},{"items":"shop.Money","type":"array"}]}"#
    );
}

#[test]
fn protobuf_names_may_be_those_of_servers_and_tables() {
    for (body, json) in [
        (
            "package my-srv.2024_t; option java_package = 'a-b\0';
             message 1st { .my-srv.2024_t.1st my-row = 1 [deprecated = true]; map<string, 1st> by-id = 2; reserved 3 to 5; }",
            r#"{"my-row":{"by-id":{}},"by-id":{"k":{"by-id":{}}}}"#,
        ),
        (
            "message M { enum A { NONE = 0; ON = 1; } enum B { NONE = 0; OFF = 1; } A a = 1; B b = 2; }",
            r#"{"a":"ON","b":"NONE"}"#,
        ),
        (
            "import 'rules.proto'; message M { google.protobuf.Duration d = 1 [(rules.max) = -1]; }",
            r#"{"d":"1s"}"#,
        ),
    ] {
        assert_converts(Format::Protobuf, &format!("syntax = 'proto3'; {body}"), json);
    }
}

#[test]
fn a_dangling_ref_matters_only_if_it_applies() {
    let unused = r##"{"definitions":{"a":{"$ref":"#/missing"}},"type":"object"}"##;
    assert_converts(Format::Json, unused, "{}");
    let used = unused.replace(r#""type":"object""#, r##""items":{"$ref":"#/definitions/a"}"##);
    assert!(Definition::parse(Format::Json, &used, &[]).is_err());
}
