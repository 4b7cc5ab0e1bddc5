//! The format of an entry in a segment file: a 64-byte frame header, the payload, and zero padding
//! to a multiple of 8 bytes.
//!
//! ```text
//!  0 header crc u32   over bytes 4..64          32 base offset    u64
//!  4 payload crc u32  over the stored payload   40 max timestamp  i64
//!  8 payload len u32                            48 durable        u64  index + 1; 0 is none
//! 12 records    u32                             56 kind           u8
//! 16 index      u64                             57 zeros          7 bytes
//! 24 term       u64                             64 payload …
//! ```
//!
//! Integers are little-endian. Both checksums are CRC-32C seeded with the file's salt, so a stale
//! frame from a recycled file's previous use is never valid. The header has its own checksum, so it
//! can be trusted without reading the payload. A data payload is stored with the base offset and
//! leader epoch written into its first 16 bytes.

use crate::engine::Frame;
use crate::{EntryKind, Header, Index, Offset, Position, Term};
use protocol::batch::{self, stamped_prefix};
use std::io::{self, IoSlice};
use std::ops::Range;

/// The size of a frame header.
pub(super) const FRAME_HEADER_BYTES: usize = 64;
/// The alignment of frames in the file.
pub(super) const ALIGN_BYTES: u64 = 8;
/// The length of the data payload's prefix that holds the base offset and leader epoch.
const STAMP_BYTES: usize = 16;
/// The largest payload that is copied next to its header, because copying it is cheaper than a
/// separate I/O slice.
const COPY_BYTES_MAX: usize = 512;

/// Returns the size of the frame for a payload of `payload_len` bytes, including header and
/// padding.
pub fn frame_bytes(payload_len: u32) -> u64 {
    let unpadded = to_u64(FRAME_HEADER_BYTES) + u64::from(payload_len);
    unpadded.next_multiple_of(ALIGN_BYTES)
}

/// Converts an in-memory length to a file length.
pub(super) fn to_u64(bytes: usize) -> u64 {
    u64::try_from(bytes).expect("a length in memory fits 64 bits")
}

/// Converts a file length to an in-memory length.
pub(super) fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes).expect("only 64-bit targets are supported")
}

/// The initial value of a file's checksums, derived from its salt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ChecksumSeed(u32);

impl ChecksumSeed {
    pub(super) fn from_salt(salt: u64) -> Self {
        Self(crc32c::crc32c(&salt.to_le_bytes()))
    }

    /// Wraps a seed that was stored on disk.
    pub(super) fn from_raw(seed: u32) -> Self {
        Self(seed)
    }

    /// Returns the only seed under which a frame header has its stored checksum, by running the CRC
    /// backwards.
    pub(super) fn of_header(header: &[u8]) -> Self {
        const POLYNOMIAL: u32 = 0x82f6_3b78;
        let mut body = header;
        let mut register = !u32::from_le_bytes(take_array(&mut body));
        for byte in body.iter().rev() {
            for _ in 0..u8::BITS {
                let carry = register >> 31;
                register = ((register ^ (carry * POLYNOMIAL)) << 1) | carry;
            }
            register ^= u32::from(*byte);
        }
        Self(!register)
    }

    /// Returns a salt that yields this seed. The first four bytes of a message act like a seed.
    pub(super) fn to_salt(self) -> u64 {
        u64::from(Self::of_header(&[self.0.to_le_bytes(), [0; 4], [0; 4]].concat()).0)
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
    /// The checksum does not match or a field is invalid. The header is torn, corrupt, or left over
    /// from the file's previous use.
    Crc,
}

impl FrameHeader {
    /// Returns the size of the whole frame, including padding.
    pub(super) fn frame_bytes(&self) -> u64 {
        frame_bytes(self.header.payload_len)
    }

