//! The positions of a segment's entries: the end of the segment and a sparse index.

use super::header::HEADER_BYTES;
use crate::Index;

/// The minimum distance in bytes between two rows of the sparse index.
const INDEX_INTERVAL_BYTES: u64 = 32 << 10;

/// A row of the sparse index: an entry index and the file position of its frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SparseIndexEntry {
    pub(super) index: Index,
    pub(super) position: u64,
}

/// The range of a segment's intact frames. `rows` is ascending and always includes the first frame.
/// In every row, `position` is less than `end` and `index` is less than `next`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Extent {
    rows: Vec<SparseIndexEntry>,
    /// The index after the last entry.
    pub(super) next: Index,
    /// The byte after the last frame.
    pub(super) end: u64,
}

impl Extent {
    pub(super) fn empty(first: Index) -> Self {
        Self { rows: Vec::new(), next: first, end: HEADER_BYTES }
    }

    /// Returns the memory used by the sparse index.
    pub(super) fn index_bytes(&self) -> usize {
        self.rows.capacity() * size_of::<SparseIndexEntry>()
    }

    /// Extends the extent by one frame of `frame_bytes` bytes.
    pub(super) fn push(&mut self, frame_bytes: u64) {
        if self.rows.last().is_none_or(|row| self.end - row.position >= INDEX_INTERVAL_BYTES) {
            self.rows.push(SparseIndexEntry { index: self.next, position: self.end });
        }
        self.end += frame_bytes;
        self.next = self.next.next();
    }

    /// Returns the last row at or before `index`, or `None` if the segment does not contain that
    /// entry.
    pub(super) fn floor_row(&self, index: Index) -> Option<SparseIndexEntry> {
        if index >= self.next {
            return None;
        }
        let after = self.rows.partition_point(|row| row.index <= index);
        self.rows.get(after.checked_sub(1)?).copied()
    }

    /// Truncates the extent before the entry `next`, whose frame starts at byte `end`.
    pub(super) fn truncate(&mut self, next: Index, end: u64) {
        self.rows.retain(|row| row.index < next);
        self.next = next;
        self.end = end;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sparse_index_has_an_entry_about_every_32_kib() {
        let mut extent = Extent::empty(Index::new(100));
        for _ in 0..100 {
            extent.push(1000);
        }
        assert_eq!(extent.rows.len(), 4);
        assert_eq!(extent.floor_row(Index::new(100)), extent.rows.first().copied());
        let row = extent.floor_row(Index::new(170)).unwrap();
        assert_eq!((row.index.get(), row.position), (166, HEADER_BYTES + 66_000));
        assert_eq!(extent.floor_row(Index::new(200)), None);
        assert_eq!(extent.floor_row(Index::new(99)), None);
    }

    #[test]
    fn truncation_drops_later_sparse_index_entries() {
        let mut extent = Extent::empty(Index::ZERO);
        for _ in 0..100 {
            extent.push(1000);
        }
        extent.truncate(Index::new(33), HEADER_BYTES + 33_000);
        assert_eq!(extent.rows.len(), 1);
        assert_eq!(extent.floor_row(Index::new(33)), None);
        extent.push(8);
        assert_eq!((extent.next.get(), extent.end), (34, HEADER_BYTES + 33_008));
    }
}
