//! Membership changes. The leader compares the current membership with the target and takes one step. No other state is
//! kept, so any later leader resumes where the previous one stopped.
//!
//! | state of the group | step |
//! |---|---|
//! | in joint consensus (Raft §4.3) | [`Step::Conclude`]: switch to the new voter set |
//! | led by a removed replica, with another change pending | [`Step::Settle`]: leave the change to the next leader |
//! | has learners that are not in the target | [`Step::Remove`] them |
//! | lacks members of the target | [`Step::Add`] them as learners |
//! | has the target voters | [`Step::Settle`] until that is committed, then [`Step::Done`] |
//! | new members are lagging, or the target would have no live quorum | [`Step::CatchUp`]: wait |
//! | the leader is to be removed and another voter stays | [`Step::HandOver`] to that voter |
//! | all target members are ready | [`Step::Replace`] the voters in one joint step |
//!
//! A voter is removed in the same step that adds its replacement. The group never has fewer voters than both the old
//! and the new membership, and a failed voter is never removed without a live replacement.

use super::handle::Group;
use crate::adapter::config;
use crate::{Member, Role};
use futures::future::{BoxFuture, FutureExt};
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::impls::EmptyNode;
use openraft::raft::Precondition;
use std::collections::BTreeSet;
use storage::planted;
use tokio::time::{Instant, timeout_at};

/// The current or target members of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Membership {
    /// The voting members.
    pub voters: BTreeSet<Member>,
    /// The members that replicate the log but do not vote.
    pub learners: BTreeSet<Member>,
}

/// The next step towards a target membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Do nothing: the group has the target membership.
    Done,
    /// Wait until the last change is committed.
    Settle,
    /// Leave joint consensus, keeping only the new voter set.
    Conclude(BTreeSet<Member>),
    /// Remove these learners.
    Remove(BTreeSet<Member>),
    /// Add these members as learners.
    Add(BTreeSet<Member>),
    /// Wait until these members have caught up with the commit index.
    CatchUp(Vec<Member>),
    /// Transfer leadership to a replica that stays in the group.
    HandOver(Member),
    /// Replace the voters with this set.
    Replace(BTreeSet<Member>),
}

/// The current membership of a group according to its log.
#[derive(Debug, Clone, Default)]
struct CurrentMembership {
    members: Membership,
    /// The new voter set during joint consensus.
    next: Option<BTreeSet<Member>>,
    is_committed: bool,
}

impl Membership {
    /// Creates a membership without learners.
    pub fn of_voters(voters: impl IntoIterator<Item = Member>) -> Self {
        Self { voters: voters.into_iter().collect(), learners: BTreeSet::new() }
    }

    /// Converts an openraft membership.
    pub(crate) fn of(stored: &config::Membership) -> Self {
        Self {
            voters: stored.voter_ids().map(Member::of).collect(),
            learners: stored.learner_ids().map(Member::of).collect(),
        }
    }

    pub(crate) fn has(&self, member: &Member) -> bool {
        self.voters.contains(member) || self.learners.contains(member)
    }

    /// Returns the members that are not in `other`.
    fn without(&self, other: &Self) -> BTreeSet<Member> {
        self.voters.union(&self.learners).filter(|member| !other.has(member)).copied().collect()
    }
}

/// Implements the table in the module documentation. `caught_up` lists the in-sync followers.
fn next_step(
    present: &CurrentMembership,
    wanted: &Membership,
    us: Member,
    caught_up: &[Member],
) -> Step {
    let CurrentMembership { members, next, is_committed } = present;
    if let Some(next) = next {
        return if planted!(JointStays) { Step::Done } else { Step::Conclude(next.clone()) };
    }
    if !members.has(&us) && members != wanted {
        return Step::Settle;
    }
    let unwanted: BTreeSet<Member> =
        members.learners.iter().filter(|member| !wanted.has(member)).copied().collect();
    if !unwanted.is_empty() {
        return Step::Remove(unwanted);
    }
    let stay = || members.voters.intersection(&wanted.voters).copied();
    if planted!(LeavesFirst) && (1..members.voters.len()).contains(&stay().count()) {
        return Step::Replace(stay().collect());
    }
    let missing = wanted.without(members);
    if !missing.is_empty() {
        return Step::Add(missing);
    }
    if members.voters == wanted.voters {
        return if *is_committed { Step::Done } else { Step::Settle };
    }
    let is_behind =
        |member: &&Member| !members.voters.contains(member) && !caught_up.contains(member);
    let behind: Vec<Member> = wanted.voters.iter().filter(is_behind).copied().collect();
    if !behind.is_empty() {
        return Step::CatchUp(behind);
    }
    // Entering joint consensus without a live quorum of the new voters would stall the group, and cannot be undone.
    let is_away = |member: &&Member| **member != us && !caught_up.contains(member);
    let away: Vec<Member> = wanted.voters.iter().filter(is_away).copied().collect();
    if 2 * away.len() >= wanted.voters.len() {
        return Step::CatchUp(away);
    }
    let stays = |member: &&Member| members.voters.contains(member) && caught_up.contains(member);
    if !wanted.voters.contains(&us)
        && let Some(successor) = wanted.voters.iter().find(stays)
    {
        return Step::HandOver(*successor);
    }
    Step::Replace(wanted.voters.clone())
}

