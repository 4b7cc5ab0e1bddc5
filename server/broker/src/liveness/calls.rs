//! The call with which brokers poll each other.

use crate::routing::{Call, RetrySafety, plain_messages};
use raft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};

/// Requests the status of a broker.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetStatus {
    /// The groups to report, with their log sizes. `None` requests all groups that the broker
    /// leads, without sizes.
    pub groups: Option<Vec<GroupId>>,
}

impl Call for GetStatus {
    type Reply = NodeStatus;
    const KIND: u8 = 18;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }

    fn is_cancellable(&self) -> bool {
        true
    }
}

/// The status of a broker and its replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The groups that the broker leads.
    pub groups: Vec<GroupStatus>,
    /// Stopped or damaged replicas, with the reason. Set only if all groups were requested.
    pub broken: Vec<(GroupId, String)>,
    /// The requested replicas whose logs lost committed entries, with a description of the loss.
    pub lost: Vec<(GroupId, String)>,
    /// The broker's wall clock, in milliseconds since the Unix epoch.
    pub at_ms: i64,
    /// The broker's limit on open files.
    pub descriptors: usize,
}

/// The status of a group, as reported by its leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    pub group: GroupId,
    pub term: u64,
    pub log_start: u64,
    pub high_watermark: u64,
    /// The in-sync replicas, including the leader.
    pub in_sync: Vec<NodeId>,
    pub size_bytes: u64,
    /// An estimate of how many of those bytes each follower has. Set only if sizes were requested.
    pub copied_bytes: Vec<(NodeId, u64)>,
    /// Whether a quorum responds to the leader.
    pub has_quorum: bool,
}

plain_messages!(GetStatus, NodeStatus);
