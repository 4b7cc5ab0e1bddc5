//! The 61-byte header that precedes the records of a batch and frames the batch.
//!
//! ```text
//!    0 base offset i64 ┐                      21 attributes i16 ┐  0–2 codec, 3 log append time,
//!    8 length      i32 │ outside the          23 last delta i32 │  4 transactional, 5 control
//!   12 epoch       i32 │ checksum: set        27 base time  i64 │
//!   16 magic        i8 │ by the log           35 max time   i64 │ covered by the checksum,
//!   17 CRC-32C     u32 ┘                      43 producer   i64 │ as are the records
//!                                             51 its epoch  i16 │
//!                                             53 sequence   i32 │
//!                                             57 records    i32 ┘
//! ```
//!
//! `length` counts the bytes after itself, so a batch has `length + 12` bytes and at least 61.

use super::{BatchError, Compression, RecordBatch, deflate};
use bytes::{Buf, BufMut};

/// The size of the batch header in bytes.
pub const HEADER_BYTES: usize = 61;
/// The magic byte of record format v2, the current format since Kafka 0.11.
pub(super) const MAGIC: i8 = 2;

/// The end of the length field. `length` does not count the bytes before this position.
const LENGTH_END: usize = 12;
const MAGIC_POSITION: usize = 16;
/// The position at which the checksummed bytes begin.
pub(super) const CRC_END: usize = 21;

const LAST_DELTA_POSITION: usize = 23;
const PRODUCER_POSITION: usize = 43;

/// The attribute bit specifying that the max timestamp is the timestamp of every record.
pub(super) const LOG_APPEND_TIME: i16 = 1 << 3;
/// The mask of the codec bits in the attributes.
pub(super) const CODEC_MASK: i16 = 0b111;
/// The attribute bit of a batch that belongs to a transaction.
pub(super) const TRANSACTIONAL: i16 = 1 << 4;
/// The attribute bit of a transaction marker.
pub(super) const CONTROL: i16 = 1 << 5;
/// The attribute bits that are recognized. A producer may set only the codec and the transactional
/// bit.
const KNOWN_ATTRIBUTES: i16 = CODEC_MASK | TRANSACTIONAL | CONTROL | LOG_APPEND_TIME;

/// How far a base timestamp may precede the max timestamp for [`record_timestamp`] to use it.
const TRUSTED_SPREAD_MS_MAX: i64 = 1000;

/// The header fields, in wire order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) base_offset: i64,
    pub(super) length: i32,
    pub(super) leader_epoch: i32,
    pub(super) magic: i8,
    pub(super) crc: u32,
    pub(super) attributes: i16,
    pub(super) last_offset_delta: i32,
    pub(super) base_timestamp: i64,
    pub(super) max_timestamp: i64,
    pub(super) producer_id: i64,
    pub(super) producer_epoch: i16,
    pub(super) base_sequence: i32,
    pub(super) record_count: i32,
}

impl Header {
    /// Parses the fields without validating them, except that a magic byte other than 2 is an
    /// error.
    pub(super) fn read(batch: &[u8]) -> Result<Self, BatchError> {
        // Older formats have the magic byte at the same position but shorter headers. Check it
        // before the length, so that the error reports the real cause.
        if let Some(&magic) = batch.get(MAGIC_POSITION)
            && magic.cast_signed() != MAGIC
        {
            return Err(BatchError::Magic(magic.cast_signed()));
        }
        let mut cursor: &[u8] = batch
            .first_chunk::<HEADER_BYTES>()
            .ok_or(BatchError::Short { need: HEADER_BYTES, have: batch.len() })?;
        Ok(Self {
            base_offset: cursor.get_i64(),
            length: cursor.get_i32(),
            leader_epoch: cursor.get_i32(),
            magic: cursor.get_i8(),
            crc: cursor.get_u32(),
            attributes: cursor.get_i16(),
            last_offset_delta: cursor.get_i32(),
            base_timestamp: cursor.get_i64(),
            max_timestamp: cursor.get_i64(),
            producer_id: cursor.get_i64(),
            producer_epoch: cursor.get_i16(),
            base_sequence: cursor.get_i32(),
            record_count: cursor.get_i32(),
        })
    }

