//! What is replicated in group 0. Whatever is not a function of the image (ids, placements) was chosen
//! by the proposer and stands in the command, so that every replica folds to the same image.

use super::access::User;
use super::level::Software;
use super::origin::{Origin, OriginChange};
use super::registration::{BrokerState, Listeners, Registration};
use crate::error::Error;
use crate::security::quota::{Quota, QuotaOwner};
use crate::security::{Rule, Token, TokenHash, UserName};
use protocol::TopicName;
use raft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// Why replicas move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveCause {
    /// Somebody asked for it.
    Operator,
    /// A broker is to be emptied.
    Decommission,
    /// A broker was gone for too long, or a replica was damaged.
    Repair,
    /// Some brokers had much more than others.
    Balance,
}

impl MoveCause {
    /// Its name in answers.
    pub fn name(self) -> &'static str {
        match self {
            Self::Operator => "operator",
            Self::Decommission => "decommission",
            Self::Repair => "repair",
            Self::Balance => "balance",
        }
    }
}

/// Where the replicas of one group are to be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewPlacement {
    /// The Raft group whose replicas are placed.
    pub group: GroupId,
    /// Its replicas, the preferred leader first.
    pub replicas: Vec<NodeId>,
}

/// A change of the metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Gives the cluster its identity. The first one counts, later ones change nothing.
    Found {
        /// The identity of the cluster.
        cluster: Uuid,
    },
    /// A broker says who and where it is.
    Register(Registration),
    /// Makes a topic.
    CreateTopic {
        /// The name of the topic.
        name: TopicName,
        /// The identity of the topic.
        id: Uuid,
        /// The revision of the image the placement was computed from.
        placed_at: u64,
        /// The replicas of each partition, preferred leader first.
        placement: Vec<Vec<NodeId>>,
        /// Its settings, checked by the proposer.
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
    /// Sets (`Some`) or resets (`None`) settings, checked by the proposer.
    AlterTopic {
        /// The topic whose settings change.
        name: TopicName,
        /// Name to value.
        changes: BTreeMap<String, Option<String>>,
    },
    /// Removes a topic; its group ids are never used again.
    DeleteTopic {
        /// The topic to delete.
        name: TopicName,
        /// Its identity: a topic made anew under the name is not meant.
        id: Uuid,
    },
    /// Makes the coordinators of consumer groups. The first one counts, later ones change nothing:
    /// which coordinator a consumer group has depends on how many there are.
    CreateCoordinators {
        /// The revision of the image the placement was computed from.
        placed_at: u64,
        /// The replicas of each, preferred leader first.
        placement: Vec<Vec<NodeId>>,
    },
    /// Takes a revision of the image and changes nothing else: no other command ever gets that one, so
    /// it numbers the block of producer ids that is reserved.
    ReserveProducerIds,
    /// A broker runs a version of Ottla.
    NoteSoftware {
        /// The broker that reports its version.
        broker: NodeId,
        /// The version that it runs.
        software: Software,
    },
    /// Raises the feature level of the cluster to that of `software`, which is the oldest version of its brokers.
    Finalize {
        /// The version that the cluster is raised to.
        software: Software,
    },
    /// A broker says where clients of Kafka's protocol reach it.
    NoteListeners {
        /// The broker that reports its listeners.
        broker: NodeId,
        /// The address that each of its listeners tells clients.
        listeners: Listeners,
    },
    /// The replicas of groups are to be elsewhere. What is said replaces what was said before; where the replicas are
    /// already, it calls a move off.
    MoveReplicas {
        /// The revision of the image the placement was computed from.
        placed_at: u64,
        /// The groups with their places.
        moves: Vec<NewPlacement>,
        /// Why they move.
        cause: MoveCause,
    },
    /// The members of a group are those that a move wanted.
    FinishMove {
        /// The Raft group whose move is complete.
        group: GroupId,
        /// The revision of the image that asked for the move.
        since: u64,
    },
    /// A broker is to get no replicas, or no leaderships either, or is as usual again.
    SetBrokerState {
        /// The broker whose state changes.
        broker: NodeId,
        /// What it is to be.
        state: BrokerState,
    },
    /// A broker leaves the cluster for good. Nobody else is ever registered with its id.
    RemoveBroker {
        /// The broker to remove.
        broker: NodeId,
    },
    /// Brokers are gone for good, and groups have lost their majority with them.
    Recover {
        /// The brokers; nobody else is ever registered with their ids.
        lost: Vec<NodeId>,
        /// Of each such group the replica that goes on alone with what it has, and then those that are to join it.
        survivors: Vec<NewPlacement>,
    },
    /// Sets a user, or removes him.
    SetUser {
        /// The name of the user to set or remove.
        name: UserName,
        /// His password and what he is; nothing to remove him.
        user: Option<User>,
    },
    /// Adds access rules and removes others.
    ChangeRules {
        /// The rules that there are to be.
        add: Vec<Rule>,
        /// The rules that there are to be no more.
        remove: Vec<Rule>,
    },
    /// Sets how much somebody may write and read in a second.
    SetQuota {
        /// Whose quota it is.
        owner: QuotaOwner,
        /// Its limits; without any it is removed.
        quota: Quota,
    },
    /// Sets a token that a user logs in with, or removes it.
    SetToken {
        /// What it is recognised by.
        hash: TokenHash,
        /// Whose it is; nothing to remove it.
        token: Option<Token>,
    },
    /// Sets (`Some`) or resets (`None`) settings of all brokers, checked by the proposer.
    SetClusterSettings {
        /// Name to value.
        changes: BTreeMap<String, Option<String>>,
    },
    /// Deletes a user with its tokens, ACLs and quotas, and records the deletion. Requires feature level 2.
    DeleteUser {
        /// The name of the user.
        name: UserName,
        /// The proposer's time, in milliseconds since the Unix epoch.
        at_ms: i64,
    },
    /// Creates a topic that is claimed from its first moment. Requires feature level 2.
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
    /// Changes the origins of copies. Requires feature level 2.
    ChangeOrigin(OriginChange),
}

/// Why a committed command changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The image moved on since the placement was computed: compute it again.
    Stale,
    /// The caller's fault.
    Rejected(Error),
}

/// The answer to a command: the revision of the image that has it.
pub type Answer = Result<u64, Refusal>;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::{Operation, Permission, ResourceKind};

    #[test]
    fn the_encoding_of_a_command_does_not_change() {
        // Golden bytes: commands lie in logs that a later version must still read.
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
        let (group, replicas) = (GroupId::new(7), vec![NodeId(1), NodeId(4)]);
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
