//! `duplicate`: one value appears at two or more offsets of a partition. This is allowed, and
//! reported as `duplicate-after-info`, if the producer is not idempotent and the send ended with
//! `info` or took several attempts.

use super::anomaly::{Evidence, Findings, Name};
use crate::index::{Index, ValueInfo};

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    for (key, log) in index.logs() {
        for duplicate in log.duplicates() {
            let info = log.value_info(duplicate.value);
            let name = anomaly_kind(index, info);
            let writer: Vec<_> = info.and_then(|info| info.writer).into_iter().collect();
            let seen: Vec<_> = duplicate
                .offsets
                .iter()
                .map(|offset| log.first_read_event(*offset, duplicate.value))
                .collect();
            let evidence = Evidence { ops: &writer, events: &seen };
            findings.add(index, name, Some(key), &evidence, || {
                format!("value {} appears at offsets {:?}", duplicate.value, duplicate.offsets)
            });
        }
    }
    findings
}

fn anomaly_kind(index: &Index, info: Option<&ValueInfo>) -> Name {
    let Some((info, writer)) = info.and_then(|info| Some((info, info.writer?))) else {
        return Name::Duplicate;
    };
    let send = index.send_detail(writer);
    if send.is_some_and(|send| send.stamp.is_some()) {
        return Name::Duplicate;
    }
    let retried = send.is_some_and(|send| send.attempts.len() > 1);
    if info.acked() && !retried { Name::Duplicate } else { Name::DuplicateAfterInfo }
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Fail, Info, Ok};
    use crate::history::ProducerStamp;
    use crate::model::builder::{HistoryBuilder, X, none, send};

    #[test]
    fn an_acknowledged_value_at_two_offsets_is_a_duplicate() {
        let history = HistoryBuilder::new()
            .send(0, Ok, &[(X, 1, 7)])
            .send(1, Info, &[(X, none(), 8)])
            .poll(2, Ok, &[(X, 2, 8), (X, 3, 7)]);
        assert_eq!(history.run_check(check), ["duplicate 0: value 7 appears at offsets [1, 3]"]);
    }

    #[test]
    fn all_duplicates_are_found_despite_conflicting_values() {
        let history = (0..10).fold(HistoryBuilder::new(), |history, value| {
            history.send(0, Ok, &[(X, 0, value)]).poll(1, Ok, &[(X, 1, value)])
        });
        assert_eq!(history.run_check(check).len(), 10);
    }

    #[test]
    fn aborted_polls_show_duplicates_but_failed_sends_do_not() {
        let history = HistoryBuilder::new()
            .send(0, Ok, &[(X, 1, 0)])
            .send(0, Fail, &[(X, 2, 1)])
            .poll(1, Fail, &[(X, 11, 0), (X, 12, 1)]);
        assert_eq!(history.run_check(check), ["duplicate 0: value 0 appears at offsets [1, 11]"]);
    }

    #[test]
    fn duplicate_of_an_indeterminate_send_is_reported_separately() {
        let history = HistoryBuilder::new().send(0, Info, &[(X, none(), 7)]).poll(
            1,
            Ok,
            &[(X, 0, 7), (X, 1, 7)],
        );
        assert_eq!(
            history.run_check(check),
            ["duplicate-after-info 0: value 7 appears at offsets [0, 1]"]
        );
    }

    #[test]
    fn indeterminate_idempotent_send_may_not_be_duplicated() {
        let stamp = ProducerStamp { id: 1, epoch: 0, seq: 0 };
        let history = HistoryBuilder::new()
            .begin(0, send(&[(X, none(), 7)]))
            .end_with(0, Info, send(&[(X, none(), 7)]), |detail| detail.producer = Some(stamp))
            .poll(1, Ok, &[(X, 0, 7), (X, 1, 7)]);
        assert_eq!(history.run_check(check), ["duplicate 0: value 7 appears at offsets [0, 1]"]);
    }

    #[test]
    fn reading_one_offset_twice_is_no_duplicate() {
        let history = HistoryBuilder::new().poll(0, Ok, &[(X, 0, 7)]).poll(1, Ok, &[(X, 0, 7)]);
        assert!(history.run_check(check).is_empty());
    }
}
