//! `int-nonmonotonic-poll`: within one operation, a polled record is at or before the previously
//! polled record in the log.

use super::anomaly::{Evidence, Findings, Name};
use super::steps::within_polls;
use crate::index::Index;

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    within_polls(index, |step| {
        if step.is_backward() {
            let ops = [step.last_op, step.op];
            findings.add(
                index,
                Name::IntNonmonotonicPoll,
                Some(step.key),
                &Evidence::ops(&ops),
                || step.describe_backward(),
            );
        }
    });
    findings
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Info, Ok};
    use crate::model::builder::{HistoryBuilder, X, none, polled};

    #[test]
    fn poll_offsets_may_not_decrease_or_repeat_within_an_operation() {
        let history = HistoryBuilder::new()
            .send(1, Info, &[(X, none(), 11), (X, none(), 12), (X, none(), 13)])
            .poll(0, Ok, &[(X, 3, 13), (X, 1, 11)])
            .txn(0, Ok, vec![polled(&[(X, 2, 12), (X, 3, 13)]), polled(&[(X, 3, 13)])]);
        assert_eq!(
            history.run_check(check),
            [
                "int-nonmonotonic-poll 0: value 11 follows value 13, but is 2 records earlier in the log",
                "int-nonmonotonic-poll 0: value 13 follows value 13, but is 0 records earlier in the log",
            ]
        );
    }

    #[test]
    fn ascending_poll_offsets_are_valid() {
        let history = HistoryBuilder::new().poll(0, Ok, &[(X, 1, 11), (X, 2, 12), (X, 3, 13)]);
        assert!(history.run_check(check).is_empty());
    }
}
