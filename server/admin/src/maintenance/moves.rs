//! Changes the members of Raft groups to match the moves in the metadata. Each group's leader takes
//! the steps (see [`raft::Membership`]), and reports to the controller when the move is complete.
//! The process is stateless, so a new leader simply continues it.

use super::scrub;
use crate::census::Census;
use crate::census::move_obstacle;
use crate::moves::Moves;
use crate::planner::Condition;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use raft::{GroupId, NodeId, Role, Step};
use server_broker::cluster::Cluster;
use server_broker::routing::Router;
use server_core::metadata::Image;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage::planted;
use tokio::time::{Instant, sleep, sleep_until};

/// The maximum number of groups that one broker moves concurrently. Each sends its whole log to the
/// new replicas, and a receiving node writes the data from all brokers sequentially.
const MOVES_IN_FLIGHT_MAX: usize = 4;
/// The timeout of a membership change or a metadata change.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a move may make no progress before it yields to other groups. Its new replicas keep
/// catching up.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The polling interval while replicas catch up.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The interval between checks for moving groups that this node has started to lead.
const SCAN_INTERVAL: Duration = Duration::from_millis(500);

/// Returns whether a step is complete when it returns. Other steps continue in the background:
/// replicas catch up, or a leadership transfer was only requested and may still fail.
fn is_synchronous(step: &Step) -> bool {
    match step {
        Step::Settle | Step::CatchUp(_) | Step::HandOver(_) => false,
        Step::Done | Step::Add(_) | Step::Remove(_) | Step::Conclude(_) | Step::Replace(_) => true,
    }
}

/// Returns whether a step drops replicas without a new one, whose copying would have verified every
/// entry. The leader, which stays, must then verify its own log: a dropped replica may have the
/// only intact copy.
fn only_drops_copies(step: &Step, voters: &[NodeId]) -> bool {
    matches!(step, Step::Replace(kept) if kept.iter().all(|member| voters.contains(&member.node)))
}

/// Carries out the moves of the groups that this broker leads.
pub(crate) struct Mover {
    pub(crate) router: Arc<Router>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) census: Arc<Census>,
    pub(crate) moves: Arc<Moves>,
}

