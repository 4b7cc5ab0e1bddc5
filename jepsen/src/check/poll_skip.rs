//! `poll-skip`: a process skipped records between two consecutive polls. Its position carries over to a new assignment
//! that still contains the partition. Skips are allowed for consumers that subscribe, because a rebalance can move
//! their position.

use super::anomaly::{Found, Name, Proof};
use super::steps::between_polls;
use crate::index::Index;

pub(super) fn check(index: &Index) -> Found {
    let mut found = Found::default();
    between_polls(index, |step| {
        if step.skips() {
            let ops = [step.last_op, step.op];
            found.add(index, Name::PollSkip, Some(step.key), &Proof::ops(&ops), || {
                step.skipped(index)
            });
        }
    });
    found
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Fail, Info, Ok};
    use crate::model::builder::{HistoryBuilder, X, Y, none};

    /// Process 0 sees offsets 1, 2, then 4, then 7; 3 and 6 exist, 5 may be a gap.
    fn tale(between: impl Fn(HistoryBuilder) -> HistoryBuilder) -> HistoryBuilder {
        let all =
            [(X, none(), 11), (X, none(), 12), (X, none(), 13), (X, none(), 14), (X, none(), 17)];
        let tale =
            HistoryBuilder::new().poll(0, Ok, &[(X, 1, 11), (X, 2, 12)]).poll(1, Ok, &[(X, 3, 13)]);
        let tale = between(tale).poll(0, Ok, &[(X, 4, 14)]);
        between(tale).send(2, Ok, &[(X, 6, 16)]).poll(0, Ok, &[(X, 7, 17)]).send(3, Info, &all)
    }

    #[test]
    fn poll_that_omits_records_is_a_skip() {
        assert_eq!(
            tale(|tale| tale).found(check),
            [
                "poll-skip 0: value 14 follows value 12, skipping 13 at offset 3",
                "poll-skip 0: value 17 follows value 14, skipping 16 at offset 6",
            ]
        );
    }

    #[test]
    fn unassigning_a_partition_resets_the_poll_position() {
        assert!(tale(|tale| tale.assign(0, &[Y])).found(check).is_empty());
        assert!(tale(|tale| tale.subscribe(0, &[Y])).found(check).is_empty());
        assert_eq!(tale(|tale| tale.assign(0, &[X, Y])).found(check).len(), 2);
        assert_eq!(tale(|tale| tale.subscribe(0, &[X, Y])).found(check).len(), 2);
    }

    fn sent() -> HistoryBuilder {
        let all: Vec<_> = (0..6).map(|value| (X, value, value)).collect();
        HistoryBuilder::new().send(0, Ok, &all).poll(1, Ok, &[(X, 0, 0)]).poll(
            1,
            Fail,
            &[(X, 1, 1), (X, 2, 2)],
        )
    }

    #[test]
    fn records_of_an_unsuccessful_poll_are_polled_again() {
        let tale =
            sent().poll(1, Info, &[(X, 1, 1), (X, 2, 2)]).poll(1, Ok, &[(X, 1, 1), (X, 2, 2)]);
        assert!(tale.found(check).is_empty());
    }

    #[test]
    fn poll_resuming_after_aborted_poll_records_is_a_skip() {
        let tale = sent().poll(1, Fail, &[(X, 3, 3), (X, 4, 4)]).poll(1, Ok, &[(X, 5, 5)]);
        assert_eq!(
            tale.found(check),
            [
                "poll-skip 0: value 3 follows value 0, skipping 1 at offset 1, 2 at offset 2",
                "poll-skip 0: value 5 follows value 0, skipping 1 at offset 1, 2 at offset 2, 3 at offset 3, 4 at offset 4",
            ]
        );
        assert_eq!(sent().poll(1, Info, &[(X, 3, 3), (X, 4, 4)]).found(check).len(), 1);
    }
}
