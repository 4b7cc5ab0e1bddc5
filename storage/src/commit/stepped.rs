//! Commit cycles driven by the caller, for simulations, which have a single thread and a virtual
//! clock.

use super::cycle::Committer;
use crate::log::{LogCore, RunPending, SharedLogResources};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Instant;

/// A replacement for the commit thread that runs cycles on demand.
pub(crate) struct ManualCommitDriver {
    shared: Weak<SharedLogResources<LogCore>>,
    /// The committer, or `None` once the store has closed or failed.
    committer: Mutex<Option<Committer>>,
    clock: fn() -> Instant,
}

impl ManualCommitDriver {
    pub(crate) fn new(shared: &Arc<SharedLogResources<LogCore>>, clock: fn() -> Instant) -> Self {
        let committer = Mutex::new(Some(Committer::new(Arc::clone(shared))));
        Self { shared: Arc::downgrade(shared), committer, clock }
    }

    /// Runs one cycle if there is work. Returns when the next cycle is due even if no further
    /// operation arrives.
    pub(crate) fn run(&self) -> Option<Instant> {
        let mut committer = self.committer.lock();
        let has_more = self.cycle(&mut committer);
        let running = committer.as_ref()?;
        if has_more { Some((self.clock)()) } else { running.next_deadline() }
    }

    /// Runs one cycle and returns whether operations remain in the queue.
    fn cycle(&self, committer: &mut Option<Committer>) -> bool {
        let (Some(shared), Some(running)) = (self.shared.upgrade(), committer.as_mut()) else {
            return false;
        };
        let now = (self.clock)();
        let ops = shared.queue.try_drain();
        if !ops.is_empty() || running.next_deadline().is_some_and(|due| due <= now) {
            running.run(ops, now);
        } else {
            // This completes a probe of the disk.
            shared.steps.end_cycle();
        }
        if shared.failure().is_some() {
            *committer = None;
            shared.queue.abandon();
            return false;
        }
        if shared.queue.is_finished() {
            *committer = None;
        }
        shared.queue.depth_and_bytes().0 > 0
    }
}

impl RunPending for ManualCommitDriver {
    fn run_pending(&self) {
        if let Some(mut committer) = self.committer.try_lock() {
            while self.cycle(&mut committer) {}
        }
    }
}
