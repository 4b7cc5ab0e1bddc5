//! Preferred-leader election. Leaderships return to their preferred replicas gradually: a few per
//! second, and only to in-sync replicas on brokers that have been up for a while. They also move
//! off a broker that is being drained or whose disk is full, and those of tiered partitions
//! move off a broker that cannot use the location. Replicas in a topic's `leader.rack`
//! are preferred to the first replica.
//!
//! An impaired broker gives up all leaderships, including that of the metadata. No leadership goes
//! to a broker that is impaired or stopping.
//!
//! Balancing pauses while many groups are holding elections, because a leadership transferred then
//! would likely be lost again. For the same reason, a group whose leadership came back from its
//! preferred replica is skipped for a while.

use crate::tiering::Tiering;
use raft::{Group, GroupId, NodeId, ReplicaProgress, Role, Term};
use server_broker::cluster::Cluster;
use server_broker::replicas::Replicas;
use server_broker::routing::Router;
use server_core::fan_out::join_all;
use server_core::metadata::{BrokerState, Image, METADATA_GROUP};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

/// The interval between balancing rounds.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of leadership transfers per round. Each stalls its partition for a few
/// milliseconds.
const TRANSFERS_PER_ROUND: usize = 4;
/// The maximum number of leadership transfers per round from a broker that should lead nothing.
const TRANSFERS_WHEN_DRAINING: usize = 32;
/// The maximum number of leadership transfers per round from an impaired broker.
const TRANSFERS_WHEN_IMPAIRED: usize = 256;
/// How long leaderships stay away from a broker after an impairment, which their load may have
/// caused.
const RECOVERY_MIN: Duration = Duration::from_secs(30);
/// How long a broker must have been up to receive leaderships, so that a flapping broker does not
/// keep getting them.
const UPTIME_MIN: Duration = Duration::from_secs(5);
/// The number of rounds over which elections are counted.
const WINDOW_ROUNDS: usize = 10;
/// The number of local elections within those rounds that is considered normal. With many groups,
/// the limit is one per `STABLE_GROUPS_PER_ELECTION` groups instead.
const STABLE_ELECTIONS_MAX: u64 = 8;
const STABLE_GROUPS_PER_ELECTION: u64 = 100;
/// How long a group is skipped after a transfer if its leadership came back.
const TRANSFER_COOLDOWN: Duration = Duration::from_secs(30);

/// A sliding window of election counts.
#[derive(Debug, Default)]
struct ElectionRateWindow {
    /// The total election count at the end of each recent round.
    counts: VecDeque<u64>,
}

impl ElectionRateWindow {
    /// Records the total number of elections since the start, and returns whether unusually many
    /// were recent.
    fn record(&mut self, elections: u64, groups: u64) -> bool {
        if self.counts.len() > WINDOW_ROUNDS {
            self.counts.pop_front();
        }
        self.counts.push_back(elections);
        let oldest = self.counts.front().copied().unwrap_or(elections);
        elections - oldest > STABLE_ELECTIONS_MAX.max(groups / STABLE_GROUPS_PER_ELECTION)
    }
}

/// The groups whose leadership was recently transferred, with the term in which this node led them.
#[derive(Debug, Default)]
struct RecentLeaderTransfers(BTreeMap<GroupId, (Term, Instant)>);

impl RecentLeaderTransfers {
    fn record(&mut self, group: GroupId, term: Term, now: Instant) {
        self.0.retain(|_, (_, at)| now.duration_since(*at) < TRANSFER_COOLDOWN);
        self.0.insert(group, (term, now));
    }

    /// Returns whether the group's leadership was recently transferred and has come back. A
    /// transfer that never took effect may be retried.
    fn has_returned(&self, group: GroupId, term: Term, now: Instant) -> bool {
        self.0.get(&group).is_some_and(|(transfer_term, at)| {
            term > *transfer_term && now.duration_since(*at) < TRANSFER_COOLDOWN
        })
    }
}

/// Transfers leaderships back to the preferred replicas.
pub(crate) struct Balancer {
    pub(crate) router: Arc<Router>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) tiering: Arc<Tiering>,
}

