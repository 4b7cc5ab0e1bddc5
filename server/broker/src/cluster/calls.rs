//! Inter-broker calls that change the metadata.

use super::{AccessChange, Created, MoveRequest, NewTopic, QueueChange, ReplicaAssignment};
use crate::routing::{Call, RetrySafety, plain_messages};
use protocol::TopicName;
use raft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use server_core::metadata::{
    BrokerState, Listeners, NewPlacement, Origin, OriginChange, Registration, Software,
};
use std::collections::BTreeMap;

/// Registers the calling broker. All other calls from an unregistered broker are rejected.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Register {
    pub broker: Registration,
    /// The software version that the broker runs.
    pub software: Software,
    /// The initial members of the cluster, if the broker was started as one of them.
    pub founders: Vec<NodeId>,
    /// The broker's addresses for Kafka clients.
    pub listeners: Listeners,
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
pub enum Change {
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
pub struct ChangeResult {
    /// The metadata revision that contains the change.
    pub revision: u64,
    /// The groups that the change affects.
    pub groups: Vec<GroupId>,
    /// The topic, if one was created.
    pub created: Option<Created>,
}

/// Waits until a broker has applied a metadata revision and reconciled its replicas of `groups`
/// with it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AwaitReconciliation {
    pub revision: u64,
    pub groups: Vec<GroupId>,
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

plain_messages!(Register, Change, ChangeResult, AwaitReconciliation);
