//! Limits how many of a node's leaderless groups run their election timers at once.
//!
//! When a cluster starts, or a node that led hundreds of groups is partitioned away, all those
//! groups are leaderless at the same time. If they all campaigned at once, their vote requests
//! would queue behind each other until the elections timed out, and so would every retry. They
//! therefore campaign in batches.
//!
//! Groups whose preferred leader is this node go first, so leaders are elected on the right nodes
//! and no two nodes start with the same groups. A group that elects no leader during its time slot
//! moves to the back of the queue, so groups without a quorum do not block the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use storage::GroupId;
use tokio::time::Instant;

/// The maximum number of groups per node whose election timers run at the same time.
pub(crate) const CAMPAIGNS_MAX: usize = 128;

/// A group that has had no recent contact with a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaderlessGroup {
    pub(crate) group: GroupId,
    /// Whether this node is its preferred leader.
    pub(crate) is_preferred: bool,
}

/// The queue of leaderless groups waiting to campaign.
#[derive(Debug)]
pub(crate) struct ElectionQueue {
    /// The length of a group's time slot.
    slot_duration: Duration,
    /// The groups that currently have a slot, with its start time.
    campaigning: BTreeMap<GroupId, Instant>,
    /// The groups whose slot ended without a leader. They queue behind groups that have not had a
    /// slot.
    timed_out: BTreeSet<GroupId>,
}

impl ElectionQueue {
    pub(crate) fn new(slot_duration: Duration) -> Self {
        Self { slot_duration, campaigning: BTreeMap::new(), timed_out: BTreeSet::new() }
    }

    /// Returns the groups that may campaign now: at most [`CAMPAIGNS_MAX`] of those in
    /// `leaderless`.
    pub(crate) fn admit(
        &mut self,
        leaderless: &[LeaderlessGroup],
        now: Instant,
    ) -> BTreeSet<GroupId> {
        let leaderless_ids: BTreeSet<GroupId> =
            leaderless.iter().map(|waiting| waiting.group).collect();
        self.timed_out.retain(|group| leaderless_ids.contains(group));
        let slot_duration = self.slot_duration;
        let timed_out = &mut self.timed_out;
        self.campaigning.retain(|group, since| {
            let is_expired = now.duration_since(*since) >= slot_duration;
            if is_expired && leaderless_ids.contains(group) {
                timed_out.insert(*group);
            }
            !is_expired && leaderless_ids.contains(group)
        });
        let mut waiting: Vec<&LeaderlessGroup> =
            leaderless.iter().filter(|next| !self.campaigning.contains_key(&next.group)).collect();
        waiting.sort_by_key(|next| {
            (self.timed_out.contains(&next.group), !next.is_preferred, next.group)
        });
        for next in waiting.into_iter().take(CAMPAIGNS_MAX.saturating_sub(self.campaigning.len())) {
            self.timed_out.remove(&next.group);
            self.campaigning.insert(next.group, now);
        }
        self.campaigning.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOT: Duration = Duration::from_secs(2);

    fn groups(ids: std::ops::Range<u64>) -> Vec<LeaderlessGroup> {
        ids.map(|id| LeaderlessGroup { group: GroupId::new(id), is_preferred: id % 3 == 0 })
            .collect()
    }

    fn count(admitted: &BTreeSet<GroupId>) -> u64 {
        u64::try_from(admitted.len()).unwrap()
    }

    const LIMIT: u64 = 128;

    #[test]
    fn groups_within_the_limit_all_campaign_in_every_round() {
        let mut queue = ElectionQueue::new(SLOT);
        let few = groups(0..LIMIT);
        let now = Instant::now();
        assert_eq!(count(&queue.admit(&few, now)), LIMIT);
        assert_eq!(count(&queue.admit(&few, now + SLOT)), LIMIT);
    }

    #[test]
    fn elections_are_batched_with_preferred_leader_groups_first() {
        let mut queue = ElectionQueue::new(SLOT);
        let now = Instant::now();
        let first = queue.admit(&groups(0..1000), now);
        assert_eq!(count(&first), LIMIT);
        assert!(first.iter().all(|group| group.get() % 3 == 0));
    }

    #[test]
    fn group_that_elects_a_leader_frees_its_election_slot() {
        let mut queue = ElectionQueue::new(SLOT);
        let all = groups(0..1000);
        let now = Instant::now();
        let first = queue.admit(&all, now);
        let rest: Vec<LeaderlessGroup> =
            all.into_iter().filter(|waiting| !first.contains(&waiting.group)).collect();
        let second = queue.admit(&rest, now);
        assert_eq!(count(&second), LIMIT);
        assert!(first.is_disjoint(&second));
    }

    #[test]
    fn no_group_is_starved_when_no_election_succeeds() {
        let mut queue = ElectionQueue::new(SLOT);
        let all = groups(0..1000);
        let start = Instant::now();
        let mut admitted = BTreeSet::new();
        for round in 0..8 {
            admitted.append(&mut queue.admit(&all, start + SLOT * round));
        }
        assert_eq!(count(&admitted), 1000);
    }
}
