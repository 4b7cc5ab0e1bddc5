//! `int-send-skip`: the log has other records between two consecutive records of one send. This is always allowed,
//! because sends may interleave. Batches must not be interleaved, which `torn-batch` checks.

use super::anomaly::{Found, Name, Proof};
use super::steps::inside_sends;
use crate::index::Index;

pub(super) fn check(index: &Index) -> Found {
    let mut found = Found::default();
    inside_sends(index, |step| {
        if step.skips() {
            let ops = [step.last_op, step.op];
            found.add(index, Name::IntSendSkip, Some(step.key), &Proof::ops(&ops), || {
                step.skipped(index)
            });
        }
    });
    found
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Info, Ok};
    use crate::model::builder::{HistoryBuilder, X, none};

    #[test]
    fn record_between_two_sends_of_one_operation_is_reported() {
        let tale = HistoryBuilder::new()
            .send(0, Ok, &[(X, 1, 11), (X, none(), 13)])
            .send(1, Info, &[(X, none(), 12)])
            .poll(2, Ok, &[(X, 2, 12), (X, 3, 13)]);
        assert_eq!(
            tale.found(check),
            ["int-send-skip 0: value 13 follows value 11, skipping 12 at offset 2"]
        );
    }

    #[test]
    fn adjacent_sends_are_not_a_skip() {
        assert!(
            HistoryBuilder::new().send(0, Ok, &[(X, 1, 11), (X, 2, 12)]).found(check).is_empty()
        );
    }
}
