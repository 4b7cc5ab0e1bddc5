//! `undelivered` (L14): every record of the final log below a group's last committed offset must
//! have been delivered to a member of the group by an `ok` poll. The check skips offsets that were
//! reset.

use std::collections::BTreeMap;

use super::anomaly::{Evidence, Findings, Name};
use crate::history::{Key, Outcome};
use crate::index::{GroupBody, Index, OpId};

/// The last committed offset of each group and partition, with the operation that read it.
type FinalCommittedOffsets = BTreeMap<(u32, Key), (OpId, u64)>;

pub(super) fn check(index: &Index) -> Findings {
    let mut found = Findings::default();
    let mut delivered: BTreeMap<(u32, Key), Vec<(u64, u64)>> = BTreeMap::new();
    for (id, group, _) in index.group_polls() {
        let op = index.op(*id);
        for reading in index.readings(op).iter().filter(|_| op.outcome == Outcome::Ok) {
            let spans = delivered.entry((*group, reading.key())).or_default();
            spans.push((reading.first(), reading.last() + 1));
        }
    }
    for ((group, key), (witness, end)) in final_committed_offsets(index) {
        let (Some(final_log), Some(log)) = (index.final_copy(key), index.log(key)) else {
            continue;
        };
        let spans = delivered.remove(&(group, key)).unwrap_or_default();
        for (from, to) in gaps(spans, final_log.log_start, end) {
            let missed = (from..to).find(|offset| final_log.value_at(log, *offset).is_some());
            if let Some(offset) = missed {
                found.add(index, Name::Undelivered, Some(key), &Evidence::ops(&[witness]), || {
                    let group = index.names.name(group);
                    format!(
                        "{group} has committed {end}, but no member received offsets {offset}..{to}"
                    )
                });
            }
        }
    }
    found
}

fn final_committed_offsets(index: &Index) -> FinalCommittedOffsets {
    let mut committed = FinalCommittedOffsets::new();
    for act in index.groups.iter().filter(|act| index.op(act.op).outcome == Outcome::Ok) {
        if let GroupBody::Committed { offsets } = &act.body {
            for (key, offset) in offsets {
                if let Some(offset) = offset {
                    committed.insert((act.group, *key), (act.op, *offset));
                }
            }
        }
    }
    for act in &index.groups {
        if let GroupBody::Commit { offsets, reset: true } = &act.body {
            for (key, _) in offsets {
                committed.remove(&(act.group, *key));
            }
        }
    }
    committed
}

/// Returns the ranges within `from..to` that `spans` do not cover.
fn gaps(mut spans: Vec<(u64, u64)>, mut from: u64, to: u64) -> Vec<(u64, u64)> {
    spans.sort_unstable();
    let mut gaps = Vec::new();
    for (first, next) in spans {
        if first > from && from < to {
            gaps.push((from, first.min(to)));
        }
        from = from.max(next);
    }
    if from < to {
        gaps.push((from, to));
    }
    gaps
}

#[cfg(test)]
mod tests {
    use super::{check, gaps};
    use crate::history::Kind::{Info, Ok};
    use crate::history::Operation;
    use crate::model::builder::{HistoryBuilder, X, final_read};

    fn with_final_commit(history: HistoryBuilder, committed: u64) -> HistoryBuilder {
        let rows: Vec<(u64, u64)> = (0..6).map(|offset| (offset, offset + 10)).collect();
        history.committed(1, &[(X, Some(committed))]).op(
            9,
            Ok,
            Operation::FinalRead(final_read("n1", X, &rows)),
        )
    }

    #[test]
    fn records_below_the_committed_offset_must_have_been_delivered() {
        let history = HistoryBuilder::new()
            .group_poll(0, Ok, "a", &[(X, 0, 10), (X, 1, 11)])
            .group_poll(1, Ok, "b", &[(X, 2, 12)]);
        assert!(with_final_commit(history.clone(), 3).run_check(check).is_empty());
        assert_eq!(
            with_final_commit(history, 5).run_check(check),
            ["undelivered 0: g has committed 5, but no member received offsets 3..5"]
        );
    }

    #[test]
    fn lost_response_does_not_count_as_delivery() {
        let history = HistoryBuilder::new().group_poll(0, Info, "a", &[(X, 0, 10)]);
        assert_eq!(with_final_commit(history, 1).run_check(check).len(), 1);
    }

    #[test]
    fn gaps_are_the_ranges_not_covered_by_spans() {
        assert_eq!(gaps(vec![(4, 6), (0, 2), (1, 3)], 0, 8), [(3, 4), (6, 8)]);
        assert_eq!(gaps(vec![(0, 9)], 2, 8), []);
        assert_eq!(gaps(vec![(5, 9)], 0, 3), [(0, 3)]);
    }
}
