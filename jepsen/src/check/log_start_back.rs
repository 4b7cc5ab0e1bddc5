//! `log-start-back` (L10): a request must not return a lower log start offset than one that was
//! returned, or set by an acknowledged trim, before the request began.

use super::anomaly::{Evidence, Findings, Name};
use super::running_maxima::RunningMaxima;
use crate::history::{Key, Outcome};
use crate::index::{Index, MarkKind, MetadataBody};

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    let mut floors = RunningMaxima::<Key>::new();
    let marks = || {
        index.marks.iter().filter(|mark| {
            let op = index.op(mark.op);
            mark.kind == MarkKind::LogStart && op.outcome == Outcome::Ok && !op.local
        })
    };
    for mark in marks() {
        if let Some(event) = index.op(mark.op).completed {
            floors.record(mark.key, event, mark.offset, mark.op);
        }
    }
    for act in index.metadata.iter().filter(|act| index.op(act.op).outcome == Outcome::Ok) {
        if let (MetadataBody::Trimmed { key, offset }, Some(event)) =
            (&act.body, index.op(act.op).completed)
        {
            floors.record(*key, event, *offset, act.op);
        }
    }
    let floors = floors.finish();
    for mark in marks() {
        let previous = floors.max_before(&mark.key, index.op(mark.op).invoked);
        if let Some((floor, earlier)) = previous.filter(|(floor, _)| *floor > mark.offset) {
            let ops = [earlier, mark.op];
            findings.add(index, Name::LogStartBack, Some(mark.key), &Evidence::ops(&ops), || {
                format!("the log start offset was {floor}, then {}", mark.offset)
            });
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::Ok;
    use crate::history::Operation;
    use crate::model::builder::{HistoryBuilder, X};

    #[test]
    fn log_start_offset_may_not_decrease() {
        assert_eq!(
            HistoryBuilder::new().starts_at(4).starts_at(3).run_check(check),
            ["log-start-back 0: the log start offset was 4, then 3"]
        );
        assert!(HistoryBuilder::new().starts_at(4).starts_at(4).run_check(check).is_empty());
    }

    #[test]
    fn log_start_offset_may_not_stay_below_an_acknowledged_trim() {
        let history = HistoryBuilder::new().op(0, Ok, Operation::Trim([(X, 9)].into()));
        assert_eq!(history.clone().starts_at(3).run_check(check).len(), 1);
        assert!(history.starts_at(9).run_check(check).is_empty());
    }
}
