//! The read path. Reads are served from the tail cache if possible, and otherwise from the engine, one segment at a
//! time.
//!
//! The log is not locked while the engine reads. The engine's entries below `tail.first` are always current (see the
//! diagram in `tail_cache`). If entries are removed during the read, the generation changes, and the reader either
//! starts over or returns what it has read so far.

use super::core::LogCore;
use super::tail_cache::CachedEntry;
use crate::engine::SegmentId;
use crate::{EntryKind, Header, Index, Offset, StoredEntry, planted};
use bytes::Bytes;
use protocol::batch::{self, HEADER_BYTES};
use std::io;
use std::ops::Range;

/// The number of headers read at a time during a search.
const SEARCH_HEADERS: usize = 1024;
/// The maximum number of consumer read positions cached per log.
const CURSORS_MAX: usize = 32;

/// The kind and size limit of a read.
#[derive(Clone, Copy)]
enum LogReadMode {
    /// Entries with their payloads, up to this many payload bytes.
    Payloads(usize),
    /// Entries with their payloads, up to this many payload bytes, with the base offset and leader epoch set in data
    /// payloads.
    Batches(usize),
    /// Up to this many entries, with data payloads cut to the record batch header.
    Headers(usize),
}

/// Consecutive entries returned by a single read.
struct EntryChunk {
    entries: Vec<StoredEntry>,
    generation: u64,
}

impl LogCore {
    /// Returns the entries of `range` that the log contains, up to `bytes_max` payload bytes but at least one if there
    /// is any.
    pub(super) fn entries(
        &self,
        range: Range<Index>,
        bytes_max: usize,
    ) -> io::Result<Vec<StoredEntry>> {
        let mut found: Vec<StoredEntry> = Vec::new();
        let mut left = bytes_max;
        let all = |entry: StoredEntry| {
            if !found.is_empty() && entry.payload.len() > left {
                return None;
            }
            left = left.saturating_sub(entry.payload.len());
            found.push(entry);
            Some(left)
        };
        self.walk(range, LogReadMode::Payloads(bytes_max), all)?;
        Ok(found)
    }

    pub(super) fn scrub(&self, range: Range<Index>, bytes_max: usize) -> io::Result<Option<Index>> {
        if self.failure().is_some() {
            return Ok(None);
        }
        let end = range.end.min(self.lock().tail.first());
        let read = self.entries(range.start..end, bytes_max)?;
        let bytes = read.iter().map(|entry| u64::from(entry.header.payload_len)).sum();
        self.backing.totals.scrubbed(bytes);
        Ok(read.last().map(|last| last.header.position.index.next()))
    }

    pub(super) fn segment_ranges(&self) -> Vec<Range<Index>> {
        self.stretches_with(i64::MIN)
    }

    pub(super) fn headers(
        &self,
        range: Range<Index>,
        count_max: usize,
    ) -> io::Result<Vec<StoredEntry>> {
        let mut found = Vec::new();
        let count_max = count_max.max(1);
        let all = |entry: StoredEntry| {
            found.push(entry);
            Some(count_max - found.len()).filter(|left| *left > 0)
        };
        self.walk(range, LogReadMode::Headers(count_max), all)?;
        Ok(found)
    }

    pub(super) fn header(&self, index: Index) -> io::Result<Option<Header>> {
        let piece = self.piece(index..index.next(), LogReadMode::Headers(1))?;
        Ok(piece.entries.first().map(|entry| entry.header))
    }

    pub(super) fn next_offset_after(&self, index: Index) -> io::Result<Offset> {
        let purged = self.lock().purged;
        match purged.filter(|purged| index <= purged.position.index) {
            Some(purged) => Ok(purged.next_offset),
            None => Ok(self.must_have(index)?.next_offset()),
        }
    }

