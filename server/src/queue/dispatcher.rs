//! The leader's working copy of a queue's progress in one partition. It decides which record is delivered next and what
//! becomes of it, and collects the changes for the next update.

use super::progress::{Failed, Holder, Progress, Status, Unfinished, Update};
use super::settings::{DELAY_MS_MAX, LOCK_MS, QueueSettings, UNFINISHED_MAX};
use protocol::api::QueueCounts;
use protocol::partitioner::murmur2;
use rangemap::{RangeMap, RangeSet};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use storage::planted;

/// The maximum number of runs of dead records that a partition remembers for a redrive. The oldest are forgotten.
pub const DEAD_RANGES_MAX: usize = 8192;
/// The number of dying records beyond which further ones lose their reason. It bounds the size of a checkpoint.
const REASONS_MAX: usize = 1000;
const REJECTED: &str = "rejected";

/// What a worker does with a record that it has received.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Disposition {
    /// Finishes the record.
    Acknowledge,
    /// Returns the record for another delivery.
    Release {
        /// The delay in milliseconds, instead of the queue's back-off.
        delay_ms: Option<u64>,
    },
    /// Makes the record dead without further deliveries.
    Reject {
        /// The reason, for the dead letter.
        reason: Option<String>,
    },
    /// Restarts the lock.
    Extend {
        /// The duration from now in milliseconds, instead of the queue's.
        lock_ms: Option<u64>,
    },
    /// Takes back a delivery that never reached the worker, without counting it.
    Unlock,
}

/// The next step towards a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    /// The record can be locked. A last delivery goes `alone`, so that a record which crashes its worker does not take
    /// others with it.
    Deliver { offset: u64, alone: bool },
    /// The log must be read from this offset, and the result passed to [`Dispatcher::admit`] or [`Dispatcher::skip`].
    Read(u64),
}

/// A record that awaits its dead letter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DyingRecord {
    pub(crate) offset: u64,
    pub(crate) deliveries: u16,
    pub(crate) serial: u64,
    pub(crate) cause: Box<str>,
}

/// The progress of a queue, with indexes over it.
#[derive(Debug, Default)]
pub(crate) struct Dispatcher {
    pub(crate) settings: Arc<QueueSettings>,
    progress: Progress,
    now_ms: i64,
    /// The waiting records that no earlier record with the same key holds back.
    ready: BTreeSet<u64>,
    /// The ends of locks and delays, with their offsets.
    timers: BTreeSet<(i64, u64)>,
    /// The key hashes and offsets of the ordered records.
    keys: BTreeSet<(u32, u64)>,
    dying: BTreeSet<u64>,
    redriven: RangeSet<u64>,
    locked: u64,
    /// The changes since the last update.
    changed: BTreeSet<u64>,
    changed_failed: RangeMap<u64, Option<Failed>>,
    has_advanced: bool,
    /// The unread offsets that a trim has removed. No update may pass them before their records are counted as expired.
    uncounted: Vec<Range<u64>>,
    /// The number of unread records that this leader has admitted.
    admitted: u64,
    unread: Option<UnreadCount>,
}

/// The number of records in the unread part of the log at some moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UnreadCount {
    pub(crate) offsets: Range<u64>,
    pub(crate) records: u64,
    /// The number of records that were admitted before that moment.
    admitted: u64,
}

impl Dispatcher {
    /// Takes over the progress that the previous leader has replicated.
    pub(crate) fn new(mut progress: Progress, settings: Arc<QueueSettings>, now_ms: i64) -> Self {
        let unfinished = std::mem::take(&mut progress.unfinished);
        let redriven = progress.failed.iter().filter(|(_, state)| **state == Failed::Redriven);
        let redriven = redriven.map(|(offsets, _)| offsets.clone()).collect();
        let mut dispatcher = Self { settings, progress, now_ms, redriven, ..Self::default() };
        for (offset, mut record) in unfinished {
            if let Status::Locked { holder, .. } = record.status
                && (matches!(holder, Holder::Session(_)) || planted!(LocksForgotten))
            {
                // The worker has not failed, so a last delivery is repeated.
                record.deliveries -=
                    u16::from(record.deliveries >= dispatcher.settings.deliveries_max);
                record.status = Status::Waiting;
            }
            // The previous leader's clock may have been far ahead.
            let cap = |at: i64, duration_ms| at.min(now_ms.saturating_add_unsigned(duration_ms));
            match &mut record.status {
                Status::Locked { until_ms, .. } => *until_ms = cap(*until_ms, *LOCK_MS.end()),
                Status::Delayed { until_ms } => *until_ms = cap(*until_ms, DELAY_MS_MAX),
                Status::Waiting | Status::Dying { .. } => {}
            }
            if planted!(DeliveriesForgotten) {
                record.deliveries = 0;
            }
            dispatcher.set(offset, Some(record));
        }
        dispatcher.changed.clear();
        dispatcher
    }

