//! The format of an entry in a segment file: a 64-byte frame header, the payload, and zero padding to a multiple of 8
//! bytes.
//!
//! ```text
//!  0 head crc   u32   over bytes 4..64          32 base offset    u64
//!  4 payload crc u32  over the stored payload   40 max timestamp  i64
//!  8 payload len u32                            48 durable        u64  index + 1; 0 is none
//! 12 records    u32                             56 kind           u8
//! 16 index      u64                             57 zeros          7 bytes
//! 24 term       u64                             64 payload …
//! ```
//!
//! Integers are little-endian. Both checksums are CRC-32C seeded with the file's salt, so a stale frame from a recycled
//! file's previous use is never valid. The header has its own checksum, so it can be trusted without reading the
//! payload. A data payload is stored with the base offset and leader epoch written into its first 16 bytes.

use crate::engine::Frame;
use crate::{EntryKind, Header, Index, Offset, Position, Term};
use protocol::batch::{self, stamped_head};
use std::io::{self, IoSlice};
use std::ops::Range;

/// The size of a frame header.
pub(super) const HEAD_BYTES: usize = 64;
/// The alignment of frames in the file.
pub(super) const ALIGN_BYTES: u64 = 8;
/// The length of the data payload's prefix that holds the base offset and leader epoch.
const STAMP_BYTES: usize = 16;
/// The largest payload that is copied next to its header, because copying it is cheaper than a separate I/O slice.
const COPY_BYTES_MAX: usize = 512;

/// Returns the size of the frame for a payload of `payload_len` bytes, including header and padding.
pub fn frame_bytes(payload_len: u32) -> u64 {
    let unpadded = length(HEAD_BYTES) + u64::from(payload_len);
    unpadded.next_multiple_of(ALIGN_BYTES)
}

/// Converts an in-memory length to a file length.
pub(super) fn length(bytes: usize) -> u64 {
    u64::try_from(bytes).expect("a length in memory fits 64 bits")
}

/// Converts a file length to an in-memory length.
pub(super) fn in_memory(bytes: u64) -> usize {
    usize::try_from(bytes).expect("only 64-bit targets are supported")
}

/// The initial value of a file's checksums, derived from its salt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ChecksumSeed(u32);

impl ChecksumSeed {
    pub(super) fn of(salt: u64) -> Self {
        Self(crc32c::crc32c(&salt.to_le_bytes()))
    }

    /// Wraps a seed that was stored on disk.
    pub(super) fn from_raw(seed: u32) -> Self {
        Self(seed)
    }

    pub(super) fn get(self) -> u32 {
        self.0
    }

    pub(super) fn checksum(self, bytes: &[u8]) -> u32 {
        crc32c::crc32c_append(self.0, bytes)
    }
}

/// A decoded frame header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FrameHeader {
    pub(super) header: Header,
    pub(super) durable: Option<Index>,
    pub(super) payload_crc: u32,
}

/// The reason why 64 bytes are not a valid frame header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FrameHeaderError {
    /// Nothing was ever written here.
    Zero,
    /// The checksum does not match or a field is invalid. The header is torn, corrupt, or left over from the file's
    /// previous use.
    Crc,
}

impl FrameHeader {
    /// Returns the size of the whole frame, including padding.
    pub(super) fn frame_bytes(&self) -> u64 {
        frame_bytes(self.header.payload_len)
    }

    pub(super) fn encode(&self, seed: ChecksumSeed) -> [u8; HEAD_BYTES] {
        let header = &self.header;
        let mut head = [0; HEAD_BYTES];
        head[4..8].copy_from_slice(&self.payload_crc.to_le_bytes());
        head[8..12].copy_from_slice(&header.payload_len.to_le_bytes());
        head[12..16].copy_from_slice(&header.record_count.to_le_bytes());
        head[16..24].copy_from_slice(&header.position.index.get().to_le_bytes());
        head[24..32].copy_from_slice(&header.position.term.get().to_le_bytes());
        head[32..40].copy_from_slice(&header.base_offset.get().to_le_bytes());
        head[40..48].copy_from_slice(&header.max_timestamp.to_le_bytes());
        let durable = self.durable.map_or(0, |index| index.next().get());
        head[48..56].copy_from_slice(&durable.to_le_bytes());
        head[56] = kind_byte(header.kind);
        let crc = seed.checksum(&head[4..]);
        head[..4].copy_from_slice(&crc.to_le_bytes());
        head
    }

