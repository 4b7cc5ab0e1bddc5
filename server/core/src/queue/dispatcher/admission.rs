//! Takes records from the log and from the schedule, and drops those that a trim has removed.
//!
//! An ordered queue takes records in the order in which a worker that is always waiting would get
//! them: a due record goes before the first unread one whose timestamp is not earlier than its
//! delivery time. Any other queue takes turns between the two, so that neither starves.

use super::{Dispatcher, count, total};
use crate::queue::jobs::{Mark, Turn};
use crate::queue::progress::{Failed, Status, Unfinished};
use crate::queue::schedule::{Slot, SpanScan};
use crate::queue::settings::UNFINISHED_MAX;
use protocol::partitioner::murmur2;
use std::ops::Range;
use storage::planted;

/// The number of unfinished records that a queue may have even if its partition's state is at its
/// limit.
const UNFINISHED_MIN: usize = 64;
/// How far a timestamp may be ahead of the clock before its record stops holding back the later
/// ones.
const CLOCK_SKEW_MS_MAX: i64 = 1000;
/// How long before their delivery time a new leader reads scheduled records again.
pub(super) const SCAN_AHEAD_MS: i64 = 60_000;
/// The number of records after which a queue without an order changes between due and unread ones.
const RUN_RECORDS: u64 = 64;

/// The next step towards a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// The record can be locked. A last delivery goes `alone`, so that a record which crashes its
    /// worker does not take others with it.
    Deliver { offset: u64, alone: bool },
    /// The log must be read from this offset, and the result passed to [`Dispatcher::admit`] or
    /// [`Dispatcher::skip`].
    Read(u64),
}

/// What decides when a record that was read can be delivered.
#[derive(Debug, Clone, Copy, Default)]
pub struct Arrival<'a> {
    pub key: Option<&'a [u8]>,
    pub timestamp: i64,
    /// The delivery time in its header.
    pub due_ms: Option<i64>,
}

/// An unread record that holds back all later ones, which takes no state however many they are.
#[derive(Debug, Clone, Copy)]
pub(super) struct HeldRecord {
    offset: u64,
    until_ms: i64,
    /// The queue's delay that `until_ms` is based on.
    delay_ms: u64,
}

/// An unread record of an ordered queue, with the time from which it could have been delivered.
#[derive(Debug, Clone, Copy)]
pub(super) struct PeekedRecord {
    offset: u64,
    since_ms: i64,
}

impl Dispatcher {
    /// Returns the next step towards a delivery from a log that is stable below `end`, or `None` if
    /// there is none.
    pub fn next(&self, end: u64) -> Option<Next> {
        self.next_readable(end, &[])
    }

    /// Like [`Self::next`], but passes over the records that are `unreadable` for the moment.
    pub fn next_readable(&self, end: u64, unreadable: &[Range<u64>]) -> Option<Next> {
        if self.locked >= self.settings.locks_max {
            return None;
        }
        let is_readable = |offset: &u64| !unreadable.iter().any(|it| it.contains(offset));
        let is_ordered = self.settings.order_by_key;
        let mut redriven =
            self.redriven.iter().map(|run| run.start).take_while(|_| self.room() > 0);
        // A redriven record may have to go before a ready one with the same key, and only a read
        // shows its key.
        if is_ordered && let Some(offset) = redriven.next() {
            return is_readable(&offset).then_some(Next::Read(offset));
        }
        if let Some(offset) = self.ready.iter().copied().find(is_readable) {
            let deliveries = self.progress.unfinished.get(&offset)?.deliveries;
            let alone = deliveries > 0 && deliveries >= self.settings.deliveries_max - 1;
            return Some(Next::Deliver { offset, alone });
        }
        let due = self.due_offset().filter(|_| self.room() > 0 && !self.has_too_many_dead());
        let unread = self.next_unread(end);
        let candidates = if is_ordered {
            // `next_unread` returns `None` if a due record must be delivered first.
            [unread.or(due), None]
        } else if (self.taken / RUN_RECORDS).is_multiple_of(2) {
            [due, unread]
        } else {
            [unread, due]
        };
        redriven.chain(candidates.into_iter().flatten()).find(is_readable).map(Next::Read)
    }

    /// Releases the due records that are `unreadable`, so that they do not hold back the schedule.
    /// Half of the room stays free for the records that can be read.
    pub fn release_unreadable(&mut self, unreadable: &[Range<u64>]) {
        while let Some(offset) = self.due_offset()
            && unreadable.iter().any(|it| it.contains(&offset))
            && !self.settings.order_by_key
            && self.room() > UNFINISHED_MAX / 2
        {
            self.admit(offset, Arrival::default());
        }
    }

