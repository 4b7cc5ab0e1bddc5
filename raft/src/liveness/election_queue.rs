//! Limits how many of a node's leaderless groups run their election timers at once.
//!
//! When a cluster starts, or a node that led hundreds of groups is partitioned away, all those groups are leaderless at
//! the same time. If they all campaigned at once, their vote requests would queue behind each other until the elections
//! timed out, and so would every retry. They therefore campaign in batches.
//!
//! Groups whose preferred leader is this node go first, so leaders are elected on the right nodes and no two nodes
//! start with the same groups. A group that elects no leader during its time slot moves to the back of the queue, so
//! groups without a quorum do not block the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use storage::GroupId;
use tokio::time::Instant;

/// The maximum number of groups per node whose election timers run at the same time.
pub(crate) const STANDING_MAX: usize = 128;

/// A group that has had no recent contact with a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaderlessGroup {
    pub(crate) group: GroupId,
    /// Whether this node is its preferred leader.
    pub(crate) is_ours: bool,
}

/// The queue of leaderless groups waiting to campaign.
#[derive(Debug)]
pub(crate) struct ElectionQueue {
    /// The length of a group's time slot.
    turn: Duration,
    /// The groups that currently have a slot, with its start time.
    standing: BTreeMap<GroupId, Instant>,
    /// The groups whose slot ended without a leader. They queue behind groups that have not had a slot.
    passed: BTreeSet<GroupId>,
}

impl ElectionQueue {
    pub(crate) fn new(turn: Duration) -> Self {
        Self { turn, standing: BTreeMap::new(), passed: BTreeSet::new() }
    }

    /// Returns the groups that may campaign now: at most [`STANDING_MAX`] of those in `leaderless`.
    pub(crate) fn admit(
        &mut self,
        leaderless: &[LeaderlessGroup],
        now: Instant,
    ) -> BTreeSet<GroupId> {
        let all: BTreeSet<GroupId> = leaderless.iter().map(|waiting| waiting.group).collect();
        self.passed.retain(|group| all.contains(group));
        let (turn, passed) = (self.turn, &mut self.passed);
        self.standing.retain(|group, since| {
            let is_over = now.duration_since(*since) >= turn;
            if is_over && all.contains(group) {
                passed.insert(*group);
            }
            !is_over && all.contains(group)
        });
        let mut waiting: Vec<&LeaderlessGroup> =
            leaderless.iter().filter(|next| !self.standing.contains_key(&next.group)).collect();
        waiting.sort_by_key(|next| (self.passed.contains(&next.group), !next.is_ours, next.group));
        for next in waiting.into_iter().take(STANDING_MAX.saturating_sub(self.standing.len())) {
            self.passed.remove(&next.group);
            self.standing.insert(next.group, now);
        }
        self.standing.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TURN: Duration = Duration::from_secs(2);

    fn groups(ids: std::ops::Range<u64>) -> Vec<LeaderlessGroup> {
        ids.map(|id| LeaderlessGroup { group: GroupId::new(id), is_ours: id % 3 == 0 }).collect()
    }

    fn count(admitted: &BTreeSet<GroupId>) -> u64 {
        u64::try_from(admitted.len()).unwrap()
    }

    const MOST: u64 = 128;

    #[test]
    fn groups_within_the_limit_all_campaign_in_every_round() {
        let mut queue = ElectionQueue::new(TURN);
        let (few, now) = (groups(0..MOST), Instant::now());
        assert_eq!(count(&queue.admit(&few, now)), MOST);
        assert_eq!(count(&queue.admit(&few, now + TURN)), MOST);
    }

    #[test]
    fn elections_are_batched_with_preferred_leader_groups_first() {
        let mut queue = ElectionQueue::new(TURN);
        let now = Instant::now();
        let first = queue.admit(&groups(0..1000), now);
        assert_eq!(count(&first), MOST);
        assert!(first.iter().all(|group| group.get() % 3 == 0));
    }

    #[test]
    fn group_that_elects_a_leader_frees_its_election_slot() {
        let mut queue = ElectionQueue::new(TURN);
        let (all, now) = (groups(0..1000), Instant::now());
        let first = queue.admit(&all, now);
        let rest: Vec<LeaderlessGroup> =
            all.into_iter().filter(|waiting| !first.contains(&waiting.group)).collect();
        let second = queue.admit(&rest, now);
        assert_eq!(count(&second), MOST);
        assert!(first.is_disjoint(&second));
    }

    #[test]
    fn no_group_is_starved_when_no_election_succeeds() {
        let mut queue = ElectionQueue::new(TURN);
        let (all, start) = (groups(0..1000), Instant::now());
        let mut had_turn = BTreeSet::new();
        for turn in 0..8 {
            had_turn.append(&mut queue.admit(&all, start + TURN * turn));
        }
        assert_eq!(count(&had_turn), 1000);
    }
}
