//! Cluster activity: events, traffic and consumer group lag.

use serde::{Deserialize, Serialize};

/// A cluster event, as observed by one node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EventView {
    /// The time of the event, in milliseconds since the Unix epoch, by the median of the brokers'
    /// clocks.
    pub at_ms: i64,
    /// The id of the node that observed the event.
    pub node: u64,
    /// The sequence number of the event among those that the node has recorded.
    pub number: u64,
    /// The event type, such as `leader`, `broker-silent` or `topic-created`.
    #[cfg_attr(feature = "openapi", schema(example = "leader"))]
    pub kind: String,
    /// A human-readable description of the event.
    pub text: String,
}

/// A sample of a node's counters and gauges. The counters are totals since the node started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ActivitySample {
    /// The time of the sample, in milliseconds since the Unix epoch.
    pub at_ms: i64,
    /// The total number of records that the node appended as a partition leader.
    pub produced_records: u64,
    /// The total size of the appended batches, in bytes.
    pub produced_bytes: u64,
    /// The total size of the batches fetched from the node, in bytes.
    pub fetched_bytes: u64,
    /// The total CPU time of the node's process, in milliseconds.
    pub cpu_ms: u64,
    /// The current memory usage of the node's process, in bytes.
    pub memory_bytes: u64,
    /// The current free space on the node's disk, in bytes.
    pub disk_free_bytes: u64,
    /// The number of partitions that the node currently leads.
    pub leading: u64,
}

/// The activity of one topic on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TopicActivity {
    /// The name of the topic.
    pub topic: String,
    /// The number of the topic's partitions that the node leads.
    pub leading: u64,
    /// The number of the topic's replicas on the node.
    pub replicas: u64,
    /// The disk space that these replicas use, in bytes.
    pub log_bytes: u64,
    /// The number of records that the node has appended as a leader since it started.
    pub produced_records: u64,
    /// The total size of the appended batches, in bytes.
    pub produced_bytes: u64,
    /// The number of records in the batches fetched from the node.
    pub fetched_records: u64,
    /// The total size of the fetched batches, in bytes.
    pub fetched_bytes: u64,
}

/// The lag of a consumer group in one topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GroupLagView {
    /// The name of the group.
    pub group: String,
    /// The topic in which the lag is measured.
    pub topic: String,
    /// The number of members in the group.
    pub members: u64,
    /// The number of records that the group has not consumed yet, summed over all partitions.
    pub lag_records: u64,
    /// The age of the oldest unconsumed record, in seconds. Updated every ten seconds.
    pub lag_seconds: u64,
}

/// A sample of a consumer group's lag across all topics that it consumes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LagSample {
    /// The time of the sample, in milliseconds since the Unix epoch.
    pub at_ms: i64,
    /// The number of records that the group had not consumed yet.
    pub lag_records: u64,
    /// The age of the oldest unconsumed record, in seconds.
    pub lag_seconds: u64,
}

/// The activity of one node. The node reports it from local state, without querying other nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NodeActivity {
    /// The id of the node that reports this activity.
    pub node: u64,
    /// One sample for every five seconds of the last ten minutes, oldest first.
    pub samples: Vec<ActivitySample>,
    /// The topics that have replicas on the node, sorted by name.
    pub topics: Vec<TopicActivity>,
    /// The consumer groups that the node coordinates, sorted by name.
    pub groups: Vec<GroupLagView>,
}
