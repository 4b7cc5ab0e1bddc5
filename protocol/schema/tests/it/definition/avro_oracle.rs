//! Compares verdicts with those of `apache-avro`, on all pairs of a family of schemas. The family
//! has no type aliases, references by name or logical types, which that checker does not resolve as
//! Java does.

use super::{findings, parse};
use apache_avro::Schema;
use apache_avro::schema_compatibility::{Compatibility, SchemaCompatibility};
use schema::Format;
use serde_json::{Value, json};

/// Returns a type, and each way to nest it one level deeper.
fn nestings(inner: &Value, name: &str) -> Vec<Value> {
    let record = |fields: Value| json!({ "type": "record", "name": name, "fields": fields });
    let mut all = vec![
        inner.clone(),
        json!({ "type": "array", "items": inner }),
        json!({ "type": "map", "values": inner }),
        record(json!([{ "name": "a", "type": inner }])),
        record(json!([
            { "name": "b", "aliases": ["a"], "type": inner },
            { "name": "c", "type": "int", "default": 0 },
        ])),
    ];
    all.extend((!inner.is_array()).then(|| json!(["null", inner])));
    all
}

#[test]
fn verdicts_agree_with_apache_avro() {
    let leaves = json!([
        "int", "long", "float", "double", "string", "bytes", ["int", "string"],
        { "type": "fixed", "name": "F", "size": 1 },
        { "type": "fixed", "name": "F", "size": 2 },
        { "type": "enum", "name": "E", "symbols": ["A"] },
        { "type": "enum", "name": "E", "symbols": ["A", "B"] },
        { "type": "enum", "name": "E", "symbols": ["B"], "default": "B" },
    ]);
    let inner = leaves.as_array().unwrap().iter().flat_map(|leaf| nestings(leaf, "Inner"));
    let texts = inner.flat_map(|it| nestings(&it, "Outer")).map(|schema| schema.to_string());
    let schemas: Vec<_> = texts
        .map(|text| (parse(Format::Avro, &text, &[]), Schema::parse_str(&text).unwrap()))
        .collect();
    for (reader, their_reader) in &schemas {
        for (writer, their_writer) in &schemas {
            let theirs = SchemaCompatibility::can_read(their_writer, their_reader);
            let expected = matches!(theirs, Ok(Compatibility::Full));
            assert_eq!(
                findings(reader, writer).is_empty(),
                expected,
                "{} | {}",
                reader.text(),
                writer.text()
            );
        }
    }
}
