//! Presents a log with transactions to its readers.
//!
//! Kafka clients get every batch with a list of aborted transactions, and filter the records
//! themselves. All other readers get markers and aborted batches as holes, which they also meet in
//! a compacted log. Backups and mirrors also get the commit markers.
//!
//! A Kafka client drops a producer's batches from the start of a listed transaction to the next
//! abort marker. So a response lists a transaction only if the next marker of its producer is its
//! own.

use super::aborts::{AbortIndex, is_pruned};
use super::{LogEnds, Partition, PartitionFetchResult, PartitionReadError, end_offset};
use crate::tasks::blocking;
use crate::transaction::{AbortedSet, AbortedTransaction};
use protocol::api::Isolation;
use protocol::batch::{Decision, RecordBatch};
use raft::Offset;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::ops::{Deref, Range};
use storage::planted;

/// The offset range of a partition with its last stable offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StableEnds {
    /// The log start offset, the high watermark and the leader.
    pub ends: LogEnds,
    /// The offset below which all transactions have ended.
    pub last_stable_offset: u64,
}

impl StableEnds {
    /// Returns the offset at which a read with this isolation stops.
    pub fn end(&self, isolation: Isolation) -> u64 {
        match isolation {
            Isolation::Committed => self.last_stable_offset,
            Isolation::Uncommitted => self.ends.high_watermark,
        }
    }
}

/// The result of a fetch with what it found out about transactions.
#[derive(Debug, Clone)]
pub struct PartitionRead {
    /// The batches and the partition's offset range.
    pub fetched: PartitionFetchResult,
    /// The offset below which all transactions had ended at the time of the read.
    pub last_stable_offset: u64,
    /// The aborted transactions that the reader must skip, sorted by first offset. Empty if the
    /// leader skipped them.
    pub aborted: Vec<AbortedTransaction>,
}

impl PartitionRead {
    /// Creates the result of a read that has no batches.
    pub fn empty(from: u64, ends: StableEnds) -> Self {
        let fetched = PartitionFetchResult { from, batches: Vec::new(), tail: ends.ends };
        Self { fetched, last_stable_offset: ends.last_stable_offset, aborted: Vec::new() }
    }

    /// Returns the offset at which a read with this isolation stops.
    pub fn end(&self, isolation: Isolation) -> u64 {
        StableEnds { ends: self.tail, last_stable_offset: self.last_stable_offset }.end(isolation)
    }
}

impl Deref for PartitionRead {
    type Target = PartitionFetchResult;
    fn deref(&self) -> &PartitionFetchResult {
        &self.fetched
    }
}

/// Batches as the log has stored them.
#[derive(Default)]
pub(super) struct StoredBatches {
    pub(super) batches: Vec<RecordBatch>,
    /// The aborted transactions that overlap them. A read that is not committed may leave them out.
    pub(super) aborted: Vec<AbortedTransaction>,
}

/// Which batches a read returns, and in what form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadView {
    pub isolation: Isolation,
    /// Whether the reader interprets markers and aborted transactions itself.
    pub is_raw: bool,
    /// Whether a reader that is not raw gets the commit markers, and the abort markers too if it
    /// reads open transactions.
    has_markers: bool,
}

impl ReadView {
    /// The view of a reader that knows nothing about transactions.
    pub const COMMITTED: Self = Self::filtered(Isolation::Committed);
    /// The view of a backup or a mirror, which must know where each committed transaction ends.
    pub const COPIED: Self = Self { has_markers: true, ..Self::COMMITTED };

    /// The view `COPIED`, but up to the high watermark. The caller then removes the aborted batches
    /// with [`Partition::hide_aborted`].
    pub const UNDECIDED: Self = Self { isolation: Isolation::Uncommitted, ..Self::COPIED };

    pub const fn filtered(isolation: Isolation) -> Self {
        Self { isolation, is_raw: false, has_markers: false }
    }

    pub const fn raw(isolation: Isolation) -> Self {
        Self { isolation, is_raw: true, has_markers: false }
    }
}

/// Replaces the batches that the reader must not get with holes. `aborted` has the transactions
/// that overlap them.
pub(super) fn hide_batches(
    batches: &mut [RecordBatch],
    aborted: &[AbortedTransaction],
    view: ReadView,
) {
    // The tier lists its aborts in any read, and the local index no longer has those.
    let hides_aborted =
        view.has_markers || (view.isolation == Isolation::Committed && !view.is_raw);
    let aborted = AbortedSet::new(if hides_aborted { aborted } else { &[] });
    for batch in batches.iter_mut().filter(|batch| batch.is_transactional()) {
        let is_hidden = if batch.is_control() {
            let is_commit = || matches!(batch.decision(), Ok(Some(Decision::Commit)));
            let is_wanted = view.is_raw
                || (view.has_markers && (view.isolation == Isolation::Uncommitted || is_commit()));
            // Some Kafka clients cannot parse a marker that compaction has emptied.
            !is_wanted || batch.record_count() == 0
        } else {
            aborted.has_batch(batch)
        };
        if is_hidden {
            *batch = batch.to_hole();
        }
    }
}

