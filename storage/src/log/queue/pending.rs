//! The writes of one log that no sync has taken yet, and the operations that wait for them.

use crate::engine::SegmentId;
use crate::log::op::Completion;
use crate::{FlushPolicy, Index, planted};
use std::collections::BTreeSet;
use std::io;
use std::time::Instant;

/// The unsynced bytes at which a log is synced even if its flush policy does not require it. A roll
/// would otherwise have to write a whole segment.
const WRITEBACK_BYTES: u64 = 4 << 20;

/// The writes of one log since its last sync began.
#[derive(Default)]
pub(crate) struct PendingWrites {
    /// The segments that they have changed.
    pub(crate) dirty: BTreeSet<SegmentId>,
    /// The index after the last of them.
    pub(crate) end: Index,
    /// The size of their frames.
    pub(crate) bytes: u64,
    records: u64,
    /// The deadline of the next barrier under an interval flush policy.
    pub(super) deadline: Option<Instant>,
    /// Whether that deadline has passed.
    pub(super) is_overdue: bool,
    /// Whether the operations complete only after a barrier.
    pub(crate) needs_barrier: bool,
    pub(crate) has_vote: bool,
    /// The operations that are not complete, in order.
    pub(crate) ops: Vec<ExecutedOp>,
}

/// An operation that has been executed, and waits at most for a barrier.
pub(crate) struct ExecutedOp {
    /// The payload bytes that it has reserved in the queue.
    pub(crate) bytes: usize,
    pub(crate) completion: Completion,
    pub(crate) effect: Effect,
}

/// The action that remains for an executed operation.
pub(crate) enum Effect {
    /// The operation only needs to be completed.
    None,
    /// Completing the operation marks the entries below this index as flushed.
    Flushes(Index),
    /// The vote has to be stored.
    Vote(Vec<u8>),
    /// The result of removing the log.
    Removed(io::Result<()>),
}

impl PendingWrites {
    /// Records the durability requirement of an append of `records` records under `policy`.
    pub(crate) fn request_sync(&mut self, policy: FlushPolicy, records: u64, now: Instant) {
        self.records += records;
        if planted!(AckBeforeFsync) && records > 0 {
            return;
        }
        self.needs_barrier |= match policy {
            FlushPolicy::Always => true,
            FlushPolicy::Os => false,
            FlushPolicy::Interval { every, messages } => {
                self.deadline.get_or_insert(now + every);
                self.records >= messages
            }
        };
    }

    /// Forgets the writes, because they are durable or their log has failed. The operations stay.
    pub(crate) fn clear_writes(&mut self) {
        self.dirty.clear();
        self.bytes = 0;
        self.records = 0;
        self.deadline = None;
        self.is_overdue = false;
    }

    /// Takes the writes for a sync. Later writes do not wait for a writeback, so its records still
    /// count towards the limits of the flush policy.
    pub(super) fn take(&mut self) -> Self {
        let taken = std::mem::take(self);
        if taken.is_writeback() {
            (self.records, self.deadline) = (taken.records, taken.deadline);
        }
        taken
    }

    /// Returns whether neither an operation nor the flush policy needs a sync.
    pub(super) fn is_writeback(&self) -> bool {
        !self.needs_barrier && !self.is_overdue
    }

    pub(super) fn is_sync_due(&self) -> bool {
        self.needs_barrier || self.is_overdue || self.bytes >= WRITEBACK_BYTES
    }

    pub(super) fn is_empty(&self) -> bool {
        self.dirty.is_empty() && self.ops.is_empty() && !self.is_sync_due()
    }
}
