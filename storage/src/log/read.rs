//! Reads of entries and headers. They are served from the tail cache if possible, and otherwise
//! from the engine, one segment at a time.
//!
//! Invariant: no read returns a byte of a payload whose checksum it has not verified. A batch
//! header has no checksum of its own, so the engine reads the whole batch for it.
//!
//! The log is not locked while the engine reads. The engine's entries below `tail.first` are always
//! current (see the diagram in `tail_cache`). If entries are removed during the read, the
//! generation changes, and the reader either starts over or returns what it has read so far.

use super::core::LogCore;
use super::tail_cache::CachedEntry;
use crate::engine::SegmentId;
use crate::engine::repair::{Condition, Found, intact_prefix};
use crate::waiting::wait_for_disk;
use crate::{EntryKind, Header, Index, Offset, StoredEntry, pack, planted};
use bytes::Bytes;
use protocol::batch::HEADER_BYTES;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The number of headers read at a time during a search.
const SEARCH_HEADERS: usize = 1024;
/// The number of headers read at a time when few batches are wanted, which commands may separate.
const SHORT_SEARCH_HEADERS: usize = 16;
/// The payload bytes that are verified at a time for their batch headers.
const VERIFIED_BYTES: usize = 64 << 10;

/// The kind and size limit of a read.
#[derive(Clone, Copy)]
enum LogReadMode {
    /// Entries with their payloads, up to this many payload bytes.
    Payloads(usize),
    /// Up to this many entries, with data payloads cut to the record batch header.
    Prefixes(usize),
    /// Up to this many entries, without their payloads.
    Headers(usize),
}

impl LogReadMode {
    fn with_limit(self, limit: usize) -> Self {
        match self {
            Self::Payloads(_) => Self::Payloads(limit),
            Self::Prefixes(_) => Self::Prefixes(limit),
            Self::Headers(_) => Self::Headers(limit),
        }
    }
}

/// Consecutive entries returned by a single read.
struct EntryChunk {
    entries: Vec<StoredEntry>,
    generation: u64,
}

impl LogCore {
    /// Returns the entries of `range` that the log contains, up to `bytes_max` payload bytes but at
    /// least one if there is any.
    pub(super) fn entries(
        &self,
        range: Range<Index>,
        bytes_max: usize,
    ) -> io::Result<Vec<StoredEntry>> {
        let mut entries: Vec<StoredEntry> = Vec::new();
        let mut remaining = bytes_max;
        let collect = |entry: StoredEntry| {
            if !entries.is_empty() && entry.payload.len() > remaining {
                return None;
            }
            remaining = remaining.saturating_sub(entry.payload.len());
            entries.push(entry);
            Some(remaining)
        };
        let outcome = self.walk(range, LogReadMode::Payloads(bytes_max), collect);
        intact_prefix(entries, outcome)
    }

    pub(super) fn scrub(&self, range: Range<Index>, bytes_max: usize) -> io::Result<Option<Index>> {
        if self.failure().is_some() {
            return Ok(None);
        }
        let inner = self.lock();
        let generation = inner.generation;
        let from = range.start.max(inner.first_index());
        // Scrub durable entries even if the tail cache has them, because an idle log stays in the
        // cache for as long as the node runs.
        let end = range.end.min(inner.watermarks.durable().max(inner.tail.first()));
        let Some(first) = inner.catalogue.segment_containing(from).filter(|_| from < end) else {
            return Ok(None);
        };
        let is_examined = inner.damage.hole_from(first).is_some_and(|hole| hole.segment == first);
        if let Some(hole) = inner.damage.hole_at(from) {
            return Ok(Some(hole.entries.end));
        }
        drop(inner);
        let present =
            if from == first && !is_examined { self.check_present(first) } else { Ok(()) };
        let read = present
            .and_then(|()| self.read_segment(first, from..end, LogReadMode::Payloads(bytes_max)));
        let read = match read {
            Ok(read) => read,
            Err(_removed) if self.lock().generation != generation => return Ok(Some(from)),
            Err(error) => return Err(self.record_read_failure(first, &error)),
        };
        let bytes = read.iter().map(|entry| u64::from(entry.header.payload_len)).sum();
        self.shared.totals.record_scrub(bytes);
        Ok(read.last().map(|last| last.header.position.index.next()))
    }

