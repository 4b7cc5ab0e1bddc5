//! Tests the segment engine's guarantees beyond the engine contract: files, faults and recovery.

#![allow(clippy::cast_precision_loss, reason = "the numbers in these tests are small")]

use bytes::Bytes;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use storage::disk::{FaultyDisk, RealDisk};
use storage::engine::segment::{HEADER_BYTES, SegmentEngine, frame_bytes};
use storage::engine::{Engine, Frame, KnownSegmentState, RecoverError, SegmentId};
use storage::{EntryKind, GroupId, Header, Index, Offset, Position, Term};

const SEGMENT_BYTES: u64 = 64 << 10;
const PAYLOAD_LEN: usize = 1000;

fn id(group: u64, first: u64) -> SegmentId {
    SegmentId { group: GroupId::new(group), first: Index::new(first) }
}

fn frame(index: u64, term: u64, len: usize) -> Frame {
    let payload: Bytes =
        (0..len).map(|position| (index as usize * 3 + term as usize + position) as u8).collect();
    let header = Header {
        position: Position::new(Term::new(term), Index::new(index)),
        kind: EntryKind::Command,
        base_offset: Offset::ZERO,
        record_count: 0,
        max_timestamp: -1,
        payload_len: len as u32,
    };
    Frame { header, payload, durable: None }
}

fn frames(indices: std::ops::Range<u64>) -> Vec<Frame> {
    indices.map(|index| frame(index, 1, PAYLOAD_LEN)).collect()
}

fn open_at(dir: &Path) -> SegmentEngine {
    SegmentEngine::open(Arc::new(RealDisk), dir, SEGMENT_BYTES).unwrap()
}

fn open_on(disk: &FaultyDisk) -> SegmentEngine {
    SegmentEngine::open(Arc::new(disk.clone()), Path::new("/data"), SEGMENT_BYTES).unwrap()
}

fn path(dir: &Path, segment: SegmentId) -> PathBuf {
    dir.join(format!("segments/{}/{:020}.log", segment.group, segment.first.get()))
}

/// Returns the file position of the `nth` frame when all payloads are `PAYLOAD_LEN` bytes long.
fn frame_position(nth: u64) -> u64 {
    HEADER_BYTES + nth * frame_bytes(PAYLOAD_LEN as u32)
}

const NONE_DURABLE: KnownSegmentState =
    KnownSegmentState { base_offset: Offset::ZERO, durable: None };

fn durable_through(durable: u64) -> KnownSegmentState {
    KnownSegmentState { durable: Some(Index::new(durable)), ..NONE_DURABLE }
}

fn indices(headers: &[Header]) -> Vec<(u64, u64)> {
    headers.iter().map(|h| (h.position.index.get(), h.position.term.get())).collect()
}

/// Writes frames 0 to 2 to one segment, closes the engine, applies `damage` to the file, and
/// reopens the engine.
fn damaged_segment(
    damage: impl Fn(&File),
    durable: Option<u64>,
) -> (tempfile::TempDir, SegmentEngine) {
    let dir = tempfile::tempdir().unwrap();
    let engine = open_at(dir.path());
    engine.create(id(1, 0), Offset::ZERO).unwrap();
    let mut frames = frames(0..3);
    frames[2].durable = durable.map(Index::new);
    engine.write(id(1, 0), &frames).unwrap();
    drop(engine);
    damage(&File::options().write(true).open(path(dir.path(), id(1, 0))).unwrap());
    let engine = open_at(dir.path());
    (dir, engine)
}

fn lose_frame_1(file: &File) {
    file.write_all_at(&vec![0; frame_bytes(PAYLOAD_LEN as u32) as usize], frame_position(1))
        .unwrap();
}

#[test]
fn stale_frames_after_a_hole_do_not_reappear_when_it_is_filled() {
    let (dir, engine) = damaged_segment(lose_frame_1, None);
    assert_eq!(indices(&engine.recover(id(1, 0), NONE_DURABLE).unwrap()), [(0, 1)]);
    engine.write(id(1, 0), &[frame(1, 2, PAYLOAD_LEN)]).unwrap();
    engine.barrier(&[id(1, 0)]).unwrap();
    drop(engine);
    let engine = open_at(dir.path());
    assert_eq!(indices(&engine.recover(id(1, 0), NONE_DURABLE).unwrap()), [(0, 1), (1, 2)]);
}

