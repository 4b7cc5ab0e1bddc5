//! The two steps of a consumer's read: a [`ReadPlan`] finds its size without reading a record, and
//! a [`BatchRead`] collects its batches. The tail cache and both engines feed them in offset order.

use crate::{EntryKind, Header, Offset, StoredEntry, planted};
use bytes::Bytes;
use protocol::batch::{self, HEADER_BYTES};

/// The memory of a batch in addition to its bytes: its frame header, and the handles that refer to
/// it on its way to a client.
pub const BATCH_OVERHEAD_BYTES: usize = 320;

/// The most that one [`Log::read_cached`](crate::Log::read_cached) reads from files, including the
/// entries that it skips. It bounds the time for which the read occupies an async thread.
pub const CACHED_READ_BYTES_MAX: usize = 2 << 20;

/// Returns the size with which an entry counts towards the limit of a read. Commands, packs and
/// emptied batches do not count.
pub(crate) fn batch_bytes(header: &Header) -> usize {
    let len = usize::try_from(header.payload_len).unwrap_or(usize::MAX);
    if header.kind == EntryKind::Data && len > HEADER_BYTES { len } else { 0 }
}

/// Consecutive entries of which an index has only the totals.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Span {
    /// The offset after the last entry.
    pub(crate) end: Offset,
    /// The sum of their [`batch_bytes`].
    pub(crate) bytes: usize,
    pub(crate) entries: usize,
}

impl Span {
    pub(crate) fn of(header: &Header) -> Self {
        Self { end: header.next_offset(), bytes: batch_bytes(header), entries: 1 }
    }
}

/// The size of a read. It is exact for cached or large batches, and otherwise an upper bound.
///
/// A plan never decides which records exist. If the log changes before the read, only the size is
/// out of date.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadPlan {
    pub(crate) next: Offset,
    below: Offset,
    bytes_max: usize,
    bytes: usize,
    /// An upper bound on the first batch, which is returned whatever the limit.
    first_bytes: usize,
    batches: usize,
    is_full: bool,
    exact: Option<ExactPart>,
}

/// The first batches of a plan, whose size is known to the byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExactPart {
    /// The first offset, at which an entry starts.
    pub from: Offset,
    /// The offset after the last entry.
    pub end: Offset,
    /// The size of the batches that have records.
    pub bytes: usize,
}

impl ReadPlan {
    /// Creates the plan of a read that has found nothing yet.
    pub fn new(from: Offset, below: Offset, bytes_max: usize) -> Self {
        Self {
            next: from,
            below,
            bytes_max,
            bytes: 0,
            first_bytes: 0,
            batches: 0,
            is_full: false,
            exact: None,
        }
    }

    /// Adds a block of batches that ends at offset `end`, and is stored outside the log.
    pub fn add_block(&mut self, end: Offset, bytes: usize, batches: usize) {
        self.add(Span { end, bytes, entries: batches });
    }

    pub(crate) fn add(&mut self, span: Span) {
        if span.end <= self.next || self.is_done() {
            return;
        }
        let start = std::mem::replace(&mut self.next, span.end);
        let is_first = self.first_bytes == 0;
        if is_first {
            self.first_bytes = span.bytes;
        }
        let room = self.bytes_max.saturating_sub(self.bytes);
        self.is_full = span.bytes > room;
        let taken = match (self.is_full, span.entries) {
            (false, _) => span.bytes,
            (true, 1) if is_first => span.bytes,
            (true, 1) => 0,
            (true, _) => room,
        };
        self.bytes += taken;
        if let Some(exact) = &mut self.exact
            && exact.end == start
            && span.end <= self.below
            && taken == span.bytes
        {
            (exact.end, exact.bytes) = (span.end, self.bytes);
        }
        self.batches += span.entries.min(taken / HEADER_BYTES);
    }

    /// Notes that the next span starts at the next offset, and so has no bytes that the read skips.
    pub(crate) fn start_exactly(&mut self) {
        if self.bytes == 0 && self.exact.is_none() {
            self.exact = Some(ExactPart { from: self.next, end: self.next, bytes: 0 });
        }
    }

