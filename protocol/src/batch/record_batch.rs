//! A validated record batch and its operations.

use super::encoded::EncodedRecord;
use super::header::{CONTROL, Header, LOG_APPEND_TIME, TRANSACTIONAL};
use super::{
    BatchBuilder, BatchError, Compression, HEADER_BYTES, Record, RecordRef, Records, Sequenced,
    inflate,
};
use bytes::{Bytes, BytesMut};

/// A validated record batch. It is cheap to clone, and its header is parsed once, on construction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordBatch {
    /// The parsed first 61 bytes.
    header: Header,
    bytes: Bytes,
}

impl RecordBatch {
    /// Validates an untrusted batch as a leader does before an append: checks framing, magic,
    /// codec, CRC and counts, and requires exactly one batch without the transactional or control
    /// bit. Also validates the records if they are uncompressed. Does not decompress; see
    /// [`RecordBatch::validate_records`].
    ///
    /// If the header's max timestamp does not match the validated records, it is corrected, as
    /// Kafka's broker does: some clients omit it, and retention and lookups by timestamp depend on
    /// it. For a compressed batch, [`RecordBatch::validated`] makes this correction.
    pub fn check(bytes: Bytes) -> Result<Self, BatchError> {
        Self::check_produced(bytes, false)
    }

    /// Validates an untrusted batch like [`RecordBatch::check`], but requires a producer id and the
    /// transactional bit.
    pub fn check_transactional(bytes: Bytes) -> Result<Self, BatchError> {
        Self::check_produced(bytes, true)
    }

    fn check_produced(bytes: Bytes, in_transaction: bool) -> Result<Self, BatchError> {
        let header = Header::read_framed(&bytes)?;
        header.check_crc(&bytes)?;
        header.check_appendable(in_transaction)?;
        let batch = Self { header, bytes };
        match header.compression()? {
            Compression::None => batch.validated(0),
            Compression::Gzip | Compression::Snappy | Compression::Lz4 | Compression::Zstd => {
                Ok(batch)
            }
        }
    }

    /// Wraps a batch read from the local log, which has its own checksums. Checks only that the
    /// header is present and consistent (length, magic, codec, counts).
    pub fn stored(bytes: Bytes) -> Result<Self, BatchError> {
        let header = Header::read_framed(&bytes)?;
        Ok(Self { header, bytes })
    }

    /// Splits concatenated batches, each checked by [`RecordBatch::check`].
    pub fn split(mut bytes: Bytes) -> Result<Vec<Self>, BatchError> {
        let mut batches = Vec::new();
        while !bytes.is_empty() {
            let batch_bytes = Header::read(&bytes)?.batch_bytes()?;
            if batch_bytes > bytes.len() {
                return Err(BatchError::Short { need: batch_bytes, have: bytes.len() });
            }
            batches.push(Self::check(bytes.split_to(batch_bytes))?);
        }
        Ok(batches)
    }

    /// Splits concatenated batches read from a log. Unlike [`RecordBatch::split`], accepts
    /// compacted batches, which may have offset gaps or no records.
    pub fn split_stored(mut bytes: Bytes) -> Result<Vec<Self>, BatchError> {
        let mut batches = Vec::new();
        while !bytes.is_empty() {
            let batch_bytes = Header::read(&bytes)?.batch_bytes()?;
            if batch_bytes > bytes.len() {
                return Err(BatchError::Short { need: batch_bytes, have: bytes.len() });
            }
            let bytes = bytes.split_to(batch_bytes);
            let header = Header::read_framed(&bytes)?;
            header.check_crc(&bytes)?;
            batches.push(Self { header, bytes });
        }
        Ok(batches)
    }

    /// Validates a batch copied from another log, including its records, and clears its producer
    /// fields, because that producer's sequence continues in the source log. The batch may have
    /// offset gaps and the source log's append time. Decompresses at most `decompressed_bytes_max`
    /// bytes.
    pub fn check_copied(self, decompressed_bytes_max: usize) -> Result<Self, BatchError> {
        self.header.check_attributes()?;
        if self.base_offset() < 0 {
            return Err(BatchError::Invalid(format!("base offset {}", self.base_offset())));
        }
        self.validate_records(decompressed_bytes_max)?;
        Ok(self.without_producer())
    }

    /// Creates a batch without records that spans `span` offsets starting at `base_offset`, like a
    /// batch that compaction has emptied.
    ///
    /// # Panics
    /// Panics if `span` is 0 or greater than `i32::MAX`.
    pub fn hole(base_offset: i64, span: u32) -> Self {
        let last_delta = i32::try_from(span).expect("the span fits in an i32") - 1;
        assert!(last_delta >= 0, "an empty batch spans at least one offset");
        BatchBuilder::new().hole(base_offset, last_delta)
    }

    /// Returns a batch without records that has the offsets and the leader epoch of this one.
    #[must_use]
    pub fn to_hole(&self) -> Self {
        let hole = Self::hole(self.base_offset(), self.span());
        let header = Header { leader_epoch: self.header.leader_epoch, ..hole.header };
        Self::seal(header, BytesMut::from(hole.bytes))
    }

