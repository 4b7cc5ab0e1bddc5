//! The replicated progress of the queues that read a partition.
//!
//! Only unfinished records are stored, so neither a backlog nor the records that pass a stuck one
//! take any room. An update states results instead of steps, which makes it safe to repeat. These
//! types are stored in logs and checkpoints: add enum variants at the end.
//!
//! Invariants:
//! - Every unfinished, failed or scheduled record is below `next`, and none is both unfinished and
//!   failed.
//! - A death belongs to a record that is dead.
//! - The spans of the [schedule](super::schedule) do not overlap, and each counts at least one
//!   record.
//! - Those of the [jobs](super::jobs), and of the [parked](super::parked) ones.
//!
//! No constant decides how an update is applied. Only the leader enforces the limits of a queue, so
//! replicas with different limits do not diverge.

use super::jobs::{Jobs, JobsUpdate, Mark};
use super::parked::{Parked, ParkedUpdate};
use super::schedule::{ScheduleUpdate, StoredSchedule};
use crate::invariants::{CheckResult, enforce, ensure, is_small};
use crate::maps::CollectMap;
use parking_lot::Mutex;
use rangemap::RangeMap;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeBounds};
use std::sync::atomic::{AtomicUsize, Ordering};
use storage::planted;
use uuid::Uuid;

/// The estimated memory of an unfinished record or a range of dead ones, including the leader's
/// copy and indexes.
const ENTRY_MEMORY_BYTES: usize = 256;
/// What an unfinished record or a range of dead ones counts toward the size limit of a checkpoint,
/// which takes every integer at its full width.
pub(super) const ENTRY_BYTES: usize = 40;
/// The size at which the queues of a partition stop adding to their state, beyond a small share for
/// each. It is half of the limit of a checkpoint.
pub(super) const STATE_BYTES_MAX: usize = 8 << 20;

/// The holder of a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Holder {
    /// Whoever has a receipt with this token. The lock survives a leader change.
    Receipt(u64),
    /// A Kafka share session. It exists on one broker, so the lock ends with that broker's
    /// leadership.
    Session(u64),
}

impl Holder {
    pub fn token(self) -> u64 {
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
    /// The record has failed and awaits its dead letter. `serial` distinguishes its deaths across
    /// redrives.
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
pub struct Progress {
    /// The first unread offset.
    pub(super) next: u64,
    pub(super) unfinished: BTreeMap<u64, Unfinished>,
    #[serde(with = "ranges")]
    pub(super) failed: RangeMap<u64, Failed>,
    pub(super) totals: Totals,
    /// Stored apart from the other fields, whose format is that of feature level 3.
    #[serde(skip)]
    pub(super) extension: Extension,
    #[serde(skip)]
    pub(super) jobs: Jobs,
    #[serde(skip)]
    pub(super) parked: Parked,
}

/// The part of a queue's progress that requires feature level 4.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extension {
    pub(super) schedule: StoredSchedule,
    /// How the most recent dead records died.
    pub(super) deaths: BTreeMap<u64, Death>,
    /// Where the progress was copied from, until a worker or an operator changes it here.
    pub(super) copied_from: Option<CopySource>,
}

/// The origin of a copied progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopySource {
    pub cluster: Uuid,
    /// The version of the progress in that cluster, unless the copy lacked some of its records.
    pub version: Option<String>,
    /// The number of records that were locked or dying there, and are ready here.
    pub interrupted: u64,
}

/// The circumstances in which a record died.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Death {
    pub at_ms: i64,
    pub deliveries: u16,
    pub cause: Box<str>,
}

/// The changes to an [`Extension`] since the previous update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtensionUpdate {
    pub(super) schedule: ScheduleUpdate,
    pub(super) deaths: Vec<(u64, Option<Death>)>,
    pub(super) copied_from: Option<CopySource>,
}

