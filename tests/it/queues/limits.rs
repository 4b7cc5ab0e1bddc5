//! The limits of queues, and requests that are rejected.

use super::worker::{Worker, each, start_with_queue};
use crate::harness::embedded::HttpServer;
use serde_json::{Value, json};
use server_http::Limits;

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_request_names_its_mistake_and_changes_nothing() {
    let (cluster, worker) =
        start_with_queue(json!({"overrides": {"share.renew.acknowledge.enable": false}})).await;
    worker.0.create_topic("keyed", json!({"config": {"cleanup.policy": "compact"}})).await;
    worker.enqueue(&["a", "b"]).await;
    worker.call("PUT queues/other", json!({"topics": ["t"]})).await;
    let foreign =
        worker.call("POST queues/other/receive", Value::Null).await["records"][0]["receipt"].take();
    let valid = worker.receive(1).await[0]["receipt"].take();
    let describe = async || {
        let mut view = worker.describe().await;
        view["oldest_ready_age_ms"].take();
        view
    };
    let before = describe().await;
    let at = |topic: &str| json!({"topic": topic, "partition": 0, "offset": 0});
    for (action, body, reason) in [
        ("ack", json!({"receipts": [valid, "x"]}), "\"x\" is not a receipt"),
        ("ack", json!({"receipts": [valid, foreign]}), "another queue"),
        ("ack", json!({"receipts": vec![&valid; 1001]}), "0 to 1000"),
        ("ack", json!({"receipts": [valid], "delay_ms": 1}), "unknown field"),
        ("ack", Value::Null, "receipts"),
        ("release", json!({"receipts": [valid], "delay_ms": u64::MAX}), "0 to 604800000"),
        ("reject", json!({"receipts": [valid], "reason": "x".repeat(257)}), "0 to 256"),
        ("extend", json!({"receipts": [valid]}), "share.renew.acknowledge.enable"),
        ("receive", json!({"ack": [valid, foreign]}), "another queue"),
        ("receive", json!({"ack": [valid], "max": 0}), "1 to 1000"),
        ("receive", json!({"ack": [valid], "max_bytes": 0}), "1 to 8388608"),
        ("receive", json!({"ack": [valid], "lock_ms": 99}), "100 to 43200000"),
        ("receive", json!({"ack": [valid], "wait_ms": 30_001}), "at most 30000"),
        ("redrive", json!({"offset": 0}), "both topic and partition"),
        ("redrive", at("dead"), "does not read topic dead"),
        ("reset", json!({}), "exactly one"),
        ("reset", json!({"to": "latest", "timestamp": 0}), "exactly one"),
        ("reset", json!({"timestamp": -1}), "not plausible"),
        ("reset", json!({"to": "latest", "topic": "dead"}), "does not read topic dead"),
        ("reset", json!({"offsets": [at("t"), at("dead")]}), "does not read topic dead"),
        ("reset", json!({"offsets": [at("t"), at("t")]}), "twice"),
    ] {
        worker.assert_rejected(&format!("POST queues/q/{action}"), body, reason).await;
    }
    for (mut body, reason) in [
        (json!({"lock_ms": 99}), "100 to 43200000"),
        (json!({"backoff_ms": 9, "backoff_max_ms": 8}), "is only 8"),
        (json!({"dead_letter_topic": "t"}), "own topics"),
        (json!({"dead_letter_topic": "keyed"}), "compacted"),
        (json!({"dead_letter_topic": "missing"}), "does not exist"),
        (json!({"topics": ["missing"]}), "missing"),
        (json!({"overrides": {"lock": 1}}), "no setting"),
        (json!({"overrides": {"share.delivery.count.limit": 4}}), "different values"),
    ] {
        body["deliveries_max"] = json!(3);
        // Replacing the topics would also skip jobs, which the guard refuses first.
        worker.assert_rejected("PATCH queues/q?accept_loss=true", body, reason).await;
    }
    worker.assert_rejected("PUT queues/q", json!({}), "topics is missing").await;
    worker.assert_rejected("PATCH queues/new", json!({}), "no queue new").await;
    assert_eq!(describe().await, before);

    for number in 3..=256 {
        worker.call(&format!("PUT queues/q{number}"), json!({"topics": ["t"]})).await;
    }
    worker.assert_rejected("PUT queues/q257", json!({"topics": ["t"]}), "the limit is 256").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lock_limit_holds_records_back_but_a_stuck_record_does_not() {
    let (cluster, worker) = start_with_queue(json!({"locks_max": 1000})).await;
    worker.enqueue(&vec!["job"; 12_000]).await;
    assert_eq!(worker.receive_with(json!({"max": 9, "max_bytes": 1})).await.len(), 1);
    for _ in 0..12 {
        let held = worker.receive(999).await;
        worker.assert_nothing_to_receive().await;
        assert_eq!(worker.describe().await["partitions"][0]["at_limit"], true);
        worker.settle("ack", &held).await;
    }
    let view = worker.wait_for_counts(json!({"ready": 11, "locked": 1})).await;
    assert_eq!(view["partitions"][0]["start_offset"], 0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_beyond_the_response_budget_neither_fail_others_nor_stay_locked() {
    let (cluster, direct) = start_with_queue(json!({"deliveries_max": 1})).await;
    let limits = Limits { answers_bytes_max: 64 << 10, ..Limits::DEFAULT };
    let server = HttpServer::start(cluster.broker(0), limits).await;
    let worker = Worker(server.client());
    direct.enqueue(&["a", &"\u{1}".repeat(20_000), "b"]).await;
    assert_eq!(each(&worker.receive_with(json!({"max": 9})).await, "value"), json!(["a", "b"]));
    direct.wait_for_counts(json!({"dead": 1, "locked": 2})).await;

    direct.enqueue(&["x".repeat(2000).as_str(); 100]).await;
    let rendered = worker.receive_with(json!({"max": 100})).await.len();
    assert!((1..33).contains(&rendered), "{rendered}");
    let rest = direct.receive_with(json!({"max": 100})).await;
    assert_eq!(each(&rest, "delivery_count"), json!(vec![1; 100 - rendered]));
    server.stop().await;
    cluster.stop().await;
}
