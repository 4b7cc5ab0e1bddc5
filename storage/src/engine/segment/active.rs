//! The active segment: the last segment of a log, and the only one that accepts writes.

use super::extent::Extent;
use super::file::SegmentFile;
use super::frame::{FrameWriteBatch, in_memory, length};
use super::sealed::SealedSegmentHandle;
use crate::Index;
use crate::engine::Frame;
use parking_lot::Mutex;
use std::io::{self, IoSlice};
use std::sync::Arc;

/// The chunk size for rewriting bytes during recovery.
const REWRITE_BYTES: u64 = 1 << 20;

/// A writable segment. It allows one writer at a time, and readers use [`ActiveSegmentWriter::file`].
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
    pub(super) fn write(&self, frames: &[Frame]) -> io::Result<()> {
        let _alone = self.writer.lock();
        self.file.check_health()?;
        let (mut next, end) = self.file.with_extent(|extent| (extent.next, extent.end));
        for frame in frames {
            let index = frame.header.position.index;
            if index != next {
                let text =
                    format!("{}: entry {index} after {next} entries", self.file.path.display());
                return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
            }
            next = next.next();
        }
        let run = FrameWriteBatch::lay_out(frames, self.file.seed)?;
        let written = self.file.file.write_all_at(end, &mut run.slices());
        written.map_err(|error| self.file.failed("write", &error))?;
        self.file.publish(|extent| {
            for frame in frames {
                extent.push(super::frame_bytes(frame.header.payload_len));
            }
        });
        Ok(())
    }

    /// Durably removes every entry after `last`. The file is shortened and extended again before a single sync, so
    /// after a power loss either all of the removed entries remain or none do, and none can reappear later.
    pub(super) fn cut(&self, last: Option<Index>) -> io::Result<()> {
        let _alone = self.writer.lock();
        self.file.check_health()?;
        let _no_reader = self.file.keep_readers_out();
        let next = last.map_or(self.file.id.first, Index::next).max(self.file.id.first);
        let end = match self.file.locate(next)? {
            Some(at) => at,
            None if next == self.file.id.first => Extent::empty(next).end,
            None => return self.nothing_to_cut(next),
        };
        self.shorten(end).inspect_err(|_| self.file.poison())?;
        self.file.publish(|extent| extent.cut(next, end));
        self.file.synced_to(end);
        Ok(())
    }

    /// Removes the bytes that recovery found after the last intact frame.
    pub(super) fn cut_beyond_extent(&self) -> io::Result<()> {
        self.shorten(self.file.with_extent(|extent| extent.end))
    }

    /// Rewrites the bytes from `from` to the end of the extent, and syncs them. Data written before the process died
    /// may exist only in the page cache. After a failed sync, those pages may be marked clean, so a sync alone would
    /// not write them.
    pub(super) fn rewrite_from(&self, from: u64) -> io::Result<()> {
        let end = self.file.with_extent(|extent| extent.end);
        let mut buffer = vec![0; in_memory(REWRITE_BYTES.min(end.saturating_sub(from)))];
        let mut at = from;
        while at < end {
            let wanted = buffer.len().min(in_memory(end - at));
            let piece = buffer.get_mut(..wanted).unwrap_or_default();
            let read = self.file.file.read_at(at, piece)?;
            if read < wanted {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.file.file.write_all_at(at, &mut [IoSlice::new(piece)])?;
            at += length(wanted);
        }
        self.file.sync()
    }

    fn shorten(&self, end: u64) -> io::Result<()> {
        self.file.file.set_len(end)?;
        self.file.file.set_len(self.segment_bytes.max(end))?;
        self.file.sync()
    }

    fn nothing_to_cut(&self, next: Index) -> io::Result<()> {
        let has = self.file.with_extent(|extent| extent.next);
        if next == has {
            return Ok(());
        }
        let text = format!(
            "{}: cannot cut to entry {next}: the segment ends before {has}",
            self.file.path.display()
        );
        Err(io::Error::new(io::ErrorKind::InvalidInput, text))
    }
}
