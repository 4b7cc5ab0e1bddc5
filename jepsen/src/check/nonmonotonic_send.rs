//! `nonmonotonic-send`: a process's later send to a partition is at or before its earlier send in the log.

use super::anomaly::{Found, Name, Proof};
use super::steps::between_sends;
use crate::index::Index;

pub(super) fn check(index: &Index) -> Found {
    let mut found = Found::default();
    between_sends(index, |step| {
        if step.goes_back() {
            let ops = [step.last_op, step.op];
            found.add(index, Name::NonmonotonicSend, Some(step.key), &Proof::ops(&ops), || {
                step.back()
            });
        }
    });
    found
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Fail, Info, Ok};
    use crate::model::builder::{HistoryBuilder, X, Y};

    fn tale(between: impl Fn(HistoryBuilder) -> HistoryBuilder) -> HistoryBuilder {
        let tale = HistoryBuilder::new().send(0, Ok, &[(X, 3, 13), (X, 4, 14)]);
        between(tale).send(0, Ok, &[(X, 1, 11), (X, 2, 12)])
    }

    #[test]
    fn later_send_may_not_get_a_lower_offset() {
        assert_eq!(
            tale(|tale| tale).found(check),
            ["nonmonotonic-send 0: value 11 follows value 14, but is 3 records earlier in the log"]
        );
    }

    #[test]
    fn unassigning_a_partition_resets_send_order_tracking() {
        assert!(tale(|tale| tale.assign(0, &[Y])).found(check).is_empty());
        assert!(tale(|tale| tale.assign_as(0, Info, &[Y])).found(check).is_empty());
        assert_eq!(tale(|tale| tale.assign_as(0, Fail, &[Y])).found(check).len(), 1);
        assert_eq!(tale(|tale| tale.subscribe(0, &[X, Y])).found(check).len(), 1);
    }
}
