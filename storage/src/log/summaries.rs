//! What a log remembers about its segments beyond the catalogue: the size of their batches, their
//! records, and how far they are compacted.
//!
//! These rows can be computed again from the log. They are separate from the catalogue, whose rows
//! earlier releases must be able to read.

use super::catalogue::{Catalogue, SealedSegmentMeta};
use super::core::LogCore;
use crate::engine::segment::frame_bytes;
use crate::state::group_key;
use crate::{EntryKind, GroupId, Index, Marker, Offset, SealedEnd, State, Table, codec};
use std::io;
use std::ops::{ControlFlow, Range};

/// The rows that have a segment's size and the size of its data entries, by its first index.
const BATCH_BYTES: &[u8] = b"batch-bytes/";
/// The rows that have the start of a range of offsets and the number of its records, by the end of
/// the range.
const RECORD_COUNTS: &[u8] = b"record-counts/";
/// The same rows for compacted ranges. Each also names the state of compaction in which it holds.
const COMPACTED_COUNTS: &[u8] = b"compacted-counts/";
/// The row that has the progress of compaction.
const COMPACTION_PROGRESS: &[u8] = b"compaction-progress/";
/// The number of headers that are read at a time.
const MEASURE_HEADERS: usize = 4096;

fn key(prefix: &[u8], group: GroupId, number: u64) -> Vec<u8> {
    [prefix, &group_key(group), &number.to_be_bytes()].concat()
}

fn delete_below(state: &State, prefix: &[u8], group: GroupId, end: u64) -> io::Result<()> {
    let first = key(prefix, group, 0);
    let end = key(prefix, group, end);
    state.delete_range(Table::Node, first.as_slice()..end.as_slice())
}

/// Removes all rows of a group.
pub(super) fn remove_summaries(state: &State, group: GroupId) -> io::Result<()> {
    [BATCH_BYTES, RECORD_COUNTS, COMPACTED_COUNTS, COMPACTION_PROGRESS]
        .into_iter()
        .try_for_each(|prefix| delete_below(state, prefix, group, u64::MAX))
}

/// Durably removes the rows that depend on which records a log has.
pub(crate) fn forget_contents(state: &State, group: GroupId) -> io::Result<()> {
    for prefix in [RECORD_COUNTS, COMPACTED_COUNTS, COMPACTION_PROGRESS] {
        delete_below(state, prefix, group, u64::MAX)?;
    }
    state.durable_flush()
}

/// Adds the stored sizes to the sealed segments of a log that is being opened.
pub(super) fn load_batch_bytes(
    state: &State,
    group: GroupId,
    catalogue: &mut Catalogue,
) -> io::Result<()> {
    for sealed in catalogue.sealed.iter_mut().filter(|sealed| sealed.batch_bytes.is_none()) {
        let row = state.get(Table::Node, &key(BATCH_BYTES, group, sealed.first.get()))?;
        let sizes: Option<(u64, u64)> = row.map(|row| codec::decode(&row)).transpose()?;
        // An earlier release may have rewritten the segment without updating the row.
        sealed.batch_bytes = sizes.filter(|(bytes, _)| *bytes == sealed.bytes).map(|size| size.1);
    }
    Ok(())
}

impl LogCore {
    pub(super) fn put_batch_bytes(&self, sealed: &SealedSegmentMeta) -> io::Result<()> {
        let Some(batch_bytes) = sealed.batch_bytes else { return Ok(()) };
        let key = key(BATCH_BYTES, self.group(), sealed.first.get());
        self.shared.state.put(Table::Node, &key, &codec::encode(&(sealed.bytes, batch_bytes)))
    }

    /// Removes the rows of the entries up to a purge point.
    pub(super) fn purge_summaries(&self, marker: &Marker) -> io::Result<()> {
        let state = &self.shared.state;
        delete_below(state, BATCH_BYTES, self.group(), marker.first_kept().get())?;
        delete_below(state, COMPACTED_COUNTS, self.group(), marker.next_offset.get() + 1)?;
        delete_below(state, RECORD_COUNTS, self.group(), marker.next_offset.get() + 1)
    }

    /// Removes the counts of the ranges that end above `end`, because the log no longer has those
    /// records.
    pub(super) fn truncate_record_counts(&self, end: Offset) -> io::Result<()> {
        let first = key(RECORD_COUNTS, self.group(), end.get() + 1);
        let last = key(RECORD_COUNTS, self.group(), u64::MAX);
        self.shared.state.delete_range(Table::Node, first.as_slice()..last.as_slice())
    }

    /// Durably removes the aborts whose markers were at or above `end`. Other entries will take
    /// those offsets, and a discard relies on the rows as evidence.
    pub(super) fn truncate_aborts(&self, end: Offset) -> io::Result<()> {
        let state = &self.shared.state;
        let first = key(&[], self.group(), end.get());
        let last = key(&[], self.group(), u64::MAX);
        let mut has_rows = false;
        state.visit(Table::Aborts, first.as_slice()..last.as_slice(), |_, _| {
            has_rows = true;
            Ok(ControlFlow::Break(()))
        })?;
        if !has_rows {
            return Ok(());
        }
        state.delete_range(Table::Aborts, first.as_slice()..last.as_slice())?;
        state.durable_flush()
    }

