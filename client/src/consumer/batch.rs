//! What a consumer returns to an application that reads whole batches.

use crate::Error;
use protocol::TopicPartition;
use protocol::batch::RecordBatch;
use std::ops::Range;
use std::sync::Arc;

/// The next event of one partition, returned by
/// [`Consumer::poll_batch`](super::Consumer::poll_batch).
#[derive(Debug, Clone)]
pub enum PartitionEvent {
    /// The partition's next batch.
    Batch {
        /// The batch as it is stored, possibly compressed.
        batch: RecordBatch,
        /// The offsets to process. The batch may also have records outside this range, which must
        /// be skipped.
        offsets: Range<u64>,
    },
    /// The partition has reached the end of its [range](super::Consumer::assign_range).
    End,
    /// The partition cannot be read from its current position. Call [`seek`](super::Consumer::seek)
    /// to resume.
    Failed(Error),
}

/// An event and the partition that it belongs to.
pub(super) type Polled = (Arc<TopicPartition>, PartitionEvent);
