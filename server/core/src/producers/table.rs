//! The producer state of a partition, derived from its committed batches.
//!
//! | producer state | incoming batch | verdict |
//! |---|---|---|
//! | unknown producer | any | append |
//! | known epoch | lower epoch | fenced |
//! | known epoch | higher epoch, sequence 0 | append |
//! | known epoch | higher epoch, another sequence | gap; sequence 0 is expected |
//! | same epoch | one of the last [`RETAINED_BATCHES`] batches | duplicate |
//! | same epoch | starts at the expected sequence | append |
//! | same epoch | starts after the expected sequence | gap |
//! | same epoch | starts before the expected sequence | stale: appended long ago, or batched differently |
//! | one-shot, known | another [stamp](super::stamp) | a different request with the same key |
//! | one-shot, known | a claim | duplicate |
//! | one-shot, claimed | records | append |
//! | one-shot, already appended | same record count | duplicate |
//! | one-shot, already appended | different record count | a different request with the same key |
//!
//! Invariants:
//! - The table holds the [`PRODUCERS_RETAINED`] producers and the [`KEYS_MAX`] keys that wrote
//!   last. This part is the same on all replicas that have applied the same batches.
//! - It also holds older producers until they have been idle for [`PRODUCER_EXPIRATION`], up to
//!   [`PRODUCERS_MAX`] in total. Each replica measures that time by its own clock, from when it
//!   applied the batch or loaded the checkpoint. Replicas may therefore evict a producer at
//!   different times. The log cannot diverge, because only the leader consults the table.
//! - A producer has 1 to [`RETAINED_BATCHES`] batches, all of its latest epoch.
//! - Producers and keys have separate eviction orders, in which each appears once, at the place of
//!   its last batch.
//! - A key without records has a stamp.
//! - A producer with an open transaction is never evicted.
//! - An evicted producer counts as new. From feature level 8 on, the leader first moves its batches
//!   to the [archive](crate::idempotency_archive), where a retry finds them.

mod archiving;
mod invariants;

use super::ProducerId;
use super::apply_limits::{
    KEYS_MAX, PRODUCER_EXPIRATION, PRODUCERS_MAX, PRODUCERS_RETAINED, RETAINED_BATCHES,
};
use super::stamp::{Stamp, records_of};
use crate::invariants::enforce;
use archiving::ArchivedPrefix;
use protocol::batch::Sequenced;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::io;
use storage::Offset;
use storage::planted;
use tokio::time::Instant;

/// The estimated memory per producer with five batches, in bytes.
const PRODUCER_BYTES: usize = 304;
/// The estimated memory per `Idempotency-Key`, in bytes.
const KEY_BYTES: usize = 104;
/// The number of recent keys that are examined for claims.
const RECENT_KEYS: usize = 64;

/// The estimated memory usage of a producer table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ProducerMemoryUsage {
    /// The bytes used by producers.
    pub producers_bytes: usize,
    /// The bytes used by `Idempotency-Key` values.
    pub keys_bytes: usize,
}

impl ProducerMemoryUsage {
    /// The maximum memory usage of one partition's table.
    pub const MAX: Self =
        Self { producers_bytes: PRODUCERS_MAX * PRODUCER_BYTES, keys_bytes: KEYS_MAX * KEY_BYTES };
}

/// The reason why an idempotent batch is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SequenceRejection {
    /// The producer has already written with a higher epoch.
    Fenced {
        /// The producer's current epoch.
        epoch: i16,
    },
    /// Earlier batches of the producer are missing.
    Gap {
        /// The expected sequence number.
        due: i32,
    },
    /// The batch is older than the retained batches, or does not match their boundaries.
    Stale {
        /// The expected sequence number.
        due: i32,
    },
    /// The `Idempotency-Key` was already used for a different request.
    OtherRequest {
        /// The number of records in the original request.
        records: u32,
    },
}

