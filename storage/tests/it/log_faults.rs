//! Tests logs on a faulty disk: a failed write is never reported as successful, and no acknowledged
//! write is lost.

use crate::logs::{append, batch, data, done, options, wait_until};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use storage::disk::{FaultyDisk, RealDisk};
use storage::{EngineKind, Entry, EntryKind, FlushPolicy, GroupId, Index, Log, Store};

const TIMEOUT: Duration = Duration::from_mins(5);

fn start(dir: &Path, disk: &FaultyDisk) -> Store {
    Store::open(options(dir, EngineKind::Segment, Arc::new(disk.clone()))).unwrap()
}

fn start_append(log: &Log, index: u64) -> mpsc::Receiver<std::io::Result<()>> {
    let (done, completion) = done();
    log.append(vec![data(1, index, batch(1, 100, index))], done).unwrap();
    completion
}

fn last_index(log: &Log) -> Option<Index> {
    log.state().last.map(|last| last.index)
}

#[test]
fn a_failed_sync_fails_only_the_affected_log() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(1);
    let store = start(dir.path(), &disk);
    let log = store.log(GroupId::new(1)).unwrap();
    let other = store.log(GroupId::new(2)).unwrap();
    append(&log, vec![data(1, 0, batch(1, 100, 0))]);
    append(&other, vec![data(1, 0, batch(1, 100, 0))]);

    disk.fail_syncs(1);
    let error = start_append(&log, 1).recv_timeout(TIMEOUT).unwrap().unwrap_err().to_string();
    assert!(error.contains("log of group 1 is broken"), "{error}");
    assert_eq!(log.failure().as_ref(), Some(&error));

    let (done, completion) = done();
    let second_error =
        log.append(vec![data(1, 2, batch(1, 100, 2))], done).unwrap_err().to_string();
    assert!(second_error.contains("broken"), "{second_error}");
    completion.recv_timeout(TIMEOUT).unwrap().unwrap_err();
    let (done, completion) = crate::logs::done();
    log.save_vote(vec![1], done).unwrap_err();
    completion.recv_timeout(TIMEOUT).unwrap().unwrap_err();
    assert!(store.log(GroupId::new(1)).is_err(), "a failed log cannot be opened");

    append(&other, vec![data(1, 1, batch(1, 100, 1))]);
    assert_eq!(store.failure(), None);
}

#[test]
fn nothing_acknowledged_is_lost_after_a_failed_sync() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(2);
    let store = start(dir.path(), &disk);
    let log = store.log(GroupId::new(1)).unwrap();
    for index in 0..5 {
        append(&log, vec![data(1, index, batch(1, 100, index))]);
    }
    disk.fail_syncs(1);
    start_append(&log, 5).recv_timeout(TIMEOUT).unwrap().unwrap_err();
    drop((log, store));
    let disk = disk.power_cut();
    let store = start(dir.path(), &disk);
    let log = store.log(GroupId::new(1)).unwrap();
    assert!(last_index(&log) >= Some(Index::new(4)), "{:?}", last_index(&log));
    let next = log.state().last.unwrap().index.get() + 1;
    append(&log, vec![data(2, next, batch(1, 100, 9))]);
}

#[test]
fn a_full_disk_breaks_the_log_with_a_clear_message() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(3);
    let store = start(dir.path(), &disk);
    let log = store.log(GroupId::new(1)).unwrap();
    append(&log, vec![data(1, 0, batch(1, 100, 0))]);
    disk.limit_space(Some(0));
    let error = start_append(&log, 1).recv_timeout(TIMEOUT).unwrap().unwrap_err().to_string();
    assert!(error.contains("log of group 1 is broken"), "{error}");
    assert!(error.to_lowercase().contains("no space"), "{error}");
    drop((log, store));
    disk.limit_space(None);
    let store = start(dir.path(), &disk);
    let log = store.log(GroupId::new(1)).unwrap();
    assert_eq!(last_index(&log), Some(Index::ZERO));
    append(&log, vec![data(1, 1, batch(1, 100, 1))]);
}

#[test]
fn a_short_write_fails_the_log_and_is_truncated_on_restart() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(4);
    let store = start(dir.path(), &disk);
    let log = store.log(GroupId::new(1)).unwrap();
    append(&log, vec![data(1, 0, batch(1, 100, 0))]);
    disk.shorten_next_write(20);
    start_append(&log, 1).recv_timeout(TIMEOUT).unwrap().unwrap_err();
    drop((log, store));
    let store = start(dir.path(), &disk);
    let log = store.log(GroupId::new(1)).unwrap();
    assert_eq!(last_index(&log), Some(Index::ZERO));
    append(&log, vec![data(1, 1, batch(1, 100, 1))]);
}

