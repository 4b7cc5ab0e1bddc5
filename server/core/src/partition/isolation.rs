//! Presents a log with transactions to its readers.
//!
//! Kafka clients get every batch with a list of aborted transactions, and filter the records themselves. All other
//! readers get markers and aborted batches as holes, which they also meet in a compacted log. Backups and mirrors
//! also get the commit markers.

use super::{LogEnds, Partition, PartitionFetchResult, PartitionReadError, end_offset};
use crate::tasks::blocking;
use crate::transaction::{AbortedSet, AbortedTransaction};
use protocol::api::Isolation;
use protocol::batch::{Decision, RecordBatch};
use serde::{Deserialize, Serialize};
use std::ops::Deref;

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
    /// The aborted transactions that the reader must skip, sorted by first offset. Empty if the leader skipped them.
    pub aborted: Vec<AbortedTransaction>,
}

impl PartitionRead {
    /// Creates the result of a read that has no batches.
    #[doc(hidden)]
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

/// Which batches a read returns, and in what form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadView {
    pub isolation: Isolation,
    /// Whether the reader interprets markers and aborted transactions itself.
    pub is_raw: bool,
    /// Whether a reader that is not raw gets the commit markers.
    has_commits: bool,
}

impl ReadView {
    /// The view of a reader that knows nothing about transactions.
    pub const COMMITTED: Self = Self::filtered(Isolation::Committed);
    /// The view of a backup or a mirror, which must know where each committed transaction ends.
    pub const COPIED: Self = Self { has_commits: true, ..Self::COMMITTED };

    pub const fn filtered(isolation: Isolation) -> Self {
        Self { isolation, is_raw: false, has_commits: false }
    }

    pub const fn raw(isolation: Isolation) -> Self {
        Self { isolation, is_raw: true, has_commits: false }
    }
}

/// Replaces the batches that the reader must not get with holes. `aborted` has the transactions that overlap them.
pub(super) fn hide_batches(
    batches: &mut [RecordBatch],
    aborted: &[AbortedTransaction],
    view: ReadView,
) {
    let hides_aborted = view.isolation == Isolation::Committed && !view.is_raw;
    let aborted = AbortedSet::new(if hides_aborted { aborted } else { &[] });
    for batch in batches.iter_mut().filter(|batch| batch.is_transactional()) {
        let is_hidden = if batch.is_control() {
            let is_wanted = view.is_raw
                || (view.has_commits && matches!(batch.decision(), Ok(Some(Decision::Commit))));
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

impl Partition {
    /// Returns the aborted transactions that overlap `batches`, which must be below the last stable offset.
    pub(super) async fn aborted_among(
        &self,
        batches: &[RecordBatch],
    ) -> Result<Vec<AbortedTransaction>, PartitionReadError> {
        let mut transactional = batches.iter().filter(|batch| batch.is_transactional());
        let Some(first) = transactional.next() else { return Ok(Vec::new()) };
        let offsets =
            base_offset(first)..end_offset(transactional.next_back().unwrap_or(first)).get();
        let Some(index) = self.transactions.aborts().filter(|index| index.end > offsets.start)
        else {
            return Ok(Vec::new());
        };
        let found = blocking(move || index.overlapping(offsets)).await;
        Ok(found.map_err(|error| PartitionReadError::Broken(error.to_string()))??)
    }
}

fn base_offset(batch: &RecordBatch) -> u64 {
    u64::try_from(batch.base_offset()).unwrap_or(0)
}
