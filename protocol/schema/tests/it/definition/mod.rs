//! Tests of the parsing, identity and compatibility of schemas.

mod avro;
mod avro_oracle;
mod json;
mod limits;
mod protobuf;
mod protobuf_text;

use schema::{Budget, Definition, Format, Reference, fingerprint};

/// Parses a valid schema, and checks the properties that all definitions have.
fn parse(format: Format, text: &str, references: &[Reference]) -> Definition {
    let parse = |text: &str| {
        Definition::parse(format, text, references)
            .unwrap_or_else(|error| panic!("{error}\n{text}"))
    };
    let definition = parse(text);
    let stored = parse(definition.text());
    assert_eq!(stored.text(), definition.text());
    assert_eq!(findings(&stored, &definition), "", "{text}");
    definition
}

fn findings(reader: &Definition, writer: &Definition) -> String {
    let found = reader.can_read(writer, &mut Budget::default()).unwrap();
    found.iter().map(|it| format!("{} {}", it.rule, it.path)).collect::<Vec<_>>().join(", ")
}

/// Splits a table into rows of `N` cells. An indented line continues a row, and `'` stands for `"`.
fn rows<const N: usize>(table: &str) -> Vec<[String; N]> {
    let table = table.trim().replace("\n ", " ").replace('\'', "\"");
    let cells = |row: &str| row.split('|').map(|cell| cell.trim().to_owned()).collect::<Vec<_>>();
    table.lines().map(|row| cells(row).try_into().unwrap()).collect()
}

/// Checks rows of a reader, a writer and the findings. `expand` turns a cell into a schema.
fn assert_verdicts(format: Format, expand: impl Fn(&str) -> String, table: &str) {
    for [reader, writer, expected] in rows(table) {
        let [read, written] = [&reader, &writer].map(|cell| parse(format, &expand(cell), &[]));
        assert_eq!(findings(&read, &written), expected, "{reader} | {writer}");
    }
}

/// Checks rows of two schemas and whether they are the `same`, the same once `normalized`, or
/// `different`.
fn assert_identities(format: Format, expand: impl Fn(&str) -> String, table: &str) {
    for [left, right, expected] in rows(table) {
        let [one, other] = [&left, &right].map(|cell| {
            let definition = parse(format, &expand(cell), &[]);
            let plain = fingerprint(format, definition.text());
            assert_eq!(plain, fingerprint(format, &expand(cell)), "{cell}");
            (plain, definition.normalized_fingerprint())
        });
        assert_eq!(one.0 == other.0, expected == "same", "{left} | {right}");
        assert_eq!(one.1 != other.1, expected == "different", "{left} | {right}");
    }
}

/// Checks rows of a schema and a part of its error.
fn assert_rejected(format: Format, table: &str) {
    for [text, expected] in rows(table) {
        let error = Definition::parse(format, &text, &[]).expect_err(&text).to_string();
        assert!(error.contains(&expected), "{text}: {error}");
    }
}

fn reference(name: &str, text: &str) -> Reference {
    Reference { name: name.to_owned(), text: text.to_owned() }
}

#[test]
fn formats_neither_match_nor_read_each_other() {
    let text = r#"{"type":"string"}"#;
    let [avro, json] = [Format::Avro, Format::Json].map(|format| parse(format, text, &[]));
    assert_eq!(findings(&avro, &json), "SCHEMA_TYPE_CHANGED $");
    assert_ne!(fingerprint(Format::Avro, "{"), fingerprint(Format::Json, "{"));
    assert_eq!((avro.serialized(), json.serialized()), (None, None));
}

#[test]
fn stored_json_keeps_its_key_order_and_digits() {
    for format in [Format::Avro, Format::Json] {
        let definition = parse(format, r#"{ "type": "string", "a": 1.50 }"#, &[]);
        assert_eq!(definition.text(), r#"{"type":"string","a":1.50}"#);
    }
}

#[test]
fn an_incompatibility_is_one_line() {
    let [reader, writer] = ["string", "null"].map(|kind| {
        parse(Format::Json, &format!(r#"{{"properties":{{"a\nb":{{"type":"{kind}"}}}}}}"#), &[])
    });
    let found = reader.can_read(&writer, &mut Budget::default()).unwrap();
    assert_eq!(
        found[0].to_string(),
        "$.a b: the reader accepts string, but the writer allows null (TYPE_CHANGED)"
    );
}

#[test]
fn definitions_can_be_shared_between_threads() {
    fn assert_shared<T: Send + Sync>() {}
    assert_shared::<(Definition, Budget)>();
}
