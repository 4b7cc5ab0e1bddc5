//! The error codes of a leader and of a coordinator that have lost their quorum.

use super::pause_others;
use crate::harness::{Cluster, Options, eventually};
use crate::kafka::{Connection, FETCH, fetch_request};
use protocol::kafka::{self as api, ErrorCode, Request};
use serde_json::json;

/// Sends a request on a connection of its own, so that it does not wait for the others.
async fn call_once<R: Request>(address: &str, version: i16, request: R) -> R::Response {
    Connection::connect(address).await.call(version, &request).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_quorum_returns_not_leader_or_follower() {
    let cluster = Cluster::start(Options::three("segment")).await;
    cluster.create_topic("t", 1, json!({})).await;
    let leader = cluster.leader("t", 0).await;
    pause_others(&cluster, leader).await;
    let address = &cluster.nodes[leader].kafka;

    let partition = api::list_offsets::Partition { timestamp: -1, ..Default::default() };
    let topics = vec![api::list_offsets::Topic { name: "t".into(), partitions: vec![partition] }];
    let list = api::list_offsets::Request { topics, ..Default::default() };
    let partition = api::delete_records::Partition { partition_index: 0, offset: -1 };
    let topics = vec![api::delete_records::Topic { name: "t".into(), partitions: vec![partition] }];
    let delete = api::delete_records::Request { topics, timeout_ms: 1000 };
    // A leader serves fetches until its lease ends.
    let fetch = eventually("the fetch fails", async || {
        let response = call_once(address, FETCH, fetch_request(0, 100)).await;
        Some(response.responses[0].partitions[0].error_code).filter(|code| *code != 0)
    });
    let (fetched, listed, deleted, metadata) = tokio::join!(
        fetch,
        call_once(address, 7, list),
        call_once(address, 2, delete),
        call_once(address, 12, api::metadata::Request::default()),
    );
    let codes = [
        fetched,
        listed.topics[0].partitions[0].error_code,
        deleted.topics[0].partitions[0].error_code,
    ];
    assert_eq!(codes.map(ErrorCode), [ErrorCode::NOT_LEADER_OR_FOLLOWER; 3]);
    assert_eq!(metadata.brokers.len(), 3, "the client must still know the other brokers");
}

/// Returns the node that coordinates all groups.
async fn find_coordinator(cluster: &Cluster) -> usize {
    eventually("there is a coordinator", async || {
        let find = api::find_coordinator::Request { key: "g".into(), ..Default::default() };
        let response = call_once(&cluster.nodes[0].kafka, 3, find).await;
        cluster.nodes.iter().position(|node| node.id.try_into() == Ok(response.node_id))
    })
    .await
}

fn join_classic(group: &str) -> api::join_group::Request {
    let protocol = api::join_group::RequestProtocol { name: "range".into(), ..Default::default() };
    api::join_group::Request {
        group_id: group.into(),
        session_timeout_ms: 300_000,
        rebalance_timeout_ms: 1000,
        protocol_type: "consumer".into(),
        protocols: vec![protocol],
        ..Default::default()
    }
}

fn join_consumer(member: &str) -> api::consumer_group_heartbeat::Request {
    api::consumer_group_heartbeat::Request {
        group_id: "modern".into(),
        member_id: member.into(),
        rebalance_timeout_ms: 300_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

fn commit_request(group: &str, offset: i64) -> api::offset_commit::Request {
    use api::offset_commit::{Request, RequestPartition, RequestTopic};
    let partitions = vec![RequestPartition { committed_offset: offset, ..Default::default() }];
    let topics = vec![RequestTopic { name: "t".into(), partitions }];
    Request { group_id: group.into(), topics, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_without_a_quorum_returns_only_codes_that_clients_retry() {
    let cluster = Cluster::start(Options::three("segment").with_flag("--coordinators", 1)).await;
    cluster.create_topic("t", 1, json!({})).await;
    let (node, joined, member) = eventually("both members have joined", async || {
        let node = find_coordinator(&cluster).await;
        let address = &cluster.nodes[node].kafka;
        let member = call_once(address, 1, join_consumer("a")).await;
        let committed = call_once(address, 8, commit_request("idle", 0)).await;
        if member.error_code != 0 || committed.topics[0].partitions[0].error_code != 0 {
            return None;
        }
        let joined = call_once(address, 3, join_classic("classic")).await;
        (joined.error_code == 0).then_some((node, joined, member))
    })
    .await;
    pause_others(&cluster, node).await;

    let address = &cluster.nodes[node].kafka;
    let group_id = String::from("classic");
    let member_id = joined.member_id;
    let sync = api::sync_group::Request {
        group_id: group_id.clone(),
        member_id: member_id.clone(),
        generation_id: joined.generation_id,
        ..Default::default()
    };
    let heartbeat = api::consumer_group_heartbeat::Request {
        group_id: "modern".into(),
        member_id: "a".into(),
        member_epoch: member.member_epoch,
        ..Default::default()
    };
    let fetch = api::offset_fetch::Request { group_id: "idle".into(), ..Default::default() };
    let delete = api::delete_groups::Request { groups_names: vec!["idle".into()] };
    let (synced, heartbeat_response, second_joined, committed, committed_latest, fetched, deleted) = tokio::join!(
        call_once(address, 3, sync),
        call_once(address, 1, heartbeat),
        call_once(address, 1, join_consumer("b")),
        call_once(address, 8, commit_request("other", 0)),
        call_once(address, 8, commit_request("other", -1)),
        call_once(address, 7, fetch),
        call_once(address, 2, delete),
    );
    let leave = api::leave_group::Request { group_id, member_id, ..Default::default() };
    let left = call_once(address, 2, leave).await;

    let unavailable = [ErrorCode::COORDINATOR_NOT_AVAILABLE.0, ErrorCode::NOT_COORDINATOR.0];
    for (api, code) in [
        ("SyncGroup", synced.error_code),
        ("ConsumerGroupHeartbeat of a new member", second_joined.error_code),
        ("OffsetCommit", committed.topics[0].partitions[0].error_code),
        ("OffsetCommit of the latest offset", committed_latest.topics[0].partitions[0].error_code),
        ("DeleteGroups", deleted.results[0].error_code),
    ] {
        assert!(unavailable.contains(&code), "{api}: {code}");
    }
    // These requests may also succeed, because the coordinator can serve them from memory.
    for (api, code) in [
        ("ConsumerGroupHeartbeat", heartbeat_response.error_code),
        ("OffsetFetch", fetched.error_code),
        ("LeaveGroup", left.error_code),
    ] {
        assert!(code == 0 || unavailable.contains(&code), "{api}: {code}");
    }
}
