//! Queues on logs with transactions, compression, compaction and trims.

use super::worker::{Worker, each, start_with_queue};
use crate::harness::embedded::{Cluster, eventually};
use crate::harness::transactions::TransactionalProducer;
use serde_json::{Value, json};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn only_committed_records_are_delivered() {
    let (cluster, worker) = start_with_queue(json!({})).await;
    let mut producer = TransactionalProducer::start(&cluster, "p").await;
    producer.produce("t", 0, &["committed"]).await;
    worker.enqueue(&["behind"]).await;
    worker.assert_nothing_to_receive().await;
    producer.commit().await;
    // These fill several reads.
    for _ in 0..3 {
        producer.produce("t", 0, &[&"x".repeat(70_000)]).await;
    }
    producer.abort().await;
    producer.produce("t", 0, &["last"]).await;
    producer.commit().await;
    let held = worker.receive(3).await;
    assert_eq!(each(&held, "value"), json!(["committed", "behind", "last"]));
    worker.settle("ack", &held).await;
    worker.assert_nothing_to_receive().await;
    worker.wait_for_counts(json!({"ready": 0, "acknowledged_total": 3, "expired_total": 0})).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compressed_batch_is_delivered_whole_or_in_parts() {
    let (cluster, worker) = start_with_queue(json!({})).await;
    let values = ["a", "b", "c"].map(|letter| letter.repeat(500));
    let records = values.each_ref().map(|value| json!({"value": value}));
    for codec in ["gzip", "snappy", "lz4", "zstd"] {
        worker
            .call(
                &format!("POST topics/t/records?compression={codec}"),
                json!({"records": records}),
            )
            .await;
        let whole = worker.receive(3).await;
        assert_eq!(each(&whole, "value"), json!(values), "{codec}");
        let outer = [whole[0].clone(), whole[2].clone()];
        worker.settle("release", &outer).await;
        let parts = worker.receive(2).await;
        for field in ["offset", "timestamp", "value"] {
            assert_eq!(each(&parts, field), each(&outer, field), "{codec}");
        }
    }
    cluster.stop().await;
}

/// Starts a queue on a compacted topic with ten records, four of which a later one replaces.
async fn start_with_replaced_jobs() -> (Cluster, Worker) {
    let cluster = Cluster::start_with(1, |config| {
        config.segment_bytes = 65_536;
        config.retention_check = Duration::from_millis(100);
    })
    .await;
    let worker = Worker(cluster.client(0));
    worker.create(json!({})).await;
    worker
        .call(
            "PATCH topics/t/config",
            json!({"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0"}),
        )
        .await;
    for keys in [&["a"][..], &["b", "a", "c", "a"], &["a"], &["a"], &["d"], &["e"], &["f"]] {
        let records: Value =
            keys.iter().map(|key| json!({"key": key, "value": "x".repeat(70_000)})).collect();
        worker.call("POST topics/t/records", json!({"records": records})).await;
    }
    (cluster, worker)
}

async fn stored_offsets(worker: &Worker) -> Value {
    let page = worker.0.json("/v1/topics/t/partitions/0/records?offset=earliest").await;
    each(page["records"].as_array().unwrap(), "offset")
}

async fn await_offsets(worker: &Worker, expected: &Value) {
    eventually("the log is compacted", async || {
        (stored_offsets(worker).await == *expected).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_waits_for_every_unfinished_job() {
    let (cluster, worker) = start_with_replaced_jobs().await;
    let is_reported = async || {
        let warnings = worker.0.json("/v1/cluster/health").await["warnings"].to_string();
        warnings.contains("without cleaning it up, because queue q has unfinished")
    };
    eventually("health names the queue", async || is_reported().await.then_some(())).await;
    let jobs = worker.receive(10).await;
    assert_eq!(each(&jobs, "offset"), json!([0, 1, 2, 3, 4, 5, 6, 7, 8, 9]));
    // The job at offset 5 is still locked, so the next one does not replace it.
    worker.settle("ack", &jobs[..5]).await;
    await_offsets(&worker, &json!([1, 3, 5, 6, 7, 8, 9])).await;
    worker.settle("ack", &jobs[5..]).await;
    await_offsets(&worker, &json!([1, 3, 6, 7, 8, 9])).await;
    eventually("the warning ends", async || (!is_reported().await).then_some(())).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_topic_cannot_become_compacted() {
    let (cluster, worker) = start_with_queue(json!({"dead_letter_topic": "dead"})).await;
    let compact = json!({"cleanup.policy": "compact"});
    let altered =
        worker.try_call("PATCH topics/dead/config?accept_loss=true", compact.clone()).await;
    worker.call("DELETE topics/dead?accept_loss=true", Value::Null).await;
    let created = worker.try_call("PUT topics/dead", json!({"config": compact})).await;
    for (status, body) in [altered, created] {
        let is_explained = body.to_string().contains("a queue writes its dead letters to it");
        assert!((400..500).contains(&status) && is_explained, "{status} {body}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_compaction_removes_are_skipped_and_do_not_expire() {
    let (cluster, worker) = start_with_replaced_jobs().await;
    // Only a deadline makes compaction pass the queue.
    let deadline = json!({"max.compaction.lag.ms": "200"});
    worker.call("PATCH topics/t/config?accept_loss=true", deadline).await;
    let expected = json!([1, 3, 6, 7, 8, 9]);
    await_offsets(&worker, &expected).await;
    assert_eq!(each(&worker.receive(6).await, "offset"), expected);
    worker.wait_for_counts(json!({"ready": 0, "locked": 6, "expired_total": 0})).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trim_counts_only_unprocessed_records_as_expired() {
    let (cluster, worker) = start_with_queue(json!({})).await;
    worker
        .enqueue(&["acknowledged", "dead", "released", "finishing", "failing", "unread", "kept"])
        .await;
    let held = worker.receive(5).await;
    for (decision, record) in ["ack", "reject", "release"].into_iter().zip(held.chunks(1)) {
        worker.settle(decision, record).await;
    }
    worker.call("POST topics/t/partitions/0/trim?accept_loss=true", json!({"offset": 6})).await;
    worker.wait_for_counts(json!({"expired_total": 2, "locked": 2, "dead": 0})).await;
    worker.settle("ack", &held[3..4]).await;
    worker.settle("release", &held[4..]).await;
    assert_eq!(each(&worker.receive_with(json!({"max": 9})).await, "value"), json!(["kept"]));
    let metrics = [
        r#"ottla_queue_expired_records{queue="q"} 3"#,
        r#"ottla_queue_acknowledged_records{queue="q"} 2"#,
        r#"ottla_queue_failed_records{queue="q"} 1"#,
        r#"ottla_queue_locked_records{queue="q"} 1"#,
        r#"ottla_queue_ready_records{queue="q"} 0"#,
    ];
    worker.wait_for_metrics(&metrics).await;
    cluster.stop().await;
}
