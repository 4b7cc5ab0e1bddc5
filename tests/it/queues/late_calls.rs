//! A decision that a broker has forwarded arrives after the broker's own retry.

use super::worker::Worker;
use crate::harness::embedded::Cluster;
use crate::harness::embedded::late::LateCall;
use serde_json::{Value, json};
use server_core::queue::DeliveryReceipt;

/// The kind of the call that forwards a decision.
const SETTLE_KIND: u8 = 98;

/// A queue with one dead record, for which the next forwarded decision will be late.
struct Scene {
    cluster: Cluster,
    late: LateCall,
    leader: Worker,
    follower: Worker,
    dead: Vec<Value>,
}

impl Scene {
    async fn start() -> Self {
        let (cluster, late) = LateCall::start_cluster().await;
        let worker = Worker(cluster.client(0));
        worker.create(json!({})).await;
        worker.enqueue(&["job"]).await;
        let dead = worker.receive(1).await;
        worker.settle("reject", &dead).await;

        let view = worker.wait_for_counts(json!({"dead": 1})).await;
        let id = usize::try_from(view["partitions"][0]["leader"].as_u64().unwrap()).unwrap();
        let [leader, follower] = [id - 1, id % 3].map(|node| Worker(cluster.client(node)));
        assert_eq!(follower.try_settle("ack", &dead, json!({})).await, json!(["lock_lost"]));

        // A message's header has its kind, followed by its Raft group.
        let receipt: DeliveryReceipt = dead[0]["receipt"].as_str().unwrap().parse().unwrap();
        late.hold(&[&[SETTLE_KIND][..], &receipt.group.get().to_le_bytes()].concat());
        Self { cluster, late, leader, follower, dead }
    }

    async fn forward(&self, decision: &str, fields: Value) -> Value {
        self.follower.try_settle(&format!("{decision}?timeout_ms=120000"), &self.dead, fields).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acknowledgement_that_takes_effect_after_a_redrive_was_not_reported_as_refused() {
    let scene = Scene::start().await;
    let results = scene.forward("ack", json!({})).await;
    scene.leader.call("POST queues/q/redrive", Value::Null).await;
    scene.leader.receive(1).await;
    scene.late.deliver();
    scene.leader.wait_for_counts(json!({"acknowledged_total": 1, "locked": 0})).await;
    assert_eq!(results, json!(["unknown"]));
    scene.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_retry_leaves_the_outcome_of_giving_a_record_back_unknown() {
    let scene = Scene::start().await;
    let results = scene.forward("release", json!({"count_delivery": false})).await;
    assert_eq!(results, json!(["unknown"]));
    scene.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retried_extension_reports_a_lost_lock() {
    let scene = Scene::start().await;
    assert_eq!(scene.forward("extend", json!({})).await, json!(["lock_lost"]));
    scene.late.deliver();
    scene.cluster.stop().await;
}