    /// Parses the header, and checks that `batch` is exactly one batch with a valid codec and valid
    /// counts.
    pub(super) fn read_framed(batch: &[u8]) -> Result<Self, BatchError> {
        let header = Self::read(batch)?;
        let need = header.batch_bytes()?;
        if need > batch.len() {
            return Err(BatchError::Short { need, have: batch.len() });
        }
        if need < batch.len() {
            return Err(BatchError::Trailing(batch.len() - need));
        }
        header.compression()?;
        header.checked_record_count()?;
        Ok(header)
    }

    /// Returns the size of the whole batch in bytes, according to the length field.
    pub(super) fn batch_bytes(&self) -> Result<usize, BatchError> {
        usize::try_from(self.length)
            .ok()
            .and_then(|length| length.checked_add(LENGTH_END))
            .filter(|bytes| *bytes >= HEADER_BYTES)
            .ok_or_else(|| {
                let length_min = HEADER_BYTES - LENGTH_END;
                BatchError::Invalid(format!("length field {}; at least {length_min}", self.length))
            })
    }

    /// Returns the codec specified by the attributes.
    pub(super) fn compression(&self) -> Result<Compression, BatchError> {
        Compression::from_attributes(self.attributes)
    }

    /// Returns the record count, which must not exceed the offset span. A compacted batch has fewer
    /// records than offsets, possibly none.
    pub(super) fn checked_record_count(&self) -> Result<u32, BatchError> {
        let span = self.offset_span()?;
        u32::try_from(self.record_count)
            .ok()
            .filter(|count| *count <= span)
            .ok_or_else(|| BatchError::Invalid(format!("record count {}", self.record_count)))
    }

    /// Returns the number of offsets that the batch spans, including those of records removed by
    /// compaction.
    pub(super) fn offset_span(&self) -> Result<u32, BatchError> {
        u32::try_from(self.last_offset_delta)
            .ok()
            .and_then(|last| last.checked_add(1))
            .filter(|span| i32::try_from(*span).is_ok())
            .ok_or_else(|| {
                BatchError::Invalid(format!("last offset delta {}", self.last_offset_delta))
            })
    }

    /// Returns the log append time, which overrides the timestamps of all records, if the batch
    /// uses it.
    pub(super) fn log_append_time(&self) -> Option<i64> {
        (self.attributes & LOG_APPEND_TIME != 0).then_some(self.max_timestamp)
    }

    /// Returns the producer and sequence range of the batch, or `None` if it has no idempotent
    /// producer.
    pub(super) fn sequenced(&self) -> Option<Sequenced> {
        let Self { producer_id, producer_epoch: epoch, base_sequence: first, .. } = *self;
        let last = add_sequence(first, self.last_offset_delta);
        (producer_id >= 0).then_some(Sequenced { producer_id, epoch, first, last })
    }

    /// Verifies the header's checksum against `batch`.
    pub(super) fn check_crc(&self, batch: &[u8]) -> Result<(), BatchError> {
        let found = crc(batch);
        if found == self.crc { Ok(()) } else { Err(BatchError::Crc { expected: self.crc, found }) }
    }

    /// Rejects control batches and unknown attributes.
    pub(super) fn check_attributes(&self) -> Result<(), BatchError> {
        let reject = |reason| Err(BatchError::Invalid(reason));
        if self.attributes & CONTROL != 0 {
            return reject("control batch; only the log itself writes those".to_owned());
        }
        if self.attributes & !KNOWN_ATTRIBUTES != 0 {
            return reject(format!(
                "attributes {:#06x}; a producer must not set bits 6 to 15",
                self.attributes
            ));
        }
        Ok(())
    }

