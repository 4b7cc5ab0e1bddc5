//! Conversions between Protobuf source text and descriptors.

use super::parse;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::DescriptorPool;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;
use protox::file::File;
use schema::Format::Protobuf;
use schema::{Definition, Schema};

/// Returns the descriptor that a compiler gives to a serializer.
fn compile(source: &str) -> Vec<u8> {
    let mut pool = DescriptorPool::global();
    pool.add_file_descriptor_proto(File::from_source("a.proto", source).unwrap().into()).unwrap();
    pool.get_file_by_name("a.proto").unwrap().encode_to_vec()
}

#[test]
fn every_feature_survives_both_forms() {
    let proto3 = "syntax = \"proto3\";\n\nmessage M {\n  optional bool a = 1;\n\n  oneof o {\n    bool b = 2;\n  }\n}\n";
    for source in [include_str!("every_feature.proto"), proto3] {
        let definition = parse(Protobuf, source, &[]);
        assert_eq!(definition.text(), source);
        for descriptor in
            [definition.serialized().unwrap(), BASE64_STANDARD.encode(compile(source))]
        {
            assert_eq!(parse(Protobuf, &descriptor, &[]).text(), source);
            let bytes = BASE64_STANDARD.decode(descriptor).unwrap();
            DescriptorPool::global().decode_file_descriptor_proto(bytes.as_slice()).unwrap();
        }
    }
}

#[test]
fn messages_keep_the_indexes_of_the_registered_form() {
    let source = "message M { map<bool, bool> a = 1; optional group G = 2 {} message N {} map<bool, bool> b = 3; }";
    for (text, index) in [(source.to_owned(), 0), (BASE64_STANDARD.encode(compile(source)), 2)] {
        let stored = parse(Protobuf, parse(Protobuf, &text, &[]).text(), &[]);
        let bytes = BASE64_STANDARD.decode(stored.serialized().unwrap()).unwrap();
        let served = FileDescriptorProto::decode(bytes.as_slice()).unwrap();
        assert_eq!(served.message_type[0].nested_type[index].name(), "N", "{}", stored.text());
    }
}

#[test]
fn a_served_descriptor_has_the_normalized_identity_of_its_text() {
    let source = "syntax = 'proto3'; import 'confluent/meta.proto'; import 'confluent/type/decimal.proto';
        message M { string id = 1; string _id = 2;
          confluent.type.Decimal price = 3 [(confluent.field_meta) = { params: [{ key: 'scale', value: '2' }] }]; }";
    let definition = parse(Protobuf, source, &[]);
    let served = parse(Protobuf, &definition.serialized().unwrap(), &[]);
    assert!(
        served.text().contains(r#"{params: [{key: "scale", value: "2"}]}"#),
        "{}",
        served.text()
    );
    assert_eq!(served.normalized_fingerprint(), definition.normalized_fingerprint());
}

#[test]
fn a_damaged_descriptor_is_rejected_or_stored_in_a_usable_form() {
    let bytes = compile(
        "message M { map<bool, M> a = 1 [deprecated = true]; oneof o { group G = 2 {} } reserved 5; }",
    );
    for (position, bit) in (0..bytes.len()).flat_map(|position| [(position, 1), (position, 8)]) {
        let mut damaged = bytes.clone();
        damaged[position] ^= bit;
        match Definition::parse(Protobuf, &BASE64_STANDARD.encode(damaged), &[]) {
            Ok(stored) => _ = Schema::compile(Protobuf, stored.text(), &[]).unwrap(),
            Err(error) => assert!(!error.to_string().contains("internal"), "byte {position}"),
        }
    }
}
