//! Rebuilds a damaged segment in a separate file. The damaged file stays until the new one is
//! durable and is renamed over it.

use super::frame::{
    ChecksumSeed, FRAME_HEADER_BYTES, FrameHeader, FrameWriteBatch, to_u64, to_usize,
};
use super::header::{FileHeader, FileHeaderOutcome, HEADER_BYTES, is_blank};
use super::sealed::SealedSegmentHandle;
use super::spares::Spare;
use super::{SegmentEngine, SegmentSlot};
use crate::engine::repair::{Condition, Found, Rebuild};
use crate::engine::{Frame, SegmentId};
use crate::{Index, Offset, StoredEntry};
use std::io::{self, IoSlice};
use std::sync::Arc;

/// The size at which the buffered frames are written.
const BUFFER_BYTES: usize = 1 << 20;

pub(super) struct FileRebuild {
    engine: Arc<SegmentEngine>,
    segment: SegmentId,
    spare: Spare,
    seed: ChecksumSeed,
    /// The file position of the buffer.
    position: u64,
    buffer: Vec<u8>,
    next: Index,
    has_kept: bool,
}

impl FileRebuild {
    pub(super) fn begin(
        engine: Arc<SegmentEngine>,
        segment: SegmentId,
        base_offset: Offset,
    ) -> io::Result<Self> {
        let header = engine.next_header(segment, base_offset)?;
        let rebuild = Self {
            spare: engine.spares.create_empty()?,
            engine,
            segment,
            seed: ChecksumSeed::from_salt(header.salt),
            position: HEADER_BYTES,
            buffer: Vec::new(),
            next: segment.first,
            has_kept: false,
        };
        header.write(&*rebuild.spare.file)?;
        Ok(rebuild)
    }

    fn write_buffer(&mut self) -> io::Result<()> {
        if !self.buffer.is_empty() {
            self.spare.file.write_all_at(self.position, &mut [IoSlice::new(&self.buffer)])?;
        }
        self.position += to_u64(self.buffer.len());
        self.buffer.clear();
        Ok(())
    }
}

impl Rebuild for FileRebuild {
    fn keep(&mut self, found: Found) -> io::Result<()> {
        if found.index() > self.next {
            // An invalid header marks the gap, so that a read of its entries fails.
            self.buffer.extend_from_slice(&[0; FRAME_HEADER_BYTES]);
        }
        self.next = found.index().next();
        self.has_kept = true;
        let Found { header, payload, condition, claim: durable } = found;
        if condition == Condition::Damaged {
            let mut payload = payload.to_vec();
            payload.resize(to_usize(header.payload_len.into()), 0);
            // The inverted checksum keeps the payload invalid, while its header stays readable.
            let frame = FrameHeader { header, durable, payload_crc: !self.seed.checksum(&payload) };
            let end = self.buffer.len() + to_usize(frame.frame_bytes());
            self.buffer.extend_from_slice(&frame.encode(self.seed));
            self.buffer.append(&mut payload);
            self.buffer.resize(end, 0);
        } else {
            let frames = [Frame { header, payload, durable }];
            for slice in FrameWriteBatch::encode(&frames, self.seed)?.slices() {
                self.buffer.extend_from_slice(&slice);
            }
        }
        if self.buffer.len() >= BUFFER_BYTES { self.write_buffer() } else { Ok(()) }
    }

    fn add(&mut self, StoredEntry { header, payload }: StoredEntry) -> io::Result<()> {
        let claim = header.position.index.previous();
        self.keep(Found { header, payload, condition: Condition::Intact, claim })
    }

    fn sync(&mut self) -> io::Result<()> {
        self.write_buffer()?;
        self.spare.file.sync_data()
    }

    fn install(&mut self, _end: Index) -> io::Result<()> {
        let Self { engine, segment, spare, .. } = &*self;
        // Create the directory, because the damage may have removed it too.
        engine.disk.create_dir(&engine.group_dir(segment.group))?;
        engine.disk.sync_dir(&engine.segments_dir)?;
        // A file of which no frame could be attributed to the segment may still have records.
        if !self.has_kept
            && let Some(file) = engine.open_if_present(*segment)?
            && !matches!(FileHeader::read(&*file)?, FileHeaderOutcome::Header(it) if it.id == *segment)
            && !is_blank(&*file)?
        {
            engine.disk.rename(&engine.path(*segment), &engine.set_aside_path(*segment))?;
        }
        let sealed = SealedSegmentHandle::new(*segment, engine.path(*segment));
        // A missing segment may have no slot, and the replacement fails without one.
        engine.slots_mut().entry(*segment).or_insert(SegmentSlot::Sealed(sealed));
        engine.install_replacement(*segment, &spare.path)
    }
}

impl Drop for FileRebuild {
    fn drop(&mut self) {
        // Ignore a failure: an installed file no longer has this name, and the next start removes a
        // leftover one.
        drop(self.engine.spares.discard(&self.spare.path));
    }
}
