//! `nonmonotonic-poll`: a poll started at or before the last record of the same process's previous
//! poll. This is allowed for consumers that subscribe, because a rebalance can move their position.

use super::anomaly::{Evidence, Findings, Name};
use super::steps::between_polls;
use crate::index::Index;

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    between_polls(index, |step| {
        if step.is_backward() {
            let ops = [step.last_op, step.op];
            findings.add(
                index,
                Name::NonmonotonicPoll,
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
    use crate::history::Kind::Ok;
    use crate::model::builder::{HistoryBuilder, X, Y, none};

    fn scenario(between: impl Fn(HistoryBuilder) -> HistoryBuilder) -> HistoryBuilder {
        let records = [(X, none(), 11), (X, none(), 12), (X, none(), 13), (X, none(), 14)];
        let history = HistoryBuilder::new().send(0, Ok, &records).poll(
            0,
            Ok,
            &[(X, 1, 11), (X, 2, 12), (X, 3, 13)],
        );
        between(history).poll(0, Ok, &[(X, 2, 12), (X, 3, 13), (X, 4, 14)])
    }

    #[test]
    fn poll_starting_below_the_previous_poll_end_is_nonmonotonic() {
        assert_eq!(
            scenario(|history| history).run_check(check),
            ["nonmonotonic-poll 0: value 12 follows value 13, but is 1 records earlier in the log"]
        );
    }

    #[test]
    fn unassigning_a_partition_allows_polls_to_rewind() {
        assert!(scenario(|history| history.subscribe(0, &[Y])).run_check(check).is_empty());
        assert!(scenario(|history| history.assign(0, &[Y])).run_check(check).is_empty());
        assert_eq!(scenario(|history| history.subscribe(0, &[X, Y])).run_check(check).len(), 1);
        assert_eq!(scenario(|history| history.assign(0, &[X, Y])).run_check(check).len(), 1);
    }
}
