//! Tests that a slow sync holds up only the work that depends on it.

use crate::logs::{append, batch, data, done, options, wait_until};
use parking_lot::{Condvar, Mutex};
use std::collections::BTreeSet;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;
use storage::disk::{Disk, DiskFile, FaultyDisk, FileSystemSize};
use storage::{EngineKind, Fault, FlushPolicy, GroupId, Index, Log, Store, StoreOptions};

const TIMEOUT: Duration = Duration::from_mins(5);
const SEGMENT_BYTES: u64 = 64 << 10;
/// Payloads that go through the journal, and that get a sync of their own.
const SMALL: usize = 100;
const LARGE: usize = 5000;

/// A disk that holds back the syncs of chosen groups' files and directories.
#[derive(Clone)]
struct GatedDisk {
    disk: FaultyDisk,
    gate: Arc<Gate>,
}

#[derive(Default)]
struct Gate {
    state: Mutex<GateState>,
    changed: Condvar,
}

#[derive(Default)]
struct GateState {
    closed: BTreeSet<u64>,
    waiting: usize,
}

impl Gate {
    fn close(&self, groups: impl IntoIterator<Item = u64>) {
        self.state.lock().closed.extend(groups);
    }

    fn open(&self) {
        self.state.lock().closed.clear();
        self.changed.notify_all();
    }

    fn pass(&self, group: u64) {
        let mut state = self.state.lock();
        if state.closed.contains(&group) {
            state.waiting += 1;
            self.changed.notify_all();
            self.changed.wait_while_for(&mut state, |it| it.closed.contains(&group), TIMEOUT);
            state.waiting -= 1;
        }
    }

    fn await_syncs(&self, count: usize) {
        let mut state = self.state.lock();
        self.changed.wait_while_for(&mut state, |it| it.waiting < count, TIMEOUT);
        assert_eq!(state.waiting, count, "syncs in flight");
    }
}

struct GatedFile(Arc<dyn DiskFile>, Arc<Gate>);

impl DiskFile for GatedFile {
    /// Syncs first and waits afterwards, so that it covers no write that arrives meanwhile.
    fn sync_data(&self) -> io::Result<()> {
        let header = self.0.read_to_vec(0, 24)?;
        let synced = self.0.sync_data();
        if header.starts_with(b"OttlaSeg") {
            self.1.pass(u64::from_le_bytes(header[16..].try_into().unwrap()));
        }
        synced
    }
    fn write_all_at(&self, offset: u64, slices: &mut [IoSlice<'_>]) -> io::Result<()> {
        self.0.write_all_at(offset, slices)
    }
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read_at(offset, buffer)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }
    fn allocate(&self, len: u64) -> io::Result<()> {
        self.0.allocate(len)
    }
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
    fn next_data(&self, offset: u64) -> io::Result<Option<u64>> {
        self.0.next_data(offset)
    }
    fn allocated(&self) -> io::Result<u64> {
        self.0.allocated()
    }
}

impl Disk for GatedDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(GatedFile(self.disk.create(path)?, Arc::clone(&self.gate))))
    }
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(GatedFile(self.disk.open(path)?, Arc::clone(&self.gate))))
    }
    /// Waits first, so that the directory's changes are not durable meanwhile.
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        if let Ok(group) = dir.file_name().unwrap().to_str().unwrap().parse() {
            self.gate.pass(group);
        }
        self.disk.sync_dir(dir)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir(path)
    }
    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir(path)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        self.disk.list(dir)
    }
    fn sync_filesystem(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_filesystem(dir)
    }
    fn is_mount(&self, dir: &Path) -> io::Result<bool> {
        self.disk.is_mount(dir)
    }
    fn room(&self, dir: &Path) -> io::Result<FileSystemSize> {
        self.disk.room(dir)
    }
}

/// A store whose logs each have one journaled entry. Log `n` belongs to group `n`.
struct Fixture {
    logs: Vec<Log>,
    store: Store,
    gate: Arc<Gate>,
    disk: FaultyDisk,
    _dir: tempfile::TempDir,
}