    /// Fails if a segment was deleted or cut short, or if its header is damaged. Reads notice none
    /// of that while the file is open.
    pub(super) fn check_present(&self, first: Index) -> io::Result<()> {
        let engine = &self.shared.engine;
        let segment = SegmentId { group: self.group(), first };
        let found = Arc::clone(engine).search(segment, first)?.next().transpose()?;
        if found.is_none_or(|it| it.condition == Condition::Intact)
            && !engine.has_lost_end(segment)?
        {
            return Ok(());
        }
        let message = format!("the segment that begins at index {first} is gone or damaged");
        Err(io::Error::new(io::ErrorKind::InvalidData, message))
    }

    pub(super) fn segment_ranges(&self) -> Vec<Range<Index>> {
        self.ranges_since(i64::MIN)
    }

    pub(super) fn prefixes(
        &self,
        range: Range<Index>,
        count_max: usize,
    ) -> io::Result<Vec<StoredEntry>> {
        self.collect(range, LogReadMode::Prefixes, count_max, |entry| entry)
    }

    pub(super) fn headers(&self, range: Range<Index>, count_max: usize) -> io::Result<Vec<Header>> {
        self.collect(range, LogReadMode::Headers, count_max, |entry| entry.header)
    }

    /// Returns a part of each of the first `count_max` entries of `range`, but of at least one.
    fn collect<T>(
        &self,
        range: Range<Index>,
        mode: fn(usize) -> LogReadMode,
        count_max: usize,
        part: fn(StoredEntry) -> T,
    ) -> io::Result<Vec<T>> {
        let mut parts = Vec::new();
        let count_max = count_max.max(1);
        self.walk(range, mode(count_max), |entry| {
            parts.push(part(entry));
            Some(count_max - parts.len()).filter(|remaining| *remaining > 0)
        })?;
        Ok(parts)
    }

    pub(super) fn header(&self, index: Index) -> io::Result<Option<Header>> {
        // Purges and leader epochs need only the position and the end offset.
        if let Some(hole) = self.lock().damage.hole_at(index) {
            return Ok(Some(hole.header.unwrap_or_else(|| hole.stand_in(index).header)));
        }
        let chunk = self.read_chunk(index..index.next(), LogReadMode::Headers(1))?;
        Ok(chunk.entries.first().map(|entry| entry.header))
    }

    pub(super) fn next_offset_after(&self, index: Index) -> io::Result<Offset> {
        let purged = self.lock().purged;
        match purged.filter(|purged| index <= purged.position.index) {
            Some(purged) => Ok(purged.next_offset),
            None => Ok(self.require_header(index)?.next_offset()),
        }
    }

    /// Reads the headers of data entries that overlap `from..below`, and ignores packs.
    pub(super) fn entry_batch_headers(
        &self,
        from: Offset,
        below: Offset,
        count_max: usize,
    ) -> io::Result<Vec<StoredEntry>> {
        loop {
            let generation = self.lock().generation;
            let mut entries = Vec::new();
            if let Some(start) = self.find_offset(from)? {
                // Each batch has at least one offset, so a short range does not read far beyond its
                // end.
                let offsets = usize::try_from(below.get().saturating_sub(from.get()));
                let chunk =
                    offsets.unwrap_or(usize::MAX).clamp(SHORT_SEARCH_HEADERS, SEARCH_HEADERS);
                // The first entry holds a single offset, so nothing is read ahead for it.
                let chunk = if offsets == Ok(1) { 1 } else { chunk };
                let end = self.lock().next_index();
                let outcome = self.walk(start..end, LogReadMode::Prefixes(chunk), |entry| {
                    let header = entry.header;
                    if header.kind == EntryKind::Data && header.base_offset < below {
                        entries.push(entry);
                    }
                    (header.next_offset() < below && entries.len() < count_max).then_some(chunk)
                });
                entries = intact_prefix(entries, outcome)?;
            }
            if self.lock().generation == generation {
                return Ok(entries);
            }
        }
    }