    /// Advances the time, and ends the locks and delays that are due.
    pub(crate) fn advance_to(&mut self, now_ms: i64) {
        self.now_ms = self.now_ms.max(now_ms);
        while let Some((_, offset)) = self.timers.first().copied().filter(|(at, _)| *at <= now_ms) {
            match self.holder_of(offset) {
                Some(holder) => self.fail_delivery(offset, holder, None, "lock expired"),
                None => self.set_status(offset, Status::Waiting),
            }
        }
    }

    /// Returns when the next lock or delay ends.
    pub(crate) fn next_timer_ms(&self) -> Option<i64> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Returns the next step towards a delivery from a log that is stable below `end`, or `None` if there is none.
    pub(crate) fn next(&self, end: u64) -> Option<Next> {
        if self.locked >= self.settings.locks_max {
            return None;
        }
        if let Some(&offset) = self.ready.first() {
            let deliveries = self.progress.unfinished.get(&offset)?.deliveries;
            let alone = deliveries > 0 && deliveries >= self.settings.deliveries_max - 1;
            return Some(Next::Deliver { offset, alone });
        }
        let offset = self.first_unread();
        (offset < end && !self.is_at_limit()).then_some(Next::Read(offset))
    }

    /// Returns whether a limit holds unread records back.
    pub(crate) fn is_at_limit(&self) -> bool {
        self.locked >= self.settings.locks_max
            || count(self.progress.unfinished.len()) >= UNFINISHED_MAX
    }

    /// Adds the record at the offset of [`Next::Read`].
    pub(crate) fn admit(&mut self, offset: u64, key: Option<&[u8]>) {
        // Later records with the key of a redriven one may already be locked, so it has no place in their order.
        let is_ordered = self.settings.order_by_key && offset >= self.progress.next;
        let key = key.filter(|_| is_ordered).map(murmur2);
        self.admitted += u64::from(offset >= self.progress.next);
        self.skip(offset..offset + 1);
        self.set(offset, Some(Unfinished { deliveries: 0, key, status: Status::Waiting }));
    }

    /// Passes offsets that have no committed record, from that of a [`Next`] or a dying record on.
    pub(crate) fn skip(&mut self, offsets: Range<u64>) {
        if offsets.start >= self.progress.next {
            (self.progress.next, self.has_advanced) = (offsets.end, true);
        } else if self.progress.unfinished.contains_key(&offsets.start) {
            self.set(offsets.start, None);
        } else {
            self.set_failed(offsets, None);
        }
    }

    /// Locks the record of [`Next::Deliver`], and returns its delivery count.
    pub(crate) fn lock(&mut self, offset: u64, holder: Holder, until_ms: i64) -> u16 {
        let Some(record) = self.progress.unfinished.get(&offset) else { return 0 };
        let (deliveries, key) = (record.deliveries.saturating_add(1), record.key);
        self.set(
            offset,
            Some(Unfinished { deliveries, key, status: Status::Locked { holder, until_ms } }),
        );
        deliveries
    }

    /// Takes back a delivery that never left the broker, without counting it.
    pub(crate) fn unlock(&mut self, offset: u64, holder: Holder) {
        if self.holder_of(offset) == Some(holder)
            && let Some(record) = self.progress.unfinished.get(&offset)
        {
            let (deliveries, key) = (record.deliveries.saturating_sub(1), record.key);
            self.set(offset, Some(Unfinished { deliveries, key, status: Status::Waiting }));
        }
    }

    pub(crate) fn holder_of(&self, offset: u64) -> Option<Holder> {
        let status = &self.progress.unfinished.get(&offset)?.status;
        if let Status::Locked { holder, .. } = status { Some(*holder) } else { None }
    }

