//! The resources that all logs of a node share: the engine, the state store and the commit queue.

use super::op::LogKey;
use super::queue::Queue;
use super::tail_cache::TailCacheBudget;
use crate::counters::{Counters, Totals};
use crate::directory::Directory;
use crate::engine::Engine;
use crate::progress::CommitSteps;
use crate::space::DiskSpaceMonitor;
use crate::waiting::wait_for_disk;
use crate::{Clock, Fault, MemoryPart, State};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

/// A driver of commit tasks that runs them on the calling thread.
pub(crate) trait RunPending: Send + Sync {
    /// Runs tasks until none is due. Does nothing if called from a callback, because a task
    /// is already running.
    fn run_pending(&self);
}

/// The shared resources of logs whose state has the type `L`.
pub(crate) struct SharedLogResources<L> {
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) state: State,
    pub(crate) queue: Queue<L>,
    /// The driver that runs commit tasks when there are no commit threads.
    pub(crate) manual_driver: OnceLock<Weak<dyn RunPending>>,
    pub(crate) totals: Totals,
    pub(crate) steps: CommitSteps,
    pub(crate) clock: Clock,
    /// The memory budget shared by the tail caches of all logs.
    pub(crate) budget: Arc<TailCacheBudget>,
    /// The segment size limit. A segment is sealed when the next entry would exceed it.
    pub(crate) segment_bytes: u64,
    /// The tracker of free disk space.
    pub(crate) space: Arc<DiskSpaceMonitor>,
    /// The failure that stopped the commit threads, if any.
    failure: OnceLock<(Fault, String)>,
    opened_logs: AtomicU64,
    /// The data directory lock. It is held until the last handle is dropped, because sled may write
    /// until then.
    _directory: Directory,
}

impl<L> SharedLogResources<L> {
    pub(crate) fn new(
        engine: Arc<dyn Engine>,
        state: State,
        directory: Directory,
        space: Arc<DiskSpaceMonitor>,
        segment_bytes: u64,
        cache_bytes: usize,
        queue: Queue<L>,
    ) -> Self {
        Self {
            engine,
            state,
            queue,
            manual_driver: OnceLock::new(),
            totals: Totals::default(),
            steps: CommitSteps::default(),
            clock: Clock::default(),
            budget: Arc::new(TailCacheBudget::new(cache_bytes)),
            segment_bytes,
            space,
            failure: OnceLock::new(),
            opened_logs: AtomicU64::new(0),
            _directory: directory,
        }
    }

    pub(super) fn next_log_key(&self) -> LogKey {
        self.opened_logs.fetch_add(1, Ordering::Relaxed)
    }

    /// Records the failure that prevents the node from committing. Only the first failure is kept.
    pub(crate) fn fail(&self, fault: Fault, reason: String) {
        if self.failure.set((fault, reason)).is_ok() {
            self.totals.record_fault(fault);
        }
    }

    /// Returns the failure that prevents the node from committing, if any.
    pub(crate) fn failure(&self) -> Option<&(Fault, String)> {
        self.failure.get()
    }

    /// Runs the pending commit tasks on this thread if the store has no commit threads. Call it
    /// before blocking on a commit.
    pub(crate) fn run_pending(&self) {
        if let Some(driver) = self.manual_driver.get().and_then(Weak::upgrade) {
            driver.run_pending();
        }
    }

    /// Waits until the queue has capacity for `bytes` more bytes. See [`Queue::reserve`].
    pub(crate) fn reserve(&self, bytes: usize) -> io::Result<()> {
        if self.queue.try_reserve(bytes) {
            return Ok(());
        }
        if self.queue.is_full_for(bytes) {
            self.run_pending();
        }
        wait_for_disk(|| self.queue.reserve(bytes))
    }

    pub(crate) fn check(&self) -> io::Result<()> {
        self.failure().map_or(Ok(()), |(fault, reason)| Err(fault.error(reason)))
    }

    /// Returns a snapshot of the counters and gauges.
    pub(crate) fn counters(&self) -> Counters {
        let (depth, bytes) = self.queue.depth_and_bytes();
        Counters {
            queue_depth: depth,
            queue_bytes: bytes,
            cache_bytes: u64::try_from(self.budget.used()).unwrap_or(u64::MAX),
            open_segments: self.engine.open_files(),
            ..self.totals.snapshot()
        }
    }

    /// Returns the memory usage of the caches and queues.
    pub(crate) fn memory(&self) -> Vec<MemoryPart> {
        vec![self.budget.memory(), self.queue.memory(), self.engine.memory(), self.state.memory()]
    }
}
