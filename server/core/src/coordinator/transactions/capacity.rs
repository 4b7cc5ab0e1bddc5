//! Keeps the transactions within their share of a checkpoint.
//!
//! Only new ids and new participants need room. Ending a transaction never does, so a full
//! coordinator can always drain.

use super::Transactions;
use super::apply_limits::{
    ACTIVE_BYTES_MAX, EVICTION_IDLE_MS, ID_BYTES, IDS_BYTES_MAX, PARTICIPANT_BYTES,
    PARTICIPANTS_MAX, REQUESTS_MAX, TRANSACTION_BYTES,
};
use super::index::id_bytes;
use super::producer::Transaction;
use super::receipts::RECEIPTS_BYTES_MAX;
use crate::coordinator::apply_limits::STATE_BYTES_MAX;
use crate::error::{Error, ErrorKind};
use crate::idempotency_archive::RUN_BYTES;
use crate::transaction::TransactionalId;
use raft::GroupId;
use std::collections::BTreeSet;

/// An upper bound on the encoded size of all ids. Internal ids, whose names have at most 32 bytes,
/// are created even in a full coordinator.
pub(super) const ALL_IDS_BYTES_MAX: usize = IDS_BYTES_MAX + REQUESTS_MAX * (ID_BYTES + 32);
/// An upper bound on the encoded size of [`Transactions`].
const TRANSACTIONS_BYTES_MAX: usize = ALL_IDS_BYTES_MAX + ACTIVE_BYTES_MAX + RECEIPTS_BYTES_MAX;
/// The estimated ratio of the size in memory to the upper bound on the encoded size.
pub(super) const MEMORY_FACTOR: usize = 4;
/// The maximum memory that the transactions of one coordinator use, in bytes.
pub const MEMORY_BYTES_MAX: usize = TRANSACTIONS_BYTES_MAX * MEMORY_FACTOR;

/// The maximum number of runs in the archive of idempotency keys.
pub const KEY_RUNS_MAX: usize = 4096;

const _: () = assert!(
    STATE_BYTES_MAX + TRANSACTIONS_BYTES_MAX + KEY_RUNS_MAX * RUN_BYTES + (256 << 10)
        <= storage::codec::VALUE_BYTES_MAX,
    "groups, transactions and the framing that Raft adds must fit into one checkpoint"
);

impl Transactions {
    /// Returns the estimated memory use in bytes.
    pub fn memory_bytes(&self) -> usize {
        let producers = self.index.ids_bytes + self.index.active_bytes;
        (producers + self.receipts.encoded_bytes_max()) * MEMORY_FACTOR
    }

    /// Returns the size of the ids that are too recent to be evicted at `now_ms`, and its limit.
    pub fn recent_ids_bytes(&self, now_ms: i64) -> (usize, usize) {
        let idle_before_ms = now_ms.saturating_sub(EVICTION_IDLE_MS);
        let evictable = self.index.idle.iter().take_while(|(at_ms, _)| *at_ms < idle_before_ms);
        let evictable: usize = evictable.map(|(_, id)| id_bytes(id)).sum();
        (self.index.ids_bytes - evictable, IDS_BYTES_MAX)
    }

    /// Evicts idle ids until a new one fits. Recently used ids stay, because their producers are
    /// probably still running and would fail with their next transaction.
    pub(super) fn make_room_for_id(
        &mut self,
        id: &TransactionalId,
        at_ms: i64,
    ) -> Result<(), Error> {
        let idle_before_ms = at_ms.saturating_sub(EVICTION_IDLE_MS);
        while self.index.ids_bytes + id_bytes(id) > IDS_BYTES_MAX {
            if !self.remove_oldest_idle(idle_before_ms) {
                let message = format!(
                    "cannot create the transactional id {id}: its coordinator is full with {} ids that were used in the last hour",
                    self.producers.len()
                );
                return Err(Error::new(ErrorKind::PolicyViolation, message));
            }
        }
        Ok(())
    }

    /// Removes all ids that have been idle since before `idle_before_ms`.
    pub(super) fn expire_ids(&mut self, idle_before_ms: i64) {
        while self.remove_oldest_idle(idle_before_ms) {}
    }

    /// Checks that `participants` can be added to the open transaction, or to a new one.
    pub(super) fn check_room_for_participants(
        &self,
        open: Option<&Transaction>,
        participants: &[GroupId],
    ) -> Result<(), Error> {
        // A known participant takes no more room, so a retry succeeds even at the limit.
        let is_new = |group: &&GroupId| open.is_none_or(|open| !open.participants.contains(group));
        let added = participants.iter().filter(is_new).collect::<BTreeSet<_>>().len();

        let total = added + open.map_or(0, |open| open.participants.len());
        if total > PARTICIPANTS_MAX {
            let message =
                format!("a transaction with {total} partitions; the limit is {PARTICIPANTS_MAX}");
            return Err(Error::new(ErrorKind::PolicyViolation, message));
        }

        let mut bytes = added * PARTICIPANT_BYTES;
        if open.is_none() {
            bytes += TRANSACTION_BYTES;
        }
        // Other transactions free this room when they complete, so the client may retry.
        if self.index.active_bytes + bytes > ACTIVE_BYTES_MAX {
            let message = format!(
                "the coordinator's active transactions are at their limit of {ACTIVE_BYTES_MAX} bytes"
            );
            return Err(Error::new(ErrorKind::Busy, message));
        }
        Ok(())
    }

    /// Removes the id that has been idle the longest, if its last use was before `before_ms`.
    /// Returns whether it did.
    fn remove_oldest_idle(&mut self, before_ms: i64) -> bool {
        let Some((updated_at_ms, id)) = self.index.idle.first() else { return false };
        if *updated_at_ms >= before_ms {
            return false;
        }
        let Some((id, state)) = self.producers.remove_entry(id) else { return false };
        self.index.remove(&id, &state);
        true
    }
}