    /// Returns the unfinished records among `offsets`, or `None` if some of the offsets are unread.
    pub(crate) fn unfinished_in(&self, offsets: Range<u64>) -> Option<Vec<u64>> {
        let is_read = !offsets.is_empty() && offsets.end <= self.progress.next;
        is_read
            .then(|| self.progress.unfinished.range(offsets).map(|(offset, _)| *offset).collect())
    }

    /// Returns whether one of `offsets` has died and was not read again since.
    pub(crate) fn has_dead(&self, offsets: &Range<u64>) -> bool {
        self.progress.failed.overlaps(offsets)
    }

    /// Applies a worker's decision, and returns whether it took effect. An acknowledgement does not need the lock,
    /// because the work is done in any case.
    pub(crate) fn settle(
        &mut self,
        offset: u64,
        holder: Holder,
        disposition: &Disposition,
    ) -> bool {
        match disposition {
            Disposition::Acknowledge => return self.acknowledge(offset),
            _ if self.holder_of(offset) != Some(holder) => return false,
            Disposition::Release { delay_ms } => {
                self.fail_delivery(offset, holder, *delay_ms, "released");
            }
            Disposition::Reject { reason: Some(reason) } if self.dying.len() < REASONS_MAX => {
                self.kill(offset, &format!("{REJECTED}: {reason}"));
            }
            Disposition::Reject { .. } => self.kill(offset, REJECTED),
            Disposition::Unlock => self.unlock(offset, holder),
            Disposition::Extend { lock_ms } => {
                let until_ms = self.lock_end(*lock_ms);
                self.set_status(offset, Status::Locked { holder, until_ms });
            }
        }
        true
    }

    /// Returns the end of a lock that starts now.
    pub(crate) fn lock_end(&self, lock_ms: Option<u64>) -> i64 {
        self.now_ms.saturating_add_unsigned(lock_ms.unwrap_or(self.settings.lock_ms))
    }

    /// Releases all records of a holder that has gone.
    pub(crate) fn release_all(&mut self, holder: Holder) {
        let offsets = self.timers.iter().map(|(_, offset)| *offset);
        let held: Vec<u64> =
            offsets.filter(|offset| self.holder_of(*offset) == Some(holder)).collect();
        for offset in held {
            self.fail_delivery(offset, holder, None, "session ended");
        }
    }

    /// Returns the records that await their dead letter, in order.
    pub(crate) fn dying(&self) -> impl Iterator<Item = DyingRecord> {
        self.dying.iter().filter_map(|&offset| {
            let Unfinished { deliveries, status, .. } = self.progress.unfinished.get(&offset)?;
            let Status::Dying { serial, cause } = status.clone() else { return None };
            Some(DyingRecord { offset, deliveries: *deliveries, serial, cause })
        })
    }

    /// Finishes a failed record, and remembers it for a redrive.
    pub(crate) fn mark_dead(&mut self, offset: u64) {
        if self.progress.unfinished.contains_key(&offset) {
            self.set(offset, None);
            self.set_failed(offset..offset + 1, Some(Failed::Dead));
            self.forget_oldest_dead();
        }
    }

    /// Queues the dead records among `offsets` for a new series of deliveries, and returns their number.
    pub(crate) fn redrive(&mut self, offsets: &Range<u64>) -> u64 {
        let dead = self.failed_in(offsets, Failed::Dead);
        for run in &dead {
            self.set_failed(run.clone(), Some(Failed::Redriven));
        }
        self.forget_oldest_dead();
        total(&dead)
    }

    /// Drops the records below the log start offset, and counts the unprocessed ones as expired if `is_loss`. A locked
    /// record stays, because its worker may still finish it. Unread offsets are left for [`Self::count_expired`].
    pub(crate) fn trim(&mut self, log_start: u64, is_loss: bool) {
        let below = self.progress.unfinished.range(..log_start).map(|(offset, _)| *offset);
        let removed: Vec<u64> = below.filter(|offset| self.holder_of(*offset).is_none()).collect();
        let mut lost = count(removed.len());
        for offset in removed {
            self.set(offset, None);
        }
        if self.progress.failed.first_range_value().is_some_and(|(run, _)| run.start < log_start) {
            lost += total(&self.failed_in(&(0..log_start), Failed::Redriven));
            self.set_failed(0..log_start, None);
        }
        if self.progress.next < log_start {
            if is_loss {
                self.uncounted.push(self.progress.next..log_start);
            }
            self.unread = None;
            self.skip(self.progress.next..log_start);
        }
        self.progress.totals.expired += if is_loss { lost } else { 0 };
    }