    /// Returns a batch of only `records`, which must be consecutive records of this batch from
    /// offset `first` on. It keeps the leader epoch and the timestamp type, and is this batch
    /// itself if they cover all its offsets.
    ///
    /// # Panics
    /// Panics if `records` is empty.
    #[must_use]
    pub fn excerpt<'a>(
        &self,
        first: i64,
        records: impl ExactSizeIterator<Item = &'a EncodedRecord>,
    ) -> Self {
        if u32::try_from(records.len()) == Ok(self.span()) {
            return self.clone();
        }
        let mut builder = BatchBuilder::new();
        for record in records {
            builder.push_encoded(record.timestamp, &record.fields);
        }
        let built = builder.finish(Compression::None);
        let header = Header {
            base_offset: first,
            leader_epoch: self.header.leader_epoch,
            attributes: self.header.attributes & LOG_APPEND_TIME,
            ..built.header
        };
        Self::seal(header, BytesMut::from(built.bytes))
    }

    /// Builds a batch with base offset 0.
    ///
    /// # Panics
    /// Panics if `records` is empty or has more than `i32::MAX` elements.
    pub fn build(records: &[Record], compression: Compression) -> Self {
        let mut builder = BatchBuilder::new();
        for record in records {
            let headers = record.headers.iter();
            builder.push(
                record.timestamp,
                record.key.as_deref(),
                record.value.as_deref(),
                headers.map(|header| (header.name.as_str(), header.value.as_deref())),
            );
        }
        builder.finish(compression)
    }

    /// Finishes a batch by writing `header` into the space reserved before the records in `bytes`.
    pub(super) fn seal<B: AsMut<[u8]> + Into<Bytes>>(header: Header, mut bytes: B) -> Self {
        let header = header.seal(bytes.as_mut());
        Self { header, bytes: bytes.into() }
    }

    /// Validates the records, which [`RecordBatch::check`] skips for a compressed batch.
    /// Decompresses at most `decompressed_bytes_max` bytes.
    pub fn validate_records(&self, decompressed_bytes_max: usize) -> Result<(), BatchError> {
        self.decode(decompressed_bytes_max)?.iter().try_for_each(|record| record.map(drop))
    }

    /// Validates the records of a producer's batch and corrects the header's max timestamp from
    /// them. Decompresses at most `decompressed_bytes_max`.
    pub fn validated(self, decompressed_bytes_max: usize) -> Result<Self, BatchError> {
        let records = self.decode(decompressed_bytes_max)?;
        self.validated_with(&records)
    }

    /// Validates the records and corrects the header's max timestamp, like
    /// [`RecordBatch::validated`]. `records` must be the result of [`RecordBatch::decode`] for this
    /// batch.
    pub fn validated_with(self, records: &Records) -> Result<Self, BatchError> {
        Ok(self.with_max_timestamp(max_timestamp(records)?))
    }

    /// Returns the records for iteration, decompressing at most `decompressed_bytes_max` bytes. An
    /// uncompressed batch is not copied, and the limit does not apply to it.
    pub fn decode(&self, decompressed_bytes_max: usize) -> Result<Records, BatchError> {
        let block = self.bytes.slice(HEADER_BYTES..);
        let block = inflate::decompress(self.header.compression()?, block, decompressed_bytes_max)?;
        Records::new(&self.header, block)
    }

    /// Decodes all records, decompressing at most `decompressed_bytes_max` bytes. Never panics,
    /// whatever the input. Allocates no more than that limit for decompression, plus one [`Record`]
    /// for each record actually present.
    pub fn records(&self, decompressed_bytes_max: usize) -> Result<Vec<Record>, BatchError> {
        let decoded = self.decode(decompressed_bytes_max)?;
        let mut records = Vec::with_capacity(decoded.count_max());
        for record in &decoded {
            records.push(record?.to_record());
        }
        Ok(records)
    }

    /// Returns the batch with only the records for which `keep` returns true, or `None` if all are
    /// kept. Offsets, timestamps, producer and codec are preserved, except that a batch with no
    /// remaining records is only a header, without a codec or max timestamp. Decompresses at most
    /// `decompressed_bytes_max` bytes.
    pub fn retain(
        &self,
        decompressed_bytes_max: usize,
        keep: impl FnMut(&RecordRef<'_>) -> bool,
    ) -> Result<Option<Self>, BatchError> {
        let mut header = self.header;
        let codec = header.compression()?;
        let Some(retained) = self.decode(decompressed_bytes_max)?.retain(keep)? else {
            return Ok(None);
        };
        header.record_count = i32::try_from(retained.count).expect("the count does not grow");
        if header.log_append_time().is_none() || retained.count == 0 {
            header.max_timestamp = retained.max_timestamp;
        }
        let codec = if retained.count == 0 { Compression::None } else { codec };
        Ok(Some(header.with_records(codec, &retained.block)))
    }

    /// Recompresses the records with `codec`. Decompresses at most `decompressed_bytes_max` bytes.
    pub fn recompress(
        self,
        codec: Compression,
        decompressed_bytes_max: usize,
    ) -> Result<Self, BatchError> {
        let current = self.header.compression()?;
        if current == codec {
            return Ok(self);
        }
        let block =
            inflate::decompress(current, self.bytes.slice(HEADER_BYTES..), decompressed_bytes_max)?;
        Ok(self.header.with_records(codec, &block))
    }

    /// Sets the log append time `now_ms` as the timestamp of all records.
    pub fn with_log_append_time(self, now_ms: i64) -> Self {
        let mut header = self.header;
        header.attributes |= LOG_APPEND_TIME;
        header.max_timestamp = now_ms;
        Self::seal(header, self.bytes.try_into_mut().unwrap_or_else(BytesMut::from))
    }

    /// Returns the encoded batch, which is identical on disk and on the wire.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Consumes the batch and returns its encoded bytes.
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// Returns the base offset stored in the header.
    pub fn base_offset(&self) -> i64 {
        self.header.base_offset
    }

    /// Returns the leader epoch stored in the header.
    pub fn leader_epoch(&self) -> i32 {
        self.header.leader_epoch
    }

    /// Returns the number of records, which is 0 if compaction has removed all of them.
    pub fn record_count(&self) -> u32 {
        self.header.checked_record_count().expect("validated on construction")
    }

    /// Returns the number of offsets that the batch spans, including those of records removed by
    /// compaction.
    pub fn span(&self) -> u32 {
        self.header.offset_span().expect("validated on construction")
    }

    /// Returns the offset after the batch's last offset, even if compaction has removed the last
    /// record.
    pub fn next_offset(&self) -> i64 {
        self.base_offset().saturating_add(i64::from(self.span()))
    }

    /// Returns the largest record timestamp, in milliseconds.
    pub fn max_timestamp(&self) -> i64 {
        self.header.max_timestamp
    }

    /// Returns the compression codec of the records.
    pub fn compression(&self) -> Compression {
        self.header.compression().expect("validated on construction")
    }

    /// Returns whether the records can move to another batch without changing their meaning. This
    /// requires a batch without compression, producer id, log append time or offset gaps.
    pub fn is_mergeable(&self) -> bool {
        self.header.attributes == 0
            && self.producer_id() == -1
            && self.span() == self.record_count()
    }

    /// Returns the idempotent producer's id, or -1 if there is none.
    pub fn producer_id(&self) -> i64 {
        self.header.producer_id
    }

    /// Returns the idempotent producer's epoch, or -1 if there is none.
    pub fn producer_epoch(&self) -> i16 {
        self.header.producer_epoch
    }

    /// Returns the sequence number of the first record, or -1 if there is none.
    pub fn base_sequence(&self) -> i32 {
        self.header.base_sequence
    }

    /// Returns the producer and sequence range of the batch, or `None` if it has no idempotent
    /// producer.
    pub fn sequenced(&self) -> Option<Sequenced> {
        self.header.sequenced()
    }

    /// Sets the idempotent producer fields. Copies the batch, because the checksum covers these
    /// fields.
    #[must_use]
    pub fn with_producer(self, producer_id: i64, producer_epoch: i16, base_sequence: i32) -> Self {
        let header = Header { producer_id, producer_epoch, base_sequence, ..self.header };
        Self::seal(header, BytesMut::from(self.bytes))
    }

    /// Returns a copy of the batch that starts at `base_offset`.
    #[must_use]
    pub fn with_base_offset(self, base_offset: i64) -> Self {
        Self::seal(Header { base_offset, ..self.header }, BytesMut::from(self.bytes))
    }

    /// Clears the producer fields and the transactional bit. Copies the batch only if it has
    /// either.
    #[must_use]
    pub fn without_producer(self) -> Self {
        if self.producer_id() == -1 && !self.is_transactional() {
            return self;
        }
        let attributes = self.header.attributes & !TRANSACTIONAL;
        let header = Header {
            attributes,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            ..self.header
        };
        Self::seal(header, BytesMut::from(self.bytes))
    }

    /// Returns whether the batch belongs to a transaction, as records or as a marker.
    pub fn is_transactional(&self) -> bool {
        self.header.attributes & TRANSACTIONAL != 0
    }

    /// Returns whether the batch is a transaction marker.
    pub fn is_control(&self) -> bool {
        self.header.attributes & CONTROL != 0
    }

    /// Sets the transactional bit. The batch also needs a producer before it can be appended.
    #[must_use]
    pub fn into_transactional(self) -> Self {
        self.with_attribute(TRANSACTIONAL)
    }

    pub(super) fn with_attribute(self, bits: i16) -> Self {
        let header = Header { attributes: self.header.attributes | bits, ..self.header };
        Self::seal(header, BytesMut::from(self.bytes))
    }

    fn with_max_timestamp(self, max_timestamp: i64) -> Self {
        if self.header.max_timestamp == max_timestamp {
            return self;
        }
        Self::seal(Header { max_timestamp, ..self.header }, BytesMut::from(self.bytes))
    }
}

/// Decodes all records and returns their largest timestamp.
fn max_timestamp(records: &Records) -> Result<i64, BatchError> {
    let mut max = i64::MIN;
    for record in records {
        max = max.max(record?.timestamp);
    }
    Ok(max)
}
