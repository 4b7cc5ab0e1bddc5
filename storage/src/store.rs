//! All logs of a node, and the threads that commit them.

use crate::commit::{CommitStep, CommitThreads, ManualCommitDriver};
use crate::counters::Counters;
use crate::directory::Directory;
use crate::disk::Disk;
use crate::engine::Engine;
use crate::engine::segment::{
    HelperThreadMode, JournalLimits, SegmentEngine, Versions, discard_leftovers,
};
use crate::engine::sled::SledEngine;
use crate::finding::{Finding, LastStop, Restart, lost_state};
use crate::log::{
    AnyLog, LogCore, OpKind, Queue, RunPending, SharedLogResources, UnopenedLog,
    concurrent_tasks_max, interrupted_removals, listed_segment, remove_group,
};
use crate::memory::StoreMemory;
use crate::progress::{CommitProgress, probe};
use crate::restart::{last_stop, set_last_stop};
use crate::shrink::shrink;
use crate::space::{DiskSpaceMonitor, ReservedDisk};
use crate::state::group_key;
use crate::{
    Clock, DiskSpace, DiskState, Fault, GroupId, Log, MemoryPart, Position, SpaceOptions, State,
    Table, codec,
};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::available_parallelism;
use std::time::Instant;
use thread_safe::ThreadSafe;

/// The key of the row in [`Table::Node`] that records the engine kind.
const ENGINE_KEY: &[u8] = b"engine";

/// The storage engine that holds the log entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum EngineKind {
    /// Per-partition segment files.
    #[default]
    Segment,
    /// Entries in sled.
    Sled,
}

impl EngineKind {
    /// Returns the engine's name, as used on the command line and on disk.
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

/// The options for opening a store.
#[derive(Clone)]
pub struct StoreOptions {
    /// The data directory.
    pub dir: PathBuf,
    /// The storage engine that holds the log entries.
    pub engine: EngineKind,
    /// The file system, real or faulty.
    pub disk: Arc<dyn Disk>,
    /// The segment size limit in bytes. A segment is sealed when the next entry would exceed it.
    pub segment_bytes: u64,
    /// The memory budget in bytes for recent entries, shared by all logs.
    pub tail_cache_bytes: usize,
}

/// A handle to all logs of a node. Clones refer to the same store. When the last handle is dropped,
/// the queued operations are executed and the commit threads exit. Only [`Store::close`] records a
/// clean shutdown.
#[derive(Clone, ThreadSafe)]
pub struct Store {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<SharedLogResources<LogCore>>,
    driver: CommitDriver,
    options: StoreOptions,
    logs: Mutex<HashMap<GroupId, Arc<OpenLogSlot>>>,
    found: Found,
}

/// The condition of the directory when the store was opened.
struct Found {
    last_stop: LastStop,
    has_state: bool,
    findings: Vec<Finding>,
}

/// The user of a store.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Node,
    Simulation,
    Tool,
    /// A tool that continues although acknowledged writes may be missing.
    AcceptLoss,
    /// A tool that reads a copy, and continues even without the node's state.
    Salvage,
}

/// The driver of the commit tasks: a pool of threads or the caller.
enum CommitDriver {
    Threads(Arc<CommitThreads>),
    Manual(Arc<ManualCommitDriver>),
}

/// A handle for running the commit tasks of a store that was opened without commit threads.
pub struct CommitCycles {
    driver: Arc<ManualCommitDriver>,
}

impl CommitCycles {
    /// Runs all work that is due. Returns when more is due even if no further operation arrives.
    pub fn run(&self) -> Option<Instant> {
        self.driver.run_pending();
        self.next_deadline()
    }

    /// Starts every task that may run now, and returns the steps that are new since the last call.
    /// The caller runs them in any order.
    pub fn start(&self) -> Vec<CommitStep> {
        self.driver.start()
    }

    /// Runs a step of [`CommitCycles::start`].
    pub fn run_step(&self, step: CommitStep) {
        self.driver.run_step(step);
    }

    /// Returns when a task is due even if no further operation arrives.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.driver.next_deadline()
    }
}

/// The slot of a log that is open or being opened. Its lock lets different logs open concurrently
/// while each opens only once.
#[derive(Default)]
struct OpenLogSlot(Mutex<Option<Arc<LogCore>>>);

/// A reference to a log that does not open it, and does not follow it to a later log of its group.
pub(crate) struct PinnedLog {
    store: Store,
    group: GroupId,
    slot: Arc<OpenLogSlot>,
}

