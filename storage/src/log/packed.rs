//! Reads of the records that a log keeps in [packs](crate::pack).
//!
//! Once an index is active, its packs are the only source of the offsets below its end, even while
//! the entries that they were copied from still exist. An index becomes active before those entries
//! are purged. A read that finds the same index before and after it has therefore missed nothing.

use super::core::{ActivePacks, LogCore};
use crate::pack::{self, PackIndex, PackSummary, end_of};
use crate::state::group_key;
use crate::{EntryKind, GroupId, Header, Marker, Offset, Position, StoredEntry, Table, codec};
use bytes::Bytes;
use protocol::batch::{self, HEADER_BYTES, RecordBatch};
use std::io;
use std::sync::Arc;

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
        entry.map(|entry| PackIndex::decode(&entry.payload)).transpose()
    }

    pub(super) fn activate_packs(&self, position: Position) -> io::Result<()> {
        if self.lock().packs.as_ref().is_some_and(|active| active.position >= position) {
            return Ok(());
        }
        let Some(index) = self.pack_index_at(position)? else { return Ok(()) };
        let mut inner = self.lock();
        if !is_usable(&index, inner.purged) {
            return Ok(());
        }
        // The state store keeps the order of writes, so this row is durable before a later
        // checkpoint or purge is.
        self.shared.state.put(Table::Node, &packs_key(self.group()), &codec::encode(&position))?;
        inner.packs = Some(ActivePacks { position, index: Arc::new(index) });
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
            let Some(packs) = packs else { return self.read_entries(from, below, bytes_max) };
            if from < packs.start() {
                return Ok(Vec::new());
            }
            let (mut batches, has_reached_entries) =
                self.read_packed(packs, from, below, bytes_max)?;
            if !has_reached_entries {
                return Ok(batches);
            }
            let size = |batches: &[Bytes]| -> usize {
                batches.iter().filter(|it| !batch::is_empty(it)).map(Bytes::len).sum()
            };
            let packed_bytes = size(&batches);
            let room = bytes_max.saturating_sub(packed_bytes);
            let later = self.read_entries(packs.end(), below, room)?;
            // That read returns one batch even if it does not fit.
            if !later.is_empty() && (packed_bytes == 0 || size(&later) <= room) {
                batches.pop_if(|last| batch::is_empty(last));
                batches.extend(later);
            }
            Ok(batches)
        })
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

    /// Reads batches from the packs, and returns whether it has passed all of them.
    fn read_packed(
        &self,
        packs: &PackIndex,
        from: Offset,
        below: Offset,
        bytes_max: usize,
    ) -> io::Result<(Vec<Bytes>, bool)> {
        let mut batches: Vec<Bytes> = Vec::new();
        let mut bytes = 0;
        let mut last_empty = None;
        for summary in packs.packs_after(from) {
            for StoredEntry { header, payload } in self.unpack(summary)? {
                if header.next_offset() <= from {
                    continue;
                }
                let is_full = !batches.is_empty() && bytes + payload.len() > bytes_max;
                if header.next_offset() > below || is_full {
                    batches.extend(last_empty);
                    return Ok((batches, false));
                }
                if batch::is_empty(&payload) {
                    last_empty = Some(payload);
                } else {
                    last_empty = None;
                    bytes += payload.len();
                    batches.push(payload);
                }
            }
        }
        batches.extend(last_empty);
        Ok((batches, true))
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
