//! Orders idempotent appends, using the producer table and the batches that this leader has proposed but not yet
//! committed.
//!
//! A batch is *claimed* before it is proposed, *placed* when it is in the local log, and *applied* when it is
//! committed, which adds it to the table. It is *released* if it is certain never to enter the log.
//!
//! ```text
//!   claim ──► claimed ──► placed ──► applied: in the table
//!                │           └────── the term ends: dropped; the next leader's table is authoritative
//!                └─► released: the next batch may be claimed
//! ```
//!
//! A batch is never appended twice. Claims are granted only in a term in which this replica is the leader and ready to
//! serve. Its blank entry has then been applied, so the table covers all log entries from earlier terms. Every producer
//! batch that it appends in the term was claimed first. The batch stays claimed until it is in the table or is known
//! never to enter the log, which is the case when openraft has finished with the proposal without passing it to the
//! local log. Dropping the proposer or exceeding its deadline has no effect on this, because the proposal owns the
//! claim ([`raft::ProposalObserver`]). The proposal also carries its term, so openraft rejects it if another leader
//! wrote between the claim and the append.
//!
//! Batches are never skipped or reordered. A batch is claimed only after its predecessor is placed, so it follows the
//! predecessor in the log, in the same term. A leader never truncates its log during its own term, and committing an
//! entry commits all earlier entries. A batch that openraft could still reject (because of a stale lease) is not yet
//! placed, so its successors wait.
//!
//! No lock is held across an await, and batches without a producer id take no lock.

use super::table::{Known, Remembered, SequenceVerdict, Stored, Table};
use super::{ProducerId, Refusal};
use parking_lot::{Mutex, MutexGuard};
use protocol::batch::Sequenced;
use raft::{Offset, Position, ProposalObserver, Term};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use storage::planted;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// How long after a leader change a producer's first batch may still be in flight to the previous leader. It exceeds the
/// default request timeout of Kafka clients (30 s) and stays well below their delivery timeout (120 s).
const FIRST_BATCH_TIMEOUT: Duration = Duration::from_secs(45);

/// The producer state of a partition, shared between its state machine and the append path.
#[derive(Default)]
pub struct Ledger {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    table: Table,
    /// The latest known term. All of `pending` was claimed in this term.
    term: Term,
    /// When `term` replaced an earlier term in which producers wrote.
    leader_changed: Option<Instant>,
    pending: BTreeMap<ProducerId, PendingProducerBatches>,
    /// The number of claims so far, used to give each claim a unique number.
    claims: u64,
}

/// The in-flight batches of one producer, and the appends that wait for them.
#[derive(Default)]
struct PendingProducerBatches {
    /// The claimed batches in log order. All except the last are placed.
    in_flight: VecDeque<InFlightBatch>,
    /// The waiting appends, which are all woken by dropping these senders.
    waiting: Vec<oneshot::Sender<()>>,
}

struct InFlightBatch {
    claim: u64,
    batch: Sequenced,
    placed: bool,
}

/// The result of an attempt to claim a batch.
pub enum Claimed {
    /// The claim was granted. Propose the batch now, with this observer.
    Mine(Arc<Claim>),
    /// The batch was already committed at this offset.
    Duplicate(Offset),
    /// An identical batch is in flight, and its outcome applies to this one.
    Twin(Change),
    /// An earlier batch of the producer is not in the log yet.
    After(Change),
    /// The preceding batch is missing but may still arrive. If it does not, this batch is rejected, unless the producer
    /// is unknown: an unknown producer may start at any sequence number.
    Early(Change),
    /// The batch conflicts with the current producer state and must not be appended.
    Refused(Refusal),
    /// The term has ended.
    Deposed,
}

/// Whether a batch that arrives out of order may still wait for its predecessors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Patience {
    /// The batch may still wait.
    Left,
    /// The batch must be decided without further waiting.
    Over,
}

impl Ledger {
    /// Tries to claim the next position in the producer's sequence for `batch`. This replica must be the leader in
    /// `term` and ready to serve.
    pub fn claim(self: &Arc<Self>, term: Term, batch: &Sequenced, patience: Patience) -> Claimed {
        let Some(id) = ProducerId::new(batch.producer_id) else { return Claimed::Deposed };
        let mut inner = self.lock();
        if term < inner.term {
            return Claimed::Deposed;
        }
        if term > inner.term {
            inner.begin(term);
        }
        let in_flight = inner.pending.get(&id).map(|pending| &pending.in_flight);
        if in_flight.is_some_and(|all| all.iter().any(|one| one.batch == *batch)) {
            return Claimed::Twin(inner.wait(self, id));
        }
        let before = in_flight.and_then(VecDeque::back);
        let verdict = inner.table.judge(batch, before.map(|before| &before.batch));
        let is_new = before.is_none() && !inner.table.knows(id);
        let is_placed = before.is_none_or(|before| before.placed);
        match (verdict, patience) {
            (SequenceVerdict::Duplicate(base_offset), _) => Claimed::Duplicate(base_offset),
            // The batches that fill the gap may be queued behind the one that is not in the log yet.
            (SequenceVerdict::Refused(Refusal::Gap { .. }), _) if !is_placed => {
                Claimed::After(inner.wait(self, id))
            }
            (SequenceVerdict::Refused(Refusal::Gap { .. }), Patience::Left) => {
                Claimed::Early(inner.wait(self, id))
            }
            (SequenceVerdict::Refused(why), _) => Claimed::Refused(why),
            (SequenceVerdict::Next, Patience::Left) if is_new && batch.first != 0 => {
                Claimed::Early(inner.wait(self, id))
            }
            (SequenceVerdict::Next, _) if !is_placed => Claimed::After(inner.wait(self, id)),
            (SequenceVerdict::Next, _) => {
                inner.claims += 1;
                let number = inner.claims;
                let one = InFlightBatch { claim: number, batch: *batch, placed: false };
                inner.pending.entry(id).or_default().in_flight.push_back(one);
                let ledger = Arc::clone(self);
                Claimed::Mine(Arc::new(Claim {
                    ledger,
                    id,
                    number,
                    handed: AtomicBool::new(false),
                }))
            }
        }
    }

