//! Cancels scheduled records, or makes them ready before their time.
//!
//! A job can be changed while it is unread or pending. No worker can have received it then, so a
//! cancellation that succeeds came in time.

use super::Dispatcher;
use crate::queue::jobs::{Mark, WORD_OFFSETS, word_start};
use crate::queue::progress::{Progress, Status};
use crate::queue::schedule::Slot;
use protocol::api::JobStatus;
use std::ops::Range;
use storage::planted;

/// The maximum number of words of marks in one queue and partition.
const WORDS_MAX: usize = 32_768;
/// The number of words that a queue may have even if its partition's state is at its limit.
const WORDS_MIN: usize = 16;

impl Dispatcher {
    /// Marks the committed record in a slot, and returns its status. Repeating the call
    /// gives the same result.
    pub fn mark(&mut self, slot: Slot, key_hash: Option<u32>, mark: Mark) -> JobStatus {
        let Slot { due_ms, offset } = slot;
        let is_unread = offset >= self.first_unread();
        match (self.progress.jobs.marks.get(offset), mark) {
            (Some(Mark::Cancelled), _) => return JobStatus::Cancelled,
            (Some(Mark::Hastened), Mark::Hastened) => return JobStatus::Ready,
            (Some(Mark::Hastened), Mark::Cancelled) if !is_unread => return JobStatus::TooLate,
            (None, _) if !self.is_waiting(slot) => return self.status_of_passed(slot),
            _ => {}
        }
        let is_new_word = !self.progress.jobs.marks.0.contains_key(&word_start(offset));
        let grows = mark == Mark::Hastened && !is_unread && self.is_crowded() && self.room() == 0;
        if grows || (is_new_word && !self.make_room_for_word()) {
            return JobStatus::OverLimit;
        }
        if planted!(CancelledDelivered) && mark == Mark::Cancelled {
            return JobStatus::Cancelled;
        }

        self.progress.jobs.marks.set(offset, due_ms, mark);
        self.changes.words.insert(word_start(offset));
        self.leave_source();
        if !is_unread {
            self.schedule.remove(slot);
        }
        match mark {
            Mark::Cancelled => JobStatus::Cancelled,
            Mark::Hastened if is_unread => JobStatus::Ready,
            Mark::Hastened => {
                let released_ms = due_ms.min(self.wall_ms);
                self.add_unfinished(offset, key_hash, Status::Waiting, Some(released_ms));
                JobStatus::Ready
            }
        }
    }

    /// Returns whether the scheduled record in a slot has neither been taken for delivery nor
    /// marked.
    pub fn is_waiting(&self, slot: Slot) -> bool {
        (slot.offset >= self.first_unread() || self.schedule.contains(slot))
            && self.progress.jobs.marks.get(slot.offset).is_none()
    }

    /// Returns the ranges of the log that have pending records, in order, each with an upper bound
    /// on its delivery times.
    pub fn scheduled_ranges(&self) -> impl Iterator<Item = (Range<u64>, i64)> {
        self.schedule.spans()
    }

    /// Returns the earliest delivery time of the pending records. It may be too early until a span
    /// has been read again.
    pub fn next_due_ms(&self) -> Option<i64> {
        self.schedule.next_due_ms()
    }

    /// Drops the marks of trimmed records. Those of unread ones are needed to count the expired,
    /// and those of parked ones keep a read of their span from finding them pending again.
    pub(super) fn trim_marks(&mut self, log_start: u64) {
        let Some(last) = log_start.min(self.progress.next).checked_sub(WORD_OFFSETS) else {
            return;
        };
        let Progress { jobs, parked, .. } = &mut self.progress;
        let trimmed = jobs.marks.0.extract_if(..=last, |start, _| {
            parked.jobs.range(*start..*start + WORD_OFFSETS).next().is_none()
        });
        self.changes.words.extend(trimmed.map(|(start, _)| start));
    }

    /// Returns the status of a record that has no mark and is not waiting.
    fn status_of_passed(&self, slot: Slot) -> JobStatus {
        let Slot { offset, .. } = slot;
        if self.progress.unfinished.contains_key(&offset) || self.has_dead(&(offset..offset + 1)) {
            JobStatus::TooLate
        } else if offset < self.progress.jobs.forgotten_below {
            JobStatus::Unknown
        } else if self.schedule.has_passed(slot) {
            JobStatus::TooLate
        } else {
            // The queue started after the record.
            JobStatus::NotFound
        }
    }

    /// Forgets the oldest word that is no longer needed, if the marks are at their limit. Returns
    /// whether another word can be added.
    fn make_room_for_word(&mut self) -> bool {
        let words = &self.progress.jobs.marks.0;
        if words.len() < if self.is_crowded() { WORDS_MIN } else { WORDS_MAX } {
            return true;
        }
        // Keep a word in a gap between two spans, because merging the spans can cover the gap
        // again.
        let next = self.progress.next;
        let first_pending = self.schedule.spans().next().map_or(next, |(span, _)| span.start);
        let unneeded = words.iter().find(|(start, word)| {
            let end = *start + WORD_OFFSETS;
            let last = Slot { due_ms: word.last_due_ms, offset: end - 1 };
            end <= first_pending || (end <= next && self.schedule.has_passed(last))
        });
        let Some(start) = unneeded.map(|(start, _)| *start) else { return false };
        let jobs = &mut self.progress.jobs;
        jobs.marks.0.remove(&start);
        jobs.forgotten_below = jobs.forgotten_below.max(start + WORD_OFFSETS);
        self.changes.words.insert(start);
        true
    }
}
