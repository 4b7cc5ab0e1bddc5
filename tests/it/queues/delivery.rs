//! Locks, acknowledgements, retries and ordering.

use super::worker::{HOUR_MS, Worker, each, start_with_queue};
use crate::harness::embedded::{Cluster, HttpServer};
use crate::harness::http::values;
use futures::future::join_all;
use protocol::ErrorKind;
use serde_json::{Value, json};
use server_http::Limits;

#[tokio::test(flavor = "multi_thread")]
async fn a_receive_returns_whole_records_and_acknowledges_earlier_ones() {
    let (cluster, worker) = start_with_queue(json!({})).await;
    let records = json!([
        {"key": "k", "value": "/w==", "value_encoding": "base64", "headers": {"h": "x"}},
        {"value": {"n": 1}},
    ]);
    worker.call("POST topics/t/records", json!({"records": records})).await;
    let first = worker.receive_with(Value::Null).await;
    let mut expected =
        worker.0.json("/v1/topics/t/partitions/0/records").await["records"][0].take();
    expected["topic"] = json!("t");
    expected["delivery_count"] = json!(1);
    for field in ["receipt", "locked_until"] {
        expected[field] = first[0][field].clone();
    }
    assert_eq!(first, [expected]);

    let request = json!({"max": 9, "ack": each(&first, "receipt")});
    let second = worker.call("POST queues/q/receive?decode=json", request).await;
    assert_eq!(
        (&second["acks"], &second["records"][0]["value"]),
        (&json!(["ok"]), &json!({"n": 1}))
    );
    worker.settle("ack", &first).await;
    worker.wait_for_counts(json!({"ready": 0, "locked": 1, "acknowledged_total": 1})).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_on_all_nodes_share_one_partition_without_duplicates() {
    let cluster = Cluster::start_with(3, crate::harness::embedded::stable_leaders).await;
    let workers = [0, 1, 2].map(|node| Worker(cluster.client(node)));
    workers[0].create(json!({})).await;
    let polls = join_all(workers.iter().map(Worker::start_long_poll)).await;
    workers[0].enqueue(&["job"; 63]).await;
    let mut records = Vec::new();
    for poll in polls {
        records.push(poll.await.unwrap().1["records"][0].take());
    }
    records.extend(join_all((0..12).map(|index| workers[index % 3].receive(5))).await.concat());
    records.sort_by_key(|record| record["offset"].as_u64());
    assert_eq!(each(&records, "offset"), (0..63).collect::<Value>());
    for (worker, share) in workers.iter().zip(records.chunks(21)) {
        worker.settle("ack", share).await;
    }
    workers[2].wait_for_counts(json!({"locked": 0, "acknowledged_total": 63})).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_its_lock_expires_a_worker_can_only_acknowledge() {
    let (cluster, worker) = start_with_queue(json!({})).await;
    worker.enqueue(&["a"]).await;
    let first = worker.receive_with(json!({"lock_ms": 100})).await;
    let second = worker.receive(1).await;
    for decision in ["release", "reject", "extend"] {
        assert_eq!(worker.try_settle(decision, &first, json!({})).await, json!(["lock_lost"]));
    }
    worker.settle_with("extend", &second, json!({"lock_ms": 100})).await;
    assert_eq!(worker.receive(1).await[0]["delivery_count"], 3);
    worker.settle("ack", &first).await;
    worker.wait_for_counts(json!({"ready": 0, "locked": 0, "acknowledged_total": 1})).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backoff_doubles_and_holds_no_other_record_back() {
    let (cluster, worker) = start_with_queue(json!({"backoff_ms": 50, "deliveries_max": 9})).await;
    worker.enqueue(&["a"]).await;
    let locked_until = |records: &[Value]| records[0]["locked_until"].as_i64().unwrap();
    let mut held = worker.receive(1).await;
    for backoff_ms in [50, 100, 200] {
        worker.settle("release", &held).await;
        let next = worker.receive(1).await;
        assert!(locked_until(&next) - locked_until(&held) >= backoff_ms, "{held:?} {next:?}");
        held = next;
    }
    worker.call("PATCH queues/q", json!({"backoff_ms": HOUR_MS})).await;
    worker.settle_with("release", &held, json!({"delay_ms": 0})).await;
    worker.settle("release", &worker.receive(1).await).await;
    worker.enqueue(&["b"]).await;
    assert_eq!(each(&worker.receive_with(json!({"max": 9})).await, "value"), json!(["b"]));
    worker.wait_for_counts(json!({"delayed": 1, "locked": 1})).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordered_record_waits_until_the_previous_one_with_its_key_is_finished() {
    let (cluster, worker) = start_with_queue(json!({"order_by_key": true})).await;
    let records =
        [Some("a"), Some("a"), Some("b"), None, None, Some("a")].map(|key| json!({"key": key}));
    worker.call("POST topics/t/records", json!({"records": records})).await;
    let mut held = worker.receive_with(json!({"max": 9})).await;
    assert_eq!(each(&held, "offset"), json!([0, 2, 3, 4]));
    for (decision, next) in [("release", 0), ("ack", 1), ("reject", 5)] {
        worker.settle(decision, &held[..1]).await;
        held = worker.receive_with(json!({"max": 9})).await;
        assert_eq!(each(&held, "offset"), json!([next]), "after {decision}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_poll_ends_with_a_release_a_shutdown_or_the_deletion_of_its_queue() {
    let (cluster, worker) = start_with_queue(json!({})).await;
    worker.enqueue(&["a"]).await;
    let held = worker.receive(1).await;
    let poll = worker.start_long_poll().await;
    worker.settle("release", &held).await;
    assert_eq!(values(&poll.await.unwrap().1), ["a"]);

    let server = HttpServer::start(cluster.broker(0), Limits::DEFAULT).await;
    let poll = Worker(server.client()).start_long_poll().await;
    server.stop().await;
    assert_eq!(poll.await.unwrap().1["error_code"], ErrorKind::ShuttingDown.row().code);

    let poll = worker.start_long_poll().await;
    worker.call("DELETE queues/q?accept_loss=true", Value::Null).await;
    assert_eq!(poll.await.unwrap().1["error_code"], ErrorKind::UnknownQueue.row().code);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_postponed_job_keeps_its_deliveries_and_loses_its_lock() {
    let (cluster, worker) = start_with_queue(json!({ "deliveries_max": 2 })).await;
    worker.enqueue(&["limited"]).await;
    let mut postponed = Vec::new();
    for delay_ms in [1, 1, 1, 3_600_000] {
        postponed = worker.receive(1).await;
        assert_eq!(postponed[0]["delivery_count"], 1);
        let fields = json!({ "count_delivery": false, "delay_ms": delay_ms });
        worker.settle_with("release", &postponed, fields).await;
    }
    worker.assert_nothing_to_receive().await;
    let extension = json!({ "receipts": [postponed[0]["receipt"]] });
    let (status, error) = worker.try_call("POST queues/q/extend", extension).await;
    assert_eq!((status, &error["error_code"]), (409, &json!(40912)), "{error}");
    assert_eq!(error["results"], json!(["lock_lost"]));
    cluster.stop().await;
}
