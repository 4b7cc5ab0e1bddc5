//! Inter-broker calls for consumer groups, served by the leader of the group's coordinator.
//!
//! Every call can be retried after a lost response: a join carries its attempt ID, a poll its
//! ticket, and a commit absolute offsets, and the other calls are idempotent. A change that never
//! gets a response still has an unknown outcome. No change may arrive after its retry, where it
//! could undo a later one.

use super::describe::{GroupListingRow, GroupSnapshot};
use super::request::OffsetReset;
use crate::routing::{Call, Lateness, RetrySafety, plain_messages};
use protocol::TopicPartition;
use raft::NodeId;
use serde::{Deserialize, Serialize};
use server_core::coordinator::{
    Advance, Committed, Committer, Denied, GroupName, MemberAssignment, MemberId, MemberSpec,
    OffsetCommit, Partitions, PollStart, Received, Subscription, Unsettled,
};
use server_core::error::{Error, ErrorKind};
use std::time::Duration;

/// Defines calls by kind, request type, reply type, retry safety, lateness, and optionally the
/// error that shows that an earlier attempt succeeded.
macro_rules! calls {
    ($($kind:literal $call:ty => $reply:ty, $retry_safety:ident, $lateness:expr $(, $gone:ident => $done:expr)?;)*) => { $(
        impl Call for $call {
            type Reply = $reply;
            const KIND: u8 = $kind;

            fn retry_safety(&self) -> RetrySafety {
                RetrySafety::$retry_safety
            }

            fn lateness(&self) -> Lateness<Self::Reply> {
                $lateness(self)
            }

            /// Never, because a refusal depends on the group's members, and an earlier attempt may
            /// have found other members.
            fn rules_out_earlier_attempts(&self, _error: &Error) -> bool {
                false
            }

            $(fn already_applied(&self, error: &Error) -> Option<Self::Reply> {
                (error.kind == ErrorKind::$gone).then_some($done)
            })?
        }

        plain_messages!($call);
    )* };
}

// A `Safe` call may have side effects, but only ones that a later call of the same kind also has.
calls! {
    32 Join => MemberAssignment, Idempotent, ordered;
    34 Subscribe => (), Idempotent, ordered;
    35 Leave => Result<(), Unsettled>, Idempotent, ordered, UnknownMember => Ok(());
    36 Commit => (), Idempotent, of_commit;
    37 CommitReceived => Result<(), Unsettled>, Idempotent, ordered;
    38 DeleteOffsets => (), Idempotent, once;
    39 DeleteGroup => (), Idempotent, once;
    42 GetCommitted => Vec<(TopicPartition, Option<Committed>)>, Safe, harmless;
    43 BeginPoll => Result<BeginPollReply, Unsettled>, Safe, ordered;
    44 EndPoll => Result<u64, Denied>, Safe, of_end_poll;
    45 Seek => (), Idempotent, ordered;
    46 GetPositions => Vec<(TopicPartition, Option<u64>)>, Safe, harmless;
    47 CheckPollDelivery => bool, Safe, harmless;
    // Kinds 40 and 41 are retired: they were these two calls without support for classic groups.
    48 ListGroups => GroupList, Safe, harmless;
    49 DescribeGroup => DescribeGroupReply, Safe, harmless;
    56 GetOffsetsWithStability => Vec<(TopicPartition, Option<Committed>, bool)>, Safe, harmless;
}

fn harmless<C: Call>(_: &C) -> Lateness<C::Reply> {
    Lateness::Harmless
}

fn ordered<C: Call>(_: &C) -> Lateness<C::Reply> {
    Lateness::Ordered
}

fn once<C: Call>(_: &C) -> Lateness<()> {
    Lateness::Once(())
}

/// Lets a member's commit be repeated after a failover, because no other client commits in the
/// member's partitions. Any other commit takes effect at most once.
fn of_commit(commit: &Commit) -> Lateness<()> {
    if matches!(commit.by, Committer::Member { .. }) { ordered(commit) } else { once(commit) }
}

