//! `invented-record` (L5): every record in a log must have been sent to that partition with the
//! same bytes.

use std::collections::BTreeSet;

use super::anomaly::{Evidence, Findings, Name};
use crate::index::Index;

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    for (op, unparsable) in &index.aliens {
        findings.add(
            index,
            Name::InventedRecord,
            Some(unparsable.key),
            &Evidence::ops(&[*op]),
            || format!("offset {}: {}", unparsable.offset, unparsable.why),
        );
    }
    for (key, log) in index.logs() {
        let primary = log.slots().map(|slot| (slot.offset, slot.value));
        let conflicting: BTreeSet<(u64, u64)> = log.conflicting_reads().collect();
        for (offset, value) in primary.chain(conflicting) {
            if log.value_info(value).is_none_or(|info| info.writer.is_none()) {
                let evidence =
                    Evidence { ops: &[], events: &[log.first_read_event(offset, value)] };
                findings.add(index, Name::InventedRecord, Some(key), &evidence, || {
                    format!("offset {offset} has value {value}, which was never sent")
                });
            }
        }
    }
    check_altered(index, &mut findings);
    findings
}

/// Reports the records whose bytes differ from those that were sent.
fn check_altered(index: &Index, findings: &mut Findings) {
    for (id, op) in index.numbered() {
        for sent in index.sends(op) {
            let Some(log) = index.log(sent.key) else { continue };
            let stored_at = log.value_info(sent.value).and_then(|info| info.at);
            let stored_at = stored_at.filter(|stored_at| log.value(*stored_at) == Some(sent.value));
            let stored =
                stored_at.and_then(|stored_at| Some((stored_at, log.crc(stored_at)?, sent.crc?)));
            let Some((offset, stored, crc)) = stored.filter(|(_, stored, crc)| stored != crc)
            else {
                continue;
            };
            findings.add(
                index,
                Name::InventedRecord,
                Some(sent.key),
                &Evidence::ops(&[id]),
                || {
                    let value = sent.value;
                    format!(
                        "value {value} at offset {offset} has CRC {stored}, but was sent with {crc}"
                    )
                },
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Info, Ok};
    use crate::history::{InvalidRecord, Micro, Operation, ReadRecord, SentRecord};
    use crate::model::builder::{HistoryBuilder, X, Y, none, poll};

    #[test]
    fn record_that_was_never_sent_is_reported_as_invented() {
        let history = HistoryBuilder::new().send(0, Ok, &[(Y, 0, 1)]).poll(1, Ok, &[(X, 0, 1)]);
        assert_eq!(
            history.run_check(check),
            ["invented-record 0: offset 0 has value 1, which was never sent"]
        );
    }

    #[test]
    fn unparsable_record_is_reported_as_invented() {
        let history = HistoryBuilder::new().op_with(1, poll(&[]), |detail| {
            detail.aliens.push(InvalidRecord {
                key: X,
                offset: 3,
                why: "written for key 7".into(),
            });
        });
        assert_eq!(history.run_check(check), ["invented-record 0: offset 3: written for key 7"]);
    }

    #[test]
    fn record_with_altered_bytes_is_reported_as_invented() {
        let sent = SentRecord { offset: Some(0), value: 1, crc: Some(5) };
        let seen = ReadRecord { offset: 0, value: 1, crc: Some(6) };
        let history = HistoryBuilder::new()
            .op(0, Ok, Operation::Send(vec![Micro::Send(X, sent)]))
            .op(1, Ok, Operation::Poll(vec![Micro::Poll(Some([(X, vec![seen])].into()))]));
        assert_eq!(
            history.run_check(check),
            ["invented-record 0: value 1 at offset 0 has CRC 6, but was sent with 5"]
        );
    }

    #[test]
    fn record_of_an_indeterminate_send_is_not_invented() {
        let history =
            HistoryBuilder::new().send(0, Info, &[(X, none(), 1)]).poll(1, Ok, &[(X, 0, 1)]);
        assert!(history.run_check(check).is_empty());
    }
}