/// The changes to a queue's progress since the previous update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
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

    pub(super) fn apply(&mut self, update: &Update) {
        self.next = update.next;
        self.totals = update.totals;
        for (first, count, state) in &update.unfinished {
            for offset in run(*first, *count) {
                match state {
                    Some(state) => self.unfinished.insert(offset, state.clone()),
                    None => self.unfinished.remove(&offset),
                };
            }
        }
        for (offsets, state) in &update.failed {
            self.set_failed(offsets.clone(), *state);
        }
    }

    pub(super) fn apply_extension(&mut self, update: ExtensionUpdate) {
        let Extension { schedule, deaths, copied_from } = &mut self.extension;
        schedule.apply(update.schedule);
        for (offset, death) in update.deaths {
            match death {
                Some(death) => deaths.insert(offset, death),
                None => deaths.remove(&offset),
            };
        }
        *copied_from = update.copied_from;
    }

    /// Returns the first offset that the queue may still deliver or redrive from the log. A dead
    /// record counts unless it `has_dead_letters`.
    pub(super) fn first_needed(&self, schedule: &StoredSchedule, has_dead_letters: bool) -> u64 {
        let is_in_log = |offset: &u64| !self.parked.has(*offset);
        let failed = self.failed.iter();
        let failed = failed.filter(|(_, state)| **state == Failed::Redriven || !has_dead_letters);
        let firsts = [
            self.unfinished.keys().copied().find(is_in_log),
            failed.flat_map(|(offsets, _)| offsets.clone()).find(is_in_log),
            schedule.first_span_from(self.parked.scheduled_below),
        ];
        firsts.into_iter().flatten().fold(self.next, u64::min)
    }

    /// Returns the first violated invariant, if there is one.
    pub(super) fn check_invariants(&self) -> CheckResult {
        self.check_unread()?;
        self.check_records(..)?;
        self.extension.schedule.check_invariants(self.next)
    }

    /// Returns the number of unfinished records, ranges of failed ones, deaths, spans, words of
    /// marks and turns.
    pub(super) fn entry_count(&self) -> usize {
        let Extension { schedule, deaths, .. } = &self.extension;
        self.unfinished.len()
            + self.failed.len()
            + deaths.len()
            + schedule.span_count()
            + self.jobs.entry_count()
    }

    fn check_after_apply(&self, update: &Update) -> CheckResult {
        if is_small(self.entry_count()) {
            return self.check_invariants();
        }
        self.check_unread()?;
        let unfinished = update.unfinished.iter().map(|(first, count, _)| run(*first, *count));
        let failed = update.failed.iter().map(|(offsets, _)| offsets.clone());
        for offsets in unfinished.chain(failed).filter(|offsets| !offsets.is_empty()) {
            self.check_records(offsets)?;
        }
        Ok(())
    }

    fn check_unread(&self) -> CheckResult {
        let last_unfinished = self.unfinished.keys().next_back().copied();
        let last_failed = self.failed.last_range_value().map(|(offsets, _)| offsets.end - 1);
        let last_parked = self.parked.jobs.keys().next_back().copied();
        if let Some(last) = last_unfinished.max(last_failed).max(last_parked) {
            ensure!(last < self.next, "the unread record {last} has a state");
        }
        ensure!(self.parked.scheduled_below <= self.next, "unread records count as parked");
        Ok(())
    }

    fn check_records(&self, offsets: impl RangeBounds<u64> + Clone) -> CheckResult {
        for (offset, _) in self.unfinished.range(offsets.clone()) {
            ensure!(
                !self.failed.contains_key(offset),
                "record {offset} is both unfinished and failed"
            );
            let is_cancelled = self.jobs.marks.get(*offset) == Some(Mark::Cancelled);
            ensure!(!is_cancelled, "record {offset} is unfinished although it is cancelled");
        }
        for (offset, _) in self.jobs.turns.range(offsets.clone()) {
            ensure!(
                self.unfinished.contains_key(offset),
                "the finished record {offset} has a turn"
            );
        }
        for (offset, _) in self.extension.deaths.range(offsets) {
            let is_dead = self.failed.get(offset) == Some(&Failed::Dead);
            ensure!(is_dead, "record {offset} has a cause of death but is not dead");
        }
        Ok(())
    }

    pub(super) fn set_failed(&mut self, offsets: Range<u64>, state: Option<Failed>) {
        match state {
            _ if offsets.is_empty() => {}
            Some(state) => self.failed.insert(offsets, state),
            None => self.failed.remove(offsets),
        }
    }
}

/// Returns the offsets of a run in [`Update::unfinished`].
fn run(first: u64, count: u8) -> Range<u64> {
    first..first.saturating_add(count.into())
}

/// Adds the id of the cursor to a violation.
pub(super) fn in_cursor(cursor: u64, result: CheckResult) -> CheckResult {
    result.map_err(|violation| violation.within(format_args!("queue cursor {cursor}")))
}

/// A command in a partition's log. A *cursor* is one run of a queue through the partition, and its
/// id is the metadata revision that subscribed or reset the queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueCommand {
    Update {
        cursor: u64,
        update: Update,
    },
    /// Drops the cursors that no longer exist at a metadata revision.
    Retain {
        revision: u64,
        cursors: BTreeSet<u64>,
    },
    /// Requires feature level 4.
    ExtendedUpdate {
        cursor: u64,
        update: Update,
        extension: ExtensionUpdate,
    },
    /// Requires feature level 6.
    JobUpdate {
        cursor: u64,
        update: Update,
        extension: ExtensionUpdate,
        jobs: JobsUpdate,
    },
    /// Requires feature level 9.
    ParkedUpdate {
        cursor: u64,
        update: Update,
        extension: ExtensionUpdate,
        jobs: JobsUpdate,
        parked: ParkedUpdate,
    },
}

