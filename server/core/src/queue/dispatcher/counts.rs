//! The number of records in each state.

use super::{Dispatcher, count, total};
use crate::queue::progress::{Failed, Progress};
use protocol::api::QueueCounts;
use std::ops::Range;

/// The number of records in the unread part of the log at some moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnreadCount {
    pub offsets: Range<u64>,
    pub records: u64,
    /// How many of them the queue's delay or their own delivery time holds back.
    pub too_recent: u64,
    /// The number of records that were admitted before that moment.
    admitted: u64,
}

impl Dispatcher {
    /// Returns the unread offsets that a trim has removed, and whose records are not counted yet.
    pub fn uncounted(&self) -> Option<Range<u64>> {
        Some(self.progress.next..self.expired_below).filter(|offsets| !offsets.is_empty())
    }

    /// Counts the `records` in the offsets of [`Self::uncounted`] as expired and passes them,
    /// unless that is done already.
    pub fn count_expired(&mut self, offsets: &Range<u64>, records: u64) {
        if self.progress.next == offsets.start {
            self.skip(offsets.clone());
            let cancelled = self.progress.jobs.marks.cancelled_in(offsets);
            self.progress.totals.expired += records.saturating_sub(cancelled);
        }
    }

    /// Returns the first unread offset that no trim has removed.
    pub(super) fn first_unread(&self) -> u64 {
        self.progress.next.max(self.expired_below)
    }

    /// Returns the unread part of a log that is stable below `end`, as if each of its offsets had a
    /// record.
    pub fn unread(&self, end: u64) -> UnreadCount {
        let offsets = self.first_unread()..end.max(self.first_unread());
        UnreadCount {
            records: offsets.end - offsets.start,
            offsets,
            too_recent: 0,
            admitted: self.admitted,
        }
    }

    /// Adopts the exact numbers of records in a result of [`Self::unread`].
    pub fn set_unread(&mut self, counted: UnreadCount) {
        self.unread = Some(counted);
    }

    /// Returns the offset below which all records are finished.
    pub fn start_offset(&self) -> u64 {
        let unfinished = self.progress.unfinished.keys().next().copied();
        let redriven = self.redriven.first().map(|run| run.start);
        [unfinished, redriven, self.schedule.first_offset()]
            .into_iter()
            .flatten()
            .fold(self.first_unread(), u64::min)
    }

    /// Returns the first record of each kind that is ready, or would be once it is read. One of
    /// them has waited longest.
    pub fn first_ready(&self, end: u64) -> [Option<u64>; 4] {
        let unread =
            Some(self.first_unread()).filter(|next| *next < end && self.held_until_ms().is_none());
        [
            self.ready.first().copied(),
            self.redriven.first().map(|run| run.start),
            self.due_offset(),
            unread,
        ]
    }

    /// Returns the number of records that wait for the delivery time in their header.
    pub fn scheduled(&self) -> u64 {
        let (pending, due) = self.schedule.counts(self.wall_ms);
        pending - due
    }

    /// Counts the records of a log that is stable below `end`.
    pub fn counts(&self, end: u64) -> QueueCounts {
        let Progress { unfinished, totals, .. } = &self.progress;
        let failed = |state| total(&self.failed_in(&(0..u64::MAX), state));
        let waiting = count(unfinished.len() - self.timers.len() - self.dying.len());
        let (pending, due) = self.schedule.counts(self.wall_ms);
        let cancelled = self.progress.jobs.marks.cancelled_in(&(self.first_unread()..end));
        let unread = self.unread_records(end).saturating_sub(cancelled);
        let too_recent = match (self.held_until_ms(), &self.unread) {
            (Some(_), _) => unread,
            (None, Some(counted)) => counted.too_recent.min(unread),
            (None, None) => 0,
        };
        QueueCounts {
            ready: waiting + failed(Failed::Redriven) + due + (unread - too_recent),
            locked: self.locked,
            delayed: self.delayed() + (pending - due) + too_recent,
            dying: count(self.dying.len()),
            dead: failed(Failed::Dead),
            acknowledged_total: totals.acknowledged,
            dead_total: totals.dead,
            expired_total: totals.expired,
        }
    }

    /// Returns the number of unfinished records that wait for a delay to end.
    pub(super) fn delayed(&self) -> u64 {
        count(self.timers.len()) - self.locked
    }

    /// Returns the number of unread records below `end`. Offsets beyond the last count are taken
    /// for records.
    fn unread_records(&self, end: u64) -> u64 {
        let next = self.first_unread();
        let Some(counted) = self.unread.as_ref().filter(|it| next < it.offsets.end) else {
            return end.saturating_sub(next);
        };
        let left = counted.records.saturating_sub(self.admitted.saturating_sub(counted.admitted));
        left.min(counted.offsets.end - next) + end.saturating_sub(counted.offsets.end)
    }
}
