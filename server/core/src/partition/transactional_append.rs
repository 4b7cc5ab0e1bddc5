//! Appends the batches and markers of transactions, in the order that the
//! [gate](crate::transaction) enforces.

use super::machine::Entry;
use super::transactions::{OPEN_TRANSACTIONS_MAX, OpenTransaction};
use super::{BatchAppend, KeyCheck, Partition, Receipt, Started, Submitter};
use crate::error::{Error, ErrorKind};
use crate::producers::{ProducerStateManager, SequenceRejection};
use crate::stages::propose;
use crate::transaction::{
    Admitted, GateChange, ProducerEpoch, Protocol, Ticket, TransactionKey, TransactionalId, Turn,
};
use futures::future::BoxFuture;
use protocol::batch::{Decision, RecordBatch, Sequenced};
use raft::{Acks, NotAppended, Ordered, Outcome, Payload, Proposal};
use std::sync::Arc;
use storage::planted;
use tokio::time::{Instant, timeout_at};

/// The transaction that a batch claims to belong to.
pub struct Enlistment<'a> {
    pub id: &'a TransactionalId,
    pub protocol: Protocol,
    /// A ticket of this partition, taken before the coordinator was asked.
    pub ticket: &'a Arc<Ticket>,
    /// Asks the coordinator for the transaction's serial. It is awaited only if the transaction is
    /// not open here.
    pub serial: BoxFuture<'a, Result<u64, Error>>,
    /// The cluster's time in milliseconds since the Unix epoch.
    pub now_ms: i64,
    /// The conditions of the batch.
    pub check: Option<Arc<KeyCheck>>,
}

impl Partition {
    /// Returns a ticket for a producer, or `None` if this replica is not the leader.
    pub fn ticket(&self, producer_id: i64) -> Option<Arc<Ticket>> {
        self.state.transactions.gate.ticket(self.leader_term().ok()?, producer_id)
    }

    /// Starts to append a batch of a transaction, and first opens the transaction in this partition
    /// if necessary. Returns once the batch has its position.
    pub async fn start_transactional(
        &self,
        append: BatchAppend,
        batch: Sequenced,
        producers: &Arc<ProducerStateManager>,
        submitter: Submitter,
        enlistment: Enlistment<'_>,
    ) -> Result<Started, Error> {
        let Enlistment { id, protocol, ticket, serial, now_ms, check } = enlistment;
        let append = BatchAppend { check, ..append };
        let is_own = |open: &Admitted| open.id == *id && open.epoch == batch.epoch;
        let admitted = || self.state.transactions.admitted(ticket, batch.producer_id);
        // Wait for the coordinator before taking the producer's turn. The coordinator may be
        // waiting for the previous marker, whose append needs that turn.
        let granted =
            if admitted().as_ref().is_some_and(is_own) { None } else { Some(serial.await?) };
        let Some(turn) = ticket.turn(append.deadline).await else {
            return Ok(Started::Finished(NotAppended::Busy.into()));
        };
        if protocol == Protocol::V2 && batch.first != 0 && !producers.knows(batch.producer_id) {
            return Ok(Started::Finished(Receipt::Refused(SequenceRejection::Gap { due: 0 })));
        }
        match (admitted(), granted) {
            (Some(open), _) if is_own(&open) && ticket.admits(open.serial) => {}
            (None, Some(serial)) if ticket.admits(serial) => {
                let producer = ProducerEpoch { id: batch.producer_id, epoch: batch.epoch };
                let id = id.clone();
                let opened_at_ms = now_ms;
                let open =
                    OpenTransaction { id, producer, serial, opened_at_ms, first_offset: None };
                if let Err(reason) =
                    self.open_transaction(open, ticket, &turn, append.deadline).await?
                {
                    return Ok(Started::Finished(reason.into()));
                }
            }
            // The retry asks the coordinator, which knows why the transaction ended.
            _ => return Err(self.transaction_ending(id)),
        }
        let submitter = Submitter::observed_by(Some(turn.into_observer(None, submitter.observer)));
        let started =
            self.start_sequenced(append, batch, producers, submitter, Some(ticket.term())).await;
        // A copy of the batch in an earlier transaction does not put its records into this one.
        if let Started::Finished(Receipt::Duplicate { base_offset, .. }) = &started
            && !self.state.transactions.is_open_at(batch.producer_id, base_offset.get())
        {
            let message =
                format!("{}: the batch belongs to an earlier transaction", self.group.name());
            return Err(Error::new(ErrorKind::InvalidTransactionState, message));
        }
        Ok(started)
    }

