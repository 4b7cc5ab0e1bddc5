//! With [`Feature::Schemas`], the topics validate schema ids, and every value carries the id of the
//! latest registration. Transactions, queues, compaction and copies therefore all handle records
//! that depend on the registry.

use super::Feature;
use super::world::{INPUTS, TOPICS, World};
use crate::copies::site::Site;
use rand::RngExt;
use serde_json::{Value, json};

impl World {
    /// Registers a schema for all topics, and sometimes soft-deletes the earlier ones first.
    pub async fn register_schema(&mut self) {
        let text = json!({"type": "string", "title": self.writers.tick().to_string()}).to_string();
        let id = self.model.schemas.len() + 1;
        self.note(format!("register schema {id}"));
        for topic in TOPICS {
            if self.rng.random_bool(0.3) {
                self.source.send(&format!("DELETE /subjects/{topic}-value"), Value::Null).await;
            }
            let line = format!("POST /subjects/{topic}-value/versions");
            let response =
                self.source.call(&line, json!({"schemaType": "JSON", "schema": text})).await;
            assert_eq!(response["id"], id);
        }
        self.model.schemas.push(text);
        self.writers.schema_id = Some(id.try_into().unwrap());
    }

    /// Sends a record without a schema. The model does not get it, so a later check fails if it was
    /// stored.
    pub async fn produce_without_schema(&mut self) {
        let (topic, _) = self.any_input();
        self.note(format!("produce to {topic} without a schema"));
        let body = json!({"records": [{"key": "k0", "value": "text"}]});
        let node = self.any_node();
        let (status, response) =
            self.send(node, &format!("POST topics/{topic}/records"), None, &body).await;
        assert_eq!(status, 422, "{response}");
    }

    /// Checks that every id has its schema in a cluster, and that its records decode.
    pub async fn check_schemas(&self, site: &Site) {
        if !self.has(Feature::Schemas) {
            return;
        }
        for (text, id) in self.model.schemas.iter().zip(1..) {
            assert_eq!(site.get(&format!("/schemas/ids/{id}")).await["schema"], *text);
        }
        let path =
            format!("/v1/topics/{}/partitions/0/records?offset=earliest&decode=schema", INPUTS[0]);
        for record in site.get(&path).await["records"].as_array().unwrap() {
            let (_, payload) = record["value"].as_str().unwrap().split_at(5);
            assert_eq!(record["value_schema"]["decoded"].as_str(), Some(payload.trim_matches('"')));
        }
    }
}

/// Returns a JSON string in the wire format. With an id below 128, it is still valid UTF-8.
pub fn framed(id: u8, text: &str) -> String {
    assert!(id.is_ascii());
    format!("\0\0\0\0{}\"{text}\"", char::from(id))
}
