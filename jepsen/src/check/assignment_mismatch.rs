//! `assignment-mismatch` (L11): the partitions that a member holds in a generation must be a subset
//! of its target assignment in that generation. It may hold fewer, because other members may not
//! have released theirs yet.
//!
//! The check skips members that the coordinator does not know or no longer knows. Their partitions
//! are reassigned in the next generation.

use std::collections::HashMap;

use super::anomaly::{Evidence, Findings, Name};
use crate::history::{Key, Outcome};
use crate::index::{GroupBody, GroupOp, Index, OpId};

/// A description of a group by its coordinator: the operation, and the target assignment of each
/// member.
type GroupObservation<'a> = (OpId, &'a [(u32, Vec<Key>)]);

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    let ok_ops = || index.groups.iter().filter(|act| index.op(act.op).outcome == Outcome::Ok);
    let mut targets: HashMap<(u32, u64), Vec<GroupObservation<'_>>> = HashMap::new();
    for (generation, view) in ok_ops().filter_map(group_view) {
        targets.entry(generation).or_default().push(view);
    }
    for act in ok_ops() {
        let (GroupBody::Hold { generation: Some(generation), assigned }, Some(member)) =
            (&act.body, act.member)
        else {
            continue;
        };
        for (view_op, members) in targets.get(&(act.group, *generation)).into_iter().flatten() {
            let target = members.iter().find(|(name, _)| *name == member).map(|(_, keys)| keys);
            for key in
                assigned.iter().filter(|key| target.is_some_and(|target| !target.contains(key)))
            {
                let ops = [*view_op, act.op];
                findings.add(index, Name::AssignmentMismatch, Some(*key), &Evidence::ops(&ops), || {
                    let member = index.names.name(member);
                    format!(
                        "{member} holds the partition in generation {generation}, outside its target assignment"
                    )
                });
            }
        }
    }
    findings
}

fn group_view(act: &GroupOp) -> Option<((u32, u64), GroupObservation<'_>)> {
    let GroupBody::View { generation: Some(generation), members, .. } = &act.body else {
        return None;
    };
    Some(((act.group, *generation), (act.op, members)))
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::model::builder::{HistoryBuilder, X, Y};

    #[test]
    fn member_may_not_own_a_partition_assigned_to_another() {
        let history = HistoryBuilder::new().view(3, &[("a", &[X]), ("b", &[Y])], &[X, Y]).hold(
            0,
            "a",
            3,
            &[X, Y],
        );
        assert_eq!(
            history.run_check(check),
            [
                "assignment-mismatch 1: a holds the partition in generation 3, outside its target assignment"
            ]
        );
    }

    #[test]
    fn member_absent_from_the_coordinator_view_is_not_a_mismatch() {
        let history = HistoryBuilder::new().hold(0, "a", 3, &[X]).view(3, &[("b", &[Y])], &[X, Y]);
        assert!(history.run_check(check).is_empty());
    }

    #[test]
    fn member_may_own_fewer_partitions_or_more_in_an_older_generation() {
        let history = HistoryBuilder::new()
            .view(3, &[("a", &[X]), ("b", &[Y])], &[X, Y])
            .hold(0, "a", 3, &[])
            .hold(0, "a", 2, &[X, Y]);
        assert!(history.run_check(check).is_empty());
    }
}
