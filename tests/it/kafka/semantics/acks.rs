//! A write with `acks=1` is acknowledged by a majority, unless its topic opts out.

use crate::harness::embedded::{Cluster, eventually, stable_leaders};
use crate::kafka::{Connection, PRODUCE, produce_request};
use protocol::kafka::ErrorCode;
use serde_json::json;

async fn produce(kafka: &mut Connection, acks: i16) -> ErrorCode {
    let mut request = produce_request("t", &["v"]);
    (request.acks, request.timeout_ms) = (acks, 1_000);
    ErrorCode(kafka.call(PRODUCE, &request).await.responses[0].partition_responses[0].error_code)
}

/// Returns the node that has acknowledged a write with `acks=1`, and a connection to it.
async fn find_leader(cluster: &Cluster) -> (usize, Connection) {
    eventually("a leader acknowledges a write", async || {
        for node in 0..cluster.servers.len() {
            let mut kafka = Connection::to_node(cluster, node).await;
            if produce(&mut kafka, 1).await == ErrorCode::NONE {
                return Some((node, kafka));
            }
        }
        None
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_followers_acknowledges_nothing() {
    let mut cluster = Cluster::start_with(3, stable_leaders).await;
    cluster.client(0).create_topic("t", json!({})).await;
    let (leader, mut kafka) = find_leader(&cluster).await;
    for follower in (0..3).filter(|node| *node != leader) {
        cluster.stop_node(follower).await;
    }
    assert_ne!(produce(&mut kafka, 1).await, ErrorCode::NONE);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_minimum_of_in_sync_replicas_applies_only_to_acks_all() {
    let cluster = Cluster::start(1).await;
    cluster.client(0).create_topic("t", json!({"config": {"min.insync.replicas": "2"}})).await;
    let (_, mut kafka) = find_leader(&cluster).await;
    assert_eq!(produce(&mut kafka, -1).await, ErrorCode::NOT_ENOUGH_REPLICAS);
    cluster.stop().await;
}
