//! What feature level 8 adds to a fixture: keys that were written by key, a split and a repaired
//! one, sorted JSON keys, the level's topic settings, and a single replica that a user has chosen.

use super::contents::{append, compacted_config, create_retained_topic};
use super::deployment::Deployment;
use super::unfinished::seal_segments;
use crate::harness::eventually;
use crate::harness::http::send;
use protocol::partitioner::{Murmur2, Partitioner as _};
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

/// The partition count of `accounts`, after it has grown from two.
const PARTITIONS: u32 = 3;
/// The keys that `accounts` had before it grew. Some are no longer in their hash partition.
const EARLY_KEYS: [&str; 6] = ["ada", "bob", "cy", "dee", "eve", "flo"];
/// The stored form of the JSON key, as a path segment.
const JSON_KEY: &str = "%7B%22id%22%3A7%2C%22tenant%22%3A%22acme%22%7D";

fn by_key(deployment: &Deployment, method: Method, topic: &str, key: &str) -> RequestBuilder {
    deployment.request(method, &format!("/v1/topics/{topic}/keys/{key}"))
}

fn put(deployment: &Deployment, topic: &str, key: &str, value: &str) -> RequestBuilder {
    by_key(deployment, Method::PUT, topic, key).body(value.to_owned())
}

/// Returns a conditional write that must be stored once, however often it is sent.
fn opening(deployment: &Deployment) -> RequestBuilder {
    let request = put(deployment, "accounts", "gus", "opened").header("if-none-match", "*");
    request.header("idempotency-key", "open-gus")
}

/// Returns the status and the body of a key's read, once the cluster serves it.
async fn read(deployment: &Deployment, topic: &str, key: &str) -> (u16, Value) {
    eventually("the key is read", async || {
        let response = send(by_key(deployment, Method::GET, topic, key)).await;
        (response.0 < 500).then_some(response)
    })
    .await
}

fn hash_partition(key: &str) -> u32 {
    Murmur2.partition(key.as_bytes(), PARTITIONS).0
}

/// Gives a key the value `home` in its hash partition, and then `stray` in the next one. Returns
/// the latter partition.
async fn split(deployment: &Deployment, key: &str) -> u32 {
    deployment.send(put(deployment, "accounts", key, "home")).await;
    let other = (hash_partition(key) + 1) % PARTITIONS;
    let record = json!({ "key": key, "value": "stray", "partition": other });
    append(deployment, "accounts/records", json!([record])).await;
    other
}

/// Returns what a client would keep of its writes.
pub async fn fill(deployment: &Deployment) -> Value {
    let grow = async |partitions: u32| {
        let change = json!({ "partitions": partitions });
        deployment.call(Method::PATCH, "/v1/topics/accounts", &change).await;
    };
    let config = json!({ "acks.one.policy": "leader", "idempotency.window.ms": "3600000" });
    create_retained_topic(deployment, "accounts", config).await;
    grow(2).await;
    for key in EARLY_KEYS {
        deployment.send(put(deployment, "accounts", key, "first")).await;
    }
    grow(PARTITIONS).await;
    for key in EARLY_KEYS {
        deployment.send(put(deployment, "accounts", key, "second")).await;
    }
    deployment.send(by_key(deployment, Method::DELETE, "accounts", "flo")).await;
    let opened = deployment.send(opening(deployment)).await;
    let record = json!({ "key": "JSON", "value": "sorted" }).to_string();
    let record = record.replace(r#""JSON""#, r#"{"tenant":"acme","id":7}"#);
    let request = deployment.request(Method::POST, "/v1/topics/accounts/records");
    deployment.send(request.header("content-type", "application/x-ndjson").body(record)).await;

    split(deployment, "split").await;
    let stray = split(deployment, "repaired").await;
    let repair =
        by_key(deployment, Method::DELETE, "accounts", &format!("repaired?partition={stray}"));
    deployment.send(repair.header("record-header-ottla-stray", "true")).await;

    // The index of this topic is stored, because the key's records are in sealed segments.
    let mut config = compacted_config();
    config["key.index"] = json!("always");
    create_retained_topic(deployment, "profiles", config).await;
    for value in ["old", "new"] {
        deployment.send(put(deployment, "profiles", "ada", value)).await;
    }
    seal_segments(deployment, "profiles").await;
    super::contents::await_compaction(deployment, "profiles").await;

    let single =
        json!({ "partitions": 1, "replication_factor": 1, "config": { "retention.ms": "-1" } });
    deployment.call(Method::PUT, "/v1/topics/scratch", &single).await;

    let version = deployment.get("/v1/topics/accounts/keys/ada/records").await["version"].take();
    json!({ "opened": opened["offsets"], "version": version })
}

/// Checks every key without changing a record.
pub async fn check_keys(deployment: &Deployment, kept: &Value) {
    let values = EARLY_KEYS[..5].iter().map(|key| (*key, "second"));
    for (key, value) in
        values.chain([("gus", "opened"), ("repaired", "home"), (JSON_KEY, "sorted")])
    {
        let (status, record) = read(deployment, "accounts", key).await;
        assert_eq!((status, &record["value"]), (200, &json!(value)), "{key}: {record}");
    }
    assert_eq!(read(deployment, "profiles", "ada").await.1["value"], "new");
    assert_eq!(read(deployment, "accounts", "flo").await.0, 404);
    assert_eq!(read(deployment, "accounts", "split").await.1["error_code"], 40911);

    let retried = deployment.send(opening(deployment)).await;
    assert_eq!(retried["offsets"][0]["offset"], kept["opened"][0]["offset"], "{retried}");
}

/// Checks that a version from before the upgrade holds for exactly one write.
pub async fn check_version(deployment: &Deployment, kept: &Value) {
    let tag = format!("\"{}\"", kept["version"].as_str().unwrap());
    let update = || put(deployment, "accounts", "ada", "third").header("if-match", &tag);
    deployment.send(update().header("idempotency-key", "update-ada")).await;
    assert_eq!(send(update()).await.0, 412);
}
