//! The transactions that a mirror or a restore copies into a partition.
//!
//! They keep the offsets of their batches and markers. They have no coordinator and no `Open`
//! command: a transactional batch without a sequence number begins one. Until its marker arrives,
//! it holds back the last stable offset. If the copy ends before that, the partition appends abort
//! markers of its own, which *cut* the copy off from its source.

use protocol::api::{CopyCut, TransactionSpan, TransactionSpans};
use protocol::batch::Decision;
use serde::{Deserialize, Serialize};

/// The sequence number of a copied batch. A producer's batch never has a negative one.
pub const COPIED_SEQUENCE: i32 = -1;
/// The sequence number of an abort marker that is copied from the source, and so does not cut the
/// copy off. All other markers have -1.
pub const COPIED_ABORT_SEQUENCE: i32 = 0;

/// The replicated state of the copied transactions, which is also its checkpoint format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CopiedTransactions {
    pub(super) spans: TransactionSpans,
    /// The offset after the last copied commit.
    pub(super) commits_end: u64,
    /// The end of the log when transactions were last committed without markers.
    pub(super) unmarked_below: u64,
    pub(super) cut: Option<CopyCut>,
}

impl CopiedTransactions {
    /// Applies a marker, and returns the copied transaction that it ends, if any.
    pub(super) fn apply_marker(
        &mut self,
        producer_id: i64,
        offset: u64,
        decision: Decision,
        sequence: i32,
    ) -> Option<TransactionSpan> {
        let ended = self.spans.end(producer_id)?;
        match decision {
            Decision::Commit => self.commits_end = offset + 1,
            Decision::Abort if sequence == COPIED_ABORT_SEQUENCE => {}
            Decision::Abort => {
                let mut cut = CopyCut::default();
                cut.start = self.cut.filter(|it| it.end == offset).map_or(offset, |it| it.start);
                cut.end = offset + 1;
                self.cut = Some(cut);
            }
        }
        Some(ended)
    }

    /// Commits the transactions that began below `offset`. A delayed duplicate of the command finds
    /// none.
    pub(super) fn commit_below(&mut self, offset: u64) {
        let open = self.spans.open().clone();
        for (producer_id, _) in open.into_iter().filter(|(_, span)| span.first_offset < offset) {
            self.spans.end(producer_id);
            self.commits_end = self.commits_end.max(offset);
            self.unmarked_below = self.unmarked_below.max(offset);
        }
    }
}
