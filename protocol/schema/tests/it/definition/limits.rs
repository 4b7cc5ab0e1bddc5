//! Schemas at and beyond the limits. Test threads have the same 2 MiB of stack as the server's.

use super::parse;
use schema::Format::{Avro, Json, Protobuf};
use schema::limits::{
    COMPARISON_DEPTH_MAX, COMPARISON_STEPS_MAX, DEFINITIONS_MAX, INCOMPATIBILITIES_MAX,
    PATH_BYTES_MAX, SCHEMA_BYTES_MAX,
};
use schema::{Budget, Definition, fingerprint};
use serde_json::{Value, json};

fn nest(open: &str, inner: &str, close: &str, depth: usize) -> String {
    [&open.repeat(depth), inner, &close.repeat(depth)].concat()
}

/// Returns a JSON Schema in which each definition refers to the next one twice.
fn chain(length: usize, last: &str) -> Definition {
    let next = |index| json!({ "$ref": format!("#/all/{index}") });
    let links =
        (1..=length).map(|index| json!({ "properties": { "a": next(index), "b": next(index) } }));
    let all: Value = links.chain([json!({ "type": last })]).collect();
    Definition::parse(Json, &json!({ "$ref": "#/all/0", "all": all }).to_string(), &[]).unwrap()
}

#[test]
fn no_depth_overflows_the_stack() {
    for depth in [10, 30, 31, 60, 99, 126, 20_000] {
        let option = format!("option (a) = {};", nest("{a:", "1", "}", depth));
        for (format, text) in [
            (Avro, nest(r#"{"type":"array","items":"#, r#""int""#, "}", depth)),
            (Json, nest(r#"{"not":"#, "{}", "}", depth)),
            (Protobuf, nest("message M {", "", "}", depth)),
            (
                Protobuf,
                format!("message M {{ {} }}", nest("oneof o { group G = 1 {", "", "}}", depth)),
            ),
            (Protobuf, nest("message M {", &option, "}", 30)),
            (Protobuf, format!("option {} = 1;", nest("a.", "a", "", depth))),
        ] {
            fingerprint(format, &text);
            match Definition::parse(format, &text, &[]) {
                Ok(definition) => assert_eq!(
                    definition.can_read(&definition, &mut Budget::default()),
                    Ok(Vec::new())
                ),
                Err(error) => assert!(depth > 10 && error.to_string().contains("limit"), "{error}"),
            }
        }
    }
}

#[test]
fn an_oversized_schema_names_its_limit() {
    let many = json!({ "anyOf": vec![json!({}); DEFINITIONS_MAX] }).to_string();
    for (text, limit) in
        [(" ".repeat(SCHEMA_BYTES_MAX + 1), SCHEMA_BYTES_MAX), (many, DEFINITIONS_MAX)]
    {
        let error = Definition::parse(Json, &text, &[]).unwrap_err().to_string();
        assert!(error.contains(&limit.to_string()), "{error}");
    }
}

#[test]
fn shared_definitions_are_compared_once() {
    let found =
        chain(200, "integer").can_read(&chain(200, "number"), &mut Budget::default()).unwrap();
    assert_eq!(found.len(), 1);
    assert!(found[0].path.len() <= PATH_BYTES_MAX);
}

#[test]
fn a_union_of_many_events_fits_the_budget() {
    let event = |kind: usize| {
        let fields = (0..20).map(|number| (format!("field{number}"), json!({ "type": "string" })));
        let properties: Value =
            fields.chain([("kind".to_owned(), json!({ "const": kind }))]).collect();
        json!({ "type": "object", "properties": properties })
    };
    let events: Vec<Value> = (0..200).map(event).collect();
    let reversed = events.iter().rev().cloned().collect();
    let [reader, writer] = [events, reversed]
        .map(|branches| parse(Json, &json!({ "oneOf": branches }).to_string(), &[]));
    assert_eq!(reader.can_read(&writer, &mut Budget::default()), Ok(Vec::new()));
}

#[test]
fn a_long_chain_of_references_names_the_depth_limit() {
    let [reader, writer] = ["number", "integer"].map(|last| chain(COMPARISON_DEPTH_MAX, last));
    let error = reader.can_read(&writer, &mut Budget::default()).unwrap_err().to_string();
    assert!(error.contains(&format!("{COMPARISON_DEPTH_MAX} levels")), "{error}");
}

#[test]
fn comparisons_share_one_budget() {
    let name = "a".repeat(500);
    for (format, text) in [
        (
            Avro,
            json!({ "type": "record", "name": "R", "fields": [
            { "name": "a", "type": "int", "aliases": vec![&name; 100] },
        ] })
            .to_string(),
        ),
        (Json, json!({ "const": name.repeat(1000) }).to_string()),
        (Protobuf, format!("message {name} {{ optional {name} a = 1; }}")),
    ] {
        let (definition, mut budget) = (parse(format, &text, &[]), Budget::default());
        let error = (0..COMPARISON_STEPS_MAX)
            .find_map(|_| definition.can_read(&definition, &mut budget).err());
        assert!(error.unwrap().to_string().contains(&format!("{COMPARISON_STEPS_MAX} steps")));
    }
}

#[test]
fn the_number_of_incompatibilities_is_limited() {
    let names: Value = (0..2 * INCOMPATIBILITIES_MAX).map(|number| number.to_string()).collect();
    let reader = parse(Json, &json!({ "required": names }).to_string(), &[]);
    let found = reader.can_read(&parse(Json, "true", &[]), &mut Budget::default()).unwrap();
    assert_eq!(found.len(), INCOMPATIBILITIES_MAX);
}
