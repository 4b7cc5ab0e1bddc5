//! Reduces the records of a `read_committed` fetch to the batches that a copy stores.

use crate::error::{Error, ErrorKind};
use crate::transfer::batch::{self, ATTRIBUTES_POSITION, is_dense, span};
use bytes::{Buf, Bytes, BytesMut};
use planted::planted;
use protocol::batch::{Decision, RecordBatch};
use protocol::kafka::fetch::AbortedTransaction;
use std::collections::BTreeSet;
use std::ops::Range;

/// The bytes that precede a batch's length-prefixed part: its base offset and its length.
const FRAME_BYTES: usize = 12;
/// The position of the magic byte, which holds the format version in every message format.
const MAGIC_POSITION: usize = 16;
const CRC_FIELD: Range<usize> = 17..21;
/// The attribute with which Kafka's cleaner marks a base timestamp that is also a deadline for
/// tombstones (KIP-534).
const DELETE_HORIZON: u8 = 1 << 6;

/// The committed part of a fetch response.
#[derive(Debug, Default)]
pub(super) struct Committed {
    /// The batches with records, and the commit markers.
    pub(super) batches: Vec<RecordBatch>,
    /// The offset to fetch next.
    pub(super) next: u64,
    /// Whether the log no longer has some of the offsets before `next`.
    pub(super) has_gaps: bool,
}

/// Returns the committed batches among `records`. `readable` runs from the fetched offset to the
/// last stable one.
pub(super) fn committed(
    log_name: &str,
    mut records: Bytes,
    mut aborted: Vec<AbortedTransaction>,
    readable: &Range<u64>,
) -> Result<Committed, Error> {
    if planted!(CopyTakesAborted) {
        aborted.clear();
    }
    aborted.sort_by_key(|transaction| transaction.first_offset);
    let mut aborted = aborted.into_iter().peekable();
    let mut aborting_producers = BTreeSet::new();
    let mut result = Committed { next: readable.start, ..Committed::default() };
    while let Some(batch) = next_batch(log_name, &mut records)? {
        let offsets = span(&batch);
        if offsets.start >= readable.end {
            break;
        }
        while let Some(begun) = aborted.next_if(|it| it.first_offset < batch.next_offset()) {
            aborting_producers.insert(begun.producer_id);
        }
        let is_kept = match batch.decision() {
            _ if batch.record_count() == 0 => false,
            Ok(None) => {
                !(batch.is_transactional() && aborting_producers.contains(&batch.producer_id()))
            }
            Ok(Some(Decision::Commit)) => true,
            Ok(Some(Decision::Abort)) => {
                aborting_producers.remove(&batch.producer_id());
                false
            }
            // The protocol tells clients to skip the control records that they do not know.
            Err(_) => false,
        };
        if offsets.end <= result.next {
            continue;
        }
        result.has_gaps |= offsets.start > result.next || !is_dense(&batch);
        result.next = offsets.end;
        if is_kept {
            result.batches.push(without_delete_horizon(log_name, batch)?);
        }
    }
    Ok(result)
}

/// Takes the first batch from `records` and checks its checksum. A response may end with a part of
/// a batch.
fn next_batch(log_name: &str, records: &mut Bytes) -> Result<Option<RecordBatch>, Error> {
    let Some(&magic) = records.get(MAGIC_POSITION) else { return Ok(None) };
    let mut frame = records.as_ref();
    let offset = frame.get_i64();
    let length = usize::try_from(frame.get_u32()).unwrap_or(usize::MAX);
    if length > frame.len() {
        return Ok(None);
    }
    if magic < 2 {
        let message = format!(
            "{log_name} has message format v{magic} at offset {offset}, and only v2 can be copied; \
             set message.format.version to 0.11 or later, and delete the older records"
        );
        return Err(Error::new(ErrorKind::Other, message));
    }
    Ok(batch::split(log_name, records.split_to(FRAME_BYTES + length))?.pop())
}

/// Clears [`DELETE_HORIZON`], because the target times its tombstones itself. The records keep
/// their timestamps, which are relative to the base timestamp either way.
fn without_delete_horizon(log_name: &str, batch: RecordBatch) -> Result<RecordBatch, Error> {
    if batch.bytes().get(ATTRIBUTES_POSITION).is_none_or(|it| it & DELETE_HORIZON == 0) {
        return Ok(batch);
    }
    RecordBatch::stored(toggle_attribute(&batch, DELETE_HORIZON))
        .map_err(|error| batch::corruption_failure(log_name, &error))
}

#[expect(clippy::indexing_slicing, reason = "a batch has a whole header")]
fn toggle_attribute(batch: &RecordBatch, attribute: u8) -> Bytes {
    let mut bytes = BytesMut::from(batch.bytes().as_ref());
    bytes[ATTRIBUTES_POSITION] ^= attribute;
    let crc = crc32c::crc32c(&bytes[CRC_FIELD.end..]);
    bytes[CRC_FIELD].copy_from_slice(&crc.to_be_bytes());
    bytes.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{Compression, Record};

    fn plain(offset: i64) -> RecordBatch {
        RecordBatch::build(&[Record::default()], Compression::None).with_base_offset(offset)
    }

    fn written(producer: i64, offset: i64) -> RecordBatch {
        plain(offset).with_producer(producer, 0, 0).into_transactional()
    }

    fn ended(producer: i64, offset: i64, decision: Decision) -> RecordBatch {
        RecordBatch::marker(producer, 0, decision, 0).with_base_offset(offset)
    }

    fn concat(batches: &[RecordBatch]) -> Bytes {
        batches.iter().flat_map(|batch| batch.bytes().to_vec()).collect()
    }

    #[test]
    fn only_the_aborted_transaction_of_a_producer_is_dropped() {
        let log = [
            written(7, 0),
            ended(7, 1, Decision::Commit),
            written(7, 2),
            written(8, 3),
            ended(7, 4, Decision::Abort),
            written(7, 5),
            written(9, 6),
        ];
        let aborted = vec![AbortedTransaction { producer_id: 7, first_offset: 2 }];
        let read = committed("t-0", concat(&log), aborted, &(0..6)).unwrap();
        let offsets: Vec<i64> = read.batches.iter().map(RecordBatch::base_offset).collect();
        assert_eq!((offsets, read.next, read.has_gaps), (vec![0, 1, 3, 5], 6, false));
    }

    #[test]
    fn a_part_of_a_batch_at_the_end_is_fetched_again() {
        let log = concat(&[plain(3), plain(4)]);
        for length in log.len() / 2..log.len() {
            let read = committed("t-0", log.slice(..length), Vec::new(), &(0..9)).unwrap();
            assert_eq!((read.batches, read.next, read.has_gaps), (vec![plain(3)], 4, true));
        }
    }

    #[test]
    fn the_delete_horizon_is_cleared() {
        let cleaned = toggle_attribute(&plain(0), DELETE_HORIZON);
        assert_eq!(committed("t-0", cleaned, Vec::new(), &(0..1)).unwrap().batches, [plain(0)]);
    }

    #[test]
    fn an_old_format_and_a_wrong_checksum_are_errors() {
        for (position, kind) in [(MAGIC_POSITION, ErrorKind::Other), (40, ErrorKind::Corrupt)] {
            let mut bytes = plain(0).bytes().to_vec();
            bytes[position] = 1;
            let error = committed("t-0", bytes.into(), Vec::new(), &(0..1)).unwrap_err();
            assert_eq!(error.kind, kind, "{error}");
        }
    }
}
