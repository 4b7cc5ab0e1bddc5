//! Tests the records that a log keeps in packs, on both engines.

use crate::logs::{append, batch, data, open, options, position};
use bytes::Bytes;
use protocol::batch::RecordBatch;
use std::fs;
use std::sync::Arc;
use storage::disk::{Disk, RealDisk};
use storage::pack::{self, PackIndex, PackSummary};
use storage::{EngineKind, Entry, EntryKind, GroupId, Index, Log, Marker, Offset, Store};

const ENGINES: [EngineKind; 2] = [EngineKind::Segment, EngineKind::Sled];
const GROUP: GroupId = GroupId::new(5);

fn append_packed(log: &Log, payload: Bytes) -> Index {
    let index = log.state().last.unwrap().index.next();
    append(log, vec![Entry { position: position(2, index.get()), kind: EntryKind::Trim, payload }]);
    index
}

fn read(log: &Log, from: u64) -> Vec<RecordBatch> {
    let payloads = log.read(Offset::new(from), Offset::new(u64::MAX), 1 << 20).unwrap();
    payloads.into_iter().map(|payload| RecordBatch::stored(payload).unwrap()).collect()
}

/// Returns the base offsets of the batches with records, from the start of the log to its end.
fn offsets(log: &Log) -> Vec<i64> {
    let mut found = Vec::new();
    let mut from = log.first_offset().get();
    loop {
        let batches = read(log, from);
        let Some(last) = batches.last() else { return found };
        from = last.next_offset() as u64;
        found.extend(
            batches.iter().filter(|it| it.record_count() > 0).map(RecordBatch::base_offset),
        );
    }
}

/// Writes ten batches of one record, and packs those at 1 and 4 for the offsets below 8. Returns
/// the index entry.
fn fill(log: &Log) -> Index {
    for index in 0..10 {
        append(log, vec![data(1, index, batch(1, 4000, index))]);
    }
    let all = read(log, 0);
    let packs = [vec![all[1].clone()], vec![all[4].clone(), all[7].to_hole()]].map(|batches| {
        PackSummary::new(append_packed(log, pack::encode(&batches)), &batches, Some(7))
    });
    append_packed(log, PackIndex::new(Offset::ZERO, packs.into(), Vec::new()).unwrap().encode())
}

fn purge(log: &Log, index: u64) {
    let header = log.header(Index::new(index)).unwrap().unwrap();
    log.purge(Marker { position: header.position, next_offset: header.next_offset() }).unwrap();
}

#[test]
fn packs_replace_the_start_of_a_log_once_their_index_is_active() {
    for engine in ENGINES {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path(), engine);
        let log = store.log(GROUP).unwrap();
        let index = fill(&log);
        assert_eq!(offsets(&log).len(), 10);
        log.activate_packs(position(2, index.get())).unwrap();
        assert_eq!(offsets(&log), [1, 4, 8, 9]);
        purge(&log, 7);
        store.close().unwrap();
        drop((log, store));

        let store = open(dir.path(), engine);
        let log = store.log(GROUP).unwrap();
        assert_eq!(offsets(&log), [1, 4, 8, 9]);
        assert_eq!(read(&log, 0)[0].leader_epoch(), 1, "a batch keeps its own epoch");
        assert_eq!(read(&log, 5)[0].base_offset(), 8, "a read passes the end of the packs");
        let found = |timestamp| log.find_timestamp(timestamp, Offset::ZERO).unwrap().unwrap();
        assert_eq!([1000, 1002, 1005].map(|it| found(it).base_offset.get()), [1, 4, 8]);
        let ends = log.record_ends().unwrap().0;
        assert_eq!((ends[0].marker.next_offset.get(), ends[0].appended_ms), (2, Some(7)));

        log.seal().unwrap();
        for end in log.sealed_ends() {
            let mut empty_first = |entry: &storage::StoredEntry| {
                let batch = RecordBatch::stored(entry.payload.clone()).unwrap();
                Ok((batch.base_offset() == 1).then(|| batch.to_hole().into_bytes()))
            };
            log.rewrite_packs(end.marker.position.index, &mut empty_first).unwrap();
        }
        assert_eq!(offsets(&log), [4, 8, 9]);
        purge(&log, 10);
        assert_eq!((log.packs(), log.first_offset().get()), (None, 10));
    }
}

#[test]
fn an_index_that_leaves_a_gap_before_the_entries_is_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), EngineKind::Segment);
    let log = store.log(GROUP).unwrap();
    let index = fill(&log);
    purge(&log, 8);
    log.activate_packs(position(2, index.get())).unwrap();
    assert_eq!(offsets(&log), [9]);
}

#[test]
fn a_read_of_a_removed_log_is_no_fault_of_the_disk() {
    for engine in ENGINES {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path(), engine);
        let log = store.log(GROUP).unwrap();
        fill(&log);
        store.remove(GROUP).unwrap();
        let error = log.read(Offset::ZERO, Offset::new(10), 1).unwrap_err();
        assert!(error.to_string().contains("was removed"), "{error}");
        assert_eq!((storage::fault::of_storage(&error), log.corruption()), (None, None));
    }
}

#[test]
fn a_salvage_has_every_intact_batch_once_and_names_the_rest() {
    let gap = ["entries 10 to 10 are missing", "offsets 0 to 1 are missing"];
    for (damaged, has_state, expected, gaps) in [
        ("", true, &[1, 4, 8, 9][..], &[][..]),
        ("", false, &[1, 4, 8, 9], &[]),
        ("OttlaPck", true, &[4, 8, 9], &gap),
        ("OttlaPck", false, &[4, 8, 9], &gap),
        ("OttlaIdx", false, &[1, 4, 8, 9], &["offsets 2 to 3 are missing"]),
        ("000000000000000800000000", true, &[1, 4, 9], &["offsets 8 to 8 are missing"]),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path(), EngineKind::Segment);
        let log = store.log(GROUP).unwrap();
        log.activate_packs(position(2, fill(&log).get())).unwrap();
        purge(&log, 7);
        store.close().unwrap();
        drop((log, store));
        for path in RealDisk.list(&dir.path().join(format!("segments/{GROUP}"))).unwrap() {
            let mut bytes = fs::read(&path).unwrap();
            let found =
                bytes.windows(damaged.len().max(1)).position(|window| window == damaged.as_bytes());
            if let Some(at) = found {
                bytes[at..][..8].fill(0);
                fs::write(path, bytes).unwrap();
                break;
            }
        }
        if !has_state {
            fs::remove_dir_all(dir.path().join("state")).unwrap();
        }

        let options = options(dir.path(), EngineKind::Segment, Arc::new(RealDisk));
        let salvage = Store::open_for_salvage(options).unwrap().salvage(GROUP).unwrap();
        let mut found = Vec::new();
        let note = |batch: RecordBatch| {
            found.push(batch.base_offset());
            Ok(())
        };
        salvage.for_each_batch(note).unwrap();
        assert_eq!(found, expected, "{damaged} {has_state}");
        assert_eq!(salvage.gaps, gaps, "{damaged} {has_state}");
    }
}
