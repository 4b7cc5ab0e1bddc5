//! The controller's loop that takes snapshots, runs the planner and starts its moves.

use super::Controller;
use crate::planner::{self, Condition, Goals, MovePlan, Reason, Snapshot};
use raft::{GroupId, Role};
use server_broker::cluster::Change;
use server_broker::routing::NotServed;
use server_core::error::Error;
use server_core::metadata::{BrokerState, Command, Image, Refusal};
use server_core::tasks::blocking;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The shortest and the longest pause between two rounds.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// A pause is this many times as long as its round, which measures every log of the cluster.
const PAUSE_FACTOR: u32 = 9;
/// The time a broker has to measure its logs.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of one metadata change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which the warnings about obstacles are repeated.
const WARNING_INTERVAL: Duration = Duration::from_mins(10);

impl Controller {
    /// Moves replicas while this node is the controller. Runs for the lifetime of the broker.
    pub(crate) async fn run_automatic_moves(self: Arc<Self>) {
        let mut warned_at: Option<Instant> = None;
        loop {
            let started_at = Instant::now();
            let image = self.router.image();
            let snapshot = self.observe(&image);
            let mut obstacles = Vec::new();
            if matches!(self.metadata.role(), Role::Leading { .. }) {
                self.remove_emptied_brokers(&image).await;
                let protect = !self.cluster.config().repair_after.is_zero();
                let goals = Goals { protect, balance: self.is_time_to_balance() };
                if planner::may_have_work(&image, &snapshot, goals) {
                    let snapshot = self.census.snapshot_with_logs(&image, MEASURE_TIMEOUT).await;
                    match self.start_moves(snapshot, goals).await {
                        Ok(unmet) => obstacles = unmet,
                        Err(error) => {
                            tracing::debug!(why = ?error, "cannot start moves yet");
                            obstacles.clone_from(&self.obstacles.lock());
                        }
                    }
                }
            }
            if !obstacles.is_empty() && warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
            {
                for obstacle in &obstacles {
                    tracing::warn!("{obstacle}");
                }
                warned_at = Some(Instant::now());
            }
            *self.obstacles.lock() = obstacles;
            sleep((started_at.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }

    /// Returns a snapshot without sizes, and adds it to the planner's history.
    fn observe(&self, image: &Image) -> Snapshot {
        let snapshot = self.census.snapshot(image);
        let repair_after = self.cluster.config().repair_after;
        let now = Instant::now();
        for node in image.brokers().map(|broker| broker.id) {
            let is_lost = snapshot.broker(node).condition == Condition::Lost;
            let is_impaired = self.liveness.is_impaired(node);
            let mut history = self.census.history();
            history.observe_loss(node, is_lost, image.revision());
            history.observe_impairment(node, is_impaired, now);
        }
        self.census.history().observe_image(image, repair_after, now);
        snapshot
    }

    /// Plans and proposes moves, and returns the obstacles that remain.
    ///
    /// The plan uses the metadata as of the change lock, so it counts every move that has started,
    /// and replaces none that an operator requested during the measurement.
    async fn start_moves(
        &self,
        mut snapshot: Snapshot,
        goals: Goals,
    ) -> Result<Vec<String>, NotServed> {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let _permit = self.lock_changes(deadline).await?;
        self.confirm_leadership(deadline).await?;
        self.census.history().add_to(&mut snapshot);
        let image = self.router.image();
        let mut placed_at = image.revision();
        let mut plan = run_planner(Arc::clone(&image), snapshot, goals).await;
        let mut obstacles = plan.obstacles();
        for (reason, moves) in std::mem::take(&mut plan.moves) {
            let groups = moves.len();
            if reason == Reason::Repair && moves.iter().any(|it| image.is_coordinator(it.group)) {
                tracing::debug!("adding replicas to coordinators");
            }
            let command = Command::MoveReplicas { placed_at, moves, cause: reason.cause() };
            match self.propose(&command, deadline).await? {
                Ok(revision) => {
                    tracing::info!(groups, revision, "moving replicas to {reason}");
                    placed_at = revision;
                }
                // Stop here, because the later moves rely on the refused ones. The next round plans
                // them again.
                Err(Refusal::Stale) => return Ok(obstacles),
                Err(Refusal::Rejected(error)) => {
                    obstacles.push(format!("cannot {reason}: {}", error.message));
                    return Ok(obstacles);
                }
            }
        }
        self.census.history().observe_plan(&plan, Instant::now());
        Ok(obstacles)
    }

    /// Removes the decommissioned brokers that have neither a replica nor a vote.
    async fn remove_emptied_brokers(&self, image: &Image) {
        let (voters, _) = self.metadata.members();
        for broker in image.brokers().map(|broker| broker.id) {
            if image.state_of(broker) == BrokerState::Leaving
                && image.replica_count(broker) == 0
                && !voters.contains(&broker)
                && let Some(reason) = self.try_change(Change::RemoveBroker(broker)).await
            {
                let why = reason.message;
                tracing::debug!(%broker, why, "cannot remove a decommissioned broker yet");
            }
        }
    }

    /// Keeps automatic moves from undoing an operator's placement of `groups` at once.
    pub(crate) fn hold_placements(&self, groups: &[GroupId]) {
        let now = Instant::now();
        *self.balanced_at.lock() = now;
        self.census.history().hold(groups.iter().copied(), now);
    }

    fn is_time_to_balance(&self) -> bool {
        let mut last = self.balanced_at.lock();
        let period = self.cluster.config().balance_every;
        let is_due = !period.is_zero() && last.elapsed() >= period;
        if is_due {
            *last = Instant::now();
        }
        is_due
    }

    /// Requests a change, and returns the error message if it fails.
    pub(crate) async fn try_change(&self, change: Change) -> Option<Error> {
        self.cluster.change(change, Instant::now() + CHANGE_TIMEOUT).await.err()
    }

    /// Returns the obstacles of the last plan, which are empty unless this node is the controller.
    pub(crate) fn obstacles(&self) -> Vec<String> {
        self.obstacles.lock().clone()
    }
}

/// Runs the planner off the runtime's threads, because it visits every replica.
pub(crate) async fn run_planner(image: Arc<Image>, snapshot: Snapshot, goals: Goals) -> MovePlan {
    blocking(move || planner::plan(&image, &snapshot, goals)).await.unwrap_or_default()
}