    /// Decodes a frame header. `bytes` must be at least [`HEAD_BYTES`] long.
    pub(super) fn decode(bytes: &[u8], seed: ChecksumSeed) -> Result<Self, FrameHeaderError> {
        let head: &[u8; HEAD_BYTES] =
            bytes.first_chunk().expect("the caller reads at least a full header");
        if *head == [0; HEAD_BYTES] {
            return Err(FrameHeaderError::Zero);
        }
        let mut rest = head.as_slice();
        // Reject any header that recovery's search for later frames would skip as implausible.
        if u32::from_le_bytes(take(&mut rest)) != seed.checksum(rest) || !Self::plausible(bytes) {
            return Err(FrameHeaderError::Crc);
        }
        let payload_crc = u32::from_le_bytes(take(&mut rest));
        let payload_len = u32::from_le_bytes(take(&mut rest));
        let record_count = u32::from_le_bytes(take(&mut rest));
        let index = Index::new(u64::from_le_bytes(take(&mut rest)));
        let term = Term::new(u64::from_le_bytes(take(&mut rest)));
        let base_offset = Offset::new(u64::from_le_bytes(take(&mut rest)));
        let max_timestamp = i64::from_le_bytes(take(&mut rest));
        let durable = Index::new(u64::from_le_bytes(take(&mut rest))).previous();
        let [kind] = take(&mut rest);
        let header = Header {
            position: Position::new(term, index),
            kind: kind_of(kind).ok_or(FrameHeaderError::Crc)?,
            base_offset,
            record_count,
            max_timestamp,
            payload_len,
        };
        Ok(Self { header, durable, payload_crc })
    }

    /// Returns whether `bytes` could be a frame header. This is a cheap filter to apply before computing the checksum.
    pub(super) fn plausible(bytes: &[u8]) -> bool {
        matches!(bytes.get(56..HEAD_BYTES), Some([kind, 0, 0, 0, 0, 0, 0, 0]) if kind_of(*kind).is_some())
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> [u8; N] {
    let (head, rest) = bytes.split_first_chunk().expect("the fields fit in the header");
    *bytes = rest;
    *head
}

const KINDS: [EntryKind; 5] =
    [EntryKind::Blank, EntryKind::Membership, EntryKind::Data, EntryKind::Trim, EntryKind::Command];

fn kind_byte(kind: EntryKind) -> u8 {
    match kind {
        EntryKind::Blank => 0,
        EntryKind::Membership => 1,
        EntryKind::Data => 2,
        EntryKind::Trim => 3,
        EntryKind::Command => 4,
    }
}

fn kind_of(byte: u8) -> Option<EntryKind> {
    KINDS.get(usize::from(byte)).copied()
}

/// Frames laid out for one vectored write. Headers, stamped prefixes, padding and small payloads share one buffer;
/// large payloads are borrowed.
pub(super) struct FrameWriteBatch<'a> {
    buffer: Vec<u8>,
    pieces: Vec<FrameWriteSlice<'a>>,
    /// The start of the unfinished piece in the buffer.
    piece_start: usize,
}

enum FrameWriteSlice<'a> {
    Buffer(Range<usize>),
    Payload(&'a [u8]),
}

impl<'a> FrameWriteBatch<'a> {
    pub(super) fn lay_out(frames: &'a [Frame], seed: ChecksumSeed) -> io::Result<Self> {
        let mut run = Self {
            buffer: Vec::with_capacity(frames.len() * (HEAD_BYTES + 2 * STAMP_BYTES)),
            pieces: Vec::with_capacity(frames.len() * 2 + 1),
            piece_start: 0,
        };
        for frame in frames {
            run.push(frame, seed)?;
        }
        run.finish_piece();
        Ok(run)
    }

    pub(super) fn slices(&self) -> Vec<IoSlice<'_>> {
        let slice = |piece: &'_ FrameWriteSlice<'a>| match piece {
            FrameWriteSlice::Buffer(range) => self.buffer.get(range.clone()).unwrap_or_default(),
            FrameWriteSlice::Payload(payload) => payload,
        };
        self.pieces.iter().map(|piece| IoSlice::new(slice(piece))).collect()
    }

    fn push(&mut self, frame: &'a Frame, seed: ChecksumSeed) -> io::Result<()> {
        let (stamp, rest) = stamp(frame)?;
        let payload_crc = crc32c::crc32c_append(seed.checksum(&stamp), rest);
        let head = FrameHeader { header: frame.header, durable: frame.durable, payload_crc };
        self.buffer.extend_from_slice(&head.encode(seed));
        self.buffer.extend_from_slice(&stamp);
        if rest.len() <= COPY_BYTES_MAX {
            self.buffer.extend_from_slice(rest);
        } else {
            self.finish_piece();
            self.pieces.push(FrameWriteSlice::Payload(rest));
        }
        let unpadded = length(HEAD_BYTES) + u64::from(frame.header.payload_len);
        let padding = in_memory(head.frame_bytes() - unpadded);
        self.buffer.resize(self.buffer.len() + padding, 0);
        Ok(())
    }

    fn finish_piece(&mut self) {
        if self.piece_start < self.buffer.len() {
            self.pieces.push(FrameWriteSlice::Buffer(self.piece_start..self.buffer.len()));
            self.piece_start = self.buffer.len();
        }
    }
}

