//! A client of the queue `q`, which reads the topic `t`.

use crate::harness::embedded::{Client, Cluster, eventually};
use crate::harness::http::send;
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::task::JoinHandle;

/// A lock or a delay that outlasts any test.
pub const HOUR_MS: u64 = 3_600_000;

/// A worker that talks to one node.
#[derive(Clone)]
pub struct Worker(pub Client);

/// Starts a node with the topics `t` and `dead`, and with the queue.
pub async fn start_with_queue(settings: Value) -> (Cluster, Worker) {
    let cluster = Cluster::start(1).await;
    let worker = Worker(cluster.client(0));
    worker.create(settings).await;
    (cluster, worker)
}

/// Returns one field of each record, as a JSON array.
pub fn each(records: &[Value], field: &str) -> Value {
    records.iter().map(|record| record[field].clone()).collect()
}

impl Worker {
    /// Creates the topics `t` and `dead`, and the queue, whose locks do not expire. It has no
    /// back-off, unless `settings` has one.
    pub async fn create(&self, mut settings: Value) {
        for topic in ["t", "dead"] {
            self.0.create_topic(topic, json!({})).await;
        }
        settings["topics"] = json!(["t"]);
        settings["lock_ms"] = HOUR_MS.into();
        settings.as_object_mut().unwrap().entry("backoff_ms").or_insert(0.into());
        self.call("PUT queues/q", settings).await;
    }

    /// Makes the default retention of `t` a limit that waits for no job.
    pub async fn choose_retention(&self) {
        self.call("PATCH topics/t/config", json!({ "retention.ms": "604800000" })).await;
    }

    /// Sends a request such as `PUT queues/q`, and returns the status and the body of the response.
    pub async fn try_call(&self, line: &str, body: Value) -> (u16, Value) {
        let (method, path) = line.split_once(' ').unwrap();
        let request = self.0.request(method.parse().unwrap(), &format!("/v1/{path}"));
        send(if body.is_null() { request } else { request.json(&body) }).await
    }

    /// Sends a request that must succeed.
    pub async fn call(&self, line: &str, body: Value) -> Value {
        let (status, body) = self.try_call(line, body).await;
        assert!(status < 300, "{line}: {status} {body}");
        body
    }

    /// Sends a request that must be rejected with a message that contains `reason`.
    pub async fn assert_rejected(&self, line: &str, body: Value, reason: &str) {
        let (status, error) = self.try_call(line, body).await;
        let message = error["message"].as_str().unwrap_or_default();
        assert!(
            status / 100 == 4 && message.contains(reason),
            "{line}: expected {reason:?}, got {status} {error}"
        );
    }

    pub async fn enqueue(&self, values: &[&str]) {
        assert_eq!(self.0.produce("t", values).await.status(), 200);
    }

    /// Sends one receive request, and returns its records.
    pub async fn receive_with(&self, request: Value) -> Vec<Value> {
        serde_json::from_value(self.call("POST queues/q/receive", request).await["records"].take())
            .unwrap()
    }

    /// Receives until it has `count` records.
    pub async fn receive(&self, count: usize) -> Vec<Value> {
        let mut records = Vec::new();
        eventually(&format!("{count} records are delivered"), async || {
            let request = json!({"max": (count - records.len()).min(1000), "wait_ms": 1000});
            let (status, body) = self.try_call("POST queues/q/receive", request).await;
            assert!([200, 503, 504].contains(&status), "{body}");
            records.extend_from_slice(body["records"].as_array()?);
            (records.len() == count).then_some(())
        })
        .await;
        records
    }

    pub async fn assert_nothing_to_receive(&self) {
        let records = self.receive_with(json!({"max": 1000})).await;
        assert!(records.is_empty(), "{records:?}");
    }

    /// Starts a long poll, and waits until the node serves it.
    pub async fn start_long_poll(&self) -> JoinHandle<(u16, Value)> {
        let request =
            self.0.request(Method::POST, "/v1/queues/q/receive").json(&json!({"wait_ms": 30_000}));
        let poll = tokio::spawn(send(request));
        self.wait_for_metrics(&["ottla_http_requests_in_flight 2"]).await;
        poll
    }

    /// Sends a decision such as `ack` for the records, and returns the results.
    pub async fn try_settle(&self, decision: &str, records: &[Value], mut fields: Value) -> Value {
        fields["receipts"] = each(records, "receipt");
        let request = self.0.line(&format!("POST /v1/queues/q/{decision}"), &fields);
        let (status, mut body) = send(request).await;
        // Only an extension reports in its status that it has failed.
        let results = body["results"].take();
        let has_failed = results.as_array().is_none_or(|all| all.iter().any(|it| it != "ok"));
        assert_eq!(status != 200, has_failed && decision.starts_with("extend"), "{body}");
        results
    }

    /// Sends a decision that must take effect for all records.
    pub async fn settle_with(&self, decision: &str, records: &[Value], fields: Value) {
        assert_eq!(
            self.try_settle(decision, records, fields).await,
            json!(vec!["ok"; records.len()]),
            "{decision}"
        );
    }

    pub async fn settle(&self, decision: &str, records: &[Value]) {
        self.settle_with(decision, records, json!({})).await;
    }

    pub async fn describe(&self) -> Value {
        self.0.json("/v1/queues/q").await
    }

    /// Waits until all partitions are available and the queue has the given counts. Returns its
    /// description.
    pub async fn wait_for_counts(&self, counts: Value) -> Value {
        eventually(&format!("the queue has the counts {counts}"), async || {
            let view = self.describe().await;
            let has_counts = counts
                .as_object()
                .unwrap()
                .iter()
                .all(|(name, count)| view["counts"][name] == *count);
            (has_counts && view["unavailable_partitions"] == 0).then_some(view)
        })
        .await
    }

    pub async fn wait_for_metrics(&self, lines: &[&str]) {
        self.0.wait_for_metrics(lines).await;
    }

    /// Waits until `count` records are dead, and returns the records of the topic `dead`.
    pub async fn dead_letters(&self, count: usize) -> Vec<Value> {
        self.wait_for_counts(json!({"dead_total": count, "dying": 0})).await;
        let mut page = self.0.json("/v1/topics/dead/partitions/0/records?read=linearizable").await;
        serde_json::from_value(page["records"].take()).unwrap()
    }
}

/// Starts a node with a queue, small segments and frequent retention checks.
pub async fn start_with_maintenance(settings: Value) -> (Cluster, Worker) {
    let cluster = Cluster::start_with(1, |config| {
        config.segment_bytes = 65_536;
        config.retention_check = Duration::from_millis(100);
    })
    .await;
    let worker = Worker(cluster.client(0));
    worker.create(settings).await;
    (cluster, worker)
}
