//! The state machine of a partition, which holds the replicated state other than the records.
//!
//! Invariants, besides those of the [producer table](crate::producers), the [queues](crate::queue),
//! the [tier](crate::tier) and the [losses](super::losses):
//!
//! - A producer has at most one open transaction, and is exempt from eviction exactly while it has
//!   one.
//! - The last stable offset is at or below the first record of every unfinished transaction,
//!   including copied ones. An ended transaction of a local producer does not hold it back. No
//!   entry lowers it.
//! - The compaction goal never moves backwards, and tombstones are removed only from the compacted
//!   part of the log.
//!
//! Besides the limits of the producer table, four constants decide how an entry is applied.
//! Replicas with different values would diverge, so **a change needs a new feature level**:
//!
//! | constant | decides |
//! |---|---|
//! | [`COPIED_SEQUENCE`] | which batches begin a copied transaction |
//! | [`super::COPIED_ABORT_SEQUENCE`] | which abort markers leave a copy able to continue |
//! | `CHAINED_TRANSACTIONS_MAX` in [`protocol::api`] | how far copied transactions hold back the last stable offset |
//! | `PENDING_EXPIRIES_MAX` in [`crate::compaction`] | which compactions are remembered until their tombstones expire |
//!
//! Only the leader enforces [`OPEN_TRANSACTIONS_MAX`], before it proposes.

mod checkpoint;
mod invariants;

use super::copied::COPIED_SEQUENCE;
use super::losses::{Adoption, Bridge};
use super::state::PartitionState;
use super::transactions::{OPEN_TRANSACTIONS_MAX, OpenTransaction, PartitionTransactions};
use crate::compaction::Compact;
use crate::idempotency_archive::{ArchiveCommand, ArchivedIdempotencyKey};
use crate::invariants::enforce;
use crate::producers::{ArchivedBatch, IdempotencyClaim, Table};
use crate::queue::QueueCommand;
use crate::tier::TierCommand;
use checkpoint::Checkpoint;
use protocol::api::TransactionSpans;
use protocol::batch::{self, RecordBatch, Sequenced};
use raft::{Machine, Offset, Position};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use storage::planted;

/// A command that a partition's maintenance proposes. It is encoded like the variant of `Entry`
/// with the same index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Advances the compaction goal.
    Compact(Compact),
}

/// A command in a partition's log. Add new variants at the end, because logs store the variant
/// index.
#[derive(Serialize, Deserialize)]
pub(super) enum Entry {
    /// Advances the compaction goal.
    Compact(Compact),
    /// Admits a transaction to the partition.
    Open(OpenTransaction),
    /// Changes the progress of queues.
    Queue(QueueCommand),
    /// Commits the copied transactions that began below an offset, without markers.
    CommitCopied { below: u64 },
    /// Changes the list of objects in the tier.
    Tier(TierCommand),
    /// Reserves an idempotency key.
    ClaimIdempotencyKey(IdempotencyClaim),
    /// Stands in for lost commands.
    Bridge(Bridge),
    /// Replaces the state after a discard.
    Adopt(Adoption),
    /// Changes the archive of keys and producers. Requires feature level 8.
    Archive(ArchiveCommand<ArchivedBatch>),
}

impl ArchivedIdempotencyKey for ArchivedBatch {
    const RUNS_MAX: usize = 65_536;

    fn id(&self) -> u64 {
        self.lookup_id()
    }

    fn encode(command: ArchiveCommand<Self>) -> Vec<u8> {
        storage::codec::encode(&Entry::Archive(command))
    }

    fn decode(entry: &[u8]) -> Option<ArchiveCommand<Self>> {
        let Ok(Entry::Archive(command)) = storage::codec::decode(entry) else { return None };
        Some(command)
    }
}

/// Encodes a command of the partition's queues as a log entry.
pub fn encode_queue_command(command: QueueCommand) -> Vec<u8> {
    storage::codec::encode(&Entry::Queue(command))
}

