//! The records of a partition that wait for their delivery time.
//!
//! The delivery times are in the records' own headers, so they are not replicated a second time.
//! Scheduled records are released in the order of their [slots](Slot), and the replicated state has
//! only the last released slot and a bounded number of [spans](Span), which say where in the log
//! the others are. Its size therefore does not depend on their number. The leader caches the
//! earliest slots of each span, and reads a span again when its cache is empty.
//!
//! Invariants:
//! - A scheduled record that the queue has read is *pending* if and only if its slot is after
//!   `released` and it has no [mark](super::jobs).
//! - Spans do not overlap, and each pending record is in one.
//! - A span's `count` is at least the number of its pending records, and `first` is at most their
//!   earliest slot. They differ only until the leader reads the span again, after records were
//!   released, trimmed or compacted.
//! - A cache holds the earliest pending slots of its span, in order.

use super::jobs::Marks;
use crate::invariants::{CheckResult, Violation, enforce, ensure, is_small};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

/// The maximum number of spans. Beyond it, neighbours are merged.
pub(super) const SPANS_MAX: usize = 1024;
/// The number of spans that a queue may have even if its partition's state is at its limit.
const SPANS_MIN: usize = 16;
/// The maximum number of slots in the cache of one span.
const CACHED_MAX: usize = 1024;
/// The maximum memory of the caches of one schedule.
pub const SCHEDULE_BYTES_MAX: usize = SPANS_MAX * CACHED_MAX * size_of::<Slot>();
/// The number of offsets at which a span takes no more records, so that it can be read again
/// quickly.
const SPAN_OFFSETS_MAX: u64 = 4096;

/// The place of a scheduled record in the order of release.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Slot {
    /// The delivery time, in milliseconds since the Unix epoch.
    pub due_ms: i64,
    pub offset: u64,
}

/// A range of offsets that has pending records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    pub offsets: Range<u64>,
    count: u64,
    first: Slot,
    /// An upper bound on the delivery times.
    last_due_ms: i64,
    /// Why `count` has to be corrected at once.
    recount: Option<Recount>,
}

/// Why a span may have fewer records than its count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Recount {
    /// Compaction has removed them, or a copy does not have them.
    Absent,
    Expired,
}

/// The replicated part of a schedule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredSchedule {
    released: Slot,
    /// The spans by their first offset.
    spans: BTreeMap<u64, Span>,
}

/// The changes to a schedule since the previous update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ScheduleUpdate {
    released: Slot,
    spans: Vec<(u64, Option<Span>)>,
}

impl StoredSchedule {
    /// Returns the first offset at or after `from` that may be pending.
    pub(super) fn first_span_from(&self, from: u64) -> Option<u64> {
        let span = self.spans.values().find(|span| span.offsets.end > from)?;
        Some(span.offsets.start.max(from))
    }

    pub(super) fn apply(&mut self, update: ScheduleUpdate) {
        self.released = update.released;
        for (start, span) in update.spans {
            match span {
                Some(span) => self.spans.insert(start, span),
                None => self.spans.remove(&start),
            };
        }
    }

    pub(super) fn span_count(&self) -> usize {
        self.spans.len()
    }

    /// Forgets the records at and above `end`.
    pub(super) fn truncate(&mut self, end: u64) {
        self.spans.split_off(&end);
        let mut spans = self.spans.values_mut().rev();
        if let Some(last) = spans.next().filter(|span| span.offsets.end > end) {
            // The count may include trimmed records below the span, but none of the previous span.
            let previous_end = spans.next().map_or(0, |previous| previous.offsets.end);
            last.count = last.count.min(end - previous_end);
            last.offsets.end = end;
            last.recount = last.recount.max(Some(Recount::Absent));
        }
    }

    /// Checks the spans of a queue that has read the offsets below `next`.
    pub(super) fn check_invariants(&self, next: u64) -> CheckResult {
        let mut previous_end = 0;
        for (start, Span { offsets, count, .. }) in &self.spans {
            ensure!(
                *start == offsets.start && previous_end <= offsets.start && !offsets.is_empty(),
                "the span {offsets:?} of scheduled records overlaps another or is empty"
            );
            ensure!(offsets.end <= next, "the span {offsets:?} has unread scheduled records");
            ensure!(
                (1..=next).contains(count),
                "the span {offsets:?} cannot have {count} scheduled records"
            );
            previous_end = offsets.end;
        }
        let spans = self.spans.len();
        ensure!(spans <= SPANS_MAX, "{spans} spans of scheduled records; the limit is {SPANS_MAX}");
        Ok(())
    }
}