    pub(super) fn encode(&self, seed: ChecksumSeed) -> [u8; FRAME_HEADER_BYTES] {
        let header = &self.header;
        let mut bytes = [0; FRAME_HEADER_BYTES];
        bytes[4..8].copy_from_slice(&self.payload_crc.to_le_bytes());
        bytes[8..12].copy_from_slice(&header.payload_len.to_le_bytes());
        bytes[12..16].copy_from_slice(&header.record_count.to_le_bytes());
        bytes[16..24].copy_from_slice(&header.position.index.get().to_le_bytes());
        bytes[24..32].copy_from_slice(&header.position.term.get().to_le_bytes());
        bytes[32..40].copy_from_slice(&header.base_offset.get().to_le_bytes());
        bytes[40..48].copy_from_slice(&header.max_timestamp.to_le_bytes());
        let durable = self.durable.map_or(0, |index| index.next().get());
        bytes[48..56].copy_from_slice(&durable.to_le_bytes());
        bytes[56] = kind_byte(header.kind);
        let crc = seed.checksum(&bytes[4..]);
        bytes[..4].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes a frame header. `bytes` must be at least [`FRAME_HEADER_BYTES`] long.
    pub(super) fn decode(bytes: &[u8], seed: ChecksumSeed) -> Result<Self, FrameHeaderError> {
        let encoded: &[u8; FRAME_HEADER_BYTES] =
            bytes.first_chunk().expect("the caller reads at least a full header");
        if *encoded == [0; FRAME_HEADER_BYTES] {
            return Err(FrameHeaderError::Zero);
        }
        let mut rest = encoded.as_slice();
        // Reject any header that recovery's search for later frames would skip as implausible.
        if u32::from_le_bytes(take_array(&mut rest)) != seed.checksum(rest)
            || !Self::is_plausible(bytes)
        {
            return Err(FrameHeaderError::Crc);
        }
        let payload_crc = u32::from_le_bytes(take_array(&mut rest));
        let payload_len = u32::from_le_bytes(take_array(&mut rest));
        let record_count = u32::from_le_bytes(take_array(&mut rest));
        let index = Index::new(u64::from_le_bytes(take_array(&mut rest)));
        let term = Term::new(u64::from_le_bytes(take_array(&mut rest)));
        let base_offset = Offset::new(u64::from_le_bytes(take_array(&mut rest)));
        let max_timestamp = i64::from_le_bytes(take_array(&mut rest));
        let durable = Index::new(u64::from_le_bytes(take_array(&mut rest))).previous();
        let [kind] = take_array(&mut rest);
        let header = Header {
            position: Position::new(term, index),
            kind: kind_from_byte(kind).ok_or(FrameHeaderError::Crc)?,
            base_offset,
            record_count,
            max_timestamp,
            payload_len,
        };
        Ok(Self { header, durable, payload_crc })
    }

    /// Returns the valid header that differs from `bytes` in one byte, if there is one.
    pub(super) fn correct(bytes: [u8; FRAME_HEADER_BYTES], seed: ChecksumSeed) -> Option<Self> {
        if bytes == [0; FRAME_HEADER_BYTES] {
            return None;
        }
        (0..FRAME_HEADER_BYTES).find_map(|position| {
            let mut candidate = bytes;
            (0..=u8::MAX).find_map(|byte| {
                *candidate.get_mut(position)? = byte;
                Self::decode(&candidate, seed).ok()
            })
        })
    }

    /// Returns whether `payload` is the intact payload of this frame.
    pub(super) fn matches(&self, payload: &[u8], seed: ChecksumSeed) -> bool {
        to_u64(payload.len()) == u64::from(self.header.payload_len)
            && seed.checksum(payload) == self.payload_crc
    }

    /// Returns whether `bytes` could be a frame header. This is a cheap filter to apply before
    /// computing the checksum.
    pub(super) fn is_plausible(bytes: &[u8]) -> bool {
        matches!(bytes.get(56..FRAME_HEADER_BYTES), Some([kind, 0, 0, 0, 0, 0, 0, 0]) if kind_from_byte(*kind).is_some())
    }
}

fn take_array<const N: usize>(bytes: &mut &[u8]) -> [u8; N] {
    let (field, rest) = bytes.split_first_chunk().expect("the fields fit in the header");
    *bytes = rest;
    *field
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

fn kind_from_byte(byte: u8) -> Option<EntryKind> {
    KINDS.get(usize::from(byte)).copied()
}

/// Frames laid out for one vectored write. Headers, stamped prefixes, padding and small payloads
/// share one buffer; large payloads are borrowed.
pub(super) struct FrameWriteBatch<'a> {
    buffer: Vec<u8>,
    parts: Vec<FrameWriteSlice<'a>>,
    /// The start of the unfinished part in the buffer.
    part_start: usize,
}

enum FrameWriteSlice<'a> {
    Buffer(Range<usize>),
    Payload(&'a [u8]),
}

/// Whether the record batches of a write are known to match their own checksums.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Batches {
    Unverified,
    Verified,
}

impl<'a> FrameWriteBatch<'a> {
    pub(super) fn encode(frames: &'a [Frame], seed: ChecksumSeed) -> io::Result<Self> {
        Self::encode_with(frames, seed, Batches::Unverified)
    }

