//! Finds every frame that is left in a damaged segment file.
//!
//! | damage | handling |
//! |---|---|
//! | a payload | the frame is reported with its header |
//! | one byte of a frame header | the byte is corrected from the two checksums |
//! | a frame header between intact frames | it is derived from its record batch, which has a checksum of its own |
//! | anything else among the frames | the search continues at the next valid frame header |
//! | one bit of the file header | the bit is corrected from the header's checksum |
//! | anything else in the file header | the seed is computed from the two checksums of a frame |
//!
//! A recycled file has the batches of another log after its own. A batch alone is therefore never
//! trusted: each reconstruction is confirmed by a checksum under the file's seed.

use super::extent::{Boundary, Extent};
use super::frame::{
    ALIGN_BYTES, ChecksumSeed, FRAME_HEADER_BYTES, FrameHeader, frame_bytes, to_u64, to_usize,
};
use super::header::{FileHeader, FileHeaderOutcome, HEADER_BYTES};
use crate::disk::DiskFile;
use crate::engine::SegmentId;
use crate::engine::repair::{Condition, Found};
use crate::{EntryKind, Header, Index, Offset, Position};
use bytes::Bytes;
use protocol::batch::RecordBatch;
use std::io;
use std::sync::Arc;

/// The size of the reads that look for the next frame header.
const SEARCH_BYTES: usize = 64 << 10;
/// The largest payload that is read on the word of an unverified length.
const UNVERIFIED_BYTES_MAX: u32 = 64 << 20;
/// The size of a record batch's base offset and length, which the length does not count.
const BATCH_PREFIX_BYTES: u32 = 12;

/// A search through one file.
pub(super) struct FileSearch {
    file: Arc<dyn DiskFile>,
    len: u64,
    seed: ChecksumSeed,
    /// The condition of a frame that is itself intact, which depends on the file's header.
    best: Condition,
    position: u64,
    /// The entry that is expected at `position`.
    next: Index,
    /// The first entry to report. Earlier payloads are not read.
    from: Index,
}

impl FileSearch {
    /// Starts at the file's first frame. Returns `None` if no frame can be verified, or if the file
    /// belongs to another segment.
    pub(super) fn open(file: Arc<dyn DiskFile>, segment: SegmentId) -> io::Result<Option<Self>> {
        let is_header_intact = matches!(FileHeader::read(&*file)?, FileHeaderOutcome::Header(_));
        // After a power cut, the file may have no frame yet from which to compute the seed.
        let header = FileHeader::read_corrected(&*file)?;
        let mut search = Self::with_seed(file, ChecksumSeed::from_raw(0), segment.first)?;
        if let Some(FileHeader { id, salt, .. }) = header {
            search.seed = ChecksumSeed::from_salt(salt);
            let search = if is_header_intact { search } else { search.in_need_of_rewrite() };
            return Ok((id == segment).then_some(search));
        }
        let found = search.find(HEADER_BYTES, |position, bytes| search.seed_at(position, bytes))?;
        Ok(found.map(|(position, seed)| {
            // A segment overwrites a recycled file from its start, so a later frame may be a
            // leftover.
            let is_first = position == HEADER_BYTES;
            let best = if is_first { Condition::Reconstructed } else { Condition::Unproven };
            Self { seed, best, ..search }
        }))
    }

    pub(super) fn with_seed(
        file: Arc<dyn DiskFile>,
        seed: ChecksumSeed,
        first: Index,
    ) -> io::Result<Self> {
        let len = file.len()?;
        let best = Condition::Intact;
        Ok(Self { file, len, seed, best, position: HEADER_BYTES, next: first, from: first })
    }

    pub(super) fn seed(&self) -> ChecksumSeed {
        self.seed
    }

    pub(super) fn in_need_of_rewrite(self) -> Self {
        Self { best: self.best.max(Condition::Reconstructed), ..self }
    }

    pub(super) fn starting_at(self, from: Index) -> Self {
        Self { from, ..self }
    }

