//! The state of a tiered partition, as brokers report it and the command line reads it.

use serde::{Deserialize, Serialize};

/// A tiered partition, according to its leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PartitionTierStatus {
    /// The name of the topic.
    pub topic: String,
    /// The number of the partition.
    pub partition: u32,
    /// The first offset that is read from the disk.
    pub local_start_offset: u64,
    /// The first offset that is not uploaded.
    pub remote_end_offset: u64,
    /// The size of the leader's segments.
    pub local_bytes: u64,
    /// The size of the listed objects.
    pub remote_bytes: u64,
    /// The number of listed objects.
    pub objects: u64,
    /// The size of the sealed segments that wait for their upload.
    pub upload_lag_bytes: u64,
    /// The age of the oldest of these segments.
    pub upload_lag_ms: u64,
    /// Why uploads or evictions fail.
    pub error: Option<String>,
    /// The first offsets whose objects are known to be missing or damaged, or keep failing.
    pub unreadable: Vec<UnreadableOffsets>,
    /// The offset up to which the location alone can restore the partition. Null below feature
    /// level 6, and until a new leader has read the partition's manifest.
    #[serde(default)]
    pub restorable_end_offset: Option<u64>,
    /// The age of the oldest record that the location could not restore, or 0 if there is none.
    #[serde(default)]
    pub unsaved_ms: u64,
    /// The offsets that an operator has given up.
    #[serde(default)]
    pub discarded: Vec<DiscardedOffsets>,
    /// The number of earlier histories that the location keeps, with records that a recovery or a
    /// snapshot has lost.
    #[serde(default)]
    pub abandoned_histories: u64,
}

/// Offsets that readers skip.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DiscardedOffsets {
    /// The first of them.
    pub first_offset: u64,
    /// The last of them.
    pub last_offset: u64,
}

/// Offsets that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UnreadableOffsets {
    /// The first of them.
    pub first_offset: u64,
    /// The last of them.
    pub last_offset: u64,
    /// The error message, with the path of the object.
    pub reason: String,
}
