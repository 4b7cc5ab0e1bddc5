//! Requests to move replicas.

use protocol::{PartitionId, TopicName};
use raft::{GroupId, Member, NodeId};
use serde::{Deserialize, Serialize};
use server_core::metadata::{MoveCause, NewPlacement};

/// A request to move replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveRequest {
    /// Moves each partition to the listed brokers, of which the first is the preferred leader.
    Partitions(Vec<PartitionMove>),
    /// Changes the replication factor of every partition of a topic.
    ReplicationFactor {
        /// The topic whose replication factor changes.
        topic: TopicName,
        /// The new replication factor.
        factor: u32,
    },
    /// Cancels the moves of these partitions, or all moves if the list is empty.
    CallOff(Vec<(TopicName, PartitionId)>),
    /// Moves Raft groups, of partitions or of coordinators, to the listed brokers.
    Groups {
        /// The groups and their target brokers.
        moves: Vec<NewPlacement>,
        /// The reason for the moves.
        cause: MoveCause,
    },
    /// Moves every replica off these brokers.
    Away {
        /// The brokers to drain.
        brokers: Vec<NodeId>,
        /// The broker that receives the replicas where possible.
        to: Option<NodeId>,
        /// The reason for draining the brokers.
        cause: MoveCause,
    },
    /// Replaces replicas whose logs are damaged.
    Rebuild(Vec<(GroupId, Member)>),
}

/// The target replicas of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionMove {
    /// The topic of the partition to move.
    pub topic: TopicName,
    /// The number of the partition to move.
    pub partition: PartitionId,
    /// The target brokers, with the preferred leader first.
    pub replicas: Vec<NodeId>,
}

impl MoveRequest {
    /// Returns the reason for the moves.
    pub fn cause(&self) -> MoveCause {
        match self {
            Self::Partitions(_) | Self::ReplicationFactor { .. } | Self::CallOff(_) => {
                MoveCause::Operator
            }
            Self::Groups { cause, .. } | Self::Away { cause, .. } => *cause,
            Self::Rebuild(_) => MoveCause::Repair,
        }
    }
}
