//! The producer state of a partition, derived from its committed batches.
//!
//! | producer state | incoming batch | verdict |
//! |---|---|---|
//! | unknown producer | any | append |
//! | known epoch | lower epoch | fenced |
//! | known epoch | higher epoch, sequence 0 | append |
//! | known epoch | higher epoch, another sequence | gap; sequence 0 is expected |
//! | same epoch | one of the last [`REMEMBERED`] batches | duplicate |
//! | same epoch | starts at the expected sequence | append |
//! | same epoch | starts after the expected sequence | gap |
//! | same epoch | starts before the expected sequence | stale: appended long ago, or batched differently |
//! | one-shot, already appended | same record count | duplicate |
//! | one-shot, already appended | different record count | a different request with the same key |
//!
//! Invariants:
//! - The table holds the [`PRODUCERS_KEPT`] producers and the [`KEYS_MAX`] keys that wrote last. This part is the same on all
//!   replicas that have applied the same batches.
//! - It also holds older producers until they have been idle for [`PRODUCER_EXPIRATION`], up to [`PRODUCERS_MAX`] in total.
//!   Each replica measures that time by its own clock, from when it applied the batch or loaded the checkpoint. Replicas may
//!   therefore evict a producer at different times. The log cannot diverge, because only the leader consults the table.
//! - An evicted producer counts as new, so a retry that arrives after the eviction is appended again.

use super::ProducerId;
use protocol::batch::Sequenced;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::io;
use std::time::Duration;
use storage::Offset;
use storage::planted;
use tokio::time::Instant;

/// The number of batches retained per producer, which equals the maximum that a Kafka producer has in flight.
pub const REMEMBERED: usize = 5;
/// The number of most recent producers that never expire.
const PRODUCERS_KEPT: usize = 2048;
/// The maximum number of producers in the table. Each takes up to about 100 bytes in a checkpoint.
const PRODUCERS_MAX: usize = 16_384;
/// The idle time after which a producer expires: the default of Kafka's `producer.id.expiration.ms`.
const PRODUCER_EXPIRATION: Duration = Duration::from_hours(24);
/// The maximum number of `Idempotency-Key` values retained. Each takes about 25 bytes in a checkpoint.
const KEYS_MAX: usize = 8192;

/// The estimated memory per producer with five batches, in bytes.
const PRODUCER_BYTES: usize = 304;
/// The estimated memory per `Idempotency-Key`, in bytes.
const KEY_BYTES: usize = 88;

/// The estimated memory usage of a producer table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Remembered {
    /// The bytes used by producers.
    pub producers_bytes: usize,
    /// The bytes used by `Idempotency-Key` values.
    pub keys_bytes: usize,
}

impl Remembered {
    /// The maximum memory usage of one partition's table.
    pub const MAX: Self =
        Self { producers_bytes: PRODUCERS_MAX * PRODUCER_BYTES, keys_bytes: KEYS_MAX * KEY_BYTES };
}

/// The reason why an idempotent batch is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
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
    /// The `Idempotency-Key` was already used for a request with a different number of records.
    OtherRequest {
        /// The number of records in the original request.
        records: u32,
    },
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fenced { epoch } => {
                write!(f, "this producer has already written with epoch {epoch}")
            }
            Self::Gap { due } => write!(f, "expected sequence {due} from this producer"),
            Self::Stale { due } => write!(
                f,
                "the batch matches none of this producer's last {REMEMBERED} batches; expected sequence {due}"
            ),
            Self::OtherRequest { records } => {
                write!(
                    f,
                    "the Idempotency-Key was already used for {records} records in this partition"
                )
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
    Refused(Refusal),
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
    touched: u64,
}

/// The public description of an idempotent producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Known {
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
    records: u32,
    base_offset: Offset,
    touched: u64,
}

/// The capacity of the table for producers and for keys. The least recently written entries are evicted first.
#[derive(Debug, Clone, Copy)]
struct ProducerTableLimits {
    producers_max: usize,
    keys_max: usize,
}

