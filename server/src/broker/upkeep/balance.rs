//! Leaders go back to where they were placed, gently: a few a second, to replicas that are in sync on
//! brokers that have been up for a while. They leave a broker whose disk is full, or that is drained.
//!
//! While many groups elect leaders nothing is moved: what was handed back into the middle of that would be
//! elected away again. For the same reason a group is left alone that came back from its preferred leader.

use crate::broker::cluster::Cluster;
use crate::broker::replicas::Replicas;
use crate::broker::routing::Router;
use crate::metadata::{BrokerState, Image};
use raft::{Group, GroupId, NodeId, ReplicaProgress, Role, Term};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// Between two rounds.
const EVERY: Duration = Duration::from_secs(1);
/// Leaderships handed over in a round: each costs its partition some milliseconds.
const TRANSFERS_PER_ROUND: usize = 4;
/// The same on a broker that is to lead nothing.
const TRANSFERS_WHEN_LEAVING: usize = 32;
/// How long a broker must have been up: one that keeps failing should not keep taking leadership.
const UP_FOR: Duration = Duration::from_secs(5);
/// Over how many rounds elections are counted.
const CALM_ROUNDS: usize = 10;
/// Elections in these rounds on this node that are nothing unusual; and one in so many groups.
const CALM_ELECTIONS_MAX: u64 = 8;
const CALM_GROUPS_PER_ELECTION: u64 = 100;
/// How long a group stays that came back after it was handed over.
const LEFT_ALONE_FOR: Duration = Duration::from_secs(30);

/// How many elections there were lately.
#[derive(Debug, Default)]
struct Unrest {
    /// The count at the end of each of the last rounds.
    counts: VecDeque<u64>,
}

impl Unrest {
    /// Notes how many elections there were since the start; whether there were many lately.
    fn note(&mut self, elections: u64, groups: u64) -> bool {
        if self.counts.len() > CALM_ROUNDS {
            self.counts.pop_front();
        }
        self.counts.push_back(elections);
        let before = self.counts.front().copied().unwrap_or(elections);
        elections - before > CALM_ELECTIONS_MAX.max(groups / CALM_GROUPS_PER_ELECTION)
    }
}

/// The groups that were handed over, with the term in which they were led here.
#[derive(Debug, Default)]
struct HandedOver(BTreeMap<GroupId, (Term, Instant)>);

impl HandedOver {
    fn note(&mut self, group: GroupId, term: Term, now: Instant) {
        self.0.retain(|_, (_, at)| now.duration_since(*at) < LEFT_ALONE_FOR);
        self.0.insert(group, (term, now));
    }

    /// Whether the group was led elsewhere since it was handed over, a short while ago. One that never went may be
    /// handed over again.
    fn came_back(&self, group: GroupId, term: Term, now: Instant) -> bool {
        self.0.get(&group).is_some_and(|(handed_in, at)| {
            term > *handed_in && now.duration_since(*at) < LEFT_ALONE_FOR
        })
    }
}

/// Hands leaderships back to the preferred replicas.
pub(in crate::broker) struct Balancer {
    pub(in crate::broker) router: Arc<Router>,
    pub(in crate::broker) replicas: Arc<Replicas>,
    pub(in crate::broker) cluster: Arc<Cluster>,
}

