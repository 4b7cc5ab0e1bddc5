//! Checks that a power cut loses no acknowledged write and never produces a state that the log
//! never had.
//!
//! The segments are on the faulty disk, which loses and tears writes that no barrier covered. The
//! state store's sled database is on the real file system. It is snapshotted after every durable
//! flush and restored at the power cut. Only acknowledgements that arrived before the power cut
//! count.
//!
//! The recovered log must match its state after the last acknowledged operation or a later one, or
//! a state partway through a later append or truncation.

#![allow(clippy::similar_names, reason = "the test compares similar states")]

use crate::logs::{batch, copy_dir, data, options, position};
use bytes::Bytes;
use proptest::prelude::*;
use protocol::batch::RecordBatch;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use storage::disk::FaultyDisk;
use storage::{
    EngineKind, FlushPolicy, GroupId, Header, Index, Log, Marker, Offset, Position, Store,
};

const GROUP: GroupId = GroupId::new(3);

#[derive(Debug, Clone)]
enum Step {
    Append(Vec<usize>),
    Truncate(u8),
    Purge(u8),
    PurgeBeyond,
    /// Removes the records of some batches in the selected sealed segment.
    Rewrite(u8),
    Vote,
    Checkpoint,
    /// Kills and restarts the process. The page cache survives.
    Kill,
    /// Waits for all pending operations, so that some power cuts hit an idle log.
    Wait,
}

fn step() -> impl Strategy<Value = Step> {
    let sizes = prop::collection::vec(prop_oneof![6 => 1_usize..1500, 1 => 4000_usize..9000], 1..8);
    prop_oneof![
        10 => sizes.prop_map(Step::Append),
        2 => any::<u8>().prop_map(Step::Truncate),
        1 => any::<u8>().prop_map(Step::Purge),
        1 => Just(Step::PurgeBeyond),
        3 => any::<u8>().prop_map(Step::Rewrite),
        2 => Just(Step::Vote),
        1 => Just(Step::Checkpoint),
        1 => Just(Step::Kill),
        2 => Just(Step::Wait),
    ]
}

/// The log after an operation, as if nothing had been purged.
#[derive(Debug, Clone, Default)]
struct ModelState {
    entries: BTreeMap<u64, (Header, Bytes)>,
    /// The next index after the operation. `torn_next` is the lowest next index that a torn append
    /// may leave.
    next: u64,
    torn_next: u64,
    next_offset: Offset,
}

/// The state of the simulated machine: whether it has power, and the last acknowledged operation
/// and vote.
#[derive(Default)]
struct Machine {
    powered_off: bool,
    acknowledged: usize,
    vote: u64,
}

struct Harness {
    disk: FaultyDisk,
    policy: FlushPolicy,
    machine: Arc<Mutex<Machine>>,
    store: Option<Store>,
    log: Option<Log>,
    /// The state of the log after each operation, indexed by operation number.
    history: Vec<ModelState>,
    purged: Vec<Option<Marker>>,
    acknowledged_purge: Option<Marker>,
    checkpoint: Option<(Position, Vec<u8>)>,
    vote_count: u64,
    term: u64,
    seed: u64,
    /// Declared last, so that it is dropped last.
    dir: tempfile::TempDir,
}

impl Harness {
    fn new(seed: u64, policy: FlushPolicy) -> Self {
        let mut harness = Self {
            dir: tempfile::tempdir().unwrap(),
            disk: FaultyDisk::new(seed),
            policy,
            machine: Arc::default(),
            store: None,
            log: None,
            history: vec![ModelState::default()],
            purged: vec![None],
            acknowledged_purge: None,
            checkpoint: None,
            vote_count: 0,
            term: 1,
            seed,
        };
        harness.start();
        harness
    }

