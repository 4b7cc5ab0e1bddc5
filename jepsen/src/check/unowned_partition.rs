//! `unowned-partition` (L11): if the coordinator reports a non-empty group as stable, every
//! subscribed partition must be assigned to a member.

use std::collections::BTreeSet;

use super::anomaly::{Evidence, Findings, Name};
use crate::history::{Key, Outcome};
use crate::index::{GroupBody, Index};

pub(super) fn check(index: &Index) -> Findings {
    let mut found = Findings::default();
    for act in index.groups.iter().filter(|act| index.op(act.op).outcome == Outcome::Ok) {
        let GroupBody::View { stable: true, members, subscribed, .. } = &act.body else { continue };
        if members.is_empty() {
            continue;
        }
        let owned: BTreeSet<Key> = members.iter().flat_map(|(_, keys)| keys).copied().collect();
        for key in subscribed.iter().filter(|key| !owned.contains(key)) {
            found.add(index, Name::UnownedPartition, Some(*key), &Evidence::ops(&[act.op]), || {
                format!(
                    "{} is stable, but the partition is unassigned",
                    index.names.name(act.group)
                )
            });
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::model::builder::{HistoryBuilder, X, Y};

    #[test]
    fn stable_group_may_not_have_unassigned_partitions() {
        let history = HistoryBuilder::new().view(3, &[("a", &[X])], &[X, Y]);
        assert_eq!(
            history.run_check(check),
            ["unowned-partition 1: g is stable, but the partition is unassigned"]
        );
    }

    #[test]
    fn empty_group_may_have_unassigned_partitions() {
        assert!(HistoryBuilder::new().view(3, &[], &[X, Y]).run_check(check).is_empty());
        assert!(
            HistoryBuilder::new()
                .view(3, &[("a", &[X]), ("b", &[Y])], &[X, Y])
                .run_check(check)
                .is_empty()
        );
    }
}
