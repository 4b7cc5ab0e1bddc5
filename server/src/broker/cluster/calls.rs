//! The calls about the cluster: registrations and changes of its metadata, and how brokers are.

use super::access_change::AccessChange;
use super::assignment::ReplicaAssignment;
use super::relocation::MoveRequest;
use super::request::{Created, NewTopic};
use crate::broker::routing::{Call, Repeat, plain_messages};
use crate::metadata::{
    BrokerState, Listeners, NewPlacement, Origin, OriginChange, Registration, Software,
};
use protocol::TopicName;
use raft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Registers the broker that calls. Any other call is refused from a broker that has not registered.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct Register {
    pub(in crate::broker) broker: Registration,
    /// The version that it runs.
    pub(super) software: Software,
    /// The founders of the cluster, if the broker was started to be one.
    pub(super) founders: Vec<NodeId>,
    /// Where clients of Kafka's protocol reach it.
    pub(super) listeners: Listeners,
}

impl Call for Register {
    type Reply = Changed;
    const KIND: u8 = 20;

    fn repeat(&self) -> Repeat {
        Repeat::Harms
    }
}

/// A change of the metadata, as it was asked for. The leader of the metadata group plans it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) enum Change {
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
    /// Replicas are to be elsewhere.
    Move(MoveRequest),
    /// The members of a group are those that the move of a revision wanted.
    FinishMove {
        group: GroupId,
        since: u64,
    },
    /// A broker is to be emptied, or left alone, or is as usual again.
    SetBrokerState {
        broker: NodeId,
        state: BrokerState,
    },
    /// A broker leaves for good.
    RemoveBroker(NodeId),
    /// Brokers are gone for good, and replicas go on that had lost their majority.
    Recover {
        lost: Vec<NodeId>,
        survivors: Vec<NewPlacement>,
    },
    /// Settings of all brokers are set, or reset.
    AlterCluster(BTreeMap<String, Option<String>>),
    /// Who can log in changes, or what is allowed to whom.
    Access(AccessChange),
    /// Creates a topic on the given brokers. Needs feature level 2.
    CreateAssignedTopic {
        topic: NewTopic,
        assignment: ReplicaAssignment,
    },
    /// Grows a topic to `count` partitions, with the new ones on the given brokers. Needs feature level 2.
    AddAssignedPartitions {
        name: TopicName,
        count: u32,
        assignment: ReplicaAssignment,
    },
    /// Creates a claimed topic with exactly the given settings. Needs feature level 2.
    CreateCopy {
        topic: NewTopic,
        origin: Origin,
    },
    /// Changes the origins of copies. Needs feature level 2.
    Origin(OriginChange),
}

impl Call for Change {
    type Reply = Changed;
    const KIND: u8 = 17;

    fn repeat(&self) -> Repeat {
        Repeat::Harms
    }
}

/// The result of a change.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct Changed {
    /// The revision of the metadata that has the change.
    pub(super) revision: u64,
    /// The groups that it concerns.
    pub(super) groups: Vec<GroupId>,
    /// The topic, if one was created.
    pub(super) created: Option<Created>,
}

/// Asks how a broker is.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct GetStatus {
    /// These groups with the sizes of their logs; all that it leads, without sizes, if `None`.
    pub(super) groups: Option<Vec<GroupId>>,
}

impl Call for GetStatus {
    type Reply = NodeStatus;
    const KIND: u8 = 18;

    fn repeat(&self) -> Repeat {
        Repeat::ChangesNothing
    }

    fn is_abandoned(&self) -> bool {
        true
    }
}

/// How a broker and its replicas are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::broker) struct NodeStatus {
    /// The groups that it leads.
    pub(super) groups: Vec<GroupStatus>,
    /// Replicas that stopped or are damaged, and why; only if all groups were asked for.
    pub(super) broken: Vec<(GroupId, String)>,
    /// Those of the replicas asked for whose log lost committed entries, and which.
    pub(super) lost: Vec<(GroupId, String)>,
    /// What its clock says, in milliseconds since 1970.
    pub(super) at_ms: i64,
    /// How many files it may open.
    pub(super) descriptors: usize,
}

/// A group as its leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::broker) struct GroupStatus {
    pub(super) group: GroupId,
    pub(super) term: u64,
    pub(super) log_start: u64,
    pub(super) high_watermark: u64,
    /// The leader and its followers that are in sync.
    pub(super) in_sync: Vec<NodeId>,
    pub(super) size_bytes: u64,
    /// About how much of that each follower has; with sizes only.
    pub(super) copied_bytes: Vec<(NodeId, u64)>,
    /// Whether a majority answers the leader.
    pub(super) has_quorum: bool,
}

/// Waits until a broker has a revision of the metadata, and its replicas of these groups are as that says.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct Settle {
    pub(in crate::broker) revision: u64,
    pub(in crate::broker) groups: Vec<GroupId>,
}

impl Call for Settle {
    type Reply = ();
    const KIND: u8 = 19;

    fn repeat(&self) -> Repeat {
        Repeat::ChangesNothing
    }

    fn is_abandoned(&self) -> bool {
        true
    }
}

/// Asks how far the replicas of groups are that a broker has open, whether or not they have a leader.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct GetEnds {
    pub(super) groups: Vec<GroupId>,
}

impl Call for GetEnds {
    type Reply = Vec<ReplicaEnd>;
    const KIND: u8 = 22;

    fn repeat(&self) -> Repeat {
        Repeat::ChangesNothing
    }
}

/// How far a replica is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::broker) struct ReplicaEnd {
    pub(super) group: GroupId,
    /// The term and the index of its last entry.
    pub(super) last: (u64, u64),
    pub(super) log_start: u64,
    pub(super) high_watermark: u64,
    /// The offset after its last record.
    pub(super) end: u64,
}

/// Asks a broker whether it is shutting down, and which of `peers` it can reach. Requires feature level 2 of that broker.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct Probe {
    pub(super) peers: Vec<NodeId>,
}

impl Call for Probe {
    type Reply = Probed;
    const KIND: u8 = 29;

    fn repeat(&self) -> Repeat {
        Repeat::ChangesNothing
    }

    fn is_abandoned(&self) -> bool {
        true
    }
}

/// The response to a [`Probe`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::broker) struct Probed {
    /// Whether the broker has begun to shut down, or is about to because its disk failed.
    pub(super) is_stopping: bool,
    /// The requested peers that responded to the broker.
    pub(super) reached: Vec<NodeId>,
}

plain_messages!(Probe, Probed);
plain_messages!(Register, Change, Changed, GetStatus, NodeStatus, Settle, GetEnds, Vec<ReplicaEnd>);

#[cfg(test)]
mod tests {
    use super::*;
    use storage::codec::encode;

    #[test]
    fn the_probe_messages_keep_their_encoding() {
        assert_eq!(encode(&Probe { peers: vec![NodeId(2), NodeId(3)] })[..], [1, 2, 2, 3]);
        let probed = Probed { is_stopping: true, reached: vec![NodeId(3)] };
        assert_eq!(encode(&probed)[..], [1, 1, 1, 3]);
    }
}
