//! The background tasks of one producer or consumer. They share one cancellation token and are
//! joined on close.

use std::future::Future;
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The owner of all tasks that a producer or consumer has started.
#[derive(Debug, Default)]
pub(crate) struct Tasks {
    tracker: TaskTracker,
    shutdown: CancellationToken,
}

impl Tasks {
    /// Returns the token that is cancelled when the tasks must stop.
    pub(crate) fn shutdown_token(&self) -> &CancellationToken {
        &self.shutdown
    }

    /// Spawns a task that runs until it finishes, or until its next await point after cancellation.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let shutdown = self.shutdown.clone();
        self.tracker.spawn(async move {
            shutdown.run_until_cancelled_owned(task).await;
        });
    }

    /// Spawns a task that is not cancelled automatically. It must watch [`Tasks::shutdown_token`]
    /// itself.
    pub(crate) fn spawn_graceful(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tracker.spawn(task);
    }

    /// Cancels all tasks and waits for them to finish, for at most `grace_period`.
    pub(crate) async fn close(&self, grace_period: Duration) {
        self.shutdown.cancel();
        self.tracker.close();
        if timeout(grace_period, self.tracker.wait()).await.is_err() {
            tracing::warn!(
                tasks = self.tracker.len(),
                "tasks are still running after {grace_period:?}"
            );
        }
    }
}