    fn start(&mut self) {
        let disk = Arc::new(self.disk.clone());
        let store = Store::open(options(self.dir.path(), EngineKind::Segment, disk)).unwrap();
        let state = self.dir.path().join("state");
        let snapshot = self.dir.path().join("picture");
        copy_dir(&state, &snapshot);
        let machine = Arc::clone(&self.machine);
        store.state().after_flush(move || {
            let machine = machine.lock().unwrap();
            if !machine.powered_off {
                copy_dir(&state, &snapshot);
            }
        });
        let log = store.log(GROUP).unwrap();
        log.set_flush(self.policy);
        self.store = Some(store);
        self.log = Some(log);
    }

    fn log(&self) -> &Log {
        self.log.as_ref().unwrap()
    }

    fn current(&self) -> &ModelState {
        self.history.last().unwrap()
    }

    fn first_index(&self) -> u64 {
        self.purged.last().unwrap().map_or(0, |marker| marker.first_kept().get())
    }

    /// Returns a callback that records operation `number` as acknowledged, unless the power is off.
    fn ack_callback(&self, number: usize, vote: Option<u64>) -> storage::CompletionCallback {
        let machine = Arc::clone(&self.machine);
        let is_durable = vote.is_some() || self.policy == FlushPolicy::Always;
        Box::new(move |result| {
            let mut machine = machine.lock().unwrap();
            if machine.powered_off {
                return;
            }
            result.unwrap();
            machine.vote = vote.unwrap_or(machine.vote);
            if is_durable {
                assert!(number >= machine.acknowledged, "out of order");
                machine.acknowledged = number;
            }
        })
    }

    fn step(&mut self, step: &Step) {
        match step {
            Step::Append(sizes) => self.append(sizes),
            Step::Truncate(fraction) => self.truncate(*fraction),
            Step::Purge(fraction) => {
                let first = self.first_index();
                let state = self.current();
                let index = first + (state.next - first) * u64::from(*fraction) / 256;
                if let Some((header, _)) = state.entries.get(&index).filter(|_| index >= first) {
                    let next_offset = header.next_offset();
                    self.purge(Marker { position: header.position, next_offset });
                }
            }
            Step::PurgeBeyond => {
                let next_offset = self.current().next_offset.plus(5);
                let position = position(self.term, self.current().next + 2);
                self.purge(Marker { position, next_offset });
            }
            Step::Rewrite(selector) => self.rewrite(*selector),
            Step::Vote => {
                self.vote_count += 1;
                self.history.push(self.next_state());
                let done = self.ack_callback(self.history.len() - 1, Some(self.vote_count));
                self.log().save_vote(self.vote_count.to_be_bytes().to_vec(), done).unwrap();
            }
            Step::Checkpoint => {
                let Some(last) = self.log().state().last else { return };
                if self.log().state().flushed == Some(last.index) {
                    let bytes = self.vote_count.to_be_bytes().repeat(1000);
                    self.log().put_checkpoint(last, &bytes).unwrap();
                    self.checkpoint = Some((last, bytes));
                }
            }
            Step::Kill => {
                let before = self.log().state();
                self.log = None;
                self.store = None;
                self.start();
                let after = self.log().state();
                assert_eq!((after.last, after.purged), (before.last, before.purged));
            }
            Step::Wait => {
                self.log().sync().unwrap();
                let number = self.history.len() - 1;
                self.machine.lock().unwrap().acknowledged = number;
            }
        }
    }

    fn next_state(&self) -> ModelState {
        let mut state = self.current().clone();
        state.torn_next = state.next;
        state
    }

    fn append(&mut self, sizes: &[usize]) {
        let mut state = self.next_state();
        let mut entries = Vec::new();
        for size in sizes {
            self.seed += 1;
            entries.push(data(
                self.term,
                state.next + entries.len() as u64,
                batch(2, *size, self.seed),
            ));
        }
        // An operation has the same number as the state that it produces.
        let done = self.ack_callback(self.history.len(), None);
        let payloads: Vec<Bytes> = entries.iter().map(|entry| entry.payload.clone()).collect();
        let headers = self.log().append(entries, done).unwrap();
        for (header, payload) in headers.into_iter().zip(payloads) {
            state.next = header.position.index.get() + 1;
            state.next_offset = header.next_offset();
            state.entries.insert(header.position.index.get(), (header, payload));
        }
        self.history.push(state);
        self.purged.push(*self.purged.last().unwrap());
    }

