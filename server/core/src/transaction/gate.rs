//! Orders the writes of a transactional producer and the end of its transaction in one Raft log.
//!
//! A write that lands after the end of its transaction would stay open forever. The leader prevents
//! that in three steps:
//!
//! 1. The write takes a [`Ticket`], and then asks the coordinator for the serial of the open
//!    transaction.
//! 2. It takes the producer's [`Turn`], and checks that the ticket has not seen that serial end.
//! 3. Its proposal holds the turn until no later entry can overtake it, or until it has failed.
//!
//! The end of a transaction marks all tickets and then takes the turn too. It therefore either
//! follows the write in the log or makes step 2 fail. If it arrived before the ticket was taken,
//! the coordinator had already decided, and refuses step 1. Tickets are valid for one term. The
//! next leader has applied everything that this one got into the log.

use super::TransactionalId;
use parking_lot::Mutex;
use raft::{Offset, ProposalObserver, Term};
use std::collections::BTreeMap;
use std::sync::Arc;
use storage::planted;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

/// The leader's state for the producers that are writing or ending a transaction. It has an entry
/// only for a producer with a request or a proposal in flight.
#[derive(Debug, Default)]
pub struct Gate(Mutex<Slots>);

#[derive(Debug, Default)]
struct Slots {
    term: Term,
    by_producer: BTreeMap<i64, Slot>,
    /// The sum of [`Slot::pending`] over all slots.
    pending: usize,
}

#[derive(Debug)]
struct Slot {
    turn: Arc<Semaphore>,
    tickets: usize,
    /// The highest serial that has ended while the slot existed.
    ended: Option<u64>,
    /// The last change that was submitted to the log while the slot existed.
    latest: Option<GateChange>,
    /// The number of submitted changes that the state machine has not applied yet.
    unapplied: usize,
    /// Whether the holder of the turn has reserved room for a change that it has not submitted yet.
    has_reservation: bool,
}

impl Slot {
    /// Returns the number of changes that the applied state does not include yet.
    fn pending(&self) -> usize {
        self.unapplied + usize::from(self.has_reservation)
    }
}

/// A transaction that may write to a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admitted {
    pub id: TransactionalId,
    pub epoch: i16,
    pub serial: u64,
}

/// A log entry that opens or ends a producer's transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GateChange {
    Opened(Admitted),
    Ended,
}

/// Observes the ends of one producer's transactions for as long as it is held.
#[derive(Debug)]
pub struct Ticket {
    gate: Arc<Gate>,
    term: Term,
    producer_id: i64,
    turn: Arc<Semaphore>,
}

/// The exclusive right to propose entries for a producer.
#[derive(Debug)]
pub struct Turn {
    ticket: Arc<Ticket>,
    _permit: OwnedSemaphorePermit,
}

impl Gate {
    /// Returns a ticket for a term that this replica leads, or `None` if the term has ended.
    pub fn ticket(self: &Arc<Self>, term: Term, producer_id: i64) -> Option<Arc<Ticket>> {
        let mut slots = self.0.lock();
        if term < slots.term {
            return None;
        }
        if term > slots.term {
            *slots = Slots { term, ..Slots::default() };
        }
        let slot = slots.by_producer.entry(producer_id).or_insert_with(|| Slot {
            turn: Arc::new(Semaphore::new(1)),
            tickets: 0,
            ended: None,
            latest: None,
            unapplied: 0,
            has_reservation: false,
        });
        slot.tickets += 1;
        let turn = Arc::clone(&slot.turn);
        Some(Arc::new(Ticket { gate: Arc::clone(self), term, producer_id, turn }))
    }

    /// Records that the state machine has applied a change that was proposed in `term`.
    pub(crate) fn applied(&self, term: Term, producer_id: i64) {
        self.update(term, producer_id, |slot| slot.unapplied = slot.unapplied.saturating_sub(1));
    }

    /// Runs `change` on a slot, and removes the slot if nothing refers to it. Returns `None` if the
    /// term has ended.
    fn update<T>(
        &self,
        term: Term,
        producer_id: i64,
        change: impl FnOnce(&mut Slot) -> T,
    ) -> Option<T> {
        let slots = &mut *self.0.lock();
        let slot = slots.by_producer.get_mut(&producer_id).filter(|_| slots.term == term)?;
        slots.pending -= slot.pending();
        let result = change(slot);
        slots.pending += slot.pending();
        if slot.tickets == 0 && slot.unapplied == 0 {
            slots.by_producer.remove(&producer_id);
        }
        Some(result)
    }
}

impl Ticket {
    pub fn term(&self) -> Term {
        self.term
    }

    /// Records that the coordinator has decided the transaction `serial`.
    pub fn mark_ended(&self, serial: u64) {
        self.update(|slot| slot.ended = slot.ended.max(Some(serial)));
    }

    /// Returns whether the transaction `serial` may still write: the term lasts, and the
    /// transaction has not ended.
    pub fn admits(&self, serial: u64) -> bool {
        if planted!(GuardIgnored) {
            return self.update(|_| ()).is_some();
        }
        self.update(|slot| slot.ended < Some(serial)).unwrap_or(false)
    }

    /// Returns the producer's last change, if the applied state may not include it.
    pub(crate) fn latest(&self) -> Option<GateChange> {
        self.update(|slot| slot.latest.clone()).flatten()
    }

