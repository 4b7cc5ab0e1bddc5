//! `int-nonmonotonic-send`: within one send, a record is at or before the previously sent record in the log.

use super::anomaly::{Found, Name, Proof};
use super::steps::inside_sends;
use crate::index::Index;

pub(super) fn check(index: &Index) -> Found {
    let mut found = Found::default();
    inside_sends(index, |step| {
        if step.goes_back() {
            let ops = [step.last_op, step.op];
            found.add(index, Name::IntNonmonotonicSend, Some(step.key), &Proof::ops(&ops), || {
                step.back()
            });
        }
    });
    found
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Info, Ok};
    use crate::model::builder::{HistoryBuilder, X, Y, none};

    #[test]
    fn records_of_one_send_may_not_be_reordered() {
        let tale = HistoryBuilder::new()
            .send(0, Ok, &[(X, 3, 13), (X, 1, 11)])
            .send(0, Info, &[(Y, none(), 14), (Y, none(), 12)])
            .send(1, Info, &[(Y, none(), 13)])
            .poll(0, Ok, &[(Y, 2, 12), (Y, 3, 13), (Y, 4, 14)]);
        assert_eq!(
            tale.found(check),
            [
                "int-nonmonotonic-send 0: value 11 follows value 13, but is 1 records earlier in the log",
                "int-nonmonotonic-send 1: value 12 follows value 14, but is 2 records earlier in the log",
            ]
        );
    }

    #[test]
    fn ascending_send_offsets_are_valid() {
        assert!(
            HistoryBuilder::new().send(0, Ok, &[(X, 1, 11), (X, 3, 13)]).found(check).is_empty()
        );
    }
}