#[test]
fn a_failed_vote_is_not_stored() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(5);
    let store = start(dir.path(), &disk);
    let log = store.log(GroupId::new(1)).unwrap();
    log.set_flush(FlushPolicy::Os);
    append(&log, vec![data(1, 0, batch(1, 100, 0))]);
    disk.fail_syncs(1);
    // The append needed no barrier, but the vote needs one that covers all earlier writes.
    let (done, completion) = done();
    log.save_vote(vec![9], done).unwrap();
    completion.recv_timeout(TIMEOUT).unwrap().unwrap_err();
    assert_eq!(log.vote().unwrap(), None);
}

#[test]
fn a_trim_is_durable_under_any_flush_policy() {
    let dir = tempfile::tempdir().unwrap();
    let store = start(dir.path(), &FaultyDisk::new(5));
    let log = store.log(GroupId::new(1)).unwrap();
    log.set_flush(FlushPolicy::Os);
    append(&log, vec![data(1, 0, batch(2, 100, 0))]);
    assert!(!log.is_durable());
    let trim = Entry { kind: EntryKind::Trim, ..data(1, 1, 1_u64.to_be_bytes().to_vec().into()) };
    append(&log, vec![trim]);
    assert!(log.is_durable());
}

/// Blocks the shared sync in a callback until the returned sender is used or dropped.
fn block_commit_thread(log: &Log, index: u64) -> mpsc::Sender<()> {
    let (release, release_rx) = mpsc::channel::<()>();
    let (blocked_tx, blocked_rx) = mpsc::channel();
    let done = Box::new(move |result: std::io::Result<()>| {
        result.unwrap();
        blocked_tx.send(()).unwrap();
        let _released = release_rx.recv();
    });
    log.append(vec![data(1, index, batch(1, 100, index))], done).unwrap();
    blocked_rx.recv_timeout(TIMEOUT).unwrap();
    release
}

#[test]
fn appends_of_many_logs_share_one_barrier() {
    // Once 32 logs are waiting, their appends are written during the previous barrier.
    for (engine, waiting, writes_max) in [
        (EngineKind::Segment, 31, 1),
        (EngineKind::Sled, 31, 1),
        (EngineKind::Segment, 39, 2),
        (EngineKind::Sled, 39, 2),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(options(dir.path(), engine, Arc::new(RealDisk))).unwrap();
        let logs: Vec<Log> = (0..=waiting).map(|id| store.log(GroupId::new(id)).unwrap()).collect();
        for log in &logs {
            append(log, vec![data(1, 0, batch(1, 100, 0))]);
        }
        let release = block_commit_thread(&logs[0], 1);
        let before = store.counters();
        let pending: Vec<_> = logs[1..].iter().map(|log| start_append(log, 1)).collect();
        // The operations of a running write do not count as waiting.
        wait_until(|| store.counters().queue_depth == waiting);
        drop(release);
        for pending in pending {
            pending.recv_timeout(TIMEOUT).unwrap().unwrap();
        }
        let after = store.counters();
        assert_eq!(after.entries - before.entries, waiting);
        assert_eq!(after.barriers - before.barriers, 1, "engine {engine}");
        assert!((1..=writes_max).contains(&(after.group_commits - before.group_commits)));
        assert_eq!((after.queue_depth, after.queue_bytes), (0, 0));
        store.close().unwrap();
    }
}

#[test]
fn the_interval_flush_policy_triggers_on_record_count_or_time() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(options(dir.path(), EngineKind::Segment, Arc::new(RealDisk))).unwrap();
    let log = store.log(GroupId::new(1)).unwrap();
    let hour = Duration::from_hours(1);
    log.set_flush(FlushPolicy::Interval { every: hour, messages: 3 });
    for index in 0..2 {
        append(&log, vec![data(1, index, batch(1, 100, index))]);
    }
    assert_eq!(store.counters().barriers, 0, "neither the hour nor three records have passed");
    append(&log, vec![data(1, 2, batch(1, 100, 2))]);
    assert_eq!(store.counters().barriers, 1, "the third record triggers a barrier");

    log.set_flush(FlushPolicy::Interval { every: Duration::from_millis(1), messages: 1000 });
    append(&log, vec![data(1, 3, batch(1, 100, 3))]);
    let deadline = std::time::Instant::now() + TIMEOUT;
    while store.counters().barriers < 2 {
        assert!(std::time::Instant::now() < deadline, "no barrier after the interval");
        std::thread::yield_now();
    }
}

#[test]
fn pending_callbacks_are_called_when_the_store_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(options(dir.path(), EngineKind::Segment, Arc::new(RealDisk))).unwrap();
    let log = store.log(GroupId::new(1)).unwrap();
    let release = block_commit_thread(&log, 0);
    let pending: Vec<_> = (1..20).map(|index| start_append(&log, index)).collect();
    drop(release);
    drop(store);
    for pending in pending {
        pending.recv_timeout(TIMEOUT).unwrap().unwrap();
    }
    let (done, pending) = done();
    log.append(vec![data(1, 20, batch(1, 100, 20))], done).unwrap_err();
    assert!(pending.recv_timeout(TIMEOUT).unwrap().is_err());
}
