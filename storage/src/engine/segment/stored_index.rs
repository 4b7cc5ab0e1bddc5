//! The stored indexes of sealed segments, which spare a reader the scan of all frame headers.
//!
//! ```text
//!   "OttlaIx1" │ the header of the segment's last frame │ row … │ end │ crc u32
//!   row, end:    index u64, offset u64, position u64, batch bytes u64    (little-endian)
//! ```
//!
//! A row has no timestamp bound here. Lookups by time restore those as they pass the rows.
//!
//! An index is only a cache. It is never synced, and a failure to read or write it is not an error.
//! It is used only if all of these hold:
//! - Its checksum matches under the segment's salt, which changes when the file is rewritten.
//! - It ends where the next segment begins.
//! - The segment has the same last frame at the same position. A truncation keeps the salt, but
//!   two logs with the same term at an index have the same entries before it.

use super::extent::{Boundary, Extent, UNKNOWN_TIMESTAMP};
use super::file::SegmentFile;
use super::frame::{ChecksumSeed, FRAME_HEADER_BYTES, FrameHeader, to_usize};
use crate::disk::{Disk, DiskFile};
use crate::engine::SegmentId;
use crate::{GroupId, Index, Offset};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const MAGIC: &[u8; 8] = b"OttlaIx1";
/// The maximum size of an index file, which is enough for a segment of 16 GiB.
const FILE_BYTES_MAX: u64 = 32 << 20;
/// The free space below which no index is written, so that a cache never uses the disk's reserve.
const FREE_BYTES_MIN: u64 = 32 << 20;
/// The number of free inodes below which no index is written.
const FREE_INODES_MIN: u64 = 1024;

/// The directory of the stored indexes.
pub(super) struct StoredIndexes {
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
}

impl StoredIndexes {
    pub(super) fn new(disk: Arc<dyn Disk>, data_dir: &Path) -> Self {
        Self { disk, data_dir: data_dir.to_owned() }
    }

    /// Returns the extent of a segment that ends before entry `next`, if its index is valid.
    pub(super) fn load(
        &self,
        id: SegmentId,
        segment: &dyn DiskFile,
        seed: ChecksumSeed,
        next: Index,
    ) -> Option<Extent> {
        let file = self.disk.open(&self.path(id)).ok()?;
        let len = file.len().ok().filter(|len| *len <= FILE_BYTES_MAX)?;
        let bytes = file.read_to_vec(0, to_usize(len)).ok()?;
        let (last_header, extent) = decode(&bytes, seed)?;
        let last_bytes = FrameHeader::decode(last_header, seed).ok()?.frame_bytes();
        let last_position = extent.end.position.checked_sub(last_bytes)?;
        let is_current = extent.rows.first()?.index == id.first
            && extent.end.index == next
            && segment.read_to_vec(last_position, FRAME_HEADER_BYTES).ok()? == last_header;
        is_current.then_some(extent)
    }

    /// Stores the index of a sealed segment, unless a scan is as cheap.
    pub(super) fn save(&self, segment: &SegmentFile) {
        if segment.with_extent(|extent| extent.rows.len() > 1)
            && let Err(error) = self.write(segment)
        {
            let path = segment.path.display();
            tracing::debug!(%path, %error, "cannot store the index of a segment");
        }
    }

    fn write(&self, segment: &SegmentFile) -> io::Result<()> {
        let room = self.disk.room(&self.data_dir)?;
        if room.free < FREE_BYTES_MIN || room.inodes.is_some_and(|it| it.free < FREE_INODES_MIN) {
            return Ok(());
        }
        let extent = segment.with_extent(Extent::clone);
        let last = extent.end.index.previous().unwrap_or(Index::ZERO);
        let Some(last) = segment.locate(last)? else { return Ok(()) };
        let last_header = segment.bytes_at(last.position, FRAME_HEADER_BYTES)?;
        let bytes = encode(&last_header, &extent, segment.seed);
        self.disk.create_dir(&self.group_dir(segment.id.group))?;
        self.remove(segment.id);
        self.disk.create(&self.path(segment.id))?.write_all_at(0, &mut [IoSlice::new(&bytes)])
    }

    /// Removes an index. One that remains is removed at the next start.
    pub(super) fn remove(&self, id: SegmentId) {
        drop(self.disk.remove(&self.path(id)));
    }

    /// Removes the indexes of segments that no longer exist. A crash can leave them, and so does a
    /// release that stores no indexes.
    pub(super) fn remove_orphans(&self, segments_dir: &Path) {
        for dir in self.disk.list(&self.dir()).unwrap_or_default() {
            let group_dir = segments_dir.join(dir.file_name().unwrap_or_default());
            let segments = self.disk.list(&group_dir).unwrap_or_default();
            for index in self.disk.list(&dir).unwrap_or_default() {
                if segments.binary_search_by_key(&index.file_stem(), |it| it.file_stem()).is_err() {
                    drop(self.disk.remove(&index));
                }
            }
            if segments.is_empty() {
                drop(self.disk.remove_dir(&dir));
            }
        }
    }

    pub(super) fn group_dir(&self, group: GroupId) -> PathBuf {
        self.dir().join(group.to_string())
    }

    fn dir(&self) -> PathBuf {
        self.data_dir.join("indexes")
    }

    fn path(&self, id: SegmentId) -> PathBuf {
        super::path(&self.dir(), id).with_extension("idx")
    }
}

fn encode(last_header: &[u8], extent: &Extent, seed: ChecksumSeed) -> Vec<u8> {
    let mut bytes = [MAGIC, last_header].concat();
    for row in extent.rows.iter().chain([&extent.end]) {
        for field in [row.index.get(), row.offset.get(), row.position, row.batch_bytes] {
            bytes.extend_from_slice(&field.to_le_bytes());
        }
    }
    bytes.extend_from_slice(&seed.checksum(&bytes).to_le_bytes());
    bytes
}

fn decode(bytes: &[u8], seed: ChecksumSeed) -> Option<(&[u8], Extent)> {
    let (body, crc) = bytes.split_last_chunk()?;
    if seed.checksum(body) != u32::from_le_bytes(*crc) {
        return None;
    }
    let (last_header, rows) = body.strip_prefix(MAGIC)?.split_at_checked(FRAME_HEADER_BYTES)?;
    let to_row = |fields: &[[u8; 8]; 4]| {
        let [index, offset, position, batch_bytes] = fields.map(u64::from_le_bytes);
        Boundary {
            index: Index::new(index),
            offset: Offset::new(offset),
            position,
            batch_bytes,
            max_timestamp: UNKNOWN_TIMESTAMP,
        }
    };
    let (fields, _) = rows.as_chunks();
    let mut rows: Vec<Boundary> = fields.as_chunks().0.iter().map(to_row).collect();
    let end = rows.pop()?;
    rows.first_mut()?.max_timestamp = i64::MIN;
    Some((last_header, Extent { rows, end }))
}
