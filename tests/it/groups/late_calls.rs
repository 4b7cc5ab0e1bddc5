//! A change that a broker has forwarded arrives after the broker's own retry was answered.

use crate::harness::embedded::late::LateCall;
use serde_json::{Value, json};

const OFFSETS: &str = "PUT /v1/groups/g/offsets";

fn at(offset: u64) -> Value {
    json!({ "offsets": [{ "topic": "t", "partition": 0, "offset": offset }] })
}

/// Delays the call of this kind that a request causes, until a later commit is acknowledged.
async fn assert_not_undone_by(kind: u8, line: &str, body: Value) {
    let (cluster, late) = LateCall::start_cluster().await;
    let any = cluster.client(0);
    any.create_topic("t", json!({})).await;
    any.call(OFFSETS, &at(1)).await;
    let id =
        usize::try_from(any.json("/v1/groups/g").await["coordinator"].as_u64().unwrap()).unwrap();
    let [leader, follower] = [id - 1, id % 3].map(|node| cluster.client(node));
    follower.call(OFFSETS, &at(2)).await;

    // A message's header has its kind, followed by its Raft group.
    let image = cluster.broker(0).cluster().metadata();
    let group = image.coordinator_of("g").unwrap().1.group;
    late.hold(&[&[kind][..], &group.get().to_le_bytes()].concat());
    follower.call(line, &body).await;
    leader.call(OFFSETS, &at(50)).await;
    late.deliver();
    late.await_response().await;
    assert_eq!(leader.json("/v1/groups/g/offsets").await["offsets"][0]["offset"], 50);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_commit_does_not_undo_a_later_one() {
    assert_not_undone_by(36, OFFSETS, at(90)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_deletion_does_not_undo_a_later_commit() {
    assert_not_undone_by(39, "DELETE /v1/groups/g", Value::Null).await;
}
