//! The response types of `/v1/topics`: topics, their partitions and their settings.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A summary of a topic, as returned when topics are listed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TopicSummary {
    /// The name of the topic.
    pub name: String,
    /// The unique id of the topic. A topic that is deleted and recreated gets a new id.
    pub id: Uuid,
    /// The number of partitions.
    pub partitions: u32,
    /// The number of replicas of each partition.
    pub replication_factor: u32,
}

/// The state of a partition, as reported by its leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PartitionView {
    /// The number of the partition.
    pub partition: u32,
    /// The id of the leader, or null if there is no leader that a quorum of the replicas responds
    /// to.
    pub leader: Option<u64>,
    /// The leader epoch, which is the leader's Raft term.
    pub leader_epoch: Option<u64>,
    /// The brokers that hold the replicas, with the preferred leader first.
    pub replicas: Vec<u64>,
    /// The brokers that hold the in-sync replicas.
    pub in_sync: Vec<u64>,
    /// The first readable offset, or null while the partition has no leader.
    pub log_start_offset: Option<u64>,
    /// The offset after the last committed record.
    pub high_watermark: Option<u64>,
    /// The size of the partition on the leader's disk, in bytes.
    pub size_bytes: Option<u64>,
}

/// One setting of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SettingView {
    /// The name of the setting. Settings that also exist in Kafka use Kafka's name.
    pub name: String,
    /// The effective value of the setting.
    pub value: String,
    /// The value that a reset gives. For a topic, it comes from the cluster's `new-topic-settings`
    /// if that has one.
    pub default: String,
    /// Whether the setting is not set. A value that a topic took from `new-topic-settings` is set.
    pub is_default: bool,
    /// A description of the setting, including its unit and valid range.
    pub documentation: String,
}

/// The full description of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TopicView {
    /// The name of the topic.
    pub name: String,
    /// The unique id of the topic. A topic that is deleted and recreated gets a new id.
    pub id: Uuid,
    /// The number of replicas of each partition.
    pub replication_factor: u32,
    /// The partitions of the topic.
    pub partitions: Vec<PartitionView>,
    /// All settings of the topic.
    pub config: Vec<SettingView>,
}
