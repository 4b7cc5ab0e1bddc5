//! `nonmonotonic-send`: a process's later send to a partition is at or before its earlier send in
//! the log.

use super::anomaly::{Evidence, Findings, Name};
use super::steps::between_sends;
use crate::index::Index;

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    between_sends(index, |step| {
        if step.is_backward() {
            let ops = [step.last_op, step.op];
            findings.add(
                index,
                Name::NonmonotonicSend,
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
    use crate::history::Kind::{Fail, Info, Ok};
    use crate::model::builder::{HistoryBuilder, X, Y};

    fn scenario(between: impl Fn(HistoryBuilder) -> HistoryBuilder) -> HistoryBuilder {
        let history = HistoryBuilder::new().send(0, Ok, &[(X, 3, 13), (X, 4, 14)]);
        between(history).send(0, Ok, &[(X, 1, 11), (X, 2, 12)])
    }

    #[test]
    fn later_send_may_not_get_a_lower_offset() {
        assert_eq!(
            scenario(|history| history).run_check(check),
            ["nonmonotonic-send 0: value 11 follows value 14, but is 3 records earlier in the log"]
        );
    }

    #[test]
    fn unassigning_a_partition_resets_send_order_tracking() {
        assert!(scenario(|history| history.assign(0, &[Y])).run_check(check).is_empty());
        assert!(scenario(|history| history.assign_as(0, Info, &[Y])).run_check(check).is_empty());
        assert_eq!(scenario(|history| history.assign_as(0, Fail, &[Y])).run_check(check).len(), 1);
        assert_eq!(scenario(|history| history.subscribe(0, &[X, Y])).run_check(check).len(), 1);
    }
}
