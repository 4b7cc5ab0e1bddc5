//! A write with `acks=1` is acknowledged by a majority, unless its topic opts out.

use super::requests::creatable_topic;
use crate::harness::embedded::{Cluster, eventually, stable_leaders};
use crate::kafka::{Connection, PRODUCE, produce_request};
use protocol::kafka::ErrorCode;
use protocol::levels::ACKS_ONE_LEVEL;
use serde_json::json;

const POLICY: &str = "acks.one.policy";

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
async fn a_leader_without_followers_acknowledges_nothing_even_before_the_upgrade_is_finalized() {
    let mut cluster = Cluster::start_with(3, |config| {
        stable_leaders(config);
        config.feature_level = ACKS_ONE_LEVEL - 1;
    })
    .await;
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

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_can_opt_out_only_once_no_rollback_is_possible() {
    for (level, opting_out) in
        [(ACKS_ONE_LEVEL - 1, ErrorCode::INVALID_CONFIG), (ACKS_ONE_LEVEL, ErrorCode::NONE)]
    {
        let cluster = Cluster::start_with(1, |config| config.feature_level = level).await;
        let mut kafka = Connection::to_node(&cluster, 0).await;
        for (policy, expected) in [("quorum", ErrorCode::NONE), ("leader", opting_out)] {
            let created = kafka.create_topic(creatable_topic(policy, &[(POLICY, policy)])).await;
            assert_eq!(ErrorCode(created.error_code), expected, "{policy} at level {level}");
        }
        let image = cluster.broker(0).cluster().metadata();
        let is_stored = image.topics().any(|(_, topic)| topic.settings.iter().next().is_some());
        assert_eq!(is_stored, level == ACKS_ONE_LEVEL);
        cluster.stop().await;
    }
}
