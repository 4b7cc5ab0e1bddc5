//! Orders idempotent appends, using the producer table and the batches that this leader has
//! proposed but not yet committed.
//!
//! A batch is *claimed* before it is proposed, *placed* when it has its position in the group's
//! inbox, and *applied* when it is committed, which adds it to the table. It is *released* if it is
//! certain never to enter the log.
//!
//! ```text
//!   claim ──► claimed ──► placed ──► applied: in the table
//!                │           └────── the term ends: dropped; the next leader's table is authoritative
//!                └─► released: the next batch may be claimed
//! ```
//!
//! A batch is never appended twice. Claims are granted only in a term in which this replica is the
//! leader and ready to serve. Its blank entry has then been applied, so the table covers all log
//! entries from earlier terms. Every producer batch that it appends in the term was claimed first.
//! The batch stays claimed until it is in the table or is known never to enter the log, which is
//! the case when openraft has finished with the proposal without passing it to the local log.
//! Dropping the proposer or exceeding its deadline has no effect on this, because the proposal owns
//! the claim ([`raft::ProposalObserver`]). The proposal also carries its term, so openraft rejects
//! it if another leader wrote between the claim and the append.
//!
//! Batches are never skipped or reordered. A batch is claimed only after its predecessor is placed,
//! so it enters the log only after the predecessor, in the same term. A leader never truncates its
//! log during its own term, and committing an entry commits all earlier entries. A batch that still
//! waits for admission (for memory or for the lease) is not yet placed, so its successors wait.
//!
//! A batch of an id that the table lacks is looked up in the archive under the same lock, so it is
//! found whenever its id was evicted. It is claimed only if the table can take all batches in
//! flight without evicting an entry that is not archived.
//!
//! No lock is held across an await, and batches without a producer id take no lock.

use super::table::{
    ProducerCheckpoint, ProducerMemoryUsage, ProducerSummary, SequenceVerdict, Table,
};
use super::{ArchivedBatch, ProducerId, SequenceRejection, Stamp};
use crate::idempotency_archive::{ArchiveCommand, IdempotencyArchive, NotRecalled, RUN_KEYS};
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

/// How long after a leader change a producer's batch may still be in flight to the previous leader.
/// It exceeds the default request timeout of Kafka clients (30 s) and stays well below their
/// delivery timeout (120 s).
const OVERTAKEN_BATCH_TIMEOUT: Duration = Duration::from_secs(45);

/// The producer state of a partition, shared between its state machine and the append path.
#[derive(Default)]
pub struct ProducerStateManager {
    inner: Mutex<Inner>,
    /// Locked after `inner`, if both are.
    pub archive: IdempotencyArchive<ArchivedBatch>,
}

#[derive(Default)]
struct Inner {
    table: Table,
    /// The latest known term. All of `pending` was claimed in this term.
    term: Term,
    /// Whether `term` replaced an earlier term in which producers wrote.
    has_leader_changed: bool,
    /// When a claim was last released, so that its producer had to send the batch again.
    released: Option<Instant>,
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
    waiters: Vec<oneshot::Sender<()>>,
}

struct InFlightBatch {
    claim: u64,
    batch: Sequenced,
    is_placed: bool,
}

/// The result of an attempt to claim a batch.
pub enum ClaimResult {
    /// The claim was granted. Propose the batch now, with this observer.
    Mine(Arc<Claim>),
    /// The batch was already committed at this offset.
    Duplicate(Offset),
    /// An identical batch is in flight, and its outcome applies to this one.
    Twin(ProducerChange),
    /// An earlier batch of the producer is not placed yet.
    After(ProducerChange),
    /// The preceding batch is missing but may still arrive. If it does not, this batch is rejected,
    /// unless the producer is unknown: an unknown producer may start at any sequence number.
    Early(ProducerChange),
    /// The batch conflicts with the current producer state and must not be appended.
    Refused(SequenceRejection),
    /// The batch cannot be checked against the archive now, or the table has no room for its id.
    Unchecked,
    /// The term has ended.
    Deposed,
}

/// The leader's work on the archive before it claims a batch of a new id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArchiveWork {
    LookUp,
    /// Also add a run, unless another request is adding one.
    Extend,
    /// Also add a run, or wait for the one that is being added.
    AwaitRoom,
}

/// Whether a batch that arrives out of order may still wait for its predecessors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GapWait {
    /// The batch may still wait.
    Left,
    /// The batch must be decided without further waiting.
    Over,
}

/// The state of an earlier attempt to append the same batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EarlierAttempt {
    Committed(Offset),
    InFlight,
}

