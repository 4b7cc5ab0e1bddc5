//! Consumers' reads of a segment file. The index determines each byte range before it is read, so a
//! read discards at most part of one small frame at its end. A read that does not continue an
//! earlier one also discards part of a stride at its start.

use super::extent::{Boundary, Extent};
use super::file::SegmentFile;
use super::frame::{FRAME_HEADER_BYTES, to_u64, to_usize};
use crate::engine::batches::{BatchRead, ReadPlan, Verdict};
use crate::{Index, Offset, StoredEntry};
use bytes::Bytes;
use std::io;

/// The size at which a system call reads no further stride. The checksum then finds the bytes in
/// the processor's cache.
const CHUNK_BYTES: u64 = 256 << 10;
/// The maximum number of read positions that a file remembers.
const CURSORS_MAX: usize = 32;

impl SegmentFile {
    /// Extends a plan from the index alone.
    pub(super) fn plan(&self, plan: &mut ReadPlan) {
        self.with_extent(|extent| {
            let from = plan.next;
            let Some(start) = self.seek(extent, from) else { return };
            if start.offset == from {
                plan.start_exactly();
            }
            let spans = || {
                let starts = [start].into_iter().chain(extent.stride_ends(start));
                starts.zip(extent.stride_ends(start)).map(|(start, end)| start.span_to(end))
            };
            for span in spans() {
                plan.add(span);
                if plan.is_done() {
                    break;
                }
            }
            // The first batch may be in a later stride, because the rest of the first stride may
            // have only emptied batches.
            if start.offset < from
                && let Some(span) = spans().skip(1).find(|span| span.bytes > 0)
            {
                plan.allow_first(span.bytes);
            }
        });
    }

    /// Passes the entries below `end` to a read until it is done.
    pub(super) fn read_batches(&self, end: Index, read: &mut BatchRead) -> io::Result<()> {
        let _guard = if read.may_wait() {
            self.block_truncation()
        } else {
            self.try_block_truncation().ok_or(io::ErrorKind::WouldBlock)?
        };
        let Some(start) = self.with_extent(|extent| self.seek(extent, read.next)) else {
            return Ok(());
        };
        let mut at = start;
        while !read.is_done() {
            // Strides without offsets, such as packs, are not read.
            let Some(row) = self.with_extent(|extent| extent.row_of_offset(read.next)) else {
                break;
            };
            if row.index > at.index {
                at = row;
            }
            if at.index >= end {
                break;
            }
            match self.with_extent(|extent| chunk_bytes(extent, at, read)) {
                0 => read.stop(),
                bytes => at = self.read_frames(at, to_usize(bytes), end, read)?,
            }
        }
        self.move_cursor(start, at);
        Ok(())
    }

    /// Reads `bytes` into one buffer, and returns the end of the frames that the read has passed.
    fn read_frames(
        &self,
        mut at: Boundary,
        bytes: usize,
        end: Index,
        read: &mut BatchRead,
    ) -> io::Result<Boundary> {
        let start = at.position;
        let chunk = self.bytes_for(read, start, bytes.max(FRAME_HEADER_BYTES))?;
        if chunk.len() < bytes.max(FRAME_HEADER_BYTES) {
            return Err(self.corrupt_frame(start, "the file ends within the frame"));
        }
        let first = read.count();
        while at.index < end && !read.is_done() {
            let header_start = to_usize(at.position - start);
            let payload_start = header_start + FRAME_HEADER_BYTES;
            let Some(encoded) = chunk.get(header_start..payload_start) else { break };
            let frame = self.expect_header(encoded, at.position, at.index)?;
            match read.verdict(&frame.header) {
                Verdict::Skip => {}
                Verdict::Stop => {
                    read.stop();
                    break;
                }
                Verdict::Take => {
                    let len = to_usize(u64::from(frame.header.payload_len));
                    let payload = if payload_start + len <= chunk.len() {
                        chunk.slice(payload_start..payload_start + len)
                    } else {
                        // The first batch is larger than the limit of the read.
                        self.bytes_for(read, start + to_u64(payload_start), len)?
                    };
                    self.check_payload(&frame, &payload, at.position)?;
                    read.offer(StoredEntry { header: frame.header, payload });
                }
            }
            at = at.after(&frame.header);
        }
        read.release_buffer(first, chunk.len());
        Ok(at)
    }

