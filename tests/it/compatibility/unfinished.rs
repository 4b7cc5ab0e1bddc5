//! Transactions and queues in a fixture, including those that were unfinished when the release
//! stopped.
//!
//! A fixture ages, so its open transaction may time out at any moment of a test, and its locks and
//! delays may have ended. The checks hold either way.

use super::contents::{self, append};
use super::deployment::Deployment;
use crate::harness::eventually;
use crate::harness::transactions::TransactionalProducer;
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

/// The name of the topic and of the group that the open transaction writes to. They change when it
/// ends.
pub const UNSETTLED: &str = "unsettled";
/// The longest lock.
const LOCK_MS: u64 = 12 * 3_600_000;
/// The longest delay.
const DELAY_MS: u64 = 7 * 24 * 3_600_000;

/// Writes transactions and creates queues. Returns the receipt of the locked record.
pub async fn leave_work(deployment: &Deployment) -> Value {
    let mut producer = deployment.transactional_producer("app").await;
    for topic in [UNSETTLED, "jobs", "dead-jobs"] {
        contents::create_retained_topic(deployment, topic, json!({ "segment.bytes": "65536" }))
            .await;
    }
    write_changelog(deployment, &mut producer).await;
    leave_transaction_open(deployment, &mut producer).await;
    let receipt = work_on_queue(deployment).await;
    for topic in [UNSETTLED, "jobs"] {
        seal_segments(deployment, topic).await;
    }
    receipt
}

/// Returns an HTTP transaction that must be committed once, however often it is sent.
fn idempotent_transaction(deployment: &Deployment) -> RequestBuilder {
    let records = json!([{ "topic": "changelog", "key": "http", "value": "once" }]);
    let request = deployment.request(Method::POST, "/v1/transactions");
    request.header("idempotency-key", "payment-4").json(&json!({ "records": records }))
}

/// Writes a compacted topic in committed and aborted transactions, and reads it through a queue.
async fn write_changelog(deployment: &Deployment, producer: &mut TransactionalProducer) {
    contents::create_retained_topic(deployment, "changelog", contents::compacted_config()).await;
    producer.produce_keyed("changelog", 0, &[("constant", "first")]).await;
    producer.commit().await;
    let queue = json!({ "topics": ["changelog"] });
    deployment.call(Method::PUT, "/v1/queues/audit", &queue).await;
    let receipt = receive(deployment, "audit").await["receipt"].take();
    settle_until_known(deployment, "audit/ack", json!({ "receipts": [receipt] })).await;
    for value in ["old", "old", "old", "new"] {
        producer.produce_keyed("changelog", 0, &[("changed", value)]).await;
        producer.commit().await;
        producer.produce_keyed("changelog", 0, &[("constant", "aborted")]).await;
        producer.abort().await;
    }
    deployment.send(idempotent_transaction(deployment)).await;
    seal_segments(deployment, "changelog").await;
    // Only a deadline makes compaction pass the jobs of the queue.
    let config = "/v1/topics/changelog/config?accept_loss=true";
    deployment.call(Method::PATCH, config, &json!({ "max.compaction.lag.ms": "1" })).await;
    contents::await_compaction(deployment, "changelog").await;
    deployment.call(Method::PATCH, config, &json!({ "max.compaction.lag.ms": null })).await;
}

/// Commits, aborts and begins one transaction, each with a record and a group offset.
async fn leave_transaction_open(deployment: &Deployment, producer: &mut TransactionalProducer) {
    producer.produce(UNSETTLED, 0, &["committed"]).await;
    producer.send_offset(UNSETTLED, "orders", 1, 1).await;
    producer.commit().await;
    producer.produce(UNSETTLED, 0, &["aborted"]).await;
    producer.send_offset(UNSETTLED, "orders", 1, 2).await;
    producer.abort().await;
    producer.produce(UNSETTLED, 0, &["open"]).await;
    producer.send_offset(UNSETTLED, "orders", 1, 3).await;
    append(deployment, &format!("{UNSETTLED}/records"), json!([{ "value": "held back" }])).await;
    let member = json!({ "topics": ["orders"], "session_timeout_ms": contents::SESSION_MS });
    deployment.call(Method::POST, &format!("/v1/groups/{UNSETTLED}/members"), &member).await;
}

