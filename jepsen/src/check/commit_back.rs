//! `commit-back` (L13): after a commit is acknowledged, no offset fetch may return a lower offset unless a reset
//! intervened. Unlike the register check, this check is cheap, always reaches a result, and identifies the lost commit.

use std::collections::BTreeMap;

use super::anomaly::{Found, Name, Proof};
use crate::history::{Key, Outcome};
use crate::index::{GroupBody, Index, Op, OpId};

/// The operations on one committed offset.
#[derive(Default)]
struct CommittedOffsetOps {
    commits: Vec<(OpId, u64)>,
    /// Resets that may have taken effect. A reset is allowed to lower the offset.
    resets: Vec<OpId>,
    answers: Vec<(OpId, u64)>,
}

pub(super) fn check(index: &Index) -> Found {
    let mut found = Found::default();
    for ((group, key), offset) in offsets(index) {
        // Sort the commits by completion. `floor` holds the running maximum offset and the commit that set it.
        let mut commits = offset.commits;
        commits.sort_unstable_by_key(|(op, _)| index.op(*op).completed);
        let mut floor: Vec<(OpId, u64)> = Vec::with_capacity(commits.len());
        for commit in &commits {
            let greatest = floor.last().filter(|last| last.1 > commit.1);
            floor.push(greatest.copied().unwrap_or(*commit));
        }
        for (asked, told) in offset.answers {
            let question = index.op(asked);
            let over = commits.partition_point(|(op, _)| index.op(*op).precedes(question));
            let lost = if offset.resets.is_empty() {
                over.checked_sub(1).and_then(|last| floor.get(last)).copied()
            } else {
                let before = commits.get(..over).unwrap_or_default().iter();
                let valid =
                    before.filter(|(op, _)| !was_reset(index, &offset.resets, *op, question));
                valid.max_by_key(|(_, to)| *to).copied()
            };
            if let Some((by, committed)) = lost.filter(|(_, committed)| *committed > told) {
                let ops = [by, asked];
                found.add(index, Name::CommitBack, Some(key), &Proof::ops(&ops), || {
                    let group = index.names.name(group);
                    format!("{group} had committed {committed}, but a later offset fetch returned {told}")
                });
            }
        }
    }
    found
}

/// Returns whether a reset may have taken effect between `commit` and the offset fetch `question`.
fn was_reset(index: &Index, resets: &[OpId], commit: OpId, question: &Op) -> bool {
    resets.iter().map(|reset| index.op(*reset)).any(|reset| {
        let over_before = reset.outcome == Outcome::Ok && reset.precedes(index.op(commit));
        !over_before && !question.precedes(reset)
    })
}

fn offsets(index: &Index) -> BTreeMap<(u32, Key), CommittedOffsetOps> {
    let mut offsets: BTreeMap<(u32, Key), CommittedOffsetOps> = BTreeMap::new();
    for act in &index.groups {
        let outcome = index.op(act.op).outcome;
        match &act.body {
            GroupBody::Commit { offsets: to, reset } => {
                for (key, to) in to {
                    let offset = offsets.entry((act.group, *key)).or_default();
                    if *reset && outcome != Outcome::Fail {
                        offset.resets.push(act.op);
                    } else if outcome == Outcome::Ok {
                        offset.commits.push((act.op, *to));
                    }
                }
            }
            GroupBody::Committed { offsets: told } if outcome == Outcome::Ok => {
                for (key, told) in told {
                    let offset = offsets.entry((act.group, *key)).or_default();
                    offset.answers.push((act.op, told.unwrap_or_default()));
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
            base().committed(1, &[(X, Some(5))]).found(check),
            ["commit-back 0: g had committed 9, but a later offset fetch returned 5"]
        );
        assert_eq!(base().committed(1, &[(X, None)]).found(check).len(), 1);
        assert!(base().committed(1, &[(X, Some(9))]).found(check).is_empty());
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
        assert!(reset(Ok).committed(1, &[(X, Some(2))]).found(check).is_empty());
        assert!(reset(Info).committed(1, &[(X, Some(2))]).found(check).is_empty());
        let after = reset(Ok).commit(0, Ok, ("a", 1), &[(X, 4)]);
        assert_eq!(after.committed(1, &[(X, Some(2))]).found(check).len(), 1);
    }
}
