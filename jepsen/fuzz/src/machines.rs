//! Fuzzes the replicated state machines with log commands and checkpoints.

use crate::memory::MemoryBound;
use raft::{Index, Machine, Position, Term};
use server_core::coordinator::CoordinatorMachine;
use server_core::metadata::{MetadataMachine, Software};
use server_core::partition::PartitionMachine;
use std::sync::Arc;
use storage::codec::VALUE_BYTES_MAX;

/// The memory bound for a command: its decoded value, the state change and the response. The codec
/// also preallocates the declared length of a string.
const COMMAND_BOUND: MemoryBound =
    MemoryBound { per_byte: 2000, fixed: VALUE_BYTES_MAX + (8 << 20) };

/// Applies length-prefixed commands to the metadata state machine.
pub fn metadata(input: &[u8]) {
    apply_commands(input, || MetadataMachine::new(Software::current(u32::MAX)).0);
}

/// Applies length-prefixed commands to the state machine of a group coordinator.
pub fn coordinator(input: &[u8]) {
    apply_commands(input, || CoordinatorMachine::new().0);
}

/// Applies length-prefixed commands to the state machine of a partition.
pub fn partition(input: &[u8]) {
    apply_commands(input, || PartitionMachine::sharing(Arc::default()));
}

/// Checks that a restored checkpoint round-trips. The first byte selects the state machine.
pub fn checkpoints(input: &[u8]) {
    let Some((selector, state)) = input.split_first() else { return };
    match selector % 3 {
        0 => check_restore(state, || MetadataMachine::new(Software::current(u32::MAX)).0),
        1 => check_restore(state, || CoordinatorMachine::new().0),
        _ => check_restore(state, || PartitionMachine::sharing(Arc::default())),
    }
}

fn apply_commands<M: Machine>(mut input: &[u8], new_machine: impl Fn() -> M) {
    let mut machine = new_machine();
    let position = |index| Position::new(Term::new(1), Index::new(index));
    let mut index = 0;
    while let Some((length, rest)) = input.split_first_chunk::<2>() {
        let (command, rest) =
            rest.split_at(usize::from(u16::from_le_bytes(*length)).min(rest.len()));
        input = rest;
        // A command that cannot be decoded must not change the state. On a real node, the error
        // stops the node.
        drop(COMMAND_BOUND.enforce(command.len(), || machine.apply(position(index), command)));
        index += 1;
    }
    let state = machine.checkpoint();
    let mut restored = new_machine();
    restored.restore(&state).expect("a machine can restore its own checkpoint");
    assert_eq!(restored.checkpoint(), state);
}

fn check_restore<M: Machine>(state: &[u8], new_machine: impl Fn() -> M) {
    let mut machine = new_machine();
    if COMMAND_BOUND.enforce(state.len(), || machine.restore(state)).is_ok() {
        let checkpoint = machine.checkpoint();
        let mut restored = new_machine();
        restored.restore(&checkpoint).expect("a machine can restore its own checkpoint");
        assert_eq!(restored.checkpoint(), checkpoint);
    }
}