impl Fixture {
    fn new(logs: u64) -> Self {
        Self::with_segments(logs, SEGMENT_BYTES)
    }

    fn with_segments(logs: u64, segment_bytes: u64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let gated = GatedDisk { disk: FaultyDisk::new(1), gate: Arc::default() };
        let options = options(dir.path(), EngineKind::Segment, Arc::new(gated.clone()));
        let store = Store::open(StoreOptions { segment_bytes, ..options }).unwrap();
        let logs: Vec<_> = (0..logs).map(|id| store.log(GroupId::new(id)).unwrap()).collect();
        for log in &logs {
            finish(&start(log, SMALL));
        }
        Self { logs, store, gate: gated.gate, disk: gated.disk, _dir: dir }
    }

    /// Appends to log 1 in both ways, often enough to fill the journal.
    fn assert_other_log_works(&self) {
        for _ in 0..20 {
            finish(&start(&self.logs[1], SMALL));
        }
        finish(&start(&self.logs[1], LARGE));
    }
}

fn next_index(log: &Log) -> u64 {
    log.state().last.map_or(0, |last| last.index.get() + 1)
}

fn start(log: &Log, bytes: usize) -> Receiver<io::Result<()>> {
    let (callback, completion) = done();
    log.append(vec![data(1, next_index(log), batch(1, bytes, 0))], callback).unwrap();
    completion
}

fn finish(completion: &Receiver<io::Result<()>>) {
    completion.recv_timeout(TIMEOUT).unwrap().unwrap();
}

#[test]
fn thirty_two_logs_are_synced_at_the_same_time() {
    let fixture = Fixture::new(32);
    for log in &fixture.logs {
        // Start with a large append, which is synced directly. A journaled one would be synced at
        // the end of a lap, and that sync would also wait at the gate.
        finish(&start(log, LARGE));
    }
    fixture.gate.close(0..32);
    let appends: Vec<_> = fixture.logs.iter().map(|log| start(log, LARGE)).collect();
    fixture.gate.await_syncs(32);
    fixture.gate.open();
    appends.iter().for_each(finish);
}

#[test]
fn a_log_is_written_during_its_sync_and_that_write_gets_a_later_one() {
    let fixture = Fixture::new(1);
    let log = &fixture.logs[0];
    fixture.gate.close([0]);
    let first = start(log, LARGE);
    fixture.gate.await_syncs(1);
    let syncs = fixture.disk.counts().data;
    let second = start(log, LARGE);
    wait_until(|| {
        fixture.store.counters().entries == 3 && fixture.store.counters().queue_depth == 1
    });
    assert!(first.try_recv().is_err() && second.try_recv().is_err());
    fixture.gate.open();
    finish(&first);
    finish(&second);
    assert_eq!(fixture.disk.counts().data, syncs + 1, "the later write has no sync");
}

#[test]
fn a_failed_sync_also_fails_the_write_that_overlapped_it() {
    let fixture = Fixture::new(2);
    fixture.gate.close([0]);
    fixture.disk.fail_syncs(1);
    let first = start(&fixture.logs[0], LARGE);
    fixture.gate.await_syncs(1);
    let second = start(&fixture.logs[0], LARGE);
    wait_until(|| {
        fixture.store.counters().entries == 4 && fixture.store.counters().queue_depth == 1
    });
    fixture.gate.open();
    for append in [first, second] {
        append.recv_timeout(TIMEOUT).unwrap().unwrap_err();
    }
    assert_eq!(fixture.logs[0].state().flushed, Some(Index::ZERO));
    fixture.assert_other_log_works();
}

