//! A run: an immutable file with the sorted entries of a range of offsets.
//!
//! ```text
//!   block … block │ footer │ its length (4) │ its checksum (4)
//!   block: 255 × (hash (8), offset (8)), padding, checksum (4)
//! ```
//!
//! The checksum of a block includes its number, so a misplaced or zeroed block is detected. A run
//! that cannot be decoded is rebuilt, so the format needs no migration.

use super::files::RUN_FILES;
use super::select::Order;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use storage::codec;
use storage::disk::{Disk, DiskFile, RealDisk};

/// The hash of a record's key, and its offset.
pub(super) type Entry = (u64, u64);

const ENTRY_BYTES: usize = 16;
const BLOCK_ENTRIES: usize = 255;
const BLOCK_BYTES: usize = 4096;
const CHECKED_BYTES: usize = BLOCK_BYTES - 4;
/// The number of blocks in one read or write of a merge.
const CHUNK_BLOCKS: usize = 32;
const TRAILER_BYTES: usize = 8;
const FOOTER_BYTES_MAX: usize = 1 << 20;

/// Whether a read may wait for the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// The read fails with `WouldBlock` instead of waiting.
    Cached,
    Blocking,
}

/// The part of a log that a run describes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Coverage {
    /// The seed of the hashes.
    pub(super) seed: u64,
    pub(super) offsets: Range<u64>,
    /// The leader epoch of the last batch. Two logs that agree on it are equal up to that batch.
    pub(super) epoch: i32,
}

#[derive(Serialize, Deserialize)]
struct Footer {
    coverage: Coverage,
    entries: usize,
    /// The first of every `stride` entries.
    fences: Vec<Entry>,
    stride: usize,
}

pub(super) struct Run {
    pub(super) path: PathBuf,
    footer: Footer,
    /// Whether the file is deleted when the run is dropped.
    is_removed: AtomicBool,
}

impl Drop for Run {
    fn drop(&mut self) {
        RUN_FILES.close(&self.path);
        if *self.is_removed.get_mut()
            && let Err(error) = RealDisk.remove(&self.path)
        {
            tracing::debug!(%error, "cannot remove a run of a key index");
        }
    }
}

/// Reads the entries of a run by their number, and keeps the blocks of its last read.
struct Reader<'a> {
    run: &'a Run,
    access: Access,
    chunk_blocks: usize,
    blocks: Range<usize>,
    bytes: Bytes,
}

impl Run {
    /// Writes sorted entries. The run keeps at most `fences_max` of them in memory.
    pub(super) fn write(
        dir: &Path,
        coverage: Coverage,
        entries: impl Iterator<Item = io::Result<Entry>>,
        fences_max: usize,
    ) -> io::Result<Self> {
        let path = dir.join(format!("{}-{:016x}", coverage.offsets.end, rand::random::<u64>()));
        let file = RealDisk.create(&path)?;
        let footer = Footer { coverage, entries: 0, fences: Vec::new(), stride: BLOCK_ENTRIES };
        let mut run = Self { path, footer, is_removed: AtomicBool::new(false) };
        let written = run.fill(&*file, entries, fences_max);
        if written.is_err() {
            run.remove();
        }
        written.map(|()| run)
    }

    fn fill(
        &mut self,
        file: &dyn DiskFile,
        entries: impl Iterator<Item = io::Result<Entry>>,
        fences_max: usize,
    ) -> io::Result<()> {
        let footer = &mut self.footer;
        let (mut chunk, mut written) = (Vec::new(), 0);
        let mut entries = entries.peekable();
        while let Some(entry) = entries.next().transpose()? {
            footer.add(entry, fences_max);
            chunk.extend_from_slice(&entry.0.to_le_bytes());
            chunk.extend_from_slice(&entry.1.to_le_bytes());
            if footer.entries.is_multiple_of(BLOCK_ENTRIES) || entries.peek().is_none() {
                seal_block(&mut chunk, (footer.entries - 1) / BLOCK_ENTRIES);
            }
            if chunk.len() == CHUNK_BLOCKS * BLOCK_BYTES {
                file.write_all_at(position(written), &mut [IoSlice::new(&chunk)])?;
                written += chunk.len();
                chunk.clear();
            }
        }
        let encoded = codec::encode(footer);
        let length = u32::try_from(encoded.len()).map_err(io::Error::other)?;
        chunk.extend_from_slice(&encoded);
        chunk.extend(length.to_le_bytes().into_iter().chain(checksum(0, &encoded)));
        file.write_all_at(position(written), &mut [IoSlice::new(&chunk)])?;
        // A merge removes its inputs, so a power cut could otherwise cost the whole index.
        file.sync_data()
    }

