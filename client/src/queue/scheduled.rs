//! Lists and cancels scheduled jobs, runs them early, and counts those that a change would remove.

use super::{Queue, QueueOffset};
use crate::{Call, Client, Error};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use protocol::api::{JobResult, JobsAtRisk, ScheduledJobs};
use protocol::path::segment;
use protocol::{PartitionId, TopicName, TopicPartition};
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The scheduled jobs that [`Queue::cancel`] and [`Queue::run_now`] apply to, at most 1,000.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Jobs {
    /// The records at these offsets.
    At(Vec<(TopicPartition, u64)>),
    /// All jobs with this key that still wait.
    Key(Vec<u8>),
    /// The jobs at these offsets of the topic with this id. The request fails if the topic was
    /// recreated.
    InTopic(Uuid, Vec<(TopicPartition, u64)>),
}

impl Queue {
    /// Returns up to `max` jobs that wait for their delivery time, at most 1,000 and the earliest
    /// first. `from` is the `next` of the previous page.
    pub async fn scheduled(
        &self,
        key: Option<&[u8]>,
        from: Option<&str>,
        max: usize,
    ) -> Result<ScheduledJobs, Error> {
        let key = key.map(|key| format!("&key_base64={}", segment(&STANDARD.encode(key))));
        let from = from.map(|from| format!("&from={}", segment(from)));
        let (key, from) = (key.unwrap_or_default(), from.unwrap_or_default());
        let target = self.path(&format!("/scheduled?max={max}{key}{from}"));
        self.client.call(&Call::get(target)).await?.json()
    }

    /// Cancels scheduled jobs. Only one whose result is
    /// [`Cancelled`](protocol::api::JobStatus::Cancelled) is sure not to be delivered.
    pub async fn cancel(&self, jobs: &Jobs) -> Result<Vec<JobResult>, Error> {
        self.change_jobs("/scheduled/cancel", jobs).await
    }

    /// Makes scheduled jobs ready before their delivery time.
    pub async fn run_now(&self, jobs: &Jobs) -> Result<Vec<JobResult>, Error> {
        self.change_jobs("/scheduled/run", jobs).await
    }

    /// Counts the scheduled jobs that [`Queue::reset_offsets`] would skip.
    pub async fn at_risk_from_reset(&self, offsets: &[QueueOffset]) -> Result<JobsAtRisk, Error> {
        let mut by_topic: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
        for QueueOffset { topic, partition, offset } in offsets {
            by_topic
                .entry(topic)
                .or_default()
                .push(json!({ "partition": partition, "offset": offset }));
        }
        let mut counts = Vec::new();
        for (topic, before) in by_topic {
            let body = json!({ "before": before, "queue": self.name });
            counts.push(self.client.count_at_risk(topic, &body).await?);
        }
        Ok(counts.into_iter().sum())
    }

    async fn change_jobs(&self, suffix: &str, jobs: &Jobs) -> Result<Vec<JobResult>, Error> {
        #[derive(Deserialize)]
        struct ResultsResponse {
            results: Vec<JobResult>,
        }
        let call = self.request(Method::POST, suffix);
        let call = match jobs {
            Jobs::At(places) => {
                let place = |(at, offset): &(TopicPartition, u64)| json!({ "topic": at.topic, "partition": at.partition, "offset": offset });
                call.json(&json!({ "jobs": places.iter().map(place).collect::<Vec<_>>() }))
                    .repeatable()
            }
            // A second attempt would not report the jobs that the first one has changed.
            Jobs::InTopic(id, places) => {
                let place = |(at, offset): &(TopicPartition, u64)| {
                    let TopicPartition { topic, partition } = at;
                    json!({ "topic": topic, "topic_id": id, "partition": partition, "offset": offset })
                };
                call.json(&json!({ "jobs": places.iter().map(place).collect::<Vec<_>>() }))
                    .repeatable()
            }
            Jobs::Key(key) => call.json(&json!({ "key_base64": STANDARD.encode(key) })),
        };
        let ResultsResponse { results } = self.client.call(&call).await?.json()?;
        Ok(results)
    }
}

impl Client {
    /// Counts the scheduled jobs that retention would remove before their time after
    /// [`Client::alter`].
    pub async fn at_risk_from_settings(
        &self,
        topic: &TopicName,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<JobsAtRisk, Error> {
        self.count_at_risk(topic.as_str(), &json!({ "config": changes })).await
    }

    /// Counts the scheduled jobs that [`Client::trim`] would remove.
    pub async fn at_risk_from_trim(
        &self,
        topic: &TopicName,
        partition: PartitionId,
        before: u64,
    ) -> Result<JobsAtRisk, Error> {
        let body = json!({ "before": [{ "partition": partition, "offset": before }] });
        self.count_at_risk(topic.as_str(), &body).await
    }

    async fn count_at_risk(&self, topic: &str, body: &Value) -> Result<JobsAtRisk, Error> {
        let target = format!("/v1/topics/{}/scheduled/at-risk", segment(topic));
        self.call(&Call::new(Method::POST, target).json(body).repeatable()).await?.json()
    }
}