/// Returns the open transactions and the unfinished copied ones in a checkpoint.
pub(super) fn transactions_in(
    state: &[u8],
) -> io::Result<(Vec<OpenTransaction>, TransactionSpans)> {
    Checkpoint::decode(state)
        .map(|checkpoint| (checkpoint.transactions.open, checkpoint.copied.spans))
}

/// The state machine of a partition, which tracks producer state, compaction decisions,
/// transactions and queues.
pub struct PartitionMachine {
    state: Arc<PartitionState>,
}

impl PartitionMachine {
    /// Creates a state machine that stores its state in `state`, which must be empty.
    pub fn sharing(state: Arc<PartitionState>) -> Self {
        Self { state }
    }

    fn capture(&self) -> Checkpoint {
        let mut tier = self.state.tier.snapshot();
        if planted!(TierNotCheckpointed) {
            tier = Arc::default();
        }
        Checkpoint {
            producers: self.state.producers.checkpoint(),
            compactions: self.state.compactions.snapshot(),
            transactions: self.state.transactions.checkpoint(),
            queues: self.state.queues.checkpoint(),
            copied: self.state.transactions.with_copied(Clone::clone),
            tier,
            losses: self.state.losses.lock().clone(),
            runs: self.state.producers.archive.checkpoint(),
        }
    }

    fn bridge(&self, position: Position, Bridge { opened, tier }: Bridge) {
        self.state.losses.lock().awaits_adoption = true;
        if planted!(QueuesPassLoss) {
            self.state.losses.lock().awaits_adoption = false;
        }
        for open in opened {
            self.state.producers.set_in_transaction(open.producer.id, true);
            self.state.transactions.apply_open(position.term, open);
        }
        if let Some((mut tier, extension)) = tier
            && tier.revision > self.state.tier.snapshot().revision
        {
            tier.set_extension(extension);
            self.state.tier.restore(tier);
        }
    }

    /// Returns whether the command took effect.
    fn adopt(&mut self, position: Position, adoption: Adoption) -> io::Result<bool> {
        if position.index != adoption.index {
            return Ok(false);
        }
        let mut leader = Checkpoint::decode(&adoption.state)?;
        let is_current = self.checkpoint() == adoption.state;
        self.state.transactions.align_aborts(&mut leader.transactions, adoption.next_offset)?;
        // Skip the restore if the state is already equal, because it would make the leader forget
        // its appends in flight.
        if !is_current {
            self.restore(&leader.encode())?;
        }
        self.state.losses.lock().adopt(adoption.discarded);
        Ok(true)
    }
}

impl Machine for PartitionMachine {
    fn apply(&mut self, position: Position, command: &[u8]) -> io::Result<Vec<u8>> {
        let mut touched = None;
        match storage::codec::decode(command)? {
            Entry::Compact(compact) => {
                let mut compactions = self.state.compactions.lock();
                compactions.apply(compact);
                self.state.counts.set_compaction_goal(compactions.goal());
            }
            Entry::Bridge(bridge) => self.bridge(position, bridge),
            Entry::Adopt(adoption) => return Ok(vec![self.adopt(position, adoption)?.into()]),
            Entry::Queue(_) if self.state.awaits_adoption() => {}
            Entry::Queue(command) => self.state.queues.apply(command),
            Entry::CommitCopied { below } => self.state.transactions.commit_copied(below),
            Entry::Tier(command) => {
                return Ok(vec![self.state.tier.apply(command).into()]);
            }
            Entry::Archive(command) => self.state.producers.apply_archive(position, &command),
            Entry::ClaimIdempotencyKey(claim) => {
                self.state.producers.applied(position, &claim.as_batch(), Offset::new(0));
            }
            Entry::Open(open) => {
                touched = Some(open.producer.id);
                self.state.producers.set_in_transaction(open.producer.id, true);
                self.state.transactions.apply_open(position.term, open);
            }
        }
        enforce(|| self.check_after_apply(touched));
        Ok(Vec::new())
    }

