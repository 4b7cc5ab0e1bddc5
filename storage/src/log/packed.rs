//! Reads of the records that a log keeps in [packs](crate::pack).
//!
//! Once an index is active, its packs are the only source of the offsets below its end, even while
//! the entries that they were copied from still exist. An index becomes active before those entries
//! are purged. A read that finds the same index before and after it has therefore missed nothing.

use super::core::{ActivePacks, LogCore};
use crate::engine::batches::{BatchRead, ReadPlan};
use crate::engine::repair::intact_prefix;
use crate::fault::{self, Fault};
use crate::pack::{self, PackIndex, PackSummary, end_of};
use crate::state::group_key;
use crate::{EntryKind, GroupId, Header, Marker, Offset, Position, StoredEntry, Table, codec};
use bytes::Bytes;
use protocol::batch::{HEADER_BYTES, RecordBatch};
use std::io;
use std::sync::Arc;

/// The size of a pack after which a read ends, unless it has room for another such pack.
const LARGE_PACK_BYTES: usize = 256 << 10;

/// Returns whether a log that is purged up to `purged` has all packs of `index`, and all records
/// after them.
pub(super) fn is_usable(index: &PackIndex, purged: Option<Marker>) -> bool {
    purged.is_none_or(|purged| {
        purged.position.index < index.first_index() && purged.next_offset <= index.end()
    })
}

/// Returns the key of the row that has the position of a log's active index.
pub(super) fn packs_key(group: GroupId) -> Vec<u8> {
    [b"packs/".as_slice(), &group_key(group)].concat()
}

impl LogCore {
    pub(super) fn packs(&self) -> Option<Arc<PackIndex>> {
        self.lock().packs.as_ref().map(|active| Arc::clone(&active.index))
    }

    /// Activates the index that was active when the log was last open. If a power loss has
    /// discarded its entry, the replica applies that entry again.
    pub(super) fn restore_packs(&self) -> io::Result<()> {
        match self.shared.state.get(Table::Node, &packs_key(self.group()))? {
            Some(row) => self.activate_packs(codec::decode(&row)?),
            None => Ok(()),
        }
    }

    pub(super) fn pack_index_at(&self, position: Position) -> io::Result<Option<PackIndex>> {
        let entry = self.entries(position.index..position.index.next(), 1)?.pop();
        let entry = entry.filter(|entry| entry.header.position == position);
        // A discard leaves a blank entry for an index without packs.
        let entry = entry.filter(|entry| entry.header.kind != EntryKind::Blank);
        entry.map(|entry| PackIndex::decode(&entry.payload)).transpose()
    }

    pub(super) fn activate_packs(&self, position: Position) -> io::Result<()> {
        if self.lock().packs.as_ref().is_some_and(|active| active.position >= position) {
            return Ok(());
        }
        let Some(index) = self.pack_index_at(position)? else { return Ok(()) };
        let _rows = self.lock_rows();
        if !is_usable(&index, self.lock().purged) {
            return Ok(());
        }
        // The state store keeps the order of writes, so this row is durable before a later
        // checkpoint or purge is.
        self.shared.state.put(Table::Node, &packs_key(self.group()), &codec::encode(&position))?;
        self.lock().packs = Some(ActivePacks { position, index: Arc::new(index) });
        Ok(())
    }

    /// Reads batches as [`Log::read`](super::Log::read) describes.
    pub(super) fn read(
        &self,
        from: Offset,
        below: Offset,
        bytes_max: usize,
    ) -> io::Result<Vec<Bytes>> {
        self.with_packs_at(from, |packs| {
            let mut read = BatchRead::new(from, below, bytes_max);
            if packs.is_some_and(|packs| from < packs.start()) {
                return Ok(Vec::new());
            }
            let outcome = packs
                .map_or(Ok(()), |packs| self.read_packed(packs, &mut read))
                .and_then(|()| self.read_entries(&mut read));
            intact_prefix(read.finish(), outcome)
        })
    }

