//! `precommitted-read`: a transaction polled a value that it sent itself.

use super::anomaly::{Evidence, Findings, Name};
use crate::index::{Index, IndexedSend, Op, Reading};

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    for (id, op) in index.numbered() {
        let own = index.sends(op).iter().find(|sent| reads_own_send(index, op, sent));
        if let Some(sent) = own {
            findings.add(
                index,
                Name::PrecommittedRead,
                Some(sent.key),
                &Evidence::ops(&[id]),
                || format!("value {} was read by the operation that sent it", sent.value),
            );
        }
    }
    findings
}

fn reads_own_send(index: &Index, op: &Op, sent: &IndexedSend) -> bool {
    index.readings(op).iter().filter(|reading| reading.key() == sent.key).any(|reading| {
        match *reading {
            Reading::Odd { value, .. } => value == sent.value,
            Reading::Run { key, .. } => (reading.first()..=reading.last())
                .any(|offset| index.value_at(key, offset) == Some(sent.value)),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::Ok;
    use crate::model::builder::{HistoryBuilder, X, polled, sent};

    #[test]
    fn transaction_may_not_read_its_own_sends() {
        let history = HistoryBuilder::new().txn(0, Ok, vec![sent(X, 0, 7), polled(&[(X, 0, 7)])]);
        assert_eq!(
            history.run_check(check),
            ["precommitted-read 0: value 7 was read by the operation that sent it"]
        );
    }

    #[test]
    fn transaction_may_read_sends_of_other_transactions() {
        let history = HistoryBuilder::new().txn(0, Ok, vec![sent(X, 1, 8), polled(&[(X, 0, 7)])]);
        assert!(history.run_check(check).is_empty());
    }
}