    pub(super) fn encode_with(
        frames: &'a [Frame],
        seed: ChecksumSeed,
        batches: Batches,
    ) -> io::Result<Self> {
        let mut batch = Self {
            buffer: Vec::with_capacity(frames.len() * (FRAME_HEADER_BYTES + 2 * STAMP_BYTES)),
            parts: Vec::with_capacity(frames.len() * 2 + 1),
            part_start: 0,
        };
        for frame in frames {
            batch.push(frame, seed, batches)?;
        }
        batch.finish_part();
        Ok(batch)
    }

    pub(super) fn slices(&self) -> Vec<IoSlice<'_>> {
        let slice = |part: &'_ FrameWriteSlice<'a>| match part {
            FrameWriteSlice::Buffer(range) => self.buffer.get(range.clone()).unwrap_or_default(),
            FrameWriteSlice::Payload(payload) => payload,
        };
        self.parts.iter().map(|part| IoSlice::new(slice(part))).collect()
    }

    fn push(&mut self, frame: &'a Frame, seed: ChecksumSeed, batches: Batches) -> io::Result<()> {
        let (stamp, rest) = stamp(frame)?;
        let payload_crc = if batches == Batches::Verified && frame.header.kind == EntryKind::Data {
            batch::append_checksum(seed.checksum(&stamp), &frame.payload, STAMP_BYTES)
        } else {
            crc32c::crc32c_append(seed.checksum(&stamp), rest)
        };
        let frame_header =
            FrameHeader { header: frame.header, durable: frame.durable, payload_crc };
        self.buffer.extend_from_slice(&frame_header.encode(seed));
        self.buffer.extend_from_slice(&stamp);
        if rest.len() <= COPY_BYTES_MAX {
            self.buffer.extend_from_slice(rest);
        } else {
            self.finish_part();
            self.parts.push(FrameWriteSlice::Payload(rest));
        }
        let unpadded = to_u64(FRAME_HEADER_BYTES) + u64::from(frame.header.payload_len);
        let padding = to_usize(frame_header.frame_bytes() - unpadded);
        self.buffer.resize(self.buffer.len() + padding, 0);
        Ok(())
    }

    fn finish_part(&mut self) {
        if self.part_start < self.buffer.len() {
            self.parts.push(FrameWriteSlice::Buffer(self.part_start..self.buffer.len()));
            self.part_start = self.buffer.len();
        }
    }
}

