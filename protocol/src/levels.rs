//! The feature levels: the lowest level at which a cluster may use each feature.
//!
//! A feature needs a level if an older node could not read its commands, formats or calls, or would
//! apply an entry differently. A released level never changes, so a new feature takes the next one.

/// The highest feature level that this build supports.
pub const FEATURE_LEVEL: u32 = 9;

/// The lowest level at which this build serves clients. It reads the data of all lower levels.
pub const FLOOR_LEVEL: u32 = 8;
/// The release that introduced [`FLOOR_LEVEL`], which is the oldest that can run beside this build.
pub const FLOOR_VERSION: &str = "0.7.0";

/// The notes on how a topic's settings were declared, and the setting
/// `max.decompressed.message.bytes`. An older version could not restore a topic that has them.
pub const DECLARED_SETTINGS_LEVEL: u32 = 9;

/// Quotas with a fraction. An older node would take them for no limit.
pub const FRACTIONAL_QUOTAS_LEVEL: u32 = 9;

/// The release of a job with a delay, which does not count its delivery.
pub const POSTPONE_LEVEL: u32 = 9;

/// The request that changes some limits of a quota. It stores nothing new, so only the controller's
/// version must have this level.
pub const QUOTA_MERGE_LEVEL: u32 = 9;

/// The record of the deleted topics whose replicas may not know of their deletion.
pub const RESERVED_NAMES_LEVEL: u32 = 9;

/// The request that validates the growth of a topic on the controller.
pub const GROWTH_CHECK_LEVEL: u32 = 9;
/// Nodes store generations, by which they detect a directory that is an older copy.
pub const GENERATIONS_LEVEL: u32 = 9;

/// Parked jobs, and compaction that waits for queues.
pub const PARKING_LEVEL: u32 = 9;

/// The running time of the cluster, by which holds expire, and the holds of mirrors.
pub const HOLDS_LEVEL: u32 = 9;