impl Group {
    /// Takes one step towards the membership `wanted` if this replica is leader, and returns that step. On return, the
    /// step has either completed or has an unknown outcome, which the next call resolves. The future is boxed to reduce
    /// compile time, as in `Node`.
    pub fn approach<'a>(
        &'a self,
        wanted: &'a Membership,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Step, String>> {
        async move {
            if !matches!(self.role(), Role::Leading { .. }) {
                return Err("this replica is not the leader".to_owned());
            }
            let (step, as_of) = self.plan(wanted);
            let ids = |members: &BTreeSet<Member>| {
                members.iter().map(|member| member.raft_id()).collect()
            };
            let changes = match &step {
                // A deposed leader may not know that the membership has changed, so confirm leadership first.
                Step::Done => {
                    let confirmed = self.linearize(deadline).await;
                    return confirmed.map(|_| step).map_err(|why| why.to_string());
                }
                Step::Settle | Step::CatchUp(_) => return Ok(step),
                Step::HandOver(successor) => {
                    let asked = self.transfer_leader(successor.node).await;
                    return asked
                        .map(|()| step)
                        .map_err(|why| format!("leadership transfer failed: {why:?}"));
                }
                Step::Add(new) => {
                    let node = |member: &Member| (member.raft_id(), EmptyNode::default());
                    ChangeMembers::AddNodes(new.iter().map(node).collect())
                }
                Step::Remove(members) => ChangeMembers::RemoveNodes(ids(members)),
                Step::Conclude(voters) | Step::Replace(voters) => {
                    ChangeMembers::ReplaceAllVoters(ids(voters))
                }
            };
            // Without a lease, openraft rejects the change, and that error is returned below.
            drop(self.renew_lease(deadline).await);
            // The change has no effect if the membership has changed since it was planned.
            let unless_changed =
                [Precondition::LastMembershipLogId { last_membership_log_id: as_of }];
            let keeps_old_voters = !wanted.learners.is_empty();
            let making = self.inner.raft.call(|raft| async move {
                raft.change_membership_if(changes, keeps_old_voters, unless_changed).await
            });
            match timeout_at(deadline, making).await {
                Ok(Ok(_)) => Ok(step),
                Ok(Err(error)) => Err(error.to_string()),
                Err(_elapsed) => {
                    Err("the membership change was not committed by the deadline".into())
                }
            }
        }
        .boxed()
    }

    /// Returns the step that [`Group::approach`] would take now.
    pub fn next_step(&self, wanted: &Membership) -> Step {
        self.plan(wanted).0
    }

    /// Returns the next step and the log id of the membership from which it was derived.
    fn plan(&self, wanted: &Membership) -> (Step, Option<config::LogId>) {
        let (present, as_of) = self.present();
        let followers = self.replicas().unwrap_or_default();
        let in_sync = followers.iter().filter(|replica| replica.in_sync);
        let caught_up: Vec<Member> = in_sync.map(|replica| replica.member).collect();
        (next_step(&present, wanted, self.inner.member, &caught_up), as_of)
    }

    /// Returns the newest membership in the log and its log id.
    fn present(&self) -> (CurrentMembership, Option<config::LogId>) {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let stored = &metrics.membership_config;
        let membership = stored.membership();
        let members = |ids: &BTreeSet<u64>| ids.iter().map(|id| Member::of(*id)).collect();
        let at = *stored.log_id();
        let next = match membership.get_joint_config().as_slice() {
            [_, .., newest] => Some(members(newest)),
            [] | [_] => None,
        };
        let present = CurrentMembership {
            members: Membership::of(membership),
            next,
            is_committed: at <= metrics.local_committed,
        };
        (present, at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;
    use proptest::prelude::*;

    fn set(ids: &[u64]) -> BTreeSet<Member> {
        ids.iter().map(|id| Member::founder(NodeId(*id))).collect()
    }

    fn membership(voters: &[u64], learners: &[u64]) -> Membership {
        Membership { voters: set(voters), learners: set(learners) }
    }

    fn present(voters: &[u64], learners: &[u64]) -> CurrentMembership {
        CurrentMembership { members: membership(voters, learners), next: None, is_committed: true }
    }

    #[test]
    fn next_membership_step_depends_on_the_current_configuration() {
        let member = |id| Member::founder(NodeId(id));
        let joint =
            CurrentMembership { next: Some(set(&[1, 2, 4])), ..present(&[1, 2, 3, 4], &[]) };
        let uncommitted = CurrentMembership { is_committed: false, ..present(&[1, 2, 4], &[]) };
        for (present, wanted, caught_up, expected) in [
            (
                present(&[1, 2, 3], &[]),
                membership(&[1, 2, 4], &[]),
                &[2, 3][..],
                Step::Add(set(&[4])),
            ),
            (
                present(&[1, 2, 3], &[4]),
                membership(&[1, 2, 4], &[]),
                &[2, 3],
                Step::CatchUp(vec![member(4)]),
            ),
            (
                present(&[1, 2, 3], &[4]),
                membership(&[1, 2, 4], &[]),
                &[4],
                Step::Replace(set(&[1, 2, 4])),
            ),
            (joint, membership(&[5], &[]), &[], Step::Conclude(set(&[1, 2, 4]))),
            (uncommitted, membership(&[1, 2, 4], &[]), &[], Step::Settle),
            (present(&[1, 2, 4], &[]), membership(&[1, 2, 4], &[]), &[], Step::Done),
            // The leader is removed and another voter stays.
            (
                present(&[1, 2, 3], &[4]),
                membership(&[2, 3, 4], &[]),
                &[3, 4],
                Step::HandOver(member(3)),
            ),
            // The only remaining voter is offline.
            (present(&[1, 2, 3], &[]), membership(&[3], &[]), &[2], Step::CatchUp(vec![member(3)])),
            // No current voter stays.
            (present(&[1], &[4]), membership(&[4], &[]), &[4], Step::Replace(set(&[4]))),
            // The reassignment was cancelled or has a new target.
            (present(&[1, 2, 3], &[4]), membership(&[1, 2, 3], &[]), &[4], Step::Remove(set(&[4]))),
            (present(&[1, 2, 3], &[4]), membership(&[1, 2, 5], &[]), &[4], Step::Remove(set(&[4]))),
            // A learner that is in the target stays a learner.
            (present(&[1, 2, 3], &[4]), membership(&[1, 2, 3], &[4]), &[], Step::Done),
            (
                present(&[1, 2, 3], &[4]),
                membership(&[1, 2, 4], &[3]),
                &[2, 4],
                Step::Replace(set(&[1, 2, 4])),
            ),
        ] {
            let caught_up: Vec<Member> = caught_up.iter().copied().map(member).collect();
            assert_eq!(
                next_step(&present, &wanted, member(1), &caught_up),
                expected,
                "{present:?}"
            );
        }
    }

    proptest! {
        /// If all replicas catch up, a group reaches any target membership from any starting membership and leader.
        #[test]
        fn membership_steps_converge_to_any_target(
            voters in prop::collection::btree_set(1..6_u64, 1..5),
            learners in prop::collection::btree_set(1..6_u64, 0..3),
            wanted in prop::collection::btree_set(1..6_u64, 1..5),
        ) {
            let ids = |of: &BTreeSet<u64>| of.iter().copied().collect::<Vec<u64>>();
            let learners: Vec<u64> = learners.difference(&voters).copied().collect();
            let mut present = present(&ids(&voters), &learners);
            let wanted = membership(&ids(&wanted), &[]);
            let mut leader = *present.members.voters.first().unwrap();
            for _ in 0..10 {
                let all = present.members.without(&Membership::default());
                let followers: Vec<Member> = all.into_iter().filter(|it| *it != leader).collect();
                match next_step(&present, &wanted, leader, &followers) {
                    Step::Done => break,
                    Step::Remove(some) => present.members.learners.retain(|it| !some.contains(it)),
                    Step::Add(some) => present.members.learners.extend(some),
                    Step::HandOver(successor) => {
                        prop_assert!(wanted.voters.contains(&successor));
                        leader = successor;
                    }
                    Step::Replace(new) => {
                        prop_assert!(new.iter().all(|it| present.members.has(it)), "new voters are already members");
                        present.members.learners.retain(|it| !new.contains(it));
                        present.members.voters = new;
                        leader = *present.members.voters.first().unwrap();
                    }
                    step @ (Step::Settle | Step::Conclude(_) | Step::CatchUp(_)) => {
                        prop_assert!(false, "{:?}", step);
                    }
                }
            }
            prop_assert_eq!(present.members, wanted);
        }
    }

    #[test]
    fn removed_leader_makes_no_further_membership_changes() {
        let [left, stays] = [1, 2].map(|node| Member::founder(NodeId(node)));
        let members = Membership::of_voters([stays]);
        let present =
            CurrentMembership { members: members.clone(), next: None, is_committed: true };
        assert_eq!(next_step(&present, &members, left, &[stays]), Step::Done);
        let again = Membership::of_voters([left, stays]);
        assert_eq!(next_step(&present, &again, left, &[stays]), Step::Settle);
    }
}