    /// Returns the next unread offsets that a trim has removed, and whose records are not counted yet.
    pub(crate) fn uncounted(&self) -> Option<Range<u64>> {
        self.uncounted.first().cloned()
    }

    /// Counts the `records` in the offsets of [`Self::uncounted`] as expired, unless that has happened meanwhile.
    pub(crate) fn count_expired(&mut self, offsets: &Range<u64>, records: u64) {
        if self.uncounted.first() == Some(offsets) {
            self.uncounted.remove(0);
            self.progress.totals.expired += records;
        }
    }

    /// Returns the unread part of a log that is stable below `end`, as if each of its offsets had a record.
    pub(crate) fn unread(&self, end: u64) -> UnreadCount {
        let offsets = self.progress.next..end.max(self.progress.next);
        UnreadCount { records: offsets.end - offsets.start, offsets, admitted: self.admitted }
    }

    /// Adopts the exact number of records in a result of [`Self::unread`].
    pub(crate) fn set_unread(&mut self, counted: UnreadCount) {
        self.unread = Some(counted);
    }

    /// Makes the next update necessary, so that the replicas learn of a cursor that has not moved yet.
    pub(crate) fn announce(&mut self) {
        self.has_advanced = true;
    }

    /// Returns the number of unread records below `end`. Offsets beyond the last count are taken for records.
    fn unread_records(&self, end: u64) -> u64 {
        let next = self.progress.next;
        let Some(counted) = self.unread.as_ref().filter(|it| next < it.offsets.end) else {
            return end.saturating_sub(next);
        };
        let left = counted.records.saturating_sub(self.admitted - counted.admitted);
        left.min(counted.offsets.end - next) + end.saturating_sub(counted.offsets.end)
    }

    /// Returns the offset below which all records are finished.
    pub(crate) fn start_offset(&self) -> u64 {
        let first = self.progress.unfinished.keys().next().copied();
        first.unwrap_or(u64::MAX).min(self.first_unread())
    }

    /// Counts the records of a log that is stable below `end`.
    pub(crate) fn counts(&self, end: u64) -> QueueCounts {
        let Progress { unfinished, totals, .. } = &self.progress;
        let failed = |state| total(&self.failed_in(&(0..u64::MAX), state));
        let waiting = count(unfinished.len() - self.timers.len() - self.dying.len());
        QueueCounts {
            ready: waiting + failed(Failed::Redriven) + self.unread_records(end),
            locked: self.locked,
            delayed: count(self.timers.len()) - self.locked,
            dying: count(self.dying.len()),
            dead: failed(Failed::Dead),
            acknowledged_total: totals.acknowledged,
            dead_total: totals.dead,
            expired_total: totals.expired,
        }
    }

    pub(crate) fn has_changes(&self) -> bool {
        self.has_advanced || !self.changed.is_empty() || !self.changed_failed.is_empty()
    }

    /// Returns the changes since the last call.
    pub(crate) fn take_update(&mut self) -> Update {
        let mut unfinished: Vec<(u64, u8, Option<Unfinished>)> = Vec::new();
        for offset in std::mem::take(&mut self.changed) {
            let state = self.progress.unfinished.get(&offset);
            match unfinished.last_mut() {
                Some((first, len, same))
                    if *len < u8::MAX
                        && *first + u64::from(*len) == offset
                        && same.as_ref() == state =>
                {
                    *len += 1;
                }
                _ => unfinished.push((offset, 1, state.cloned())),
            }
        }
        self.has_advanced = false;
        let failed = std::mem::take(&mut self.changed_failed).into_iter().collect();
        Update { next: self.progress.next, unfinished, failed, totals: self.progress.totals }
    }

    fn acknowledge(&mut self, offset: u64) -> bool {
        if offset >= self.progress.next
            || self.dying.contains(&offset)
            || self.progress.failed.contains_key(&offset)
        {
            return false;
        }
        if self.progress.unfinished.contains_key(&offset) {
            self.progress.totals.acknowledged += 1;
            self.set(offset, None);
        }
        true
    }

