//! For any log and any hole, healing restores the state of a replay, and a discard shows every kind
//! of reader the same committed records. The logs are stored by both engines.

use super::aborts::AbortIndex;
use super::isolation::tests::delivered;
use super::isolation::{ReadView, hide_batches, list_aborts};
use super::losses::Adoption;
use super::machine::{Entry, PartitionMachine, transactions_in};
use super::stand_ins::DamagedReplica;
use super::{OpenTransaction, PartitionState, PartitionTransactions};
use crate::transaction::{ProducerEpoch, TransactionalId};
use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use protocol::batch::{Compression, Decision, Record, RecordBatch, is_control};
use raft::{Captured, Machine};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use storage::disk::RealDisk;
use storage::engine::segment::{HEADER_BYTES, frame_bytes};
use storage::pack::{self, PackIndex, PackSummary};
use storage::{
    EngineKind, EntryKind, GroupId, Index, Offset, Position, Store, StoreOptions, StoredEntry,
    Term, codec,
};

const GROUP: GroupId = GroupId::new(1);
const ALL: Range<Index> = Index::ZERO..Index::new(u64::MAX);

#[derive(Debug, Clone, Copy)]
enum Step {
    /// A batch in the transaction of this producer, which begins with it if none is open.
    Write(i64),
    End(i64, Decision),
    /// A batch of an idempotent producer, which is also how an idempotency key is stored.
    Idempotent(i64),
    Trim,
    /// Packs the batches so far, if no transaction has begun.
    Repack,
}

fn to_u64(count: usize) -> u64 {
    count.try_into().unwrap()
}

fn step() -> impl Strategy<Value = Step> {
    let producer = || prop_oneof![3 => Just(1), 1 => Just(2)];
    let decision = prop_oneof![2 => Just(Decision::Abort), 1 => Just(Decision::Commit)];
    prop_oneof![
        9 => producer().prop_map(Step::Write),
        4 => (producer(), decision).prop_map(|(id, decision)| Step::End(id, decision)),
        2 => (10..13_i64).prop_map(Step::Idempotent),
        1 => Just(Step::Trim),
    ]
}

/// Returns the kind and the payload of each entry. All transactions end.
fn entries_of(steps: &[Step]) -> Vec<(EntryKind, Bytes)> {
    let mut entries = vec![(EntryKind::Blank, Bytes::new())];
    let mut batches: Vec<RecordBatch> = Vec::new();
    let mut open = BTreeSet::new();
    let mut sequences = BTreeMap::new();
    let ends = [1, 2].map(|id| Step::End(id, Decision::Commit));
    for step in steps.iter().copied().chain(ends) {
        let (index, offset) = (to_u64(entries.len()), to_u64(batches.len()));
        let mut batch_of = |id| {
            let sequence = sequences.entry(id).and_modify(|sequence| *sequence += 1).or_insert(0);
            RecordBatch::build(&[Record::default()], Compression::None)
                .with_producer(id, 0, *sequence)
        };
        let batch = match step {
            Step::Write(id) => {
                if open.insert(id) {
                    let open = OpenTransaction {
                        id: TransactionalId::new(&id.to_string()).unwrap(),
                        producer: ProducerEpoch { id, epoch: 0 },
                        serial: index,
                        opened_at_ms: 0,
                        first_offset: None,
                    };
                    entries.push((EntryKind::Command, codec::encode(&Entry::Open(open)).into()));
                }
                batch_of(id).into_transactional()
            }
            Step::End(id, decision) if open.remove(&id) => RecordBatch::marker(id, 0, decision, 0),
            Step::Idempotent(id) => batch_of(id),
            Step::Trim => {
                entries.push((EntryKind::Trim, (offset / 4).to_be_bytes().to_vec().into()));
                continue;
            }
            Step::Repack if offset > 0 && !batches.iter().any(RecordBatch::is_transactional) => {
                let packs = vec![PackSummary::new(Index::new(index), &batches, None)];
                let packs = PackIndex::new(Offset::ZERO, packs, vec![(Term::new(1), Offset::ZERO)]);
                entries.push((EntryKind::Trim, pack::encode(&batches)));
                entries.push((EntryKind::Trim, packs.unwrap().encode()));
                continue;
            }
            Step::End(..) | Step::Repack => continue,
        };
        batches.push(batch.with_base_offset(offset.cast_signed()));
        entries.push((EntryKind::Data, batches.last().unwrap().clone().into_bytes()));
    }
    entries
}

fn open(dir: &Path, engine: EngineKind) -> Store {
    let (dir, disk) = (dir.to_owned(), Arc::new(RealDisk));
    Store::open(StoreOptions { dir, engine, disk, segment_bytes: 1 << 16, tail_cache_bytes: 0 })
        .unwrap()
}

