//! The totals of an object or a block.

use protocol::api::Isolation;
use protocol::batch::RecordBatch;
use serde::{Deserialize, Serialize};

/// The record counts and the maximum timestamp of some batches. Counts and time lookups use it to
/// avoid a download.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    committed_records: u64,
    aborted_records: u64,
    pub(crate) max_timestamp: Option<i64>,
}

impl Summary {
    pub(crate) fn records(&self, isolation: Isolation) -> u64 {
        match isolation {
            Isolation::Committed => self.committed_records,
            Isolation::Uncommitted => self.committed_records + self.aborted_records,
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.committed_records += other.committed_records;
        self.aborted_records += other.aborted_records;
        self.max_timestamp = self.max_timestamp.max(other.max_timestamp);
    }

    pub(super) fn add(&mut self, batch: &RecordBatch, records: u64, is_aborted: bool) {
        if is_aborted {
            self.aborted_records += records;
        } else {
            self.committed_records += records;
        }
        self.max_timestamp = self.max_timestamp.max(Some(batch.max_timestamp()));
    }
}
