//! `torn-batch` (L8): a batch must be appended atomically at consecutive offsets, and no read may return a high
//! watermark in the middle of a batch.

use std::collections::BTreeMap;

use super::anomaly::{Found, Name, Proof};
use crate::history::{Key, Outcome};
use crate::index::{Index, MarkKind, OpId, SentAt};

/// A batch: the offset and value of each record whose offset is known, and the total number of records.
struct Batch {
    op: OpId,
    key: Key,
    places: Vec<(u64, u64)>,
    records: usize,
}

pub(super) fn check(index: &Index) -> Found {
    let mut found = Found::default();
    let mut whole: BTreeMap<Key, Vec<(u64, u64, OpId)>> = BTreeMap::new();
    for batch in batches(index) {
        if let Some(what) = torn(index, &batch) {
            found.add(index, Name::TornBatch, Some(batch.key), &Proof::ops(&[batch.op]), || what);
        } else if let (Some((base, _)), Some((last, _))) =
            (batch.places.first(), batch.places.last())
        {
            whole.entry(batch.key).or_default().push((*base, *last, batch.op));
        }
    }
    for batches in whole.values_mut() {
        batches.sort_unstable();
    }
    for mark in index.marks.iter().filter(|mark| mark.kind == MarkKind::HighWatermark) {
        let batches = whole.get(&mark.key).map(Vec::as_slice).unwrap_or_default();
        let after = batches.partition_point(|(base, _, _)| *base < mark.offset);
        let inside = after.checked_sub(1).and_then(|place| batches.get(place));
        if let Some((base, last, op)) = inside.filter(|(_, last, _)| *last >= mark.offset) {
            let ops = [*op, mark.op];
            found.add(index, Name::TornBatch, Some(mark.key), &Proof::ops(&ops), || {
                let told = mark.offset;
                format!("a read returned high watermark {told}, inside the batch {base}..={last}")
            });
        }
    }
    found
}

fn batches(index: &Index) -> Vec<Batch> {
    let mut batches = Vec::new();
    for (id, _) in index.send_notes().iter().filter(|(_, note)| note.batch) {
        let op = index.op(*id);
        let mut by_key: BTreeMap<Key, Batch> = BTreeMap::new();
        for sent in index.sends(op) {
            let batch = by_key.entry(sent.key).or_insert(Batch {
                op: *id,
                key: sent.key,
                places: Vec::new(),
                records: 0,
            });
            batch.records += 1;
            let told = sent.offset.filter(|_| op.outcome == Outcome::Ok);
            batch.places.extend(told.or_else(|| place(index, sent)).map(|at| (at, sent.value)));
        }
        // A batch that appears twice has no unique offsets, and the duplicate check reports it.
        batches.extend(by_key.into_values().filter(|batch| !is_duplicate(index, batch)));
    }
    batches
}

fn place(index: &Index, sent: &SentAt) -> Option<u64> {
    index.log(sent.key)?.note(sent.value)?.at
}

fn is_duplicate(index: &Index, batch: &Batch) -> bool {
    let log = index.log(batch.key);
    let mut values = batch.places.iter().map(|(_, value)| *value);
    log.is_some_and(|log| values.any(|value| log.duplicate(value).is_some()))
}

/// Describes how a batch is torn, if it is.
fn torn(index: &Index, batch: &Batch) -> Option<String> {
    let offsets: Vec<u64> = batch.places.iter().map(|(at, _)| *at).collect();
    let neighbours =
        |pair: &[u64]| matches!(pair, [one, next] if next.checked_sub(1) == Some(*one));
    if batch.places.len() == batch.records && !offsets.windows(2).all(neighbours) {
        return Some(format!("a batch has non-consecutive offsets {offsets:?}"));
    }
    let last = index.final_copy(batch.key)?;
    let log = index.log(batch.key)?;
    if offsets.iter().any(|at| *at < last.log_start) {
        return None;
    }
    let kept = batch.places.iter().filter(|(at, value)| last.value_at(log, *at) == Some(*value));
    let (kept, records) = (kept.count(), batch.records);
    let gone = batch.places.iter().filter(|(at, value)| {
        last.value_at(log, *at).is_none() && index.is_superseded(batch.key, *at, *value)
    });
    (kept > 0 && kept + gone.count() + compacted_unseen(index, batch) < records)
        .then(|| format!("the final log has only {kept} of the {records} records of a batch"))
}

