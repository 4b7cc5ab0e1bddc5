//! A simulated machine: a disk that outlives its processes, and the store of the current process.
//!
//! Segments are stored on the in-memory faulty disk. The state store is a sled database on a real
//! file system. It is copied after every durable flush, and the next process starts from that copy.
//! The `sled` engine also uses the real file system: the next process finds everything that sled
//! has written, and sled writes when it is flushed.
//!
//! A killed process cannot be removed from the single simulation thread. Instead, it is
//! disconnected from its disk and the network and shut down in the background, and its responses
//! are discarded.

use raft::{GroupId, NodeId};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use storage::disk::FaultyDisk;
use storage::{CommitCycles, CommitStep, EngineKind, SpaceOptions, Store, StoreOptions};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The maximum duration of a step of a commit on a healthy disk, in milliseconds.
pub const CYCLE_MS_MAX: u64 = 6;

/// How a process ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Termination {
    /// The process is killed but its machine stays up: all written data survives, synced or not.
    Killed,
    /// The machine loses power: unsynced data is randomly kept, lost or torn.
    PowerCut,
}

/// The size settings of a store. Small values give logs many segments and force frequent disk
/// reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreSizes {
    /// The segment size in bytes.
    pub segment_bytes: u64,
    /// The size of the in-memory cache of recent entries, in bytes.
    pub tail_cache_bytes: usize,
}

/// The machine resources that a process holds during its lifetime.
pub struct ProcessResources {
    /// The store that holds the node's logs.
    pub store: Store,
    /// Cancelled when the process dies.
    pub death: CancellationToken,
    /// Cancelled by the owner once the store is no longer needed.
    pub ended: CancellationToken,
    /// The start time of the process.
    pub since: Instant,
}

/// The disks of a machine that it does not use at the moment.
pub struct DiskCopy(FaultyDisk);

/// A simulated machine that runs one node.
pub struct Machine {
    /// The node that runs on it.
    pub id: NodeId,
    /// The storage engine for the node's logs.
    pub engine: EngineKind,
    /// The current process's view of the disk that holds the segments.
    pub disk: FaultyDisk,
    /// The longest step of a commit, in milliseconds.
    pub cycle_ms_max: Arc<AtomicU64>,
    /// The time before which no commit advances.
    stalled_until: watch::Sender<Instant>,
    seed: u64,
    starts: u64,
}

impl Machine {
    /// Creates a machine with an empty disk.
    pub fn new(id: NodeId, engine: EngineKind, seed: u64) -> Self {
        let cycle_ms_max = Arc::new(AtomicU64::new(CYCLE_MS_MAX));
        let stalled_until = watch::Sender::new(Instant::now());
        Self {
            id,
            engine,
            disk: FaultyDisk::new(seed),
            cycle_ms_max,
            stalled_until,
            seed,
            starts: 0,
        }
    }

    /// Lets no commit advance for `time` from now, also after a restart. This replaces an
    /// earlier stall.
    pub fn stall_disk(&self, time: Duration) {
        self.stalled_until.send_replace(Instant::now() + time);
    }

    /// Returns the data directory. The path is relative so that it is identical in every run.
    pub fn dir(&self) -> PathBuf {
        PathBuf::from(format!("node-{}", self.id))
    }

    /// Returns the directory that holds the segments of a group's log.
    pub fn segments_of(&self, group: GroupId) -> PathBuf {
        self.dir().join("segments").join(group.to_string())
    }

    fn snapshot_dir(&self) -> PathBuf {
        PathBuf::from(format!("picture-{}", self.id))
    }

    /// Opens the store for a new process and spawns its commit loop on `tasks`.
    pub fn start_process(
        &mut self,
        sizes: StoreSizes,
        tasks: &TaskTracker,
    ) -> io::Result<ProcessResources> {
        self.starts += 1;
        let work = Arc::new(Notify::new());
        let notifier = Arc::clone(&work);
        let options = StoreOptions {
            dir: self.dir(),
            engine: self.engine,
            disk: Arc::new(self.disk.clone()),
            segment_bytes: sizes.segment_bytes,
            tail_cache_bytes: sizes.tail_cache_bytes,
        };
        let clock = || Instant::now().into_std();
        let opened = Store::open_stepped(options, SpaceOptions::default(), clock, move || {
            notifier.notify_one();
        });
        let (store, cycles) = opened?;
        let death = CancellationToken::new();
        let ended = CancellationToken::new();
        let state = self.dir().join("state");
        let snapshot = self.snapshot_dir().join("state");
        let killed = death.clone();
        copy_dir(&state, &snapshot);
        store.state().after_flush(move || {
            if !killed.is_cancelled() {
                copy_dir(&state, &snapshot);
            }
        });
        let commit_task = CommitCycleTask {
            cycles,
            work,
            cycle_ms_max: Arc::clone(&self.cycle_ms_max),
            stalled_until: self.stalled_until.subscribe(),
            rng: StdRng::seed_from_u64(self.seed ^ (self.starts << 32)),
            killed: death.clone(),
        };
        let stop = ended.clone();
        tasks.spawn(async move {
            stop.run_until_cancelled(commit_task.run()).await;
        });
        Ok(ProcessResources { store, death, ended, since: Instant::now() })
    }

