//! Administrative calls for queues: list, declare, alter, describe, reset, redrive, delete.

use super::Queue;
use crate::{Call, Client, Error};
use protocol::TopicPartition;
use protocol::api::{QueueConfig, QueueSummary, QueueView};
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
    /// Where the queue starts in the topics that are added. The default is [`QueueStart::Earliest`].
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

impl Client {
    /// Lists the queues that the user may describe.
    pub async fn queues(&self) -> Result<Vec<QueueSummary>, Error> {
        #[derive(Deserialize)]
        struct QueuesResponse {
            queues: Vec<QueueSummary>,
        }
        let QueuesResponse { queues } = self.call(&Call::get("/v1/queues")).await?.json()?;
        Ok(queues)
    }
}

impl Queue {
    /// Creates the queue, or replaces its definition: absent common settings get their defaults, as do all other absent
    /// settings if `overrides` is not empty. Also returns whether the queue is new.
    pub async fn declare(&self, spec: &QueueSpec) -> Result<(bool, QueueView), Error> {
        let response = self.client.call(&self.change(Method::PUT, spec)).await?;
        Ok((response.is_created(), response.json()?))
    }

    /// Changes the parts of an existing queue that `changes` specifies.
    pub async fn alter(&self, changes: &QueueSpec) -> Result<QueueView, Error> {
        self.client.call(&self.change(Method::PATCH, changes)).await?.json()
    }

    fn change(&self, method: Method, spec: &QueueSpec) -> Call {
        let call = self.request(method, "").json(spec);
        // A repeated reset would discard what workers have finished since the first one.
        if spec.offsets.is_empty() { call.repeatable() } else { call }
    }

    /// Returns the settings of the queue, and its state in each available partition.
    pub async fn describe(&self) -> Result<QueueView, Error> {
        self.client.call(&Call::get(self.path(""))).await?.json()
    }

    /// Restarts the queue in all partitions. It forgets its locks, delivery counts and dead records.
    pub async fn reset(&self, to: QueueStart) -> Result<QueueView, Error> {
        let call = self.request(Method::POST, "/reset").json(&json!({ "to": to }));
        self.client.call(&call).await?.json()
    }

    /// Restarts the queue in some partitions, where it forgets its locks, delivery counts and dead records.
    pub async fn reset_offsets(&self, offsets: &[QueueOffset]) -> Result<QueueView, Error> {
        let call = self.request(Method::POST, "/reset").json(&json!({ "offsets": offsets }));
        self.client.call(&call).await?.json()
    }

    /// Queues dead records for a new series of deliveries, and returns their number.
    pub async fn redrive(&self, records: &Redrive) -> Result<u64, Error> {
        #[derive(Deserialize)]
        struct RedriveResponse {
            redriven: u64,
        }
        let body = match records {
            Redrive::All => json!({}),
            Redrive::Partition(at) => json!(at),
            Redrive::Record(at, offset) => {
                json!({ "topic": at.topic, "partition": at.partition, "offset": offset })
            }
        };
        let call = self.request(Method::POST, "/redrive").json(&body);
        let RedriveResponse { redriven } = self.client.call(&call).await?.json()?;
        Ok(redriven)
    }

    /// Deletes the queue and its progress. Its topics keep their records.
    pub async fn delete(&self) -> Result<(), Error> {
        self.client.call(&self.request(Method::DELETE, "")).await.map(drop)
    }
}