    pub(super) fn read(
        &self,
        from: Offset,
        below: Offset,
        bytes_max: usize,
    ) -> io::Result<Vec<Bytes>> {
        let Some(start) = self.find_offset(from)? else { return Ok(Vec::new()) };
        let mut batches: Vec<Bytes> = Vec::new();
        let mut left = bytes_max;
        let mut stopped = None;
        // The most recent batch in the current run of empty batches.
        let mut passed = None;
        let end = self.lock().next();
        self.walk(start..end, LogReadMode::Batches(bytes_max), |entry| {
            let header = entry.header;
            if header.next_offset() > below {
                return None;
            }
            if header.kind != EntryKind::Data || header.next_offset() <= from {
                return Some(left);
            }
            let before = stopped;
            stopped = Some((header.next_offset(), header.position.index.next()));
            if batch::is_empty(&entry.payload) {
                passed = Some(entry.payload);
                return Some(left);
            }
            if !batches.is_empty() && entry.payload.len() > left {
                stopped = before;
                return None;
            }
            left = left.saturating_sub(entry.payload.len());
            passed = None;
            batches.push(entry.payload);
            Some(left)
        })?;
        batches.extend(passed);
        if let Some((offset, index)) = stopped {
            let index = if planted!(WrongCursor) { index.next() } else { index };
            self.remember(from, (offset, index));
        }
        Ok(batches)
    }

