//! Moves replicas off brokers that are being decommissioned, have been down for too long, or are overloaded. It runs on
//! the controller, and the targets are planned like those of any other move.

use super::Cluster;
use super::calls::Change;
use super::relocation::MoveRequest;
use crate::metadata::{BrokerState, Image, MoveCause};
use raft::{NodeId, Role};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// The interval between repair checks.
const EVERY: Duration = Duration::from_secs(1);
/// The timeout of one metadata change.
const PATIENCE: Duration = Duration::from_secs(10);
/// The interval at which the warning about a failed repair is repeated.
const TOLD_AGAIN_AFTER: Duration = Duration::from_mins(10);

impl Cluster {
    /// Returns whether a broker has been unresponsive for so long that its replicas are replaced.
    pub(super) fn is_lost(&self, broker: NodeId) -> bool {
        let after = self.plans.live.now().repair_after;
        !after.is_zero() && broker != self.router.id() && self.liveness.silence(broker) >= after
    }

    /// Repairs, drains and balances replicas while this node is the controller. Runs for the lifetime of the broker.
    pub(in crate::broker) async fn keep_repaired(self: Arc<Self>) {
        let mut rounds = interval(EVERY);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut told: Option<Instant> = None;
        let mut balanced = Instant::now();
        loop {
            rounds.tick().await;
            if !matches!(self.metadata.role(), Role::Leading { .. }) {
                continue;
            }
            let image = self.image();
            let brokers = || image.brokers().map(|broker| broker.id);
            let leaving: Vec<NodeId> =
                brokers().filter(|it| image.state_of(*it) == BrokerState::Leaving).collect();
            let is_lost = |broker: &NodeId| !leaving.contains(broker) && self.is_lost(*broker);
            // A broker that a recovery removed may still appear in placements.
            let struck_out = image.removed().filter(|broker| !is_empty(&image, *broker));
            let lost: Vec<NodeId> = brokers().filter(is_lost).chain(struck_out).collect();
            self.replicate_coordinators(&image).await;
            if lost.is_empty() && leaving.is_empty() && self.is_time_to_balance(&mut balanced) {
                self.balance_if_calm(&self.image()).await;
            }
            let mut failure = None;
            let (voters, _) = self.metadata.members();
            for broker in &leaving {
                if is_empty(&image, *broker) && !voters.contains(broker) {
                    failure = failure.or(self.attempt(Change::RemoveBroker(*broker)).await);
                }
            }
            for (brokers, cause) in [(lost, MoveCause::Repair), (leaving, MoveCause::Decommission)]
            {
                if brokers.iter().any(|broker| !is_empty(&image, *broker)) {
                    let request = MoveRequest::Away { brokers, to: None, cause };
                    failure = failure.or(self.attempt(Change::Move(request)).await);
                }
            }
            if let Some(why) = failure
                && told.is_none_or(|told| told.elapsed() >= TOLD_AGAIN_AFTER)
            {
                tracing::warn!("cannot move replicas off a broker: {why}");
                told = Some(Instant::now());
            }
        }
    }

    fn is_time_to_balance(&self, last: &mut Instant) -> bool {
        let every = self.plans.live.now().balance_every;
        let is_time = !every.is_zero() && last.elapsed() >= every;
        if is_time {
            *last = Instant::now();
        }
        is_time
    }

    /// Moves replicas to less loaded brokers, provided that all brokers are up and active, no move is in progress, and
    /// every replica is in sync.
    async fn balance_if_calm(&self, image: &Image) {
        let is_usual =
            |broker: NodeId| self.is_alive(broker) && image.state_of(broker) == BrokerState::Active;
        let all_there = image.brokers().all(|broker| is_usual(broker.id));
        if !all_there || image.moves().next().is_some() || !self.health().await.healthy {
            return;
        }
        let request = self.plan_balance().await;
        if let Some(why) = self.attempt(Change::Move(request)).await {
            tracing::debug!(why, "cannot balance the replicas");
        }
    }

    /// Requests a change, and returns the error message if it fails.
    pub(super) async fn attempt(&self, change: Change) -> Option<String> {
        let changed = self.change(change, Instant::now() + PATIENCE).await;
        changed.err().map(|error| error.message)
    }
}

/// Returns whether a broker has no replica of any partition or coordinator.
pub(super) fn is_empty(image: &Image, broker: NodeId) -> bool {
    image.hosted_by(broker).next().is_none() && image.coordinators_on(broker).next().is_none()
}