impl ProducerStateManager {
    /// Tries to claim the next position in the producer's sequence for `batch`. This replica must
    /// be the leader in `term` and ready to serve.
    pub fn claim(
        self: &Arc<Self>,
        term: Term,
        batch: &Sequenced,
        gap_wait: GapWait,
    ) -> ClaimResult {
        let Some(id) = ProducerId::new(batch.producer_id) else { return ClaimResult::Deposed };
        let mut inner = self.lock();
        if term < inner.term {
            return ClaimResult::Deposed;
        }
        if term > inner.term {
            inner.begin_term(term);
        }
        let in_flight = inner.pending.get(&id).map(|pending| &pending.in_flight);
        // With a stamped key, wait for any batch in flight, even a different one, because its
        // outcome decides which request the key belongs to.
        let is_stamped = Stamp::of(batch).is_some();
        if in_flight
            .is_some_and(|batches| batches.iter().any(|entry| is_stamped || entry.batch == *batch))
        {
            return ClaimResult::Twin(inner.add_waiter(self, id));
        }
        let previous = in_flight.and_then(VecDeque::back);
        let Ok(verdict) = self.classify(&inner.table, batch, previous.map(|it| &it.batch)) else {
            return ClaimResult::Unchecked;
        };
        let is_new = previous.is_none() && !inner.table.contains(id);
        let lacks_room = is_new && inner.table.headroom(id) <= inner.pending.len();
        let is_placed = previous.is_none_or(|previous| previous.is_placed);
        match (verdict, gap_wait) {
            (SequenceVerdict::Duplicate(base_offset), _) => ClaimResult::Duplicate(base_offset),
            // The batches that fill the gap may be queued behind the one that is not placed yet.
            (SequenceVerdict::Rejected(SequenceRejection::Gap { .. }), _) if !is_placed => {
                ClaimResult::After(inner.add_waiter(self, id))
            }
            (SequenceVerdict::Rejected(SequenceRejection::Gap { .. }), GapWait::Left) => {
                ClaimResult::Early(inner.add_waiter(self, id))
            }
            (SequenceVerdict::Rejected(reason), _) => ClaimResult::Refused(reason),
            (SequenceVerdict::Next, GapWait::Left) if is_new && batch.first != 0 && !is_stamped => {
                ClaimResult::Early(inner.add_waiter(self, id))
            }
            (SequenceVerdict::Next, _) if !is_placed => {
                ClaimResult::After(inner.add_waiter(self, id))
            }
            (SequenceVerdict::Next, _) if lacks_room => ClaimResult::Unchecked,
            (SequenceVerdict::Next, _) => {
                inner.claims += 1;
                let number = inner.claims;
                let entry = InFlightBatch { claim: number, batch: *batch, is_placed: false };
                inner.pending.entry(id).or_default().in_flight.push_back(entry);
                let manager = Arc::clone(self);
                ClaimResult::Mine(Arc::new(Claim {
                    manager,
                    id,
                    number,
                    is_placed: AtomicBool::new(false),
                    is_submitted: AtomicBool::new(false),
                }))
            }
        }
    }

    /// Classifies a batch by the table, or by the archive if the table lacks its id.
    fn classify(
        &self,
        table: &Table,
        batch: &Sequenced,
        in_flight: Option<&Sequenced>,
    ) -> Result<SequenceVerdict, NotRecalled> {
        if in_flight.is_none()
            && ProducerId::new(batch.producer_id).is_some_and(|id| !table.contains(id))
            && let Some(archived) = self.find_archived(batch)?
        {
            return Ok(archived.classify(batch));
        }
        Ok(table.classify(batch, in_flight))
    }

    fn find_archived(&self, batch: &Sequenced) -> Result<Option<ArchivedBatch>, NotRecalled> {
        self.archive.find(ArchivedBatch::id_of(batch), |it| it.concerns(batch))
    }

    /// Returns the work that a batch needs before its claim, if any.
    pub fn archive_work(&self, batch: &Sequenced) -> Option<ArchiveWork> {
        let id = ProducerId::new(batch.producer_id)?;
        let inner = self.lock();
        // Look up a one-shot key even if the table has it, because the next key may evict it.
        if !id.is_one_shot() && inner.table.contains(id) {
            return None;
        }
        let in_flight = inner.pending.len();
        Some(if !inner.table.is_run_due(id, in_flight) {
            ArchiveWork::LookUp
        } else if inner.table.headroom(id) > in_flight + RUN_KEYS / 2 {
            ArchiveWork::Extend
        } else {
            ArchiveWork::AwaitRoom
        })
    }

    /// Returns the run that makes room for the producer of `batch`, or nothing if none is due.
    pub fn due_run(&self, batch: &Sequenced) -> Vec<ArchivedBatch> {
        let inner = self.lock();
        let id = ProducerId::new(batch.producer_id);
        let id = id.filter(|id| inner.table.is_run_due(*id, inner.pending.len()));
        id.map_or_default(|id| inner.table.next_run(id))
    }

