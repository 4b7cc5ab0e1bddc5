//! Memory accounting: each component has a metric, stays within its limit, and has a row in the documentation.

use crate::http::cluster::{Client, Cluster, eventually};
use reqwest::{Method, StatusCode};
use serde_json::json;
use server::config::Engine;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the values of a metric, keyed by the `part` label.
fn parts(metrics: &str, name: &str) -> BTreeMap<String, u64> {
    let start = format!("{name}{{part=\"");
    let part = |line: &str| {
        let (part, value) = line.strip_prefix(&start)?.split_once("\"} ")?;
        Some((part.to_owned(), value.parse().unwrap()))
    };
    metrics.lines().filter_map(part).collect()
}

async fn metrics(client: &Client) -> String {
    client.get("/metrics").send().await.unwrap().text().await.unwrap()
}

/// Returns the memory held by the bodies of in-flight requests, in bytes.
pub async fn bodies_bytes(client: &Client) -> u64 {
    parts(&metrics(client).await, "ottla_memory_bytes")["http_bodies"]
}

/// Returns the memory components that the operations guide documents.
fn documented() -> BTreeSet<String> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/operate/sizing.md");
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
        client.topic("t", json!({ "partitions": 3 })).await;
        let records = "/v1/topics/t/partitions/0/records";
        for name in [("idempotency-key", "order-1"), ("producer-id", "billing")] {
            let post = client.post(records, "application/octet-stream", "x").header(name.0, name.1);
            let post = if name.0 == "producer-id" { post.header("producer-seq", 0) } else { post };
            assert_eq!(post.send().await.unwrap().status(), StatusCode::OK);
        }
        let join = json!({ "topics": ["t"], "member_id": "m" });
        let join = client.ask(Method::POST, "/v1/groups/g/members").json(&join);
        assert_eq!(join.send().await.unwrap().status(), StatusCode::CREATED);
        // A record is applied shortly after it is acknowledged.
        let (taken, limits) = eventually("the producers are known", async || {
            let text = metrics(&client).await;
            let taken = parts(&text, "ottla_memory_bytes");
            let known = taken["producers"] > 0 && taken["idempotency_keys"] > 0;
            known.then(|| (taken, parts(&text, "ottla_memory_limit_bytes")))
        })
        .await;
        for part in ["tail_cache", "state_cache", "replicas", "metadata", "consumer_groups"] {
            assert!(taken[part] > 0, "{part}: {taken:?}");
        }
        for (part, limit) in &limits {
            assert!(taken[part] <= *limit, "{part}: {} of {limit}", taken[part]);
        }
        known.extend(taken.into_keys());
        cluster.stop().await;
    }
    assert_eq!(known, documented());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_body_counts_toward_memory_use_while_being_received() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.topic("t", json!({})).await;
    let (chunks, body) = tokio::sync::mpsc::channel::<Result<Vec<u8>, std::io::Error>>(1);
    let body = futures::stream::unfold(body, |mut body| async {
        body.recv().await.map(|chunk| (chunk, body))
    });
    let path = "/v1/topics/t/partitions/0/records";
    let body = reqwest::Body::wrap_stream(body);
    let sending = tokio::spawn(client.post(path, "application/octet-stream", body).send());
    let half = vec![7; 300 * 1024];
    chunks.send(Ok(half.clone())).await.unwrap();
    let comes = async || (bodies_bytes(&client).await >= 300 * 1024).then_some(());
    eventually("the first half of the body is accounted for", comes).await;
    chunks.send(Ok(half)).await.unwrap();
    drop(chunks);
    assert_eq!(sending.await.unwrap().unwrap().status(), StatusCode::OK);
    let is_given_back = async || (bodies_bytes(&client).await == 0).then_some(());
    eventually("the body's memory is released", is_given_back).await;
    cluster.stop().await;
}