/// Collects the pending records of a span while it is read.
#[derive(Debug)]
pub struct SpanScan {
    pub span: Span,
    released: Slot,
    marks: Marks,
    earliest: VecDeque<Slot>,
    count: u64,
}

impl SpanScan {
    /// Adds a scheduled record that the read has found.
    pub fn add(&mut self, slot: Slot) {
        let is_pending = slot > self.released && self.marks.get(slot.offset).is_none();
        if is_pending && self.span.offsets.contains(&slot.offset) {
            self.count += 1;
            insert_sorted(&mut self.earliest, slot);
            self.earliest.truncate(CACHED_MAX);
        }
    }
}

/// The leader's working copy of a schedule.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    stored: StoredSchedule,
    /// The caches by the first offset of their span. None is empty.
    caches: BTreeMap<u64, VecDeque<Slot>>,
    /// Each span's `first` and first offset.
    order: BTreeSet<(Slot, u64)>,
    /// The first offsets of the spans that have changed since the last update.
    changed: BTreeSet<u64>,
}

impl Schedule {
    pub(super) fn new(stored: StoredSchedule) -> Self {
        let order = stored.spans.iter().map(|(start, span)| (span.first, *start)).collect();
        Self { stored, order, ..Self::default() }
    }

    pub(super) fn stored(&self) -> &StoredSchedule {
        &self.stored
    }

    /// Returns whether the order of release has passed a slot, so that a new record in it cannot be
    /// pending.
    pub(super) fn has_passed(&self, slot: Slot) -> bool {
        slot <= self.stored.released
    }

    /// Adds a record that comes after all others in the log. With `is_crowded`, the number of spans
    /// does not grow.
    pub(super) fn add(&mut self, slot: Slot, is_crowded: bool) {
        let last = self.stored.spans.values().next_back();
        enforce(|| {
            ensure!(!self.has_passed(slot), "{slot:?} is scheduled after its turn");
            let is_last = last.is_none_or(|span| span.offsets.end <= slot.offset);
            ensure!(is_last, "{slot:?} is scheduled out of the order of the log");
            Ok(())
        });
        // In a partial cache, the new slot could get ahead of earlier ones that are not cached.
        let has_room = |span: &&Span| {
            let is_near = slot.offset - span.offsets.start < SPAN_OFFSETS_MAX;
            is_near && span.count < count(CACHED_MAX) && self.is_cached_whole(span)
        };
        if let Some(start) = last.filter(has_room).map(|span| span.offsets.start) {
            let (mut span, mut cache) = self.take(start);
            span.offsets.end = slot.offset + 1;
            span.count += 1;
            span.last_due_ms = span.last_due_ms.max(slot.due_ms);
            insert_sorted(&mut cache, slot);
            return self.put(span, cache);
        }
        // A merge loses no record. It bounds the replicated state at the cost of a longer read.
        let spans_max = if is_crowded { SPANS_MIN } else { SPANS_MAX };
        if self.stored.spans.len() >= spans_max {
            self.merge_closest();
        }
        let offsets = slot.offset..slot.offset + 1;
        let span = Span { offsets, count: 1, first: slot, last_due_ms: slot.due_ms, recount: None };
        self.put(span, [slot].into());
    }

    /// Returns the next record to release, unless its span has to be read first.
    pub(super) fn head(&self) -> Option<Slot> {
        // Do not fall back to another span, because `released` would then pass the unread slots of
        // the first one.
        let (_, start) = self.order.first()?;
        self.caches.get(start)?.front().copied()
    }

    /// Returns a lower bound on the next delivery time.
    pub(super) fn next_due_ms(&self) -> Option<i64> {
        self.order.first().map(|(first, _)| first.due_ms)
    }