    /// Applies a committed command of the archive.
    pub(crate) fn apply_archive(&self, at: Position, command: &ArchiveCommand<ArchivedBatch>) {
        self.archive.apply(at.index.get(), command);
        if let ArchiveCommand::Add { keys, .. } = command {
            self.lock().table.mark_archived(keys);
        }
    }

    /// Returns whether `batch` may have overtaken the first batch of its producer during a leader
    /// change. Call it only in a term that this replica leads since `elected_at`.
    ///
    /// A producer without state may start at any sequence number, as in Kafka. Shortly after a
    /// leader change, however, its first batch may still be in flight to the previous leader.
    /// Appending a later batch would make the retry of the first one fail permanently with a
    /// sequence error.
    pub fn may_overtake_first_batch(
        &self,
        term: Term,
        elected_at: Instant,
        batch: &Sequenced,
    ) -> bool {
        let Some(id) = ProducerId::new(batch.producer_id).filter(|_| batch.first != 0) else {
            return false;
        };
        let mut inner = self.lock();
        if term > inner.term {
            inner.begin_term(term);
        }
        let is_in_flight = inner.pending.get(&id).is_some_and(|it| !it.in_flight.is_empty());
        !is_in_flight
            && !inner.table.contains(id)
            && inner.has_leader_changed
            && elected_at.elapsed() < OVERTAKEN_BATCH_TIMEOUT
    }

    /// Returns whether a gap may be a batch that its producer will send again, because it went to
    /// the previous leader or was released.
    pub fn may_fill_gap(&self, elected_at: Instant) -> bool {
        let inner = self.lock();
        let disturbed = inner.has_leader_changed.then_some(elected_at).max(inner.released);
        disturbed.is_some_and(|at| at.elapsed() < OVERTAKEN_BATCH_TIMEOUT)
    }

    /// Returns whether `batch` repeats one that is committed, or else whether it repeats one that
    /// is in flight.
    pub fn earlier_attempt(
        &self,
        batch: &Sequenced,
    ) -> Result<Option<EarlierAttempt>, NotRecalled> {
        let inner = self.lock();
        if let SequenceVerdict::Duplicate(base_offset) = self.classify(&inner.table, batch, None)? {
            return Ok(Some(EarlierAttempt::Committed(base_offset)));
        }
        let pending = ProducerId::new(batch.producer_id).and_then(|id| inner.pending.get(&id));
        let mut in_flight = pending.into_iter().flat_map(|it| &it.in_flight);
        Ok(in_flight.any(|entry| entry.batch == *batch).then_some(EarlierAttempt::InFlight))
    }

    /// Records that a batch was committed at `base_offset`.
    pub fn applied(&self, position: Position, batch: &Sequenced, base_offset: Offset) {
        let mut inner = self.lock();
        if position.term > inner.term {
            inner.begin_term(position.term);
        }
        inner.table.apply(batch, base_offset);
        if let Some(id) = ProducerId::new(batch.producer_id) {
            inner.update(id, |pending| pending.in_flight.retain(|entry| entry.batch != *batch));
        }
    }

    /// Returns whether a batch of the producer is in the table or in flight.
    pub fn knows(&self, producer_id: i64) -> bool {
        let inner = self.lock();
        ProducerId::new(producer_id).is_some_and(|id| {
            inner.table.contains(id)
                || inner.pending.get(&id).is_some_and(|it| !it.in_flight.is_empty())
        })
    }

    /// Returns the stamp that the key of `batch` has in the table, in flight or in the archive.
    pub fn stamp_of(&self, batch: &Sequenced) -> Result<Option<Stamp>, NotRecalled> {
        let Some(id) = ProducerId::new(batch.producer_id) else { return Ok(None) };
        let inner = self.lock();
        let in_flight = || Stamp::of(&inner.pending.get(&id)?.in_flight.front()?.batch);
        match inner.table.stamp_of(id).or_else(in_flight) {
            None => Ok(self.find_archived(batch)?.and_then(|archived| archived.stamp())),
            stamp => Ok(stamp),
        }
    }

    /// Returns whether the log is growing by claims of keys, which retention does not count.
    pub fn has_recent_claims(&self) -> bool {
        self.lock().table.has_recent_claims()
    }

    /// Returns whether a transactional producer may have written to the partition.
    pub(crate) fn may_have_transacted(&self) -> bool {
        self.lock().table.may_have_transacted()
    }

    /// Records whether a producer has an open transaction, which exempts it from eviction.
    pub(crate) fn set_in_transaction(&self, producer_id: i64, is_open: bool) {
        if let Some(id) = ProducerId::new(producer_id) {
            self.lock().table.set_pinned(id, is_open);
        }
    }