#[test]
fn a_frame_with_noncontiguous_record_offsets_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open_at(dir.path());
    engine.create(id(1, 0), Offset::ZERO).unwrap();
    let mut frames = frames(0..3);
    frames[2].header.base_offset = Offset::new(7);
    engine.write(id(1, 0), &frames).unwrap();
    drop(engine);
    let Err(RecoverError::Corrupt { why: reason, .. }) =
        open_at(dir.path()).recover(id(1, 0), NONE_DURABLE)
    else {
        panic!("the segment was recovered")
    };
    let location = format!("byte {}", frame_position(2));
    assert!(reason.contains(&location) && reason.contains("base offset at entry 2"), "{reason}");
}

#[test]
fn a_hole_in_durable_data_fails_recovery_with_file_and_byte_position() {
    let (_dir, engine) = damaged_segment(lose_frame_1, Some(1));
    let Err(RecoverError::Corrupt { place, why: reason }) = engine.recover(id(1, 0), NONE_DURABLE)
    else {
        panic!("a hole in durable entries was not rejected")
    };
    assert!(place.ends_with("segments/1/00000000000000000000.log"), "{place}");
    assert!(reason.contains(&format!("frame at byte {}:", frame_position(1))), "{reason}");
}

#[test]
fn a_torn_last_frame_is_truncated_unless_known_to_be_durable() {
    let tear = |file: &File| file.write_all_at(b"torn", frame_position(2) + 500).unwrap();
    let (_dir, engine) = damaged_segment(tear, None);
    assert_eq!(engine.recover(id(1, 0), durable_through(1)).unwrap().len(), 2);
    let (_dir, engine) = damaged_segment(tear, None);
    assert!(matches!(
        engine.recover(id(1, 0), durable_through(2)),
        Err(RecoverError::Corrupt { .. })
    ));
}

#[test]
fn recovery_restores_the_length_of_a_truncated_file() {
    let (dir, engine) = damaged_segment(|file| file.set_len(frame_position(2) + 9).unwrap(), None);
    assert_eq!(engine.recover(id(1, 0), durable_through(1)).unwrap().len(), 2);
    assert_eq!(fs::metadata(path(dir.path(), id(1, 0))).unwrap().len(), SEGMENT_BYTES);
}

#[test]
fn a_blank_file_is_a_new_segment_unless_it_held_durable_entries() {
    let blank = |file: &File| {
        file.set_len(0).unwrap();
        file.set_len(SEGMENT_BYTES).unwrap();
    };
    let (_dir, engine) = damaged_segment(blank, None);
    assert!(matches!(
        engine.recover(id(1, 0), durable_through(0)),
        Err(RecoverError::Corrupt { .. })
    ));
    assert_eq!(engine.recover(id(1, 0), NONE_DURABLE).unwrap(), []);
    engine.write(id(1, 0), &frames(0..2)).unwrap();
    assert_eq!(engine.read(id(1, 0), Index::ZERO, usize::MAX).unwrap().len(), 2);
}

#[test]
fn a_damaged_or_missing_file_is_refused() {
    let (dir, engine) = damaged_segment(|file| file.write_all_at(b"x", 20).unwrap(), None);
    let error = engine.recover(id(1, 0), NONE_DURABLE).unwrap_err().to_string();
    assert!(error.contains("header at byte 0: crc"), "{error}");
    fs::remove_file(path(dir.path(), id(1, 0))).unwrap();
    assert!(matches!(
        engine.recover(id(1, 0), durable_through(0)),
        Err(RecoverError::Corrupt { .. })
    ));
    let sealed = engine.open_sealed(id(1, 0), Offset::ZERO);
    assert!(matches!(sealed, Err(RecoverError::Corrupt { .. })));
}

#[test]
fn a_base_offset_that_differs_from_the_logs_is_rejected() {
    let (_dir, engine) = damaged_segment(|_| (), None);
    let known = KnownSegmentState { base_offset: Offset::new(5), durable: None };
    assert!(matches!(engine.recover(id(1, 0), known), Err(RecoverError::Corrupt { .. })));
}

#[test]
fn a_recycled_file_never_exposes_its_old_frames() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open_at(dir.path());
    let inode = |segment| fs::metadata(path(dir.path(), segment)).unwrap().ino();
    engine.create(id(1, 0), Offset::ZERO).unwrap();
    engine.write(id(1, 0), &frames(0..20)).unwrap();
    engine.barrier(&[id(1, 0)]).unwrap();
    let old_inode = inode(id(1, 0));
    engine.create(id(1, 20), Offset::ZERO).unwrap();
    engine.remove(id(1, 0)).unwrap();
    let mut first = 20;
    while inode(id(1, first)) != old_inode {
        first += 1;
        assert!(first < 30, "the file was not reused");
        engine.create(id(1, first), Offset::ZERO).unwrap();
    }
    drop(engine);
    let engine = open_at(dir.path());
    assert_eq!(engine.recover(id(1, first), NONE_DURABLE).unwrap(), []);
}

