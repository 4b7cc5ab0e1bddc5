//! The parts that all logs of a node share: one engine, one state, one queue to the commit thread.

use crate::commit::{Queue, Stepped};
use crate::counters::{Counters, Totals};
use crate::directory::Directory;
use crate::engine::Engine;
use crate::log::Budget;
use crate::space::Space;
use crate::{Clock, Fault, GroupId, MemoryPart, State, fault};
use std::io;
use std::sync::{Arc, OnceLock, Weak};

pub(crate) struct Backing {
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) state: State,
    pub(crate) queue: Queue,
    /// Who runs the commit cycles, if no thread does.
    pub(crate) stepped: OnceLock<Weak<Stepped>>,
    pub(crate) totals: Totals,
    pub(crate) clock: Clock,
    /// What the tail caches of all logs share.
    pub(crate) budget: Arc<Budget>,
    /// A segment is sealed when the next entry would take it beyond this.
    pub(crate) segment_bytes: u64,
    /// How full the disk is.
    pub(crate) space: Arc<Space>,
    /// Why the commit thread stopped, if it did.
    failure: OnceLock<(Fault, String)>,
    /// Unlocked when the last handle is gone: until then sled may still write.
    _directory: Directory,
}

impl Backing {
    pub(crate) fn new(
        (engine, state): (Arc<dyn Engine>, State),
        (directory, space): (Directory, Arc<Space>),
        (segment_bytes, cache_bytes): (u64, usize),
    ) -> Self {
        Self {
            engine,
            state,
            queue: Queue::default(),
            stepped: OnceLock::new(),
            totals: Totals::default(),
            clock: Clock::default(),
            budget: Arc::new(Budget::new(cache_bytes)),
            segment_bytes,
            space,
            failure: OnceLock::new(),
            _directory: directory,
        }
    }

    /// Notes why the node cannot commit any more; the first reason stays.
    pub(crate) fn fail(&self, fault: Fault, why: String) {
        if self.failure.set((fault, why)).is_ok() {
            self.totals.fault(fault);
        }
    }

    /// Why the node cannot commit any more.
    pub(crate) fn failure(&self) -> Option<&(Fault, String)> {
        self.failure.get()
    }

    /// To be called before this thread waits for the commit thread: runs the cycles that it waits for, if there is none.
    pub(crate) fn work_off(&self) {
        if let Some(stepped) = self.stepped.get().and_then(Weak::upgrade) {
            stepped.work_off();
        }
    }

    /// Waits until `bytes` more may be queued, see [`Queue::reserve`].
    pub(crate) fn reserve(&self, bytes: usize) -> io::Result<()> {
        if self.queue.is_full_for(bytes) {
            self.work_off();
        }
        self.queue.reserve(bytes)
    }

    pub(crate) fn check(&self) -> io::Result<()> {
        self.failure().map_or(Ok(()), |(fault, why)| Err(fault.error(why)))
    }

    /// The counters, gauges included.
    pub(crate) fn counters(&self) -> Counters {
        let (depth, bytes) = self.queue.load();
        Counters {
            queue_depth: depth,
            queue_bytes: bytes,
            cache_bytes: u64::try_from(self.budget.used()).unwrap_or(u64::MAX),
            open_segments: self.engine.open_files(),
            ..self.totals.read()
        }
    }
}

impl Backing {
    /// The memory that its caches and queues take.
    pub(crate) fn memory(&self) -> Vec<MemoryPart> {
        vec![self.budget.memory(), self.queue.memory(), self.engine.memory(), self.state.memory()]
    }
}

/// The key of a group's only row in a table; also the prefix of its rows where it has many.
pub(crate) fn group_key(group: GroupId) -> [u8; 8] {
    group.get().to_be_bytes()
}

/// An error about the log of that name.
pub(crate) fn about(name: &str, error: &io::Error) -> io::Error {
    fault::named(error, format!("log of {name}: {error}"))
}
