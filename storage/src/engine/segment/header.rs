//! The first block of a segment file, which identifies the segment and the current use of the
//! recyclable file.
//!
//! ```text
//!  0 "OttlaSeg"   8 format u32  12 zeros u32  16 group u64  24 first index u64
//! 32 base offset u64   40 salt u64   48 crc u32 over 0..48   …zeros up to 4096
//! ```
//!
//! Two later sectors of the block get the records of the last sync (see `sync_record`).
//!
//! The header is made durable before the file is renamed to its segment name (see `spares`). A
//! segment file without a valid header is therefore corrupt, unless the whole file is empty.

use super::frame::to_u64;
use crate::disk::DiskFile;
use crate::engine::SegmentId;
use crate::{GroupId, Index, Offset};
use std::io::{self, IoSlice};

/// The size of the file header, which is the position of the first frame.
pub const HEADER_BYTES: u64 = 4096;
const MAGIC: &[u8; 8] = b"OttlaSeg";
/// The version of the header and frame layout.
const FORMAT: u32 = 1;
const CRC_POSITION: usize = 48;
const USED_BYTES: usize = CRC_POSITION + 4;

/// A segment file's header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileHeader {
    pub(super) id: SegmentId,
    pub(super) base_offset: Offset,
    /// A random value that changes each time the file is reused. The file that replaces this one
    /// has the next value (see `versions`).
    pub(super) salt: u64,
}

/// The result of reading a file header.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum FileHeaderOutcome {
    Header(FileHeader),
    /// Only zeros, or no bytes at all.
    Blank,
    /// The bytes are not a valid header, for the given reason.
    Corrupt(String),
}

impl FileHeader {
    pub(super) fn new(id: SegmentId, base_offset: Offset) -> Self {
        let (salt, _) = uuid::Uuid::new_v4().as_u64_pair();
        Self { id, base_offset, salt }
    }

    pub(super) fn write(&self, file: &dyn DiskFile) -> io::Result<()> {
        let mut block = self.encode().to_vec();
        block.resize(super::frame::to_usize(HEADER_BYTES), 0);
        file.write_all_at(0, &mut [IoSlice::new(&block)])
    }

    pub(super) fn read(file: &dyn DiskFile) -> io::Result<FileHeaderOutcome> {
        let mut bytes = [0; USED_BYTES];
        file.read_at(0, &mut bytes)?;
        Ok(Self::decode(&bytes))
    }

    /// Reads a header that is intact or has one flipped bit.
    pub(super) fn read_corrected(file: &dyn DiskFile) -> io::Result<Option<Self>> {
        let decode = |bytes: &[u8]| match Self::decode(bytes.first_chunk()?) {
            FileHeaderOutcome::Header(header) => Some(header),
            FileHeaderOutcome::Blank | FileHeaderOutcome::Corrupt(_) => None,
        };
        let mut bytes = file.read_to_vec(0, USED_BYTES)?;
        if decode(&bytes).is_none() {
            crate::bit_flip::correct(&mut bytes, 0..USED_BYTES * 8, |candidate| {
                decode(candidate).is_some()
            });
        }
        Ok(decode(&bytes))
    }

    fn encode(&self) -> [u8; USED_BYTES] {
        let mut bytes = [0; USED_BYTES];
        bytes[..8].copy_from_slice(MAGIC);
        bytes[8..12].copy_from_slice(&FORMAT.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.id.group.get().to_le_bytes());
        bytes[24..32].copy_from_slice(&self.id.first.get().to_le_bytes());
        bytes[32..40].copy_from_slice(&self.base_offset.get().to_le_bytes());
        bytes[40..48].copy_from_slice(&self.salt.to_le_bytes());
        let crc = crc32c::crc32c(&bytes[..CRC_POSITION]);
        bytes[CRC_POSITION..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8; USED_BYTES]) -> FileHeaderOutcome {
        if *bytes == [0; USED_BYTES] {
            return FileHeaderOutcome::Blank;
        }
        let read_u64 = |field: &[u8]| {
            u64::from_le_bytes(field.try_into().expect("each field is cut to eight bytes"))
        };
        let crc = crc32c::crc32c(&bytes[..CRC_POSITION]).to_le_bytes();
        if bytes[..8] != *MAGIC {
            return FileHeaderOutcome::Corrupt("not a segment file: magic".into());
        }
        if bytes[CRC_POSITION..] != crc {
            return FileHeaderOutcome::Corrupt("header at byte 0: crc".into());
        }
        if bytes[8..12] != FORMAT.to_le_bytes() {
            return FileHeaderOutcome::Corrupt(format!(
                "header at byte 8: only format {FORMAT} is known"
            ));
        }
        FileHeaderOutcome::Header(Self {
            id: SegmentId {
                group: GroupId::new(read_u64(&bytes[16..24])),
                first: Index::new(read_u64(&bytes[24..32])),
            },
            base_offset: Offset::new(read_u64(&bytes[32..40])),
            salt: read_u64(&bytes[40..48]),
        })
    }
}

/// Returns whether the file contains only zeros.
pub(super) fn is_blank(file: &dyn DiskFile) -> io::Result<bool> {
    let mut block = vec![0; 1 << 16];
    let mut position = 0;
    while let Some(data) = file.next_data(position)? {
        let read = file.read_at(data, &mut block)?;
        if block.iter().take(read).any(|byte| *byte != 0) {
            return Ok(false);
        }
        if read == 0 {
            break;
        }
        position = data + to_u64(read);
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> FileHeader {
        let id = SegmentId { group: GroupId::new(5), first: Index::new(77) };
        FileHeader::new(id, Offset::new(123))
    }

    #[test]
    fn a_segment_header_round_trips() {
        let header = header();
        assert_eq!(FileHeader::decode(&header.encode()), FileHeaderOutcome::Header(header));
    }

    #[test]
    fn each_reuse_of_a_segment_file_has_its_own_salt() {
        assert_ne!(header().salt, header().salt);
    }

    #[test]
    fn segment_header_bit_flips_are_detected_and_zeros_read_as_blank() {
        for bit in 0..USED_BYTES * 8 {
            let mut bytes = header().encode();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(
                matches!(FileHeader::decode(&bytes), FileHeaderOutcome::Corrupt(_)),
                "bit {bit}"
            );
        }
        assert_eq!(FileHeader::decode(&[0; USED_BYTES]), FileHeaderOutcome::Blank);
    }
}
