//! Cuts the power while many logs are written, synced, truncated and purged concurrently.
//!
//! The tasks run either in a random order that the seed fixes, or on the threads of a store that
//! believes it has 32 cores. Every acknowledged entry and vote must survive, no truncated entry may
//! return behind one, and the callbacks of a log must come in order.

use crate::logs::{batch, copy_dir, data, options};
use parking_lot::Mutex;
use proptest::prelude::*;
use proptest::sample::Index as Choice;
use std::sync::Arc;
use std::time::Instant;
use storage::disk::FaultyDisk;
use storage::{
    CommitCycles, CommitStep, CompletionCallback, EngineKind, FlushPolicy, GroupId, Index, Log,
    SpaceOptions, Store, StoreMemory,
};

#[derive(Debug, Clone)]
enum Action {
    Append(usize),
    /// Appends a small entry to every log.
    AppendToAll,
    Vote,
    Truncate(u64),
    Purge,
    /// Runs some of the steps of the started tasks.
    Run(Vec<Choice>),
}

fn actions() -> impl Strategy<Value = Vec<(Choice, Action)>> {
    let action = prop_oneof![
        20 => (1_usize..300).prop_map(Action::Append),
        12 => (1200_usize..5000).prop_map(Action::Append),
        2 => Just(Action::AppendToAll),
        2 => Just(Action::Vote),
        2 => (1_u64..6).prop_map(Action::Truncate),
        1 => Just(Action::Purge),
        40 => prop::collection::vec(any::<Choice>(), 1..8).prop_map(Action::Run),
    ];
    prop::collection::vec((any::<Choice>(), action), 1..400)
}

/// What a log was told, and what it has promised.
#[derive(Default)]
struct Promises {
    /// The term of each entry, which is unique and also determines its contents.
    entries: Vec<(u64, usize)>,
    /// The number of entries that must survive.
    acknowledged: usize,
    vote: u64,
    completed_term: u64,
}

#[derive(Default)]
struct Machine {
    is_off: bool,
    logs: Vec<Promises>,
}

struct Harness {
    logs: Vec<Log>,
    store: Store,
    cycles: Option<CommitCycles>,
    steps: Vec<CommitStep>,
    machine: Arc<Mutex<Machine>>,
    term: u64,
}

impl Harness {
    fn open(dir: &std::path::Path, disk: &FaultyDisk, logs: u64, has_threads: bool) -> Self {
        let options = options(dir, EngineKind::Segment, Arc::new(disk.clone()));
        let space = SpaceOptions { reserve: Some(0), ..SpaceOptions::default() };
        let (store, cycles) = if has_threads {
            (Store::open_within(options, space, StoreMemory::MAX, 32).unwrap(), None)
        } else {
            let (store, cycles) = Store::open_stepped(options, space, Instant::now, || ()).unwrap();
            (store, Some(cycles))
        };
        let promises = (0..logs).map(|_| Promises::default()).collect();
        let machine = Arc::new(Mutex::new(Machine { is_off: false, logs: promises }));
        let logs: Vec<_> = (0..logs).map(|id| store.log(GroupId::new(id)).unwrap()).collect();
        logs[0].set_flush(FlushPolicy::Os);
        Self { logs, store, cycles, steps: Vec::new(), machine, term: 0 }
    }

    /// Returns the callback of the current operation, which promises the first `count` entries.
    fn callback(&self, log: usize, count: usize, is_vote: bool) -> CompletionCallback {
        let (machine, term) = (Arc::clone(&self.machine), self.term);
        Box::new(move |result| {
            let mut machine = machine.lock();
            if machine.is_off {
                return;
            }
            result.unwrap();
            let promises = &mut machine.logs[log];
            assert!(std::mem::replace(&mut promises.completed_term, term) < term, "out of order");
            // Entries of later terms have replaced truncated ones.
            let unchanged = promises.entries.iter().take(count).take_while(|entry| entry.0 <= term);
            let unchanged = unchanged.count();
            // Log 0 does not flush its appends.
            if is_vote || log > 0 {
                promises.acknowledged = promises.acknowledged.max(unchanged);
            }
            promises.vote = if is_vote { term } else { promises.vote };
        })
    }