/// Returns the transactions among `aborted` that a Kafka client must be told with `batches`, sorted
/// by first offset, and removes the batches of all others.
///
/// A repack or a discard can remove an abort marker while an index still has its transaction, and a
/// discard can put the marker of an earlier transaction after its start. A client would then drop
/// the producer's later, committed batches, or deliver the aborted ones.
pub(super) fn list_aborts(
    batches: &mut Vec<RecordBatch>,
    mut aborted: Vec<AbortedTransaction>,
) -> Vec<AbortedTransaction> {
    // The parts of a read can each find the same transaction.
    aborted.sort_unstable_by_key(|transaction| transaction.first_offset);
    aborted.dedup();
    if planted!(AbortWithoutMarker) {
        return aborted;
    }
    if planted!(AbortEndsAtStandIn) {
        aborted.retain(|transaction| !skips_marker(batches, transaction));
        return aborted;
    }
    let markers: BTreeSet<(i64, u64)> = batches
        .iter()
        .filter(|batch| batch.is_control())
        .map(|marker| (marker.producer_id(), base_offset(marker)))
        .collect();
    let misleads = |transaction: &mut AbortedTransaction| {
        let AbortedTransaction { producer_id, first_offset, marker_offset } = *transaction;
        let next_marker = markers.range((producer_id, first_offset)..).next();
        next_marker.is_some_and(|next| *next < (producer_id, marker_offset))
            || skips_marker(batches, transaction)
    };
    let unlisted = AbortedSet::new(&aborted.extract_if(.., misleads).collect::<Vec<_>>());
    // Keep the last batch as a hole, because the client learns from it where the read ended.
    if let Some(last) =
        batches.last_mut().filter(|last| !last.is_control() && unlisted.has_batch(last))
    {
        *last = last.to_hole();
    }
    batches.retain(|batch| batch.is_control() || !unlisted.has_batch(batch));
    aborted
}

/// Returns whether `batches` pass the offset of a transaction's marker without containing it.
fn skips_marker(batches: &[RecordBatch], transaction: &AbortedTransaction) -> bool {
    let offset = transaction.marker_offset;
    let index = batches.partition_point(|batch| end_offset(batch).get() <= offset);
    batches.get(index).is_some_and(|batch| {
        // After a discard, the marker of another transaction may have this offset.
        base_offset(batch) != offset
            || batch.producer_id() != transaction.producer_id
            || !matches!(batch.decision(), Ok(Some(Decision::Abort)))
    })
}

impl Partition {
    /// Reads the log as [`raft::Group::read_below`] does, with the aborted transactions that
    /// overlap the batches. `below` must not exceed the last stable offset.
    pub(super) async fn read_with_aborts(
        &self,
        from: Offset,
        below: Offset,
        bytes_max: usize,
    ) -> Result<StoredBatches, PartitionReadError> {
        loop {
            let index = self.state.transactions.aborts();
            let batches = self.group.read_below(from, below, bytes_max).await?;
            let Some((index, offsets)) = abort_lookup(index, &batches) else {
                return Ok(StoredBatches { batches, aborted: Vec::new() });
            };
            let found = blocking(move || index.overlapping(offsets)).await;
            match found.map_err(|error| PartitionReadError::Broken(error.to_string()))? {
                // The next read finds what has replaced the purged entries.
                Err(error) if is_pruned(&error) => {}
                found => return Ok(StoredBatches { batches, aborted: found? }),
            }
        }
    }

    /// Replaces the batches of all transactions that have been aborted by now with holes. Their
    /// markers stay, because the reader may have got their earlier batches.
    pub async fn hide_aborted(
        &self,
        batches: &mut [RecordBatch],
    ) -> Result<(), PartitionReadError> {
        if let Some((index, offsets)) = abort_lookup(self.state.transactions.aborts(), batches) {
            let found = blocking(move || index.overlapping(offsets)).await;
            let aborted =
                found.map_err(|error| PartitionReadError::Broken(error.to_string()))??;
            let aborted = AbortedSet::new(&aborted);
            for batch in batches.iter_mut().filter(|it| it.is_transactional() && !it.is_control()) {
                if aborted.has_batch(batch) {
                    *batch = batch.to_hole();
                }
            }
        }
        Ok(())
    }

