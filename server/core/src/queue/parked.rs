//! The copies of jobs that wait long, which let retention and compaction pass their records.
//!
//! A parked job keeps its offset and its state. Only its record is read from here instead of the
//! log. The copies are part of the queue's progress, so they are replicated, checkpointed, backed
//! up and mirrored with it, and no consumer of the topic sees them.
//!
//! Invariants:
//! - Every parked record is below the first unread offset.
//! - Every pending record of the schedule below `scheduled_below` is parked, or has been removed
//!   from the log and awaits a recount.

use bytes::Bytes;
use protocol::batch::{BatchError, RecordBatch};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The size of a copy in a checkpoint besides its batch, with every integer at its full width.
const OVERHEAD_BYTES: usize = 40;

/// The copy of one record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParkedJob {
    /// An upper bound on the time of its append, from which an explicit retention counts.
    pub(super) appended_by_ms: i64,
    /// The delivery time in its header.
    pub(super) due_ms: Option<i64>,
    /// A batch that has only this record.
    #[serde(with = "serde_bytes")]
    batch: Vec<u8>,
}

/// The parked jobs of one queue in one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Parked {
    pub(super) jobs: BTreeMap<u64, Arc<ParkedJob>>,
    pub(super) scheduled_below: u64,
}

/// The changes to the parked jobs since the previous update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParkedUpdate {
    pub(super) jobs: Vec<(u64, Option<Arc<ParkedJob>>)>,
    pub(super) scheduled_below: u64,
}

impl ParkedJob {
    pub(super) fn new(batch: &RecordBatch, due_ms: Option<i64>, appended_by_ms: i64) -> Self {
        Self { appended_by_ms, due_ms, batch: batch.bytes().to_vec() }
    }

    /// Returns the batch of the record, after verifying its checksum.
    pub fn batch(&self) -> Result<RecordBatch, BatchError> {
        RecordBatch::check(Bytes::copy_from_slice(&self.batch))
    }

    /// Returns the size that counts toward the limit of a checkpoint.
    pub(super) fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.batch.len()
    }

    /// Returns whether this is an intact copy of one record at `offset`.
    pub(super) fn is_record_at(&self, offset: u64) -> bool {
        self.batch().is_ok_and(|batch| {
            let offsets = batch.base_offset().cast_unsigned()..batch.next_offset().cast_unsigned();
            !batch.is_control() && offsets == (offset..offset.saturating_add(1))
        })
    }
}

impl Parked {
    pub(super) fn has(&self, offset: u64) -> bool {
        self.jobs.contains_key(&offset)
    }

    pub(super) fn bytes(&self) -> usize {
        self.jobs.values().map(|job| job.bytes()).sum()
    }

    pub(super) fn apply(&mut self, update: ParkedUpdate) {
        self.scheduled_below = update.scheduled_below;
        for (offset, job) in update.jobs {
            match job {
                Some(job) => self.jobs.insert(offset, job),
                None => self.jobs.remove(&offset),
            };
        }
    }

    /// Forgets the records at and above `end`.
    pub(super) fn truncate(&mut self, end: u64) {
        self.jobs.split_off(&end);
        self.scheduled_below = self.scheduled_below.min(end);
    }
}
