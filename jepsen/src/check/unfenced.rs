//! `unfenced` (L12): the coordinator must reject the heartbeats and commits of a fenced member.
//!
//! | protocol | an `ok` request is an anomaly if, before it began, |
//! |---|---|
//! | both | the member had acknowledged a newer generation than the request specifies, or had left |
//! | eager | any member had received a newer generation |
//! | cooperative | another member held, in a newer generation, a partition that the request commits |

use super::anomaly::{Found, Name, Proof};
use super::running_maxima::RunningMaxima;
use crate::history::{GroupProtocol, Key, Outcome};
use crate::index::{GroupAct, GroupBody, Index, OpId};

struct ObservedGenerations {
    /// By group and member: the generation the member has acknowledged.
    acknowledged: RunningMaxima<(u32, u32)>,
    /// By group: the highest generation that any member has received.
    heard: RunningMaxima<u32>,
    /// By group, partition and member: the generation in which the member held the partition.
    held: RunningMaxima<(u32, Key, u32)>,
    /// By group and member: 1 once the member has left.
    left: RunningMaxima<(u32, u32)>,
    members: Vec<u32>,
}

pub(super) fn check(index: &Index) -> Found {
    let mut found = Found::default();
    let known = known(index);
    for act in index.groups.iter().filter(|act| index.op(act.op).outcome == Outcome::Ok) {
        if let Some((by, what)) = fenced(index, &known, act) {
            let ops = [by, act.op];
            found.add(index, Name::Unfenced, None, &Proof::ops(&ops), || what);
        }
    }
    found
}

fn known(index: &Index) -> ObservedGenerations {
    let mut known = ObservedGenerations {
        acknowledged: RunningMaxima::new(),
        heard: RunningMaxima::new(),
        held: RunningMaxima::new(),
        left: RunningMaxima::new(),
        members: Vec::new(),
    };
    for act in index.groups.iter().filter(|act| index.op(act.op).outcome == Outcome::Ok) {
        let (Some(event), Some(member)) = (index.op(act.op).completed, act.member) else {
            continue;
        };
        known.members.push(member);
        let own = (act.group, member);
        if let Some(said) = act.said.filter(|_| matches!(act.body, GroupBody::Hold { .. })) {
            // A heartbeat acknowledges the generation that it specifies.
            known.acknowledged.tell(own, event, said, act.op);
        }
        match &act.body {
            GroupBody::Hold { generation: Some(generation), assigned } => {
                known.heard.tell(act.group, event, *generation, act.op);
                for key in assigned {
                    known.held.tell((act.group, *key, member), event, *generation, act.op);
                }
            }
            GroupBody::Leave => known.left.tell(own, event, 1, act.op),
            GroupBody::Hold { .. }
            | GroupBody::View { .. }
            | GroupBody::Commit { .. }
            | GroupBody::Committed { .. } => {}
        }
    }
    known.members.sort_unstable();
    known.members.dedup();
    ObservedGenerations {
        acknowledged: known.acknowledged.settle(),
        heard: known.heard.settle(),
        held: known.held.settle(),
        left: known.left.settle(),
        members: known.members,
    }
}