    pub(super) fn put_record_count(&self, offsets: Range<Offset>, count: u64) -> io::Result<()> {
        self.check()?;
        let key = key(RECORD_COUNTS, self.group(), offsets.end.get());
        self.shared.state.put(Table::Node, &key, &codec::encode(&(offsets.start, count)))
    }

    pub(super) fn record_count(&self, offsets: Range<Offset>) -> io::Result<Option<u64>> {
        let key = key(RECORD_COUNTS, self.group(), offsets.end.get());
        let row = self.shared.state.get(Table::Node, &key)?;
        let stored: Option<(Offset, u64)> = row.map(|row| codec::decode(&row)).transpose()?;
        Ok(stored.filter(|(start, _)| *start == offsets.start).map(|(_, count)| count))
    }

    pub(super) fn put_compacted_count(
        &self,
        offsets: Range<Offset>,
        state: u64,
        count: u64,
    ) -> io::Result<()> {
        self.check()?;
        let key = key(COMPACTED_COUNTS, self.group(), offsets.end.get());
        self.shared.state.put(Table::Node, &key, &codec::encode(&((offsets.start, state), count)))
    }

    pub(super) fn compacted_count(
        &self,
        offsets: Range<Offset>,
        state: u64,
    ) -> io::Result<Option<u64>> {
        let key = key(COMPACTED_COUNTS, self.group(), offsets.end.get());
        let row = self.shared.state.get(Table::Node, &key)?;
        let stored: Option<((Offset, u64), u64)> =
            row.map(|row| codec::decode(&row)).transpose()?;
        Ok(stored.filter(|(subject, _)| *subject == (offsets.start, state)).map(|(_, count)| count))
    }

    pub(super) fn put_compaction_progress(&self, progress: &[u8]) -> io::Result<()> {
        self.check()?;
        let state = &self.shared.state;
        state.put(Table::Node, &key(COMPACTION_PROGRESS, self.group(), 0), progress)?;
        state.durable_flush()
    }

    pub(super) fn compaction_progress(&self) -> io::Result<Option<Vec<u8>>> {
        self.shared.state.get(Table::Node, &key(COMPACTION_PROGRESS, self.group(), 0))
    }

    pub(super) fn record_ends(&self) -> io::Result<(Vec<SealedEnd>, Option<SealedEnd>)> {
        let inner = self.lock();
        let packs = inner.packs.clone();
        let packed_end = packs.as_ref().map_or(Offset::ZERO, |packs| packs.index.end());
        let by_batches = |sealed: &SealedSegmentMeta| SealedEnd {
            bytes: sealed.batch_bytes.unwrap_or(sealed.bytes),
            ..sealed.sealed_end()
        };
        let mut segments: Vec<SealedEnd> = inner.catalogue.sealed.iter().map(by_batches).collect();
        segments.retain(|end| end.marker.next_offset > packed_end);
        let active = inner.catalogue.active.as_ref().and_then(|active| {
            active.sealed_end().map(|end| SealedEnd { bytes: active.batch_bytes, ..end })
        });
        drop(inner);

        let mut ends = Vec::new();
        for pack in packs.iter().flat_map(|packs| packs.index.packs()) {
            // Read the size from the header. The index omits it, because compaction shrinks packs.
            let Some(header) = self.header(pack.index)? else { continue };
            ends.push(SealedEnd {
                marker: Marker { position: header.position, next_offset: pack.end },
                max_timestamp: pack.max_timestamp,
                appended_ms: pack.appended_ms,
                bytes: header.payload_len.into(),
            });
        }
        ends.append(&mut segments);
        Ok((ends, active))
    }

    pub(super) fn measure_batches(&self) -> io::Result<()> {
        let mut unmeasured: Vec<SealedSegmentMeta> = Vec::new();
        unmeasured.extend(
            self.lock().catalogue.sealed.iter().filter(|it| it.batch_bytes.is_none()).cloned(),
        );
        for sealed in unmeasured {
            let batch_bytes = self.sum_batch_bytes(sealed.first..sealed.end.first_kept())?;
            let _rows = self.lock_rows();
            let mut inner = self.lock();
            if let Some(current) = inner
                .catalogue
                .sealed_at(sealed.end.position.index)
                .filter(|current| **current == sealed)
            {
                current.batch_bytes = Some(batch_bytes);
                let measured = current.clone();
                drop(inner);
                self.put_batch_bytes(&measured)?;
            }
        }
        Ok(())
    }

    fn sum_batch_bytes(&self, mut entries: Range<Index>) -> io::Result<u64> {
        let mut bytes = 0;
        loop {
            let chunk = self.headers(entries.clone(), MEASURE_HEADERS)?;
            let Some(last) = chunk.last() else { return Ok(bytes) };
            entries.start = last.position.index.next();
            let batches = chunk.iter().filter(|header| header.kind == EntryKind::Data);
            bytes += batches.map(|header| frame_bytes(header.payload_len)).sum::<u64>();
        }
    }
}