    /// Returns the part of the read that ends at a boundary of the index, if it also starts at one.
    pub fn exact(&self) -> Option<ExactPart> {
        self.exact
    }

    /// Allows for a first batch of `bytes`.
    pub(crate) fn allow_first(&mut self, bytes: usize) {
        self.first_bytes = self.first_bytes.max(bytes);
    }

    /// Returns whether no further batch can be part of the read.
    pub fn is_done(&self) -> bool {
        self.is_full || self.next >= self.below
    }

    /// Returns whether the size limit ends the read before the end of its range.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// Returns the size of the batches.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the memory that the whole read needs.
    pub fn memory(&self) -> usize {
        (self.bytes + self.batches * BATCH_OVERHEAD_BYTES).max(self.memory_min())
    }

    /// Returns the memory without which the read cannot advance.
    pub fn memory_min(&self) -> usize {
        self.first_bytes + BATCH_OVERHEAD_BYTES
    }

    /// Returns the size limit of a read that may use `memory` bytes.
    pub fn bytes_within(&self, memory: usize) -> usize {
        let whole = self.memory();
        let bytes = self.bytes.saturating_mul(memory.min(whole)) / whole;
        // Allow at least `first_bytes`, because the first span is always read. For a pack, that is
        // much more than its first batch.
        bytes.max(self.first_bytes).min(self.bytes).min(self.bytes_max)
    }
}

/// How a read treats an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Skip,
    Take,
    Stop,
}

/// A read of batches in progress, with the rules of [`Log::read`](crate::Log::read).
#[derive(Debug)]
pub struct BatchRead {
    from: Offset,
    /// The first offset that is not collected yet.
    pub(crate) next: Offset,
    pub(crate) below: Offset,
    /// The remainder of the size limit.
    pub(crate) room: usize,
    /// The remainder of [`CACHED_READ_BYTES_MAX`], if the read must not wait for the disk.
    pub(crate) cached_room: Option<usize>,
    batches: Vec<Bytes>,
    /// The most recent batch in the current run of empty batches.
    last_empty: Option<Bytes>,
    is_stopped: bool,
}

impl BatchRead {
    pub(crate) fn new(from: Offset, below: Offset, bytes_max: usize) -> Self {
        Self {
            from,
            next: from,
            below,
            room: bytes_max,
            cached_room: None,
            batches: Vec::new(),
            last_empty: None,
            is_stopped: false,
        }
    }

    /// Creates a read that fails instead of waiting for the disk.
    pub(crate) fn cached(from: Offset, below: Offset, bytes_max: usize) -> Self {
        Self { cached_room: Some(CACHED_READ_BYTES_MAX), ..Self::new(from, below, bytes_max) }
    }

    pub(crate) fn may_wait(&self) -> bool {
        self.cached_room.is_none()
    }

    pub(crate) fn is_done(&self) -> bool {
        self.is_stopped || self.next >= self.below
    }

    pub(crate) fn stop(&mut self) {
        self.is_stopped = true;
    }

    /// Returns the number of collected batches that have records.
    pub(crate) fn count(&self) -> usize {
        self.batches.len()
    }

    /// Decides on an entry from its header alone, so that an unwanted payload is not read.
    pub(crate) fn verdict(&self, header: &Header) -> Verdict {
        if self.is_done() || header.next_offset() > self.below {
            Verdict::Stop
        } else if header.kind != EntryKind::Data || header.next_offset() <= self.next {
            Verdict::Skip
        } else if batch_bytes(header) > self.room && !self.batches.is_empty() {
            Verdict::Stop
        } else {
            Verdict::Take
        }
    }

    /// Passes the next entry to the read.
    pub(crate) fn offer(&mut self, StoredEntry { header, payload }: StoredEntry) {
        match self.verdict(&header) {
            Verdict::Skip => return,
            Verdict::Stop => return self.stop(),
            Verdict::Take => self.next = header.next_offset(),
        }
        if planted!(WrongCursor) && header.base_offset == self.from && self.from > Offset::ZERO {
            return;
        }
        if batch::is_empty(&payload) {
            self.last_empty = Some(payload);
        } else {
            self.room = self.room.saturating_sub(payload.len());
            self.last_empty = None;
            self.batches.push(payload);
        }
    }

