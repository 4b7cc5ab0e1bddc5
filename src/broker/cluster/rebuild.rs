//! Replaces replicas that have stopped over a damaged log, by ordinary moves.
//!
//! ```text
//!   with a spare broker   1 2 3 ──move──► 1 4 3
//!   without one           1 2 3 ──move──► 1 3 ──move──► 1 3 2      node 2 deletes its files, then gets the log anew
//! ```
//!
//! A move ends only if the other replicas are a majority that has everything, so the damaged files stay for as long as they may
//! be needed. Nothing is remembered between the two moves: an even number of replicas says that one is missing.

use super::Cluster;
use super::calls::Change;
use super::relocation::{self, MoveRequest};
use raft::{Fault, GroupId, Member};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Between two looks.
const EVERY: Duration = Duration::from_secs(1);

impl Cluster {
    /// Runs as long as the broker. Each node reports its own replicas, after `repair-after-ms`.
    pub(in crate::broker) async fn keep_rebuilding(self: Arc<Self>) {
        self.until_caught_up().await;
        let mut stopped: Vec<((GroupId, Member), Instant)> = Vec::new();
        loop {
            sleep(EVERY).await;
            let (image, after) = (self.image(), self.plans.live.now().repair_after);
            let since = |group| {
                let replica = (group, image.member(group, self.router.id()));
                let known = stopped.iter().find(|(known, _)| *known == replica);
                known.copied().unwrap_or((replica, Instant::now()))
            };
            stopped =
                self.router.node().stopped_by(Fault::Damaged).into_iter().map(since).collect();
            let due =
                stopped.iter().filter(|(_, since)| !after.is_zero() && since.elapsed() >= after);
            let due: Vec<(GroupId, Member)> = due.map(|(replica, _)| *replica).collect();
            if due.is_empty() && image.short_of_a_replica().next().is_none() {
                continue;
            }
            let request = MoveRequest::Rebuild(due);
            if relocation::plan(&image, &self.room(&image), &request)
                .is_ok_and(|plan| !plan.is_empty())
                && let Some(why) = self.attempt(Change::Move(request)).await
            {
                tracing::debug!(why, "damaged replicas are not replaced now");
            }
        }
    }
}
