//! The calls about consumer groups, which the leader of the group's coordinator answers.
//!
//! All of them can be sent again when an answer was lost: a join names its attempt, a poll its ticket, a commit the
//! offsets it ends with; the others end in the same state. A change whose answer never comes has an unknown outcome
//! all the same.

use super::describe::{Described, Row};
use super::request::OffsetReset;
use crate::broker::routing::{Call, Repeat, plain_messages};
use crate::coordinator::{
    Advance, Committed, Committer, Denied, GroupName, MemberAssignment, MemberId, MemberSpec,
    OffsetCommit, Partitions, PollStart, Received, Subscription, Unsettled,
};
use crate::error::{Error, ErrorKind};
use protocol::TopicPartition;
use raft::NodeId;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Defines calls: number, type, reply, what sending one again may do, and the error that says that an earlier copy was done.
macro_rules! calls {
    ($($kind:literal $call:ty => $reply:ty, $repeat:ident $(, $gone:ident => $done:expr)?;)*) => { $(
        impl Call for $call {
            type Reply = $reply;
            const KIND: u8 = $kind;

            fn repeat(&self) -> Repeat {
                Repeat::$repeat
            }

            $(fn done_before(&self, error: &Error) -> Option<Self::Reply> {
                (error.kind == ErrorKind::$gone).then_some($done)
            })?
        }

        plain_messages!($call);
    )* };
}

// What a call that `ChangesNothing` changes in passing, a later one of its kind changes as well.
calls! {
    32 Join => MemberAssignment, DoesOnce;
    34 Subscribe => (), DoesOnce;
    35 Leave => Result<(), Unsettled>, DoesOnce, UnknownMember => Ok(());
    36 Commit => (), DoesOnce;
    37 CommitReceived => Result<(), Unsettled>, DoesOnce;
    38 DeleteOffsets => (), DoesOnce;
    39 DeleteGroup => (), DoesOnce, UnknownGroup => ();
    42 GetCommitted => Vec<(TopicPartition, Option<Committed>)>, ChangesNothing;
    43 BeginPoll => Result<BegunPoll, Unsettled>, ChangesNothing;
    44 EndPoll => Result<u64, Denied>, ChangesNothing;
    45 Seek => (), ChangesNothing;
    46 GetPositions => Vec<(TopicPartition, Option<u64>)>, ChangesNothing;
    47 HasArrived => bool, ChangesNothing;
    // 40 and 41 were these two before there were classic groups.
    48 ListGroups => GroupList, ChangesNothing;
    49 DescribeGroup => DescribedBy, ChangesNothing;
}

plain_messages!(
    Beat,
    MemberAssignment,
    GroupList,
    DescribedBy,
    Vec<(TopicPartition, Option<Committed>)>,
    Vec<(TopicPartition, Option<u64>)>,
    Result<(), Unsettled>,
    Result<BegunPoll, Unsettled>,
    Result<u64, Denied>,
);

/// Adds a member.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct Join {
    pub(super) group: GroupName,
    pub(super) spec: MemberSpec,
    pub(super) metadata_revision: u64,
}

/// A member's heartbeat; the answer waits for news up to `wait`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct Beat {
    pub(super) group: GroupName,
    pub(super) member: MemberId,
    pub(super) generation: Option<u32>,
    pub(super) wait: Duration,
}

impl Call for Beat {
    type Reply = MemberAssignment;
    const KIND: u8 = 33;

    fn repeat(&self) -> Repeat {
        Repeat::ChangesNothing
    }

    fn wait(&self) -> Duration {
        self.wait
    }
}

/// Changes what a member subscribes to.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct Subscribe {
    pub(super) group: GroupName,
    pub(super) member: MemberId,
    pub(super) subscription: Subscription,
    pub(super) metadata_revision: u64,
}

/// Removes a member; commits what it has received if it commits automatically.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct Leave {
    pub(super) group: GroupName,
    pub(super) member: MemberId,
    pub(super) received: Received,
}

/// The call that commits offsets.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct Commit {
    pub(super) group: GroupName,
    pub(super) by: Committer,
    pub(super) offsets: Vec<OffsetCommit>,
    pub(super) metadata_revision: u64,
}

/// Stores the offsets after what a member has received.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct CommitReceived {
    pub(super) group: GroupName,
    pub(super) member: MemberId,
    pub(super) received: Received,
}

/// Removes stored offsets.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct DeleteOffsets {
    pub(super) group: GroupName,
    pub(super) partitions: Partitions,
}

/// Removes a group without members.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct DeleteGroup {
    pub(super) group: GroupName,
}

/// Asks for the groups of a coordinator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct ListGroups;

/// The groups of a coordinator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct GroupList {
    pub(super) leader: NodeId,
    pub(super) rows: Vec<Row>,
}

/// Asks for a group and what it has stored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct DescribeGroup {
    pub(super) group: GroupName,
}

/// A group, and the coordinator's leader that described it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct DescribedBy {
    pub(super) leader: NodeId,
    pub(super) group: Described,
}

/// Asks for the offsets that a group has stored: of these partitions, or all.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct GetCommitted {
    pub(super) group: GroupName,
    pub(super) partitions: Option<Vec<TopicPartition>>,
}

/// Begins a poll of a member with `delivery=server`: asks what is to be read for it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct BeginPoll {
    pub(super) group: GroupName,
    pub(super) member: MemberId,
    pub(super) received: Received,
}

/// What a poll is to read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::broker) struct BegunPoll {
    /// The partitions that the member has.
    pub(super) assignment: MemberAssignment,
    /// Where to read them.
    pub(super) start: PollStart,
    /// Where to begin where no position is known.
    pub(super) reset: OffsetReset,
    /// How often the member is to send a heartbeat.
    pub(super) beat_every: Duration,
}

/// Ends a poll: moves the member past what was read for it, which the node `by` answers with.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct EndPoll {
    pub(super) group: GroupName,
    pub(super) member: MemberId,
    pub(super) ticket: u64,
    pub(super) advances: Vec<Advance>,
    pub(super) by: NodeId,
}

/// Moves a member to other offsets.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct Seek {
    pub(super) group: GroupName,
    pub(super) member: MemberId,
    pub(super) to: Vec<(TopicPartition, u64)>,
}

/// Asks for a member's positions.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct GetPositions {
    pub(super) group: GroupName,
    pub(super) member: MemberId,
}

/// Asks the node that answered a poll, which need not coordinate the group, whether its caller has the whole answer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct HasArrived {
    pub(super) group: GroupName,
    pub(super) member: MemberId,
    pub(super) number: u64,
}
