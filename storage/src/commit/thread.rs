//! Starting, owning and stopping the commit thread.

use super::cycle::Committer;
use super::delay::CommitDelay;
use crate::Fault;
use crate::log::{DrainResult, LogCore, SharedLogResources};
use parking_lot::Mutex;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::{Builder, JoinHandle, current, sleep};
use std::time::Instant;

/// Owns the commit thread; joined by [`CommitThread::join`].
pub(crate) struct CommitThread {
    handle: Mutex<Option<JoinHandle<()>>>,
}

impl CommitThread {
    pub(crate) fn start(shared: Arc<SharedLogResources<LogCore>>) -> io::Result<Self> {
        let thread =
            Builder::new().name("commit".into()).spawn(move || run_catching_panics(&shared))?;
        Ok(Self { handle: Mutex::new(Some(thread)) })
    }

    /// Waits for the thread to exit. Close its queue first. If called from a callback, which runs
    /// on the commit thread itself, it detaches the thread instead.
    pub(crate) fn join(&self) {
        let handle = self.handle.lock().take();
        if let Some(handle) = handle.filter(|handle| handle.thread().id() != current().id()) {
            // A panic in the thread was caught and is already recorded as the store's failure.
            drop(handle.join());
        }
    }
}

fn run_catching_panics(shared: &Arc<SharedLogResources<LogCore>>) {
    let outcome = catch_unwind(AssertUnwindSafe(|| run(shared)));
    if outcome.is_err() {
        shared.fail(Fault::Device, "the commit thread panicked".into());
    }
    shared.queue.abandon();
}

#[expect(
    clippy::disallowed_methods,
    reason = "operations must not wake the thread during the delay"
)]
fn run(shared: &Arc<SharedLogResources<LogCore>>) {
    let mut committer = Committer::new(Arc::clone(shared));
    let mut delay = CommitDelay::new(Instant::now());
    while let DrainResult::Ops(ops) = shared.queue.drain(committer.next_deadline()) {
        let start = Instant::now();
        let delay = delay.for_cycle(&ops, start);
        committer.run(ops, start);
        if shared.failure().is_some() {
            return;
        }
        if let Some(remaining) = delay.checked_sub(start.elapsed()) {
            sleep(remaining);
        }
    }
}