    /// Queues an `Open` command. The batch that follows it cannot enter the log without it, and is
    /// usually replicated with it.
    async fn open_transaction(
        &self,
        open: OpenTransaction,
        ticket: &Ticket,
        turn: &Arc<Turn>,
        deadline: Instant,
    ) -> Result<Result<(), NotAppended>, Error> {
        if !turn.reserve(|| self.state.transactions.room()) {
            let name = self.group.name();
            let message =
                format!("{name} is at its limit of {OPEN_TRANSACTIONS_MAX} open transactions");
            return Err(Error::new(ErrorKind::Busy, message));
        }
        let admitted =
            Admitted { id: open.id.clone(), epoch: open.producer.epoch, serial: open.serial };
        let observer = Arc::clone(turn).into_observer(Some(GateChange::Opened(admitted)), None);
        let command = Proposal::command(storage::codec::encode(&Entry::Open(open)));
        let ordered = Ordered { term: ticket.term(), observer };
        Ok(self.group.enqueue(command, Some(ordered), None, deadline).await.map(drop))
    }

    /// Ends a transaction in this partition. When this returns `Ok`, the transaction is not open
    /// here and never will be. Appends no marker if it was not open.
    pub async fn end_transaction(
        &self,
        key: TransactionKey,
        decision: Decision,
        now_ms: i64,
        deadline: Instant,
    ) -> Result<(), Outcome> {
        let not_leader = || Outcome::NotAppended(NotAppended::NotLeader { leader: None });
        let term = self.group.leading(deadline).await.map_err(Outcome::NotAppended)?;
        let ticket =
            self.state.transactions.gate.ticket(term, key.producer_id).ok_or_else(not_leader)?;
        ticket.mark_ended(key.serial);
        let turn = ticket.turn(deadline).await.ok_or(Outcome::NotAppended(NotAppended::Busy))?;
        let open = self.state.transactions.admitted(&ticket, key.producer_id);
        let mut serial = key.serial;
        if planted!(MarkerAnySerial) {
            serial = open.as_ref().map_or(serial, |open| open.serial);
        }
        if let Some(open) = open.filter(|open| open.serial == serial) {
            let marker = RecordBatch::marker(key.producer_id, open.epoch, decision, now_ms);
            let payload = Payload::Batch(marker);
            let proposal =
                Proposal { payload, acks: Acks::Quorum, expected_end: None, merged_bytes_max: 0 };
            let observer = turn.into_observer(Some(GateChange::Ended), None);
            let outcome =
                propose(&self.group, proposal, Some(Ordered { term, observer }), deadline).await;
            return if matches!(outcome, Outcome::Appended(_)) { Ok(()) } else { Err(outcome) };
        }
        drop(turn);
        // The marker of an earlier call may be in the log without being committed.
        let mut watermarks = self.group.watch_watermark();
        let is_applied = timeout_at(deadline, watermarks.wait_for(|_| !ticket.has_unapplied()))
            .await
            .is_ok_and(|result| result.is_ok());
        let is_confirmed = is_applied && self.group.linearize(deadline).await.is_ok();
        if is_confirmed && self.leader_term() == Ok(term) { Ok(()) } else { Err(not_leader()) }
    }

    fn transaction_ending(&self, id: &TransactionalId) -> Error {
        let message = format!("{}: a transaction of {id} is ending; retry", self.group.name());
        Error::new(ErrorKind::ConcurrentTransactions, message)
    }
}
