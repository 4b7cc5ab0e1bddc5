//! An engine that stores entries in sled. It is simpler and slower than the segment engine,
//! reclaims space slowly, and is intended for small clusters.
//!
//! A frame is split into rows of at most 4 KiB, because larger values would go to files that sled
//! never syncs:
//!
//! ```text
//!   entries    group, index, 0      header: CRC-32C of header and payload, entry header, claim │ payload …
//!              group, index, 1..    … payload
//!   segments   group, first index   base offset
//! ```
//!
//! Segments are virtual: a segment consists of the entries from its first index up to the next
//! segment's. A replacement overwrites rows one entry at a time, and the rows of one entry change
//! atomically. sled preserves the order of writes, so a power loss leaves a prefix of them. An
//! entry that is missing or invalid at or below a durability claim is corruption.

mod counted;
mod open;
mod repair;

use super::repair::{Rebuild, Search, intact_prefix};
use super::{Engine, Frame, KnownSegmentState, NextFrames, RecoverError, SegmentId};
use crate::database::ROW_BYTES_MAX;
use crate::finding::{Finding, Restart};
use crate::{
    EntryKind, GroupId, Header, Index, MemoryPart, Offset, Position, StoreMemory, StoredEntry, Term,
};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use counted::{Batch, CountedDatabase, ENTRIES, SEGMENTS};
use parking_lot::{Mutex, MutexGuard};
use protocol::batch::stamped_prefix;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The size of the frame header: CRC, term, kind, base offset, count, timestamp, length and claim.
const FRAME_HEADER_BYTES: usize = 4 + 8 + 1 + 8 + 4 + 8 + 4 + 8;
/// The maximum size of a row's value, leaving space for its key.
const CHUNK_BYTES: usize = ROW_BYTES_MAX - 64;
/// The size at which a write batch is applied, so that sled's batches stay small.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// The engine that keeps frames in sled.
pub struct SledEngine {
    /// For reads only. Writes go through `database`, which stamps them.
    entries: sled::Tree,
    metadata: Mutex<Segments>,
    /// Held while entries are replaced or removed, so that a replacement never rewrites a removed
    /// entry.
    replacing: Mutex<()>,
    database: CountedDatabase,
}

/// The segment metadata cached in memory.
#[derive(Default)]
struct Segments {
    base_offsets: BTreeMap<SegmentId, Offset>,
    /// The total size of each group's rows, for the groups whose size has been queried.
    bytes: HashMap<GroupId, u64>,
}

/// A frame decoded from its rows.
struct DecodedFrame {
    header: Header,
    payload: Bytes,
    durable: Option<Index>,
}

impl SledEngine {
    /// Opens the engine under a directory of its own.
    pub fn open(dir: &Path) -> io::Result<Self> {
        Ok(Self::open_within(dir, StoreMemory::MAX, Restart::default())?.0)
    }

    pub(crate) fn open_within(
        dir: &Path,
        memory: StoreMemory,
        restart: Restart,
    ) -> io::Result<(Self, Option<Finding>)> {
        let (database, finding) = open::open(dir, memory.database_cache, restart)?;
        let tables = &database.tables;
        let entries = tables.tree(ENTRIES).clone();
        let mut base_offsets = BTreeMap::new();
        for row in tables.tree(SEGMENTS) {
            let (key, value) = row.map_err(|error| tables.error(error))?;
            let (Some(segment), Some(offset)) = (parse_segment_key(&key), parse_u64(&value)) else {
                return Err(tables
                    .database
                    .with_path(&corruption("a segment row has the wrong length")));
            };
            base_offsets.insert(segment, Offset::new(offset));
        }
        let metadata = Mutex::new(Segments { base_offsets, bytes: HashMap::new() });
        Ok((Self { entries, metadata, replacing: Mutex::new(()), database }, finding))
    }

    /// Registers `hook` to run after every barrier, before the barrier returns. Tests use it to
    /// snapshot the directory as a power loss would leave it.
    pub fn after_flush(&self, hook: impl Fn() + Send + Sync + 'static) {
        self.database.tables.database.after_flush(Box::new(hook));
    }