/// Orders the attempts only if the poll commits the offsets at which the member starts. The ticket
/// fences a late delivery, but not that commit.
fn of_end_poll(end: &EndPoll) -> Lateness<Result<u64, Denied>> {
    if end.advances.iter().any(|it| it.before.is_none()) { ordered(end) } else { harmless(end) }
}

plain_messages!(MemberHeartbeat, MemberAssignment, GroupList, DescribeGroupReply, Result<(), Unsettled>, Result<BeginPollReply, Unsettled>, Result<u64, Denied>);

/// Adds a member.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Join {
    pub group: GroupName,
    pub spec: MemberSpec,
    pub(super) metadata_revision: u64,
}

/// A member's heartbeat. The response is held for up to `wait`, until the assignment changes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MemberHeartbeat {
    pub group: GroupName,
    pub member: MemberId,
    pub generation: Option<u32>,
    pub wait: Duration,
}

impl Call for MemberHeartbeat {
    type Reply = MemberAssignment;
    const KIND: u8 = 33;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }

    fn wait(&self) -> Duration {
        self.wait
    }
}

/// Changes a member's subscription.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Subscribe {
    pub group: GroupName,
    pub member: MemberId,
    pub(super) subscription: Subscription,
    pub(super) metadata_revision: u64,
}

/// Removes a member. With auto-commit, first commits the records that it has received.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Leave {
    pub group: GroupName,
    pub member: MemberId,
    pub(super) received: Received,
}

/// Commits offsets for a group.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Commit {
    pub group: GroupName,
    pub by: Committer,
    pub offsets: Vec<OffsetCommit>,
    pub(super) metadata_revision: u64,
}

/// Commits the offsets that follow the records that a member has received.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CommitReceived {
    pub group: GroupName,
    pub member: MemberId,
    pub(super) received: Received,
}

/// Deletes committed offsets.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DeleteOffsets {
    pub group: GroupName,
    pub partitions: Partitions,
}

/// Removes a group without members.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DeleteGroup {
    pub group: GroupName,
}

/// Requests the groups of a coordinator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ListGroups;

/// The groups of a coordinator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GroupList {
    pub leader: NodeId,
    pub rows: Vec<GroupListingRow>,
}

/// Requests the description of a group and its committed offsets.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DescribeGroup {
    pub group: GroupName,
}

/// A group, and the coordinator's leader that described it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DescribeGroupReply {
    pub leader: NodeId,
    pub group: GroupSnapshot,
}

/// Requests a group's committed offsets for the given partitions, or for all.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetCommitted {
    pub group: GroupName,
    pub partitions: Option<Vec<TopicPartition>>,
}

/// Requests offsets like [`GetCommitted`], each with whether a transaction is replacing it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetOffsetsWithStability {
    pub group: GroupName,
    pub partitions: Option<Vec<TopicPartition>>,
}

/// Begins a poll of a member with `delivery=server`, and requests the positions to read from.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BeginPoll {
    pub group: GroupName,
    pub member: MemberId,
    pub(super) received: Received,
}

/// The partitions and positions that a poll should read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BeginPollReply {
    /// The member's current assignment.
    pub assignment: MemberAssignment,
    /// The position in each assigned partition.
    pub start: PollStart,
    /// Where to start in partitions that have no position.
    pub reset: OffsetReset,
    /// The member's heartbeat interval.
    pub(super) beat_every: Duration,
}

/// Ends a poll by advancing the member past the records that node `by` is about to send to it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EndPoll {
    pub group: GroupName,
    pub member: MemberId,
    pub(super) ticket: u64,
    pub(super) advances: Vec<Advance>,
    pub by: NodeId,
}

/// Moves a member to other offsets.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Seek {
    pub group: GroupName,
    pub member: MemberId,
    pub to: Vec<(TopicPartition, u64)>,
}

/// Requests a member's positions.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetPositions {
    pub group: GroupName,
    pub member: MemberId,
}

/// Queries whether the client received the complete response to a poll. It is sent to the node that
/// served the poll, which need not be the coordinator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CheckPollDelivery {
    pub group: GroupName,
    pub member: MemberId,
    pub number: u64,
}
