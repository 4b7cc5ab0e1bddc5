//! Inspects and ends the [copied transactions](super::copied) that a partition has only in part.

use super::Partition;
use super::machine::Entry;
use protocol::api::{TransactionSpan, TransactionSpans};
use protocol::batch::{Decision, RecordBatch};
use raft::{Outcome, Proposal};
use tokio::time::Instant;

impl Partition {
    /// Returns whether a copied transaction is unfinished.
    pub fn has_unfinished_copy(&self) -> bool {
        self.state.transactions.with_copied(|copied| !copied.spans.is_empty())
    }

    /// Returns the unfinished copied transactions.
    pub fn copied_spans(&self) -> TransactionSpans {
        self.state.transactions.with_copied(|copied| copied.spans.clone())
    }

    /// Returns whether a log that ends at `end` ends with the abort of copied transactions.
    pub fn is_cut_at(&self, end: u64) -> bool {
        self.state.transactions.with_copied(|copied| copied.cut.is_some_and(|cut| cut.end == end))
    }

    /// Returns the markers that abort the unfinished copied transactions.
    pub fn copy_abort_markers(&self, now_ms: i64) -> Vec<RecordBatch> {
        let marker = |(producer_id, span): (&i64, &TransactionSpan)| {
            RecordBatch::marker(*producer_id, span.epoch, Decision::Abort, now_ms)
        };
        self.copied_spans().open().iter().map(marker).collect()
    }

    /// Commits the copied transactions that began below `offset`, because the source no longer has
    /// their markers.
    pub async fn commit_copied(&self, offset: u64, deadline: Instant) -> Outcome {
        let command = storage::codec::encode(&Entry::CommitCopied { below: offset });
        self.group.propose(Proposal::command(command), deadline).await
    }
}
