//! Checks the invariants under random entries, and pins the constants that decide how entries are
//! applied.

use super::*;
use crate::compaction::Goal;
use crate::invariants::testing::assert_detects;
use crate::partition::PartitionTransactions;
use crate::transaction::{ProducerEpoch, TransactionalId};
use proptest::prelude::*;
use protocol::batch::{Compression, Decision, HEADER_BYTES};
use raft::{GroupId, Watermark};
use storage::codec::{decode, encode};
use storage::{Index, State, Term};

const POSITION: Position = Position::new(Term::new(1), Index::ZERO);

/// A state machine and the end of its log.
struct Replica {
    machine: PartitionMachine,
    end: u64,
}

impl Replica {
    fn new(transactions: PartitionTransactions) -> Self {
        let state = Arc::new(PartitionState::new(Arc::new(transactions)));
        Self { machine: PartitionMachine::sharing(state), end: 0 }
    }

    fn apply(&mut self, entry: &Entry) {
        self.machine.apply(POSITION, &encode(entry)).unwrap();
    }

    fn open(&mut self, producer_id: i64) {
        self.apply(&Entry::Open(OpenTransaction {
            id: TransactionalId::new("t").unwrap(),
            producer: ProducerEpoch { id: producer_id, epoch: 0 },
            serial: self.end,
            opened_at_ms: 0,
            first_offset: None,
        }));
    }

    fn write(&mut self, producer_id: i64, sequence: i32) {
        let batch = RecordBatch::build(&[batch::Record::default()], Compression::None);
        let batch = batch.with_producer(producer_id, 0, sequence).into_transactional().into_bytes();
        self.machine.data(POSITION, Offset::new(self.end), &batch[..HEADER_BYTES]);
        self.end += 1;
    }

    fn mark(&mut self, producer_id: i64, decision: Decision) {
        let marker = RecordBatch::marker(producer_id, 0, decision, 0);
        self.machine.marker(POSITION, Offset::new(self.end), &marker).unwrap();
        self.end += 1;
    }

    fn compact(&mut self, upto: u64, tombstones_below: u64) {
        let goal =
            Goal { upto: Offset::new(upto), tombstones_below: Offset::new(tombstones_below) };
        self.apply(&Entry::Compact(Compact { goal, at_ms: 0 }));
    }

    fn last_stable_offset(&self) -> u64 {
        let watermark = Watermark::new(Offset::ZERO, Offset::new(self.end), None);
        self.machine.state.transactions.last_stable_offset(&watermark)
    }
}

fn with_open_transaction() -> Replica {
    let mut replica = Replica::new(PartitionTransactions::default());
    replica.open(7);
    replica.write(7, 0);
    replica
}

fn corrupt_goal(machine: &mut PartitionMachine) {
    let goal = Goal { upto: Offset::ZERO, tombstones_below: Offset::new(1) };
    let waiting: Vec<(Offset, i64)> = Vec::new();
    *machine.state.compactions.lock() = decode(&encode(&(goal, waiting))).unwrap();
}

#[test]
fn a_corrupt_partition_is_detected() {
    assert_detects(
        || with_open_transaction().machine,
        PartitionMachine::check_invariants,
        &[
            ("7 can be evicted", |machine| machine.state.producers.set_in_transaction(7, false)),
            ("8 is pinned", |machine| machine.state.producers.set_in_transaction(8, true)),
            ("tombstones are removed", corrupt_goal),
        ],
    );
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "producer 7 can be evicted")]
fn an_apply_checks_the_invariants() {
    let mut replica = with_open_transaction();
    replica.machine.state.producers.set_in_transaction(7, false);
    replica.write(7, 1);
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "tombstones are removed")]
fn a_restore_checks_the_invariants() {
    let mut machine = with_open_transaction().machine;
    corrupt_goal(&mut machine);
    machine.restore(&machine.checkpoint()).unwrap();
}

#[test]
fn a_copied_marker_does_not_unpin_a_producer_with_an_open_transaction() {
    let mut replica = with_open_transaction();
    replica.write(7, COPIED_SEQUENCE);
    replica.mark(7, Decision::Commit);
    assert_eq!(replica.machine.state.producers.pinned().len(), 1);
}

#[test]
fn any_entries_keep_the_invariants_and_never_lower_the_last_stable_offset() {
    let dir = tempfile::tempdir().unwrap();
    let store = State::open(dir.path()).unwrap();
    let steps = prop::collection::vec((0..8_u8, 0..3_i64, 0..40_u64), 1..80);
    proptest!(ProptestConfig::with_cases(64), |(steps in steps)| {
        let mut replica = Replica::new(PartitionTransactions::new(store.clone(), GroupId::new(1)));
        for (kind, producer_id, offset) in steps {
            let stable = replica.last_stable_offset();
            match kind {
                0 => replica.open(producer_id),
                1 => replica.write(producer_id, 0),
                2 => replica.write(producer_id, COPIED_SEQUENCE),
                3 => replica.mark(producer_id, Decision::Commit),
                4 => replica.mark(producer_id, Decision::Abort),
                5 => replica.apply(&Entry::CommitCopied { below: offset.min(replica.end) }),
                6 => replica.compact(stable, offset),
                _ => {
                    replica.machine.restore(&replica.machine.checkpoint()).unwrap();
                    prop_assert_eq!(replica.last_stable_offset(), stable);
                }
            }
            prop_assert_eq!(replica.machine.check_invariants(), Ok(()));
            prop_assert!(replica.last_stable_offset() >= stable);
        }
    });
}

#[test]
fn a_chain_of_up_to_16_copied_transactions_holds_back_the_last_stable_offset() {
    for (length, stable) in [(16, 0), (17, 1)] {
        let mut replica = Replica::new(PartitionTransactions::default());
        for producer_id in 0..length {
            replica.write(producer_id, -1);
        }
        replica.mark(0, Decision::Commit);
        assert_eq!(replica.last_stable_offset(), stable);
    }
}

#[test]
fn at_most_16_compactions_wait_for_their_tombstones_to_expire() {
    let mut replica = Replica::new(PartitionTransactions::default());
    for upto in 1..=17 {
        replica.compact(upto, 0);
        let stored = encode(&replica.machine.state.compactions.snapshot());
        let (_, waiting): (Goal, Vec<(Offset, i64)>) = decode(&stored).unwrap();
        assert_eq!(u64::try_from(waiting.len()), Ok(upto.min(16)));
    }
}

#[test]
fn a_replica_opens_more_transactions_than_it_would_admit_as_the_leader() {
    let mut replica = Replica::new(PartitionTransactions::default());
    let count = OPEN_TRANSACTIONS_MAX + 1;
    for producer_id in (0..).take(count) {
        replica.open(producer_id);
    }
    assert_eq!(replica.machine.state.transactions.open().len(), count);
}
