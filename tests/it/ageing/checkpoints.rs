//! A partition keeps few checkpoints however many segments it has, and computes the others when a
//! trim needs one.

use super::{SEGMENT_BYTES, large_value, produce_once, state_bytes};
use crate::harness::cli::run_on_node;
use crate::harness::{Cluster, Options, eventually};
use futures::{StreamExt, stream};
use serde_json::{Value, json};

/// Enough idempotency keys to make a checkpoint larger than a segment.
const KEYS: u64 = 3000;
const LARGE_RECORDS: u64 = 400;

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_that_a_trim_computes_serves_a_replica_that_was_offline() {
    let options = Options::three("segment").with_flag("--segment-bytes", SEGMENT_BYTES);
    let mut cluster = Cluster::start(options).await;
    cluster.create_topic("t", 1, json!({})).await;
    let node = cluster.http(0);
    node.call("PUT /v1/queues/q", &json!({"topics": ["t"], "start": "earliest"})).await;
    cluster.wait_until_in_sync("t").await;
    cluster.terminate(2).await;

    // The state that the checkpoint must hold: keys, and the progress of a queue.
    let produce = async |number: u64| produce_once(&node, "t", &format!("k{number}"), "job").await;
    let offsets: Vec<u64> = stream::iter(0..KEYS).map(&produce).buffered(32).collect().await;
    let job = node.call("POST /v1/queues/q/receive", &json!({"max": 1, "wait_ms": 20_000})).await;
    node.call("POST /v1/queues/q/ack", &json!({"receipts": [job["records"][0]["receipt"]]})).await;
    let before = state_bytes(&node).await;
    for number in 0..LARGE_RECORDS {
        produce_once(&node, "t", &format!("large{number}"), &large_value(number)).await;
    }
    let grown = state_bytes(&node).await.saturating_sub(before);
    assert!(grown < 12 << 20, "state/ has grown by {grown} bytes");

    let start = KEYS + LARGE_RECORDS / 2;
    let full = cluster.disk_bytes(0);
    node.call("POST /v1/topics/t/partitions/0/trim?accept_loss=true", &json!({"offset": start}))
        .await;
    eventually("the trim frees its segments", async || {
        [0, 1].iter().all(|node| cluster.disk_bytes(*node) < full - (6 << 20)).then_some(())
    })
    .await;
    let counts = async |cluster: &Cluster| {
        let queue = cluster.http(0).json("/v1/queues/q").await;
        ["acknowledged_total", "expired_total", "ready"].map(|name| queue["counts"][name].clone())
    };
    let expected = [1, start - 1, LARGE_RECORDS / 2].map(Value::from);
    eventually("the queue notices the trim", async || {
        (counts(&cluster).await == expected).then_some(())
    })
    .await;

    // The third replica gets that checkpoint as a snapshot, restarts from it, and leads.
    cluster.start_node(2);
    cluster.wait_until_in_sync("t").await;
    cluster.kill(2);
    cluster.start_node(2);
    cluster.wait_until_healthy().await;
    for id in ["1", "2"] {
        assert!(run_on_node(&cluster, 2, &["broker", "drain", id]).await.status.success());
    }
    eventually("node 3 leads", async || (cluster.leader("t", 0).await == 2).then_some(())).await;
    for number in [0, KEYS / 2, KEYS - 1] {
        assert_eq!(produce(number).await, offsets[number as usize], "the retry is recognized");
    }
    assert_eq!(counts(&cluster).await, expected);
    let kept =
        (LARGE_RECORDS / 2..LARGE_RECORDS).map(|number| (KEYS + number, large_value(number)));
    assert!(cluster.read_all(2, "t", 0).await == kept.collect::<Vec<_>>());
}
