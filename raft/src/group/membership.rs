//! Membership changes. The leader compares the current membership with the target and takes one
//! step. No other state is kept, so any later leader resumes where the previous one stopped.
//!
//! | state of the group | step |
//! |---|---|
//! | in joint consensus (Raft §4.3) | [`Step::Conclude`]: switch to the new voter set |
//! | led by a removed replica, with another change pending | [`Step::Settle`]: leave the change to the next leader |
//! | has learners that are not in the target | [`Step::Remove`] them |
//! | lacks members of the target | [`Step::Add`] them as learners |
//! | has the target voters | [`Step::Settle`] until that is committed, then [`Step::Done`] |
//! | new members are lagging, or the target would have no live quorum | [`Step::CatchUp`]: wait |
//! | the leader is to be removed and another voter that may lead stays | [`Step::HandOver`] to that voter |
//! | the leader lacks records that another voter may have | [`Step::CatchUp`]: wait for that voter to lead |
//! | the leader's disk has stalled | [`Step::CatchUp`]: wait |
//! | an entry that a target voter lacks is damaged | [`Step::CatchUp`]: wait until it is healed, discarded or purged |
//! | all target members are ready | [`Step::Replace`] the voters, through joint consensus if more than one changes |
//!
//! A voter is removed in the same step that adds its replacement. The group never has fewer voters
//! than both the old and the new membership, and a failed voter is never removed without a live
//! replacement.

use super::handle::Group;
use super::outcome::ReadRefused;
use crate::adapter::config;
use crate::adapter::log_store::blocking;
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
    joint_voters: Option<BTreeSet<Member>>,
    is_committed: bool,
}

impl Membership {
    /// Creates a membership without learners.
    pub fn of_voters(voters: impl IntoIterator<Item = Member>) -> Self {
        Self { voters: voters.into_iter().collect(), learners: BTreeSet::new() }
    }

    /// Converts an openraft membership.
    pub(crate) fn from_raft(stored: &config::Membership) -> Self {
        Self {
            voters: stored.voter_ids().map(Member::from_raft_id).collect(),
            learners: stored.non_write_voter_ids().map(Member::from_raft_id).collect(),
        }
    }

    pub(crate) fn contains(&self, member: &Member) -> bool {
        self.voters.contains(member) || self.learners.contains(member)
    }

    /// Returns the members that are not in `other`.
    fn difference(&self, other: &Self) -> BTreeSet<Member> {
        self.voters
            .union(&self.learners)
            .filter(|member| !other.contains(member))
            .copied()
            .collect()
    }
}

/// Implements the table in the module documentation. `caught_up` lists the in-sync followers.
fn next_step(
    current: &CurrentMembership,
    target: &Membership,
    local: Member,
    caught_up: &[Member],
) -> Step {
    let CurrentMembership { members, joint_voters, is_committed } = current;
    if let Some(joint_voters) = joint_voters {
        if planted!(JointStays) {
            return Step::Done;
        }
        return Step::Conclude(joint_voters.clone());
    }
    if !members.contains(&local) && members != target {
        return Step::Settle;
    }
    let extra_learners: BTreeSet<Member> =
        members.learners.iter().filter(|member| !target.contains(member)).copied().collect();
    if !extra_learners.is_empty() {
        return Step::Remove(extra_learners);
    }
    if planted!(LeavesFirst) {
        let retained = &members.voters & &target.voters;
        if (1..members.voters.len()).contains(&retained.len()) {
            return Step::Replace(retained);
        }
    }
    let missing = target.difference(members);
    if !missing.is_empty() {
        return Step::Add(missing);
    }
    if members.voters == target.voters {
        return if *is_committed { Step::Done } else { Step::Settle };
    }
    let is_behind =
        |member: &&Member| !members.voters.contains(member) && !caught_up.contains(member);
    let behind: Vec<Member> = target.voters.iter().filter(is_behind).copied().collect();
    if !behind.is_empty() {
        return Step::CatchUp(behind);
    }
    // Entering joint consensus without a live quorum of the new voters would stall the group, and
    // cannot be undone.
    let is_unavailable = |member: &&Member| **member != local && !caught_up.contains(member);
    let unavailable: Vec<Member> = target.voters.iter().filter(is_unavailable).copied().collect();
    if 2 * unavailable.len() >= target.voters.len() {
        return Step::CatchUp(unavailable);
    }
    let is_successor =
        |member: &&Member| members.voters.contains(member) && caught_up.contains(member);
    if !target.voters.contains(&local)
        && let Some(successor) = target.voters.iter().find(is_successor)
    {
        return Step::HandOver(*successor);
    }
    Step::Replace(target.voters.clone())
}

