//! The definitions of queues: their settings, their topics, and where they start in each partition.
//!
//! The progress of a queue is in the partitions' own logs, under the id of a [`Cursor`]. A reset or
//! a deletion only replaces or removes cursors here, so it is atomic and needs no partition to be
//! available.

use super::apply_limits::NUMBER_BYTES_MAX;
use crate::queue::QueueSettings;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// A queue, which is also a Kafka share group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queue {
    /// The name of the queue.
    pub name: String,
    /// The metadata revision that created the queue.
    pub id: u64,
    /// The settings of the queue.
    pub settings: Arc<QueueSettings>,
    /// The topics that the queue reads, by id.
    pub topics: BTreeMap<Uuid, QueueTopic>,
}

/// The subscription of a queue to a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueTopic {
    /// The metadata revision of the subscription.
    pub since: u64,
    /// The cursors by partition. Any other partition, such as one that is added later, is read from
    /// offset 0.
    pub cursors: BTreeMap<u32, Cursor>,
}

/// One run of a queue through a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// The metadata revision at which the run began.
    pub id: u64,
    /// The first offset of the run.
    pub start: u64,
}

impl Queue {
    /// Returns the cursor in a partition, if the queue reads its topic.
    pub fn cursor(&self, topic: Uuid, partition: u32) -> Option<Cursor> {
        let QueueTopic { since, cursors } = self.topics.get(&topic)?;
        Some(cursors.get(&partition).copied().unwrap_or(Cursor { id: *since, start: 0 }))
    }

    /// Returns an upper bound on the encoded size of the queue in an image.
    pub(super) fn bytes_max(&self) -> usize {
        let settings = self.settings.overrides();
        let text: usize = settings.iter().map(|(name, value)| name.len() + value.len()).sum();
        let topics: usize = self.topics.values().map(|topic| 5 + 3 * topic.cursors.len()).sum();
        2 * self.name.len() + text + (5 + 2 * settings.len() + topics) * NUMBER_BYTES_MAX
    }
}