    /// Returns whether a change of the producer is in the log but not applied yet.
    pub(crate) fn has_unapplied(&self) -> bool {
        self.update(|slot| slot.unapplied > 0).unwrap_or(false)
    }

    /// Waits for the producer's turn. Returns `None` at the deadline.
    pub async fn turn(self: &Arc<Self>, deadline: Instant) -> Option<Arc<Turn>> {
        let permit = timeout_at(deadline, Arc::clone(&self.turn).acquire_owned()).await;
        Some(Arc::new(Turn { ticket: Arc::clone(self), _permit: permit.ok()?.ok()? }))
    }

    fn update<T>(&self, change: impl FnOnce(&mut Slot) -> T) -> Option<T> {
        self.gate.update(self.term, self.producer_id, change)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.update(|slot| slot.tickets -= 1);
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.ticket.update(|slot| slot.has_reservation = false);
    }
}

impl Turn {
    /// Reserves room to open a transaction, and returns whether there was any. `room` returns how
    /// many more transactions the applied state allows. The reservation ends with the turn, unless
    /// a change is submitted.
    pub fn reserve(&self, room: impl FnOnce() -> usize) -> bool {
        self.ticket.update(|slot| slot.has_reservation = true);
        // Hold the lock while calling `room`. Otherwise a change could be applied after `room` has
        // run and leave `pending` before it is read, so that neither counts it.
        let slots = self.ticket.gate.0.lock();
        slots.pending <= room()
    }

    /// Returns the observer of a proposal, which holds the turn until its position is fixed.
    /// `change` is the entry's effect on the producer's transaction, and `next` is notified after
    /// the turn is released.
    pub fn into_observer(
        self: Arc<Self>,
        change: Option<GateChange>,
        next: Option<Arc<dyn ProposalObserver>>,
    ) -> Arc<dyn ProposalObserver> {
        Arc::new(TurnObserver {
            turn: Mutex::new(Some(self)),
            has_change: change.is_some(),
            change: Mutex::new(change),
            next,
        })
    }
}

struct TurnObserver {
    turn: Mutex<Option<Arc<Turn>>>,
    has_change: bool,
    change: Mutex<Option<GateChange>>,
    next: Option<Arc<dyn ProposalObserver>>,
}

impl ProposalObserver for TurnObserver {
    fn queued(&self) {
        // An entry with a change keeps the turn, because the next holder must see the change, which
        // is recorded only when the entry is submitted.
        if !self.has_change {
            self.turn.lock().take();
            self.next.iter().for_each(|next| next.queued());
        }
    }

    fn submitted(&self) {
        if let (Some(turn), Some(change)) = (&*self.turn.lock(), self.change.lock().take()) {
            turn.ticket.update(|slot| {
                slot.latest = Some(change);
                slot.unapplied += 1;
                slot.has_reservation = false;
            });
        }
        self.next.iter().for_each(|next| next.submitted());
    }

    fn placed(&self, base_offset: Offset) {
        self.turn.lock().take();
        self.next.iter().for_each(|next| next.placed(base_offset));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::time::Duration;

    const TERM: Term = Term::new(3);

    fn later() -> Instant {
        Instant::now() + Duration::from_mins(1)
    }

    #[test]
    fn an_end_voids_the_tickets_of_its_own_and_earlier_transactions_only() {
        let gate = Arc::new(Gate::default());
        let write = gate.ticket(TERM, 1).unwrap();
        let other = gate.ticket(TERM, 2).unwrap();
        gate.ticket(TERM, 1).unwrap().mark_ended(10);
        assert!(!write.admits(9) && !write.admits(10));
        assert!(write.admits(11) && other.admits(10));
    }

    #[test]
    fn a_new_term_voids_all_tickets() {
        let gate = Arc::new(Gate::default());
        let old = gate.ticket(TERM, 1).unwrap();
        let new = gate.ticket(TERM.next(), 1).unwrap();
        assert!(!old.admits(10) && gate.ticket(TERM, 1).is_none());
        drop(old);
        assert!(new.admits(10));
    }

    #[tokio::test]
    async fn a_proposal_holds_the_turn_until_it_is_placed_and_the_slot_until_it_is_applied() {
        let gate = Arc::new(Gate::default());
        let ticket = gate.ticket(TERM, 1).unwrap();
        let turn = ticket.turn(later()).await.unwrap();
        let observer = turn.into_observer(Some(GateChange::Ended), None);
        observer.submitted();
        assert!(ticket.turn(later()).now_or_never().is_none());
        observer.placed(Offset::ZERO);
        assert!(ticket.turn(later()).await.is_some());
        drop((ticket, observer));
        assert_eq!(gate.ticket(TERM, 1).unwrap().latest(), Some(GateChange::Ended));
        gate.applied(TERM, 1);
        let slots = gate.0.lock();
        assert!(slots.by_producer.is_empty() && slots.pending == 0);
    }

    #[tokio::test]
    async fn two_producers_cannot_both_take_the_last_room() {
        let gate = Arc::new(Gate::default());
        let turn = async |id| gate.ticket(TERM, id).unwrap().turn(later()).await.unwrap();
        let first = turn(1).await;
        assert!(first.reserve(|| 1));
        assert!(!turn(2).await.reserve(|| 1));
        drop(first);
        assert!(turn(2).await.reserve(|| 1), "an unused reservation is released");
    }
}
