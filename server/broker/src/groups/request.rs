//! The request and result types of the consumer group API.

use super::receipts::Receipt;
use protocol::{Assignor, TopicName, TopicPartition};
use serde::{Deserialize, Serialize};
use server_core::coordinator::{
    Committer, Delivery, GroupName, InstanceId, MemberAssignment, MemberId, MemberSpec,
    Subscription,
};
use server_core::error::{Error, ErrorKind};
use server_core::partition::PartitionFetchResult;
use std::collections::BTreeMap;
use std::time::Duration;

/// Where a member starts in a partition that has no committed offset, or whose committed offset is
/// out of range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum OffsetReset {
    /// Start at the log start offset.
    #[default]
    Earliest,
    /// Start at the end of the log, and read only new records.
    Latest,
    /// Reject the poll with an error that includes the valid offset range.
    None,
}

impl OffsetReset {
    /// Returns the policy as a value of `auto.offset.reset`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Earliest => "earliest",
            Self::Latest => "latest",
            Self::None => "none",
        }
    }

    /// Parses a value of Kafka's `auto.offset.reset`.
    pub fn from_name(name: &str) -> Result<Self, Error> {
        [Self::Earliest, Self::Latest, Self::None]
            .into_iter()
            .find(|reset| reset.as_str() == name)
            .ok_or_else(|| {
                let message =
                    format!("auto.offset.reset={name:?}: expected earliest, latest or none");
                Error::new(ErrorKind::InvalidRequest, message)
            })
    }
}

/// A request to join a consumer group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinGroup {
    /// The group to join, which is created if it does not exist.
    pub group: GroupName,
    /// The member ID, generated if omitted. Repeating a join with the same ID does not add a second
    /// member.
    pub member: Option<MemberId>,
    /// The static member ID. A member that rejoins with it takes over the previous assignment
    /// without a rebalance.
    pub instance: Option<InstanceId>,
    /// The client ID, used for display only.
    pub client: String,
    /// The topics or partitions to consume.
    pub subscription: Subscription,
    /// The partition assignment strategy. Defaults to the group's current one.
    pub assignor: Option<Assignor>,
    /// Whether the member fetches records itself, or the server fetches them for it.
    pub delivery: Delivery,
    /// How long the member may go without a heartbeat. Defaults to 45 seconds.
    pub session_timeout: Option<Duration>,
    /// How long the member may take to release revoked partitions. Defaults to one minute.
    pub rebalance_timeout: Option<Duration>,
    /// Whether the next poll commits the delivered records (`Delivery::Server`).
    pub auto_commit: bool,
    /// Where the member starts without a committed offset (`Delivery::Server`).
    pub auto_offset_reset: OffsetReset,
    /// A few short settings that are stored with the member for the HTTP interface, such as the
    /// record format.
    pub settings: BTreeMap<String, String>,
}

/// The setting that holds a member's [`OffsetReset`].
pub const AUTO_OFFSET_RESET: &str = "auto.offset.reset";
/// Returns where a member with `delivery=server` starts in a partition in which it has no position.
pub(super) fn reset_policy(spec: &MemberSpec) -> OffsetReset {
    let value = spec.settings.get(AUTO_OFFSET_RESET);
    value.and_then(|name| OffsetReset::from_name(name).ok()).unwrap_or_default()
}

/// Returns whether a member starts at the end of partitions without a committed offset. A member
/// that fetches itself and has not set a policy decides on the client, so the result is `false`.
pub(super) fn starts_at_latest(spec: &MemberSpec) -> bool {
    let has_policy = spec.settings.contains_key(AUTO_OFFSET_RESET);
    (spec.delivery == Delivery::Server || has_policy) && reset_policy(spec) == OffsetReset::Latest
}

/// Returns whether a member has declared that it reads partitions without a committed offset from
/// their start.
pub(super) fn starts_at_earliest(spec: &MemberSpec) -> bool {
    spec.settings.contains_key(AUTO_OFFSET_RESET) && reset_policy(spec) == OffsetReset::Earliest
}

/// The setting that is `false` for a member that commits manually.
pub const AUTO_COMMIT: &str = "enable.auto.commit";
/// The setting that is present for a member whose records are committed before they are sent.
pub const AT_MOST_ONCE: &str = "at.most.once";

/// The result of a successful join.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joined {
    /// The id of the member.
    pub member: MemberId,
    /// The member's initial assignment. Later changes arrive in heartbeat responses.
    pub assignment: MemberAssignment,
    /// How long the member may go without a heartbeat.
    pub session_timeout: Duration,
    /// The recommended heartbeat interval: a third of the session timeout, and at most three
    /// seconds.
    pub heartbeat_interval: Duration,
}

/// A heartbeat from a member that fetches records itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heartbeat {
    /// The group that the member is in.
    pub group: GroupName,
    /// The member that sends the heartbeat.
    pub member: MemberId,
    /// The generation that the member acknowledges, which confirms that it has stopped reading the
    /// partitions revoked in it. `None` only renews the session.
    pub generation: Option<u32>,
    /// How long the response may be held until there is a new generation or a partition to revoke.
    pub wait: Duration,
}

