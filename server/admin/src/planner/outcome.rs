//! The planner's output: moves with their reasons, and unmet needs with their obstacles.

use raft::NodeId;
use server_core::metadata::{MoveCause, NewPlacement};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The result of planning.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct MovePlan {
    /// The new targets. No group occurs twice.
    pub(crate) moves: BTreeMap<Reason, Vec<NewPlacement>>,
    /// The brokers that failed to take a replica, which should get no other for a while.
    pub(super) failed_targets: BTreeSet<NodeId>,
    /// The brokers whose disks the moves make ample, with their current free space.
    pub(super) relieved: BTreeMap<NodeId, u64>,
    pub(super) unmet: BTreeMap<(Reason, Obstacle), Shortfall>,
}

/// The reason for a move, from the most to the least urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    /// The group returns to its current replicas.
    Abandon,
    Repair,
    Decommission,
    /// The cluster has become large enough to replicate a partition.
    Growth,
    Spread,
    /// The disk of this broker is low.
    Relief(NodeId),
    Balance,
}

/// The reason why a replica cannot be placed. Of several brokers' obstacles, the first in this
/// order is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Obstacle {
    /// The broker may accept the replica later. The text completes "broker N …".
    Busy(NodeId, &'static str),
    NoSpace,
    Unavailable(NodeId, &'static str),
    /// The broker accepts no replica until an operator acts.
    Closed(NodeId, &'static str),
    Held,
    OutOfSync,
    NoQuorum,
    NoBroker,
}

/// The replicas that one obstacle holds up.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Shortfall {
    pub(super) replicas: u64,
    pub(super) bytes: u64,
}

impl Reason {
    /// Returns the cause that the metadata records.
    pub(crate) fn cause(self) -> MoveCause {
        match self {
            Self::Abandon | Self::Repair | Self::Growth => MoveCause::Repair,
            Self::Decommission => MoveCause::Decommission,
            Self::Spread | Self::Relief(_) | Self::Balance => MoveCause::Balance,
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Abandon => write!(out, "abandon moves that cannot or need not finish"),
            Self::Repair => write!(out, "replace lost replicas"),
            Self::Decommission => write!(out, "empty a decommissioned broker"),
            Self::Growth => write!(out, "replicate the partitions that have a single replica"),
            Self::Spread => write!(out, "restore the spread over racks"),
            Self::Relief(node) => write!(out, "free space on broker {node}"),
            Self::Balance => write!(out, "balance the brokers"),
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Busy(node, state)
            | Self::Unavailable(node, state)
            | Self::Closed(node, state) => {
                write!(out, "broker {node} {state}")
            }
            Self::NoSpace => {
                write!(out, "no suitable broker has enough disk space; add a broker or free space")
            }
            Self::Held => write!(out, "an operator placed the replicas recently"),
            Self::OutOfSync => write!(out, "other replicas must catch up first"),
            Self::NoQuorum => write!(out, "there is no leader with a quorum to copy from"),
            Self::NoBroker => write!(out, "there is no suitable spare broker; add one"),
        }
    }
}

impl MovePlan {
    /// Describes the unmet needs. The sentences name no topic, so any user may see them.
    pub(crate) fn obstacles(&self) -> Vec<String> {
        let describe = |((reason, obstacle), shortfall): (&(Reason, Obstacle), &Shortfall)| {
            let size = format_size(shortfall.bytes);
            let amount = match (reason, shortfall.replicas) {
                (Reason::Relief(_), _) => size,
                (_, 1) => format!("1 replica ({size})"),
                (_, count) => format!("{count} replicas ({size})"),
            };
            format!("cannot move {amount} to {reason}: {obstacle}")
        };
        self.unmet.iter().map(describe).collect()
    }
}

/// Formats a size that is needed, and therefore rounds up.
pub(super) fn format_size(bytes: u64) -> String {
    if bytes >= 10 << 30 {
        format!("{} GiB", bytes.div_ceil(1 << 30))
    } else if bytes >= 1 << 20 {
        format!("{} MiB", bytes.div_ceil(1 << 20))
    } else {
        format!("{} KiB", bytes.div_ceil(1 << 10))
    }
}
