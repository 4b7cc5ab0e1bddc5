//! Inter-broker calls for cluster management: registration, metadata changes and broker status.

use super::access_change::AccessChange;
use super::assignment::ReplicaAssignment;
use super::queue_plans::QueueChange;
use super::request::{Created, NewTopic};
use crate::planner::requests::MoveRequest;
use crate::routing::{Call, RetrySafety, declare_call, plain_messages};
use protocol::TopicName;
use raft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use server_core::metadata::{
    BrokerState, Listeners, NewPlacement, Origin, OriginChange, Registration, Software,
};
use std::collections::BTreeMap;

/// Registers the calling broker. All other calls from an unregistered broker are rejected.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Register {
    pub(crate) broker: Registration,
    /// The software version that the broker runs.
    pub(super) software: Software,
    /// The initial members of the cluster, if the broker was started as one of them.
    pub(super) founders: Vec<NodeId>,
    /// The broker's addresses for Kafka clients.
    pub(super) listeners: Listeners,
}

impl Call for Register {
    type Reply = ChangeResult;
    const KIND: u8 = 20;

    fn is_served_below_floor(&self) -> bool {
        true
    }

    fn is_relayable(&self) -> bool {
        false
    }

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::NonIdempotent
    }
}

/// A requested metadata change, which the controller turns into a command.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Change {
    CreateTopic(NewTopic),
    DeleteTopic(TopicName),
    AlterTopic {
        name: TopicName,
        changes: BTreeMap<String, Option<String>>,
    },
    AddPartitions {
        name: TopicName,
        count: u32,
    },
    CreateCoordinators,
    ReserveProducerIds,
    Finalize,
    /// Starts or cancels replica moves.
    Move(MoveRequest),
    /// Completes the move that began at revision `since`, once the group has its target members.
    FinishMove {
        group: GroupId,
        since: u64,
    },
    /// Drains a broker, puts it into maintenance, or makes it active again.
    SetBrokerState {
        broker: NodeId,
        state: BrokerState,
    },
    /// Removes a broker permanently.
    RemoveBroker(NodeId),
    /// Declares brokers permanently lost, and restarts groups that lost their quorum from the
    /// surviving replicas.
    Recover {
        lost: Vec<NodeId>,
        survivors: Vec<NewPlacement>,
    },
    /// Sets or resets cluster-wide settings.
    AlterCluster(BTreeMap<String, Option<String>>),
    /// Changes users, tokens, ACLs or quotas.
    Access(AccessChange),
    /// Creates a topic on the given brokers.
    CreateAssignedTopic {
        topic: NewTopic,
        assignment: ReplicaAssignment,
    },
    /// Grows a topic to `count` partitions, with the new ones on the given brokers.
    AddAssignedPartitions {
        name: TopicName,
        count: u32,
        assignment: ReplicaAssignment,
    },
    /// Creates a claimed topic with exactly the given settings.
    CreateCopy {
        topic: NewTopic,
        origin: Origin,
    },
    /// Changes the origins of copies.
    Origin(OriginChange),
    /// Creates or changes a queue.
    Queue(QueueChange),
    /// Deletes a queue.
    DeleteQueue(String),
    /// Creates a queue, and fails if a different one has its name.
    CreateQueue(QueueChange),
    /// Changes a topic's settings like `AlterTopic`, and notes how they were `given`.
    DeclareSettings {
        name: TopicName,
        changes: BTreeMap<String, Option<String>>,
        given: BTreeMap<String, Option<String>>,
    },
    /// Fails if the topic could not grow to `count` partitions now, and changes nothing.
    CheckGrowth {
        name: TopicName,
        count: u32,
        assignment: Option<ReplicaAssignment>,
    },
}

impl Call for Change {
    type Reply = ChangeResult;
    const KIND: u8 = 17;

    fn is_served_below_floor(&self) -> bool {
        matches!(self, Self::Finalize)
    }

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::NonIdempotent
    }
}

