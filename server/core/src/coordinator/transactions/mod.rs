//! The transactions of one coordinator: a deterministic state machine that enforces its own size
//! limits.
//!
//! ```text
//!   command      ── the replicated commands and their results
//!   producer     ── the epochs and the active transaction of one transactional id
//!   requests     ── the transactions of HTTP requests, which lease internal ids
//!   receipts     ── the idempotency keys of committed HTTP requests
//!   index        ── the ids by state, and their sizes
//!   capacity     ── admission and eviction
//!   apply_limits ── the constants that all replicas must share
//! ```
//!
//! Invariants:
//!
//! - An id has at most one active transaction. It is open until it is decided, and the decision
//!   never changes.
//! - An open transaction belongs to the id's current producer: every change of the epoch decides it
//!   first.
//! - The last decision of an id leads to its current epoch, and is never mistaken for the end of
//!   the open transaction.
//! - An id with an active transaction is neither evicted nor expired.
//! - An idempotency key has a receipt or at most one open attempt, never both. Only the oldest
//!   receipts lack their batches.
//! - The ids, the active transactions and the receipts each stay within their size limit.
//! - The index equals the one that a replica builds from a checkpoint.

mod apply_limits;
mod capacity;
mod command;
mod index;
mod invariants;
mod producer;
mod receipts;
mod requests;

pub use apply_limits::{PARTICIPANTS_MAX, REQUEST_KEYS_MAX, REQUESTS_MAX};
pub use capacity::{KEY_RUNS_MAX, MEMORY_BYTES_MAX};
pub use command::{
    AbortCause, Action, BeginRequest, CommitRequest, IdempotencyKey, Lease, Reply,
    TransactionCommand, TransactionResult,
};
pub use producer::fenced;
pub use producer::{Ending, Producer, Transaction};
pub use receipts::key_reused;

use crate::error::{Error, ErrorKind};
use crate::idempotency_archive::ArchiveCommand;
use crate::invariants::enforce;
use crate::transaction::{ProducerEpoch, Protocol, TransactionKey, TransactionalId};
use index::Index;
use protocol::batch::Decision;
use raft::GroupId;
use receipts::Receipts;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Bound;

/// All transactional ids of one coordinator.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transactions {
    producers: BTreeMap<TransactionalId, Producer>,
    receipts: Receipts,
    #[serde(skip)]
    index: Index,
}

/// The position, time and spare producer id of the command that is being applied.
#[derive(Clone, Copy)]
struct Context {
    index: u64,
    at_ms: i64,
    spare_id: i64,
}

impl Transactions {
    /// Returns the state of an id, or an `UnknownTransaction` error.
    pub fn get(&self, id: &TransactionalId) -> Result<&Producer, Error> {
        self.producers.get(id).ok_or_else(|| unknown(id))
    }

