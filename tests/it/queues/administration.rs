//! Creating, changing, resetting and deleting queues.

use super::worker::{HOUR_MS, each, start_with_queue};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn put_replaces_the_definition_and_patch_changes_only_its_fields() {
    let (cluster, worker) =
        start_with_queue(json!({"overrides": {"share.auto.offset.reset": "earliest"}})).await;
    worker.enqueue(&["a"]).await;
    let held = worker.receive(1).await;
    let view = worker.call("PATCH queues/q", json!({"deliveries_max": 7})).await;
    assert_eq!([&view["config"]["lock_ms"], &view["config"]["deliveries_max"]], [HOUR_MS, 7]);
    for topic in [json!("dead"), Value::Null] {
        let view = worker.call("PATCH queues/q", json!({"dead_letter_topic": topic})).await;
        assert_eq!(view["config"]["dead_letter_topic"], topic);
    }
    let (status, view) = worker.try_call("PUT queues/q", json!({"topics": ["t"]})).await;
    assert_eq!(
        (status, &view["overrides"]),
        (200, &json!({"share.auto.offset.reset": "earliest"}))
    );
    worker.settle("release", &held).await;
    let view = worker
        .call("PUT queues/q?accept_loss=true", json!({"topics": ["dead"], "overrides": {}}))
        .await;
    assert_eq!((&view["topics"], &view["overrides"]), (&json!(["dead"]), &json!({})));
    worker.assert_nothing_to_receive().await;

    let offsets = json!([{"topic": "t", "partition": 0, "offset": 1}]);
    let (status, view) =
        worker.try_call("PUT queues/a%2F%22b", json!({"topics": ["t"], "offsets": offsets})).await;
    assert_eq!((status, &view["partitions"][0]["start_offset"]), (201, &json!(1)));
    let list = worker.0.json("/v1/queues").await;
    assert_eq!(each(list["queues"].as_array().unwrap(), "name"), json!(["a/\"b", "q"]));
    worker.wait_for_metrics(&[r#"ottla_queue_ready_records{queue="a/\"b"} 0"#]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_or_a_deletion_forgets_the_progress_and_ends_old_receipts() {
    let (cluster, worker) = start_with_queue(json!({})).await;
    let now = jiff::Timestamp::now().as_millisecond();
    let records = [0, 1, 2].map(|delta| json!({"timestamp": now + delta}));
    worker.call("POST topics/t/records", json!({"records": records})).await;
    let old = worker.receive(1).await;
    let offset =
        |offset: u64| json!({"offsets": [{"topic": "t", "partition": 0, "offset": offset}]});
    for (reset, start) in [
        (json!({"to": "latest"}), 3),
        (json!({"to": "earliest", "topic": "t"}), 0),
        (json!({"timestamp": now + 1}), 1),
        (json!({"timestamp": now + 9}), 3),
        (json!({"timestamp": "1970-01-01T00:00:01Z"}), 0),
        (offset(2), 2),
        (offset(99), 3),
    ] {
        let view = worker.call("POST queues/q/reset?accept_loss=true", reset).await;
        assert_eq!(view["partitions"][0]["start_offset"], start);
        let held = worker.receive_with(json!({"max": 9})).await;
        assert_eq!(each(&held, "offset"), (start..3).collect::<Value>());
        assert!(held.iter().all(|record| record["delivery_count"] == 1), "{held:?}");
        assert_eq!(worker.try_settle("ack", &old, json!({})).await, json!(["lock_lost"]));
    }
    for status in [204, 404] {
        assert_eq!(
            worker.try_call("DELETE queues/q?accept_loss=true", Value::Null).await.0,
            status
        );
    }
    worker.call("PUT queues/q", json!({"topics": ["t"]})).await;
    assert_eq!(each(&worker.receive(3).await, "delivery_count"), json!([1, 1, 1]));
    worker
        .assert_rejected(
            "POST queues/q/ack",
            json!({"receipts": each(&old, "receipt")}),
            "deleted queue",
        )
        .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_follows_added_partitions_and_deleted_topics() {
    let (cluster, worker) = start_with_queue(json!({})).await;
    worker.0.create_topic("u", json!({})).await;
    worker.0.produce("u", &["before"]).await;
    worker.call("PATCH queues/q", json!({"topics": ["t", "u"], "start": "latest"})).await;
    worker.call("PATCH topics/u", json!({"partitions": 2})).await;
    let records = [0, 1].map(|partition| json!({"partition": partition, "value": "after"}));
    worker.call("POST topics/u/records", json!({"records": records})).await;
    worker.enqueue(&["after"]).await;
    let mut held = worker.receive(3).await;
    assert_eq!(each(&held, "value"), json!(["after", "after", "after"]));
    worker.call("DELETE topics/u?accept_loss=true", Value::Null).await;
    held.sort_by_key(|record| record["topic"] == "t");
    assert_eq!(
        worker.try_settle("ack", &held, json!({})).await,
        json!(["lock_lost", "lock_lost", "ok"])
    );
    worker.call("DELETE topics/t", Value::Null).await;
    worker.assert_rejected("POST queues/q/receive", Value::Null, "has no topics").await;
    cluster.stop().await;
}