/// Splits a payload into its prefix, stamped with the base offset and leader epoch, and the
/// unchanged rest. The prefix is empty for a non-data entry.
fn stamp(frame: &Frame) -> io::Result<(Vec<u8>, &[u8])> {
    let header = &frame.header;
    let reject = |reason: &str| {
        let index = header.position.index;
        let len = frame.payload.len();
        let message = format!("entry {index}: {reason} (payload of {len} bytes)");
        Err(io::Error::new(io::ErrorKind::InvalidInput, message))
    };
    if u32::try_from(frame.payload.len()) != Ok(header.payload_len) {
        return reject("the header specifies a different length");
    }
    if header.kind != EntryKind::Data {
        return Ok((Vec::new(), &frame.payload));
    }
    let rest = match frame.payload.get(STAMP_BYTES..) {
        Some(rest) if frame.payload.len() >= batch::HEADER_BYTES => rest,
        Some(_) | None => return reject("too short for a record batch"),
    };
    let (Ok(offset), Ok(epoch)) =
        (i64::try_from(header.base_offset.get()), i32::try_from(header.position.term.get()))
    else {
        return reject("the base offset or term is too large for a record batch");
    };
    Ok((stamped_prefix(&frame.payload, offset, epoch).to_vec(), rest))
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

    fn encoded(frames: &[Frame], seed: ChecksumSeed) -> Vec<u8> {
        let batch = FrameWriteBatch::encode(frames, seed).unwrap();
        batch.slices().iter().flat_map(|slice| slice.to_vec()).collect()
    }

    #[test]
    fn a_frame_header_round_trips_and_precedes_its_payload() {
        let seed = ChecksumSeed::from_salt(42);
        for payload in [vec![], vec![1; 5], vec![2; 5000]] {
            let frame = frame(7, &payload);
            let bytes = encoded(std::slice::from_ref(&frame), seed);
            let decoded = FrameHeader::decode(&bytes, seed).unwrap();
            assert_eq!((decoded.header, decoded.durable), (frame.header, frame.durable));
            assert_eq!(bytes[FRAME_HEADER_BYTES..FRAME_HEADER_BYTES + payload.len()], payload);
            assert_eq!(decoded.payload_crc, seed.checksum(&payload));
            assert!(FrameHeader::is_plausible(&bytes));
        }
    }

    #[test]
    fn frames_are_aligned_to_eight_bytes() {
        let seed = ChecksumSeed::from_salt(42);
        let frames = [frame(0, &[1; 3]), frame(1, &[2; 4001]), frame(2, &[])];
        let bytes = encoded(&frames, seed);
        let mut position = 0;
        for frame in &frames {
            let decoded = FrameHeader::decode(&bytes[position..], seed).unwrap();
            assert_eq!(decoded.header, frame.header);
            position += to_usize(decoded.frame_bytes());
            assert_eq!(position % 8, 0);
        }
        assert_eq!(position, bytes.len());
    }

    #[test]
    fn a_frame_from_a_previous_use_of_the_file_is_invalid() {
        let bytes = encoded(&[frame(0, b"old")], ChecksumSeed::from_salt(1));
        assert_eq!(
            FrameHeader::decode(&bytes, ChecksumSeed::from_salt(2)),
            Err(FrameHeaderError::Crc)
        );
        assert_eq!(
            FrameHeader::decode(&[0; 64], ChecksumSeed::from_salt(2)),
            Err(FrameHeaderError::Zero)
        );
    }

    #[test]
    fn the_header_search_accepts_a_zero_crc_but_not_nonzero_reserved_bytes() {
        let seed = ChecksumSeed::from_salt(1);
        let mut bytes = encoded(&[frame(5, b"")], seed);
        // A checksum of zero is legitimate: one header in four billion has it.
        bytes[..4].copy_from_slice(&[0; 4]);
        assert!(FrameHeader::is_plausible(&bytes));
        // The reserved bytes must be zero, even if the checksum is valid.
        bytes[60] = 1;
        let crc = seed.checksum(&bytes[4..FRAME_HEADER_BYTES]).to_le_bytes();
        bytes[..4].copy_from_slice(&crc);
        assert!(!FrameHeader::is_plausible(&bytes));
        assert_eq!(FrameHeader::decode(&bytes, seed), Err(FrameHeaderError::Crc));
    }

    #[test]
    fn every_bit_flip_in_a_frame_header_is_detected() {
        let seed = ChecksumSeed::from_salt(1);
        let bytes = encoded(&[frame(5, b"")], seed);
        for bit in 0..FRAME_HEADER_BYTES * 8 {
            let mut corrupted = bytes.clone();
            corrupted[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(
                FrameHeader::decode(&corrupted, seed),
                Err(FrameHeaderError::Crc),
                "bit {bit}"
            );
        }
    }

    #[test]
    fn a_payload_length_that_differs_from_the_header_is_rejected() {
        let mut frame = frame(5, b"four");
        frame.header.payload_len = 5;
        assert!(FrameWriteBatch::encode(&[frame], ChecksumSeed::from_salt(1)).is_err());
    }
}