    /// Passes a gap like [`Self::skip`], and counts its `discarded` records as expired. The unread
    /// ones are counted by their offsets, because nothing else is known of them.
    pub fn skip_gap(&mut self, gap: Range<u64>, discarded: &[Range<u64>]) {
        for offsets in discarded {
            let lost = offsets.start.max(gap.start)..offsets.end.min(gap.end);
            if lost.is_empty() {
                continue;
            }
            self.progress.totals.expired += if gap.start >= self.progress.next {
                lost.end - lost.start
            } else if self.redriven.contains(&gap.start) {
                total(&self.failed_in(&lost, Failed::Redriven))
            } else {
                u64::from(lost.start == gap.start)
            };
        }
        self.skip(gap);
    }

    /// Returns the first unread offset, if it can be admitted now.
    pub fn next_unread(&self, end: u64) -> Option<u64> {
        let next = self.progress.next;
        let is_blocked = self.uncounted().is_some()
            || self.held_until_ms().is_some()
            || self.waits_for_due()
            || self.has_too_many_dead();
        (next < end && self.room() > 0 && !is_blocked).then_some(next)
    }

    /// Returns how many more records can be admitted. Delayed records count only toward the limit
    /// of the partition.
    pub fn room(&self) -> u64 {
        let unfinished = self.progress.unfinished.len();
        if self.is_crowded() {
            return count(UNFINISHED_MIN.saturating_sub(unfinished));
        }
        UNFINISHED_MAX.saturating_sub(count(unfinished) - self.delayed())
    }

    /// Returns whether a limit holds unread records back.
    pub fn is_at_limit(&self) -> bool {
        self.locked >= self.settings.locks_max || self.room() == 0 || self.has_too_many_dead()
    }

    /// Returns the time until the next record that is not unfinished yet becomes due.
    pub fn ms_until_due(&self) -> Option<u64> {
        let scheduled = self.schedule.next_due_ms().filter(|due_ms| *due_ms > self.wall_ms);
        let due_ms = scheduled.into_iter().chain(self.held_until_ms()).min()?;
        Some(due_ms.abs_diff(self.wall_ms))
    }

    /// Adds the record at the offset of [`Next::Read`].
    pub fn admit(&mut self, offset: u64, arrival: Arrival<'_>) {
        self.taken += 1;
        let key_hash = arrival.key.filter(|_| self.settings.order_by_key).map(murmur2);
        if offset >= self.progress.next {
            if let Some(status) = self.admit_unread(offset, arrival) {
                self.add_unfinished(offset, key_hash, status, None);
            }
            return;
        }
        let released = self.schedule.head().filter(|head| head.offset == offset);
        self.skip(offset..offset + 1);
        self.add_unfinished(offset, key_hash, Status::Waiting, released.map(|slot| slot.due_ms));
    }

    /// Adds a record that has not been delivered. One from the schedule has `released_ms`.
    pub(super) fn add_unfinished(
        &mut self,
        offset: u64,
        key_hash: Option<u32>,
        status: Status,
        released_ms: Option<i64>,
    ) {
        let key = key_hash.filter(|_| self.settings.order_by_key);
        if let Some(due_ms) = released_ms.filter(|_| key.is_some()) {
            self.progress.jobs.turns.insert(offset, Turn { position: self.progress.next, due_ms });
            self.changes.turns.insert(offset);
        }
        self.set(offset, Some(Unfinished { deliveries: 0, key, status }));
    }

    /// Returns the state of a record that is read for the first time, or `None` if it is held,
    /// scheduled or cancelled instead.
    fn admit_unread(&mut self, offset: u64, arrival: Arrival<'_>) -> Option<Status> {
        let mark = self.progress.jobs.marks.get(offset);
        let delay_ms = self.settings.delay_ms;
        let delayed_until =
            (delay_ms > 0).then(|| arrival.timestamp.saturating_add_unsigned(delay_ms));
        let mut due_ms = arrival.due_ms.filter(|_| mark.is_none());
        if planted!(DeliveredEarly) {
            due_ms = None;
        }
        let is_from_future = arrival.timestamp > self.wall_ms.saturating_add(CLOCK_SKEW_MS_MAX);

        let held_until = delayed_until.filter(|_| !is_from_future);
        if let Some(until_ms) = held_until.filter(|until_ms| *until_ms > self.wall_ms) {
            self.held = Some(HeldRecord { offset, until_ms, delay_ms });
            return None;
        }

        let since_ms = delayed_until.unwrap_or(arrival.timestamp);
        self.peeked = Some(PeekedRecord { offset, since_ms });
        if self.waits_for_due() {
            return None;
        }

        self.admitted += 1;
        self.skip(offset..offset + 1);
        if mark == Some(Mark::Cancelled) {
            return None;
        }
        let slot = due_ms.map(|due_ms| Slot { due_ms, offset });
        if let Some(slot) = slot.filter(|slot| !self.schedule.has_passed(*slot)) {
            self.schedule.add(slot, self.is_crowded());
            return None;
        }
        Some(match delayed_until.max(due_ms).filter(|until_ms| *until_ms > self.wall_ms) {
            Some(until_ms) => {
                Status::Delayed { until_ms: self.now_ms.saturating_add(until_ms - self.wall_ms) }
            }
            None => Status::Waiting,
        })
    }