impl fmt::Display for SequenceRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fenced { epoch } => {
                write!(f, "this producer has already written with epoch {epoch}")
            }
            Self::Gap { due: expected } => {
                write!(f, "expected sequence {expected} from this producer")
            }
            Self::Stale { due: expected } => write!(
                f,
                "the batch matches none of this producer's last {RETAINED_BATCHES} batches; expected sequence {expected}"
            ),
            Self::OtherRequest { .. } => {
                f.write_str("the Idempotency-Key was already used for a different request")
            }
        }
    }
}

/// The classification of a batch against its producer's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SequenceVerdict {
    /// The batch is next in sequence and may be appended.
    Next,
    /// The batch was already appended at this offset.
    Duplicate(Offset),
    /// The batch must be rejected.
    Rejected(SequenceRejection),
}

/// The sequence range and base offset of a committed batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct CommittedBatch {
    first: i32,
    last: i32,
    base_offset: Offset,
}

/// The state of one producer.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ProducerStateEntry {
    epoch: i16,
    /// The most recent batches, oldest first. There is at least one.
    recent: VecDeque<CommittedBatch>,
    last_write: u64,
}

/// The public description of an idempotent producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerSummary {
    /// The id of the idempotent producer.
    pub id: ProducerId,
    /// The current epoch of the producer.
    pub epoch: i16,
    /// The sequence number of the producer's last record.
    pub last_sequence: i32,
}

/// The batch of a one-shot producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct OneShotBatch {
    stamp: Option<Stamp>,
    /// 0 while the key is only claimed.
    records: u32,
    base_offset: Offset,
    last_write: u64,
}

impl OneShotBatch {
    fn classify(&self, batch: &Sequenced) -> SequenceVerdict {
        let is_same_request = self.stamp == Stamp::of(batch);
        let records = records_of(batch);
        if is_same_request && (records == 0 || records == self.records) {
            SequenceVerdict::Duplicate(self.base_offset)
        } else if is_same_request && self.records == 0 {
            SequenceVerdict::Next
        } else {
            SequenceVerdict::Rejected(SequenceRejection::OtherRequest { records: self.records })
        }
    }
}

/// The capacity of the table for producers and for keys. The least recently written entries are
/// evicted first.
#[derive(Debug, Clone, Copy)]
struct ProducerTableLimits {
    producers_max: usize,
    keys_max: usize,
}

/// The state of the idempotent producers of a partition.
#[derive(Debug, Clone)]
pub struct Table {
    limits: ProducerTableLimits,
    /// A logical clock that increases with every batch and orders the entries by their last write.
    clock: u64,
    producers: BTreeMap<ProducerId, ProducerStateEntry>,
    one_shots: BTreeMap<ProducerId, OneShotBatch>,
    /// Each producer with the time of its last batch, oldest first.
    producers_by_age: BTreeMap<u64, (ProducerId, Instant)>,
    one_shots_by_age: BTreeMap<u64, ProducerId>,
    /// The producers that have an open transaction.
    pinned: BTreeSet<ProducerId>,
    archived_producers: ArchivedPrefix,
    archived_keys: ArchivedPrefix,
}

/// The checkpoint format of the table, with the oldest entries first.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerCheckpoint {
    producers: Vec<(i64, i16, Vec<CommittedBatch>)>,
    keys: Vec<(i64, u32, Offset)>,
    /// The stamp of each of `keys`, or empty if none has one. The partition's checkpoint stores it
    /// separately.
    #[serde(skip)]
    pub(crate) stamps: Vec<Option<Stamp>>,
    /// How many of the first `producers` and of the first `keys` are archived. It is stored
    /// separately too.
    #[serde(skip)]
    pub(crate) archived: (usize, usize),
}

