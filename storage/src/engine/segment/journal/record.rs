//! The journal's file format: two headers followed by records, each aligned to a page.
//!
//! ```text
//!   header  "OttlaJnl" │ format u32 │ zeros u32 │ lap u64 │ salt u64 │ crc u32 over all before
//!   record  crc u32 over the rest │ bytes u32 │ lap u64 │ number u64 │ durable end u64 │ entries u32 │ zeros u32
//!           entry …: group u64 │ first index u64 │ position u64 │ bytes u64 │ seed u32 │ kind u32
//!           data …
//! ```
//!
//! Integers are little-endian. A lap is one pass through the journal from its beginning. Laps
//! alternate between the two headers, so one header stays valid if the other is torn. `durable_end`
//! is the number of the last earlier record that was durable, plus one. A missing record that a
//! later record refers to in this way indicates corruption, whereas a record whose sync failed may
//! be missing.

use super::super::frame::{ChecksumSeed, to_u64, to_usize};
use crate::engine::SegmentId;
use crate::{GroupId, Index, planted};
use std::io;

/// The unit of journal writes. Records never share a page, so a write never overwrites a durable
/// record of the same lap.
pub(super) const PAGE_BYTES: u64 = 4096;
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
    number: u64,
    durable_end: u64,
    pub(super) entries: Vec<(JournalSegmentEntry, Vec<u8>)>,
}

impl JournalHeader {
    /// Returns the file position of the header for `lap`.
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

