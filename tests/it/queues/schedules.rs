//! Records with a delivery time, and the delay of a whole queue.

use super::worker::{HOUR_MS, Worker, each, start_with_queue};
use crate::harness::records::now_ms;
use crate::kafka::{Connection, produce_request};
use protocol::batch::{Compression, Record, RecordBatch};
use protocol::kafka::ErrorCode;
use serde_json::{Value, json};

const DAY_MS: i64 = 24 * HOUR_MS.cast_signed();

async fn schedule(worker: &Worker, value: &str, deliver_at: impl Into<Value>) {
    let record = json!({ "value": value, "deliver_at": deliver_at.into() });
    worker.call("POST topics/t/records", json!({ "records": [record] })).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_is_delivered_at_its_time_also_after_a_restart() {
    let (mut cluster, worker) = start_with_queue(json!({})).await;
    worker.enqueue(&["first"]).await;
    schedule(&worker, "tomorrow", now_ms() + DAY_MS).await;
    schedule(&worker, "past", "2020-01-01T00:00:00Z").await;
    let view = worker.describe().await;
    assert_eq!(
        (&view["counts"]["ready"], &view["counts"]["delayed"], &view["scheduled"]),
        (&json!(2), &json!(1), &json!(1))
    );
    assert_eq!(each(&worker.receive(2).await, "value"), json!(["first", "past"]));

    let due_ms = now_ms() + 3000;
    schedule(&worker, "soon", due_ms).await;
    worker.describe().await;
    cluster.stop_node(0).await;
    cluster.start_node(0).await;
    cluster.wait_until_ready().await;
    let worker = Worker(cluster.client(0));
    assert_eq!(worker.receive(1).await[0]["value"], "soon");
    assert!(now_ms() >= due_ms);
    worker.assert_nothing_to_receive().await;
    let page = worker.0.json("/v1/topics/t/partitions/0/records?offset=0").await;
    assert_eq!(page["records"].as_array().unwrap().len(), 4, "other readers ignore schedules");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_scheduled_nor_delayed_records_block_a_new_job() {
    let (cluster, worker) = start_with_queue(json!({})).await;
    let records = vec![json!({ "value": "later", "deliver_at": now_ms() + DAY_MS }); 25_000];
    worker.call("POST topics/t/records", json!({ "records": records })).await;
    worker.enqueue(&vec!["failing"; 11_000]).await;
    for _ in 0..11 {
        worker
            .settle_with("release", &worker.receive(1000).await, json!({ "delay_ms": HOUR_MS }))
            .await;
    }
    worker.enqueue(&["now"]).await;
    assert_eq!(worker.receive(1).await[0]["value"], "now");
    worker.wait_for_counts(json!({ "ready": 0, "delayed": 36_000 })).await;
    worker.wait_for_metrics(&["ottla_queue_scheduled_records{queue=\"q\"} 25000"]).await;

    worker
        .call("POST topics/t/partitions/0/trim?accept_loss=true", json!({ "offset": 1500 }))
        .await;
    worker.wait_for_counts(json!({ "delayed": 34_500, "expired_total": 1500 })).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_that_cannot_be_kept_is_rejected() {
    let (cluster, worker) = start_with_queue(json!({})).await;
    worker.choose_retention().await;
    let body = |record: Value| json!({ "records": [record] });
    let in_a_month = json!({ "value": "x", "deliver_at": now_ms() + 30 * DAY_MS });
    for (record, reason) in [
        (in_a_month.clone(), "retention.ms"),
        (json!({ "value": "x", "deliver_at": "soon" }), "deliver_at"),
        (json!({ "value": "x", "deliver_at": now_ms() / 1000 + 3600 }), "not in seconds"),
        (json!({ "value": "x", "deliver_at": 60_000 }), "milliseconds"),
        (json!({ "value": "x", "headers": { "ottla-deliver-at": "-5" } }), "milliseconds"),
        (json!({ "value": "x", "headers": { "ottla-deliver-at": "soon" } }), "ottla-deliver-at"),
    ] {
        worker.assert_rejected("POST topics/t/records", body(record), reason).await;
    }

    // A stream processor may forward the header to a topic that no queue reads.
    worker.call("POST topics/dead/records", body(in_a_month.clone())).await;

    let mut connection = Connection::to_node(&cluster, 0).await;
    for (days, code) in [(30, ErrorCode::INVALID_RECORD), (1, ErrorCode::NONE)] {
        let record = Record { timestamp: now_ms(), ..Record::default() }
            .deliver_at(now_ms() + days * DAY_MS);
        let mut request = produce_request("t", &["replaced"]);
        request.topic_data[0].partition_data[0].records =
            Some(RecordBatch::build(&[record], Compression::Zstd).into_bytes());
        assert_eq!(
            ErrorCode(
                connection.call(9, &request).await.responses[0].partition_responses[0].error_code
            ),
            code
        );
    }

    worker.call("PATCH topics/t/config", json!({ "retention.ms": "-1" })).await;
    worker.call("POST topics/t/records", body(in_a_month)).await;
    worker
        .assert_rejected(
            "POST topics/t/records",
            body(json!({ "value": "x", "deliver_at": "2999-01-01" })),
            "366 days",
        )
        .await;
    worker.wait_for_counts(json!({ "ready": 0, "delayed": 2 })).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_delays_all_its_records_from_their_timestamps() {
    let (cluster, worker) = start_with_queue(json!({ "delay_ms": HOUR_MS })).await;
    worker.choose_retention().await;
    let old = json!({ "value": "old", "timestamp": now_ms() - 2 * HOUR_MS.cast_signed() });
    worker
        .call(
            "POST topics/t/records",
            json!({ "records": [old, { "value": "new" }, { "value": "new" }] }),
        )
        .await;
    let view = worker.wait_for_counts(json!({ "ready": 1, "delayed": 2 })).await;
    assert!(
        (HOUR_MS..2 * HOUR_MS).contains(&view["oldest_ready_age_ms"].as_u64().unwrap()),
        "{view}"
    );
    assert_eq!(worker.receive(1).await[0]["value"], "old");
    worker.assert_nothing_to_receive().await;

    worker
        .assert_rejected(
            "PATCH topics/t/config",
            json!({ "retention.ms": "60000" }),
            "would lose every record",
        )
        .await;
    worker
        .assert_rejected(
            "PATCH queues/q",
            json!({ "delay_ms": 8 * DAY_MS }),
            "would lose every record",
        )
        .await;
    worker.call("PATCH queues/q", json!({ "delay_ms": 500 })).await;
    assert_eq!(each(&worker.receive(2).await, "value"), json!(["new", "new"]));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_retention_does_not_limit_a_delivery_time() {
    let (cluster, worker) = start_with_queue(json!({})).await;
    let in_a_month = json!({ "value": "x", "deliver_at": now_ms() + 30 * DAY_MS });
    worker.call("POST topics/t/records", json!({ "records": [in_a_month] })).await;
    let chosen = json!({ "retention.ms": "604800000" });
    let (status, error) = worker.try_call("PATCH topics/t", json!({ "config": chosen })).await;
    assert!(status == 409 && error.to_string().contains("scheduled job"), "{error}");
    cluster.stop().await;
}
