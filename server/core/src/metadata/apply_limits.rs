//! The constants that decide whether the metadata state machine accepts a command.
//!
//! They are part of the replication protocol: replicas with different values would build different
//! images from the same log. **A change needs a new feature level**, and entries from before that
//! level must still be applied with the old value. The same holds for the formulas that add up
//! these sizes, for the `bytes` methods of ACLs, tokens, quotas and verifiers, and for the
//! validation of names, which runs when an entry is decoded.

pub(super) use crate::config::COORDINATORS_MAX;
pub(super) use protocol::PARTITIONS_MAX;

/// The maximum encoded size of the metadata, enough for about 250,000 partitions with three
/// replicas.
pub const IMAGE_BYTES_MAX: usize = 12 << 20;
/// The size that the encoding of the metadata may really reach through repairs. For a partition, it
/// is about a fifth of the bound that `IMAGE_BYTES_MAX` limits, so all partitions can move at once.
pub(super) const REPAIRED_BYTES_MAX: usize = 15 << 20;
/// The maximum of that bound after repairs, which limits what decoding an image allocates.
pub(super) const REPAIRED_BOUND_MAX: usize = 128 << 20;
/// The number of user deletions that are remembered. Beyond it, the oldest is forgotten.
pub(super) const DELETED_USERS_MAX: usize = 10_000;

/// The maximum size of an encoded number, which is also the most that the codec counts against its
/// limit for one.
pub(super) const NUMBER_BYTES_MAX: usize = 9;
/// The maximum size of an encoded `Uuid`, including its length prefix.
pub(super) const UUID_BYTES_MAX: usize = 16 + NUMBER_BYTES_MAX;
/// The maximum number of replicas that a group has before a move.
pub(super) const REPLICAS_MAX: usize = 5;
/// The maximum encoded size of the fields of a group's move state.
pub(super) const MOVED_GROUP_BYTES_MAX: usize = 10 * NUMBER_BYTES_MAX;
/// The maximum encoded size of a node in that state: its id, its incarnation
/// and its entry among the abandoned replicas.
pub(super) const MOVED_NODE_BYTES_MAX: usize = 3 * NUMBER_BYTES_MAX;
/// The maximum encoded size of the image's own fields: the cluster id, numbers and collection
/// lengths.
pub(super) const FIELDS_BYTES_MAX: usize = UUID_BYTES_MAX + 16 * NUMBER_BYTES_MAX;
/// The maximum encoded size of an origin without epochs, including its key.
pub(super) const ORIGIN_BYTES_MAX: usize = 4 * 16 + 8 * NUMBER_BYTES_MAX;

#[cfg(test)]
#[path = "apply_limits_tests.rs"]
mod tests;
