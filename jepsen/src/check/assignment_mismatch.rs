//! `assignment-mismatch` (L11): the partitions that a member holds in a generation must be a subset of its target
//! assignment in that generation. It may hold fewer, because other members may not have released theirs yet.
//!
//! The check skips members that the coordinator does not know or no longer knows. Their partitions are reassigned in
//! the next generation.

use std::collections::HashMap;

use super::anomaly::{Found, Name, Proof};
use crate::history::{Key, Outcome};
use crate::index::{GroupAct, GroupBody, Index, OpId};

/// A description of a group by its coordinator: the operation, and the target assignment of each member.
type GroupObservation<'a> = (OpId, &'a [(u32, Vec<Key>)]);

pub(super) fn check(index: &Index) -> Found {
    let mut found = Found::default();
    let acts = || index.groups.iter().filter(|act| index.op(act.op).outcome == Outcome::Ok);
    let mut meant: HashMap<(u32, u64), Vec<GroupObservation<'_>>> = HashMap::new();
    for (generation, view) in acts().filter_map(view) {
        meant.entry(generation).or_default().push(view);
    }
    for act in acts() {
        let (GroupBody::Hold { generation: Some(generation), assigned }, Some(member)) =
            (&act.body, act.member)
        else {
            continue;
        };
        for (by, members) in meant.get(&(act.group, *generation)).into_iter().flatten() {
            let own = members.iter().find(|(name, _)| *name == member).map(|(_, keys)| keys);
            for key in assigned.iter().filter(|key| own.is_some_and(|own| !own.contains(key))) {
                let ops = [*by, act.op];
                found.add(index, Name::AssignmentMismatch, Some(*key), &Proof::ops(&ops), || {
                    let member = index.names.name(member);
                    format!(
                        "{member} holds the partition in generation {generation}, outside its target assignment"
                    )
                });
            }
        }
    }
    found
}

fn view(act: &GroupAct) -> Option<((u32, u64), GroupObservation<'_>)> {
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
        let tale = HistoryBuilder::new().view(3, &[("a", &[X]), ("b", &[Y])], &[X, Y]).hold(
            0,
            "a",
            3,
            &[X, Y],
        );
        assert_eq!(
            tale.found(check),
            [
                "assignment-mismatch 1: a holds the partition in generation 3, outside its target assignment"
            ]
        );
    }

    #[test]
    fn member_absent_from_the_coordinator_view_is_not_a_mismatch() {
        let tale = HistoryBuilder::new().hold(0, "a", 3, &[X]).view(3, &[("b", &[Y])], &[X, Y]);
        assert!(tale.found(check).is_empty());
    }

    #[test]
    fn member_may_own_fewer_partitions_or_more_in_an_older_generation() {
        let tale = HistoryBuilder::new()
            .view(3, &[("a", &[X]), ("b", &[Y])], &[X, Y])
            .hold(0, "a", 3, &[])
            .hold(0, "a", 2, &[X, Y]);
        assert!(tale.found(check).is_empty());
    }
}
