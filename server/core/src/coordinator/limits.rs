//! The limits of a coordinator. The proposer checks the size of each command, and the state machine
//! rejects commands that would grow the state beyond its limits. This bounds the memory and
//! checkpoint size of every replica.

// The state machine enforces these limits, so they cannot change without a feature level.
pub use super::apply_limits::{Capacity, MEMBERS_MAX, STATE_BYTES_MAX};

/// The maximum memory in bytes of the members of all share groups of a coordinator.
pub const SHARE_MEMBERS_BYTES_MAX: usize = 16 << 20;
/// The maximum size in bytes of the metadata stored with an offset, as in Kafka.
pub const METADATA_BYTES_MAX: usize = 4096;
/// The maximum size in bytes of the offsets in one commit. A command must fit into one frame
/// between nodes.
pub const COMMIT_BYTES_MAX: usize = 4 << 20;
/// The maximum total size in bytes of the names and values of a member's settings.
pub const SETTINGS_BYTES_MAX: usize = 4096;
/// The maximum number of topics or partitions in one HTTP request, and of manually assigned
/// partitions per member. It covers the largest topic.
pub const SUBSCRIBED_MAX: usize = 4000;
/// The maximum total size in bytes of the topic names in one subscription.
pub const SUBSCRIPTION_BYTES_MAX: usize = 4 << 20;
/// The maximum length of a topic pattern in bytes.
pub const PATTERN_BYTES_MAX: usize = 1024;
/// The maximum size in bytes of a classic group during a rebalance, before the coordinator checks
/// whether it can be stored.
pub const JOINING_BYTES_MAX: usize = 4 * STATE_BYTES_MAX;

/// The shortest session or rebalance timeout.
pub const TIMEOUT_MS_MIN: u32 = 100;
/// The longest session timeout: an hour.
pub const TIMEOUT_MS_MAX: u32 = 3_600_000;
/// The longest rebalance timeout: the largest `max.poll.interval.ms` of a Kafka consumer.
pub const REBALANCE_TIMEOUT_MS_MAX: u32 = i32::MAX.unsigned_abs();
/// The default session timeout, equal to the default of Kafka's `session.timeout.ms`.
pub const SESSION_TIMEOUT_MS: u32 = 45_000;
/// The default rebalance timeout, within which a member must release revoked partitions.
pub const REBALANCE_TIMEOUT_MS: u32 = 60_000;

const _: () = assert!(
    STATE_BYTES_MAX + (1 << 20) <= storage::codec::VALUE_BYTES_MAX,
    "a checkpoint must leave space for the framing that Raft adds to the state"
);
