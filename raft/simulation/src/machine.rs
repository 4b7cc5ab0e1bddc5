//! A machine: its disk, which outlives the processes that run on it, and the store of the process that runs now.
//!
//! Segments are on the faulty disk, which is in memory. The small state is in sled, on a real file system: its picture is
//! taken after every durable flush, and is what the next process finds. The engine `sled` is on that file system too: the next
//! process finds what it has written, which it does when it is flushed.
//!
//! A process that dies cannot be taken out of the only thread. It is cut off from its disk and the network and shut down
//! behind the scenes, and nobody is told what it answers.

use raft::{GroupId, NodeId};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use storage::disk::FaultyDisk;
use storage::{CommitCycles, EngineKind, SpaceOptions, Store, StoreOptions};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The longest commit cycle of a disk that is well.
pub const CYCLE_MS_MAX: u64 = 6;

/// How a process ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// Its machine goes on: what it wrote is there, synced or not.
    Killed,
    /// The power fails: what was not synced is there, lost or torn by chance.
    PowerCut,
}

/// The sizes of a store: small ones, so that logs have many segments and much is read from disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreSizes {
    /// Bytes of a segment.
    pub segment_bytes: u64,
    /// Recent entries that are kept in memory.
    pub tail_cache_bytes: usize,
}

/// What a process has of its machine for as long as it lives.
pub struct Life {
    /// The store that holds the node's logs.
    pub store: Store,
    /// Cancelled when it dies.
    pub death: CancellationToken,
    /// To be cancelled when its store may go.
    pub ended: CancellationToken,
    /// When it began.
    pub since: Instant,
}

/// A simulated machine that runs one node.
pub struct Machine {
    /// The node that runs on it.
    pub id: NodeId,
    /// What keeps its logs.
    pub engine: EngineKind,
    /// The disk with its segments, as the process that runs now has it.
    pub disk: FaultyDisk,
    /// The longest commit cycle, in milliseconds.
    pub cycle_ms_max: Arc<AtomicU64>,
    seed: u64,
    lives: u64,
}

impl Machine {
    /// One with an empty disk.
    pub fn new(id: NodeId, engine: EngineKind, seed: u64) -> Self {
        let cycle_ms_max = Arc::new(AtomicU64::new(CYCLE_MS_MAX));
        Self { id, engine, disk: FaultyDisk::new(seed), cycle_ms_max, seed, lives: 0 }
    }

    /// The data directory: relative, so that it is called the same in every run.
    pub fn dir(&self) -> PathBuf {
        PathBuf::from(format!("node-{}", self.id))
    }

    /// Where the segments of a log are on its disk.
    pub fn segments_of(&self, group: GroupId) -> PathBuf {
        self.dir().join("segments").join(group.to_string())
    }

    fn picture(&self) -> PathBuf {
        PathBuf::from(format!("picture-{}", self.id))
    }

    /// Opens the store for a new process, and runs its commit cycles in one of the tasks.
    pub fn begin(&mut self, sizes: StoreSizes, tasks: &TaskTracker) -> io::Result<Life> {
        self.lives += 1;
        let work = Arc::new(Notify::new());
        let told = Arc::clone(&work);
        let options = StoreOptions {
            dir: self.dir(),
            engine: self.engine,
            disk: Arc::new(self.disk.clone()),
            segment_bytes: sizes.segment_bytes,
            tail_cache_bytes: sizes.tail_cache_bytes,
        };
        let clock = || Instant::now().into_std();
        let opened =
            Store::open_stepped(options, SpaceOptions::default(), clock, move || told.notify_one());
        let (store, cycles) = opened?;
        let (death, ended) = (CancellationToken::new(), CancellationToken::new());
        let (state, picture, dead) =
            (self.dir().join("state"), self.picture().join("state"), death.clone());
        copy(&state, &picture);
        store.state().after_flush(move || {
            if !dead.is_cancelled() {
                copy(&state, &picture);
            }
        });
        let committing = Committing {
            cycles,
            work,
            cycle_ms_max: Arc::clone(&self.cycle_ms_max),
            chance: StdRng::seed_from_u64(self.seed ^ (self.lives << 32)),
            death: death.clone(),
        };
        let until = ended.clone();
        tasks.spawn(async move {
            until.run_until_cancelled(committing.run()).await;
        });
        Ok(Life { store, death, ended, since: Instant::now() })
    }

    /// Ends the process: from now on it reaches neither the disk nor, once the network knows, anybody else. With `is_flushed`
    /// what it had written to its small state since the last flush has reached the disk all the same.
    pub fn end(&mut self, life: &Life, end: End, is_flushed: bool) {
        if is_flushed {
            life.store.state().durable_flush().unwrap();
        }
        life.death.cancel();
        self.disk = match end {
            End::Killed => self.disk.process_killed(),
            End::PowerCut => self.disk.power_cut(),
        };
        let dir = self.dir();
        if self.engine == EngineKind::Sled {
            copy(&dir.join("entries"), &self.picture().join("entries"));
        }
        // Its files stay open until it is gone; what the next process finds is the picture.
        fs::remove_dir_all(&dir).unwrap();
        fs::rename(self.picture(), dir).unwrap();
    }

    /// Mostly has the disk stop in the middle of what it does next, and waits for that: the moment for a process to die.
    pub async fn stop_midway(&self, chance: &mut StdRng) {
        if chance.random_range(0..3) == 0 {
            return;
        }
        self.disk.stop_after(chance.random_range(0..40));
        for _ in 0..100 {
            if !self.disk.is_on() {
                break;
            }
            sleep(Duration::from_millis(1)).await;
        }
    }
}

/// Who runs the commit cycles of a store: they take time, and more is written meanwhile.
struct Committing {
    cycles: CommitCycles,
    work: Arc<Notify>,
    cycle_ms_max: Arc<AtomicU64>,
    chance: StdRng,
    death: CancellationToken,
}

impl Committing {
    async fn run(mut self) {
        let mut due = None;
        loop {
            let later = async {
                match due {
                    Some(due) => sleep_until(Instant::from_std(due)).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = self.work.notified() => {}
                () = later => {}
            }
            let took = self.chance.random_range(0..=self.cycle_ms_max.load(Ordering::Relaxed));
            self.death.run_until_cancelled(sleep(Duration::from_millis(took))).await;
            due = self.cycles.run();
        }
    }
}

/// Copies a directory, in the place of what is there.
fn copy(from: &Path, to: &Path) {
    if to.exists() {
        fs::remove_dir_all(to).unwrap();
    }
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}
