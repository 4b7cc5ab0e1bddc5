//! The HTTP requests of the `queues` workload.

use std::collections::BTreeMap;

use protocol::api::{JobResult, JobStatus, QueuePartitionView, QueueView, ReceiptStatus};
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::http::PendingRequest;
use super::{AppendBody, Client, Failure, classify_no_response, parse_response, send};
use crate::history::Key;
use crate::history::queue::{
    Action, DELIVERIES_MAX, DeadLetter, Delivery, LONG_LOCK_MS, PARTITIONS, Position, key_of,
};

/// The size of a record's value. Values are padded, so that segments fill and are checkpointed
/// within a short run.
const VALUE_BYTES: usize = 2000;
/// The duration of a lock that is not extended.
const LOCK_MS: u64 = 1500;
const BACKOFF_MS: u64 = 20;
/// How long a receive waits for a record.
pub(super) const WAIT_MS: u16 = 200;
/// A `min.insync.replicas` that no partition reaches. A size limit would not stop dead letters,
/// which may exceed it.
const IN_SYNC_UNREACHABLE: &str = "6";

#[derive(Deserialize)]
struct Records<T> {
    records: Vec<T>,
}

#[derive(Deserialize)]
struct ReceivedRecord {
    partition: u32,
    offset: u64,
    value: Option<String>,
    receipt: String,
    delivery_count: u16,
}

#[derive(Deserialize)]
struct SettleBody {
    results: Vec<ReceiptStatus>,
}

#[derive(Deserialize)]
struct CancelBody {
    results: [JobResult; 1],
}

#[derive(Deserialize)]
struct RedriveBody {
    redriven: u64,
}

#[derive(Deserialize)]
struct DeadRecord {
    value: Option<String>,
    headers: Vec<Header>,
}

#[derive(Deserialize)]
struct Header {
    name: String,
    value: String,
}

impl DeadRecord {
    fn number(&self, name: &str) -> Option<u64> {
        let name = format!("__dlq.errors.{name}");
        self.headers.iter().find(|header| header.name == name)?.value.parse().ok()
    }

    fn parse(&self) -> Option<DeadLetter> {
        let partition = self.number("partition")?.try_into().ok()?;
        Some(DeadLetter {
            at: Position { partition, offset: self.number("offset")? },
            job: self.value.as_deref().map(parse_job),
            count: self.number("delivery.count")?.try_into().ok()?,
        })
    }
}

impl Client {
    /// Returns the names of the queue's topic and of its dead-letter topic. The queue is named like
    /// the former.
    pub fn queue_topics(&self) -> [String; 2] {
        ["jobs", "dead"].map(|suffix| format!("{}-{suffix}", self.topic))
    }

    fn queue_request(&self, method: Method, node: u8, suffix: &str) -> PendingRequest {
        let [queue, _] = self.queue_topics();
        self.request_to(method, node, &format!("queues/{queue}{suffix}"))
    }

    /// Creates the queue and its topics, unless they exist.
    pub(crate) async fn create_queue(&self, node: u8) -> Result<(), Failure> {
        let [jobs, dead] = self.queue_topics();
        for (topic, partitions) in [(&jobs, PARTITIONS), (&dead, 1)] {
            let body = json!({"partitions": partitions, "config": {"retention.ms": "-1"}});
            let path = self.with_timeout(&format!("topics/{topic}"));
            send::<IgnoredAny>(self.request_to(Method::PUT, node, &path).json(&body)).await?;
        }
        let body = json!({
            "topics": [jobs],
            "lock_ms": LOCK_MS,
            "backoff_ms": BACKOFF_MS,
            "deliveries_max": DELIVERIES_MAX,
            "dead_letter_topic": dead,
            "order_by_key": true,
        });
        let request = self.queue_request(Method::PUT, node, &self.with_timeout(""));
        send::<IgnoredAny>(request.json(&body)).await.map(drop)
    }

    /// Appends jobs as one batch, and returns their places. `due_ms` has the delivery times of the
    /// scheduled ones.
    pub(crate) async fn append_jobs(
        &self,
        node: u8,
        partition: u32,
        jobs: &[u64],
        due_ms: &BTreeMap<u64, i64>,
    ) -> Result<Vec<Position>, Failure> {
        let record = |job: &u64| {
            let value = format!("{job:<VALUE_BYTES$}");
            match due_ms.get(job) {
                Some(due_ms) => json!({"key": key_of(*job), "value": value, "deliver_at": due_ms}),
                None => json!({"key": key_of(*job), "value": value}),
            }
        };
        let records: Vec<Value> = jobs.iter().map(record).collect();
        let [topic, _] = self.queue_topics();
        let path = self.with_timeout(&format!("topics/{topic}/partitions/{partition}/records"));
        let request = self.request_to(Method::POST, node, &path).json(&json!({"records": records}));
        let body: AppendBody = send(request).await?;
        let offsets = body.offsets.iter().map_while(|entry| entry.offset);
        Ok(offsets.map(|offset| Position { partition, offset }).collect())
    }

