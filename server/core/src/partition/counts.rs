//! Counts the records that a committed read of a range of offsets returns.
//!
//! Markers, aborted records and the gaps that compaction or a copy leaves all take offsets, so a
//! difference of offsets is only an upper bound. The exact number comes from batch headers. A log
//! is divided into *stretches*, which are its packs and segments. Each replica counts a stretch
//! once in the background, so a query reads only the stretches at its ends.
//!
//! Invariants:
//! - Only offsets below the last stable offset are cached. Their count changes only when they are
//!   compacted.
//! - Counts below the compaction goal are dropped after each compaction pass. They are stored only
//!   while the replica has reached the goal, and a stored count holds only for that goal.

use super::aborts::{AbortCursor, is_pruned};
use super::{Partition, PartitionReadError, StableEnds};
use crate::compaction::Goal;
use crate::records::records_within;
use crate::tasks::{blocking, boxed};
use parking_lot::Mutex;
use protocol::api::Isolation;
use protocol::batch::{self, RecordBatch, Sequenced};
use raft::Offset;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use storage::{Log, StoredEntry, planted};

/// The number of batch headers that are read at a time.
const SCAN_HEADERS: usize = 4096;
/// The length up to which a range is read directly, because that is cheaper than finding its place
/// in a stretch.
const DIRECT_OFFSETS_MAX: u64 = 256;
/// The maximum number of positions inside stretches that a replica remembers.
const RANKS_MAX: usize = 128;
/// The maximum number of uncounted stretches that one count reads. Further ones count by their
/// offsets, which happens only until the background count has reached them.
const STRETCH_SCANS_MAX: usize = 4;

/// The cached counts of one replica.
#[derive(Debug, Default)]
pub struct RecordCounts(Mutex<Cache>);

#[derive(Debug, Default)]
struct Cache {
    /// The number of compaction passes. A count that began during an earlier one is not stored.
    passes: u64,
    /// The goal of compaction, which may change the offsets below it.
    goal: Goal,
    /// The goal that this replica has reached.
    reached: Goal,
    /// The stretches that the background count takes next, last first.
    uncounted: Vec<Range<u64>>,
    /// The start and the number of records of each counted stretch, by its end.
    totals: BTreeMap<u64, (u64, u64)>,
    /// For the start of a stretch and an offset inside it, the number of records between them.
    /// Readers move forward, so the next query is usually close to an earlier one.
    ranks: BTreeMap<(u64, u64), u64>,
    /// The keys of `ranks`, oldest first.
    rank_order: VecDeque<(u64, u64)>,
}

impl Cache {
    fn is_compacted(&self, stretch: &Range<u64>) -> bool {
        stretch.start < self.goal.upto.get()
    }

    /// Identifies the goal, unless a pass towards it is still due. Both of its offsets only rise,
    /// so their sum never repeats.
    fn settled_goal(&self) -> Option<u64> {
        let Goal { upto, tombstones_below } = self.goal;
        (self.goal == self.reached).then_some(upto.get().wrapping_add(tombstones_below.get()))
    }
}

impl RecordCounts {
    /// Records that compaction may change the offsets below `goal`.
    pub(super) fn set_compaction_goal(&self, goal: Goal) {
        self.0.lock().goal = goal;
    }

    pub(super) fn set_compaction_reached(&self, reached: Goal) {
        self.0.lock().reached = reached;
    }

    /// Drops all counts, because entries were replaced.
    pub fn forget_all(&self) {
        let cache = &mut *self.0.lock();
        cache.passes += 1;
        cache.totals.clear();
        cache.ranks.clear();
    }

    /// Drops the counts that a compaction pass may have changed.
    pub fn forget_compacted(&self) {
        let cache = &mut *self.0.lock();
        let below = cache.goal.upto.get();
        cache.passes += 1;
        cache.totals.retain(|_, (start, _)| *start >= below);
        cache.ranks.retain(|(start, _), _| *start >= below);
    }
}

impl Partition {
    /// Returns the offsets that this replica has applied, whether or not it leads.
    pub fn local_ends(&self) -> StableEnds {
        self.ends_from(self.group.role().term(), &self.group.watermark())
    }

    /// Returns the number of records in each of `ranges` that a committed read returns. Above the
    /// last stable offset, it includes the records of open transactions. Any replica can count,
    /// also below its log start until that is purged.
    #[boxed]
    pub async fn count_records(
        &self,
        ranges: Vec<Range<u64>>,
    ) -> Result<Vec<u64>, PartitionReadError> {
        if ranges.iter().all(Range::is_empty) {
            return Ok(vec![0; ranges.len()]);
        }
        self.count_ranges(ranges, Isolation::Committed, STRETCH_SCANS_MAX).await
    }