/// Counts the records of an unacknowledged batch that compaction removed before they were read.
///
/// The offset of such a record is inferred from the rest of the batch. The record counts if no other value was observed
/// at that offset and a later record has the same key.
fn compacted_unseen(index: &Index, batch: &Batch) -> usize {
    let (Some(log), Some((at, placed))) = (index.log(batch.key), batch.places.first()) else {
        return 0;
    };
    let sent = index.sends(index.op(batch.op)).iter().filter(|sent| sent.key == batch.key);
    let before = sent.clone().take_while(|sent| sent.value != *placed).count();
    let Some(base) = u64::try_from(before).ok().and_then(|before| at.checked_sub(before)) else {
        return 0;
    };
    let is_gone = |(at, sent): &(u64, &SentAt)| {
        batch.places.iter().all(|(_, value)| *value != sent.value)
            && log.values(*at).is_empty()
            && index.is_superseded(batch.key, *at, sent.value)
    };
    (base..).zip(sent).filter(is_gone).count()
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Info, Ok};
    use crate::history::Operation;
    use crate::model::builder::{HistoryBuilder, Row, X, final_read, none, poll, send};

    fn batch(tale: HistoryBuilder, kind: crate::history::Kind, rows: &[Row]) -> HistoryBuilder {
        tale.begin(0, send(rows)).end_with(0, kind, send(rows), |detail| detail.batch = true)
    }

    #[test]
    fn a_batch_may_not_be_interleaved() {
        let tale = batch(HistoryBuilder::new(), Ok, &[(X, 0, 1), (X, 2, 2)]);
        assert_eq!(tale.found(check), ["torn-batch 0: a batch has non-consecutive offsets [0, 2]"]);
    }

    #[test]
    fn partially_written_batch_is_torn() {
        let tale = batch(HistoryBuilder::new(), Info, &[(X, none(), 1), (X, none(), 2)]);
        let half = tale.clone().op(9, Ok, Operation::FinalRead(final_read("n1", X, &[(0, 1)])));
        assert_eq!(
            half.found(check),
            ["torn-batch 0: the final log has only 1 of the 2 records of a batch"]
        );
        let none = tale.clone().op(9, Ok, Operation::FinalRead(final_read("n1", X, &[])));
        assert!(none.found(check).is_empty());
        let all = tale.op(9, Ok, Operation::FinalRead(final_read("n1", X, &[(0, 1), (1, 2)])));
        assert!(all.found(check).is_empty());
    }

    #[test]
    fn compaction_may_remove_part_of_an_unread_batch() {
        let leaving = |rows: &[(u64, u64)]| {
            let mut tale = batch(HistoryBuilder::new(), Info, &[(X, none(), 1), (X, none(), 2)]);
            tale.header.compacted = Some(10);
            tale.op(9, Ok, Operation::FinalRead(final_read("n1", X, rows))).found(check)
        };
        assert!(leaving(&[(0, 1), (2, 12)]).is_empty());
        assert!(leaving(&[(1, 2), (2, 11)]).is_empty());
        assert_eq!(leaving(&[(0, 1), (2, 13)]).len(), 1, "no later record has its key");
        assert_eq!(leaving(&[(0, 1), (1, 12)]).len(), 1, "another record has its offset");
        assert_eq!(leaving(&[(0, 2), (1, 11)]).len(), 1, "its offset would be below 0");
    }

    #[test]
    fn high_watermark_may_not_fall_inside_a_batch() {
        let told = |tale: HistoryBuilder, high_watermark| {
            tale.op_with(1, poll(&[]), |detail| {
                detail.high_watermarks.insert(X, high_watermark);
            })
        };
        let tale = batch(HistoryBuilder::new(), Ok, &[(X, 4, 1), (X, 5, 2), (X, 6, 3)]);
        assert!(told(told(tale.clone(), 4), 7).found(check).is_empty());
        assert_eq!(
            told(tale, 6).found(check),
            ["torn-batch 0: a read returned high watermark 6, inside the batch 4..=6"]
        );
    }
}
