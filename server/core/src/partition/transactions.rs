//! The transactions of a partition, derived from its committed entries.
//!
//! An `Open` command admits a transaction, its first batch holds back the last stable offset, and
//! its marker ends it.
//!
//! The state machine runs ahead of the published watermark. A reader therefore takes the watermark
//! first, then the last stable offset, and then the aborts. An abort enters the index before its
//! transaction stops being open.

use super::aborts::{AbortCursor, AbortIndex};
use super::copied::CopiedTransactions;
use crate::compaction::AbortLookup;
use crate::invariants::{CheckResult, ensure};
use crate::maps::CollectMap;
use crate::transaction::{
    AbortedTransaction, Admitted, Gate, GateChange, ProducerEpoch, Ticket, TransactionalId,
};
use parking_lot::Mutex;
use protocol::api::TransactionHistory;
use protocol::batch::{Decision, Sequenced};
use raft::{GroupId, Term, Watermark};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use storage::{State, planted};

/// The maximum number of open transactions in a partition.
pub const OPEN_TRANSACTIONS_MAX: usize = 1024;

/// A transaction that has written to a partition, or is about to, and has no marker there yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenTransaction {
    /// The transactional id of the producer.
    pub id: TransactionalId,
    /// The producer and the epoch that may write.
    pub producer: ProducerEpoch,
    /// The serial of the transaction at its coordinator.
    pub serial: u64,
    /// When the partition admitted the transaction, in milliseconds since the Unix epoch.
    pub opened_at_ms: i64,
    /// The offset of the transaction's first record, once it has one.
    pub first_offset: Option<u64>,
}

/// The transactions of one replica, shared between its state machine and the request paths.
#[derive(Default)]
pub struct PartitionTransactions {
    applied: Mutex<Applied>,
    /// Where the index of aborts is stored.
    store: Option<(State, GroupId)>,
    /// Whether this state only repeats entries whose aborts the replica has already indexed.
    is_detached: bool,
    /// The offset below which that index is pruned.
    aborts_pruned: Arc<AtomicU64>,
    pub(super) gate: Arc<Gate>,
}

#[derive(Default)]
struct Applied {
    /// The number of checkpoints that were restored.
    restores: u64,
    open: BTreeMap<i64, OpenTransaction>,
    /// The first offsets of `open`.
    first_offsets: BTreeSet<u64>,
    /// The offset after the last abort marker.
    aborts_end: u64,
    /// The offset after the last commit marker.
    commits_end: u64,
    /// Whether `commits_end` is unknown, because checkpoints do not have it and no commit has
    /// followed the last restore.
    is_commits_end_lost: bool,
    copied: CopiedTransactions,
}

impl Applied {
    /// Checks that the unfinished transactions of a producer hold back the last stable offset.
    fn check_producer(&self, producer_id: i64) -> CheckResult {
        if let Some(open) = self.open.get(&producer_id) {
            let id = &open.id;
            ensure!(open.producer.id == producer_id, "{id} is stored under producer {producer_id}");
            ensure!(
                open.first_offset.is_none_or(|first| self.first_offsets.contains(&first)),
                "the open transaction of {id} does not hold back the last stable offset"
            );
        }
        if let Some(span) = self.copied.spans.open().get(&producer_id) {
            ensure!(
                self.copied.spans.chain_start().is_some_and(|start| start <= span.first_offset),
                "the copied transaction of producer {producer_id} begins before its chain"
            );
        }
        Ok(())
    }

    /// Returns the first offset that an open or an unfinished copied transaction holds back.
    fn first_held(&self) -> Option<u64> {
        self.first_offsets
            .first()
            .copied()
            .into_iter()
            .chain(self.copied.spans.stable_offset())
            .min()
    }
}

/// The checkpoint format of a partition's transactions.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TransactionsCheckpoint {
    pub(super) open: Vec<OpenTransaction>,
    aborts_end: u64,
}

impl PartitionTransactions {
    /// Creates the empty state of a replica that keeps its index of aborts in `state`.
    pub fn new(state: State, group: GroupId) -> Self {
        Self { store: Some((state, group)), ..Self::default() }
    }

    /// Creates the empty state for a replay, which writes no index of aborts.
    pub(super) fn detached() -> Self {
        Self { is_detached: true, ..Self::default() }
    }

    /// Returns the offset below which all transactions have ended. Retention may pass an open
    /// transaction, so the result is at least the log start offset.
    pub fn last_stable_offset(&self, watermark: &Watermark) -> u64 {
        let end = watermark.high_watermark.get();
        if planted!(LsoIsHw) {
            return end;
        }
        let first_open = self.applied.lock().first_held();
        first_open.map_or(end, |first| first.clamp(watermark.log_start.get(), end))
    }

