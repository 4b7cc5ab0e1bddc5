//! The commands replicated in the metadata group (group 0). The proposer chooses every value that
//! cannot be derived from the image, such as ids and placements, and includes it in the command, so
//! that all replicas compute the same image.

use super::access::User;
use super::level::Software;
use super::origin::{Origin, OriginChange};
use super::queue::Queue;
use super::registration::{BrokerState, Listeners, Registration};
use crate::error::Error;
use crate::security::quota::{Quota, QuotaOwner};
use crate::security::{Rule, Token, TokenHash, UserName};
use protocol::TopicName;
use raft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The reason for a replica reassignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveCause {
    /// An operator requested it.
    Operator,
    /// A broker is being decommissioned.
    Decommission,
    /// A broker was unreachable for too long, or a replica was damaged.
    Repair,
    /// The load was unevenly distributed over the brokers.
    Balance,
}

impl MoveCause {
    /// Returns the name used in API responses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Operator => "operator",
            Self::Decommission => "decommission",
            Self::Repair => "repair",
            Self::Balance => "balance",
        }
    }
}

/// The target replicas of one Raft group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewPlacement {
    /// The Raft group whose replicas are placed.
    pub group: GroupId,
    /// The target replicas, preferred leader first.
    pub replicas: Vec<NodeId>,
}

/// A change to the cluster metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Sets the cluster id. Only the first such command has an effect.
    Found {
        /// The id of the cluster.
        cluster: Uuid,
    },
    /// Registers a broker with its identity and addresses.
    Register(Registration),
    /// Creates a topic.
    CreateTopic {
        /// The name of the topic.
        name: TopicName,
        /// The id of the topic.
        id: Uuid,
        /// The revision of the image the placement was computed from.
        placed_at: u64,
        /// The replicas of each partition, preferred leader first.
        placement: Vec<Vec<NodeId>>,
        /// The topic settings, validated by the proposer.
        settings: BTreeMap<String, String>,
    },
    /// Appends partitions to a topic.
    AddPartitions {
        /// The topic that gets more partitions.
        name: TopicName,
        /// The revision of the image the placement was computed from.
        placed_at: u64,
        /// The replicas of each new partition.
        placement: Vec<Vec<NodeId>>,
    },
    /// Sets (`Some`) or resets (`None`) topic settings, which the proposer has validated.
    AlterTopic {
        /// The topic whose settings change.
        name: TopicName,
        /// The new values, by setting name.
        changes: BTreeMap<String, Option<String>>,
    },
    /// Deletes a topic. Its Raft group ids are never reused.
    DeleteTopic {
        /// The topic to delete.
        name: TopicName,
        /// The id of the topic, so that a topic recreated under the same name is not deleted.
        id: Uuid,
    },
    /// Creates the group coordinators. Only the first such command has an effect, because the
    /// mapping from consumer groups to coordinators depends on their number.
    CreateCoordinators {
        /// The revision of the image the placement was computed from.
        placed_at: u64,
        /// The replicas of each coordinator, preferred leader first.
        placement: Vec<Vec<NodeId>>,
    },
    /// Increments the image revision and changes nothing else. The new revision is unique to this
    /// command, so it identifies the reserved block of producer ids.
    ReserveProducerIds,
    /// Records the Ottla version that a broker runs.
    NoteSoftware {
        /// The broker that reports its version.
        broker: NodeId,
        /// The version that it runs.
        software: Software,
    },
    /// Raises the feature level of the cluster to that of `software`, which is the oldest version
    /// of its brokers.
    Finalize {
        /// The version that the cluster is raised to.
        software: Software,
    },
    /// Records the advertised addresses of a broker's Kafka listeners.
    NoteListeners {
        /// The broker that reports its listeners.
        broker: NodeId,
        /// The advertised address of each listener.
        listeners: Listeners,
    },
    /// Reassigns the replicas of Raft groups. A new target replaces the previous one, and a target
    /// equal to the current replicas cancels the move.
    MoveReplicas {
        /// The revision of the image the placement was computed from.
        placed_at: u64,
        /// The groups with their target replicas.
        moves: Vec<NewPlacement>,
        /// The reason for the reassignment.
        cause: MoveCause,
    },
    /// Completes a move after the group's membership has reached the target.
    FinishMove {
        /// The Raft group whose move is complete.
        group: GroupId,
        /// The revision of the image in which the move was requested.
        since: u64,
    },
    /// Sets a broker's state, which determines whether it may receive replicas and leaderships.
    SetBrokerState {
        /// The broker whose state changes.
        broker: NodeId,
        /// The new state of the broker.
        state: BrokerState,
    },
    /// Removes a broker permanently. Its id can never be registered again.
    RemoveBroker {
        /// The broker to remove.
        broker: NodeId,
    },
    /// Recovers Raft groups that lost their quorum because brokers are permanently gone.
    Recover {
        /// The lost brokers. Their ids can never be registered again.
        lost: Vec<NodeId>,
        /// For each affected group, the surviving replica that continues alone with its own log,
        /// followed by the replicas that will join it.
        survivors: Vec<NewPlacement>,
    },
    /// Sets or removes a user.
    SetUser {
        /// The name of the user to set or remove.
        name: UserName,
        /// The user's password, administrator flag and roles, or `None` to remove the user.
        user: Option<User>,
    },
    /// Adds and removes ACLs.
    ChangeRules {
        /// The ACLs to add.
        add: Vec<Rule>,
        /// The ACLs to remove.
        remove: Vec<Rule>,
    },
    /// Sets or removes a client quota.
    SetQuota {
        /// The clients that the quota applies to.
        owner: QuotaOwner,
        /// The limits. A quota without limits is removed.
        quota: Quota,
    },
    /// Sets or removes an authentication token.
    SetToken {
        /// The hash that identifies the token.
        hash: TokenHash,
        /// The token's user, name and expiry, or `None` to remove the token.
        token: Option<Token>,
    },
    /// Sets (`Some`) or resets (`None`) cluster-wide broker settings, which the proposer has
    /// validated.
    SetClusterSettings {
        /// The new values, by setting name.
        changes: BTreeMap<String, Option<String>>,
    },
    /// Deletes a user with its tokens, ACLs and quotas, and records the deletion.
    DeleteUser {
        /// The name of the user.
        name: UserName,
        /// The proposer's time, in milliseconds since the Unix epoch.
        at_ms: i64,
    },
    /// Creates a topic and, in the same step, claims it as the copy of another topic.
    CreateCopy {
        /// The name of the topic.
        name: TopicName,
        /// The id of the topic.
        id: Uuid,
        /// The revision of the image that the placement was computed from.
        placed_at: u64,
        /// The replicas of each partition, preferred leader first.
        placement: Vec<Vec<NodeId>>,
        /// The settings, checked by the proposer.
        settings: BTreeMap<String, String>,
        /// The source of the topic.
        origin: Origin,
    },
    /// Changes the origins of copies.
    ChangeOrigin(OriginChange),
    /// Creates or replaces a queue, which the proposer has validated.
    SetQueue {
        /// The revision of the image that the queue was computed from. Its new ids are the revision
        /// after it.
        planned_at: u64,
        /// The complete definition.
        queue: Queue,
    },
    /// Deletes a queue.
    DeleteQueue {
        /// The name of the queue.
        name: String,
    },
}

