//! Validation against JSON Schema.

use super::{PREFIX, assert_rejected, encode, frame, nested, reference, stored};
use schema::limits::{DEPTH_MAX, PATTERNS_MAX};
use schema::{Format, Schema};
use serde_json::{Map, Value, json};

const DRAFT_2020: &str = "https://json-schema.org/draft/2020-12/schema";

fn compile(schema: &Value) -> Schema {
    Schema::compile(Format::Json, &schema.to_string(), &[]).unwrap()
}

/// Compiles a chain of definitions. `link` builds each from a reference to the next.
fn chain(length: usize, link: impl Fn(Value) -> Value, last: Value) -> Schema {
    let to = |index: usize| json!({"$ref": format!("#/$defs/{index}")});
    let mut definitions: Map<_, _> =
        (0..length).map(|index| (index.to_string(), link(to(index + 1)))).collect();
    definitions.insert(length.to_string(), last);
    compile(&json!({"$schema": DRAFT_2020, "$defs": definitions, "$ref": "#/$defs/0"}))
}

#[test]
fn a_valid_value_is_stored_with_its_digits_and_order() {
    let schema = compile(&json!({"properties": {"a": {"multipleOf": 0.01}}}));
    let json = r#"{ "b": 12345678901234567890123.10, "a": 19.99 }"#;
    assert_eq!(stored(&schema, json), json.replace(' ', ""));
}

#[test]
fn an_invalid_value_is_rejected_with_its_path() {
    let schema = compile(&json!({"properties": {"a/b": {"items": {"maximum": i64::MAX - 1}}}}));
    assert_rejected(
        &schema,
        r#"{"a/b":[1,9223372036854775807]}"#,
        "$.a/b[1]: the value is greater",
    );
}

#[test]
fn the_default_is_draft_7_without_format_checks() {
    assert_rejected(&compile(&json!({"items": [false]})), "[1]", "$[0]");
    assert_rejected(&compile(&json!({"$schema": "urn:unknown", "items": [false]})), "[1]", "$[0]");
    assert_rejected(
        &compile(&json!({"$schema": DRAFT_2020, "prefixItems": [false]})),
        "[1]",
        "$[0]",
    );
    encode(&compile(&json!({"format": "date", "contentEncoding": "base64"})), r#""?""#).unwrap();
}

#[test]
fn references_resolve_by_the_name_that_the_schema_uses() {
    for name in ["b.json", "./b.json", "../a/b.json", "https://b.invalid/b", "urn:b"] {
        for mut root in [json!({}), json!({"$id": "https://a.invalid/x/root.json"})] {
            root["items"] = json!({"$ref": format!("{name}#/definitions/b")});
            let references = [
                reference("urn:c", r#"{"type":"integer"}"#),
                reference(name, r#"{"definitions":{"b":{"$ref":"urn:c"}}}"#),
            ];
            let schema = Schema::compile(Format::Json, &root.to_string(), &references).unwrap();
            assert_rejected(&schema, "[1,null]", "$[1]");
        }
    }
}

#[test]
fn no_reference_is_fetched() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let file = concat!(env!("CARGO_TARGET_TMPDIR"), "/unreachable-schema.json");
    std::fs::write(file, "{}").unwrap();
    for uri in [format!("http://{}/a", listener.local_addr().unwrap()), format!("file://{file}")] {
        assert_rejected(&compile(&json!({"$ref": uri})), "1", "not one of the schema's references");
    }
    assert!(listener.accept().is_err());
}

#[test]
fn a_schema_that_cannot_validate_still_decodes() {
    for text in ["not JSON", r#"{"type":7}"#, r#"{"$ref":"missing"}"#] {
        let schema = Schema::compile(Format::Json, text, &[]).unwrap();
        assert_rejected(&schema, "1", "the schema cannot validate records");
        assert_eq!(schema.decode(&frame(&[PREFIX, b"1"].concat())).unwrap(), "1");
    }
}

#[test]
fn patterns_take_bounded_work() {
    let pattern = |pattern: &str| compile(&json!({"pattern": pattern}));
    let text = format!("\"{}!\"", "a".repeat(10_000));
    assert_rejected(&pattern("^(a+)+$"), &text, "does not match");
    assert_rejected(&pattern("(a[ab]{100}){100}c"), &text, "steps");
    assert_rejected(&pattern(r"(a+)(?=b)\1"), &text, "lookaround");
    let many: Vec<_> =
        (0..=PATTERNS_MAX).map(|number| json!({"pattern": number.to_string()})).collect();
    assert_rejected(&compile(&json!({"anyOf": many})), "1", "patterns");
}

#[test]
fn recursive_schemas_validate_the_deepest_record() {
    let object = json!({"type": "object", "properties": {"a": {"$ref": "#"}}});
    let schema = compile(&json!({"oneOf": [{"type": "null"}, object]}));
    encode(&schema, &nested(DEPTH_MAX, "null")).unwrap();
    assert!(encode(&schema, &nested(DEPTH_MAX, "1")).is_err());
    encode(&compile(&json!({"allOf": [{"$ref": "#"}]})), "1").unwrap();
}

#[test]
fn exponential_schemas_end() {
    for keyword in ["anyOf", "allOf", "oneOf"] {
        let twice = |next| json!({keyword: [next, next]});
        assert!(encode(&chain(40, twice, json!(false)), "1").is_err());
        let tracked = |next| json!({keyword: [next, next], "unevaluatedProperties": false});
        assert!(encode(&chain(40, tracked, json!(true)), r#"{"a":1}"#).is_err());
    }
}

#[test]
fn chains_of_references_do_not_overflow_the_stack() {
    for length in [60, 6000] {
        let last = json!({"type": "object", "properties": {"a": {"$ref": "#"}}});
        let schema = chain(length, |next| json!({"oneOf": [next, false]}), last);
        assert!(encode(&schema, &nested(DEPTH_MAX, "1")).is_err());
    }
}

#[test]
fn branches_that_ignore_the_value_count_as_work() {
    let schema = compile(&json!({"items": {"allOf": vec![json!({"not": false}); 19_000]}}));
    assert_rejected(&schema, &json!(vec![1; 1000]).to_string(), "steps");
}

#[test]
fn errors_do_not_copy_a_large_schema_without_bound() {
    let large = json!({"not": {"description": "x".repeat(900_000)}});
    let schema = chain(8, |next| json!({"anyOf": [next, next]}), large);
    assert_rejected(&schema, "1", "it does not match the schema");
}

#[test]
fn a_schema_that_compiles_in_quadratic_time_is_refused() {
    let link = |next| json!({"allOf": [next], "unevaluatedProperties": false});
    assert_rejected(&chain(1000, link, json!(true)), "{}", "unevaluated keywords");
}

#[test]
fn a_pattern_counts_with_a_size_limit_that_it_has_met() {
    let bytes = |pattern: &str| compile(&json!({ "pattern": pattern })).compile_patterns();
    assert_eq!(bytes("^[a-z]+@[a-z]+$"), 256 << 10);
    assert!(bytes(r"(\p{L}\p{N}+){50}") > 256 << 10);
}