    /// Searches the data entries, and ignores packs.
    pub(super) fn find_entry_timestamp(
        &self,
        timestamp: i64,
        from: Offset,
    ) -> io::Result<Option<Header>> {
        for range in self.ranges_since(timestamp) {
            let mut found = None;
            // The first entry usually matches, so nothing is read ahead for it.
            let start = self.skip_earlier(&range, timestamp);
            self.walk(start..range.end, LogReadMode::Headers(1), |entry| {
                let header = entry.header;
                let is_match = header.max_timestamp >= timestamp && header.next_offset() > from;
                if header.kind == EntryKind::Data && is_match {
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

    /// Returns an index before which all timestamps of a segment's `range` are below `timestamp`.
    fn skip_earlier(&self, range: &Range<Index>, timestamp: i64) -> Index {
        let inner = self.lock();
        let generation = inner.generation;
        // Stop at the tail cache, because the engine's entries may be outdated from there on. Stop
        // at a hole too, because a lookup must not pass one without an error.
        let mut below = range.end.min(inner.tail.first());
        if let Some(hole) = inner.damage.hole_from(range.start) {
            below = below.min(hole.entries.start);
        }
        drop(inner);
        if below <= range.start {
            return range.start;
        }
        let segment = SegmentId { group: self.group(), first: range.start };
        let start = wait_for_disk(|| self.shared.engine.skip_earlier(segment, below, timestamp));
        if self.lock().generation == generation { start.min(below) } else { range.start }
    }

    /// Returns the index ranges of the segments that contain a timestamp at or above `timestamp`.
    fn ranges_since(&self, timestamp: i64) -> Vec<Range<Index>> {
        let inner = self.lock();
        let sealed = inner.catalogue.sealed.iter();
        let mut ranges: Vec<Range<Index>> = sealed
            .filter(|sealed| sealed.max_timestamp >= timestamp)
            .map(|sealed| sealed.first..sealed.end.position.index.next())
            .collect();
        if let Some(active) = &inner.catalogue.active
            && active.max_timestamp >= timestamp
        {
            ranges.push(active.first..inner.next_index());
        }
        ranges
    }

    /// Passes the entries of `range` to `visit` until it returns `None`, the range ends, or entries
    /// are removed from the log. `visit` returns its remaining byte or entry budget.
    fn walk(
        &self,
        range: Range<Index>,
        mut mode: LogReadMode,
        mut visit: impl FnMut(StoredEntry) -> Option<usize>,
    ) -> io::Result<()> {
        let mut from = range.start;
        let mut generation = None;
        while from < range.end {
            let chunk = self.read_chunk(from..range.end, mode)?;
            if *generation.get_or_insert(chunk.generation) != chunk.generation {
                return Ok(());
            }
            let Some(last) = chunk.entries.last() else { return Ok(()) };
            from = last.header.position.index.next();
            for entry in chunk.entries {
                let Some(remaining) = visit(entry) else { return Ok(()) };
                mode = mode.with_limit(remaining);
            }
        }
        Ok(())
    }

    /// Reads the first entries of `range` from a single source, either the tail cache or one
    /// segment. The result is empty if the log has no entries in the range.
    fn read_chunk(&self, range: Range<Index>, mode: LogReadMode) -> io::Result<EntryChunk> {
        loop {
            let inner = self.lock();
            let generation = inner.generation;
            let from = range.start.max(inner.first_index());
            let end = range.end.min(inner.next_index());
            if from >= end {
                return Ok(EntryChunk { entries: Vec::new(), generation });
            }
            if from >= inner.tail.first() {
                let entries = collect_cached(inner.tail.iter_from(from), end, mode);
                return Ok(EntryChunk { entries, generation });
            }
            let mut below = end.min(inner.tail.first());
            match inner.damage.hole_from(from) {
                Some(hole) if from < hole.entries.start => below = below.min(hole.entries.start),
                Some(hole)
                    if planted!(AppliedPastHole) && matches!(mode, LogReadMode::Prefixes(_)) =>
                {
                    return Ok(EntryChunk { entries: vec![hole.stand_in(from)], generation });
                }
                Some(hole) => {
                    let hole = hole.clone();
                    drop(inner);
                    return Err(self.hole_error(&hole));
                }
                None => {}
            }
            let segment_first = inner.catalogue.segment_containing(from);
            drop(inner);
            let first = segment_first.expect("the catalogue covers every entry of the log");
            match self.read_segment(first, from..below, mode) {
                Ok(entries) => return Ok(EntryChunk { entries, generation }),
                Err(_removed) if self.lock().generation != generation => {}
                Err(error) => return Err(self.record_read_failure(first, &error)),
            }
        }
    }

    /// Reads at least one of `entries` from the segment that begins at `first`.
    fn read_segment(
        &self,
        first: Index,
        entries: Range<Index>,
        mode: LogReadMode,
    ) -> io::Result<Vec<StoredEntry>> {
        let segment = SegmentId { group: self.group(), first };
        let from = entries.start;
        let mut read = wait_for_disk(|| {
            let engine = self.shared.engine.as_ref();
            match mode {
                LogReadMode::Payloads(bytes) => engine.read(segment, from, bytes),
                LogReadMode::Prefixes(_) if planted!(HeadersUnverified) => {
                    let found = Arc::clone(&self.shared.engine).search(segment, from)?;
                    let entry = |Found { header, payload, .. }| StoredEntry { header, payload };
                    found.take(1).map(|found| found.map(entry).map(copy_prefix)).collect()
                }
                LogReadMode::Prefixes(count) => {
                    let is_single = count == 1 || entries.end == from.next();
                    let bytes = if is_single { 1 } else { VERIFIED_BYTES };
                    let read = engine.read(segment, from, bytes)?;
                    Ok(read.into_iter().take(count).map(copy_prefix).collect())
                }
                LogReadMode::Headers(count) => {
                    let without_payload = |header| StoredEntry { header, payload: Bytes::new() };
                    Ok(engine
                        .headers(segment, from, count)?
                        .into_iter()
                        .map(without_payload)
                        .collect())
                }
            }
        })?;
        read.retain(|entry| entry.header.position.index < entries.end);
        if read.is_empty() {
            let message = format!("no entry {from} in the segment that begins at {first}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        Ok(read)
    }
}

/// Cuts an entry as [`LogReadMode::Prefixes`] does. The copy releases the buffer of the read.
fn copy_prefix(StoredEntry { header, mut payload }: StoredEntry) -> StoredEntry {
    if pack::is_cut_in_prefixes(&header) {
        payload.truncate(HEADER_BYTES);
    }
    StoredEntry { header, payload: Bytes::copy_from_slice(&payload) }
}

/// Collects the requested entries from the tail cache. Payloads are shared, not copied.
fn collect_cached<'a>(
    tail: impl Iterator<Item = &'a CachedEntry>,
    end: Index,
    mode: LogReadMode,
) -> Vec<StoredEntry> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    for cached in tail.take_while(|cached| cached.header.position.index < end) {
        bytes += cached.payload.len();
        let is_over_limit = match mode {
            LogReadMode::Payloads(limit) => bytes > limit,
            LogReadMode::Prefixes(limit) | LogReadMode::Headers(limit) => entries.len() >= limit,
        };
        if is_over_limit && !entries.is_empty() {
            break;
        }
        let mut entry = StoredEntry::from(cached.clone());
        if matches!(mode, LogReadMode::Prefixes(_)) && pack::is_cut_in_prefixes(&entry.header) {
            entry.payload.truncate(HEADER_BYTES);
        }
        entries.push(entry);
    }
    entries
}
