//! Changing the members of a group. The leader compares the current members with the target members, and
//! takes one step; nothing else is remembered, so any later leader carries on where the last one stopped.
//!
//! | the group | step |
//! |---|---|
//! | is between two sets of voters (joint consensus, Raft §4.3) | [`Step::Conclude`]: the newer set alone |
//! | is led by a replica that has left it, and is to change again | [`Step::Settle`]: that is for the next leader |
//! | has members that nobody wants and that do not vote | [`Step::Remove`] them |
//! | lacks members | [`Step::Add`] them, without a vote |
//! | has the voters that it should | [`Step::Settle`] until that is committed, then [`Step::Done`] |
//! | has new members that lack records, or would have no working majority | [`Step::CatchUp`]: wait |
//! | is led by a replica that is to go, beside one that stays | [`Step::HandOver`] to that one |
//! | has everybody it needs | [`Step::Replace`] the voters, in one joint step |
//!
//! A voter leaves in the very step in which its successor comes: at no time has the group fewer voters than before or
//! after, and a voter that is gone never leaves without one that is there.

use crate::adapter::config;
use crate::group::Group;
use crate::{Member, Role};
use futures::future::{BoxFuture, FutureExt};
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::impls::EmptyNode;
use openraft::raft::Precondition;
use std::collections::BTreeSet;
use storage::planted;
use tokio::time::{Instant, timeout_at};

/// The members that a group has, or is to have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Membership {
    /// Those that vote.
    pub voters: BTreeSet<Member>,
    /// Those that only follow.
    pub learners: BTreeSet<Member>,
}

/// What comes next on the way to a membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Nothing: the group has it.
    Done,
    /// Wait until the last change is committed.
    Settle,
    /// Make the newer of two sets of voters the only one.
    Conclude(BTreeSet<Member>),
    /// Remove members that do not vote.
    Remove(BTreeSet<Member>),
    /// Add members that do not vote yet.
    Add(BTreeSet<Member>),
    /// Wait until these have what is committed.
    CatchUp(Vec<Member>),
    /// Let a replica lead that stays.
    HandOver(Member),
    /// Make these the voters.
    Replace(BTreeSet<Member>),
}

/// The membership of a group as its log says it.
#[derive(Debug, Clone, Default)]
struct Present {
    members: Membership,
    /// The newer of two sets of voters, between two.
    next: Option<BTreeSet<Member>>,
    is_committed: bool,
}

impl Membership {
    /// A group of voters only.
    pub fn of_voters(voters: impl IntoIterator<Item = Member>) -> Self {
        Self { voters: voters.into_iter().collect(), learners: BTreeSet::new() }
    }

    /// The members that openraft names.
    pub(crate) fn of(stored: &config::Membership) -> Self {
        Self {
            voters: stored.voter_ids().map(Member::of).collect(),
            learners: stored.learner_ids().map(Member::of).collect(),
        }
    }

    pub(crate) fn has(&self, member: &Member) -> bool {
        self.voters.contains(member) || self.learners.contains(member)
    }

    /// The members that another membership does not have.
    fn without(&self, other: &Self) -> BTreeSet<Member> {
        self.voters.union(&self.learners).filter(|member| !other.has(member)).copied().collect()
    }
}