    /// Returns whether `batch` may have overtaken the first batch of its producer during a leader change. Call it only in a
    /// term that this replica leads.
    ///
    /// A producer without state may start at any sequence number, as in Kafka. Shortly after a leader change, however, its
    /// first batch may still be in flight to the previous leader. Appending a later batch would make the retry of the first
    /// one fail permanently with a sequence error.
    pub(crate) fn may_overtake_first_batch(&self, term: Term, batch: &Sequenced) -> bool {
        let Some(id) = ProducerId::new(batch.producer_id).filter(|_| batch.first != 0) else {
            return false;
        };
        let mut inner = self.lock();
        if term > inner.term {
            inner.begin(term);
        }
        let is_in_flight = inner.pending.get(&id).is_some_and(|it| !it.in_flight.is_empty());
        !is_in_flight
            && !inner.table.knows(id)
            && inner.leader_changed.is_some_and(|at| at.elapsed() < FIRST_BATCH_TIMEOUT)
    }

    /// Records that a batch was committed at `base_offset`.
    pub fn applied(&self, at: Position, batch: &Sequenced, base_offset: Offset) {
        let mut inner = self.lock();
        if at.term > inner.term {
            inner.begin(at.term);
        }
        inner.table.apply(batch, base_offset);
        if let Some(id) = ProducerId::new(batch.producer_id) {
            inner.change(id, |pending| pending.in_flight.retain(|one| one.batch != *batch));
        }
    }

    /// Returns the memory usage of the table.
    pub fn remembered(&self) -> Remembered {
        self.lock().table.remembered()
    }

    /// Returns the known producers, excluding one-shot producers.
    pub fn known(&self) -> Vec<Known> {
        self.lock().table.known()
    }

    /// Returns the table in its checkpoint format.
    pub fn stored(&self) -> Stored {
        self.lock().table.stored()
    }

    /// Replaces the table and drops all in-flight batches, which belong to a term that this replica no longer leads.
    pub fn restore(&self, table: Table) {
        let mut inner = self.lock();
        inner.table = table;
        inner.pending.clear();
    }

    fn placed(&self, id: ProducerId, claim: u64) {
        self.lock().change(id, |pending| {
            if let Some(one) = pending.in_flight.iter_mut().find(|one| one.claim == claim) {
                one.placed = true;
            }
        });
    }

    fn released(&self, id: ProducerId, claim: u64) {
        self.lock().change(id, |pending| pending.in_flight.retain(|one| one.claim != claim));
    }

    /// Removes the waiters of a producer that have been dropped.
    fn tidy(&self, id: ProducerId) {
        let mut inner = self.lock();
        let Some(pending) = inner.pending.get_mut(&id) else { return };
        pending.waiting.retain(|waiting| !waiting.is_closed());
        if pending.waiting.is_empty() && pending.in_flight.is_empty() {
            inner.pending.remove(&id);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

impl Inner {
    /// Starts a new term. Proposals from earlier terms are either in the log by now or never will be.
    fn begin(&mut self, term: Term) {
        self.leader_changed = (self.term != Term::default()).then(Instant::now);
        self.term = term;
        self.pending.clear();
        if planted!(ForgetProducers) {
            self.table = Table::default();
        }
    }

    fn wait(&mut self, ledger: &Arc<Ledger>, id: ProducerId) -> Change {
        let (changed, heard) = oneshot::channel();
        self.pending.entry(id).or_default().waiting.push(changed);
        Change { ledger: Arc::clone(ledger), id, heard }
    }

    /// Updates the in-flight batches of a producer and wakes its waiters.
    fn change(&mut self, id: ProducerId, change: impl FnOnce(&mut PendingProducerBatches)) {
        let Some(pending) = self.pending.get_mut(&id) else { return };
        change(pending);
        pending.waiting.clear();
        if pending.in_flight.is_empty() {
            self.pending.remove(&id);
        }
    }
}

/// A batch's position in its producer's sequence, held from the claim until the proposal ends.
pub struct Claim {
    ledger: Arc<Ledger>,
    id: ProducerId,
    number: u64,
    handed: AtomicBool,
}

impl ProposalObserver for Claim {
    fn submitted(&self) {
        self.handed.store(true, Ordering::Release);
    }

    fn placed(&self, _base_offset: Offset) {
        self.ledger.placed(self.id, self.number);
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        // A batch that was submitted to the log stays claimed until it is applied or the term ends. It can still be
        // committed after openraft has finished with the proposal.
        if !*self.handed.get_mut() {
            self.ledger.released(self.id, self.number);
        }
    }
}

/// A notification that the producer's state has changed, after which the caller should claim again.
pub struct Change {
    ledger: Arc<Ledger>,
    id: ProducerId,
    heard: oneshot::Receiver<()>,
}

impl Change {
    /// Waits for the change.
    pub async fn heard(&mut self) {
        // A change is signalled by dropping the sender.
        drop((&mut self.heard).await);
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        self.heard.close();
        self.ledger.tidy(self.id);
    }
}

#[cfg(test)]
#[path = "sequencer_tests.rs"]
mod tests;
