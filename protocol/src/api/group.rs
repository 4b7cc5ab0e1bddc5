//! The response types of `/v1/groups`: consumer groups, their members and their offsets.

use crate::TopicPartition;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The committed offset of a consumer group in one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CommittedOffset {
    /// The topic that the offset belongs to.
    pub topic: String,
    /// The number of the partition within its topic.
    pub partition: u32,
    /// The next offset to consume, or null if the group has not committed an offset.
    pub offset: Option<u64>,
    /// The metadata string that the client committed with the offset.
    pub metadata: String,
    /// The time of the commit, in milliseconds since the Unix epoch.
    pub committed_at_ms: Option<i64>,
    /// The leader epoch of the record before the committed offset, if the client specified it.
    pub leader_epoch: Option<u64>,
}

/// The effect of an offset reset on one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ResetRow {
    /// The topic whose offset is reset.
    pub topic: String,
    /// The number of the partition within its topic.
    pub partition: u32,
    /// The committed offset before the reset, if there was one.
    pub from: Option<u64>,
    /// The committed offset after the reset.
    pub to: u64,
}

/// A summary of a consumer group, as returned when groups are listed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GroupSummary {
    /// The name of the group.
    pub group: String,
    /// The state of the group: `empty`, `assigning`, `reconciling` or `stable`.
    pub state: String,
    /// The number of members in the group.
    pub members: u32,
    /// The generation of the group, which increases with each new assignment.
    pub generation: u32,
    /// The partition assignment strategy: `range`, `roundrobin` or `sticky`.
    pub assignor: String,
    /// The id of the broker that coordinates the group.
    pub coordinator: u64,
}

/// A partition of a topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PlaceView {
    /// The topic that the partition belongs to.
    pub topic: String,
    /// The number of the partition within its topic.
    pub partition: u32,
}

/// A member of a consumer group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MemberView {
    /// The id of the member.
    pub member_id: String,
    /// The instance id of a static member.
    pub instance_id: Option<String>,
    /// The client id that the member specified.
    pub client_id: String,
    /// The generation that the member has acknowledged.
    pub generation: u32,
    /// The topics that the member subscribes to by name.
    pub topics: Vec<String>,
    /// The topic name pattern that the member subscribes to.
    pub topic_pattern: Option<String>,
    /// A pattern for topics that are excluded from the subscription.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exclude_pattern: Option<String>,
    /// The partitions that the member assigned to itself manually.
    pub manual: Vec<PlaceView>,
    /// The partitions that the member may currently consume and commit offsets for.
    pub assigned: Vec<PlaceView>,
    /// The member's target assignment: the partitions that it will own when the rebalance
    /// completes.
    pub target: Vec<PlaceView>,
    /// The delivery mode, `server` or `client`, which specifies the side that fetches the records.
    pub delivery: String,
    /// The session timeout: the maximum time between the member's heartbeats, in milliseconds.
    pub session_timeout_ms: u32,
    /// The rebalance timeout: the maximum time that the member may take to release revoked
    /// partitions, in milliseconds.
    pub rebalance_timeout_ms: u32,
    /// Additional settings that the member specified.
    pub settings: BTreeMap<String, String>,
}

/// Whether a consumer group works off its lag.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum LagProgress {
    /// There is no lag.
    CaughtUp,
    /// The oldest unread record is less than ten seconds old.
    KeepingUp,
    /// The offset advances, and the lag has shrunk.
    CatchingUp,
    /// The lag has not shrunk.
    FallingBehind,
    /// There is lag, but neither a member nor a recent commit.
    NoMember,
    /// There is a member, but records have waited at one offset for 30 seconds.
    Stuck,
    /// The lag is unknown, or the coordinator has not watched it for long enough.
    #[default]
    #[serde(other)]
    Unknown,
}

impl LagProgress {
    /// Orders the values from good to bad.
    const fn severity(self) -> u8 {
        match self {
            Self::CaughtUp => 0,
            Self::KeepingUp => 1,
            Self::CatchingUp => 2,
            Self::Unknown => 3,
            Self::FallingBehind => 4,
            Self::NoMember => 5,
            Self::Stuck => 6,
        }
    }
}

/// The committed offset and lag of a consumer group in one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LagView {
    /// The topic in which the lag is measured.
    pub topic: String,
    /// The number of the partition within its topic.
    pub partition: u32,
    /// The committed offset, which is the next offset to consume.
    pub committed: Option<u64>,
    /// The metadata string that the client committed with the offset.
    pub metadata: String,
    /// The time of the commit, in milliseconds since the Unix epoch.
    pub committed_at_ms: Option<i64>,
    /// The log start offset, or null while the partition has no leader.
    pub log_start: Option<u64>,
    /// The high watermark: the offset after the last committed record.
    pub log_end: Option<u64>,
    /// The number of records that a committed read returns from `committed`. Without an offset,
    /// they count from where the member starts, if the group means to read them.
    pub lag: Option<u64>,
    /// The id of the member that consumes the partition.
    pub member_id: Option<String>,
    /// The age in seconds of the oldest record that counts as lag, or null if that is unknown.
    pub lag_seconds: Option<u64>,
    /// The time of the member's last poll. Null unless it has `delivery=server` and has polled this
    /// coordinator: brokers do not see the polls of a member that fetches for itself.
    pub polled_at_ms: Option<i64>,
    /// The next offset to deliver to the member. Null in the same cases as `polled_at_ms`.
    pub position: Option<u64>,
    /// The time since which the coordinator has seen records waiting at the same offset.
    pub stalled_since_ms: Option<i64>,
    /// Whether the group works off the lag.
    #[serde(default)]
    pub progress: LagProgress,
}

/// The full description of a consumer group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GroupView {
    /// The name of the group.
    pub group: String,
    /// The state of the group: `empty`, `assigning`, `reconciling` or `stable`.
    pub state: String,
    /// The generation of the group, which increases with each new assignment.
    pub generation: u32,
    /// The partition assignment strategy: `range`, `roundrobin` or `sticky`.
    pub assignor: String,
    /// The id of the broker that coordinates the group.
    pub coordinator: u64,
    /// The members of the group.
    pub members: Vec<MemberView>,
    /// The committed offset and lag for each partition that the group consumes or has consumed.
    pub offsets: Vec<LagView>,
    /// The total lag, summed over the partitions whose lag is known.
    pub lag: u64,
    /// The highest `lag_seconds` of the partitions, or null if it is known in none.
    pub lag_seconds: Option<u64>,
    /// The worst `progress` of the partitions.
    #[serde(default)]
    pub progress: LagProgress,
}

impl GroupView {
    /// Derives the group's totals from its `offsets`.
    #[must_use]
    pub fn with_totals(self) -> Self {
        let rows = || self.offsets.iter();
        let worst = rows().map(|row| row.progress).max_by_key(|progress| progress.severity());
        Self {
            lag: rows().filter_map(|row| row.lag).sum(),
            lag_seconds: rows().filter_map(|row| row.lag_seconds).max(),
            progress: worst.unwrap_or(LagProgress::CaughtUp),
            ..self
        }
    }
}

impl From<&TopicPartition> for PlaceView {
    fn from(partition: &TopicPartition) -> Self {
        Self { topic: partition.topic.to_string(), partition: partition.partition.0 }
    }
}