/// Why a committed command changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The image has changed since the placement was computed, so the proposer must recompute it.
    Stale,
    /// The command is invalid, and the error is returned to the client.
    Rejected(Error),
}

/// The result of a command: the revision of the image that includes it.
pub type CommandResult = Result<u64, Refusal>;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::{Operation, Permission, ResourceKind};

    #[test]
    fn the_encoding_of_a_command_does_not_change() {
        // Golden bytes: commands are stored in logs that later versions must still read.
        let command = Command::CreateTopic {
            name: TopicName::new("t").unwrap(),
            id: Uuid::from_u128(7),
            placed_at: 300,
            placement: vec![vec![NodeId(1), NodeId(2)]],
            settings: BTreeMap::from([("flush.policy".into(), "os".into())]),
        };
        let bytes = storage::codec::encode(&command);
        let golden = b"\x01\x02\x01t\x10\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x07\xfb\x2c\x01\x01\x02\x01\x02\x01\x0cflush.policy\x02os";
        assert_eq!(bytes.escape_ascii().to_string(), golden.escape_ascii().to_string());
        assert_eq!(storage::codec::decode::<Command>(&bytes).unwrap(), command);
        let software = Software { version: "0.2.0".into(), level: 2 };
        let bytes = storage::codec::encode(&Command::Finalize { software });
        assert_eq!(
            bytes.escape_ascii().to_string(),
            b"\x01\x09\x050.2.0\x02".escape_ascii().to_string()
        );
        let listeners = BTreeMap::from([("k".into(), "h:1".into())]);
        let bytes =
            storage::codec::encode(&Command::NoteListeners { broker: NodeId(1), listeners });
        assert_eq!(
            bytes.escape_ascii().to_string(),
            b"\x01\x0a\x01\x01\x01k\x03h:1".escape_ascii().to_string()
        );
        let group = GroupId::new(7);
        let replicas = vec![NodeId(1), NodeId(4)];
        let moves = vec![NewPlacement { group, replicas }];
        let cause = MoveCause::Repair;
        let broker = NodeId(3);
        let rule = Rule {
            principal: "User:a".to_owned(),
            host: "*".to_owned(),
            permission: Permission::Allow,
            operation: Operation::Write,
            resource: ResourceKind::Topic,
            name: "t".to_owned(),
            is_prefix: true,
        };
        for (command, golden) in [
            (
                Command::MoveReplicas { placed_at: 5, moves, cause },
                "\\x01\\x0b\\x05\\x01\\x07\\x02\\x01\\x04\\x02",
            ),
            (Command::FinishMove { group, since: 6 }, "\\x01\\x0c\\x07\\x06"),
            (Command::SetBrokerState { broker, state: BrokerState::Leaving }, "\\x01\\r\\x03\\x02"),
            (Command::RemoveBroker { broker }, "\\x01\\x0e\\x03"),
            (
                Command::Recover { lost: vec![broker], survivors: Vec::new() },
                "\\x01\\x0f\\x01\\x03\\x00",
            ),
            (
                Command::SetUser { name: UserName::new("a").unwrap(), user: Some(User::default()) },
                "\\x01\\x10\\x01a\\x01\\x00\\x00\\x00\\x00",
            ),
            (
                Command::DeleteUser { name: UserName::new("a").unwrap(), at_ms: 3 },
                "\\x01\\x15\\x01a\\x06",
            ),
            (
                Command::ChangeRules { add: vec![rule], remove: Vec::new() },
                "\\x01\\x11\\x01\\x06User:a\\x01*\\x01\\x02\\x00\\x01t\\x01\\x00",
            ),
        ] {
            assert_eq!(storage::codec::encode(&command).escape_ascii().to_string(), golden);
        }
    }
}
