//! Parks dead, scheduled and delayed jobs, and drops the copies that are no longer needed.

use super::Dispatcher;
use crate::queue::parked::ParkedJob;
use crate::queue::progress::{Failed, STATE_BYTES_MAX, Status};
use crate::queue::schedule::Slot;
use protocol::batch::RecordBatch;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;

/// The size of all queue state in a partition at which no more jobs are parked. The rest is left
/// for the jobs in progress.
pub const PARKED_BYTES_MAX: usize = STATE_BYTES_MAX / 2;
/// The maximum number of parked jobs in one read.
const READ_JOBS_MAX: usize = 64;

/// A committed record of the log, and a function that copies it into a batch of its own.
pub struct Candidate<F> {
    pub offset: u64,
    /// The delivery time in its header.
    pub due_ms: Option<i64>,
    pub copy: F,
}

/// The parked jobs of a queue in one partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParkedCount {
    pub jobs: u64,
    /// The number of those that wait for their delivery time.
    pub scheduled: u64,
    /// The first offset that the queue still needs from the log.
    pub first_needed: u64,
}

/// The source of the records from some offset on.
#[derive(Debug)]
pub enum Source {
    /// The log has the records below this offset.
    Log { end: u64 },
    /// These parked jobs come first.
    Parked(Vec<Arc<ParkedJob>>),
    /// The offsets below `end` are neither in the log nor parked.
    Nowhere { end: u64 },
}

impl Dispatcher {
    /// Returns the offset from which the log must be read and passed to [`Self::park`], if a job
    /// that waits long is the first to keep a removal from reaching `end`.
    pub fn next_to_park(&self, end: u64) -> Option<u64> {
        let first = self.first_needed();
        let unfinished = self.progress.unfinished.get(&first);
        let is_in_progress = first >= self.progress.next
            || self.redriven.contains(&first)
            || unfinished.is_some_and(|it| !matches!(it.status, Status::Delayed { .. }));
        (first < end && !is_in_progress).then_some(first)
    }

    /// Parks the jobs that wait long among `records`, which are all committed records in `offsets`.
    /// Stops at the first one that does not fit.
    pub fn park(
        &mut self,
        mut offsets: Range<u64>,
        records: impl Iterator<Item = Candidate<impl FnOnce() -> RecordBatch>>,
        appended_by_ms: i64,
    ) {
        offsets.end = offsets.end.min(self.progress.next);
        let end = offsets.end;
        let mut records = records.take_while(|record| record.offset < end).peekable();
        let first_record = records.peek().map_or(end, |record| record.offset);
        self.forget_absent(&(offsets.start..first_record));
        for Candidate { offset, due_ms, copy } in records {
            if self.is_parked(offset) || !self.waits_long(offset, due_ms) {
                continue;
            }
            let job = ParkedJob::new(&copy(), due_ms, appended_by_ms);
            if self.other_bytes + self.state_bytes() + job.bytes() > PARKED_BYTES_MAX {
                offsets.end = offset;
                break;
            }
            self.set_parked(offset, Some(Arc::new(job)));
        }
        // An import may have added earlier scheduled jobs since the read began. They are not
        // parked, so the mark must not pass them.
        let unparked = self.schedule.stored().first_span_from(self.progress.parked.scheduled_below);
        if unparked.is_some_and(|first| offsets.contains(&first)) {
            self.set_scheduled_below(offsets.end);
        }
    }

    /// Drops the copies of finished jobs, and of those that were appended by `expired_by_ms`. An
    /// unfinished job then depends on the log again, and expires if that has lost it.
    pub fn unpark(&mut self, expired_by_ms: i64) {
        let mut dropped = Vec::new();
        let mut has_expired = false;
        for (offset, job) in &self.progress.parked.jobs {
            let is_needed = self.is_needed(*offset, job.due_ms);
            if !is_needed || job.appended_by_ms <= expired_by_ms {
                dropped.push(*offset);
                has_expired |= is_needed;
            }
        }
        for offset in dropped {
            self.set_parked(offset, None);
            self.swept_to = None;
        }
        let scheduled_below = self.progress.parked.scheduled_below;
        if has_expired {
            self.schedule.compacted_below(scheduled_below);
        }
        let first_span = self.schedule.stored().first_span_from(0);
        if has_expired || first_span.is_none_or(|first| first >= scheduled_below) {
            self.set_scheduled_below(0);
        }
    }

    pub fn has_parked(&self) -> bool {
        !self.progress.parked.jobs.is_empty() || self.progress.parked.scheduled_below > 0
    }

