//! `missing-acked` (L6): the final log must contain every acknowledged record at its acknowledged offset, unless the
//! record was trimmed or compacted away. This is stricter than `lost-write`, which ignores everything above the last
//! read.

use super::anomaly::{Found, Name, Proof};
use crate::history::Outcome;
use crate::index::{Index, SentAt};

pub(super) fn check(index: &Index) -> Found {
    let mut found = Found::default();
    for (id, op) in index.numbered().filter(|(_, op)| op.outcome == Outcome::Ok) {
        for sent in index.sends(op) {
            if let Some(what) = missing(index, sent) {
                let event = index.final_copy(sent.key).map(|last| last.event);
                let proof = Proof { ops: &[id], events: &[event] };
                found.add(index, Name::MissingAcked, Some(sent.key), &proof, || what);
            }
        }
    }
    found
}

/// Returns a description of the anomaly if the acknowledged record `sent` is missing from the final log.
fn missing(index: &Index, sent: &SentAt) -> Option<String> {
    let last = index.final_copy(sent.key)?;
    let log = index.log(sent.key)?;
    let value = sent.value;
    let Some(offset) = sent.offset.or_else(|| log.note(value)?.at) else {
        // The record's offset was never reported or read. It can have been trimmed only if the log was trimmed at all.
        return (last.log_start == 0)
            .then(|| format!("value {value} was acknowledged but is not in the log"));
    };
    let kept = last.value_at(log, offset);
    let may_be_gone = index.may_be_gone(sent.key, (offset, value), last.log_start);
    if kept == Some(value) || (may_be_gone && (kept.is_none() || offset < last.log_start)) {
        return None;
    }
    Some(match kept {
        Some(kept) => {
            format!("value {value} was acknowledged at offset {offset}, which holds {kept}")
        }
        None => format!(
            "value {value} was acknowledged at offset {offset}; the final log is {}..{}",
            last.log_start,
            last.next()
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Info, Ok};
    use crate::history::{Operation, Replica};
    use crate::model::builder::{HistoryBuilder, X, final_read, none};

    fn ending(tale: HistoryBuilder, last: Replica) -> HistoryBuilder {
        tale.op(9, Ok, Operation::FinalRead(last))
    }

    #[test]
    fn a_lost_suffix_is_missing() {
        let tale = HistoryBuilder::new().send(0, Ok, &[(X, 0, 1)]).send(0, Ok, &[(X, 1, 2)]);
        assert_eq!(
            ending(tale, final_read("n1", X, &[(0, 1)])).found(check),
            ["missing-acked 0: value 2 was acknowledged at offset 1; the final log is 0..1"]
        );
    }

    #[test]
    fn offset_acked_twice_reports_one_record_missing() {
        let tale = HistoryBuilder::new().send(0, Ok, &[(X, 0, 1)]).send(0, Ok, &[(X, 0, 2)]);
        assert_eq!(
            ending(tale, final_read("n1", X, &[(0, 2)])).found(check),
            ["missing-acked 0: value 1 was acknowledged at offset 0, which holds 2"]
        );
    }

    #[test]
    fn acked_record_without_an_offset_must_be_in_the_log() {
        let tale = HistoryBuilder::new().send(0, Ok, &[(X, none(), 1)]);
        assert!(ending(tale.clone(), final_read("n1", X, &[(7, 1)])).found(check).is_empty());
        assert_eq!(
            ending(tale, final_read("n1", X, &[])).found(check),
            ["missing-acked 0: value 1 was acknowledged but is not in the log"]
        );
    }

    #[test]
    fn trimmed_or_unacknowledged_records_may_be_missing() {
        let tale = HistoryBuilder::new().send(0, Ok, &[(X, 0, 1)]).send(1, Info, &[(X, 1, 2)]);
        let mut last = final_read("n1", X, &[]);
        last.log_start = 1;
        last.high_watermark = 1;
        assert!(ending(tale, last).found(check).is_empty());
    }
}
