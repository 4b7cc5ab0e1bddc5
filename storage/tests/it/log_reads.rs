//! Planned reads and stored indexes, on segments that are large enough to have many strides.

use crate::logs::{append, batch, data, options, position};
use bytes::Bytes;
use protocol::batch::RecordBatch;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage::disk::{Disk, FaultyDisk, RealDisk};
use storage::{
    CACHED_READ_BYTES_MAX, EngineKind, Entry, EntryKind, Fault, GroupId, Index, Log, Offset,
    ReadPlan, Store, StoreOptions, set_disk_wait_hook,
};

const GROUP: GroupId = GroupId::new(1);
const SEGMENT_BYTES: u64 = 1 << 20;

fn with_log<T>(dir: &Path, engine: EngineKind, test: impl FnOnce(&Log) -> T) -> T {
    let sizes = options(dir, engine, Arc::new(RealDisk));
    let store = Store::open(StoreOptions {
        segment_bytes: SEGMENT_BYTES,
        tail_cache_bytes: 400 << 10,
        ..sizes
    })
    .unwrap();
    let result = test(&store.log(GROUP).unwrap());
    store.close().unwrap();
    result
}

/// Appends batches of all sizes, with commands and emptied batches among them.
fn fill(log: &Log, term: u64, entries: u64, rng: &mut ChaCha8Rng) {
    let first = log.state().last.map_or(0, |last| last.index.get() + 1);
    let entries = (first..first + entries).map(|index| {
        let bytes_max = [200, 200, 3000, 20_000, 90_000][rng.random_range(0..5)];
        let payload = batch(rng.random_range(1..6), rng.random_range(1..bytes_max), index);
        match rng.random_range(0..8) {
            0 => Entry { position: position(term, index), kind: EntryKind::Command, payload },
            1 | 2 => data(term, index, RecordBatch::hole(0, 3).into_bytes()),
            _ => data(term, index, payload),
        }
    });
    append(log, entries.collect());
}

/// Compares reads and their plans with a selection from all entries. Half of the reads continue
/// the previous one.
fn check_reads(log: &Log, rng: &mut ChaCha8Rng) {
    let mut all = log.entries(Index::ZERO..Index::new(u64::MAX), usize::MAX).unwrap();
    all.retain(|entry| entry.header.kind == EntryKind::Data);
    let offsets = log.first_offset().get()..log.state().next_offset.get();
    let mut next = offsets.start;
    // The timestamps rise with the index, but not strictly.
    for timestamp in [1200, 1000, 1399, 1150, 1151, 1300, 1020, 9999, -1] {
        let mut headers = all.iter().map(|entry| entry.header);
        let expected = headers.find(|header| header.max_timestamp >= timestamp);
        assert_eq!(log.find_timestamp(timestamp, Offset::ZERO).unwrap(), expected, "{timestamp}");
    }
    for _ in 0..300 {
        let from = Offset::new(if rng.random() { next } else { rng.random_range(offsets.clone()) });
        let below = from.plus([3, 40, 9999][rng.random_range(0..3)]);
        let bytes_max = [1, 1000, 50_000, 300_000, 3 << 20][rng.random_range(0..5)];
        let mut expected = Vec::new();
        let mut last_empty = None;
        let mut bytes = 0;
        for entry in all
            .iter()
            .filter(|it| from < it.header.next_offset() && it.header.next_offset() <= below)
        {
            // A cached entry may not have its base offset yet.
            let found = (entry.header.base_offset.get() as i64, entry.payload.slice(16..));
            if protocol::batch::is_empty(&entry.payload) {
                last_empty = Some(found);
            } else if bytes > 0 && bytes + entry.payload.len() > bytes_max {
                break;
            } else {
                bytes += entry.payload.len();
                last_empty = None;
                expected.push(found);
            }
            next = entry.header.next_offset().get().min(offsets.end - 1);
        }
        expected.extend(last_empty);

        let mut plan = ReadPlan::new(from, below, bytes_max);
        log.plan(&mut plan);
        let describe =
            |it: Bytes| (RecordBatch::stored(it.clone()).unwrap().base_offset(), it.slice(16..));
        if let Ok(cached) = log.read_cached(from, below, bytes_max) {
            let cached: Vec<_> = cached.into_iter().map(describe).collect();
            assert!(cached == expected, "{from}..{below} within {bytes_max}, cached");
        }
        let read: Vec<_> =
            log.read(from, below, bytes_max).unwrap().into_iter().map(describe).collect();
        assert!(read == expected, "{from}..{below} within {bytes_max}");
        let planned = log.read(from, below, plan.bytes_within(usize::MAX)).unwrap();
        let planned: usize = planned.iter().map(Bytes::len).sum();
        // The first batch is unplanned if it follows emptied ones at the end of a segment.
        assert!(planned <= plan.memory().max(91_000), "{planned} bytes for {plan:?}");
        assert!(plan.is_full() || planned >= bytes, "{planned} of {bytes} bytes for {plan:?}");
    }
}

