//! Commit cycles driven by the caller, for simulations, which have a single thread and a virtual clock.

use super::cycle::Committer;
use crate::backing::SharedLogResources;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Instant;

/// A replacement for the commit thread that runs cycles on demand.
pub(crate) struct ManualCommitDriver {
    backing: Weak<SharedLogResources>,
    /// The committer, or `None` once the store has closed or failed.
    committer: Mutex<Option<Committer>>,
    clock: fn() -> Instant,
}

impl ManualCommitDriver {
    pub(crate) fn new(backing: &Arc<SharedLogResources>, clock: fn() -> Instant) -> Self {
        let committer = Mutex::new(Some(Committer::new(Arc::clone(backing))));
        Self { backing: Arc::downgrade(backing), committer, clock }
    }

    /// Runs one cycle if there is work. Returns when the next cycle is due even if no further operation arrives.
    pub(crate) fn run(&self) -> Option<Instant> {
        let mut committer = self.committer.lock();
        let more = self.cycle(&mut committer);
        let running = committer.as_ref()?;
        if more { Some((self.clock)()) } else { running.due() }
    }

    /// Runs cycles until the queue is empty. Does nothing if called from a callback, because a cycle is already
    /// running.
    pub(crate) fn work_off(&self) {
        if let Some(mut committer) = self.committer.try_lock() {
            while self.cycle(&mut committer) {}
        }
    }

    /// Runs one cycle and returns whether operations remain in the queue.
    fn cycle(&self, committer: &mut Option<Committer>) -> bool {
        let (Some(backing), Some(running)) = (self.backing.upgrade(), committer.as_mut()) else {
            return false;
        };
        let now = (self.clock)();
        let ops = backing.queue.take();
        if !ops.is_empty() || running.due().is_some_and(|due| due <= now) {
            running.run(ops, now);
        }
        if backing.failure().is_some() {
            *committer = None;
            backing.queue.abandon();
            return false;
        }
        if backing.queue.is_over() {
            *committer = None;
        }
        backing.queue.load().0 > 0
    }
}
