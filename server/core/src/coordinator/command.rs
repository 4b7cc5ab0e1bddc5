//! The commands replicated in a coordinator's Raft log. The proposer chooses all timestamps, ids
//! and target assignments and includes them in the command, so every replica applies it
//! deterministically.

use super::classic::ClassicGroup;
use super::member::MemberSpec;
use super::name::{GroupName, MemberId};
use super::offsets::{CommitRule, Committer, OffsetCommit};
use super::partitions::{Partitions, by_topic};
use super::pending::PendingCommit;
use super::subscription::Subscription;
use super::target::Target;
use super::transactions::TransactionCommand;
use crate::transaction::TransactionKey;
use protocol::TopicPartition;
use protocol::batch::Decision;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A change to a coordinator's state. Commands are persisted in logs, so new variants must be added
/// at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Adds a member, creating the group if it does not exist.
    Join {
        /// The group to join.
        group: GroupName,
        /// The description of the joining member.
        spec: MemberSpec,
        /// The coordinator's wall-clock time in milliseconds.
        at_ms: i64,
    },
    /// Removes a member at its own request.
    Leave {
        /// The group to leave.
        group: GroupName,
        /// The member that leaves.
        member: MemberId,
        /// The coordinator's wall-clock time in milliseconds.
        at_ms: i64,
    },
    /// Changes a member's subscription.
    Subscribe {
        /// The group that the member belongs to.
        group: GroupName,
        /// The member whose subscription changes.
        member: MemberId,
        /// The member's new subscription.
        subscription: Subscription,
    },
    /// Records that a member has seen `generation` and stopped consuming the partitions revoked in
    /// it.
    Acknowledge {
        /// The group that the member belongs to.
        group: GroupName,
        /// The member that acknowledges.
        member: MemberId,
        /// The generation that is acknowledged.
        generation: u32,
    },
    /// Installs a target assignment computed by the leader.
    Assign {
        /// The group that gets a new target assignment.
        group: GroupName,
        /// The target assignment and the inputs that it was computed from.
        target: Target,
    },
    /// Forcibly revokes the partitions that a member has to release in `generation`. Used for
    /// [`super::Delivery::Server`].
    Revoke {
        /// The group that the member belongs to.
        group: GroupName,
        /// The member whose partitions are revoked.
        member: MemberId,
        /// The generation that the member failed to acknowledge.
        generation: u32,
    },
    /// Expels a member whose session expired or that did not release its partitions within the
    /// rebalance timeout.
    Expire {
        /// The group that the member belongs to.
        group: GroupName,
        /// The member to expel.
        member: MemberId,
        /// The join attempt that identifies this incarnation of the member.
        attempt: Uuid,
        /// The member's last acknowledged generation. The member stays if it has acknowledged
        /// another one since.
        epoch: u32,
        /// The leader's wall-clock time in milliseconds.
        at_ms: i64,
    },
    /// Stores offsets atomically.
    Commit {
        /// The group, which is created if it does not exist and the committer is not a member.
        group: GroupName,
        /// The member or non-member client that commits.
        by: Committer,
        /// The offsets to store.
        offsets: Vec<OffsetCommit>,
        /// Whether the commit may move an offset backwards.
        rule: CommitRule,
        /// The revision of the metadata in which the topics were looked up.
        metadata_revision: u64,
        /// The coordinator's wall-clock time in milliseconds.
        at_ms: i64,
    },
    /// Removes stored offsets of partitions that no member owns.
    DeleteOffsets {
        /// The group whose offsets are removed.
        group: GroupName,
        /// The partitions whose offsets are removed.
        #[serde(with = "by_topic")]
        partitions: Partitions,
    },
    /// Removes the offsets of deleted topics. Proposed by the leader.
    DropOffsets {
        /// The offsets that are dropped.
        orphans: Vec<Orphan>,
    },
    /// Removes a group without members and its offsets.
    DeleteGroup {
        /// The group to delete.
        group: GroupName,
    },
    /// Removes a group that has been idle for its retention time. Proposed by the leader.
    Abandon {
        /// The unused group to remove.
        group: GroupName,
        /// The time since which the group has been idle. The group stays if it has been used since.
        idle_since_ms: i64,
    },
    /// Stores the start offsets that the leader resolved for a group that consumes only new
    /// records. Existing offsets are kept.
    Begin {
        /// The group whose start offsets are stored.
        group: GroupName,
        /// The start offset of each partition.
        starts: Vec<OffsetCommit>,
        /// The revision of the metadata in which the topics were looked up.
        metadata_revision: u64,
        /// The leader's wall-clock time in milliseconds.
        at_ms: i64,
    },
    /// Stores the stable or empty state of a classic group.
    StoreClassic {
        /// The group whose state is stored.
        group: GroupName,
        /// The state of the group to replicate.
        classic: ClassicGroup,
    },
    /// Stores a classic group as `StoreClassic` does, but counts only its growth against the
    /// coordinator's size limit.
    ReplaceClassic {
        /// The group whose state is stored.
        group: GroupName,
        /// The state that replaces the stored one.
        classic: ClassicGroup,
    },
    /// Removes the offsets of topics that a group no longer subscribes to.
    ExpireOffsets {
        /// The group whose offsets expire.
        group: GroupName,
        /// The partitions whose offsets are removed, unless a member owns them.
        #[serde(with = "by_topic")]
        partitions: Partitions,
        /// An offset that was committed after this time stays.
        committed_by_ms: i64,
    },
    /// Stores offsets that take effect if their transaction commits.
    CommitPending {
        /// The transaction and its offsets.
        commit: PendingCommit,
        /// The committer to check against the group's members, if the producer named one.
        by: Option<Committer>,
        /// The coordinator's wall-clock time in milliseconds.
        at_ms: i64,
    },
    /// Stores or drops the pending offsets of a transaction.
    ResolvePending {
        /// The transaction that has ended.
        key: TransactionKey,
        /// The outcome of the transaction.
        decision: Decision,
        /// The coordinator's wall-clock time in milliseconds.
        at_ms: i64,
    },
    /// Changes the coordinator's transactions rather than its groups.
    Transaction(TransactionCommand),
}