impl Mover {
    /// Carries out moves for the lifetime of the broker.
    pub(crate) async fn run(self) {
        // A node that has just started may see moves that are already finished, and would undo
        // later changes.
        self.cluster.standing().await_caught_up().await;
        let mut images = self.router.images();
        let mut moving = FuturesUnordered::new();
        // When each unfinished move was last worked on.
        let mut last_attempt: BTreeMap<GroupId, Instant> = BTreeMap::new();
        let mut in_flight: Vec<GroupId> = Vec::new();
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            last_attempt.retain(|group, _| image.move_of(*group).is_some());
            for group in self.next_moves(&image, &in_flight, &last_attempt) {
                in_flight.push(group);
                moving.push(self.drive_move(group));
            }
            let next_scan = Instant::now() + SCAN_INTERVAL;
            tokio::select! {
                Some(group) = moving.next() => {
                    in_flight.retain(|other| *other != group);
                    last_attempt.insert(group, Instant::now());
                }
                changed = images.changed() => if changed.is_err() { return },
                () = sleep_until(next_scan), if image.moves().next().is_some() => {}
            }
        }
    }

    /// Returns the moves to start in addition to those in flight.
    fn next_moves(
        &self,
        image: &Image,
        in_flight: &[GroupId],
        last_attempt: &BTreeMap<GroupId, Instant>,
    ) -> Vec<GroupId> {
        if in_flight.len() >= MOVES_IN_FLIGHT_MAX {
            return Vec::new();
        }
        let mut waiting: Vec<GroupId> = image.moves().map(|(group, _)| group).collect();
        waiting.retain(|group| !in_flight.contains(group) && self.is_leader(*group));
        // Moves that were not worked on yet go first, starting with the groups that have the fewest
        // live replicas.
        waiting.sort_by_cached_key(|group| {
            (last_attempt.get(group).copied(), self.live_replica_count(image, *group))
        });
        waiting.truncate(MOVES_IN_FLIGHT_MAX - in_flight.len());
        waiting
    }

    /// Returns the number of a group's replicas whose brokers respond.
    fn live_replica_count(&self, image: &Image, group: GroupId) -> usize {
        let replicas = image.placement(group).map_or(&[][..], |placement| &placement.replicas);
        replicas.iter().filter(|node| self.cluster.liveness().is_alive(**node)).count()
    }

    fn is_leader(&self, group: GroupId) -> bool {
        let replica = self.router.node().group(group);
        replica.is_some_and(|group| matches!(group.role(), Role::Leading { .. }))
    }

    /// Advances one group's move until it is complete, this node loses the leadership, or it is
    /// time to yield to other groups.
    async fn drive_move(&self, group: GroupId) -> GroupId {
        let mut yield_at = Instant::now() + STALL_TIMEOUT;
        let mut is_verified = false;
        while Instant::now() < yield_at {
            let image = self.router.image();
            let (Some(pending), Some(target), Some(replica)) = (
                image.move_of(group),
                image.target_members(group),
                self.router.node().group(group),
            ) else {
                return group;
            };
            if !matches!(replica.role(), Role::Leading { .. }) {
                return group;
            }
            if move_obstacle(&replica, &target.voters).is_some()
                && !matches!(
                    replica.next_step(&target),
                    Step::Conclude(_) | Step::Remove(_) | Step::Done
                )
            {
                sleep(SCAN_INTERVAL).await;
                return group;
            }
            // A broker that is shutting down may never return, so it replaces no voter.
            let (voters, _) = replica.members();
            let is_unfit = |node: &NodeId| {
                !voters.contains(node) && self.census.condition(*node) != Condition::Up
            };
            if matches!(replica.next_step(&target), Step::Replace(_) | Step::HandOver(_))
                && pending.target.iter().any(is_unfit)
            {
                sleep(SCAN_INTERVAL).await;
                return group;
            }
            if !is_verified && only_drops_copies(&replica.next_step(&target), &voters) {
                if !scrub::verify(&self.router, &replica).await {
                    sleep(SCAN_INTERVAL).await;
                    return group;
                }
                is_verified = true;
                yield_at = Instant::now() + STALL_TIMEOUT;
                continue;
            }
            let deadline = Instant::now() + STEP_TIMEOUT;
            // Confirm that the move is current before replacing voters. Another leader may have
            // completed a later move and deleted the replicas that this step would promote.
            if matches!(replica.next_step(&target), Step::Replace(_))
                && !self.moves.is_current_move(group, pending.since, deadline).await
            {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            let step = replica.step_towards(&target, deadline).await;
            let name = replica.name();
            if planted!(MoveUnready) && matches!(step, Ok(Step::CatchUp(_))) {
                self.report_complete(group, name, pending.since).await;
                return group;
            }
            match step {
                Ok(Step::Done) => {
                    self.report_complete(group, name, pending.since).await;
                    return group;
                }
                Ok(step) if !is_synchronous(&step) => sleep(POLL_INTERVAL).await,
                Ok(step) => {
                    tracing::debug!(%group, ?step, "the move of {name} advanced");
                    yield_at = Instant::now() + STALL_TIMEOUT;
                }
                Err(error) => {
                    tracing::debug!(%group, why = %error, "the move of {name} cannot advance yet");
                    sleep(POLL_INTERVAL).await;
                }
            }
        }
        group
    }

    /// Reports to the controller that a group has its target members. A failed report is repeated
    /// later.
    async fn report_complete(&self, group: GroupId, name: &str, since: u64) {
        match self.moves.finish_move(group, since, Instant::now() + STEP_TIMEOUT).await {
            Ok(()) => tracing::info!(%group, "{name} has moved"),
            Err(error) => {
                tracing::debug!(%group, %error, "{name} has moved, but the metadata does not record it yet");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::Member;

    #[test]
    fn a_leadership_transfer_is_awaited_and_not_retried_immediately() {
        let member = Member { node: NodeId(2), incarnation: 0 };
        let members = || [member].into();
        for step in [Step::HandOver(member), Step::CatchUp(vec![member]), Step::Settle] {
            assert!(!is_synchronous(&step), "{step:?}");
        }
        for step in [Step::Add(members()), Step::Remove(members()), Step::Replace(members())] {
            assert!(is_synchronous(&step), "{step:?}");
        }
    }
}
