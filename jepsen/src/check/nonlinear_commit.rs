//! `nonlinear-commit` (L13): the committed offset of each group and partition must behave as a
//! linearizable register, which commits write and offset fetches read.

use std::collections::BTreeMap;

use super::anomaly::{Evidence, Findings, Name};
use super::register::{Access, LinearizationResult, RegisterOperation, linearize};
use crate::history::Key;
use crate::index::{GroupBody, Index};

/// Adds a description of each register that could not be decided to `undecided`.
pub(super) fn check(index: &Index, undecided: &mut Vec<String>) -> Findings {
    let mut findings = Findings::default();
    let mut registers: BTreeMap<(u32, Key), Vec<RegisterOperation>> = BTreeMap::new();
    for act in &index.groups {
        let mut access = |key: Key, access| {
            registers
                .entry((act.group, key))
                .or_default()
                .push(RegisterOperation { op: act.op, access });
        };
        match &act.body {
            GroupBody::Commit { offsets, .. } => {
                for (key, to) in offsets {
                    access(*key, Access::Write(Some(*to)));
                }
            }
            GroupBody::Committed { offsets } => {
                for (key, read) in offsets {
                    access(*key, Access::Read(*read));
                }
            }
            GroupBody::Hold { .. } | GroupBody::Leave | GroupBody::View { .. } => {}
        }
    }
    for ((group, key), operations) in registers {
        let result = linearize(index, &[None], operations);
        if result == LinearizationResult::Inconclusive {
            undecided.push(format!("the commits of {} to key {key}", index.names.name(group)));
        }
        if let LinearizationResult::NotLinearizable { op, states } = result {
            findings.add(index, Name::NonlinearCommit, Some(key), &Evidence::ops(&[op]), || {
                let group = index.names.name(group);
                format!(
                    "no order of {group}'s commits explains this response; possible offsets: {}",
                    super::format_states(&states)
                )
            });
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use crate::history::Kind::{Info, Ok};
    use crate::history::{Committed, Operation};
    use crate::model::builder::{HistoryBuilder, X};

    fn check(index: &crate::index::Index) -> super::Findings {
        super::check(index, &mut Vec::new())
    }

    fn offset_fetch(offset: Option<u64>) -> Operation {
        Operation::Committed(Committed { group: "g".into(), offsets: [(X, offset)].into() })
    }

    #[test]
    fn commit_invisible_to_later_reads_is_lost() {
        let history =
            HistoryBuilder::new().commit(0, Ok, ("a", 1), &[(X, 5)]).committed(1, &[(X, None)]);
        assert_eq!(
            history.run_check(check),
            [
                "nonlinear-commit 0: no order of g's commits explains this response; possible offsets: 5"
            ]
        );
    }

    #[test]
    fn offset_that_was_never_committed_is_reported_as_invented() {
        let history =
            HistoryBuilder::new().commit(0, Ok, ("a", 1), &[(X, 5)]).committed(1, &[(X, Some(6))]);
        assert_eq!(history.run_check(check).len(), 1);
    }

    #[test]
    fn indeterminate_commit_may_take_effect_at_any_time_but_only_once() {
        let history = HistoryBuilder::new()
            .commit(0, Ok, ("a", 1), &[(X, 5)])
            .commit(1, Info, ("a", 1), &[(X, 7)])
            .committed(2, &[(X, Some(5))])
            .committed(2, &[(X, Some(7))]);
        assert!(history.clone().run_check(check).is_empty());
        assert_eq!(history.committed(2, &[(X, Some(5))]).run_check(check).len(), 1);
    }

    #[test]
    fn offset_fetches_during_a_commit_must_agree_on_an_order() {
        let history = HistoryBuilder::new()
            .commit(0, Ok, ("a", 1), &[(X, 5)])
            .begin(
                0,
                Operation::Commit(crate::history::Commit {
                    group: "g".into(),
                    offsets: [(X, 6)].into(),
                    ..Default::default()
                }),
            )
            .committed(1, &[(X, Some(6))]);
        assert!(history.clone().run_check(check).is_empty());
        assert_eq!(history.committed(2, &[(X, Some(5))]).run_check(check).len(), 1);
    }

    #[test]
    fn offset_fetch_during_a_commit_may_see_the_old_or_new_offset() {
        let history = HistoryBuilder::new()
            .begin(1, offset_fetch(None))
            .commit(0, Ok, ("a", 1), &[(X, 5)])
            .end(1, Ok, offset_fetch(None));
        assert!(history.committed(1, &[(X, Some(5))]).run_check(check).is_empty());
    }
}
