//! The state machine of a partition, which holds the replicated state other than the records.

use crate::compaction::{Compact, Compactions, Goal};
use crate::producers::{ProducerCheckpoint, ProducerStateManager, Table};
use parking_lot::{Mutex, MutexGuard};
use protocol::batch::Sequenced;
use raft::{Machine, Offset, Position};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;

/// A command in a partition's log. Add new variants at the end, because logs store the variant index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Advances the compaction goal.
    Compact(Compact),
}

/// A handle to a replica's state machine data, for use by the append path. Clones share the same state.
#[derive(Clone, Default)]
pub struct ReplicatedState {
    /// The state of the partition's idempotent producers.
    pub producers: Arc<ProducerStateManager>,
    /// The partition's compaction decisions.
    pub compactions: CompactionDecisions,
}

/// A partition's compaction decisions as of the last applied entry. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub struct CompactionDecisions {
    compactions: Arc<Mutex<Compactions>>,
    /// The goal that this replica has reached since it was opened. It is not replicated.
    reached: Arc<Mutex<Goal>>,
}

impl CompactionDecisions {
    /// Returns a snapshot of the current decisions.
    pub fn snapshot(&self) -> Compactions {
        self.lock().clone()
    }

    /// Returns the last goal that this replica has reached since it was opened.
    pub(crate) fn reached(&self) -> Goal {
        *self.reached.lock()
    }

    /// Records that this replica has finished a pass towards `goal`.
    pub(crate) fn set_reached(&self, goal: Goal) {
        *self.reached.lock() = goal;
    }

    fn lock(&self) -> MutexGuard<'_, Compactions> {
        self.compactions.lock()
    }
}

// Method names of earlier releases.
#[doc(hidden)]
impl CompactionDecisions {
    #[deprecated(note = "renamed to `snapshot`")]
    pub fn now(&self) -> Compactions {
        self.snapshot()
    }
}

/// The state machine of a partition, which tracks producer state and compaction decisions.
pub struct PartitionMachine {
    state: ReplicatedState,
}

/// The serialized state of the state machine. Add new fields at the end.
#[derive(Serialize, Deserialize)]
struct Checkpoint {
    producers: ProducerCheckpoint,
    compactions: Compactions,
}

impl PartitionMachine {
    /// Creates a state machine that stores its state in `state`, which must be empty.
    pub fn new(state: ReplicatedState) -> Self {
        Self { state }
    }
}

impl Machine for PartitionMachine {
    fn apply(&mut self, _position: Position, command: &[u8]) -> io::Result<Vec<u8>> {
        match storage::codec::decode(command)? {
            Command::Compact(compact) => self.state.compactions.lock().apply(compact),
        }
        Ok(Vec::new())
    }

    fn data(&mut self, position: Position, base_offset: Offset, batch_header: &[u8]) {
        if let Some(batch) = Sequenced::of(batch_header) {
            self.state.producers.applied(position, &batch, base_offset);
        }
    }

    fn checkpoint(&self) -> Vec<u8> {
        storage::codec::encode(&Checkpoint {
            producers: self.state.producers.checkpoint(),
            compactions: self.state.compactions.snapshot(),
        })
    }

    fn restore(&mut self, state: &[u8]) -> io::Result<()> {
        let (table, compactions) = if state.is_empty() {
            // The checkpoint predates partition state.
            (Table::default(), Compactions::default())
        } else {
            let Checkpoint { producers, compactions } = storage::codec::decode(state)?;
            (Table::from_checkpoint(producers)?, compactions)
        };
        self.state.producers.restore(table);
        *self.state.compactions.lock() = compactions;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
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
        let mut machine = PartitionMachine::new(ReplicatedState::default());
        apply_batch(&mut machine, Some(7), 0);
        apply_batch(&mut machine, None, 1);
        apply_batch(&mut machine, Some(8), 2);
        let mut other = PartitionMachine::new(ReplicatedState::default());
        other.restore(&machine.checkpoint()).unwrap();
        assert_eq!(other.checkpoint(), machine.checkpoint());
        assert_ne!(
            other.checkpoint(),
            PartitionMachine::new(ReplicatedState::default()).checkpoint()
        );
    }

    #[test]
    fn a_checkpoint_restores_the_compaction_goal() {
        let state = ReplicatedState::default();
        let mut machine = PartitionMachine::new(state.clone());
        let goal = Goal { upto: Offset::new(9), tombstones_below: Offset::new(4) };
        let command = storage::codec::encode(&Command::Compact(Compact { goal, at_ms: 5 }));
        let position = Position::new(Term::new(1), Index::new(1));
        machine.apply(position, &command).unwrap();
        machine.apply(position, b"of a later version").unwrap_err();
        assert_eq!(state.compactions.snapshot().goal(), goal);
        let other = ReplicatedState::default();
        let mut restored = PartitionMachine::new(other.clone());
        restored.restore(&machine.checkpoint()).unwrap();
        assert_eq!(other.compactions.snapshot(), state.compactions.snapshot());
        restored.restore(&[]).unwrap();
        assert_eq!(other.compactions.snapshot(), Compactions::default());
    }

    #[test]
    fn a_legacy_checkpoint_without_partition_state_restores_as_empty() {
        let mut machine = PartitionMachine::new(ReplicatedState::default());
        let empty = machine.checkpoint();
        apply_batch(&mut machine, Some(7), 0);
        machine.restore(&[]).unwrap();
        assert_eq!(machine.checkpoint(), empty);
        assert!(machine.restore(b"\x01\xff").is_err());
    }
}
