//! Writes the new contents of a sealed segment to a separate file, which replaces the segment once
//! it is complete and durable.
//!
//! ```text
//!   spare/<serial>.log   header │ frame │ frame …   ──fdatasync, rename──▶ the segment's own name
//! ```
//!
//! The file is only as long as its frames, so that the space of removed records returns to the file
//! system. For the same reason, it is never recycled. A crash before the rename leaves a spare
//! file, which the next start removes.

use super::frame::{ChecksumSeed, FrameWriteBatch};
use super::header::{FileHeader, HEADER_BYTES};
use super::spares::Spare;
use crate::Index;
use crate::engine::{NextFrames, SegmentId};
use std::io;

/// A replacement file that is being written.
pub(super) struct Replacement<'a> {
    spare: &'a Spare,
    segment: SegmentId,
    seed: ChecksumSeed,
    end: u64,
    next: Index,
}

impl<'a> Replacement<'a> {
    /// Starts the replacement by writing its file header.
    pub(super) fn begin(spare: &'a Spare, header: FileHeader) -> io::Result<Self> {
        header.write(&*spare.file)?;
        let segment = header.id;
        let seed = ChecksumSeed::from_salt(header.salt);
        Ok(Self { spare, segment, seed, end: HEADER_BYTES, next: segment.first })
    }

    /// Writes all frames and syncs the file. The frames must cover exactly the segment's entries
    /// before `next`.
    pub(super) fn fill(mut self, frames: NextFrames<'_>, next: Index) -> io::Result<()> {
        loop {
            let chunk = frames()?;
            if chunk.is_empty() {
                break;
            }
            for frame in &chunk {
                if frame.header.position.index != self.next {
                    return Err(self.index_mismatch(frame.header.position.index));
                }
                self.next = self.next.next();
            }
            let batch = FrameWriteBatch::encode(&chunk, self.seed)?;
            self.spare.file.write_all_at(self.end, &mut batch.slices())?;
            let bytes = chunk.iter().map(|frame| super::frame_bytes(frame.header.payload_len));
            self.end += bytes.sum::<u64>();
        }
        if self.next != next {
            return Err(self.index_mismatch(next));
        }
        self.spare.file.sync_data()
    }

    fn index_mismatch(&self, found: Index) -> io::Error {
        let segment = self.segment.first;
        let next = self.next;
        let message = format!(
            "replacing segment {segment}: entry {found} does not match the next index {next}"
        );
        io::Error::new(io::ErrorKind::InvalidInput, message)
    }
}
