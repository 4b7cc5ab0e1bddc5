//! All logs of a node, and the thread that commits them.

use crate::backing::Backing;
use crate::commit::{CommitThread, Stepped, Work};
use crate::counters::Counters;
use crate::directory::Directory;
use crate::disk::Disk;
use crate::engine::Engine;
use crate::engine::segment::{Helpers, SegmentEngine, discard_left};
use crate::engine::sled::SledEngine;
use crate::log::{Core, half_removed, remove_group};
use crate::space::{ReservedDisk, Space};
use crate::{
    Clock, DiskSpace, DiskState, Fault, GroupId, Log, MemoryPart, SpaceOptions, State, Table,
};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

/// The row of table [`Table::Node`] that names the engine.
const ENGINE_KEY: &[u8] = b"engine";

/// Which engine keeps the frames.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum EngineKind {
    /// Per-partition segment files.
    #[default]
    Segment,
    /// Entries in sled.
    Sled,
}

impl EngineKind {
    /// Its name, as on the command line and on disk.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Segment => "segment",
            Self::Sled => "sled",
        }
    }
}

impl fmt::Display for EngineKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// How a store is opened.
#[derive(Clone)]
pub struct StoreOptions {
    /// The data directory.
    pub dir: PathBuf,
    /// Which engine keeps the frames.
    pub engine: EngineKind,
    /// The file system, real or faulty.
    pub disk: Arc<dyn Disk>,
    /// A segment is sealed when the next entry would take it beyond this.
    pub segment_bytes: u64,
    /// Recent entries kept in memory over all logs.
    pub tail_cache_bytes: usize,
}

/// The store; clones are the same store. When the last one goes, what is queued is worked off and the
/// commit thread ends; only [`Store::close`] marks a clean shutdown.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
}

struct Inner {
    backing: Arc<Backing>,
    committing: Committing,
    logs: Mutex<HashMap<GroupId, Arc<Slot>>>,
}

/// Who runs the commit cycles.
enum Committing {
    Thread(CommitThread),
    Caller(Arc<Stepped>),
}

/// The commit cycles of a store that was opened without a thread for them.
pub struct CommitCycles {
    stepped: Arc<Stepped>,
}

impl CommitCycles {
    /// Runs one cycle, if there is work for it. Returns when the next one is due although no work may come until then.
    pub fn run(&self) -> Option<Instant> {
        self.stepped.run()
    }
}

/// A log that is open, or that somebody opens: logs open side by side, each once.
#[derive(Default)]
struct Slot(Mutex<Option<Arc<Core>>>);

impl Store {
    /// Opens the store and starts its commit thread. The directory is locked: one process at a time. Nothing is
    /// held in reserve on its disk.
    pub fn open(options: StoreOptions) -> io::Result<Self> {
        Self::open_with(options, SpaceOptions { reserve: Some(0), ..SpaceOptions::default() })
    }

    /// The same for a store that keeps something free of its disk.
    pub fn open_with(options: StoreOptions, space: SpaceOptions) -> io::Result<Self> {
        let backing = prepare(options, space, Helpers::Threads)?;
        let committing = Committing::Thread(CommitThread::start(Arc::clone(&backing))?);
        Ok(Self { inner: Arc::new(Inner { backing, committing, logs: Mutex::default() }) })
    }

    /// The same for a simulation: the store has no threads of its own, but for those of sled, and the caller runs the commit
    /// cycles, by a clock of his. `on_work` is called when there is something to do; whoever waits for a cycle runs it.
    pub fn open_stepped(
        options: StoreOptions,
        space: SpaceOptions,
        clock: fn() -> Instant,
        on_work: impl Fn() + Send + Sync + 'static,
    ) -> io::Result<(Self, CommitCycles)> {
        let backing = prepare(options, space, Helpers::None)?;
        let stepped = Arc::new(Stepped::new(&backing, clock));
        backing.queue.on_work(Box::new(on_work));
        backing.stepped.get_or_init(|| Arc::downgrade(&stepped));
        let committing = Committing::Caller(Arc::clone(&stepped));
        let inner = Inner { backing, committing, logs: Mutex::default() };
        Ok((Self { inner: Arc::new(inner) }, CommitCycles { stepped }))
    }

    /// Opens a group's log under the name `group N`.
    pub fn log(&self, group: GroupId) -> io::Result<Log> {
        self.named_log(group, &format!("group {group}"))
    }

    /// Opens (recovering) or creates a group's log. `name` is what it is called in log lines and errors, for as long
    /// as it is open. A corrupt log refuses with `InvalidData`. One that broke over a fault that passes
    /// ([`Fault::passes`]) is recovered anew, as after a restart; its former handles stay broken.
    pub fn named_log(&self, group: GroupId, name: &str) -> io::Result<Log> {
        self.inner.backing.check()?;
        let slot = Arc::clone(self.inner.lock().entry(group).or_default());
        let mut open = slot.0.lock();
        let passed = |core: &mut Arc<Core>| {
            core.failure().is_some() && core.fault().is_some_and(Fault::passes)
        };
        drop(open.take_if(passed));
        let core = match &*open {
            Some(core) => Arc::clone(core),
            None => Arc::clone(open.insert(Core::open(&self.inner.backing, group, name)?)),
        };
        core.check()?;
        Ok(Log { core })
    }

    /// Groups that have a log here.
    pub fn groups(&self) -> io::Result<Vec<GroupId>> {
        let mut groups: BTreeSet<GroupId> =
            self.inner.backing.engine.groups()?.into_iter().collect();
        for table in [Table::Votes, Table::Purged] {
            for (key, _) in self.state().scan(table, &[])? {
                let group = key.as_slice().try_into().map(u64::from_be_bytes);
                groups.extend(group.ok().map(GroupId::new));
            }
        }
        Ok(groups.into_iter().collect())
    }

