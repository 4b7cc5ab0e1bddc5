//! An open segment file, shared by readers on any thread.
//!
//! Appends never modify bytes within the published extent, so reads need no lock against them.
//! Truncation does modify them, so it waits for in-flight reads, and later reads see the shorter
//! extent.

use super::extent::{Boundary, Extent};
use super::frame::{
    ChecksumSeed, FRAME_HEADER_BYTES, FrameHeader, FrameHeaderError, to_u64, to_usize,
};
use super::header::HEADER_BYTES;
use super::sync_record::{ANNOUNCEMENT, CONFIRMATION, SyncRecord};
use super::window::ReadAheadBuffer;
use crate::disk::DiskFile;
use crate::engine::SegmentId;
use crate::engine::repair::intact_prefix;
use crate::{Fault, Header, Index, Offset, StoredEntry, fault, planted};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// The read buffer size for skipping from one frame header to the next.
const SCAN_BUFFER_BYTES: usize = 64 << 10;
/// The extra bytes read beyond the requested payload size, to cover the frame headers between small
/// payloads.
const READ_SLACK_BYTES: u64 = 16 << 10;

pub(super) struct SegmentFile {
    pub(super) id: SegmentId,
    pub(super) path: PathBuf,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) seed: ChecksumSeed,
    extent: RwLock<Extent>,
    /// The boundaries at which recent reads stopped. A consumer's next read starts at one of them.
    pub(super) cursors: Mutex<VecDeque<Boundary>>,
    truncation_lock: RwLock<()>,
    /// The category and the message of the first failed write or sync.
    poison: OnceLock<(Fault, String)>,
    /// The position up to which the bytes are durable, either in this file or in the journal.
    synced_position: AtomicU64,
    /// Held during a sync. The kernel reports a write error to only one of two concurrent syncs of
    /// a descriptor.
    sync_lock: Mutex<()>,
    pub(super) sync_record: Mutex<SyncRecord>,
}

impl SegmentFile {
    pub(super) fn new(
        id: SegmentId,
        path: PathBuf,
        file: Arc<dyn DiskFile>,
        seed: ChecksumSeed,
        extent: Extent,
    ) -> Self {
        let end = extent.end.position;
        Self {
            id,
            path,
            file,
            seed,
            extent: RwLock::new(extent),
            cursors: Mutex::default(),
            truncation_lock: RwLock::new(()),
            poison: OnceLock::new(),
            synced_position: AtomicU64::new(end),
            sync_lock: Mutex::new(()),
            sync_record: Mutex::default(),
        }
    }

    /// Calls `inspect` with the extent while holding its read lock, so `inspect` must be brief.
    pub(super) fn with_extent<T>(&self, inspect: impl FnOnce(&Extent) -> T) -> T {
        inspect(&self.extent.read())
    }

    /// Returns the memory used by the sparse index.
    pub(super) fn index_bytes(&self) -> usize {
        self.with_extent(Extent::index_bytes)
    }

    /// Publishes a change of the extent.
    pub(super) fn publish(&self, change: impl FnOnce(&mut Extent)) {
        change(&mut self.extent.write());
    }

