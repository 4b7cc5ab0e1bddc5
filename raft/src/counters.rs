//! Heartbeat, election and replication counters for all groups of a node.

use std::sync::atomic::{AtomicU64, Ordering};

/// The live counters, updated by the node's groups.
#[derive(Debug, Default)]
pub(crate) struct RaftCounters {
    pub(crate) heartbeats: Counter,
    pub(crate) heartbeats_dropped: Counter,
    pub(crate) elections: Counter,
    pub(crate) transfers: Counter,
    pub(crate) pipelined_appends: Counter,
    pub(crate) full_windows: Counter,
    pub(crate) reordered_appends: Counter,
    pub(crate) paced_proposals: Counter,
    pub(crate) replica_polls: Counter,
}

/// A monotonic counter.
#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn increment(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The heartbeat and election counts of a node's groups since startup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GroupCounters {
    /// Heartbeat rounds that leaders on this node sent to their followers.
    pub heartbeats: u64,
    /// Heartbeat rounds that were dropped because the queue of the group's core was full.
    pub heartbeats_dropped: u64,
    /// Elections that replicas on this node started because their leader did not respond.
    pub elections: u64,
    /// Elections that replicas on this node started because of a leadership transfer.
    pub transfers: u64,
}

/// The counts of pipelined replication by the leaders on a node since startup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PipelineCounters {
    /// AppendEntries requests that were sent while earlier entries were in flight to the same
    /// follower.
    pub pipelined_appends: u64,
    /// Pipelined requests that filled their follower's window.
    pub full_windows: u64,
    /// Pipelined requests that arrived before an earlier one and had to be sent again.
    pub reordered_appends: u64,
    /// Proposals that waited for an earlier replication round.
    pub paced_proposals: u64,
    /// The times that the task of a replica has run.
    pub replica_polls: u64,
}

impl RaftCounters {
    pub(crate) fn pipeline(&self) -> PipelineCounters {
        PipelineCounters {
            pipelined_appends: self.pipelined_appends.get(),
            full_windows: self.full_windows.get(),
            reordered_appends: self.reordered_appends.get(),
            paced_proposals: self.paced_proposals.get(),
            replica_polls: self.replica_polls.get(),
        }
    }

    pub(crate) fn snapshot(&self) -> GroupCounters {
        GroupCounters {
            heartbeats: self.heartbeats.get(),
            heartbeats_dropped: self.heartbeats_dropped.get(),
            elections: self.elections.get(),
            transfers: self.transfers.get(),
        }
    }
}