/// A committed offset of a deleted topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Orphan {
    /// The group whose offset is dropped.
    pub group: GroupName,
    /// The partition of the deleted topic.
    pub partition: TopicPartition,
    /// The id of the deleted topic, so that a topic recreated under the same name is not affected.
    pub topic_id: Uuid,
}

impl Command {
    /// Returns the group that the command applies to, or `None` if it can span several groups.
    pub fn group(&self) -> Option<&GroupName> {
        match self {
            Self::Join { group, .. }
            | Self::Leave { group, .. }
            | Self::Subscribe { group, .. }
            | Self::Acknowledge { group, .. }
            | Self::Assign { group, .. }
            | Self::Revoke { group, .. }
            | Self::Expire { group, .. }
            | Self::Commit { group, .. }
            | Self::DeleteOffsets { group, .. }
            | Self::DeleteGroup { group }
            | Self::Abandon { group, .. }
            | Self::Begin { group, .. }
            | Self::StoreClassic { group, .. }
            | Self::ReplaceClassic { group, .. }
            | Self::ExpireOffsets { group, .. } => Some(group),
            Self::CommitPending { commit, .. } => Some(&commit.group),
            Self::DropOffsets { .. } | Self::ResolvePending { .. } | Self::Transaction(_) => None,
        }
    }

