//! Damages the real files that all logs share: the state store, the journal, and the database of
//! the sled engine.

use crate::logs::{append, batch, data, done, options, position};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};
use storage::disk::RealDisk;
use storage::{EngineKind, GroupId, Index, Note, State, Store, StoreOptions, Table};
use tempfile::TempDir;

const GROUP: GroupId = GroupId::new(3);
const ENTRIES: u64 = 40;

/// The contents of a directory.
#[derive(Clone, Default)]
struct Files(BTreeMap<PathBuf, Vec<u8>>);

#[derive(Debug, Clone, Copy, PartialEq)]
enum Harm {
    Flip,
    Zero,
    Truncate,
    Remove,
}

const HARMS: [Harm; 4] = [Harm::Flip, Harm::Zero, Harm::Truncate, Harm::Remove];

impl Files {
    fn read(root: &Path) -> Self {
        let mut files = Self::default();
        let mut dirs = vec![root.to_owned()];
        while let Some(dir) = dirs.pop() {
            for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
                if path.is_dir() {
                    dirs.push(path);
                } else {
                    files
                        .0
                        .insert(path.strip_prefix(root).unwrap().into(), fs::read(&path).unwrap());
                }
            }
        }
        files
    }

    fn write(&self) -> TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (name, bytes) in &self.0 {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        }
        dir
    }

    fn bytes(&mut self, name: impl AsRef<Path>) -> &mut Vec<u8> {
        self.0.get_mut(name.as_ref()).unwrap()
    }

    /// Damages a file at a byte that is in use. Every fourth seed aims at a header.
    #[expect(clippy::print_stdout, reason = "the output of a failed test names its last case")]
    fn harmed(&self, name: impl AsRef<Path>, harm: Harm, seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut files = self.clone();
        let bytes = files.bytes(&name);
        let mut positions = std::iter::repeat_with(|| rng.random_range(0..bytes.len()));
        let mut at = positions.find(|at| bytes[*at] != 0).unwrap();
        if seed % 4 == 3 {
            at = at - at % (512 << 10) + at % 16;
        }
        println!("{}: {harm:?} at byte {at}, seed {seed}", name.as_ref().display());
        match harm {
            Harm::Flip => bytes[at] ^= 1 << rng.random_range(0..8),
            Harm::Zero => bytes.iter_mut().skip(at).take(600).for_each(|byte| *byte = 0),
            Harm::Truncate => bytes.truncate(at),
            Harm::Remove => drop(files.0.remove(name.as_ref())),
        }
        files
    }

    /// Returns each harm to each file under `prefix`, with `seeds` positions in the large files.
    fn cases(&self, prefix: &str, seeds: u64) -> impl Iterator<Item = (Harm, TempDir)> {
        let files = self.0.iter().filter(move |(name, _)| name.starts_with(prefix));
        files.flat_map(move |(name, bytes)| {
            HARMS.into_iter().flat_map(move |harm| {
                let is_varied = bytes.len() > 100_000 && harm != Harm::Remove;
                let seeds = if is_varied { seeds } else { seeds.div_ceil(20) };
                (0..seeds).map(move |seed| (harm, self.harmed(name, harm, seed).write()))
            })
        })
    }
}

type Rows = Vec<Vec<(Vec<u8>, Vec<u8>)>>;
const TABLES: [Table; 3] = [Table::Votes, Table::Committed, Table::Checkpoints];

fn rows(state: &State) -> Rows {
    TABLES.iter().map(|table| state.scan(*table, &[]).unwrap()).collect()
}

fn churn(state: &State, rng: &mut StdRng, keys: u16, writes: usize) {
    for _ in 0..writes {
        let table = TABLES[rng.random_range(0..3)];
        let key = rng.random_range(0..keys).to_be_bytes();
        let value = vec![rng.random(); rng.random_range(0..3000)];
        match rng.random_range(0..8) {
            0 => state.delete(table, &key),
            1 => state.change(table, vec![(vec![0, 0], None), (key.to_vec(), Some(value))]),
            _ => state.put(table, &key, &value),
        }
        .unwrap();
    }
    state.durable_flush().unwrap();
}