    pub(crate) async fn receive(&self, node: u8, max: usize) -> Result<Vec<Delivery>, Failure> {
        let request = self.queue_request(Method::POST, node, "/receive");
        let body: Records<ReceivedRecord> =
            send(request.json(&json!({"max": max, "wait_ms": WAIT_MS}))).await?;
        let deliveries = body.records.into_iter().map(|record| Delivery {
            at: Position { partition: record.partition, offset: record.offset },
            job: record.value.as_deref().map_or(0, parse_job),
            count: record.delivery_count,
            receipt: record.receipt,
        });
        Ok(deliveries.collect())
    }

    pub(crate) async fn settle(
        &self,
        node: u8,
        action: Action,
        deliveries: &[Delivery],
    ) -> Result<Vec<ReceiptStatus>, Failure> {
        let receipts: Vec<&String> = deliveries.iter().map(|delivery| &delivery.receipt).collect();
        let body = if action == Action::Extend {
            json!({"receipts": receipts, "lock_ms": LONG_LOCK_MS})
        } else {
            json!({"receipts": receipts})
        };
        let suffix = self.with_timeout(&format!("/{}", action.name()));
        let request = self.queue_request(Method::POST, node, &suffix).json(&body);
        let response = request.send().await.map_err(|error| classify_no_response(&error))?;
        // An extension that has lost a lock is an error, which has the results too.
        if action == Action::Extend && response.status() == StatusCode::CONFLICT {
            let body = response.json::<SettleBody>().await;
            return body.map(|it| it.results).map_err(|error| Failure::Info(error.to_string()));
        }
        Ok(parse_response::<SettleBody>(response).await?.results)
    }

    /// Releases a delivery without counting it.
    pub(crate) async fn release_uncounted(
        &self,
        node: u8,
        delivery: &Delivery,
    ) -> Result<Vec<ReceiptStatus>, Failure> {
        let body = json!({"receipts": [delivery.receipt], "count_delivery": false});
        let request = self.queue_request(Method::POST, node, &self.with_timeout("/release"));
        Ok(send::<SettleBody>(request.json(&body)).await?.results)
    }

    /// Redrives one record, and returns whether it was dead.
    pub(crate) async fn redrive(&self, node: u8, at: Position) -> Result<bool, Failure> {
        let [topic, _] = self.queue_topics();
        let body = json!({"topic": topic, "partition": at.partition, "offset": at.offset});
        let request = self.queue_request(Method::POST, node, &self.with_timeout("/redrive"));
        Ok(send::<RedriveBody>(request.json(&body)).await?.redriven > 0)
    }

    pub(crate) async fn cancel_job(&self, node: u8, at: Position) -> Result<JobStatus, Failure> {
        let [topic, _] = self.queue_topics();
        let body =
            json!({"jobs": [{"topic": topic, "partition": at.partition, "offset": at.offset}]});
        let request =
            self.queue_request(Method::POST, node, &self.with_timeout("/scheduled/cancel"));
        let CancelBody { results: [result] } = send(request.json(&body)).await?;
        Ok(result.status)
    }

    pub(crate) async fn trim_jobs(&self, node: u8, end: Position) -> Result<(), Failure> {
        let [topic, _] = self.queue_topics();
        Self { topic, ..self.clone() }.trim(node, Key(end.partition), end.offset).await
    }

    /// Makes the dead-letter topic reject all writes, or accept them again.
    pub async fn block_dead_letters(&self, node: u8, is_blocked: bool) -> Result<(), Failure> {
        let [_, topic] = self.queue_topics();
        let in_sync_min = if is_blocked { IN_SYNC_UNREACHABLE } else { "1" };
        Self { topic, ..self.clone() }.set(node, "min.insync.replicas", in_sync_min).await
    }

    /// Returns the state of the queue in all partitions, in their order.
    pub async fn describe_queue(&self, node: u8) -> Result<Vec<QueuePartitionView>, Failure> {
        let view: QueueView = send(self.queue_request(Method::GET, node, "")).await?;
        if view.partitions.iter().map(|it| it.partition).eq(0..PARTITIONS) {
            Ok(view.partitions)
        } else {
            Err(Failure::Fail("a partition of the queue is unavailable".to_owned()))
        }
    }

    /// Reads the whole dead-letter topic with linearizable reads.
    pub(crate) async fn dead_letters(&self, node: u8) -> Result<Vec<DeadLetter>, Failure> {
        let [_, topic] = self.queue_topics();
        let mut letters = Vec::new();
        loop {
            let query = format!("offset={}&wait_ms=0&read=linearizable", letters.len());
            let path = format!("topics/{topic}/partitions/0/records?{query}");
            let page: Records<DeadRecord> = send(self.request_to(Method::GET, node, &path)).await?;
            if page.records.is_empty() {
                return Ok(letters);
            }
            for record in &page.records {
                let invalid = || Failure::Fail("a dead letter has invalid headers".to_owned());
                letters.push(record.parse().ok_or_else(invalid)?);
            }
        }
    }
}

pub(super) fn parse_job(value: &str) -> u64 {
    value.trim_end().parse().unwrap_or(0)
}