    /// Returns the ids from `start` on, in ascending order.
    pub fn iter_from<'a>(
        &'a self,
        start: Bound<&str>,
    ) -> impl Iterator<Item = (&'a TransactionalId, &'a Producer)> + use<'a> {
        self.producers.range::<str, _>((start, Bound::Unbounded))
    }

    /// Returns the ids that have an open transaction.
    pub fn open(&self) -> impl Iterator<Item = (&TransactionalId, &Producer)> {
        self.index.open.iter().filter_map(|id| self.producers.get_key_value(id))
    }

    /// Returns the transactions whose markers are being written.
    pub fn decided(&self) -> impl Iterator<Item = (&TransactionalId, &Transaction)> {
        self.index.decided.iter().filter_map(|id| Some((id, self.producers.get(id)?.decided()?)))
    }

    /// Returns the number of ids and the number of active transactions.
    pub fn counts(&self) -> (usize, usize) {
        (self.producers.len(), self.index.open.len() + self.index.decided.len())
    }

    /// Returns whether the coordinator has no state of transactions.
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty() && self.receipts == Receipts::default()
    }

    /// Returns whether all open requests can commit without evicting a key that is not archived.
    pub fn has_room_for_keys(&self) -> bool {
        self.receipts.headroom() >= REQUESTS_MAX
    }

    /// Returns the keys that should be archived now, if any.
    pub fn due_run(&self) -> Vec<IdempotencyKey> {
        self.receipts.due_run()
    }

    pub(super) fn archived_keys(&self) -> usize {
        self.receipts.archived
    }

    pub(super) fn set_archived_keys(&mut self, count: usize) {
        self.receipts.archived = count;
    }

    /// Returns the last use of the id that has been idle the longest.
    pub fn oldest_idle_ms(&self) -> Option<i64> {
        self.index.idle.first().map(|(updated_at_ms, _)| *updated_at_ms)
    }

    /// Returns the serial of the producer's open transaction, if that includes all `participants`.
    pub fn verify(
        &self,
        id: &TransactionalId,
        producer: ProducerEpoch,
        participants: &[GroupId],
    ) -> Result<u64, Error> {
        let state = self.get(id)?;
        state.check_epoch(id, producer)?;
        let open = state
            .open()
            .filter(|open| participants.iter().all(|it| open.participants.contains(it)));
        open.map(|open| open.key.serial).ok_or_else(|| {
            let message =
                format!("the partition or group was not added to an open transaction of {id}");
            Error::new(ErrorKind::InvalidTransactionState, message)
        })
    }

    /// Returns how a participant must end a transaction that the coordinator no longer drives, or
    /// `None` if the transaction is still active.
    pub fn orphan_decision(&self, id: &TransactionalId, key: TransactionKey) -> Option<Decision> {
        let Ok(state) = self.get(id) else { return Some(Decision::Abort) };
        if state.active.as_ref().is_some_and(|active| active.key == key) {
            return None;
        }
        let own_end = state
            .last_end
            .filter(|end| end.producer.id == key.producer_id && end.serial == Some(key.serial));
        // A commit completes only after every participant has its marker, so an unknown transaction
        // is presumed aborted.
        Some(own_end.map_or(Decision::Abort, |end| end.ending.decision()))
    }

    /// Applies the command at log index `index`.
    pub fn apply(&mut self, index: u64, command: TransactionCommand) -> TransactionResult {
        let TransactionCommand { completed, at_ms, spare_id, action } = command;
        let context = Context { index, at_ms, spare_id };
        // Completions come first, because the action may begin the next transaction of the same id.
        for (id, serial) in completed {
            self.complete(&id, serial, at_ms)?;
        }
        let result = self.execute(action, context);
        enforce(|| self.check_after_apply());
        result
    }

    /// Rebuilds the derived fields after decoding.
    pub(super) fn rebuild_derived(&mut self) {
        self.index = Index::of(&self.producers);
    }

    fn execute(&mut self, action: Action, context: Context) -> TransactionResult {
        match action {
            Action::Complete => Ok(Reply::Done),
            Action::Init { id, timeout_ms, current } => {
                self.init(&id, timeout_ms, current, context).map(Reply::Producer)
            }
            Action::Add { id, producer, participants } => {
                self.add(&id, producer, &participants, context).map(Reply::Serial)
            }
            Action::End { id, producer, decision, protocol, serial } => {
                self.check_not_delayed(&id, producer, serial)?;
                self.end(&id, producer, decision, protocol, context).map(Reply::Producer)
            }
            Action::Abort { id, serial, cause } => {
                self.abort(&id, serial, cause, context)?;
                Ok(Reply::Done)
            }
            Action::Expire { idle_before_ms } => {
                self.expire_ids(idle_before_ms);
                Ok(Reply::Done)
            }
            Action::BeginRequest(request) => self.begin_request(&request, context),
            Action::CommitRequest(request) => self.commit_request(request, context),
            Action::Archive(command) => {
                if let ArchiveCommand::Add { keys, .. } = command {
                    self.receipts.mark_archived(&keys);
                }
                Ok(Reply::Done)
            }
        }
    }

    /// Forgets a decided transaction whose markers are all committed. A completion can be repeated
    /// after the id has begun another transaction, so it applies only to its own serial.
    fn complete(&mut self, id: &TransactionalId, serial: u64, at_ms: i64) -> Result<(), Error> {
        let decided = self.producers.get(id).and_then(Producer::decided);
        if decided.is_none_or(|decided| decided.key.serial != serial) {
            return Ok(());
        }
        self.update(id, at_ms, |state| {
            state.active = None;
            Ok(())
        })
    }

    /// Gives an id to a producer, and returns its epoch. A recovering producer names the epoch that
    /// it had (KIP-360).
    fn init(
        &mut self,
        id: &TransactionalId,
        timeout_ms: u32,
        named: Option<ProducerEpoch>,
        context: Context,
    ) -> Result<ProducerEpoch, Error> {
        if !self.producers.contains_key(id) {
            self.make_room_for_id(id, context.at_ms)?;
            return Ok(self.create(id, context.spare_id, timeout_ms, context.at_ms));
        }
        self.update(id, context.at_ms, |state| {
            let producer = state.init(id, named, context.spare_id)?;
            state.timeout_ms = timeout_ms;
            Ok(producer)
        })
    }

    /// Adds participants to the open transaction, which begins with its first ones, and returns its
    /// serial.
    fn add(
        &mut self,
        id: &TransactionalId,
        producer: ProducerEpoch,
        participants: &[GroupId],
        context: Context,
    ) -> Result<u64, Error> {
        let state = self.get(id)?;
        state.check_epoch(id, producer)?;
        // A partition has one open transaction per producer, so the next one must wait for the
        // markers of the last.
        if state.decided().is_some() {
            return Err(concurrent(id));
        }
        self.check_room_for_participants(state.open(), participants)?;
        self.update(id, context.at_ms, |state| {
            let open = match state.active.as_deref_mut() {
                Some(open) => open,
                None => state.begin(context.index, context.at_ms),
            };
            open.participants.extend(participants);
            Ok(open.key.serial)
        })
    }

    /// Rejects an end that was requested before the open transaction began. In protocol version 1,
    /// one epoch spans many transactions, so only the serial tells them apart.
    fn check_not_delayed(
        &self,
        id: &TransactionalId,
        producer: ProducerEpoch,
        serial: Option<u64>,
    ) -> Result<(), Error> {
        let state = self.get(id)?;
        let is_another_open = state.open().is_some_and(|open| Some(open.key.serial) != serial);
        if producer == state.current && is_another_open {
            return Err(concurrent(id));
        }
        Ok(())
    }

    /// Records a producer's decision, and returns the epoch with which it continues.
    fn end(
        &mut self,
        id: &TransactionalId,
        producer: ProducerEpoch,
        decision: Decision,
        protocol: Protocol,
        context: Context,
    ) -> Result<ProducerEpoch, Error> {
        self.update(id, context.at_ms, |state| {
            state.end(id, producer, decision, protocol, context.spare_id)
        })
    }

    /// Aborts a transaction and fences its epoch. Otherwise, its producer could commit the rest of
    /// its writes as a new one.
    fn abort(
        &mut self,
        id: &TransactionalId,
        serial: u64,
        cause: AbortCause,
        context: Context,
    ) -> Result<(), Error> {
        self.update(id, context.at_ms, |state| state.abort(id, serial, cause, context.spare_id))
    }

    /// Adds an id that does not exist, and returns its first epoch.
    fn create(
        &mut self,
        id: &TransactionalId,
        producer_id: i64,
        timeout_ms: u32,
        at_ms: i64,
    ) -> ProducerEpoch {
        debug_assert!(!self.producers.contains_key(id), "the transactional id {id} exists");
        let state = Producer::new(producer_id, timeout_ms, at_ms);
        let producer = state.current;
        self.index.insert(id, &state);
        self.producers.insert(id.clone(), state);
        producer
    }

    /// Changes the state of an id that exists, and keeps the index up to date.
    fn update<T>(
        &mut self,
        id: &TransactionalId,
        at_ms: i64,
        change: impl FnOnce(&mut Producer) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let state = self.producers.get_mut(id).ok_or_else(|| unknown(id))?;
        self.index.remove(id, state);
        let result = change(state);
        // A rejected request is not a use, so a fenced producer cannot keep its id from expiring.
        if result.is_ok() {
            state.updated_at_ms = at_ms;
        }
        self.index.insert(id, state);
        enforce(|| state.check_invariants(id));
        result
    }
}

fn unknown(id: &TransactionalId) -> Error {
    Error::new(
        ErrorKind::UnknownTransaction,
        format!("no transactional id {id}; it may have expired"),
    )
}

/// Returns the error for a request that must wait until the id's previous transaction has
/// completed.
pub fn concurrent(id: &TransactionalId) -> Error {
    let message = format!("the previous transaction of {id} is still ending; retry");
    Error::new(ErrorKind::ConcurrentTransactions, message)
}

#[cfg(test)]
mod fixtures;
#[cfg(test)]
mod tests;
