//! `missing-acked` (L6): the final log must contain every acknowledged record at its acknowledged
//! offset, unless the record was trimmed or compacted away. This is stricter than `lost-write`,
//! which ignores everything above the last read.

use super::anomaly::{Evidence, Findings, Name};
use crate::history::Outcome;
use crate::index::{Index, IndexedSend};

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    for (id, op) in index.numbered().filter(|(_, op)| op.outcome == Outcome::Ok) {
        for sent in index.sends(op) {
            if let Some(description) = describe_missing(index, sent) {
                let event = index.final_copy(sent.key).map(|last| last.event);
                let evidence = Evidence { ops: &[id], events: &[event] };
                findings.add(index, Name::MissingAcked, Some(sent.key), &evidence, || description);
            }
        }
    }
    findings
}

/// Returns a description of the anomaly if the acknowledged record `sent` is missing from the final
/// log.
fn describe_missing(index: &Index, sent: &IndexedSend) -> Option<String> {
    let final_log = index.final_copy(sent.key)?;
    let log = index.log(sent.key)?;
    let value = sent.value;
    let Some(offset) = sent.offset.or_else(|| log.value_info(value)?.at) else {
        // The record's offset was never reported or read. It can have been trimmed only if the log
        // was trimmed at all.
        return (final_log.log_start == 0)
            .then(|| format!("value {value} was acknowledged but is not in the log"));
    };
    let stored = final_log.value_at(log, offset);
    let is_removable = index.may_be_removed(sent.key, (offset, value), final_log.log_start);
    if stored == Some(value) || (is_removable && (stored.is_none() || offset < final_log.log_start))
    {
        return None;
    }
    Some(match stored {
        Some(stored) => {
            format!("value {value} was acknowledged at offset {offset}, which holds {stored}")
        }
        None => format!(
            "value {value} was acknowledged at offset {offset}; the final log is {}..{}",
            final_log.log_start,
            final_log.end_offset()
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Info, Ok};
    use crate::history::{Operation, Replica};
    use crate::model::builder::{HistoryBuilder, X, final_read, none};

    fn with_final_read(history: HistoryBuilder, replica: Replica) -> HistoryBuilder {
        history.op(9, Ok, Operation::FinalRead(replica))
    }

    #[test]
    fn a_lost_suffix_is_missing() {
        let history = HistoryBuilder::new().send(0, Ok, &[(X, 0, 1)]).send(0, Ok, &[(X, 1, 2)]);
        assert_eq!(
            with_final_read(history, final_read("n1", X, &[(0, 1)])).run_check(check),
            ["missing-acked 0: value 2 was acknowledged at offset 1; the final log is 0..1"]
        );
    }

    #[test]
    fn offset_acked_twice_reports_one_record_missing() {
        let history = HistoryBuilder::new().send(0, Ok, &[(X, 0, 1)]).send(0, Ok, &[(X, 0, 2)]);
        assert_eq!(
            with_final_read(history, final_read("n1", X, &[(0, 2)])).run_check(check),
            ["missing-acked 0: value 1 was acknowledged at offset 0, which holds 2"]
        );
    }

    #[test]
    fn acked_record_without_an_offset_must_be_in_the_log() {
        let history = HistoryBuilder::new().send(0, Ok, &[(X, none(), 1)]);
        assert!(
            with_final_read(history.clone(), final_read("n1", X, &[(7, 1)]))
                .run_check(check)
                .is_empty()
        );
        assert_eq!(
            with_final_read(history, final_read("n1", X, &[])).run_check(check),
            ["missing-acked 0: value 1 was acknowledged but is not in the log"]
        );
    }

    #[test]
    fn trimmed_or_unacknowledged_records_may_be_missing() {
        let history = HistoryBuilder::new().send(0, Ok, &[(X, 0, 1)]).send(1, Info, &[(X, 1, 2)]);
        let mut replica = final_read("n1", X, &[]);
        replica.log_start = 1;
        replica.high_watermark = 1;
        assert!(with_final_read(history, replica).run_check(check).is_empty());
    }
}
