//! `int-poll-skip`: one operation skipped records between two consecutive records that it polled.

use super::anomaly::{Evidence, Findings, Name};
use super::steps::within_polls;
use crate::index::Index;

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    within_polls(index, |step| {
        if step.is_skip() {
            let ops = [step.last_op, step.op];
            findings.add(index, Name::IntPollSkip, Some(step.key), &Evidence::ops(&ops), || {
                step.describe_skip(index)
            });
        }
    });
    findings
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Info, Ok};
    use crate::model::builder::{HistoryBuilder, X, none, poll, polled};

    fn base() -> HistoryBuilder {
        HistoryBuilder::new()
            .send(1, Info, &[(X, none(), 11), (X, none(), 12), (X, none(), 14)])
            .poll(2, Ok, &[(X, 2, 12)])
    }

    #[test]
    fn single_poll_may_not_skip_records() {
        let history = base().poll(0, Ok, &[(X, 1, 11), (X, 4, 14)]);
        assert_eq!(
            history.run_check(check),
            ["int-poll-skip 0: value 14 follows value 11, skipping 12 at offset 2"]
        );
    }

    #[test]
    fn polls_of_one_operation_may_not_skip_records() {
        let history = base().txn(0, Ok, vec![polled(&[(X, 1, 11)]), polled(&[(X, 4, 14)])]);
        assert_eq!(history.run_check(check).len(), 1);
    }

    #[test]
    fn rebalanced_partition_may_skip_offsets() {
        let jump = poll(&[(X, 1, 11), (X, 4, 14)]);
        let history = base().end_with(0, Ok, jump, |detail| detail.rebalanced.push(X));
        assert!(history.run_check(check).is_empty());
    }

    #[test]
    fn empty_offset_gaps_are_not_skips() {
        let history = HistoryBuilder::new().poll(0, Ok, &[(X, 1, 11), (X, 400, 14)]);
        assert!(history.run_check(check).is_empty());
    }

    #[test]
    fn possibly_compacted_records_are_not_skips() {
        let mut history =
            HistoryBuilder::new().send(0, Ok, &[(X, 0, 2), (X, 1, 4), (X, 2, 3), (X, 3, 6)]);
        history.header.compacted = Some(2);
        assert!(
            history
                .clone()
                .poll(1, Ok, &[(X, 0, 2), (X, 2, 3), (X, 3, 6)])
                .run_check(check)
                .is_empty()
        );
        assert_eq!(history.poll(1, Ok, &[(X, 0, 2), (X, 3, 6)]).run_check(check).len(), 1);
    }
}
