//! The constants that decide how the state machine of the transactions applies a command.
//!
//! They are part of the replication protocol: replicas with different values would apply the same
//! entry differently. **A change needs a new feature level** and a new action, because stored
//! entries must still be applied with the old value. The same holds for the maximum length and the
//! internal names of a [`TransactionalId`](crate::transaction::TransactionalId).

/// The maximum number of partitions and group coordinators in one transaction.
pub const PARTICIPANTS_MAX: usize = 16_384;
/// The maximum number of concurrent HTTP transactions per coordinator.
pub const REQUESTS_MAX: usize = 256;
/// The maximum number of idempotency keys in a coordinator's state.
pub const REQUEST_KEYS_MAX: usize = 8192;
/// The last epoch of a producer id. Kafka clients reserve `i16::MAX`.
pub(super) const EPOCH_MAX: i16 = i16::MAX - 1;
/// How long an id must have been idle before a full coordinator removes it for a new one.
pub(super) const EVICTION_IDLE_MS: i64 = 3_600_000;

/// The encoded size of all ids beyond which Kafka producers cannot create another one.
pub(super) const IDS_BYTES_MAX: usize = 2304 << 10;
/// An upper bound on the encoded size of an id, excluding its name and its active transaction.
pub(super) const ID_BYTES: usize = 96;

/// The maximum encoded size of the active transactions.
pub(super) const ACTIVE_BYTES_MAX: usize = 512 << 10;
/// An upper bound on the encoded size of a transaction, excluding its participants.
pub(super) const TRANSACTION_BYTES: usize = 96;
/// An upper bound on the encoded size of a participant.
pub(super) const PARTICIPANT_BYTES: usize = 9;

/// The maximum encoded size of the batches of all keys. Beyond it, the oldest keys are kept without
/// their batches.
pub(super) const BATCHES_BYTES_MAX: usize = 448 << 10;
/// An upper bound on the encoded size of a batch in a receipt, excluding its topic name.
pub(super) const BATCH_BYTES: usize = 28;

#[cfg(test)]
#[path = "apply_limits_tests.rs"]
mod tests;
