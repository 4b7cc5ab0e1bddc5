use super::super::machine::{Entry, PartitionMachine};
use super::super::{OpenTransaction, PartitionState, PartitionTransactions};
use super::*;
use crate::transaction::{ProducerEpoch, TransactionalId};
use protocol::batch::{Compression, Decision, Record, RecordBatch};
use raft::Machine;
use std::cell::Cell;
use storage::{Header, Offset, Position, State, Term};

/// Each word is an entry of the producer with that digit: `o`pen, `b`atch, `c`ommit or `a`bort.
const HISTORIES: [&str; 3] = [
    "o1 b1 c1 o1 b1 a1 o1 b1 b1 c1 o1 b1 c1 o1 b1",
    "o1 b1 o2 b2 b1 a1 c2 o2 b2 o1 b1 c1 a2 o2 b2 c2",
    "o1 b1 o2 b2 a2 o2 b2 c2 b1 o2 b2 a1 o1 b1 b2",
];

fn log_of(history: &str) -> Vec<StoredEntry> {
    let mut base_offset = Offset::ZERO;
    let entry = |(index, word): (u64, &str)| {
        let id = word[1..].parse().unwrap();
        let batch = match &word[..1] {
            "b" => {
                let batch = RecordBatch::build(&[Record::default()], Compression::None);
                Some(batch.with_producer(id, 0, index.try_into().unwrap()).into_transactional())
            }
            "c" => Some(RecordBatch::marker(id, 0, Decision::Commit, 0)),
            "a" => Some(RecordBatch::marker(id, 0, Decision::Abort, 0)),
            _ => None,
        };
        let open = Entry::Open(OpenTransaction {
            id: TransactionalId::new(word).unwrap(),
            producer: ProducerEpoch { id, epoch: 0 },
            serial: index + 1,
            opened_at_ms: 0,
            first_offset: None,
        });
        let header = Header {
            position: Position::new(Term::new(1), Index::new(index)),
            kind: if batch.is_some() { EntryKind::Data } else { EntryKind::Command },
            base_offset,
            record_count: batch.is_some().into(),
            max_timestamp: 0,
            payload_len: 0,
        };
        base_offset = header.next_offset();
        let payload = batch.map_or(storage::codec::encode(&open).into(), RecordBatch::into_bytes);
        StoredEntry { header, payload }
    };
    (0..).zip(history.split(' ')).map(entry).collect()
}

struct Replayed {
    state: Arc<PartitionState>,
    captured: Captured,
    aborts: AbortIndex,
}

fn replay(store: &State, group: GroupId, log: &[StoredEntry]) -> Replayed {
    let transactions = PartitionTransactions::new(store.clone(), group);
    let state = Arc::new(PartitionState::new(Arc::new(transactions)));
    let mut machine = PartitionMachine::sharing(Arc::clone(&state));
    let mut captured = Captured::default();
    for StoredEntry { header, payload } in log {
        assert_eq!(header.base_offset, captured.next_offset);
        captured.next_offset = header.next_offset();
        if header.kind == EntryKind::Command {
            machine.apply(header.position, payload).unwrap();
        } else if protocol::batch::is_control(payload) {
            let marker = RecordBatch::stored(payload.clone()).unwrap();
            machine.marker(header.position, header.base_offset, &marker).unwrap();
        } else {
            machine.data(header.position, header.base_offset, payload);
        }
    }
    captured.machine = machine.checkpoint();
    let aborts = AbortIndex::new(store.clone(), group, u64::MAX, Arc::default());
    Replayed { state, captured, aborts }
}

impl Replayed {
    /// Returns `None` while the batch's transaction is open.
    fn is_committed(&self, producer: i64, offset: u64) -> Option<bool> {
        let transactions = &self.state.transactions;
        let is_aborted = transactions.abort_lookup()(producer, offset).unwrap();
        (!transactions.is_open_at(producer, offset)).then_some(!is_aborted)
    }
}

#[test]
fn a_replay_of_stand_ins_shows_no_aborted_record_and_hides_only_named_ones() {
    let dir = tempfile::tempdir().unwrap();
    let store = State::open(dir.path()).unwrap();
    let groups = Cell::new(0);
    let replay = |log: &[_]| replay(&store, GroupId::new(groups.replace(groups.get() + 1)), log);
    for history in HISTORIES {
        let log = log_of(history);
        let (original, unapplied) = (replay(&log), replay(&[]));
        let evidence = [
            ("a checkpoint", Some(&original.captured), &original.aborts),
            ("the aborts", None, &original.aborts),
            ("nothing", None, &unapplied.aborts),
        ];
        let holes = (0..log.len()).flat_map(|last| (0..=last).map(move |first| (first, last)));
        for ((first, last), (known, after, aborts)) in
            holes.flat_map(|it| evidence.map(|e| (it, e)))
        {
            let case = format!("{history} without {first} to {last}, knowing {known}");
            let (from, to) = (log[first].header, log[last].header);
            let entries = from.position.index.get()..to.position.index.next().get();
            let hole = Filling::new(entries, from.base_offset.get()..to.next_offset().get(), None);
            let mut survey = Survey::new(&Captured::default(), vec![hole]).unwrap();
            let intact = || log[..first].iter().chain(&log[last + 1..]);
            intact().try_for_each(|entry| survey.follow(entry)).unwrap();
            let hole = survey.finish(after, aborts).unwrap().remove(0);
            assert!(after.is_none() || (hole.doubts.is_empty() && !hole.is_overfull), "{case}");
            if hole.is_overfull {
                continue;
            }
            let mut patched = log.clone();
            patched.splice(
                first..=last,
                hole.stand_ins(|index| Position::new(Term::new(1), index), None)
                    .map(Result::unwrap),
            );
            let replayed = replay(&patched);
            for entry in intact().filter(|it| it.header.kind == EntryKind::Data) {
                let batch = RecordBatch::stored(entry.payload.clone()).unwrap();
                let (id, offset) = (batch.producer_id(), entry.header.base_offset.get());
                let [was, is] = [&original, &replayed].map(|state| state.is_committed(id, offset));
                let is_named = hole.doubts.iter().any(|it| it.contains(&format!("producer {id} ")));
                let is_right = batch.is_control() || is == was || (is_named && is != Some(true));
                assert!(is_right, "{case}: offset {offset} was {was:?}, and is {is:?}");
            }
        }
    }
}
