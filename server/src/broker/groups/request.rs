//! Requests about consumer groups and their results, as the callers of a broker see them.

use super::receipts::Receipt;
use crate::coordinator::{
    Committer, Delivery, GroupName, InstanceId, MemberAssignment, MemberId, MemberSpec,
    Subscription,
};
use crate::error::{Error, ErrorKind};
use crate::partition::Found;
use protocol::{Assignor, TopicName, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Where a member begins in a partition for which its group has committed nothing, or something that
/// is no longer there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum OffsetReset {
    /// At the log start.
    Earliest,
    /// At the end: only what comes.
    #[default]
    Latest,
    /// Nowhere: the poll is refused with the valid range.
    None,
}

impl OffsetReset {
    /// As it is written.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Earliest => "earliest",
            Self::Latest => "latest",
            Self::None => "none",
        }
    }

    /// As Kafka writes it.
    pub fn named(name: &str) -> Result<Self, Error> {
        [Self::Earliest, Self::Latest, Self::None]
            .into_iter()
            .find(|reset| reset.as_str() == name)
            .ok_or_else(|| {
                let message = format!("auto.offset.reset={name:?}: earliest, latest and none are");
                Error::new(ErrorKind::InvalidRequest, message)
            })
    }
}

/// A member to be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinGroup {
    /// Its group; made if there is none.
    pub group: GroupName,
    /// Its id; one is made if it says none. A join that is repeated with the same id is one join.
    pub member: Option<MemberId>,
    /// Its static id: who comes again under it takes over what it had, without a rebalance.
    pub instance: Option<InstanceId>,
    /// What it calls itself, for people to read.
    pub client: String,
    /// What it wants.
    pub subscription: Subscription,
    /// How the group shares its partitions; the group's, if it says none.
    pub assignor: Option<Assignor>,
    /// Whether the member fetches, or the server for it.
    pub delivery: Delivery,
    /// How long it may be silent; 45 s if not said.
    pub session_timeout: Option<Duration>,
    /// How long it may keep what it is to give away; a minute if not said.
    pub rebalance_timeout: Option<Duration>,
    /// Whether what was delivered is committed by the next poll (`Delivery::Server`).
    pub auto_commit: bool,
    /// Where it begins without a committed offset (`Delivery::Server`).
    pub auto_offset_reset: OffsetReset,
    /// Settings that the HTTP interface finds again, such as a format; at most a few short rows.
    pub settings: BTreeMap<String, String>,
}

/// The setting that holds a member's [`OffsetReset`].
pub const AUTO_OFFSET_RESET: &str = "auto.offset.reset";
/// Where a member with `delivery=server` begins that has no position.
pub(super) fn reset_of(spec: &MemberSpec) -> OffsetReset {
    let said = spec.settings.get(AUTO_OFFSET_RESET);
    said.and_then(|name| OffsetReset::named(name).ok()).unwrap_or_default()
}

/// Whether a member begins at the end where nothing is stored. One that fetches by itself may decide by
/// itself: then it has not told.
pub(super) fn begins_late(spec: &MemberSpec) -> bool {
    let has_told = spec.settings.contains_key(AUTO_OFFSET_RESET);
    (spec.delivery == Delivery::Server || has_told) && reset_of(spec) == OffsetReset::Latest
}

/// The setting that says `false` for a member that commits by itself.
pub const AUTO_COMMIT: &str = "enable.auto.commit";

/// A member that is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joined {
    /// The id of the member.
    pub member: MemberId,
    /// What it has already, and what is to come with its heartbeats.
    pub assignment: MemberAssignment,
    /// How long it may be silent.
    pub session_timeout: Duration,
    /// How often it should be heard: a third of the session timeout, at most three seconds.
    pub heartbeat_interval: Duration,
}

/// A sign of life of a member that fetches by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heartbeat {
    /// The group that the member is in.
    pub group: GroupName,
    /// The member that sends the heartbeat.
    pub member: MemberId,
    /// The generation it acknowledges: it reads nothing more of what that revoked. `None`: a sign of
    /// life only.
    pub generation: Option<u32>,
    /// Up to how long the answer may wait for news: another generation, or something to give away.
    pub wait: Duration,
}

/// An offset to commit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewOffset {
    /// Of which partition.
    pub at: TopicPartition,
    /// The next offset to read.
    pub offset: u64,
    /// Words of the committer, at most 4,096 bytes.
    pub metadata: String,
    /// The leader epoch of the record before, if known.
    pub leader_epoch: Option<u64>,
}

/// Offsets to commit: all or none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitOffsets {
    /// The group; made if there is none and nobody commits.
    pub group: GroupName,
    /// The member or operator that commits.
    pub by: Committer,
    /// The offsets to store.
    pub offsets: Vec<NewOffset>,
}

/// Where to go in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeekTo {
    /// To this offset.
    Offset(u64),
    /// To the log start.
    Beginning,
    /// To the end.
    End,
    /// To the first record with this timestamp (ms) or a later one; to the end if there is none.
    Timestamp(i64),
}

/// What a member wants to read next (`Delivery::Server`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Poll {
    /// The group that the member is in.
    pub group: GroupName,
    /// The member that polls.
    pub member: MemberId,
    /// How long to wait for the first record.
    pub wait: Duration,
    /// Stored bytes of batches: no more are added once they are reached, and at least one batch comes.
    pub bytes_max: usize,
    /// The last delivery that the caller has received; if another one was given since, that one is
    /// given again. `None`: it has received what reached it, as far as the node that answered knows.
    pub delivered: Option<u64>,
}

/// What was read for a member.
#[derive(Debug, Clone)]
pub struct Polled {
    /// What the member has.
    pub assignment: MemberAssignment,
    /// The term of the coordinator that gave it: another one begins at what is committed.
    pub coordinator_term: u64,
    /// Records; the first batch of each may begin before its `from`: those records are not meant.
    pub partitions: Vec<PolledPartition>,
}

/// What a poll has given.
#[derive(Debug)]
pub struct Delivered<T> {
    /// The answer, as it was rendered.
    pub answer: T,
    /// The number of the delivery, which the next poll may name.
    pub number: u64,
    /// To tell whether the answer reached its caller, if there is something in it.
    pub receipt: Option<Receipt>,
}

/// What was read of one partition.
#[derive(Debug, Clone)]
pub struct PolledPartition {
    /// The partition that was read.
    pub at: TopicPartition,
    /// The batches that were found.
    pub found: Found,
}

/// Where a group's committed offsets are put.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResetTo {
    /// To the log start.
    Earliest,
    /// To the end.
    Latest,
    /// To this offset, or the nearest one there is.
    Offset(u64),
    /// To the first record with this timestamp (ms) or a later one.
    Timestamp(i64),
    /// To the first record of so long ago or later.
    Duration(Duration),
    /// So many records on (or back), within what there is.
    Shift(i64),
    /// So many records before the end, within what there is.
    Last(u64),
}

/// Committed offsets to move. The group must have no members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResetOffsets {
    /// The group; made if there is none.
    pub group: GroupName,
    /// Of these topics, whole; with `partitions` empty too: of all for which the group has offsets.
    pub topics: Vec<TopicName>,
    /// Of these partitions.
    pub partitions: Vec<TopicPartition>,
    /// The offsets that the group gets.
    pub to: ResetTo,
    /// Computes the offsets and commits nothing.
    pub dry_run: bool,
}