    /// Blocks truncations until the guard is dropped, for the duration of a read.
    pub(super) fn block_truncation(&self) -> RwLockReadGuard<'_, ()> {
        self.truncation_lock.read()
    }

    /// Blocks truncations as [`Self::block_truncation`] does, unless one is running or waiting.
    pub(super) fn try_block_truncation(&self) -> Option<RwLockReadGuard<'_, ()>> {
        self.truncation_lock.try_read()
    }

    /// Blocks readers until the guard is dropped, for the duration of a truncation.
    pub(super) fn block_readers(&self) -> RwLockWriteGuard<'_, ()> {
        self.truncation_lock.write()
    }

    /// Rejects all writes and syncs until recovery, because the disk contents are unknown after a
    /// failed write or sync.
    pub(super) fn poison(&self, error: &io::Error) {
        self.poison.get_or_init(|| (Fault::of(error), error.to_string()));
    }

    /// Fails with the fault of the original error, because a concurrent write or sync may be the
    /// first to report it, and the fault decides whether the log is opened again.
    pub(super) fn check_health(&self) -> io::Result<()> {
        let Some((fault, cause)) = self.poison.get() else { return Ok(()) };
        let path = self.path.display();
        Err(fault.error(&format!("{path}: a write or sync failed ({cause}); recover it first")))
    }

    /// Makes the bytes that were written before this call durable. Only the log's own tasks call
    /// it, so no truncation runs meanwhile.
    pub(super) fn sync(&self) -> io::Result<()> {
        let end = self.with_extent(|extent| extent.end.position);
        self.write_back()?;
        self.mark_synced(end);
        Ok(())
    }

    /// Calls `fdatasync` without marking anything as durable, since the file may be truncated
    /// meanwhile. A failure poisons the file, so the sync is never retried.
    pub(super) fn write_back(&self) -> io::Result<()> {
        let _exclusive = self.sync_lock.lock();
        self.check_health()?;
        let announced = Some(self.sync_record.lock().clone()).filter(SyncRecord::is_pending);
        let Some(announced) = announced else { return self.sync_data() };
        self.write_record(&announced, ANNOUNCEMENT)?;
        self.sync_data()?;
        let confirmation = self.sync_record.lock().confirm(&announced);
        self.write_record(&confirmation, CONFIRMATION)
    }

    /// Durably withdraws the records of the last sync. A truncation would otherwise look like a
    /// loss of confirmed entries.
    pub(super) fn withdraw_sync_records(&self) -> io::Result<()> {
        let _exclusive = self.sync_lock.lock();
        *self.sync_record.lock() = SyncRecord::default();
        self.write_record(&SyncRecord::default(), ANNOUNCEMENT)?;
        self.write_record(&SyncRecord::default(), CONFIRMATION)?;
        self.sync_data()
    }

    fn write_record(&self, record: &SyncRecord, position: u64) -> io::Result<()> {
        record.write(&*self.file, position).map_err(|error| self.poison_with("write", &error))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data().map_err(|error| self.poison_with("sync", &error))
    }

    /// Returns the byte range that is written but not yet durable.
    pub(super) fn unsynced(&self) -> Range<u64> {
        let end = self.with_extent(|extent| extent.end.position);
        self.synced_position.load(Ordering::Acquire).min(end)..end
    }

    /// Reads the unsynced frames that start at byte `position` into `buffer`, and returns the
    /// number of bytes read.
    ///
    /// After a failed writeback the kernel may drop the written pages, and a read then returns the
    /// old content of the disk without an error. The checksums detect that.
    pub(super) fn read_back(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(position, buffer)?;
        let mut rest = buffer.get(..read).unwrap_or_default();
        while !rest.is_empty() {
            let frame_position = position + to_u64(read - rest.len());
            rest = self.skip_intact_frame(rest).ok_or_else(|| {
                self.corrupt_frame(frame_position, "a write was lost before it was synced")
            })?;
        }
        Ok(read)
    }

    /// Returns the bytes after the first frame of `bytes`, or `None` if that frame is not intact.
    fn skip_intact_frame<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        let (frame_header, body) = bytes.split_at_checked(FRAME_HEADER_BYTES)?;
        let frame_header = FrameHeader::decode(frame_header, self.seed).ok()?;
        let payload = body.get(..to_usize(u64::from(frame_header.header.payload_len)))?;
        let rest = bytes.get(to_usize(frame_header.frame_bytes())..)?;
        (self.seed.checksum(payload) == frame_header.payload_crc).then_some(rest)
    }

    /// Records that the file is durable up to byte `end`.
    pub(super) fn mark_synced(&self, end: u64) {
        self.synced_position.store(end, Ordering::Release);
    }

    /// Poisons the file after a failed write or sync, and returns the error with the path and
    /// operation added.
    pub(super) fn poison_with(&self, operation: &str, error: &io::Error) -> io::Error {
        self.poison(error);
        fault::with_message(error, format!("{}: {operation}: {error}", self.path.display()))
    }

    pub(super) fn read(&self, from: Index, bytes_max: usize) -> io::Result<Vec<StoredEntry>> {
        let _guard = self.block_truncation();
        let from = from.max(self.id.first);
        let Some(Boundary { position, .. }) = self.locate(from)? else { return Ok(Vec::new()) };
        let end = self.with_extent(|extent| extent.end.position);
        let mut state =
            SegmentReadState { position, next: from, remaining: bytes_max, entries: Vec::new() };
        let mut outcome = Ok(true);
        while state.position < end && matches!(outcome, Ok(true)) {
            outcome = self.read_chunk(&mut state, end);
        }
        intact_prefix(state.entries, outcome)
    }

    /// Reads a chunk of the file into one allocation and slices the payloads out of it. Returns
    /// whether to continue reading.
    fn read_chunk(&self, state: &mut SegmentReadState, end: u64) -> io::Result<bool> {
        let remaining = end - state.position;
        let requested = to_u64(state.remaining).saturating_add(READ_SLACK_BYTES);
        let mut chunk = self.bytes_at(state.position, to_usize(remaining.min(requested)))?;
        let mut start = 0;
        while let Some(header_bytes) = chunk.get(start..start + FRAME_HEADER_BYTES) {
            let frame = self.expect_header(header_bytes, state.position, state.next)?;
            let payload_len = to_usize(u64::from(frame.header.payload_len));
            if !state.entries.is_empty() && payload_len > state.remaining {
                return Ok(false);
            }
            if state.position + frame.frame_bytes() > end {
                return Err(self.corrupt_frame(state.position, "a frame longer than the segment"));
            }
            let payload_start = start + FRAME_HEADER_BYTES;
            if payload_start + payload_len > chunk.len() {
                if start > 0 {
                    return Ok(true);
                }
                // The first frame is larger than the requested size, so read all of it.
                chunk = self.bytes_at(state.position, to_usize(frame.frame_bytes()))?;
                if chunk.len() < payload_start + payload_len {
                    return Err(
                        self.corrupt_frame(state.position, "the file ends within the frame")
                    );
                }
                continue;
            }
            let payload = chunk.slice(payload_start..payload_start + payload_len);
            self.check_payload(&frame, &payload, state.position)?;
            state.entries.push(StoredEntry { header: frame.header, payload });
            state.remaining = state.remaining.saturating_sub(payload_len);
            state.position += frame.frame_bytes();
            state.next = state.next.next();
            start += to_usize(frame.frame_bytes());
            if state.remaining == 0 {
                return Ok(false);
            }
        }
        if start == 0 {
            return Err(self.corrupt_frame(state.position, "the file ends within the frame header"));
        }
        Ok(true)
    }

    pub(super) fn headers(&self, from: Index, count_max: usize) -> io::Result<Vec<Header>> {
        let _guard = self.block_truncation();
        let mut index = from.max(self.id.first);
        let Some(Boundary { mut position, .. }) = self.locate(index)? else {
            return Ok(Vec::new());
        };
        let end = self.with_extent(|extent| extent.end.position);
        // A single header is not worth reading ahead.
        let read_ahead = if count_max == 1 { FRAME_HEADER_BYTES } else { SCAN_BUFFER_BYTES };
        let mut buffer = ReadAheadBuffer::new(&*self.file, read_ahead);
        let mut headers = Vec::new();
        while position < end && headers.len() < count_max {
            let frame = match self.header_at(&mut buffer, position, index) {
                Ok(frame) => frame,
                failed => return intact_prefix(headers, failed),
            };
            position += frame.frame_bytes();
            index = index.next();
            headers.push(frame.header);
        }
        Ok(headers)
    }

    /// Returns the start of an entry's frame, or `None` if the segment does not contain the entry.
    pub(super) fn locate(&self, index: Index) -> io::Result<Option<Boundary>> {
        let Some(mut at) = self.with_extent(|extent| extent.floor_row(index)) else {
            return Ok(None);
        };
        let mut buffer = ReadAheadBuffer::new(&*self.file, SCAN_BUFFER_BYTES);
        while at.index < index {
            at = at.after(&self.header_at(&mut buffer, at.position, at.index)?.header);
        }
        Ok(Some(at))
    }

    /// Returns the entry that contains `offset`, if the segment does.
    pub(super) fn find(&self, offset: Offset) -> io::Result<Option<Index>> {
        let _guard = self.block_truncation();
        let Some(mut at) = self.with_extent(|extent| extent.row_of_offset(offset)) else {
            return Ok(None);
        };
        let mut buffer = ReadAheadBuffer::new(&*self.file, SCAN_BUFFER_BYTES);
        loop {
            let end = at.after(&self.header_at(&mut buffer, at.position, at.index)?.header);
            if end.offset > offset {
                return Ok(Some(at.index));
            }
            at = end;
        }
    }

    /// Returns the first entry that is unreadable or has a timestamp of at least `timestamp`. The
    /// search stops at `below`.
    pub(super) fn skip_earlier(&self, timestamp: i64, below: Index) -> Index {
        let _guard = self.block_truncation();
        let (row, end) =
            self.with_extent(|extent| (extent.row_of_timestamp(timestamp), extent.end.index));
        let Some(mut at) = row else { return self.id.first };
        let mut buffer = ReadAheadBuffer::new(&*self.file, SCAN_BUFFER_BYTES);
        while at.index < end.min(below)
            && let Ok(frame) = self.header_at(&mut buffer, at.position, at.index)
            && frame.header.max_timestamp < timestamp
        {
            at = at.after(&frame.header);
            self.publish(|extent| extent.tighten(at));
        }
        at.index
    }

    fn header_at(
        &self,
        buffer: &mut ReadAheadBuffer<'_>,
        position: u64,
        index: Index,
    ) -> io::Result<FrameHeader> {
        let bytes = buffer.bytes(position, FRAME_HEADER_BYTES)?;
        if bytes.len() < FRAME_HEADER_BYTES {
            return Err(self.corrupt_frame(position, "the file ends within the frame header"));
        }
        self.expect_header(bytes, position, index)
    }

    pub(super) fn expect_header(
        &self,
        bytes: &[u8],
        position: u64,
        index: Index,
    ) -> io::Result<FrameHeader> {
        match FrameHeader::decode(bytes, self.seed) {
            Ok(frame) if frame.header.position.index == index => Ok(frame),
            Ok(frame) => {
                let found = frame.header.position.index;
                Err(self.corrupt_frame(
                    position,
                    &format!("entry {found} where entry {index} should be"),
                ))
            }
            Err(FrameHeaderError::Crc | FrameHeaderError::Zero) => {
                Err(self.corrupt_frame(position, "crc"))
            }
        }
    }

    pub(super) fn check_payload(
        &self,
        frame: &FrameHeader,
        payload: &[u8],
        position: u64,
    ) -> io::Result<()> {
        let is_complete = to_u64(payload.len()) == u64::from(frame.header.payload_len);
        if planted!(ChecksumUnchecked) && is_complete {
            return Ok(());
        }
        let crc_matches = self.seed.checksum(payload) == frame.payload_crc;
        if is_complete && crc_matches {
            return Ok(());
        }
        Err(self.corrupt_frame(position, "crc"))
    }

    pub(super) fn bytes_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        Ok(self.file.read_to_vec(position, len)?.into())
    }

    pub(super) fn corrupt_frame(&self, position: u64, reason: &str) -> io::Error {
        let message = format!("{}: frame at byte {position}: {reason}", self.path.display());
        io::Error::new(io::ErrorKind::InvalidData, message)
    }
}

