//! Reads the current lap of the journal, and tells damage from a torn write.
//!
//! | invalid record | verdict |
//! |---|---|
//! | one bit is flipped | damage, corrected |
//! | not known to have been durable | torn: its barrier never completed |
//! | durable, and matches its checksum with the bytes that the segments have | damage, harmless |
//! | durable otherwise | damage that may have lost writes |
//!
//! A record is known to have been durable from a later record, a confirmation or the mark.

use super::super::frame::{ChecksumSeed, FRAME_HEADER_BYTES, FrameHeader, to_u64, to_usize};
use super::record::{
    CONFIRMATION, JournalEntryKind, JournalHeader, Mark, PAGE_BYTES, RECORDS_POSITION, Record,
    RecordPrefix,
};
use crate::bit_flip;
use crate::engine::SegmentId;

/// The bits of a record's checksum and length.
const UNLOCATABLE_BITS: usize = 64;

/// Reads the bytes at a position of a segment into a buffer, as far as it can.
pub(super) type ReadSegment<'a> = &'a dyn Fn(SegmentId, u64, &mut [u8]);

#[derive(Debug, Default)]
pub(super) struct Lap {
    pub(super) records: Vec<Record>,
    /// Damage that has cost nothing.
    pub(super) repaired: Option<String>,
    /// Damage that may have cost durable records.
    pub(super) loss: Option<String>,
}

impl Lap {
    pub(super) fn lost(reason: &str) -> Self {
        Self { loss: Some(reason.to_owned()), ..Self::default() }
    }

    pub(super) fn read(journal: &mut [u8], header: JournalHeader, read: ReadSegment<'_>) -> Self {
        let first = journal.get(to_usize(RECORDS_POSITION)..).and_then(RecordPrefix::read);
        let has_both_headers = JournalHeader::count(journal) == 2;
        if !has_both_headers && first.is_some_and(|it| it.lap.checked_sub(1) == Some(header.lap)) {
            // The records belong to the next lap, so its header is lost. Earlier releases keep only
            // one copy of each lap's header.
            return Self::lost("the header of its last lap is not intact");
        }
        let mark = Mark::read(journal, header).unwrap_or_default();
        let mut lap = Self::default();
        if !has_both_headers && mark.durable_end > 0 {
            lap.repaired = Some("one of its headers is not intact".to_owned());
        }
        let mut refilled = Vec::new();
        let mut position = RECORDS_POSITION;
        let mut end = position;
        while let Some(rest) = journal.get_mut(to_usize(position)..).filter(|it| !it.is_empty()) {
            let mut found = Record::read(rest, header);
            // A repair is tried only where a record must begin. Other pages may lie inside one.
            if found.is_none() && position == end {
                if correct_bit(rest, header) {
                    lap.repaired = Some(format!("the record at byte {position} has a flipped bit"));
                    found = Record::read(rest, header);
                } else if let Some((len, record)) = refill(rest, header, read) {
                    refilled.push(record.number);
                    found = Some((len, record));
                }
            }
            // Skip an invalid record page by page, because a later record may be intact.
            position += found.as_ref().map_or(1, |(len, _)| *len).next_multiple_of(PAGE_BYTES);
            if let Some((_, record)) = found {
                lap.records.push(record);
                end = position;
            }
        }

        // A failed write uses up its number, so only the records named as durable must exist.
        let ends = lap.records.iter().map(|record| record.durable_end).chain([mark.durable_end]);
        for number in ends.filter_map(|end| end.checked_sub(1)) {
            let describe = || format!("record {number} of lap {} is not intact", header.lap);
            if !lap.records.iter().any(|record| record.number == number) {
                lap.loss.get_or_insert_with(describe);
            } else if refilled.contains(&number) {
                lap.repaired = Some(describe());
            }
        }
        let len = to_u64(journal.len());
        if len < mark.file_bytes.max(PAGE_BYTES) {
            let next = journal.get(to_usize(end)..).and_then(RecordPrefix::read);
            // If the bytes after the last record are not of this lap, the lap ended before the cut.
            let has_all = next.is_some_and(|next| next.lap != header.lap)
                || lap.records.last().is_some_and(|last| last.number == CONFIRMATION);
            let verdict = if has_all { &mut lap.repaired } else { &mut lap.loss };
            *verdict = Some(format!("it is truncated at byte {len}"));
        }
        lap
    }
}

