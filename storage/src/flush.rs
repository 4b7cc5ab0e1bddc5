//! Flush policies, which determine when appended entries count as flushed.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A per-log policy for when an append completes. Votes are always made durable
/// before they complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum FlushPolicy {
    /// Completes an append after a barrier has made it durable. This is the safe default.
    #[default]
    Always,
    /// Completes an append after the write. A barrier follows within `every`, or after `messages`
    /// records.
    Interval {
        /// The maximum time between a write and its barrier.
        every: Duration,
        /// The maximum number of records between two barriers.
        messages: u64,
    },
    /// Completes an append after the write. The operating system decides when it reaches the disk.
    Os,
}
