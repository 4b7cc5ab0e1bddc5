//! The calls that metrics and heartbeats make return wherever the disk stalls.

use crate::logs::{batch, data, options, position};
use std::cell::RefCell;
use std::hint::black_box;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread::Builder;
use std::time::{Duration, Instant};
use storage::disk::RealDisk;
use storage::{
    CommitCycles, EngineKind, GroupId, Index, Log, SpaceOptions, Store, StoreOptions,
    set_disk_wait_hook,
};

const GROUP: GroupId = GroupId::new(5);

thread_local! {
    static OBSERVED: RefCell<Option<(Store, Log)>> = const { RefCell::new(None) };
}

fn open(dir: &Path) -> (Store, CommitCycles, Log) {
    let options = options(dir, EngineKind::Segment, Arc::new(RealDisk));
    let options = StoreOptions { tail_cache_bytes: 20_000, ..options };
    let (store, cycles) =
        Store::open_stepped(options, SpaceOptions::default(), Instant::now, || ()).unwrap();
    let log = store.log(GROUP).unwrap();
    (store, cycles, log)
}

fn fill(log: &Log) {
    for index in 0..40 {
        log.append(vec![data(1, index, batch(1, 4000, index))], Box::new(Result::unwrap)).unwrap();
        log.run_pending();
    }
}

/// Makes those calls from another thread, while this one holds its locks and waits for the disk.
fn observe_then(work: &mut dyn FnMut()) {
    // After a failure, nothing is observed while the store is dropped.
    let Some(observed) = OBSERVED.take() else { return work() };
    let (store, log) = observed.clone();
    let (finish, finished) = mpsc::channel();
    let read_all = move || {
        set_disk_wait_hook(|_| panic!("an observer uses the disk"));
        black_box((store.counters(), store.memory(), store.space(), store.commit_progress()));
        black_box((log.state(), log.corruption(), log.estimate_bytes(Index::ZERO..Index::new(40))));
        log.save_committed(Some(position(1, 0))).unwrap();
        finish.send(()).unwrap();
    };
    let thread = Builder::new().spawn(read_all).unwrap();
    finished.recv_timeout(Duration::from_mins(1)).expect("an observer waits for the disk");
    thread.join().unwrap();
    OBSERVED.set(Some(observed));
    work();
}

#[test]
fn observers_take_no_lock_that_is_held_during_io() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _cycles, log) = open(dir.path());
    OBSERVED.set(Some((store.clone(), log.clone())));
    set_disk_wait_hook(observe_then);
    fill(&log);
    log.save_vote(vec![1], Box::new(Result::unwrap)).unwrap();
    log.truncate_after(Some(Index::new(30))).unwrap();
    log.seal().unwrap();
    log.entries(Index::ZERO..Index::new(30), 1 << 20).unwrap();
    let marker = log.sealed_ends()[0].marker;
    assert!(log.rewrite(marker.position.index, &mut |_| Ok(Some(batch(1, 10, 0)))).unwrap() > 0);
    log.put_checkpoint(marker.position, b"state").unwrap();
    log.purge(marker).unwrap();
    store.survey().unwrap();
    store.remove(GROUP).unwrap();
    OBSERVED.set(None);
}

#[test]
fn commits_are_stuck_only_while_work_waits() {
    let dir = tempfile::tempdir().unwrap();
    let (store, cycles, log) = open(dir.path());
    let is_stuck = || store.commit_progress().is_stuck_since(store.commit_progress());
    assert!(!is_stuck());
    store.probe_disk().unwrap();
    assert!(is_stuck());
    cycles.run();
    assert!(!is_stuck());
    log.save_vote(vec![1], Box::new(Result::unwrap)).unwrap();
    assert!(is_stuck());
    let earlier = store.commit_progress();
    cycles.run();
    log.save_vote(vec![2], Box::new(Result::unwrap)).unwrap();
    assert!(!store.commit_progress().is_stuck_since(earlier));
}

#[test]
fn the_size_of_a_range_is_estimated_within_and_beyond_the_cache() {
    let dir = tempfile::tempdir().unwrap();
    let (_store, _cycles, log) = open(dir.path());
    fill(&log);
    assert!(!log.is_cached(Index::new(20)));
    for (start, end, count) in [(0, 40, 40), (3, 20, 17), (39, 40, 1), (30, 99, 10), (7, 7, 0)] {
        let bytes = log.estimate_bytes(Index::new(start)..Index::new(end));
        assert!((count * 4000..=count * 4400).contains(&bytes), "{start}..{end}: {bytes}");
    }
}