/// An offset to commit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewOffset {
    /// The partition that the offset belongs to.
    pub at: TopicPartition,
    /// The next offset to read. It has the bits of Kafka's signed offset, so a value above
    /// `i64::MAX` leaves the partition without one.
    pub offset: u64,
    /// Client-defined metadata of at most 4,096 bytes.
    pub metadata: String,
    /// The leader epoch of the last consumed record, if known.
    pub leader_epoch: Option<u64>,
}

/// A request to commit offsets atomically.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitOffsets {
    /// The group, which is created if it does not exist and the committer is not a member.
    pub group: GroupName,
    /// The member or operator that commits.
    pub by: Committer,
    /// The offsets to store.
    pub offsets: Vec<NewOffset>,
}

/// The target of a seek within a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeekTo {
    /// This exact offset.
    Offset(u64),
    /// The log start offset.
    Beginning,
    /// The end of the log.
    End,
    /// The first record at or after this timestamp in milliseconds, or the end of the log if there
    /// is none.
    Timestamp(i64),
}

/// A request for a member's next records (`Delivery::Server`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Poll {
    /// The group that the member is in.
    pub group: GroupName,
    /// The member that polls.
    pub member: MemberId,
    /// How long to wait for the first record.
    pub wait: Duration,
    /// A soft limit on the stored size of the returned batches. No batch is added once it is
    /// reached, but the first batch is always returned.
    pub bytes_max: usize,
    /// The number of records after which no further partition is read.
    pub records_max: u64,
    /// The confirmation of the last delivery.
    pub confirmation: Confirmation,
    /// The policy for records that were removed before the member read them.
    pub gaps: Gaps,
}

/// The evidence that a member has processed its last delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Confirmation {
    /// The client names the last delivery that it has processed. A later one is sent again.
    Delivery(u64),
    /// The client names none, so the request is refused while a delivery is unconfirmed.
    Missing,
    /// The protocol has no delivery numbers. The node that sent the last response reports whether
    /// its connection took it.
    Connection,
}

impl Confirmation {
    /// The confirmation of a client that has processed nothing. No delivery has the number 0.
    pub const NOTHING: Self = Self::Delivery(0);
}

/// The policy for a member's position that is below the log start offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Gaps {
    /// The poll commits the log start offset and fails, so the group learns of the gap once. The
    /// map has the offsets below which the client already has the records from an earlier member.
    Report(BTreeMap<TopicPartition, u64>),
    /// The poll continues at the log start offset, as the clients of the REST Proxy expect.
    Skip,
}

impl Gaps {
    /// Reports every gap.
    pub const REPORT: Self = Self::Report(BTreeMap::new());
}

/// The records that a poll read for a member.
#[derive(Debug, Clone)]
pub struct Polled {
    /// The member's current assignment.
    pub assignment: MemberAssignment,
    /// The term of the coordinator that served the poll. After a term change, delivery restarts at
    /// the committed offsets.
    pub coordinator_term: u64,
    /// The records of each partition. A first batch may begin before its `from`, and those earlier
    /// records must be skipped.
    pub partitions: Vec<PolledPartition>,
}

/// The result of a poll.
#[derive(Debug)]
pub struct Delivered<T> {
    /// The rendered response.
    pub answer: T,
    /// The delivery number, which the next poll may acknowledge.
    pub number: u64,
    /// The handle for reporting whether the response reached the client, or `None` if the response
    /// delivers nothing or the client confirms it by number.
    pub receipt: Option<Receipt>,
}

/// The records that a poll read from one partition.
#[derive(Debug, Clone)]
pub struct PolledPartition {
    /// The partition that was read.
    pub at: TopicPartition,
    /// The batches that were found.
    pub found: PartitionFetchResult,
}

/// The target of an offset reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResetTo {
    /// The log start offset.
    Earliest,
    /// The end of the log.
    Latest,
    /// This offset, clamped to the range of the log.
    Offset(u64),
    /// The first record at or after this timestamp in milliseconds.
    Timestamp(i64),
    /// The first record that is at most this old.
    Duration(Duration),
    /// The committed offset plus this signed number of records, clamped to the range of the log.
    Shift(i64),
    /// This many records before the end, clamped to the log start offset.
    Last(u64),
}

/// A request to reset a group's committed offsets. The group must have no members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResetOffsets {
    /// The group, which is created if it does not exist.
    pub group: GroupName,
    /// The topics whose partitions are all reset. If this and `partitions` are both empty, every
    /// partition with a committed offset is reset.
    pub topics: Vec<TopicName>,
    /// Individual partitions to reset.
    pub partitions: Vec<TopicPartition>,
    /// The target of the reset.
    pub to: ResetTo,
    /// Computes the offsets and commits nothing.
    pub dry_run: bool,
}
