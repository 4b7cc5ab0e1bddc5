//! The call with which brokers poll each other.

use crate::routing::{Call, RetrySafety, plain_messages};
use raft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};

/// Requests the status of a broker.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetStatus {
    /// The groups to report, with their log sizes. `None` requests all groups that the broker
    /// leads, without sizes.
    pub(crate) groups: Option<Vec<GroupId>>,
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
pub(crate) struct NodeStatus {
    /// The groups that the broker leads.
    pub(crate) groups: Vec<GroupStatus>,
    /// Stopped or damaged replicas, with the reason. Set only if all groups were requested.
    pub(crate) broken: Vec<(GroupId, String)>,
    /// The requested replicas whose logs lost committed entries, with a description of the loss.
    pub(crate) lost: Vec<(GroupId, String)>,
    /// The broker's wall clock, in milliseconds since the Unix epoch.
    pub(crate) at_ms: i64,
    /// The broker's limit on open files.
    pub(crate) descriptors: usize,
}

/// The status of a group, as reported by its leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupStatus {
    pub(crate) group: GroupId,
    pub(crate) term: u64,
    pub(crate) log_start: u64,
    pub(crate) high_watermark: u64,
    /// The in-sync replicas, including the leader.
    pub(crate) in_sync: Vec<NodeId>,
    pub(crate) size_bytes: u64,
    /// An estimate of how many of those bytes each follower has. Set only if sizes were requested.
    pub(crate) copied_bytes: Vec<(NodeId, u64)>,
    /// Whether a quorum responds to the leader.
    pub(crate) has_quorum: bool,
}

plain_messages!(GetStatus, NodeStatus);
