//! Fuzzes the replicated state machines with log commands and checkpoints.

use crate::memory::Bound;
use raft::{Index, Machine, Position, Term};
use server::coordinator::CoordinatorMachine;
use server::metadata::{MetadataMachine, Software};
use server::partition::{PartitionMachine, Replicated};
use storage::codec::VALUE_BYTES_MAX;

/// The memory bound for a command: its decoded value, the state change and the response. The codec also preallocates
/// the declared length of a string.
const COMMAND: Bound = Bound { per_byte: 2000, besides: VALUE_BYTES_MAX + (8 << 20) };

/// Applies length-prefixed commands to the metadata state machine.
pub fn metadata(input: &[u8]) {
    fold(input, || MetadataMachine::new(Software::here(u32::MAX)).0);
}

/// Applies length-prefixed commands to the state machine of a group coordinator.
pub fn coordinator(input: &[u8]) {
    fold(input, || CoordinatorMachine::new().0);
}

/// Applies length-prefixed commands to the state machine of a partition.
pub fn partition(input: &[u8]) {
    fold(input, || PartitionMachine::new(Replicated::default()));
}

/// Checks that a restored checkpoint round-trips. The first byte selects the state machine.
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
        // A command that cannot be decoded must not change the state. On a real node, the error stops the node.
        drop(COMMAND.hold(command.len(), || machine.apply(at(index), command)));
        index += 1;
    }
    let state = machine.checkpoint();
    let mut other = new();
    other.restore(&state).expect("a machine can restore its own checkpoint");
    assert_eq!(other.checkpoint(), state);
}

fn restore<M: Machine>(state: &[u8], new: impl Fn() -> M) {
    let mut machine = new();
    if COMMAND.hold(state.len(), || machine.restore(state)).is_ok() {
        let stored = machine.checkpoint();
        let mut other = new();
        other.restore(&stored).expect("a machine can restore its own checkpoint");
        assert_eq!(other.checkpoint(), stored);
    }
}
