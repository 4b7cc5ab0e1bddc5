//! Administrative calls for queues: list, declare, alter, describe, reset, redrive, delete.

use super::Queue;
use crate::{Call, Client, Error};
use protocol::TopicPartition;
use protocol::api::{DeadRecords, QueueConfig, QueueSummary, QueueTiming, QueueView};
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;

/// The definition of a queue for [`Queue::declare`], or the changes for [`Queue::alter`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct QueueSpec {
    /// All topics that the queue reads. It loses its progress in a topic that is no longer listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topics: Option<Vec<String>>,
    /// Where the queue starts in the topics that are added. The default is
    /// [`QueueStart::Earliest`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<QueueStart>,
    /// The common settings.
    #[serde(flatten)]
    pub config: QueueConfig,
    /// Settings by their names in Kafka's group configuration. `None` restores the default.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub overrides: BTreeMap<String, Option<String>>,
    /// The partitions to [reset](Queue::reset_offsets) in the same step.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub offsets: Vec<QueueOffset>,
}

impl QueueSpec {
    /// Defines a queue with the default settings on these topics.
    pub fn on(topics: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { topics: Some(topics.into_iter().map(Into::into).collect()), ..Self::default() }
    }
}

/// The end of a topic at which a queue starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum QueueStart {
    /// The first available record.
    Earliest,
    /// After the last committed record.
    Latest,
}

/// The offset at which a queue starts in one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct QueueOffset {
    /// The topic of the partition.
    pub topic: String,
    /// The number of the partition.
    pub partition: u32,
    /// The first offset to deliver. An offset outside the log is moved to its nearer end.
    pub offset: u64,
}

/// The dead records that [`Queue::redrive`] delivers again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Redrive {
    /// All dead records.
    All,
    /// The dead records of one partition.
    Partition(TopicPartition),
    /// The record at this offset.
    Record(TopicPartition, u64),
}

/// A queue with the age of its oldest ready record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WithTiming<T> {
    /// The summary or the description of the queue.
    #[serde(flatten)]
    pub queue: T,
    /// How long its records have waited.
    #[serde(flatten)]
    pub timing: QueueTiming,
    /// The earliest delivery time of its scheduled jobs, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub next_due_at: Option<i64>,
}

/// The body of a request that creates or changes a queue.
#[derive(Serialize)]
struct SpecRequest<'a> {
    #[serde(flatten)]
    spec: &'a QueueSpec,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    create_only: bool,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    add_topics: &'a [String],
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    remove_topics: &'a [String],
}

impl<'a> SpecRequest<'a> {
    fn of(spec: &'a QueueSpec) -> Self {
        Self { spec, create_only: false, add_topics: &[], remove_topics: &[] }
    }
}

impl Client {
    /// Lists the queues that the user may describe.
    pub async fn queues(&self) -> Result<Vec<QueueSummary>, Error> {
        Ok(self.queues_with_timing().await?.into_iter().map(|timed| timed.queue).collect())
    }

    /// Lists the queues that the user may describe, with the ages of their oldest ready records.
    pub async fn queues_with_timing(&self) -> Result<Vec<WithTiming<QueueSummary>>, Error> {
        #[derive(Deserialize)]
        struct QueuesResponse {
            queues: Vec<WithTiming<QueueSummary>>,
        }
        let QueuesResponse { queues } = self.call(&Call::get("/v1/queues")).await?.json()?;
        Ok(queues)
    }
}

impl Queue {
    /// Creates the queue, or replaces its definition: absent common settings get their defaults, as
    /// do all other absent settings if `overrides` is not empty. Also returns whether the queue is
    /// new.
    pub async fn declare(&self, spec: &QueueSpec) -> Result<(bool, QueueView), Error> {
        let response =
            self.client.call_guarded(self.change(Method::PUT, &SpecRequest::of(spec))).await?;
        Ok((response.is_created(), response.json()?))
    }

    /// Changes the parts of an existing queue that `changes` specifies.
    pub async fn alter(&self, changes: &QueueSpec) -> Result<QueueView, Error> {
        self.client
            .call_guarded(self.change(Method::PATCH, &SpecRequest::of(changes)))
            .await?
            .json()
    }

