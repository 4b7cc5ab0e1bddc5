//! Decodes and rebuilds record batches without changing the offset of any record.

use crate::error::{Error, ErrorKind};
use bytes::Bytes;
use protocol::batch::{BatchError, Compression, Decision, Record, RecordBatch};
use server_core::config::DECOMPRESSED_BATCH_BYTES_MAX;
use std::collections::BTreeSet;
use std::ops::Range;

/// The size at which a new batch of generated tombstones is started.
const TOMBSTONE_BATCH_BYTES: usize = 512 << 10;

/// The position of the byte of a batch that has its attributes.
pub(crate) const ATTRIBUTES_POSITION: usize = 22;
/// The attribute of a batch whose timestamp the broker has set.
const LOG_APPEND_TIME: u8 = 1 << 3;

/// A record with its offset.
pub(crate) type RecordWithOffset = (u64, Record);

/// Splits the bytes of a log into batches and checks their checksums. `log_name` names the log in
/// the error.
pub(crate) fn split(log_name: &str, bytes: Bytes) -> Result<Vec<RecordBatch>, Error> {
    RecordBatch::split_stored(bytes).map_err(|error| corruption_failure(log_name, &error))
}

/// Converts a batch decoding error into a failure that names the log.
pub(crate) fn corruption_failure(log_name: &str, error: &BatchError) -> Error {
    Error::new(ErrorKind::Corrupt, format!("{log_name}: {error}"))
}

/// Turns the batches of committed transactions that begin below `offset` into plain ones, and drops
/// their markers.
pub(crate) fn flatten_below(batches: Vec<RecordBatch>, offset: u64) -> Vec<RecordBatch> {
    let flatten = |batch: RecordBatch| {
        if !batch.is_transactional() || span(&batch).start >= offset {
            return Some(batch);
        }
        (!batch.is_control()).then(|| batch.without_producer())
    };
    batches.into_iter().filter_map(flatten).collect()
}

/// Returns whether a batch is an abort marker.
pub(crate) fn is_abort(batch: &RecordBatch) -> bool {
    matches!(batch.decision(), Ok(Some(Decision::Abort)))
}

/// Returns the number of records in a batch. A marker has none.
pub(crate) fn record_count(batch: &RecordBatch) -> u64 {
    if batch.is_control() { 0 } else { batch.record_count().into() }
}

/// Returns the offsets that a batch spans.
pub(crate) fn span(batch: &RecordBatch) -> Range<u64> {
    let [first, next] =
        [batch.base_offset(), batch.next_offset()].map(|offset| u64::try_from(offset).unwrap_or(0));
    first..next
}

/// Returns whether a batch has a record at every offset that it spans, that is, compaction has
/// removed none.
pub(crate) fn is_dense(batch: &RecordBatch) -> bool {
    batch.record_count() == batch.span()
}

/// Returns the total size of batches.
pub(crate) fn total_bytes(batches: &[RecordBatch]) -> u64 {
    batches.iter().map(|batch| u64::try_from(batch.bytes().len()).unwrap_or(0)).sum()
}

/// Returns an empty batch that advances the log end offset to `end`. The broker fills any gap
/// before it.
pub(crate) fn hole_before(end: u64) -> RecordBatch {
    RecordBatch::hole(to_signed(end) - 1, 1)
}

/// Decodes the records of a batch. A marker has none.
pub(crate) fn records(batch: &RecordBatch) -> Result<Vec<RecordWithOffset>, BatchError> {
    if batch.is_control() {
        return Ok(Vec::new());
    }
    let decoded = batch.decode(DECOMPRESSED_BATCH_BYTES_MAX)?;
    let with_offsets = decoded.iter().map(|record| {
        record.map(|record| (u64::try_from(record.offset).unwrap_or(0), record.to_record()))
    });
    with_offsets.collect()
}

/// Returns the batches that have records in `range`. A batch that crosses an end of the range is
/// rebuilt.
pub(crate) fn clip_to_range(
    batches: Vec<RecordBatch>,
    range: &Range<u64>,
) -> Result<Vec<RecordBatch>, BatchError> {
    let mut clipped = Vec::with_capacity(batches.len());
    for batch in batches.into_iter().filter(|batch| batch.record_count() > 0) {
        let Range { start, end } = span(&batch);
        if range.start <= start && end <= range.end {
            clipped.push(batch);
        } else if start < range.end && range.start < end {
            let mut inside = records(&batch)?;
            inside.retain(|(offset, _)| range.contains(offset));
            clipped.extend(rebuild_from(&batch, inside));
        }
    }
    Ok(clipped)
}

/// Moves tombstones from `pending` into the lowest offsets of `range` that have no record,
/// splitting batches as needed. Drops those whose key has a record in `batches`, because that
/// record decides about the key.
pub(crate) fn insert_tombstones(
    batches: Vec<RecordBatch>,
    range: &Range<u64>,
    pending: &mut Vec<Record>,
) -> Result<Vec<RecordBatch>, BatchError> {
    drop_superseded(&batches, pending)?;
    let mut filled = Vec::with_capacity(batches.len());
    let mut next = range.start;
    for batch in batches {
        let runs = if pending.is_empty() || is_dense(&batch) {
            vec![batch]
        } else {
            rebuild_from(&batch, records(&batch)?)
        };
        for run in runs {
            filled.extend(tombstone_batches(next..span(&run).start, pending));
            next = span(&run).end;
            filled.push(run);
        }
    }
    filled.extend(tombstone_batches(next..range.end, pending));
    Ok(filled)
}

