//! Keeps a scale-down from stranding replicas. A pod cannot refuse its deletion, but it can use its
//! grace period: if it will not return, it keeps serving until the cluster has decommissioned it.

use super::api::ApiError;
use super::{FOUNDERS, HTTP_PORT, Pod};
use raft::NodeId;
use server::Server;
use server_broker::MoveRequest;
use server_core::metadata::{BrokerState, MoveCause};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The interval at which a departing pod reads the size again.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The timeout of a change to the broker's state.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between the stops of two pods whose scale-down was taken back. The later one then sees
/// that the earlier one is down, and waits for its return.
const STOP_SPACING: Duration = Duration::from_secs(15);

/// The action of a pod after SIGTERM.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Stops with its replicas, because it will return or the whole cluster is stopping.
    Stop,
    /// Has its replicas moved away.
    Leave,
    /// Keeps serving with its replicas, because too few pods would remain.
    Hold,
    /// Keeps serving until the size is known.
    Retry,
}

/// `others_stay` says that a pod is running which would remain after a scale-down.
fn next_step(ordinal: u64, size: Result<u64, &ApiError>, others_stay: bool) -> Step {
    match size {
        Ok(size) if size == 0 || size > ordinal => Step::Stop,
        Ok(size) if size < FOUNDERS => Step::Hold,
        Ok(_) => Step::Leave,
        Err(ApiError::Unavailable(_)) => Step::Retry,
        // The token may have expired.
        Err(ApiError::Denied(_)) if others_stay => Step::Retry,
        // An uninstallation deletes the StatefulSet and the service account in any order.
        Err(ApiError::Denied(_) | ApiError::Missing(_)) => Step::Stop,
    }
}

impl Pod {
    /// Returns when this node may stop.
    pub(in super::super) async fn await_departure(&self, server: &Server) {
        let ordinal = self.names.ordinal;
        let mut reduced_size = None;
        // The broker's state before this pod began to leave.
        let mut earlier_state = None;
        let mut logged = String::new();
        let size = loop {
            if server.broker().cluster().metadata().check_not_removed(NodeId(self.node)).is_err() {
                return;
            }
            let size = self.api.size(&self.names.set).await;
            let staying = reduced_size.unwrap_or(FOUNDERS);
            let others_stay = ordinal >= staying && self.any_runs(server, staying);
            let progress = match next_step(ordinal, size.as_ref().copied(), others_stay) {
                Step::Stop => break size,
                Step::Leave => {
                    if earlier_state.is_none() {
                        earlier_state = Some(self.state(server));
                        self.is_leaving.store(true, Ordering::Relaxed);
                        // Write the label first, because the cluster removes a node without
                        // replicas at once.
                        self.write_label(true).await;
                    }
                    self.leave(server).await
                }
                Step::Hold => format!("a cluster needs {FOUNDERS} pods; scale up again, or to 0"),
                Step::Retry => size.as_ref().err().map_or_default(ApiError::to_string),
            };
            if progress != logged {
                tracing::warn!("this pod may not return, so it keeps serving: {progress}");
                logged = progress;
            }
            reduced_size = size.ok().or(reduced_size);
            sleep(CHECK_INTERVAL).await;
        };
        if let Some(state) = earlier_state {
            self.stay(server, state).await;
        }
        if let Some(reduced) = reduced_size.filter(|_| size.is_ok_and(|size| size > 0)) {
            tracing::info!("the scale-down was taken back, so this pod restarts");
            for _ in reduced..ordinal {
                sleep(STOP_SPACING).await;
            }
        }
    }

    /// Returns whether one of the first `size` pods is running.
    fn any_runs(&self, server: &Server, size: u64) -> bool {
        let brokers = server.broker().cluster().view().brokers;
        (0..size).any(|ordinal| {
            let http = format!("{}:{HTTP_PORT}", self.names.host(ordinal));
            brokers.iter().any(|broker| broker.alive && broker.http == http)
        })
    }

    /// Asks for the decommission, and describes its progress.
    async fn leave(&self, server: &Server) -> String {
        let Err(reason) = self.set_state(server, BrokerState::Leaving).await else {
            return "its replicas are moving; see `ottla partition moves`".to_owned();
        };
        // A decommission is all or nothing. A repair moves each replica that fits elsewhere, so
        // that few are left when the grace period ends. The next round tries both again.
        if self.set_state(server, BrokerState::Draining).await.is_ok() {
            let brokers = vec![NodeId(self.node)];
            let request = MoveRequest::Away { brokers, to: None, cause: MoveCause::Repair };
            let deadline = Instant::now() + CHANGE_TIMEOUT;
            drop(Box::pin(server.broker().moves().move_replicas(request, deadline)).await);
        }
        format!("it cannot be decommissioned yet: {reason}")
    }

    /// Cancels the decommission by restoring `state`.
    async fn stay(&self, server: &Server, state: BrokerState) {
        match self.set_state(server, state).await {
            Ok(()) => self.write_label(false).await,
            Err(reason) => tracing::warn!(
                "cannot cancel the decommission; run `ottla broker recommission {}`: {reason}",
                self.node
            ),
        }
    }

    fn state(&self, server: &Server) -> BrokerState {
        server.broker().cluster().metadata().state_of(NodeId(self.node))
    }

    async fn set_state(&self, server: &Server, state: BrokerState) -> Result<(), String> {
        if self.state(server) == state {
            return Ok(());
        }
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let change =
            server.broker().moves().set_broker_state(NodeId(self.node), (state, None), deadline);
        Box::pin(change).await.map_err(|error| error.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_stops_with_its_replicas_only_if_nothing_needs_them() {
        let [missing, denied, unavailable] =
            [ApiError::Missing, ApiError::Denied, ApiError::Unavailable]
                .map(|variant| variant(String::new()));
        for (case, ordinal, size, others_stay, expected) in [
            ("a restart", 4, Ok(5), false, Step::Stop),
            ("a restart of the only pod", 0, Ok(1), false, Step::Stop),
            ("a stop of all pods", 4, Ok(0), true, Step::Stop),
            ("a scale-down", 3, Ok(3), false, Step::Leave),
            ("a scale-down that is taken back", 3, Ok(5), true, Step::Stop),
            ("too few pods", 2, Ok(2), false, Step::Hold),
            ("too few pods for any to leave", 4, Ok(1), false, Step::Hold),
            ("an unknown size", 4, Err(&unavailable), false, Step::Retry),
            ("a deleted StatefulSet", 4, Err(&missing), true, Step::Stop),
            ("a deleted service account", 4, Err(&denied), false, Step::Stop),
            ("an expired token", 4, Err(&denied), true, Step::Retry),
        ] {
            assert_eq!(next_step(ordinal, size, others_stay), expected, "{case}");
        }
    }
}
