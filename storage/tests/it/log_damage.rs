//! Damage to segment files is bounded exactly, hides no intact entry, and can be patched.

use crate::logs::{Model, append, batch, data, open, position};
use bytes::Bytes;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use storage::damage::{Damage, offsets_of};
use storage::engine::segment::{HEADER_BYTES, frame_bytes};
use storage::{
    EngineKind, Entry, EntryKind, GroupId, Index, Log, Note, Offset, Store, StoredEntry,
};

pub const GROUP: GroupId = GroupId::new(7);
const ENTRIES: u64 = 80;

/// Writes batches and commands of several terms to three segments, and closes the store.
fn write_log(dir: &Path, engine: EngineKind) -> (Model, Vec<Range<Index>>) {
    let store = open(dir, engine);
    let log = store.log(GROUP).unwrap();
    let entry = |index: u64| match (index.div_ceil(17), index % 5) {
        (term, 0) => Entry {
            position: position(term, index),
            kind: EntryKind::Command,
            payload: Bytes::from(format!("command {index}")),
        },
        (term, _) => data(term, index, batch(3, 300, index)),
    };
    let entries: Vec<Entry> = (0..ENTRIES).map(entry).collect();
    let mut model = Model::default();
    model.append(&entries);
    append(&log, entries);
    let segments = log.segment_ranges();
    store.close().unwrap();
    (model, segments)
}

pub fn segment_path(dir: &Path, segment: &Range<Index>) -> PathBuf {
    dir.join(format!("segments/{GROUP}/{:020}.log", segment.start.get()))
}

/// Returns each entry of a segment with the bytes of its frame.
fn frames(model: &Model, segment: &Range<Index>) -> Vec<(u64, Range<usize>)> {
    let mut end = HEADER_BYTES as usize;
    let frame = |index: u64| {
        let start = end;
        end += frame_bytes(model.entries[index as usize].0.payload_len) as usize;
        (index, start..end)
    };
    (segment.start.get()..segment.end.get()).map(frame).collect()
}

/// Finds all damage as a node does: by opening the log, and by scrubbing it.
pub fn find_damage(store: &Store) -> Damage {
    if store.log(GROUP).is_err() {
        store.damage(GROUP).unwrap();
    }
    if let Ok(log) = store.log(GROUP) {
        for mut rest in log.segment_ranges() {
            while let Ok(Some(next)) = log.scrub(rest.clone(), 4096) {
                rest.start = next;
            }
        }
    }
    store.damage(GROUP).unwrap()
}

pub fn indexes(damage: &Damage) -> BTreeSet<u64> {
    damage.holes.iter().flat_map(|hole| hole.entries.start.get()..hole.entries.end.get()).collect()
}

fn intact_indexes(store: &Store) -> Vec<u64> {
    let mut found: Vec<u64> = Vec::new();
    loop {
        let next = Index::new(found.last().map_or(0, |last| last + 1));
        let entries = store.read_intact(GROUP, next..Index::new(ENTRIES), 8000).unwrap();
        if entries.is_empty() {
            return found;
        }
        found.extend(entries.iter().map(|entry| entry.header.position.index.get()));
    }
}

/// Fills the holes with those of the model's entries that `is_offered` accepts.
fn patch(store: &Store, model: &Model, is_offered: impl Fn(u64) -> bool) {
    for hole in store.damage(GROUP).unwrap().holes {
        let offered =
            (hole.entries.start.get()..hole.entries.end.get()).filter(|index| is_offered(*index));
        let entries = offered.map(|index| model.entries[index as usize].clone());
        let mut patch = store.patch(GROUP, hole.segment).unwrap();
        patch
            .add(entries.map(|(header, payload)| StoredEntry { header, payload }).collect())
            .unwrap();
        patch.finish().unwrap();
    }
}

fn check_reads(log: &Log, model: &Model, lost: &BTreeSet<u64>) {
    for (header, payload) in
        model.entries.iter().filter(|(header, _)| header.kind == EntryKind::Data)
    {
        let read = log.read(header.base_offset, model.next_offset(), 1 << 20);
        if lost.contains(&header.position.index.get()) {
            assert!(log.prefixes(header.position.index..Index::new(ENTRIES), 1).is_err());
            assert!(offsets_of(&read.unwrap_err()).unwrap().contains(&header.base_offset));
        } else {
            assert_eq!(read.unwrap()[0][16..], payload[16..]);
        }
    }
}

