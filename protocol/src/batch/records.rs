//! Iterates over the decompressed records of a batch, from any offset, without collecting them.

use super::header::Header;
use super::record::RecordRef;
use super::{BatchError, varint};
use bytes::Bytes;

/// The minimum size of a record: length, attributes, two deltas, null key, null value and no
/// headers.
pub(super) const RECORD_BYTES_MIN: usize = 7;

/// The records of one batch, decompressed but not yet decoded. Owns its bytes (or shares them with
/// an uncompressed batch), so a reader can hold it across an await and resume at an offset.
#[derive(Debug, Clone)]
pub struct Records {
    block: Bytes,
    base_offset: i64,
    base_timestamp: i64,
    log_append_time: Option<i64>,
    /// The number of records.
    count: u32,
    /// The number of offsets that the batch spans. Exceeds `count` if compaction has removed
    /// records.
    span: u32,
}

/// The records of a batch that remain after filtering.
pub(super) struct RetainedRecords {
    /// The encoded bytes of the retained records, unchanged.
    pub(super) block: Vec<u8>,
    pub(super) count: u32,
    /// The largest timestamp of the retained records, or -1 if there are none.
    pub(super) max_timestamp: i64,
}

impl Records {
    /// Wraps the decompressed `block` of the batch that `header` describes.
    pub(super) fn new(header: &Header, block: Bytes) -> Result<Self, BatchError> {
        Ok(Self {
            block,
            base_offset: header.base_offset,
            base_timestamp: header.base_timestamp,
            log_append_time: header.log_append_time(),
            count: header.checked_record_count()?,
            span: header.offset_span()?,
        })
    }

    /// Returns the size of the records without compression.
    pub fn len_bytes(&self) -> usize {
        self.block.len()
    }

    /// Returns an iterator over all records, in order.
    pub fn iter(&self) -> RecordIter<'_> {
        self.iter_from(self.base_offset)
    }

    /// Returns an iterator over the records at or after `offset`. In a batch without offset gaps,
    /// earlier records are skipped by their length prefix, without being decoded.
    pub fn iter_from(&self, offset: i64) -> RecordIter<'_> {
        let skip = offset.saturating_sub(self.base_offset).clamp(0, i64::from(self.span));
        RecordIter {
            records: self,
            rest: &self.block,
            index: 0,
            next_delta_min: 0,
            start_delta: u32::try_from(skip).expect("clamped to a u32"),
        }
    }

    /// Returns the records for which `keep` returns true, or `None` if all are kept.
    pub(super) fn retain(
        &self,
        mut keep: impl FnMut(&RecordRef<'_>) -> bool,
    ) -> Result<Option<RetainedRecords>, BatchError> {
        let mut retained = RetainedRecords { block: Vec::new(), count: 0, max_timestamp: -1 };
        let mut records = self.iter();
        loop {
            let before = records.rest;
            let Some(record) = records.next() else { break };
            let record = record?;
            if keep(&record) {
                let bytes = before.len() - records.rest.len();
                retained.block.extend_from_slice(before.get(..bytes).unwrap_or_default());
                retained.count += 1;
                retained.max_timestamp = retained.max_timestamp.max(record.timestamp);
            }
        }
        Ok((retained.count < self.count).then_some(retained))
    }

    /// Returns an upper bound on the number of records: the header's count, capped by how many
    /// records fit in the block.
    pub(super) fn count_max(&self) -> usize {
        let capacity = self.block.len() / RECORD_BYTES_MIN;
        usize::try_from(self.count).map_or(capacity, |count| count.min(capacity))
    }
}

impl<'a> IntoIterator for &'a Records {
    type Item = Result<RecordRef<'a>, BatchError>;
    type IntoIter = RecordIter<'a>;

    fn into_iter(self) -> RecordIter<'a> {
        self.iter()
    }
}

/// An iterator that decodes records in order, and ends after the last record or the first error. It
/// also yields an error if the offsets are not ascending, exceed the batch's span, or have a gap
/// although the header implies none, or if bytes remain after the last record.
#[derive(Debug, Clone)]
pub struct RecordIter<'a> {
    records: &'a Records,
    rest: &'a [u8],
    /// The index of the record at the start of `rest`.
    index: u32,
    /// The smallest valid offset delta of the next record.
    next_delta_min: u32,
    /// The first offset delta to yield.
    start_delta: u32,
}

impl<'a> RecordIter<'a> {
    /// Consumes the next record's length prefix and returns its body.
    fn next_body(&mut self) -> Result<&'a [u8], String> {
        let length = varint::read_int(&mut self.rest).ok_or("length is not a valid varint")?;
        let body = usize::try_from(length).ok().and_then(|length| self.rest.split_off(..length));
        body.ok_or_else(|| format!("{length} bytes long where {} are left", self.rest.len()))
    }

    /// Consumes the next record. Returns `None` if it precedes the first requested offset.
    fn decode_next(&mut self) -> Result<Option<RecordRef<'a>>, String> {
        let Records { block, base_offset, base_timestamp, log_append_time, count, span } =
            self.records;
        let body = self.next_body()?;
        let is_dense = count == span;
        if is_dense && self.index < self.start_delta {
            self.index += 1;
            self.next_delta_min = self.index;
            return Ok(None);
        }
        let record = RecordRef::read(body, block)?;
        let delta = u32::try_from(record.offset).ok().filter(|delta| {
            let is_next =
                if is_dense { *delta == self.index } else { *delta >= self.next_delta_min };
            is_next && delta < span
        });
        let delta = delta.ok_or_else(|| format!("offset delta {}", record.offset))?;
        self.index += 1;
        self.next_delta_min = delta + 1;
        if delta < self.start_delta {
            return Ok(None);
        }
        // Any base and delta are valid here. The writer computes the delta with wrapping arithmetic
        // too.
        let timestamp = base_timestamp.wrapping_add(record.timestamp);
        let offset = base_offset.wrapping_add(record.offset);
        Ok(Some(record.with_absolute(offset, log_append_time.unwrap_or(timestamp))))
    }

    fn finish(&mut self) {
        self.index = self.records.count;
        self.rest = &[];
    }
}

impl<'a> Iterator for RecordIter<'a> {
    type Item = Result<RecordRef<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.index < self.records.count {
            let record = usize::try_from(self.index).unwrap_or(usize::MAX);
            match self.decode_next() {
                Ok(None) => {}
                Ok(Some(record)) => return Some(Ok(record)),
                Err(reason) => {
                    self.finish();
                    return Some(Err(BatchError::Record { record, why: reason }));
                }
            }
        }
        let trailing = self.rest.len();
        self.finish();
        (trailing > 0)
            .then(|| Err(BatchError::Invalid(format!("{trailing} bytes after its last record"))))
    }
}

impl std::iter::FusedIterator for RecordIter<'_> {}
