//! Counts the records of a stored batch.

use crate::memory::decompression;
use protocol::batch::RecordBatch;
use std::ops::Range;

/// Returns the number of records that a batch has in `range`. A marker has none. It may decompress
/// the batch.
pub(crate) fn records_within(batch: &RecordBatch, range: &Range<u64>) -> u64 {
    let records = if batch.is_control() { 0 } else { u64::from(batch.record_count()) };
    let span = u64::from(batch.span());
    let first = batch.base_offset().cast_unsigned();
    let overlap = (first + span).min(range.end).saturating_sub(first.max(range.start));
    let at_most = records.min(overlap);
    if at_most == 0 || overlap == span || records == span {
        return at_most;
    }
    let Ok(decoded) = decompression::decode(batch) else { return at_most };
    let offsets = decoded.iter().map_while(Result::ok).map(|record| record.offset.cast_unsigned());
    offsets.filter(|offset| range.contains(offset)).map(|_| 1).sum()
}
