//! `G1a`, aborted read: an `ok` poll returned a value whose send definitely failed.

use super::anomaly::{Evidence, Findings, Name};
use crate::history::Outcome;
use crate::index::Index;

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    for (id, op) in index.numbered().filter(|(_, op)| op.outcome == Outcome::Fail) {
        for sent in index.sends(op) {
            let Some(log) = index.log(sent.key) else { continue };
            let Some(info) =
                log.value_info(sent.value).filter(|info| info.aborted() && info.read_ok)
            else {
                continue;
            };
            let seen = info.at.and_then(|offset| log.first_read_event(offset, sent.value));
            let evidence = Evidence { ops: &[id], events: &[seen] };
            findings.add(index, Name::G1a, Some(sent.key), &evidence, || {
                format!("value {} was read although its send failed", sent.value)
            });
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Fail, Info, Ok};
    use crate::model::builder::{HistoryBuilder, X, Y, none};

    #[test]
    fn a_failed_value_may_not_be_read() {
        let history = HistoryBuilder::new().send(0, Fail, &[(X, none(), 2), (Y, none(), 3)]).poll(
            1,
            Ok,
            &[(X, 0, 2)],
        );
        assert_eq!(history.run_check(check), ["G1a 0: value 2 was read although its send failed"]);
    }

    #[test]
    fn a_value_of_unknown_outcome_may_be_read() {
        let history =
            HistoryBuilder::new().send(0, Info, &[(X, none(), 2)]).poll(1, Ok, &[(X, 0, 2)]);
        assert!(history.run_check(check).is_empty());
    }
}
