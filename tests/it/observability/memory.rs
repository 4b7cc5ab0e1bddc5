//! Memory accounting: each component has a metric, stays within its limit, and has a row in the
//! documentation.

use crate::harness::embedded::{Client, Cluster, eventually};
use reqwest::{Method, StatusCode};
use serde_json::json;
use server_core::config::Engine;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the values of a metric, keyed by the `part` label.
fn values_by_part(metrics: &str, name: &str) -> BTreeMap<String, u64> {
    let prefix = format!("{name}{{part=\"");
    let part = |line: &str| {
        let (part, value) = line.strip_prefix(&prefix)?.split_once("\"} ")?;
        Some((part.to_owned(), value.parse().unwrap()))
    };
    metrics.lines().filter_map(part).collect()
}

/// Returns the memory held by the bodies of in-flight requests, in bytes.
pub async fn bodies_bytes(client: &Client) -> u64 {
    values_by_part(&client.metrics().await, "ottla_memory_bytes")["http_bodies"]
}

/// Returns the memory components that the manual documents.
fn documented_parts() -> BTreeSet<String> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/resources.md");
    let page = std::fs::read_to_string(path).unwrap();
    let (_, section) = page.split_once("## Memory use").expect("the page has the section");
    let rows = section.lines().filter_map(|line| line.strip_prefix("| `")?.split_once('`'));
    rows.map(|(part, _)| part.to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_memory_component_has_a_metric_a_limit_and_documentation() {
    let mut known = BTreeSet::new();
    for engine in [Engine::Segment, Engine::Sled] {
        let cluster = Cluster::start_with(1, |config| config.engine = engine).await;
        let client = cluster.client(0);
        client.create_topic("t", json!({ "partitions": 3 })).await;
        let records = "/v1/topics/t/partitions/0/records";
        for header in [("idempotency-key", "order-1"), ("producer-id", "billing")] {
            let post =
                client.post(records, "application/octet-stream", "x").header(header.0, header.1);
            let post =
                if header.0 == "producer-id" { post.header("producer-seq", 0) } else { post };
            assert_eq!(post.send().await.unwrap().status(), StatusCode::OK);
        }
        let join = json!({ "topics": ["t"], "member_id": "m" });
        let join = client.request(Method::POST, "/v1/groups/g/members").json(&join);
        assert_eq!(join.send().await.unwrap().status(), StatusCode::CREATED);
        // A record is applied shortly after it is acknowledged.
        let (used, limits) = eventually("the producers are known", async || {
            let text = client.metrics().await;
            let used = values_by_part(&text, "ottla_memory_bytes");
            let known = used["producers"] > 0 && used["idempotency_keys"] > 0;
            known.then(|| (used, values_by_part(&text, "ottla_memory_limit_bytes")))
        })
        .await;
        for part in ["tail_cache", "state_cache", "replicas", "metadata", "consumer_groups"] {
            assert!(used[part] > 0, "{part}: {used:?}");
        }
        for (part, limit) in &limits {
            assert!(used[part] <= *limit, "{part}: {} of {limit}", used[part]);
        }
        known.extend(used.into_keys());
        cluster.stop().await;
    }
    assert_eq!(known, documented_parts());
}

#[tokio::test(flavor = "multi_thread")]
async fn each_replica_counts_toward_memory_use() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    let mut sizes = Vec::new();
    for topic in ["a", "b", "c"] {
        client.create_topic(topic, json!({ "partitions": 1 })).await;
        let path = format!("/v1/topics/{topic}/partitions/0/records");
        let post = client.post(&path, "application/octet-stream", "x");
        assert_eq!(post.send().await.unwrap().status(), StatusCode::OK);
        sizes.push(values_by_part(&client.metrics().await, "ottla_memory_bytes")["replicas"]);
    }
    assert!(sizes.is_sorted_by(|earlier, later| earlier < later), "{sizes:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_body_counts_toward_memory_use_while_being_received() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({})).await;
    let (chunks, body) = tokio::sync::mpsc::channel::<Result<Vec<u8>, std::io::Error>>(1);
    let body = futures::stream::unfold(body, |mut body| async {
        body.recv().await.map(|chunk| (chunk, body))
    });
    let path = "/v1/topics/t/partitions/0/records";
    let body = reqwest::Body::wrap_stream(body);
    let request = tokio::spawn(client.post(path, "application/octet-stream", body).send());
    let half = vec![7; 300 * 1024];
    chunks.send(Ok(half.clone())).await.unwrap();
    let is_counted = async || (bodies_bytes(&client).await >= 300 * 1024).then_some(());
    eventually("the first half of the body is accounted for", is_counted).await;
    chunks.send(Ok(half)).await.unwrap();
    drop(chunks);
    assert_eq!(request.await.unwrap().unwrap().status(), StatusCode::OK);
    let is_released = async || (bodies_bytes(&client).await == 0).then_some(());
    eventually("the body's memory is released", is_released).await;
    cluster.stop().await;
}