    fn lock_metadata(&self) -> MutexGuard<'_, Segments> {
        self.metadata.lock()
    }

    fn lock_replacing(&self) -> MutexGuard<'_, ()> {
        self.replacing.lock()
    }

    /// Overwrites the rows of an entry if its frame has changed.
    fn replace_entry(&self, segment: SegmentId, frame: &Frame) -> io::Result<()> {
        let _guard = self.lock_replacing();
        let group = segment.group;
        let index = frame.header.position.index;
        if self.segment_end(segment)?.is_some_and(|end| index >= end) {
            let message = format!("{}: entry {index} is not in the segment", location(segment));
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        let Some(previous) = self.read_frame(group, index, FrameReadMode::Payload)? else {
            return Err(corruption(format!("{}: entry {index} is missing", location(segment))));
        };
        let stored = stored_payload(frame);
        if previous.header == frame.header && previous.payload == stored {
            return Ok(());
        }
        self.overwrite(group, frame)
    }

    /// Atomically replaces whatever rows an entry has.
    fn overwrite(&self, group: GroupId, frame: &Frame) -> io::Result<()> {
        let index = frame.header.position.index;
        let mut batch = Batch::default();
        let mut written = 0;
        let mut removed = 0;
        let rows = encode_rows(group, frame);
        let first_unused_key =
            key(group, index, u32::try_from(rows.len()).map_err(io::Error::other)?);
        for row in self.entries.range(key(group, index, 0)..key(group, index.next(), 0)) {
            let (key, value) = row.map_err(|error| self.to_io_error(error))?;
            removed += row_bytes(&key, &value);
            if key.as_ref() >= first_unused_key.as_slice() {
                batch.remove(key);
            }
        }
        for (key, value) in rows {
            written += row_bytes(&key, &value);
            batch.insert(&key, value);
        }
        self.apply(batch)?;
        if let Some(bytes) = self.lock_metadata().bytes.get_mut(&group) {
            *bytes = (*bytes + written).saturating_sub(removed);
        }
        Ok(())
    }

    /// Returns the first index of the next segment, if there is one.
    fn segment_end(&self, segment: SegmentId) -> io::Result<Option<Index>> {
        let metadata = self.lock_metadata();
        if !metadata.base_offsets.contains_key(&segment) {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                format!("{}: gone", location(segment)),
            ));
        }
        let after = SegmentId { group: segment.group, first: segment.first.next() };
        let later = metadata.base_offsets.range(after..).next();
        Ok(later.filter(|(later, _)| later.group == segment.group).map(|(later, _)| later.first))
    }

    /// Reads a frame, or returns `None` if its first row is missing. The rows are read
    /// individually, so the read is retried if a concurrent replacement made them inconsistent.
    fn read_frame(
        &self,
        group: GroupId,
        index: Index,
        mode: FrameReadMode,
    ) -> io::Result<Option<DecodedFrame>> {
        loop {
            let Some(row) = self.row(group, index, 0)? else { return Ok(None) };
            let error = match self.assemble_frame(group, index, &row, mode) {
                Ok(frame) => return Ok(Some(frame)),
                Err(error) => error,
            };
            if self.row(group, index, 0)?.as_ref() == Some(&row) {
                return Err(error);
            }
        }
    }

    /// Reads the frame whose first row is `row`.
    fn assemble_frame(
        &self,
        group: GroupId,
        index: Index,
        row: &sled::IVec,
        mode: FrameReadMode,
    ) -> io::Result<DecodedFrame> {
        let corrupt = |reason: &str| {
            corruption(format!("{}: {reason}", location(SegmentId { group, first: index })))
        };
        let (mut frame, crc) =
            decode_header(index, row).ok_or_else(|| corrupt("invalid frame header"))?;
        let len = usize::try_from(frame.header.payload_len).map_err(io::Error::other)?;
        if matches!(mode, FrameReadMode::Header) {
            return Ok(frame);
        }
        let mut payload = BytesMut::with_capacity(len.min(PREALLOCATE_BYTES_MAX));
        payload.extend_from_slice(row.get(FRAME_HEADER_BYTES..).unwrap_or_default());
        for number in 1.. {
            if payload.len() >= len {
                break;
            }
            let row = self.row(group, index, number)?.ok_or_else(|| corrupt("a row is missing"))?;
            payload.extend_from_slice(&row);
        }
        if payload.len() != len {
            return Err(corrupt("the payload has the wrong length"));
        }
        let payload = payload.freeze();
        if checksum(index, row.get(4..FRAME_HEADER_BYTES).unwrap_or_default(), &[&payload]) != crc {
            return Err(corrupt("its CRC-32C does not match"));
        }
        frame.payload = payload;
        Ok(frame)
    }

    fn row(&self, group: GroupId, index: Index, number: u32) -> io::Result<Option<sled::IVec>> {
        self.entries.get(key(group, index, number)).map_err(|error| self.to_io_error(error))
    }

    /// Removes rows of a group whose index is in the range.
    fn remove_rows(&self, group: GroupId, from: Index, below: Option<Index>) -> io::Result<()> {
        let end = match below {
            Some(below) => key(group, below, 0).to_vec(),
            None => group.next().get().to_be_bytes().to_vec(),
        };
        let mut batch = Batch::default();
        let mut batch_bytes = 0;
        let mut removed = 0;
        for row in self.entries.range(key(group, from, 0).to_vec()..end) {
            let (key, value) = row.map_err(|error| self.to_io_error(error))?;
            removed += row_bytes(&key, &value);
            batch_bytes += key.len();
            batch.remove(key);
            if batch_bytes > BATCH_BYTES_MAX {
                self.apply(std::mem::take(&mut batch))?;
                batch_bytes = 0;
            }
        }
        self.apply(batch)?;
        if let Some(bytes) = self.lock_metadata().bytes.get_mut(&group) {
            *bytes = bytes.saturating_sub(removed);
        }
        Ok(())
    }

    fn apply(&self, batch: Batch) -> io::Result<()> {
        self.database.apply(ENTRIES, batch)
    }

    fn forget(&self, segment: SegmentId) -> io::Result<()> {
        self.database.set(SEGMENTS, &segment_key(segment), None)?;
        self.lock_metadata().base_offsets.remove(&segment);
        Ok(())
    }

    /// Returns the first durability claim at or above `index` that a later frame contains, if any.
    fn claim_after(
        &self,
        segment: SegmentId,
        index: Index,
        end: Option<Index>,
    ) -> io::Result<Option<Index>> {
        let below = end.unwrap_or(Index::new(u64::MAX));
        let range = key(segment.group, index.next(), 0)..key(segment.group, below, 0);
        for row in self.entries.range(range) {
            let (row_key, _) = row.map_err(|error| self.to_io_error(error))?;
            let Some((later, 0)) = parse_row_key(&row_key) else { continue };
            if let Ok(Some(frame)) = self.read_frame(segment.group, later, FrameReadMode::Payload)
                && frame.durable.is_some_and(|durable| durable >= index)
            {
                return Ok(frame.durable);
            }
        }
        Ok(None)
    }

    fn to_io_error(&self, error: sled::Error) -> io::Error {
        self.database.tables.error(error)
    }
}