fn drop_superseded(batches: &[RecordBatch], pending: &mut Vec<Record>) -> Result<(), BatchError> {
    if pending.is_empty() {
        return Ok(());
    }
    let mut keys: BTreeSet<_> = pending.iter().map(|tombstone| tombstone.key.clone()).collect();
    for batch in batches {
        for (_, record) in records(batch)? {
            keys.remove(&record.key);
        }
    }
    pending.retain(|tombstone| keys.contains(&tombstone.key));
    Ok(())
}

fn tombstone_batches(mut free: Range<u64>, pending: &mut Vec<Record>) -> Vec<RecordBatch> {
    let mut batches = Vec::new();
    while !free.is_empty() && !pending.is_empty() {
        let mut with_offsets = Vec::new();
        let mut bytes = 0;
        while bytes < TOMBSTONE_BATCH_BYTES
            && let Some(offset) = free.next()
            && let Some(tombstone) = pending.pop()
        {
            bytes += size_of::<Record>() + tombstone.key.as_ref().map_or(0, Bytes::len);
            with_offsets.push((offset, tombstone));
        }
        batches.extend(rebuild(with_offsets, Compression::None));
    }
    batches
}

/// Builds batches of some records of `original`, which keep its transaction and its type of
/// timestamp.
fn rebuild_from(original: &RecordBatch, records: Vec<RecordWithOffset>) -> Vec<RecordBatch> {
    let mut runs = rebuild(records, original.compression());
    if original.bytes().get(ATTRIBUTES_POSITION).is_some_and(|it| it & LOG_APPEND_TIME != 0) {
        runs =
            runs.into_iter().map(|it| it.with_log_append_time(original.max_timestamp())).collect();
    }
    if !original.is_transactional() {
        return runs;
    }
    let enlist = |run: RecordBatch| {
        run.with_producer(original.producer_id(), original.producer_epoch(), -1)
            .into_transactional()
    };
    runs.into_iter().map(enlist).collect()
}

/// Builds one batch for each run of consecutive offsets.
fn rebuild(records: Vec<RecordWithOffset>, compression: Compression) -> Vec<RecordBatch> {
    let mut runs: Vec<(Range<u64>, Vec<Record>)> = Vec::new();
    for (offset, record) in records {
        match runs.last_mut() {
            Some((offsets, run)) if offsets.end == offset => {
                offsets.end += 1;
                run.push(record);
            }
            Some(_) | None => runs.push((offset..offset + 1, vec![record])),
        }
    }
    let build = |(offsets, run): (Range<u64>, Vec<Record>)| {
        RecordBatch::build(&run, compression).with_base_offset(to_signed(offsets.start))
    };
    runs.into_iter().map(build).collect()
}

pub(super) fn to_signed(offset: u64) -> i64 {
    i64::try_from(offset).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(key: &'static str, value: Option<&'static str>) -> Record {
        Record { key: Some(key.into()), value: value.map(Into::into), ..Record::default() }
    }

    /// Returns offsets 10 to 13, of which compaction has removed 11.
    fn compacted() -> RecordBatch {
        let input = ["a", "b", "c", "d"].map(|key| record(key, Some("v")));
        let batch = RecordBatch::build(&input, Compression::Lz4).with_base_offset(10);
        batch.retain(usize::MAX, |record| record.offset != 11).unwrap().unwrap()
    }

    fn contents(batches: &[RecordBatch]) -> Vec<(u64, String, bool)> {
        let decoded = batches.iter().flat_map(|batch| records(batch).unwrap());
        let key = |record: &Record| String::from_utf8(record.key.clone().unwrap().into()).unwrap();
        decoded.map(|(offset, record)| (offset, key(&record), record.value.is_some())).collect()
    }

    #[test]
    fn a_batch_is_cut_at_both_ends_of_a_range() {
        let clipped = clip_to_range(vec![compacted()], &(11..13)).unwrap();
        assert_eq!(contents(&clipped), [(12, "c".into(), true)]);
        assert_eq!(span(&clipped[0]), 12..13);
        assert_eq!(clip_to_range(vec![compacted()], &(0..99)).unwrap(), [compacted()]);
        assert_eq!(clip_to_range(vec![compacted(), hole_before(20)], &(14..20)).unwrap(), []);
    }

    #[test]
    fn the_part_of_a_batch_stays_in_its_transaction() {
        let batch = compacted().with_producer(7, 1, 0).into_transactional();
        let clipped = clip_to_range(vec![batch], &(12..13)).unwrap();
        assert!(clipped[0].is_transactional() && clipped[0].producer_id() == 7);
    }

    #[test]
    fn the_part_of_a_batch_keeps_its_log_append_time() {
        let clipped = clip_to_range(vec![compacted().with_log_append_time(77)], &(12..13)).unwrap();
        assert_eq!(clipped[0], clipped[0].clone().with_log_append_time(77));
    }

    #[test]
    fn tombstones_take_the_first_free_offsets() {
        let mut pending = ["z", "y", "a", "x", "w"].map(|key| record(key, None)).to_vec();
        let filled = insert_tombstones(vec![compacted()], &(9..15), &mut pending).unwrap();
        let expected = [
            (9, "w", false),
            (10, "a", true),
            (11, "x", false),
            (12, "c", true),
            (13, "d", true),
            (14, "y", false),
        ];
        assert_eq!(
            contents(&filled),
            expected.map(|(offset, key, live)| (offset, key.to_owned(), live))
        );
        assert_eq!(pending, [record("z", None)]);
    }
}