    /// Returns the open transactions.
    pub fn open(&self) -> Vec<OpenTransaction> {
        self.applied.lock().open.values().cloned().collect()
    }

    /// Returns the first offset of each producer's open or partly copied transaction.
    pub(super) fn undecided(&self) -> BTreeMap<i64, u64> {
        let applied = self.applied.lock();
        let open = applied.open.iter().filter_map(|(id, it)| Some((*id, it.first_offset?)));
        let copied = applied.copied.spans.open().iter().map(|(id, it)| (*id, it.first_offset));
        open.chain(copied).collect_map()
    }

    /// Returns the index of aborts as of now, or `None` if no transaction was ever aborted.
    pub fn aborts(&self) -> Option<AbortIndex> {
        // Fast path: every committed read calls this, and most logs have no aborts.
        if self.applied.lock().aborts_end == 0 {
            return None;
        }
        self.abort_index()
    }

    /// Returns a lookup in the aborts as of now, for a scan of the log.
    pub fn abort_lookup(&self) -> AbortLookup {
        match self.aborts().map(AbortCursor::new) {
            Some(mut cursor) => {
                Box::new(move |producer, offset| cursor.is_aborted(producer, offset))
            }
            None => Box::new(|_, _| Ok(false)),
        }
    }

    /// Returns the transaction that a producer has open once all entries in the leader's log are
    /// applied.
    pub(super) fn admitted(&self, ticket: &Ticket, producer_id: i64) -> Option<Admitted> {
        match ticket.latest() {
            Some(GateChange::Opened(admitted)) => Some(admitted),
            Some(GateChange::Ended) => None,
            None => self.applied.lock().open.get(&producer_id).map(|open| Admitted {
                id: open.id.clone(),
                epoch: open.producer.epoch,
                serial: open.serial,
            }),
        }
    }

    /// Returns whether the producer's committed batch at `offset` belongs to its open transaction.
    pub(super) fn is_open_at(&self, producer_id: i64, offset: u64) -> bool {
        let applied = self.applied.lock();
        let first_offset = applied.open.get(&producer_id).and_then(|open| open.first_offset);
        first_offset.is_some_and(|first| first <= offset)
    }

    /// Returns how many more transactions the partition can admit, as of the last applied entry.
    pub(super) fn room(&self) -> usize {
        OPEN_TRANSACTIONS_MAX.saturating_sub(self.applied.lock().open.len())
    }

    /// Applies an `Open` command that was proposed in `term`.
    pub(super) fn apply_open(&self, term: Term, open: OpenTransaction) {
        let producer_id = open.producer.id;
        self.applied.lock().open.entry(producer_id).or_insert(open);
        self.gate.applied(term, producer_id);
    }

    /// Applies a transactional batch.
    pub(super) fn apply_batch(&self, producer_id: i64, base_offset: u64) {
        let Applied { open, first_offsets, .. } = &mut *self.applied.lock();
        if let Some(open) = open.get_mut(&producer_id).filter(|open| open.first_offset.is_none()) {
            open.first_offset = Some(base_offset);
            first_offsets.insert(base_offset);
        }
    }

    /// Applies a marker that was proposed in `term`.
    pub(super) fn apply_marker(
        &self,
        term: Term,
        producer_id: i64,
        marker_offset: u64,
        decision: Decision,
        sequence: i32,
    ) -> io::Result<()> {
        let applied = self.applied.lock();
        let copied = applied.copied.spans.open();
        let first_offset = match copied.get(&producer_id) {
            Some(span) => Some(span.first_offset),
            None => applied.open.get(&producer_id).and_then(|it| it.first_offset),
        };
        let aborted_from = first_offset.filter(|_| decision == Decision::Abort);
        let other = aborted_from.and_then(|own| {
            let copied = copied.values().map(|span| span.first_offset);
            applied
                .first_offsets
                .iter()
                .copied()
                .take(2)
                .chain(copied)
                .filter(|first| *first != own)
                .min()
        });
        drop(applied);
        if let Some(first_offset) = aborted_from.filter(|_| !self.is_detached) {
            let index = self.abort_index().ok_or_else(|| io::Error::other("no index of aborts"))?;
            let aborted = AbortedTransaction { producer_id, first_offset, marker_offset };
            index.append(aborted, other.unwrap_or(marker_offset + 1))?;
        }
        let mut applied = self.applied.lock();
        if aborted_from.is_some() {
            applied.aborts_end = marker_offset + 1;
        }
        if applied.copied.apply_marker(producer_id, marker_offset, decision, sequence).is_some() {
            return Ok(());
        }
        if decision == Decision::Commit {
            applied.commits_end = marker_offset + 1;
            applied.is_commits_end_lost = false;
        }
        applied.open.remove(&producer_id);
        if let Some(first_offset) = first_offset {
            applied.first_offsets.remove(&first_offset);
        }
        drop(applied);
        self.gate.applied(term, producer_id);
        Ok(())
    }

