//! The handle to a group's Raft core. All calls to openraft go through it, and are boxed so that
//! the crates which await them do not compile openraft again.

use crate::adapter::config::{ProposedData, Types};
use crate::adapter::local_write::Completion;
use crate::adapter::machine::Raft;
use crate::adapter::runtime::JoinError;
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::errors::Fatal;
use openraft::metrics::{RaftMetrics, RaftServerMetrics};
use openraft::raft::ClientWriteResult;
use openraft::type_config::alias::WatchReceiverOf;
use std::sync::Arc;
use storage::Term;

/// An entry as the core receives it.
pub(crate) type Write = (ProposedData, Option<Completion<ClientWriteResult<Types>>>);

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
    pub(crate) fn run_election_timer(&self, runs: bool) {
        self.0.runtime_config().elect(runs);
    }

    /// Calls the core. A call that is dropped before the core receives it has no effect.
    pub(crate) fn call<F>(&self, call: impl FnOnce(Arc<Raft>) -> F) -> BoxFuture<'static, F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        call(Arc::clone(&self.0)).boxed()
    }

    /// Adds entries to the core's queue. The core accepts all of them or none, and only while it
    /// leads in `term`. If it has stopped, they are dropped.
    pub(crate) fn submit(&self, writes: Vec<Write>, term: Term) -> BoxFuture<'static, ()> {
        self.call(|raft| async move { drop(raft.write_many(writes).with_leader(term.get()).await) })
    }

    /// Starts an election, optionally preceded by a pre-vote.
    pub(crate) fn elect(&self, pre_vote: bool) -> BoxFuture<'static, Result<(), Fatal<Types>>> {
        self.call(|raft| async move { raft.trigger().elect(pre_vote).await })
    }

    /// Stops the core and waits for it to exit.
    pub(crate) fn shutdown(&self) -> BoxFuture<'static, Result<(), JoinError>> {
        self.call(|raft| async move { raft.shutdown().await })
    }
}