    /// Schedules the next delivery of a locked record, unless this was its last.
    fn fail_delivery(&mut self, offset: u64, holder: Holder, delay_ms: Option<u64>, cause: &str) {
        let deliveries = self.progress.unfinished.get(&offset).map_or(0, |it| it.deliveries);
        if deliveries >= self.settings.deliveries_max {
            return self.kill(offset, cause);
        }
        let status = match delay_ms
            .unwrap_or_else(|| self.settings.backoff_after(deliveries, holder.token()))
        {
            0 => Status::Waiting,
            delay => Status::Delayed { until_ms: self.now_ms.saturating_add_unsigned(delay) },
        };
        self.set_status(offset, status);
    }

    fn kill(&mut self, offset: u64, cause: &str) {
        self.progress.totals.dead += 1;
        if self.settings.dead_letter_topic.is_none() {
            return self.mark_dead(offset);
        }
        let serial = self.progress.totals.dead;
        self.set_status(offset, Status::Dying { serial, cause: cause.into() });
    }

    fn forget_oldest_dead(&mut self) {
        while self.progress.failed.len() > DEAD_RANGES_MAX {
            let oldest = self.progress.failed.iter().find(|(_, state)| **state == Failed::Dead);
            let Some((offsets, _)) = oldest else { return };
            self.set_failed(offsets.clone(), None);
        }
    }

    fn first_unread(&self) -> u64 {
        self.redriven.first().map_or(self.progress.next, |run| run.start)
    }

    fn failed_in(&self, offsets: &Range<u64>, state: Failed) -> Vec<Range<u64>> {
        let runs = self.progress.failed.overlapping(offsets).filter(|(_, it)| **it == state);
        let clamped = runs.map(|(run, _)| run.start.max(offsets.start)..run.end.min(offsets.end));
        clamped.filter(|run| !run.is_empty()).collect()
    }

    fn set_failed(&mut self, offsets: Range<u64>, state: Option<Failed>) {
        if state == Some(Failed::Redriven) {
            self.redriven.insert(offsets.clone());
        } else {
            self.redriven.remove(offsets.clone());
        }
        self.changed_failed.insert(offsets.clone(), state);
        self.progress.set_failed(offsets, state);
    }

    fn set_status(&mut self, offset: u64, status: Status) {
        if let Some(&Unfinished { deliveries, key, .. }) = self.progress.unfinished.get(&offset) {
            self.set(offset, Some(Unfinished { deliveries, key, status }));
        }
    }

    /// Replaces the state of a record, and maintains the indexes.
    fn set(&mut self, offset: u64, record: Option<Unfinished>) {
        self.changed.insert(offset);
        let previous = match &record {
            Some(record) => self.progress.unfinished.insert(offset, record.clone()),
            None => self.progress.unfinished.remove(&offset),
        };
        if let Some(previous) = &previous {
            self.index(offset, previous, false);
        }
        if let Some(record) = &record {
            self.index(offset, record, true);
        }
        if let Some(key) = record.or(previous).and_then(|record| record.key)
            && let Some(&(_, first)) = self.keys.range((key, 0)..=(key, u64::MAX)).next()
            && self.progress.unfinished.get(&first).is_some_and(|it| it.status == Status::Waiting)
        {
            self.ready.insert(first);
        }
    }

    /// Adds a record to the indexes or removes it. [`Self::set`] decides whether an ordered record is ready.
    fn index(&mut self, offset: u64, record: &Unfinished, is_added: bool) {
        if let Some(key) = record.key {
            toggle(&mut self.keys, (key, offset), is_added);
        }
        match record.status {
            Status::Waiting => toggle(&mut self.ready, offset, is_added && record.key.is_none()),
            Status::Delayed { until_ms } => toggle(&mut self.timers, (until_ms, offset), is_added),
            Status::Locked { until_ms, .. } => {
                toggle(&mut self.timers, (until_ms, offset), is_added);
                self.locked = if is_added { self.locked + 1 } else { self.locked - 1 };
            }
            Status::Dying { .. } => toggle(&mut self.dying, offset, is_added),
        }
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