    pub(super) fn find_timestamp(
        &self,
        timestamp: i64,
        from: Offset,
    ) -> io::Result<Option<Header>> {
        for range in self.stretches_with(timestamp) {
            let mut found = None;
            self.walk(range, LogReadMode::Headers(SEARCH_HEADERS), |entry| {
                let header = entry.header;
                let is_in_time = header.max_timestamp >= timestamp && header.next_offset() > from;
                if header.kind == EntryKind::Data && is_in_time {
                    found = Some(header);
                    return None;
                }
                Some(SEARCH_HEADERS)
            })?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// Returns the index ranges of the segments that contain a timestamp at or above `timestamp`.
    fn stretches_with(&self, timestamp: i64) -> Vec<Range<Index>> {
        let inner = self.lock();
        let sealed = inner.catalogue.sealed.iter();
        let mut stretches: Vec<Range<Index>> = sealed
            .filter(|sealed| sealed.max_timestamp >= timestamp)
            .map(|sealed| sealed.first..sealed.end.position.index.next())
            .collect();
        if let Some(active) = &inner.catalogue.active
            && active.max_timestamp >= timestamp
        {
            stretches.push(active.first..inner.next());
        }
        stretches
    }

    /// Returns the index of the first entry that ends after `offset`, if the log contains that offset.
    fn find_offset(&self, offset: Offset) -> io::Result<Option<Index>> {
        let (mut low, mut high) = {
            let inner = self.lock();
            if offset < inner.begin_offset() || offset >= inner.next_offset {
                return Ok(None);
            }
            if let Some((_, index)) = inner.cursors.iter().find(|(at, _)| *at == offset) {
                return Ok(Some(*index));
            }
            let tail = inner.tail.get(inner.tail.first());
            if tail.is_some_and(|cached| cached.header.base_offset <= offset) {
                return Ok(inner.tail.find_offset(offset));
            }
            match (inner.catalogue.holding_offset(offset), &inner.catalogue.active) {
                (Some(sealed), _) => (sealed.first.max(inner.begin()), sealed.end.position.index),
                (None, Some(active)) => (active.first.max(inner.begin()), inner.next()),
                (None, None) => return Ok(None),
            }
        };
        while low < high {
            let middle = Index::new(low.get() + (high.get() - low.get()) / 2);
            match self.header(middle)? {
                Some(header) if header.next_offset() <= offset => low = middle.next(),
                Some(_) => high = middle,
                // The log changed during the search, and the entry with this offset was removed.
                None => return Ok(None),
            }
        }
        Ok(Some(low))
    }

    /// Caches the position at which a consumer stopped reading, replacing the cursor that it read from.
    fn remember(&self, from: Offset, stopped: (Offset, Index)) {
        let mut inner = self.lock();
        if stopped.1 < inner.begin() || stopped.1 > inner.next() {
            return;
        }
        inner.cursors.retain(|(at, _)| *at != from && *at != stopped.0);
        if inner.cursors.len() == CURSORS_MAX {
            inner.cursors.pop_front();
        }
        inner.cursors.push_back(stopped);
    }

    /// Passes the entries of `range` to `take` until it returns `None`, the range ends, or entries are removed from the
    /// log. `take` returns its remaining byte or entry budget.
    fn walk(
        &self,
        range: Range<Index>,
        mut want: LogReadMode,
        mut take: impl FnMut(StoredEntry) -> Option<usize>,
    ) -> io::Result<()> {
        let mut from = range.start;
        let mut generation = None;
        while from < range.end {
            let piece = self.piece(from..range.end, want)?;
            if *generation.get_or_insert(piece.generation) != piece.generation {
                return Ok(());
            }
            let Some(last) = piece.entries.last() else { return Ok(()) };
            from = last.header.position.index.next();
            for entry in piece.entries {
                let Some(left) = take(entry) else { return Ok(()) };
                want = match want {
                    LogReadMode::Payloads(_) => LogReadMode::Payloads(left),
                    LogReadMode::Batches(_) => LogReadMode::Batches(left),
                    LogReadMode::Headers(_) => LogReadMode::Headers(left),
                };
            }
        }
        Ok(())
    }

    /// Reads the first entries of `range` from a single source, either the tail cache or one segment. The result is
    /// empty if the log has no entries in the range.
    fn piece(&self, range: Range<Index>, want: LogReadMode) -> io::Result<EntryChunk> {
        loop {
            let inner = self.lock();
            let generation = inner.generation;
            let from = range.start.max(inner.begin());
            let end = range.end.min(inner.next());
            if from >= end {
                return Ok(EntryChunk { entries: Vec::new(), generation });
            }
            if from >= inner.tail.first() {
                let cached = take_cached(inner.tail.from(from), end, want);
                drop(inner);
                return Ok(EntryChunk { entries: self.hand_out(cached, want), generation });
            }
            let below = end.min(inner.tail.first());
            let holding = inner.catalogue.holding(from);
            drop(inner);
            let first = holding.expect("the catalogue covers every entry of the log");
            let outcome = self.piece_of(SegmentId { group: self.group(), first }, from, want);
            let unchanged = self.lock().generation == generation;
            match outcome {
                Ok(mut entries) => {
                    entries.retain(|entry| entry.header.position.index < below);
                    if !entries.is_empty() {
                        return Ok(EntryChunk { entries, generation });
                    }
                    if unchanged {
                        let why = format!("no entry {from} in the segment that begins at {first}");
                        let error = io::Error::new(io::ErrorKind::InvalidData, why);
                        return Err(self.cannot_read(first, &error));
                    }
                }
                Err(error) if unchanged => return Err(self.cannot_read(first, &error)),
                Err(_gone_meanwhile) => {}
            }
        }
    }

    fn piece_of(
        &self,
        segment: SegmentId,
        from: Index,
        want: LogReadMode,
    ) -> io::Result<Vec<StoredEntry>> {
        let engine = self.backing.engine.as_ref();
        match want {
            LogReadMode::Payloads(bytes) | LogReadMode::Batches(bytes) => {
                engine.read(segment, from, bytes)
            }
            LogReadMode::Headers(count) => engine.headers(segment, from, count),
        }
    }

    /// Converts cached entries to the requested form. If a payload must be copied to set its base offset and leader
    /// epoch, the copy is cached for later readers.
    fn hand_out(&self, cached: Vec<CachedEntry>, want: LogReadMode) -> Vec<StoredEntry> {
        let mut entries = Vec::with_capacity(cached.len());
        for cached in cached {
            entries.push(match want {
                LogReadMode::Headers(_) if cached.header.kind == EntryKind::Data => {
                    let CachedEntry { header, mut payload, .. } = cached;
                    payload.truncate(HEADER_BYTES);
                    StoredEntry { header, payload }
                }
                LogReadMode::Batches(_) if !cached.stamped => {
                    let stamped = cached.into_stamped();
                    self.lock().tail.keep_stamped(&stamped);
                    stamped.into()
                }
                LogReadMode::Headers(_) | LogReadMode::Payloads(_) | LogReadMode::Batches(_) => {
                    cached.into()
                }
            });
        }
        entries
    }
}

/// Collects the requested entries from the tail cache. Payloads are shared, not copied.
fn take_cached<'a>(
    tail: impl Iterator<Item = &'a CachedEntry>,
    end: Index,
    want: LogReadMode,
) -> Vec<CachedEntry> {
    let mut taken: Vec<CachedEntry> = Vec::new();
    let mut bytes = 0;
    for cached in tail.take_while(|cached| cached.header.position.index < end) {
        bytes += cached.payload.len();
        let enough = match want {
            LogReadMode::Payloads(most) | LogReadMode::Batches(most) => bytes > most,
            LogReadMode::Headers(most) => taken.len() >= most,
        };
        if enough && !taken.is_empty() {
            break;
        }
        taken.push(cached.clone());
    }
    taken
}
