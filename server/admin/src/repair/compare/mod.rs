//! Compares the replicas of each log. Raft makes their entries equal, but each replica compacts,
//! unpacks and purges by itself, so a mistake there changes one replica alone.
//!
//! ```text
//!   background ── schedules the comparisons of the logs that this node leads
//!   request    ── compares a log for an operator, one page at a time
//!   choice     ── replaces the replicas that an operator has condemned
//!   agreement  ── consults the replicas before a trim, a repack or the expiry of tombstones
//!   scan       ── compares the state or a range of records, and records the result
//!   session    ── the leader's calls to the replicas of one log
//!   sides      ── groups the replicas by their replies
//!   replica    ── a replica's replies
//!   calls      ── the messages
//! ```
//!
//! Everything here is a call between brokers, so applying entries stays deterministic. A replica
//! that cannot reply is *unchecked*: it neither agrees nor differs.

mod agreement;
mod background;
mod calls;
mod choice;
mod replica;
mod request;
mod scan;
mod schedule;
mod session;
mod sides;

pub(crate) use calls::{
    ComparePage, GetContents, GetExpiryLimit, GetStateDigest, RepairFrom, ShareDifferences,
};

use raft::{Group, Role};
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Notify, Semaphore};

/// The maximum number of digests that a node computes at a time. Each holds one read and one
/// decompressed batch.
const DIGESTS_MAX: usize = 2;

/// The state of this node's comparisons.
pub struct Comparisons {
    digests: Semaphore,
    /// Notified when a comparison waits for a compaction pass on this node.
    pub(crate) pass_wanted: Notify,
    compared_records: AtomicU64,
    differences_found: AtomicU64,
}

impl Default for Comparisons {
    fn default() -> Self {
        let (pass_wanted, compared_records, differences_found) = Default::default();
        Self {
            digests: Semaphore::new(DIGESTS_MAX),
            pass_wanted,
            compared_records,
            differences_found,
        }
    }
}

impl Comparisons {
    /// Returns the number of records that this node has compared with another replica.
    pub fn compared_records(&self) -> u64 {
        self.compared_records.load(Ordering::Relaxed)
    }

    /// Returns the number of comparisons in which this node has found a new difference.
    pub fn differences_found(&self) -> u64 {
        self.differences_found.load(Ordering::Relaxed)
    }
}

fn is_leading(group: &Group) -> bool {
    matches!(group.role(), Role::Leading { .. })
}
