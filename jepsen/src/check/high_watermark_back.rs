//! `high-watermark-back` (L3): a linearizable read must not return a lower high watermark than any
//! node returned before the read began. A local read is compared only with earlier local reads on
//! the same node.

use super::anomaly::{Evidence, Findings, Name};
use super::running_maxima::RunningMaxima;
use crate::history::{Key, Outcome};
use crate::index::{Index, MarkKind};

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    let mut floors = RunningMaxima::<(Key, Option<u32>)>::new();
    let marks = || {
        index.marks.iter().filter(|mark| {
            mark.kind == MarkKind::HighWatermark && index.op(mark.op).outcome == Outcome::Ok
        })
    };
    for mark in marks() {
        if let Some(event) = index.op(mark.op).completed {
            floors.record((mark.key, None), event, mark.offset, mark.op);
            // A node does not update its own high watermark from a response that it forwards from
            // the leader.
            if mark.node.is_some() && index.op(mark.op).local {
                floors.record((mark.key, mark.node), event, mark.offset, mark.op);
            }
        }
    }
    let floors = floors.finish();
    for mark in marks() {
        let op = index.op(mark.op);
        let scope = if op.local { mark.node } else { None };
        if op.local && scope.is_none() {
            continue;
        }
        let previous = floors.max_before(&(mark.key, scope), op.invoked);
        if let Some((floor, earlier)) = previous.filter(|(floor, _)| *floor > mark.offset) {
            let ops = [earlier, mark.op];
            findings.add(
                index,
                Name::HighWatermarkBack,
                Some(mark.key),
                &Evidence::ops(&ops),
                || {
                    let on_node = scope.map(|node| format!(" of {}", index.names.name(node)));
                    let on_node = on_node.unwrap_or_default();
                    format!("the high watermark{on_node} was {floor}, then {}", mark.offset)
                },
            );
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::ReadMode;
    use crate::model::builder::{HistoryBuilder, X, poll};

    fn with_read(
        history: HistoryBuilder,
        node: &str,
        high_watermark: u64,
        mode: ReadMode,
    ) -> HistoryBuilder {
        history.op_with(1, poll(&[]), |detail| {
            detail.mode = mode;
            detail.node = Some(node.into());
            detail.high_watermarks.insert(X, high_watermark);
        })
    }

    #[test]
    fn high_watermark_may_not_decrease_on_any_node() {
        let history = with_read(HistoryBuilder::new(), "n1", 9, ReadMode::Linearizable);
        let history = with_read(history, "n2", 7, ReadMode::Linearizable);
        assert_eq!(
            history.run_check(check),
            ["high-watermark-back 0: the high watermark was 9, then 7"]
        );
    }

    #[test]
    fn a_local_read_is_compared_with_its_own_node_only() {
        let history = with_read(HistoryBuilder::new(), "n1", 9, ReadMode::Local);
        let other = with_read(history.clone(), "n2", 7, ReadMode::Local);
        assert!(other.run_check(check).is_empty());
        let same = with_read(history, "n1", 7, ReadMode::Local);
        assert_eq!(
            same.run_check(check),
            ["high-watermark-back 0: the high watermark of n1 was 9, then 7"]
        );
    }

    #[test]
    fn high_watermark_may_stay_constant_or_increase() {
        let history = with_read(HistoryBuilder::new(), "n1", 9, ReadMode::Linearizable);
        let history = with_read(
            with_read(history, "n2", 9, ReadMode::Linearizable),
            "n3",
            10,
            ReadMode::Local,
        );
        assert!(history.run_check(check).is_empty());
    }
}
