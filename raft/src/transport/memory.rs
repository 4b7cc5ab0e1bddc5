//! Accounting of the memory used by requests and replies that wait for a socket or a handler.
//!
//! | part | holds |
//! |---|---|
//! | `peer_calls` | requests to peers that are not sent yet |
//! | `peer_frames` | partially received frames from peers, except small ones |
//! | `peer_requests` | requests from peers that are being served |
//! | `peer_replies` | replies to peers that are not sent yet |

use super::Transport;
use super::lane::{ConnectionClass, PerClass};
use std::sync::Arc;
use storage::MemoryPart;
use tokio::sync::Semaphore;

impl Transport {
    /// Returns the transport's memory use, broken down by queue.
    pub fn memory(&self) -> [MemoryPart; 4] {
        let limits = &self.local.limits;
        let (peers, calls) = self.peers.queue_usage();
        let replies = self.local.reply_budgets();
        let replies_max = replies.len() * limits.reply_bytes_max;
        let frames_max = ConnectionClass::ALL.len() * limits.frame_bytes_max;
        let requests_max = total(&limits.request_bytes_max);
        [
            MemoryPart::new("peer_calls", calls, peers * total(&limits.queue_bytes_max)),
            MemoryPart::new(
                "peer_frames",
                used_bytes(frames_max, &self.local.frame_bytes),
                frames_max,
            ),
            MemoryPart::new(
                "peer_requests",
                used_bytes(requests_max, &self.local.request_bytes),
                requests_max,
            ),
            MemoryPart::new("peer_replies", replies_max - available_bytes(&replies), replies_max),
        ]
    }
}

fn total(limits: &PerClass<usize>) -> usize {
    ConnectionClass::ALL.iter().map(|class| limits.of(*class)).sum()
}

/// Returns the bytes in use out of the total budget `capacity`.
fn used_bytes(capacity: usize, budgets: &PerClass<Arc<Semaphore>>) -> usize {
    capacity - available_bytes(ConnectionClass::ALL.iter().map(|class| budgets.of(*class)))
}

fn available_bytes<'a>(budgets: impl IntoIterator<Item = &'a Arc<Semaphore>>) -> usize {
    budgets.into_iter().map(|budget| budget.available_permits()).sum()
}
