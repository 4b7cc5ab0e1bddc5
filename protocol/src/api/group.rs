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
}

impl From<&TopicPartition> for PlaceView {
    fn from(partition: &TopicPartition) -> Self {
        Self { topic: partition.topic.to_string(), partition: partition.partition.0 }
    }
}