    /// Removes a group's log with all its rows; its disk space returns. Handles that are left answer
    /// every call with an error.
    pub fn remove(&self, group: GroupId) -> io::Result<()> {
        let slot = self.inner.lock().get(&group).cloned();
        let backing = &self.inner.backing;
        let open = slot.map(|slot| slot.0.lock().clone());
        match open.flatten() {
            Some(core) => core.push_and_wait(Work::Remove)()?,
            None => remove_group(backing.engine.as_ref(), &backing.state, group)?,
        }
        self.inner.lock().remove(&group);
        Ok(())
    }

    /// The small state, for rows of the layers above (table [`crate::Table::Node`]).
    pub fn state(&self) -> &State {
        &self.inner.backing.state
    }

    /// Beyond how many bytes a segment is sealed, unless its log says otherwise.
    pub fn segment_bytes(&self) -> u64 {
        self.inner.backing.segment_bytes
    }

    /// The time of day of this node.
    pub fn clock(&self) -> &Clock {
        &self.inner.backing.clock
    }

    /// Whether any log has had a [`Fault`] since the store was opened.
    pub fn has_had_faults(&self) -> bool {
        self.inner.backing.totals.has_faults()
    }

    /// What was counted so far.
    pub fn counters(&self) -> Counters {
        self.inner.backing.counters()
    }

    /// The memory that its caches and queues take.
    pub fn memory(&self) -> Vec<MemoryPart> {
        self.inner.backing.memory()
    }

    /// The error that stopped the commit thread, if one did, and its sort: the node cannot go on.
    pub fn failure(&self) -> Option<(Fault, String)> {
        self.inner.backing.failure().cloned()
    }

    /// How full the disk is, as far as is known.
    pub fn space(&self) -> DiskSpace {
        self.inner.backing.space.now()
    }

    /// Asks the file system how full it is. On one that is not ample, space that is only held to be faster is
    /// given back. To be called about once a second.
    pub fn survey(&self) -> io::Result<DiskSpace> {
        let found = self.inner.backing.space.survey()?;
        if found.state != DiskState::Ample {
            self.inner.backing.engine.shrink();
        }
        Ok(found)
    }

    /// Flushes everything, marks a clean shutdown, ends the commit thread. Later calls on its logs
    /// that write fail. The directory is free again when all handles are gone.
    pub fn close(&self) -> io::Result<()> {
        let slots: Vec<Arc<Slot>> = self.inner.lock().values().cloned().collect();
        let open = |slot: &Arc<Slot>| slot.0.lock().clone();
        let cores: Vec<Arc<Core>> = slots.iter().filter_map(open).collect();
        let synced: Vec<_> = cores.iter().map(|core| core.push_and_wait(Work::Sync)).collect();
        let mut outcome = Ok(());
        for (core, synced) in cores.iter().zip(synced) {
            let noted = synced().and_then(|()| core.note_durable());
            outcome = outcome.and(noted);
        }
        self.inner.end();
        outcome.and(self.inner.backing.state.durable_flush())
    }
}

impl Inner {
    fn lock(&self) -> MutexGuard<'_, HashMap<GroupId, Arc<Slot>>> {
        self.logs.lock()
    }

    fn end(&self) {
        self.backing.queue.close();
        match &self.committing {
            Committing::Thread(thread) => thread.join(),
            Committing::Caller(stepped) => stepped.work_off(),
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.end();
    }
}

/// Opens what all logs of a node stand on, and ends what an earlier process left half done.
fn prepare(
    options: StoreOptions,
    space: SpaceOptions,
    helpers: Helpers,
) -> io::Result<Arc<Backing>> {
    let directory = Directory::lock(&options.dir)?;
    let space = Space::open(Arc::clone(&options.disk), &options.dir, space)?;
    if space.now().state == DiskState::Full {
        discard_left(&*options.disk, &options.dir)?;
    }
    let state = State::open(&directory.state())?;
    settle_engine(&state, &options)?;
    let space = Arc::new(space);
    let engine: Arc<dyn Engine> = match options.engine {
        EngineKind::Segment => {
            let disk = ReservedDisk::new(options.disk, Arc::clone(&space));
            let segment_bytes = options.segment_bytes;
            Arc::new(SegmentEngine::open_with(
                Arc::new(disk),
                &options.dir,
                segment_bytes,
                helpers,
            )?)
        }
        EngineKind::Sled => Arc::new(SledEngine::open(&directory.entries())?),
    };
    for group in half_removed(&state)? {
        remove_group(engine.as_ref(), &state, group)?;
    }
    space.survey()?;
    let sizes = (options.segment_bytes, options.tail_cache_bytes);
    Ok(Arc::new(Backing::new((engine, state), (directory, space), sizes)))
}

/// The engine is chosen once: the other one would not find the logs.
fn settle_engine(state: &State, options: &StoreOptions) -> io::Result<()> {
    let wanted = options.engine.name();
    match state.get(Table::Node, ENGINE_KEY)? {
        None => {
            state.put(Table::Node, ENGINE_KEY, wanted.as_bytes())?;
            state.durable_flush()
        }
        Some(found) if found == wanted.as_bytes() => Ok(()),
        Some(found) => Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!(
                "data directory {} was made with engine {}, not {wanted}",
                options.dir.display(),
                String::from_utf8_lossy(&found)
            ),
        )),
    }
}
