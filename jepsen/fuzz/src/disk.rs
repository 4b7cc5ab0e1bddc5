//! Fuzzes the recovery of log files: segments and the write-ahead journal.

use crate::memory::MemoryBound;
use crate::memory_disk::MemoryDisk;
use bytes::Bytes;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage::engine::segment::HEADER_BYTES;
use storage::engine::{Engine, Frame, KnownSegmentState, SegmentId};
use storage::{EntryKind, GroupId, Header, Index, Offset, Position, Term};

/// The memory bound for recovery, which uses two 1 MiB read buffers. The in-memory files count
/// towards it too.
const RECOVERY_BOUND: MemoryBound = MemoryBound { per_byte: 64, fixed: 8 << 20 };
const DIR: &str = "/data";
const SEGMENT: SegmentId = SegmentId { group: GroupId::new(1), first: Index::ZERO };
const SEGMENT_BYTES: u64 = 16 << 10;
/// The salt that seeds the checksums of the segment file.
const SALT: u64 = 7;
const FRAME_HEADER_BYTES: usize = 64;
/// The offset of a frame header byte that is always zero on disk. In fuzz input, a nonzero value
/// marks a torn frame, whose checksums are not corrected.
const TORN_FLAG_OFFSET: usize = 57;
const PAGE_BYTES: usize = 4096;

fn segment_path() -> PathBuf {
    Path::new(DIR).join(format!("segments/{}/{:020}.log", SEGMENT.group, SEGMENT.first.get()))
}

fn open_engine(disk: &MemoryDisk) -> std::io::Result<impl Engine + use<>> {
    storage::fuzzing::engine(Arc::new(disk.clone()), Path::new(DIR), SEGMENT_BYTES)
}

fn checksum(salt: u64, bytes: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(&salt.to_le_bytes()), bytes).to_le_bytes()
}

/// Returns the header block of a segment file.
fn file_header() -> Vec<u8> {
    let mut header = b"OttlaSeg".to_vec();
    header.extend(1_u64.to_le_bytes());
    for field in [SEGMENT.group.get(), SEGMENT.first.get(), 0, SALT] {
        header.extend(field.to_le_bytes());
    }
    header.extend(crc32c::crc32c(&header).to_le_bytes());
    header.resize(usize::try_from(HEADER_BYTES).expect("the header size fits in usize"), 0);
    header
}

/// Corrects the checksums of all frames except those marked as torn.
fn fix_checksums(mut frames: &mut [u8]) {
    while frames.len() >= FRAME_HEADER_BYTES {
        let (header, rest) = frames.split_at_mut(FRAME_HEADER_BYTES);
        let payload_len = u32::from_le_bytes(header[8..12].try_into().expect("four bytes"));
        let payload_len = usize::try_from(payload_len).expect("32 bits").min(rest.len());
        if std::mem::take(&mut header[TORN_FLAG_OFFSET]) == 0 {
            header[4..8].copy_from_slice(&checksum(SALT, &rest[..payload_len]));
            let crc = checksum(SALT, &header[4..]);
            header[..4].copy_from_slice(&crc);
        }
        let padded_len = payload_len.next_multiple_of(8).min(rest.len());
        frames = &mut rest[padded_len..];
    }
}

/// Fuzzes the recovery of a segment that was active when its node crashed. The first byte encodes
/// the last index known to be durable, and the rest contains the frames.
pub fn segments(input: &[u8]) {
    let Some((durable, frames)) = input.split_first() else { return };
    let mut frames = frames.to_vec();
    fix_checksums(&mut frames);
    let disk = MemoryDisk::default();
    disk.put(&segment_path(), [file_header(), frames].concat());
    let durable = u64::from(*durable).checked_sub(1).map(Index::new);
    let known = KnownSegmentState { base_offset: Offset::ZERO, durable };
    check_recovery(&disk, known, input.len());
}

