//! `commit-back` (L13): after a commit is acknowledged, no offset fetch may return a lower offset
//! unless a reset intervened. Unlike the register check, this check is cheap, always reaches a
//! result, and identifies the lost commit.

use std::collections::BTreeMap;

use super::anomaly::{Evidence, Findings, Name};
use crate::history::{Key, Outcome};
use crate::index::{GroupBody, Index, Op, OpId};

/// The operations on one committed offset.
#[derive(Default)]
struct CommittedOffsetOps {
    commits: Vec<(OpId, u64)>,
    /// Resets that may have taken effect. A reset is allowed to lower the offset.
    resets: Vec<OpId>,
    fetches: Vec<(OpId, u64)>,
}

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    for ((group, key), offset_ops) in ops_by_offset(index) {
        // Sort the commits by completion. `running_max` holds the running maximum offset and the
        // commit that set it.
        let mut commits = offset_ops.commits;
        commits.sort_unstable_by_key(|(op, _)| index.op(*op).completed);
        let mut running_max: Vec<(OpId, u64)> = Vec::with_capacity(commits.len());
        for commit in &commits {
            let greatest = running_max.last().filter(|last| last.1 > commit.1);
            running_max.push(greatest.copied().unwrap_or(*commit));
        }
        for (fetch_id, fetched) in offset_ops.fetches {
            let fetch = index.op(fetch_id);
            let completed = commits.partition_point(|(op, _)| index.op(*op).precedes(fetch));
            let lost = if offset_ops.resets.is_empty() {
                completed.checked_sub(1).and_then(|last| running_max.get(last)).copied()
            } else {
                let preceding = commits.get(..completed).unwrap_or_default().iter();
                let valid =
                    preceding.filter(|(op, _)| !was_reset(index, &offset_ops.resets, *op, fetch));
                valid.max_by_key(|(_, to)| *to).copied()
            };
            if let Some((commit_id, committed)) = lost.filter(|(_, committed)| *committed > fetched)
            {
                let ops = [commit_id, fetch_id];
                findings.add(index, Name::CommitBack, Some(key), &Evidence::ops(&ops), || {
                    let group = index.names.name(group);
                    format!("{group} had committed {committed}, but a later offset fetch returned {fetched}")
                });
            }
        }
    }
    findings
}

/// Returns whether a reset may have taken effect between `commit` and the offset fetch `fetch`.
fn was_reset(index: &Index, resets: &[OpId], commit: OpId, fetch: &Op) -> bool {
    resets.iter().map(|reset| index.op(*reset)).any(|reset| {
        let completed_before = reset.outcome == Outcome::Ok && reset.precedes(index.op(commit));
        !completed_before && !fetch.precedes(reset)
    })
}

fn ops_by_offset(index: &Index) -> BTreeMap<(u32, Key), CommittedOffsetOps> {
    let mut offsets: BTreeMap<(u32, Key), CommittedOffsetOps> = BTreeMap::new();
    for act in &index.groups {
        let outcome = index.op(act.op).outcome;
        match &act.body {
            GroupBody::Commit { offsets: committed, reset } => {
                for (key, committed) in committed {
                    let offset_ops = offsets.entry((act.group, *key)).or_default();
                    if *reset && outcome != Outcome::Fail {
                        offset_ops.resets.push(act.op);
                    } else if outcome == Outcome::Ok {
                        offset_ops.commits.push((act.op, *committed));
                    }
                }
            }
            GroupBody::Committed { offsets: fetched } if outcome == Outcome::Ok => {
                for (key, fetched) in fetched {
                    let offset_ops = offsets.entry((act.group, *key)).or_default();
                    offset_ops.fetches.push((act.op, fetched.unwrap_or_default()));
                }
            }
            GroupBody::Committed { .. }
            | GroupBody::Hold { .. }
            | GroupBody::Leave
            | GroupBody::View { .. } => {}
        }
    }
    offsets
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Info, Ok};
    use crate::history::{Commit, Operation};
    use crate::model::builder::{HistoryBuilder, X};

    fn base() -> HistoryBuilder {
        HistoryBuilder::new().commit(0, Ok, ("a", 1), &[(X, 5)]).commit(0, Ok, ("a", 1), &[(X, 9)])
    }

    #[test]
    fn fetched_offset_may_not_be_below_the_committed_offset() {
        assert_eq!(
            base().committed(1, &[(X, Some(5))]).run_check(check),
            ["commit-back 0: g had committed 9, but a later offset fetch returned 5"]
        );
        assert_eq!(base().committed(1, &[(X, None)]).run_check(check).len(), 1);
        assert!(base().committed(1, &[(X, Some(9))]).run_check(check).is_empty());
    }

    #[test]
    fn offset_reset_may_rewind_but_later_commits_must_persist() {
        let reset = |kind| {
            let commit = Commit {
                group: "g".into(),
                offsets: [(X, 2)].into(),
                reset: true,
                ..Commit::default()
            };
            base().op(0, kind, Operation::Commit(commit))
        };
        assert!(reset(Ok).committed(1, &[(X, Some(2))]).run_check(check).is_empty());
        assert!(reset(Info).committed(1, &[(X, Some(2))]).run_check(check).is_empty());
        let after = reset(Ok).commit(0, Ok, ("a", 1), &[(X, 4)]);
        assert_eq!(after.committed(1, &[(X, Some(2))]).run_check(check).len(), 1);
    }
}