/// Corrects the record at the start of `bytes`, if it has one flipped bit.
fn correct_bit(bytes: &mut [u8], header: JournalHeader) -> bool {
    let prefix =
        RecordPrefix::read(bytes).filter(|prefix| (prefix.lap ^ header.lap).count_ones() <= 1);
    let Some(RecordPrefix { crc, len, .. }) = prefix else { return false };
    let located = bytes.get(4..len).and_then(|covered| {
        let difference = crc ^ ChecksumSeed::from_salt(header.salt).checksum(covered);
        bit_flip::locate(bit_flip::CASTAGNOLI, covered.len(), difference).map(|bit| bit + 32)
    });
    let is_valid = |bytes: &[u8]| {
        Record::read(bytes, header).is_some_and(|(_, record)| {
            record.entries.iter().all(|(entry, data)| are_intact_frames(data, entry.seed))
        })
    };
    bit_flip::correct(bytes, located.into_iter().chain(0..UNLOCATABLE_BITS), is_valid).is_some()
}

fn are_intact_frames(mut data: &[u8], seed: ChecksumSeed) -> bool {
    while let Some((header, rest)) = data.split_at_checked(FRAME_HEADER_BYTES) {
        let Ok(frame) = FrameHeader::decode(header, seed) else { return false };
        let payload = rest.get(..to_usize(frame.header.payload_len.into()));
        if payload.is_none_or(|payload| seed.checksum(payload) != frame.payload_crc) {
            return false;
        }
        data = data.get(to_usize(frame.frame_bytes())..).unwrap_or_default();
    }
    data.is_empty()
}

/// Returns the record at the start of `bytes`, if the segments have the data that it has lost.
fn refill(bytes: &[u8], header: JournalHeader, read: ReadSegment<'_>) -> Option<(u64, Record)> {
    let prefix = RecordPrefix::read(bytes).filter(|prefix| prefix.lap == header.lap)?;
    let bytes = bytes.get(..prefix.len)?;
    let mut refilled = Vec::new();
    for (entry, mut data) in Record::decode(bytes)?.entries {
        if let JournalEntryKind::Bytes { position, .. } = entry.kind {
            read(entry.segment, position, &mut data);
        }
        refilled.append(&mut data);
    }
    Record::read(&[bytes.get(..prefix.len - refilled.len())?, &refilled].concat(), header)
}

#[cfg(test)]
mod tests {
    use super::super::record::{JournalRecordBuilder, JournalSegmentEntry, record_bytes};
    use super::*;
    use crate::{GroupId, Index};
    use proptest::prelude::*;

    const HEADER: JournalHeader = JournalHeader { lap: 7, salt: 99 };

    fn read_records(journal: &[u8], header: JournalHeader) -> std::io::Result<Vec<Record>> {
        let lap = Lap::read(&mut journal.to_vec(), header, &|_, _, _| ());
        lap.loss.map_or(Ok(lap.records), |loss| Err(std::io::Error::other(loss)))
    }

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
        let headers = HEADER.encode().repeat(2);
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
        torn[4500] = 0;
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
        let lap = Lap::read(&mut lost.clone(), HEADER, &|_, _, data| data.fill(7));
        assert_eq!((lap.records.len(), lap.loss), (3, None), "the segment has the data");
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
        assert_eq!(JournalHeader::read(&both).unwrap(), None);
        assert_eq!(JournalHeader::read(&[0; 8192]).unwrap(), None);
        assert_eq!(JournalHeader::read(&[]).unwrap(), None);
    }

    #[test]
    fn the_header_of_the_previous_lap_does_not_hide_records() {
        let previous = JournalHeader { lap: HEADER.lap - 1, salt: 1 };
        let journal = [previous.encode(), vec![0; 4096], record(0, 0, &[1])].concat();
        assert!(read_records(&journal, previous).unwrap_err().to_string().contains("header"));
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