/// The progress of all queues of a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuesCheckpoint {
    /// The latest metadata revision at which cursors were dropped.
    revision: u64,
    cursors: BTreeMap<u64, Progress>,
}

/// The extensions that are in use, by cursor.
pub(crate) type Extensions = BTreeMap<u64, Extension>;

/// The jobs of the cursors that have any.
pub(crate) type JobsByCursor = BTreeMap<u64, Jobs>;

/// The parked jobs of the cursors that have any.
pub(crate) type ParkedByCursor = BTreeMap<u64, Parked>;

impl QueuesCheckpoint {
    pub(crate) fn take_parked(&mut self) -> ParkedByCursor {
        let all = self.cursors.iter_mut().map(|(id, it)| (*id, std::mem::take(&mut it.parked)));
        all.filter(|(_, parked)| *parked != Parked::default()).collect_map()
    }

    pub(crate) fn set_parked(&mut self, all: ParkedByCursor) {
        for (cursor, parked) in all {
            self.cursors.entry(cursor).or_default().parked = parked;
        }
    }

    pub(crate) fn take_jobs(&mut self) -> JobsByCursor {
        let all = self.cursors.iter_mut().map(|(id, it)| (*id, std::mem::take(&mut it.jobs)));
        all.filter(|(_, jobs)| *jobs != Jobs::default()).collect_map()
    }

    pub(crate) fn set_jobs(&mut self, all: JobsByCursor) {
        for (cursor, jobs) in all {
            self.cursors.entry(cursor).or_default().jobs = jobs;
        }
    }

    pub(crate) fn take_extensions(&mut self) -> Extensions {
        let all = self.cursors.iter_mut().map(|(id, it)| (*id, std::mem::take(&mut it.extension)));
        all.filter(|(_, extension)| *extension != Extension::default()).collect_map()
    }

    pub(crate) fn set_extensions(&mut self, extensions: Extensions) {
        for (cursor, extension) in extensions {
            self.cursors.entry(cursor).or_default().extension = extension;
        }
    }
}

/// The queues of one replica as of its last applied entry.
#[derive(Debug, Default)]
pub struct PartitionQueues {
    applied: Mutex<QueuesCheckpoint>,
    /// The size of the working copies of this replica's leaders, as a checkpoint would count it.
    working_bytes: AtomicUsize,
}

impl PartitionQueues {
    pub fn apply(&self, command: QueueCommand) {
        let mut state = self.applied.lock();
        match command {
            QueueCommand::Update { cursor, update } => {
                let progress = state.cursors.entry(cursor).or_default();
                progress.apply(&update);
                enforce(|| in_cursor(cursor, progress.check_after_apply(&update)));
            }
            QueueCommand::ExtendedUpdate { cursor, update, extension } => {
                let progress = state.cursors.entry(cursor).or_default();
                progress.apply(&update);
                progress.apply_extension(extension);
                enforce(|| in_cursor(cursor, progress.check_after_apply(&update)));
            }
            QueueCommand::JobUpdate { cursor, update, extension, jobs } => {
                let progress = state.cursors.entry(cursor).or_default();
                progress.apply(&update);
                progress.apply_extension(extension);
                progress.jobs.apply(jobs);
                enforce(|| in_cursor(cursor, progress.check_after_apply(&update)));
            }
            QueueCommand::ParkedUpdate { cursor, update, extension, jobs, parked } => {
                let progress = state.cursors.entry(cursor).or_default();
                progress.apply(&update);
                progress.apply_extension(extension);
                progress.jobs.apply(jobs);
                progress.parked.apply(parked);
                enforce(|| in_cursor(cursor, progress.check_after_apply(&update)));
            }
            QueueCommand::Retain { revision, cursors } => {
                state.revision = state.revision.max(revision);
                state.cursors.retain(|id, _| *id > revision || cursors.contains(id));
            }
        }
    }

    /// Returns the progress of a cursor that exists at metadata `revision` and starts at `start`.
    /// Returns `None` if that metadata is too old to tell a new cursor from a dropped one.
    pub fn load(&self, cursor: u64, start: u64, revision: u64) -> Option<Progress> {
        let state = self.applied.lock();
        let stored = state.cursors.get(&cursor).cloned();
        (revision >= state.revision).then(|| stored.unwrap_or_else(|| Progress::starting_at(start)))
    }