/// The parts of a frame to read.
#[derive(Clone, Copy)]
enum FrameReadMode {
    Payload,
    /// Only the header, which sled's own checksum of the row protects.
    Header,
}

impl Engine for SledEngine {
    fn segments(&self, group: GroupId) -> io::Result<Vec<SegmentId>> {
        let metadata = self.lock_metadata();
        let first = SegmentId { group, first: Index::ZERO };
        let segments = metadata.base_offsets.range(first..).map(|(segment, _)| *segment);
        Ok(segments.take_while(|segment| segment.group == group).collect())
    }

    fn groups(&self) -> io::Result<Vec<GroupId>> {
        let mut groups: Vec<GroupId> =
            self.lock_metadata().base_offsets.keys().map(|segment| segment.group).collect();
        groups.dedup();
        Ok(groups)
    }

    fn create(&self, segment: SegmentId, base_offset: Offset) -> io::Result<()> {
        let mut metadata = self.lock_metadata();
        if metadata.base_offsets.contains_key(&segment) {
            let message = format!("{}: exists already", location(segment));
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, message));
        }
        self.database.set(
            SEGMENTS,
            &segment_key(segment),
            Some(&base_offset.get().to_be_bytes()),
        )?;
        metadata.base_offsets.insert(segment, base_offset);
        drop(metadata);
        self.database.durable_flush()
    }

    fn recover(
        &self,
        segment: SegmentId,
        known: KnownSegmentState,
    ) -> Result<Vec<Header>, RecoverError> {
        let end = self.segment_end(segment)?;
        let mut headers = Vec::new();
        let mut expected = (segment.first, known.base_offset);
        loop {
            let (index, offset) = expected;
            if end.is_some_and(|end| index >= end) {
                return Ok(headers);
            }
            let reason = match self.read_frame(segment.group, index, FrameReadMode::Payload) {
                Ok(Some(frame)) if frame.header.base_offset == offset => {
                    expected = (index.next(), frame.header.next_offset());
                    headers.push(frame.header);
                    continue;
                }
                Ok(Some(frame)) => {
                    format!("begins at offset {}, not {offset}", frame.header.base_offset)
                }
                Ok(None) => "missing".to_owned(),
                Err(error) if error.kind() == io::ErrorKind::InvalidData => error.to_string(),
                Err(error) => return Err(error.into()),
            };
            let claim = match known.durable.filter(|durable| *durable >= index) {
                Some(durable) => Some(durable),
                None => self.claim_after(segment, index, end)?,
            };
            if let Some(durable) = claim {
                return Err(RecoverError::Corrupt {
                    place: format!("{}, entry {index}", location(segment)),
                    why: format!("{reason}, but entries up to {durable} were durable"),
                });
            }
            self.remove_rows(segment.group, index, end)?;
            self.database.durable_flush()?;
            return Ok(headers);
        }
    }

    fn open_sealed(&self, segment: SegmentId, base_offset: Offset) -> Result<(), RecoverError> {
        let metadata = self.lock_metadata();
        match metadata.base_offsets.get(&segment) {
            Some(actual) if *actual == base_offset => Ok(()),
            Some(actual) => Err(RecoverError::Corrupt {
                place: location(segment),
                why: format!("begins at offset {actual}, not {base_offset}"),
            }),
            None => Err(RecoverError::Corrupt {
                place: location(segment),
                why: "the segment is missing".into(),
            }),
        }
    }

    fn write(&self, segment: SegmentId, frames: &[Frame]) -> io::Result<()> {
        let mut batch = Batch::default();
        let mut batch_bytes = 0;
        let mut written = 0;
        for frame in frames {
            for (key, value) in encode_rows(segment.group, frame) {
                batch_bytes += value.len();
                written += row_bytes(&key, &value);
                batch.insert(&key, value);
            }
            if batch_bytes > BATCH_BYTES_MAX {
                self.apply(std::mem::take(&mut batch))?;
                batch_bytes = 0;
            }
        }
        self.apply(batch)?;
        if let Some(bytes) = self.lock_metadata().bytes.get_mut(&segment.group) {
            *bytes += written;
        }
        Ok(())
    }

    fn barrier(&self, _dirty: &[SegmentId]) -> io::Result<()> {
        self.database.durable_flush()
    }

    fn replace(&self, segment: SegmentId, frames: NextFrames<'_>) -> io::Result<()> {
        self.segment_end(segment)?;
        loop {
            let chunk = frames()?;
            if chunk.is_empty() {
                return self.database.flush_rewrite();
            }
            for frame in &chunk {
                self.replace_entry(segment, frame)?;
            }
        }
    }

    fn cut(&self, segment: SegmentId, last: Option<Index>) -> io::Result<()> {
        let _guard = self.lock_replacing();
        let from = last.map_or(segment.first, Index::next).max(segment.first);
        self.remove_rows(segment.group, from, self.segment_end(segment)?)?;
        self.database.flush_rewrite()
    }

    fn remove(&self, segment: SegmentId) -> io::Result<()> {
        let _guard = self.lock_replacing();
        // Remove the rows first: a listed segment may be empty, but an unlisted one must not have
        // rows.
        let end = self.segment_end(segment)?;
        self.remove_rows(segment.group, segment.first, end)?;
        self.forget(segment)?;
        // Make a truncation durable now, because nothing would repeat it after a crash. The purge
        // point removes a purged segment again if it returns.
        if end.is_some() { self.database.durable_flush() } else { self.database.flush_rewrite() }
    }

    fn remove_group(&self, group: GroupId) -> io::Result<()> {
        let _guard = self.lock_replacing();
        self.remove_rows(group, Index::ZERO, None)?;
        for segment in self.segments(group)? {
            self.forget(segment)?;
        }
        self.lock_metadata().bytes.remove(&group);
        self.database.flush_rewrite()
    }

    fn read(
        &self,
        segment: SegmentId,
        from: Index,
        bytes_max: usize,
    ) -> io::Result<Vec<StoredEntry>> {
        let end = self.segment_end(segment)?;
        let mut entries: Vec<StoredEntry> = Vec::new();
        let mut bytes = 0_usize;
        let mut index = from;
        while end.is_none_or(|end| index < end) {
            // Check the length first, to avoid reading an entry that exceeds the limit.
            let Some(row) = self.row(segment.group, index, 0)? else { break };
            let len = decode_header(index, &row).map_or(0, |(frame, _)| frame.header.payload_len);
            bytes = bytes.saturating_add(usize::try_from(len).map_err(io::Error::other)?);
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            let frame = match self.read_frame(segment.group, index, FrameReadMode::Payload) {
                Ok(Some(frame)) => frame,
                ended => return intact_prefix(entries, ended),
            };
            entries.push(StoredEntry { header: frame.header, payload: frame.payload });
            index = index.next();
        }
        Ok(entries)
    }

    fn headers(
        &self,
        segment: SegmentId,
        from: Index,
        count_max: usize,
    ) -> io::Result<Vec<Header>> {
        let end = self.segment_end(segment)?;
        let mut headers = Vec::new();
        let mut index = from;
        while headers.len() < count_max.max(1) && end.is_none_or(|end| index < end) {
            match self.read_frame(segment.group, index, FrameReadMode::Header) {
                Ok(Some(frame)) => headers.push(frame.header),
                ended => return intact_prefix(headers, ended),
            }
            index = index.next();
        }
        Ok(headers)
    }

    fn search(self: Arc<Self>, segment: SegmentId, from: Index) -> io::Result<Search> {
        Ok(repair::search(self, segment, from))
    }

    fn rebuild(
        self: Arc<Self>,
        segment: SegmentId,
        base_offset: Offset,
    ) -> io::Result<Box<dyn Rebuild>> {
        Ok(Box::new(repair::RowRebuild { engine: self, segment, base_offset }))
    }

    fn memory(&self) -> MemoryPart {
        self.database.tables.database.memory("entries_cache")
    }

    fn disk_bytes(&self, group: GroupId) -> io::Result<u64> {
        if let Some(bytes) = self.lock_metadata().bytes.get(&group) {
            return Ok(*bytes);
        }
        let mut bytes = 0;
        for row in self.entries.scan_prefix(group.get().to_be_bytes()) {
            let (key, value) = row.map_err(|error| self.to_io_error(error))?;
            bytes += row_bytes(&key, &value);
        }
        self.lock_metadata().bytes.insert(group, bytes);
        Ok(bytes)
    }
}

