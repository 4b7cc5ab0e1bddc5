//! Records far above the default `max.message.bytes` pass through every part of a cluster.

use super::requests::record_at;
use crate::harness::broker::topic_partition;
use crate::harness::cli::ottla_json;
use crate::harness::{Cluster, DEADLINE, Options, eventually, on_engines};
use crate::kafka::Connection;
use bytes::Bytes;
use client::consumer::StartPosition;
use client::{Consumer, Producer};
use protocol::batch::{Compression, HEADER_BYTES, Record, RecordBatch};
use protocol::kafka::ErrorCode;
use serde_json::json;
use server_core::metadata::settings::BATCH_BYTES_MAX;

on_engines! {
    the_largest_batch_is_replicated_caught_up_and_moved: segment sled;
}

async fn start_with_small_segments(nodes: usize, engine: &'static str) -> Cluster {
    let options = Options { nodes, ..Options::three(engine) };
    Cluster::start(
        options.with_flag("--segment-bytes", 65_536).with_flag("--retention-check-ms", 200),
    )
    .await
}

/// Returns `len` bytes in which a misplaced piece is noticed.
fn patterned_bytes(len: usize) -> Bytes {
    let mut bytes = (0..=250).collect::<Vec<u8>>().repeat(len.div_ceil(251));
    bytes.truncate(len);
    bytes.into()
}

/// Builds a batch of one record that is exactly `len` bytes long.
fn batch_of(len: u64) -> Bytes {
    const RECORD_OVERHEAD: usize = 13;
    let len = usize::try_from(len).unwrap();
    let value = Some(patterned_bytes(len - HEADER_BYTES - RECORD_OVERHEAD));
    let batch =
        RecordBatch::build(&[Record { value, ..record_at(None, None, 1) }], Compression::None);
    assert_eq!(batch.bytes().len(), len);
    batch.into_bytes()
}

async fn move_to(cluster: &Cluster, brokers: &str) {
    ottla_json(
        cluster,
        0,
        &["partition", "move", "t-0", "--to", brokers, "--wait", "--timeout", "4m", "--yes"],
    )
    .await;
}

/// Reads all values of `t` with the Rust client.
async fn consume_through(cluster: &Cluster, last_offset: u64) -> Vec<Bytes> {
    let mut consumer = Consumer::builder([cluster.nodes[0].http.clone()]).build().unwrap();
    consumer.assign([(topic_partition("t", 0), StartPosition::Earliest)]).unwrap();
    let mut records = Vec::new();
    while records.last().is_none_or(|last: &client::consumer::Record| last.offset < last_offset) {
        let polled = consumer.poll(DEADLINE).await.unwrap();
        assert!(!polled.is_empty(), "no record within {DEADLINE:?}");
        records.extend(polled);
    }
    records.into_iter().filter_map(|record| record.value).collect()
}

async fn the_largest_batch_is_replicated_caught_up_and_moved(engine: &'static str) {
    let mut cluster = start_with_small_segments(3, engine).await;
    cluster.create_topic("t", 1, json!({ "max.message.bytes": BATCH_BYTES_MAX })).await;
    cluster.wait_until_in_sync("t").await;
    let leader = cluster.leader("t", 0).await;
    let lagging = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    cluster.kill(lagging);

    let sent = batch_of(BATCH_BYTES_MAX);
    let mut kafka = Connection::connect(&cluster.nodes[cluster.leader("t", 0).await].kafka).await;
    let rejected = kafka.produce_batch(batch_of(BATCH_BYTES_MAX + 1)).await;
    assert_eq!(rejected.error_code, ErrorCode::MESSAGE_TOO_LARGE.0);
    let produced = kafka.produce_batch(sent.clone()).await;
    assert_eq!((produced.error_code, produced.base_offset), (0, 0), "{:?}", produced.error_message);

    // The batch reaches `lagging` by catch-up, and from there `other` by a move.
    cluster.start_node(lagging);
    cluster.wait_until_in_sync("t").await;
    for node in [lagging, other] {
        move_to(&cluster, &cluster.nodes[node].id.to_string()).await;
    }
    let mut kafka = Connection::connect(&cluster.nodes[other].kafka).await;
    let fetched = eventually("the new replica serves", async || kafka.fetch_batches(0).await).await;
    assert!(fetched[0].bytes()[HEADER_BYTES..] == sent[HEADER_BYTES..]);

    // A node without a replica forwards HTTP requests, and two such batches do not fit into one
    // response.
    let url = cluster.url(leader, "/v1/topics/t/partitions/0/records?timeout_ms=120000");
    let media = "application/vnd.kafka.recordbatch.v2";
    let request = cluster.client.post(url).header("content-type", media).body(sent.clone());
    assert_eq!(request.send().await.unwrap().status(), 200);
    let url = cluster.url(leader, "/v1/topics/t/partitions/0/records?offset=0&max_bytes=67108864");
    let page = cluster.client.get(url).header("accept", media).send().await.unwrap();
    assert_eq!(page.status(), 200);
    assert!(page.bytes().await.unwrap()[HEADER_BYTES..] == sent[HEADER_BYTES..]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_record_survives_compaction_backup_and_mirroring() {
    let source = start_with_small_segments(1, "segment").await;
    let config = json!({
        "max.message.bytes": BATCH_BYTES_MAX,
        "cleanup.policy": "compact",
        "max.compaction.lag.ms": 1,
    });
    let create =
        source.client.put(source.url(0, "/v1/topics/t")).json(&json!({ "config": config }));
    assert_eq!(create.send().await.unwrap().status(), 201);
    let values = [patterned_bytes(16 << 20), patterned_bytes((16 << 20) + 1)];
    let producer = Producer::builder([source.nodes[0].http.clone()]).build().unwrap();
    for value in &values {
        producer.send("t", "key", value).await.unwrap().await.unwrap();
    }
    eventually("the first record is compacted away", async || {
        let view = source.describe("t").await?;
        (view["partitions"][0]["log_start_offset"] == 1).then_some(())
    })
    .await;
    assert!(consume_through(&source, 1).await == values[1..]);

    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().to_str().unwrap();
    ottla_json(&source, 0, &["backup", "create", backup]).await;
    for command in
        [&["backup", "restore", backup][..], &["mirror", "--from", &source.nodes[0].http, "--once"]]
    {
        let target = start_with_small_segments(1, "segment").await;
        ottla_json(&target, 0, command).await;
        assert!(consume_through(&target, 1).await == values[1..], "{command:?}");
    }
}
