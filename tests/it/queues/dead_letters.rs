//! Dead records, their dead letters, and redrives.

use super::worker::{Worker, each, start_with_queue};
use crate::harness::embedded::{Cluster, stable_leaders};
use serde_json::{Value, json};

/// Returns the headers of a record as an object.
fn headers(record: &Value) -> Value {
    let headers = record["headers"].as_array().unwrap().iter();
    headers.map(|it| (it["name"].as_str().unwrap(), it["value"].clone())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_has_the_record_and_the_cause() {
    let (cluster, worker) =
        start_with_queue(json!({"dead_letter_topic": "dead", "deliveries_max": 2})).await;
    let record =
        json!({"key": "k", "value": "a", "headers": {"h": "x", "__dlq.errors.group": "earlier"}});
    worker.call("POST topics/t/records", json!({"records": [record]})).await;
    let held = worker.receive(1).await;
    worker.settle_with("reject", &held, json!({"reason": "no \"größe\"\n"})).await;
    let letter = worker.dead_letters(1).await.remove(0);
    assert_eq!((&letter["key"], &letter["value"]), (&json!("k"), &json!("a")));
    let expected = json!({
        "h": "x", "__dlq.errors.topic": "t", "__dlq.errors.partition": "0", "__dlq.errors.offset": "0",
        "__dlq.errors.group": "q", "__dlq.errors.delivery.count": "1", "__dlq.errors.message": "rejected: no \"größe\"\n",
    });
    assert_eq!((headers(&letter), letter["headers"].as_array().unwrap().len()), (expected, 7));
    assert_eq!(worker.try_settle("ack", &held, json!({})).await, json!(["lock_lost"]));

    worker.enqueue(&["b", "c"]).await;
    worker.settle("release", &worker.receive(2).await).await;
    for (offset, decision, fields, cause) in [
        (1, "release", json!({}), "released"),
        (2, "extend", json!({"lock_ms": 100}), "lock expired"),
    ] {
        let last = worker.receive_with(json!({"max": 9})).await;
        assert_eq!(each(&last, "offset"), json!([offset]), "a last delivery goes alone");
        worker.settle_with(decision, &last, fields).await;
        let found = headers(&worker.dead_letters(offset + 1).await[offset]);
        assert_eq!(
            [&found["__dlq.errors.message"], &found["__dlq.errors.delivery.count"]],
            [cause, "2"]
        );
    }
    worker.assert_nothing_to_receive().await;
    cluster.stop().await;
}

async fn entries_written(worker: &Worker) -> usize {
    let metrics = worker.0.metrics().await;
    let mut lines = metrics.lines();
    let count = lines.find_map(|it| it.strip_prefix("ottla_storage_entries_written_total "));
    count.unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_in_bulk_share_the_updates_of_their_queue() {
    const LETTERS: usize = 2000;
    /// Two updates for each of at most five bulk writes, the rejections, and some slack. Letters
    /// with calls of their own take more than twice as many.
    const SHARED_ENTRIES_MAX: usize = 24;
    let (cluster, worker) = start_with_queue(json!({"dead_letter_topic": "dead"})).await;
    worker.enqueue(&vec!["job"; LETTERS]).await;
    let held = worker.receive(LETTERS).await;
    let before = entries_written(&worker).await;
    for records in held.chunks(1000) {
        worker.settle("reject", records).await;
    }
    worker.wait_for_counts(json!({"dead_total": LETTERS, "dying": 0})).await;
    // Each dead letter takes two log entries: a claim and a batch.
    let entries = entries_written(&worker).await - before;
    assert!(entries <= 2 * LETTERS + SHARED_ENTRIES_MAX, "{entries} entries");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_in_bulk_reach_the_partition_of_their_key_once_and_in_order() {
    const LETTERS: usize = 90;
    let cluster = Cluster::start_with(3, stable_leaders).await;
    let worker = Worker(cluster.client(0));
    worker.0.create_topic("spread", json!({"partitions": 3})).await;
    worker.create(json!({"dead_letter_topic": "spread", "order_by_key": false})).await;
    let record = |n: usize| json!({"key": format!("k{}", n % 10), "value": n.to_string()});
    let records = json!({"records": (0..LETTERS).map(record).collect::<Vec<_>>()});
    // Also produce the records to `spread`, to learn the partition in which each dead letter
    // belongs.
    for topic in ["t", "spread"] {
        worker.call(&format!("POST topics/{topic}/records"), records.clone()).await;
    }
    worker.settle("reject", &worker.receive(LETTERS).await).await;
    worker.wait_for_counts(json!({"dead_total": LETTERS, "dying": 0})).await;
    let mut total = 0;
    for partition in 0..3 {
        let path = format!("/v1/topics/spread/partitions/{partition}/records?read=linearizable");
        let page = worker.0.json(&path).await;
        let found = page["records"].as_array().unwrap();
        let (originals, letters) = found.split_at(found.len() / 2);
        assert_eq!(each(letters, "value"), each(originals, "value"), "partition {partition}");
        total += letters.len();
    }
    assert_eq!(total, LETTERS);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_waits_for_its_topic_without_blocking_the_queue() {
    let (cluster, worker) = start_with_queue(json!({"dead_letter_topic": "dead"})).await;
    worker.call("DELETE topics/dead?accept_loss=true", Value::Null).await;
    worker.enqueue(&["a", "b"]).await;
    worker.settle("reject", &worker.receive(1).await).await;
    worker
        .wait_for_metrics(&[
            r#"ottla_queue_dead_letter_failing_partitions{queue="q"} 1"#,
            r#"ottla_queue_dying_records{queue="q"} 1"#,
        ])
        .await;
    worker.settle("ack", &worker.receive(1).await).await;
    let view =
        worker.wait_for_counts(json!({"dying": 1, "dead": 0, "acknowledged_total": 1})).await;
    assert!(
        view["partitions"][0]["dead_letter_error"].as_str().unwrap().contains("dead"),
        "{view}"
    );

    worker.0.create_topic("dead", json!({})).await;
    assert_eq!(each(&worker.dead_letters(1).await, "value"), json!(["a"]));
    worker.wait_for_metrics(&[r#"ottla_queue_dead_letter_failing_partitions{queue="q"} 0"#]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_may_exceed_the_size_limit_of_its_topic() {
    let (cluster, worker) = start_with_queue(json!({"dead_letter_topic": "dead"})).await;
    worker.call("PATCH topics/dead/config", json!({"max.message.bytes": 2048})).await;
    worker.enqueue(&[&"x".repeat(10_000)]).await;
    for deaths in 1..=2 {
        let held = worker.receive(1).await;
        assert_eq!(held[0]["value"].as_str().unwrap().len(), 10_000);
        worker.settle("reject", &held).await;
        let letters = worker.dead_letters(deaths).await;
        assert_eq!(each(&letters, "value"), json!(vec!["x".repeat(10_000); deaths]));
        assert_eq!(headers(&letters[deaths - 1])["__dlq.errors.offset"], "0");
        worker.call("POST queues/q/redrive", Value::Null).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_keeps_a_record_that_fits_only_when_compressed() {
    let (cluster, worker) = start_with_queue(json!({"dead_letter_topic": "dead"})).await;
    let value = "x".repeat(2 << 20);
    worker
        .call("POST topics/t/records?compression=zstd", json!({"records": [{"value": value}]}))
        .await;
    worker.settle("reject", &worker.receive(1).await).await;
    assert_eq!(worker.dead_letters(1).await[0]["value"].as_str().map(str::len), Some(value.len()));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_delivers_only_the_selected_dead_records_again() {
    let (cluster, worker) = start_with_queue(json!({})).await;
    worker.enqueue(&["a", "b", "c", "d"]).await;
    let held = worker.receive(4).await;
    worker.settle("reject", &held[..3]).await;
    worker.settle("ack", &held[3..]).await;
    let only = |offset: u64| json!({"topic": "t", "partition": 0, "offset": offset});
    for (selection, expected) in [
        (only(3), json!([])),
        (only(u64::MAX), json!([])),
        (only(1), json!(["b"])),
        (json!({}), json!(["a", "c"])),
        (json!({}), json!([])),
    ] {
        let response = worker.call("POST queues/q/redrive", selection).await;
        let again = worker.receive_with(json!({"max": 9})).await;
        assert_eq!((each(&again, "value"), response), (expected, json!({"redriven": again.len()})));
        assert!(again.iter().all(|record| record["delivery_count"] == 1), "{again:?}");
    }
    worker.wait_for_counts(json!({"dead": 0, "dead_total": 3, "locked": 3})).await;
    cluster.stop().await;
}
