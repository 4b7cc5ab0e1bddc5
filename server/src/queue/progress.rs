//! The replicated progress of the queues that read a partition.
//!
//! Only unfinished records are stored, so neither a backlog nor the records that pass a stuck one take any room. An
//! update states results instead of steps, which makes it safe to repeat. These types are stored in logs and
//! checkpoints: add enum variants at the end.

use parking_lot::Mutex;
use rangemap::RangeMap;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use storage::planted;

/// The estimated memory of an unfinished record or a range of dead ones, including the leader's copy and indexes.
const ENTRY_MEMORY_BYTES: usize = 256;

/// The holder of a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Holder {
    /// Whoever has a receipt with this token. The lock survives a leader change.
    Receipt(u64),
    /// A Kafka share session. It exists on one broker, so the lock ends with that broker's leadership.
    Session(u64),
}

impl Holder {
    pub(crate) fn token(self) -> u64 {
        let (Self::Receipt(token) | Self::Session(token)) = self;
        token
    }
}

/// A record that was read but is not finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Unfinished {
    pub(super) deliveries: u16,
    /// The hash of the key, if the record is ordered by it.
    pub(super) key: Option<u32>,
    pub(super) status: Status,
}

/// The state of an unfinished record. Times are milliseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Status {
    /// The record can be delivered, once no earlier record has its key.
    Waiting,
    Delayed {
        until_ms: i64,
    },
    Locked {
        holder: Holder,
        until_ms: i64,
    },
    /// The record has failed and awaits its dead letter. `serial` distinguishes its deaths across redrives.
    Dying {
        serial: u64,
        cause: Box<str>,
    },
}

/// The state of a record that has died.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Failed {
    Dead,
    /// The record is to be read again.
    Redriven,
}

/// How many records have ended in each way.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Totals {
    pub(super) acknowledged: u64,
    pub(super) dead: u64,
    pub(super) expired: u64,
}

/// The progress of one queue. An offset below `next` that is in neither map is finished.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The first unread offset.
    pub(super) next: u64,
    pub(super) unfinished: BTreeMap<u64, Unfinished>,
    #[serde(with = "ranges")]
    pub(super) failed: RangeMap<u64, Failed>,
    pub(super) totals: Totals,
}

/// The changes to a queue's progress since the previous update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Update {
    pub(super) next: u64,
    /// Runs of records in the same new state: the first offset, the length and the state.
    pub(super) unfinished: Vec<(u64, u8, Option<Unfinished>)>,
    pub(super) failed: Vec<(Range<u64>, Option<Failed>)>,
    pub(super) totals: Totals,
}

impl Progress {
    pub(crate) fn starting_at(offset: u64) -> Self {
        Self { next: offset, ..Self::default() }
    }

    pub(super) fn apply(&mut self, update: Update) {
        (self.next, self.totals) = (update.next, update.totals);
        for (first, count, state) in update.unfinished {
            for offset in first..first.saturating_add(count.into()) {
                match &state {
                    Some(state) => self.unfinished.insert(offset, state.clone()),
                    None => self.unfinished.remove(&offset),
                };
            }
        }
        for (offsets, state) in update.failed {
            self.set_failed(offsets, state);
        }
    }

    pub(super) fn set_failed(&mut self, offsets: Range<u64>, state: Option<Failed>) {
        match state {
            _ if offsets.is_empty() => {}
            Some(state) => self.failed.insert(offsets, state),
            None => self.failed.remove(offsets),
        }
    }
}

/// A command in a partition's log. A *cursor* is one run of a queue through the partition, and its id is the metadata
/// revision that subscribed or reset the queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum QueueCommand {
    Update {
        cursor: u64,
        update: Update,
    },
    /// Drops the cursors that no longer exist at a metadata revision.
    Retain {
        revision: u64,
        cursors: BTreeSet<u64>,
    },
}

/// The progress of all queues of a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QueuesCheckpoint {
    /// The latest metadata revision at which cursors were dropped.
    revision: u64,
    cursors: BTreeMap<u64, Progress>,
}

/// The queues of one replica as of its last applied entry.
#[derive(Debug, Default)]
pub struct PartitionQueues(Mutex<QueuesCheckpoint>);

impl PartitionQueues {
    pub(crate) fn apply(&self, command: QueueCommand) {
        let mut state = self.0.lock();
        match command {
            QueueCommand::Update { cursor, update } => {
                state.cursors.entry(cursor).or_default().apply(update);
            }
            QueueCommand::Retain { revision, cursors } => {
                state.revision = state.revision.max(revision);
                state.cursors.retain(|id, _| *id > revision || cursors.contains(id));
            }
        }
    }