    /// Runs the checks that a leader applies to a produced batch's header, in addition to framing
    /// and checksum.
    pub(super) fn check_appendable(&self, in_transaction: bool) -> Result<(), BatchError> {
        let reject = |reason| Err(BatchError::Invalid(reason));
        self.check_attributes()?;
        let is_transactional = self.attributes & TRANSACTIONAL != 0;
        if is_transactional && !in_transaction {
            return reject("transactional batch outside a transaction".to_owned());
        }
        if in_transaction && !(is_transactional && self.producer_id >= 0) {
            return reject(
                "a batch of a transaction needs a producer id and the transactional bit".to_owned(),
            );
        }
        if self.attributes & LOG_APPEND_TIME != 0 {
            return reject(
                "attribute bit 3, log append time; only the log itself sets it".to_owned(),
            );
        }
        // Only compaction may leave offset gaps in a batch.
        if self.last_offset_delta.checked_add(1) != Some(self.record_count) {
            return reject(format!(
                "last offset delta {} with record count {}",
                self.last_offset_delta, self.record_count
            ));
        }
        if self.producer_id < -1 {
            return reject(format!("producer id {}; use -1 for no producer", self.producer_id));
        }
        if self.producer_id >= 0 && self.base_sequence < 0 {
            return reject(format!(
                "base sequence {} of producer {}",
                self.base_sequence, self.producer_id
            ));
        }
        if self.producer_id >= 0 && self.producer_epoch < 0 {
            return reject(format!(
                "epoch {} of producer {}",
                self.producer_epoch, self.producer_id
            ));
        }
        Ok(())
    }

    /// Builds a batch from this header and `records`, compressed with `codec`.
    pub(super) fn with_records(mut self, codec: Compression, records: &[u8]) -> RecordBatch {
        self.attributes = (self.attributes & !CODEC_MASK) | codec.attributes();
        let mut batch = vec![0; HEADER_BYTES];
        deflate::compress(codec, records, &mut batch);
        RecordBatch::seal(self, batch)
    }

    /// Computes the length and checksum of `batch`, writes the header into its first 61 bytes, and
    /// returns the updated header.
    pub(super) fn seal(mut self, batch: &mut [u8]) -> Self {
        self.length = i32::try_from(batch.len() - LENGTH_END).expect("a batch stays below 2 GiB");
        self.write(batch);
        self.crc = crc(batch);
        self.write(batch);
        self
    }

    fn write(&self, batch: &mut [u8]) {
        let mut cursor = batch
            .first_chunk_mut::<HEADER_BYTES>()
            .expect("header space was reserved")
            .as_mut_slice();
        cursor.put_i64(self.base_offset);
        cursor.put_i32(self.length);
        cursor.put_i32(self.leader_epoch);
        cursor.put_i8(self.magic);
        cursor.put_u32(self.crc);
        cursor.put_i16(self.attributes);
        cursor.put_i32(self.last_offset_delta);
        cursor.put_i64(self.base_timestamp);
        cursor.put_i64(self.max_timestamp);
        cursor.put_i64(self.producer_id);
        cursor.put_i16(self.producer_epoch);
        cursor.put_i32(self.base_sequence);
        cursor.put_i32(self.record_count);
    }
}

/// Computes the CRC-32C (Castagnoli) of the bytes from the attributes to the end of the batch.
fn crc(batch: &[u8]) -> u32 {
    crc32c::crc32c(batch.get(CRC_END..).expect("the batch has a complete header"))
}

/// Returns the first 16 bytes of `batch` (base offset, length, leader epoch) with the base offset
/// and leader epoch that the log assigns. The checksum does not cover these bytes.
///
/// # Panics
/// Panics if `batch` is shorter than a header.
pub fn stamped_prefix(batch: &[u8], base_offset: i64, leader_epoch: i32) -> [u8; 16] {
    let header = batch.first_chunk::<HEADER_BYTES>().expect("a batch has a header");
    let mut stamped = *header.first_chunk::<16>().expect("16 of 61 bytes");
    let mut rest = stamped.as_mut_slice();
    rest.put_i64(base_offset);
    let (_length, mut rest) = rest.split_at_mut(LENGTH_END - size_of::<i64>());
    rest.put_i32(leader_epoch);
    stamped
}

