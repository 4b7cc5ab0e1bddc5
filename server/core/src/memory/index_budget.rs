//! Divides the memory of the indexes of record keys among them.

use std::sync::atomic::{AtomicUsize, Ordering};
use storage::MemoryPart;

/// The memory of an entry that is not in a run yet, including its copy during a merge.
const RECENT_ENTRY_BYTES: usize = 32;
/// The memory of an entry that a run keeps as a fence for its searches.
const FENCE_BYTES: usize = 16;
/// The bounds of the number of recent entries in one index.
const RECENT_ENTRIES: (usize, usize) = (32, 65_536);
/// The number of runs among which an index divides its memory for fences.
const EXPECTED_RUNS: usize = 16;
const FENCES_MAX: usize = 4096;

/// The memory of all indexes. Each gets an equal share, half for recent entries and half for runs.
#[derive(Debug)]
pub struct IndexBudget {
    bytes_max: usize,
    pub(crate) indexes: AtomicUsize,
    pub(crate) bytes: AtomicUsize,
}

impl IndexBudget {
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes_max, indexes: AtomicUsize::new(0), bytes: AtomicUsize::new(0) }
    }

    pub fn usage(&self) -> MemoryPart {
        MemoryPart::new("record_keys", self.bytes.load(Ordering::Relaxed), self.bytes_max)
    }

    pub(crate) fn recent_entries_max(&self) -> usize {
        (self.half_share() / RECENT_ENTRY_BYTES).clamp(RECENT_ENTRIES.0, RECENT_ENTRIES.1)
    }

    pub(crate) fn fences_max(&self) -> usize {
        (self.half_share() / EXPECTED_RUNS / FENCE_BYTES).min(FENCES_MAX)
    }

    pub(crate) fn memory_of(recent_entries: usize, fences: usize) -> usize {
        recent_entries * RECENT_ENTRY_BYTES + fences * FENCE_BYTES
    }

    fn half_share(&self) -> usize {
        self.bytes_max / 2 / self.indexes.load(Ordering::Relaxed).max(1)
    }
}