    fn data(&mut self, position: Position, base_offset: Offset, batch_header: &[u8]) {
        let Some(sequenced) = Sequenced::of(batch_header) else { return };
        if !batch::is_transactional(batch_header) {
            return self.state.producers.applied(position, &sequenced, base_offset);
        }
        if sequenced.first == COPIED_SEQUENCE {
            self.state.transactions.apply_copied_batch(&sequenced, base_offset.get());
        } else {
            self.state.transactions.apply_batch(sequenced.producer_id, base_offset.get());
            self.state.producers.applied(position, &sequenced, base_offset);
        }
        enforce(|| self.check_after_apply(Some(sequenced.producer_id)));
    }

    fn marker(
        &mut self,
        position: Position,
        offset: Offset,
        marker: &RecordBatch,
    ) -> io::Result<()> {
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        let Some(decision) = marker.decision().map_err(invalid)? else { return Ok(()) };
        let producer_id = marker.producer_id();
        let (term, sequence) = (position.term, marker.base_sequence());
        self.state.transactions.apply_marker(
            term,
            producer_id,
            offset.get(),
            decision,
            sequence,
        )?;
        // The marker may have ended a copied transaction, while the same producer has one of its
        // own open here.
        let is_open = self.state.transactions.is_open(producer_id);
        self.state.producers.set_in_transaction(producer_id, is_open);
        enforce(|| self.check_after_apply(Some(producer_id)));
        Ok(())
    }

    /// Keeps the trimmed records that a queue has not read, because the queue counts them before it
    /// moves past them.
    fn retained_from(&self) -> Option<Offset> {
        self.state.queues.first_unread().map(Offset::new)
    }

    fn first_retained_entry(&self) -> Option<storage::Index> {
        self.state.producers.archive.first_entry()
    }

    fn offloaded_below(&self) -> Option<Offset> {
        self.state.tier.evicted().map(Offset::new)
    }

    fn detached(&self) -> Option<Box<dyn Machine>> {
        let state = PartitionState::new(Arc::new(PartitionTransactions::detached()));
        Some(Box::new(Self::sharing(Arc::new(state))))
    }

    fn checkpoint(&self) -> Vec<u8> {
        self.capture().encode()
    }

    fn comparable_state(&self) -> Vec<u8> {
        let mut checkpoint = self.capture();
        checkpoint.producers.retain_common(OPEN_TRANSACTIONS_MAX);
        checkpoint.encode()
    }

    fn restore(&mut self, state: &[u8]) -> io::Result<()> {
        let Checkpoint { producers, compactions, transactions, queues, copied, tier, losses, runs } =
            Checkpoint::decode(state)?;
        self.state.producers.archive.restore(runs);
        self.state.producers.restore(Table::from_checkpoint(producers)?);
        for open in &transactions.open {
            self.state.producers.set_in_transaction(open.producer.id, true);
        }
        self.state.counts.set_compaction_goal(compactions.goal());
        *self.state.compactions.lock() = compactions;
        self.state.transactions.restore(transactions);
        self.state.transactions.restore_copied(copied, self.state.producers.may_have_transacted());
        self.state.tier.restore(Arc::unwrap_or_clone(tier));
        self.state.queues.restore(queues);
        *self.state.losses.lock() = losses;
        enforce(|| self.check_invariants());
        Ok(())
    }
}

