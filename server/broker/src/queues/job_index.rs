//! An index of the scheduled jobs of a queue in one partition.
//!
//! The replicated schedule says only where in the log they are. The first request that needs single
//! jobs reads those parts and the unread one, and the leader keeps what it finds for later
//! requests. An entry describes a committed record, so it never changes. Whether its job still
//! waits is for the dispatcher to say.

use server_core::queue::Slot;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The time after which an unused index is dropped.
const IDLE_MAX: Duration = Duration::from_mins(10);
/// The number of jobs at which a block takes no more.
const BLOCK_JOBS_MAX: usize = 4096;
/// The estimated memory of a block besides its jobs.
const BLOCK_BYTES: usize = 128;

/// A record that has a delivery time.
#[derive(Debug, Clone, Copy)]
pub(super) struct IndexedJob {
    pub(super) slot: Slot,
    pub(super) key_hash: Option<u32>,
}

/// All such records in a range of offsets, in order.
pub(super) struct Block {
    pub end: u64,
    pub jobs: Vec<IndexedJob>,
    memory: OwnedSemaphorePermit,
}

/// The blocks by their first offset. They do not overlap.
#[derive(Default)]
pub(super) struct JobIndex {
    blocks: BTreeMap<u64, Block>,
    used_at: Option<Instant>,
}

impl JobIndex {
    /// Drops the blocks below `start`, or all of them if the index is idle.
    pub(super) fn prune(&mut self, start: u64) {
        if self.used_at.is_some_and(|at| at.elapsed() > IDLE_MAX) {
            self.blocks.clear();
        }
        while let Some(block) = self.blocks.first_entry().filter(|it| it.get().end <= start) {
            block.remove();
        }
    }

    pub(super) fn mark_used(&mut self) {
        self.used_at = Some(Instant::now());
    }

    /// Returns where the first block at or after an offset begins.
    pub(super) fn next_block(&self, offset: u64) -> u64 {
        self.blocks.range(offset..).next().map_or(u64::MAX, |(start, _)| *start)
    }

    pub(super) fn block_at(&self, offset: u64) -> Option<&Block> {
        let (_, block) = self.blocks.range(..=offset).next_back()?;
        (offset < block.end).then_some(block)
    }

    /// Adds the jobs among `offsets`, if the node's budget allows it.
    pub(super) fn keep(
        &mut self,
        offsets: Range<u64>,
        mut jobs: Vec<IndexedJob>,
        budget: &Arc<Semaphore>,
    ) {
        let before = self.blocks.range_mut(..offsets.start).next_back().map(|(_, block)| block);
        let adjacent =
            before.filter(|it| it.end == offsets.start && it.jobs.len() < BLOCK_JOBS_MAX);
        let bytes = size_of_val(jobs.as_slice()) + if adjacent.is_some() { 0 } else { BLOCK_BYTES };
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        let Ok(memory) = Arc::clone(budget).try_acquire_many_owned(permits) else { return };
        if let Some(block) = adjacent {
            block.end = offsets.end;
            block.jobs.reserve_exact(jobs.len());
            block.jobs.append(&mut jobs);
            block.memory.merge(memory);
        } else {
            jobs.shrink_to_fit();
            self.blocks.insert(offsets.start, Block { end: offsets.end, jobs, memory });
        }
    }
}