#[test]
fn a_read_of_a_log_that_cannot_open_reveals_the_holes_of_its_sealed_segments() {
    let dir = tempfile::tempdir().unwrap();
    let (model, segments) = write_log(dir.path(), EngineKind::Segment);
    fs::remove_file(dir.path().join("journal")).unwrap();
    fs::remove_file(segment_path(dir.path(), segments.last().unwrap())).unwrap();
    let (index, frame) = frames(&model, &segments[0]).swap_remove(3);
    let path = segment_path(dir.path(), &segments[0]);
    let mut bytes = fs::read(&path).unwrap();
    bytes[frame.start + 100] ^= 1;
    fs::write(path, bytes).unwrap();

    let store = open(dir.path(), EngineKind::Segment);
    assert!(!indexes(&find_damage(&store)).contains(&index));
    assert!(!intact_indexes(&store).contains(&index));
    assert!(indexes(&store.damage(GROUP).unwrap()).contains(&index));
}

#[test]
fn every_missing_segment_stays_known_after_a_restart() {
    const SEGMENTS: u64 = 160;
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), EngineKind::Segment);
    let log = store.log(GROUP).unwrap();
    let mut model = Model::default();
    for index in 0..SEGMENTS {
        let entries = vec![data(1, index, batch(1, 10, index))];
        model.append(&entries);
        append(&log, entries);
        log.seal().unwrap();
    }
    store.close().unwrap();
    drop((log, store));
    fs::remove_file(dir.path().join("journal")).unwrap();
    fs::remove_dir_all(dir.path().join(format!("segments/{GROUP}"))).unwrap();

    for first_missing in [0, 10, 150] {
        let store = open(dir.path(), EngineKind::Segment);
        patch(&store, &model, |index| index < first_missing);
        store.close().unwrap();
        drop(store);
        let store = open(dir.path(), EngineKind::Segment);
        let _log = store.log(GROUP).unwrap();
        assert_eq!(indexes(&store.damage(GROUP).unwrap()), (first_missing..SEGMENTS).collect());
        store.close().unwrap();
    }
}

#[test]
fn no_read_returns_a_batch_header_whose_batch_is_damaged() {
    // The sequence number, the producer id, the attributes, and a byte after the header.
    for byte in [56, 50, 22, 200] {
        let dir = tempfile::tempdir().unwrap();
        let (model, segments) = write_log(dir.path(), EngineKind::Segment);
        let (index, frame) = frames(&model, &segments[0]).swap_remove(3);
        let path = segment_path(dir.path(), &segments[0]);
        let mut bytes = fs::read(&path).unwrap();
        bytes[frame.start + 64 + byte] ^= 1;
        fs::write(path, bytes).unwrap();

        let store = open(dir.path(), EngineKind::Segment);
        let log = store.log(GROUP).unwrap();
        let (header, _) = model.entries[index as usize];
        assert!(log.prefixes(segments[0].clone(), usize::MAX).is_err(), "byte {byte}");
        assert!(log.batch_headers(header.base_offset, header.next_offset(), 1).is_err());
        assert_eq!(indexes(&store.damage(GROUP).unwrap()), BTreeSet::from([index]));
    }
}

