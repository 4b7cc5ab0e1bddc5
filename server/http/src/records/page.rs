//! One page of records. Batches are decoded directly into the response until the page limits or the
//! memory budget are reached. If the budget cannot hold the first record, the request fails. At any
//! later record, the page ends instead.

use crate::codec::decompress::{self, RecordDecodeError};
use bytes::{BufMut, BytesMut};
use protocol::batch::{Compression, RecordRef};
use server_broker::Fetched;
use server_core::client_limits::{INLINE_BYTES_MAX, ResponseBuffer};
use server_core::error::{Error, ErrorKind};
use server_core::memory::memory_of;

/// The limits of a page. The page ends at whichever is reached first.
#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_field_names, reason = "limits end in _max everywhere")]
pub(crate) struct PageBounds {
    /// The maximum number of records.
    pub(crate) records_max: u64,
    /// The page size, in bytes, after which no more records are added.
    pub(crate) page_bytes_max: usize,
    /// The maximum decompressed size of a batch, in bytes.
    pub(crate) decompressed_bytes_max: usize,
}

/// The end position and record count of a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PageEnd {
    /// The offset after the page's last record, or the start offset if the page is empty.
    pub(crate) next: u64,
    /// The number of records in the page.
    pub(crate) records: u64,
}

impl PageEnd {
    /// Converts an exhausted budget into an empty page if the response already has records from
    /// other partitions.
    pub(crate) fn empty_if_busy(
        filled: Result<Self, Error>,
        from: u64,
        records_before: u64,
    ) -> Result<Self, Error> {
        match filled {
            Err(error) if error.kind == ErrorKind::Busy && records_before > 0 => {
                Ok(Self { next: from, records: 0 })
            }
            filled => filled,
        }
    }
}

/// The factor by which a typical record grows at most when rendered as JSON, allowing for base64
/// and some escapes.
const JSON_GROWTH_FACTOR: usize = 2;
/// The size of the records that a page may have however short memory is.
const SHARE_BYTES_MIN: usize = 128 << 10;