    /// Adds the frames after the end of `extent` to it, and a stride for each gap between them.
    pub(super) fn extend(mut self, extent: &mut Extent) -> io::Result<()> {
        self.position = extent.end.position;
        self.next = extent.end.index;
        while let Some((position, FrameHeader { header, .. })) = self.next_valid_header()? {
            self.advance(position, &header);
            if self.position > self.len {
                break;
            }
            let index = header.position.index;
            if index == extent.end.index {
                extent.push(&header);
            } else {
                let start = Boundary { index, offset: header.base_offset, position, ..extent.end };
                extent.push_after_gap(start, &header);
            }
        }
        Ok(())
    }

    /// Returns whether the file ends within a frame.
    pub(super) fn ends_within_frame(mut self) -> io::Result<bool> {
        while let Some((position, frame)) = self.next_valid_header()? {
            self.advance(position, &frame.header);
        }
        // A length of whole pages does not count as a cut header, because a full file of its
        // original length can also have less than a header left.
        let is_in_header = self.position < self.len
            && self.len < self.position + to_u64(FRAME_HEADER_BYTES)
            && !self.len.is_multiple_of(HEADER_BYTES);
        Ok(self.position > self.len || is_in_header)
    }

    fn advance(&mut self, position: u64, header: &Header) {
        self.position = position + frame_bytes(header.payload_len);
        self.next = header.position.index.next();
    }

    fn next_frame(&mut self) -> io::Result<Option<Found>> {
        loop {
            let mut condition = self.best;
            let (position, frame) = if let Some(frame) = self.header_at(self.position, self.next)? {
                (self.position, frame)
            } else if let Some(frame) = self.reconstruct()? {
                condition = condition.max(Condition::Reconstructed);
                (self.position, frame)
            } else if let Some(later) = self.next_valid_header()? {
                later
            } else {
                return Ok(None);
            };
            self.advance(position, &frame.header);
            if frame.header.position.index < self.from {
                continue;
            }
            let payload = self.payload_at(position, frame.header.payload_len)?;
            if !frame.matches(&payload, self.seed) {
                condition = Condition::Damaged;
            } else if self.position > self.len && condition == Condition::Intact {
                // Only the padding is cut off.
                condition = Condition::Reconstructed;
            }
            return Ok(Some(Found {
                header: frame.header,
                payload,
                condition,
                claim: frame.durable,
            }));
        }
    }

    /// Returns the header of the expected entry, or else the first header of a later one.
    fn next_valid_header(&self) -> io::Result<Option<(u64, FrameHeader)>> {
        if let Some(frame) = self.header_at(self.position, self.next)? {
            return Ok(Some((self.position, frame)));
        }
        self.find(self.position + ALIGN_BYTES, |_, bytes| {
            let frame = FrameHeader::decode(bytes, self.seed).ok();
            Ok(frame.filter(|it| it.header.position.index > self.next))
        })
    }

    fn header_at(&self, position: u64, index: Index) -> io::Result<Option<FrameHeader>> {
        let frame = FrameHeader::decode(&self.header_bytes(position)?, self.seed).ok();
        Ok(frame.filter(|frame| frame.header.position.index == index))
    }

    fn header_bytes(&self, position: u64) -> io::Result<[u8; FRAME_HEADER_BYTES]> {
        let mut bytes = [0; FRAME_HEADER_BYTES];
        self.file.read_at(position, &mut bytes)?;
        Ok(bytes)
    }

    /// Reads the payload of the frame at `position`, as far as the file has it.
    fn payload_at(&self, position: u64, len: u32) -> io::Result<Bytes> {
        let start = position + to_u64(FRAME_HEADER_BYTES);
        let len = u64::from(len).min(self.len.saturating_sub(start));
        Ok(self.file.read_to_vec(start, to_usize(len))?.into())
    }

    /// Reconstructs the damaged header of the expected entry, if its payload is intact.
    fn reconstruct(&self) -> io::Result<Option<FrameHeader>> {
        let corrected = FrameHeader::correct(self.header_bytes(self.position)?, self.seed);
        if let Some(frame) = corrected.filter(|frame| frame.header.position.index == self.next)
            && frame.matches(&self.payload_at(self.position, frame.header.payload_len)?, self.seed)
        {
            return Ok(Some(frame));
        }
        self.derive_from_batch()
    }

