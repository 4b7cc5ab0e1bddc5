//! Fuzzes the recovery of log files: segments and the write-ahead journal.

use crate::files::Files;
use crate::memory::Bound;
use bytes::Bytes;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage::engine::segment::HEADER_BYTES;
use storage::engine::{Engine, Frame, Known, SegmentId};
use storage::{EntryKind, GroupId, Header, Index, Offset, Position, Term};

/// The memory bound for recovery, which uses two 1 MiB read buffers. The in-memory files count towards it too.
const RECOVERY: Bound = Bound { per_byte: 64, besides: 8 << 20 };
const DIR: &str = "/data";
const SEGMENT: SegmentId = SegmentId { group: GroupId::new(1), first: Index::ZERO };
const SEGMENT_BYTES: u64 = 16 << 10;
/// The salt that seeds the checksums of the segment file.
const SALT: u64 = 7;
const FRAME_HEAD_BYTES: usize = 64;
/// The offset of a frame header byte that is always zero on disk. In fuzz input, a nonzero value marks a torn frame,
/// whose checksums are not corrected.
const TORN_AT: usize = 57;
const PAGE_BYTES: usize = 4096;

fn path() -> PathBuf {
    Path::new(DIR).join(format!("segments/{}/{:020}.log", SEGMENT.group, SEGMENT.first.get()))
}

fn engine(disk: &Files) -> std::io::Result<impl Engine + use<>> {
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
fn seal_frames(mut frames: &mut [u8]) {
    while frames.len() >= FRAME_HEAD_BYTES {
        let (head, rest) = frames.split_at_mut(FRAME_HEAD_BYTES);
        let payload = u32::from_le_bytes(head[8..12].try_into().expect("four bytes"));
        let payload = usize::try_from(payload).expect("32 bits").min(rest.len());
        if std::mem::take(&mut head[TORN_AT]) == 0 {
            head[4..8].copy_from_slice(&checksum(SALT, &rest[..payload]));
            let crc = checksum(SALT, &head[4..]);
            head[..4].copy_from_slice(&crc);
        }
        let padded = payload.next_multiple_of(8).min(rest.len());
        frames = &mut rest[padded..];
    }
}

/// Fuzzes the recovery of a segment that was active when its node crashed. The first byte encodes the last index known
/// to be durable, and the rest contains the frames.
pub fn segments(input: &[u8]) {
    let Some((durable, frames)) = input.split_first() else { return };
    let mut frames = frames.to_vec();
    seal_frames(&mut frames);
    let disk = Files::default();
    disk.put(&path(), [file_header(), frames].concat());
    let durable = u64::from(*durable).checked_sub(1).map(Index::new);
    let known = Known { base_offset: Offset::ZERO, durable };
    recover(&disk, known, input.len());
}

/// Checks that a recovered segment is readable, accepts another append, and yields the same entries in a second
/// recovery.
fn recover(disk: &Files, known: Known, input_bytes: usize) {
    let first = engine(disk).expect("the other files are intact");
    let mut headers = match RECOVERY.hold(input_bytes, || first.recover(SEGMENT, known)) {
        Ok(headers) => headers,
        Err(error) => {
            assert!(error.to_string().starts_with(DIR), "{error}");
            return;
        }
    };
    assert_eq!(read(&first, &headers), headers);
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
    let second = engine(disk).expect("the other files are intact");
    assert_eq!(second.recover(SEGMENT, known).expect("the first recovery succeeded"), headers);
}

/// Reads all entries back from the engine and returns their headers.
fn read(engine: &impl Engine, headers: &[Header]) -> Vec<Header> {
    let mut found: Vec<Header> = Vec::new();
    while found.len() < headers.len() {
        let from = found.last().map_or(SEGMENT.first, |last| last.position.index.next());
        let read = engine.read(SEGMENT, from, 1000).expect("recovery has checked them");
        assert!(!read.is_empty(), "entry {from} is missing");
        let heads = engine.headers(SEGMENT, from, read.len()).expect("recovery has checked them");
        assert!(heads.iter().map(|it| it.header).eq(read.iter().map(|it| it.header)));
        found.extend(read.iter().map(|entry| entry.header));
    }
    found
}

/// Fuzzes journal replay after a crash. The input describes the journal's two headers, its length-prefixed records, and
/// the segment that they refer to. The engine must either reject the journal, or open and keep working.
pub fn journal(input: &[u8]) {
    let Some((&[lap, salts, frames], mut records)) = input.split_first_chunk() else { return };
    let mut journal = Vec::new();
    for (number, salt) in [salts & 15, salts >> 4].into_iter().enumerate() {
        let mut head = b"OttlaJnl".to_vec();
        head.extend(1_u64.to_le_bytes());
        let lap = u64::from(lap & !1) + u64::try_from(number).expect("0 or 1");
        head.extend(lap.to_le_bytes());
        head.extend(u64::from(salt).to_le_bytes());
        head.extend(crc32c::crc32c(&head).to_le_bytes());
        head.resize(PAGE_BYTES, 0);
        journal.extend(head);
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
    let stored: Vec<u8> = (0..u64::from(frames % 4)).flat_map(frame).collect();
    segment.extend(&stored);
    let disk = Files::default();
    disk.put(&path(), segment);
    disk.put(&Path::new(DIR).join("journal"), journal);
    match RECOVERY.hold(input.len(), || engine(&disk).map(drop)) {
        // The journal was replayed into the segment. If that corrupted the segment, its checksums must detect it.
        Ok(()) => recover(&disk, Known { base_offset: Offset::ZERO, durable: None }, input.len()),
        Err(error) => assert!(error.to_string().starts_with(DIR), "{error}"),
    }
}

/// Returns a valid frame with an empty payload.
fn frame(index: u64) -> Vec<u8> {
    let mut frame = vec![0; FRAME_HEAD_BYTES];
    frame[16..24].copy_from_slice(&index.to_le_bytes());
    frame[40..48].copy_from_slice(&(-1_i64).to_le_bytes());
    seal_frames(&mut frame);
    frame
}