    /// Returns the progress of a cursor that exists at metadata `revision` and starts at `start`. Returns `None` if that
    /// metadata is too old to tell a new cursor from a dropped one.
    pub(crate) fn load(&self, cursor: u64, start: u64, revision: u64) -> Option<Progress> {
        let state = self.0.lock();
        let stored = state.cursors.get(&cursor).cloned();
        (revision >= state.revision).then(|| stored.unwrap_or_else(|| Progress::starting_at(start)))
    }

    /// Returns the first offset that one of the cursors has not read.
    pub(crate) fn first_unread(&self) -> Option<u64> {
        self.0.lock().cursors.values().map(|progress| progress.next).min()
    }

    pub(crate) fn cursors(&self) -> Vec<u64> {
        self.0.lock().cursors.keys().copied().collect()
    }

    /// Returns the estimated memory use, and its limit if each cursor has at most `entries_max` entries.
    pub(crate) fn memory(&self, entries_max: usize) -> (usize, usize) {
        let cursors = &self.0.lock().cursors;
        let entries: usize = cursors.values().map(|it| it.unfinished.len() + it.failed.len()).sum();
        (entries * ENTRY_MEMORY_BYTES, cursors.len() * entries_max * ENTRY_MEMORY_BYTES)
    }

    pub(crate) fn checkpoint(&self) -> QueuesCheckpoint {
        let mut checkpoint = self.0.lock().clone();
        if planted!(UnfinishedNotCheckpointed) {
            checkpoint.cursors.values_mut().for_each(|progress| progress.unfinished.clear());
        }
        checkpoint
    }

    pub(crate) fn restore(&self, checkpoint: QueuesCheckpoint) {
        *self.0.lock() = checkpoint;
    }
}

/// Stores a range map as a list, so that the format does not depend on the library.
mod ranges {
    use super::{Deserialize, Failed, Range, RangeMap, Serialize};

    pub(super) fn serialize<S: serde::Serializer>(
        map: &RangeMap<u64, Failed>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        map.iter().collect::<Vec<_>>().serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: serde::Deserializer<'de>>(
        deserializer: D,
    ) -> Result<RangeMap<u64, Failed>, D::Error> {
        let ranges = Vec::<(Range<u64>, Failed)>::deserialize(deserializer)?;
        Ok(ranges.into_iter().filter(|(range, _)| !range.is_empty()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::codec::{decode, encode};

    fn update(cursor: u64) -> QueueCommand {
        let status = Status::Locked { holder: Holder::Receipt(9), until_ms: 4 };
        let update = Update {
            next: 7,
            unfinished: vec![(5, 1, Some(Unfinished { deliveries: 3, key: None, status }))],
            failed: vec![(2..4, Some(Failed::Dead))],
            totals: Totals { acknowledged: 4, dead: 2, expired: 0 },
        };
        QueueCommand::Update { cursor, update }
    }

    #[test]
    fn the_stored_formats_do_not_change() {
        let command = [1, 0, 6, 7, 1, 5, 1, 1, 3, 0, 2, 0, 9, 8, 1, 2, 4, 1, 0, 4, 2, 0];
        assert_eq!(encode(&update(6)), command);
        let queues = PartitionQueues::default();
        queues.apply(decode(&command).unwrap());
        let checkpoint = [1, 0, 1, 6, 7, 1, 5, 3, 0, 2, 0, 9, 8, 1, 2, 4, 0, 4, 2, 0];
        assert_eq!(encode(&queues.checkpoint()), checkpoint);
        assert_eq!(decode::<QueuesCheckpoint>(&checkpoint).unwrap(), queues.checkpoint());
    }

    #[test]
    fn stale_metadata_neither_drops_a_new_cursor_nor_restarts_a_dropped_one() {
        let queues = PartitionQueues::default();
        for cursor in [3, 4, 9] {
            queues.apply(update(cursor));
        }
        queues.apply(QueueCommand::Retain { revision: 8, cursors: [4, 5].into() });
        assert_eq!(queues.cursors(), [4, 9]);
        assert_eq!(queues.load(3, 0, 7), None);
        assert_eq!(queues.load(5, 2, 8), Some(Progress::starting_at(2)));
    }
}
