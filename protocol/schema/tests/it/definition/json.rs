//! The rules, the references and the identity of JSON Schemas.

use super::{assert_identities, assert_rejected, assert_verdicts, findings, parse, reference};
use schema::Format::Json;
use serde_json::json;

fn expand(keywords: &str) -> String {
    format!("{{{keywords}}}")
        .replace("INT", r#"{"type":"integer"}"#)
        .replace("NUM", r#"{"type":"number"}"#)
        .replace("STR", r#"{"type":"string"}"#)
        .replace("CLOSED", r#""additionalProperties":false"#)
}

#[test]
fn the_reader_must_accept_every_scalar() {
    let table = "
'type':['number','null'] | 'type':'integer' |
'type':'integer' | 'type':'number' | TYPE_NARROWED $
'type':'string' | 'type':'number' | TYPE_CHANGED $
'type':'string','format':'uuid','title':'a' | 'type':'string' |
'enum':[1,2] | 'const':1.0 |
'enum':[true,false] | 'type':'boolean' |
'enum':[1] | 'enum':[1,2] | ENUM_ARRAY_NARROWED $
'enum':[1] | 'type':'integer' | ENUM_ADDED $
'type':'string','maxLength':2,'pattern':'^a' | 'enum':['a','ab'] |
'minLength':0,'maximum':1 | 'type':'string' |
'maximum':4 | 'type':'integer','exclusiveMaximum':5 |
'maximum':5,'exclusiveMaximum':true | 'maximum':5 | MAXIMUM_DECREASED $
'multipleOf':0.1 | 'multipleOf':0.3 |
'multipleOf':4 | 'multipleOf':2 | MULTIPLE_OF_CHANGED $
'multipleOf':4 | | MULTIPLE_OF_ADDED $
'pattern':'a' | | PATTERN_ADDED $
'pattern':'a' | 'pattern':'b' | PATTERN_CHANGED $
";
    assert_verdicts(Json, expand, table);
}

#[test]
fn a_bound_may_only_be_loosened() {
    for (keyword, rule) in [
        ("minimum", "MINIMUM"),
        ("maximum", "MAXIMUM"),
        ("exclusiveMinimum", "EXCLUSIVE_MINIMUM"),
        ("exclusiveMaximum", "EXCLUSIVE_MAXIMUM"),
        ("minLength", "MIN_LENGTH"),
        ("maxLength", "MAX_LENGTH"),
        ("minItems", "MIN_ITEMS"),
        ("maxItems", "MAX_ITEMS"),
        ("minProperties", "MIN_PROPERTIES"),
        ("maxProperties", "MAX_PROPERTIES"),
    ] {
        let (loose, change) =
            if rule.contains("MIN") { (4, "INCREASED") } else { (6, "DECREASED") };
        let table = format!(
            "
'{keyword}':{loose} | '{keyword}':5 |
'{keyword}':5 | '{keyword}':{loose} | {rule}_{change} $
'{keyword}':5 | | {rule}_ADDED $"
        );
        assert_verdicts(Json, expand, &table);
    }
}

#[test]
fn properties_follow_the_content_model() {
    let table = "
'properties':{'a':INT} | | PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL $.a
'properties':{'a':{}} | |
'properties':{'a':INT},CLOSED | CLOSED |
'properties':{'a':NUM} | 'additionalProperties':INT |
'properties':{'a':STR} | 'patternProperties':{'^a':INT} | PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL $.a
'type':'object' | 'properties':{'a':INT} |
CLOSED | 'properties':{'a':INT},CLOSED | PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL $.a
'patternProperties':{'^a':INT},CLOSED | 'properties':{'a':INT},CLOSED |
'additionalProperties':STR | 'properties':{'a':INT},CLOSED | PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL $.a
CLOSED | | ADDITIONAL_PROPERTIES_REMOVED $.*
'additionalProperties':STR | | ADDITIONAL_PROPERTIES_NARROWED $.*
'additionalProperties':INT | 'additionalProperties':NUM | TYPE_NARROWED $.*
'patternProperties':{'^a':INT} | | PATTERN_PROPERTY_ADDED $.*
'patternProperties':{'^a':INT,'^b':STR} | 'patternProperties':{'^a':INT},CLOSED |
CLOSED | 'patternProperties':{'^a':INT},CLOSED | PATTERN_PROPERTY_REMOVED $.*
| 'properties':{'a':STR},'patternProperties':{'^(?!a)':INT},CLOSED |
'required':['a'] | | REQUIRED_ATTRIBUTE_ADDED $.a
'required':['a'],'properties':{'a':{'default':1}} | CLOSED |
'dependencies':{'a':['b']} | 'dependentRequired':{'a':['b','c']} |
'dependencies':{'a':['b']} | | DEPENDENCY_ARRAY_EXTENDED $.b
'dependentSchemas':{'a':{'required':['b']}} | | REQUIRED_ATTRIBUTE_ADDED $.b
'propertyNames':{'maxLength':1} | 'propertyNames':{'maxLength':2} | PROPERTY_NAMES_NARROWED $
'properties':{'a':INT} | 'unevaluatedProperties':false |
'oneOf':[STR,{'properties':{'a':NUM}}],'unevaluatedProperties':false
    | 'oneOf':[{'properties':{'a':INT}}],'unevaluatedProperties':false |
'if':{'properties':{'a':INT}},'unevaluatedProperties':false
    | 'if':{'properties':{'a':NUM}},'unevaluatedProperties':false | UNEVALUATED_PROPERTIES_NARROWED $
'allOf':[{}],'unevaluatedProperties':false
    | 'allOf':[{'properties':{'a':INT}}],'unevaluatedProperties':false | UNEVALUATED_PROPERTIES_NARROWED $
";
    assert_verdicts(Json, expand, table);
}

#[test]
fn items_follow_the_content_model() {
    let table = "
'items':INT | 'items':NUM | TYPE_NARROWED $[]
'items':[INT,STR] | 'prefixItems':[INT],'items':false |
'items':[INT,STR] | 'items':[INT] | ITEM_ADDED_TO_OPEN_CONTENT_MODEL $[1]
'items':false | 'items':[INT],'additionalItems':false | ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL $[0]
'items':[INT],'additionalItems':false | 'items':[INT] | ADDITIONAL_ITEMS_REMOVED $[]
'uniqueItems':true | | UNIQUE_ITEMS_ADDED $
'contains':NUM | 'contains':INT |
'contains':NUM,'maxContains':1 | 'contains':INT,'maxContains':1 | CONTAINS_NARROWED $
'allOf':[{}],'unevaluatedItems':false | 'allOf':[{'prefixItems':[INT]}],'unevaluatedItems':false | UNEVALUATED_ITEMS_NARROWED $
";
    assert_verdicts(Json, expand, table);
}

#[test]
fn combined_schemas_are_compared_by_their_values() {
    let table = "
'oneOf':[STR,NUM] | 'type':['integer','string'] |
'type':['number','string'] | 'oneOf':[STR,INT] |
'oneOf':[{'const':1},{'const':2}] | 'enum':[1,2] |
'oneOf':[{'required':['b']},{'required':['a']}] | 'oneOf':[{'required':['a']}] |
'oneOf':[STR] | 'oneOf':[STR,INT] | SUM_TYPE_NARROWED $
'oneOf':[STR,{'type':'array','items':INT}] | 'oneOf':[STR,{'type':'array','items':NUM}] | TYPE_NARROWED $[]
'anyOf':[{'maximum':1},{'minimum':5}] | 'type':'number' | COMBINED_TYPE_SUBSCHEMAS_CHANGED $
'oneOf':[INT,NUM] | 'anyOf':[INT,NUM] | COMBINED_TYPE_CHANGED $
'type':'integer','minimum':1 | 'allOf':[INT,{'minimum':2}] |
'allOf':[INT,{'minimum':2}] | 'allOf':[INT] | MINIMUM_ADDED $
'not':INT | 'not':NUM |
'not':NUM | 'not':INT | NOT_TYPE_EXTENDED $
'if':INT,'then':{'minimum':1} | 'if':INT,'then':{'minimum':2} |
'if':NUM,'then':{'minimum':1} | 'if':INT,'then':{'minimum':1} | CONDITION_CHANGED $
";
    assert_verdicts(Json, expand, table);
}

#[test]
fn references_inside_a_document_are_followed() {
    let table = "
'$ref':'#/x/a%20b~1c','x':{'a b/c':INT} | 'type':'number' | TYPE_NARROWED $
'$ref':'#a','$defs':{'b':{'$anchor':'a','type':'integer'}} | 'type':'number' | TYPE_NARROWED $
'$ref':'b.json','$defs':{'b':{'$id':'b.json','type':'integer'}} | 'type':'number' | TYPE_NARROWED $
'$ref':'#/x','x':INT,'minimum':1 | 'type':'integer' | MINIMUM_ADDED $
'$ref':'#/x','x':INT,'minimum':1,'$schema':'http://json-schema.org/draft-07/schema#' | 'type':'integer' |
'$ref':'#' | 'anyOf':[{'$ref':'#'},INT] |
'properties':{'a':{'$ref':'#'},'b':NUM} | 'properties':{'a':{'$ref':'#'},'b':INT} |
'properties':{'a':{'$ref':'#'},'b':INT} | 'properties':{'a':{'$ref':'#'},'b':NUM} | TYPE_NARROWED $.b
";
    assert_verdicts(Json, expand, table);
}

#[test]
fn references_to_other_schemas_resolve_by_name() {
    for (name, address) in [
        ("id.json", "id.json"),
        ("id.json", "./id.json"),
        ("app://shop/id.json", "id.json"),
        ("urn:shop:id", "urn:shop:id"),
    ] {
        let text =
            json!({ "$id": "app://shop/order.json", "items": { "$ref": format!("{address}#/a") } });
        let [reader, writer] = ["integer", "string"].map(|kind| {
            let target = json!({ "a": { "$ref": "#/b" }, "b": { "type": kind } });
            parse(Json, &text.to_string(), &[reference(name, &target.to_string())])
        });
        assert_eq!(findings(&reader, &writer), "TYPE_CHANGED $[]", "{name} {address}");
    }
}

#[test]
fn identity_ignores_key_order_but_not_annotations() {
    let table = "
'type':'number','minimum':1 | 'minimum': 1.0, 'type': 'number' | same
'description':'a' | 'description':'b' | different
'default':1 | 'default':2 | different
";
    assert_identities(Json, expand, table);
}

#[test]
fn invalid_schemas_are_rejected() {
    let table = "
[] | an object or a boolean
{'type':'record'} | 'type' must be
{'properties':{'a':'string'}} | an object or a boolean
{'required':true} | 'required' must be
{'minimum':'1'} | 'minimum' must be
{'multipleOf':0} | 'multipleOf' must be
{'$ref':'#/definitions/a'} | neither in the schema nor in its references
{'$ref':'app://shop/a.json'} | neither in the schema nor in its references
";
    assert_rejected(Json, table);
}
