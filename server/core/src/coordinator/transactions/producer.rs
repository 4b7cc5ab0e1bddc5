//! The state of one transactional id.
//!
//! ```text
//!   no transaction ── add ──► open ── end, abort, init ──► decided ── all markers committed ──► no transaction
//! ```
//!
//! The decision is final. A rejected transition changes nothing.

use super::apply_limits::EPOCH_MAX;
use super::command::{AbortCause, IdempotencyKey};
use crate::error::{Error, ErrorKind};
use crate::transaction::{ProducerEpoch, Protocol, TransactionKey, TransactionalId};
use protocol::api::TransactionState;
use protocol::batch::Decision;
use raft::GroupId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use storage::planted;

/// A transactional id's producer and its transactions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Producer {
    /// The only epoch that may begin or extend a transaction.
    pub current: ProducerEpoch,
    /// The epoch before `current`, if its holder may still learn `current` by initializing again.
    pub(super) previous: Option<ProducerEpoch>,
    /// How long a transaction may stay open, in milliseconds.
    pub timeout_ms: u32,
    /// When the id was last used, in milliseconds since the Unix epoch.
    pub updated_at_ms: i64,
    /// The last decision, by which a repeated request is recognized.
    pub(super) last_end: Option<End>,
    /// The transaction that is open or whose markers are being written.
    pub active: Option<Box<Transaction>>,
}

/// A transaction that has not completed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The identity under which the participants know the transaction.
    pub key: TransactionKey,
    /// When the transaction began, in milliseconds since the Unix epoch.
    pub started_at_ms: i64,
    /// The partitions, and the coordinators of consumer groups.
    pub participants: BTreeSet<GroupId>,
    /// The outcome, once it is decided.
    pub ending: Option<Ending>,
    /// The attempt and the key of the HTTP request that runs the transaction.
    pub(super) request: Option<(u64, Option<IdempotencyKey>)>,
}

/// The outcome of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ending {
    /// The transaction is committed.
    Committed,
    /// The transaction is aborted.
    Aborted(AbortCause),
}

impl Ending {
    /// Returns the decision that the markers carry.
    pub fn decision(self) -> Decision {
        match self {
            Self::Committed => Decision::Commit,
            Self::Aborted(_) => Decision::Abort,
        }
    }
}

/// A decision, with the response that its producer gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct End {
    /// The epoch that ran the transaction.
    pub(super) producer: ProducerEpoch,
    /// The epoch with which that producer may continue.
    pub(super) next: ProducerEpoch,
    /// `None` for the abort of a transaction that had not begun.
    pub(super) serial: Option<u64>,
    pub(super) ending: Ending,
}

impl Producer {
    pub(super) fn new(id: i64, timeout_ms: u32, at_ms: i64) -> Self {
        let current = ProducerEpoch { id, epoch: 0 };
        Self {
            current,
            previous: None,
            timeout_ms,
            updated_at_ms: at_ms,
            last_end: None,
            active: None,
        }
    }

    /// Returns the transaction that is open.
    pub fn open(&self) -> Option<&Transaction> {
        self.active.as_deref().filter(|active| active.ending.is_none())
    }

    /// Returns the transaction whose markers are being written.
    pub fn decided(&self) -> Option<&Transaction> {
        self.active.as_deref().filter(|active| active.ending.is_some())
    }

    /// Returns the state of the latest transaction.
    pub fn state(&self) -> TransactionState {
        let active = self.active.as_ref().map(|active| active.ending.map(Ending::decision));
        match (active, self.last_end.map(|end| end.ending.decision())) {
            (Some(None), _) => TransactionState::Open,
            (Some(Some(Decision::Commit)), _) => TransactionState::Committing,
            (Some(Some(Decision::Abort)), _) => TransactionState::Aborting,
            (None, Some(Decision::Commit)) => TransactionState::Committed,
            (None, Some(Decision::Abort)) => TransactionState::Aborted,
            (None, None) => TransactionState::Empty,
        }
    }

    /// Checks that `producer` is the current epoch.
    pub fn check_epoch(&self, id: &TransactionalId, producer: ProducerEpoch) -> Result<(), Error> {
        if producer == self.current {
            return Ok(());
        }
        let known = [Some(self.current), self.previous, self.last_end.map(|end| end.producer)];
        if known.into_iter().flatten().any(|known| known.id == producer.id) {
            return Err(fenced(id, producer));
        }
        let message = format!("producer {} does not have the transactional id {id}", producer.id);
        Err(Error::new(ErrorKind::UnknownTransaction, message))
    }

    /// Gives the id to a new producer, or to a recovering one that names its epoch.
    pub(super) fn init(
        &mut self,
        id: &TransactionalId,
        named: Option<ProducerEpoch>,
        spare_id: i64,
    ) -> Result<ProducerEpoch, Error> {
        match named {
            // The response to the first request was lost, or the coordinator raised the epoch for
            // an abort.
            Some(named) if Some(named) == self.previous => return Ok(self.current),
            Some(named) if named != self.current => return Err(fenced(id, named)),
            Some(_) | None => {}
        }
        if let Some(open) = self.active.as_mut().filter(|active| active.ending.is_none()) {
            open.ending = Some(Ending::Aborted(AbortCause::Fencing));
        }
        self.raise_epoch(spare_id);
        self.previous = named;
        self.last_end = None;
        Ok(self.current)
    }

