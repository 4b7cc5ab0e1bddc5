//! `poll-skip`: a process skipped records between two consecutive polls. Its position carries over
//! to a new assignment that still contains the partition. Skips are allowed for consumers that
//! subscribe, because a rebalance can move their position.

use super::anomaly::{Evidence, Findings, Name};
use super::steps::between_polls;
use crate::index::Index;

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    between_polls(index, |step| {
        if step.is_skip() {
            let ops = [step.last_op, step.op];
            findings.add(index, Name::PollSkip, Some(step.key), &Evidence::ops(&ops), || {
                step.describe_skip(index)
            });
        }
    });
    findings
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Fail, Info, Ok};
    use crate::model::builder::{HistoryBuilder, X, Y, none};

    /// Process 0 sees offsets 1, 2, then 4, then 7; 3 and 6 exist, 5 may be a gap.
    fn scenario(between: impl Fn(HistoryBuilder) -> HistoryBuilder) -> HistoryBuilder {
        let records =
            [(X, none(), 11), (X, none(), 12), (X, none(), 13), (X, none(), 14), (X, none(), 17)];
        let history =
            HistoryBuilder::new().poll(0, Ok, &[(X, 1, 11), (X, 2, 12)]).poll(1, Ok, &[(X, 3, 13)]);
        let history = between(history).poll(0, Ok, &[(X, 4, 14)]);
        between(history)
            .send(2, Ok, &[(X, 6, 16)])
            .poll(0, Ok, &[(X, 7, 17)])
            .send(3, Info, &records)
    }

    #[test]
    fn poll_that_omits_records_is_a_skip() {
        assert_eq!(
            scenario(|history| history).run_check(check),
            [
                "poll-skip 0: value 14 follows value 12, skipping 13 at offset 3",
                "poll-skip 0: value 17 follows value 14, skipping 16 at offset 6",
            ]
        );
    }

    #[test]
    fn unassigning_a_partition_resets_the_poll_position() {
        assert!(scenario(|history| history.assign(0, &[Y])).run_check(check).is_empty());
        assert!(scenario(|history| history.subscribe(0, &[Y])).run_check(check).is_empty());
        assert_eq!(scenario(|history| history.assign(0, &[X, Y])).run_check(check).len(), 2);
        assert_eq!(scenario(|history| history.subscribe(0, &[X, Y])).run_check(check).len(), 2);
    }

    fn base() -> HistoryBuilder {
        let records: Vec<_> = (0..6).map(|value| (X, value, value)).collect();
        HistoryBuilder::new().send(0, Ok, &records).poll(1, Ok, &[(X, 0, 0)]).poll(
            1,
            Fail,
            &[(X, 1, 1), (X, 2, 2)],
        )
    }

    #[test]
    fn records_of_an_unsuccessful_poll_are_polled_again() {
        let history =
            base().poll(1, Info, &[(X, 1, 1), (X, 2, 2)]).poll(1, Ok, &[(X, 1, 1), (X, 2, 2)]);
        assert!(history.run_check(check).is_empty());
    }

    #[test]
    fn poll_resuming_after_aborted_poll_records_is_a_skip() {
        let history = base().poll(1, Fail, &[(X, 3, 3), (X, 4, 4)]).poll(1, Ok, &[(X, 5, 5)]);
        assert_eq!(
            history.run_check(check),
            [
                "poll-skip 0: value 3 follows value 0, skipping 1 at offset 1, 2 at offset 2",
                "poll-skip 0: value 5 follows value 0, skipping 1 at offset 1, 2 at offset 2, 3 at offset 3, 4 at offset 4",
            ]
        );
        assert_eq!(base().poll(1, Info, &[(X, 3, 3), (X, 4, 4)]).run_check(check).len(), 1);
    }
}
