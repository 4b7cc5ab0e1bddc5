//! The owner of all spawned tasks. Each task has a name, and at shutdown all are cancelled by one
//! token and joined. Tasks that are still running after the deadline are logged by name.
//!
//! Work is boxed before it is passed to tokio, which would otherwise instantiate its task machinery
//! for every type.

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::any::Any;
use std::collections::BTreeMap;
use std::future::Future;
use std::panic::resume_unwind;
use std::sync::{Arc, LazyLock};
use std::thread::available_parallelism;
use std::time::Duration;
use thread_safe::ThreadSafe;
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinHandle};
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

/// Makes an `async fn` return a boxed future. Otherwise each crate that awaits the function
/// compiles it again, with everything that it awaits.
pub use async_recursion::async_recursion as boxed;

/// The nice value of background threads. When competing with a busy thread, they get about a tenth
/// of a core.
const BACKGROUND_NICE: i32 = 10;

/// The threads that [`blocking`] occupies at most. A stalled disk must not exhaust the pool, from
/// which the runtime also replaces the workers that wait.
const BLOCKING_THREADS_MAX: usize = 192;

/// The type-erased result of blocking work.
type AnyResult = Box<dyn Any + Send>;

/// Returns the number of cores by which a node sizes its pools: the workers of its runtime. They
/// follow the machine and its cgroup, or `TOKIO_WORKER_THREADS`. A simulation has one.
pub fn cores() -> usize {
    Handle::try_current().map_or(1, |runtime| runtime.metrics().num_workers())
}

/// Runs CPU-heavy or disk-bound work off the async threads. On a current-thread runtime, which
/// tests and simulations use, it runs as an ordinary task, because extra threads would make a
/// simulation nondeterministic.
pub fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> {
    let running = spawn_blocking(Box::new(|| Box::new(work())));
    async move { Ok(*running.await?.downcast().expect("the result has the type of the work's")) }
}

#[expect(clippy::disallowed_methods, reason = "all blocking work is spawned here")]
fn spawn_blocking(work: Box<dyn FnOnce() -> AnyResult + Send>) -> JoinHandle<AnyResult> {
    static THREADS: Semaphore = Semaphore::const_new(BLOCKING_THREADS_MAX);
    let start = |permit| {
        unqueued(move || {
            let _permit = permit;
            work()
        })
    };
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return start(None);
    }
    if let Ok(permit) = THREADS.try_acquire() {
        return start(Some(permit));
    }
    tokio::spawn(async move {
        match start(THREADS.acquire().await.ok()).await.map_err(JoinError::try_into_panic) {
            Ok(result) => result,
            Err(Ok(panic)) => resume_unwind(panic),
            // The runtime is shutting down, and cancels this task too.
            Err(Err(_cancelled)) => std::future::pending().await,
        }
    })
}

/// Runs work as [`blocking`] does, but never queues it behind work that waits for a disk. The
/// caller limits how much of it runs at a time.
#[expect(clippy::disallowed_methods, reason = "all blocking work is spawned here")]
pub fn unqueued<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return tokio::spawn(async move { work() });
    }
    tokio::task::spawn_blocking(work)
}

/// Runs a future on low-priority threads, which are started on first use. Dropping the handle
/// aborts the work. A current-thread runtime runs the future itself, as with [`blocking`].
pub fn in_background<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> AbortOnDropHandle<T> {
    static THREADS: LazyLock<Option<Runtime>> = LazyLock::new(|| {
        let lower_priority = || {
            if let Err(error) = crate::process::lower_thread_priority(BACKGROUND_NICE) {
                tracing::debug!(%error, "cannot lower the priority of a background thread");
            }
        };
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(available_parallelism().map_or(1, usize::from).div_ceil(2));
        builder.thread_name("background").on_thread_start(lower_priority).enable_all().build().ok()
    });
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return AbortOnDropHandle::new(Handle::current().spawn(work));
    }
    // If the background runtime could not be created, for lack of file descriptors, use the current
    // one.
    let threads = THREADS.as_ref().map_or_else(Handle::current, |it| it.handle().clone());
    AbortOnDropHandle::new(threads.spawn(work))
}

/// The set of tasks of a process. Clones share the same set.
#[derive(Debug, Clone, Default, ThreadSafe)]
pub struct Tasks {
    tracker: TaskTracker,
    stop: CancellationToken,
    running: Arc<Mutex<BTreeMap<&'static str, usize>>>,
}

/// Counts a task as running until it is dropped, however the task ends.
struct RunningTaskGuard {
    name: &'static str,
    tasks: Arc<Mutex<BTreeMap<&'static str, usize>>>,
}

impl Tasks {
    /// Creates an empty set of tasks.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the token that is cancelled when the tasks must stop.
    pub fn stopping(&self) -> &CancellationToken {
        &self.stop
    }

    /// Spawns a task that runs until it completes, or until its next await point after shutdown
    /// begins.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let task: BoxFuture<'static, ()> = Box::pin(task);
        let until_stop = self.stop.clone().run_until_cancelled_owned(task);
        self.spawn_to_end(name, until_stop.map(drop));
    }

    /// Spawns a task that is not cancelled at shutdown. It must watch [`Tasks::stopping`] itself or
    /// be short.
    pub fn spawn_to_end(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn_boxed(name, Box::pin(task));
    }

    #[expect(clippy::disallowed_methods, reason = "this is the owner of all tasks")]
    fn spawn_boxed(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        let running = RunningTaskGuard::count(name, Arc::clone(&self.running));
        tokio::spawn(self.tracker.track_future(async move {
            let _running = running;
            task.await;
        }));
    }

    /// Signals every task to stop and waits up to `timeout` for them. Logs the names of the tasks
    /// that are still running.
    pub async fn close(&self, timeout: Duration) {
        self.stop.cancel();
        self.tracker.close();
        if tokio::time::timeout(timeout, self.tracker.wait()).await.is_err() {
            tracing::warn!(tasks = ?self.running(), "tasks are still running after {timeout:?}");
        }
    }

    /// Returns the distinct names of the running tasks.
    pub fn running(&self) -> Vec<&'static str> {
        let running = self.running.lock();
        running.keys().copied().collect()
    }
}

impl RunningTaskGuard {
    fn count(name: &'static str, tasks: Arc<Mutex<BTreeMap<&'static str, usize>>>) -> Self {
        *tasks.lock().entry(name).or_default() += 1;
        Self { name, tasks }
    }
}

impl Drop for RunningTaskGuard {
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
    async fn a_task_that_does_not_stop_is_reported_by_name() {
        let tasks = Tasks::new();
        tasks.spawn_to_end("stubborn", pending());
        tasks.close(Duration::from_millis(1)).await;
        assert_eq!(tasks.running(), ["stubborn"]);
    }

    #[tokio::test(flavor = "multi_thread")]
    #[cfg_attr(not(target_os = "linux"), ignore = "only Linux has a nice value per thread")]
    async fn only_background_work_runs_at_a_lower_priority() {
        let nice = || rustix::process::getpriority_process(None).unwrap();
        let before = nice();
        let in_task = in_background(async move { nice() }).await.unwrap();
        assert_eq!((in_task, nice()), ((before + BACKGROUND_NICE).min(19), before));
    }
}