impl Balancer {
    /// Balances leaderships for the lifetime of the broker.
    pub(crate) async fn run(self) {
        let mut ticker = interval(ROUND_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut up_since: BTreeMap<NodeId, Instant> = BTreeMap::new();
        let mut impaired_at: BTreeMap<NodeId, Instant> = BTreeMap::new();
        let mut elections = ElectionRateWindow::default();
        let mut transfers = RecentLeaderTransfers::default();
        loop {
            let now = ticker.tick().await;
            let image = self.router.image();
            let is_alive = |node: &NodeId| self.cluster.liveness().is_alive(*node);
            let up: Vec<NodeId> =
                image.brokers().map(|broker| broker.id).filter(is_alive).collect();
            up_since.retain(|node, _| up.contains(node));
            for node in up {
                up_since.entry(node).or_insert(now);
                if self.cluster.liveness().is_impaired(node) {
                    impaired_at.insert(node, now);
                }
            }
            impaired_at.retain(|_, at| now.duration_since(*at) < RECOVERY_MIN);
            let is_stable = |node: NodeId| {
                up_since.get(&node).is_some_and(|since| now.duration_since(*since) >= UPTIME_MIN)
            };
            let is_ineligible = |node: NodeId| {
                self.replicas.disks().is_disk_full(node)
                    || image.state_of(node) != BrokerState::Active
                    || self.cluster.liveness().is_impaired(node)
                    || self.cluster.liveness().is_stopping(node)
            };
            // A stopping broker transfers its leaderships at its own step of the shutdown.
            let is_draining = is_ineligible(self.router.id())
                && !self.cluster.liveness().is_stopping(self.router.id());
            let is_impaired = self.cluster.liveness().is_impaired(self.router.id());
            let groups = self.router.node().groups();
            let count = u64::try_from(groups.len()).unwrap_or(u64::MAX);
            if elections.record(self.router.node().group_counters().elections, count)
                && !is_draining
                && !is_impaired
            {
                continue;
            }
            let due = groups.into_iter().filter_map(|group| {
                if is_impaired {
                    return escape_target(&image, &group, is_ineligible).map(|to| (group, to));
                }
                // A draining broker transfers its leaderships even during an outage of the tier
                // location.
                let needs_location = !is_draining
                    && image
                        .group(group.id())
                        .is_some_and(|(_, _, topic, _)| topic.settings.is_tiered());
                let is_unfit =
                    |node| is_ineligible(node) || (needs_location && self.tiering.fails_on(node));
                let must_leave = is_draining || (needs_location && self.tiering.should_yield());
                let to = transfer_target(&image, &group, must_leave, is_unfit)
                    .filter(|to| is_stable(*to) && (must_leave || !impaired_at.contains_key(to)))?;
                let in_cooldown = transfers.has_returned(group.id(), group.role().term(), now);
                (is_draining || !in_cooldown).then_some((group, to))
            });
            let limit = if is_impaired {
                TRANSFERS_WHEN_IMPAIRED
            } else if is_draining {
                TRANSFERS_WHEN_DRAINING
            } else {
                TRANSFERS_PER_ROUND
            };
            let due: Vec<(Group, NodeId)> = due.take(limit).collect();
            if due.is_empty() {
                continue;
            }
            self.cluster.liveness().refresh_conditions().await;
            for (group, _) in &due {
                transfers.record(group.id(), group.role().term(), now);
            }
            // Bound the wait, because a Raft core that is blocked on the disk accepts no request
            // and must not delay the other groups.
            drop(timeout(ROUND_INTERVAL, join_all(due.into_iter().map(transfer))).await);
        }
    }
}

async fn transfer((group, to): (Group, NodeId)) {
    if let Err(error) = group.transfer_leader(to).await {
        tracing::debug!(group = %group.id(), %to, why = %error, "leadership transfer failed");
    }
}

/// Returns the node that takes a group over from this impaired one.
fn escape_target(
    image: &Image,
    group: &Group,
    is_ineligible: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    // A stalled replica cannot store a vote, so it transfers only if the others form a quorum. The
    // election would otherwise fail, and reads would stop too.
    if !matches!(group.role(), Role::Leading { .. })
        || (group.is_stalled() && !group.has_quorum_without_leader())
    {
        return None;
    }
    transfer_target(image, group, true, &is_ineligible).or_else(|| {
        let followers =
            group.replicas()?.into_iter().filter(|follower| group.may_succeed(follower));
        let to = followers.map(|it| it.member.node).min_by_key(|node| is_ineligible(*node))?;
        (group.id() == METADATA_GROUP || !is_ineligible(to)).then_some(to)
    })
}

/// Returns the node that should lead the group instead of this one. A broker with a full disk
/// should lead no partitions, and a drained broker should lead nothing.
fn transfer_target(
    image: &Image,
    group: &Group,
    is_draining: bool,
    is_ineligible: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    if !matches!(group.role(), Role::Leading { .. }) {
        return None;
    }
    let placement = image.placement(group.id())?;
    let followers = group.replicas()?;
    // During a move, do not return the leadership to a replica that is being removed.
    let replicas = image.move_of(group.id()).map_or(&placement.replicas, |pending| &pending.target);
    let preferred = image.preferred_leaders(group.id(), replicas);
    let eligible = |node| successor(node, &followers).filter(|to| !is_ineligible(*to));
    if is_draining {
        return preferred.chain(replicas.iter().copied()).find_map(eligible);
    }
    preferred.take_while(|node| Some(*node) != group.leader()).find_map(eligible)
}

/// Returns the preferred leader if it is an in-sync, voting follower, and therefore not this node.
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
            member: Member::initial(NodeId(node)),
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
    fn many_recent_elections_count_as_instability_until_they_leave_the_window() {
        let mut window = ElectionRateWindow::default();
        assert!(!window.record(500, 1000), "elections before the first sample do not count");
        assert!(!window.record(510, 1000));
        assert!(window.record(511, 1000));
        let unstable_rounds = (0..20).take_while(|_| window.record(511, 1000)).count();
        assert_eq!(unstable_rounds, WINDOW_ROUNDS - 2, "until the first sample leaves the window");
    }

    #[test]
    fn a_group_whose_leadership_returned_is_not_transferred_during_a_cooldown() {
        let group = GroupId::new(7);
        let now = Instant::now();
        let mut transfers = RecentLeaderTransfers::default();
        transfers.record(group, Term::new(3), now);
        assert!(
            !transfers.has_returned(group, Term::new(3), now),
            "the transfer never took effect"
        );
        assert!(transfers.has_returned(group, Term::new(5), now));
        assert!(!transfers.has_returned(group, Term::new(5), now + TRANSFER_COOLDOWN));
    }
}