impl PinnedLog {
    /// Runs `work` on the log. One that is not open is neither opened nor removed meanwhile.
    pub(crate) fn with<T>(&self, work: impl FnOnce(AnyLog<'_>) -> io::Result<T>) -> io::Result<T> {
        let Self { store: Store { inner }, group, slot } = self;
        inner.shared.check()?;
        let mut open = slot.0.lock();
        if !inner.lock().get(group).is_some_and(|current| Arc::ptr_eq(current, slot)) {
            return Err(io::Error::other(format!("log of group {group} was removed")));
        }
        // Close a log that failed because of damage, so that it is repaired from its files, as
        // after a restart.
        close_failed(&mut open, |fault| fault == Fault::Damaged);
        let Some(core) = open.clone() else {
            return work(AnyLog::Unopened(UnopenedLog { shared: &inner.shared, group: *group }));
        };
        drop(open);
        work(AnyLog::Open(core))
    }
}

/// Empties the slot of a log that has failed with a matching fault.
fn close_failed(slot: &mut Option<Arc<LogCore>>, matches: impl Fn(Fault) -> bool) {
    let failed = slot.take_if(|core| core.failure().is_some() && core.fault().is_some_and(matches));
    if let Some(failed) = failed {
        failed.await_tasks();
    }
}

impl Store {
    /// Opens the store without a disk reserve, and starts its commit threads. Locks the
    /// directory, so that only one process uses it at a time.
    pub fn open(options: StoreOptions) -> io::Result<Self> {
        Self::start_tool(options, Purpose::Tool)
    }

    /// Opens the store as [`Store::open`] does, even if damage to the journal or to the database of
    /// the sled engine may have **lost acknowledged writes**.
    pub fn open_accepting_loss(options: StoreOptions) -> io::Result<Self> {
        Self::start_tool(options, Purpose::AcceptLoss)
    }

    /// Opens a **disposable copy** of a data directory despite any damage. If the state is lost, it
    /// is replaced with an empty one, and the logs must not be opened.
    pub fn open_for_salvage(options: StoreOptions) -> io::Result<Self> {
        Self::start_tool(options, Purpose::Salvage)
    }

    fn start_tool(options: StoreOptions, purpose: Purpose) -> io::Result<Self> {
        let space = SpaceOptions { reserve: Some(0), ..SpaceOptions::default() };
        let store = Self::start(options, space, StoreMemory::MAX, machine_cores(), purpose)?;
        if store.findings().iter().any(|finding| finding.may_hide_loss) {
            store.record_hidden_loss()?;
        }
        Ok(store)
    }

    /// Marks every log as possibly truncated. A log that ends before its commit position also gets
    /// a lost tail: that loss is certain, so the log is repaired or skips offsets instead of
    /// reusing them.
    fn record_hidden_loss(&self) -> io::Result<()> {
        for group in self.groups()? {
            let log = UnopenedLog { shared: &self.inner.shared, group };
            log.distrust()?;
            if let Some(row) = self.state().get(Table::Committed, &group_key(group))? {
                let committed: Position = codec::decode(&row)?;
                log.expect_entries(committed.index.next())?;
            }
        }
        Ok(())
    }

    /// Returns the damage that was found outside the logs when the store was opened.
    pub fn findings(&self) -> &[Finding] {
        &self.inner.found.findings
    }

    /// Returns whether the store has the node's state, which only a salvaged copy may lack.
    pub fn has_state(&self) -> bool {
        self.inner.found.has_state
    }

    /// Opens the store with the given free space thresholds and reserve, locks its directory and
    /// starts its commit threads. A state store that is mostly empty is rewritten first.
    pub fn open_with(options: StoreOptions, space: SpaceOptions) -> io::Result<Self> {
        Self::open_within(options, space, StoreMemory::MAX, machine_cores())
    }

    /// Opens the store as [`Store::open_with`] does, within the given memory and cores.
    pub fn open_within(
        options: StoreOptions,
        space: SpaceOptions,
        memory: StoreMemory,
        cores: usize,
    ) -> io::Result<Self> {
        Self::start(options, space, memory, cores, Purpose::Node)
    }

    fn start(
        options: StoreOptions,
        space: SpaceOptions,
        memory: StoreMemory,
        cores: usize,
        purpose: Purpose,
    ) -> io::Result<Self> {
        let (shared, found) = open_shared(options.clone(), space, memory, cores, purpose)?;
        let driver = CommitDriver::Threads(CommitThreads::start(Arc::clone(&shared))?);
        Ok(Self {
            inner: Arc::new(Inner { shared, driver, options, logs: Mutex::default(), found }),
        })
    }

