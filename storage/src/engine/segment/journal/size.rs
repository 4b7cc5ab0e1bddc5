//! Decides which writes use the journal, and how long a lap is.

use super::super::frame::to_u64;
use super::record::PAGE_BYTES;
use crate::StoreMemory;

/// The bounds of the journal's initial size, which is otherwise that of a segment.
const FILE_BYTES_MIN: u64 = 64 << 10;
const FILE_BYTES_MAX: u64 = 8 << 20;
/// The number of segments from which a lap grows with each further one, because its end syncs them
/// all.
const GROWTH_FILES_MIN: u64 = 32;
const GROWTH_FACTOR_MAX: u64 = 4;
/// A replay holds the journal in memory twice, so a lap is at most this part of the write queue.
const WRITE_QUEUE_DIVISOR: u64 = 8;
/// The space that barriers leave free, so that segments can still be settled when the journal is
/// full.
const RESERVED_BYTES: u64 = 4 * PAGE_BYTES;
/// The most bytes that a barrier of a few files copies to the journal. Above this, writing them
/// twice costs more than syncing each file.
const JOURNALED_BYTES_MAX: u64 = 256 << 10;
/// The largest average number of bytes per file that one barrier copies to the journal.
const BYTES_PER_FILE_MAX: u64 = 64 << 10;
/// Up to this average number of bytes per file, a barrier uses the journal whatever its total size,
/// because it saves one sync per file.
const SMALL_BYTES_PER_FILE: u64 = 16 << 10;
/// A write of more than this part of a segment bypasses the journal, which is no larger.
const SEGMENT_DIVISOR: u64 = 16;

/// Returns whether copying `bytes` to the journal is cheaper than syncing `files` files.
pub(crate) fn is_worth_journaling(files: usize, bytes: u64) -> bool {
    let files = to_u64(files);
    bytes <= files.saturating_mul(SMALL_BYTES_PER_FILE)
        || bytes <= JOURNALED_BYTES_MAX.min(files.saturating_mul(BYTES_PER_FILE_MAX))
}

/// The sizes by which the commit queue sorts the writes of a log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct JournalLimits {
    /// Writes up to this size are worth journaling in any number.
    pub(crate) small_bytes: u64,
    /// Larger writes get a sync of their own.
    pub(crate) file_bytes_max: u64,
}

impl JournalLimits {
    pub(crate) fn new(segment_bytes: u64) -> Self {
        let file_bytes_max = BYTES_PER_FILE_MAX.min(segment_bytes / SEGMENT_DIVISOR);
        Self { small_bytes: SMALL_BYTES_PER_FILE, file_bytes_max }
    }
}

/// The size of a journal.
#[derive(Debug, Clone, Copy)]
pub(in crate::engine::segment) struct JournalSize {
    /// The least length of the file. A longer lap extends it.
    pub(super) file_bytes: u64,
    lap_bytes_max: u64,
}

impl JournalSize {
    pub(in crate::engine::segment) fn new(segment_bytes: u64, memory: StoreMemory) -> Self {
        let file_bytes = segment_bytes.clamp(FILE_BYTES_MIN, FILE_BYTES_MAX);
        let affordable = to_u64(memory.write_queue) / WRITE_QUEUE_DIVISOR;
        Self {
            file_bytes,
            lap_bytes_max: affordable.clamp(file_bytes, file_bytes * GROWTH_FACTOR_MAX),
        }
    }

    /// Returns whether a barrier may write a record of `bytes` for `files` segments at `position`.
    /// A record that takes a whole lap saves no sync.
    pub(super) fn has_room(self, position: u64, bytes: u64, files: usize) -> bool {
        bytes + RESERVED_BYTES <= self.lap_bytes(files)
            && position + bytes + RESERVED_BYTES <= self.lap_bytes_max
    }

    /// Returns whether a segment may be settled at `position`.
    pub(super) fn has_reserved_room(self, position: u64) -> bool {
        position + PAGE_BYTES <= self.lap_bytes_max
    }

    /// Returns whether a lap that holds bytes of `files` segments ends at `position`. A quarter
    /// stays free for the last record.
    pub(super) fn is_lap_full(self, position: u64, files: usize) -> bool {
        let length = self.lap_bytes(files);
        position + length / 4 + RESERVED_BYTES > length
    }

    fn lap_bytes(self, files: usize) -> u64 {
        let wanted = self.file_bytes / GROWTH_FILES_MIN * to_u64(files);
        wanted.clamp(self.file_bytes, self.lap_bytes_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lap_grows_with_its_segments_as_far_as_the_memory_allows() {
        for (queue_mib, files, full_mib) in
            [(256, 1, 6), (256, 32, 6), (256, 64, 12), (256, 4000, 24), (64, 4000, 6)]
        {
            let memory = StoreMemory { write_queue: queue_mib << 20, ..StoreMemory::MAX };
            let size = JournalSize::new(64 << 20, memory);
            assert!(!size.is_lap_full((full_mib << 20) - RESERVED_BYTES, files), "{files}");
            assert!(size.is_lap_full(full_mib << 20, files), "{files}");
        }
    }

    #[test]
    fn only_small_writes_are_journaled() {
        for (files, kib, expected) in
            [(1, 64, true), (1, 65, false), (8, 256, true), (8, 257, false), (100, 1600, true)]
        {
            assert_eq!(is_worth_journaling(files, kib << 10), expected, "{files} {kib}");
        }
    }
}