    pub(super) fn checkpoint(&self) -> TransactionsCheckpoint {
        let open = if planted!(OpenNotCheckpointed) { Vec::new() } else { self.open() };
        TransactionsCheckpoint { open, aborts_end: self.applied.lock().aborts_end }
    }

    pub(super) fn restore(&self, checkpoint: TransactionsCheckpoint) {
        let TransactionsCheckpoint { open, aborts_end } = checkpoint;
        let mut applied = self.applied.lock();
        *applied = Applied {
            restores: applied.restores + 1,
            first_offsets: open.iter().filter_map(|open| open.first_offset).collect(),
            open: open.into_iter().map(|open| (open.producer.id, open)).collect(),
            aborts_end: if planted!(AbortsLostOnRestart) { 0 } else { aborts_end },
            ..Applied::default()
        };
    }

    /// Ends the index of aborts at `end`, here and in the leader's checkpoint. A stand-in
    /// need not have the offset of the marker that it replaces, so the two ends may differ.
    pub(super) fn align_aborts(
        &self,
        leader: &mut TransactionsCheckpoint,
        end: u64,
    ) -> io::Result<()> {
        if let Some(index) = self.abort_index() {
            index.remove(index.end..end)?;
        }
        self.applied.lock().aborts_end = end;
        leader.aborts_end = end;
        Ok(())
    }

    /// Completes [`Self::restore`]. `may_have_commits` tells whether producers may have run
    /// transactions in this log.
    pub(super) fn restore_copied(&self, copied: CopiedTransactions, may_have_commits: bool) {
        let mut applied = self.applied.lock();
        applied.copied = copied;
        applied.is_commits_end_lost = may_have_commits;
    }

    /// Applies a batch of a copied transaction.
    pub(super) fn apply_copied_batch(&self, batch: &Sequenced, base_offset: u64) {
        self.applied.lock().copied.spans.write(batch.producer_id, batch.epoch, base_offset);
    }

    /// Applies a `CommitCopied` command.
    pub(super) fn commit_copied(&self, below: u64) {
        self.applied.lock().copied.commit_below(below);
    }

    pub(super) fn with_copied<T>(&self, read: impl FnOnce(&CopiedTransactions) -> T) -> T {
        read(&self.applied.lock().copied)
    }

    /// Returns the part of the history that the log determines.
    pub(super) fn history(&self, high_watermark: u64) -> TransactionHistory {
        let mut applied = self.applied.lock();
        if std::mem::take(&mut applied.is_commits_end_lost) {
            applied.commits_end = high_watermark;
        }
        let mut history = TransactionHistory::default();
        history.commits_end = applied.commits_end.max(applied.copied.commits_end);
        history.unmarked_below = applied.copied.unmarked_below;
        history.copied = applied.copied.spans.clone();
        history.cut = applied.copied.cut;
        history
    }

    /// Returns whether a producer has an open transaction that is not a copy.
    pub(super) fn is_open(&self, producer_id: i64) -> bool {
        self.applied.lock().open.contains_key(&producer_id)
    }

    /// Returns the number of open transactions and unfinished copied ones.
    pub(super) fn unfinished_count(&self) -> usize {
        let applied = self.applied.lock();
        applied.open.len() + applied.copied.spans.open().len()
    }

    /// Returns the first violated invariant, if there is one.
    pub(super) fn check_invariants(&self) -> CheckResult {
        let applied = self.applied.lock();
        for producer_id in applied.open.keys().chain(applied.copied.spans.open().keys()) {
            applied.check_producer(*producer_id)?;
        }
        let held = applied.first_offsets.len();
        let written = applied.open.values().filter(|open| open.first_offset.is_some()).count();
        ensure!(
            held == written,
            "{held} offsets hold back the last stable offset for {written} transactions"
        );
        Ok(())
    }

    /// Checks the invariants that concern one producer.
    pub(super) fn check_producer(&self, producer_id: i64) -> CheckResult {
        self.applied.lock().check_producer(producer_id)
    }

    /// Returns how often a checkpoint has replaced this state.
    pub(super) fn restores(&self) -> u64 {
        self.applied.lock().restores
    }

