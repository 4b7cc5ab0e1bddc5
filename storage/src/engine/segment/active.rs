//! The active segment: the last segment of a log, and the only one that accepts writes.

use super::extent::Extent;
use super::file::SegmentFile;
use super::frame::{Batches, FrameWriteBatch, to_u64, to_usize};
use super::sealed::SealedSegmentHandle;
use super::sync_record::SyncRecord;
use crate::Index;
use crate::engine::Frame;
use parking_lot::Mutex;
use std::io::{self, IoSlice};
use std::sync::Arc;

/// The chunk size for rewriting bytes during recovery.
const REWRITE_BYTES: u64 = 1 << 20;

/// A writable segment. It allows one writer at a time, and readers use
/// [`ActiveSegmentWriter::file`].
pub(super) struct ActiveSegmentWriter {
    file: Arc<SegmentFile>,
    /// The fixed length of the file, so that an append does not have to update the file size.
    segment_bytes: u64,
    writer: Mutex<()>,
}

impl ActiveSegmentWriter {
    pub(super) fn new(file: Arc<SegmentFile>, segment_bytes: u64) -> Self {
        Self { file, segment_bytes, writer: Mutex::new(()) }
    }

    pub(super) fn file(&self) -> &Arc<SegmentFile> {
        &self.file
    }

    /// Converts the segment to a sealed one. Readers that hold the file can continue to use it.
    pub(super) fn seal(self: Arc<Self>) -> SealedSegmentHandle {
        SealedSegmentHandle::new(self.file.id, self.file.path.clone())
    }

    /// Appends frames with a single write call.
    pub(super) fn write(&self, frames: &[Frame], batches: Batches) -> io::Result<()> {
        let _writer = self.writer.lock();
        self.file.check_health()?;
        let (mut next, end) =
            self.file.with_extent(|extent| (extent.end.index, extent.end.position));
        for frame in frames {
            let index = frame.header.position.index;
            if index != next {
                let message =
                    format!("{}: entry {index} after {next} entries", self.file.path.display());
                return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
            }
            next = next.next();
        }
        let Some(last) = frames.last() else { return Ok(()) };
        let batch = FrameWriteBatch::encode_with(frames, self.file.seed, batches)?;
        let mut slices = batch.slices();
        let record = SyncRecord::of_write(last.header.position, end, &slices);
        let written = self.file.file.write_all_at(end, &mut slices);
        written.map_err(|error| self.file.poison_with("write", &error))?;
        // Update the sync record before publishing the extent, because a sync must announce every
        // entry that it makes durable.
        self.file.sync_record.lock().append(record);
        self.file.publish(|extent| {
            for frame in frames {
                extent.push(&frame.header);
            }
        });
        Ok(())
    }

    /// Durably removes every entry after `last`. The file is shortened and extended again before a
    /// single sync, so after a power loss either all of the removed entries remain or none do, and
    /// none can reappear later.
    pub(super) fn truncate(&self, last: Option<Index>) -> io::Result<()> {
        let _writer = self.writer.lock();
        self.file.check_health()?;
        let _exclusive = self.file.block_readers();
        let next = last.map_or(self.file.id.first, Index::next).max(self.file.id.first);
        let end = match self.file.locate(next)? {
            Some(boundary) => boundary,
            None if next == self.file.id.first => Extent::empty(next).end,
            None => return self.check_ends_at(next),
        };
        self.file.withdraw_sync_records()?;
        self.shorten(end.position).inspect_err(|error| self.file.poison(error))?;
        self.file.cursors.lock().clear();
        self.file.publish(|extent| extent.truncate(end));
        self.file.mark_synced(end.position);
        Ok(())
    }

    /// Removes the bytes that recovery found after the last intact frame.
    pub(super) fn truncate_to_extent(&self) -> io::Result<()> {
        self.shorten(self.file.with_extent(|extent| extent.end.position))
    }

    /// Rewrites the bytes from `from` to the end of the extent, and syncs them. Data written before
    /// the process died may exist only in the page cache. After a failed sync, those pages may be
    /// marked clean, so a sync alone would not write them.
    pub(super) fn rewrite_from(&self, from: u64) -> io::Result<()> {
        let end = self.file.with_extent(|extent| extent.end.position);
        let mut buffer = vec![0; to_usize(REWRITE_BYTES.min(end.saturating_sub(from)))];
        let mut position = from;
        while position < end {
            let len = buffer.len().min(to_usize(end - position));
            let chunk = buffer.get_mut(..len).unwrap_or_default();
            let read = self.file.file.read_at(position, chunk)?;
            if read < len {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.file.file.write_all_at(position, &mut [IoSlice::new(chunk)])?;
            position += to_u64(len);
        }
        self.file.sync()
    }

    fn shorten(&self, end: u64) -> io::Result<()> {
        self.file.file.set_len(end)?;
        self.file.file.set_len(self.segment_bytes.max(end))?;
        self.file.sync()
    }

    fn check_ends_at(&self, next: Index) -> io::Result<()> {
        let actual = self.file.with_extent(|extent| extent.end.index);
        if next == actual {
            return Ok(());
        }
        let message = format!(
            "{}: cannot cut to entry {next}: the segment ends before {actual}",
            self.file.path.display()
        );
        Err(io::Error::new(io::ErrorKind::InvalidInput, message))
    }
}
