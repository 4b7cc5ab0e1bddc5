//! State machines: commands that lie in logs, and checkpoints.

use crate::memory::Bound;
use raft::{Index, Machine, Position, Term};
use server::coordinator::CoordinatorMachine;
use server::metadata::{MetadataMachine, Software};
use server::partition::{PartitionMachine, Replicated};
use storage::codec::VALUE_BYTES_MAX;

/// A command costs its value, what it changes, and the answer; and the codec reserves what a text says that it has.
const COMMAND: Bound = Bound { per_byte: 2000, besides: VALUE_BYTES_MAX + (8 << 20) };

/// Commands of the metadata, each behind its length.
pub fn metadata(input: &[u8]) {
    fold(input, || MetadataMachine::new(Software::here(u32::MAX)).0);
}

/// Commands of a coordinator of consumer groups, each behind its length.
pub fn coordinator(input: &[u8]) {
    fold(input, || CoordinatorMachine::new().0);
}

/// Commands of a partition, each behind its length.
pub fn partition(input: &[u8]) {
    fold(input, || PartitionMachine::new(Replicated::default()));
}

/// Checkpoints, behind the number of their machine: what was restored is stored as the same.
pub fn checkpoints(input: &[u8]) {
    let Some((number, state)) = input.split_first() else { return };
    match number % 3 {
        0 => restore(state, || MetadataMachine::new(Software::here(u32::MAX)).0),
        1 => restore(state, || CoordinatorMachine::new().0),
        _ => restore(state, || PartitionMachine::new(Replicated::default())),
    }
}

fn fold<M: Machine>(mut input: &[u8], new: impl Fn() -> M) {
    let mut machine = new();
    let at = |index| Position::new(Term::new(1), Index::new(index));
    let mut index = 0;
    while let Some((length, rest)) = input.split_first_chunk::<2>() {
        let (command, rest) =
            rest.split_at(usize::from(u16::from_le_bytes(*length)).min(rest.len()));
        input = rest;
        // One that cannot be read changes nothing, and stops the node that has it.
        drop(COMMAND.hold(command.len(), || machine.apply(at(index), command)));
        index += 1;
    }
    let state = machine.checkpoint();
    let mut other = new();
    other.restore(&state).expect("its own checkpoint can be read");
    assert_eq!(other.checkpoint(), state);
}

fn restore<M: Machine>(state: &[u8], new: impl Fn() -> M) {
    let mut machine = new();
    if COMMAND.hold(state.len(), || machine.restore(state)).is_ok() {
        let stored = machine.checkpoint();
        let mut other = new();
        other.restore(&stored).expect("its own checkpoint can be read");
        assert_eq!(other.checkpoint(), stored);
    }
}