    /// Begins a transaction. There must be no active one.
    pub(super) fn begin(&mut self, serial: u64, at_ms: i64) -> &mut Transaction {
        debug_assert!(self.active.is_none(), "transaction {serial} replaces an active one");
        // If the epoch has not changed, forget the last end, so that the end of this transaction is
        // not mistaken for a retry of it.
        self.last_end.take_if(|end| end.producer == self.current);
        self.active.insert(Box::new(Transaction {
            key: TransactionKey { producer_id: self.current.id, serial },
            started_at_ms: at_ms,
            participants: BTreeSet::new(),
            ending: None,
            request: None,
        }))
    }

    /// Ends the open transaction at its producer's request, and returns the producer's next epoch.
    pub(super) fn end(
        &mut self,
        id: &TransactionalId,
        producer: ProducerEpoch,
        decision: Decision,
        protocol: Protocol,
        spare_id: i64,
    ) -> Result<ProducerEpoch, Error> {
        let invalid = |reason: &str| {
            Error::new(
                ErrorKind::InvalidTransactionState,
                format!("transactional id {id}: {reason}"),
            )
        };
        // Recognize a retry under either transaction protocol, because a producer may be restored
        // with a different one.
        if let Some(end) = self.last_end.filter(|end| end.producer == producer) {
            return match (end.ending, decision) {
                (Ending::Committed, Decision::Commit) | (Ending::Aborted(_), Decision::Abort) => {
                    Ok(end.next)
                }
                (Ending::Committed, Decision::Abort) => {
                    Err(invalid("the transaction is committed"))
                }
                (Ending::Aborted(AbortCause::Producer), Decision::Commit) => {
                    Err(invalid("the transaction is aborted"))
                }
                (Ending::Aborted(_), Decision::Commit) => Err(fenced(id, producer)),
            };
        }
        self.check_epoch(id, producer)?;
        // Protocol V2 allows an abort without an open transaction, because it adds partitions
        // implicitly, so the producer cannot know whether its failed write began one.
        if self.open().is_none() && (decision, protocol) != (Decision::Abort, Protocol::V2) {
            return Err(invalid("no transaction is open"));
        }
        let ending = match decision {
            Decision::Commit => Ending::Committed,
            Decision::Abort => Ending::Aborted(AbortCause::Producer),
        };
        self.decide(ending, (protocol == Protocol::V2).then_some(spare_id));
        Ok(self.current)
    }

    /// Aborts the transaction `serial` against its producer's will. Fails unless that transaction
    /// ends up aborted.
    pub(super) fn abort(
        &mut self,
        id: &TransactionalId,
        serial: u64,
        cause: AbortCause,
        spare_id: i64,
    ) -> Result<(), Error> {
        if self.open().is_some_and(|open| open.key.serial == serial) {
            if planted!(TimeoutKeepsEpoch) && cause == AbortCause::Timeout {
                self.decide(Ending::Aborted(cause), None);
                self.last_end = None;
                return Ok(());
            }
            self.decide(Ending::Aborted(cause), Some(spare_id));
            return Ok(());
        }
        if self
            .last_end
            .is_some_and(|end| end.serial == Some(serial) && end.ending != Ending::Committed)
        {
            return Ok(());
        }
        let message = format!("the transaction of {id} has already ended");
        Err(Error::new(ErrorKind::InvalidTransactionState, message))
    }

    /// Records the outcome of the open transaction, and raises the epoch if `spare_id` is given.
    pub(super) fn decide(&mut self, ending: Ending, spare_id: Option<i64>) {
        let producer = self.current;
        let open = self.active.as_mut().filter(|active| active.ending.is_none());
        let serial = open.map(|open| {
            open.ending = Some(ending);
            open.key.serial
        });
        if let Some(spare_id) = spare_id {
            self.raise_epoch(spare_id);
            self.previous = Some(producer);
        }
        self.last_end = Some(End { producer, next: self.current, serial, ending });
    }

    fn raise_epoch(&mut self, spare_id: i64) {
        self.current = match self.current {
            ProducerEpoch { id, epoch } if epoch < EPOCH_MAX => {
                ProducerEpoch { id, epoch: epoch + 1 }
            }
            ProducerEpoch { .. } => ProducerEpoch { id: spare_id, epoch: 0 },
        };
    }
}

/// Returns the error for a producer whose epoch is no longer current.
pub fn fenced(id: &TransactionalId, producer: ProducerEpoch) -> Error {
    let message = format!(
        "epoch {} of the transactional id {id} is fenced: a newer producer has the id, or its transaction was aborted",
        producer.epoch
    );
    Error::new(ErrorKind::ProducerFenced, message)
}
