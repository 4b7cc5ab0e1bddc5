//! `torn-batch` (L8): a batch must be appended atomically at consecutive offsets, and no read may
//! return a high watermark in the middle of a batch.

use std::collections::BTreeMap;

use super::anomaly::{Evidence, Findings, Name};
use crate::history::{Key, Outcome};
use crate::index::{Index, IndexedSend, MarkKind, OpId};

/// A batch: the offset and value of each record whose offset is known, and the total number of
/// records.
struct Batch {
    op: OpId,
    key: Key,
    positions: Vec<(u64, u64)>,
    record_count: usize,
}

pub(super) fn check(index: &Index) -> Findings {
    let mut found = Findings::default();
    let mut intact: BTreeMap<Key, Vec<(u64, u64, OpId)>> = BTreeMap::new();
    for batch in batches(index) {
        if let Some(description) = describe_tear(index, &batch) {
            found.add(index, Name::TornBatch, Some(batch.key), &Evidence::ops(&[batch.op]), || {
                description
            });
        } else if let (Some((base, _)), Some((last, _))) =
            (batch.positions.first(), batch.positions.last())
        {
            intact.entry(batch.key).or_default().push((*base, *last, batch.op));
        }
    }
    for batches in intact.values_mut() {
        batches.sort_unstable();
    }
    for mark in index.marks.iter().filter(|mark| mark.kind == MarkKind::HighWatermark) {
        let batches = intact.get(&mark.key).map_or_default(Vec::as_slice);
        let after = batches.partition_point(|(base, _, _)| *base < mark.offset);
        let candidate = after.checked_sub(1).and_then(|position| batches.get(position));
        if let Some((base, last, op)) = candidate.filter(|(_, last, _)| *last >= mark.offset) {
            let ops = [*op, mark.op];
            found.add(index, Name::TornBatch, Some(mark.key), &Evidence::ops(&ops), || {
                let reported = mark.offset;
                format!(
                    "a read returned high watermark {reported}, inside the batch {base}..={last}"
                )
            });
        }
    }
    found
}

fn batches(index: &Index) -> Vec<Batch> {
    let mut batches = Vec::new();
    for (id, _) in index.send_details().iter().filter(|(_, detail)| detail.batch) {
        let op = index.op(*id);
        let mut by_key: BTreeMap<Key, Batch> = BTreeMap::new();
        for sent in index.sends(op) {
            let batch = by_key.entry(sent.key).or_insert(Batch {
                op: *id,
                key: sent.key,
                positions: Vec::new(),
                record_count: 0,
            });
            batch.record_count += 1;
            let acked = sent.offset.filter(|_| op.outcome == Outcome::Ok);
            batch.positions.extend(
                acked.or_else(|| observed_offset(index, sent)).map(|offset| (offset, sent.value)),
            );
        }
        // A batch that appears twice has no unique offsets, and the duplicate check reports it.
        batches.extend(by_key.into_values().filter(|batch| !is_duplicate(index, batch)));
    }
    batches
}

fn observed_offset(index: &Index, sent: &IndexedSend) -> Option<u64> {
    index.log(sent.key)?.value_info(sent.value)?.at
}

fn is_duplicate(index: &Index, batch: &Batch) -> bool {
    let log = index.log(batch.key);
    let mut values = batch.positions.iter().map(|(_, value)| *value);
    log.is_some_and(|log| values.any(|value| log.duplicate(value).is_some()))
}

/// Describes how a batch is torn, if it is.
fn describe_tear(index: &Index, batch: &Batch) -> Option<String> {
    let offsets: Vec<u64> = batch.positions.iter().map(|(offset, _)| *offset).collect();
    let is_consecutive =
        |pair: &[u64]| matches!(pair, [previous, next] if next.checked_sub(1) == Some(*previous));
    if batch.positions.len() == batch.record_count && !offsets.windows(2).all(is_consecutive) {
        return Some(format!("a batch has non-consecutive offsets {offsets:?}"));
    }
    let final_log = index.final_copy(batch.key)?;
    let log = index.log(batch.key)?;
    if offsets.iter().any(|offset| *offset < final_log.log_start) {
        return None;
    }
    let present = batch
        .positions
        .iter()
        .filter(|(offset, value)| final_log.value_at(log, *offset) == Some(*value));
    let present = present.count();
    let records = batch.record_count;
    let compacted = batch.positions.iter().filter(|(offset, value)| {
        final_log.value_at(log, *offset).is_none()
            && index.is_superseded(batch.key, *offset, *value)
    });
    (present > 0 && present + compacted.count() + compacted_unseen(index, batch) < records)
        .then(|| format!("the final log has only {present} of the {records} records of a batch"))
}

