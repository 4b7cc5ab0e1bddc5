//! The size of a compacted log follows its live keys, and its readers notice nothing of that.

use super::addresses_of;
use super::producer::{TransactionalProducer, V2};
use super::session::{COMMITTED, Session, UNCOMMITTED, batches};
use crate::harness::embedded::Cluster;
use crate::harness::eventually;
use crate::harness::records::keyed;
use crate::queues::worker::{Worker, each};
use protocol::kafka::{self as api, ErrorCode};
use serde_json::{Value, json};
use server_core::config::{Config, Engine};
use std::time::Duration;

/// The smallest segment size.
const SEGMENT_BYTES: u64 = 65_536;
/// Enough transactions to leave more than two segments of markers and headers behind.
const TRANSACTIONS: usize = 400;

async fn start_with_compacted_topic(
    nodes: u64,
    settings: Value,
    configure: impl Fn(&mut Config),
) -> (Cluster, Worker) {
    let cluster = Cluster::start_with(nodes, |config| {
        config.retention_check = Duration::from_millis(100);
        config.segment_bytes = SEGMENT_BYTES;
        configure(config);
    })
    .await;
    let http = Worker(cluster.client(0));
    let mut config = json!({ "cleanup.policy": "compact" });
    config.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
    http.0.create_topic("t", json!({ "replication_factor": 1, "config": config })).await;
    for broker in cluster.running() {
        let name = protocol::TopicName::new("t").unwrap();
        eventually("every node knows the topic", async || broker.cluster().lookup(&name).ok())
            .await;
    }
    (cluster, http)
}

async fn put(http: &Worker, key: &str, value: Value) {
    http.call("POST topics/t/records", json!({ "records": [{ "key": key, "value": value }] }))
        .await;
}

async fn partition(http: &Worker) -> Value {
    http.0.json("/v1/topics/t").await["partitions"][0].take()
}

async fn wait_until_small(http: &Worker) {
    eventually("the log takes at most two segments", async || {
        (partition(http).await["size_bytes"].as_u64()? <= 2 * SEGMENT_BYTES).then_some(())
    })
    .await;
}

/// Waits until the topic has exactly these values, for committed and uncommitted Kafka readers and
/// over HTTP.
async fn wait_for_values(cluster: &Cluster, values: &[&str]) {
    let mut session = Session::connect(&addresses_of(cluster)).await;
    eventually("the log is compacted", async || {
        (session.read("t", UNCOMMITTED).await == values).then_some(())
    })
    .await;
    assert_eq!(session.read_from("t", 0, COMMITTED, 1).await, values);
    eventually("no tombstone is left", async || {
        let page =
            cluster.client(0).json("/v1/topics/t/partitions/0/records?offset=earliest").await;
        (each(page["records"].as_array()?, "value") == json!(values)).then_some(())
    })
    .await;
}

async fn set(http: &Worker, setting: &str, value: &str) {
    http.call("PATCH topics/t/config", json!({ setting: value })).await;
}

async fn end_of_epoch(cluster: &Cluster, epoch: i64) -> (i64, i64) {
    use api::offset_for_leader_epoch::{OffsetForLeaderPartition, OffsetForLeaderTopic, Request};
    let leader_epoch = epoch.try_into().unwrap();
    let partitions = vec![OffsetForLeaderPartition { leader_epoch, ..Default::default() }];
    let topics = vec![OffsetForLeaderTopic { topic: "t".to_owned(), partitions }];
    let request = Request { topics, ..Default::default() };
    let mut session = Session::connect(&addresses_of(cluster)).await;
    let (code, response) =
        session.call(3, &request, |it| it.topics[0].partitions[0].error_code).await;
    assert_eq!(code, ErrorCode::NONE);
    let end = &response.topics[0].partitions[0];
    (end.leader_epoch.into(), end.end_offset)
}

/// Rewrites one key in many transactions, of which every tenth aborts. The last value is `last`.
async fn churn(cluster: &Cluster) {
    let mut producer = TransactionalProducer::start(&addresses_of(cluster), "p", V2).await;
    for number in 0..TRANSACTIONS {
        producer.write_record("t", keyed("hot", &number.to_string())).await;
        if number % 10 == 0 { producer.abort().await } else { producer.commit().await }
    }
    producer.write_record("t", keyed("hot", "last")).await;
    producer.commit().await;
}

