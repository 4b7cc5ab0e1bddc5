//! `nonmonotonic-poll`: a poll started at or before the last record of the same process's previous poll. This is
//! allowed for consumers that subscribe, because a rebalance can move their position.

use super::anomaly::{Found, Name, Proof};
use super::steps::between_polls;
use crate::index::Index;

pub(super) fn check(index: &Index) -> Found {
    let mut found = Found::default();
    between_polls(index, |step| {
        if step.goes_back() {
            let ops = [step.last_op, step.op];
            found.add(index, Name::NonmonotonicPoll, Some(step.key), &Proof::ops(&ops), || {
                step.back()
            });
        }
    });
    found
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::Ok;
    use crate::model::builder::{HistoryBuilder, X, Y, none};

    fn tale(between: impl Fn(HistoryBuilder) -> HistoryBuilder) -> HistoryBuilder {
        let all = [(X, none(), 11), (X, none(), 12), (X, none(), 13), (X, none(), 14)];
        let tale = HistoryBuilder::new().send(0, Ok, &all).poll(
            0,
            Ok,
            &[(X, 1, 11), (X, 2, 12), (X, 3, 13)],
        );
        between(tale).poll(0, Ok, &[(X, 2, 12), (X, 3, 13), (X, 4, 14)])
    }

    #[test]
    fn poll_starting_below_the_previous_poll_end_is_nonmonotonic() {
        assert_eq!(
            tale(|tale| tale).found(check),
            ["nonmonotonic-poll 0: value 12 follows value 13, but is 1 records earlier in the log"]
        );
    }

    #[test]
    fn unassigning_a_partition_allows_polls_to_rewind() {
        assert!(tale(|tale| tale.subscribe(0, &[Y])).found(check).is_empty());
        assert!(tale(|tale| tale.assign(0, &[Y])).found(check).is_empty());
        assert_eq!(tale(|tale| tale.subscribe(0, &[X, Y])).found(check).len(), 1);
        assert_eq!(tale(|tale| tale.assign(0, &[X, Y])).found(check).len(), 1);
    }
}
