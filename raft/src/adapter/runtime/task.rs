//! Runs all tasks of a replica as the parts of one tokio task.
//!
//! The parts wake each other several times per round. Within one task, that neither wakes another
//! thread nor lets the other replicas evict this one from the cache in between. A part that panics
//! ends alone, as a task would.

use crate::counters::RaftCounters;
use futures::future::{BoxFuture, Map};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use tokio::sync::oneshot::{self, error::RecvError};

/// How often the parts are polled in a row before other tasks get their turn.
const PASSES_MAX: usize = 16;

tokio::task_local! {
    static CURRENT: ReplicaTask;
}

/// The reason why a part has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JoinError {
    #[error("the task panicked")]
    Panicked,
    #[error("the runtime has shut down")]
    Cancelled,
}

type Joined<T> = Result<T, JoinError>;
pub(crate) type JoinHandle<T> =
    Map<oneshot::Receiver<Joined<T>>, fn(Result<Joined<T>, RecvError>) -> Joined<T>>;

/// The task of one replica. Until it is started, it only collects its parts.
#[derive(Clone, Default)]
pub(crate) struct ReplicaTask(Arc<Shared>);

#[derive(Default)]
struct Shared(Mutex<State>);

#[derive(Default)]
struct State {
    /// The parts that have not been polled yet.
    added: Vec<BoxFuture<'static, ()>>,
    is_woken: bool,
    /// The waker of the tokio task, unless it is being polled.
    waker: Option<Waker>,
}

impl Wake for Shared {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let waker = {
            let mut state = self.0.lock();
            state.is_woken = true;
            state.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl ReplicaTask {
    /// Makes everything that openraft spawns within `future` a part of this task.
    pub(crate) fn scope<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), future)
    }

    /// Adds `last_part`, and runs the task until all parts have ended.
    pub(crate) fn start(
        self,
        counters: Arc<RaftCounters>,
        last_part: impl Future<Output = ()> + Send + 'static,
    ) {
        drop(CURRENT.sync_scope(self.clone(), || spawn(last_part)));
        let waker = Waker::from(Arc::clone(&self.0));
        let mut parts = FuturesUnordered::new();
        let task = self.clone();
        let run = poll_fn(move |outer| {
            counters.replica_polls.increment();
            task.poll(&mut parts, &waker, outer)
        });
        detach(self.scope(run).boxed());
    }

    fn poll(
        &self,
        parts: &mut FuturesUnordered<BoxFuture<'static, ()>>,
        waker: &Waker,
        outer: &Context<'_>,
    ) -> Poll<()> {
        let mut state = self.0.0.lock();
        state.waker = None;
        for _ in 0..PASSES_MAX {
            state.is_woken = false;
            parts.extend(std::mem::take(&mut state.added));
            drop(state);
            while parts.poll_next_unpin(&mut Context::from_waker(waker)) == Poll::Ready(Some(())) {}
            state = self.0.0.lock();
            if state.added.is_empty() && parts.is_empty() {
                return Poll::Ready(());
            }
            if state.added.is_empty() && !state.is_woken {
                state.waker = Some(outer.waker().clone());
                return Poll::Pending;
            }
        }
        outer.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Adds a part to the current replica's task, or starts a task if there is none.
pub(super) fn spawn<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    let (sender, result) = oneshot::channel();
    // The panic hook has reported a panic already. The future is dropped before its result is sent.
    let part = AssertUnwindSafe(future)
        .catch_unwind()
        .map(|output| drop(sender.send(output.map_err(|_payload| JoinError::Panicked))))
        .boxed();
    match CURRENT.try_with(Clone::clone) {
        Ok(ReplicaTask(shared)) => shared.0.lock().added.push(part),
        Err(_outside) => detach(part),
    }
    result.map(|result| result.unwrap_or(Err(JoinError::Cancelled)))
}

#[expect(clippy::disallowed_methods, reason = "openraft joins the tasks that it has to wait for")]
fn detach(task: BoxFuture<'static, ()>) {
    tokio::spawn(task);
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::task::{id, yield_now};

    #[tokio::test]
    async fn parts_share_a_task_and_outlive_one_that_panics() {
        let task = ReplicaTask::default();
        let first = task.scope(async { [spawn(async { id() })] }).await;
        let (sender, results) = oneshot::channel();
        task.start(Arc::default(), async {
            let panicked = spawn(async { panic!("a bug") }).await;
            sender.send((panicked, spawn(async { id() }).await)).unwrap();
        });
        let [first] = first;
        assert_eq!(results.await.unwrap(), (Err::<(), _>(JoinError::Panicked), first.await));
    }

    #[tokio::test]
    async fn a_part_that_is_always_ready_does_not_starve_other_tasks() {
        let (stop, mut stopped) = oneshot::channel();
        let (done, finished) = oneshot::channel();
        ReplicaTask::default().start(Arc::default(), async move {
            let spin = poll_fn(|context| {
                context.waker().wake_by_ref();
                stopped.try_recv().map_or(Poll::Pending, Poll::Ready)
            });
            done.send(spin.await).unwrap();
        });
        yield_now().await;
        stop.send(7).unwrap();
        assert_eq!(finished.await, Ok(7));
    }
}
