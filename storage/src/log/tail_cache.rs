//! The in-memory tail of a log: the entries that are not written yet, and those written recently.
//!
//! ```text
//!   begin ........ tail.first ....... written ....... next
//!     engine only  |  engine and memory  |  memory only  |
//! ```
//!
//! Only written entries are evicted, oldest first across the node (`commit::committer` tracks the
//! order). Unwritten entries are therefore bounded by the commit queue, and written ones by
//! [`TailCacheBudget`].
//!
//! A small payload is copied, because otherwise it would retain the socket buffer that it arrived
//! in, which is larger than the size accounted for here. A large payload is kept without copying. A
//! data payload must be stamped with its base offset and leader epoch. This happens in place if the
//! log holds the only reference. Otherwise the first consumer read makes a stamped copy and caches
//! it for later reads, so a replica without consumers never copies large payloads.

use crate::{EntryKind, Header, Index, MemoryPart, Offset, StoredEntry};
use bytes::{Bytes, BytesMut};
use protocol::batch::stamped_prefix;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The memory overhead of an entry in addition to its payload.
const ENTRY_OVERHEAD_BYTES: usize = 128;
/// The largest payload that is copied. A socket read buffer is at least this large.
const COPIED_BYTES_MAX: usize = 16 << 10;
/// One log may use at most 1/N of the node's budget.
const LOG_SHARE_DIVISOR: usize = 2;

/// The memory budget shared by all tail caches of a node.
pub(crate) struct TailCacheBudget {
    used: AtomicUsize,
    max: usize,
}

impl TailCacheBudget {
    pub(crate) fn new(max: usize) -> Self {
        Self { used: AtomicUsize::new(0), max }
    }

    /// Returns the number of bytes in use.
    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Returns the memory usage of the tail caches.
    pub(crate) fn memory(&self) -> MemoryPart {
        MemoryPart::new("tail_cache", self.used(), self.max)
    }

    /// Returns whether the budget is exceeded, so that entries must be evicted.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.used() > self.max
    }
}

/// A cached entry.
#[derive(Debug, Clone)]
pub(crate) struct CachedEntry {
    pub(crate) header: Header,
    pub(crate) payload: Bytes,
    pub(crate) stamped: bool,
}

impl CachedEntry {
    /// Creates a cached entry, and stamps its payload unless that would require copying a large
    /// one.
    pub(crate) fn new(header: Header, payload: Bytes) -> Self {
        let payload = if payload.len() <= COPIED_BYTES_MAX {
            Ok(BytesMut::from(payload.as_ref()))
        } else {
            payload.try_into_mut()
        };
        if header.kind != EntryKind::Data {
            let payload = payload.map_or_else(|payload| payload, BytesMut::freeze);
            return Self { header, payload, stamped: true };
        }
        match payload {
            Ok(mut payload) => {
                stamp(&header, &mut payload);
                Self { header, payload: payload.freeze(), stamped: true }
            }
            Err(payload) => Self { header, payload, stamped: false },
        }
    }

    /// Returns the entry with its payload stamped, copying the payload if necessary.
    pub(crate) fn into_stamped(self) -> Self {
        if self.stamped {
            return self;
        }
        let mut payload = BytesMut::from(self.payload.as_ref());
        stamp(&self.header, &mut payload);
        Self { header: self.header, payload: payload.freeze(), stamped: true }
    }

    fn cost(&self) -> usize {
        self.payload.len() + ENTRY_OVERHEAD_BYTES
    }
}

fn stamp(header: &Header, payload: &mut BytesMut) {
    let prefix =
        stamped_prefix(payload, header.base_offset.get().cast_signed(), header.leader_epoch());
    if let Some(target) = payload.get_mut(..prefix.len()) {
        target.copy_from_slice(&prefix);
    }
}

/// A cache of contiguous entries that ends at the log's last entry.
pub(crate) struct TailCache {
    first: Index,
    entries: VecDeque<CachedEntry>,
    bytes: usize,
    budget: Arc<TailCacheBudget>,
}

impl TailCache {
    /// Creates an empty cache for a log whose next index is `next`.
    pub(crate) fn new(next: Index, budget: Arc<TailCacheBudget>) -> Self {
        Self { first: next, entries: VecDeque::new(), bytes: 0, budget }
    }

    /// Returns the first cached index, or the log's next index if the cache is empty.
    pub(crate) fn first(&self) -> Index {
        self.first
    }

    /// Returns the cached entry at `index`.
    pub(crate) fn get(&self, index: Index) -> Option<&CachedEntry> {
        self.entries.get(self.position_of(index)?)
    }