impl ProducerCheckpoint {
    /// Drops everything that depends on the time of an eviction. Up to `pinned_max` old producers
    /// can take the places of newer ones, and one that has returned after its eviction has fewer
    /// batches.
    pub(crate) fn retain_common(&mut self, pinned_max: usize) {
        self.archived.0 = 0;
        let common = PRODUCERS_RETAINED.saturating_sub(pinned_max);
        self.producers.drain(..self.producers.len().saturating_sub(common));
        for (_, _, batches) in &mut self.producers {
            batches.drain(..batches.len().saturating_sub(1));
        }
    }
}

impl Default for Table {
    fn default() -> Self {
        Self::bounded(PRODUCERS_MAX, KEYS_MAX)
    }
}

impl Table {
    /// Creates an empty table with these capacities.
    pub(super) fn bounded(producers_max: usize, keys_max: usize) -> Self {
        Self {
            limits: ProducerTableLimits { producers_max, keys_max },
            clock: 0,
            producers: BTreeMap::new(),
            one_shots: BTreeMap::new(),
            producers_by_age: BTreeMap::new(),
            one_shots_by_age: BTreeMap::new(),
            pinned: BTreeSet::new(),
            archived_producers: ArchivedPrefix::default(),
            archived_keys: ArchivedPrefix::default(),
        }
    }

    /// Classifies a batch according to the table in the module documentation. `in_flight` is the
    /// producer's latest in-flight batch, which is treated as if it were already in the log.
    pub(super) fn classify(
        &self,
        batch: &Sequenced,
        in_flight: Option<&Sequenced>,
    ) -> SequenceVerdict {
        let Some(id) = ProducerId::new(batch.producer_id) else { return SequenceVerdict::Next };
        if id.is_one_shot() {
            return match (self.one_shots.get(&id), in_flight) {
                (Some(one_shot), _) => one_shot.classify(batch),
                (None, Some(in_flight)) => {
                    SequenceVerdict::Rejected(SequenceRejection::OtherRequest {
                        records: in_flight.records(),
                    })
                }
                (None, None) => SequenceVerdict::Next,
            };
        }
        let entry = self.producers.get(&id);
        let newest = match (in_flight, entry) {
            (Some(in_flight), _) => Some((in_flight.epoch, in_flight.next())),
            (None, Some(entry)) => {
                entry.recent.back().map(|committed| (entry.epoch, next_sequence(committed.last)))
            }
            (None, None) => None,
        };
        let Some((epoch, expected)) = newest else { return SequenceVerdict::Next };
        if batch.epoch < epoch {
            return if planted!(EpochUnchecked) {
                SequenceVerdict::Next
            } else {
                SequenceVerdict::Rejected(SequenceRejection::Fenced { epoch })
            };
        }
        if batch.epoch > epoch {
            return if batch.first == 0 {
                SequenceVerdict::Next
            } else {
                SequenceVerdict::Rejected(SequenceRejection::Gap { due: 0 })
            };
        }
        let recent = entry.filter(|entry| entry.epoch == epoch).map(|entry| &entry.recent);
        let is_same = |committed: &&CommittedBatch| {
            committed.first == batch.first && committed.last == batch.last
        };
        if let Some(committed) = recent.into_iter().flatten().find(is_same) {
            return if planted!(DuplicateOnRetry) {
                SequenceVerdict::Next
            } else {
                SequenceVerdict::Duplicate(committed.base_offset)
            };
        }
        if batch.first == expected {
            SequenceVerdict::Next
        } else if batch.is_ahead_of(expected) {
            SequenceVerdict::Rejected(SequenceRejection::Gap { due: expected })
        } else {
            SequenceVerdict::Rejected(SequenceRejection::Stale { due: expected })
        }
    }

    /// Returns the estimated memory usage of the table.
    pub(super) fn memory_usage(&self) -> ProducerMemoryUsage {
        ProducerMemoryUsage {
            producers_bytes: self.producers.len() * PRODUCER_BYTES,
            keys_bytes: self.one_shots.len() * KEY_BYTES,
        }
    }