    /// Returns whether a producer is exempt from eviction.
    pub(crate) fn is_pinned(&self, id: ProducerId) -> bool {
        self.lock().table.pinned().contains(&id)
    }

    /// Returns the producers that are exempt from eviction.
    pub(crate) fn pinned(&self) -> Vec<ProducerId> {
        self.lock().table.pinned().iter().copied().collect()
    }

    /// Returns the memory usage of the table.
    pub fn memory_usage(&self) -> ProducerMemoryUsage {
        self.lock().table.memory_usage()
    }

    /// Returns the known producers, excluding one-shot producers.
    pub fn producers(&self) -> Vec<ProducerSummary> {
        self.lock().table.summaries()
    }

    /// Returns the table in its checkpoint format.
    pub fn checkpoint(&self) -> ProducerCheckpoint {
        self.lock().table.checkpoint()
    }

    /// Replaces the table and drops all in-flight batches, which belong to a term that this replica
    /// no longer leads.
    pub fn restore(&self, table: Table) {
        let mut inner = self.lock();
        inner.table = table;
        inner.pending.clear();
    }

    fn mark_placed(&self, id: ProducerId, claim: u64) {
        self.lock().update(id, |pending| {
            if let Some(entry) = pending.in_flight.iter_mut().find(|entry| entry.claim == claim) {
                entry.is_placed = true;
            }
        });
    }

    fn release(&self, id: ProducerId, claim: u64) {
        let mut inner = self.lock();
        inner.released = Some(Instant::now());
        inner.update(id, |pending| pending.in_flight.retain(|entry| entry.claim != claim));
    }

    /// Removes the waiters of a producer that have been dropped.
    fn prune_waiters(&self, id: ProducerId) {
        let mut inner = self.lock();
        let Some(pending) = inner.pending.get_mut(&id) else { return };
        pending.waiters.retain(|waiter| !waiter.is_closed());
        if pending.waiters.is_empty() && pending.in_flight.is_empty() {
            inner.pending.remove(&id);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

impl Inner {
    /// Starts a new term. Proposals from earlier terms are either in the log by now or never will
    /// be.
    fn begin_term(&mut self, term: Term) {
        // Check the table too, because a replica that starts from a snapshot has no other evidence
        // of earlier writes.
        self.has_leader_changed =
            self.term != Term::default() || !self.table.summaries().is_empty();
        self.term = term;
        self.pending.clear();
        if planted!(ForgetProducers) {
            self.table = Table::default();
        }
    }

    fn add_waiter(
        &mut self,
        manager: &Arc<ProducerStateManager>,
        id: ProducerId,
    ) -> ProducerChange {
        let (sender, receiver) = oneshot::channel();
        self.pending.entry(id).or_default().waiters.push(sender);
        ProducerChange { manager: Arc::clone(manager), id, receiver }
    }

    /// Updates the in-flight batches of a producer and wakes its waiters.
    fn update(&mut self, id: ProducerId, change: impl FnOnce(&mut PendingProducerBatches)) {
        let Some(pending) = self.pending.get_mut(&id) else { return };
        change(pending);
        pending.waiters.clear();
        if pending.in_flight.is_empty() {
            self.pending.remove(&id);
        }
    }
}

/// A batch's position in its producer's sequence, held from the claim until the proposal ends.
pub struct Claim {
    manager: Arc<ProducerStateManager>,
    id: ProducerId,
    number: u64,
    is_placed: AtomicBool,
    is_submitted: AtomicBool,
}

impl ProposalObserver for Claim {
    fn queued(&self) {
        if !self.is_placed.swap(true, Ordering::AcqRel) {
            self.manager.mark_placed(self.id, self.number);
        }
    }

    fn submitted(&self) {
        self.is_submitted.store(true, Ordering::Release);
    }

    fn placed(&self, _base_offset: Offset) {
        self.queued();
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        // A batch that was submitted to the log stays claimed until it is applied or the term ends.
        // It can still be committed after openraft has finished with the proposal.
        if !*self.is_submitted.get_mut() {
            self.manager.release(self.id, self.number);
        }
    }
}

/// A notification that the producer's state has changed, after which the caller should claim again.
pub struct ProducerChange {
    manager: Arc<ProducerStateManager>,
    id: ProducerId,
    receiver: oneshot::Receiver<()>,
}

impl ProducerChange {
    /// Waits for the change.
    pub async fn changed(&mut self) {
        // A change is signalled by dropping the sender.
        drop((&mut self.receiver).await);
    }
}

impl Drop for ProducerChange {
    fn drop(&mut self) {
        self.receiver.close();
        self.manager.prune_waiters(self.id);
    }
}

#[cfg(test)]
#[path = "sequencer_tests.rs"]
mod tests;