async fn transactions_leave_no_residue(engine: Engine) {
    let (mut cluster, http) =
        start_with_compacted_topic(2, json!({}), |config| config.engine = engine).await;
    let source = partition(&http).await["leader"].as_u64().unwrap();
    put(&http, "static", json!("kept")).await;
    put(&http, "deleted", json!("gone")).await;
    churn(&cluster).await;
    wait_until_small(&http).await;

    // A tombstone reaches a record that is in a pack by now, and is then removed itself.
    set(&http, "max.compaction.lag.ms", "200").await;
    set(&http, "delete.retention.ms", "100").await;
    put(&http, "deleted", Value::Null).await;
    wait_for_values(&cluster, &["kept", "last"]).await;
    let page = http.0.json("/v1/topics/t/partitions/0/records?offset=@0&max_records=1").await;
    assert_eq!((&page["records"][0]["offset"], &page["log_start_offset"]), (&json!(0), &json!(0)));

    // A new replica gets the records although the entries that held them are purged.
    let target = source % 2 + 1;
    let moved = json!({ "topic": "t", "partition": 0, "replicas": [target] });
    http.call("POST moves", json!({ "version": 1, "partitions": [moved] })).await;
    eventually("the partition has moved", async || {
        let view = partition(&http).await;
        (view["replicas"] == json!([target]) && view["leader"] == target).then_some(())
    })
    .await;
    wait_for_values(&cluster, &["kept", "last"]).await;

    let index = usize::try_from(target).unwrap() - 1;
    cluster.stop_node(index).await;
    cluster.start_node(index).await;
    cluster.wait_until_ready().await;
    wait_for_values(&cluster, &["kept", "last"]).await;
    let http = Worker(cluster.client(0));
    assert_eq!(http.0.json("/v1/topics/t/counts").await["partitions"][0]["records"], 2);
    wait_until_small(&http).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_leave_no_residue_in_segment_files() {
    transactions_leave_no_residue(Engine::Segment).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/nightly"]
async fn transactions_leave_no_residue_in_sled() {
    transactions_leave_no_residue(Engine::Sled).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_updates_of_a_queue_leave_no_residue() {
    let (cluster, http) = start_with_compacted_topic(1, json!({}), |_| {}).await;
    http.call("PUT queues/q", json!({ "topics": ["t"], "lock_ms": 3_600_000 })).await;
    put(&http, "static", json!("job")).await;
    let held = http.receive(1).await;
    // None of these updates takes an offset.
    for _ in 0..4 * SEGMENT_BYTES / 100 {
        http.settle("extend", &held).await;
    }
    wait_until_small(&http).await;
    http.settle("release", &held).await;
    assert_eq!(http.receive(1).await[0]["value"], "job");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_reaches_the_end_of_a_log_that_compaction_has_emptied() {
    let settings = json!({ "max.compaction.lag.ms": "100", "delete.retention.ms": "100" });
    let (cluster, http) = start_with_compacted_topic(1, settings, |_| {}).await;
    put(&http, "deleted", json!("gone")).await;
    put(&http, "deleted", Value::Null).await;
    eventually("the log is empty", async || {
        (partition(&http).await["log_start_offset"] == 2).then_some(())
    })
    .await;
    let mut session = Session::connect(&addresses_of(&cluster)).await;
    for isolation in [COMMITTED, UNCOMMITTED] {
        let fetched = batches(&session.fetch("t", 0, isolation, 1 << 20).await);
        assert!(fetched.iter().map(|it| (it.record_count(), it.next_offset())).eq([(0, 2)]));
        assert_eq!(batches(&session.fetch("t", 2, isolation, 1 << 20).await), []);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_removes_packed_records() {
    let (cluster, http) = start_with_compacted_topic(1, json!({}), |_| {}).await;
    put(&http, "static", json!("old")).await;
    churn(&cluster).await;
    wait_until_small(&http).await;
    set(&http, "cleanup.policy", "delete").await;
    set(&http, "retention.ms", "1").await;
    eventually("all records have expired", async || {
        let view = partition(&http).await;
        (view["log_start_offset"] == view["high_watermark"]).then_some(())
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_changes_the_end_of_no_leader_epoch() {
    let settings = json!({ "max.compaction.lag.ms": "200" });
    let (mut cluster, http) = start_with_compacted_topic(1, settings, |_| {}).await;
    put(&http, "a", json!("a")).await;
    put(&http, "b", json!("old")).await;
    let first = partition(&http).await["leader_epoch"].as_i64().unwrap();
    cluster.stop_node(0).await;
    cluster.start_node(0).await;
    cluster.wait_until_ready().await;
    let http = Worker(cluster.client(0));
    put(&http, "b", json!("new")).await;
    wait_for_values(&cluster, &["a", "new"]).await;
    assert_eq!(end_of_epoch(&cluster, first).await, (first, 2));
    // Compaction has only emptied the batch, and a repack also removes its entry.
    churn(&cluster).await;
    wait_until_small(&http).await;
    assert_eq!(end_of_epoch(&cluster, first).await, (first, 2));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_count_includes_the_batch_in_which_the_packs_start() {
    let settings = json!({ "cleanup.policy": "compact,delete", "min.cleanable.dirty.ratio": "0" });
    let (cluster, http) = start_with_compacted_topic(1, settings, |_| {}).await;
    let records = ["trimmed", "kept", "k"].map(|key| json!({ "key": key, "value": key }));
    http.call("POST topics/t/records", json!({ "records": records })).await;
    http.call("POST topics/t/partitions/0/trim", json!({ "offset": 1 })).await;
    let mut producer = TransactionalProducer::start(&addresses_of(&cluster), "id", V2).await;
    for _ in 0..TRANSACTIONS {
        producer.write_record("t", keyed("k", "last")).await;
        producer.commit().await;
    }
    set(&http, "max.compaction.lag.ms", "200").await;
    wait_until_small(&http).await;
    eventually("both records are counted", async || {
        let page = http.0.json("/v1/topics/t/partitions/0/records?offset=earliest").await;
        let counts = http.0.json("/v1/topics/t/counts").await;
        let is_compacted = each(page["records"].as_array()?, "value") == json!(["kept", "last"]);
        (is_compacted && counts["partitions"][0]["records"] == 2).then_some(())
    })
    .await;
    cluster.stop().await;
}