/// The most memory that is reserved for a payload length that has not been verified by its checksum
/// yet.
const PREALLOCATE_BYTES_MAX: usize = 16 << 20;

/// Returns the prefix of a data payload with the base offset and leader epoch written into it.
/// Empty for other entries.
fn payload_prefix(frame: &Frame) -> Vec<u8> {
    let header = &frame.header;
    match header.kind {
        EntryKind::Data => {
            let base = header.base_offset.get().cast_signed();
            stamped_prefix(&frame.payload, base, header.leader_epoch()).to_vec()
        }
        EntryKind::Blank | EntryKind::Membership | EntryKind::Trim | EntryKind::Command => {
            Vec::new()
        }
    }
}

/// Returns a frame's payload as it is stored.
fn stored_payload(frame: &Frame) -> Bytes {
    let prefix = payload_prefix(frame);
    [&prefix, frame.payload.get(prefix.len()..).unwrap_or_default()].concat().into()
}

/// Encodes a frame as rows.
fn encode_rows(group: GroupId, frame: &Frame) -> Vec<([u8; KEY_BYTES], Vec<u8>)> {
    let header = &frame.header;
    let prefix = payload_prefix(frame);
    let rest = frame.payload.get(prefix.len()..).unwrap_or_default();
    let mut fields = Vec::with_capacity(FRAME_HEADER_BYTES);
    fields.put_u64(header.position.term.get());
    fields.put_u8(kind_byte(header.kind));
    fields.put_u64(header.base_offset.get());
    fields.put_u32(header.record_count);
    fields.put_i64(header.max_timestamp);
    fields.put_u32(header.payload_len);
    // The claimed index plus one, or 0 for no claim.
    fields.put_u64(frame.durable.map_or(0, |durable| durable.next().get()));
    let crc = checksum(header.position.index, &fields, &[&prefix, rest]);
    let crc = crc.to_be_bytes();
    let mut bytes = crc.chain(fields.as_slice()).chain(prefix.as_slice()).chain(rest);
    let mut rows = Vec::new();
    for number in 0.. {
        let mut row = vec![0; bytes.remaining().min(CHUNK_BYTES)];
        bytes.copy_to_slice(&mut row);
        rows.push((key(group, header.position.index, number), row));
        if !bytes.has_remaining() {
            break;
        }
    }
    rows
}

