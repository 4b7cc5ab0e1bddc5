//! The state of a queue survives killed processes, and queues wait for the end of an upgrade.

use super::worker::{HOUR_MS, Worker, each};
use crate::harness::embedded::{self, Client, stable_leaders};
use crate::harness::{Cluster, Options, eventually, on_engines};
use serde_json::{Value, json};

on_engines! {
    every_state_survives_a_restart_of_all_nodes_from_checkpoints: segment sled;
}

fn worker_on(cluster: &Cluster, node: usize) -> Worker {
    Worker(Client::new(cluster.nodes[node].http.parse().unwrap()))
}

/// Creates the queue with one record in each state, and returns the locked one.
async fn create_every_state(worker: &Worker) -> Vec<Value> {
    worker.create(json!({"dead_letter_topic": "dead"})).await;
    worker.enqueue(&["acknowledged", "dead", "delayed", "released", "locked"]).await;
    let mut held = worker.receive(5).await;
    worker.settle("ack", &held[..1]).await;
    worker.settle("reject", &held[1..2]).await;
    worker.settle_with("release", &held[2..3], json!({"delay_ms": HOUR_MS})).await;
    worker.settle("release", &held[3..4]).await;
    held.split_off(4)
}

async fn assert_every_state(worker: &Worker, locked: &[Value], unread: u64) {
    let counts =
        json!({"ready": 1 + unread, "locked": 1, "delayed": 1, "dead": 1, "acknowledged_total": 1});
    worker.wait_for_counts(counts).await;
    assert_eq!(each(&worker.dead_letters(1).await, "value"), json!(["dead"]));
    worker.settle("release", locked).await;
    worker.call("POST queues/q/redrive", Value::Null).await;
    let again = worker.receive(3).await;
    assert_eq!(each(&again, "value"), json!(["dead", "released", "locked"]));
    assert_eq!(each(&again, "delivery_count"), json!([1, 2, 2]));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_state_survives_a_killed_leader() {
    let mut cluster = Cluster::start(Options::three("segment").with_stable_leaders()).await;
    let locked = create_every_state(&worker_on(&cluster, 0)).await;
    let leader = cluster.leader("t", 0).await;
    cluster.kill(leader);
    assert_every_state(&worker_on(&cluster, (leader + 1) % 3), &locked, 0).await;
}

async fn every_state_survives_a_restart_of_all_nodes_from_checkpoints(engine: &'static str) {
    let mut cluster = Cluster::start(
        Options::three(engine).with_stable_leaders().with_flag("--segment-bytes", 65_536),
    )
    .await;
    let worker = worker_on(&cluster, 0);
    let locked = create_every_state(&worker).await;
    // Each of these seals a segment, whose checkpoint covers all updates of the queue.
    for _ in 0..6 {
        worker.enqueue(&[&"x".repeat(70_000)]).await;
    }
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.start_node(node));
    cluster.wait_until_healthy().await;
    // The balancer would otherwise move the leadership during the assertions.
    eventually("the preferred replica leads", async || {
        let partition = cluster.describe("t").await?["partitions"][0].take();
        (partition["leader"].as_u64()? == partition["replicas"][0].as_u64()?).then_some(())
    })
    .await;
    assert_every_state(&worker_on(&cluster, 1), &locked, 6).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acknowledgement_without_a_quorum_is_unknown_and_can_be_repeated() {
    let mut cluster = Cluster::start(Options::three("segment").with_stable_leaders()).await;
    let locked = create_every_state(&worker_on(&cluster, 0)).await;
    let leader = cluster.leader("t", 0).await;
    let worker = worker_on(&cluster, leader);
    let follower = (leader + 1) % 3;
    cluster.kill(follower);
    cluster.kill((leader + 2) % 3);
    assert_eq!(
        worker.try_settle("ack?timeout_ms=200", &locked, json!({})).await,
        json!(["unknown"])
    );
    let request = json!({"ack": each(&locked, "receipt")});
    let response = worker.call("POST queues/q/receive?timeout_ms=200", request).await;
    assert_eq!(response, json!({"records": [], "acks": ["unknown"]}));
    cluster.start_node(follower);
    eventually("the acknowledgement is confirmed", async || {
        (worker.try_settle("ack", &locked, json!({})).await == json!(["ok"])).then_some(())
    })
    .await;
    worker.wait_for_counts(json!({"acknowledged_total": 2})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_that_reaches_only_some_partitions_is_not_reported_as_refused() {
    let mut cluster = embedded::Cluster::start_with(3, stable_leaders).await;
    let worker = Worker(cluster.client(0));
    worker.0.create_topic("t", json!({"partitions": 3, "replication_factor": 1})).await;
    worker.call("PUT queues/q", json!({"topics": ["t"], "lock_ms": HOUR_MS})).await;
    worker.enqueue(&["dead"]).await;
    worker.settle("reject", &worker.receive(1).await).await;
    let topic = worker.0.json("/v1/topics/t").await;
    let [leader, other] = [0, 1].map(|partition: usize| {
        let id = topic["partitions"][partition]["replicas"][0].as_u64().unwrap();
        usize::try_from(id).unwrap() - 1
    });
    cluster.stop_node(other).await;

    let worker = Worker(cluster.client(leader));
    let (status, error) =
        worker.try_call("POST queues/q/redrive?timeout_ms=1000", Value::Null).await;
    assert_eq!((status, &error["error_code"]), (504, &json!(50401)), "{error}");
    assert_eq!(each(&worker.receive(1).await, "value"), json!(["dead"]));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_partition_does_not_fail_a_receive_from_the_others() {
    let cluster = Cluster::start(Options::three("segment").with_stable_leaders()).await;
    let worker = worker_on(&cluster, 0);
    worker.create(json!({})).await;
    // Each broker gets one of these empty partitions, which need no other broker.
    worker.0.create_topic("local", json!({"partitions": 3, "replication_factor": 1})).await;
    worker.enqueue(&["stalled"]).await;
    let leader = cluster.leader("t", 0).await;
    let worker = worker_on(&cluster, leader);
    worker.call("PATCH queues/q", json!({"topics": ["t", "local"]})).await;
    worker.wait_for_counts(json!({"ready": 1})).await;
    cluster.pause((leader + 1) % 3).await;
    cluster.pause((leader + 2) % 3).await;
    worker.assert_nothing_to_receive().await;
}