    fn truncate(&mut self, fraction: u8) {
        let mut state = self.next_state();
        let first = self.first_index();
        state.next = first + (state.next - first) * u64::from(fraction) / 255;
        state.torn_next = state.next;
        state.entries.split_off(&state.next);
        let last = state.next.checked_sub(1);
        let last_header =
            last.and_then(|last| state.entries.get(&last)).filter(|_| state.next > first);
        let purged = self.purged.last().unwrap().map(|marker| marker.next_offset);
        let next_offset = last_header.map(|(header, _)| header.next_offset()).or(purged);
        state.next_offset = next_offset.unwrap_or_default();
        self.term += 1;
        self.checkpoint =
            self.checkpoint.take().filter(|(position, _)| position.index.get() < state.next);
        self.log().truncate_after(last.map(Index::new)).unwrap();
        self.history.push(state);
    }

    /// Rewrites a segment as compaction does. The segment is durable before and after, and never
    /// has any other contents.
    fn rewrite(&mut self, selector: u8) {
        self.step(&Step::Wait);
        let ends = self.log().sealed_ends();
        let Some(end) = ends.get(usize::from(selector) % ends.len().max(1)) else { return };
        let mut state = self.next_state();
        self.log()
            .rewrite(end.marker.position.index, &mut |entry| {
                let index = entry.header.position.index.get();
                if (index + u64::from(selector)).is_multiple_of(2) {
                    return Ok(None);
                }
                let batch = RecordBatch::stored(entry.payload.clone()).unwrap();
                let Some(emptied) = batch.retain(1 << 20, |_| false).unwrap() else {
                    return Ok(None);
                };
                let emptied = emptied.into_bytes();
                if let Some((header, payload)) = state.entries.get_mut(&index) {
                    header.max_timestamp = -1;
                    header.payload_len = emptied.len() as u32;
                    *payload = emptied.clone();
                }
                Ok(Some(emptied))
            })
            .unwrap();
        self.history.push(state);
        self.machine.lock().unwrap().acknowledged = self.history.len() - 1;
    }

    fn purge(&mut self, marker: Marker) {
        let mut state = self.next_state();
        if marker.first_kept().get() > state.next {
            state.next = marker.first_kept().get();
            state.torn_next = state.next;
            state.next_offset = marker.next_offset;
        }
        self.history.push(state);
        self.purged.push(Some(marker));
        self.log().purge(marker).unwrap();
        self.acknowledged_purge = Some(marker);
    }

    /// Cuts the power, restarts the store, and compares the recovered log with its history.
    fn power_cut(&mut self) {
        {
            let mut machine = self.machine.lock().unwrap();
            machine.powered_off = true;
            self.disk = self.disk.power_cut();
        }
        self.log = None;
        self.store = None;
        let state = self.dir.path().join("state");
        let snapshot = self.dir.path().join("picture");
        copy_dir(&snapshot, &state);
        self.machine.lock().unwrap().powered_off = false;
        self.start();
        self.check_recovered();
    }