fn stored(store: &Store) -> Vec<StoredEntry> {
    store.intact_entries(GROUP, ALL).map(Result::unwrap).collect()
}

/// A replica that has applied a log.
struct Replayed {
    machine: PartitionMachine,
    aborts: AbortIndex,
    captured: Captured,
    log_start: u64,
}

/// Applies a log, and keeps its index of aborts under `group`.
fn replay(store: &Store, group: u64, log: &[StoredEntry]) -> Replayed {
    let (rows, group) = (store.state().clone(), GroupId::new(group));
    let transactions = Arc::new(PartitionTransactions::new(rows.clone(), group));
    let mut machine = PartitionMachine::sharing(Arc::new(PartitionState::new(transactions)));
    let (mut captured, mut log_start) = (Captured::default(), 0);
    for StoredEntry { header, payload } in log {
        assert_eq!(
            (header.position.index, header.base_offset),
            (captured.next_index, captured.next_offset)
        );
        (captured.next_index, captured.next_offset) =
            (header.position.index.next(), header.next_offset());
        match header.kind {
            EntryKind::Command => drop(machine.apply(header.position, payload).unwrap()),
            EntryKind::Data if is_control(payload) => {
                let marker = RecordBatch::stored(payload.clone()).unwrap();
                machine.marker(header.position, header.base_offset, &marker).unwrap();
            }
            EntryKind::Data => machine.data(header.position, header.base_offset, payload),
            EntryKind::Trim => {
                log_start = log_start.max(payload[..].try_into().map_or(0, u64::from_be_bytes));
            }
            EntryKind::Blank | EntryKind::Membership => {}
        }
    }
    captured.machine = machine.checkpoint();
    Replayed {
        machine,
        aborts: AbortIndex::new(rows, group, u64::MAX, Arc::default()),
        captured,
        log_start,
    }
}

impl Replayed {
    /// Returns the offsets that readers of committed records get, through Kafka and through HTTP.
    fn read(&self, log: &[StoredEntry]) -> Vec<u64> {
        let data = log.iter().filter(|it| it.header.kind == EntryKind::Data);
        let mut raw: Vec<_> =
            data.map(|it| RecordBatch::stored(it.payload.clone()).unwrap()).collect();
        // Readers wait at an open transaction, until its coordinator has ended it.
        let (open, _) = transactions_in(&self.captured.machine).unwrap();
        for OpenTransaction { producer, first_offset, .. } in open {
            let first = first_offset.map_or(i64::MAX, u64::cast_signed);
            raw.retain(|it| it.producer_id() != producer.id || it.base_offset() < first);
        }
        let mut filtered = raw.clone();
        let aborted = self.aborts.overlapping(0..self.captured.next_offset.get()).unwrap();
        hide_batches(&mut filtered, &aborted, ReadView::COMMITTED);
        let listed = list_aborts(&mut raw, aborted);
        let offsets = delivered(&filtered, &[]);
        assert_eq!(delivered(&raw, &listed), offsets, "a Kafka client gets other records");
        offsets
    }
}

