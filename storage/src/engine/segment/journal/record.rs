//! The journal's file format: two headers followed by records, each aligned to a page.
//!
//! ```text
//!   header  "OttlaJnl" │ format u32 │ zeros u32 │ lap u64 │ salt u64 │ crc u32 over all before
//!   mark    salt u64 │ file bytes u64 │ durable end u64 │ crc u32, in the first page
//!   record  crc u32 over the rest │ bytes u32 │ lap u64 │ number u64 │ durable end u64 │ entries u32 │ zeros u32
//!           entry …: group u64 │ first index u64 │ position u64 │ bytes u64 │ seed u32 │ kind u32
//!           data …
//! ```
//!
//! Integers are little-endian. A lap is one pass through the journal from its beginning. Its header
//! is written to one page and then to the other, so one stays valid if the other is torn or
//! damaged. `durable_end` is the number of the last earlier record that was durable, plus one. A
//! record whose sync failed may be missing. A *confirmation* is a record without entries that
//! follows the last one, until the next takes its place. It is not synced, so it always survives a
//! crash of the process, and a power cut only once the kernel has written it back.

use super::super::frame::{ChecksumSeed, to_u64, to_usize};
use crate::engine::SegmentId;
use crate::{GroupId, Index, numbers, planted};
use std::io;

/// The unit of journal writes. Records never share a page, so a write never overwrites durable
/// entries of the same lap.
pub(super) const PAGE_BYTES: u64 = 4096;
/// The number of a confirmation, which no `durable_end` names.
pub(super) const CONFIRMATION: u64 = u64::MAX;
/// The file position of the first record.
pub(super) const RECORDS_POSITION: u64 = 2 * PAGE_BYTES;

const MAGIC: &[u8; 8] = b"OttlaJnl";
const FORMAT: u32 = 1;
const HEADER_BYTES: usize = 36;
const RECORD_HEADER_BYTES: usize = 40;
const ENTRY_BYTES: usize = 40;

/// A journal header: the lap number and the salt of the lap's checksums.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct JournalHeader {
    pub(super) lap: u64,
    pub(super) salt: u64,
}

/// The part of a record that concerns one segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct JournalSegmentEntry {
    pub(super) segment: SegmentId,
    /// The seed of the segment's file, which distinguishes it from other files that had the same
    /// name.
    pub(super) seed: ChecksumSeed,
    pub(super) kind: JournalEntryKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JournalEntryKind {
    /// The next `len` bytes of the record's data belong at position `position` of the file.
    Bytes { position: u64, len: u64 },
    /// The file durably contains all its earlier journaled writes, so they must not be replayed.
    Settled,
}

/// A journal record that is being built.
pub(super) struct JournalRecordBuilder {
    bytes: Vec<u8>,
}

/// A decoded journal record.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) number: u64,
    pub(super) durable_end: u64,
    pub(super) entries: Vec<(JournalSegmentEntry, Vec<u8>)>,
}

/// The first fields of a record, which have not been verified.
#[derive(Clone, Copy)]
pub(super) struct RecordPrefix {
    pub(super) crc: u32,
    pub(super) len: usize,
    pub(super) lap: u64,
}

impl RecordPrefix {
    pub(super) fn read(bytes: &[u8]) -> Option<Self> {
        let mut fields = FieldReader(bytes.get(..RECORD_HEADER_BYTES)?);
        Some(Self { crc: fields.u32(), len: to_usize(fields.u32().into()), lap: fields.u64() })
    }
}

/// Lower bounds that reveal the loss of the journal's end. Earlier releases ignore them.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Mark {
    pub(super) file_bytes: u64,
    pub(super) durable_end: u64,
}

impl Mark {
    /// The sector after the first header.
    pub(super) const POSITION: u64 = 512;

    pub(super) fn encode(self, salt: u64) -> Vec<u8> {
        numbers::encode([salt, self.file_bytes, self.durable_end])
    }