/// The reason why a step towards a membership has not completed.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// This replica does not lead, or could not confirm that it does.
    #[error(transparent)]
    NotLeading(ReadRefused),
    /// The successor has not taken over.
    #[error("leadership transfer failed: {0:?}")]
    Transfer(ReadRefused),
    /// openraft has rejected the change, or has stopped.
    #[error(transparent)]
    Rejected(Box<dyn std::error::Error + Send + Sync>),
    /// The change may still be committed.
    #[error("the membership change was not committed by the deadline")]
    TimedOut,
}

impl Group {
    /// Takes one step towards the membership `target` if this replica is leader, and returns that
    /// step. On return, the step has either completed or has an unknown outcome, which the next
    /// call resolves. The future is boxed to reduce compile time, as in `Node`.
    pub fn step_towards<'a>(
        &'a self,
        target: &'a Membership,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Step, StepError>> {
        async move {
            if !matches!(self.role(), Role::Leading { .. }) {
                return Err(StepError::NotLeading(ReadRefused::NotLeader {
                    leader: self.leader(),
                }));
            }
            let (mut step, planned_from) = self.plan(target);
            if let Step::Replace(voters) = &step
                && let Some(blocked) = self.blocked_by_damage(voters).await
            {
                step = Step::CatchUp(vec![blocked]);
            }
            let ids = |members: &BTreeSet<Member>| {
                members.iter().map(|member| member.raft_id()).collect()
            };
            let changes = match &step {
                // A deposed leader may not know that the membership has changed, so confirm
                // leadership first.
                Step::Done => {
                    let confirmed = self.linearize(deadline).await;
                    return confirmed.map(|_| step).map_err(StepError::NotLeading);
                }
                Step::Settle | Step::CatchUp(_) => return Ok(step),
                Step::HandOver(successor) => {
                    let result = self.transfer_leader(successor.node).await;
                    return result.map(|()| step).map_err(StepError::Transfer);
                }
                Step::Add(learners) => {
                    let node = |member: &Member| (member.raft_id(), EmptyNode::default());
                    ChangeMembers::AddNodes(learners.iter().map(node).collect())
                }
                Step::Remove(members) => ChangeMembers::RemoveNodes(ids(members)),
                Step::Conclude(voters) | Step::Replace(voters) => {
                    ChangeMembers::ReplaceAllVoters(ids(voters))
                }
            };
            // Without a lease, openraft rejects the change, and that error is returned below.
            drop(self.renew_lease(deadline).await);
            // The change has no effect if the membership has changed since it was planned.
            let preconditions =
                [Precondition::LastMembershipLogId { last_membership_log_id: planned_from }];
            let keeps_old_voters = !target.learners.is_empty();
            let change = self.inner.raft.call(|raft| async move {
                raft.change_membership_if(changes, keeps_old_voters, preconditions).await
            });
            match timeout_at(deadline, change).await {
                Ok(Ok(_)) => Ok(step),
                Ok(Err(error)) => Err(StepError::Rejected(error.into())),
                Err(_elapsed) => Err(StepError::TimedOut),
            }
        }
        .boxed()
    }

    /// Returns the step that [`Group::step_towards`] would take now.
    pub fn next_step(&self, target: &Membership) -> Step {
        self.plan(target).0
    }

    /// Returns the next step and the log id of the membership from which it was derived.
    fn plan(&self, target: &Membership) -> (Step, Option<config::LogId>) {
        let (current, log_id) = self.current_membership();
        let followers = self.replicas().unwrap_or_default();
        // During a repair, a caught-up voter with wrong records counts towards the quorum.
        // Otherwise the one correct replica of three could never replace the other two. Such a
        // voter must not succeed the leader, so this applies only if the leader stays.
        let leader_stays = target.voters.contains(&self.inner.member);
        let is_repairing = leader_stays && !self.inner.differences().condemned.is_empty();
        let caught_up: Vec<Member> = followers
            .iter()
            .filter(|follower| {
                follower.in_sync || (is_repairing && follower.voter && self.is_caught_up(follower))
            })
            .map(|replica| replica.member)
            .collect();
        let mut step = next_step(&current, target, self.inner.member, &caught_up);
        if matches!(step, Step::HandOver(_)) {
            let may_succeed = |member: &&Member| {
                followers.iter().any(|it| it.member == **member && self.may_succeed(it))
            };
            step = match target.voters.iter().find(may_succeed) {
                Some(successor) => Step::HandOver(*successor),
                None => Step::Replace(target.voters.clone()),
            };
        }
        // Wait while this leader's disk is stalled, because the plan counts the leader towards the
        // quorums of joint consensus.
        if matches!(step, Step::Replace(_)) && self.is_stalled() {
            return (Step::CatchUp(vec![self.inner.member]), log_id);
        }
        // A replaced voter deletes its files, which may be the last copy of the missing records.
        if matches!(step, Step::Replace(_))
            && self.missing_records().is_some_and(|missing| !missing.is_lost_everywhere())
        {
            return (Step::CatchUp(vec![self.inner.member]), log_id);
        }
        (step, log_id)
    }

    /// Verifies the entries that the caught-up members of `voters` still lack, and returns the
    /// voter that is furthest behind if any entry is damaged. The damage may be undetected so far,
    /// and a quorum that needs that voter would never commit again.
    async fn blocked_by_damage(&self, voters: &BTreeSet<Member>) -> Option<Member> {
        let followers = self.replicas()?.into_iter();
        let counted = followers.filter(|it| voters.contains(&it.member) && self.is_caught_up(it));
        let slowest = counted.min_by_key(|follower| follower.matching)?;
        let (log, first) = (self.log().clone(), slowest.matching?.next());
        let end = log.state().last?.index.next();
        let verified = blocking(move || log.verify(first..end)).await;
        (verified.is_err() || self.log().hole_from(first).is_some()).then_some(slowest.member)
    }

    /// Returns the newest membership in the log and its log id.
    fn current_membership(&self) -> (CurrentMembership, Option<config::LogId>) {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let stored = &metrics.membership_config;
        let membership = stored.membership();
        let members =
            |ids: &BTreeSet<u64>| ids.iter().map(|id| Member::from_raft_id(*id)).collect();
        let log_id = *stored.log_id();
        let joint_voters = match membership.get_joint_config().as_slice() {
            [_, .., newest] => Some(members(newest)),
            [] | [_] => None,
        };
        let current = CurrentMembership {
            members: Membership::from_raft(membership),
            joint_voters,
            is_committed: log_id <= metrics.local_committed,
        };
        (current, log_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;
    use proptest::prelude::*;

    fn set(ids: &[u64]) -> BTreeSet<Member> {
        ids.iter().map(|id| Member::initial(NodeId(*id))).collect()
    }

    fn membership(voters: &[u64], learners: &[u64]) -> Membership {
        Membership { voters: set(voters), learners: set(learners) }
    }

    fn committed(voters: &[u64], learners: &[u64]) -> CurrentMembership {
        CurrentMembership {
            members: membership(voters, learners),
            joint_voters: None,
            is_committed: true,
        }
    }

    #[test]
    fn next_membership_step_depends_on_the_current_configuration() {
        let member = |id| Member::initial(NodeId(id));
        let joint = CurrentMembership {
            joint_voters: Some(set(&[1, 2, 4])),
            ..committed(&[1, 2, 3, 4], &[])
        };
        let uncommitted = CurrentMembership { is_committed: false, ..committed(&[1, 2, 4], &[]) };
        for (current, target, caught_up, expected) in [
            (
                committed(&[1, 2, 3], &[]),
                membership(&[1, 2, 4], &[]),
                &[2, 3][..],
                Step::Add(set(&[4])),
            ),
            (
                committed(&[1, 2, 3], &[4]),
                membership(&[1, 2, 4], &[]),
                &[2, 3],
                Step::CatchUp(vec![member(4)]),
            ),
            (
                committed(&[1, 2, 3], &[4]),
                membership(&[1, 2, 4], &[]),
                &[4],
                Step::Replace(set(&[1, 2, 4])),
            ),
            (joint, membership(&[5], &[]), &[], Step::Conclude(set(&[1, 2, 4]))),
            (uncommitted, membership(&[1, 2, 4], &[]), &[], Step::Settle),
            (committed(&[1, 2, 4], &[]), membership(&[1, 2, 4], &[]), &[], Step::Done),
            // The leader is removed and another voter stays.
            (
                committed(&[1, 2, 3], &[4]),
                membership(&[2, 3, 4], &[]),
                &[3, 4],
                Step::HandOver(member(3)),
            ),
            // The only remaining voter is offline.
            (
                committed(&[1, 2, 3], &[]),
                membership(&[3], &[]),
                &[2],
                Step::CatchUp(vec![member(3)]),
            ),
            // No current voter stays.
            (committed(&[1], &[4]), membership(&[4], &[]), &[4], Step::Replace(set(&[4]))),
            // The reassignment was cancelled or has a new target.
            (
                committed(&[1, 2, 3], &[4]),
                membership(&[1, 2, 3], &[]),
                &[4],
                Step::Remove(set(&[4])),
            ),
            (
                committed(&[1, 2, 3], &[4]),
                membership(&[1, 2, 5], &[]),
                &[4],
                Step::Remove(set(&[4])),
            ),
            // A learner that is in the target stays a learner.
            (committed(&[1, 2, 3], &[4]), membership(&[1, 2, 3], &[4]), &[], Step::Done),
            (
                committed(&[1, 2, 3], &[4]),
                membership(&[1, 2, 4], &[3]),
                &[2, 4],
                Step::Replace(set(&[1, 2, 4])),
            ),
        ] {
            let caught_up: Vec<Member> = caught_up.iter().copied().map(member).collect();
            assert_eq!(
                next_step(&current, &target, member(1), &caught_up),
                expected,
                "{current:?}"
            );
        }
    }

    proptest! {
        /// If all replicas catch up, a group reaches any target membership from any starting
        /// membership and leader.
        #[test]
        fn membership_steps_converge_to_any_target(
            voters in prop::collection::btree_set(1..6_u64, 1..5),
            learners in prop::collection::btree_set(1..6_u64, 0..3),
            target in prop::collection::btree_set(1..6_u64, 1..5),
        ) {
            let ids = |nodes: &BTreeSet<u64>| nodes.iter().copied().collect::<Vec<u64>>();
            let learners: Vec<u64> = learners.difference(&voters).copied().collect();
            let mut current = committed(&ids(&voters), &learners);
            let target = membership(&ids(&target), &[]);
            let mut leader = *current.members.voters.first().unwrap();
            for _ in 0..10 {
                let all = current.members.difference(&Membership::default());
                let followers: Vec<Member> = all.into_iter().filter(|it| *it != leader).collect();
                match next_step(&current, &target, leader, &followers) {
                    Step::Done => break,
                    Step::Remove(members) => current.members.learners.retain(|it| !members.contains(it)),
                    Step::Add(members) => current.members.learners.extend(members),
                    Step::HandOver(successor) => {
                        prop_assert!(target.voters.contains(&successor));
                        leader = successor;
                    }
                    Step::Replace(new) => {
                        prop_assert!(new.iter().all(|it| current.members.contains(it)), "new voters are already members");
                        current.members.learners.retain(|it| !new.contains(it));
                        current.members.voters = new;
                        leader = *current.members.voters.first().unwrap();
                    }
                    step @ (Step::Settle | Step::Conclude(_) | Step::CatchUp(_)) => {
                        prop_assert!(false, "{:?}", step);
                    }
                }
            }
            prop_assert_eq!(current.members, target);
        }
    }

    #[test]
    fn removed_leader_makes_no_further_membership_changes() {
        let [removed, remaining] = [1, 2].map(|node| Member::initial(NodeId(node)));
        let members = Membership::of_voters([remaining]);
        let current =
            CurrentMembership { members: members.clone(), joint_voters: None, is_committed: true };
        assert_eq!(next_step(&current, &members, removed, &[remaining]), Step::Done);
        let rejoined = Membership::of_voters([removed, remaining]);
        assert_eq!(next_step(&current, &rejoined, removed, &[remaining]), Step::Settle);
    }
}
