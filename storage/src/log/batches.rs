//! Plans and reads the batches of data entries by their offsets. Packs are ignored here.
//!
//! As in `read`, the log is not locked while the engine works. A failure counts as damage only if
//! no entries were removed meanwhile.

use super::core::{Inner, LogCore};
use super::tail_cache::CachedEntry;
use crate::engine::SegmentId;
use crate::engine::batches::{BatchRead, ReadPlan, Span, Verdict, batch_bytes};
use crate::hole::Hole;
use crate::{Index, Offset};
use std::io;
use std::ops::Range;

/// The place of the entry that contains an offset.
enum Source {
    Tail(Index),
    /// A segment, with those of its entries that the engine must serve.
    Segment(SegmentId, Range<Index>),
    Hole(Hole),
}

impl LogCore {
    /// Extends a plan as far as possible without I/O. Returns whether it is complete.
    pub(super) fn plan_from_memory(&self, plan: &mut ReadPlan) -> bool {
        while !plan.is_done() {
            let from = plan.next;
            let inner = self.lock();
            match self.source_of(&inner, from) {
                None | Some(Source::Hole(_)) => break,
                Some(Source::Tail(index)) => {
                    for cached in inner.tail.iter_from(index) {
                        plan.add(Span::of(&cached.header));
                        if plan.is_done() {
                            break;
                        }
                    }
                }
                Some(Source::Segment(segment, _)) => {
                    drop(inner);
                    self.shared.engine.plan_from_memory(segment, plan);
                }
            }
            if plan.next == from {
                return false;
            }
        }
        true
    }

    /// Completes a plan. It ends early at a segment that cannot be read, which the read reports.
    pub(super) fn plan_entries(&self, plan: &mut ReadPlan) {
        while !self.plan_from_memory(plan) {
            let from = plan.next;
            let source = self.source_of(&self.lock(), from);
            let Some(Source::Segment(segment, entries)) = source else { return };
            if self.shared.engine.plan(segment, entries, plan).is_err() || plan.next == from {
                return;
            }
        }
    }

    /// Continues a read until it is done, the log ends, or entries are removed from the log.
    pub(super) fn read_entries(&self, read: &mut BatchRead) -> io::Result<()> {
        let start = read.next;
        let mut generation = None;
        while !read.is_done() {
            let from = read.next;
            let inner = self.lock();
            let has_changed = generation.replace(inner.generation) != Some(inner.generation);
            if has_changed && from > start {
                break;
            }
            match self.source_of(&inner, from) {
                None => break,
                Some(Source::Tail(index)) => {
                    let cached = select_cached(inner.tail.iter_from(index), read);
                    drop(inner);
                    for entry in cached {
                        read.offer(self.stamp(entry).into());
                    }
                    break;
                }
                Some(Source::Hole(hole)) => {
                    drop(inner);
                    return Err(self.hole_error(&hole));
                }
                Some(Source::Segment(segment, entries)) => {
                    drop(inner);
                    let mut outcome = if read.may_wait() {
                        self.shared.engine.read_batches(segment, entries, read)
                    } else {
                        self.shared.engine.read_cached_batches(segment, entries, read)
                    };
                    if outcome.is_ok() && read.next == from && !read.is_done() {
                        outcome = Err(missing_offset(from, segment));
                    }
                    let Err(error) = outcome else { continue };
                    if !read.may_wait() {
                        // The caller falls back to a blocking read, which records any damage.
                        return Err(error);
                    }
                    if generation == Some(self.lock().generation) {
                        return Err(self.record_read_failure(segment.first, &error));
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the index of the entry that contains `offset`, if the log does.
    pub(super) fn find_offset(&self, offset: Offset) -> io::Result<Option<Index>> {
        loop {
            let inner = self.lock();
            let generation = inner.generation;
            let (segment, entries) = match self.source_of(&inner, offset) {
                None => return Ok(None),
                Some(Source::Tail(index)) => return Ok(Some(index)),
                Some(Source::Hole(hole)) => return Ok(Some(hole.entries.start)),
                Some(Source::Segment(segment, entries)) => (segment, entries),
            };
            drop(inner);
            let error = match self.shared.engine.find(segment, entries.clone(), offset) {
                Ok(index) if entries.contains(&index) => return Ok(Some(index)),
                Ok(_) => missing_offset(offset, segment),
                Err(error) => error,
            };
            if self.lock().generation == generation {
                return Err(self.record_read_failure(segment.first, &error));
            }
        }
    }

    fn source_of(&self, inner: &Inner, offset: Offset) -> Option<Source> {
        if offset < inner.first_offset() || offset >= inner.next_offset {
            return None;
        }
        let tail_first = inner.tail.first();
        if inner.tail.get(tail_first).is_some_and(|cached| cached.header.base_offset <= offset) {
            return inner.tail.find_offset(offset).map(Source::Tail);
        }
        let (first, end) = match inner.catalogue.sealed_containing_offset(offset) {
            Some(sealed) => (sealed.first, sealed.end.position.index.next().min(tail_first)),
            None => (inner.catalogue.active.as_ref()?.first, tail_first),
        };
        let segment = SegmentId { group: self.group(), first };
        let intact = inner.damage.around(offset, first.max(inner.first_index())..end);
        Some(intact.map_or_else(Source::Hole, |entries| Source::Segment(segment, entries)))
    }

    /// Sets the base offset and leader epoch of a cached batch. If that takes a copy, the copy is
    /// cached for later readers.
    fn stamp(&self, cached: CachedEntry) -> CachedEntry {
        if cached.stamped {
            return cached;
        }
        let stamped = cached.into_stamped();
        self.lock().tail.store_stamped(&stamped);
        stamped
    }
}

/// Returns the cached entries that a read takes. Payloads are shared, not copied.
fn select_cached<'a>(
    tail: impl Iterator<Item = &'a CachedEntry>,
    read: &BatchRead,
) -> Vec<CachedEntry> {
    let mut selected = Vec::new();
    let mut bytes = 0;
    for cached in tail.take_while(|cached| cached.header.base_offset < read.below) {
        let added = batch_bytes(&cached.header);
        let is_full = bytes > 0 && added > read.room.saturating_sub(bytes);
        match read.verdict(&cached.header) {
            Verdict::Skip => {}
            Verdict::Take if !is_full => {
                bytes += added;
                selected.push(cached.clone());
            }
            Verdict::Take | Verdict::Stop => break,
        }
    }
    selected
}

fn missing_offset(offset: Offset, segment: SegmentId) -> io::Error {
    let message = format!("no offset {offset} in the segment that begins at {}", segment.first);
    io::Error::new(io::ErrorKind::InvalidData, message)
}