    /// Returns the entries starting at `from`, which must not be before [`TailCache::first`].
    pub(crate) fn iter_from(&self, from: Index) -> impl Iterator<Item = &CachedEntry> {
        self.entries.iter().skip(self.position_of(from).unwrap_or(usize::MAX))
    }

    /// Returns the index of the first cached entry that ends after `offset`.
    pub(crate) fn find_offset(&self, offset: Offset) -> Option<Index> {
        let position = self.entries.partition_point(|cached| cached.header.next_offset() <= offset);
        self.entries.get(position).map(|cached| cached.header.position.index)
    }

    /// Adds the log's next entry.
    pub(crate) fn push(&mut self, entry: CachedEntry) {
        debug_assert_eq!(Some(self.entries.len()), self.position_of(entry.header.position.index));
        self.charge(entry.cost());
        self.entries.push_back(entry);
    }

    /// Stores a stamped payload for later readers, if the same entry is still cached.
    pub(crate) fn store_stamped(&mut self, entry: &CachedEntry) {
        let Some(position) = self.position_of(entry.header.position.index) else { return };
        if let Some(cached) =
            self.entries.get_mut(position).filter(|cached| cached.header == entry.header)
        {
            cached.payload = entry.payload.clone();
            cached.stamped = true;
        }
    }

    /// Removes the entries from `next` onwards. `next` becomes the log's next index.
    pub(crate) fn truncate(&mut self, next: Index) {
        match self.position_of(next) {
            Some(len) => {
                while self.entries.len() > len {
                    let removed = self.entries.pop_back();
                    self.refund(removed.as_ref());
                }
            }
            None => self.reset(next),
        }
    }

    /// Empties the tail of a log that continues at `next`.
    pub(crate) fn reset(&mut self, next: Index) {
        self.entries.clear();
        self.budget.used.fetch_sub(self.bytes, Ordering::Relaxed);
        self.bytes = 0;
        self.first = next;
    }

    /// Evicts the entries below `below`. The caller must ensure that they are written or purged.
    pub(crate) fn evict(&mut self, below: Index) {
        while self.first < below && !self.entries.is_empty() {
            let removed = self.entries.pop_front();
            self.refund(removed.as_ref());
            self.first = self.first.next();
        }
    }

    /// Evicts the oldest entries below `written` while this log exceeds its share of the budget.
    pub(crate) fn evict_excess(&mut self, written: Index) {
        while self.bytes > self.budget.max / LOG_SHARE_DIVISOR && self.first < written {
            self.evict(self.first.next());
        }
    }

    fn position_of(&self, index: Index) -> Option<usize> {
        usize::try_from(index.get().checked_sub(self.first.get())?).ok()
    }

    fn charge(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.budget.used.fetch_add(bytes, Ordering::Relaxed);
    }

    fn refund(&mut self, removed: Option<&CachedEntry>) {
        let bytes = removed.map_or(0, CachedEntry::cost);
        self.bytes -= bytes;
        self.budget.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for TailCache {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl From<CachedEntry> for StoredEntry {
    fn from(cached: CachedEntry) -> Self {
        Self { header: cached.header, payload: cached.payload }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Position, Term};
    use protocol::batch::{BatchBuilder, Compression};

    fn cached(kind: EntryKind, payload: Bytes) -> CachedEntry {
        let header = Header {
            position: Position::new(Term::new(1), Index::new(0)),
            kind,
            base_offset: Offset::new(40),
            record_count: u32::from(kind == EntryKind::Data),
            max_timestamp: 0,
            payload_len: u32::try_from(payload.len()).unwrap(),
        };
        CachedEntry::new(header, payload)
    }

    fn batch(value: &[u8]) -> Bytes {
        let mut batch = BatchBuilder::new();
        batch.push(0, None, Some(value), []);
        batch.finish(Compression::None).into_bytes()
    }

    #[test]
    fn a_small_payload_does_not_retain_its_source_buffer() {
        for (kind, payload) in
            [(EntryKind::Data, batch(b"small")), (EntryKind::Command, Bytes::from_static(b"do"))]
        {
            let mut buffer = BytesMut::from(payload.as_ref());
            buffer.resize(64 << 10, 0);
            let buffer = buffer.freeze();
            let cached = cached(kind, buffer.slice(..payload.len()));
            assert!(buffer.is_unique(), "{kind:?}");
            assert_eq!(cached.payload.len(), payload.len());
            assert!(cached.stamped);
        }
    }

    #[test]
    fn a_large_payload_is_not_copied() {
        let payload = batch(&vec![7; 2 * COPIED_BYTES_MAX]);
        let shared = payload.clone();
        let cached = cached(EntryKind::Data, payload);
        assert!(!shared.is_unique() && !cached.stamped);
        assert_ne!(cached.into_stamped().payload, shared);
        assert!(shared.is_unique());
    }
}
