//! `unseen`: an acknowledged value was not trimmed, but no `ok` poll in the history returned it. The check skips a
//! partition whose planned final read is missing, because the run ended too early to read everything. The verdict is
//! then at best unknown.

use super::anomaly::{Found, Name, Proof};
use crate::history::Outcome;
use crate::index::Index;

pub(super) fn check(index: &Index) -> Found {
    let mut found = Found::default();
    let cut_short = |key| index.header.final_replicas > 0 && index.final_copy(key).is_none();
    for (id, op) in index.numbered().filter(|(_, op)| op.outcome == Outcome::Ok) {
        for sent in index.sends(op) {
            let note = index.log(sent.key).and_then(|log| log.note(sent.value));
            let at = sent.offset.or_else(|| note?.at);
            let trimmed = at.is_some_and(|at| {
                index.may_be_gone(sent.key, (at, sent.value), index.trimmed_below(sent.key))
            });
            let judged = !trimmed && !cut_short(sent.key);
            if judged && !note.is_some_and(|note| note.read_ok) {
                found.add(index, Name::Unseen, Some(sent.key), &Proof::ops(&[id]), || {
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
        let tale =
            HistoryBuilder::new().send(0, Ok, &[(X, 0, 10), (X, 1, 11)]).poll(1, Ok, &[(X, 0, 10)]);
        assert_eq!(tale.found(check), ["unseen 0: value 11 was acknowledged and never read"]);
    }

    #[test]
    fn indeterminate_poll_does_not_mark_a_value_as_seen() {
        let tale = HistoryBuilder::new().send(0, Ok, &[(X, 0, 10)]).poll(1, Info, &[(X, 0, 10)]);
        assert_eq!(tale.found(check).len(), 1);
    }

    #[test]
    fn aborted_run_does_not_report_unseen_values() {
        let mut tale = HistoryBuilder::new().send(0, Ok, &[(X, 0, 10)]);
        tale.header.final_replicas = 3;
        assert!(tale.found(check).is_empty());
    }

    #[test]
    fn a_value_that_is_polled_in_the_end_is_seen() {
        let tale = HistoryBuilder::new()
            .send(0, Ok, &[(X, 0, 10), (X, none(), 11)])
            .poll(1, Ok, &[(X, 0, 10)])
            .poll(1, Ok, &[(X, 1, 11)]);
        assert!(tale.found(check).is_empty());
    }
}