#[test]
fn a_file_with_an_active_reader_is_not_recycled() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open_at(dir.path());
    let bytes_read = AtomicU64::new(0);
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                for first in 0..40 {
                    match engine.read(id(1, first), Index::new(first), usize::MAX) {
                        Ok(entries) => {
                            let bytes = entries.iter().map(|entry| entry.payload.len() as u64);
                            bytes_read.fetch_add(bytes.sum(), Ordering::Relaxed);
                        }
                        Err(error) => assert_eq!(error.kind(), io::ErrorKind::NotFound, "{error}"),
                    }
                }
            }
        });
        for first in 0..40 {
            engine.create(id(1, first), Offset::ZERO).unwrap();
            engine.write(id(1, first), &[frame(first, 1, 20_000)]).unwrap();
            if let Some(old) = first.checked_sub(2) {
                engine.remove(id(1, old)).unwrap();
            }
        }
        while bytes_read.load(Ordering::Relaxed) == 0 {
            std::thread::yield_now();
        }
        stop.store(true, Ordering::Relaxed);
    });
}

#[test]
fn readers_see_whole_entries_during_appends_and_truncations() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open_at(dir.path());
    engine.create(id(1, 0), Offset::ZERO).unwrap();
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let reader = || {
            while !stop.load(Ordering::Relaxed) {
                let entries = engine.read(id(1, 0), Index::new(3), usize::MAX).unwrap();
                for (entry, index) in entries.iter().zip(3..) {
                    let position = entry.header.position;
                    let expected = frame(index, position.term.get(), entry.payload.len());
                    assert_eq!(entry.payload, expected.payload);
                }
                engine.headers(id(1, 0), Index::ZERO, usize::MAX).unwrap();
            }
        };
        scope.spawn(reader);
        for round in 1..40_u64 {
            let len = 500 + round as usize * 20;
            for index in 0..20 {
                engine.write(id(1, 0), &[frame(index, round, len)]).unwrap();
            }
            engine.cut(id(1, 0), None).unwrap();
        }
        stop.store(true, Ordering::Relaxed);
    });
}

#[test]
fn a_full_disk_poisons_the_segment_until_it_is_recovered() {
    let disk = FaultyDisk::new(1);
    let engine = open_on(&disk);
    engine.create(id(1, 0), Offset::ZERO).unwrap();
    engine.write(id(1, 0), &frames(0..3)).unwrap();
    disk.limit_space(Some(1500));
    let full_error = engine.write(id(1, 0), &frames(3..6)).unwrap_err();
    assert_eq!(full_error.kind(), io::ErrorKind::StorageFull);
    disk.limit_space(None);
    let error = engine.write(id(1, 0), &frames(3..6)).unwrap_err();
    assert!(error.to_string().contains("recover it first"), "{error}");
    assert_eq!(engine.read(id(1, 0), Index::ZERO, usize::MAX).unwrap().len(), 3);
    // One of the three frames was written completely.
    assert_eq!(engine.recover(id(1, 0), NONE_DURABLE).unwrap().len(), 4);
    engine.write(id(1, 0), &frames(4..6)).unwrap();
    engine.barrier(&[id(1, 0)]).unwrap();
    assert_eq!(open_on(&disk.power_cut()).recover(id(1, 0), durable_through(5)).unwrap().len(), 6);
}

#[test]
fn a_short_write_leaves_nothing_of_its_entry() {
    let disk = FaultyDisk::new(1);
    let engine = open_on(&disk);
    engine.create(id(1, 0), Offset::ZERO).unwrap();
    disk.shorten_next_write(700);
    engine.write(id(1, 0), &frames(0..1)).unwrap_err();
    assert_eq!(engine.recover(id(1, 0), NONE_DURABLE).unwrap(), []);
}

#[test]
fn a_barrier_performs_the_planned_number_of_syncs() {
    for (is_mount, dirty, data_syncs, fs_syncs) in
        [(false, 4, 4, 0), (false, 5, 5, 0), (true, 9, 9, 0)]
    {
        let disk = FaultyDisk::new(1);
        disk.set_mount(is_mount);
        let engine = open_on(&disk);
        let segments: Vec<SegmentId> = (0..dirty).map(|group| id(group, 0)).collect();
        for segment in &segments {
            engine.create(*segment, Offset::ZERO).unwrap();
            // Write more than the journal accepts.
            engine.write(*segment, &frames(0..55)).unwrap();
        }
        let before = disk.counts();
        engine.barrier(&segments).unwrap();
        let after = disk.counts();
        assert_eq!(
            (after.data - before.data, after.filesystem - before.filesystem),
            (data_syncs, fs_syncs)
        );
        let after_cut = open_on(&disk.power_cut());
        for segment in segments {
            assert_eq!(after_cut.recover(segment, durable_through(54)).unwrap().len(), 55);
        }
    }
}