    fn derive_from_batch(&self) -> io::Result<Option<FrameHeader>> {
        let prefix = self.payload_at(self.position, BATCH_PREFIX_BYTES)?;
        let Some(length) = prefix.last_chunk() else { return Ok(None) };
        let payload_len = u32::from_be_bytes(*length).saturating_add(BATCH_PREFIX_BYTES);
        let after = self.position + frame_bytes(payload_len);
        // The next header confirms the batch's length under the file's seed, and supplies the term.
        let Some(FrameHeader { header: following, .. }) =
            self.header_at(after, self.next.next())?
        else {
            return Ok(None);
        };
        let payload = self.payload_at(self.position, payload_len)?;
        let batches = RecordBatch::split_stored(payload.clone()).unwrap_or_default();
        let [batch] = batches.as_slice() else { return Ok(None) };
        // The batch's checksum covers neither its offset nor its epoch.
        let base_offset = following.base_offset.get().saturating_sub(batch.span().into());
        let is_confirmed = batch.base_offset() == base_offset.cast_signed()
            && batch.leader_epoch() == following.leader_epoch();
        let header = Header {
            position: Position::new(following.position.term, self.next),
            kind: EntryKind::Data,
            base_offset: Offset::new(base_offset),
            record_count: batch.span(),
            max_timestamp: batch.max_timestamp(),
            payload_len,
        };
        let payload_crc = self.seed.checksum(&payload);
        Ok(is_confirmed.then_some(FrameHeader { header, durable: None, payload_crc }))
    }

    /// Returns the seed under which a frame of this segment at `position` is intact, if any.
    fn seed_at(&self, position: u64, bytes: &[u8]) -> io::Result<Option<ChecksumSeed>> {
        let seed = ChecksumSeed::of_header(bytes);
        let Ok(frame) = FrameHeader::decode(bytes, seed) else { return Ok(None) };
        // Each earlier entry takes at least a header, which bounds the index at this position.
        let earlier_max = (position - HEADER_BYTES) / to_u64(FRAME_HEADER_BYTES);
        // Any header is valid under its derived seed, so the payload has to confirm that seed.
        let is_intact = (self.next..=self.next.plus(earlier_max))
            .contains(&frame.header.position.index)
            && frame.header.payload_len <= UNVERIFIED_BYTES_MAX
            && frame.matches(&self.payload_at(position, frame.header.payload_len)?, seed);
        Ok(is_intact.then_some(seed))
    }

    /// Returns the first plausible frame header from `position` on that `accept` takes.
    fn find<T>(
        &self,
        mut position: u64,
        accept: impl Fn(u64, &[u8]) -> io::Result<Option<T>>,
    ) -> io::Result<Option<(u64, T)>> {
        while let Some(data) = self.file.next_data(position)? {
            // A header may begin with zeros, before the data.
            let earliest = data.saturating_sub(to_u64(FRAME_HEADER_BYTES));
            position = position.max(earliest.next_multiple_of(ALIGN_BYTES));
            let bytes = self.file.read_to_vec(position, SEARCH_BYTES)?;
            for candidate in bytes.windows(FRAME_HEADER_BYTES).step_by(to_usize(ALIGN_BYTES)) {
                if FrameHeader::is_plausible(candidate)
                    && candidate != [0; FRAME_HEADER_BYTES]
                    && let Some(accepted) = accept(position, candidate)?
                {
                    return Ok(Some((position, accepted)));
                }
                position += ALIGN_BYTES;
            }
            if bytes.len() < SEARCH_BYTES {
                break;
            }
        }
        Ok(None)
    }
}

impl Iterator for FileSearch {
    type Item = io::Result<Found>;

    fn next(&mut self) -> Option<Self::Item> {
        let found = self.next_frame().transpose();
        if !matches!(found, Some(Ok(_))) {
            self.position = self.len;
        }
        found
    }
}