fn check_seed(seed: u64) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let dir = tempfile::tempdir().unwrap();
    let (model, segments) = write_log(dir.path(), EngineKind::Segment);
    fs::remove_file(dir.path().join("journal")).unwrap();
    let segment = &segments[rng.random_range(0..segments.len())];
    let frames = frames(&model, segment);
    let path = segment_path(dir.path(), segment);
    let mut bytes = fs::read(&path).unwrap();
    let frame = frames[rng.random_range(0..frames.len())].1.clone();
    let at = rng.random_range(frame.clone());
    // Only the entries whose frames overlap these bytes may be lost.
    let destroyed = match seed % 7 {
        0 => {
            bytes[rng.random_range(0..52)] ^= 0x10;
            0..0
        }
        1 => {
            bytes[frame.start + rng.random_range(0..64)] ^= 0xff;
            0..0
        }
        2 => {
            bytes[at] ^= 1;
            at..at + 1
        }
        3 | 4 => {
            let start = if seed % 7 == 3 { 0 } else { at - rng.random_range(1..2000) };
            bytes[start..at].fill(0);
            start..at
        }
        5 => {
            bytes.truncate(at);
            at..usize::MAX
        }
        _ => 0..usize::MAX,
    };
    fs::write(&path, bytes).unwrap();
    if destroyed == (0..usize::MAX) {
        fs::remove_file(&path).unwrap();
    }

    let store = open(dir.path(), EngineKind::Segment);
    let damage = find_damage(&store);
    let lost = indexes(&damage);
    let hit = frames.iter().filter(|(_, it)| it.start < destroyed.end && destroyed.start < it.end);
    assert!(lost.is_subset(&hit.map(|(index, _)| *index).collect()), "seed {seed}: {damage:?}");
    assert_eq!(damage.tail, None, "seed {seed}");
    let expected: Vec<u64> = (0..ENTRIES).filter(|index| !lost.contains(index)).collect();
    assert_eq!(intact_indexes(&store), expected, "seed {seed}");

    // One replica has only some of the entries, and the node restarts before another responds.
    patch(&store, &model, |index| index % 6 != 1);
    store.close().unwrap();
    drop(store);
    let store = open(dir.path(), EngineKind::Segment);
    let lost: BTreeSet<u64> = lost.into_iter().filter(|index| index % 6 == 1).collect();
    assert_eq!(indexes(&store.damage(GROUP).unwrap()), lost, "seed {seed}");
    if rng.random() {
        // A log opens with holes in its sealed segments, and never with one in its last.
        let is_in_last = lost.last() >= Some(&segments.last().unwrap().start.get());
        match store.log(GROUP) {
            Ok(log) => check_reads(&log, &model, &lost),
            Err(error) => assert!(is_in_last, "seed {seed}: {error}"),
        }
    }
    patch(&store, &model, |_| true);
    let log = store.log(GROUP).unwrap();
    model.check(&log);
    assert_eq!((log.corruption(), log.fault()), (None, None), "seed {seed}");
    append(&log, vec![data(9, ENTRIES, batch(1, 10, 0))]);
}

#[test]
fn damage_costs_only_the_entries_that_it_touches_and_patches_restore_them() {
    (0..42).for_each(check_seed);
}

#[test]
#[ignore = "run by .ci/nightly"]
fn patches_restore_the_log_for_many_seeds() {
    (42..1000).for_each(check_seed);
}

#[test]
fn an_entry_with_other_offsets_does_not_fill_a_hole() {
    let dir = tempfile::tempdir().unwrap();
    let (model, segments) = write_log(dir.path(), EngineKind::Segment);
    fs::remove_file(segment_path(dir.path(), &segments[1])).unwrap();
    let store = open(dir.path(), EngineKind::Segment);
    let damage = find_damage(&store);
    let (mut header, payload) = model.entries[segments[1].start.get() as usize].clone();
    header.base_offset = header.base_offset.next();
    let mut patch = store.patch(GROUP, segments[1].start).unwrap();
    let error = patch.add(vec![StoredEntry { header, payload }]).unwrap_err();
    assert!(error.to_string().contains("does not fit"), "{error}");
    drop(patch);
    assert_eq!(store.damage(GROUP).unwrap(), damage);
}

#[test]
fn a_destroyed_end_keeps_its_terms_and_is_not_divided_by_a_truncation() {
    let dir = tempfile::tempdir().unwrap();
    let (mut model, segments) = write_log(dir.path(), EngineKind::Segment);
    let store = open(dir.path(), EngineKind::Segment);
    let uncommitted = vec![data(9, ENTRIES, batch(1, 10, 0))];
    model.append(&uncommitted);
    append(&store.log(GROUP).unwrap(), uncommitted);
    store.log(GROUP).unwrap().seal().unwrap();
    let terms = store.log(GROUP).unwrap().terms();
    store.close().unwrap();
    drop(store);
    fs::remove_file(segment_path(dir.path(), segments.last().unwrap())).unwrap();

    let store = open(dir.path(), EngineKind::Segment);
    assert!(indexes(&find_damage(&store)).contains(&ENTRIES));
    let log = store.log(GROUP).unwrap();
    assert_eq!(log.terms(), terms);
    let last = Some(Index::new(ENTRIES - 1));
    let error = log.truncate_after(last).unwrap_err();
    assert!(error.to_string().contains("cannot truncate"), "{error}");

    patch(&store, &model, |index| index < ENTRIES);
    log.truncate_after(last).unwrap();
    log.sync().unwrap();
    model.truncate(ENTRIES);
    model.check(&log);
}