    /// Removes the record that [`Self::head`] has returned.
    pub(super) fn release_head(&mut self) {
        let (_, start) = *self.order.first().expect("the schedule has a head");
        let (mut span, mut cache) = self.take(start);
        // The replicas learn only from `released` that this record is no longer pending.
        self.stored.released = cache.pop_front().expect("the head is cached");
        span.count -= 1;
        self.put(span, cache);
    }

    /// Returns whether a scheduled record that was read and has no mark is pending.
    pub(super) fn contains(&self, slot: Slot) -> bool {
        !self.has_passed(slot) && self.span_of(slot.offset).is_some()
    }

    /// Removes a pending record. It must get a mark, or else the next read of its span finds it.
    pub(super) fn remove(&mut self, slot: Slot) {
        let Some(start) = self.span_of(slot.offset) else { return };
        let (mut span, mut cache) = self.take(start);
        if let Ok(index) = cache.binary_search(&slot) {
            cache.remove(index);
        }
        span.count -= 1;
        if cache.is_empty() && span.first == slot {
            // Request a recount, because the queue would otherwise report the removed record's time
            // as its next delivery time.
            span.recount = span.recount.max(Some(Recount::Absent));
        }
        self.put(span, cache);
    }

    /// Returns the offsets of each span, and an upper bound on its delivery times.
    pub(super) fn spans(&self) -> impl Iterator<Item = (Range<u64>, i64)> {
        self.stored.spans.values().map(|span| (span.offsets.clone(), span.last_due_ms))
    }

    /// Returns the cached records among `offsets` that are due by `horizon_ms`.
    pub(super) fn due_in(
        &self,
        offsets: &Range<u64>,
        horizon_ms: i64,
    ) -> impl Iterator<Item = u64> {
        let first = self.span_of(offsets.start).unwrap_or(offsets.start);
        let caches = self.caches.range(first..offsets.end.max(first));
        let due = caches
            .flat_map(move |(_, cache)| cache.iter().take_while(move |it| it.due_ms <= horizon_ms));
        due.map(|slot| slot.offset).filter(|offset| offsets.contains(offset))
    }

