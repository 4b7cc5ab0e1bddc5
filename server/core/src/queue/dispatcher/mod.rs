//! The leader's working copy of a queue's progress in one partition. It decides which record is
//! delivered next and what becomes of it, and collects the changes for the next update.
//!
//! ```text
//!   admission ── takes records from the log and the schedule, and drops those that a trim has
//!                removed
//!   delivery  ── locks records, and applies the decisions of workers and the passing of time
//!   failures  ── dying and dead records, and redrives
//!   control   ── cancels scheduled records, or makes them ready before their time
//!   foresight ── the records that will be read again soon
//!   parking   ── copies the jobs that wait long, so that the log can lose their records
//!   counts    ── the number of records in each state; `record_state` has that of a single one
//!   updates   ── the changes to replicate
//! ```
//!
//! Invariants, besides those of the [progress](super::progress) and the
//! [schedule](super::schedule):
//! - Each index is a function of the unfinished records. Only [`Dispatcher::set`] changes either.
//! - A waiting record is ready unless it is ordered, and another record with its key is locked or
//!   has an earlier turn.
//! - Only a ready record is locked, so a key has one delivery at a time. Every lock and every delay
//!   has a timer.
//! - No update passes trimmed records before they are counted as expired.
//! - Applying all updates so far and the pending changes to the progress that the leader took over
//!   yields the working copy.

mod admission;
mod control;
mod counts;
mod delivery;
mod failures;
mod foresight;
mod invariants;
mod parking;
mod record_state;
mod updates;

pub use admission::{Arrival, Next};
pub(crate) use counts::UnreadCount;
pub use delivery::Disposition;
pub use failures::DEAD_RANGES_MAX;
pub use failures::DyingRecord;
#[cfg(test)]
pub(super) use failures::KEPT_RANGES_MAX;
pub use foresight::Horizon;
pub use parking::{Candidate, PARKED_BYTES_MAX, ParkedCount, Source};
pub use record_state::{RecordProgress, RecordState};

use super::jobs::Turn;
use super::progress::{ENTRY_BYTES, Failed, Holder, Progress, STATE_BYTES_MAX, Status, Unfinished};
use super::schedule::Schedule;
use super::settings::{DELAY_MS_MAX, LOCK_MS, QueueSettings};
use crate::invariants::enforce;
use admission::{HeldRecord, PeekedRecord};
use rangemap::RangeSet;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use storage::planted;
use updates::Changes;

/// The progress of a queue, with indexes over it.
#[derive(Debug, Default)]
pub struct Dispatcher {
    pub settings: Arc<QueueSettings>,
    /// The [size](Self::state_bytes) of the other queues in the partition.
    pub other_bytes: usize,
    /// The progress, except for its schedule.
    progress: Progress,
    schedule: Schedule,
    /// The time for locks and delays, which never steps.
    now_ms: i64,
    /// The time for delivery times and timestamps, which follows the clocks of the cluster.
    wall_ms: i64,
    /// The records that can be delivered.
    ready: BTreeSet<u64>,
    /// The ends of locks and delays, with their offsets.
    timers: BTreeSet<(i64, u64)>,
    /// The key hashes, turns and offsets of the ordered records.
    keys: BTreeSet<(u32, Turn, u64)>,
    /// The key hashes and offsets of those that are locked.
    locked_keys: BTreeSet<(u32, u64)>,
    dying: BTreeSet<u64>,
    redriven: RangeSet<u64>,
    locked: u64,
    /// The length of all causes of death.
    cause_bytes: usize,
    /// The size of the parked jobs.
    parked_bytes: usize,
    /// A log start below which every remaining job is parked, so that a trim to it has no work.
    swept_to: Option<u64>,
    /// The first unread record, while it is too recent to deliver.
    held: Option<HeldRecord>,
    /// The first unread record, if a scheduled one had to go before it.
    peeked: Option<PeekedRecord>,
    /// The number of records that this leader has taken from the log or from the schedule.
    taken: u64,
    changes: Changes,
    /// The end of the unread offsets that a trim has removed. The progress passes them once they
    /// are counted as expired.
    expired_below: u64,
    /// The number of unread records that this leader has admitted.
    admitted: u64,
    unread: Option<UnreadCount>,
}

impl Dispatcher {
    /// Takes over the progress that the previous leader has replicated.
    pub fn new(mut progress: Progress, settings: Arc<QueueSettings>, now_ms: i64) -> Self {
        let unfinished = std::mem::take(&mut progress.unfinished);
        let redriven = progress.failed.iter().filter(|(_, state)| **state == Failed::Redriven);
        let mut dispatcher = Self {
            settings,
            schedule: Schedule::new(std::mem::take(&mut progress.extension.schedule)),
            now_ms,
            wall_ms: now_ms,
            redriven: redriven.map(|(offsets, _)| offsets.clone()).collect(),
            cause_bytes: progress.extension.deaths.values().map(|death| death.cause.len()).sum(),
            parked_bytes: progress.parked.bytes(),
            progress,
            ..Self::default()
        };
        for (offset, record) in unfinished {
            dispatcher.set(offset, Some(dispatcher.inherited(record)));
        }
        dispatcher.changes = Changes::default();
        enforce(|| dispatcher.check_invariants());
        dispatcher
    }