/// The state of the idempotent producers of a partition.
#[derive(Debug, Clone)]
pub struct Table {
    bounds: ProducerTableLimits,
    /// A logical clock that increases with every batch and orders the entries by their last write.
    clock: u64,
    rows: BTreeMap<ProducerId, ProducerStateEntry>,
    shots: BTreeMap<ProducerId, OneShotBatch>,
    /// Each producer with the time of its last batch, oldest first.
    rows_by_age: BTreeMap<u64, (ProducerId, Instant)>,
    shots_by_age: BTreeMap<u64, ProducerId>,
}

/// The checkpoint format of the table, with the oldest entries first.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    producers: Vec<(i64, i16, Vec<CommittedBatch>)>,
    keys: Vec<(i64, u32, Offset)>,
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
            bounds: ProducerTableLimits { producers_max, keys_max },
            clock: 0,
            rows: BTreeMap::new(),
            shots: BTreeMap::new(),
            rows_by_age: BTreeMap::new(),
            shots_by_age: BTreeMap::new(),
        }
    }

    /// Classifies a batch according to the table in the module documentation. `before` is the producer's latest
    /// in-flight batch, which is treated as if it were already in the log.
    pub(super) fn judge(&self, batch: &Sequenced, before: Option<&Sequenced>) -> SequenceVerdict {
        let Some(id) = ProducerId::new(batch.producer_id) else { return SequenceVerdict::Next };
        if id.is_one_shot() {
            return match (self.shots.get(&id), before) {
                (Some(shot), _) if shot.records == batch.records() => {
                    SequenceVerdict::Duplicate(shot.base_offset)
                }
                (Some(shot), _) => {
                    SequenceVerdict::Refused(Refusal::OtherRequest { records: shot.records })
                }
                (None, Some(before)) => {
                    SequenceVerdict::Refused(Refusal::OtherRequest { records: before.records() })
                }
                (None, None) => SequenceVerdict::Next,
            };
        }
        let row = self.rows.get(&id);
        let newest = match (before, row) {
            (Some(before), _) => Some((before.epoch, before.next())),
            (None, Some(row)) => row.recent.back().map(|kept| (row.epoch, after(kept.last))),
            (None, None) => None,
        };
        let Some((epoch, due)) = newest else { return SequenceVerdict::Next };
        if batch.epoch < epoch {
            return if planted!(EpochUnchecked) {
                SequenceVerdict::Next
            } else {
                SequenceVerdict::Refused(Refusal::Fenced { epoch })
            };
        }
        if batch.epoch > epoch {
            return if batch.first == 0 {
                SequenceVerdict::Next
            } else {
                SequenceVerdict::Refused(Refusal::Gap { due: 0 })
            };
        }
        let recent = row.filter(|row| row.epoch == epoch).map(|row| &row.recent);
        let is_it = |kept: &&CommittedBatch| kept.first == batch.first && kept.last == batch.last;
        if let Some(kept) = recent.into_iter().flatten().find(is_it) {
            return if planted!(DuplicateOnRetry) {
                SequenceVerdict::Next
            } else {
                SequenceVerdict::Duplicate(kept.base_offset)
            };
        }
        if batch.first == due {
            SequenceVerdict::Next
        } else if batch.is_ahead_of(due) {
            SequenceVerdict::Refused(Refusal::Gap { due })
        } else {
            SequenceVerdict::Refused(Refusal::Stale { due })
        }
    }

    /// Returns the estimated memory usage of the table.
    pub(super) fn remembered(&self) -> Remembered {
        Remembered {
            producers_bytes: self.rows.len() * PRODUCER_BYTES,
            keys_bytes: self.shots.len() * KEY_BYTES,
        }
    }

    /// Returns the known producers, excluding one-shot producers.
    pub(super) fn known(&self) -> Vec<Known> {
        let known = |(id, row): (&ProducerId, &ProducerStateEntry)| {
            let last_sequence = row.recent.back()?.last;
            Some(Known { id: *id, epoch: row.epoch, last_sequence })
        };
        self.rows.iter().filter_map(known).collect()
    }

    /// Returns whether the table has state for the producer.
    pub(super) fn knows(&self, id: ProducerId) -> bool {
        self.rows.contains_key(&id) || self.shots.contains_key(&id)
    }

    /// Applies a committed batch. Accepts any batch, including one that a correct leader would not have proposed.
    pub fn apply(&mut self, batch: &Sequenced, base_offset: Offset) {
        let Some(id) = ProducerId::new(batch.producer_id) else { return };
        self.clock += 1;
        if id.is_one_shot() {
            let records = batch.records();
            self.put_shot(id, OneShotBatch { records, base_offset, touched: self.clock });
            return;
        }
        let kept = CommittedBatch { first: batch.first, last: batch.last, base_offset };
        let mut row = match self.rows.remove(&id) {
            Some(row) => {
                self.rows_by_age.remove(&row.touched);
                row
            }
            None => ProducerStateEntry { epoch: batch.epoch, recent: VecDeque::new(), touched: 0 },
        };
        if row.epoch != batch.epoch {
            row.epoch = batch.epoch;
            row.recent.clear();
        }
        if row.recent.len() == REMEMBERED {
            row.recent.pop_front();
        }
        row.recent.push_back(kept);
        row.touched = self.clock;
        self.put_row(id, row);
    }

    /// Returns the table in its checkpoint format.
    pub fn stored(&self) -> Stored {
        let rows = self.rows_by_age.values().filter_map(|(id, _)| Some((id, self.rows.get(id)?)));
        let shots = self.shots_by_age.values().filter_map(|id| Some((id, self.shots.get(id)?)));
        Stored {
            producers: rows
                .map(|(id, row)| (id.get(), row.epoch, row.recent.iter().copied().collect()))
                .collect(),
            keys: shots.map(|(id, shot)| (id.get(), shot.records, shot.base_offset)).collect(),
        }
    }

    /// Restores a table from its checkpoint format.
    pub fn restored(stored: Stored) -> io::Result<Self> {
        let invalid = |what: String| io::Error::new(io::ErrorKind::InvalidData, what);
        let known = |id: i64, one_shot: bool| {
            ProducerId::new(id)
                .filter(|id| id.is_one_shot() == one_shot)
                .ok_or_else(|| invalid(format!("invalid producer id {id} in the checkpoint")))
        };
        let mut table = Self::default();
        for (id, epoch, recent) in stored.producers {
            if recent.is_empty() || recent.len() > REMEMBERED {
                return Err(invalid(format!("producer {id} with {} batches", recent.len())));
            }
            table.clock += 1;
            let row = ProducerStateEntry { epoch, recent: recent.into(), touched: table.clock };
            table.put_row(known(id, false)?, row);
        }
        for (id, records, base_offset) in stored.keys {
            table.clock += 1;
            let shot = OneShotBatch { records, base_offset, touched: table.clock };
            table.put_shot(known(id, true)?, shot);
        }
        Ok(table)
    }

    fn put_row(&mut self, id: ProducerId, row: ProducerStateEntry) {
        let now = Instant::now();
        self.rows_by_age.insert(row.touched, (id, now));
        self.rows.insert(id, row);
        while let Some(oldest) = self.rows_by_age.first_entry() {
            let (id, last_write) = *oldest.get();
            let has_expired =
                self.rows.len() > PRODUCERS_KEPT && now - last_write >= PRODUCER_EXPIRATION;
            if !has_expired && self.rows.len() <= self.bounds.producers_max {
                break;
            }
            oldest.remove();
            self.rows.remove(&id);
        }
    }

    fn put_shot(&mut self, id: ProducerId, shot: OneShotBatch) {
        if let Some(before) = self.shots.insert(id, shot) {
            self.shots_by_age.remove(&before.touched);
        }
        self.shots_by_age.insert(shot.touched, id);
        if self.shots.len() > self.bounds.keys_max
            && let Some((_, oldest)) = self.shots_by_age.pop_first()
        {
            self.shots.remove(&oldest);
        }
    }
}

/// Returns the next sequence number, wrapping from `i32::MAX` to 0.
fn after(sequence: i32) -> i32 {
    sequence.checked_add(1).unwrap_or(0)
}

#[cfg(test)]
#[path = "table_tests.rs"]
mod tests;
