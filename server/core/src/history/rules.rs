//! The levels and limits that decide how an entry from below the floor is applied.

/// From this level on, a topic may have more than [`SMALL_TOPIC_PARTITIONS_MAX`] partitions.
pub(crate) const LARGE_TOPICS_LEVEL: u32 = 5;
pub(crate) const SMALL_TOPIC_PARTITIONS_MAX: u32 = 1000;

/// From this level on, the move state forgets removed brokers and is counted more tightly, and
/// repairs may exceed the size limit of the metadata.
pub(crate) const BOUNDED_MOVES_LEVEL: u32 = 6;
/// The size that is counted for each moved replica below that level.
pub(crate) const RELOCATED_BYTES_MAX: usize = 72;

/// From this level on, the deletion of a topic is recorded for the tier location.
pub(crate) const TIER_MANIFESTS_LEVEL: u32 = 6;
/// From this level on, a topic that grows keeps the homes of its idempotency keys.
pub(crate) const REQUEST_KEYS_LEVEL: u32 = 7;
/// From this level on, the deletion of `_schemas` is recorded.
pub(crate) const LOST_SCHEMAS_LEVEL: u32 = 7;
/// From this level on, the topics whose single replica was chosen are recorded.
pub(crate) const REPLICA_GROWTH_LEVEL: u32 = 8;

/// The groups that a coordinator admits in an entry without a prefix, as written below level 6.
pub(crate) const SMALL_GROUPS_MAX: usize = 1000;
/// The committed and pending offsets that it admits in such an entry.
pub(crate) const SMALL_OFFSETS_MAX: usize = 50_000;
/// The first byte of a coordinator's entry of level 6, which has the current limits but records no
/// resets. No format of the codec starts with it.
pub(crate) const LARGE_CAPACITY_PREFIX: u8 = 0x80;