    /// Terminates the process. It loses access to the disk immediately, and to its peers once the
    /// network is notified. If `is_flushed` is set, its writes to the state store since the last
    /// flush survive.
    pub fn terminate_process(
        &mut self,
        process: &ProcessResources,
        termination: Termination,
        is_flushed: bool,
    ) {
        if is_flushed {
            process.store.state().durable_flush().unwrap();
        }
        process.death.cancel();
        self.disk = match termination {
            Termination::Killed => self.disk.process_killed(),
            Termination::PowerCut => self.disk.power_cut(),
        };
        let dir = self.dir();
        if self.engine == EngineKind::Sled {
            copy_dir(&dir.join("entries"), &self.snapshot_dir().join("entries"));
        }
        // Copy the event history explicitly: it bypasses the simulated disk, and the corruption
        // matrix damages it.
        if dir.join("events").exists() {
            fs::copy(dir.join("events"), self.snapshot_dir().join("events")).unwrap();
        }
        // The dead process keeps its files open until it is dropped, so the next process starts
        // from the copy.
        fs::remove_dir_all(&dir).unwrap();
        fs::rename(self.snapshot_dir(), dir).unwrap();
    }

    /// Copies the disks of a machine that has lost power. It can have one copy at a time.
    pub fn copy_disks(&mut self) -> DiskCopy {
        let original = self.disk.clone();
        self.disk = original.power_cut();
        copy_dir(&self.dir(), &self.copy_dir());
        DiskCopy(original.power_cut())
    }

    /// Exchanges the disks of a machine without a process for their copy.
    pub fn swap_disks(&mut self, copy: &mut DiskCopy) {
        std::mem::swap(&mut self.disk, &mut copy.0);
        let aside = self.copy_dir().with_extension("aside");
        for (from, to) in
            [(self.dir(), aside.clone()), (self.copy_dir(), self.dir()), (aside, self.copy_dir())]
        {
            fs::rename(from, to).unwrap();
        }
    }

    fn copy_dir(&self) -> PathBuf {
        PathBuf::from(format!("copy-{}", self.id))
    }

    /// In two of three calls, makes the disk stop partway through its next operations and waits for
    /// that, so that the process can be killed mid-I/O.
    pub async fn stop_midway(&self, rng: &mut StdRng) {
        if rng.random_range(0..3) == 0 {
            return;
        }
        self.disk.stop_after(rng.random_range(0..40));
        for _ in 0..100 {
            if !self.disk.is_on() {
                break;
            }
            sleep(Duration::from_millis(1)).await;
        }
    }
}

/// The task that runs a store's commit tasks. Each has two steps, its I/O and its end, and each
/// step may take simulated time. Concurrent writes and syncs therefore run in any order.
struct CommitCycleTask {
    cycles: CommitCycles,
    work: Arc<Notify>,
    cycle_ms_max: Arc<AtomicU64>,
    stalled_until: watch::Receiver<Instant>,
    rng: StdRng,
    killed: CancellationToken,
}

impl CommitCycleTask {
    async fn run(mut self) {
        // The pending steps, ordered by due time. A random number breaks ties.
        let mut steps: BTreeSet<(Instant, u32, CommitStep)> = BTreeSet::new();
        loop {
            for step in self.cycles.start() {
                steps.insert((Instant::now() + self.step_time(), self.rng.random(), step));
            }
            let next = steps.first().map(|(due, ..)| *due);
            if next.is_some_and(|due| due <= Instant::now() || self.killed.is_cancelled()) {
                self.killed.run_until_cancelled(end_of_stall(&mut self.stalled_until)).await;
                self.cycles.run_step(steps.pop_first().expect("a step is due").2);
                continue;
            }
            let due =
                next.into_iter().chain(self.cycles.next_deadline().map(Instant::from_std)).min();
            tokio::select! {
                biased;
                () = self.work.notified() => {}
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
                () = self.killed.cancelled(), if next.is_some() => {}
            }
        }
    }

    /// A write and its sync have four steps, of which one takes time on average.
    fn step_time(&mut self) -> Duration {
        let millis = self.rng.random_range(0..=self.cycle_ms_max.load(Ordering::Relaxed));
        Duration::from_millis(if self.rng.random_ratio(1, 4) { millis } else { 0 })
    }
}

async fn end_of_stall(stalled_until: &mut watch::Receiver<Instant>) {
    loop {
        let until = *stalled_until.borrow_and_update();
        if until <= Instant::now() {
            return;
        }
        let Ok(Ok(())) = timeout_at(until, stalled_until.changed()).await else { return };
    }
}

/// Copies a directory recursively, replacing the destination.
fn copy_dir(from: &Path, to: &Path) {
    if to.exists() {
        fs::remove_dir_all(to).unwrap();
    }
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}