/// Splits a payload into its prefix, stamped with the base offset and leader epoch, and the unchanged rest. The prefix
/// is empty for a non-data entry.
fn stamp(frame: &Frame) -> io::Result<(Vec<u8>, &[u8])> {
    let header = &frame.header;
    let refuse = |why: &str| {
        let index = header.position.index;
        let len = frame.payload.len();
        let text = format!("entry {index}: {why} (payload of {len} bytes)");
        Err(io::Error::new(io::ErrorKind::InvalidInput, text))
    };
    if u32::try_from(frame.payload.len()) != Ok(header.payload_len) {
        return refuse("the header specifies a different length");
    }
    if header.kind != EntryKind::Data {
        return Ok((Vec::new(), &frame.payload));
    }
    let rest = match frame.payload.get(STAMP_BYTES..) {
        Some(rest) if frame.payload.len() >= batch::HEADER_BYTES => rest,
        Some(_) | None => return refuse("too short for a record batch"),
    };
    let (Ok(offset), Ok(epoch)) =
        (i64::try_from(header.base_offset.get()), i32::try_from(header.position.term.get()))
    else {
        return refuse("the base offset or term is too large for a record batch");
    };
    Ok((stamped_head(&frame.payload, offset, epoch).to_vec(), rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn frame(index: u64, payload: &[u8]) -> Frame {
        let header = Header {
            position: Position::new(Term::new(3), Index::new(index)),
            kind: EntryKind::Command,
            base_offset: Offset::new(9),
            record_count: 0,
            max_timestamp: -1,
            payload_len: u32::try_from(payload.len()).unwrap(),
        };
        let durable = Index::new(index).previous();
        Frame { header, payload: Bytes::copy_from_slice(payload), durable }
    }

    fn stored(frames: &[Frame], seed: ChecksumSeed) -> Vec<u8> {
        let run = FrameWriteBatch::lay_out(frames, seed).unwrap();
        run.slices().iter().flat_map(|slice| slice.to_vec()).collect()
    }

    #[test]
    fn a_frame_header_round_trips_and_precedes_its_payload() {
        let seed = ChecksumSeed::of(42);
        for payload in [vec![], vec![1; 5], vec![2; 5000]] {
            let frame = frame(7, &payload);
            let bytes = stored(std::slice::from_ref(&frame), seed);
            let head = FrameHeader::decode(&bytes, seed).unwrap();
            assert_eq!((head.header, head.durable), (frame.header, frame.durable));
            assert_eq!(bytes[HEAD_BYTES..HEAD_BYTES + payload.len()], payload);
            assert_eq!(head.payload_crc, seed.checksum(&payload));
            assert!(FrameHeader::plausible(&bytes));
        }
    }

    #[test]
    fn frames_are_aligned_to_eight_bytes() {
        let seed = ChecksumSeed::of(42);
        let frames = [frame(0, &[1; 3]), frame(1, &[2; 4001]), frame(2, &[])];
        let bytes = stored(&frames, seed);
        let mut at = 0;
        for frame in &frames {
            let head = FrameHeader::decode(&bytes[at..], seed).unwrap();
            assert_eq!(head.header, frame.header);
            at += in_memory(head.frame_bytes());
            assert_eq!(at % 8, 0);
        }
        assert_eq!(at, bytes.len());
    }

    #[test]
    fn a_frame_from_a_previous_use_of_the_file_is_invalid() {
        let bytes = stored(&[frame(0, b"old")], ChecksumSeed::of(1));
        assert_eq!(FrameHeader::decode(&bytes, ChecksumSeed::of(2)), Err(FrameHeaderError::Crc));
        assert_eq!(FrameHeader::decode(&[0; 64], ChecksumSeed::of(2)), Err(FrameHeaderError::Zero));
    }

    #[test]
    fn the_header_search_accepts_a_zero_crc_but_not_nonzero_reserved_bytes() {
        let seed = ChecksumSeed::of(1);
        let mut bytes = stored(&[frame(5, b"")], seed);
        // A checksum of zero is legitimate: one header in four billion has it.
        bytes[..4].copy_from_slice(&[0; 4]);
        assert!(FrameHeader::plausible(&bytes));
        // The reserved bytes must be zero, even if the checksum is valid.
        bytes[60] = 1;
        let crc = seed.checksum(&bytes[4..HEAD_BYTES]).to_le_bytes();
        bytes[..4].copy_from_slice(&crc);
        assert!(!FrameHeader::plausible(&bytes));
        assert_eq!(FrameHeader::decode(&bytes, seed), Err(FrameHeaderError::Crc));
    }

    #[test]
    fn every_bit_flip_in_a_frame_header_is_detected() {
        let seed = ChecksumSeed::of(1);
        let bytes = stored(&[frame(5, b"")], seed);
        for bit in 0..HEAD_BYTES * 8 {
            let mut bad = bytes.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(FrameHeader::decode(&bad, seed), Err(FrameHeaderError::Crc), "bit {bit}");
        }
    }

    #[test]
    fn a_payload_length_that_differs_from_the_header_is_rejected() {
        let mut frame = frame(5, b"four");
        frame.header.payload_len = 5;
        assert!(FrameWriteBatch::lay_out(&[frame], ChecksumSeed::of(1)).is_err());
    }
}
