//! `unseen`: an acknowledged value was not trimmed, but no `ok` poll in the history returned it.
//! The check skips a partition whose planned final read is missing, because the run ended too early
//! to read everything. The verdict is then at best unknown.

use super::anomaly::{Evidence, Findings, Name};
use crate::history::Outcome;
use crate::index::Index;

pub(super) fn check(index: &Index) -> Findings {
    let mut found = Findings::default();
    let lacks_final_read = |key| index.header.final_replicas > 0 && index.final_copy(key).is_none();
    for (id, op) in index.numbered().filter(|(_, op)| op.outcome == Outcome::Ok) {
        for sent in index.sends(op) {
            let info = index.log(sent.key).and_then(|log| log.value_info(sent.value));
            let offset = sent.offset.or_else(|| info?.at);
            let trimmed = offset.is_some_and(|offset| {
                index.may_be_removed(sent.key, (offset, sent.value), index.trimmed_below(sent.key))
            });
            let is_checked = !trimmed && !lacks_final_read(sent.key);
            if is_checked && !info.is_some_and(|info| info.read_ok) {
                found.add(index, Name::Unseen, Some(sent.key), &Evidence::ops(&[id]), || {
                    format!("value {} was acknowledged and never read", sent.value)
                });
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Info, Ok};
    use crate::model::builder::{HistoryBuilder, X, none};

    #[test]
    fn acknowledged_value_never_polled_is_unseen() {
        let history =
            HistoryBuilder::new().send(0, Ok, &[(X, 0, 10), (X, 1, 11)]).poll(1, Ok, &[(X, 0, 10)]);
        assert_eq!(
            history.run_check(check),
            ["unseen 0: value 11 was acknowledged and never read"]
        );
    }

    #[test]
    fn indeterminate_poll_does_not_mark_a_value_as_seen() {
        let history = HistoryBuilder::new().send(0, Ok, &[(X, 0, 10)]).poll(1, Info, &[(X, 0, 10)]);
        assert_eq!(history.run_check(check).len(), 1);
    }

    #[test]
    fn aborted_run_does_not_report_unseen_values() {
        let mut history = HistoryBuilder::new().send(0, Ok, &[(X, 0, 10)]);
        history.header.final_replicas = 3;
        assert!(history.run_check(check).is_empty());
    }

    #[test]
    fn eventually_polled_value_is_seen() {
        let history = HistoryBuilder::new()
            .send(0, Ok, &[(X, 0, 10), (X, none(), 11)])
            .poll(1, Ok, &[(X, 0, 10)])
            .poll(1, Ok, &[(X, 1, 11)]);
        assert!(history.run_check(check).is_empty());
    }
}