    /// Creates the queue, or fails with status 409 if a different queue of that name exists.
    pub async fn create(&self, spec: &QueueSpec) -> Result<QueueView, Error> {
        let request = SpecRequest { create_only: true, ..SpecRequest::of(spec) };
        self.client.call_guarded(self.change(Method::PUT, &request)).await?.json()
    }

    /// Adds and removes topics, and applies `changes` in the same step. Unlike
    /// [`QueueSpec::topics`], this keeps a concurrent change to the queue's other topics. The queue
    /// loses its progress in the removed topics.
    pub async fn alter_topics(
        &self,
        add: &[String],
        remove: &[String],
        changes: &QueueSpec,
    ) -> Result<QueueView, Error> {
        let request =
            SpecRequest { add_topics: add, remove_topics: remove, ..SpecRequest::of(changes) };
        self.client.call_guarded(self.change(Method::PATCH, &request)).await?.json()
    }

    /// Returns up to `max` dead records, at most 1,000. `from` is the `next` of the previous page.
    pub async fn dead_records(&self, from: Option<&str>, max: usize) -> Result<DeadRecords, Error> {
        let from = from.map_or_default(|from| format!("&from={from}"));
        self.client.call(&Call::get(self.path(&format!("/dead?max={max}{from}")))).await?.json()
    }

    fn change(&self, method: Method, request: &SpecRequest<'_>) -> Call {
        let call = self.request(method, "").json(request);
        // A repeated reset would discard what workers have finished since the first one.
        if request.spec.offsets.is_empty() { call.repeatable() } else { call }
    }

    /// Returns the settings of the queue, and its state in each available partition.
    pub async fn describe(&self) -> Result<QueueView, Error> {
        self.client.call(&Call::get(self.path(""))).await?.json()
    }

    /// Returns the same as [`Queue::describe`], with the age of the oldest ready record.
    pub async fn describe_with_timing(&self) -> Result<WithTiming<QueueView>, Error> {
        self.client.call(&Call::get(self.path(""))).await?.json()
    }

    /// Restarts the queue in all partitions. It forgets its locks, delivery counts and dead
    /// records.
    pub async fn reset(&self, to: QueueStart) -> Result<QueueView, Error> {
        let call = self.request(Method::POST, "/reset").json(&json!({ "to": to }));
        self.client.call_guarded(call).await?.json()
    }

    /// Restarts the queue in some partitions, where it forgets its locks, delivery counts and dead
    /// records.
    pub async fn reset_offsets(&self, offsets: &[QueueOffset]) -> Result<QueueView, Error> {
        let call = self.request(Method::POST, "/reset").json(&json!({ "offsets": offsets }));
        self.client.call_guarded(call).await?.json()
    }

    /// Queues dead records for a new series of deliveries, and returns their number.
    pub async fn redrive(&self, records: &Redrive) -> Result<u64, Error> {
        #[derive(Deserialize)]
        struct RedriveResponse {
            redriven: u64,
        }
        let call = self.request(Method::POST, "/redrive").json(&records.body());
        let RedriveResponse { redriven } = self.client.call(&call).await?.json()?;
        Ok(redriven)
    }

    /// Forgets dead records, and returns their number. Unless they have dead letters, this needs a
    /// client that [accepts the loss](crate::Client::confirming).
    pub async fn discard(&self, records: &Redrive) -> Result<u64, Error> {
        #[derive(Deserialize)]
        struct DiscardResponse {
            discarded: u64,
        }
        let call = self.request(Method::POST, "/discard").json(&records.body());
        let DiscardResponse { discarded } = self.client.call_guarded(call).await?.json()?;
        Ok(discarded)
    }

    /// Deletes the queue and its progress. Its topics keep their records.
    pub async fn delete(&self) -> Result<(), Error> {
        self.client.call_guarded(self.request(Method::DELETE, "")).await.map(drop)
    }
}

impl Redrive {
    fn body(&self) -> serde_json::Value {
        match self {
            Self::All => json!({}),
            Self::Partition(at) => json!(at),
            Self::Record(at, offset) => {
                json!({ "topic": at.topic, "partition": at.partition, "offset": offset })
            }
        }
    }
}