/// Leaves the offsets 0 to 4 of a queue acknowledged, dead, delayed, locked and unread. Returns the
/// receipt of the lock.
async fn work_on_queue(deployment: &Deployment) -> Value {
    let jobs = ["acknowledged", "dead", "delayed", "locked", "unread"];
    append(deployment, "jobs/records", jobs.map(|value| json!({ "value": value })).into()).await;
    let queue = json!({ "topics": ["jobs"], "lock_ms": LOCK_MS, "dead_letter_topic": "dead-jobs" });
    deployment.call(Method::PUT, "/v1/queues/mailer", &queue).await;
    for (action, mut body) in [
        ("mailer/ack", json!({})),
        ("mailer/reject", json!({ "reason": "no such address" })),
        ("mailer/release", json!({ "delay_ms": DELAY_MS })),
    ] {
        body["receipts"] = json!([receive(deployment, "mailer").await["receipt"]]);
        settle_until_known(deployment, action, body).await;
    }
    let receipt = receive(deployment, "mailer").await["receipt"].take();
    eventually("the dead letter is written", async || {
        let counts = deployment.get("/v1/queues/mailer").await["counts"].take();
        ["dead", "delayed", "locked"].iter().all(|state| counts[state] == 1).then_some(())
    })
    .await;
    receipt
}

/// Appends four records that fill two segments, so that the partition takes a checkpoint.
pub async fn seal_segments(deployment: &Deployment, topic: &str) {
    for number in 1..=4 {
        append(deployment, &format!("{topic}/records"), contents::large_record(number)).await;
    }
}

pub async fn receive(deployment: &Deployment, queue: &str) -> Value {
    let path = format!("/v1/queues/{queue}/receive");
    eventually("a record is received", async || {
        let response = deployment.call(Method::POST, &path, &json!({ "wait_ms": 1000 })).await;
        response["records"].get(0).cloned()
    })
    .await
}

pub async fn settle_until_known(deployment: &Deployment, action: &str, body: Value) {
    let results = eventually("the result is known", async || {
        let response = deployment.call(Method::POST, &format!("/v1/queues/{action}"), &body).await;
        (response["results"] != json!(["unknown"])).then_some(response)
    });
    assert_eq!(results.await["results"], json!(["ok"]), "{action}");
}

/// Ends the open transaction, and checks that only the committed ones have taken effect.
pub async fn check_transactions(deployment: &Deployment) {
    assert_eq!(deployment.send(idempotent_transaction(deployment)).await["duplicate"], true);
    eventually("the open transaction is aborted", async || {
        deployment.request(Method::POST, "/v1/transactions/app/abort").send().await.unwrap();
        let history = deployment.get(&format!("/v1/topics/{UNSETTLED}/partitions/0/history")).await;
        (history["last_stable_offset"] == history["ends"]["high_watermark"]).then_some(())
    })
    .await;
    let records = contents::read_partition(deployment, UNSETTLED, 0).await;
    let values: Vec<&str> = records.iter().filter_map(|it| it["value"].as_str()).collect();
    assert_eq!(values, ["committed", "held back"]);
    let offsets = deployment.get(&format!("/v1/groups/{UNSETTLED}/offsets")).await;
    let mut rows = offsets["offsets"].as_array().unwrap().iter();
    assert_eq!(rows.find(|it| it["partition"] == 1).unwrap()["offset"], 1, "{offsets}");
}

/// Checks that the locked record can be acknowledged, the delayed one is unfinished, and the dead
/// one can be redriven.
pub async fn check_queue(deployment: &Deployment, receipt: &Value) {
    settle_until_known(deployment, "mailer/ack", json!({ "receipts": [receipt] })).await;
    deployment.send(deployment.request(Method::POST, "/v1/queues/mailer/redrive")).await;
    let mut received = Vec::new();
    while !["dead", "unread"].iter().all(|value| received.contains(&json!(value))) {
        let job = receive(deployment, "mailer").await;
        let deliveries = if job["value"] == "delayed" { 2 } else { 1 };
        assert_eq!(job["delivery_count"], deliveries, "{job}");
        received.push(job["value"].clone());
    }
    assert!(!received.iter().any(|it| it == "acknowledged" || it == "locked"), "{received:?}");
    let counts = deployment.get("/v1/queues/mailer").await["counts"].take();
    let unfinished = ["ready", "locked", "delayed"].map(|state| counts[state].as_u64().unwrap());
    assert_eq!(unfinished.iter().sum::<u64>(), 7, "three jobs and four large records: {counts}");
}
