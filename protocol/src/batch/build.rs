//! Builds a batch from records in a single growing buffer, without allocating per record.

use super::header::{HEADER_BYTES, Header, MAGIC};
use super::{Compression, RecordBatch, deflate, varint};

/// A builder for a batch with base offset 0 and no leader epoch. The log sets both on append.
///
/// Each key, value and header, and the whole batch, must be smaller than 2 GiB, because the format
/// cannot represent larger lengths. The server's APIs enforce much lower limits.
#[derive(Debug)]
pub struct BatchBuilder {
    /// Space reserved for the header, followed by the records.
    buffer: Vec<u8>,
    header: Header,
}

impl BatchBuilder {
    /// Creates an empty builder.
    pub fn new() -> Self {
        Self::with_capacity(0)
    }

    /// Creates an empty builder with capacity for `record_bytes` bytes of records.
    pub fn with_capacity(record_bytes: usize) -> Self {
        let mut buffer = Vec::with_capacity(HEADER_BYTES.saturating_add(record_bytes));
        buffer.resize(HEADER_BYTES, 0);
        let header = Header {
            base_offset: 0,
            length: 0,
            leader_epoch: -1,
            magic: MAGIC,
            crc: 0,
            attributes: 0,
            last_offset_delta: -1,
            base_timestamp: -1,
            max_timestamp: -1,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            record_count: 0,
        };
        Self { buffer, header }
    }

    /// Sets the idempotent producer of the batch. `base_sequence` is the sequence number of the
    /// first record.
    pub fn producer(mut self, id: i64, epoch: i16, base_sequence: i32) -> Self {
        self.header.producer_id = id;
        self.header.producer_epoch = epoch;
        self.header.base_sequence = base_sequence;
        self
    }

