//! Checks that what a cluster costs follows its live data and not its history, and that it warns
//! before it reaches a limit.

mod checkpoints;
#[cfg(target_os = "linux")]
mod compaction;
mod history;
mod limits;

use crate::harness::http::{Client, metric_value};
use serde_json::{Value, json};

/// The minimum segment size.
const SEGMENT_BYTES: u64 = 65_536;
/// The size of a value that fills most of such a segment.
const LARGE_VALUE_BYTES: usize = 40_000;

fn large_value(number: u64) -> String {
    format!("{number} {}", "x".repeat(LARGE_VALUE_BYTES))
}

/// Sends a request with an `Idempotency-Key` until it succeeds, and returns its body.
async fn post_once(node: &Client, path: &str, key: &str, body: &Value) -> Value {
    crate::harness::eventually(&format!("{path} accepts {key}"), async || {
        let request = node.line(&format!("POST {path}"), body).header("idempotency-key", key);
        let response = request.send().await.ok()?;
        assert!(!response.status().is_client_error(), "{:?}", response.text().await);
        (response.status() == 200).then_some(response)?.json().await.ok()
    })
    .await
}

/// Appends one record to partition 0 exactly once, and returns its offset.
async fn produce_once(node: &Client, topic: &str, key: &str, value: &str) -> u64 {
    let path = format!("/v1/topics/{topic}/partitions/0/records");
    let produced = post_once(node, &path, key, &json!({"records": [{"value": value}]})).await;
    produced["offsets"][0]["offset"].as_u64().unwrap()
}

async fn state_bytes(node: &Client) -> u64 {
    metric_value(&node.metrics().await, "ottla_storage_state_bytes")
}