    fn abort_index(&self) -> Option<AbortIndex> {
        let (state, group) = self.store.as_ref()?;
        let end = self.applied.lock().aborts_end;
        Some(AbortIndex::new(state.clone(), *group, end, Arc::clone(&self.aborts_pruned)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::assert_detects;
    use raft::Offset;

    const TERM: Term = Term::new(1);

    fn write(transactions: &PartitionTransactions, producer_id: i64, offset: u64) {
        let open = OpenTransaction {
            id: TransactionalId::new("t").unwrap(),
            producer: ProducerEpoch { id: producer_id, epoch: 0 },
            serial: offset,
            opened_at_ms: 0,
            first_offset: None,
        };
        transactions.apply_open(TERM, open);
        transactions.apply_batch(producer_id, offset);
    }

    fn stable(transactions: &PartitionTransactions, log_start: u64, end: u64) -> u64 {
        let watermark = Watermark::new(Offset::new(log_start), Offset::new(end), None);
        transactions.last_stable_offset(&watermark)
    }

    fn first_offsets(transactions: &PartitionTransactions, from: u64, end: u64) -> Vec<u64> {
        let aborted = transactions.aborts().unwrap().overlapping(from..end).unwrap();
        aborted.iter().map(|aborted| aborted.first_offset).collect()
    }

    #[test]
    fn the_last_stable_offset_stays_between_the_log_start_and_the_watermark() {
        let transactions = PartitionTransactions::default();
        write(&transactions, 1, 5);
        write(&transactions, 2, 7);
        write(&transactions, 1, 8);
        assert_eq!([(0, 9), (0, 3), (6, 9)].map(|(a, b)| stable(&transactions, a, b)), [5, 3, 6]);
        transactions.apply_marker(TERM, 1, 9, Decision::Commit, -1).unwrap();
        assert_eq!(stable(&transactions, 0, 10), 7);
    }

    #[test]
    fn nested_aborts_are_found_from_every_offset_and_lost_ones_are_not() {
        let dir = tempfile::tempdir().unwrap();
        let state = State::open(dir.path()).unwrap();
        let transactions = PartitionTransactions::new(state, GroupId::new(4));
        write(&transactions, 1, 0);
        write(&transactions, 2, 1);
        transactions.apply_marker(TERM, 2, 2, Decision::Abort, -1).unwrap();
        let checkpoint = transactions.checkpoint();
        transactions.apply_marker(TERM, 1, 3, Decision::Abort, -1).unwrap();
        assert_eq!(first_offsets(&transactions, 0, 1), [0]);
        assert_eq!(first_offsets(&transactions, 0, 4), [0, 1]);
        assert_eq!(first_offsets(&transactions, 3, 4), [0]);

        // The log lost the second abort, and the transaction commits instead.
        transactions.restore(checkpoint);
        assert_eq!((stable(&transactions, 0, 3), first_offsets(&transactions, 0, 4)), (0, vec![1]));
        transactions.apply_marker(TERM, 1, 3, Decision::Commit, -1).unwrap();
        write(&transactions, 1, 4);
        transactions.apply_marker(TERM, 1, 5, Decision::Abort, -1).unwrap();
        let mut cursor = AbortCursor::new(transactions.aborts().unwrap());
        let batches = [(1, 0), (2, 1), (1, 4)];
        assert_eq!(batches.map(|(id, at)| cursor.is_aborted(id, at).unwrap()), [false, true, true]);
    }

    #[test]
    fn a_lookup_that_pruning_has_overtaken_fails_instead_of_missing_an_abort() {
        let dir = tempfile::tempdir().unwrap();
        let state = State::open(dir.path()).unwrap();
        let transactions = PartitionTransactions::new(state, GroupId::new(4));
        for offset in [0, 2] {
            write(&transactions, 1, offset);
            transactions.apply_marker(TERM, 1, offset + 1, Decision::Abort, -1).unwrap();
        }
        let mut overtaken = transactions.abort_lookup();
        transactions.aborts().unwrap().prune(2).unwrap();
        assert!(super::super::aborts::is_pruned(&overtaken(1, 0).unwrap_err()));
        assert!(overtaken(1, 2).unwrap());

        // A later reader gets the purged offsets from packs, which have no aborted records.
        let mut later = transactions.abort_lookup();
        transactions.aborts().unwrap().prune(2).unwrap();
        assert!(!later(1, 0).unwrap());
    }

    #[test]
    fn a_wrong_last_stable_offset_is_detected() {
        let valid = || {
            let transactions = PartitionTransactions::default();
            write(&transactions, 1, 5);
            transactions
        };
        assert_detects(
            valid,
            PartitionTransactions::check_invariants,
            &[
                ("t does not hold back", |transactions| {
                    transactions.applied.lock().first_offsets.clear();
                }),
                ("for 0 transactions", |transactions| transactions.applied.lock().open.clear()),
            ],
        );
    }
}
