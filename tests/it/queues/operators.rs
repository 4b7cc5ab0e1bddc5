//! Queues in ordinary use together with retention, compaction and administration.

use super::worker::{each, start_with_queue};
use crate::harness::embedded::eventually;
use crate::queues::worker::start_with_maintenance;
use serde_json::{Value, json};

fn dead_letter_header<'a>(record: &'a Value, name: &str) -> Option<&'a str> {
    let is_named = |it: &&Value| it["name"] == format!("__dlq.errors.{name}");
    record["headers"].as_array()?.iter().find(is_named)?["value"].as_str()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_state_of_a_queue_neither_displaces_records_nor_accumulates() {
    let (cluster, worker) = start_with_maintenance(json!({ "dead_letter_topic": "dead" })).await;
    worker.call("PATCH topics/t/config", json!({ "retention.bytes": "100000" })).await;
    worker
        .call("POST transactions", json!({ "records": [{ "topic": "t", "value": "job" }] }))
        .await;
    worker.enqueue(&vec!["job"; 1999]).await;
    for _ in 0..2000 {
        worker.settle("ack", &worker.receive(1).await).await;
    }
    worker.wait_for_counts(json!({ "acknowledged_total": 2000, "expired_total": 0 })).await;
    eventually("the updates are purged", async || {
        (worker.0.json("/v1/topics/t").await["partitions"][0]["size_bytes"].as_u64()? <= 3 * 65_536)
            .then_some(())
    })
    .await;
    let page = worker.0.json("/v1/topics/t/partitions/0/records?offset=0&max_records=5000").await;
    assert_eq!(page["records"].as_array().unwrap().len(), 2000);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_letter_says_that_compaction_has_removed_its_record() {
    let (cluster, worker) = start_with_maintenance(json!({ "dead_letter_topic": "dead" })).await;
    worker
        .call(
            "PATCH topics/t/config",
            json!({ "cleanup.policy": "compact", "max.compaction.lag.ms": "200" }),
        )
        .await;
    let job = json!({ "records": [{ "key": "k", "value": "v" }] });
    worker.call("POST topics/t/records", job).await;
    let held = worker.receive(1).await;
    // The log start moves only if that frees a segment, so several are filled at once.
    let large = json!({ "records": [{ "key": "k", "value": "v".repeat(70_000) }] });
    eventually("the log start passes the job", async || {
        for _ in 0..3 {
            worker.call("POST topics/t/records", large.clone()).await;
        }
        (worker.0.json("/v1/topics/t").await["partitions"][0]["log_start_offset"] != 0)
            .then_some(())
    })
    .await;
    worker.settle("reject", &held).await;
    let letters = worker.dead_letters(1).await;
    assert_eq!(
        (
            dead_letter_header(&letters[0], "offset"),
            dead_letter_header(&letters[0], "record.omitted")
        ),
        (Some("0"), Some("removed"))
    );
    worker.wait_for_metrics(&["ottla_queue_incomplete_dead_letters_total 1"]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_record_that_dies_twice_keeps_its_content_and_its_first_origin() {
    let (cluster, worker) = start_with_queue(json!({ "dead_letter_topic": "dead" })).await;
    worker.call("PUT topics/buried", json!({})).await;
    worker
        .call("PUT queues/second", json!({ "topics": ["dead"], "dead_letter_topic": "buried" }))
        .await;
    let value = "x".repeat(1_048_400);
    worker
        .call("POST topics/t/records", json!({ "records": [{ "key": "k", "value": value }] }))
        .await;
    worker.settle("reject", &worker.receive(1).await).await;
    let letter = eventually("the second queue gets the letter", async || {
        worker.call("POST queues/second/receive", json!({ "wait_ms": 1000 })).await["records"]
            .get(0)
            .cloned()
    })
    .await;
    worker
        .call(
            "POST queues/second/reject",
            json!({ "receipts": [letter["receipt"]], "reason": "again" }),
        )
        .await;
    let letter = eventually("the letter has died too", async || {
        worker.0.json("/v1/topics/buried/records").await["records"].get(0).cloned()
    })
    .await;
    assert!(letter["key"] == "k" && letter["value"] == value);
    let headers = ["topic", "group", "last.topic", "last.group", "message"]
        .map(|name| dead_letter_header(&letter, name).unwrap());
    assert_eq!(headers, ["t", "q", "dead", "second", "rejected: again"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_records_are_listed_with_their_reasons() {
    let (cluster, worker) = start_with_queue(json!({ "deliveries_max": 1 })).await;
    worker.enqueue(&["a", "b", "c", "d"]).await;
    let jobs = worker.receive(4).await;
    worker.settle_with("reject", &jobs[..1], json!({ "reason": "no address" })).await;
    worker.settle("release", &jobs[1..3]).await;
    worker.settle_with("release", &jobs[3..], json!({ "count_delivery": false })).await;
    assert_eq!(
        worker.receive(1).await[0]["delivery_count"],
        1,
        "a job that was given back has not failed"
    );

    let first = worker.0.json("/v1/queues/q/dead?max=2").await;
    assert_eq!(
        each(first["records"].as_array().unwrap(), "reason"),
        json!(["rejected: no address", "released"])
    );
    assert_eq!(first["next"], "t:0:2");
    worker
        .call("POST queues/q/redrive", json!({ "topic": "t", "partition": 0, "offset": 1 }))
        .await;
    let rest = worker.0.json("/v1/queues/q/dead?from=t:0:1").await;
    assert_eq!(
        (each(rest["records"].as_array().unwrap(), "offset"), &rest["next"]),
        (json!([2]), &Value::Null)
    );
    worker.assert_rejected("GET queues/q/dead?from=t", Value::Null, "such as").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receive_sees_its_own_acknowledgements() {
    for settings in [json!({ "order_by_key": true }), json!({ "locks_max": 1 })] {
        let (cluster, worker) = start_with_queue(settings).await;
        worker
            .call(
                "POST topics/t/records",
                json!({ "records": vec![json!({ "key": "k", "value": "v" }); 20] }),
            )
            .await;
        let mut jobs = worker.receive(1).await;
        for offset in 1..20 {
            jobs = worker.receive_with(json!({ "ack": each(&jobs, "receipt") })).await;
            assert_eq!(each(&jobs, "offset"), json!([offset]));
        }
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_poll_reads_a_topic_that_is_added_meanwhile() {
    let (cluster, worker) = start_with_queue(json!({})).await;
    worker.call("POST topics/dead/records", json!({ "records": [{ "value": "job" }] })).await;
    let poll = worker.start_long_poll().await;
    let view = worker.call("PATCH queues/q", json!({ "add_topics": ["dead"] })).await;
    assert_eq!(view["topics"], json!(["dead", "t"]));
    assert_eq!(poll.await.unwrap().1["records"][0]["value"], "job");
    assert_eq!(
        worker.call("PATCH queues/q", json!({ "remove_topics": ["t"] })).await["topics"],
        json!(["dead"])
    );
    cluster.stop().await;
}
