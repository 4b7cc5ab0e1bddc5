//! Replaces the batches of a sealed segment, which is how compaction modifies a log.
//!
//! Invariants: indexes, terms and offsets do not change. Only sealed segments are rewritten, one
//! whole segment at a time. No commit thread is involved, because a sealed segment is durable
//! and receives no appends, and the engine handles a concurrent removal.

use super::catalogue::SealedSegmentMeta;
use super::core::LogCore;
use super::packed::as_entry;
use crate::engine::segment::frame_bytes;
use crate::engine::{Frame, SegmentId};
use crate::pack::{self, PackIndex};
use crate::{EntryKind, Index, StoredEntry};
use bytes::Bytes;
use protocol::batch::{self, RecordBatch};
use std::cmp::Ordering;
use std::io;

/// The number of payload bytes that are read and passed to the engine at a time.
const CHUNK_BYTES: usize = 1 << 20;

type EntryRewriter<'a> = &'a mut dyn FnMut(&StoredEntry) -> io::Result<Option<Bytes>>;

/// The batches of a segment that a rewrite edits.
#[derive(Clone, Copy)]
pub(super) enum Rewritten<'a> {
    /// Those in data entries.
    Data,
    /// Those in the packs of this index.
    Packs(&'a PackIndex),
}

/// A sequential pass over a segment.
struct SegmentPass<'a> {
    core: &'a LogCore,
    segment: SegmentId,
    /// The index of the segment's last entry.
    last: Index,
    /// The index of the next entry to read.
    next: Index,
}

impl LogCore {
    pub(super) fn rewrite(
        &self,
        end: Index,
        rewritten: Rewritten<'_>,
        edit: EntryRewriter<'_>,
    ) -> io::Result<u64> {
        let edit = &mut |entry: &StoredEntry| match rewritten {
            Rewritten::Data if entry.header.kind == EntryKind::Data => edit(entry),
            Rewritten::Packs(packs) if is_listed(packs, entry) => edit_pack(entry, edit),
            Rewritten::Data | Rewritten::Packs(_) => Ok(None),
        };
        self.check()?;
        let Some(sealed) = self.sealed_at(end) else { return Ok(0) };
        self.rewrite_sealed(&sealed, edit).or_else(|error| match self.sealed_at(end) {
            Some(_) => Err(self.record_read_failure(sealed.first, &error)),
            // The segment was removed during the rewrite.
            None => Ok(0),
        })
    }

    /// Returns the sealed segment that ends at `end`, if a commit thread has made it durable.
    fn sealed_at(&self, end: Index) -> Option<SealedSegmentMeta> {
        let mut inner = self.lock();
        let is_durable = end < inner.watermarks.durable();
        inner.catalogue.sealed_at(end).filter(|_| is_durable).cloned()
    }

    fn rewrite_sealed(
        &self,
        sealed: &SealedSegmentMeta,
        edit: EntryRewriter<'_>,
    ) -> io::Result<u64> {
        let segment = SegmentId { group: self.group(), first: sealed.first };
        let last = sealed.end.position.index;
        let new_pass = || SegmentPass { core: self, segment, last, next: sealed.first };
        // Most segments do not change again after their first compaction, so write nothing until an
        // entry changes.
        let Some((changed, replacement)) = new_pass().first_change(edit)? else { return Ok(0) };
        self.lock().end_plain_batches(sealed.end.next_offset);
        let mut replacement = Some(replacement);
        let mut pass = new_pass();
        let mut bytes = 0;
        let mut batch_bytes = 0;
        let mut max_timestamp = -1;
        self.shared.engine.replace(segment, &mut || {
            let mut frames = Vec::new();
            for entry in pass.next_chunk()? {
                let edited = match entry.header.position.index.cmp(&changed) {
                    Ordering::Less => None,
                    Ordering::Equal => replacement.take(),
                    Ordering::Greater => edit(&entry)?,
                };
                let frame = rewritten_frame(entry, edited)?;
                bytes += frame_bytes(frame.header.payload_len);
                if frame.header.kind == EntryKind::Data {
                    batch_bytes += frame_bytes(frame.header.payload_len);
                }
                max_timestamp = frame.header.max_timestamp.max(max_timestamp);
                frames.push(frame);
            }
            Ok(frames)
        })?;
        let batch_bytes = Some(batch_bytes);
        self.record_rewrite(&SealedSegmentMeta {
            max_timestamp,
            bytes,
            batch_bytes,
            ..sealed.clone()
        })?;
        Ok(sealed.bytes.saturating_sub(bytes))
    }

