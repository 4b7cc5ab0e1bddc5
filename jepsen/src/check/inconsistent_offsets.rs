//! `inconsistent-offsets`: two or more values were observed at one offset of a partition, by two
//! sends, a send and a poll, or two polls. A send counts only if it must have committed. Polls
//! always count.

use super::anomaly::{Evidence, Findings, Name};
use crate::index::Index;

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    for (key, log) in index.logs() {
        for (offset, values) in log.conflicts() {
            let writers: Vec<_> =
                values.iter().filter_map(|value| log.value_info(*value)?.writer).collect();
            let readers: Vec<_> =
                values.iter().map(|value| log.first_read_event(offset, *value)).collect();
            let evidence = Evidence { ops: &writers, events: &readers };
            findings.add(index, Name::InconsistentOffsets, Some(key), &evidence, || {
                format!("offset {offset} has conflicting values {values:?}")
            });
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Info, Ok};
    use crate::model::builder::{HistoryBuilder, X, Y, none};

    #[test]
    fn two_acknowledged_sends_at_one_offset_are_inconsistent() {
        let history =
            HistoryBuilder::new().send(0, Ok, &[(X, 537, 641)]).send(1, Ok, &[(X, 537, 645)]);
        assert_eq!(
            history.run_check(check),
            ["inconsistent-offsets 0: offset 537 has conflicting values [641, 645]"]
        );
    }

    #[test]
    fn unread_indeterminate_send_is_not_inconsistent() {
        let history = HistoryBuilder::new().send(0, Info, &[(X, 0, 1), (Y, none(), 1)]).send(
            1,
            Ok,
            &[(X, 0, 2)],
        );
        assert!(history.run_check(check).is_empty());
    }

    #[test]
    fn indeterminate_send_counts_once_any_of_its_records_is_read() {
        let history = HistoryBuilder::new()
            .send(0, Info, &[(X, 0, 1), (Y, none(), 1)])
            .send(1, Ok, &[(X, 0, 2)])
            .poll(2, Ok, &[(Y, 5, 1)]);
        assert_eq!(
            history.run_check(check),
            ["inconsistent-offsets 0: offset 0 has conflicting values [2, 1]"]
        );
    }

    #[test]
    fn indeterminate_poll_can_reveal_inconsistent_offsets() {
        let history = HistoryBuilder::new().poll(0, Ok, &[(X, 0, 1)]).poll(1, Info, &[(X, 0, 2)]);
        assert_eq!(history.run_check(check).len(), 1);
    }

    #[test]
    fn gaps_are_consistent() {
        let history = HistoryBuilder::new().send(0, Ok, &[(X, 0, 1), (X, 7, 2)]).poll(
            1,
            Ok,
            &[(X, 0, 1), (X, 7, 2)],
        );
        assert!(history.run_check(check).is_empty());
    }
}