    /// Appends a record. Iterates over `headers` twice, because a record is prefixed with its
    /// length.
    ///
    /// # Panics
    /// Panics if the size of the record or the number of records exceeds `i32::MAX`.
    pub fn push<'a>(
        &mut self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl IntoIterator<Item = (&'a str, Option<&'a [u8]>), IntoIter: Clone>,
    ) {
        let headers = headers.into_iter();
        let timestamp_delta = self.timestamp_delta(timestamp);
        let body = self.body_size(timestamp, key, value, headers.clone());
        self.count_record(timestamp);
        let offset_delta = self.header.last_offset_delta;
        let RecordBodySize { header_count, bytes: body_bytes } = body;

        let buffer = &mut self.buffer;
        buffer.reserve(varint::INT_BYTES_MAX + body_bytes);
        varint::write_int(buffer, length_to_i32(body_bytes));
        buffer.push(0); // attributes (unused)
        varint::write_long(buffer, timestamp_delta);
        varint::write_int(buffer, offset_delta);
        write_field(buffer, key);
        write_field(buffer, value);
        varint::write_int(buffer, header_count);
        for (name, value) in headers {
            write_field(buffer, Some(name.as_bytes()));
            write_field(buffer, value);
        }
    }

    /// Appends the records of `batch`, preserving their timestamps and the bytes of their keys,
    /// values and headers.
    ///
    /// # Panics
    /// Panics if [`RecordBatch::is_mergeable`] is false for `batch`, or if it contains an invalid
    /// record.
    pub fn merge(&mut self, batch: &RecordBatch) {
        assert!(batch.is_mergeable(), "the batch is not mergeable");
        self.buffer.reserve(Self::merged_bytes_max(batch));
        for record in &batch.decode(0).expect("a mergeable batch is uncompressed") {
            let record = record.expect("the records were validated");
            self.push_encoded(record.timestamp, record.fields);
        }
    }

    /// Appends a record whose key, value and headers are already encoded as `fields`.
    pub(super) fn push_encoded(&mut self, timestamp: i64, fields: &[u8]) {
        let timestamp_delta = self.timestamp_delta(timestamp);
        self.count_record(timestamp);
        let offset_delta = self.header.last_offset_delta;
        let delta_bytes = varint::long_bytes(timestamp_delta) + varint::int_bytes(offset_delta);
        let buffer = &mut self.buffer;
        varint::write_int(buffer, length_to_i32(size_of::<i8>() + delta_bytes + fields.len()));
        buffer.push(0); // attributes
        varint::write_long(buffer, timestamp_delta);
        varint::write_int(buffer, offset_delta);
        buffer.extend_from_slice(fields);
    }

    /// Returns an upper bound on the bytes that [`BatchBuilder::merge`] appends for `batch`.
    /// Merging can lengthen the deltas of a record, and therefore its length prefix.
    pub fn merged_bytes_max(batch: &RecordBatch) -> usize {
        const GROWTH_MAX: usize = varint::LONG_BYTES_MAX + varint::INT_BYTES_MAX;
        let records = usize::try_from(batch.record_count()).unwrap_or(usize::MAX);
        records.saturating_mul(GROWTH_MAX).saturating_add(batch.bytes().len() - HEADER_BYTES)
    }

    /// Returns the current uncompressed size of the batch in bytes, including the header.
    pub fn len_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Returns the uncompressed size in bytes that the batch would have after appending this
    /// record.
    pub fn len_bytes_with<'a>(
        &self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl IntoIterator<Item = (&'a str, Option<&'a [u8]>)>,
    ) -> usize {
        let RecordBodySize { bytes, .. } = self.body_size(timestamp, key, value, headers);
        self.len_bytes() + varint::int_bytes(length_to_i32(bytes)) + bytes
    }

    /// Returns the number of records added so far.
    pub fn record_count(&self) -> u32 {
        self.header.record_count.cast_unsigned()
    }

    /// Returns whether no records have been added.
    pub fn is_empty(&self) -> bool {
        self.header.record_count == 0
    }

    /// Compresses the records with `compression` and returns the finished batch.
    ///
    /// # Panics
    /// Panics if the builder is empty or the batch is 2 GiB or larger.
    pub fn finish(mut self, compression: Compression) -> RecordBatch {
        assert!(!self.is_empty(), "a batch has at least one record");
        self.header.attributes = compression.attributes();
        match compression {
            Compression::None => RecordBatch::seal(self.header, self.buffer),
            Compression::Gzip | Compression::Snappy | Compression::Lz4 | Compression::Zstd => {
                let records = self.buffer.get(HEADER_BYTES..).expect("header space was reserved");
                let mut compressed = vec![0; HEADER_BYTES];
                deflate::compress(compression, records, &mut compressed);
                RecordBatch::seal(self.header, compressed)
            }
        }
    }

    /// Returns a batch without records that spans the offsets
    /// `base_offset..=base_offset + last_offset_delta`.
    pub(super) fn hole(mut self, base_offset: i64, last_offset_delta: i32) -> RecordBatch {
        self.header.base_offset = base_offset;
        self.header.last_offset_delta = last_offset_delta;
        RecordBatch::seal(self.header, self.buffer)
    }

    fn timestamp_delta(&self, timestamp: i64) -> i64 {
        if self.is_empty() { 0 } else { timestamp.wrapping_sub(self.header.base_timestamp) }
    }

    /// Computes the header count and encoded size of the next record.
    fn body_size<'a>(
        &self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl IntoIterator<Item = (&'a str, Option<&'a [u8]>)>,
    ) -> RecordBodySize {
        let mut header_count = 0;
        let mut header_bytes = 0;
        for (name, value) in headers {
            header_count += 1;
            header_bytes += field_bytes(Some(name.as_bytes())) + field_bytes(value);
        }
        let header_count = length_to_i32(header_count);
        let bytes = size_of::<i8>()
            + varint::long_bytes(self.timestamp_delta(timestamp))
            + varint::int_bytes(self.header.record_count)
            + field_bytes(key)
            + field_bytes(value)
            + varint::int_bytes(header_count)
            + header_bytes;
        RecordBodySize { header_count, bytes }
    }

    /// Updates the header's timestamps, record count and last offset delta for one more record.
    fn count_record(&mut self, timestamp: i64) {
        if self.is_empty() {
            self.header.base_timestamp = timestamp;
            self.header.max_timestamp = timestamp;
        }
        self.header.max_timestamp = self.header.max_timestamp.max(timestamp);
        self.header.last_offset_delta = self.header.record_count;
        let count = self.header.record_count.checked_add(1);
        self.header.record_count = count.expect("a batch has at most i32::MAX records");
    }
}

/// The header count and size of a record's body, which is everything after its length prefix.
struct RecordBodySize {
    header_count: i32,
    bytes: usize,
}

impl Default for BatchBuilder {
    fn default() -> Self {
        Self::new()
    }
}

fn length_to_i32(bytes: usize) -> i32 {
    i32::try_from(bytes).expect("every length in a batch is below 2 GiB")
}

fn field_bytes(field: Option<&[u8]>) -> usize {
    match field {
        None => varint::int_bytes(-1),
        Some(field) => varint::int_bytes(length_to_i32(field.len())) + field.len(),
    }
}

fn write_field(buffer: &mut Vec<u8>, field: Option<&[u8]>) {
    match field {
        None => varint::write_int(buffer, -1),
        Some(field) => {
            varint::write_int(buffer, length_to_i32(field.len()));
            buffer.extend_from_slice(field);
        }
    }
}
