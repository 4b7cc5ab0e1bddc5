//! `Fetch` with a rack (KIP-392).

use super::{
    FOLLOWER, LEADER, append_on_leader, follower_bytes, leave_follower_behind, start_in_racks,
};
use crate::harness::embedded::eventually;
use crate::harness::transactions::TransactionalProducer;
use crate::harness::{self, Options};
use crate::kafka::{Connection, FETCH, fetch_request};
use protocol::kafka::ErrorCode;
use protocol::kafka::fetch::{PartitionData, Request};

const NOT_LEADER: i16 = ErrorCode::NOT_LEADER_OR_FOLLOWER.0;
/// Longer than any test runs.
const LONG_WAIT_MS: i32 = 300_000;

fn rack_fetch(rack: &str, offset: i64, wait_ms: i32) -> Request {
    Request { rack_id: rack.to_owned(), isolation_level: 1, ..fetch_request(offset, wait_ms) }
}

/// Fetches until the response has this error code and preferred replica. No other response may
/// reset the consumer.
async fn fetch_until(
    node: &mut Connection,
    request: &Request,
    error_code: i16,
    preferred_replica: i32,
) -> PartitionData {
    let expected = (error_code, preferred_replica);
    eventually(&format!("a fetch returns {expected:?}"), async || {
        let data = node.call(FETCH, request).await.responses.remove(0).partitions.remove(0);
        if (data.error_code, data.preferred_read_replica) == expected {
            return Some(data);
        }
        assert_ne!(data.error_code, ErrorCode::OFFSET_OUT_OF_RANGE.0);
        None
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_is_redirected_to_the_follower_in_its_rack() {
    let cluster = start_in_racks().await;
    let mut leader = Connection::to_node(&cluster, LEADER).await;
    let mut follower = Connection::to_node(&cluster, FOLLOWER).await;
    let redirect = fetch_until(&mut leader, &rack_fetch("b", 0, LONG_WAIT_MS), 0, 2).await;
    assert_eq!((redirect.high_watermark, redirect.records.chunks.concat().len()), (1, 0));
    let served =
        fetch_until(&mut follower, &rack_fetch("b", 0, 0), 0, -1).await.records.chunks.concat();
    assert!(follower_bytes(&cluster).await > 0);
    for rack in ["", "a", "unknown"] {
        let data = fetch_until(&mut leader, &rack_fetch(rack, 0, 0), 0, -1).await;
        assert_eq!(data.records.chunks.concat(), served, "{rack}");
        fetch_until(&mut follower, &rack_fetch(rack, 0, 0), NOT_LEADER, -1).await;
    }

    let waiting = rack_fetch("b", 1, LONG_WAIT_MS);
    let (data, ()) = tokio::join!(
        fetch_until(&mut follower, &waiting, 0, -1),
        append_on_leader(&cluster, "second")
    );
    assert_eq!(data.high_watermark, 2);

    let mut future_epoch = rack_fetch("b", 0, 0);
    future_epoch.topics[0].partitions[0].current_leader_epoch = i32::MAX;
    fetch_until(&mut follower, &future_epoch, ErrorCode::UNKNOWN_LEADER_EPOCH.0, -1).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_leader_rejects_an_offset() {
    let cluster = start_in_racks().await;
    let mut leader = Connection::to_node(&cluster, LEADER).await;
    let mut follower = Connection::to_node(&cluster, FOLLOWER).await;
    let trim = cluster.client(LEADER).post(
        "/v1/topics/t/partitions/0/trim",
        "application/json",
        r#"{"offset":1}"#,
    );
    assert_eq!(trim.send().await.unwrap().status(), 200);
    for request in [rack_fetch("b", 0, 0), rack_fetch("b", 9, 0)] {
        fetch_until(&mut follower, &request, NOT_LEADER, 1).await;
        fetch_until(&mut leader, &request, ErrorCode::OFFSET_OUT_OF_RANGE.0, -1).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_stops_at_an_open_transaction_and_lists_its_abort() {
    let cluster = start_in_racks().await;
    let mut follower = Connection::to_node(&cluster, FOLLOWER).await;
    let mut producer = TransactionalProducer::start(&cluster, "p").await;
    producer.produce("t", 0, &["aborted"]).await;
    let open = fetch_until(&mut follower, &rack_fetch("b", 1, 0), 0, -1).await;
    assert_eq!(
        (open.last_stable_offset, open.high_watermark, open.records.chunks.concat().len()),
        (1, 2, 0)
    );

    producer.abort().await;
    let ended = fetch_until(&mut follower, &rack_fetch("b", 1, LONG_WAIT_MS), 0, -1).await;
    assert_eq!(ended.last_stable_offset, 3);
    assert_eq!(ended.aborted_transactions.unwrap()[0].first_offset, 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_follower_sends_the_consumer_back_to_the_leader() {
    let mut cluster = start_in_racks().await;
    leave_follower_behind(&mut cluster).await;
    let mut leader = Connection::to_node(&cluster, LEADER).await;
    let mut follower = Connection::to_node(&cluster, FOLLOWER).await;
    for offset in 0..=2 {
        fetch_until(&mut follower, &rack_fetch("b", offset, 0), NOT_LEADER, 1).await;
        let data = fetch_until(&mut leader, &rack_fetch("b", offset, 0), 0, -1).await;
        assert_eq!(data.high_watermark, 2);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_is_cut_off_ends_a_waiting_fetch() {
    let options = Options { flags: vec!["--rack=b".to_owned()], ..Options::three("segment") };
    let cluster = harness::Cluster::start(options.with_stable_leaders()).await;
    cluster.create_topic("t", 1, serde_json::json!({})).await;
    let leader = cluster.leader("t", 0).await;
    let mut follower = Connection::connect(&cluster.nodes[(leader + 1) % 3].kafka).await;
    fetch_until(&mut follower, &rack_fetch("b", 0, 0), 0, -1).await;
    follower.send(FETCH, &rack_fetch("b", 0, LONG_WAIT_MS)).await;
    cluster.pause((leader + 2) % 3).await;
    cluster.pause(leader).await;
    let (_, response) = follower.receive::<Request>(FETCH).await;
    assert_eq!(response.responses[0].partitions[0].error_code, NOT_LEADER);
}