    /// Returns the valid header with the higher lap, or `None` if no header was ever written.
    pub(super) fn read(journal: &[u8]) -> io::Result<Option<Self>> {
        let mut newest: Option<Self> = None;
        let mut is_blank = true;
        for page in journal.chunks(to_usize(PAGE_BYTES)).take(2) {
            is_blank &= page.iter().all(|byte| *byte == 0);
            let header = Self::decode(page)?;
            newest = newest.into_iter().chain(header).max_by_key(|header| header.lap);
        }
        if newest.is_none() && !is_blank {
            return Err(corrupt_journal("neither of its two headers is intact"));
        }
        Ok(newest)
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

/// Returns all records of a lap, in order. Fails if a record is missing although a later record
/// shows that it was durable.
pub(super) fn read_records(journal: &[u8], header: JournalHeader) -> io::Result<Vec<Record>> {
    let mut records: Vec<Record> = Vec::new();
    let mut position = RECORDS_POSITION;
    while let Some(rest) = journal.get(to_usize(position)..).filter(|rest| !rest.is_empty()) {
        // Skip a torn record page by page, because a later record may be intact.
        let (consumed, record) =
            Record::read(rest, header).map_or((1, None), |(len, it)| (len, Some(it)));
        records.extend(record);
        position = (position + consumed).next_multiple_of(PAGE_BYTES);
    }
    let is_present = |number: u64| records.iter().any(|record| record.number == number);
    let required = records.iter().filter_map(|record| record.durable_end.checked_sub(1));
    if let Some(number) = required.into_iter().find(|number| !is_present(*number)) {
        return Err(corrupt_journal(&format!(
            "record {number} of lap {} is not intact",
            header.lap
        )));
    }
    Ok(records)
}

impl Record {
    fn read(bytes: &[u8], header: JournalHeader) -> Option<(u64, Self)> {
        let mut fields = FieldReader(bytes.get(..RECORD_HEADER_BYTES)?);
        let crc = fields.u32();
        let len = fields.u32();
        let record =
            bytes.get(..to_usize(u64::from(len))).filter(|it| it.len() >= RECORD_HEADER_BYTES)?;
        let lap = fields.u64();
        let number = fields.u64();
        let durable_end = fields.u64();
        let mut is_stale = lap != header.lap;
        if planted!(JournalOldLap) {
            is_stale = false;
        }
        if is_stale || ChecksumSeed::from_salt(header.salt).checksum(record.get(4..)?) != crc {
            return None;
        }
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
        Some((u64::from(len), Self { number, durable_end, entries }))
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

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const HEADER: JournalHeader = JournalHeader { lap: 7, salt: 99 };

    fn entry(group: u64, len: u64) -> JournalSegmentEntry {
        let segment = SegmentId { group: GroupId::new(group), first: Index::new(3) };
        JournalSegmentEntry {
            segment,
            seed: ChecksumSeed::from_salt(group),
            kind: JournalEntryKind::Bytes { position: 4096, len },
        }
    }

    fn record(number: u64, durable_end: u64, groups: &[u64]) -> Vec<u8> {
        let entries: Vec<JournalSegmentEntry> =
            groups.iter().map(|group| entry(*group, 5000)).collect();
        let mut builder = JournalRecordBuilder::new(HEADER.lap, number, durable_end, &entries);
        for _ in &entries {
            let fill = |buffer: &mut [u8]| {
                buffer.fill(7);
                Ok(buffer.len())
            };
            builder.add(5000, fill).unwrap();
        }
        builder.finish(HEADER.salt)
    }

    fn journal(records: &[Vec<u8>]) -> Vec<u8> {
        let headers = vec![0; to_usize(RECORDS_POSITION)];
        [headers, records.concat(), vec![0; 9000]].concat()
    }

    #[test]
    fn records_read_back_in_order() {
        let written = [record(0, 0, &[1, 2]), record(1, 1, &[2]), record(2, 2, &[])];
        assert_eq!(to_u64(written[0].len()), record_bytes(2, 10_000));
        let read = read_records(&journal(&written), HEADER).unwrap();
        assert_eq!(read.iter().map(|record| record.entries.len()).collect::<Vec<_>>(), [2, 1, 0]);
        assert_eq!(read[0].entries[1], (entry(2, 5000), vec![7; 5000]));
        assert!(
            read_records(&journal(&written), JournalHeader { lap: 8, ..HEADER })
                .unwrap()
                .is_empty()
        );
        assert!(
            read_records(&journal(&written), JournalHeader { salt: 1, ..HEADER })
                .unwrap()
                .is_empty()
        );
    }

    #[test]
    fn a_torn_journal_record_is_an_error_if_a_later_one_marks_it_durable() {
        let mut torn = record(1, 1, &[2]);
        torn[4500] ^= 1;
        // The last record is torn, which means that its barrier never completed.
        assert_eq!(
            read_records(&journal(&[record(0, 0, &[1]), torn.clone()]), HEADER).unwrap().len(),
            1
        );
        // The torn record's sync had failed, so the next record does not claim that it was durable.
        let skipped = journal(&[record(0, 0, &[1]), torn.clone(), record(2, 1, &[3])]);
        assert_eq!(read_records(&skipped, HEADER).unwrap().len(), 2);
        let lost = journal(&[record(0, 0, &[1]), torn, record(2, 2, &[3])]);
        assert!(read_records(&lost, HEADER).unwrap_err().to_string().contains("record 1"));
    }

    #[test]
    fn the_newer_journal_header_wins_unless_it_is_torn() {
        let old = JournalHeader { lap: 4, salt: 1 };
        let new = JournalHeader { lap: 5, salt: 2 };
        let mut both = [old.encode(), new.encode()].concat();
        assert_eq!(JournalHeader::read(&both).unwrap(), Some(new));
        both[4096 + 20] ^= 1;
        assert_eq!(JournalHeader::read(&both).unwrap(), Some(old));
        both[20] ^= 1;
        assert!(JournalHeader::read(&both).is_err());
        assert_eq!(JournalHeader::read(&[0; 8192]).unwrap(), None);
        assert_eq!(JournalHeader::read(&[]).unwrap(), None);
    }

    proptest! {
        #[test]
        fn the_journal_reader_never_panics_on_arbitrary_bytes(bytes in prop::collection::vec(any::<u8>(), 0..20_000), flip in any::<prop::sample::Index>()) {
            drop(read_records(&bytes, HEADER));
            drop(JournalHeader::read(&bytes));
            let mut corrupted = journal(&[record(0, 0, &[1])]);
            let position = flip.index(corrupted.len());
            corrupted[position] ^= 1;
            prop_assert!(read_records(&corrupted, HEADER).unwrap().len() <= 1);
        }
    }
}
