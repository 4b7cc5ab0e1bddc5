//! The commit threads. One is always idle, and starts the next when it takes a task, so their
//! number follows the load up to the queue's limit on tasks.

use super::committer::{Committer, complete};
use super::delay::CommitDelay;
use crate::Fault;
use crate::log::{Assignment, LogCore, SharedLogResources, TaskKind};
use parking_lot::Mutex;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::{Builder, JoinHandle, current};
use std::time::Instant;

/// Owns the commit threads of a store.
pub(crate) struct CommitThreads {
    shared: Arc<SharedLogResources<LogCore>>,
    committer: Committer,
    delay: Mutex<CommitDelay>,
    handles: Mutex<Vec<JoinHandle<()>>>,
}

impl CommitThreads {
    pub(crate) fn start(shared: Arc<SharedLogResources<LogCore>>) -> io::Result<Arc<Self>> {
        let delay = Mutex::new(CommitDelay::new(Instant::now()));
        let committer = Committer::default();
        let threads = Arc::new(Self { shared, committer, delay, handles: Mutex::default() });
        threads.spawn()?;
        Ok(threads)
    }

    /// Waits for the threads to exit. Close their queue first. If called from a callback, it
    /// detaches them instead, because they wait for that callback's task.
    pub(crate) fn join(&self) {
        if self.handles.lock().iter().any(|handle| handle.thread().id() == current().id()) {
            return;
        }
        loop {
            let Some(handle) = self.handles.lock().pop() else { return };
            // A panic in the thread was caught and is already recorded as the store's failure.
            drop(handle.join());
        }
    }

    fn spawn(self: &Arc<Self>) -> io::Result<()> {
        let threads = Arc::clone(self);
        // The new thread must find its own handle if it calls `join`.
        let mut handles = self.handles.lock();
        handles.push(Builder::new().name("commit".into()).spawn(move || {
            if catch_unwind(AssertUnwindSafe(|| threads.run())).is_err() {
                threads.shared.fail(Fault::Device, "a commit thread panicked".into());
            }
            threads.shared.queue.end();
        })?);
        Ok(())
    }

    fn run(self: &Arc<Self>) {
        let shared = &*self.shared;
        let condvar = Arc::default();
        let mut previous = None;
        shared.queue.thread_started();
        while let Some(Assignment { mut task, needs_thread }) =
            shared.queue.next_task(previous.take(), &condvar)
        {
            if needs_thread && let Err(error) = self.spawn() {
                // The existing threads take the tasks in turn, and the next task tries again.
                tracing::debug!(%error, "cannot start another commit thread");
                shared.queue.thread_started();
            }
            let start = Instant::now();
            if task.kind == TaskKind::SharedWrite {
                let delay = self.delay.lock().for_write(&task.turns, start);
                task.pause_until = (!delay.is_zero()).then(|| start + delay);
            }
            let steps = shared.steps.begin(task.kind != TaskKind::Upkeep);
            self.committer.run(shared, &mut task, &steps, start);
            complete(shared, &mut task);
            if shared.failure().is_some() {
                return;
            }
            previous = Some(task);
        }
    }
}