    pub(super) fn read(journal: &[u8], header: JournalHeader) -> Option<Self> {
        let [salt, file_bytes, durable_end] =
            numbers::decode(journal.get(to_usize(Self::POSITION)..)?)?;
        (salt == header.salt).then_some(Self { file_bytes, durable_end })
    }
}

impl JournalHeader {
    /// Returns the file position at which the header for `lap` is written first.
    pub(super) fn position(lap: u64) -> u64 {
        (lap % 2) * PAGE_BYTES
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let mut page = Vec::with_capacity(to_usize(PAGE_BYTES));
        page.extend_from_slice(MAGIC);
        page.extend_from_slice(&FORMAT.to_le_bytes());
        page.extend_from_slice(&[0; 4]);
        page.extend_from_slice(&self.lap.to_le_bytes());
        page.extend_from_slice(&self.salt.to_le_bytes());
        page.extend_from_slice(&crc32c::crc32c(&page).to_le_bytes());
        page.resize(to_usize(PAGE_BYTES), 0);
        page
    }

    /// Returns the valid header with the higher lap, if there is one.
    pub(super) fn read(journal: &[u8]) -> io::Result<Option<Self>> {
        let mut newest: Option<Self> = None;
        for page in journal.chunks(to_usize(PAGE_BYTES)).take(2) {
            let header = Self::decode(page)?;
            newest = newest.into_iter().chain(header).max_by_key(|header| header.lap);
        }
        Ok(newest)
    }

    /// Returns the number of valid headers.
    pub(super) fn count(journal: &[u8]) -> usize {
        let pages = journal.chunks(to_usize(PAGE_BYTES)).take(2);
        pages.filter(|page| matches!(Self::decode(page), Ok(Some(_)))).count()
    }

    fn decode(page: &[u8]) -> io::Result<Option<Self>> {
        let Some((header, crc)) =
            page.get(..HEADER_BYTES).and_then(|header| header.split_last_chunk::<4>())
        else {
            return Ok(None);
        };
        if u32::from_le_bytes(*crc) != crc32c::crc32c(header) || !header.starts_with(MAGIC) {
            return Ok(None);
        }
        let mut fields = FieldReader(header.get(MAGIC.len()..).unwrap_or_default());
        let format = fields.u32();
        let _ = fields.u32();
        if format != FORMAT {
            return Err(corrupt_journal(&format!(
                "it has format {format}; only {FORMAT} is known"
            )));
        }
        Ok(Some(Self { lap: fields.u64(), salt: fields.u64() }))
    }
}

impl JournalRecordBuilder {
    /// Starts a record of `entries`. Their data must then be added in the same order.
    pub(super) fn new(
        lap: u64,
        number: u64,
        durable_end: u64,
        entries: &[JournalSegmentEntry],
    ) -> Self {
        let mut bytes = vec![0; 8];
        for field in [lap, number, durable_end] {
            bytes.extend_from_slice(&field.to_le_bytes());
        }
        let count = u32::try_from(entries.len()).expect("the piece count fits in a u32");
        bytes.extend_from_slice(&count.to_le_bytes());
        bytes.extend_from_slice(&[0; 4]);
        for JournalSegmentEntry { segment, seed, kind: entry_kind } in entries {
            let (kind, position, len) = match *entry_kind {
                JournalEntryKind::Bytes { position, len } => (0_u32, position, len),
                JournalEntryKind::Settled => (1, 0, 0),
            };
            for field in [segment.group.get(), segment.first.get(), position, len] {
                bytes.extend_from_slice(&field.to_le_bytes());
            }
            bytes.extend_from_slice(&seed.get().to_le_bytes());
            bytes.extend_from_slice(&kind.to_le_bytes());
        }
        Self { bytes }
    }

