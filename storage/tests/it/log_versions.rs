//! A segment has one current file. Neither the journal nor a copy brings back an earlier one.

use crate::log_damage::{GROUP, find_damage, indexes, segment_path};
use crate::logs::{Model, append, batch, data, open};
use protocol::batch::RecordBatch;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use storage::{EngineKind, Index, Log, Store, StoredEntry};

/// The entries of the first segment.
const ENTRIES: u64 = 4;

fn first_segment(dir: &Path) -> PathBuf {
    segment_path(dir, &(Index::ZERO..Index::new(ENTRIES)))
}

/// Fills and seals the first segment with writes that go through the journal.
fn write_journaled(store: &Store) -> (Log, Model) {
    let log = store.log(GROUP).unwrap();
    let mut model = Model::default();
    for index in 0..=ENTRIES {
        if index == ENTRIES {
            log.seal().unwrap();
        }
        let entries = vec![data(1, index, batch(2, 100, index))];
        model.append(&entries);
        append(&log, entries);
    }
    (log, model)
}

/// Removes the records of one entry.
fn compact(log: &Log, model: &mut Model, removed: u64) {
    model.rewrite(ENTRIES - 1, log, |index, payload| {
        let batch = RecordBatch::stored(payload.clone()).unwrap();
        (index == removed).then(|| batch.to_hole().into_bytes())
    });
}

/// Fills the holes of the first segment with the entries of the model.
fn heal(store: &Store, model: &Model) {
    let entries = model.entries.iter().cloned();
    let mut patch = store.patch(GROUP, Index::ZERO).unwrap();
    patch.add(entries.map(|(header, payload)| StoredEntry { header, payload }).collect()).unwrap();
    patch.finish().unwrap();
}

/// Asserts that the first segment is a hole, and that no entry of it is offered to other replicas.
fn assert_is_missing(store: &Store, case: &str) {
    let offered = store.read_intact(GROUP, Index::ZERO..Index::new(ENTRIES), 1 << 20).unwrap();
    assert_eq!(offered, [], "{case}");
    assert_eq!(indexes(&find_damage(store)), (0..ENTRIES).collect::<BTreeSet<_>>(), "{case}");
}

/// Stops a store without a clean shutdown, so that the next start replays the journal.
fn crash(store: Store, log: Log) {
    store.state().durable_flush().unwrap();
    drop((log, store));
}

#[test]
fn the_journal_does_not_undo_a_compaction() {
    for case in ["deleted", "emptied"] {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path(), EngineKind::Segment);
        let (log, mut model) = write_journaled(&store);
        compact(&log, &mut model, 1);
        crash(store, log);
        let path = first_segment(dir.path());
        if case == "deleted" { fs::remove_file(path) } else { fs::write(path, "") }.unwrap();

        let store = open(dir.path(), EngineKind::Segment);
        assert_is_missing(&store, case);
        heal(&store, &model);
        model.check(&store.log(GROUP).unwrap());
    }
}

#[test]
fn the_journal_does_not_undo_a_repair() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), EngineKind::Segment);
    let (log, model) = write_journaled(&store);
    let path = first_segment(dir.path());
    fs::write(&path, "").unwrap();
    assert!(!find_damage(&store).is_empty());
    heal(&store, &model);
    crash(store, log);
    fs::remove_file(path).unwrap();
    assert_is_missing(&open(dir.path(), EngineKind::Segment), "repaired");
}

#[test]
fn the_journal_does_not_restore_a_removed_file_in_the_place_of_its_successor() {
    for case in ["truncated", "removed"] {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path(), EngineKind::Segment);
        let (mut log, _) = write_journaled(&store);
        if case == "truncated" {
            log.truncate_after(None).unwrap();
        } else {
            store.remove(GROUP).unwrap();
            log = store.log(GROUP).unwrap();
        }
        // These entries bypass the journal.
        for index in 0..ENTRIES {
            append(&log, vec![data(2, index, batch(2, 2000, index))]);
        }
        log.seal().unwrap();
        crash(store, log);
        fs::remove_file(first_segment(dir.path())).unwrap();
        assert_is_missing(&open(dir.path(), EngineKind::Segment), case);
    }
}

#[test]
fn a_file_from_before_a_compaction_is_damage() {
    for case in ["stopped", "running", "compacted twice", "healed in between"] {
        let dir = tempfile::tempdir().unwrap();
        let mut store = open(dir.path(), EngineKind::Segment);
        let (log, mut model) = write_journaled(&store);
        let path = first_segment(dir.path());
        let earlier = fs::read(&path).unwrap();
        compact(&log, &mut model, 1);
        if case == "healed in between" {
            fs::write(&path, "").unwrap();
            assert!(!find_damage(&store).is_empty());
            heal(&store, &model);
        }
        if ["compacted twice", "healed in between"].contains(&case) {
            compact(&log, &mut model, 2);
        }
        model.check(&log);
        drop(log);
        if case == "running" {
            fs::write(&path, &earlier).unwrap();
        } else {
            store.close().unwrap();
            drop(store);
            fs::write(&path, &earlier).unwrap();
            store = open(dir.path(), EngineKind::Segment);
        }

        assert_is_missing(&store, case);
        assert!(fs::read(path.with_extension("log.damaged")).unwrap() == earlier, "{case}");
        heal(&store, &model);
        model.check(&store.log(GROUP).unwrap());
    }
}

#[test]
fn a_copy_of_the_current_version_replaces_a_lost_file() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), EngineKind::Segment);
    let (log, mut model) = write_journaled(&store);
    compact(&log, &mut model, 1);
    crash(store, log);
    let path = first_segment(dir.path());
    let copy = fs::read(&path).unwrap();
    fs::remove_file(&path).unwrap();
    assert_is_missing(&open(dir.path(), EngineKind::Segment), "lost");
    fs::write(&path, copy).unwrap();
    model.check(&open(dir.path(), EngineKind::Segment).log(GROUP).unwrap());
}