/// Counts the records of an unacknowledged batch that compaction removed before they were read.
///
/// The offset of such a record is inferred from the rest of the batch. The record counts if no
/// other value was observed at that offset and a later record has the same key.
fn compacted_unseen(index: &Index, batch: &Batch) -> usize {
    let (Some(log), Some((offset, first_value))) = (index.log(batch.key), batch.positions.first())
    else {
        return 0;
    };
    let sent = index.sends(index.op(batch.op)).iter().filter(|sent| sent.key == batch.key);
    let before = sent.clone().take_while(|sent| sent.value != *first_value).count();
    let Some(base) = u64::try_from(before).ok().and_then(|before| offset.checked_sub(before))
    else {
        return 0;
    };
    let is_compacted = |(offset, sent): &(u64, &IndexedSend)| {
        batch.positions.iter().all(|(_, value)| *value != sent.value)
            && log.values(*offset).is_empty()
            && index.is_superseded(batch.key, *offset, sent.value)
    };
    (base..).zip(sent).filter(is_compacted).count()
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Info, Ok};
    use crate::history::Operation;
    use crate::model::builder::{HistoryBuilder, Row, X, final_read, none, poll, send};

    fn with_batch(
        history: HistoryBuilder,
        kind: crate::history::Kind,
        rows: &[Row],
    ) -> HistoryBuilder {
        history.begin(0, send(rows)).end_with(0, kind, send(rows), |detail| detail.batch = true)
    }

    #[test]
    fn a_batch_may_not_be_interleaved() {
        let history = with_batch(HistoryBuilder::new(), Ok, &[(X, 0, 1), (X, 2, 2)]);
        assert_eq!(
            history.run_check(check),
            ["torn-batch 0: a batch has non-consecutive offsets [0, 2]"]
        );
    }

    #[test]
    fn partially_written_batch_is_torn() {
        let history = with_batch(HistoryBuilder::new(), Info, &[(X, none(), 1), (X, none(), 2)]);
        let half = history.clone().op(9, Ok, Operation::FinalRead(final_read("n1", X, &[(0, 1)])));
        assert_eq!(
            half.run_check(check),
            ["torn-batch 0: the final log has only 1 of the 2 records of a batch"]
        );
        let none = history.clone().op(9, Ok, Operation::FinalRead(final_read("n1", X, &[])));
        assert!(none.run_check(check).is_empty());
        let all = history.op(9, Ok, Operation::FinalRead(final_read("n1", X, &[(0, 1), (1, 2)])));
        assert!(all.run_check(check).is_empty());
    }

    #[test]
    fn compaction_may_remove_part_of_an_unread_batch() {
        let check_final_log = |rows: &[(u64, u64)]| {
            let mut history =
                with_batch(HistoryBuilder::new(), Info, &[(X, none(), 1), (X, none(), 2)]);
            history.header.compacted = Some(10);
            history.op(9, Ok, Operation::FinalRead(final_read("n1", X, rows))).run_check(check)
        };
        assert!(check_final_log(&[(0, 1), (2, 12)]).is_empty());
        assert!(check_final_log(&[(1, 2), (2, 11)]).is_empty());
        assert_eq!(check_final_log(&[(0, 1), (2, 13)]).len(), 1, "no later record has its key");
        assert_eq!(check_final_log(&[(0, 1), (1, 12)]).len(), 1, "another record has its offset");
        assert_eq!(check_final_log(&[(0, 2), (1, 11)]).len(), 1, "its offset would be below 0");
    }

    #[test]
    fn high_watermark_may_not_fall_inside_a_batch() {
        let with_watermark = |history: HistoryBuilder, high_watermark| {
            history.op_with(1, poll(&[]), |detail| {
                detail.high_watermarks.insert(X, high_watermark);
            })
        };
        let history = with_batch(HistoryBuilder::new(), Ok, &[(X, 4, 1), (X, 5, 2), (X, 6, 3)]);
        assert!(with_watermark(with_watermark(history.clone(), 4), 7).run_check(check).is_empty());
        assert_eq!(
            with_watermark(history, 6).run_check(check),
            ["torn-batch 0: a read returned high watermark 6, inside the batch 4..=6"]
        );
    }
}
