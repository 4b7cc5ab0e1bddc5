//! Tracks the indexes up to which a log is written, durable and flushed.
//!
//! ```text
//!   durable <= written <= next        (each is the index after the last such entry)
//!   flushed <= written
//! ```
//!
//! A truncation takes effect immediately in memory, and later on disk, in queue order. In between,
//! commit tasks still report progress for entries that were removed, so a pending truncation
//! caps that progress.

use crate::Index;
use std::collections::VecDeque;

/// The watermarks of one log. All of them are exclusive.
#[derive(Debug, Clone)]
pub(crate) struct Watermarks {
    durable: Index,
    written: Index,
    flushed: Index,
    /// The truncation points that have not been applied on disk yet, in order.
    pending_truncations: VecDeque<Index>,
}

impl Watermarks {
    /// Creates watermarks for a log whose entries below `next` are all durable.
    pub(crate) fn new(next: Index) -> Self {
        Self { durable: next, written: next, flushed: next, pending_truncations: VecDeque::new() }
    }

    pub(crate) fn durable(&self) -> Index {
        self.durable
    }

    pub(crate) fn written(&self) -> Index {
        self.written
    }

    pub(crate) fn flushed(&self) -> Index {
        self.flushed
    }

    /// Records that the entries below `next` are written to the engine.
    pub(crate) fn write(&mut self, next: Index) {
        self.written = self.written.max(self.capped(next));
    }

    /// Records that the entries below `next` are durable.
    pub(crate) fn sync(&mut self, next: Index) {
        self.durable = self.durable.max(next.min(self.written));
    }

    /// Records that the entries below `next` were reported as flushed.
    pub(crate) fn flush(&mut self, next: Index) {
        self.flushed = self.flushed.max(next.min(self.written));
    }

    /// Records a truncation at `next` that has not been applied on disk yet.
    pub(crate) fn truncate(&mut self, next: Index) {
        self.durable = self.durable.min(next);
        self.written = self.written.min(next);
        self.flushed = self.flushed.min(next);
        self.pending_truncations.push_back(next);
    }

    /// Records that the oldest pending truncation has been applied on disk.
    pub(crate) fn complete_truncation(&mut self) {
        self.pending_truncations.pop_front();
    }

    /// Records that the log is empty and starts at `next`. A purge within the log does not move the
    /// watermarks: purging an entry does not make it durable, and later frames use the durable
    /// watermark as their claim.
    pub(crate) fn restart(&mut self, next: Index) {
        self.durable = self.durable.max(next);
        self.written = self.written.max(next);
        self.flushed = self.flushed.max(next);
    }

    fn capped(&self, next: Index) -> Index {
        self.pending_truncations.iter().copied().fold(next, Index::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(value: u64) -> Index {
        Index::new(value)
    }

    #[test]
    fn a_write_of_truncated_entries_does_not_advance_the_watermark() {
        let mut marks = Watermarks::new(index(10));
        marks.truncate(index(12));
        marks.write(index(20));
        assert_eq!(marks.written(), index(12), "12..20 were truncated before they were written");
        marks.complete_truncation();
        marks.write(index(15));
        assert_eq!(marks.written(), index(15), "12..15 were written again after the truncation");
    }

    #[test]
    fn the_lower_of_two_pending_truncations_caps_the_written_watermark() {
        let mut marks = Watermarks::new(index(10));
        marks.truncate(index(9));
        marks.truncate(index(5));
        marks.complete_truncation();
        marks.write(index(11));
        assert_eq!(marks.written(), index(5));
    }

    #[test]
    fn a_sync_completing_after_truncation_stops_at_the_written_watermark() {
        let mut marks = Watermarks::new(index(10));
        marks.write(index(20));
        marks.truncate(index(12));
        marks.complete_truncation();
        marks.sync(index(20));
        marks.flush(index(20));
        assert_eq!((marks.durable(), marks.flushed()), (index(12), index(12)));
    }
}