/// Checks that a recovered segment is readable, accepts another append, and yields the same entries
/// in a second recovery.
fn check_recovery(disk: &MemoryDisk, known: KnownSegmentState, input_bytes: usize) {
    let first = open_engine(disk).expect("the other files are intact");
    let mut headers = match RECOVERY_BOUND.enforce(input_bytes, || first.recover(SEGMENT, known)) {
        Ok(headers) => headers,
        Err(error) => {
            assert!(error.to_string().starts_with(DIR), "{error}");
            return;
        }
    };
    assert_eq!(read_headers(&first, &headers), headers);
    let last = headers.last();
    let index = last.map_or(SEGMENT.first, |last| last.position.index.next());
    let next = Header {
        position: Position::new(Term::new(u64::MAX), index),
        kind: EntryKind::Command,
        base_offset: last.map_or(Offset::ZERO, Header::next_offset),
        record_count: 0,
        max_timestamp: -1,
        payload_len: 4,
    };
    let frame = Frame { header: next, payload: Bytes::from_static(b"next"), durable: None };
    first.write(SEGMENT, &[frame]).expect("the disk has free space");
    headers.push(next);
    drop(first);
    let second = open_engine(disk).expect("the other files are intact");
    assert_eq!(second.recover(SEGMENT, known).expect("the first recovery succeeded"), headers);
}

/// Reads all entries back from the engine and returns their headers.
fn read_headers(engine: &impl Engine, headers: &[Header]) -> Vec<Header> {
    let mut actual: Vec<Header> = Vec::new();
    while actual.len() < headers.len() {
        let from = actual.last().map_or(SEGMENT.first, |last| last.position.index.next());
        let entries = engine.read(SEGMENT, from, 1000).expect("recovery validated the entries");
        assert!(!entries.is_empty(), "entry {from} is missing");
        let listed =
            engine.headers(SEGMENT, from, entries.len()).expect("recovery validated the entries");
        assert!(listed.into_iter().eq(entries.iter().map(|it| it.header)));
        actual.extend(entries.iter().map(|entry| entry.header));
    }
    actual
}

/// Fuzzes journal replay after a crash. The input describes the journal's two headers, its
/// length-prefixed records, and the segment that they refer to. The engine must either reject the
/// journal, or open and keep working.
pub fn journal(input: &[u8]) {
    let Some((&[lap, salts, frame_count], mut records)) = input.split_first_chunk() else {
        return;
    };
    let mut journal = Vec::new();
    for (slot, salt) in [salts & 15, salts >> 4].into_iter().enumerate() {
        let mut header = b"OttlaJnl".to_vec();
        header.extend(1_u64.to_le_bytes());
        let lap = u64::from(lap & !1) + u64::try_from(slot).expect("0 or 1");
        header.extend(lap.to_le_bytes());
        header.extend(u64::from(salt).to_le_bytes());
        header.extend(crc32c::crc32c(&header).to_le_bytes());
        header.resize(PAGE_BYTES, 0);
        journal.extend(header);
    }
    while let Some((length, rest)) = records.split_first_chunk::<2>() {
        let length = usize::from(u16::from_le_bytes(*length)).min(rest.len());
        let (record, rest) = rest.split_at(length);
        records = rest;
        let mut record = record.to_vec();
        if record.len() >= 8 {
            record[4..8].copy_from_slice(&u32::try_from(length).expect("16 bits").to_le_bytes());
            let crc = checksum(u64::from(salts >> 4), &record[4..]);
            record[..4].copy_from_slice(&crc);
        }
        record.resize(length.next_multiple_of(PAGE_BYTES), 0);
        journal.extend(record);
    }
    let mut segment = file_header();
    let frames: Vec<u8> = (0..u64::from(frame_count % 4)).flat_map(empty_frame).collect();
    segment.extend(&frames);
    let disk = MemoryDisk::default();
    disk.put(&segment_path(), segment);
    disk.put(&Path::new(DIR).join("journal"), journal);
    match RECOVERY_BOUND.enforce(input.len(), || open_engine(&disk).map(drop)) {
        // The journal was replayed into the segment. If that corrupted the segment, its checksums
        // must detect it.
        Ok(()) => check_recovery(
            &disk,
            KnownSegmentState { base_offset: Offset::ZERO, durable: None },
            input.len(),
        ),
        Err(error) => assert!(error.to_string().starts_with(DIR), "{error}"),
    }
}

/// Returns a valid frame with an empty payload.
fn empty_frame(index: u64) -> Vec<u8> {
    let mut frame = vec![0; FRAME_HEADER_BYTES];
    frame[16..24].copy_from_slice(&index.to_le_bytes());
    frame[40..48].copy_from_slice(&(-1_i64).to_le_bytes());
    fix_checksums(&mut frame);
    frame
}
