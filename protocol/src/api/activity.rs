//! What goes on in a cluster: events, traffic, and how far consumer groups are behind.

use serde::{Deserialize, Serialize};

/// Something that happened.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EventView {
    /// When a node saw it, in milliseconds since 1970 by the clock of that node.
    pub at_ms: i64,
    /// The node that saw it.
    pub node: u64,
    /// Its number among those that this node has seen since its start.
    pub number: u64,
    /// What it is: `leader`, `broker-silent`, `topic-created`, and so on.
    #[cfg_attr(feature = "openapi", schema(example = "leader"))]
    pub kind: String,
    /// It in words.
    pub text: String,
}

/// What a node has done since its start, at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ActivitySample {
    /// When, in milliseconds since 1970.
    pub at_ms: i64,
    /// Records appended to partitions that it led.
    pub produced_records: u64,
    /// Bytes of their batches.
    pub produced_bytes: u64,
    /// Bytes of the batches that were read from it.
    pub fetched_bytes: u64,
    /// Processor time of its process.
    pub cpu_ms: u64,
    /// Memory of its process now.
    pub memory_bytes: u64,
    /// Free bytes of its disk now.
    pub disk_free_bytes: u64,
    /// Partitions that it leads now.
    pub leading: u64,
}

/// A topic on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TopicActivity {
    /// The name of the topic.
    pub topic: String,
    /// Partitions that the node leads.
    pub leading: u64,
    /// Replicas on the node.
    pub replicas: u64,
    /// Bytes that they take on its disk.
    pub log_bytes: u64,
    /// Records appended through this node as their leader, since its start.
    pub produced_records: u64,
    /// Bytes of their batches.
    pub produced_bytes: u64,
    /// Records in the batches that were read from it.
    pub fetched_records: u64,
    /// Bytes of these batches.
    pub fetched_bytes: u64,
}

/// How far a consumer group is behind in a topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GroupLagView {
    /// The name of the group.
    pub group: String,
    /// The topic in which the lag is measured.
    pub topic: String,
    /// Members of the group.
    pub members: u64,
    /// Records that it has yet to read, over all partitions.
    pub lag_records: u64,
    /// For how long the oldest of them has waited, in seconds; looked at every ten seconds.
    pub lag_seconds: u64,
}

/// How far a consumer group was behind at one moment, over all topics that it reads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LagSample {
    /// When, in milliseconds since 1970.
    pub at_ms: i64,
    /// Records that it had yet to read.
    pub lag_records: u64,
    /// For how long the oldest of them had waited, in seconds.
    pub lag_seconds: u64,
}

/// What goes on at one node. Nothing in it was asked of another one when it was read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NodeActivity {
    /// The id of the node that reports this activity.
    pub node: u64,
    /// Every five seconds of the last ten minutes, the oldest first.
    pub samples: Vec<ActivitySample>,
    /// The topics with replicas on it, by name.
    pub topics: Vec<TopicActivity>,
    /// The consumer groups that it coordinates, by name.
    pub groups: Vec<GroupLagView>,
}
