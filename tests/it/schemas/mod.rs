//! The built-in schema registry. `tests/clients/run registry` uses it through real serializers.

mod api;
mod cluster;
mod confluent;
mod copies;
mod encoding;
mod permissions;
mod validation;

use crate::copies::site::Site;
use serde_json::{Value, json};

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"tea","type":"string"}]}"#;
/// An `Order` of sencha with schema 1, in the wire format. It is valid UTF-8.
const SENCHA: &str = "\0\0\0\0\x01\x0csencha";

/// Returns a schema that differs from [`ORDER`] only in its documentation.
fn variant(number: usize) -> String {
    ORDER.replacen('{', &format!(r#"{{"doc":"{number}","#), 1)
}

pub async fn register(site: &Site, subject: &str, schema: &str) -> u64 {
    let line = format!("POST /subjects/{subject}/versions");
    site.call(&line, json!({ "schema": schema })).await["id"].as_u64().unwrap()
}

/// Checks that the next id skips all that may have followed `known`, and that the one after it does
/// not. Returns the last id.
pub async fn assert_ids_skip(site: &Site, known: u64) -> u64 {
    let schema = |name| json!({"type": "fixed", "name": name, "size": known + 1}).to_string();
    let id = register(site, &format!("first-after-{known}"), &schema("First")).await;
    assert!(id > known + 2_000_000, "id {id} may belong to a lost schema");
    assert_eq!(register(site, &format!("second-after-{known}"), &schema("Second")).await, id + 1);
    id + 1
}

/// Sends a request that must fail with an error code, and returns the message.
async fn refusal(site: &Site, line: &str, body: Value, code: u32) -> String {
    let (status, error) = site.send(line, body).await;
    assert_eq!(error["error_code"], code, "{line}: {error}");
    assert!(code.to_string().starts_with(status.as_str()), "{line}: {status}");
    error["message"].as_str().unwrap().to_owned()
}

/// Appends an order, which the node encodes with the latest schema of the topic.
async fn produce_order(site: &Site, topic: &str, tea: &str) {
    let record = json!({"value_schema": {"decoded": {"tea": tea}}});
    site.call(&format!("POST /v1/topics/{topic}/records"), json!({"records": [record]})).await;
}

/// Returns the records of partition 0 with their decoded forms.
async fn decoded_records(site: &Site, topic: &str) -> Vec<Value> {
    let path = format!("/v1/topics/{topic}/partitions/0/records?offset=0&decode=schema");
    site.get(&path).await["records"].as_array().unwrap().clone()
}