    /// Reads `len` bytes at `position`, from the page cache alone if `read` must not wait.
    fn bytes_for(&self, read: &mut BatchRead, position: u64, len: usize) -> io::Result<Bytes> {
        let Some(room) = &mut read.cached_room else { return self.bytes_at(position, len) };
        *room = room.checked_sub(len).ok_or(io::ErrorKind::WouldBlock)?;
        Ok(self.file.read_cached(position, len).ok_or(io::ErrorKind::WouldBlock)?)
    }

    /// Returns the last known boundary at or before the entry that contains `offset`.
    fn seek(&self, extent: &Extent, offset: Offset) -> Option<Boundary> {
        let row = extent.row_of_offset(offset)?;
        let cursors = self.cursors.lock();
        let earlier = cursors.iter().copied().filter(|cursor| cursor.offset <= offset);
        earlier.chain([row]).max_by_key(|boundary| boundary.index)
    }

    fn move_cursor(&self, from: Boundary, to: Boundary) {
        let mut cursors = self.cursors.lock();
        cursors.retain(|cursor| *cursor != to);
        if cursors.len() == CURSORS_MAX {
            // Drop the old cursor only if the list is full, because another consumer may follow
            // this one.
            let replaced = cursors.iter().position(|cursor| *cursor == from);
            cursors.remove(replaced.unwrap_or(0));
        }
        cursors.push_back(to);
    }
}

/// Returns the number of bytes to read at `start`, or 0 if the next batch is not part of the read.
fn chunk_bytes(extent: &Extent, start: Boundary, read: &BatchRead) -> u64 {
    let mut last = start;
    for end in extent.stride_ends(start) {
        let is_finished = last.offset >= read.below
            || last.position - start.position >= CHUNK_BYTES
            || end.offset == last.offset;
        if is_finished {
            break;
        }
        let excess = to_u64(start.span_to(end).bytes.saturating_sub(read.room));
        if last.index.next() == end.index {
            let is_first_batch = read.count() == 0 && last.batch_bytes == start.batch_bytes;
            if end.offset > read.below || (excess > 0 && !is_first_batch) {
                break;
            }
        } else if excess > 0 && last.offset >= read.next {
            // Read enough for the small batches that fit, and for the header of the first one that
            // does not.
            return end.position - excess - start.position;
        }
        last = end;
        if excess > 0 {
            break;
        }
    }
    last.position - start.position
}

#[cfg(test)]
mod tests {
    use super::super::extent::tests::extent;
    use super::*;

    #[test]
    fn a_chunk_ends_where_the_index_shows_that_no_further_batch_fits() {
        for (case, sizes, offsets, bytes_max, expected) in [
            ("all fit", vec![1000; 3], 0..30, 9000, 3192),
            ("large batches", vec![40_000; 3], 0..30, 119_999, 80_128),
            ("the first is too large", vec![40_000; 3], 15..30, 1, 40_064),
            ("the range ends", vec![40_000; 3], 0..15, 1 << 20, 40_064),
            ("it ends in the first batch", vec![40_000; 3], 0..5, 1 << 20, 0),
            ("small batches", vec![1000; 10], 0..100, 2500, 2500 + 640),
            ("the start is inside a stride", vec![1000; 10], 50..100, 2500, 10_640),
            ("small ones, then a large one", vec![1000, 1000, 40_000], 0..30, 9000, 2128),
            ("emptied ones, then a large one", vec![61, 61, 40_000], 0..30, 1, 40_320),
            ("more than a chunk", vec![200_000; 4], 0..40, 1 << 20, 400_128),
        ] {
            let extent = extent(&sizes);
            let read =
                BatchRead::new(Offset::new(offsets.start), Offset::new(offsets.end), bytes_max);
            let start = extent.row_of_offset(read.next).unwrap();
            assert_eq!(chunk_bytes(&extent, start, &read), expected, "{case}");
        }
    }
}
