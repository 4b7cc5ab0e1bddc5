//! Rolling restarts by an orchestrator, which only probes nodes and sends them signals.
//!
//! Two checks keep such a restart from costing a partition its quorum:
//!
//! - A node that has started reports that it has caught up only once its replicas have been in
//!   sync. The result then stays, and it never depends on the replicas of other nodes, so neither
//!   load nor a failed peer withdraws a node from service.
//! - A node that is asked to stop can first wait until the others have a quorum without it.

use super::Health;
use super::safety::{CATCH_UP_INTERVAL, CATCH_UP_TIMEOUT, last_entry};
use raft::{GroupId, NodeId};
use server_broker::cluster::{Unready, UnreadyPart};
use server_broker::text::pluralize;
use server_core::tasks::boxed;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

/// The interval between checks of whether this node can stop.
const STOP_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Whether this node's replicas have been in sync since it started.
pub(crate) struct CatchUp {
    is_complete: AtomicBool,
    /// Allows one check at a time, because a check queries every broker and its callers need not
    /// authenticate.
    check_lock: Semaphore,
}

impl CatchUp {
    pub(crate) fn new() -> Self {
        Self { is_complete: AtomicBool::new(false), check_lock: Semaphore::new(1) }
    }
}

impl Health {
    /// Checks that this node is [ready](Self::ready), and that its replicas have caught up with
    /// their leaders since it started. Otherwise returns the reasons, one sentence each.
    #[boxed]
    pub async fn ready_and_caught_up(&self) -> Result<(), Vec<Unready>> {
        self.cluster.ready()?;
        let CatchUp { is_complete, check_lock } = &self.replica_catch_up;
        if is_complete.load(Ordering::Relaxed) {
            return Ok(());
        }
        let _permit = check_lock.acquire().await;
        if is_complete.load(Ordering::Relaxed) {
            return Ok(());
        }
        match self.count_lagging_replicas().await {
            0 => {
                is_complete.store(true, Ordering::Relaxed);
                Ok(())
            }
            count => {
                let replicas = pluralize(count, "replica", "replicas");
                let sentence = format!("this node has {replicas} that must still catch up");
                Err(vec![Unready::new(UnreadyPart::StartingReplicas, sentence)])
            }
        }
    }

    /// Counts the replicas on this node that are not in sync, but can become so without another
    /// broker returning.
    async fn count_lagging_replicas(&self) -> usize {
        let image = self.router.image();
        let node = self.router.id();
        let status = self.census.gather_status(&image, None).await;
        let partitions = image.hosted_by(node).map(|(_, placement)| placement);
        let mut lagging = 0;
        let mut leaders = BTreeMap::new();
        for placement in partitions.chain(image.coordinators_on(node)) {
            // A replica that a move is still copying is not part of a quorum yet.
            if !placement.replicas.contains(&node) {
                continue;
            }
            match status.leader(placement.group) {
                Some((leader, reported)) if reported.in_sync.contains(&node) => {
                    leaders.insert(placement.group, leader);
                }
                Some(_) => lagging += 1,
                None => {
                    let alive = placement.replicas.iter().filter(|it| self.liveness.is_alive(**it));
                    lagging += usize::from(alive.count() > placement.replicas.len() / 2);
                }
            }
        }
        lagging + self.count_behind_leaders(&leaders).await
    }

    /// Counts the groups whose local replica does not reach the current end of its leader's log in
    /// time.
    ///
    /// A leader's list of in-sync replicas is not sufficient, because it may predate this node's
    /// restart.
    async fn count_behind_leaders(&self, leaders: &BTreeMap<GroupId, NodeId>) -> usize {
        let groups: Vec<GroupId> = leaders.keys().copied().collect();
        let brokers = leaders.values().copied().collect::<BTreeSet<NodeId>>();
        let brokers: Vec<NodeId> = brokers.into_iter().collect();
        let (targets, _) = self.census.query_log_ends(&brokers, &groups).await;
        let node = self.router.id();
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        loop {
            let (ends, _) = self.census.query_log_ends(&[node], &groups).await;
            let is_behind = |(group, leader): &(&GroupId, &NodeId)| {
                let target = last_entry(&targets, **group, **leader);
                target.is_none() || last_entry(&ends, **group, node) < target
            };
            let behind = leaders.iter().filter(is_behind).count();
            if behind == 0 || Instant::now() >= deadline {
                return behind;
            }
            sleep(CATCH_UP_INTERVAL).await;
        }
    }

    /// Marks this node as shutting down, and waits for at most `limit` until every group has a
    /// quorum without it.
    #[boxed]
    pub async fn await_safe_stop(&self, limit: Duration) {
        // Announce the shutdown before checking, so that two nodes that stop together do not count
        // on each other.
        self.standing.begin_shutdown();
        let wait = async {
            let mut is_logged = false;
            while let Some(obstacle) = self.obstacle_to_stopping().await {
                if !is_logged {
                    let limit_ms = limit.as_millis();
                    tracing::warn!(
                        "waiting up to {limit_ms} ms until it is safe to stop: {obstacle}"
                    );
                    is_logged = true;
                }
                sleep(STOP_CHECK_INTERVAL).await;
            }
        };
        if timeout(limit, wait).await.is_err() {
            tracing::warn!("safe-stop-wait-ms has expired: stopping although it is not safe");
        }
    }

    /// Returns a reason for this node to keep running, if there is one.
    async fn obstacle_to_stopping(&self) -> Option<String> {
        if self.standing.is_rejected() {
            return None;
        }
        let image = self.router.image();
        let node = self.router.id();
        // The check fails only for a node that is not a member, which no quorum needs.
        let (view, _) = self.safe_to_stop(node).await.ok()?;
        let obstacle = view.in_the_way.into_iter().next()?;
        // If no other broker stays up, the whole cluster is being stopped, or this node is cut off
        // from it.
        let survey = self.census.survey(&image, &[]).await;
        let stays_up = |broker: NodeId| broker != node && survey.stays_up(broker);
        image.brokers().any(|broker| stays_up(broker.id)).then_some(obstacle)
    }
}