    fn check_recovered(&mut self) {
        let log = self.log.clone().unwrap();
        let state = log.state();
        let first = state.purged.map_or(0, |marker| marker.first_kept().get());
        assert!(self.purged.contains(&state.purged), "the purge point was never requested");
        let acknowledged = self.acknowledged_purge.map(|marker| marker.first_kept().get());
        assert!(first >= acknowledged.unwrap_or(0), "an acknowledged purge is undone");
        let next = state.last.map_or(0, |last| last.index.get() + 1);
        let mut recovered = Vec::new();
        while first + (recovered.len() as u64) < next {
            let from = Index::new(first + recovered.len() as u64);
            recovered.extend(log.entries(from..Index::new(next), usize::MAX).unwrap());
        }
        let acknowledged = self.machine.lock().unwrap().acknowledged;
        let matches = |model: &ModelState, next_min: u64, next_max: u64| {
            // A purge point may be durable before the entries below it.
            let end_matches =
                (next_min..=next_max).contains(&next) || (next == first && next_min <= next);
            end_matches
                && recovered.iter().all(|entry| {
                    let index = entry.header.position.index.get();
                    model.entries.get(&index).is_some_and(|(header, payload)| {
                        *header == entry.header && payload[16..] == entry.payload[16..]
                    })
                })
        };
        let model = &self.history;
        let is_in_history =
            matches(&model[acknowledged], model[acknowledged].next, model[acknowledged].next)
                || (acknowledged + 1..model.len()).any(|number| {
                    let before = &model[number - 1];
                    let after = &model[number];
                    // An interrupted append may leave some of its entries, and an interrupted
                    // truncation some of those that it removes.
                    matches(after, after.torn_next, after.next)
                        || matches(before, after.next, before.next)
                });
        assert!(
            is_in_history,
            "found {first}..{next}, which matches no state of the log since operation {acknowledged}: {:?}",
            self.history.iter().map(|model| (model.torn_next, model.next)).collect::<Vec<_>>()
        );
        self.check_vote_and_checkpoints(&log, next);
        self.reset_history(next, state, &recovered);
    }

    fn check_vote_and_checkpoints(&self, log: &Log, next: u64) {
        let vote = log.vote().unwrap().map_or(0, |v| u64::from_be_bytes(v.try_into().unwrap()));
        let acknowledged = self.machine.lock().unwrap().vote;
        assert!(
            (acknowledged..=self.vote_count).contains(&vote),
            "vote {vote} after {acknowledged}"
        );
        let checkpoints = log.checkpoints().unwrap();
        assert!(
            checkpoints.iter().all(|(position, _)| position.index.get() < next),
            "ahead of the log"
        );
        if let Some((position, bytes)) =
            self.checkpoint.as_ref().filter(|(position, _)| position.index.get() < next)
        {
            assert!(
                checkpoints.contains(&(*position, bytes.clone())),
                "checkpoint {position} is lost"
            );
        }
    }

    fn reset_history(
        &mut self,
        next: u64,
        state: storage::LogState,
        recovered: &[storage::StoredEntry],
    ) {
        let entries = recovered.iter().map(|entry| {
            (entry.header.position.index.get(), (entry.header, entry.payload.clone()))
        });
        let next_offset = state.next_offset;
        self.history =
            vec![ModelState { entries: entries.collect(), next, torn_next: next, next_offset }];
        self.purged = vec![state.purged];
        self.checkpoint = None;
        self.term += 1;
        let mut machine = self.machine.lock().unwrap();
        machine.acknowledged = 0;
        machine.vote = self.vote_count;
        drop(machine);
        // Store a new vote, so that the stored vote is known from here on.
        self.step(&Step::Vote);
        self.step(&Step::Wait);
    }
}

fn check_power_cuts(seed: u64, policy: FlushPolicy, rounds: &[Vec<Step>]) {
    let mut harness = Harness::new(seed, policy);
    for round in rounds {
        for step in round {
            harness.step(step);
        }
        harness.power_cut();
    }
}

fn rounds() -> impl Strategy<Value = Vec<Vec<Step>>> {
    prop::collection::vec(prop::collection::vec(step(), 1..16), 1..4)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, max_shrink_iters: 300, ..ProptestConfig::default() })]

    #[test]
    fn acknowledged_entries_survive_power_cuts(seed: u64, rounds in rounds()) {
        check_power_cuts(seed, FlushPolicy::Always, &rounds);
    }

    #[test]
    fn entries_covered_by_a_vote_or_sync_survive_under_any_flush_policy(seed: u64, rounds in rounds()) {
        check_power_cuts(seed, FlushPolicy::Os, &rounds);
    }
}