#[test]
fn a_small_barrier_needs_one_sync_for_any_number_of_segments() {
    let disk = FaultyDisk::new(1);
    let engine = open_on(&disk);
    let segments: Vec<SegmentId> = (0..20).map(|group| id(group, 0)).collect();
    for segment in &segments {
        engine.create(*segment, Offset::ZERO).unwrap();
    }
    let before = disk.counts();
    // The journal fills up several times, and each time every segment is synced once.
    for index in 0..40 {
        for segment in &segments {
            engine.write(*segment, &[frame(index, 1, 50)]).unwrap();
        }
        engine.barrier(&segments).unwrap();
    }
    let syncs = disk.counts().data - before.data;
    assert!(syncs < 400, "{syncs} syncs of 40 barriers over 20 segments");
    let after_cut = open_on(&disk.power_cut());
    for segment in segments {
        assert_eq!(after_cut.recover(segment, durable_through(39)).unwrap().len(), 40);
    }
}

#[test]
fn a_barrier_covers_writes_to_a_sealed_and_closed_segment() {
    let disk = FaultyDisk::new(3);
    let engine = open_on(&disk);
    engine.create(id(1, 0), Offset::ZERO).unwrap();
    engine.write(id(1, 0), &frames(0..3)).unwrap();
    engine.create(id(1, 3), Offset::ZERO).unwrap();
    let open_files = disk.open_files();
    // At the descriptor limit, the engine closes idle files in order to open new ones.
    disk.limit_open_files(Some(open_files));
    for group in 2..8 {
        drop(engine.create(id(group, 0), Offset::ZERO));
    }
    disk.limit_open_files(None);
    engine.barrier(&[id(1, 0)]).unwrap();
    drop(engine);
    let after_cut = open_on(&disk.power_cut());
    assert_eq!(after_cut.recover(id(1, 0), durable_through(2)).unwrap().len(), 3);
}

#[test]
fn a_failed_journal_sync_poisons_every_segment_it_covered() {
    let disk = FaultyDisk::new(1);
    disk.set_mount(true);
    let engine = open_on(&disk);
    let segments: Vec<SegmentId> = (0..5).map(|group| id(group, 0)).collect();
    for segment in &segments {
        engine.create(*segment, Offset::ZERO).unwrap();
        engine.write(*segment, &frames(0..1)).unwrap();
    }
    disk.fail_syncs(1);
    engine.barrier(&segments).unwrap_err();
    for segment in segments {
        engine.write(segment, &frames(1..2)).unwrap_err();
        engine.barrier(&[segment]).unwrap_err();
    }
}

/// Creates the first segment of `groups` logs, and writes `count` frames to each without a barrier.
fn write_segments(engine: &SegmentEngine, groups: u64, count: u64) -> Vec<SegmentId> {
    let segments: Vec<SegmentId> = (0..groups).map(|group| id(group, 0)).collect();
    for segment in &segments {
        engine.create(*segment, Offset::ZERO).unwrap();
        engine.write(*segment, &frames(0..count)).unwrap();
    }
    segments
}

#[test]
fn a_barrier_reports_a_failed_writeback_for_any_number_of_files() {
    for (mount, groups) in [(false, 2), (true, 2), (false, 9), (true, 5), (true, 20)] {
        let disk = FaultyDisk::new(1);
        disk.set_mount(mount);
        let engine = open_on(&disk);
        // Write more than the journal accepts.
        let segments = write_segments(&engine, groups, 55);
        disk.fail_writeback();
        assert!(engine.barrier(&segments).is_err(), "{groups} files, mount: {mount}");
        assert!(engine.barrier(&segments).is_err(), "a second barrier must not succeed either");
    }
}

#[test]
fn a_sealed_segment_stays_open_until_its_writeback_error_is_reported() {
    let disk = FaultyDisk::new(1);
    let engine = open_on(&disk);
    let segments = write_segments(&engine, 1, 55);
    engine.create(id(0, 55), Offset::ZERO).unwrap();
    disk.fail_writeback();
    // Running out of descriptors closes every file that can be closed.
    disk.limit_open_files(Some(0));
    // The helper thread may have opened a few spare files already, which are used up first.
    assert!((1..10).any(|group| engine.create(id(group, 0), Offset::ZERO).is_err()));
    disk.limit_open_files(None);
    engine.barrier(&segments).unwrap_err();
}

