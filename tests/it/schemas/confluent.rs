//! The answers of Confluent's Schema Registry 8.2, and the records of its topic.

use super::{decoded_records, refusal};
use crate::copies::site::Site;
use crate::harness::eventually;
use serde_json::{Value, json};

/// Sequences of a method, a path, a body and the answer. `tests/clients/schemas/sequences.py` has
/// recorded them, and describes their ids.
const SEQUENCES: &str = include_str!("confluent.txt");

#[tokio::test(flavor = "multi_thread")]
async fn recorded_requests_get_the_same_answers() {
    let site = Site::start(1, &[]).await;
    for sequence in SEQUENCES.split("\n\n") {
        let mut ids: Vec<Value> = Vec::new();
        for step in sequence.lines() {
            let (method, path, body, expected): (String, String, Value, Value) =
                serde_json::from_str(step).unwrap();
            let (_, mut answer) = site.send(&format!("{method} {path}"), body).await;
            if let Some(id) = answer.get_mut("id") {
                if !ids.contains(id) {
                    ids.push(id.clone());
                }
                *id = ids.iter().position(|known| known == id).into();
            }
            if let Some((fields, expected)) = answer.as_object_mut().zip(expected.as_object()) {
                fields.retain(|key, _| key == "error_code" || expected.contains_key(key));
            }
            assert_eq!(answer, expected, "{step} in\n{sequence}");
        }
    }
}

impl Site {
    /// Appends a record of another registry to `_schemas`.
    pub async fn store_foreign(&self, key_type: &str, value: Value) {
        let key =
            json!({"keytype": key_type, "subject": value["subject"], "version": value["version"]});
        let records = json!({"records": [{"key": key.to_string(), "value": value.to_string()}]});
        self.call("POST /v1/topics/_schemas/records", records).await;
    }

    async fn with_foreign_registry(flags: &[&str]) -> Self {
        let site = Self::start(1, flags).await;
        site.run_ok("topic create _schemas -p 1 -c cleanup.policy=compact").await;
        site
    }
}

fn version(subject: &str, id: u32, schema: &str) -> Value {
    json!({"subject": subject, "version": 1, "id": id, "schema": schema})
}

#[tokio::test(flavor = "multi_thread")]
async fn both_guids_of_a_foreign_schema_resolve_and_the_computed_one_is_handed_out() {
    const COMPUTED: &str = "095d71cf-1255-6b9d-5e33-0ad575b3df5d";
    const OF_RELEASE_0_4: &str = "166177b5-670f-cbe7-b3a1-c65a8410750e";
    let site = Site::with_foreign_registry(&[]).await;
    site.store_foreign("SCHEMA", version("s", 7, "\"string\"")).await;
    site.run_ok("topic alter _schemas -c schema.registry.builtin=true").await;
    let registered = site.call("POST /subjects/t/versions", json!({"schema": "\"string\""})).await;
    assert_eq!(registered["guid"], COMPUTED);
    site.call("DELETE /subjects/s/versions/1", Value::Null).await;
    site.call("DELETE /subjects/s/versions/1?permanent=true", Value::Null).await;
    for guid in [COMPUTED, OF_RELEASE_0_4] {
        let found = site.get(&format!("/schemas/guids/{guid}")).await;
        assert_eq!((&found["id"], &found["guid"]), (&json!(7), &json!(COMPUTED)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_of_a_context_never_resolves_to_the_schema_of_the_default_one() {
    let site = Site::with_foreign_registry(&[]).await;
    site.store_foreign("SCHEMA", version("plain-value", 1, "\"int\"")).await;
    site.store_foreign("SCHEMA", version(":.team:shared-value", 1, "\"long\"")).await;
    site.get("/subjects").await;
    for subject in [":.team:shared-value", "shared-value"] {
        let line = format!("GET /schemas/ids/1?subject={subject}");
        assert!(refusal(&site, &line, Value::Null, 42208).await.contains("contexts"));
    }
    refusal(&site, "GET /subjects/:.team:shared-value/versions", Value::Null, 42208).await;
    assert_eq!(site.get("/schemas/ids/1?subject=:.:plain-value").await["schema"], "\"int\"");
    for (topic, field) in [("plain", "decoded"), ("shared", "error")] {
        site.run_ok(&format!("topic create {topic} -p 1")).await;
        site.produce(topic, 0, "k=\0\0\0\0\u{1}\u{2}").await;
        let record =
            eventually("the record is read", async || decoded_records(&site, topic).await.pop())
                .await;
        assert!(record["value_schema"].get(field).is_some(), "{record}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn producers_find_what_another_registry_has_stored_in_its_own_way() {
    let site = Site::with_foreign_registry(&[]).await;
    let rules = json!({"domainRules": [{"name": "hide", "type": "ENCRYPT", "tags": ["PII"]}]});
    let mut encrypted = version("secret", 1, super::ORDER);
    encrypted["ruleSet"] = rules.clone();
    let mut unparsable = version("future", 2, "edition = \"2023\";");
    unparsable["schemaType"] = json!("PROTOBUF");
    for value in [encrypted, unparsable] {
        site.store_foreign("SCHEMA", value).await;
    }
    site.run_ok("topic alter _schemas -c schema.registry.builtin=true").await;
    let future = json!({"schemaType": "PROTOBUF", "schema": "edition = \"2023\";"});
    for line in ["POST /subjects/future", "POST /subjects/future/versions"] {
        assert_eq!(site.call(line, future.clone()).await["id"], 2);
    }
    assert_eq!(super::register(&site, "secret", super::ORDER).await, 1);
    assert_eq!(super::register(&site, "secret", &super::variant(1)).await, 3);
    assert_eq!(site.get("/subjects/secret/versions/latest").await["ruleSet"], rules);
    assert_eq!(super::register(&site, "secret", super::ORDER).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_descriptor_matches_its_text_without_custom_options_only_in_a_foreign_version() {
    let file = |options: &str, reserved: &str| {
        format!(
            "syntax = 'proto3'; import 'google/protobuf/descriptor.proto';
             message M {{ string a = 1 {options}; {reserved} }}
             extend google.protobuf.FieldOptions {{ int32 size = 5000; }}"
        )
    };
    let body = |schema: &str| json!({"schemaType": "PROTOBUF", "schema": schema});
    let stripped = file("", "reserved 2; reserved 3;");
    let site = Site::with_foreign_registry(&[]).await;
    let mut stored = version("foreign", 1, &stripped);
    stored["schemaType"] = json!("PROTOBUF");
    site.store_foreign("SCHEMA", stored).await;
    site.run_ok("topic alter _schemas -c schema.registry.builtin=true").await;
    let source = file("[(size) = 3]", "reserved 2 to 3;");
    site.call("POST /subjects/source/versions", body(&source)).await;
    let served = site.get("/subjects/source/versions/1?format=serialized").await;
    let descriptor = body(served["schema"].as_str().unwrap());
    for line in ["POST /subjects/foreign", "POST /subjects/foreign/versions"] {
        assert_eq!(site.call(line, descriptor.clone()).await["id"], 1);
    }
    assert_eq!(site.call("POST /subjects/foreign/versions", body(&source)).await["version"], 2);
    site.call("POST /subjects/own/versions", body(&file("", ""))).await;
    site.call("POST /subjects/own/versions", body(&file("", "reserved 2 to 3;"))).await;
    assert_eq!(site.call("POST /subjects/own/versions", descriptor).await["version"], 3);
}
