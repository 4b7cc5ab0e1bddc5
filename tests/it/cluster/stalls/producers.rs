//! Idempotent producers keep their order through stalls and never see a sequence error.

use super::{others, pause_others};
use crate::harness::{Cluster, Options, eventually};
use crate::kafka::{Connection, PRODUCE, produce_request};
use protocol::batch::RecordBatch;
use protocol::kafka::{ErrorCode, produce};
use serde_json::json;
use std::time::Duration;
use tokio::time::timeout;

const RETRIABLE: [ErrorCode; 3] = [
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::REQUEST_TIMED_OUT,
    ErrorCode::NOT_ENOUGH_REPLICAS,
];

/// Returns a request with one record, whose value is `PRODUCER:SEQUENCE`.
fn sequenced_request(producer: i64, sequence: i32) -> produce::Request {
    let mut request = produce_request("t", &[&format!("{producer}:{sequence}")]);
    let records = &mut request.topic_data[0].partition_data[0].records;
    let batch = RecordBatch::check(records.take().unwrap()).unwrap();
    *records = Some(batch.with_producer(producer, 0, sequence).into_bytes());
    request
}

fn error_code(response: &produce::Response) -> ErrorCode {
    ErrorCode(response.responses[0].partition_responses[0].error_code)
}

/// Sends a batch to the current leader until it is acknowledged, as a client does.
async fn deliver(cluster: &Cluster, producer: i64, sequence: i32) {
    eventually("the batch is acknowledged", async || {
        let leader = cluster.leader("t", 0).await;
        let mut connection = Connection::connect(&cluster.nodes[leader].kafka).await;
        let code =
            error_code(&connection.call(PRODUCE, &sequenced_request(producer, sequence)).await);
        assert!(code == ErrorCode::NONE || RETRIABLE.contains(&code), "{:?}", code.name());
        (code == ErrorCode::NONE).then_some(())
    })
    .await;
}

/// Returns the sequence numbers of a producer in the order of the log.
async fn sequences(cluster: &Cluster, producer: i64) -> Vec<i32> {
    let records = cluster.read_all(cluster.leader("t", 0).await, "t", 0).await;
    let prefix = format!("{producer}:");
    records.iter().filter_map(|(_, value)| value.strip_prefix(&prefix)?.parse().ok()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_batches_survive_a_pause_of_both_followers() {
    let cluster = Cluster::start(Options::three("segment")).await;
    cluster.create_topic("t", 1, json!({})).await;
    let producers = 1..=16;
    // Half of the producers are new to the partition when the pause begins.
    for producer in producers.clone().step_by(2) {
        deliver(&cluster, producer, 0).await;
    }
    let leader = cluster.leader("t", 0).await;
    pause_others(&cluster, leader).await;

    let mut connections = Vec::new();
    for producer in producers.clone() {
        let mut connection = Connection::connect(&cluster.nodes[leader].kafka).await;
        for sequence in 0..2 {
            connection.send(PRODUCE, &sequenced_request(producer, sequence)).await;
        }
        connections.push(connection);
    }
    let mut probe_connection = Connection::connect(&cluster.nodes[leader].kafka).await;
    let probe = produce::Request { timeout_ms: 1000, ..produce_request("t", &["probe"]) };
    let probe_response = probe_connection.call(PRODUCE, &probe).await;
    assert!(RETRIABLE.contains(&error_code(&probe_response)), "{probe_response:?}");
    // These batches queue behind the first two. The pause ends soon after the leader's wait for a
    // missing batch (250 ms).
    for (producer, connection) in producers.clone().zip(&mut connections) {
        for sequence in 2..5 {
            connection.send(PRODUCE, &sequenced_request(producer, sequence)).await;
        }
    }
    if let Ok(probe_response) =
        timeout(Duration::from_millis(400), probe_connection.call(PRODUCE, &probe)).await
    {
        assert!(RETRIABLE.contains(&error_code(&probe_response)), "{probe_response:?}");
    }
    others(&cluster, leader).for_each(|node| cluster.resume(node));

    for (producer, mut connection) in producers.zip(connections) {
        let mut failed = Vec::new();
        for sequence in 0..5 {
            let (_, response) = connection.receive::<produce::Request>(PRODUCE).await;
            if error_code(&response) != ErrorCode::NONE {
                assert!(RETRIABLE.contains(&error_code(&response)), "{producer}: {response:?}");
                failed.push(sequence);
            }
        }
        for sequence in failed {
            deliver(&cluster, producer, sequence).await;
        }
        assert_eq!(sequences(&cluster, producer).await, [0, 1, 2, 3, 4]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_does_not_overtake_one_that_failed_temporarily() {
    let mut cluster = Cluster::start(Options::three("segment")).await;
    cluster.create_topic("t", 1, json!({ "min.insync.replicas": "3" })).await;
    deliver(&cluster, 1, 0).await;
    let follower = others(&cluster, cluster.leader("t", 0).await).next().unwrap();
    cluster.kill(follower);
    let mut connection = eventually("the leader rejects writes", async || {
        let leader = cluster.leader("t", 0).await;
        let mut connection = Connection::connect(&cluster.nodes[leader].kafka).await;
        let response = connection.call(PRODUCE, &produce_request("t", &["probe"])).await;
        (error_code(&response) == ErrorCode::NOT_ENOUGH_REPLICAS).then_some(connection)
    })
    .await;
    // Producer 1 has written to the partition, and producer 2 has not.
    for (producer, sequence) in [(1, 1), (2, 0)] {
        let failed =
            error_code(&connection.call(PRODUCE, &sequenced_request(producer, sequence)).await);
        assert!(RETRIABLE.contains(&failed), "{:?}", failed.name());
    }

    cluster.start_node(follower);
    cluster.wait_until_in_sync("t").await;
    for (producer, sequence) in [(1, 2), (2, 1)] {
        let next =
            error_code(&connection.call(PRODUCE, &sequenced_request(producer, sequence)).await);
        assert!(RETRIABLE.contains(&next), "{:?}", next.name());
        deliver(&cluster, producer, sequence - 1).await;
        deliver(&cluster, producer, sequence).await;
    }
    assert_eq!(sequences(&cluster, 1).await, [0, 1, 2]);
    assert_eq!(sequences(&cluster, 2).await, [0, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_waits_for_batches_that_went_to_the_previous_one() {
    let mut cluster = Cluster::start(Options::three("segment")).await;
    cluster.create_topic("t", 1, json!({})).await;
    deliver(&cluster, 1, 0).await;
    cluster.kill(cluster.leader("t", 0).await);

    // Batch 1 of producer 1 and the first batch of producer 2 went to the previous leader.
    let mut connection = eventually("a new leader responds", async || {
        let leader = cluster.leader("t", 0).await;
        let mut connection = Connection::connect(&cluster.nodes[leader].kafka).await;
        let probe = connection.call(PRODUCE, &produce_request("t", &["probe"])).await;
        (error_code(&probe) == ErrorCode::NONE).then_some(connection)
    })
    .await;
    for (producer, sequence) in [(1, 2), (2, 1)] {
        let overtaking =
            error_code(&connection.call(PRODUCE, &sequenced_request(producer, sequence)).await);
        assert!(RETRIABLE.contains(&overtaking), "{producer}: {:?}", overtaking.name());
        deliver(&cluster, producer, sequence - 1).await;
        deliver(&cluster, producer, sequence).await;
    }
    assert_eq!(sequences(&cluster, 1).await, [0, 1, 2]);
    assert_eq!(sequences(&cluster, 2).await, [0, 1]);
}
