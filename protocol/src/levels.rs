//! The feature levels: the lowest level at which a cluster may use each feature.
//!
//! A feature needs a level if an older node could not read its commands, formats or calls, or would
//! apply an entry differently. A released level never changes, so a new feature takes the next one.

/// The highest feature level that this build supports.
pub const FEATURE_LEVEL: u32 = 8;

/// The lowest level at which this build serves clients. It reads the data of all lower levels.
pub const FLOOR_LEVEL: u32 = 7;
/// The release that introduced [`FLOOR_LEVEL`], which is the oldest that can run beside this build.
pub const FLOOR_VERSION: &str = "0.6.0";

/// The topic setting `acks.one.policy`. An older version could neither restore a topic that has it,
/// nor create any topic while it is among the defaults.
pub const ACKS_ONE_LEVEL: u32 = 8;

/// The archive of idempotency keys, and its topic setting `idempotency.window.ms`.
pub const KEY_ARCHIVE_LEVEL: u32 = 8;

/// The call that stores the start of added partitions for the groups that read their topic.
pub const ADDED_STARTS_LEVEL: u32 = 8;

/// Topics whose JSON keys have sorted fields. An older node would store such keys unsorted.
pub const SORTED_KEYS_LEVEL: u32 = 8;
/// The call that returns the offsets which the members of groups still need.
pub const HOLDS_LEVEL: u32 = 8;

/// The record of the topics whose single replica was chosen, and the growth of all others.
pub const REPLICA_GROWTH_LEVEL: u32 = 8;

/// The stored fingerprints that keep a clone from its original's tier location, and their call.
pub const FINGERPRINT_LEVEL: u32 = 8;
/// The barrier that takes a moment of the cluster, and the rounds of mirrors.
pub const MOMENTS_LEVEL: u32 = 8;

/// The request that creates a user only if none has its name. An older controller cannot decode it.
pub const USER_CREATION_LEVEL: u32 = 8;

/// The call that waits for records in all partitions of one leader.
pub const SHARED_WAIT_LEVEL: u32 = 8;

/// The call that claims or appends many dead letters of one partition.
pub const BULK_LETTERS_LEVEL: u32 = 8;

/// The calls that read and conditionally write a key, and the topic setting `key.index`.
pub const KEYS_LEVEL: u32 = 8;

/// The call that returns what a coordinator has observed of a group's polls and progress.
pub const GROUP_ACTIVITY_LEVEL: u32 = 8;
