//! Compaction continues after a restart, instead of starting again.

use crate::harness::{Cluster, Options, eventually};
use serde_json::{Value, json};

const BATCHES: u64 = 100;
const BATCH_RECORDS: u64 = 300;
const VALUE_BYTES: u64 = 1000;

/// Returns the bytes that a node's process has read from files and sockets.
fn bytes_read(cluster: &Cluster) -> u64 {
    let counters = std::fs::read_to_string(format!("/proc/{}/io", cluster.process_id(0))).unwrap();
    crate::harness::http::metric_value(&counters, "rchar:")
}

/// Deletes a key in `topic`, and waits until compaction has removed its value.
async fn compact_away(cluster: &Cluster, topic: &str) {
    let records =
        [json!({"key": "gone", "value": "secret"}), json!({"key": "gone", "value": null})];
    cluster.produce_until_accepted(0, topic, &records).await;
    eventually("the deleted value is gone", async || {
        let records = cluster.read_all(0, topic, 0).await;
        records.iter().all(|(_, value)| value != "secret").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_does_not_read_a_compacted_topic_again() {
    let options = Options::with_nodes(1).with_flag("--segment-bytes", 1 << 20);
    let mut cluster = Cluster::start(options.with_flag("--retention-check-ms", 50)).await;
    let config = json!({"cleanup.policy": "compact", "max.compaction.lag.ms": "200"});
    for topic in ["large", "small"] {
        let settings = json!({"partitions": 1, "replication_factor": 1, "config": config});
        cluster.http(0).create_topic(topic, settings).await;
    }
    let value = "v".repeat(VALUE_BYTES as usize);
    for batch in 0..BATCHES {
        let record = |number| json!({"key": format!("{batch}-{number}"), "value": value});
        let records: Vec<Value> = (0..BATCH_RECORDS).map(record).collect();
        cluster.http(0).produce_records("large", &records).await;
    }
    eventually("the topic is compacted", async || {
        let history = cluster.get(0, "/v1/topics/large/partitions/0/history").await?;
        (history["compaction_applied"]["compacted_below"] == BATCHES * BATCH_RECORDS).then_some(())
    })
    .await;

    cluster.terminate(0).await;
    cluster.start_node(0);
    cluster.wait_until_healthy().await;
    // By now, the compactor has looked at every replica several times.
    compact_away(&cluster, "small").await;
    compact_away(&cluster, "small").await;
    let (read, size) = (bytes_read(&cluster), BATCHES * BATCH_RECORDS * VALUE_BYTES);
    assert!(read < size / 2, "the node has read {read} bytes, and the topic has {size}");
    let history = cluster.get(0, "/v1/topics/large/partitions/0/history").await.unwrap();
    assert_eq!(history["compaction_applied"], history["compaction_decided"]);
}
