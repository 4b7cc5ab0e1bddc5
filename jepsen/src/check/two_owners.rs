//! `two-owners` (L11): a partition must have at most one owner in each generation of a group. The check covers both the
//! partitions that members hold and the coordinator's target assignments.

use std::collections::HashMap;

use super::anomaly::{Found, Name, Proof};
use crate::history::{Key, Outcome};
use crate::index::{GroupBody, Index, OpId};

pub(super) fn check(index: &Index) -> Found {
    let mut found = Found::default();
    let mut owners: HashMap<(u32, u64, Key), (u32, OpId)> = HashMap::new();
    for act in index.groups.iter().filter(|act| index.op(act.op).outcome == Outcome::Ok) {
        let (generation, owned): (_, Vec<(u32, &[Key])>) = match (&act.body, act.member) {
            (GroupBody::Hold { generation, assigned }, Some(member)) => {
                (*generation, vec![(member, assigned)])
            }
            (GroupBody::View { generation, members, .. }, _) => {
                let owned = members.iter().map(|(member, keys)| (*member, keys.as_slice()));
                (*generation, owned.collect())
            }
            _ => continue,
        };
        let Some(generation) = generation else { continue };
        for (member, key) in
            owned.iter().flat_map(|(member, keys)| keys.iter().map(move |key| (member, key)))
        {
            let (holder, by) =
                *owners.entry((act.group, generation, *key)).or_insert((*member, act.op));
            if holder != *member {
                let ops = [by, act.op];
                found.add(index, Name::TwoOwners, Some(*key), &Proof::ops(&ops), || {
                    let name = |member| index.names.name(member);
                    let group = name(act.group);
                    let (one, other) = (name(holder), name(*member));
                    format!("generation {generation} of {group} assigns the partition to both {one} and {other}")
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
        let tale = HistoryBuilder::new().hold(0, "a", 3, &[X]).hold(1, "b", 3, &[X, Y]);
        assert_eq!(
            tale.found(check),
            ["two-owners 0: generation 3 of g assigns the partition to both a and b"]
        );
    }

    #[test]
    fn coordinator_may_not_assign_a_partition_to_two_members() {
        let tale = HistoryBuilder::new().view(3, &[("a", &[X]), ("b", &[X])], &[X]);
        assert_eq!(tale.found(check).len(), 1);
    }

    #[test]
    fn partition_may_change_owner_between_generations() {
        let tale =
            HistoryBuilder::new().hold(0, "a", 3, &[X]).hold(1, "b", 4, &[X]).hold(0, "a", 4, &[Y]);
        assert!(tale.found(check).is_empty());
    }
}