/// The table above. `caught_up` are the followers that have what is committed.
fn next_step(present: &Present, wanted: &Membership, us: Member, caught_up: &[Member]) -> Step {
    let Present { members, next, is_committed } = present;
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
    // A joint step that the new voters cannot commit stops the group, and cannot be taken back.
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
    /// Takes one step towards a membership, if this replica leads; says which. The step is over when this returns, or
    /// is not known to be: then the next call sees what became of it. Boxed for the reason that `Node` tells.
    pub fn approach<'a>(
        &'a self,
        wanted: &'a Membership,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Step, String>> {
        async move {
            if !matches!(self.role(), Role::Leading { .. }) {
                return Err("another replica leads".to_owned());
            }
            let (step, as_of) = self.plan(wanted);
            let ids = |members: &BTreeSet<Member>| {
                members.iter().map(|member| member.raft_id()).collect()
            };
            let changes = match &step {
                // One that was deposed may not know that the group has other members by now.
                Step::Done => {
                    let confirmed = self.linearize(deadline).await;
                    return confirmed.map(|_| step).map_err(|why| why.to_string());
                }
                Step::Settle | Step::CatchUp(_) => return Ok(step),
                Step::HandOver(successor) => {
                    let asked = self.transfer_leader(successor.node).await;
                    return asked
                        .map(|()| step)
                        .map_err(|why| format!("the leadership stays: {why:?}"));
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
            // Without a lease openraft refuses the change, and says so below.
            drop(self.renew_lease(deadline).await);
            // Planned from a membership that is no more, it changes nothing.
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
                    Err("the change of members was not committed by the deadline".into())
                }
            }
        }
        .boxed()
    }

    /// What [`Group::approach`] would do now.
    pub fn next_step(&self, wanted: &Membership) -> Step {
        self.plan(wanted).0
    }

    /// The next step, and where the membership stands from which it follows.
    fn plan(&self, wanted: &Membership) -> (Step, Option<config::LogId>) {
        let (present, as_of) = self.present();
        let followers = self.replicas().unwrap_or_default();
        let in_sync = followers.iter().filter(|replica| replica.in_sync);
        let caught_up: Vec<Member> = in_sync.map(|replica| replica.member).collect();
        (next_step(&present, wanted, self.inner.member, &caught_up), as_of)
    }

    /// The members as of the newest membership in the log, and where that stands.
    fn present(&self) -> (Present, Option<config::LogId>) {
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
        let present = Present {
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

    fn present(voters: &[u64], learners: &[u64]) -> Present {
        Present { members: membership(voters, learners), next: None, is_committed: true }
    }

    #[test]
    fn each_step_follows_from_what_the_group_has() {
        let member = |id| Member::founder(NodeId(id));
        let joint = Present { next: Some(set(&[1, 2, 4])), ..present(&[1, 2, 3, 4], &[]) };
        let uncommitted = Present { is_committed: false, ..present(&[1, 2, 4], &[]) };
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
            // The leader goes, one of the others stays.
            (
                present(&[1, 2, 3], &[4]),
                membership(&[2, 3, 4], &[]),
                &[3, 4],
                Step::HandOver(member(3)),
            ),
            // The only one that is to stay is away.
            (present(&[1, 2, 3], &[]), membership(&[3], &[]), &[2], Step::CatchUp(vec![member(3)])),
            // Nobody stays.
            (present(&[1], &[4]), membership(&[4], &[]), &[4], Step::Replace(set(&[4]))),
            // The move was called off, or goes elsewhere now.
            (present(&[1, 2, 3], &[4]), membership(&[1, 2, 3], &[]), &[4], Step::Remove(set(&[4]))),
            (present(&[1, 2, 3], &[4]), membership(&[1, 2, 5], &[]), &[4], Step::Remove(set(&[4]))),
            // Whoever only follows goes on to.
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
        /// A cluster whose replicas all catch up comes to any membership, whoever leads and whatever came before.
        #[test]
        fn every_membership_is_reached(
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
                        prop_assert!(new.iter().all(|it| present.members.has(it)), "they follow already");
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
    fn a_leader_that_has_left_its_group_changes_nothing_more() {
        let [left, stays] = [1, 2].map(|node| Member::founder(NodeId(node)));
        let members = Membership::of_voters([stays]);
        let present = Present { members: members.clone(), next: None, is_committed: true };
        assert_eq!(next_step(&present, &members, left, &[stays]), Step::Done);
        let again = Membership::of_voters([left, stays]);
        assert_eq!(next_step(&present, &again, left, &[stays]), Step::Settle);
    }
}