    /// Copies the batches from number `first` on out of the buffer of `buffer_bytes` that they
    /// share, if they use little of it. A few survivors of compaction would otherwise keep many
    /// buffers in memory.
    pub(crate) fn release_buffer(&mut self, first: usize, buffer_bytes: usize) {
        let batches = self.batches.get_mut(first..).unwrap_or_default();
        let used: usize = batches.iter().map(|batch| batch.len() + BATCH_OVERHEAD_BYTES / 4).sum();
        if used < buffer_bytes / 4 * 3 {
            for batch in batches.iter_mut().chain(&mut self.last_empty) {
                *batch = Bytes::copy_from_slice(batch);
            }
        }
    }

    pub(crate) fn finish(mut self) -> Vec<Bytes> {
        self.batches.extend(self.last_empty);
        self.batches
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(bytes_max: usize, spans: &[(usize, usize)]) -> ReadPlan {
        let mut plan = ReadPlan::new(Offset::ZERO, Offset::new(3), bytes_max);
        for (end, (bytes, entries)) in (1..).zip(spans) {
            plan.add_block(Offset::new(end), *bytes, *entries);
        }
        plan
    }

    #[test]
    fn a_plan_covers_the_batches_that_fit_and_at_least_the_first() {
        for (case, spans, expected) in [
            ("nothing", vec![], (0, 0, false)),
            ("all fit", vec![(400, 1), (600, 3)], (1000, 400, false)),
            ("the range ends", vec![(100, 1); 5], (300, 100, false)),
            ("a later batch is too large", vec![(400, 1), (700, 1), (99, 1)], (400, 400, true)),
            ("the first batch is too large", vec![(5000, 1), (99, 1)], (5000, 5000, true)),
            ("it follows emptied batches", vec![(0, 90), (5000, 1)], (5000, 5000, true)),
            ("small batches fill the rest", vec![(400, 1), (5000, 9)], (1000, 400, true)),
            ("the first of a span is unknown", vec![(5000, 9)], (1000, 5000, true)),
        ] {
            let plan = plan(1000, &spans);
            assert_eq!((plan.bytes(), plan.first_bytes, plan.is_full()), expected, "{case}");
        }
    }

    #[test]
    fn less_memory_shortens_a_read_in_proportion() {
        let plan = plan(1 << 20, &[(1000, 10), (3000, 30)]);
        assert_eq!(plan.memory(), 4000 + 40 * BATCH_OVERHEAD_BYTES);
        assert_eq!(plan.bytes_within(usize::MAX), 4000);
        assert_eq!(plan.bytes_within(plan.memory() / 4), 1000);
    }

    #[test]
    fn the_exact_part_has_only_whole_spans_within_the_limits() {
        // Each span has ten offsets, in the given number of entries.
        for (case, spans, below, bytes_max, expected) in [
            ("all fit", vec![(100, 2), (100, 1)], 20, 200, (20, 200)),
            ("the limit is within a span", vec![(100, 2), (100, 2), (1, 1)], 30, 150, (10, 100)),
            ("the range ends within a span", vec![(100, 2), (100, 2)], 15, 900, (10, 100)),
            ("the first batch exceeds the limit", vec![(900, 1), (100, 1)], 20, 1, (10, 900)),
            ("the first span exceeds the limit", vec![(900, 2)], 10, 1, (0, 0)),
            ("emptied batches come first", vec![(0, 5), (100, 1)], 20, 900, (20, 100)),
        ] {
            let mut plan = ReadPlan::new(Offset::ZERO, Offset::new(below), bytes_max);
            plan.start_exactly();
            for (number, (bytes, entries)) in (1..).zip(spans) {
                plan.add(Span { end: Offset::new(10 * number), bytes, entries });
                // A later segment starts exactly, too.
                plan.start_exactly();
            }
            let exact = plan.exact().unwrap();
            assert_eq!((exact.end.get(), exact.bytes), expected, "{case}");
        }
    }
}
