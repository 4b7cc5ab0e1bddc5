//! The positions of a segment's entries: the end of the segment and a sparse index.
//!
//! The rows of the index divide the frames into strides. A large frame is a stride of its own, so
//! its size is known without reading it.

use super::frame::{frame_bytes, to_u64, to_usize};
use super::header::HEADER_BYTES;
use crate::engine::batches::{Span, batch_bytes};
use crate::{Header, Index, Offset};

/// The size at which a stride of small frames ends.
const STRIDE_BYTES: u64 = 64 << 10;
/// The size from which a frame is a stride of its own.
const LARGE_FRAME_BYTES: u64 = 32 << 10;
/// The bound of a row that follows entries whose timestamps are not known.
pub(super) const UNKNOWN_TIMESTAMP: i64 = i64::MAX;

/// The start of a frame, or the end of the last one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Boundary {
    pub(super) index: Index,
    /// The base offset of the entry that starts here.
    pub(super) offset: Offset,
    pub(super) position: u64,
    /// The sum of the [`batch_bytes`] of the segment's earlier entries.
    pub(super) batch_bytes: u64,
    /// An upper bound on the timestamps of the segment's earlier entries. It never decreases from
    /// one row to the next.
    pub(super) max_timestamp: i64,
}

impl Boundary {
    /// Returns the end of the frame that starts here.
    pub(super) fn after(self, header: &Header) -> Self {
        Self {
            index: self.index.next(),
            offset: header.next_offset(),
            position: self.position + frame_bytes(header.payload_len),
            batch_bytes: self.batch_bytes + to_u64(batch_bytes(header)),
            max_timestamp: self.max_timestamp.max(header.max_timestamp),
        }
    }

    /// Returns the totals of the entries from here to `end`.
    pub(super) fn span_to(self, end: Self) -> Span {
        Span {
            end: end.offset,
            bytes: to_usize(end.batch_bytes - self.batch_bytes),
            entries: to_usize(end.index.get() - self.index.get()),
        }
    }
}

/// The range of a segment's intact frames. `rows` is ascending, always includes the first frame,
/// and is below `end`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) rows: Vec<Boundary>,
    /// The end of the last frame. Its offset has no meaning while the segment is empty.
    pub(super) end: Boundary,
}

impl Extent {
    pub(super) fn empty(first: Index) -> Self {
        let end = Boundary {
            index: first,
            offset: Offset::ZERO,
            position: HEADER_BYTES,
            batch_bytes: 0,
            max_timestamp: i64::MIN,
        };
        Self { rows: Vec::new(), end }
    }

    /// Returns the memory used by the sparse index.
    pub(super) fn index_bytes(&self) -> usize {
        self.rows.capacity() * size_of::<Boundary>()
    }

    /// Extends the extent by the frame of an entry.
    pub(super) fn push(&mut self, header: &Header) {
        let is_complete = |row: &Boundary| {
            let is_single = row.index.next() == self.end.index;
            let bytes_max = if is_single { LARGE_FRAME_BYTES } else { STRIDE_BYTES };
            self.end.position - row.position >= bytes_max
        };
        if self.rows.last().is_none_or(is_complete)
            || frame_bytes(header.payload_len) >= LARGE_FRAME_BYTES
        {
            self.rows.push(Boundary { offset: header.base_offset, ..self.end });
        }
        self.end = self.end.after(header);
    }

    /// Extends the extent by a stride of damaged bytes, and by the frame at `start` after them.
    pub(super) fn push_after_gap(&mut self, start: Boundary, header: &Header) {
        let start = Boundary { max_timestamp: UNKNOWN_TIMESTAMP, ..start };
        self.rows.extend([self.end, start]);
        self.end = start.after(header);
    }

    /// Ends the extent with a stride of damaged bytes if it lacks entries before `next`, so that a
    /// read of them fails.
    pub(super) fn pad_to(&mut self, next: Index) {
        if self.end.index < next {
            self.rows.push(self.end);
            self.end =
                Boundary { index: next, position: self.end.position + frame_bytes(0), ..self.end };
        }
    }

    /// Returns the last row at or before `index`, or `None` if the segment does not contain that
    /// entry.
    pub(super) fn floor_row(&self, index: Index) -> Option<Boundary> {
        let after = self.rows.partition_point(|row| row.index <= index);
        self.rows.get(after.checked_sub(1)?).copied().filter(|_| index < self.end.index)
    }