    /// Returns the offset that is `records` records after `from`, or before it if that number is
    /// negative. The result stays within `bounds`.
    #[boxed]
    pub async fn skip_records(
        &self,
        from: u64,
        records: i64,
        bounds: Range<u64>,
        isolation: Isolation,
    ) -> Result<u64, PartitionReadError> {
        let from = from.min(bounds.end).max(bounds.start);
        let wanted = records.unsigned_abs();
        // Count exactly, without a limit on scans, because a trim may delete everything before the
        // result.
        let count = |distance: u64| async move {
            let range = if records < 0 { from - distance..from } else { from..from + distance };
            Ok(self.count_ranges(vec![range], isolation, usize::MAX).await?.into_iter().sum())
        };
        if records < 0 {
            Ok(from - shortest_distance(wanted, from - bounds.start, count).await?)
        } else {
            Ok(from + shortest_distance(wanted, bounds.end.saturating_sub(from), count).await?)
        }
    }

    /// Counts the local part of each range in the log, and the rest in the tier.
    async fn count_ranges(
        &self,
        ranges: Vec<Range<u64>>,
        isolation: Isolation,
        scans_max: usize,
    ) -> Result<Vec<u64>, PartitionReadError> {
        ranges.iter().try_for_each(|range| self.check_present(range))?;
        loop {
            let local_start = self.local_start();
            let local: Vec<_> = ranges.iter().map(|it| it.start.max(local_start)..it.end).collect();
            let counted = self.with_counter(isolation, scans_max, move |counter| {
                local.iter().map(|range| counter.count(range.clone())).collect()
            });
            let mut counts: Vec<u64> = match counted.await {
                // Records were evicted during the count, so retry from the new local start.
                Err(_) if self.local_start() > local_start => continue,
                counted => counted?,
            };
            for (count, range) in counts.iter_mut().zip(&ranges) {
                let evicted = range.start..range.end.min(local_start);
                if !evicted.is_empty() {
                    *count += Box::pin(self.count_remote(evicted, isolation)).await?;
                }
            }
            return Ok(counts);
        }
    }

    /// Counts a complete stretch that is not counted yet. Returns whether there was one.
    #[boxed]
    pub async fn count_next_stretch(&self) -> Result<bool, PartitionReadError> {
        let listed = self.state.counts.0.lock().uncounted.pop();
        let Some(stretch) = listed.or_else(|| self.list_uncounted()) else { return Ok(false) };
        let count = move |counter: &mut Counter<'_>| counter.total(&stretch);
        // After a purge, the other listed stretches may be gone too.
        let forget_list = |_: &_| self.state.counts.0.lock().uncounted.clear();
        self.with_counter(Isolation::Committed, 1, count).await.inspect_err(forget_list)?;
        Ok(true)
    }

    /// Lists the complete stretches that are not counted, and returns the first of them.
    fn list_uncounted(&self) -> Option<Range<u64>> {
        let stable = self.state.transactions.last_stable_offset(&self.group.watermark());
        let stretches = complete_stretches(self.group.log(), stable);
        let Cache { totals, uncounted, .. } = &mut *self.state.counts.0.lock();
        // Purges and new packs leave totals behind that no longer describe a stretch.
        totals.retain(|end, _| stretches.binary_search_by_key(end, |it| it.end).is_ok());
        let is_uncounted =
            |it: &Range<u64>| totals.get(&it.end).is_none_or(|(start, _)| *start != it.start);
        *uncounted = stretches.into_iter().rev().filter(is_uncounted).collect();
        uncounted.pop()
    }

    async fn with_counter<T: Send + 'static>(
        &self,
        isolation: Isolation,
        scans_max: usize,
        work: impl Fn(&mut Counter<'_>) -> io::Result<T> + Send + 'static,
    ) -> Result<T, PartitionReadError> {
        let log = self.group.log().clone();
        let state = Arc::clone(&self.state);
        let stable = state.transactions.last_stable_offset(&self.group.watermark());
        // The last stable offset is never below the log start, but a trimmed transaction may still
        // be open.
        let open = state.transactions.open().into_iter().filter_map(|open| open.first_offset);
        let stable = open.fold(stable, u64::min);
        let counted = blocking(move || {
            let is_committed = isolation == Isolation::Committed;
            loop {
                let passes = state.counts.0.lock().passes;
                let counted = work(&mut Counter {
                    log: &log,
                    counts: &state.counts,
                    aborts: state
                        .transactions
                        .aborts()
                        .filter(|_| is_committed)
                        .map(AbortCursor::new),
                    cached_below: if is_committed { stable } else { 0 },
                    passes,
                    scans_left: scans_max,
                });
                if !counted.as_ref().is_err_and(is_pruned) {
                    return counted;
                }
            }
        });
        Ok(counted.await.map_err(|error| PartitionReadError::Broken(error.to_string()))??)
    }
}

