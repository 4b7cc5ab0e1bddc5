//! The types of `/v1/topics/{topic}/retention` and `/v1/mirrors/holds`.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The role of a cluster in a mirror. Stored in the metadata: add variants at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum MirrorSide {
    /// It keeps the records that the mirror has not copied.
    Source,
    /// It keeps the records that the source keeps.
    Target,
}

/// The holds of one mirror in this cluster. Stored in the metadata log: add no field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct MirrorHolds {
    /// The role of this cluster.
    pub side: MirrorSide,
    /// The id of the other cluster.
    pub cluster_id: Uuid,
    /// The topics whose holds are created or moved.
    pub topics: Vec<HeldOffsets>,
}

/// The position of a hold in a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct HeldOffsets {
    /// The id of the topic in this cluster.
    pub topic_id: Uuid,
    /// The first offset to keep in each partition. Further partitions are kept whole.
    pub offsets: Vec<u64>,
}

/// The next removals from a topic, and the holds that delay them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct TopicRetention {
    /// The partitions whose leader has responded, in ascending order.
    pub partitions: Vec<PartitionRetention>,
    /// The mirrors that hold the topic, even if they delay nothing yet.
    pub mirrors: Vec<MirrorHoldView>,
}

/// The next removal from a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct PartitionRetention {
    /// The number of the partition.
    pub partition: u32,
    /// The log start offset after the next removal; null if retention would remove no record.
    pub next_start_offset: Option<u64>,
    /// The time from which that removal is due, in milliseconds since the Unix epoch. A hold can
    /// delay it, and so can further writes to the same segment.
    pub next_removal_ms: Option<i64>,
    /// The bytes that retention or compaction would have removed without a hold, as of the last
    /// check.
    pub held_bytes: u64,
    /// The owner of that hold, such as `group billing`; null if nothing is held.
    pub holder: Option<String>,
    /// The days of running time after which the hold expires; null unless its owner is idle.
    pub expires_in_days: Option<u32>,
}

/// The hold of a mirror on a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MirrorHoldView {
    /// The role of this cluster.
    pub side: MirrorSide,
    /// The id of the other cluster.
    pub cluster_id: Uuid,
    /// The time of the last renewal, in milliseconds since the Unix epoch.
    pub renewed_ms: i64,
}