/// Returns a state store with writes from before and after its last start.
fn used_state() -> (Files, Rows) {
    let dir = tempfile::tempdir().unwrap();
    let mut rng = StdRng::seed_from_u64(1);
    churn(&State::open(dir.path()).unwrap(), &mut rng, 60, 200);
    let state = State::open(dir.path()).unwrap();
    for _ in 0..6 {
        churn(&state, &mut rng, 90, 100);
    }
    let expected = rows(&state);
    drop(state);
    (Files::read(dir.path()), expected)
}

fn check_state(seeds: u64) {
    let (files, expected) = used_state();
    for (_, dir) in files.cases("", seeds) {
        assert!(rows(&State::open(dir.path()).unwrap()) == expected);
        // The repair has restored the redundancy.
        fs::remove_file(dir.path().join("db")).unwrap();
        assert!(rows(&State::open(dir.path()).unwrap()) == expected);
    }
}

#[test]
fn damage_to_one_file_of_the_state_loses_no_row() {
    check_state(4);
}

#[test]
fn a_state_with_two_damaged_copies_never_goes_back() {
    let (files, expected) = used_state();
    for (seed, harm) in (0..).zip(HARMS) {
        let dir = files.harmed("rows", harm, seed).harmed("db", Harm::Truncate, seed).write();
        for _attempt in 0..2 {
            match State::open(dir.path()) {
                Ok(state) => assert!(rows(&state) == expected),
                Err(error) => assert!(error.to_string().contains("state is lost"), "{error}"),
            }
        }
    }
}

#[test]
fn the_second_copy_is_bounded_and_complete_while_it_is_rewritten() {
    let dir = tempfile::tempdir().unwrap();
    let state = State::open(dir.path()).unwrap();
    let mut rng = StdRng::seed_from_u64(2);
    let is_rewriting = || dir.path().join("rows.new").exists();
    for awaited in [true, false] {
        while is_rewriting() != awaited {
            churn(&state, &mut rng, 600, 100);
            assert!(fs::metadata(dir.path().join("rows")).unwrap().len() < 7 << 20);
        }
        let copy = Files::read(dir.path()).harmed("db", Harm::Remove, 0).write();
        assert!(rows(&State::open(copy.path()).unwrap()) == rows(&state));
    }
}

#[test]
fn a_copy_that_an_earlier_release_has_left_stale_never_wins() {
    let dir = used_state().0.write();
    let earlier = sled::Config::new().path(dir.path()).flush_every_ms(None).open().unwrap();
    earlier.open_tree("votes").unwrap().insert("group", "later").unwrap();
    earlier.flush().unwrap();
    let files = Files::read(dir.path());
    for intact in [files.clone(), files.harmed("db", Harm::Flip, 0)] {
        let dir = intact.write();
        for _source in ["database", "new copy"] {
            let vote = State::open(dir.path()).unwrap().get(Table::Votes, b"group").unwrap();
            assert_eq!(vote.unwrap(), b"later");
            fs::remove_file(dir.path().join("db")).unwrap();
        }
    }
    let error = State::open(files.harmed("db", Harm::Remove, 0).write().path()).err().unwrap();
    assert!(error.to_string().contains("state is lost"), "{error}");
}

#[test]
fn an_interrupted_start_lets_neither_copy_win_unchecked() {
    let (files, expected) = used_state();
    let dir = files.harmed("db", Harm::Remove, 0).write();
    let (seal, lifted) = (dir.path().join(format!("blobs/{}", i64::MAX)), dir.path().join("seal"));
    fs::rename(&seal, &lifted).unwrap();
    let error = State::open(dir.path()).err().unwrap().to_string();
    assert!(error.contains(&format!("rename it to {}", seal.display())), "{error}");
    fs::rename(lifted, seal).unwrap();
    assert!(rows(&State::open(dir.path()).unwrap()) == expected);
}

fn store_options(dir: &TempDir, engine: EngineKind) -> StoreOptions {
    StoreOptions { segment_bytes: 512 << 10, ..options(dir.path(), engine, Arc::new(RealDisk)) }
}