/// The result of a change.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ChangeResult {
    /// The metadata revision that contains the change.
    pub(crate) revision: u64,
    /// The groups that the change affects.
    pub(crate) groups: Vec<GroupId>,
    /// The topic, if one was created.
    pub(crate) created: Option<Created>,
}

/// Requests the status of a broker.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetStatus {
    /// The groups to report, with their log sizes. `None` requests all groups that the broker
    /// leads, without sizes.
    pub(super) groups: Option<Vec<GroupId>>,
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
    pub(super) groups: Vec<GroupStatus>,
    /// Stopped or damaged replicas, with the reason. Set only if all groups were requested.
    pub(super) broken: Vec<(GroupId, String)>,
    /// The requested replicas whose logs lost committed entries, with a description of the loss.
    pub(super) lost: Vec<(GroupId, String)>,
    /// The broker's wall clock, in milliseconds since the Unix epoch.
    pub(super) at_ms: i64,
    /// The broker's limit on open files.
    pub(super) descriptors: usize,
}

/// The status of a group, as reported by its leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupStatus {
    pub(super) group: GroupId,
    pub(super) term: u64,
    pub(super) log_start: u64,
    pub(super) high_watermark: u64,
    /// The in-sync replicas, including the leader.
    pub(super) in_sync: Vec<NodeId>,
    pub(super) size_bytes: u64,
    /// An estimate of how many of those bytes each follower has. Set only if sizes were requested.
    pub(super) copied_bytes: Vec<(NodeId, u64)>,
    /// Whether a quorum responds to the leader.
    pub(crate) has_quorum: bool,
}

/// Waits until a broker has applied a metadata revision and reconciled its replicas of `groups`
/// with it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct AwaitReconciliation {
    pub(crate) revision: u64,
    pub(crate) groups: Vec<GroupId>,
}

impl Call for AwaitReconciliation {
    type Reply = ();
    const KIND: u8 = 19;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }

    fn is_cancellable(&self) -> bool {
        true
    }
}

/// Requests the log positions of a broker's open replicas of `groups`, whether or not they have a
/// leader.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetReplicaEnds {
    pub(super) groups: Vec<GroupId>,
}

declare_call!(GetReplicaEnds => Vec<ReplicaEnd>, 22, Safe);

/// The log position of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplicaEnd {
    pub(crate) group: GroupId,
    /// The term and the index of its last entry.
    pub(crate) last: (u64, u64),
    pub(crate) log_start: u64,
    pub(crate) high_watermark: u64,
    /// The offset after its last record.
    pub(crate) end: u64,
}

/// Queries whether a broker is shutting down, and which of `peers` it can reach.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Probe {
    pub(super) peers: Vec<NodeId>,
}

impl Call for Probe {
    type Reply = ProbeResponse;
    const KIND: u8 = 29;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }

    fn is_cancellable(&self) -> bool {
        true
    }
}

/// The response to a [`Probe`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProbeResponse {
    /// Whether the broker has begun to shut down, or is about to because its disk failed.
    pub(super) is_stopping: bool,
    /// The requested peers that responded to the broker.
    pub(super) reached: Vec<NodeId>,
}

plain_messages!(Probe, ProbeResponse);
plain_messages!(
    Register,
    Change,
    ChangeResult,
    GetStatus,
    NodeStatus,
    AwaitReconciliation,
    GetReplicaEnds,
    Vec<ReplicaEnd>
);

#[cfg(test)]
mod tests {
    use super::*;
    use storage::codec::encode;

    #[test]
    fn the_probe_messages_keep_their_encoding() {
        assert_eq!(encode(&Probe { peers: vec![NodeId(2), NodeId(3)] })[..], [1, 2, 2, 3]);
        let response = ProbeResponse { is_stopping: true, reached: vec![NodeId(3)] };
        assert_eq!(encode(&response)[..], [1, 1, 1, 3]);
    }
}