    /// Returns whether a transactional producer is in the table, or may have been evicted from it.
    pub(super) fn may_have_transacted(&self) -> bool {
        self.producers.len() >= PRODUCERS_RETAINED
            || self.producers.keys().any(|id| id.is_transactional())
    }

    /// Returns the known producers, excluding one-shot producers.
    pub(super) fn summaries(&self) -> Vec<ProducerSummary> {
        let summary = |(id, entry): (&ProducerId, &ProducerStateEntry)| {
            let last_sequence = entry.recent.back()?.last;
            Some(ProducerSummary { id: *id, epoch: entry.epoch, last_sequence })
        };
        self.producers.iter().filter_map(summary).collect()
    }

    /// Returns the stamp of a key.
    pub(super) fn stamp_of(&self, id: ProducerId) -> Option<Stamp> {
        self.one_shots.get(&id)?.stamp
    }

    /// Returns whether a recent key was claimed for records in other partitions.
    pub(super) fn has_recent_claims(&self) -> bool {
        let mut recent = self.one_shots_by_age.values().rev().take(RECENT_KEYS);
        recent.any(|id| self.one_shots.get(id).is_some_and(|it| it.records == 0))
    }

    /// Returns whether the table has state for the producer.
    pub(super) fn contains(&self, id: ProducerId) -> bool {
        self.producers.contains_key(&id) || self.one_shots.contains_key(&id)
    }

    /// Applies a committed batch. Accepts any batch, including one that a correct leader would not
    /// have proposed.
    pub fn apply(&mut self, batch: &Sequenced, base_offset: Offset) {
        let Some(id) = ProducerId::new(batch.producer_id) else { return };
        self.record(id, batch, base_offset);
        enforce(|| self.check_after_apply(id));
    }

    fn record(&mut self, id: ProducerId, batch: &Sequenced, base_offset: Offset) {
        self.clock += 1;
        if id.is_one_shot() {
            let stamp = Stamp::of(batch);
            let records = records_of(batch);
            self.insert_one_shot(
                id,
                OneShotBatch { stamp, records, base_offset, last_write: self.clock },
            );
            return;
        }
        let committed = CommittedBatch { first: batch.first, last: batch.last, base_offset };
        let mut entry = match self.producers.remove(&id) {
            Some(entry) => {
                self.producers_by_age.remove(&entry.last_write);
                self.archived_producers.remove(entry.last_write);
                entry
            }
            None => {
                ProducerStateEntry { epoch: batch.epoch, recent: VecDeque::new(), last_write: 0 }
            }
        };
        if entry.epoch != batch.epoch {
            entry.epoch = batch.epoch;
            entry.recent.clear();
        }
        if entry.recent.len() == RETAINED_BATCHES {
            entry.recent.pop_front();
        }
        entry.recent.push_back(committed);
        entry.last_write = self.clock;
        self.insert_producer(id, entry);
    }

    /// Returns the table in its checkpoint format.
    pub fn checkpoint(&self) -> ProducerCheckpoint {
        let producers = self
            .producers_by_age
            .values()
            .filter_map(|(id, _)| Some((id, self.producers.get(id)?)));
        let one_shots =
            self.one_shots_by_age.values().filter_map(|id| Some((id, self.one_shots.get(id)?)));
        let mut stamps: Vec<_> = one_shots.clone().map(|(_, one_shot)| one_shot.stamp).collect();
        if stamps.iter().all(Option::is_none) {
            stamps.clear();
        }
        ProducerCheckpoint {
            stamps,
            archived: (self.archived_producers.len, self.archived_keys.len),
            producers: producers
                .map(|(id, entry)| (id.get(), entry.epoch, entry.recent.iter().copied().collect()))
                .collect(),
            keys: one_shots
                .map(|(id, one_shot)| (id.get(), one_shot.records, one_shot.base_offset))
                .collect(),
        }
    }