#[test]
fn a_log_that_fills_the_disk_during_its_sync_is_opened_again_after_that_sync() {
    let fixture = Fixture::new(1);
    fixture.gate.close([0]);
    let _first = start(&fixture.logs[0], LARGE);
    fixture.gate.await_syncs(1);
    fixture.disk.limit_space(Some(0));
    let _second = start(&fixture.logs[0], LARGE);
    wait_until(|| fixture.logs[0].fault() == Some(Fault::NoSpace));
    fixture.disk.limit_space(None);
    std::thread::scope(|scope| {
        let reopened = scope.spawn(|| fixture.store.log(GroupId::new(0)).unwrap());
        // The opening waits in the queue behind the second append.
        wait_until(|| fixture.store.counters().queue_depth == 2);
        fixture.gate.open();
        let log = reopened.join().unwrap();
        assert_eq!(next_index(&log), 2);
        finish(&start(&log, LARGE));
    });
}

#[test]
fn a_roll_holds_up_no_other_log() {
    let fixture = Fixture::new(2);
    fixture.gate.close([0]);
    let rolled = start(&fixture.logs[0], SEGMENT_BYTES as usize);
    fixture.gate.await_syncs(1);
    fixture.assert_other_log_works();
    fixture.gate.open();
    finish(&rolled);
}

#[test]
fn a_purge_holds_up_no_other_log_and_its_file_is_not_reused_until_it_is_durable() {
    let fixture = Fixture::new(2);
    let [log, other] = [&fixture.logs[0], &fixture.logs[1]];
    finish(&start(log, SEGMENT_BYTES as usize));
    let path = fixture.store.dir().join(format!("segments/0/{:020}.log", 0));
    let purged = fixture.disk.open(&path).unwrap();
    let header = purged.read_to_vec(0, 64).unwrap();
    fixture.gate.close([0]);
    std::thread::scope(|scope| {
        scope.spawn(|| log.purge(log.sealed_ends()[0].marker).unwrap());
        fixture.gate.await_syncs(1);
        fixture.assert_other_log_works();
        for _ in 0..6 {
            finish(&start(other, SEGMENT_BYTES as usize));
        }
        assert_eq!(purged.read_to_vec(0, 64).unwrap(), header);
        fixture.gate.open();
    });
}

#[test]
fn the_end_of_a_journal_lap_holds_up_no_other_log() {
    let fixture = Fixture::new(2);
    fixture.gate.close([0]);
    fixture.assert_other_log_works();
    fixture.gate.await_syncs(1);
    fixture.assert_other_log_works();
    fixture.gate.open();
}

#[test]
fn a_sync_that_hangs_shows_as_a_stall_while_other_logs_advance() {
    let fixture = Fixture::new(2);
    fixture.gate.close([0]);
    let hanging = start(&fixture.logs[0], LARGE);
    fixture.gate.await_syncs(1);
    let is_stuck = || {
        let earlier = fixture.store.commit_progress();
        finish(&start(&fixture.logs[1], SMALL));
        fixture.store.commit_progress().is_stuck_since(earlier)
    };
    wait_until(is_stuck);
    fixture.gate.open();
    finish(&hanging);
}

#[test]
fn unflushed_writes_are_synced_in_the_background_and_a_failure_fails_the_log() {
    let fixture = Fixture::with_segments(1, 16 << 20);
    let log = &fixture.logs[0];
    log.set_flush(FlushPolicy::Os);
    fixture.gate.close([0]);
    fixture.disk.fail_syncs(1);
    finish(&start(log, 5 << 20));
    fixture.gate.await_syncs(1);
    finish(&start(log, SMALL));
    fixture.gate.open();
    log.sync().unwrap_err();
}

#[test]
fn a_verified_batch_reads_back_unless_it_has_changed_since() {
    let fixture = Fixture::new(1);
    let log = &fixture.logs[0];
    log.assume_verified_batches();
    let intact = batch(3, 20_000, 1);
    let mut changed = intact.to_vec();
    changed[15_000] ^= 1;
    append(log, vec![data(1, 1, intact.clone()), data(1, 2, changed.into())]);
    assert!(!log.is_cached(Index::new(2)));
    let read = |index| log.entries(Index::new(index)..Index::new(index + 1), usize::MAX);
    assert!(read(1).unwrap()[0].payload[16..] == intact[16..]);
    assert_eq!(Fault::of(&read(2).unwrap_err()), Fault::Damaged);
}