    /// Returns whether a read up to the last stable offset may need the index of aborts.
    pub(super) fn may_list_aborts(&self, from: Offset, isolation: Isolation) -> bool {
        isolation == Isolation::Committed
            && self.state.transactions.aborts().is_some_and(|index| index.end > from.get())
    }

    /// Reads as [`Partition::read_blocking`] does, without waiting for the disk. Returns `None` if
    /// that fails, or if the read may need the index of aborted transactions.
    pub(super) fn read_cached(
        &self,
        offsets: Range<Offset>,
        bytes_max: usize,
        isolation: Isolation,
    ) -> Option<StoredBatches> {
        if self.may_list_aborts(offsets.start, isolation) {
            return None;
        }
        let batches = self.group.read_cached(offsets.start, offsets.end, bytes_max).ok()?;
        Some(StoredBatches { batches, aborted: Vec::new() })
    }

    /// Reads the log once on the calling thread. Returns `None` if a purge has overtaken the read.
    pub(super) fn read_blocking(
        &self,
        offsets: Range<Offset>,
        bytes_max: usize,
        isolation: Isolation,
    ) -> io::Result<Option<StoredBatches>> {
        let index = self.state.transactions.aborts().filter(|_| isolation == Isolation::Committed);
        let batches = self.group.read_blocking(offsets.start, offsets.end, bytes_max)?;
        let lookup = abort_lookup(index, &batches);
        match lookup.map_or(Ok(Vec::new()), |(index, offsets)| index.overlapping(offsets)) {
            Err(error) if is_pruned(&error) => Ok(None),
            found => Ok(Some(StoredBatches { batches, aborted: found? })),
        }
    }
}

/// Returns the index with the offsets to look up in it, unless none of the batches can be aborted.
fn abort_lookup(
    index: Option<AbortIndex>,
    batches: &[RecordBatch],
) -> Option<(AbortIndex, Range<u64>)> {
    index.zip(transactional_offsets(batches)).filter(|(index, offsets)| index.end > offsets.start)
}

/// Returns the offsets from the first to the last batch that belongs to a transaction.
fn transactional_offsets(batches: &[RecordBatch]) -> Option<Range<u64>> {
    let mut transactional = batches.iter().filter(|batch| batch.is_transactional());
    let first = transactional.next()?;
    let last = transactional.next_back().unwrap_or(first);
    Some(base_offset(first)..end_offset(last).get())
}