/// Destroys entries of a closed log.
fn destroy(dir: &Path, engine: EngineKind, log: &[StoredEntry], lost: &Range<usize>) {
    if engine == EngineKind::Sled {
        let tree = sled::open(dir.join("entries")).unwrap().open_tree("entries").unwrap();
        let key = |index: usize| [GROUP.get(), to_u64(index)].map(u64::to_be_bytes).concat();
        for row in tree.range(key(lost.start)..key(lost.end)) {
            tree.remove(row.unwrap().0).unwrap();
        }
        tree.flush().unwrap();
        return;
    }
    let bytes = |entries: &[StoredEntry]| {
        entries.iter().map(|it| frame_bytes(it.header.payload_len)).sum::<u64>()
    };
    let path = dir.join(format!("segments/{GROUP}/{:020}.log", 0));
    let zeros = vec![0; bytes(&log[lost.clone()]).try_into().unwrap()];
    let file = std::fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(&zeros, HEADER_BYTES + bytes(&log[..lost.start])).unwrap();
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Repair {
    Heal,
    /// A discard on a replica that has applied the entries, or on one that has not.
    Discard {
        was_applied: bool,
    },
}

fn check(
    engine: EngineKind,
    steps: &[Step],
    (first, count): (prop::sample::Index, usize),
    repair: Repair,
) {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), engine);
    let log = store.log(GROUP).unwrap();
    let entry = |(index, (kind, payload))| storage::Entry {
        position: Position::new(Term::new(1), Index::new(index)),
        kind,
        payload,
    };
    log.append((0..).zip(entries_of(steps)).map(entry).collect(), Box::new(drop)).unwrap();
    log.sync().unwrap();
    let original = stored(&store);
    if let Some(index) = original.iter().rfind(|it| pack::is_index(it.header.kind, &it.payload)) {
        log.activate_packs(index.header.position).unwrap();
    }
    store.close().unwrap();
    drop((log, store));
    let first = 1 + first.index(original.len() - 1);
    destroy(dir.path(), engine, &original, &(first..original.len().min(first + count)));

    let store = open(dir.path(), engine);
    let was_applied = repair == Repair::Discard { was_applied: true };
    let mut before = replay(&store, if was_applied { GROUP.get() } else { 2 }, &original);
    let committed = before.read(&original);
    stored(&store);
    let damage = store.damage(GROUP).unwrap();
    assert!(!damage.holes.is_empty() && damage.tail.is_none(), "{damage:?}");
    let (running, membership) = (was_applied.then(|| before.captured.clone()), Bytes::new());
    let replica = DamagedReplica {
        store: store.clone(),
        group: GROUP,
        damage,
        running,
        packs: None,
        membership,
        is_moving: false,
        has_queues: false,
    };
    let planned = replica.plan(|_| true).unwrap();
    if repair != Repair::Heal && planned.iter().any(|it| it.filling.is_overfull) {
        return assert!(!was_applied, "a replica that knows all outcomes cannot discard");
    }
    for (hole, planned) in replica.damage.holes.iter().zip(&planned) {
        let stand_ins = planned.filling.stand_ins(|it| hole.stand_in(it).header.position, None);
        let copies = original.iter().filter(|it| hole.entries.contains(&it.header.position.index));
        let mut patch = store.patch(GROUP, hole.segment).unwrap();
        patch
            .add(if repair == Repair::Heal {
                copies.cloned().collect()
            } else {
                stand_ins.map(Result::unwrap).collect()
            })
            .unwrap();
        patch.finish().unwrap();
    }
    store.log(GROUP).expect("the repaired log opens");
    let filled = stored(&store);
    let after = replay(&store, 3, &filled);
    let found = after.read(&filled);
    if repair == Repair::Heal {
        assert_eq!((&filled, found, after.log_start), (&original, committed, before.log_start));
        return assert_eq!(after.captured.machine, before.captured.machine);
    }
    assert!(found.iter().all(|it| committed.contains(it)), "an aborted record is visible");
    let is_lost = |it: &u64| planned.iter().any(|hole| hole.filling.offsets.contains(it));
    let has_doubts = planned.iter().any(|it| !it.filling.doubts.is_empty());
    assert!(
        has_doubts || committed.iter().all(|it| found.contains(it) || is_lost(it)),
        "a record is hidden"
    );
    if was_applied {
        assert_eq!(
            (has_doubts, before.read(&filled)),
            (false, found.clone()),
            "the replicas differ"
        );
        let Captured { next_index: index, next_offset, machine: state, .. } =
            after.captured.clone();
        let adoption =
            Adoption { index, next_offset: next_offset.get(), state, discarded: Vec::new() };
        let (position, command) =
            (Position::new(Term::new(1), index), codec::encode(&Entry::Adopt(adoption)));
        let mut leader = after.machine;
        for machine in [&mut before.machine, &mut leader] {
            machine.apply(position, &command).unwrap();
        }
        assert_eq!(
            (before.machine.comparable_state(), before.read(&filled)),
            (leader.comparable_state(), found)
        );
    }
}

fn check_logs(engine: EngineKind, cases: u32) {
    let packed = (1..4_usize)
        .prop_map(|count| [vec![Step::Idempotent(10); count], vec![Step::Repack]].concat());
    let start = prop_oneof![2 => Just(vec![Step::Idempotent(10)]), 1 => packed];
    let discard = |was_applied| Just(Repair::Discard { was_applied });
    let repair = prop_oneof![1 => Just(Repair::Heal), 3 => discard(true), 2 => discard(false)];
    let inputs = (
        start,
        prop::collection::vec(step(), 8..30),
        (any::<prop::sample::Index>(), 1..6_usize),
        repair,
    );
    let config = Config { max_shrink_iters: 200, ..Config::with_cases(cases) };
    let mut runner =
        TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::default()));
    let run = |(start, steps, hole, repair): (Vec<Step>, Vec<Step>, _, _)| {
        check(engine, &[start, steps].concat(), hole, repair);
        Ok(())
    };
    runner.run(&inputs, run).unwrap();
}

#[test]
fn a_repaired_segment_gives_the_state_and_the_records_of_a_replay() {
    check_logs(EngineKind::Segment, 300);
}

#[test]
fn a_repaired_sled_log_gives_the_state_and_the_records_of_a_replay() {
    check_logs(EngineKind::Sled, 60);
}