    /// Opens the store for a simulation. The store starts no threads other than sled's, and the
    /// caller runs the commit tasks using `clock`. `on_work` is called whenever an operation is
    /// queued. A caller that must wait for a task runs all that are due.
    pub fn open_stepped(
        options: StoreOptions,
        space: SpaceOptions,
        clock: fn() -> Instant,
        on_work: impl Fn() + Send + Sync + 'static,
    ) -> io::Result<(Self, CommitCycles)> {
        let (shared, found) =
            open_shared(options.clone(), space, StoreMemory::MAX, 1, Purpose::Simulation)?;
        let manual = Arc::new(ManualCommitDriver::new(&shared, clock));
        shared.queue.set_notifier(Box::new(on_work));
        shared.manual_driver.get_or_init(|| Arc::<ManualCommitDriver>::downgrade(&manual));
        let driver = CommitDriver::Manual(Arc::clone(&manual));
        let inner = Inner { shared, driver, options, logs: Mutex::default(), found };
        Ok((Self { inner: Arc::new(inner) }, CommitCycles { driver: manual }))
    }

    /// Opens a group's log under the name `group N`.
    pub fn log(&self, group: GroupId) -> io::Result<Log> {
        self.named_log(group, &format!("group {group}"))
    }

    /// Opens and recovers a group's log, or creates it. `name` identifies the log in log messages
    /// and errors while it is open. A corrupt log fails with `InvalidData`. A log that failed with
    /// a transient fault ([`Fault::is_transient`]) is recovered again, as after a restart, but its
    /// old handles remain failed.
    pub fn named_log(&self, group: GroupId, name: &str) -> io::Result<Log> {
        self.inner.shared.check()?;
        let slot = Arc::clone(self.inner.lock().entry(group).or_default());
        let mut open = slot.0.lock();
        close_failed(&mut open, Fault::is_transient);
        let core = match &*open {
            Some(core) => Arc::clone(core),
            None => Arc::clone(open.insert(LogCore::open(&self.inner.shared, group, name)?)),
        };
        core.check()?;
        Ok(Log { core })
    }

    pub(crate) fn engine(&self) -> &Arc<dyn Engine> {
        &self.inner.shared.engine
    }

    pub(crate) fn pin(&self, group: GroupId) -> PinnedLog {
        let slot = Arc::clone(self.inner.lock().entry(group).or_default());
        PinnedLog { store: self.clone(), group, slot }
    }

    /// Returns the groups that have a log in this store.
    pub fn groups(&self) -> io::Result<Vec<GroupId>> {
        let mut groups: BTreeSet<GroupId> =
            self.inner.shared.engine.groups()?.into_iter().collect();
        for table in [Table::Votes, Table::Purged] {
            for (key, _) in self.state().scan(table, &[])? {
                let group = key.as_slice().try_into().map(u64::from_be_bytes);
                groups.extend(group.ok().map(GroupId::new));
            }
        }
        Ok(groups.into_iter().collect())
    }

    /// Removes a group's log and all its rows, and frees its disk space. All calls on remaining
    /// handles fail.
    pub fn remove(&self, group: GroupId) -> io::Result<()> {
        let slot = self.pin(group).slot;
        let shared = &self.inner.shared;
        let open = slot.0.lock();
        match &*open {
            Some(core) => core.push_and_wait(OpKind::Remove)()?,
            None => remove_group(shared.engine.as_ref(), &shared.state, group)?,
        }
        self.inner.lock().remove(&group);
        Ok(())
    }

    /// Returns the state store, in which higher layers keep their own rows (table
    /// [`crate::Table::Node`]).
    pub fn state(&self) -> &State {
        &self.inner.shared.state
    }

    /// Returns the default segment size limit in bytes, which each log can override.
    pub fn segment_bytes(&self) -> u64 {
        self.inner.shared.segment_bytes
    }

    /// Returns this node's wall clock.
    pub fn clock(&self) -> &Clock {
        &self.inner.shared.clock
    }

    /// Returns whether any log has had a [`Fault`] since the store was opened.
    pub fn has_had_faults(&self) -> bool {
        self.inner.shared.totals.has_faults()
    }

    /// Returns the data directory.
    pub fn dir(&self) -> &Path {
        &self.inner.options.dir
    }

    /// Samples the progress of the commit tasks, without waiting for them.
    pub fn commit_progress(&self) -> CommitProgress {
        let shared = &self.inner.shared;
        shared.steps.sample(shared.queue.depth_and_bytes().0 > 0)
    }

    /// Returns the number of completed barriers.
    pub fn barriers(&self) -> u64 {
        self.inner.shared.totals.snapshot().barriers
    }