    /// Passes offsets that have no committed record, from that of a [`Next`] on.
    pub fn skip(&mut self, offsets: Range<u64>) {
        if offsets.start >= self.progress.next {
            self.progress.next = offsets.end;
            self.changes.has_advanced = true;
        } else if self.progress.unfinished.contains_key(&offsets.start) {
            self.set(offsets.start, None);
        } else if self.schedule.head().is_some_and(|head| head.offset == offsets.start) {
            self.schedule.release_head();
        } else {
            self.set_failed(offsets, None);
        }
    }

    /// Drops the records below the log start offset that are not parked, and counts the unprocessed
    /// ones as expired if `is_loss`. A locked record stays, because its worker may still finish it,
    /// and a dying one gets its dead letter. Unread offsets are left for [`Self::count_expired`].
    pub fn trim(&mut self, log_start: u64, is_loss: bool) {
        // Every update comes here, and must not visit the parked jobs again.
        if self.swept_to == Some(log_start) {
            return;
        }
        let has_parked = !self.progress.parked.jobs.is_empty();
        let mut removed = Vec::new();
        let mut has_busy = false;
        for (offset, record) in self.progress.unfinished.range(..log_start) {
            match record.status {
                _ if self.is_parked(*offset) => {}
                Status::Waiting | Status::Delayed { .. } => removed.push(*offset),
                Status::Locked { .. } | Status::Dying { .. } => has_busy = true,
            }
        }
        let mut lost = count(removed.len());
        for offset in removed {
            self.set(offset, None);
        }
        if has_parked {
            self.recount_unparked(log_start, is_loss);
        } else {
            lost += self.schedule.trim(log_start, is_loss);
        }
        if self.progress.failed.first_range_value().is_some_and(|(run, _)| run.start < log_start) {
            for offsets in self.unparked_below(log_start) {
                if self.has_dead(&offsets) {
                    lost += total(&self.failed_in(&offsets, Failed::Redriven));
                    self.set_failed(offsets, None);
                }
            }
        }
        if self.first_unread() < log_start {
            self.unread = None;
            self.held = None;
            if is_loss {
                self.expired_below = log_start;
            } else {
                self.skip(self.progress.next..log_start);
            }
        }
        self.trim_marks(log_start);
        self.progress.totals.expired += if is_loss { lost } else { 0 };
        let is_settled = has_parked && !has_busy && self.progress.next >= log_start;
        self.swept_to = is_settled.then_some(log_start);
    }

    /// Records that compaction may have removed scheduled records below `end`.
    pub fn compacted_below(&mut self, end: u64) {
        self.schedule.compacted_below(end);
    }

    /// Returns a part of the log whose scheduled records have to be read again, if there is one.
    pub fn begin_scan(&self) -> Option<SpanScan> {
        let horizon_ms = self.wall_ms.saturating_add(SCAN_AHEAD_MS);
        self.schedule.begin_scan(horizon_ms, &self.progress.jobs.marks)
    }

    /// Returns whether a scheduled record may be due that only such a read can find.
    pub fn waits_for_scan(&self) -> bool {
        self.schedule.next_due_ms().is_some_and(|due_ms| due_ms <= self.wall_ms)
            && self.schedule.head().is_none()
    }

    pub fn finish_scan(&mut self, scan: SpanScan) {
        self.progress.totals.expired += self.schedule.finish_scan(scan);
    }

    /// Returns the end of the wait of the first unread record, if it is too recent.
    pub(super) fn held_until_ms(&self) -> Option<i64> {
        let is_current = |held: &HeldRecord| {
            held.offset == self.progress.next && held.delay_ms == self.settings.delay_ms
        };
        Some(self.held.filter(is_current)?.until_ms).filter(|until_ms| *until_ms > self.wall_ms)
    }

    /// Returns whether a scheduled record has to go before the first unread one.
    fn waits_for_due(&self) -> bool {
        let is_current = |peeked: &PeekedRecord| peeked.offset == self.progress.next;
        self.settings.order_by_key
            && self
                .peeked
                .filter(is_current)
                .zip(self.schedule.next_due_ms())
                .is_some_and(|(peeked, due_ms)| due_ms <= peeked.since_ms.min(self.wall_ms))
    }

    /// Returns the scheduled record to release next, if it is due.
    pub(super) fn due_offset(&self) -> Option<u64> {
        self.schedule.head().filter(|head| head.due_ms <= self.wall_ms).map(|head| head.offset)
    }
}