    /// Returns whether the command affects membership or partition ownership rather than only
    /// offsets.
    pub(super) fn is_membership(&self) -> bool {
        match self {
            Self::Join { .. }
            | Self::Leave { .. }
            | Self::Subscribe { .. }
            | Self::Acknowledge { .. }
            | Self::Assign { .. }
            | Self::Revoke { .. }
            | Self::Expire { .. }
            | Self::DeleteGroup { .. }
            | Self::Abandon { .. }
            | Self::StoreClassic { .. }
            | Self::ReplaceClassic { .. } => true,
            Self::Commit { .. }
            | Self::DeleteOffsets { .. }
            | Self::DropOffsets { .. }
            | Self::ExpireOffsets { .. }
            | Self::CommitPending { .. }
            | Self::ResolvePending { .. }
            | Self::Transaction(_)
            | Self::Begin { .. } => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::fixtures::{group, member, partitions, spec, topic};
    use crate::coordinator::target::{TargetPartitions, TopicShape, Topics};
    use crate::coordinator::{ClassicMember, InstanceId};
    use protocol::{Assignor, PartitionId};
    use std::collections::BTreeMap;
    use storage::{Offset, Term};

    /// Compares a command's encoding with golden bytes. Commands are persisted in logs that later
    /// versions must read.
    #[track_caller]
    fn check(command: &Command, golden: &[u8]) {
        let bytes = storage::codec::encode(command);
        assert_eq!(bytes.escape_ascii().to_string(), golden.escape_ascii().to_string());
        assert_eq!(storage::codec::decode::<Command>(&bytes).unwrap(), *command);
    }

    #[test]
    fn the_encoding_of_commands_does_not_change() {
        let mut spec = spec("m", &["t"]);
        spec.instance = Some(InstanceId::new("i").unwrap());
        spec.assignor = Some(Assignor::Range);
        spec.settings.insert("k".into(), "v".into());
        check(&Command::Join { group: group("g"), spec, at_ms: 7 }, b"\x01\0\x01g\x01m\x10\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\x01\x01i\x01c\0\x01\x01t\x01\x02\0\xfb\xc8\xaf\xfb`\xea\x01\x01k\x01v\x0e");
        let target = Target {
            based_on: 2,
            assignor: Assignor::Sticky,
            topics: Topics {
                revision: 3,
                shapes: BTreeMap::from([(
                    topic("t"),
                    TopicShape { id: Uuid::from_u128(9), partitions: 2 },
                )]),
            },
            members: BTreeMap::from([(member("m"), TargetPartitions(partitions("t", 0..2)))]),
        };
        check(&Command::Assign { group: group("g"), target }, b"\x01\x04\x01g\x02\0\x03\x01\x01t\x10\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x09\x02\x01\x01m\x01\x01t\x02\0\x01");
        let commit = Command::Commit {
            group: group("g"),
            by: Committer::Member { id: member("m"), generation: Some(1) },
            offsets: vec![OffsetCommit {
                partition: TopicPartition::new(topic("t"), PartitionId(1)),
                topic_id: Uuid::from_u128(9),
                offset: Offset::new(300),
                leader_epoch: Some(Term::new(4)),
                metadata: "x".into(),
            }],
            rule: CommitRule::Forward,
            metadata_revision: 3,
            at_ms: -1,
        };
        check(&commit, b"\x01\x07\x01g\0\x01m\x01\x01\x01\x01t\x01\x10\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x09\xfb\x2c\x01\x01\x04\x01x\x01\x03\x01");
        let Command::Commit { offsets: starts, .. } = commit else { unreachable!() };
        let begin = Command::Begin { group: group("g"), starts, metadata_revision: 3, at_ms: 4 };
        let member = ClassicMember {
            instance: Some("i".into()),
            client_id: "c".into(),
            client_host: "h".into(),
            session_timeout_ms: 9,
            rebalance_timeout_ms: 8,
            protocols: vec![("range".into(), vec![1])],
            assignment: vec![2, 3],
        };
        let classic = ClassicGroup {
            generation: 1,
            protocol_type: "consumer".into(),
            protocol: "range".into(),
            leader: "m".into(),
            members: BTreeMap::from([("m".into(), member)]),
            emptied_at_ms: None,
        };
        check(&Command::StoreClassic { group: group("g"), classic }, b"\x01\r\x01g\x02\x08consumer\x05range\x01m\x01\x01m\x01\x01i\x01c\x01h\t\x08\x01\x05range\x01\x01\x02\x02\x03\x00");
        let by_classic = Command::Commit {
            group: group("g"),
            by: Committer::Classic { generation: 5 },
            offsets: Vec::new(),
            rule: CommitRule::Forward,
            metadata_revision: 3,
            at_ms: -1,
        };
        check(&by_classic, b"\x01\x07\x01g\x03\x0a\0\x01\x03\x01");
        check(&begin, b"\x01\x0c\x01g\x01\x01t\x01\x10\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x09\xfb\x2c\x01\x01\x04\x01x\x03\x08");
    }

    #[test]
    fn the_encoding_of_level_2_commands_does_not_change() {
        let classic = ClassicGroup { generation: 1, ..ClassicGroup::default() };
        check(
            &Command::ReplaceClassic { group: group("g"), classic },
            b"\x01\x0e\x01g\x02\0\0\0\0\0",
        );
        let partitions = partitions("t", 0..2);
        let committed_by_ms = 4;
        let expire = Command::ExpireOffsets { group: group("g"), partitions, committed_by_ms };
        check(&expire, b"\x01\x0f\x01g\x01\x01t\x02\0\x01\x08");
    }
}