    /// Returns the first offset that a cursor needs from the log. A dead record counts unless it
    /// `has_dead_letters`. A cursor without progress is at `start`.
    pub fn first_needed(&self, cursor: u64, start: u64, has_dead_letters: bool) -> u64 {
        let state = self.applied.lock();
        let progress = state.cursors.get(&cursor);
        progress.map_or(start, |it| it.first_needed(&it.extension.schedule, has_dead_letters))
    }

    /// Returns the first offset that one of the cursors has not read.
    pub fn first_unread(&self) -> Option<u64> {
        self.applied.lock().cursors.values().map(|progress| progress.next).min()
    }

    pub fn cursors(&self) -> Vec<u64> {
        self.applied.lock().cursors.keys().copied().collect()
    }

    /// Records that a working copy has changed its size, and returns the size of all others.
    pub fn resize(&self, old_bytes: usize, new_bytes: usize) -> usize {
        self.working_bytes.fetch_add(new_bytes.wrapping_sub(old_bytes), Ordering::Relaxed)
            - old_bytes
    }

    /// Returns the estimated memory use, and its limit.
    pub fn memory(&self) -> (usize, usize) {
        let cursors = &self.applied.lock().cursors;
        let bytes = |it: &Progress| it.entry_count() * ENTRY_MEMORY_BYTES + it.parked.bytes();
        let used = cursors.values().map(bytes).sum::<usize>();
        let limit =
            if cursors.is_empty() { 0 } else { STATE_BYTES_MAX / ENTRY_BYTES * ENTRY_MEMORY_BYTES };
        (used, limit.max(used))
    }

    pub(crate) fn checkpoint(&self) -> QueuesCheckpoint {
        let mut checkpoint = self.applied.lock().clone();
        if planted!(UnfinishedNotCheckpointed) {
            checkpoint.cursors.values_mut().for_each(|progress| progress.unfinished.clear());
        }
        if planted!(ParkedNotCheckpointed) {
            checkpoint.take_parked();
        }
        checkpoint
    }

    pub fn restore(&self, checkpoint: QueuesCheckpoint) {
        for (cursor, progress) in &checkpoint.cursors {
            enforce(|| in_cursor(*cursor, progress.check_invariants()));
        }
        *self.applied.lock() = checkpoint;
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
    use crate::invariants::testing::assert_detects;
    use crate::queue::jobs::Turn;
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
    fn a_cursor_needs_its_unread_and_unfinished_records_and_the_only_copies_of_dead_ones() {
        let queues = PartitionQueues::default();
        assert_eq!(queues.first_needed(6, 1, false), 1);
        queues.apply(update(6));
        assert_eq!([false, true].map(|it| queues.first_needed(6, 1, it)), [2, 5]);
        let (unfinished, totals) = (vec![(5, 1, None)], Totals::default());
        let update = Update { next: 7, unfinished, failed: Vec::new(), totals };
        queues.apply(QueueCommand::Update { cursor: 6, update });
        assert_eq!(queues.first_needed(6, 1, true), 7);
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

    #[test]
    fn a_corrupt_progress_is_detected() {
        let valid = || {
            let queues = PartitionQueues::default();
            queues.apply(update(6));
            queues.load(6, 0, 0).unwrap()
        };
        assert_detects(
            valid,
            Progress::check_invariants,
            &[
                ("unread record 5", |progress| progress.next = 5),
                ("unread record 7", |progress| progress.failed.insert(6..8, Failed::Dead)),
                ("record 5 is both", |progress| progress.failed.insert(5..6, Failed::Redriven)),
                ("record 4 has a cause of death", |progress| {
                    let death = Death { at_ms: 0, deliveries: 1, cause: "rejected".into() };
                    progress.extension.deaths.insert(4, death);
                }),
                ("record 5 is unfinished although", |progress| {
                    progress.jobs.marks.set(5, 1, Mark::Cancelled);
                }),
                ("record 6 has a turn", |progress| {
                    progress.jobs.turns.insert(6, Turn { position: 7, due_ms: 1 });
                }),
            ],
        );
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "queue cursor 6: record 2 is both unfinished and failed")]
    fn an_apply_checks_the_records_that_it_touches_in_a_large_progress() {
        let queues = PartitionQueues::default();
        queues.apply(update(6));
        let waiting = Unfinished { deliveries: 0, key: None, status: Status::Waiting };
        let update = Update {
            next: 200,
            unfinished: vec![(0, 200, Some(waiting))],
            failed: Vec::new(),
            totals: Totals::default(),
        };
        queues.apply(QueueCommand::Update { cursor: 6, update });
    }
}
