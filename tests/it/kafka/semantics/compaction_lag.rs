//! `min.compaction.lag.ms` and `max.compaction.lag.ms`.

use crate::harness::embedded::{Client, Cluster};
use crate::harness::http::offsets;
use crate::harness::{eventually, on_engines};
use reqwest::Method;
use serde_json::{Value, json};
use server_core::config::{Config, Engine};
use std::time::Duration;

on_engines! {
    a_deleted_key_disappears_from_the_active_segment_of_an_idle_partition: segment sled;
}

fn shorten_retention_check(config: &mut Config) {
    config.retention_check = Duration::from_millis(100);
}

async fn write_key(http: &Client, topic: &str, key: &str, value: Option<&str>) {
    let request = http.request(Method::POST, &format!("/v1/topics/{topic}/partitions/0/records"));
    let body = json!({ "records": [{ "key": key, "value": value }] });
    assert_eq!(request.json(&body).send().await.unwrap().status(), 200);
}

async fn stored_offsets(http: &Client, topic: &str) -> Vec<u64> {
    let page = http.json(&format!("/v1/topics/{topic}/partitions/0/records?offset=earliest")).await;
    offsets(&page["records"])
}

async fn wait_for_offsets(http: &Client, topic: &str, expected: &[u64]) {
    eventually("the topic is compacted", async || {
        (stored_offsets(http, topic).await == expected).then_some(())
    })
    .await;
}

async fn alter(http: &Client, topic: &str, changes: Value) {
    let request = http.request(Method::PATCH, &format!("/v1/topics/{topic}/config")).json(&changes);
    assert_eq!(request.send().await.unwrap().status(), 200);
}

async fn a_deleted_key_disappears_from_the_active_segment_of_an_idle_partition(engine: &str) {
    let cluster = Cluster::start_with(3, |config| {
        shorten_retention_check(config);
        config.engine = if engine == "sled" { Engine::Sled } else { Engine::Segment };
    })
    .await;
    let http = cluster.client(0);
    let config = json!({
        "cleanup.policy": "compact",
        "min.cleanable.dirty.ratio": "1",
        "max.compaction.lag.ms": "500",
        "delete.retention.ms": "0",
    });
    http.create_topic("t", json!({ "config": config })).await;
    write_key(&http, "t", "kept", Some("v")).await;
    // The second round appends to a log that the first one has sealed.
    for _ in 0..2 {
        write_key(&http, "t", "deleted", Some("v")).await;
        write_key(&http, "t", "deleted", None).await;
        wait_for_offsets(&http, "t", &[0]).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_maximum_lag_covers_records_from_before_a_restart() {
    let mut cluster = Cluster::start(1).await;
    let http = cluster.client(0);
    http.create_topic("t", json!({ "config": { "cleanup.policy": "compact" } })).await;
    let old = json!({ "records": [{ "key": "k", "value": "1", "timestamp": 1 }, { "key": "k", "value": "2" }] });
    let request = http.request(Method::POST, "/v1/topics/t/partitions/0/records").json(&old);
    assert_eq!(request.send().await.unwrap().status(), 200);
    alter(&http, "t", json!({ "max.compaction.lag.ms": "1000" })).await;
    cluster.stop_node(0).await;
    shorten_retention_check(&mut cluster.configs[0]);
    cluster.start_node(0).await;
    cluster.wait_until_ready().await;
    wait_for_offsets(&cluster.client(0), "t", &[1]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_minimum_lag_keeps_recent_records_in_sealed_segments() {
    let cluster = Cluster::start_with(1, shorten_retention_check).await;
    let http = cluster.client(0);
    // Each record fills a segment.
    let value = "v".repeat(40_000);
    for (topic, lag_ms) in [("protected", "86400000"), ("control", "0")] {
        let config = json!({
            "cleanup.policy": "compact",
            "segment.bytes": "65536",
            "min.cleanable.dirty.ratio": "0",
            "min.compaction.lag.ms": lag_ms,
        });
        http.create_topic(topic, json!({ "config": config })).await;
        for _ in 0..4 {
            write_key(&http, topic, "k", Some(&value)).await;
        }
    }
    // The compactor handles the topics in the order of their creation, so it has also checked the
    // first one.
    wait_for_offsets(&http, "control", &[2, 3]).await;
    assert_eq!(stored_offsets(&http, "protected").await, [0, 1, 2, 3]);
    alter(&http, "protected", json!({ "min.compaction.lag.ms": "200" })).await;
    wait_for_offsets(&http, "protected", &[2, 3]).await;
    cluster.stop().await;
}
