//! `unfenced` (L12): the coordinator must reject the heartbeats and commits of a fenced member.
//!
//! | protocol | an `ok` request is an anomaly if, before it began, |
//! |---|---|
//! | both | the member had acknowledged a newer generation than the request specifies, or had left |
//! | eager | any member had received a newer generation |
//! | cooperative | another member held, in a newer generation, a partition that the request commits |

use super::anomaly::{Evidence, Findings, Name};
use super::running_maxima::RunningMaxima;
use crate::history::{GroupProtocol, Key, Outcome};
use crate::index::{GroupBody, GroupOp, Index, OpId};

struct ObservedGenerations {
    /// By group and member: the generation the member has acknowledged.
    acknowledged: RunningMaxima<(u32, u32)>,
    /// By group: the highest generation that any member has received.
    received: RunningMaxima<u32>,
    /// By group, partition and member: the generation in which the member held the partition.
    held: RunningMaxima<(u32, Key, u32)>,
    /// By group and member: 1 once the member has left.
    left: RunningMaxima<(u32, u32)>,
    members: Vec<u32>,
}

pub(super) fn check(index: &Index) -> Findings {
    let mut found = Findings::default();
    let observed = observed_generations(index);
    for act in index.groups.iter().filter(|act| index.op(act.op).outcome == Outcome::Ok) {
        if let Some((witness, description)) = fencing_violation(index, &observed, act) {
            let ops = [witness, act.op];
            found.add(index, Name::Unfenced, None, &Evidence::ops(&ops), || description);
        }
    }
    found
}

fn observed_generations(index: &Index) -> ObservedGenerations {
    let mut observed = ObservedGenerations {
        acknowledged: RunningMaxima::new(),
        received: RunningMaxima::new(),
        held: RunningMaxima::new(),
        left: RunningMaxima::new(),
        members: Vec::new(),
    };
    for act in index.groups.iter().filter(|act| index.op(act.op).outcome == Outcome::Ok) {
        let (Some(event), Some(member)) = (index.op(act.op).completed, act.member) else {
            continue;
        };
        observed.members.push(member);
        let member_key = (act.group, member);
        if let Some(claimed) = act.said.filter(|_| matches!(act.body, GroupBody::Hold { .. })) {
            // A heartbeat acknowledges the generation that it specifies.
            observed.acknowledged.record(member_key, event, claimed, act.op);
        }
        match &act.body {
            GroupBody::Hold { generation: Some(generation), assigned } => {
                observed.received.record(act.group, event, *generation, act.op);
                for key in assigned {
                    observed.held.record((act.group, *key, member), event, *generation, act.op);
                }
            }
            GroupBody::Leave => observed.left.record(member_key, event, 1, act.op),
            GroupBody::Hold { .. }
            | GroupBody::View { .. }
            | GroupBody::Commit { .. }
            | GroupBody::Committed { .. } => {}
        }
    }
    observed.members.sort_unstable();
    observed.members.dedup();
    ObservedGenerations {
        acknowledged: observed.acknowledged.finish(),
        received: observed.received.finish(),
        held: observed.held.finish(),
        left: observed.left.finish(),
        members: observed.members,
    }
}

/// If `act` should have been rejected, returns the operation that proves it and a description.
fn fencing_violation(
    index: &Index,
    observed: &ObservedGenerations,
    act: &GroupOp,
) -> Option<(OpId, String)> {
    let member = act.member?;
    let invoked = index.op(act.op).invoked;
    let name = |id| index.names.name(id);
    let kind = match act.body {
        GroupBody::Commit { .. } => "commit",
        GroupBody::Hold { .. } => "heartbeat",
        GroupBody::Leave | GroupBody::View { .. } | GroupBody::Committed { .. } => return None,
    };
    let request = format!("{}'s {kind}", name(member));
    // A join specifies no generation, and is allowed for a member that has left.
    let claimed = act.said?;
    if let Some((_, witness)) = observed.left.max_before(&(act.group, member), invoked) {
        return Some((witness, format!("{request} was accepted after the member had left")));
    }
    let newer =
        |highest: Option<(u64, OpId)>| highest.filter(|(generation, _)| *generation > claimed);
    if let Some((newest, witness)) =
        newer(observed.acknowledged.max_before(&(act.group, member), invoked))
    {
        return Some((
            witness,
            format!(
                "{request} in generation {claimed} was accepted after the member had acknowledged {newest}"
            ),
        ));
    }
    if index.header.protocol_of(name(act.group)) == GroupProtocol::Eager {
        let (newest, witness) = newer(observed.received.max_before(&act.group, invoked))?;
        return Some((
            witness,
            format!("{request} in generation {claimed} was accepted in generation {newest}"),
        ));
    }
    let GroupBody::Commit { offsets, .. } = &act.body else { return None };
    for (key, _) in offsets {
        for other in observed.members.iter().filter(|other| **other != member) {
            if let Some((newest, witness)) =
                newer(observed.held.max_before(&(act.group, *key, *other), invoked))
            {
                let other = name(*other);
                let description = format!(
                    "{request} of partition {key} in generation {claimed} was accepted after {other} held it in {newest}"
                );
                return Some((witness, description));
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
        let history = HistoryBuilder::new().hold(0, "a", 3, &[X]).hold(1, "b", 4, &[X]);
        assert_eq!(
            history.clone().commit(0, Ok, ("a", 3), &[(X, 7)]).run_check(check),
            [
                "unfenced: a's commit of partition 0 in generation 3 was accepted after b held it in 4"
            ]
        );
        assert!(history.clone().commit(0, Fail, ("a", 3), &[(X, 7)]).run_check(check).is_empty());
        assert!(history.commit(0, Ok, ("a", 3), &[(Y, 7)]).run_check(check).is_empty());
    }

    #[test]
    fn eager_group_rejects_every_old_generation() {
        let mut history = HistoryBuilder::new().hold(0, "a", 3, &[X]).hold(1, "b", 4, &[Y]);
        history.header.eager_groups = ["another".to_owned()].into();
        assert!(history.clone().commit(0, Ok, ("a", 3), &[(X, 7)]).run_check(check).is_empty());
        let mut named = history.clone();
        named.header.eager_groups = ["g".to_owned()].into();
        history.header.group_protocol = GroupProtocol::Eager;
        for history in [history, named] {
            assert_eq!(
                history.commit(0, Ok, ("a", 3), &[(X, 7)]).run_check(check),
                ["unfenced: a's commit in generation 3 was accepted in generation 4"]
            );
        }
    }

    #[test]
    fn member_may_not_commit_below_its_acknowledged_generation() {
        let history = HistoryBuilder::new().hold(0, "a", 3, &[X]).hold(0, "a", 4, &[X]);
        assert_eq!(history.commit(0, Ok, ("a", 3), &[(X, 7)]).run_check(check).len(), 1);
    }

    #[test]
    fn member_that_left_must_be_fenced() {
        let left = Membership { group: "g".into(), member: "a".into(), ..Membership::default() };
        let history = HistoryBuilder::new().hold(0, "a", 3, &[X]).op(0, Ok, Operation::Leave(left));
        assert_eq!(
            history.commit(0, Ok, ("a", 3), &[(X, 7)]).run_check(check),
            ["unfenced: a's commit was accepted after the member had left"]
        );
    }

    #[test]
    fn previous_owner_may_commit_until_the_partition_is_reassigned() {
        let history = HistoryBuilder::new().hold(0, "a", 3, &[X]).hold(1, "b", 4, &[Y]);
        assert!(history.commit(0, Ok, ("a", 3), &[(X, 7)]).run_check(check).is_empty());
    }
}