    /// Returns the earliest time by which `records` records are due, or else `latest_ms`.
    pub(super) fn time_of(&self, records: u64, latest_ms: i64) -> i64 {
        let mut low = self.next_due_ms().unwrap_or(latest_ms).min(latest_ms);
        let mut high = latest_ms;
        while low < high {
            let middle = low.saturating_add_unsigned(high.abs_diff(low) / 2);
            if self.counts(middle).1 >= records {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        high
    }

    /// Begins to read a span that must be recounted, or that has no cache and may be due by
    /// `horizon_ms`.
    pub(super) fn begin_scan(&self, horizon_ms: i64, marks: &Marks) -> Option<SpanScan> {
        let due = self.order.iter().take_while(|(first, _)| first.due_ms <= horizon_ms);
        let mut uncached = due.filter(|(_, start)| !self.caches.contains_key(start));
        // A missing cache delays deliveries, whereas a recount only corrects the totals.
        let span = match uncached.next() {
            Some((_, start)) => self.stored.spans.get(start),
            None => self.stored.spans.values().find(|span| span.recount.is_some()),
        }?;
        let released = self.stored.released;
        let marks = marks.around(&span.offsets);
        Some(SpanScan { span: span.clone(), released, marks, earliest: VecDeque::new(), count: 0 })
    }

    /// Adopts the result of a read, unless the span has changed meanwhile. Returns the number of
    /// records that had expired.
    pub(super) fn finish_scan(&mut self, scan: SpanScan) -> u64 {
        let SpanScan { mut span, mut earliest, count, .. } = scan;
        earliest.shrink_to_fit();
        if self.stored.spans.get(&span.offsets.start) != Some(&span) {
            // The read ran without the lock. If the span still needs one, `begin_scan` repeats it.
            return 0;
        }
        self.take(span.offsets.start);
        // Only a trim counts as expiry. Compaction also removes records, but supersedes them.
        let missing = span.count.saturating_sub(count);
        let has_expired = span.recount.take() == Some(Recount::Expired);
        span.count = count;
        self.put(span, earliest);
        if has_expired { missing } else { 0 }
    }

    /// Drops the records below the log start offset. Returns their number, as far as it is known
    /// without a read.
    pub(super) fn trim(&mut self, log_start: u64, is_loss: bool) -> u64 {
        let mut removed = 0;
        while let Some(span) =
            self.stored.spans.values().next().filter(|span| span.offsets.start < log_start)
        {
            let is_cached_whole = self.is_cached_whole(span);
            let (mut span, mut cache) = self.take(span.offsets.start);
            span.offsets.start = log_start;
            if span.offsets.is_empty() || is_cached_whole {
                // Every record that remains is in the cache, so the count is exact.
                cache.retain(|slot| slot.offset >= log_start);
                removed += span.count - count(cache.len());
                span.count = count(cache.len());
            } else {
                // Only a read shows how many records remain. The mark is replicated, so that the
                // next leader counts the expired ones if this one does not.
                cache.clear();
                let cause = if is_loss { Recount::Expired } else { Recount::Absent };
                span.recount = span.recount.max(Some(cause));
            }
            self.put(span, cache);
        }
        removed
    }

    /// Asks for a recount of the spans that overlap trimmed offsets, and returns whether there are
    /// any. Unlike [`Self::trim`], it keeps the records that the read still finds.
    pub(super) fn recount(&mut self, trimmed: &Range<u64>, is_loss: bool) -> bool {
        if trimmed.is_empty() {
            return false;
        }
        let spans = self.stored.spans.range(..trimmed.end);
        let overlapping = spans.filter(|(_, span)| span.offsets.end > trimmed.start);
        let starts: Vec<u64> = overlapping.map(|(start, _)| *start).collect();
        let cause = if is_loss { Recount::Expired } else { Recount::Absent };
        for start in &starts {
            let (mut span, _) = self.take(*start);
            span.recount = span.recount.max(Some(cause));
            self.put(span, VecDeque::new());
        }
        !starts.is_empty()
    }

    /// Asks for a recount of the spans that start below `end`, because compaction may have removed
    /// some of their records.
    pub(super) fn compacted_below(&mut self, end: u64) {
        for (start, span) in self.stored.spans.range_mut(..end) {
            span.recount = span.recount.max(Some(Recount::Absent));
            self.changed.insert(*start);
        }
    }

    /// Returns the lowest offset that may be pending.
    pub(super) fn first_offset(&self) -> Option<u64> {
        let start = *self.stored.spans.keys().next()?;
        // A cache is ordered by time, so a partial cache may lack the span's lowest offset.
        let span = self.stored.spans.get(&start).filter(|span| self.is_cached_whole(span));
        let cached = span.and(self.caches.get(&start)).into_iter().flatten();
        Some(cached.map(|slot| slot.offset).min().unwrap_or(start))
    }

    /// Returns the number of pending records, and how many of them are known to be due.
    pub(super) fn counts(&self, now_ms: i64) -> (u64, u64) {
        let due_in = |(start, span): (&u64, &Span)| match self.caches.get(start) {
            _ if span.last_due_ms <= now_ms => span.count,
            Some(cache) => count(cache.partition_point(|slot| slot.due_ms <= now_ms)),
            None => 0,
        };
        let spans = &self.stored.spans;
        (spans.values().map(|span| span.count).sum(), spans.iter().map(due_in).sum())
    }

    /// Returns the memory of the caches.
    pub(super) fn cached_bytes(&self) -> usize {
        self.caches.values().map(|cache| cache.capacity() * size_of::<Slot>()).sum()
    }

    pub(super) fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Returns the changes since the last call.
    pub(super) fn take_update(&mut self) -> ScheduleUpdate {
        let changed = std::mem::take(&mut self.changed).into_iter();
        let spans = changed.map(|start| (start, self.stored.spans.get(&start).cloned())).collect();
        ScheduleUpdate { released: self.stored.released, spans }
    }

    /// Makes the next update turn what the replicas have of `previous` into this schedule.
    pub(super) fn succeed(&mut self, previous: Self) {
        // The replicas also lack the changes that `previous` has not sent yet.
        self.changed = previous.changed;
        let starts = previous.stored.spans.keys().chain(self.stored.spans.keys());
        let differs =
            |start: &&u64| previous.stored.spans.get(start) != self.stored.spans.get(start);
        self.changed.extend(starts.filter(differs));
    }

    /// Checks the schedule of a queue that has read the offsets below `next`.
    pub(super) fn check_invariants(&self, next: u64) -> CheckResult {
        self.stored.check_invariants(next)?;
        let spans = &self.stored.spans;
        let order: BTreeSet<_> = spans.iter().map(|(start, span)| (span.first, *start)).collect();
        ensure!(self.order == order, "the order of release differs from the spans");
        for (start, cache) in &self.caches {
            let span = spans
                .get(start)
                .ok_or_else(|| Violation::new(format!("the cache at {start} has no span")))?;
            let offsets = &span.offsets;
            ensure!(
                cache.front() == Some(&span.first) && cache.iter().is_sorted(),
                "the cache of the span {offsets:?} is out of order"
            );
            ensure!(
                count(cache.len()) <= span.count
                    && cache.iter().all(|slot| offsets.contains(&slot.offset)),
                "the cache of the span {offsets:?} has records that the span does not"
            );
        }
        Ok(())
    }

    /// Returns whether the schedule is cheap enough to check with each update.
    pub(super) fn is_small(&self) -> bool {
        is_small(self.stored.spans.len()) && is_small(self.caches.values().map(VecDeque::len).sum())
    }

    /// Returns the first offset of the span that has an offset.
    fn span_of(&self, offset: u64) -> Option<u64> {
        let (start, span) = self.stored.spans.range(..=offset).next_back()?;
        span.offsets.contains(&offset).then_some(*start)
    }

    fn is_cached_whole(&self, span: &Span) -> bool {
        let cached = self.caches.get(&span.offsets.start).map_or(0, VecDeque::len);
        count(cached) == span.count && span.recount.is_none()
    }

    /// Merges the two neighbours that are quickest to read together.
    fn merge_closest(&mut self) {
        let spans = self.stored.spans.values();
        let neighbours = spans.clone().zip(spans.skip(1));
        let closest = neighbours.min_by_key(|(left, right)| right.offsets.end - left.offsets.start);
        let (left, right) = closest.expect("a schedule at its limit has at least two spans");
        let is_cached_whole = self.is_cached_whole(left) && self.is_cached_whole(right);
        let merged = Span {
            offsets: left.offsets.start..right.offsets.end,
            count: left.count + right.count,
            first: left.first.min(right.first),
            last_due_ms: left.last_due_ms.max(right.last_due_ms),
            recount: left.recount.max(right.recount),
        };
        let starts = [left.offsets.start, right.offsets.start];
        let taken = starts.into_iter().map(|start| self.take(start));
        let mut slots: Vec<Slot> = taken.flat_map(|(_, cache)| cache).collect();
        slots.sort_unstable();
        // If either cache is partial, their union may skip slots, so the span must be read again.
        slots.truncate(if is_cached_whole { CACHED_MAX } else { 0 });
        slots.shrink_to_fit();
        self.put(merged, slots.into());
    }

    /// Removes an existing span, and returns it with its cache. Every change takes a span and puts
    /// it back, which keeps `order` and `changed` consistent with the spans.
    fn take(&mut self, start: u64) -> (Span, VecDeque<Slot>) {
        let span = self.stored.spans.remove(&start).expect("a span is stored under its start");
        let was_ordered = self.order.remove(&(span.first, start));
        debug_assert!(was_ordered, "invariant violated: the span at {start} is not in the order");
        self.changed.insert(start);
        (span, self.caches.remove(&start).unwrap_or_default())
    }

    /// Inserts a span, unless it has no pending records.
    fn put(&mut self, mut span: Span, cache: VecDeque<Slot>) {
        if span.count == 0 {
            return;
        }
        let start = span.offsets.start;
        // Without a cache, the previous `first` remains a valid lower bound.
        if let Some(first) = cache.front() {
            span.first = *first;
            self.caches.insert(start, cache);
        }
        self.order.insert((span.first, start));
        self.stored.spans.insert(start, span);
        self.changed.insert(start);
    }
}

fn insert_sorted(slots: &mut VecDeque<Slot>, slot: Slot) {
    slots.insert(slots.partition_point(|earlier| *earlier < slot), slot);
}

fn count(len: usize) -> u64 {
    u64::try_from(len).unwrap_or(u64::MAX)
}