    /// Returns the start of the stride that contains `offset`, if the segment does.
    pub(super) fn row_of_offset(&self, offset: Offset) -> Option<Boundary> {
        let after = self.rows.partition_point(|row| row.offset <= offset);
        self.rows.get(after.checked_sub(1)?).copied().filter(|_| offset < self.end.offset)
    }

    /// Returns the last row before which all timestamps are known to be below `timestamp`.
    pub(super) fn row_of_timestamp(&self, timestamp: i64) -> Option<Boundary> {
        let after = self.rows.partition_point(|row| row.max_timestamp < timestamp);
        self.rows.get(after.checked_sub(1)?).copied()
    }

    /// Copies the timestamp bound of `at` to its row, if it is the start of one.
    pub(super) fn tighten(&mut self, at: Boundary) {
        let found = self.rows.binary_search_by_key(&at.index, |row| row.index);
        if let Some(row) = found.ok().and_then(|number| self.rows.get_mut(number)) {
            row.max_timestamp = at.max_timestamp;
        }
    }

    /// Returns the ends of the strides that end after `start`.
    pub(super) fn stride_ends(&self, start: Boundary) -> impl Iterator<Item = Boundary> {
        let (_, later) =
            self.rows.split_at(self.rows.partition_point(|it| it.index <= start.index));
        later.iter().copied().chain((start.index < self.end.index).then_some(self.end))
    }

    /// Removes the frames from `end` on.
    pub(super) fn truncate(&mut self, end: Boundary) {
        self.rows.retain(|row| row.index < end.index);
        self.end = end;
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::{EntryKind, Position, Term};

    /// Returns the extent of batches with these sizes, and ten offsets each.
    pub(crate) fn extent(sizes: &[u32]) -> Extent {
        let mut extent = Extent::empty(Index::new(100));
        for payload_len in sizes.iter().copied() {
            extent.push(&Header {
                position: Position::new(Term::new(1), extent.end.index),
                kind: EntryKind::Data,
                base_offset: extent.end.offset,
                record_count: 10,
                max_timestamp: 0,
                payload_len,
            });
        }
        extent
    }

    #[test]
    fn small_frames_have_a_row_about_every_64_kib() {
        let extent = extent(&[936; 200]);
        assert_eq!(extent.rows.len(), 4);
        assert_eq!(extent.floor_row(Index::new(100)), extent.rows.first().copied());
        let row = extent.floor_row(Index::new(170)).unwrap();
        assert_eq!((row.index.get(), row.position), (166, HEADER_BYTES + 66_000));
        assert_eq!(extent.row_of_offset(Offset::new(660)), Some(row));
        assert_eq!(extent.row_of_offset(Offset::new(659)), extent.rows.first().copied());
        assert_eq!(extent.row_of_offset(Offset::new(2000)), None);
        assert_eq!(extent.floor_row(Index::new(300)), None);
        assert_eq!(extent.floor_row(Index::new(99)), None);
    }

    #[test]
    fn a_large_frame_is_a_stride_of_its_own() {
        let rows = extent(&[100, 100, 40_000, 100, 100, 40_000, 40_000]).rows;
        let indexes: Vec<u64> = rows.iter().map(|row| row.index.get()).collect();
        assert_eq!(indexes, [100, 102, 103, 105, 106]);
    }

    #[test]
    fn a_lookup_by_time_does_not_skip_a_gap() {
        let mut extent = extent(&[40_000; 3]);
        let gap = extent.end;
        let start = Boundary { index: Index::new(105), position: gap.position + 999, ..gap };
        let header = Header {
            position: Position::new(Term::new(1), start.index),
            kind: EntryKind::Data,
            base_offset: start.offset,
            record_count: 10,
            max_timestamp: 7,
            payload_len: 100,
        };
        extent.push_after_gap(start, &header);
        assert_eq!(extent.row_of_timestamp(7), Some(gap));
    }

    #[test]
    fn truncation_drops_later_sparse_index_entries() {
        let mut truncated = extent(&[936; 200]);
        let short = extent(&[936; 66]);
        truncated.truncate(short.end);
        assert_eq!(truncated, short);
        assert_eq!(truncated.floor_row(Index::new(166)), None);
    }
}
