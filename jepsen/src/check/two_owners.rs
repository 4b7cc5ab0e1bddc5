//! `two-owners` (L11): a partition must have at most one owner in each generation of a group. The
//! check covers both the partitions that members hold and the coordinator's target assignments.

use std::collections::HashMap;

use super::anomaly::{Evidence, Findings, Name};
use crate::history::{Key, Outcome};
use crate::index::{GroupBody, Index, OpId};

pub(super) fn check(index: &Index) -> Findings {
    let mut found = Findings::default();
    let mut owners: HashMap<(u32, u64, Key), (u32, OpId)> = HashMap::new();
    for act in index.groups.iter().filter(|act| index.op(act.op).outcome == Outcome::Ok) {
        let (generation, assignments): (_, Vec<(u32, &[Key])>) = match (&act.body, act.member) {
            (GroupBody::Hold { generation, assigned }, Some(member)) => {
                (*generation, vec![(member, assigned)])
            }
            (GroupBody::View { generation, members, .. }, _) => {
                let assignments = members.iter().map(|(member, keys)| (*member, keys.as_slice()));
                (*generation, assignments.collect())
            }
            _ => continue,
        };
        let Some(generation) = generation else { continue };
        for (member, key) in
            assignments.iter().flat_map(|(member, keys)| keys.iter().map(move |key| (member, key)))
        {
            let (owner, witness) =
                *owners.entry((act.group, generation, *key)).or_insert((*member, act.op));
            if owner != *member {
                let ops = [witness, act.op];
                found.add(index, Name::TwoOwners, Some(*key), &Evidence::ops(&ops), || {
                    let name = |member| index.names.name(member);
                    let group = name(act.group);
                    let first = name(owner);
                    let second = name(*member);
                    format!("generation {generation} of {group} assigns the partition to both {first} and {second}")
                });
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::model::builder::{HistoryBuilder, X, Y};

    #[test]
    fn two_members_may_not_own_one_partition_in_one_generation() {
        let history = HistoryBuilder::new().hold(0, "a", 3, &[X]).hold(1, "b", 3, &[X, Y]);
        assert_eq!(
            history.run_check(check),
            ["two-owners 0: generation 3 of g assigns the partition to both a and b"]
        );
    }

    #[test]
    fn coordinator_may_not_assign_a_partition_to_two_members() {
        let history = HistoryBuilder::new().view(3, &[("a", &[X]), ("b", &[X])], &[X]);
        assert_eq!(history.run_check(check).len(), 1);
    }

    #[test]
    fn partition_may_change_owner_between_generations() {
        let history =
            HistoryBuilder::new().hold(0, "a", 3, &[X]).hold(1, "b", 4, &[X]).hold(0, "a", 4, &[Y]);
        assert!(history.run_check(check).is_empty());
    }
}
