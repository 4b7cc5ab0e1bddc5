//! `int-send-skip`: the log has other records between two consecutive records of one send. This is
//! always allowed, because sends may interleave. Batches must not be interleaved, which
//! `torn-batch` checks.

use super::anomaly::{Evidence, Findings, Name};
use super::steps::within_sends;
use crate::index::Index;

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    within_sends(index, |step| {
        if step.is_skip() {
            let ops = [step.last_op, step.op];
            findings.add(index, Name::IntSendSkip, Some(step.key), &Evidence::ops(&ops), || {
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
    use crate::model::builder::{HistoryBuilder, X, none};

    #[test]
    fn record_between_two_sends_of_one_operation_is_reported() {
        let history = HistoryBuilder::new()
            .send(0, Ok, &[(X, 1, 11), (X, none(), 13)])
            .send(1, Info, &[(X, none(), 12)])
            .poll(2, Ok, &[(X, 2, 12), (X, 3, 13)]);
        assert_eq!(
            history.run_check(check),
            ["int-send-skip 0: value 13 follows value 11, skipping 12 at offset 2"]
        );
    }

    #[test]
    fn adjacent_sends_are_not_a_skip() {
        assert!(
            HistoryBuilder::new()
                .send(0, Ok, &[(X, 1, 11), (X, 2, 12)])
                .run_check(check)
                .is_empty()
        );
    }
}
