//! Consumer groups, their members and offsets, as `/v1/groups` answers.

use crate::TopicPartition;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a group has committed in a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CommittedOffset {
    /// The topic that the offset belongs to.
    pub topic: String,
    /// The number of the partition within its topic.
    pub partition: u32,
    /// The next offset to read; none was committed if `None`.
    pub offset: Option<u64>,
    /// Words of the committer.
    pub metadata: String,
    /// When, in milliseconds since 1970.
    pub committed_at_ms: Option<i64>,
    /// The leader epoch of the record before, if the committer said it.
    pub leader_epoch: Option<u64>,
}

/// What a reset does to a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ResetRow {
    /// The topic whose offset is reset.
    pub topic: String,
    /// The number of the partition within its topic.
    pub partition: u32,
    /// What was committed.
    pub from: Option<u64>,
    /// The offset that is committed now.
    pub to: u64,
}

/// A group in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GroupSummary {
    /// The name of the group.
    pub group: String,
    /// `empty`, `assigning`, `reconciling`, `stable`.
    pub state: String,
    /// How many members.
    pub members: u32,
    /// Grows with each new assignment.
    pub generation: u32,
    /// How its partitions are shared: `range`, `roundrobin`, `sticky`.
    pub assignor: String,
    /// The broker that coordinates it.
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

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MemberView {
    /// The id of the member.
    pub member_id: String,
    /// Its static id.
    pub instance_id: Option<String>,
    /// What it calls itself.
    pub client_id: String,
    /// The generation it has acknowledged.
    pub generation: u32,
    /// The topics it wants by name.
    pub topics: Vec<String>,
    /// The pattern of topics it wants.
    pub topic_pattern: Option<String>,
    /// The pattern of topics that it does not want of these.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exclude_pattern: Option<String>,
    /// The partitions it took by hand.
    pub manual: Vec<PlaceView>,
    /// What it may read and commit now.
    pub assigned: Vec<PlaceView>,
    /// What it is to have.
    pub target: Vec<PlaceView>,
    /// `server` or `client`: who fetches.
    pub delivery: String,
    /// How long it may be silent, in milliseconds.
    pub session_timeout_ms: u32,
    /// How long it may keep what it is to give away, in milliseconds.
    pub rebalance_timeout_ms: u32,
    /// What it said besides.
    pub settings: BTreeMap<String, String>,
}

/// How far a group is in a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LagView {
    /// The topic in which the lag is measured.
    pub topic: String,
    /// The number of the partition within its topic.
    pub partition: u32,
    /// The next offset to read, as committed.
    pub committed: Option<u64>,
    /// Words of the committer.
    pub metadata: String,
    /// When it was committed, in milliseconds since 1970.
    pub committed_at_ms: Option<i64>,
    /// The first offset there is; unknown while the partition has no leader.
    pub log_start: Option<u64>,
    /// The offset after the last committed record.
    pub log_end: Option<u64>,
    /// Records from `committed` (from `log_start` without one) to `log_end`.
    pub lag: Option<u64>,
    /// Who reads it.
    pub member_id: Option<String>,
}

/// A group, whole.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GroupView {
    /// The name of the group.
    pub group: String,
    /// `empty`, `assigning`, `reconciling`, `stable`.
    pub state: String,
    /// Grows with each new assignment.
    pub generation: u32,
    /// How its partitions are shared: `range`, `roundrobin`, `sticky`.
    pub assignor: String,
    /// The broker that coordinates it.
    pub coordinator: u64,
    /// The members of the group.
    pub members: Vec<MemberView>,
    /// How far it is, in each partition that it reads or has read.
    pub offsets: Vec<LagView>,
    /// The sum of the lags that are known.
    pub lag: u64,
}

impl From<&TopicPartition> for PlaceView {
    fn from(at: &TopicPartition) -> Self {
        Self { topic: at.topic.to_string(), partition: at.partition.0 }
    }
}