    fn act(&mut self, log: usize, action: &Action) {
        self.term += 1;
        let count = self.machine.lock().logs[log].entries.len();
        match action {
            Action::Append(bytes) => {
                self.machine.lock().logs[log].entries.push((self.term, *bytes));
                let entry = data(self.term, count as u64, batch(1, *bytes, self.term));
                self.logs[log].append(vec![entry], self.callback(log, count + 1, false)).unwrap();
            }
            Action::AppendToAll => {
                for log in 0..self.logs.len() {
                    self.act(log, &Action::Append(50));
                }
            }
            Action::Vote => {
                let vote = self.term.to_be_bytes().to_vec();
                self.logs[log].save_vote(vote, self.callback(log, count, true)).unwrap();
            }
            Action::Truncate(entries) => {
                let first = self.logs[log].state().purged.map_or(0, |it| it.first_kept().get());
                let next = (count as u64).saturating_sub(*entries).max(first);
                {
                    let promises = &mut self.machine.lock().logs[log];
                    promises.entries.truncate(next as usize);
                    promises.acknowledged = promises.acknowledged.min(next as usize);
                }
                self.logs[log].truncate_after(Index::new(next).previous()).unwrap();
            }
            Action::Purge => {
                if let Some(end) = self.logs[log].sealed_ends().first() {
                    self.logs[log].purge(end.marker).unwrap();
                }
            }
            Action::Run(choices) => {
                let Some(cycles) = &self.cycles else { return std::thread::yield_now() };
                for choice in choices {
                    self.steps.extend(cycles.start());
                    if !self.steps.is_empty() {
                        cycles.run_step(self.steps.swap_remove(choice.index(self.steps.len())));
                    }
                }
            }
        }
    }
}

fn check(seed: u64, logs: u64, has_threads: bool, actions: &[(Choice, Action)]) {
    let dir = tempfile::tempdir().unwrap();
    let (state, picture) = (dir.path().join("state"), dir.path().join("picture"));
    let disk = FaultyDisk::new(seed);
    let mut harness = Harness::open(dir.path(), &disk, logs, has_threads);
    let machine = Arc::clone(&harness.machine);
    copy_dir(&state, &picture);
    harness.store.state().after_flush({
        let (machine, state, picture) = (Arc::clone(&machine), state.clone(), picture.clone());
        move || {
            let machine = machine.lock();
            if !machine.is_off {
                copy_dir(&state, &picture);
            }
        }
    });
    for (choice, action) in actions {
        // A few logs get most of the operations, so that these overlap.
        harness.act(choice.index(harness.logs.len().min(4)), action);
    }
    let rebooted = {
        let mut machine = machine.lock();
        machine.is_off = true;
        disk.power_cut()
    };
    drop(harness);
    copy_dir(&picture, &state);

    let recovered = Harness::open(dir.path(), &rebooted, logs, false);
    for (log, promises) in recovered.logs.iter().zip(&machine.lock().logs) {
        let first = log.state().purged.map_or(0, |it| it.first_kept().get() as usize);
        for (index, (term, bytes)) in
            promises.entries.iter().enumerate().take(promises.acknowledged).skip(first)
        {
            let index = Index::new(index as u64);
            let entry = log.entries(index..index.next(), 1).unwrap().pop();
            let entry = entry.unwrap_or_else(|| panic!("{}: {index} is lost", log.name()));
            assert!(entry.payload[16..] == batch(1, *bytes, *term)[16..], "{index} has changed");
        }
        assert!(log.terms().is_sorted(), "a truncated entry has returned: {:?}", log.terms());
        let vote =
            log.vote().unwrap().map_or(0, |bytes| u64::from_be_bytes(bytes.try_into().unwrap()));
        assert!(vote >= promises.vote, "vote {vote} after {}", promises.vote);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, max_shrink_iters: 200, ..ProptestConfig::default() })]

    #[test]
    fn no_order_of_tasks_loses_an_acknowledged_write(
        seed: u64,
        logs in prop_oneof![3 => 2_u64..5, 1 => Just(70)],
        actions in actions(),
    ) {
        check(seed, logs, false, &actions);
    }

    #[test]
    fn the_threads_of_a_large_machine_lose_no_acknowledged_write(
        seed: u64,
        logs in prop_oneof![3 => 2_u64..5, 1 => Just(70)],
        actions in actions(),
    ) {
        check(seed, logs, true, &actions);
    }
}