/// Returns the smallest distance up to `limit` whose `count` reaches `wanted`, or `limit` if there
/// is none.
async fn shortest_distance<F: Future<Output = Result<u64, PartitionReadError>>>(
    wanted: u64,
    limit: u64,
    count: impl Fn(u64) -> F,
) -> Result<u64, PartitionReadError> {
    // Each record has its own offset, so the distance is at least `wanted`, and exactly that in a
    // log without gaps.
    let mut low = wanted.min(limit);
    let mut high = low;
    while count(high).await? < wanted {
        if high == limit {
            return Ok(limit);
        }
        low = high + 1;
        high = high.saturating_mul(2).min(limit);
    }
    while low < high {
        let middle = low.midpoint(high);
        if count(middle).await? < wanted {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok(high)
}

/// Returns the offsets of the packs and sealed segments that end at or below `stable`, in order.
fn complete_stretches(log: &Log, stable: u64) -> Vec<Range<u64>> {
    let packs = log.packs();
    let pack_ends = packs.iter().flat_map(|packs| packs.packs()).map(|pack| pack.end);
    let segment_ends = log.sealed_ends().into_iter().map(|end| end.marker.next_offset);
    let mut start = log.first_offset().get();
    let mut stretches = Vec::new();
    for end in pack_ends.chain(segment_ends).map(Offset::get).take_while(|end| *end <= stable) {
        if end > start {
            stretches.push(start..end);
            start = end;
        }
    }
    stretches
}

/// One query. It blocks on the disk.
struct Counter<'a> {
    log: &'a Log,
    counts: &'a RecordCounts,
    aborts: Option<AbortCursor>,
    /// The offset below which the cache is used.
    cached_below: u64,
    passes: u64,
    scans_left: usize,
}

impl Counter<'_> {
    fn count(&mut self, range: Range<u64>) -> io::Result<u64> {
        if range.is_empty() {
            return Ok(0);
        }
        if planted!(OffsetsAsRecords) {
            return Ok(range.end - range.start);
        }
        let cached_end = self.cached_below.clamp(range.start, range.end);
        if cached_end - range.start <= DIRECT_OFFSETS_MAX {
            return self.scan(range);
        }
        let mut records = self.scan(cached_end..range.end)?;
        let mut stretches = complete_stretches(self.log, self.cached_below);
        let last_start = stretches.last().map_or(self.log.first_offset().get(), |last| last.end);
        stretches.push(last_start..u64::MAX);
        self.check_present(range.start)?;
        for stretch in stretches {
            let part = range.start.max(stretch.start)..cached_end.min(stretch.end);
            if part == stretch {
                records += self.total(&stretch)?;
            } else if !part.is_empty() {
                let before = self.rank(&stretch, part.start)?;
                // Saturate, because a running compaction pass can lower one rank and not the other.
                records += self.rank(&stretch, part.end)?.saturating_sub(before);
            }
        }
        Ok(records.min(range.end - range.start))
    }

    /// Returns the number of records in a complete stretch.
    fn total(&mut self, stretch: &Range<u64>) -> io::Result<u64> {
        if let Some(total) = self.known_total(stretch)? {
            return Ok(total);
        }
        let Some(scans_left) = self.scans_left.checked_sub(1) else {
            return Ok(stretch.end - stretch.start);
        };
        self.scans_left = scans_left;
        let settled_goal = self.counts.0.lock().settled_goal();
        let total = self.scan(stretch.clone())?;
        if self.remember_total(stretch, total) {
            self.log.put_record_count(offsets(stretch), total)?;
        } else if let Some(goal) = settled_goal
            && self.counts.0.lock().settled_goal() == settled_goal
        {
            // The total is valid for `goal`, because no compaction pass ran during the scan.
            self.log.put_compacted_count(offsets(stretch), goal, total)?;
        }
        Ok(total)
    }

    fn known_total(&self, stretch: &Range<u64>) -> io::Result<Option<u64>> {
        let cache = self.counts.0.lock();
        if let Some((_, total)) =
            cache.totals.get(&stretch.end).filter(|(start, _)| *start == stretch.start)
        {
            return Ok(Some(*total));
        }
        let is_compacted = cache.is_compacted(stretch);
        let settled_goal = cache.settled_goal();
        drop(cache);
        let stored = match settled_goal {
            _ if !is_compacted => self.log.record_count(offsets(stretch))?,
            Some(goal) => self.log.compacted_count(offsets(stretch), goal)?,
            None => None,
        };
        if let Some(total) = stored {
            self.remember_total(stretch, total);
        }
        Ok(stored)
    }

    /// Caches the total of a stretch, and returns whether it is beyond the reach of compaction so
    /// far.
    fn remember_total(&self, stretch: &Range<u64>, total: u64) -> bool {
        let mut cache = self.counts.0.lock();
        let is_uncompacted = !cache.is_compacted(stretch);
        if is_uncompacted || cache.passes == self.passes {
            cache.totals.insert(stretch.end, (stretch.start, total));
        }
        is_uncompacted
    }

    /// Returns the number of records between the start of a stretch and an offset in it.
    fn rank(&mut self, stretch: &Range<u64>, offset: u64) -> io::Result<u64> {
        let total = self.known_total(stretch)?;
        let cache = self.counts.0.lock();
        let key = |offset| (stretch.start, offset);
        let point = |((_, offset), rank): (&(u64, u64), &u64)| (*offset, *rank);
        let lower = cache.ranks.range(key(stretch.start)..=key(offset)).next_back().map(point);
        let upper = cache.ranks.range(key(offset)..=key(stretch.end)).next().map(point);
        drop(cache);
        let (low, low_rank) = lower.unwrap_or((stretch.start, 0));
        let rank = match upper.or(total.map(|total| (stretch.end, total))) {
            // Every offset between the two has a record.
            Some((high, high_rank)) if high_rank.checked_sub(low_rank) == Some(high - low) => {
                return Ok(low_rank + (offset - low));
            }
            Some((high, high_rank)) if high - offset < offset - low => {
                high_rank.saturating_sub(self.scan(offset..high)?)
            }
            Some(_) | None => low_rank + self.scan(low..offset)?,
        };
        let cache = &mut *self.counts.0.lock();
        if cache.passes == self.passes && cache.ranks.insert(key(offset), rank).is_none() {
            cache.rank_order.push_back(key(offset));
        }
        if cache.rank_order.len() > RANKS_MAX {
            cache.rank_order.pop_front().and_then(|oldest| cache.ranks.remove(&oldest));
        }
        Ok(rank)
    }

    /// Counts the records of a range. Reading a header reads and verifies its whole batch, so
    /// batches that the log knows to be plain are counted by their offsets instead.
    fn scan(&mut self, range: Range<u64>) -> io::Result<u64> {
        let plain_from = self.log.plain_from().get().max(range.start).min(range.end);
        let mut records = range.end - plain_from;
        let mut unread = offsets(&(range.start..plain_from));
        while !unread.is_empty() {
            let entries = self.log.batch_headers(unread.start, unread.end, SCAN_HEADERS)?;
            let Some(last) = entries.last() else { break };
            unread.start = last.header.next_offset();
            for entry in &entries {
                records += self.records_in(entry, &(range.start..plain_from))?;
            }
        }
        if !range.is_empty() {
            self.check_present(range.start)?;
        }
        Ok(records)
    }

    /// Returns the number of records that a batch has in `range`.
    fn records_in(&mut self, entry: &StoredEntry, range: &Range<u64>) -> io::Result<u64> {
        let StoredEntry { header, payload } = entry;
        let first = header.base_offset.get();
        let records = u64::from(batch::record_count(payload));
        if records == 0 || batch::is_control(payload) {
            return Ok(0);
        }
        if batch::is_transactional(payload)
            && let Some((aborts, batch)) = self.aborts.as_mut().zip(Sequenced::of(payload))
            && aborts.is_aborted(batch.producer_id, first)?
        {
            return Ok(0);
        }
        let span = u64::from(header.record_count);
        let overlap = (first + span).min(range.end) - first.max(range.start);
        if overlap == span || records == span {
            return Ok(records.min(overlap));
        }
        // Only the records themselves show which offsets of a compacted batch remain. After a trim,
        // the packs may start inside the batch, and nothing can be read from before their start.
        let from = Offset::new(first.max(range.start));
        let stored = self.log.read(from, header.next_offset(), 1)?.pop();
        let Some(stored) = stored else { return Ok(0) };
        Ok(records_within(&RecordBatch::stored(stored).map_err(io::Error::other)?, range))
    }

    fn check_present(&self, offset: u64) -> io::Result<()> {
        if offset >= self.log.first_offset().get() {
            return Ok(());
        }
        Err(io::Error::other(format!("{}: offset {offset} was purged", self.log.name())))
    }
}

fn offsets(range: &Range<u64>) -> Range<Offset> {
    Offset::new(range.start)..Offset::new(range.end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_shortest_distance_is_the_first_that_has_enough_records() {
        let records = [3_u64, 4, 90, 91, 1000];
        let count = |distance| async move {
            Ok(records.iter().filter(|it| **it < distance).map(|_| 1).sum())
        };
        for (wanted, distance) in [(0, 0), (1, 4), (2, 5), (3, 91), (5, 1001), (6, 5000)] {
            assert_eq!(shortest_distance(wanted, 5000, count).await.unwrap(), distance);
        }
    }
}