    /// Returns the state in which a new leader continues with a record.
    fn inherited(&self, mut record: Unfinished) -> Unfinished {
        // The previous leader's clock may have been far ahead.
        let cap = |at: i64, duration_ms| at.min(self.now_ms.saturating_add_unsigned(duration_ms));
        match &mut record.status {
            Status::Locked { holder: Holder::Session(_), .. } => record.interrupt(&self.settings),
            Status::Locked { until_ms, .. } => *until_ms = cap(*until_ms, *LOCK_MS.end()),
            Status::Delayed { until_ms } => *until_ms = cap(*until_ms, DELAY_MS_MAX),
            Status::Waiting | Status::Dying { .. } => {}
        }
        if planted!(LocksForgotten) && matches!(record.status, Status::Locked { .. }) {
            record.interrupt(&self.settings);
        }
        if planted!(DeliveriesForgotten) {
            record.deliveries = 0;
        }
        record
    }

    /// Returns what the progress counts toward the size limit of a checkpoint.
    pub fn state_bytes(&self) -> usize {
        let Progress { unfinished, failed, extension, jobs, .. } = &self.progress;
        // A span has twice as many fields as the other entries.
        let entries = unfinished.len()
            + failed.len()
            + extension.deaths.len()
            + jobs.entry_count()
            + 2 * self.schedule.stored().span_count();
        entries * ENTRY_BYTES + self.cause_bytes + self.parked_bytes
    }

    /// Returns whether the state of all queues in the partition is at its limit.
    fn is_crowded(&self) -> bool {
        self.other_bytes + self.state_bytes() >= STATE_BYTES_MAX
    }

    /// Returns the memory of the cached delivery times.
    pub fn schedule_bytes(&self) -> usize {
        self.schedule.cached_bytes()
    }

    fn set_status(&mut self, offset: u64, status: Status) {
        if let Some(&Unfinished { deliveries, key, .. }) = self.progress.unfinished.get(&offset) {
            self.set(offset, Some(Unfinished { deliveries, key, status }));
        }
    }

    /// Replaces the state of a record, and maintains the indexes.
    fn set(&mut self, offset: u64, record: Option<Unfinished>) {
        self.changes.unfinished.insert(offset);
        let previous = match &record {
            Some(record) => self.progress.unfinished.insert(offset, record.clone()),
            None => self.progress.unfinished.remove(&offset),
        };
        if let Some(previous) = &previous {
            self.index(offset, previous, false);
        }
        if let Some(record) = &record {
            self.index(offset, record, true);
        } else if self.progress.jobs.turns.remove(&offset).is_some() {
            self.changes.turns.insert(offset);
        }
        if let Some(key) = record.or(previous).and_then(|record| record.key) {
            self.choose_ready(key);
        }
    }

    /// Adds a record to the indexes or removes it. [`Self::choose_ready`] decides whether an
    /// ordered record is ready.
    fn index(&mut self, offset: u64, record: &Unfinished, is_added: bool) {
        if let Some(key) = record.key {
            let turn = self.turn_of(offset);
            toggle(&mut self.keys, (key, turn, offset), is_added);
        }
        match &record.status {
            Status::Waiting => toggle(&mut self.ready, offset, is_added && record.key.is_none()),
            Status::Delayed { until_ms } => toggle(&mut self.timers, (*until_ms, offset), is_added),
            Status::Locked { until_ms, .. } => {
                toggle(&mut self.timers, (*until_ms, offset), is_added);
                self.locked = if is_added { self.locked + 1 } else { self.locked - 1 };
                if let Some(key) = record.key {
                    toggle(&mut self.locked_keys, (key, offset), is_added);
                }
            }
            Status::Dying { cause, .. } => {
                toggle(&mut self.dying, offset, is_added);
                self.cause_bytes = if is_added {
                    self.cause_bytes + cause.len()
                } else {
                    self.cause_bytes - cause.len()
                };
            }
        }
    }

    /// Returns the turn of an unfinished record. One that has not waited in the schedule comes
    /// after those that were released before it was read.
    fn turn_of(&self, offset: u64) -> Turn {
        let stored = self.progress.jobs.turns.get(&offset).copied();
        stored.unwrap_or(Turn { position: offset, due_ms: i64::MAX })
    }

    /// Returns the first two unfinished records of a key.
    fn first_of(&self, key: u32) -> [Option<u64>; 2] {
        let earliest = (key, Turn { position: 0, due_ms: i64::MIN }, 0);
        let with_key = self.keys.range(earliest..).take_while(|(other, ..)| *other == key);
        let mut offsets = with_key.map(|(.., offset)| *offset);
        [offsets.next(), offsets.next()]
    }

    /// Makes the first record of a key the only one that may be ready. A redriven or scheduled
    /// record can arrive before one that is ready or locked already.
    fn choose_ready(&mut self, key: u32) {
        let is_free = self.locked_keys.range((key, 0)..=(key, u64::MAX)).next().is_none();
        let [first, second] = self.first_of(key);
        if let Some(first) = first {
            let is_waiting =
                self.progress.unfinished.get(&first).is_some_and(|it| it.status == Status::Waiting);
            toggle(&mut self.ready, first, is_free && is_waiting);
        }
        if let Some(second) = second {
            self.ready.remove(&second);
        }
    }
}

impl Unfinished {
    /// Ends a delivery through no fault of its worker, so that a last delivery is repeated.
    pub(super) fn interrupt(&mut self, settings: &QueueSettings) {
        self.deliveries -= u16::from(self.deliveries >= settings.deliveries_max);
        self.status = Status::Waiting;
    }
}

fn toggle<T: Ord>(set: &mut BTreeSet<T>, value: T, is_member: bool) {
    if is_member {
        set.insert(value);
    } else {
        set.remove(&value);
    }
}

fn total(runs: &[Range<u64>]) -> u64 {
    runs.iter().map(|run| run.end - run.start).sum()
}

fn count(len: usize) -> u64 {
    u64::try_from(len).unwrap_or(u64::MAX)
}
