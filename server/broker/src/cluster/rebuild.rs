//! Replaces replicas that cannot be healed, or that an I/O error has stopped, by ordinary moves.
//!
//! ```text
//!   with a spare broker   1 2 3 ──move──► 1 4 3
//!   without one           1 2 3 ──move──► 1 3 ──move──► 1 3 2      node 2 deletes its files, then copies the log again
//! ```
//!
//! A move completes only when the other replicas form a quorum with the complete log, and one of
//! them is verified, so the damaged files are deleted last. No state is kept between the two
//! moves: an even number of replicas indicates that one is missing.
//!
//! A damaged replica that still runs counts towards its group's quorum. It is replaced only while
//! no other replica is stopped or damaged, and a broker can take the new one. After an I/O error,
//! that must be a spare broker.

use super::Cluster;
use super::calls::Change;
use super::snapshots::MEASURE_TIMEOUT;
use crate::planner::requests::{self, MoveRequest};
use raft::{Fault, GroupId, Member};
use server_core::metadata::{Image, Placement};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The interval between checks for damaged replicas.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The further pause after a request, for which the controller measures every log.
const REQUEST_PAUSE: Duration = Duration::from_secs(4);
/// The longest delay for a stopped replica whose damaged entries the others have purged. It cannot
/// be healed, so it only gets the time to reopen, which succeeds if a checkpoint covers the damage.
const UNHEALABLE_DELAY_MAX: Duration = Duration::from_secs(10);

impl Cluster {
    /// Requests the replacement of local replicas that have been damaged for `repair-after-ms`.
    /// Runs for the lifetime of the broker.
    pub(crate) async fn run_rebuilds(self: Arc<Self>) {
        self.await_caught_up().await;
        let mut waiting: Vec<((GroupId, Member), Instant)> = Vec::new();
        loop {
            sleep(CHECK_INTERVAL).await;
            let image = self.image();
            let delay = self.planning.live.current().repair_after;
            let since = |group| {
                let replica = (group, image.member(group, self.router.id()));
                let known = waiting.iter().find(|(known, _)| *known == replica);
                known.copied().unwrap_or((replica, Instant::now()))
            };
            let stopped = [Fault::Damaged, Fault::Device]
                .map(|it| self.router.node().stopped_by(it))
                .concat();
            let running = self.running_damaged();
            waiting = stopped
                .iter()
                .copied()
                .chain(running.iter().map(|(id, _)| *id))
                .map(since)
                .collect();
            let unhealed = waiting.iter().filter(|(_, since)| since.elapsed() >= CHECK_INTERVAL);
            self.hand_over_damaged(&image, unhealed.map(|((group, _), _)| *group).collect()).await;
            let mut due = Vec::new();
            for ((group, member), since) in &mut waiting {
                let is_unhealable =
                    stopped.contains(group) && self.healer.is_purged_elsewhere(*group);
                let delay = if is_unhealable { delay.min(UNHEALABLE_DELAY_MAX) } else { delay };
                if delay.is_zero() || since.elapsed() < delay {
                    continue;
                }
                match running.iter().find(|(id, _)| id == group) {
                    Some((_, reason)) if !self.try_retire(&image, *group, reason).await => {
                        *since = Instant::now();
                    }
                    Some(_) | None => due.push((*group, *member)),
                }
            }
            if due.is_empty() {
                continue;
            }
            let request = MoveRequest::Rebuild(due);
            let plan = requests::plan(&image, &self.snapshot(&image), &request);
            if plan.is_ok_and(|plan| !plan.is_empty()) {
                if let Some(reason) = self.try_change(Change::Move(request)).await {
                    tracing::debug!(why = reason.message, "cannot replace damaged replicas yet");
                }
                sleep(REQUEST_PAUSE).await;
            }
        }
    }

    /// Passes the leadership of damaged logs to healthy replicas, which can serve all readers.
    async fn hand_over_damaged(&self, image: &Image, groups: Vec<GroupId>) {
        let mut led: Vec<_> =
            groups.into_iter().filter_map(|id| self.router.node().group(id)).collect();
        led.retain(|group| group.replicas().is_some_and(|followers| !followers.is_empty()));
        if led.is_empty() {
            return;
        }
        let reports = self.gather_status(image, None).await;
        for group in led {
            let successor = group.replicas().unwrap_or_default().into_iter().find(|follower| {
                group.may_succeed(follower)
                    && reports.is_replica_healthy(follower.member.node, group.id())
            });
            if let Some(successor) = successor {
                // The next check repeats a transfer that fails.
                drop(group.transfer_leader(successor.member.node).await);
            }
        }
    }

    /// Returns whether the local replica of `group` has a place to be rebuilt.
    async fn can_be_rebuilt(&self, image: &Image, group: GroupId) -> bool {
        let node = self.router.id();
        let snapshot = self.snapshot_with_logs(image, MEASURE_TIMEOUT).await;
        let request = MoveRequest::Rebuild(vec![(group, image.member(group, node))]);
        let plan = requests::plan(image, &snapshot, &request).unwrap_or_default();
        let is_ample = self.replicas.low_disk_usage(node).is_none();
        plan.iter().any(|target| is_ample || !target.replicas.len().is_multiple_of(2))
    }

    /// Returns the groups whose local replica still runs although its log is partly damaged, with a
    /// description of the damage.
    fn running_damaged(&self) -> Vec<(GroupId, String)> {
        let node = self.router.node();
        let is_damaged = |(id, _): &(GroupId, String)| {
            node.group(*id)
                .is_some_and(|group| group.log().fault().is_some_and(|it| !it.is_transient()))
        };
        node.damaged().into_iter().filter(is_damaged).collect()
    }

    /// Retires the damaged local replica if its group can do without it, and returns whether it
    /// did. A damaged leader transfers leadership, because it could not replicate its log to the
    /// replacement.
    async fn try_retire(&self, image: &Image, group: GroupId, reason: &str) -> bool {
        let mut others = image.placement(group).map(Placement::candidates).unwrap_or_default();
        others.retain(|node| *node != self.router.id());
        if others.is_empty() {
            return false;
        }
        let reports = self.gather_status(image, None).await;
        if !others.iter().all(|node| reports.is_replica_healthy(*node, group)) {
            tracing::warn!(
                "{} is damaged on this node and is not replaced: another of its replicas is damaged, stopped or unreachable",
                image.name_of(group)
            );
            return false;
        }
        if !self.can_be_rebuilt(image, group).await {
            tracing::warn!(
                "{} is damaged on this node and is not replaced: no broker can take a new replica",
                image.name_of(group)
            );
            return false;
        }
        self.router.node().retire(group, reason).await;
        true
    }
}
