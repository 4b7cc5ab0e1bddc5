//! `nonlinear-append` (L1): if one send completed before another began, its record must have the
//! lower offset.
//!
//! An acknowledged send takes effect between its invocation and its completion. A send that ended
//! with `info` and whose value was read takes effect between its invocation and the completion of
//! the first such read, which may be after the send's own completion.

use super::anomaly::{Evidence, Findings, Name};
use super::running_maxima::RunningMaxima;
use crate::history::{Key, Outcome};
use crate::index::{Index, IndexedSend, Op, OpId};

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    let mut floors = RunningMaxima::<Key>::new();
    let mut appends = Vec::new();
    for (id, op) in index.numbered() {
        for sent in index.sends(op) {
            if let Some((offset, visible_by)) = append_point(index, op, sent) {
                floors.record(sent.key, visible_by, offset, id);
                appends.push((id, sent, offset));
            }
        }
    }
    let floors = floors.finish();
    for (id, sent, offset) in appends {
        let previous = floors.max_before(&sent.key, index.op(id).invoked);
        if let Some((floor, earlier)) = previous.filter(|(floor, _)| *floor >= offset) {
            let ops: [OpId; 2] = [earlier, id];
            findings.add(index, Name::NonlinearAppend, Some(sent.key), &Evidence::ops(&ops), || {
                let value = sent.value;
                format!("value {value} was appended at offset {offset} after offset {floor} was assigned")
            });
        }
    }
    findings
}

/// Returns the offset of a sent record, and the event by which the record was definitely in the
/// log.
fn append_point(index: &Index, op: &Op, sent: &IndexedSend) -> Option<(u64, u32)> {
    let log = index.log(sent.key)?;
    let offset = || log.value_info(sent.value)?.at.filter(|_| log.duplicate(sent.value).is_none());
    match op.outcome {
        Outcome::Ok => Some((sent.offset.or_else(offset)?, op.completed?)),
        Outcome::Info => {
            let offset = offset()?;
            Some((offset, log.first_read_event(offset, sent.value)?))
        }
        Outcome::Fail => None,
    }
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Info, Ok};
    use crate::model::builder::{HistoryBuilder, X, none, send};

    #[test]
    fn append_below_an_already_assigned_offset_is_not_linearizable() {
        let history = HistoryBuilder::new().send(0, Ok, &[(X, 5, 1)]).send(1, Ok, &[(X, 3, 2)]);
        assert_eq!(
            history.run_check(check),
            ["nonlinear-append 0: value 2 was appended at offset 3 after offset 5 was assigned"]
        );
    }

    #[test]
    fn concurrent_sends_may_be_appended_in_any_order() {
        let history = HistoryBuilder::new()
            .begin(0, send(&[(X, none(), 1)]))
            .begin(1, send(&[(X, none(), 2)]))
            .end(0, Ok, send(&[(X, 5, 1)]))
            .end(1, Ok, send(&[(X, 3, 2)]));
        assert!(history.run_check(check).is_empty());
    }

    #[test]
    fn indeterminate_send_may_take_effect_late_but_not_after_it_is_read() {
        let late = HistoryBuilder::new().send(0, Info, &[(X, none(), 1)]).send(1, Ok, &[(X, 3, 2)]);
        assert!(late.clone().poll(2, Ok, &[(X, 4, 1)]).run_check(check).is_empty());
        let read = HistoryBuilder::new()
            .send(0, Info, &[(X, none(), 1)])
            .poll(2, Ok, &[(X, 4, 1)])
            .send(1, Ok, &[(X, 3, 2)]);
        assert_eq!(read.run_check(check).len(), 1);
    }

    #[test]
    fn a_spurious_zero_offset_is_caught() {
        let history = HistoryBuilder::new().send(0, Ok, &[(X, 5, 1)]).send(1, Ok, &[(X, 0, 2)]);
        assert_eq!(history.run_check(check).len(), 1);
    }
}