    /// Writes and syncs a small file, so that a stall shows even while all logs are idle.
    ///
    /// A simulated disk stalls by delaying commit tasks. A stepped store therefore adds a
    /// task instead, and [`Store::commit_progress`] shows whether it runs.
    pub fn probe_disk(&self) -> io::Result<()> {
        match &self.inner.driver {
            CommitDriver::Threads(_) => probe(&*self.inner.options.disk, self.dir()),
            CommitDriver::Manual(manual) => {
                manual.probe();
                Ok(())
            }
        }
    }

    /// Returns a snapshot of the storage counters, without waiting for the disk.
    pub fn counters(&self) -> Counters {
        self.inner.shared.counters()
    }

    /// Returns the memory usage of the store's caches and queues.
    pub fn memory(&self) -> Vec<MemoryPart> {
        self.inner.shared.memory()
    }

    /// Returns the category and message of the error that stopped the commit threads, if any. The
    /// node cannot continue after such an error.
    pub fn failure(&self) -> Option<(Fault, String)> {
        self.inner.shared.failure().cloned()
    }

    /// Returns the current estimate of disk space usage, without querying the file system.
    pub fn space(&self) -> DiskSpace {
        self.inner.shared.space.current()
    }

    /// Returns the number of free bytes below which the disk is low.
    pub fn low_threshold(&self) -> u64 {
        self.inner.shared.space.low_threshold()
    }

    /// Queries the file system for its free space. If the disk is low or full, releases space that
    /// is held only as an optimization. Call it about once per second.
    pub fn survey(&self) -> io::Result<DiskSpace> {
        // This refreshes the size that metrics report.
        self.state().file_bytes();
        let space = self.inner.shared.space.refresh()?;
        if space.state != DiskState::Ample {
            self.inner.shared.engine.shrink();
        }
        Ok(space)
    }

    /// Flushes all logs, records a clean shutdown and stops the commit threads. Later writes to the
    /// logs fail. The directory is unlocked once all handles are dropped.
    pub fn close(&self) -> io::Result<()> {
        let slots: Vec<Arc<OpenLogSlot>> = self.inner.lock().values().cloned().collect();
        let open = |slot: &Arc<OpenLogSlot>| slot.0.lock().clone();
        let cores: Vec<Arc<LogCore>> = slots.iter().filter_map(open).collect();
        let waits: Vec<_> = cores.iter().map(|core| core.push_and_wait(OpKind::Sync)).collect();
        let mut outcome = Ok(());
        for (core, waits) in cores.iter().zip(waits) {
            let result = waits().and_then(|()| {
                core.restore_deleted();
                core.record_closed()
            });
            outcome = outcome.and(result);
        }
        self.inner.shut_down();
        if let Err(error) = self.record_clean_stop(outcome.is_ok().then_some(&cores)) {
            tracing::warn!(%error, "the next start will recover as after a crash");
        }
        outcome.and(self.inner.shared.state.durable_flush())
    }

    /// `marked` has the open logs, if the ends of all of them have been recorded.
    fn record_clean_stop(&self, marked: Option<&[Arc<LogCore>]>) -> io::Result<()> {
        let engine = &self.inner.shared.engine;
        engine.close()?;
        if self.inner.options.engine == EngineKind::Sled {
            // Record a clean stop only if the end of every log is recorded, because only those ends
            // show what each log has lost if the database reverts to an earlier state.
            let Some(marked) = marked else { return Ok(()) };
            let marked: BTreeSet<GroupId> = marked.iter().map(|core| core.group()).collect();
            let has_all = engine.groups()?.iter().all(|group| marked.contains(group));
            if !has_all && self.inner.found.last_stop != LastStop::Clean {
                return Ok(());
            }
        }
        set_last_stop(self.state(), LastStop::Clean)
    }
}

impl Inner {
    fn lock(&self) -> MutexGuard<'_, HashMap<GroupId, Arc<OpenLogSlot>>> {
        self.logs.lock()
    }

