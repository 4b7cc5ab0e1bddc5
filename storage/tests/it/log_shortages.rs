//! Tests transient and permanent faults: a full disk, exhausted file descriptors and corrupt
//! segments. The affected log stops or reports the fault. It can always be removed, and it can be
//! reopened once a transient fault has cleared.

use crate::logs::{append, batch, data, done, options};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use storage::disk::FaultyDisk;
use storage::{DiskState, EngineKind, Fault, GroupId, Index, Log, Marker, SpaceOptions, Store};

const TIMEOUT: Duration = Duration::from_secs(30);
const GROUP: GroupId = GroupId::new(1);
const MIB: u64 = 1 << 20;

fn start(dir: &Path, disk: &FaultyDisk) -> Store {
    Store::open(options(dir, EngineKind::Segment, Arc::new(disk.clone()))).unwrap()
}

fn start_append(log: &Log, index: u64) -> mpsc::Receiver<std::io::Result<()>> {
    let (done, completion) = done();
    log.append(vec![data(1, index, batch(1, 100, index))], done).unwrap();
    completion
}

/// Appends until an append fails. Returns the error and the index of the last successful append.
fn append_until_error(log: &Log, from: u64) -> (std::io::Error, u64) {
    for index in from..from + 10_000 {
        if let Err(error) = start_append(log, index).recv_timeout(TIMEOUT).unwrap() {
            return (error, index - 1);
        }
    }
    panic!("no append failed");
}

fn fault_count(store: &Store, fault: Fault) -> u64 {
    let index = Fault::ALL.iter().position(|kind| *kind == fault).unwrap();
    store.counters().faults[index]
}

#[test]
fn a_log_stopped_by_a_full_disk_resumes_when_space_is_freed() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(1);
    let store = start(dir.path(), &disk);
    let log = store.log(GROUP).unwrap();
    let other = store.log(GroupId::new(2)).unwrap();
    append(&log, vec![data(1, 0, batch(1, 100, 0))]);
    append(&other, vec![data(1, 0, batch(1, 100, 0))]);
    disk.limit_space(Some(300));
    let (error, last) = append_until_error(&log, 1);
    assert_eq!((Fault::of(&error), log.fault()), (Fault::NoSpace, Some(Fault::NoSpace)));
    assert_eq!(fault_count(&store, Fault::NoSpace), 1);

    disk.limit_space(None);
    let reopened = store.log(GROUP).unwrap();
    assert!(log.failure().is_some(), "the old handle still reports the failure");
    // The failed append survives if the disk had room for its frame, but not for its sync.
    let (acknowledged, last) = (last, reopened.state().last.unwrap().index.get());
    assert!([acknowledged, acknowledged + 1].contains(&last), "no acknowledged entry is lost");
    append(&reopened, vec![data(1, last + 1, batch(1, 100, 9))]);
    append(&other, vec![data(1, 1, batch(1, 100, 1))]);
    drop((log, reopened, other, store));

    let store = start(dir.path(), &disk.power_cut());
    assert_eq!(store.log(GROUP).unwrap().state().last.unwrap().index, Index::new(last + 1));
}

#[test]
fn a_log_out_of_file_descriptors_resumes_when_some_are_freed() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(2);
    let store = start(dir.path(), &disk);
    let log = store.log(GROUP).unwrap();
    append(&log, vec![data(1, 0, batch(1, 100, 0))]);
    disk.limit_open_files(Some(0));
    // Some spare files are already open, so the first few logs may still succeed.
    let first_append_error = |group: &GroupId| {
        let log = store.log(*group).unwrap();
        start_append(&log, 0).recv_timeout(TIMEOUT).unwrap().err()
    };
    let groups = (2..20).map(GroupId::new);
    let failed = groups.into_iter().find_map(|group| Some((group, first_append_error(&group)?)));
    let (group, error) = failed.expect("the spare files run out");
    assert_eq!(Fault::of(&error), Fault::NoDescriptors);
    append(&log, vec![data(1, 1, batch(1, 100, 1))]);

    disk.limit_open_files(None);
    append(&store.log(group).unwrap(), vec![data(1, 0, batch(1, 100, 0))]);
}

#[test]
fn idle_segments_are_closed_to_free_file_descriptors() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(3);
    let store = start(dir.path(), &disk);
    let log = store.log(GROUP).unwrap();
    for index in 0..200 {
        append(&log, vec![data(1, index, batch(1, 1000, index))]);
    }
    let segments = log.sealed_ends().len() as u64;
    assert!(segments > 8, "{segments}");
    // Allow only two more open files, while the reads below open one file per segment.
    disk.limit_open_files(Some(disk.open_files() + 2));
    for index in 0..200 {
        let read = log.entries(Index::new(index)..Index::new(index + 1), 1).unwrap();
        assert_eq!(read.len(), 1);
    }
    assert!(store.counters().open_segments <= disk.open_files());
}