    pub(super) fn open(path: PathBuf) -> io::Result<Self> {
        let file = RealDisk.open(&path)?;
        let end = file.len()?.saturating_sub(position(TRAILER_BYTES));
        let trailer = file.read_to_vec(end, TRAILER_BYTES)?;
        let (length, expected) = trailer.split_first_chunk().ok_or_else(|| damaged(&path))?;
        let length = usize::try_from(u32::from_le_bytes(*length)).map_err(io::Error::other)?;
        let length = length.min(FOOTER_BYTES_MAX);
        let encoded = file.read_to_vec(end.saturating_sub(position(length)), length)?;
        if checksum(0, &encoded) != expected {
            return Err(damaged(&path));
        }
        Ok(Self {
            footer: codec::decode(&encoded).map_err(|_undecodable| damaged(&path))?,
            path,
            is_removed: AtomicBool::new(false),
        })
    }

    /// Removes the file once no reader has the run, because a reader may have to open it again.
    pub(super) fn remove(&self) {
        self.is_removed.store(true, Ordering::Relaxed);
    }

    pub(super) fn coverage(&self) -> &Coverage {
        &self.footer.coverage
    }

    pub(super) fn len(&self) -> usize {
        self.footer.entries
    }

    pub(super) fn fences(&self) -> usize {
        self.footer.fences.len()
    }

    /// Returns all entries in order.
    pub(super) fn entries(&self) -> impl Iterator<Item = io::Result<Entry>> {
        let mut reader = self.reader(Access::Blocking, CHUNK_BLOCKS);
        (0..self.len()).map(move |number| reader.entry(number))
    }

    /// Returns up to `limit` offsets of a hash, from one end of `offsets`.
    pub(super) fn find(
        &self,
        (hash, offsets): (u64, &Range<u64>),
        order: Order,
        limit: usize,
        access: Access,
    ) -> io::Result<Vec<u64>> {
        let mut reader = self.reader(access, 1);
        let wanted = (hash, offsets.start)..(hash, offsets.end);
        let mut numbers = match order {
            Order::Oldest => reader.count_below(wanted.start)?..self.len(),
            Order::Newest => 0..reader.count_below(wanted.end)?,
        };
        let mut found = Vec::new();
        while found.len() < limit
            && let Some(number) =
                if order == Order::Oldest { numbers.next() } else { numbers.next_back() }
            && let entry = reader.entry(number)?
            && wanted.contains(&entry)
        {
            found.push(entry.1);
        }
        Ok(found)
    }

    fn reader(&self, access: Access, chunk_blocks: usize) -> Reader<'_> {
        Reader { run: self, access, chunk_blocks, blocks: 0..0, bytes: Bytes::new() }
    }
}

impl Footer {
    fn add(&mut self, entry: Entry, fences_max: usize) {
        if self.entries.is_multiple_of(self.stride) {
            self.fences.push(entry);
            if self.fences.len() > fences_max.max(1) {
                self.fences = self.fences.iter().copied().step_by(2).collect();
                self.stride *= 2;
            }
        }
        self.entries += 1;
    }
}

