//! `commit-too-far` (L13): an offset fetch must not return more than one past the last record delivered to any member
//! of the group before the fetch completed. The check applies only where the history contains the members' polls.

use super::anomaly::{Found, Name, Proof};
use super::running_maxima::RunningMaxima;
use crate::history::{Key, Outcome};
use crate::index::{GroupBody, Index, OpId};

pub(super) fn check(index: &Index) -> Found {
    let mut found = Found::default();
    let mut polled = RunningMaxima::<(u32, Key)>::new();
    for (id, group, _) in index.group_polls() {
        let op = index.op(*id);
        for reading in index.readings(op) {
            // The server may have delivered records even if the response was lost, so count from the poll's invocation.
            polled.tell((*group, reading.key()), op.invoked, reading.last() + 1, *id);
        }
    }
    let polled = polled.settle();
    for act in index.groups.iter().filter(|act| index.op(act.op).outcome == Outcome::Ok) {
        let GroupBody::Committed { offsets } = &act.body else { continue };
        let end = index.op(act.op).completed.unwrap_or(u32::MAX);
        for (key, told) in offsets {
            let Some(told) = told.filter(|_| !was_reset(index, act.group, *key)) else { continue };
            let given = polled.before(&(act.group, *key), end);
            let ever = polled.before(&(act.group, *key), u32::MAX);
            let next = given.map_or(0, |(next, _)| next);
            if ever.is_some() && told > next {
                let ops: Vec<OpId> = given.map(|(_, by)| by).into_iter().chain([act.op]).collect();
                found.add(index, Name::CommitTooFar, Some(*key), &Proof::ops(&ops), || {
                    let group = index.names.name(act.group);
                    format!("{group} has committed {told}, but received only records below {next}")
                });
            }
        }
    }
    found
}

/// Returns whether the history contains a reset of this group's offset for `key`.
fn was_reset(index: &Index, group: u32, key: Key) -> bool {
    index.groups.iter().filter(|act| act.group == group).any(|act| {
        matches!(&act.body, GroupBody::Commit { offsets, reset: true }
            if offsets.iter().any(|(of, _)| *of == key))
    })
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Info, Ok};
    use crate::model::builder::{HistoryBuilder, X};

    #[test]
    fn committed_offset_may_not_exceed_delivered_records() {
        let tale = HistoryBuilder::new().group_poll(0, Ok, "a", &[(X, 0, 1), (X, 1, 2)]);
        assert!(tale.clone().committed(1, &[(X, Some(2))]).found(check).is_empty());
        assert_eq!(
            tale.committed(1, &[(X, Some(3))]).found(check),
            ["commit-too-far 0: g has committed 3, but received only records below 2"]
        );
    }

    #[test]
    fn poll_with_a_lost_response_counts_as_delivered() {
        let tale = HistoryBuilder::new().group_poll(0, Info, "a", &[(X, 0, 1)]);
        assert!(tale.committed(1, &[(X, Some(1))]).found(check).is_empty());
    }
}
