//! `commit-too-far` (L13): an offset fetch must not return more than one past the last record
//! delivered to any member of the group before the fetch completed. The check applies only where
//! the history contains the members' polls.

use super::anomaly::{Evidence, Findings, Name};
use super::running_maxima::RunningMaxima;
use crate::history::{Key, Outcome};
use crate::index::{GroupBody, Index, OpId};

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    let mut polled = RunningMaxima::<(u32, Key)>::new();
    for (id, group, _) in index.group_polls() {
        let op = index.op(*id);
        for reading in index.readings(op) {
            // The server may have delivered records even if the response was lost, so count from
            // the poll's invocation.
            polled.record((*group, reading.key()), op.invoked, reading.last() + 1, *id);
        }
    }
    let polled = polled.finish();
    for act in index.groups.iter().filter(|act| index.op(act.op).outcome == Outcome::Ok) {
        let GroupBody::Committed { offsets } = &act.body else { continue };
        let end = index.op(act.op).completed.unwrap_or(u32::MAX);
        for (key, committed) in offsets {
            let Some(committed) = committed.filter(|_| !was_reset(index, act.group, *key)) else {
                continue;
            };
            let delivered = polled.max_before(&(act.group, *key), end);
            let ever_delivered = polled.max_before(&(act.group, *key), u32::MAX);
            let next = delivered.map_or(0, |(next, _)| next);
            if ever_delivered.is_some() && committed > next {
                let ops: Vec<OpId> =
                    delivered.map(|(_, poll_id)| poll_id).into_iter().chain([act.op]).collect();
                findings.add(index, Name::CommitTooFar, Some(*key), &Evidence::ops(&ops), || {
                    let group = index.names.name(act.group);
                    format!(
                        "{group} has committed {committed}, but received only records below {next}"
                    )
                });
            }
        }
    }
    findings
}

/// Returns whether the history contains a reset of this group's offset for `key`.
fn was_reset(index: &Index, group: u32, key: Key) -> bool {
    index.groups.iter().filter(|act| act.group == group).any(|act| {
        matches!(&act.body, GroupBody::Commit { offsets, reset: true }
            if offsets.iter().any(|(reset_key, _)| *reset_key == key))
    })
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Info, Ok};
    use crate::model::builder::{HistoryBuilder, X};

    #[test]
    fn committed_offset_may_not_exceed_delivered_records() {
        let history = HistoryBuilder::new().group_poll(0, Ok, "a", &[(X, 0, 1), (X, 1, 2)]);
        assert!(history.clone().committed(1, &[(X, Some(2))]).run_check(check).is_empty());
        assert_eq!(
            history.committed(1, &[(X, Some(3))]).run_check(check),
            ["commit-too-far 0: g has committed 3, but received only records below 2"]
        );
    }

    #[test]
    fn poll_with_a_lost_response_counts_as_delivered() {
        let history = HistoryBuilder::new().group_poll(0, Info, "a", &[(X, 0, 1)]);
        assert!(history.committed(1, &[(X, Some(1))]).run_check(check).is_empty());
    }
}
