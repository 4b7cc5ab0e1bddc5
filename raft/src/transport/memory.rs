//! Accounting of the memory used by requests and replies that wait for a socket or a handler.
//!
//! | part | holds |
//! |---|---|
//! | `peer_calls` | requests to peers that are not sent yet |
//! | `peer_frames` | partially received frames from peers, except small ones |
//! | `peer_requests` | requests from peers that are being served |
//! | `peer_replies` | replies to peers that are not sent yet |

use super::Transport;
use super::lane::{Lane, PerLane};
use std::sync::Arc;
use storage::MemoryPart;
use tokio::sync::Semaphore;

impl Transport {
    /// Returns the transport's memory use, broken down by queue.
    pub fn memory(&self) -> [MemoryPart; 4] {
        let limits = &self.local.limits;
        let (peers, calls) = self.peers.waiting();
        let replies = self.local.reply_rooms();
        let replies_max = replies.len() * limits.reply_bytes_max;
        let frames_max = Lane::ALL.len() * limits.frame_bytes_max;
        let requests_max = total(&limits.request_bytes_max);
        [
            MemoryPart::new("peer_calls", calls, peers * total(&limits.queue_bytes_max)),
            MemoryPart::new("peer_frames", taken(frames_max, &self.local.frame_bytes), frames_max),
            MemoryPart::new(
                "peer_requests",
                taken(requests_max, &self.local.request_bytes),
                requests_max,
            ),
            MemoryPart::new("peer_replies", replies_max - left(&replies), replies_max),
        ]
    }
}

fn total(of: &PerLane<usize>) -> usize {
    Lane::ALL.iter().map(|lane| of.of(*lane)).sum()
}

/// Returns the bytes in use out of the total budget `of`.
fn taken(of: usize, rooms: &PerLane<Arc<Semaphore>>) -> usize {
    of - left(Lane::ALL.iter().map(|lane| rooms.of(*lane)))
}

fn left<'a>(rooms: impl IntoIterator<Item = &'a Arc<Semaphore>>) -> usize {
    rooms.into_iter().map(|room| room.available_permits()).sum()
}
