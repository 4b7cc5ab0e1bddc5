//! Moves replicas off brokers that are being decommissioned, have been down for too long, or are
//! overloaded. It runs on the controller, and the targets are planned like those of any other move.

use super::Cluster;
use super::blocked::BLOCKING_AGE_MS;
use super::calls::Change;
use super::relocation::MoveRequest;
use raft::{NodeId, Role};
use server_core::metadata::{BrokerState, Command, Image, MoveCause};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// The interval between repair checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of one metadata change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which the warning about a failed repair is repeated.
const WARNING_INTERVAL: Duration = Duration::from_mins(10);

impl Cluster {
    /// Returns whether a broker has been unresponsive for so long that its replicas are replaced.
    pub(super) fn is_lost(&self, broker: NodeId) -> bool {
        let timeout = self.planning.live.current().repair_after;
        !timeout.is_zero() && broker != self.router.id() && self.liveness.silence(broker) >= timeout
    }

    /// Repairs, drains and balances replicas while this node is the controller. Runs for the
    /// lifetime of the broker.
    pub(crate) async fn run_repairs(self: Arc<Self>) {
        let mut ticker = interval(CHECK_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut warned_at: Option<Instant> = None;

        loop {
            ticker.tick().await;
            if !matches!(self.metadata.role(), Role::Leading { .. }) {
                continue;
            }
            let image = self.image();
            let brokers = || image.brokers().map(|broker| broker.id);
            let leaving: Vec<NodeId> =
                brokers().filter(|it| image.state_of(*it) == BrokerState::Leaving).collect();
            let is_lost = |broker: &NodeId| !leaving.contains(broker) && self.is_lost(*broker);
            // A broker that a recovery removed may still appear in placements.
            let removed = image.removed().filter(|broker| !has_no_replicas(&image, *broker));
            let lost: Vec<NodeId> = brokers().filter(is_lost).chain(removed).collect();
            self.replicate_coordinators(&image).await;
            if lost.is_empty() && leaving.is_empty() && self.is_time_to_balance() {
                self.balance_if_healthy(&self.image()).await;
            }
            let mut failure = None;
            let (voters, _) = self.metadata.members();
            for broker in &leaving {
                if has_no_replicas(&image, *broker) && !voters.contains(broker) {
                    failure = failure.or(self.try_change(Change::RemoveBroker(*broker)).await);
                }
            }
            for (brokers, cause) in [(lost, MoveCause::Repair), (leaving, MoveCause::Decommission)]
            {
                if brokers.iter().any(|broker| !has_no_replicas(&image, *broker)) {
                    let request = MoveRequest::Away { brokers, to: None, cause };
                    failure = failure.or(self.try_change(Change::Move(request)).await);
                }
            }
            if let Some(reason) = failure
                && warned_at.is_none_or(|warned_at| warned_at.elapsed() >= WARNING_INTERVAL)
            {
                tracing::warn!("cannot move replicas off a broker: {reason}");
                warned_at = Some(Instant::now());
            }
        }
    }

    /// Restarts the interval after an operator's move, so that the balancer does not undo it at
    /// once.
    pub(super) fn defer_balancing(&self, command: &Command) {
        if matches!(command, Command::MoveReplicas { cause: MoveCause::Operator, .. }) {
            *self.planning.balanced_at.lock() = Instant::now();
        }
    }

    fn is_time_to_balance(&self) -> bool {
        let mut last = self.planning.balanced_at.lock();
        let period = self.planning.live.current().balance_every;
        let is_due = !period.is_zero() && last.elapsed() >= period;
        if is_due {
            *last = Instant::now();
        }
        is_due
    }

    /// Moves replicas to less loaded brokers, provided that all brokers are up and active, no move
    /// is in progress, and every replica is in sync.
    async fn balance_if_healthy(&self, image: &Image) {
        let is_available =
            |broker: NodeId| self.is_alive(broker) && image.state_of(broker) == BrokerState::Active;
        let all_available = image.brokers().all(|broker| is_available(broker.id));
        if !all_available
            || image.moves().next().is_some()
            || !self.health_report(BLOCKING_AGE_MS).await.healthy
        {
            return;
        }
        let request = self.plan_balance().await;
        if let Some(reason) = self.try_change(Change::Move(request)).await {
            tracing::debug!(why = reason, "cannot balance the replicas");
        }
    }

    /// Requests a change, and returns the error message if it fails.
    pub(super) async fn try_change(&self, change: Change) -> Option<String> {
        let result = self.change(change, Instant::now() + CHANGE_TIMEOUT).await;
        result.err().map(|error| error.message)
    }
}

/// Returns whether a broker has no replica of any partition or coordinator.
pub(super) fn has_no_replicas(image: &Image, broker: NodeId) -> bool {
    image.replica_count(broker) == 0
}
