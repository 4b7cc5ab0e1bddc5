//! Tests a store whose commit cycles the caller runs. Nothing is committed until the caller runs a
//! cycle or an operation has to wait for one.

use crate::logs::{batch, data, done, options};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::TryRecvError;
use std::time::Instant;
use storage::disk::FaultyDisk;
use storage::{CommitCycles, EngineKind, GroupId, Index, SpaceOptions, Store};

const GROUP: GroupId = GroupId::new(5);

fn open_stepped(dir: &Path, disk: &FaultyDisk) -> (Store, CommitCycles, Arc<AtomicUsize>) {
    let notifications = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&notifications);
    let options = options(dir, EngineKind::Segment, Arc::new(disk.clone()));
    let on_work = move || {
        count.fetch_add(1, Ordering::Relaxed);
    };
    let opened = Store::open_stepped(options, SpaceOptions::default(), Instant::now, on_work);
    let (store, cycles) = opened.unwrap();
    (store, cycles, notifications)
}

#[test]
fn an_append_is_flushed_when_the_caller_runs_a_cycle() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(1);
    let (store, cycles, notifications) = open_stepped(dir.path(), &disk);
    let log = store.log(GROUP).unwrap();
    let (callback, flushed) = done();
    log.append(vec![data(1, 0, batch(3, 1000, 0))], callback).unwrap();
    assert_eq!(notifications.load(Ordering::Relaxed), 1);
    assert_eq!(flushed.try_recv().unwrap_err(), TryRecvError::Empty);
    assert_eq!(log.state().flushed, None);

    assert_eq!(cycles.run(), None, "nothing is due");

    flushed.try_recv().unwrap().unwrap();
    assert_eq!(log.state().flushed, Some(Index::ZERO));
}

#[test]
fn a_blocking_call_runs_the_commit_cycle_and_data_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(1);
    let (store, cycles, _) = open_stepped(dir.path(), &disk);
    let log = store.log(GROUP).unwrap();
    for index in 0..20 {
        let (callback, flushed) = done();
        log.append(vec![data(1, index, batch(3, 4000, index))], callback).unwrap();
        log.run_pending();
        flushed.try_recv().unwrap().unwrap();
    }
    log.truncate_after(Some(Index::new(14))).unwrap();
    log.sync().unwrap();
    drop(log);
    store.close().unwrap();
    assert_eq!(cycles.run(), None, "the store is closed");
    drop((store, cycles));

    let (store, _cycles, _) = open_stepped(dir.path(), &disk);
    let log = store.log(GROUP).unwrap();
    assert_eq!(log.state().last.map(|last| last.index), Some(Index::new(14)));
    store.remove(GROUP).unwrap();
    assert_eq!(store.groups().unwrap(), []);
}

/// A process that is killed while creating a segment may leave a file whose directory entry is only
/// in the page cache.
#[test]
fn a_segment_reopened_after_a_kill_survives_a_power_cut() {
    // The seed determines which of the last directory changes survive the power cut.
    for (calls, seed) in (0..30).flat_map(|calls| (0..10).map(move |seed| (calls, seed))) {
        let dir = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(seed);
        let (store, cycles, _) = open_stepped(dir.path(), &disk);
        let log = store.log(GROUP).unwrap();
        let (callback, _flushed) = done();
        log.append(vec![data(1, 0, batch(3, 9000, 0))], callback).unwrap();
        log.sync().unwrap();
        disk.stop_after(calls);
        // The next entry needs a new segment.
        let (callback, _flushed) = done();
        log.append(vec![data(1, 1, batch(3, 9000, 1))], callback).unwrap();
        log.run_pending();
        drop((log, store, cycles));

        let disk = disk.process_killed();
        let (store, cycles, _) = open_stepped(dir.path(), &disk);
        let last = store.log(GROUP).unwrap().state().last;
        drop((store, cycles));

        let (store, _cycles, _) = open_stepped(dir.path(), &disk.power_cut());
        let log = store.log(GROUP).unwrap_or_else(|error| panic!("after {calls} calls: {error}"));
        assert_eq!(log.state().last, last, "after {calls} calls");
    }
}