/// The state of a read in progress.
struct SegmentReadState {
    position: u64,
    next: Index,
    /// The remaining payload budget, in bytes.
    remaining: usize,
    entries: Vec<StoredEntry>,
}

/// Builds the extent of a file from its frame headers alone, stopping at the first position that
/// does not hold the next frame.
pub(super) fn scan_headers(
    file: &dyn DiskFile,
    seed: ChecksumSeed,
    first: Index,
) -> io::Result<Extent> {
    let len = file.len()?;
    let mut extent = Extent::empty(first);
    let mut buffer = ReadAheadBuffer::new(file, SCAN_BUFFER_BYTES);
    while extent.end.position.max(HEADER_BYTES) + to_u64(FRAME_HEADER_BYTES) <= len {
        let bytes = buffer.bytes(extent.end.position, FRAME_HEADER_BYTES)?;
        if bytes.len() < FRAME_HEADER_BYTES {
            break;
        }
        match FrameHeader::decode(bytes, seed) {
            Ok(frame) if frame.header.position.index == extent.end.index => {
                if extent.end.position + frame.frame_bytes() > len {
                    break;
                }
                extent.push(&frame.header);
            }
            Ok(_) | Err(FrameHeaderError::Crc | FrameHeaderError::Zero) => break,
        }
    }
    Ok(extent)
}