    /// Restores a table from its checkpoint format.
    pub fn from_checkpoint(checkpoint: ProducerCheckpoint) -> io::Result<Self> {
        let invalid = |message: String| io::Error::new(io::ErrorKind::InvalidData, message);
        let checked_id = |id: i64, one_shot: bool| {
            ProducerId::new(id)
                .filter(|id| id.is_one_shot() == one_shot)
                .ok_or_else(|| invalid(format!("invalid producer id {id} in the checkpoint")))
        };
        let mut table = Self::default();
        for (id, epoch, recent) in checkpoint.producers {
            if recent.is_empty() || recent.len() > RETAINED_BATCHES {
                return Err(invalid(format!("producer {id} with {} batches", recent.len())));
            }
            table.clock += 1;
            let entry =
                ProducerStateEntry { epoch, recent: recent.into(), last_write: table.clock };
            table.insert_producer(checked_id(id, false)?, entry);
        }
        let mut stamps = checkpoint.stamps.into_iter();
        for (id, records, base_offset) in checkpoint.keys {
            let stamp = stamps.next().flatten();
            table.clock += 1;
            let entry = OneShotBatch { stamp, records, base_offset, last_write: table.clock };
            table.insert_one_shot(checked_id(id, true)?, entry);
        }
        let (producers, keys) = checkpoint.archived;
        table.archived_producers = ArchivedPrefix::first(producers, &table.producers_by_age);
        table.archived_keys = ArchivedPrefix::first(keys, &table.one_shots_by_age);
        enforce(|| table.check_invariants());
        Ok(table)
    }

    fn insert_producer(&mut self, id: ProducerId, entry: ProducerStateEntry) {
        let now = Instant::now();
        self.producers_by_age.insert(entry.last_write, (id, now));
        self.producers.insert(id, entry);
        while let Some((age, (id, last_write))) = self.oldest_unpinned() {
            let has_expired = self.producers.len() > PRODUCERS_RETAINED
                && now - last_write >= PRODUCER_EXPIRATION;
            if !has_expired && self.producers.len() <= self.limits.producers_max {
                break;
            }
            self.producers_by_age.remove(&age);
            self.archived_producers.remove(age);
            self.producers.remove(&id);
        }
    }

    /// Returns the entry of `producers_by_age` that is evicted next, if the table is large enough
    /// to evict any.
    fn oldest_unpinned(&self) -> Option<(u64, (ProducerId, Instant))> {
        if self.producers.len() <= PRODUCERS_RETAINED.min(self.limits.producers_max) {
            return None;
        }
        let mut entries = self.producers_by_age.iter().map(|(age, entry)| (*age, *entry));
        if planted!(OpenProducerEvicted) {
            return entries.next();
        }
        entries.find(|(_, (id, _))| !self.pinned.contains(id))
    }

    /// Returns the producers that are exempt from eviction.
    pub(super) fn pinned(&self) -> &BTreeSet<ProducerId> {
        &self.pinned
    }

    /// Sets whether a producer is exempt from eviction.
    pub(super) fn set_pinned(&mut self, id: ProducerId, is_pinned: bool) {
        if is_pinned {
            self.pinned.insert(id);
        } else {
            self.pinned.remove(&id);
        }
    }

    fn insert_one_shot(&mut self, id: ProducerId, entry: OneShotBatch) {
        if let Some(previous) = self.one_shots.insert(id, entry) {
            self.one_shots_by_age.remove(&previous.last_write);
            self.archived_keys.remove(previous.last_write);
        }
        self.one_shots_by_age.insert(entry.last_write, id);
        if self.one_shots.len() > self.limits.keys_max
            && let Some((age, oldest)) = self.one_shots_by_age.pop_first()
        {
            self.archived_keys.remove(age);
            self.one_shots.remove(&oldest);
        }
    }
}

/// Returns the next sequence number, wrapping from `i32::MAX` to 0.
fn next_sequence(sequence: i32) -> i32 {
    sequence.checked_add(1).unwrap_or(0)
}

#[cfg(test)]
#[path = "table_tests.rs"]
mod tests;
