//! The one owner of spawned tasks: each has a name, all are told to stop by one token and joined at
//! shutdown. What still runs after the deadline is named in the log.
//!
//! Work is boxed before tokio gets it, which compiles its machinery for tasks anew for each type.

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use parking_lot::Mutex;
use std::any::Any;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, LazyLock};
use std::thread::available_parallelism;
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};
use tokio::task::{JoinError, JoinHandle};
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

/// The nice value of background threads: beside a busy thread they get a tenth of a core.
const BACKGROUND_NICE: i32 = 10;

/// What blocking work returns, without its type.
type AnyResult = Box<dyn Any + Send>;

/// Runs what takes long, or waits for a disk, off the async threads. A runtime of one thread is that of a simulation, where
/// other threads would make chance of the order of things, or of a test: there it runs as a task like any other.
pub fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> {
    let running = spawn_blocking(Box::new(|| Box::new(work())));
    running.map_ok(|result| *result.downcast().expect("it is what the work returned"))
}

#[expect(clippy::disallowed_methods, reason = "this is where such work goes")]
fn spawn_blocking(work: Box<dyn FnOnce() -> AnyResult + Send>) -> JoinHandle<AnyResult> {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return tokio::spawn(async move { work() });
    }
    tokio::task::spawn_blocking(work)
}

/// Runs work on threads of a lower priority, which are started when they are first needed. The work ends with its handle. A runtime
/// of one thread does it itself, as with [`blocking`].
pub fn in_background<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> AbortOnDropHandle<T> {
    static THREADS: LazyLock<Option<Runtime>> = LazyLock::new(|| {
        let lower_priority = || {
            // On Linux it is that of the calling thread.
            if let Err(error) = rustix::process::nice(BACKGROUND_NICE) {
                tracing::debug!(%error, "a background thread keeps its priority");
            }
        };
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(available_parallelism().map_or(1, usize::from).div_ceil(2));
        builder.thread_name("background").on_thread_start(lower_priority).enable_all().build().ok()
    });
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return AbortOnDropHandle::new(Handle::current().spawn(work));
    }
    // Without descriptors for another runtime the work is done all the same.
    let threads = THREADS.as_ref().map_or_else(Handle::current, |it| it.handle().clone());
    AbortOnDropHandle::new(threads.spawn(work))
}

/// The tasks of a process; clones own the same tasks.
#[derive(Debug, Clone, Default)]
pub struct Tasks {
    tracker: TaskTracker,
    stop: CancellationToken,
    running: Arc<Mutex<BTreeMap<&'static str, usize>>>,
}

/// Counts a task as running until it is dropped, however the task ends.
struct Running {
    name: &'static str,
    tasks: Arc<Mutex<BTreeMap<&'static str, usize>>>,
}

impl Tasks {
    /// No tasks yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Cancelled when tasks are to end.
    pub fn stopping(&self) -> &CancellationToken {
        &self.stop
    }

    /// Runs a task until it ends by itself or, once the tasks are told to stop, at its next await.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let task: BoxFuture<'static, ()> = Box::pin(task);
        let until_stop = self.stop.clone().run_until_cancelled_owned(task);
        self.spawn_to_end(name, until_stop.map(drop));
    }

    /// Runs a task to its own end: it watches [`Tasks::stopping`] itself, or is short.
    pub fn spawn_to_end(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn_boxed(name, Box::pin(task));
    }

    #[expect(clippy::disallowed_methods, reason = "this is the owner of all tasks")]
    fn spawn_boxed(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        let running = Running::count(name, Arc::clone(&self.running));
        tokio::spawn(self.tracker.track_future(async move {
            let _running = running;
            task.await;
        }));
    }

    /// Tells every task to stop and waits for all; names in the log those that did not end in time.
    pub async fn close(&self, patience: Duration) {
        self.stop.cancel();
        self.tracker.close();
        if tokio::time::timeout(patience, self.tracker.wait()).await.is_err() {
            tracing::warn!(tasks = ?self.running(), "tasks still run after {patience:?}");
        }
    }

    /// The names of the tasks that run, each once.
    pub fn running(&self) -> Vec<&'static str> {
        let running = self.running.lock();
        running.keys().copied().collect()
    }
}

impl Running {
    fn count(name: &'static str, tasks: Arc<Mutex<BTreeMap<&'static str, usize>>>) -> Self {
        *tasks.lock().entry(name).or_default() += 1;
        Self { name, tasks }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let mut tasks = self.tasks.lock();
        match tasks.get_mut(self.name) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => {
                tasks.remove(self.name);
            }
        }
        if std::thread::panicking() {
            tracing::error!(task = self.name, "task panicked");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;

    #[tokio::test]
    async fn closing_ends_every_task() {
        let tasks = Tasks::new();
        tasks.spawn("sleeper", pending());
        tasks.spawn("sleeper", pending());
        assert_eq!(tasks.running(), ["sleeper"]);
        tasks.close(Duration::from_mins(5)).await;
        assert!(tasks.running().is_empty());
    }

    #[tokio::test]
    async fn a_task_that_does_not_end_is_named() {
        let tasks = Tasks::new();
        tasks.spawn_to_end("stubborn", pending());
        tasks.close(Duration::from_millis(1)).await;
        assert_eq!(tasks.running(), ["stubborn"]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn work_in_the_background_has_a_lower_priority_and_other_work_keeps_its_own() {
        let nice = || rustix::process::getpriority_process(None).unwrap();
        let before = nice();
        let there = in_background(async move { nice() }).await.unwrap();
        assert_eq!((there, nice()), ((before + BACKGROUND_NICE).min(19), before));
    }
}