fn used_store(engine: EngineKind, is_closed: bool) -> Files {
    let dir = tempfile::tempdir().unwrap();
    let bytes = if engine == EngineKind::Sled { 12_000 } else { 3000 };
    for indexes in [0..6, 6..ENTRIES] {
        let store = Store::open(store_options(&dir, engine)).unwrap();
        assert_eq!(store.findings(), []);
        let log = store.log(GROUP).unwrap();
        let (done, saved) = done();
        log.save_vote(vec![1], done).unwrap();
        saved.recv().unwrap().unwrap();
        for index in indexes {
            append(&log, vec![data(1, index, batch(1, bytes, index))]);
        }
        if is_closed {
            store.close().unwrap();
        }
    }
    Files::read(dir.path())
}

fn count_entries(store: &Store) -> io::Result<u64> {
    let log = store.log(GROUP)?;
    let end = log.state().next_offset.get();
    let read = |index| log.entries(Index::new(index)..Index::new(index + 1), 1);
    (0..end).map(|index| Ok(read(index)?.len() as u64)).sum()
}

/// Opens a store. If it refuses, checks that it does so until the loss is accepted.
fn open_or_accept(dir: &TempDir, engine: EngineKind) -> Option<Store> {
    let open = || Store::open(store_options(dir, engine));
    if let Ok(store) = open() {
        return Some(store);
    }
    let error = open().err().unwrap().to_string();
    assert!(error.contains("recover node") && error.contains("broker replace"), "{error}");
    Store::open_accepting_loss(store_options(dir, engine)).unwrap().close().unwrap();
    assert_eq!(open().unwrap().findings(), []);
    None
}

#[test]
fn logs_without_their_state_are_refused() {
    for engine in [EngineKind::Segment, EngineKind::Sled] {
        let dir = used_store(engine, true).write();
        fs::remove_dir_all(dir.path().join("state")).unwrap();
        for open in [Store::open, Store::open_accepting_loss] {
            let error = open(store_options(&dir, engine)).err().unwrap().to_string();
            assert!(error.contains("state is lost") && error.contains("log dump"), "{error}");
        }
    }
}

#[test]
fn the_journal_is_not_needed_after_a_clean_stop() {
    for (_, dir) in used_store(EngineKind::Segment, true).cases("journal", 4) {
        let store = Store::open(store_options(&dir, EngineKind::Segment)).unwrap();
        assert_eq!(count_entries(&store).unwrap(), ENTRIES);
    }
}

fn check_journal(seeds: u64) {
    let mut files = used_store(EngineKind::Segment, false);
    // A power cut discards what only the journal has made durable.
    files.bytes(format!("segments/{GROUP}/{:020}.log", 0))[30_000..].fill(0);
    for (harm, dir) in files.cases("journal", seeds) {
        match open_or_accept(&dir, EngineKind::Segment) {
            // Zeros in the last record are exactly what a torn write leaves.
            Some(store) if harm == Harm::Zero => {
                assert!(count_entries(&store).unwrap() >= ENTRIES - 1);
            }
            Some(store) => assert_eq!(count_entries(&store).unwrap(), ENTRIES),
            None => assert_ne!(harm, Harm::Flip),
        }
    }
    files.bytes("journal")[50_000..].fill(0);
    assert!(open_or_accept(&files.write(), EngineKind::Segment).is_none());
}

#[test]
fn damage_to_the_journal_after_a_power_cut_is_repaired_or_refused() {
    check_journal(8);
}

#[test]
fn the_last_write_is_not_taken_for_torn_if_both_its_copies_are_damaged() {
    let mut files = used_store(EngineKind::Segment, false);
    let last_used = |bytes: &[u8]| bytes.iter().rposition(|byte| *byte != 0).unwrap();
    let segment = files.bytes(format!("segments/{GROUP}/{:020}.log", 0));
    let end = last_used(segment);
    let original = segment[end - 8..end].to_vec();
    segment[end - 8..end].iter_mut().for_each(|byte| *byte ^= 0xff);
    let journal = files.bytes("journal");
    let start = journal.windows(8).rposition(|window| window == original).unwrap();
    journal[start..start + 8].iter_mut().for_each(|byte| *byte ^= 0xff);
    assert!(open_or_accept(&files.write(), EngineKind::Segment).is_none());
}

#[test]
fn a_damaged_journal_record_is_harmless_if_the_segment_has_its_data() {
    let mut files = used_store(EngineKind::Segment, false);
    files.bytes("journal")[5 * 4096 + 200..][..2000].fill(0);
    let dir = files.write();
    let store = Store::open(store_options(&dir, EngineKind::Segment)).unwrap();
    assert_eq!((store.findings().len(), count_entries(&store).unwrap()), (1, ENTRIES));
}

