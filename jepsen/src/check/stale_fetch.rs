//! `stale-fetch` (L2): a linearizable read must return a high watermark above every offset that was
//! acknowledged or read by any client before the read began.

use super::anomaly::{Evidence, Findings, Name};
use super::running_maxima::RunningMaxima;
use crate::history::{Key, Outcome};
use crate::index::{Index, MarkKind};

pub(super) fn check(index: &Index) -> Findings {
    let mut found = Findings::default();
    let known_ends = known_log_ends(index);
    for mark in index.marks.iter().filter(|mark| mark.kind == MarkKind::HighWatermark) {
        let op = index.op(mark.op);
        if op.local || op.outcome != Outcome::Ok {
            continue;
        }
        let before = known_ends.max_before(&mark.key, op.invoked);
        if let Some((next, witness)) = before.filter(|(next, _)| *next > mark.offset) {
            let ops = [witness, mark.op];
            found.add(index, Name::StaleFetch, Some(mark.key), &Evidence::ops(&ops), || {
                let reported = mark.offset;
                let known = next - 1;
                format!("a read returned high watermark {reported} although offset {known} was known to exist")
            });
        }
    }
    found
}

/// Returns the known end of each log over time: one past the highest offset that was acknowledged
/// or read.
pub(super) fn known_log_ends(index: &Index) -> RunningMaxima<Key> {
    let mut ends = RunningMaxima::new();
    for (id, op) in index.numbered().filter(|(_, op)| op.outcome == Outcome::Ok) {
        let Some(event) = op.completed else { continue };
        for sent in index.sends(op) {
            if let Some(offset) = sent.offset {
                ends.record(sent.key, event, offset.saturating_add(1), id);
            }
        }
        for reading in index.readings(op) {
            ends.record(reading.key(), event, reading.last().saturating_add(1), id);
        }
    }
    ends.finish()
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::Ok;
    use crate::history::ReadMode;
    use crate::model::builder::{HistoryBuilder, X, poll};

    fn with_read(history: HistoryBuilder, high_watermark: u64, mode: ReadMode) -> HistoryBuilder {
        history.op_with(1, poll(&[]), |detail| {
            detail.mode = mode;
            detail.high_watermarks.insert(X, high_watermark);
        })
    }

    #[test]
    fn read_missing_an_acknowledged_offset_is_stale() {
        let history =
            with_read(HistoryBuilder::new().send(0, Ok, &[(X, 4, 1)]), 4, ReadMode::Linearizable);
        assert_eq!(
            history.run_check(check),
            [
                "stale-fetch 0: a read returned high watermark 4 although offset 4 was known to exist"
            ]
        );
    }

    #[test]
    fn read_missing_an_offset_seen_by_an_earlier_read_is_stale() {
        let history =
            with_read(HistoryBuilder::new().poll(0, Ok, &[(X, 4, 1)]), 3, ReadMode::Linearizable);
        assert_eq!(history.run_check(check).len(), 1);
    }

    #[test]
    fn fresh_and_local_reads_are_not_stale() {
        let history = HistoryBuilder::new().send(0, Ok, &[(X, 4, 1)]);
        assert!(with_read(history.clone(), 5, ReadMode::Linearizable).run_check(check).is_empty());
        assert!(with_read(history, 0, ReadMode::Local).run_check(check).is_empty());
    }

    #[test]
    fn read_may_miss_concurrently_acknowledged_offsets() {
        let history = HistoryBuilder::new().begin(1, poll(&[])).send(0, Ok, &[(X, 4, 1)]);
        let history = history.end_with(1, Ok, poll(&[]), |detail| {
            detail.high_watermarks.insert(X, 0);
        });
        assert!(history.run_check(check).is_empty());
    }
}