fn base_offset(batch: &RecordBatch) -> u64 {
    u64::try_from(batch.base_offset()).unwrap_or(0)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use proptest::prelude::*;
    use protocol::batch::{Compression, Record};
    use std::collections::BTreeMap;

    fn write(offset: i64) -> RecordBatch {
        let batch = RecordBatch::build(&[Record::default()], Compression::None);
        batch.with_producer(7, 0, 0).into_transactional().with_base_offset(offset)
    }

    fn marker(offset: i64, decision: Decision) -> RecordBatch {
        RecordBatch::marker(7, 0, decision, 0).with_base_offset(offset)
    }

    /// Returns the offsets of the remaining batches, and whether the abort of 2 to 3 is listed.
    fn present(mut batches: Vec<RecordBatch>) -> (Vec<u64>, bool) {
        let aborted = AbortedTransaction { producer_id: 7, first_offset: 2, marker_offset: 3 };
        let listed = list_aborts(&mut batches, vec![aborted, aborted]);
        assert!(listed.len() <= 1);
        (batches.iter().map(base_offset).collect(), listed == [aborted])
    }

    #[test]
    fn a_read_past_open_transactions_gets_abort_markers_but_no_aborted_records() {
        let aborted = AbortedTransaction { producer_id: 7, first_offset: 2, marker_offset: 3 };
        let mut batches = [write(2), marker(3, Decision::Abort), write(4)];
        hide_batches(&mut batches, &[aborted], ReadView::UNDECIDED);
        assert_eq!(batches.map(|batch| batch.record_count()), [0, 1, 1]);
    }

    #[test]
    fn an_abort_is_listed_with_its_marker_or_before_it() {
        let whole = vec![write(2), marker(3, Decision::Abort), write(4)];
        assert_eq!(present(whole), (vec![2, 3, 4], true));
        assert_eq!(present(vec![write(0), write(2)]), (vec![0, 2], true));
    }

    #[test]
    fn an_abort_whose_marker_is_gone_is_neither_listed_nor_returned() {
        assert_eq!(present(vec![write(0), write(4)]), (vec![0, 4], false));
        assert_eq!(present(vec![write(0), write(2), write(4)]), (vec![0, 4], false));
        assert_eq!(present(vec![write(2), RecordBatch::hole(3, 5)]), (vec![3], false));
        assert_eq!(present(vec![write(2), marker(9, Decision::Abort)]), (vec![9], false));
    }

    #[test]
    fn an_abort_that_begins_before_the_marker_of_another_is_neither_listed_nor_returned() {
        let aborted = AbortedTransaction { producer_id: 7, first_offset: 2, marker_offset: 5 };
        let log = [marker(2, Decision::Abort), write(3), write(4), marker(5, Decision::Abort)];
        for (read, offsets) in [(4, vec![2, 5]), (3, vec![2, 4])] {
            let mut batches = log[..read].to_vec();
            assert_eq!(list_aborts(&mut batches, vec![aborted]), []);
            assert_eq!(batches.iter().map(base_offset).collect::<Vec<_>>(), offsets);
            assert!(batches.iter().all(|batch| batch.is_control() || batch.record_count() == 0));
        }
    }

    /// Returns a batch of one offset: a record if there is no decision, and otherwise a marker.
    fn step(offset: usize, (producer, commits): (i64, Option<bool>)) -> RecordBatch {
        let offset = i64::try_from(offset).unwrap();
        let decision =
            commits.map(|commits| if commits { Decision::Commit } else { Decision::Abort });
        decision
            .map_or_else(
                || write(offset).with_producer(producer, 0, 0),
                |decision| RecordBatch::marker(producer, 0, decision, 0),
            )
            .with_base_offset(offset)
    }

    fn aborts_in(log: &[RecordBatch]) -> Vec<AbortedTransaction> {
        let mut open = BTreeMap::new();
        let mut aborted = Vec::new();
        for batch in log {
            let (producer_id, offset) = (batch.producer_id(), base_offset(batch));
            let Some(decision) = batch.decision().unwrap() else {
                open.entry(producer_id).or_insert(offset);
                continue;
            };
            let first = open.remove(&producer_id).filter(|_| decision == Decision::Abort);
            aborted.extend(first.map(|first_offset| AbortedTransaction {
                producer_id,
                first_offset,
                marker_offset: offset,
            }));
        }
        aborted
    }

    /// Returns the offsets that a Kafka client delivers.
    pub(in crate::partition) fn delivered(
        batches: &[RecordBatch],
        listed: &[AbortedTransaction],
    ) -> Vec<u64> {
        let mut listed = listed.iter().peekable();
        let mut aborting = BTreeSet::new();
        let mut offsets = Vec::new();
        for batch in batches {
            while let Some(begun) = listed.next_if(|it| it.first_offset <= base_offset(batch)) {
                aborting.insert(begun.producer_id);
            }
            match batch.decision().unwrap() {
                Some(Decision::Abort) => drop(aborting.remove(&batch.producer_id())),
                None if batch.record_count() > 0 && !aborting.contains(&batch.producer_id()) => {
                    offsets.push(base_offset(batch));
                }
                Some(Decision::Commit) | None => {}
            }
        }
        offsets
    }

    proptest! {
        #[test]
        fn a_kafka_client_gets_the_records_of_other_readers_whatever_markers_a_discard_writes(
            steps in prop::collection::vec((1..3_i64, any::<Option<bool>>()), 24),
            stand_ins in prop::collection::btree_map(0..24_usize, any::<Option<(bool, bool)>>(), 0..6),
            from in 0..12_usize,
            end in 12..=24_usize,
        ) {
            let mut log: Vec<_> = steps.into_iter().enumerate().map(|(at, it)| step(at, it)).collect();
            let mut aborted = aborts_in(&log);
            aborted.retain(|it| it.marker_offset >= base_offset(&log[from]));
            for (at, marker) in stand_ins {
                log[at] = match marker {
                    Some((is_second, commits)) => step(at, (1 + i64::from(is_second), Some(commits))),
                    None => log[at].to_hole(),
                };
            }
            let (mut raw, mut filtered) = (log[from..end].to_vec(), log[from..end].to_vec());
            hide_batches(&mut filtered, &aborted, ReadView::COMMITTED);
            let listed = list_aborts(&mut raw, aborted);
            prop_assert_eq!(delivered(&raw, &listed), delivered(&filtered, &[]));
            prop_assert_eq!(raw.last().map(end_offset), filtered.last().map(end_offset));
        }
    }
}
