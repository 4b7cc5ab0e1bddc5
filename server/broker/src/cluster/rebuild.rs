//! Replaces replicas whose log is damaged, or that an I/O error has stopped, by ordinary moves.
//!
//! ```text
//!   with a spare broker   1 2 3 ──move──► 1 4 3
//!   without one           1 2 3 ──move──► 1 3 ──move──► 1 3 2      node 2 deletes its files, then copies the log again
//! ```
//!
//! A move completes only when the other replicas form a quorum with the complete log, so the
//! damaged files are kept for as long as they may be needed. No state is kept between the two
//! moves: an even number of replicas indicates that one is missing.
//!
//! A damaged replica that still runs counts towards its group's quorum. It is replaced only while
//! no other replica is stopped or damaged.

use super::Cluster;
use super::calls::Change;
use crate::planner::requests::{self, MoveRequest};
use raft::{Fault, GroupId, Member};
use server_core::metadata::{Image, Placement};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The interval between checks for damaged replicas.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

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
            waiting =
                stopped.into_iter().chain(running.iter().map(|(id, _)| *id)).map(since).collect();
            let mut due = Vec::new();
            for ((group, member), since) in &mut waiting {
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
            if requests::plan(&image, &self.snapshot(&image), &request)
                .is_ok_and(|plan| !plan.is_empty())
                && let Some(reason) = self.try_change(Change::Move(request)).await
            {
                tracing::debug!(why = reason, "cannot replace damaged replicas yet");
            }
        }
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
        self.router.node().retire(group, reason).await;
        true
    }
}