    /// Updates the catalogue after a segment was rewritten, and evicts its stale entries from the
    /// tail cache.
    pub(super) fn record_rewrite(&self, updated: &SealedSegmentMeta) -> io::Result<()> {
        let _rows = self.lock_rows();
        let mut inner = self.lock();
        let last = updated.end.position.index;
        let below = last.next().min(inner.watermarks.written());
        inner.tail.evict(below);
        let current = inner.catalogue.sealed_at(last).filter(|sealed| sealed.end == updated.end);
        let Some(current) = current.filter(|_| self.failure().is_none()) else { return Ok(()) };
        *current = updated.clone();
        drop(inner);
        self.record_sealed(updated)
    }
}

impl SegmentPass<'_> {
    /// Reads the next entries. The result is empty at the end of the segment.
    fn next_chunk(&mut self) -> io::Result<Vec<StoredEntry>> {
        if self.next > self.last {
            return Ok(Vec::new());
        }
        let engine = self.core.shared.engine.as_ref();
        let mut entries = engine.read(self.segment, self.next, CHUNK_BYTES)?;
        entries.retain(|entry| entry.header.position.index <= self.last);
        let Some(last_read) = entries.last() else {
            let message = format!("no entry {} in segment {}", self.next, self.segment.first);
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        };
        self.next = last_read.header.position.index.next();
        Ok(entries)
    }

    /// Returns the index and replacement of the first entry that `edit` changes.
    fn first_change(mut self, edit: EntryRewriter<'_>) -> io::Result<Option<(Index, Bytes)>> {
        loop {
            let entries = self.next_chunk()?;
            if entries.is_empty() {
                return Ok(None);
            }
            for entry in &entries {
                if let Some(edited) = edit(entry)? {
                    return Ok(Some((entry.header.position.index, edited)));
                }
            }
        }
    }
}

fn is_listed(packs: &PackIndex, entry: &StoredEntry) -> bool {
    packs.packs().binary_search_by_key(&entry.header.position.index, |pack| pack.index).is_ok()
}

/// Edits the batches of a pack, and returns its new payload if any of them changed.
fn edit_pack(entry: &StoredEntry, edit: EntryRewriter<'_>) -> io::Result<Option<Bytes>> {
    let mut batches = Vec::new();
    let mut is_changed = false;
    for batch in pack::decode(&entry.payload)? {
        // Only the last batch of a pack stays without records.
        batches.pop_if(|previous: &mut RecordBatch| previous.record_count() == 0);
        let Some(edited) = edit(&as_entry(entry.header.position, batch.clone()))? else {
            batches.push(batch);
            continue;
        };
        let edited = RecordBatch::stored(edited).map_err(io::Error::other)?;
        if (edited.base_offset(), edited.span()) != (batch.base_offset(), batch.span()) {
            let message =
                format!("the replacement of batch {} has other offsets", batch.base_offset());
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        batches.push(edited);
        is_changed = true;
    }
    Ok(is_changed.then(|| pack::encode(&batches)))
}

/// Builds the frame for a rewritten entry. Its durability claim covers only earlier entries,
/// although the whole segment was durable: later entries may be truncated, and a remaining frame
/// must not claim them.
fn rewritten_frame(entry: StoredEntry, edited: Option<Bytes>) -> io::Result<Frame> {
    let StoredEntry { mut header, payload } = entry;
    let payload = match edited {
        None => payload,
        Some(edited) => {
            let invalid = |reason: String| {
                let index = header.position.index;
                io::Error::new(io::ErrorKind::InvalidData, format!("entry {index}: {reason}"))
            };
            let (span, max_timestamp) = if header.kind == EntryKind::Data {
                batch::summary(&edited).map_err(|error| invalid(error.to_string()))?
            } else {
                (header.record_count, header.max_timestamp)
            };
            if span != header.record_count {
                let reason = format!(
                    "the replacement spans {span} offsets instead of {}",
                    header.record_count
                );
                return Err(invalid(reason));
            }
            header.max_timestamp = max_timestamp;
            header.payload_len = u32::try_from(edited.len())
                .map_err(|_too_long| invalid(format!("{} bytes of payload", edited.len())))?;
            edited
        }
    };
    Ok(Frame { header, payload, durable: header.position.index.previous() })
}