    pub fn is_parked(&self, offset: u64) -> bool {
        self.progress.parked.has(offset)
    }

    /// Counts the parked jobs that are not finished.
    pub fn count_parked(&self) -> ParkedCount {
        let mut count = ParkedCount { first_needed: self.first_needed(), ..ParkedCount::default() };
        for (offset, job) in &self.progress.parked.jobs {
            let is_future = job.due_ms > Some(self.wall_ms);
            count.jobs += u64::from(self.is_needed(*offset, job.due_ms));
            count.scheduled += u64::from(is_future && self.is_pending(*offset, job.due_ms));
        }
        count
    }

    /// Returns the source of the records from an offset on, with a log that starts at `log_start`.
    pub fn source(&self, from: u64, log_start: u64) -> Source {
        let jobs = &self.progress.parked.jobs;
        let next_parked = jobs.range(from..).next().map_or(u64::MAX, |(offset, _)| *offset);
        if next_parked == from {
            let adjacent = jobs.range(from..log_start.max(from + 1)).take(READ_JOBS_MAX);
            Source::Parked(adjacent.map(|(_, job)| Arc::clone(job)).collect())
        } else if from < log_start && !jobs.is_empty() {
            Source::Nowhere { end: next_parked.min(log_start) }
        } else {
            // Compaction may have removed the next parked record, which a read must not take for a
            // gap.
            Source::Log { end: next_parked }
        }
    }

    /// Returns the ranges below `log_start` that have no parked job.
    pub(super) fn unparked_below(&self, log_start: u64) -> Vec<Range<u64>> {
        let parked = self.progress.parked.jobs.range(..log_start).map(|(offset, _)| *offset);
        let starts = std::iter::once(0).chain(parked.clone().map(|offset| offset + 1));
        let ranges = starts.zip(parked.chain([log_start])).map(|(start, end)| start..end);
        ranges.filter(|range| !range.is_empty()).collect()
    }

    /// Makes the schedule recount the trimmed records that may not have been parked.
    pub(super) fn recount_unparked(&mut self, log_start: u64, is_loss: bool) {
        let unparked = self.progress.parked.scheduled_below..log_start.min(self.progress.next);
        if self.schedule.recount(&unparked, is_loss) {
            self.set_scheduled_below(unparked.end);
        }
    }

    fn first_needed(&self) -> u64 {
        self.progress.first_needed(self.schedule.stored(), self.settings.keeps_dead_letters())
    }

    fn is_pending(&self, offset: u64, due_ms: Option<i64>) -> bool {
        due_ms.is_some_and(|due_ms| self.is_waiting(Slot { due_ms, offset }))
    }

    fn waits_long(&self, offset: u64, due_ms: Option<i64>) -> bool {
        if let Some(record) = self.progress.unfinished.get(&offset) {
            return matches!(record.status, Status::Delayed { .. });
        }
        match self.progress.failed.get(&offset) {
            Some(Failed::Dead) => !self.settings.keeps_dead_letters(),
            Some(Failed::Redriven) => false,
            None => self.is_pending(offset, due_ms),
        }
    }

    fn is_needed(&self, offset: u64, due_ms: Option<i64>) -> bool {
        self.progress.unfinished.contains_key(&offset)
            || self.redriven.contains(&offset)
            || self.waits_long(offset, due_ms)
    }

    /// Drops the dead and delayed jobs in offsets that have no record. Nothing can deliver them,
    /// and they would hold the log for ever.
    fn forget_absent(&mut self, gap: &Range<u64>) {
        if gap.is_empty() {
            return;
        }
        for run in self.failed_in(gap, Failed::Dead) {
            self.set_failed(run, None);
        }
        let unfinished = self.progress.unfinished.range(gap.clone());
        let delayed = unfinished.filter(|(_, it)| matches!(it.status, Status::Delayed { .. }));
        let delayed: Vec<u64> = delayed.map(|(offset, _)| *offset).collect();
        for offset in delayed {
            self.set(offset, None);
        }
    }

    fn set_parked(&mut self, offset: u64, job: Option<Arc<ParkedJob>>) {
        let jobs = &mut self.progress.parked.jobs;
        self.parked_bytes -= jobs.remove(&offset).map_or(0, |previous| previous.bytes());
        if let Some(job) = job {
            self.parked_bytes += job.bytes();
            jobs.insert(offset, job);
        }
        self.changes.parked.insert(offset);
    }

    fn set_scheduled_below(&mut self, offset: u64) {
        let previous = std::mem::replace(&mut self.progress.parked.scheduled_below, offset);
        self.changes.has_new_parked |= previous != offset;
    }
}