/// Decodes a frame's header, claim and checksum from its first row, without the payload.
fn decode_header(index: Index, row: &[u8]) -> Option<(DecodedFrame, u32)> {
    let mut fields = row.get(..FRAME_HEADER_BYTES)?;
    let crc = fields.get_u32();
    let term = Term::new(fields.get_u64());
    let kind = kind_from_byte(fields.get_u8())?;
    let header = Header {
        position: Position::new(term, index),
        kind,
        base_offset: Offset::new(fields.get_u64()),
        record_count: fields.get_u32(),
        max_timestamp: fields.get_i64(),
        payload_len: fields.get_u32(),
    };
    let durable = Index::new(fields.get_u64()).previous();
    Some((DecodedFrame { header, payload: Bytes::new(), durable }, crc))
}

fn checksum(index: Index, fields: &[u8], payload: &[&[u8]]) -> u32 {
    let crc = crc32c::crc32c_append(crc32c::crc32c(&index.get().to_be_bytes()), fields);
    payload.iter().fold(crc, |crc, part| crc32c::crc32c_append(crc, part))
}

fn kind_byte(kind: EntryKind) -> u8 {
    match kind {
        EntryKind::Blank => 0,
        EntryKind::Membership => 1,
        EntryKind::Data => 2,
        EntryKind::Trim => 3,
        EntryKind::Command => 4,
    }
}

