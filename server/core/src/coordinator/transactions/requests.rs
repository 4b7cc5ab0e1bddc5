//! The transactions of HTTP requests. A request has no transactional id of its own, so it leases an
//! internal one.
//!
//! A request can arrive twice in two ways. A broker that has lost a reply repeats its command with
//! the same *attempt*. A client that has lost a response starts a new attempt with the same *key*.
//! At most one attempt per key commits.

use super::apply_limits::REQUESTS_MAX;
use super::command::{
    AbortCause, BeginRequest, CommitRequest, IdempotencyKey, Lease, Reply, TransactionResult,
};
use super::producer::{Ending, Transaction};
use super::receipts::key_reused;
use super::{Context, Transactions};
use crate::error::{Error, ErrorKind};
use crate::transaction::TransactionalId;

/// An attempt whose transaction is open.
struct OpenAttempt {
    lease: Lease,
    attempt: u64,
    key: Option<IdempotencyKey>,
}

impl Transactions {
    /// Begins the transaction of a request, unless the request has committed or this attempt has
    /// begun already.
    pub(super) fn begin_request(
        &mut self,
        request: &BeginRequest,
        context: Context,
    ) -> TransactionResult {
        if let Some(duplicate) = self.reply_from_receipt(request.key)? {
            return Ok(duplicate);
        }
        if let Some(earlier) = self.find_open_attempt(request) {
            if earlier.attempt == request.attempt {
                return Ok(Reply::Leased(earlier.lease));
            }
            if earlier.key != request.key {
                return Err(key_reused());
            }
            // The earlier attempt may still be running on another broker, and must not commit as
            // well.
            self.abort(&earlier.lease.id, earlier.lease.serial, AbortCause::Fencing, context)?;
        }
        self.check_room_for_participants(None, &request.participants)?;
        let id = self.find_free_internal_id(request.coordinator)?;
        self.lease(id, request, context).map(Reply::Leased)
    }

    /// Commits the transaction of a request. The same entry stores its receipt, so no retry sees
    /// one without the other.
    pub(super) fn commit_request(
        &mut self,
        request: CommitRequest,
        context: Context,
    ) -> TransactionResult {
        let CommitRequest { lease, key, batches } = request;
        let is_open =
            self.get(&lease.id)?.open().is_some_and(|open| open.key.serial == lease.serial);
        if !is_open {
            return self.reply_to_late_commit(&lease, key);
        }
        self.update(&lease.id, context.at_ms, |state| {
            // A new epoch keeps delayed writes of this request out of the next lease.
            state.decide(Ending::Committed, Some(context.spare_id));
            Ok(())
        })?;
        if let Some(key) = key {
            self.receipts.insert(key, batches);
        }
        Ok(Reply::Done)
    }

    /// Returns the open transaction that has the attempt or the key of `request`.
    fn find_open_attempt(&self, request: &BeginRequest) -> Option<OpenAttempt> {
        // Internal ids share a prefix, so they are adjacent in the index.
        let first = TransactionalId::internal(request.coordinator, 0);
        let leased = self.index.open.range(first..).take_while(|id| id.is_internal());
        leased.filter_map(|id| self.open_attempt_of(id)).find(|open| {
            // Fingerprints are ignored here, so that the caller can reject a key that is reused for
            // another body.
            let has_same_key = open.key.zip(request.key).is_some_and(|(a, b)| a.key == b.key);
            open.attempt == request.attempt || has_same_key
        })
    }

    fn open_attempt_of(&self, id: &TransactionalId) -> Option<OpenAttempt> {
        let state = self.producers.get(id)?;
        let open = state.open()?;
        let (attempt, key) = open.request?;
        let lease = Lease { id: id.clone(), producer: state.current, serial: open.key.serial };
        Some(OpenAttempt { lease, attempt, key })
    }

    /// Returns the first internal id without an active transaction. Reusing the first ones keeps
    /// the number of producers that partitions must remember small.
    fn find_free_internal_id(&self, coordinator: usize) -> Result<TransactionalId, Error> {
        for slot in 0..REQUESTS_MAX {
            let id = TransactionalId::internal(coordinator, slot);
            if self.producers.get(&id).is_none_or(|state| state.active.is_none()) {
                return Ok(id);
            }
        }
        let message =
            format!("the coordinator is at its limit of {REQUESTS_MAX} concurrent transactions");
        Err(Error::new(ErrorKind::Busy, message))
    }

    /// Begins the request's transaction under a free internal id.
    fn lease(
        &mut self,
        id: TransactionalId,
        request: &BeginRequest,
        context: Context,
    ) -> Result<Lease, Error> {
        if !self.producers.contains_key(&id) {
            // The abort of an earlier attempt may have used the spare id. That id is random, so its
            // neighbor is as unlikely to be in use.
            self.create(&id, context.spare_id ^ 1, request.timeout_ms, context.at_ms);
        }
        let producer = self.update(&id, context.at_ms, |state| {
            state.timeout_ms = request.timeout_ms;
            let open = state.begin(context.index, context.at_ms);
            open.participants.extend(&request.participants);
            open.request = Some((request.attempt, request.key));
            Ok(state.current)
        })?;
        Ok(Lease { id, producer, serial: context.index })
    }

    /// Replies to the commit of a transaction that is no longer open.
    fn reply_to_late_commit(
        &self,
        lease: &Lease,
        key: Option<IdempotencyKey>,
    ) -> TransactionResult {
        let last_end = self.get(&lease.id)?.last_end;
        let ending = last_end.filter(|end| end.serial == Some(lease.serial)).map(|end| end.ending);
        if ending == Some(Ending::Committed) {
            return Ok(Reply::Done);
        }
        // The request has succeeded if any of its attempts has committed, even if this one was
        // aborted.
        if let Some(duplicate) = self.reply_from_receipt(key)? {
            return Ok(duplicate);
        }
        if ending.is_some() {
            let message =
                "the transaction was aborted by its timeout, an operator or a retry of the request";
            return Err(Error::new(ErrorKind::TransactionAborted, message));
        }
        // A transactional id remembers only its last decision, which now belongs to a later lease.
        let message = "the outcome of the transaction is no longer known";
        Err(Error::new(ErrorKind::OutcomeUnknown, message))
    }

    /// Returns the reply to a request that has committed, or `None` if there is no receipt for its
    /// key.
    fn reply_from_receipt(&self, key: Option<IdempotencyKey>) -> Result<Option<Reply>, Error> {
        let Some(key) = key else { return Ok(None) };
        let Some(receipt) = self.receipts.get(key)? else { return Ok(None) };
        // The records become visible with their markers, so the retry needs to know whether to wait
        // for those.
        let committing = self.decided().find(|(_, transaction)| is_commit_of(transaction, key));
        Ok(Some(Reply::Duplicate {
            batches: receipt.batches.clone(),
            ending: committing.map(|(id, _)| id.clone()),
        }))
    }
}

fn is_commit_of(transaction: &Transaction, key: IdempotencyKey) -> bool {
    let own_key = transaction.request.and_then(|(_attempt, key)| key);
    transaction.ending == Some(Ending::Committed) && own_key == Some(key)
}