impl Reader<'_> {
    /// Returns the number of entries that are less than `target`.
    fn count_below(&mut self, target: Entry) -> io::Result<usize> {
        let Footer { fences, stride, entries, .. } = &self.run.footer;
        let fence = fences.partition_point(|it| *it < target);
        let (mut low, mut high) =
            (fence.saturating_sub(1) * stride, (fence * stride).min(*entries));
        while low < high {
            let middle = low.midpoint(high);
            if self.entry(middle)? < target {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }

    fn entry(&mut self, number: usize) -> io::Result<Entry> {
        let block = number / BLOCK_ENTRIES;
        if !self.blocks.contains(&block) {
            self.load(block)?;
        }
        let start =
            (block - self.blocks.start) * BLOCK_BYTES + number % BLOCK_ENTRIES * ENTRY_BYTES;
        let field = |at: usize| Some(u64::from_le_bytes(*self.bytes.get(at..)?.first_chunk()?));
        field(start).zip(field(start + 8)).ok_or_else(|| damaged(&self.run.path))
    }

    fn load(&mut self, first: usize) -> io::Result<()> {
        let Run { path, footer, .. } = self.run;
        let blocks = first..(first + self.chunk_blocks).min(footer.entries.div_ceil(BLOCK_ENTRIES));
        let (start, length) = (position(first * BLOCK_BYTES), blocks.len() * BLOCK_BYTES);
        let bytes = match self.access {
            Access::Cached => RUN_FILES
                .cached(path)
                .and_then(|file| file.read_cached(start, length))
                .ok_or(io::ErrorKind::WouldBlock)?,
            Access::Blocking => RUN_FILES.get(path)?.read_to_vec(start, length)?.into(),
        };
        let is_intact = |(block, number): (&[u8], usize)| {
            let (checked, expected) = block.split_at(CHECKED_BYTES);
            checksum(number, checked) == expected
        };
        if bytes.len() != length || !bytes.chunks(BLOCK_BYTES).zip(blocks.clone()).all(is_intact) {
            return Err(damaged(path));
        }
        (self.blocks, self.bytes) = (blocks, bytes);
        Ok(())
    }
}

/// Completes the block at the end of `chunk`.
fn seal_block(chunk: &mut Vec<u8>, number: usize) {
    let start = chunk.len() / BLOCK_BYTES * BLOCK_BYTES;
    chunk.resize(start + CHECKED_BYTES, 0);
    let sum = checksum(number, chunk.split_at(start).1);
    chunk.extend(sum);
}

fn checksum(number: usize, bytes: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(&position(number).to_le_bytes()), bytes).to_le_bytes()
}

fn position(bytes: usize) -> u64 {
    u64::try_from(bytes).unwrap_or(u64::MAX)
}

fn damaged(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{} is damaged", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(dir: &Path, entries: &[Entry], fences_max: usize) -> Run {
        let coverage = Coverage { seed: 1, offsets: 0..9, epoch: 2 };
        let written = Run::write(dir, coverage, entries.iter().copied().map(Ok), fences_max);
        Run::open(written.unwrap().path.clone()).unwrap()
    }

    #[test]
    fn a_run_finds_what_a_scan_finds() {
        let dir = tempfile::tempdir().unwrap();
        for (count, fences_max) in [(0, 4), (1, 4), (255, 4), (256, 1), (8160, 3), (20_000, 4096)] {
            let mut entries: Vec<Entry> =
                (0..count).map(|offset| (offset * offset % 23 * 2, offset)).collect();
            entries.sort_unstable();
            let run = write(dir.path(), &entries, fences_max);
            assert!(run.footer.fences.len() <= fences_max);
            assert_eq!(run.entries().map(Result::unwrap).collect::<Vec<_>>(), entries);
            for (hash, offsets) in (0..48).flat_map(|hash| [(hash, 0..u64::MAX), (hash, 100..7000)])
            {
                let matching = entries
                    .iter()
                    .filter(|(stored, offset)| *stored == hash && offsets.contains(offset));
                let all: Vec<u64> = matching.map(|(_, offset)| *offset).collect();
                let find =
                    |order, limit| run.find((hash, &offsets), order, limit, Access::Blocking);
                assert_eq!(find(Order::Oldest, usize::MAX).unwrap(), all);
                let newest: Vec<u64> = all.into_iter().rev().take(3).collect();
                assert_eq!(find(Order::Newest, 3).unwrap(), newest);
            }
        }
    }

    #[test]
    fn any_damaged_byte_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        let entries: Vec<Entry> = (0..300).map(|offset| (offset, offset)).collect();
        let path = write(dir.path(), &entries, 4).path.clone();
        let intact = std::fs::read(&path).unwrap();
        for at in (0..intact.len()).rev().step_by(3) {
            let mut bytes = intact.clone();
            bytes[at] ^= 1;
            std::fs::write(&path, bytes).unwrap();
            let read = Run::open(path.clone())
                .and_then(|run| run.entries().try_for_each(|it| it.map(drop)));
            assert!(read.is_err(), "byte {at}");
        }
    }
}