    /// Reads batches as [`Log::read_cached`](super::Log::read_cached) describes.
    pub(super) fn read_cached(
        &self,
        from: Offset,
        below: Offset,
        bytes_max: usize,
    ) -> io::Result<Vec<Bytes>> {
        self.with_packs_at(from, |packs| {
            if packs.is_some() {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            let mut read = BatchRead::cached(from, below, bytes_max);
            self.read_entries(&mut read)?;
            Ok(read.finish())
        })
    }

    /// Completes the plan of a read.
    pub(super) fn plan(&self, plan: &mut ReadPlan) {
        let packs = self.packs();
        for summary in packs.as_ref().map_or(&[][..], |packs| packs.packs_after(plan.next)) {
            // End the plan if the header is unavailable. The read then reports the failure, or
            // finds the packs that have replaced this one.
            let Ok(Some(header)) = self.header(summary.index) else { return };
            let bytes = usize::try_from(header.payload_len).unwrap_or(usize::MAX);
            let offsets = usize::try_from(summary.end.get() - plan.next.get());
            plan.add_block(summary.end, bytes, offsets.unwrap_or(usize::MAX));
            if plan.is_done() {
                return;
            }
        }
        self.plan_entries(plan);
    }

    pub(super) fn find_timestamp(
        &self,
        timestamp: i64,
        from: Offset,
    ) -> io::Result<Option<Header>> {
        self.with_packs_at(from, |packs| {
            let Some(packs) = packs else { return self.find_entry_timestamp(timestamp, from) };
            for summary in packs.packs_after(from) {
                if summary.max_timestamp < timestamp {
                    continue;
                }
                let mut headers = self.unpack(summary)?.into_iter().map(|entry| entry.header);
                let is_match =
                    |it: &Header| it.max_timestamp >= timestamp && it.next_offset() > from;
                if let Some(header) = headers.find(is_match) {
                    return Ok(Some(header));
                }
            }
            self.find_entry_timestamp(timestamp, packs.end())
        })
    }

    pub(super) fn batch_headers(
        &self,
        from: Offset,
        below: Offset,
        count_max: usize,
    ) -> io::Result<Vec<StoredEntry>> {
        self.with_packs_at(from, |packs| {
            let Some(summary) = packs.and_then(|packs| packs.packs_after(from).first()) else {
                return self.entry_batch_headers(from, below, count_max);
            };
            let mut entries = self.unpack(summary)?;
            entries.retain(|it| it.header.next_offset() > from && it.header.base_offset < below);
            for entry in &mut entries {
                entry.payload.truncate(HEADER_BYTES);
            }
            Ok(entries)
        })
    }

    /// Runs `read` with the active index if that ends after `from`. Runs it again if the index was
    /// replaced meanwhile.
    fn with_packs_at<T>(
        &self,
        from: Offset,
        read: impl Fn(Option<&PackIndex>) -> io::Result<T>,
    ) -> io::Result<T> {
        let covering = || self.lock().packs.clone().filter(|active| from < active.index.end());
        let mut before = covering();
        loop {
            let result = read(before.as_ref().map(|active| &*active.index));
            let after = covering();
            if before.map(|it| it.position) == after.as_ref().map(|it| it.position) {
                return result;
            }
            before = after;
        }
    }

    /// Passes the batches of the packs to a read until it is done.
    fn read_packed(&self, packs: &PackIndex, read: &mut BatchRead) -> io::Result<()> {
        for summary in packs.packs_after(read.next) {
            let first = read.count();
            let mut bytes = 0;
            for entry in
                self.unpack(summary).map_err(|error| with_offsets(error, packs, summary))?
            {
                bytes += entry.payload.len();
                read.offer(entry);
            }
            read.release_buffer(first, bytes);
            // A pack is verified as a whole, so one that fits only in part would be read twice.
            let is_last = summary.end == packs.end();
            if bytes >= LARGE_PACK_BYTES && bytes > read.room && read.count() > 0 && !is_last {
                read.stop();
            }
            if read.is_done() {
                break;
            }
        }
        Ok(())
    }

    /// Reads a pack, and returns each of its batches as if it were an entry.
    fn unpack(&self, summary: &PackSummary) -> io::Result<Vec<StoredEntry>> {
        let Some(entry) = self.entries(summary.index..summary.index.next(), 1)?.pop() else {
            // The pack was purged, so the index is no longer active and the caller discards this
            // result.
            return Err(io::Error::other(format!("no pack at index {}", summary.index)));
        };
        let batches = pack::decode(&entry.payload)?;
        Ok(batches.into_iter().map(|batch| as_entry(entry.header.position, batch)).collect())
    }
}

/// Adds the offsets of a damaged pack to its error. The pack's own entry has none.
fn with_offsets(error: io::Error, packs: &PackIndex, summary: &PackSummary) -> io::Error {
    if Fault::of(&error) != Fault::Damaged {
        return error;
    }
    let previous = packs.packs().iter().rfind(|pack| pack.index < summary.index);
    let start = previous.map_or(packs.start(), |previous| previous.end);
    let message = format!("{error}: offsets {start} to {} are damaged", summary.end.get() - 1);
    fault::damaged(message, start..summary.end)
}

/// Presents a packed batch as a data entry at the position of its pack.
pub(super) fn as_entry(position: Position, batch: RecordBatch) -> StoredEntry {
    let record_count = batch.span();
    let header = Header {
        position,
        kind: EntryKind::Data,
        base_offset: Offset::new(end_of(&batch).get().saturating_sub(record_count.into())),
        record_count,
        max_timestamp: batch.max_timestamp(),
        payload_len: u32::try_from(batch.bytes().len()).unwrap_or(u32::MAX),
    };
    StoredEntry { header, payload: batch.into_bytes() }
}