    /// Appends `len` bytes of data, which `fill` writes. `fill` returns the number of bytes that it
    /// wrote.
    pub(super) fn add(
        &mut self,
        len: u64,
        fill: impl FnOnce(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<()> {
        let start = self.bytes.len();
        self.bytes.resize(start + to_usize(len), 0);
        let filled = fill(self.bytes.get_mut(start..).unwrap_or_default())?;
        if to_u64(filled) == len { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }

    /// Sets the length and checksum, and returns the record padded to whole pages.
    pub(super) fn finish(mut self, salt: u64) -> Vec<u8> {
        let len = u32::try_from(self.bytes.len()).expect("a record is smaller than the journal");
        let invariant = "a draft begins with the checksum and the length";
        let (crc, rest) = self.bytes.split_first_chunk_mut::<4>().expect(invariant);
        *rest.first_chunk_mut::<4>().expect(invariant) = len.to_le_bytes();
        *crc = ChecksumSeed::from_salt(salt).checksum(rest).to_le_bytes();
        let padded_len = to_u64(self.bytes.len()).next_multiple_of(PAGE_BYTES);
        self.bytes.resize(to_usize(padded_len), 0);
        self.bytes
    }
}

/// Returns the padded size of a record with `entries` entries and `data_bytes` bytes of data.
pub(super) fn record_bytes(entries: usize, data_bytes: u64) -> u64 {
    (to_u64(RECORD_HEADER_BYTES + entries * ENTRY_BYTES) + data_bytes).next_multiple_of(PAGE_BYTES)
}

impl Record {
    /// Returns the record at the start of `bytes` with its length, if it is valid in this lap.
    pub(super) fn read(bytes: &[u8], header: JournalHeader) -> Option<(u64, Self)> {
        let RecordPrefix { crc, len, lap } = RecordPrefix::read(bytes)?;
        let record = bytes.get(..len)?;
        let mut is_stale = lap != header.lap;
        if planted!(JournalOldLap) {
            is_stale = false;
        }
        if is_stale || ChecksumSeed::from_salt(header.salt).checksum(record.get(4..)?) != crc {
            return None;
        }
        Some((to_u64(len), Self::decode(record)?))
    }

    /// Decodes a record without verifying it.
    pub(super) fn decode(record: &[u8]) -> Option<Self> {
        let mut fields = FieldReader(record.get(16..RECORD_HEADER_BYTES)?);
        let number = fields.u64();
        let durable_end = fields.u64();
        let count = to_usize(u64::from(fields.u32()));
        let (table, mut data) =
            record.get(RECORD_HEADER_BYTES..)?.split_at_checked(count.checked_mul(ENTRY_BYTES)?)?;
        let mut entries = Vec::with_capacity(count);
        for row in table.chunks(ENTRY_BYTES) {
            let mut fields = FieldReader(row);
            let group = GroupId::new(fields.u64());
            let first = Index::new(fields.u64());
            let position = fields.u64();
            let len = fields.u64();
            let seed = ChecksumSeed::from_raw(fields.u32());
            let kind = if fields.u32() == 0 {
                JournalEntryKind::Bytes { position, len }
            } else {
                JournalEntryKind::Settled
            };
            let (entry_data, rest) = data.split_at_checked(to_usize(len))?;
            data = rest;
            entries.push((
                JournalSegmentEntry { segment: SegmentId { group, first }, seed, kind },
                entry_data.to_vec(),
            ));
        }
        Some(Self { number, durable_end, entries })
    }
}

pub(super) fn corrupt_journal(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the journal is damaged: {reason}"))
}

/// A reader of consecutive integer fields that returns zeros past the end of the input.
struct FieldReader<'a>(&'a [u8]);

impl FieldReader<'_> {
    fn take<const N: usize>(&mut self) -> [u8; N] {
        let Some((field, rest)) = self.0.split_first_chunk() else { return [0; N] };
        self.0 = rest;
        *field
    }

    fn u32(&mut self) -> u32 {
        u32::from_le_bytes(self.take())
    }

    fn u64(&mut self) -> u64 {
        u64::from_le_bytes(self.take())
    }
}
