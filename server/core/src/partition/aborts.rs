//! The index of a partition's aborted transactions.
//!
//! Each replica writes the index while it applies abort markers. It is kept in the state store,
//! because it grows with the log and would not fit into a checkpoint. Storing a checkpoint flushes
//! the rows before it, and the replay after a restart writes the later ones again.
//!
//! Rows are pruned after their entries are purged, which can overtake a reader of those entries. A
//! reader therefore takes its [`AbortIndex`] before it reads the log, and a lookup that may have
//! missed a row fails. Otherwise aborted records would pass for committed ones.

use crate::transaction::{AbortedSet, AbortedTransaction};
use raft::GroupId;
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use storage::{State, Table, codec, planted};

/// The number of offsets whose aborts an [`AbortCursor`] holds in memory.
const WINDOW_OFFSETS: u64 = 1 << 16;

/// A row of the index.
#[derive(Serialize, Deserialize)]
struct Row {
    aborted: AbortedTransaction,
    /// The last stable offset after the marker. No later abort begins below it, which ends a scan.
    stable_offset: u64,
}

/// The rows of one replica. Only rows below `end` are valid: later ones may describe entries that
/// the log has lost.
#[derive(Clone)]
pub struct AbortIndex {
    state: State,
    group: GroupId,
    /// The offset after the last abort marker that was applied.
    pub(super) end: u64,
    /// The offset below which the replica has pruned its rows.
    pruned: Arc<AtomicU64>,
    /// The value of `pruned` when this handle was taken.
    pruned_at_start: u64,
}

/// The error of a lookup that pruning has overtaken.
#[derive(Debug, thiserror::Error)]
#[error("offset {0} was purged while it was read")]
struct Pruned(u64);

/// Returns whether a lookup has failed only because pruning has overtaken it.
pub(super) fn is_pruned(error: &io::Error) -> bool {
    error.get_ref().and_then(|inner| inner.downcast_ref::<Pruned>()).is_some()
}

impl AbortIndex {
    pub(super) fn new(state: State, group: GroupId, end: u64, pruned: Arc<AtomicU64>) -> Self {
        let pruned_at_start = pruned.load(Ordering::SeqCst);
        Self { state, group, end, pruned, pruned_at_start }
    }

    /// Adds the next abort, and removes the rows of lost entries before it.
    pub(super) fn append(&self, aborted: AbortedTransaction, stable_offset: u64) -> io::Result<()> {
        self.remove(self.end..aborted.marker_offset)?;
        let row = codec::encode(&Row { aborted, stable_offset });
        self.state.put(Table::Aborts, &self.key(aborted.marker_offset), &row)
    }

    /// Removes the aborts whose markers are below `purged`, the end of the purged entries.
    pub fn prune(&self, purged: u64) -> io::Result<()> {
        self.pruned.fetch_max(purged, Ordering::SeqCst);
        self.remove(0..purged)
    }

    /// Removes the aborts whose markers are in `markers`.
    pub fn remove(&self, markers: Range<u64>) -> io::Result<()> {
        let start = self.key(markers.start);
        let end = self.key(markers.end);
        self.state.delete_range(Table::Aborts, start.as_slice()..end.as_slice())
    }

    /// Returns the aborted transactions that overlap `offsets`, sorted by their first offset.
    pub(super) fn overlapping(&self, offsets: Range<u64>) -> io::Result<Vec<AbortedTransaction>> {
        let start = self.key(offsets.start);
        let end = self.key(self.end);
        let mut found = Vec::new();
        self.state.visit(Table::Aborts, start.as_slice()..end.as_slice(), |_, row| {
            let Row { aborted, stable_offset } = codec::decode(row)?;
            if aborted.first_offset < offsets.end {
                found.push(aborted);
            }
            let is_last = stable_offset >= offsets.end;
            Ok(if is_last { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        if self.pruned.load(Ordering::SeqCst) > self.pruned_at_start.max(offsets.start) {
            return Err(io::Error::other(Pruned(offsets.start)));
        }
        if planted!(AbortsUnlisted) {
            found.retain(|aborted| aborted.first_offset >= offsets.start);
        }
        found.sort_unstable_by_key(|aborted| aborted.first_offset);
        Ok(found)
    }

    /// Returns the offset after the last stored marker from `from` on, or 0 if there is none.
    pub(super) fn stored_end(&self, from: u64) -> io::Result<u64> {
        let (first, last) = (self.key(from), self.key(self.end));
        let mut end = 0;
        self.state.visit(Table::Aborts, first.as_slice()..last.as_slice(), |_, row| {
            end = codec::decode::<Row>(row)?.aborted.marker_offset + 1;
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(end)
    }

    fn key(&self, marker_offset: u64) -> Vec<u8> {
        [self.group.get().to_be_bytes(), marker_offset.to_be_bytes()].concat()
    }
}

/// Finds aborted batches during a pass over a log, with bounded memory.
pub(crate) struct AbortCursor {
    index: AbortIndex,
    window: Range<u64>,
    aborted: AbortedSet,
}

impl AbortCursor {
    pub(crate) fn new(index: AbortIndex) -> Self {
        Self { index, window: 0..0, aborted: AbortedSet::default() }
    }

    /// Returns whether the producer's transactional batch at `offset` is aborted.
    pub(crate) fn is_aborted(&mut self, producer_id: i64, offset: u64) -> io::Result<bool> {
        if !self.window.contains(&offset) {
            let window = offset..offset.saturating_add(WINDOW_OFFSETS);
            self.aborted = AbortedSet::new(&self.index.overlapping(window.clone())?);
            self.window = window;
        }
        Ok(self.aborted.contains(producer_id, offset))
    }
}
