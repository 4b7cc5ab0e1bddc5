//! Compares the replicas of each log. Raft makes their entries equal, but each replica compacts,
//! unpacks and purges by itself, so a mistake there changes one replica alone.
//!
//! ```text
//!   background ── schedules the comparisons of the logs that this node leads
//!   request    ── compares a log for an operator, one page at a time
//!   repair     ── replaces the replicas that an operator has condemned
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
mod repair;
mod replica;
mod request;
mod scan;
mod schedule;
mod session;
mod sides;

pub(crate) use calls::{
    ComparePage, GetContents, GetExpiryLimit, GetStateDigest, RepairFrom, ShareDifferences,
};

use crate::cluster::Cluster;
use crate::replicas::Replicas;
use crate::routing::Router;
use raft::{Group, Role};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Notify, Semaphore};

/// The maximum number of digests that a node computes at a time. Each holds one read and one
/// decompressed batch.
const DIGESTS_MAX: usize = 2;

/// Compares and repairs replicas.
pub struct Comparisons {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    cluster: Arc<Cluster>,
    digests: Semaphore,
    /// Notified when a comparison waits for a compaction pass on this node.
    pub(crate) pass_wanted: Notify,
    compared_records: AtomicU64,
    differences_found: AtomicU64,
}

impl Comparisons {
    pub(crate) fn new(router: Arc<Router>, replicas: Arc<Replicas>, cluster: Arc<Cluster>) -> Self {
        Self {
            router,
            replicas,
            cluster,
            digests: Semaphore::new(DIGESTS_MAX),
            pass_wanted: Notify::new(),
            compared_records: AtomicU64::new(0),
            differences_found: AtomicU64::new(0),
        }
    }

    /// Returns the number of records that this node has compared with another replica.
    pub fn compared_records(&self) -> u64 {
        self.compared_records.load(Ordering::Relaxed)
    }

    /// Returns the number of comparisons in which this node has found a new difference.
    pub fn differences_found(&self) -> u64 {
        self.differences_found.load(Ordering::Relaxed)
    }

    /// Returns the number of logs that this node leads and whose replicas differ.
    pub fn differing_logs(&self) -> usize {
        self.cluster.differing_groups().len()
    }
}

fn is_leading(group: &Group) -> bool {
    matches!(group.role(), Role::Leading { .. })
}
