//! What consumers see of open, committed and aborted transactions.

use super::producer::{TransactionalProducer, V1, V2};
use super::session::{COMMITTED, Session, UNCOMMITTED, batches, delivered};
use super::{addresses_of, start_with_topics};
use crate::harness::eventually;
use crate::harness::records::record;
use crate::kafka::{Connection, FETCH, fetch_request};
use bytes::Bytes;
use protocol::batch::{Decision, Record, RecordBatch};
use protocol::kafka as api;
use reqwest::Method;
use serde_json::json;
use std::time::Duration;

/// The `ListOffsets` timestamps of the log end and of the record with the largest timestamp.
const LATEST: i64 = -1;
const MAX_TIMESTAMP: i64 = -3;

#[tokio::test(flavor = "multi_thread")]
async fn committed_reads_stop_at_an_open_transaction_until_it_ends() {
    let (cluster, nodes) = start_with_topics(&["t", "u"], |_| {}).await;
    let mut producer = TransactionalProducer::start(&nodes, "id", V2).await;
    let mut reader = Session::connect(&nodes).await;
    let mut waiting = Connection::connect(&nodes[0]).await;
    producer.write_record("t", Record { timestamp: 1_000, ..record("first") }).await;
    producer.write("u", "other topic").await;
    waiting.produce(&["plain"]).await;

    // Offsets up to the high watermark are valid, and return nothing.
    for offset in 0..=2 {
        let data = reader.fetch("t", offset, COMMITTED, 1 << 20).await;
        assert_eq!((data.last_stable_offset, data.high_watermark), (0, 2));
        assert!(batches(&data).is_empty());
    }
    assert_eq!(reader.read("t", UNCOMMITTED).await, ["first", "plain"]);
    for (timestamp, committed, uncommitted) in
        [(LATEST, 0, 2), (500, -1, 0), (MAX_TIMESTAMP, -1, 0)]
    {
        assert_eq!(reader.list_offset("t", timestamp, COMMITTED).await, committed);
        assert_eq!(reader.list_offset("t", timestamp, UNCOMMITTED).await, uncommitted);
    }

    // A waiting fetch returns when the transaction ends, with the abort in its list.
    let request = api::fetch::Request { isolation_level: COMMITTED, ..fetch_request(0, 300_000) };
    waiting.send(FETCH, &request).await;
    producer.abort().await;
    let (_, response) = waiting.receive::<api::fetch::Request>(FETCH).await;
    assert_eq!(delivered(&response.responses[0].partitions[0]), ["plain"]);

    producer.write("t", "second").await;
    producer.write("u", "second").await;
    producer.commit().await;
    assert_eq!(reader.read_settled("t").await, ["plain", "second"]);
    assert_eq!(reader.read_settled("u").await, ["second"]);
    assert_eq!(reader.list_offset("t", LATEST, COMMITTED).await, 5, "each marker has an offset");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nested_aborts_are_hidden_from_every_offset_and_after_a_restart() {
    let (mut cluster, nodes) = start_with_topics(&["t"], |_| {}).await;
    let mut outer = TransactionalProducer::start(&nodes, "outer", V1).await;
    let mut inner = TransactionalProducer::start(&nodes, "inner", V2).await;
    let mut kept = TransactionalProducer::start(&nodes, "kept", V1).await;
    let mut committed = Vec::new();
    outer.write("t", "aborted").await;
    for _ in 0..2 {
        inner.write("t", "aborted").await;
        committed.push(kept.write("t", "committed").await);
        inner.write("t", "aborted").await;
        inner.abort().await;
        committed.push(inner.write("t", "committed").await);
        inner.commit().await;
        outer.write("t", "aborted").await;
    }
    kept.commit().await;
    outer.abort().await;
    committed.push(outer.write("t", "committed").await);
    outer.commit().await;
    outer.session.read_settled("t").await;
    let end = kept.write("t", "open").await;

    assert_reads_from_every_offset(&mut kept.session, &committed, end).await;
    cluster.stop_node(0).await;
    cluster.start_node(0).await;
    cluster.wait_until_ready().await;
    kept.session = Session::connect(&addresses_of(&cluster)).await;
    assert_reads_from_every_offset(&mut kept.session, &committed, end).await;
    kept.write("t", "after the restart").await;
    kept.commit().await;
    let values = kept.session.read_settled("t").await;
    assert_eq!(values[committed.len()..], ["open", "after the restart"]);
    cluster.stop().await;
}

/// Checks that a read from each offset up to `end` returns exactly the later records at the
/// `committed` offsets.
async fn assert_reads_from_every_offset(reader: &mut Session, committed: &[i64], end: i64) {
    for from in 0..=end {
        let expected =
            vec!["committed"; committed.iter().filter(|offset| **offset >= from).count()];
        for bytes_max in [1, 250, 1 << 20] {
            let values = reader.read_from("t", from, COMMITTED, bytes_max).await;
            assert_eq!(values, expected, "from offset {from}, {bytes_max} bytes at a time");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_removes_aborted_records_and_keeps_abort_markers_and_open_transactions() {
    let (cluster, nodes) = start_with_topics(&[], |config| {
        config.retention_check = Duration::from_millis(100);
    })
    .await;
    let http = cluster.client(0);
    let config = json!({ "cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0" });
    http.create_topic("t", json!({ "config": config })).await;
    let keyed = |key: &'static [u8], value: &str| Record {
        key: Some(Bytes::from_static(key)),
        ..record(value)
    };
    let mut producer = TransactionalProducer::start(&nodes, "id", V1).await;
    producer.write_record("t", keyed(b"k", "superseded")).await;
    // Keep enough live data that a repack, which would remove the markers, is not worthwhile.
    let headers = vec![protocol::batch::RecordHeader {
        name: "padding".to_owned(),
        value: Some(vec![7; 32 << 10].into()),
    }];
    producer.write_record("t", Record { headers, ..keyed(b"k", "kept") }).await;
    producer.commit().await;
    producer.write_record("t", keyed(b"k", "aborted")).await;
    producer.abort().await;
    // These are the keys of the two markers.
    producer.write_record("t", keyed(&[0, 0, 0, 0], "abort key")).await;
    producer.write_record("t", keyed(&[0, 0, 0, 1], "commit key")).await;
    producer.commit().await;
    producer.session.read_settled("t").await;
    let lag = json!({ "max.compaction.lag.ms": "200" });
    let alter = http.request(Method::PATCH, "/v1/topics/t/config").json(&lag);
    assert_eq!(alter.send().await.unwrap().status(), 200);
    let compacted = ["kept", "abort key", "commit key"];
    wait_for_uncommitted(&mut producer.session, &compacted).await;
    let data = producer.session.fetch("t", 0, COMMITTED, 1 << 20).await;
    assert_eq!(delivered(&data), compacted);
    let markers = batches(&data).into_iter().filter(RecordBatch::is_control);
    // Commit markers are emptied. They must not be sent, because sarama fails on an empty control
    // batch.
    let markers: Vec<_> = markers.map(|it| (it.decision().unwrap(), it.record_count())).collect();
    assert_eq!(markers, [(Some(Decision::Abort), 1)]);

    // A record of an open transaction supersedes nothing, so the committed value survives the
    // abort.
    producer.write_record("t", keyed(b"k", "open")).await;
    assert_eq!(producer.session.read("t", COMMITTED).await, compacted);
    producer.abort().await;
    wait_for_uncommitted(&mut producer.session, &compacted).await;
    assert_eq!(producer.session.read_settled("t").await, compacted);
    cluster.stop().await;
}

async fn wait_for_uncommitted(reader: &mut Session, expected: &[&str]) {
    eventually("the topic is compacted", async || {
        (reader.read("t", UNCOMMITTED).await == expected).then_some(())
    })
    .await;
}