/// Renders fetched records into a response with `render`, within `bounds` and the memory budget.
pub(crate) fn fill_page(
    buf: &mut ResponseBuffer,
    fetched: &Fetched,
    bounds: PageBounds,
    render: impl FnMut(&mut BytesMut, &RecordRef<'_>, u64),
) -> Result<PageEnd, Error> {
    fill_page_before(buf, fetched, bounds, None, render)
}

/// Renders the fetched records whose offsets are below `end_offset`, as [`fill_page`] does.
pub(super) fn fill_page_before(
    buf: &mut ResponseBuffer,
    fetched: &Fetched,
    bounds: PageBounds,
    end_offset: Option<i64>,
    mut render: impl FnMut(&mut BytesMut, &RecordRef<'_>, u64),
) -> Result<PageEnd, Error> {
    // Skip the check for a page that was decoded with schemas, which has an `end_offset` and
    // already holds memory of its own.
    if buf.reservation().bytes() == 0 && !fetched.batches.is_empty() && end_offset.is_none() {
        buf.reservation().budget().check_connection_share()?;
    }
    let mut end = PageEnd { next: fetched.from, records: 0 };
    let start = buf.len();
    // Compressed or tiny records grow manyfold, and must not take the memory of other readers.
    let share =
        buf.reservation().budget().share().max(memory_of(&fetched.batches)).max(SHARE_BYTES_MIN);
    let page_bytes_max = bounds.page_bytes_max.min(share.saturating_mul(JSON_GROWTH_FACTOR));
    let from = i64::try_from(fetched.from).unwrap_or(i64::MAX);
    let is_full = |end: &PageEnd, len: usize| {
        end.records >= bounds.records_max || (end.records > 0 && len - start >= page_bytes_max)
    };
    for batch in &fetched.batches {
        if batch.record_count() > 0 && is_full(&end, buf.len()) {
            return Ok(end);
        }
        let unreadable = |error: protocol::batch::BatchError| {
            let message = format!("the batch at offset {}: {error}", batch.base_offset());
            Error::new(ErrorKind::PartitionBroken, message)
        };
        let budget = buf.reservation().budget().clone();
        let (records, _reservation) =
            match decompress::records(batch, bounds.decompressed_bytes_max, &budget) {
                Ok(decoded) => decoded,
                Err(RecordDecodeError::Busy(_)) if end.records > 0 => return Ok(end),
                Err(RecordDecodeError::Busy(busy)) => return Err(busy),
                Err(RecordDecodeError::Batch(error)) => return Err(unreadable(error)),
            };
        for record in records.iter_from(from) {
            if is_full(&end, buf.len()) {
                if batch.compression() != Compression::None {
                    budget.decompressions.unfinished.keep(batch, &records);
                }
                return Ok(end);
            }
            let record = record.map_err(unreadable)?;
            if end_offset.is_some_and(|end| record.offset >= end) {
                return Ok(end);
            }
            let decoded_bytes =
                if batch.compression() == Compression::None { 0 } else { records.len_bytes() };
            match reserve_record(buf, &record, batch.bytes().len() + decoded_bytes) {
                Ok(()) => {}
                Err(_busy) if end.records > 0 => return Ok(end),
                Err(busy) => return Err(busy),
            }
            let record_start = buf.len();
            render(buf, &record, end.records);
            // Reserve the rendered size, because the estimate for a small record ignores escape
            // sequences.
            let needed = buf.len();
            if let Err(busy) = buf.reservation().grow_to(needed) {
                buf.truncate(record_start);
                return if end.records > 0 { Ok(end) } else { Err(busy) };
            }
            end.records += 1;
            end.next = u64::try_from(record.offset).map_or(end.next, |offset| offset + 1);
        }
        // The batch may end with offsets whose records were removed by compaction.
        end.next = u64::try_from(batch.next_offset()).map_or(end.next, |next| next.max(end.next));
    }
    Ok(end)
}

/// Reserves the memory to render a record, whose batch occupies `batch_bytes`.
pub(crate) fn reserve_record(
    buf: &mut ResponseBuffer,
    record: &RecordRef<'_>,
    batch_bytes: usize,
) -> Result<(), Error> {
    let bytes = record_bytes(record);
    let rendered = if bytes <= INLINE_BYTES_MAX {
        bytes * JSON_GROWTH_FACTOR
    } else {
        let value = record.value.unwrap_or_default();
        (bytes - value.len()) * JSON_GROWTH_FACTOR + json_bytes(value)
    };
    if batch_bytes + rendered > buf.reservation().budget().node_limit() {
        return Err(decompress::exceeds_node_memory(record.offset));
    }
    let needed = buf.len() + rendered;
    buf.reservation().grow_to(needed)
}

/// Returns the size of a value in base64 or as a JSON string, whichever is larger.
fn json_bytes(value: &[u8]) -> usize {
    let escaped = |byte: u8| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 2,
        ..b' ' => 6,
        _ => 1,
    };
    let text = str::from_utf8(value).map_or(0, |text| text.bytes().map(escaped).sum());
    text.max(value.len().div_ceil(3) * 4)
}

/// Writes a comma before every array element except the first.
pub(crate) fn write_separator(buf: &mut BytesMut, index: u64) {
    if index > 0 {
        buf.put_u8(b',');
    }
}

/// Returns the size of a record's key, value and headers.
pub(crate) fn record_bytes(record: &RecordRef<'_>) -> usize {
    let headers = record.headers().map(|(name, value)| name.len() + value.map_or(0, <[u8]>::len));
    record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len) + headers.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{BatchBuilder, Compression, RecordBatch, stamped_prefix};
    use server_broker::LogEnds;
    use server_core::client_limits::DecompressionLimiter;
    use server_core::client_limits::{Budget, MemoryPool};
    use std::sync::Arc;
    use std::time::Duration;

    fn buffer(bytes_max: usize) -> ResponseBuffer {
        let limiter = Arc::new(DecompressionLimiter::new(1, Duration::ZERO));
        ResponseBuffer::new(&Budget::new(
            vec![MemoryPool::new(bytes_max, "the test's bytes")],
            limiter,
        ))
    }

    fn batch(base_offset: i64, values: &[&str]) -> RecordBatch {
        let mut builder = BatchBuilder::new();
        for value in values {
            builder.push(0, None, Some(value.as_bytes()), []);
        }
        let built = builder.finish(Compression::Lz4).into_bytes();
        let mut bytes = BytesMut::from(&built[..]);
        bytes[..16].copy_from_slice(&stamped_prefix(&built, base_offset, 1));
        RecordBatch::stored(bytes.freeze()).unwrap()
    }

    #[test]
    fn a_page_begins_at_its_offset_and_ends_at_its_bounds() {
        let tail =
            LogEnds { log_start: 0, high_watermark: 7, leader: raft::NodeId(1), leader_epoch: 1 };
        let batches = vec![batch(2, &["a", "b", "c"]), batch(5, &["d", "e"])];
        let generous =
            PageBounds { records_max: 100, page_bytes_max: 100, decompressed_bytes_max: 1000 };
        let cases = [
            (2, generous, "abcde", 7),
            (4, generous, "cde", 7),
            (4, PageBounds { records_max: 2, ..generous }, "cd", 6),
            (4, PageBounds { records_max: 0, ..generous }, "", 4),
            (2, PageBounds { page_bytes_max: 3, ..generous }, "abc", 5),
            (2, PageBounds { page_bytes_max: 0, ..generous }, "a", 3),
            (7, generous, "", 7),
        ];
        for (from, bounds, expected, next) in cases {
            let fetched = Fetched { from, batches: batches.clone(), tail };
            let mut buf = buffer(1 << 20);
            let end = fill_page(&mut buf, &fetched, bounds, |buf, record, _| {
                buf.put_slice(record.value.unwrap());
            })
            .unwrap();
            assert_eq!(&buf[..], expected.as_bytes(), "from {from} {bounds:?}");
            assert_eq!(end, PageEnd { next, records: u64::try_from(expected.len()).unwrap() });
        }
    }

    #[test]
    fn a_page_continues_past_compacted_offsets() {
        let tail =
            LogEnds { log_start: 0, high_watermark: 9, leader: raft::NodeId(1), leader_epoch: 1 };
        let sparse = batch(2, &["a", "b", "c"]).retain(1000, |record| record.offset == 3);
        let empty = batch(5, &["d", "e"]).retain(1000, |_| false);
        let batches = vec![sparse.unwrap().unwrap(), empty.unwrap().unwrap()];
        let bounds =
            PageBounds { records_max: 9, page_bytes_max: 100, decompressed_bytes_max: 1000 };
        for (from, records_max, expected, next) in
            [(2, 9, "b", 7), (4, 9, "", 7), (2, 1, "b", 7), (6, 9, "", 7), (2, 0, "", 2)]
        {
            let fetched = Fetched { from, batches: batches.clone(), tail };
            let mut buf = buffer(1 << 20);
            let bounds = PageBounds { records_max, ..bounds };
            let end = fill_page(&mut buf, &fetched, bounds, |buf, record, _| {
                buf.put_slice(record.value.unwrap());
            });
            assert_eq!(&buf[..], expected.as_bytes(), "from {from}");
            assert_eq!(end.unwrap().next, next, "from {from}");
        }
    }

    #[test]
    fn a_batch_over_the_decompression_limit_fails_with_its_offset() {
        let tail =
            LogEnds { log_start: 0, high_watermark: 1, leader: raft::NodeId(1), leader_epoch: 1 };
        let long = "x".repeat(100);
        let fetched = Fetched { from: 9, batches: vec![batch(9, &[&long])], tail };
        let bounds = PageBounds { records_max: 1, page_bytes_max: 1, decompressed_bytes_max: 10 };
        let error = fill_page(&mut buffer(1 << 20), &fetched, bounds, |_, _, _| {}).unwrap_err();
        assert_eq!(error.kind, ErrorKind::PartitionBroken);
        assert!(error.message.contains("offset 9"), "{error}");
    }

    #[test]
    fn a_page_decompresses_only_the_batches_that_it_returns_and_each_only_once() {
        let tail =
            LogEnds { log_start: 0, high_watermark: 4, leader: raft::NodeId(1), leader_epoch: 1 };
        let long = "x".repeat(100);
        let batches = vec![batch(0, &["a", "b", "c"]), batch(3, &[&long])];
        let mut limiter = DecompressionLimiter::new(1, Duration::ZERO);
        limiter.unfinished = server_core::client_limits::UnfinishedBatches::new(1 << 20);
        let budget = Budget::new(vec![MemoryPool::new(1 << 20, "bytes")], Arc::new(limiter));
        // The second batch is over the limit, so decompressing it would fail the page.
        let bounds = PageBounds { records_max: 1, page_bytes_max: 99, decompressed_bytes_max: 50 };
        let mut addresses = Vec::new();
        for from in 0..3 {
            let fetched = Fetched { from, batches: batches.clone(), tail };
            let mut buf = ResponseBuffer::new(&budget);
            let end = fill_page(&mut buf, &fetched, bounds, |_, record, _| {
                addresses.push(record.value.unwrap().as_ptr());
            });
            assert_eq!(end.unwrap(), PageEnd { next: from + 1, records: 1 });
        }
        let kept = budget.decompressions.unfinished.get(&batches[0]).unwrap();
        assert!(kept.iter().map(|it| it.unwrap().value.unwrap().as_ptr()).eq(addresses));
    }

    #[test]
    fn a_page_ends_when_its_budget_is_exhausted() {
        let tail =
            LogEnds { log_start: 0, high_watermark: 9, leader: raft::NodeId(1), leader_epoch: 1 };
        let long = "x".repeat(1000);
        let batches = vec![batch(0, &["a"]), batch(1, &[&long, &long, &long])];
        let fetched = Fetched { from: 0, batches, tail };
        let bounds =
            PageBounds { records_max: 9, page_bytes_max: 9999, decompressed_bytes_max: 4096 };
        let filled = |bytes_max| {
            fill_page(&mut buffer(bytes_max), &fetched, bounds, |to, record, _| {
                to.put_slice(record.value.unwrap());
            })
        };
        assert_eq!(filled(9 * 1024).unwrap(), PageEnd { next: 4, records: 4 });
        assert_eq!(filled(7 * 1024).unwrap(), PageEnd { next: 3, records: 3 });
        assert_eq!(filled(4 * 1024).unwrap_err().kind, ErrorKind::Busy);
    }
}