fn indexes(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let listed = fs::read_dir(dir.join("indexes").join(GROUP.to_string())).into_iter().flatten();
    let mut paths: Vec<_> = listed.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths.into_iter().map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

#[test]
fn a_read_returns_the_batches_that_fit_within_the_size_of_its_plan() {
    for (seed, engine) in
        [(1, EngineKind::Segment), (2, EngineKind::Segment), (3, EngineKind::Sled)]
    {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let dir = tempfile::tempdir().unwrap();
        with_log(dir.path(), engine, |log| {
            fill(log, 1, 400, rng);
            check_reads(log, rng);
            log.truncate_after(Some(Index::new(150))).unwrap();
            fill(log, 2, 250, rng);
            check_reads(log, rng);
        });
        with_log(dir.path(), engine, |log| check_reads(log, rng));
    }
}

/// Appends 4 MB in batches of one record.
fn fill_evenly(log: &Log) {
    append(log, (0..200).map(|index| data(1, index, batch(1, 20_000, index))).collect());
}

/// Returns whether the file system of the temporary directories supports cached reads.
fn has_cached_reads() -> bool {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("probe");
    fs::write(&path, "x").unwrap();
    RealDisk.open(&path).unwrap().read_cached(0, 1).is_some()
}

/// Reads from the caches, on a thread that panics if it waits for the disk.
fn read_cached(log: &Log, from: u64, bytes_max: usize) -> Option<Vec<Bytes>> {
    let log = log.clone();
    let read = move || {
        set_disk_wait_hook(|_| panic!("a cached read waits for the disk"));
        log.read_cached(Offset::new(from), Offset::new(200), bytes_max).ok()
    };
    std::thread::Builder::new().spawn(read).unwrap().join().unwrap()
}

#[test]
fn a_cached_read_opens_no_file_and_stays_within_its_limit() {
    let dir = tempfile::tempdir().unwrap();
    with_log(dir.path(), EngineKind::Segment, fill_evenly);
    with_log(dir.path(), EngineKind::Segment, |log| {
        assert!(read_cached(log, 60, 1).is_none(), "the segment is not open yet");
        let all = log.read(Offset::ZERO, Offset::new(200), usize::MAX).unwrap();
        assert_eq!(all.len(), 200);
        // These batches are in two segments.
        let bytes: usize = all[10..80].iter().map(Bytes::len).sum();
        let expected = has_cached_reads().then(|| all[10..80].to_vec());
        assert!(read_cached(log, 10, bytes) == expected);
        assert!(read_cached(log, 10, CACHED_READ_BYTES_MAX + 100_000).is_none());
        assert_eq!(log.fault(), None);
    });
}

#[test]
fn a_cached_read_leaves_damage_to_the_blocking_read() {
    let dir = tempfile::tempdir().unwrap();
    with_log(dir.path(), EngineKind::Segment, fill_evenly);
    with_log(dir.path(), EngineKind::Segment, |log| {
        let read = |from| log.read(Offset::new(from), Offset::new(200), 200_000);
        let intact = read(0).unwrap();
        let path = dir.path().join(format!("segments/{GROUP}/{:020}.log", 0));
        // Only the sixth batch has this value.
        let value = format!("{:016x}{:08x}", 5, 0).repeat(2);
        let contents = fs::read(&path).unwrap();
        let at =
            contents.windows(value.len()).position(|window| window == value.as_bytes()).unwrap();
        let file = fs::OpenOptions::new().write(true).open(&path).unwrap();
        file.write_all_at(b"!", at as u64).unwrap();

        assert!(read_cached(log, 0, 200_000).is_none());
        assert!(read_cached(log, 5, 1).is_none());
        assert_eq!(log.fault(), None);
        assert!(read(0).unwrap() == intact[..5]);
        assert_eq!(Fault::of(&read(5).unwrap_err()), Fault::Damaged);
        assert!(read_cached(log, 5, 1).is_none());
    });
}

#[test]
fn a_lookup_by_time_reads_one_stride() {
    const READS_MAX: u64 = 12;
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(1);
    let open = || {
        let sizes = options(dir.path(), EngineKind::Segment, Arc::new(disk.clone()));
        Store::open(StoreOptions { segment_bytes: 8 << 20, ..sizes }).unwrap()
    };
    let write = |log: &Log, term: u64, indexes: std::ops::Range<u64>, shift: u64| {
        let entry = |index: u64| data(term, index, batch(1, 16 << 10, index + shift));
        append(log, indexes.map(entry).collect());
    };
    // Returns the number of reads with which a lookup finds the entry `index`.
    let reads = |log: &Log, timestamp: i64, index: u64| {
        let before = disk.reads();
        let found = log.find_timestamp(timestamp, Offset::ZERO).unwrap().unwrap();
        assert_eq!(found.position.index, Index::new(index), "{timestamp}");
        disk.reads() - before
    };
    let store = open();
    let log = store.log(GROUP).unwrap();
    write(&log, 1, 0..200, 0);
    write(&log, 1, 200..300, 500);
    assert!(reads(&log, 1750, 250) <= READS_MAX, "after appends");
    log.truncate_after(Some(Index::new(149))).unwrap();
    write(&log, 2, 150..300, 100);
    assert!(reads(&log, 1380, 280) <= READS_MAX, "after a truncation");
    drop(log);
    store.close().unwrap();
    drop(store);

    let store = open();
    let log = store.log(GROUP).unwrap();
    assert!(reads(&log, 1380, 280) <= READS_MAX, "after recovery");
    log.seal().unwrap();
    write(&log, 2, 300..310, 100);
    drop(log);
    store.close().unwrap();
    drop(store);

    // A stored index has no timestamps, so the first lookup reads the headers before its result.
    let store = open();
    let log = store.log(GROUP).unwrap();
    reads(&log, 1390, 290);
    assert!(reads(&log, 1380, 280) <= READS_MAX, "with a stored index");
    // The rewrite gives an early entry the latest timestamp.
    log.rewrite(Index::new(299), &mut |entry| {
        Ok((entry.header.position.index == Index::new(100)).then(|| batch(1, 100, 900)))
    })
    .unwrap();
    reads(&log, 1900, 100);
    assert!(reads(&log, 1380, 100) <= READS_MAX, "after a rewrite");
    drop(log);
    store.close().unwrap();
}

#[test]
fn a_missing_damaged_or_outdated_index_is_rebuilt() {
    let rng = &mut ChaCha8Rng::seed_from_u64(4);
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    // Both versions of the segment have the same salt and the same number of entries.
    let outdated = with_log(dir, EngineKind::Segment, |log| {
        let mut versions = Vec::new();
        fill(log, 1, 10, rng);
        for term in 1..=2 {
            log.truncate_after(Some(Index::new(9))).unwrap();
            fill(log, term, 40, rng);
            log.seal().unwrap();
            fill(log, term, 200, rng);
            versions.push(indexes(dir).remove(0).1);
        }
        versions.remove(0)
    });
    let intact = indexes(dir);
    let (path, first) = &intact[0];
    assert_ne!(*first, outdated);
    let mut flipped = first.clone();
    flipped[120] ^= 8;
    for (case, contents) in [
        ("missing", None),
        ("empty", Some(Vec::new())),
        ("torn", Some(first[..first.len() - 32].to_vec())),
        ("flipped", Some(flipped)),
        ("of another segment", Some(intact[1].1.clone())),
        ("from before a truncation", Some(outdated)),
    ] {
        contents.map_or_else(|| fs::remove_file(path), |it| fs::write(path, it)).unwrap();
        with_log(dir, EngineKind::Segment, |log| check_reads(log, rng));
        assert!(indexes(dir) == intact, "{case}");
    }

    // No index can be stored while a file has the name of the directory.
    fs::remove_dir_all(dir.join("indexes")).unwrap();
    fs::write(dir.join("indexes"), "").unwrap();
    with_log(dir, EngineKind::Segment, |log| {
        fill(log, 2, 200, rng);
        check_reads(log, rng);
    });
}

#[test]
fn an_index_is_removed_with_its_segment_or_at_the_next_start() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let all = with_log(dir, EngineKind::Segment, |log| {
        fill(log, 1, 400, &mut ChaCha8Rng::seed_from_u64(5));
        let all = indexes(dir);
        log.purge(log.sealed_ends()[0].marker).unwrap();
        all
    });
    assert!(all.len() > 1 && indexes(dir) == all[1..]);
    fs::write(&all[0].0, &all[0].1).unwrap();
    let store = Store::open(options(dir, EngineKind::Segment, Arc::new(RealDisk))).unwrap();
    assert!(indexes(dir) == all[1..]);
    store.remove(GROUP).unwrap();
    assert!(indexes(dir).is_empty());
}
