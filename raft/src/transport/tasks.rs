//! The tasks of a transport: one owner that stops and joins them all.

use futures::future::BoxFuture;
use std::future::Future;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Instrument;

/// Every task of one transport.
#[derive(Debug, Default)]
pub(super) struct Tasks {
    tracker: TaskTracker,
    stop: CancellationToken,
}

impl Tasks {
    /// Spawns `task`. When the transport stops, the task is dropped at its next await point.
    pub(super) fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        // Box it first: each wrapping future would otherwise hold a copy, and there is one task per
        // request.
        let task: BoxFuture<'static, ()> = Box::pin(task);
        let task = self.stop.clone().run_until_cancelled_owned(task);
        self.tracker.spawn(task.instrument(tracing::debug_span!("transport", task = name)));
    }

    /// Stops every task and waits for it to exit.
    pub(super) async fn stop(&self) {
        self.stop.cancel();
        self.tracker.close();
        self.tracker.wait().await;
    }
}