fn kind_from_byte(byte: u8) -> Option<EntryKind> {
    let kinds = [
        EntryKind::Blank,
        EntryKind::Membership,
        EntryKind::Data,
        EntryKind::Trim,
        EntryKind::Command,
    ];
    kinds.into_iter().find(|kind| kind_byte(*kind) == byte)
}

const KEY_BYTES: usize = 8 + 8 + 4;

fn key(group: GroupId, index: Index, number: u32) -> [u8; KEY_BYTES] {
    let mut key = [0; KEY_BYTES];
    let mut cursor = key.as_mut_slice();
    cursor.put_u64(group.get());
    cursor.put_u64(index.get());
    cursor.put_u32(number);
    key
}

fn parse_row_key(key: &[u8]) -> Option<(Index, u32)> {
    let mut cursor = key.get(8..KEY_BYTES)?;
    Some((Index::new(cursor.get_u64()), cursor.get_u32()))
}

fn segment_key(segment: SegmentId) -> [u8; 16] {
    let mut key = [0; 16];
    let mut cursor = key.as_mut_slice();
    cursor.put_u64(segment.group.get());
    cursor.put_u64(segment.first.get());
    key
}

fn parse_segment_key(key: &[u8]) -> Option<SegmentId> {
    let (group, first) = key.split_at_checked(8)?;
    let group = GroupId::new(parse_u64(group)?);
    Some(SegmentId { group, first: Index::new(parse_u64(first)?) })
}

fn parse_u64(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_be_bytes)
}

fn row_bytes(key: &[u8], value: &[u8]) -> u64 {
    u64::try_from(key.len() + value.len()).unwrap_or(u64::MAX)
}

fn location(segment: SegmentId) -> String {
    format!("group {}, segment {}", segment.group, segment.first)
}

fn corruption(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}
