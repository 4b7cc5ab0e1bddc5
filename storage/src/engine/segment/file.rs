//! An open segment file, shared by readers on any thread.
//!
//! Appends never modify bytes within the published extent, so reads need no lock against them. Truncation does modify
//! them, so it waits for in-flight reads, and later reads see the shorter extent.

use super::extent::Extent;
use super::frame::{ChecksumSeed, FrameHeader, FrameHeaderError, HEAD_BYTES, in_memory, length};
use super::header::HEADER_BYTES;
use super::window::ReadAheadBuffer;
use crate::disk::DiskFile;
use crate::engine::SegmentId;
use crate::{EntryKind, Index, StoredEntry, fault, planted};
use bytes::Bytes;
use parking_lot::{RwLock, RwLockWriteGuard};
use protocol::batch::HEADER_BYTES as BATCH_HEADER_BYTES;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The read buffer size for skipping from one frame header to the next.
const HOP_BYTES: usize = 64 << 10;
/// The extra bytes read beyond the requested payload size, to cover the frame headers between small payloads.
const READ_SLACK_BYTES: u64 = 16 << 10;

pub(super) struct SegmentFile {
    pub(super) id: SegmentId,
    pub(super) path: PathBuf,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) seed: ChecksumSeed,
    extent: RwLock<Extent>,
    cutting: RwLock<()>,
    poisoned: AtomicBool,
    /// The position up to which the bytes are durable, either in this file or in the journal.
    synced: AtomicU64,
}

impl SegmentFile {
    pub(super) fn new(
        id: SegmentId,
        path: PathBuf,
        file: Arc<dyn DiskFile>,
        seed: ChecksumSeed,
        extent: Extent,
    ) -> Self {
        let synced = AtomicU64::new(extent.end);
        Self {
            id,
            path,
            file,
            seed,
            extent: RwLock::new(extent),
            cutting: RwLock::new(()),
            poisoned: AtomicBool::new(false),
            synced,
        }
    }

    /// Calls `look` with the extent while holding its read lock, so `look` must be brief.
    pub(super) fn with_extent<T>(&self, look: impl FnOnce(&Extent) -> T) -> T {
        look(&self.extent.read())
    }

    /// Returns the memory used by the sparse index.
    pub(super) fn index_bytes(&self) -> usize {
        self.with_extent(Extent::index_bytes)
    }

    /// Publishes a change of the extent.
    pub(super) fn publish(&self, change: impl FnOnce(&mut Extent)) {
        change(&mut self.extent.write());
    }