/// If `act` should have been rejected, returns the operation that proves it and a description.
fn fenced(index: &Index, known: &ObservedGenerations, act: &GroupAct) -> Option<(OpId, String)> {
    let member = act.member?;
    let began = index.op(act.op).invoked;
    let name = |number| index.names.name(number);
    let word = match act.body {
        GroupBody::Commit { .. } => "commit",
        GroupBody::Hold { .. } => "heartbeat",
        GroupBody::Leave | GroupBody::View { .. } | GroupBody::Committed { .. } => return None,
    };
    let who = format!("{}'s {word}", name(member));
    // A join specifies no generation, and is allowed for a member that has left.
    let said = act.said?;
    if let Some((_, by)) = known.left.before(&(act.group, member), began) {
        return Some((by, format!("{who} was accepted after the member had left")));
    }
    let newer = |floor: Option<(u64, OpId)>| floor.filter(|(generation, _)| *generation > said);
    if let Some((newest, by)) = newer(known.acknowledged.before(&(act.group, member), began)) {
        return Some((
            by,
            format!(
                "{who} in generation {said} was accepted after the member had acknowledged {newest}"
            ),
        ));
    }
    if index.header.protocol_of(name(act.group)) == GroupProtocol::Eager {
        let (newest, by) = newer(known.heard.before(&act.group, began))?;
        return Some((
            by,
            format!("{who} in generation {said} was accepted in generation {newest}"),
        ));
    }
    let GroupBody::Commit { offsets, .. } = &act.body else { return None };
    for (key, _) in offsets {
        for other in known.members.iter().filter(|other| **other != member) {
            if let Some((newest, by)) = newer(known.held.before(&(act.group, *key, *other), began))
            {
                let other = name(*other);
                let what = format!(
                    "{who} of partition {key} in generation {said} was accepted after {other} held it in {newest}"
                );
                return Some((by, what));
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::GroupProtocol;
    use crate::history::Kind::{Fail, Ok};
    use crate::history::{Membership, Operation};
    use crate::model::builder::{HistoryBuilder, X, Y};

    #[test]
    fn commit_for_a_reassigned_partition_must_be_fenced() {
        let tale = HistoryBuilder::new().hold(0, "a", 3, &[X]).hold(1, "b", 4, &[X]);
        assert_eq!(
            tale.clone().commit(0, Ok, ("a", 3), &[(X, 7)]).found(check),
            [
                "unfenced: a's commit of partition 0 in generation 3 was accepted after b held it in 4"
            ]
        );
        assert!(tale.clone().commit(0, Fail, ("a", 3), &[(X, 7)]).found(check).is_empty());
        assert!(tale.commit(0, Ok, ("a", 3), &[(Y, 7)]).found(check).is_empty());
    }

    #[test]
    fn an_eager_group_refuses_every_old_generation() {
        let mut tale = HistoryBuilder::new().hold(0, "a", 3, &[X]).hold(1, "b", 4, &[Y]);
        tale.header.eager_groups = ["another".to_owned()].into();
        assert!(tale.clone().commit(0, Ok, ("a", 3), &[(X, 7)]).found(check).is_empty());
        let mut named = tale.clone();
        named.header.eager_groups = ["g".to_owned()].into();
        tale.header.group_protocol = GroupProtocol::Eager;
        for tale in [tale, named] {
            assert_eq!(
                tale.commit(0, Ok, ("a", 3), &[(X, 7)]).found(check),
                ["unfenced: a's commit in generation 3 was accepted in generation 4"]
            );
        }
    }

    #[test]
    fn member_may_not_commit_below_its_acknowledged_generation() {
        let tale = HistoryBuilder::new().hold(0, "a", 3, &[X]).hold(0, "a", 4, &[X]);
        assert_eq!(tale.commit(0, Ok, ("a", 3), &[(X, 7)]).found(check).len(), 1);
    }

    #[test]
    fn member_that_left_must_be_fenced() {
        let left = Membership { group: "g".into(), member: "a".into(), ..Membership::default() };
        let tale = HistoryBuilder::new().hold(0, "a", 3, &[X]).op(0, Ok, Operation::Leave(left));
        assert_eq!(
            tale.commit(0, Ok, ("a", 3), &[(X, 7)]).found(check),
            ["unfenced: a's commit was accepted after the member had left"]
        );
    }

    #[test]
    fn previous_owner_may_commit_until_the_partition_is_reassigned() {
        let tale = HistoryBuilder::new().hold(0, "a", 3, &[X]).hold(1, "b", 4, &[Y]);
        assert!(tale.commit(0, Ok, ("a", 3), &[(X, 7)]).found(check).is_empty());
    }
}
