//! `stale-fetch` (L2): a linearizable read must return a high watermark above every offset that was acknowledged or
//! read by any client before the read began.

use super::anomaly::{Found, Name, Proof};
use super::running_maxima::RunningMaxima;
use crate::history::{Key, Outcome};
use crate::index::{Index, MarkKind};

pub(super) fn check(index: &Index) -> Found {
    let mut found = Found::default();
    let floors = ends(index);
    for mark in index.marks.iter().filter(|mark| mark.kind == MarkKind::HighWatermark) {
        let op = index.op(mark.op);
        if op.local || op.outcome != Outcome::Ok {
            continue;
        }
        let before = floors.before(&mark.key, op.invoked);
        if let Some((next, by)) = before.filter(|(next, _)| *next > mark.offset) {
            let ops = [by, mark.op];
            found.add(index, Name::StaleFetch, Some(mark.key), &Proof::ops(&ops), || {
                let (told, known) = (mark.offset, next - 1);
                format!("a read returned high watermark {told} although offset {known} was known to exist")
            });
        }
    }
    found
}

/// Returns the known end of each log over time: one past the highest offset that was acknowledged or read.
pub(super) fn ends(index: &Index) -> RunningMaxima<Key> {
    let mut floors = RunningMaxima::new();
    for (id, op) in index.numbered().filter(|(_, op)| op.outcome == Outcome::Ok) {
        let Some(event) = op.completed else { continue };
        for sent in index.sends(op) {
            if let Some(offset) = sent.offset {
                floors.tell(sent.key, event, offset.saturating_add(1), id);
            }
        }
        for reading in index.readings(op) {
            floors.tell(reading.key(), event, reading.last().saturating_add(1), id);
        }
    }
    floors.settle()
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::Ok;
    use crate::history::ReadMode;
    use crate::model::builder::{HistoryBuilder, X, poll};

    fn read(tale: HistoryBuilder, high_watermark: u64, mode: ReadMode) -> HistoryBuilder {
        tale.op_with(1, poll(&[]), |detail| {
            detail.mode = mode;
            detail.high_watermarks.insert(X, high_watermark);
        })
    }

    #[test]
    fn read_missing_an_acknowledged_offset_is_stale() {
        let tale = read(HistoryBuilder::new().send(0, Ok, &[(X, 4, 1)]), 4, ReadMode::Linearizable);
        assert_eq!(
            tale.found(check),
            [
                "stale-fetch 0: a read returned high watermark 4 although offset 4 was known to exist"
            ]
        );
    }

    #[test]
    fn read_missing_an_offset_seen_by_an_earlier_read_is_stale() {
        let tale = read(HistoryBuilder::new().poll(0, Ok, &[(X, 4, 1)]), 3, ReadMode::Linearizable);
        assert_eq!(tale.found(check).len(), 1);
    }

    #[test]
    fn fresh_and_local_reads_are_not_stale() {
        let tale = HistoryBuilder::new().send(0, Ok, &[(X, 4, 1)]);
        assert!(read(tale.clone(), 5, ReadMode::Linearizable).found(check).is_empty());
        assert!(read(tale, 0, ReadMode::Local).found(check).is_empty());
    }

    #[test]
    fn read_may_miss_concurrently_acknowledged_offsets() {
        let tale = HistoryBuilder::new().begin(1, poll(&[])).send(0, Ok, &[(X, 4, 1)]);
        let tale = tale.end_with(1, Ok, poll(&[]), |detail| {
            detail.high_watermarks.insert(X, 0);
        });
        assert!(tale.found(check).is_empty());
    }
}