    /// Blocks readers until the guard is dropped, for the duration of a truncation.
    pub(super) fn keep_readers_out(&self) -> RwLockWriteGuard<'_, ()> {
        self.cutting.write()
    }

    /// Rejects all writes and syncs until recovery, because the disk contents are unknown after a failed write or sync.
    pub(super) fn poison(&self) {
        self.poisoned.store(true, Ordering::Release);
    }

    pub(super) fn check_health(&self) -> io::Result<()> {
        if self.poisoned.load(Ordering::Acquire) {
            let text = format!("{}: a write or sync failed; recover it first", self.path.display());
            return Err(io::Error::other(text));
        }
        Ok(())
    }

    /// Calls `fdatasync`. A failure poisons the file, so the sync is never retried.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.check_health()?;
        let end = self.with_extent(|extent| extent.end);
        self.file.sync_data().map_err(|error| self.failed("sync", &error))?;
        self.synced_to(end);
        Ok(())
    }

    /// Returns the byte range that is written but not yet durable.
    pub(super) fn unsynced(&self) -> Range<u64> {
        let end = self.with_extent(|extent| extent.end);
        self.synced.load(Ordering::Acquire).min(end)..end
    }

    /// Reads the unsynced frames that start at byte `at` into `buffer`, and returns the number of bytes read.
    ///
    /// After a failed writeback the kernel may drop the written pages, and a read then returns the old content of the disk
    /// without an error. The checksums detect that.
    pub(super) fn read_back(&self, at: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(at, buffer)?;
        let mut rest = buffer.get(..read).unwrap_or_default();
        while !rest.is_empty() {
            let frame_at = at + length(read - rest.len());
            rest = self
                .after_frame(rest)
                .ok_or_else(|| self.bad(frame_at, "a write was lost before it was synced"))?;
        }
        Ok(read)
    }

    /// Returns the bytes after the first frame of `bytes`, or `None` if that frame is not intact.
    fn after_frame<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        let (head, body) = bytes.split_at_checked(HEAD_BYTES)?;
        let head = FrameHeader::decode(head, self.seed).ok()?;
        let payload = body.get(..in_memory(u64::from(head.header.payload_len)))?;
        let rest = bytes.get(in_memory(head.frame_bytes())..)?;
        (self.seed.checksum(payload) == head.payload_crc).then_some(rest)
    }

    /// Records that the file is durable up to byte `end`.
    pub(super) fn synced_to(&self, end: u64) {
        self.synced.store(end, Ordering::Release);
    }

    /// Poisons the file after a failed write or sync, and returns the error with the path and operation added.
    pub(super) fn failed(&self, what: &str, error: &io::Error) -> io::Error {
        self.poison();
        fault::named(error, format!("{}: {what}: {error}", self.path.display()))
    }

    pub(super) fn read(&self, from: Index, bytes_max: usize) -> io::Result<Vec<StoredEntry>> {
        let _no_cut = self.cutting.read();
        let from = from.max(self.id.first);
        let Some(at) = self.locate(from)? else { return Ok(Vec::new()) };
        let end = self.with_extent(|extent| extent.end);
        let mut reading = SegmentReadState { at, next: from, left: bytes_max, entries: Vec::new() };
        while reading.at < end && self.read_chunk(&mut reading, end)? {}
        Ok(reading.entries)
    }

    /// Reads a chunk of the file into one allocation and slices the payloads out of it. Returns whether to continue
    /// reading.
    fn read_chunk(&self, reading: &mut SegmentReadState, end: u64) -> io::Result<bool> {
        let rest = end - reading.at;
        let wanted = length(reading.left).saturating_add(READ_SLACK_BYTES);
        let mut chunk = self.bytes_at(reading.at, in_memory(rest.min(wanted)))?;
        let mut start = 0;
        while let Some(head_bytes) = chunk.get(start..start + HEAD_BYTES) {
            let head = self.expect_head(head_bytes, reading.at, reading.next)?;
            let payload_len = in_memory(u64::from(head.header.payload_len));
            if !reading.entries.is_empty() && payload_len > reading.left {
                return Ok(false);
            }
            if reading.at + head.frame_bytes() > end {
                return Err(self.bad(reading.at, "a frame longer than the segment"));
            }
            let payload_at = start + HEAD_BYTES;
            if payload_at + payload_len > chunk.len() {
                if start > 0 {
                    return Ok(true);
                }
                // The first frame is larger than the requested size, so read all of it.
                chunk = self.bytes_at(reading.at, in_memory(head.frame_bytes()))?;
                if chunk.len() < payload_at + payload_len {
                    return Err(self.bad(reading.at, "the file ends within the frame"));
                }
                continue;
            }
            let payload = chunk.slice(payload_at..payload_at + payload_len);
            self.check_payload(&head, &payload, reading.at)?;
            reading.entries.push(StoredEntry { header: head.header, payload });
            reading.left = reading.left.saturating_sub(payload_len);
            reading.at += head.frame_bytes();
            reading.next = reading.next.next();
            start += in_memory(head.frame_bytes());
            if reading.left == 0 {
                return Ok(false);
            }
        }
        if start == 0 {
            return Err(self.bad(reading.at, "the file ends within the frame header"));
        }
        Ok(true)
    }

    pub(super) fn headers(&self, from: Index, count_max: usize) -> io::Result<Vec<StoredEntry>> {
        let _no_cut = self.cutting.read();
        let mut index = from.max(self.id.first);
        let Some(mut at) = self.locate(index)? else { return Ok(Vec::new()) };
        let end = self.with_extent(|extent| extent.end);
        let mut window = ReadAheadBuffer::new(&*self.file, HOP_BYTES);
        let mut entries = Vec::new();
        while at < end && entries.len() < count_max {
            let head = self.head_at(&mut window, at, index)?;
            let payload = match head.header.kind {
                EntryKind::Data => {
                    let len = in_memory(u64::from(head.header.payload_len)).min(BATCH_HEADER_BYTES);
                    Bytes::copy_from_slice(window.bytes(at + length(HEAD_BYTES), len)?)
                }
                EntryKind::Blank | EntryKind::Membership | EntryKind::Trim | EntryKind::Command => {
                    let len = in_memory(u64::from(head.header.payload_len));
                    let payload = window.bytes(at + length(HEAD_BYTES), len)?;
                    self.check_payload(&head, payload, at)?;
                    Bytes::copy_from_slice(payload)
                }
            };
            entries.push(StoredEntry { header: head.header, payload });
            at += head.frame_bytes();
            index = index.next();
        }
        Ok(entries)
    }

    /// Returns the file position of an entry's frame, or `None` if the segment does not contain the entry.
    pub(super) fn locate(&self, index: Index) -> io::Result<Option<u64>> {
        let Some(row) = self.with_extent(|extent| extent.row(index)) else { return Ok(None) };
        let (mut at, mut here) = (row.at, row.index);
        let mut window = ReadAheadBuffer::new(&*self.file, HOP_BYTES);
        while here < index {
            at += self.head_at(&mut window, at, here)?.frame_bytes();
            here = here.next();
        }
        Ok(Some(at))
    }

    fn head_at(
        &self,
        window: &mut ReadAheadBuffer<'_>,
        at: u64,
        index: Index,
    ) -> io::Result<FrameHeader> {
        let bytes = window.bytes(at, HEAD_BYTES)?;
        if bytes.len() < HEAD_BYTES {
            return Err(self.bad(at, "the file ends within the frame header"));
        }
        self.expect_head(bytes, at, index)
    }

    fn expect_head(&self, bytes: &[u8], at: u64, index: Index) -> io::Result<FrameHeader> {
        match FrameHeader::decode(bytes, self.seed) {
            Ok(head) if head.header.position.index == index => Ok(head),
            Ok(head) => {
                let found = head.header.position.index;
                Err(self.bad(at, &format!("entry {found} where entry {index} should be")))
            }
            Err(FrameHeaderError::Crc | FrameHeaderError::Zero) => Err(self.bad(at, "crc")),
        }
    }

    fn check_payload(&self, head: &FrameHeader, payload: &[u8], at: u64) -> io::Result<()> {
        let whole = length(payload.len()) == u64::from(head.header.payload_len);
        let is_right =
            planted!(ChecksumUnchecked) || self.seed.checksum(payload) == head.payload_crc;
        if whole && is_right {
            return Ok(());
        }
        Err(self.bad(at, "crc"))
    }

    fn bytes_at(&self, at: u64, len: usize) -> io::Result<Bytes> {
        Ok(self.file.read_to_vec(at, len)?.into())
    }

    pub(super) fn bad(&self, at: u64, why: &str) -> io::Error {
        let text = format!("{}: frame at byte {at}: {why}", self.path.display());
        io::Error::new(io::ErrorKind::InvalidData, text)
    }
}

/// The state of a read in progress.
struct SegmentReadState {
    at: u64,
    next: Index,
    /// The remaining payload budget, in bytes.
    left: usize,
    entries: Vec<StoredEntry>,
}

/// Builds the extent of a file from its frame headers alone, stopping at the first position that does not hold the next
/// frame.
pub(super) fn hop(file: &dyn DiskFile, seed: ChecksumSeed, first: Index) -> io::Result<Extent> {
    let len = file.len()?;
    let mut extent = Extent::empty(first);
    let mut window = ReadAheadBuffer::new(file, HOP_BYTES);
    while extent.end.max(HEADER_BYTES) + length(HEAD_BYTES) <= len {
        let bytes = window.bytes(extent.end, HEAD_BYTES)?;
        if bytes.len() < HEAD_BYTES {
            break;
        }
        match FrameHeader::decode(bytes, seed) {
            Ok(head) if head.header.position.index == extent.next => {
                if extent.end + head.frame_bytes() > len {
                    break;
                }
                extent.push(head.frame_bytes());
            }
            Ok(_) | Err(FrameHeaderError::Crc | FrameHeaderError::Zero) => break,
        }
    }
    Ok(extent)
}
