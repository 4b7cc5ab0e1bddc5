//! Replaces replicas that cannot be healed, that an I/O error has stopped, or that an operator has
//! condemned, by ordinary moves.
//!
//! ```text
//!   with a spare broker   1 2 3 ──move──► 1 4 3
//!   without one           1 2 3 ──move──► 1 3 ──move──► 1 3 2      node 2 deletes its files, then copies the log again
//! ```
//!
//! A move completes only when the other replicas form a quorum with the complete log, and one of
//! them is verified, so the damaged files are deleted last. No state is kept between the two
//! moves: an even number of replicas indicates that one is missing.

use super::Repairs;
use super::plan::{Awaited, is_due_for_rebuild};
use crate::census::MEASURE_TIMEOUT;
use crate::planner::{Snapshot, requests};
use raft::{Fault, GroupId, Member, NodeId};
use server_broker::cluster::{Change, MoveRequest};
use server_core::maps::CollectMap;
use server_core::metadata::Image;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The interval between checks for damaged replicas.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The additional pause after a rebuild request, because each request makes the controller measure
/// every log.
const REQUEST_PAUSE: Duration = Duration::from_secs(4);

/// Returns the replicas of a group once a move has replaced or removed `member`, if one can.
pub(super) fn plan_rebuild(
    image: &Image,
    snapshot: &Snapshot,
    (group, member): (GroupId, Member),
) -> Option<Vec<NodeId>> {
    let plan = requests::plan(image, snapshot, &MoveRequest::Rebuild(vec![(group, member)]));
    Some(plan.ok()?.pop()?.replicas)
}

impl Repairs {
    pub(super) async fn keep_rebuilding(self: Arc<Self>) {
        self.cluster.standing().await_caught_up().await;
        let mut waiting: BTreeMap<(GroupId, Member), Instant> = BTreeMap::new();
        loop {
            sleep(CHECK_INTERVAL).await;
            let (image, node) = (self.router.image(), self.router.node());
            let stopped =
                [Fault::Damaged, Fault::Device].map(|fault| node.stopped_by(fault)).concat();
            let is_lasting = |id| node.group(id)?.log().fault().filter(|it| !it.is_transient());
            let running: BTreeMap<_, _> = node
                .damaged()
                .into_iter()
                .filter(|(id, _)| is_lasting(*id).is_some())
                .collect_map();
            let replicas =
                stopped.iter().chain(running.keys()).map(|id| (*id, image.member(*id, node.id())));
            waiting =
                replicas.map(|it| (it, waiting.remove(&it).unwrap_or_else(Instant::now))).collect();
            let unhealed = waiting.iter().filter(|(_, since)| since.elapsed() >= CHECK_INTERVAL);
            self.hand_over(&image, unhealed.map(|((group, _), _)| *group).collect()).await;

            let mut due = Vec::new();
            for (&replica @ (group, _), since) in &mut waiting {
                let is_unhealable = stopped.contains(&group)
                    && matches!(
                        self.healing.wait_of(group),
                        Some((_, Awaited::Rebuild | Awaited::ConsentToSkip))
                    );
                if !is_due_for_rebuild(
                    is_unhealable,
                    since.elapsed(),
                    self.cluster.config().repair_after,
                ) {
                    continue;
                }
                match running.get(&group) {
                    Some(reason) if !self.retire(&image, replica, reason).await => {
                        *since = Instant::now();
                    }
                    Some(_) | None => due.push(replica),
                }
            }
            let is_planned = |request: &MoveRequest| {
                let plan = requests::plan(&image, &self.census.snapshot(&image), request);
                plan.is_ok_and(|plan| !plan.is_empty())
            };
            if let Some(request) =
                (!due.is_empty()).then_some(MoveRequest::Rebuild(due)).filter(is_planned)
            {
                if let Some(reason) = self.controller.try_change(Change::Move(request)).await {
                    tracing::debug!(why = reason.message, "cannot replace damaged replicas yet");
                }
                sleep(REQUEST_PAUSE).await;
            }
        }
    }

    /// Passes the leadership of damaged logs to healthy replicas, which can serve all readers.
    async fn hand_over(&self, image: &Image, groups: Vec<GroupId>) {
        let mut led: Vec<_> =
            groups.into_iter().filter_map(|id| self.router.node().running(id)).collect();
        led.retain(|group| {
            group.standing().successor().is_some()
                && group.replicas().is_some_and(|followers| !followers.is_empty())
        });
        if led.is_empty() {
            return;
        }
        let reports = self.census.gather_status(image, None).await;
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

    /// Stops a damaged replica that still counts towards its quorum, if the group can do without it
    /// and it has a place to be rebuilt. Returns whether it may be replaced.
    async fn retire(&self, image: &Image, replica: (GroupId, Member), reason: &str) -> bool {
        let (group, Member { node, .. }) = replica;
        let others = self.peers(image, group);
        if others.is_empty() {
            return false;
        }
        let reports = self.census.gather_status(image, None).await;
        let obstacle = if others.iter().all(|node| reports.is_replica_healthy(*node, group)) {
            let snapshot = self.census.snapshot_with_logs(image, MEASURE_TIMEOUT).await;
            let is_ample = self.replicas.disks().low_disk_usage(node).is_none();
            let has_place = |replicas: Vec<NodeId>| is_ample || !replicas.len().is_multiple_of(2);
            if plan_rebuild(image, &snapshot, replica).is_some_and(has_place) {
                self.router.node().retire(group, reason).await;
                return true;
            }
            "no broker can take a new replica"
        } else {
            "another of its replicas is damaged, stopped or unreachable"
        };
        tracing::warn!(
            "{} is damaged on this node and is not replaced: {obstacle}",
            image.name_of(group)
        );
        false
    }
}