impl Balancer {
    /// Runs for as long as the broker.
    pub(in crate::broker) async fn run(self) {
        let mut rounds = interval(EVERY);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut up_since: BTreeMap<NodeId, Instant> = BTreeMap::new();
        let (mut unrest, mut handed_over) = (Unrest::default(), HandedOver::default());
        loop {
            let now = rounds.tick().await;
            let image = self.router.image();
            let reached = |node: &NodeId| self.cluster.is_alive(*node);
            let up: Vec<NodeId> = image.brokers().map(|broker| broker.id).filter(reached).collect();
            up_since.retain(|node, _| up.contains(node));
            for node in up {
                up_since.entry(node).or_insert(now);
            }
            let settled = |node: NodeId| {
                up_since.get(&node).is_some_and(|since| now.duration_since(*since) >= UP_FOR)
            };
            let full = |node: NodeId| {
                self.replicas.is_disk_full(node) || image.state_of(node) != BrokerState::Active
            };
            let leaves = full(self.router.id());
            let groups = self.router.node().groups();
            let count = u64::try_from(groups.len()).unwrap_or(u64::MAX);
            if unrest.note(self.router.node().group_counters().elections, count) && !leaves {
                continue;
            }
            let due = groups.into_iter().filter_map(|group| {
                let to = due(&image, &group, leaves, full).filter(|to| settled(*to))?;
                let stays = handed_over.came_back(group.id(), group.role().term(), now);
                (leaves || !stays).then_some((group, to))
            });
            let most = if leaves { TRANSFERS_WHEN_LEAVING } else { TRANSFERS_PER_ROUND };
            let due: Vec<(Group, NodeId)> = due.take(most).collect();
            for (group, to) in due {
                handed_over.note(group.id(), group.role().term(), now);
                if let Err(why) = group.transfer_leader(to).await {
                    tracing::debug!(group = %group.id(), %to, %why, "leadership stays");
                }
            }
        }
    }
}

/// Who should lead the group instead of this node. One whose disk is full should lead no records, and one that is drained
/// nothing at all.
fn due(
    image: &Image,
    group: &Group,
    leaves: bool,
    full: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    if !matches!(group.role(), Role::Leading { .. }) {
        return None;
    }
    let placed = image.placed(group.id())?;
    let followers = group.replicas()?;
    // While replicas move, a leadership does not go back to one that leaves.
    let replicas = image.move_of(group.id()).map_or(&placed.replicas, |pending| &pending.target);
    let mut with_room = replicas.iter().copied().filter(|node| !full(*node));
    if leaves {
        return with_room.find_map(|node| successor(node, &followers));
    }
    successor(*replicas.first()?, &followers).filter(|to| !full(*to))
}

/// The preferred leader, if it is a follower (so not this node) and in sync.
fn successor(preferred: NodeId, followers: &[ReplicaProgress]) -> Option<NodeId> {
    let follower = followers.iter().find(|follower| follower.member.node == preferred)?;
    (follower.voter && follower.in_sync).then_some(preferred)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::Member;

    fn follower(node: u64, in_sync: bool, voter: bool) -> ReplicaProgress {
        ReplicaProgress {
            member: Member::founder(NodeId(node)),
            voter,
            matching: None,
            alive: in_sync,
            in_sync,
        }
    }

    #[test]
    fn only_a_preferred_follower_in_sync_takes_over() {
        let two = NodeId(2);
        for (followers, expected) in [
            (vec![follower(2, true, true), follower(3, true, true)], Some(two)),
            (vec![follower(2, false, true), follower(3, true, true)], None),
            (vec![follower(2, true, false)], None),
            (vec![follower(1, true, true), follower(3, true, true)], None),
        ] {
            assert_eq!(successor(two, &followers), expected, "{followers:?}");
        }
    }

    #[test]
    fn many_elections_of_late_are_unrest_until_they_are_over() {
        let mut unrest = Unrest::default();
        assert!(!unrest.note(500, 1000), "what was before the first look does not count");
        assert!(!unrest.note(510, 1000));
        assert!(unrest.note(511, 1000));
        let restless = (0..20).take_while(|_| unrest.note(511, 1000)).count();
        assert_eq!(restless, CALM_ROUNDS - 2, "until the first look is forgotten");
    }

    #[test]
    fn a_group_that_came_back_is_left_alone_for_a_while() {
        let (group, now) = (GroupId::new(7), Instant::now());
        let mut handed_over = HandedOver::default();
        handed_over.note(group, Term::new(3), now);
        assert!(!handed_over.came_back(group, Term::new(3), now), "it never went");
        assert!(handed_over.came_back(group, Term::new(5), now));
        assert!(!handed_over.came_back(group, Term::new(5), now + LEFT_ALONE_FOR));
    }
}