/// Returns the offset span and the max timestamp of a batch, which the log needs for an append.
/// Reads only the 61-byte header.
pub fn summary(batch: &[u8]) -> Result<(u32, i64), BatchError> {
    let header = Header::read(batch)?;
    header.checked_record_count()?;
    Ok((header.offset_span()?, header.max_timestamp))
}

/// Returns whether compaction has removed all records of a batch. Reads only the 61-byte header.
pub fn is_empty(batch: &[u8]) -> bool {
    Header::read(batch).is_ok_and(|header| header.record_count == 0)
}

/// Returns the number of records that a batch still has, or 0 if its header is invalid. Reads only
/// the 61-byte header.
pub fn record_count(batch: &[u8]) -> u32 {
    Header::read(batch).and_then(|header| header.checked_record_count()).unwrap_or(0)
}

/// Returns the timestamp of the record at `offset_delta`, if the 61-byte header determines it.
pub fn record_timestamp(batch: &[u8], offset_delta: u64) -> Option<i64> {
    let header = Header::read(batch).ok()?;
    if header.record_count == 1 || header.log_append_time().is_some() {
        return Some(header.max_timestamp);
    }
    // The format defines the base as the first record's timestamp. Only the maximum is validated,
    // so a base that is far from it is not trusted.
    let spread_ms = header.max_timestamp.checked_sub(header.base_timestamp)?;
    let is_trusted = (0..=TRUSTED_SPREAD_MS_MAX).contains(&spread_ms);
    (offset_delta == 0 && is_trusted).then_some(header.base_timestamp)
}

/// The producer and sequence number range of a batch from an idempotent producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Sequenced {
    /// The producer id, which is non-negative.
    pub producer_id: i64,
    /// The producer epoch. A higher epoch fences all lower ones.
    pub epoch: i16,
    /// The sequence number of the first record.
    pub first: i32,
    /// The sequence number of the last record. Sequence numbers wrap from `i32::MAX` to 0.
    pub last: i32,
}

impl Sequenced {
    /// Reads the producer fields from the header of `batch`. Returns `None` if the batch has no
    /// idempotent producer or is shorter than a header.
    pub fn of(batch: &[u8]) -> Option<Self> {
        let mut fields = batch.get(PRODUCER_POSITION..HEADER_BYTES)?;
        let producer_id = fields.get_i64();
        if producer_id < 0 {
            return None;
        }
        let epoch = fields.get_i16();
        let first = fields.get_i32();
        let mut delta = batch.get(LAST_DELTA_POSITION..PRODUCER_POSITION)?;
        let last = add_sequence(first, delta.get_i32());
        Some(Self { producer_id, epoch, first, last })
    }

    /// Returns the number of records in the sequence range.
    pub fn records(&self) -> u32 {
        (self.last.wrapping_sub(self.first).cast_unsigned() & SEQUENCE_MASK) + 1
    }

    /// Returns whether the batch starts after the expected sequence number `expected`. Because
    /// sequence numbers wrap, "after" means ahead by less than half of the sequence space.
    pub fn is_ahead_of(&self, expected: i32) -> bool {
        const HALF: u32 = 1 << 30;
        (1..HALF).contains(&(self.first.wrapping_sub(expected).cast_unsigned() & SEQUENCE_MASK))
    }

    /// Returns the sequence number that follows the last record.
    pub fn next(&self) -> i32 {
        add_sequence(self.last, 1)
    }
}

/// Sequence numbers have 31 bits.
const SEQUENCE_MASK: u32 = 0x7fff_ffff;