#[test]
fn a_broken_log_can_be_removed() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(4);
    let store = start(dir.path(), &disk);
    for (group, inject_fault) in [
        (1, Box::new(|disk: &FaultyDisk| disk.fail_syncs(1)) as Box<dyn Fn(&FaultyDisk)>),
        (2, Box::new(|disk: &FaultyDisk| disk.limit_space(Some(0)))),
    ] {
        let group = GroupId::new(group);
        let log = store.log(group).unwrap();
        append(&log, vec![data(1, 0, batch(1, 100, 0))]);
        inject_fault(&disk);
        start_append(&log, 1).recv_timeout(TIMEOUT).unwrap().unwrap_err();
        store.remove(group).unwrap();
        assert!(!store.groups().unwrap().contains(&group));
        disk.limit_space(None);
        append(&store.log(group).unwrap(), vec![data(1, 0, batch(1, 100, 0))]);
    }
}

#[test]
fn the_reserve_keeps_a_log_alive_when_others_fill_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(5);
    disk.limit_space(Some(64 * MIB));
    let space = SpaceOptions { reserve: Some(4 * MIB), least: Some(8 * MIB), low: Some(16 * MIB) };
    let options = options(dir.path(), EngineKind::Segment, Arc::new(disk.clone()));
    let store = Store::open_with(options, space).unwrap();
    let log = store.log(GROUP).unwrap();
    assert_eq!((store.space().reserve, store.space().state), (4 * MIB, DiskState::Ample));

    disk.limit_space(Some(0));
    append(&log, vec![data(1, 0, batch(1, 100, 0))]);
    assert!(log.failure().is_none());
    let space = store.survey().unwrap();
    assert_eq!((space.reserve, space.state), (0, DiskState::Full));
    assert!(!log.accepts_records(), "the remaining space is kept for trims and votes");

    disk.limit_space(Some(64 * MIB));
    assert_eq!(store.survey().unwrap().reserve, 4 * MIB);
    assert_eq!(store.space().state, DiskState::Ample);
}

/// Fills several segments, and corrupts one payload byte in the first segment.
fn damaged_log(disk: &FaultyDisk, dir: &Path) -> (Store, Log) {
    let store = start(dir, disk);
    let log = store.log(GROUP).unwrap();
    for index in 0..100 {
        append(&log, vec![data(1, index, batch(1, 1000, index))]);
    }
    store.close().unwrap();
    drop((log, store));
    let segment = dir.join("segments").join(GROUP.to_string()).join(format!("{:020}.log", 0));
    disk.flip(&segment, 4096 + 64 + 100, 1);
    let store = start(dir, disk);
    let log = store.log(GROUP).unwrap();
    (store, log)
}

#[test]
fn a_damaged_segment_is_reported_until_purged_and_the_rest_is_served() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(6);
    let (store, log) = damaged_log(&disk, dir.path());
    assert_eq!(log.corruption(), None, "the segment has not been read yet");
    let error = log.entries(Index::new(0)..Index::new(1), 1).unwrap_err();
    assert_eq!(Fault::of(&error), Fault::Damaged);
    let message = log.corruption().unwrap();
    assert!(message.contains("00000000000000000000.log: frame at byte 4096: crc"), "{message}");
    assert_eq!(fault_count(&store, Fault::Damaged), 1);

    assert_eq!(log.entries(Index::new(99)..Index::new(100), 1).unwrap().len(), 1);
    append(&log, vec![data(1, 100, batch(1, 100, 0))]);
    assert!(log.failure().is_none() && log.corruption().is_some());

    let end: Marker = log.sealed_ends()[0].marker;
    log.purge(end).unwrap();
    assert_eq!(log.corruption(), None);
}

#[test]
fn a_failed_read_is_reported_as_a_device_fault() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(7);
    let store = start(dir.path(), &disk);
    let log = store.log(GROUP).unwrap();
    for index in 0..100 {
        append(&log, vec![data(1, index, batch(1, 1000, index))]);
    }
    disk.fail_reads(1);
    let error = log.entries(Index::new(0)..Index::new(1), 1).unwrap_err();
    assert_eq!(Fault::of(&error), Fault::Device);
    assert!(log.corruption().is_some());
    assert_eq!(fault_count(&store, Fault::Device), 1);
}