#[cfg(test)]
mod invariant_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compaction::{Compactions, Goal};
    use protocol::batch::{BatchBuilder, Compression, HEADER_BYTES};
    use storage::{Index, Term};

    fn apply_batch(machine: &mut PartitionMachine, producer: Option<i64>, base: u64) {
        let mut builder = BatchBuilder::new();
        if let Some(id) = producer {
            builder = builder.producer(id, 0, 0);
        }
        builder.push(0, None, Some(b"x"), []);
        let bytes = builder.finish(Compression::None).into_bytes();
        let position = Position::new(Term::new(1), Index::new(base));
        machine.data(position, Offset::new(base), &bytes[..HEADER_BYTES]);
    }

    #[test]
    fn a_checkpoint_restores_the_producer_state() {
        let mut machine = PartitionMachine::sharing(Arc::default());
        apply_batch(&mut machine, Some(7), 0);
        apply_batch(&mut machine, None, 1);
        apply_batch(&mut machine, Some(8), 2);
        let mut other = PartitionMachine::sharing(Arc::default());
        other.restore(&machine.checkpoint()).unwrap();
        assert_eq!(other.checkpoint(), machine.checkpoint());
        assert_ne!(other.checkpoint(), PartitionMachine::sharing(Arc::default()).checkpoint());
    }

    #[test]
    fn a_checkpoint_restores_an_unfinished_copy() {
        let mut machine = PartitionMachine::sharing(Arc::default());
        let batch = RecordBatch::build(&[batch::Record::default()], Compression::None);
        let batch = batch.with_producer(7, 0, COPIED_SEQUENCE).into_transactional().into_bytes();
        let position = Position::new(Term::new(1), Index::new(1));
        machine.data(position, Offset::new(3), &batch[..HEADER_BYTES]);
        let state = Arc::new(PartitionState::default());
        let mut restored = PartitionMachine::sharing(Arc::clone(&state));
        restored.restore(&machine.checkpoint()).unwrap();
        let watermark = raft::Watermark::new(Offset::ZERO, Offset::new(9), None);
        assert_eq!(state.transactions.last_stable_offset(&watermark), 3);
        for (below, stable) in [(3, 3), (4, 9)] {
            restored
                .apply(position, &storage::codec::encode(&Entry::CommitCopied { below }))
                .unwrap();
            assert_eq!(state.transactions.last_stable_offset(&watermark), stable);
        }
    }

    #[test]
    fn after_a_restore_only_a_log_with_transactional_producers_may_have_commits() {
        let transactional = crate::producers::ProducerId::random_transactional().get();
        for (producer, commits_end) in [(7, 0), (transactional, 9)] {
            let mut machine = PartitionMachine::sharing(Arc::default());
            apply_batch(&mut machine, Some(producer), 0);
            let state = Arc::new(PartitionState::default());
            PartitionMachine::sharing(Arc::clone(&state)).restore(&machine.checkpoint()).unwrap();
            assert_eq!(state.transactions.history(9).commits_end, commits_end);
            assert_eq!(state.transactions.history(20).commits_end, commits_end);
        }
    }

    #[test]
    fn a_checkpoint_restores_the_compaction_goal() {
        let state = Arc::new(PartitionState::default());
        let mut machine = PartitionMachine::sharing(Arc::clone(&state));
        let goal = Goal { upto: Offset::new(9), tombstones_below: Offset::new(4) };
        let command = storage::codec::encode(&Command::Compact(Compact { goal, at_ms: 5 }));
        let position = Position::new(Term::new(1), Index::new(1));
        machine.apply(position, &command).unwrap();
        machine.apply(position, b"of a later version").unwrap_err();
        assert_eq!(state.compactions.snapshot().goal(), goal);
        let other = Arc::new(PartitionState::default());
        let mut restored = PartitionMachine::sharing(Arc::clone(&other));
        restored.restore(&machine.checkpoint()).unwrap();
        assert_eq!(other.compactions.snapshot(), state.compactions.snapshot());
        restored.restore(&[]).unwrap();
        assert_eq!(other.compactions.snapshot(), Compactions::default());
    }

    #[test]
    fn a_legacy_checkpoint_without_partition_state_restores_as_empty() {
        let mut machine = PartitionMachine::sharing(Arc::default());
        let empty = machine.checkpoint();
        apply_batch(&mut machine, Some(7), 0);
        machine.restore(&[]).unwrap();
        assert_eq!(machine.checkpoint(), empty);
        assert!(machine.restore(b"\x01\xff").is_err());
    }
}