#[test]
fn the_journal_is_replayed_into_a_segment_with_a_damaged_header() {
    let mut files = used_store(EngineKind::Segment, false);
    let name = format!("segments/{GROUP}/{:020}.log", 0);
    files.bytes(&name)[30_000..].fill(0);
    for salt_byte in [40, 41] {
        files.bytes(&name)[salt_byte] ^= 1;
        let dir = files.write();
        let store = Store::open(store_options(&dir, EngineKind::Segment)).unwrap();
        assert_eq!(store.salvage(GROUP).unwrap().offsets.end.get(), ENTRIES);
    }
}

#[test]
fn a_flipped_header_bit_costs_no_tail_if_only_the_journal_has_the_entries() {
    let mut files = used_store(EngineKind::Segment, false);
    let name = format!("segments/{GROUP}/{:020}.log", 0);
    files.bytes(&name)[4096..].fill(0);
    for byte in [0, 20, 40, 50] {
        let mut files = files.clone();
        files.bytes(&name)[byte] ^= 1;
        let dir = files.write();
        let store = Store::open(store_options(&dir, EngineKind::Segment)).unwrap();
        assert_eq!(store.salvage(GROUP).unwrap().offsets.end.get(), ENTRIES);
        assert_eq!(store.damage(GROUP).unwrap().tail, None, "byte {byte}");
    }
}

#[test]
fn accepting_a_lost_journal_reuses_no_offset_that_is_known_to_be_committed() {
    let dir = used_store(EngineKind::Segment, false).write();
    let store = Store::open(store_options(&dir, EngineKind::Segment)).unwrap();
    let log = store.log(GROUP).unwrap();
    log.save_committed(Some(position(1, ENTRIES))).unwrap();
    store.state().durable_flush().unwrap();
    drop((log, store));
    fs::remove_file(dir.path().join("journal")).unwrap();
    assert!(open_or_accept(&dir, EngineKind::Segment).is_none());
    let store = Store::open(store_options(&dir, EngineKind::Segment)).unwrap();
    assert!(store.log(GROUP).is_err());
    assert_eq!(store.damage(GROUP).unwrap().tail.unwrap().offset.get(), ENTRIES);
}

#[test]
fn an_accepted_loss_marks_the_end_and_the_compaction_of_each_log_as_unknown() {
    let dir = used_store(EngineKind::Segment, false).write();
    let store = Store::open(store_options(&dir, EngineKind::Segment)).unwrap();
    let log = store.log(GROUP).unwrap();
    log.put_compaction_progress(b"done").unwrap();
    assert_eq!(log.note(Note::UnknownEnd).unwrap(), None);
    drop((log, store));
    fs::remove_file(dir.path().join("journal")).unwrap();
    assert!(open_or_accept(&dir, EngineKind::Segment).is_none());
    let store = Store::open(store_options(&dir, EngineKind::Segment)).unwrap();
    let log = store.log(GROUP).unwrap();
    assert!(log.note(Note::UnknownEnd).unwrap().is_some());
    assert_eq!(log.compaction_progress().unwrap(), None);
}

fn check_entries(seeds: u64) {
    for is_closed in [true, false] {
        for (harm, dir) in used_store(EngineKind::Sled, is_closed).cases("entries", seeds) {
            match open_or_accept(&dir, EngineKind::Sled).map(|store| count_entries(&store)) {
                Some(Ok(count)) => assert_eq!(count, ENTRIES),
                Some(Err(error)) => assert!(is_closed && harm != Harm::Flip, "{error}"),
                None => assert!(!is_closed && harm != Harm::Flip),
            }
        }
    }
}

#[test]
fn the_sled_engine_never_loses_entries_silently() {
    check_entries(4);
}

#[test]
#[ignore = "run by .ci/nightly"]
fn the_state_survives_damage_at_many_positions() {
    check_state(200);
}

#[test]
#[ignore = "run by .ci/nightly"]
fn the_journal_is_checked_at_many_positions() {
    check_journal(200);
}

#[test]
#[ignore = "run by .ci/nightly"]
fn the_sled_engine_is_checked_at_many_positions() {
    check_entries(100);
}
