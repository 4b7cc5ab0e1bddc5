//! A cancellation-safe handle to a group's Raft core. All calls to openraft go through it.
//!
//! openraft's own calls are not cancellation-safe (0.10.0-alpha.37, `RaftInner::join_core_task`):
//! the first call that finds the core stopped joins its task, and if that call is dropped while
//! joining, every later call panics. Deadlines and `select!` can drop a call at any time.

use crate::adapter::config::{ProposedData, Types};
use crate::adapter::machine::Raft;
use crate::adapter::ticket::Completion;
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::metrics::{RaftMetrics, RaftServerMetrics};
use openraft::raft::ClientWriteResult;
use openraft::type_config::alias::WatchReceiverOf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use storage::Term;
use tokio::task::{JoinError, coop};

/// A proposal as the core receives it. The core accepts it only while it leads in `term`.
pub(crate) struct Submission {
    pub(crate) data: ProposedData,
    pub(crate) term: Term,
    pub(crate) completion: Completion<ClientWriteResult<Types>>,
}

/// A handle to a running or stopped Raft core.
#[derive(Clone)]
pub(crate) struct RaftHandle(Arc<Raft>);

impl RaftHandle {
    pub(crate) fn new(raft: Raft) -> Self {
        Self(Arc::new(raft))
    }

    pub(crate) fn metrics(&self) -> WatchReceiverOf<Types, RaftMetrics<Types>> {
        self.0.metrics()
    }

    pub(crate) fn server_metrics(&self) -> WatchReceiverOf<Types, RaftServerMetrics<Types>> {
        self.0.server_metrics()
    }

    /// Starts or stops the election timer.
    pub(crate) fn tick(&self, enabled: bool) {
        self.0.runtime_config().tick(enabled);
    }

    /// Calls the core. A call that is dropped before the core receives it has no effect.
    pub(crate) fn call<F>(&self, call: impl FnOnce(Arc<Raft>) -> F) -> Call<'_, F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        Call { handle: self, future: Some(call(Arc::clone(&self.0)).boxed()), stops_core: false }
    }

    /// Adds a proposal to the core's queue.
    pub(crate) fn submit(&self, submission: Submission) -> Call<'_, Result<(), Fatal<Types>>> {
        let Submission { data, term, completion } = submission;
        self.call(|raft| async move {
            raft.write(data).with_leader(term.get()).responder(completion).await
        })
    }

    /// Starts an election, optionally preceded by a pre-vote.
    pub(crate) fn elect(&self, pre_vote: bool) -> Call<'_, Result<(), Fatal<Types>>> {
        self.call(|raft| async move { raft.trigger().elect(pre_vote).await })
    }

    /// Stops the core and waits for it to exit.
    pub(crate) fn shutdown(&self) -> Call<'_, Result<(), JoinError>> {
        let mut call = self.call(|raft| async move { raft.shutdown().await });
        call.stops_core = true;
        call
    }

    /// Returns whether the core has reported that it is stopping, or has panicked.
    fn has_stopped(&self) -> bool {
        let mut metrics = self.metrics();
        let reported_stop = metrics.borrow_and_update().running_state.is_err();
        reported_stop
            || matches!(coop::unconstrained(metrics.changed()).now_or_never(), Some(Err(_)))
    }
}

/// An in-flight call. If it is dropped after the core has stopped, a background task drives it
/// until the core has exited.
pub(crate) struct Call<'a, T: Send + 'static> {
    handle: &'a RaftHandle,
    future: Option<BoxFuture<'static, T>>,
    /// Whether this is a shutdown, which starts joining the core while it is still running.
    stops_core: bool,
}

impl<T: Send> Future for Call<'_, T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let call = self.future.as_mut().expect("a future is not polled after completion");
        let output = ready!(call.poll_unpin(context));
        self.future = None;
        Poll::Ready(output)
    }
}

impl<T: Send> Drop for Call<'_, T> {
    fn drop(&mut self) {
        if let Some(call) = self.future.take()
            && (self.stops_core || self.handle.has_stopped())
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(call.map(drop).boxed());
        }
    }
}
