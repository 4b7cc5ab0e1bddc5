//! `int-nonmonotonic-send`: within one send, a record is at or before the previously sent record in
//! the log.

use super::anomaly::{Evidence, Findings, Name};
use super::steps::within_sends;
use crate::index::Index;

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    within_sends(index, |step| {
        if step.is_backward() {
            let ops = [step.last_op, step.op];
            findings.add(
                index,
                Name::IntNonmonotonicSend,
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
    use crate::model::builder::{HistoryBuilder, X, Y, none};

    #[test]
    fn records_of_one_send_may_not_be_reordered() {
        let history = HistoryBuilder::new()
            .send(0, Ok, &[(X, 3, 13), (X, 1, 11)])
            .send(0, Info, &[(Y, none(), 14), (Y, none(), 12)])
            .send(1, Info, &[(Y, none(), 13)])
            .poll(0, Ok, &[(Y, 2, 12), (Y, 3, 13), (Y, 4, 14)]);
        assert_eq!(
            history.run_check(check),
            [
                "int-nonmonotonic-send 0: value 11 follows value 13, but is 1 records earlier in the log",
                "int-nonmonotonic-send 1: value 12 follows value 14, but is 2 records earlier in the log",
            ]
        );
    }

    #[test]
    fn ascending_send_offsets_are_valid() {
        assert!(
            HistoryBuilder::new()
                .send(0, Ok, &[(X, 1, 11), (X, 3, 13)])
                .run_check(check)
                .is_empty()
        );
    }
}
