//! What feature level 7 adds to a fixture: idempotency keys that are bound to a content and a
//! partition count, the resets of a group, event ids with topic ids, and the event history.

use super::contents::{append, create_retained_topic, join_group, large_record};
use super::deployment::Deployment;
use crate::harness::embedded::events::{EventBlock, EventReader};
use crate::harness::eventually;
use crate::harness::http::send;
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

const GROUP: &str = "/v1/groups/readers";

/// Returns what a client would keep of its requests and streams.
pub async fn fill(deployment: &Deployment) -> Value {
    let payments = send_payments(deployment).await;
    let event_ids = reset_group(deployment).await;
    let event = eventually("the history has the topic", async || {
        let is_creation = |event: &Value| {
            event["kind"] == "topic-created" && event["text"].to_string().contains("payments")
        };
        read_history(deployment).await.into_iter().find(is_creation)
    });
    json!({ "payments": payments, "event_ids": event_ids, "event": event.await })
}

/// Returns a request whose records are spread over the partitions by their keys.
fn payment(deployment: &Deployment, key: &str, value: &str) -> RequestBuilder {
    let records: Value =
        (0..8).map(|key| json!({ "key": key.to_string(), "value": value })).collect();
    let request = deployment.request(Method::POST, "/v1/topics/payments/records");
    request.header("idempotency-key", key).json(&json!({ "records": records }))
}

/// Sends a request on each side of the last checkpoints, and adds a partition after each. Returns
/// the offsets by idempotency key.
async fn send_payments(deployment: &Deployment) -> Value {
    let grow = async |partitions: u32| {
        let change = json!({ "partitions": partitions });
        deployment.call(Method::PATCH, "/v1/topics/payments", &change).await;
    };
    create_retained_topic(deployment, "payments", json!({ "segment.bytes": "65536" })).await;
    grow(2).await;
    let early = deployment.send(payment(deployment, "early", "paid")).await;
    for partition in 0..2 {
        for number in 1..=4 {
            let target = format!("payments/partitions/{partition}/records");
            append(deployment, &target, large_record(number)).await;
        }
    }
    grow(3).await;
    let late = deployment.send(payment(deployment, "late", "paid")).await;
    grow(4).await;
    json!({ "early": early["offsets"], "late": late["offsets"] })
}

/// Checks that a retry gets its first offsets although the topic has grown, and that its key is
/// refused for other records.
pub async fn check_payments(deployment: &Deployment, kept: &Value) {
    for key in ["early", "late"] {
        let mut expected = kept["payments"][key].clone();
        for offset in expected.as_array_mut().unwrap() {
            offset["duplicate"] = true.into();
        }
        assert_eq!(deployment.send(payment(deployment, key, "paid")).await["offsets"], expected);
        let (_, error) = eventually("the cluster serves the request", async || {
            Some(send(payment(deployment, key, "other")).await).filter(|(status, _)| *status < 500)
        })
        .await;
        assert_eq!(error["error_code"], 42209, "{error}");
    }
}

/// Resumes the group's stream after an event, and returns the id and value of the next record.
async fn read_after(deployment: &Deployment, id: &str) -> (String, Value) {
    let path = format!("{GROUP}/records?topics=pages&auto_offset_reset=earliest");
    let request = deployment.request(Method::GET, &path).header("last-event-id", id);
    let mut events = EventReader::open(request).await;
    loop {
        if let EventBlock { event: None, data: Some(mut record), full_id, .. } =
            events.next().await.unwrap()
        {
            return (full_id.unwrap(), record["value"].take());
        }
    }
}

async fn await_empty_group(deployment: &Deployment) {
    eventually("the group is empty", async || {
        (deployment.get(GROUP).await["members"] == json!([])).then_some(())
    })
    .await;
}

/// Streams two records, resets the group, and streams the first again. Returns the last event id
/// from before and after the reset.
async fn reset_group(deployment: &Deployment) -> Value {
    create_retained_topic(deployment, "pages", json!({})).await;
    let pages = ["first", "second", "third"].map(|value| json!({ "value": value }));
    append(deployment, "pages/records", pages.into()).await;
    let (first, _) = read_after(deployment, "").await;
    let (before, _) = read_after(deployment, &first).await;
    await_empty_group(deployment).await;
    let reset = json!({ "to": "earliest", "topics": ["pages"] });
    deployment.call(Method::POST, &format!("{GROUP}/reset"), &reset).await;
    let (after, value) = read_after(deployment, &before).await;
    assert_eq!(value, "first");
    await_empty_group(deployment).await;
    join_group(deployment, "readers", "pages", 1).await;
    json!({ "before_reset": before, "after_reset": after })
}

/// Checks that the reset overrules an earlier event id, and that a later one resumes the stream.
pub async fn check_reset(deployment: &Deployment, kept: &Value) {
    deployment.send(deployment.request(Method::DELETE, &format!("{GROUP}/members/m1"))).await;
    for (name, expected) in [("before_reset", "first"), ("after_reset", "second")] {
        let id = kept["event_ids"][name].as_str().unwrap();
        assert_eq!(read_after(deployment, id).await.1, expected, "{name}");
    }
}

async fn read_history(deployment: &Deployment) -> Vec<Value> {
    let mut history = deployment.get("/v1/events?limit=10000").await;
    serde_json::from_value(history["events"].take()).unwrap()
}

/// Checks that the history still has an event that the release stored. One that this build has
/// recorded again would be from `opened_ms` or later.
pub async fn check_history(deployment: &Deployment, kept: &Value, opened_ms: i64) {
    let is_kept =
        |event: &Value| ["kind", "text"].iter().all(|field| event[field] == kept["event"][field]);
    eventually("the history has the stored event", async || {
        let is_stored = |it: &Value| is_kept(it) && it["at_ms"].as_i64().unwrap() < opened_ms;
        read_history(deployment).await.iter().any(is_stored).then_some(())
    })
    .await;
}
