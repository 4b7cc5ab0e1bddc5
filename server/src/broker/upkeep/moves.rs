//! Changes the members of Raft groups to match the moves in the metadata. Each group's leader takes the steps (see
//! [`raft::Membership`]), and reports to the metadata when the move is complete. Nothing is remembered here: after a
//! change of leader the next one carries on.

use crate::broker::cluster::Cluster;
use crate::broker::routing::Router;
use crate::metadata::Image;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use raft::{GroupId, Role, Step};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage::planted;
use tokio::time::{Instant, sleep, sleep_until};

/// Groups that are moved at once by one broker: each sends its whole log to new replicas, and a node that gets one writes
/// what all brokers send it one after the other.
const MOVES_AT_ONCE: usize = 4;
/// How long a change of members, or of the metadata, may take.
const STEP_PATIENCE: Duration = Duration::from_secs(10);
/// How long a group is waited for that does not come further, before others get its turn. Its new replicas follow on.
const TURN: Duration = Duration::from_secs(10);
/// Between two looks at replicas that catch up.
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// Between two looks for groups that came to be led here.
const LOOK_FOR_GROUPS: Duration = Duration::from_millis(500);

/// Whether a step was over when it returned. Others go on by themselves: replicas that catch up, and a successor, who was
/// only asked to lead and may be unable to.
fn is_over(step: &Step) -> bool {
    match step {
        Step::Settle | Step::CatchUp(_) | Step::HandOver(_) => false,
        Step::Done | Step::Add(_) | Step::Remove(_) | Step::Conclude(_) | Step::Replace(_) => true,
    }
}

/// Moves the groups that are led by this broker.
pub(in crate::broker) struct Mover {
    pub(in crate::broker) router: Arc<Router>,
    pub(in crate::broker) cluster: Arc<Cluster>,
}

impl Mover {
    /// Runs for as long as the broker.
    pub(in crate::broker) async fn run(self) {
        // A node that has just started may know moves of before that are over, and would undo what came after them.
        self.cluster.until_caught_up().await;
        let mut images = self.router.images();
        let mut moving = FuturesUnordered::new();
        // When each group had its last turn, if it is not there yet.
        let mut turns: BTreeMap<GroupId, Instant> = BTreeMap::new();
        let mut busy: Vec<GroupId> = Vec::new();
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            turns.retain(|group, _| image.move_of(*group).is_some());
            let mut waiting: Vec<GroupId> = image.moves().map(|(group, _)| group).collect();
            waiting.retain(|group| !busy.contains(group) && self.leads(*group));
            // Who had no turn yet goes first, and of these who can lose least.
            waiting.sort_by_key(|group| (turns.get(group).copied(), self.living(&image, *group)));
            for group in waiting.into_iter().take(MOVES_AT_ONCE.saturating_sub(busy.len())) {
                busy.push(group);
                moving.push(self.follow(group));
            }
            let again = Instant::now() + LOOK_FOR_GROUPS;
            tokio::select! {
                Some(group) = moving.next() => {
                    busy.retain(|other| *other != group);
                    turns.insert(group, Instant::now());
                }
                changed = images.changed() => if changed.is_err() { return },
                () = sleep_until(again), if image.moves().next().is_some() => {}
            }
        }
    }

    /// How many replicas of a group answer.
    fn living(&self, image: &Image, group: GroupId) -> usize {
        let replicas = image.placed(group).map_or(&[][..], |placed| &placed.replicas);
        replicas.iter().filter(|node| self.cluster.is_alive(**node)).count()
    }

    fn leads(&self, group: GroupId) -> bool {
        let open = self.router.node().group(group);
        open.is_some_and(|group| matches!(group.role(), Role::Leading { .. }))
    }

    /// Takes steps with one group until it is where it is to be, is led elsewhere, or others are to have their turn.
    async fn follow(&self, group: GroupId) -> GroupId {
        let mut until = Instant::now() + TURN;
        while Instant::now() < until {
            let image = self.router.image();
            let (Some(pending), Some(wanted), Some(open)) = (
                image.move_of(group),
                image.wanted_members(group),
                self.router.node().group(group),
            ) else {
                return group;
            };
            if !matches!(open.role(), Role::Leading { .. }) {
                return group;
            }
            let deadline = Instant::now() + STEP_PATIENCE;
            // Another leader may have seen a later move to its end, and what this one would make voters may be deleted.
            if matches!(open.next_step(&wanted), Step::Replace(_))
                && !self.cluster.is_wanted(group, pending.since, deadline).await
            {
                sleep(LOOK_AGAIN).await;
                continue;
            }
            let step = open.approach(&wanted, deadline).await;
            let name = open.name();
            match step {
                Ok(Step::Done) => {
                    self.finish(group, name, pending.since).await;
                    return group;
                }
                Ok(Step::CatchUp(_)) if planted!(MoveUnready) => {
                    self.finish(group, name, pending.since).await;
                    return group;
                }
                Ok(step) if !is_over(&step) => sleep(LOOK_AGAIN).await,
                Ok(step) => {
                    tracing::debug!(%group, ?step, "{name} moves");
                    until = Instant::now() + TURN;
                }
                Err(why) => {
                    tracing::debug!(%group, why, "{name} does not move now");
                    sleep(LOOK_AGAIN).await;
                }
            }
        }
        group
    }

    /// Tells the metadata that a group has the members that a move wanted. If that fails it is told again.
    async fn finish(&self, group: GroupId, name: &str, since: u64) {
        match self.cluster.finish_move(group, since, Instant::now() + STEP_PATIENCE).await {
            Ok(()) => tracing::info!(%group, "{name} has moved"),
            Err(error) => {
                tracing::debug!(%group, %error, "{name} has moved, which is not noted yet");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::{Member, NodeId};

    #[test]
    fn a_successor_that_was_asked_to_lead_is_waited_for_and_not_asked_at_once_again() {
        let member = Member { node: NodeId(2), incarnation: 0 };
        let members = || [member].into();
        for step in [Step::HandOver(member), Step::CatchUp(vec![member]), Step::Settle] {
            assert!(!is_over(&step), "{step:?}");
        }
        for step in [Step::Add(members()), Step::Remove(members()), Step::Replace(members())] {
            assert!(is_over(&step), "{step:?}");
        }
    }
}
