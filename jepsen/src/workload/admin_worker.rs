//! An administrative client that runs alongside the writers. It creates, expands and deletes
//! auxiliary topics, trims logs and changes retention.

use std::collections::BTreeMap;

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::actor::Actor;
use super::pace::OperationSchedule;
use super::writer::with_state;
use crate::client::{AdminOutcome, Failure};
use crate::cluster::name_of;
use crate::history::{Detail, Key, Kind, Operation, Setting, Topic};

/// The number of topic names that all administrative clients create and delete.
const TOPICS: u32 = 3;
/// The setting that is changed, and the range of its values: from a few segments to the whole log.
const RETENTION_SETTING: &str = "retention.bytes";
const RETENTION_BYTES: std::ops::Range<u64> = 256 << 10..8 << 20;
/// The number of records at the end of a log that are never trimmed.
const TAIL_RECORDS: u64 = 300;
/// The worker acts on one in this many ticks, because topic changes are much rarer than writes.
const TICKS_PER_ACTION: u32 = 12;

/// A client that changes topics.
pub(super) struct AdminWorker {
    actor: Actor,
    keys: Vec<Key>,
}

impl AdminWorker {
    pub(super) fn new(actor: Actor, keys: &[Key]) -> Self {
        Self { actor, keys: keys.to_vec() }
    }

    pub(super) async fn run(mut self, mut pace: OperationSchedule) {
        while pace.next().await {
            if !self.actor.rng.random_ratio(1, TICKS_PER_ACTION) {
                continue;
            }
            match self.actor.rng.random_range(0..100) {
                0..35 => self.create().await,
                35..65 => self.delete().await,
                65..90 => self.trim().await,
                _ => self.set_retention().await,
            }
        }
    }

    fn topic(&mut self) -> Topic {
        let number = self.actor.rng.random_range(0..TOPICS);
        Topic { topic: format!("side-{number}"), exists: None }
    }

    /// Creates a topic with one partition and immediately adds more.
    async fn create(&mut self) {
        let topic = self.topic();
        let node = self.actor.node();
        let name = topic.topic.clone();
        let operation = Operation::CreateTopic(topic);
        let detail = self.record_invoke(node, &operation);
        let result = self.actor.client.create_topic(node, &name).await;
        if self.record_completion(node, operation, detail, result) {
            let partitions = self.actor.rng.random_range(2..5);
            // The partition count is never read back, so this request is not recorded in the
            // history.
            drop(self.actor.client.add_partitions(node, &name, partitions).await);
        }
    }

    async fn delete(&mut self) {
        let topic = self.topic();
        let node = self.actor.node();
        let name = topic.topic.clone();
        let operation = Operation::DeleteTopic(topic);
        let detail = self.record_invoke(node, &operation);
        let result = self.actor.client.delete_topic(node, &name).await;
        self.record_completion(node, operation, detail, result);
    }

    async fn set_retention(&mut self) {
        let node = self.actor.node();
        let bytes = self.actor.rng.random_range(RETENTION_BYTES);
        let topic = self.actor.client.topic().to_owned();
        let operation = Operation::SetConfig(Setting {
            topic,
            name: RETENTION_SETTING.to_owned(),
            value: Some(bytes),
        });
        let detail = self.record_invoke(node, &operation);
        let result = self.actor.client.set(node, RETENTION_SETTING, &bytes.to_string()).await;
        self.record_completion(node, operation, detail, result.map(|()| AdminOutcome::Now));
    }

    /// Reads the end offset of a log, and trims the log to a random earlier offset.
    async fn trim(&mut self) {
        let node = self.actor.node();
        let Some(key) = self.keys.choose(&mut self.actor.rng).copied() else { return };
        let latest = |end: u64| Operation::Latest(BTreeMap::from([(key, end)]));
        let detail = self.record_invoke(node, &latest(0));
        let state = match self.actor.client.latest(node, key).await {
            Ok(state) => state,
            Err(failure) => {
                self.actor.record_failure(latest(0), detail, failure);
                return;
            }
        };
        let end = state.high_watermark.unwrap_or(0);
        let start = state.log_start.unwrap_or(0);
        self.actor.record(Kind::Ok, latest(end), with_state(detail, key, &state));
        let last = end.saturating_sub(TAIL_RECORDS);
        if last <= start {
            return;
        }
        let to = self.actor.rng.random_range(start..last) + 1;
        let operation = Operation::Trim(BTreeMap::from([(key, to)]));
        let detail = self.record_invoke(node, &operation);
        let result = self.actor.client.trim(node, key, to).await;
        self.record_completion(node, operation, detail, result.map(|()| AdminOutcome::Now));
    }

    fn record_invoke(&self, node: u8, operation: &Operation) -> Detail {
        let detail = Detail { node: Some(name_of(node)), ..Detail::default() };
        self.actor.record(Kind::Invoke, operation.clone(), detail.clone());
        detail
    }

    /// Records the completion of an operation. Returns whether the operation made the change.
    fn record_completion(
        &mut self,
        node: u8,
        operation: Operation,
        detail: Detail,
        result: Result<AdminOutcome, Failure>,
    ) -> bool {
        match result {
            Ok(AdminOutcome::Now) => {
                self.actor.last_responder = Some(node);
                self.actor.record(Kind::Ok, operation, detail);
                true
            }
            // Either another client or an internal attempt of the broker whose response was lost
            // made the change, so the outcome is unknown.
            Ok(AdminOutcome::Before) => {
                let failure = Failure::Info("the requested state already existed".to_owned());
                self.actor.record_failure(operation, detail, failure);
                false
            }
            Err(failure) => {
                self.actor.record_failure(operation, detail, failure);
                false
            }
        }
    }
}