/// Adds `records` to a sequence number, wrapping at 31 bits.
fn add_sequence(sequence: i32, records: i32) -> i32 {
    (sequence.wrapping_add(records).cast_unsigned() & SEQUENCE_MASK).cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: Header = Header {
        base_offset: 1,
        length: 49,
        leader_epoch: 2,
        magic: MAGIC,
        crc: 0,
        attributes: 0,
        last_offset_delta: 4,
        base_timestamp: 6,
        max_timestamp: 7,
        producer_id: 8,
        producer_epoch: 9,
        base_sequence: 10,
        record_count: 5,
    };

    fn sealed(header: Header) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        header.seal(&mut bytes);
        bytes
    }

    #[test]
    fn a_sealed_header_is_read_back() {
        let bytes = sealed(HEADER);
        let parsed = Header::read_framed(&bytes).unwrap();
        assert_eq!(parsed, Header { crc: parsed.crc, ..HEADER });
        assert_eq!(parsed.check_crc(&bytes), Ok(()));
        assert_eq!(parsed.check_appendable(false), Ok(()));
        assert_eq!(summary(&bytes), Ok((5, 7)));
    }

    #[test]
    fn a_header_gives_only_the_timestamps_that_it_determines() {
        for (header, offset_delta, expected) in [
            (HEADER, 0, Some(6)),
            (HEADER, 1, None),
            (Header { record_count: 1, ..HEADER }, 3, Some(7)),
            (Header { attributes: LOG_APPEND_TIME, ..HEADER }, 3, Some(7)),
            (Header { max_timestamp: 5000, ..HEADER }, 0, None),
            (Header { base_timestamp: 8, ..HEADER }, 0, None),
            (Header { base_timestamp: i64::MIN, ..HEADER }, 0, None),
        ] {
            assert_eq!(record_timestamp(&sealed(header), offset_delta), expected, "{header:?}");
        }
    }

    #[test]
    fn compacted_header_keeps_its_original_offset_span() {
        for record_count in [0, 1, 5] {
            let bytes = sealed(Header { record_count, ..HEADER });
            let parsed = Header::read_framed(&bytes).unwrap();
            assert_eq!(
                (parsed.checked_record_count().unwrap(), parsed.offset_span().unwrap()),
                (record_count.cast_unsigned(), 5)
            );
            assert_eq!(summary(&bytes), Ok((5, 7)));
        }
    }

    #[test]
    fn the_checksum_begins_at_the_attributes() {
        for position in 0..HEADER_BYTES {
            let mut bytes = sealed(HEADER);
            bytes[position] ^= 1;
            let parsed = Header::read(&bytes);
            let crc_matches = parsed.is_ok_and(|header| header.check_crc(&bytes).is_ok());
            assert_eq!(crc_matches, position < MAGIC_POSITION, "byte {position}");
        }
    }

    #[test]
    fn stamping_preserves_length_and_checksum() {
        let mut bytes = sealed(HEADER);
        let stamped = stamped_prefix(&bytes, i64::MAX, 77);
        bytes[..16].copy_from_slice(&stamped);
        let parsed = Header::read_framed(&bytes).unwrap();
        assert_eq!((parsed.base_offset, parsed.length, parsed.leader_epoch), (i64::MAX, 49, 77));
        assert_eq!(parsed.check_crc(&bytes), Ok(()));
    }

    #[test]
    fn header_invalid_for_a_leader_append_is_rejected() {
        let rows = [
            (Header { record_count: 4, ..HEADER }, "last offset delta 4 with record count 4"),
            (Header { record_count: 0, ..HEADER }, "last offset delta 4 with record count 0"),
            (Header { attributes: CONTROL, ..HEADER }, "control batch; only the log itself"),
            (Header { attributes: TRANSACTIONAL, ..HEADER }, "transactional batch"),
            (Header { attributes: LOG_APPEND_TIME, ..HEADER }, "attribute bit 3"),
            (Header { attributes: 1 << 6, ..HEADER }, "attributes 0x0040"),
            (Header { attributes: i16::MIN, ..HEADER }, "attributes 0x8000"),
            (Header { last_offset_delta: 5, ..HEADER }, "last offset delta 5 with record count 5"),
            (Header { last_offset_delta: i32::MAX, ..HEADER }, "last offset delta 2147483647"),
            (Header { producer_id: -2, ..HEADER }, "producer id -2"),
            (Header { base_sequence: -1, ..HEADER }, "base sequence -1 of producer 8"),
            (Header { producer_epoch: -1, ..HEADER }, "epoch -1 of producer 8"),
        ];
        for (header, expected) in rows {
            let error = header.check_appendable(false).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        let without_producer = Header { producer_id: -1, base_sequence: -1, ..HEADER };
        assert_eq!(without_producer.check_appendable(false), Ok(()));
    }

    #[test]
    fn a_sequence_is_read_from_the_header_alone_and_wraps() {
        let sequence_of = |header: Header| Sequenced::of(&sealed(header));
        let expected = Sequenced { producer_id: 8, epoch: 9, first: 10, last: 14 };
        assert_eq!(sequence_of(HEADER), Some(expected));
        assert_eq!((expected.records(), expected.next()), (5, 15));
        assert!(expected.is_ahead_of(9) && expected.is_ahead_of(i32::MAX));
        assert!(!expected.is_ahead_of(10) && !expected.is_ahead_of(11));
        assert_eq!(sequence_of(Header { producer_id: -1, ..HEADER }), None);
        let wrapped = sequence_of(Header { base_sequence: i32::MAX - 1, ..HEADER }).unwrap();
        assert_eq!((wrapped.last, wrapped.records(), wrapped.next()), (2, 5, 3));
        let end = sequence_of(Header { base_sequence: i32::MAX, last_offset_delta: 0, ..HEADER })
            .unwrap();
        assert_eq!((end.last, end.records(), end.next()), (i32::MAX, 1, 0));
        // A batch that compaction has emptied keeps its sequence range.
        assert_eq!(sequence_of(Header { record_count: 0, ..HEADER }), Some(expected));
        assert_eq!(Sequenced::of(&sealed(HEADER)[..60]), None);
    }

    #[test]
    fn malformed_batch_frame_is_rejected() {
        let bytes = sealed(HEADER);
        let error_with = |position: usize, patch: &[u8]| {
            let mut bytes = bytes.to_vec();
            bytes[position..position + patch.len()].copy_from_slice(patch);
            Header::read_framed(&bytes).unwrap_err().to_string()
        };
        assert_eq!(
            Header::read_framed(&bytes[..60]).unwrap_err(),
            BatchError::Short { need: 61, have: 60 }
        );
        assert_eq!(Header::read_framed(&[0; 17]).unwrap_err(), BatchError::Magic(0));
        assert_eq!(error_with(8, &[0, 0, 0, 48]), "record batch: length field 48; at least 49");
        assert_eq!(error_with(8, &[0xff; 4]), "record batch: length field -1; at least 49");
        assert_eq!(error_with(8, &[0, 0, 0, 50]), "record batch: 61 bytes where 62 are needed");
        assert_eq!(error_with(16, &[1]), "record batch: magic 1; only magic 2 is supported");
        assert_eq!(error_with(21, &[0, 6]), "record batch: unknown compression codec 6");
        assert_eq!(error_with(57, &[0xff; 4]), "record batch: record count -1");
        assert_eq!(error_with(57, &[0, 0, 0, 6]), "record batch: record count 6", "of 5 offsets");
        assert_eq!(error_with(23, &[0xff; 4]), "record batch: last offset delta -1");
        assert_eq!(
            error_with(23, &[0x7f, 0xff, 0xff, 0xff]),
            "record batch: last offset delta 2147483647"
        );
    }
}