#[test]
fn the_checkpoints_after_a_hole_that_version_0_6_has_skipped_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    let (model, segments) = write_log(dir.path(), EngineKind::Segment);
    let store = open(dir.path(), EngineKind::Segment);
    let log = store.log(GROUP).unwrap();
    let ends = [0, 1].map(|segment| model.marker(segments[segment].end.get() - 1).position);
    for end in ends {
        log.put_checkpoint(end, b"state").unwrap();
    }
    let first = segments[1].start;
    let note = (BTreeSet::from([first]), Vec::from_iter(Some(first..first.next())));
    log.put_note(Note::Damage, &storage::codec::encode(&note)).unwrap();
    store.close().unwrap();
    drop((log, store));

    let store = open(dir.path(), EngineKind::Segment);
    assert_eq!(store.log(GROUP).unwrap().checkpoint_sizes().unwrap(), [(ends[0], 5)]);
    // A checkpoint that includes the entries stays.
    store.log(GROUP).unwrap().put_checkpoint(ends[1], b"state").unwrap();
    store.close().unwrap();
    drop(store);
    let store = open(dir.path(), EngineKind::Segment);
    assert_eq!(store.log(GROUP).unwrap().checkpoint_sizes().unwrap().len(), 2);
}

#[test]
fn a_tail_that_is_lost_after_a_crash_is_cut_or_skipped_but_never_ignored() {
    for skips in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (mut model, segments) = write_log(dir.path(), EngineKind::Segment);
        // The store is dropped without a clean shutdown.
        open(dir.path(), EngineKind::Segment).log(GROUP).unwrap();
        let last = segments.last().unwrap();
        fs::remove_file(segment_path(dir.path(), last)).unwrap();
        model.truncate(last.start.get());

        let store = open(dir.path(), EngineKind::Segment);
        let tail = find_damage(&store).tail.unwrap();
        assert_eq!((tail.from, tail.offset), (last.start, model.next_offset()));
        assert!(store.log(GROUP).is_err());
        if skips {
            store.skip_lost_tail(GROUP, 1000).unwrap();
            let hole = store.damage(GROUP).unwrap().holes.pop().unwrap();
            assert_eq!(hole.offsets, tail.offset..tail.offset.plus(1000));
            let entries = (hole.entries.start.get()..hole.entries.end.get()).map(Index::new);
            let mut patch = store.patch(GROUP, hole.segment).unwrap();
            patch.add(entries.map(|index| hole.stand_in(index)).collect()).unwrap();
            patch.finish().unwrap();
            let end: Offset = store.log(GROUP).unwrap().state().next_offset;
            assert_eq!(end, hole.offsets.end);
        } else {
            store.cut_damaged(GROUP, tail.from, position(5, ENTRIES)).unwrap();
            model.check(&store.log(GROUP).unwrap());
        }
    }
}

#[test]
fn a_segment_that_is_deleted_while_it_is_open_is_restored() {
    let dir = tempfile::tempdir().unwrap();
    let (model, segments) = write_log(dir.path(), EngineKind::Segment);
    let store = open(dir.path(), EngineKind::Segment);
    model.check(&store.log(GROUP).unwrap());
    // Scrubbing finds the first deletion, and the shutdown finds the second.
    fs::remove_file(segment_path(dir.path(), &segments[0])).unwrap();
    assert_eq!(find_damage(&store), Damage::default());
    fs::remove_file(segment_path(dir.path(), segments.last().unwrap())).unwrap();
    store.close().unwrap();
    drop(store);
    model.check(&open(dir.path(), EngineKind::Segment).log(GROUP).unwrap());
}

#[test]
fn the_journal_restores_its_entries_to_a_destroyed_file_whose_end_stays_in_doubt() {
    for len in [None, Some(0), Some(HEADER_BYTES + 100)] {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path(), EngineKind::Segment);
        // Append the entries one by one, because together they would exceed a sixteenth of a
        // segment and bypass the journal.
        for index in 0..5 {
            append(&store.log(GROUP).unwrap(), vec![data(1, index, batch(2, 100, index))]);
        }
        store.state().durable_flush().unwrap();
        drop(store);
        let path = segment_path(dir.path(), &(Index::ZERO..Index::new(5)));
        match len {
            Some(len) => fs::File::options().write(true).open(path).unwrap().set_len(len).unwrap(),
            None => fs::remove_file(path).unwrap(),
        }

        let store = open(dir.path(), EngineKind::Segment);
        assert_eq!(find_damage(&store).to_string(), "offsets from 10 on are damaged", "{len:?}");
        assert_eq!(intact_indexes(&store), [0, 1, 2, 3, 4]);
    }
}