    fn shut_down(&self) {
        self.shared.queue.close();
        match &self.driver {
            CommitDriver::Threads(threads) => threads.join(),
            CommitDriver::Manual(manual) => manual.run_pending(),
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.shut_down();
    }
}

fn machine_cores() -> usize {
    available_parallelism().map_or(1, usize::from)
}

/// Opens the resources that all logs share, and finishes the removals that an earlier process left
/// incomplete.
fn open_shared(
    options: StoreOptions,
    space: SpaceOptions,
    memory: StoreMemory,
    cores: usize,
    purpose: Purpose,
) -> io::Result<(Arc<SharedLogResources<LogCore>>, Found)> {
    let directory = Directory::lock(&options.dir)?;
    let space = DiskSpaceMonitor::open(Arc::clone(&options.disk), &options.dir, space)?;
    if space.current().state == DiskState::Full {
        discard_leftovers(&*options.disk, &options.dir)?;
    }
    let state_dir = directory.state_path();
    let (mut state, mut found) = match open_state(&directory, &options, memory) {
        Err(error) if purpose == Purpose::Salvage && Fault::of(&error) == Fault::Damaged => {
            std::fs::remove_dir_all(&state_dir)?;
            let findings = vec![Finding::loss(
                "state/ is lost, so any log may lack its start or its end".into(),
            )];
            let found = Found { last_stop: LastStop::Unknown, has_state: false, findings };
            (State::open(&state_dir)?, found)
        }
        opened => opened?,
    };
    // Only a node shrinks the store, because a tool would leave files owned by the user who ran it.
    if purpose == Purpose::Node {
        state = shrink(state, &state_dir, space.current().free, memory)?;
    }
    let space = Arc::new(space);
    let accepts_loss = matches!(purpose, Purpose::AcceptLoss | Purpose::Salvage);
    let restart = Restart { last_stop: found.last_stop, accepts_loss };
    let mut next_stop = LastStop::Crash;
    let tasks_max = concurrent_tasks_max(cores);
    let (engine, finding): (Arc<dyn Engine>, _) = match options.engine {
        EngineKind::Segment => {
            let disk = Arc::new(ReservedDisk::new(options.disk, Arc::clone(&space)));
            let is_stepped = purpose == Purpose::Simulation;
            let helpers = if is_stepped {
                HelperThreadMode::None
            } else {
                HelperThreadMode::Threads { syncs_max: tasks_max }
            };
            let bytes = options.segment_bytes;
            let listed = |segment| listed_segment(&state, segment);
            let (engine, finding) = SegmentEngine::open_with(
                disk,
                &options.dir,
                bytes,
                helpers,
                memory,
                restart,
                listed,
            )?;
            if !engine.has_journal() {
                next_stop = LastStop::Unknown;
            }
            // A salvage takes whatever records there are, and may have copied a file of a running
            // node before the state store.
            let versions = Versions((purpose != Purpose::Salvage).then(|| state.clone()));
            (Arc::new(engine.with_versions(versions)), finding)
        }
        EngineKind::Sled => {
            let (engine, finding) =
                SledEngine::open_within(&directory.entries_path(), memory, restart)?;
            (Arc::new(engine), finding)
        }
    };
    found.findings.extend(finding);
    if !accepts_loss {
        for finding in &found.findings {
            tracing::warn!("{}; check the disk", finding.message);
        }
    }
    set_last_stop(&state, next_stop)?;
    state.complete_copy()?;
    for group in interrupted_removals(&state)? {
        remove_group(engine.as_ref(), &state, group)?;
    }
    space.refresh()?;
    let shared = SharedLogResources::new(
        engine,
        state,
        directory,
        space,
        options.segment_bytes,
        options.tail_cache_bytes,
        Queue::new(memory.write_queue, tasks_max, JournalLimits::new(options.segment_bytes)),
    );
    Ok((Arc::new(shared), found))
}

fn open_state(
    directory: &Directory,
    options: &StoreOptions,
    memory: StoreMemory,
) -> io::Result<(State, Found)> {
    let (state, condition) = State::open_within(&directory.state_path(), memory)?;
    if state.get(Table::Node, ENGINE_KEY)?.is_none() && directory.has_logs(&*options.disk)? {
        return Err(lost_state("state/ is missing or empty, but the directory has logs"));
    }
    check_engine_kind(&state, options)?;
    if !condition.was_sealed && last_stop(&state)? == LastStop::Clean {
        // Do not trust the recorded clean stop, because an earlier release may have run and crashed
        // since.
        set_last_stop(&state, LastStop::Unknown)?;
        state.durable_flush()?;
    }
    let findings = condition.finding.into_iter().collect();
    let found = Found { last_stop: last_stop(&state)?, has_state: true, findings };
    Ok((state, found))
}

/// Records the engine kind on first use, and rejects a different one later, because another engine
/// would not find the logs.
fn check_engine_kind(state: &State, options: &StoreOptions) -> io::Result<()> {
    let requested = options.engine.name();
    match state.get(Table::Node, ENGINE_KEY)? {
        None => {
            state.put(Table::Node, ENGINE_KEY, requested.as_bytes())?;
            state.durable_flush()
        }
        Some(stored) if stored == requested.as_bytes() => Ok(()),
        Some(stored) => Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!(
                "data directory {} was created with engine {}, not {requested}",
                options.dir.display(),
                String::from_utf8_lossy(&stored)
            ),
        )),
    }
}