#[test]
fn the_journal_does_not_copy_pages_that_a_failed_writeback_dropped() {
    let disk = FaultyDisk::new(1);
    let engine = open_on(&disk);
    let segments = write_segments(&engine, 3, 2);
    disk.fail_writeback();
    disk.evict_clean_pages();
    let error = engine.barrier(&segments).unwrap_err();
    assert!(error.to_string().contains("lost before it was synced"), "{error}");
    engine.write(segments[0], &frames(2..3)).unwrap_err();
}

#[test]
fn the_journal_keeps_writes_whose_writeback_failed_after_the_barrier() {
    let disk = FaultyDisk::new(1);
    disk.set_mount(true);
    let engine = open_on(&disk);
    let segments = write_segments(&engine, 6, 1);
    engine.barrier(&segments).unwrap();
    disk.fail_writeback();
    // The journal has lost its unsynced confirmation too, which its next sync reports.
    let reporter = id(8, 0);
    engine.create(reporter, Offset::ZERO).unwrap();
    engine.write(reporter, &[frame(0, 1, 50)]).unwrap();
    engine.barrier(&[reporter]).unwrap_err();
    // These barriers fill the journal, which is reused only after its segments were synced.
    let other = id(9, 0);
    engine.create(other, Offset::ZERO).unwrap();
    for index in 0..30 {
        engine.write(other, &[frame(index, 1, 50)]).unwrap();
        engine.barrier(&[other]).unwrap();
    }
    let after_cut = open_on(&disk.power_cut());
    for segment in segments {
        assert_eq!(after_cut.recover(segment, durable_through(0)).unwrap().len(), 1);
    }
}

#[test]
fn a_segment_that_cannot_be_created_leaves_nothing_behind() {
    let disk = FaultyDisk::new(1);
    let engine = open_on(&disk);
    engine.create(id(1, 0), Offset::ZERO).unwrap();
    disk.fail_syncs(1);
    engine.create(id(1, 5), Offset::ZERO).unwrap_err();
    assert_eq!(engine.segments(GroupId::new(1)).unwrap(), [id(1, 0)]);
    engine.create(id(1, 5), Offset::ZERO).unwrap();
    engine.write(id(1, 5), &frames(5..6)).unwrap();
}

#[test]
fn a_removed_group_returns_its_space_to_the_file_system() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open_at(dir.path());
    engine.create(id(1, 0), Offset::ZERO).unwrap();
    engine.write(id(1, 0), &[frame(0, 1, 1 << 20)]).unwrap();
    engine.barrier(&[id(1, 0)]).unwrap();
    let before = disk_usage(dir.path());
    assert!(before >= 1 << 20, "{before}");
    engine.remove_group(GroupId::new(1)).unwrap();
    let deadline = Instant::now() + Duration::from_mins(5);
    while disk_usage(dir.path()) + (1 << 20) > before {
        assert!(Instant::now() < deadline, "the space was not freed");
        std::thread::yield_now();
    }
}

#[test]
fn a_removal_that_is_repeated_after_a_failed_sync_is_durable() {
    let group = GroupId::new(1);
    for seed in 0..40 {
        let disk = FaultyDisk::new(seed);
        let engine = open_on(&disk);
        engine.create(id(1, 0), Offset::ZERO).unwrap();
        let remove = || match seed % 2 {
            0 => engine.remove_group(group),
            _ => engine.remove(id(1, 0)),
        };
        disk.fail_syncs(1);
        // A helper thread may get the failure instead.
        drop(remove());
        remove().unwrap();
        assert_eq!(open_on(&disk.power_cut()).segments(group).unwrap(), [], "seed {seed}");
    }
}

fn disk_usage(dir: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(dir) else { return 0 };
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(meta) if meta.is_dir() => disk_usage(&entry.path()),
        Ok(meta) => meta.blocks() * 512,
        // The file was removed concurrently.
        Err(_) => 0,
    };
    entries.flatten().map(size).sum()
}

#[test]
fn entries_out_of_order_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open_at(dir.path());
    engine.create(id(1, 0), Offset::ZERO).unwrap();
    engine.write(id(1, 0), &frames(0..2)).unwrap();
    for out_of_order in [frames(1..2), frames(3..4)] {
        let error = engine.write(id(1, 0), &out_of_order).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidInput);
    }
    assert_eq!(engine.read(id(1, 0), Index::ZERO, usize::MAX).unwrap().len(), 2);
}
