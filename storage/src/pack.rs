//! Packs: log entries that hold copies of earlier record batches, so that the start of a compacted
//! log can be purged.
//!
//! ```text
//!   before  │ a · · · · · │ · · · b · · │ c d                      · an emptied batch or a command
//!   after                               │ c d [pack: a b] [index]  reads below c are served from the pack
//! ```
//!
//! A Raft log can lose only a prefix, and one record that is never replaced would pin all later
//! entries. The leader therefore appends the remaining batches of the prefix again, as packs, and
//! then a [`PackIndex`] that lists them. Neither takes offsets. Both are entries of the kind
//! [`EntryKind::Trim`], and are replicated like any other.
//!
//! Invariants:
//! - A pack has no effect until an index that lists it is applied. Each index replaces the previous
//!   one.
//! - The packs of an index cover the offsets `start..end` without gaps. A pack omits batches
//!   without records, except for its last one, which shows a reader how far it has come and in
//!   which leader epoch.
//! - A packed batch keeps its offsets and its leader epoch. None belongs to a transaction that is
//!   open or aborted.
//! - An index is flushed before it is acknowledged, whatever the flush policy, because it lets
//!   replicas delete records.

use crate::{EntryKind, Header, Index, Offset, Term, codec};
use bytes::Bytes;
use protocol::batch::RecordBatch;
use serde::{Deserialize, Serialize};
use std::io;

/// The first bytes of a pack. The payload of a trim has exactly this length, so a longer one is
/// never a trim.
const PACK_MAGIC: &[u8; 8] = b"OttlaPck";
/// The first bytes of an index.
const INDEX_MAGIC: &[u8; 8] = b"OttlaIdx";

/// The packs that hold the records at the start of a log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackIndex {
    start: Offset,
    /// Never empty, and ascending by both index and offset.
    packs: Vec<PackSummary>,
    epochs: Vec<(Term, Offset)>,
}

/// One pack of an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackSummary {
    /// The index of the pack's entry.
    pub index: Index,
    /// The offset after the pack's last batch.
    pub end: Offset,
    /// An upper bound on the timestamps of its records, or -1 if it has none.
    pub max_timestamp: i64,
    /// When the newest of its records was first appended, in milliseconds since the Unix epoch, if
    /// that is known.
    pub appended_ms: Option<i64>,
}

impl PackSummary {
    /// Describes the pack at `index`, which holds `batches`.
    pub fn new(index: Index, batches: &[RecordBatch], appended_ms: Option<i64>) -> Self {
        let end = batches.last().map_or(Offset::ZERO, end_of);
        let max_timestamp = batches.iter().map(RecordBatch::max_timestamp).max().unwrap_or(-1);
        Self { index, end, max_timestamp, appended_ms }
    }
}

impl PackIndex {
    /// Creates the index of the packs that cover a log from `start`. `epochs` has the first offset
    /// of each leader epoch in that range.
    ///
    /// # Errors
    /// Fails unless there are packs, and they are in order.
    pub fn new(
        start: Offset,
        packs: Vec<PackSummary>,
        epochs: Vec<(Term, Offset)>,
    ) -> io::Result<Self> {
        let begins_at_start = packs.first().is_some_and(|first| start < first.end);
        if !begins_at_start || !packs.is_sorted_by(|a, b| a.index < b.index && a.end < b.end) {
            return Err(invalid("the packs of an index are missing or out of order".into()));
        }
        Ok(Self { start, packs, epochs })
    }

    /// Returns the first offset that the packs cover.
    pub fn start(&self) -> Offset {
        self.start
    }

    /// Returns the offset after the last packed batch.
    pub fn end(&self) -> Offset {
        self.packs.last().map_or(self.start, |last| last.end)
    }

    /// Returns the index of the first pack. The log cannot be purged beyond it while its records
    /// are needed.
    pub fn first_index(&self) -> Index {
        self.packs.first().map_or(Index::ZERO, |first| first.index)
    }

    /// Returns the packs, in order.
    pub fn packs(&self) -> &[PackSummary] {
        &self.packs
    }

    /// Returns the first offset of each leader epoch that the packs cover, in order.
    pub fn epochs(&self) -> &[(Term, Offset)] {
        &self.epochs
    }

    /// Returns the packs that end after `offset`.
    pub(crate) fn packs_after(&self, offset: Offset) -> &[PackSummary] {
        self.packs.split_at(self.packs.partition_point(|pack| pack.end <= offset)).1
    }

    /// Encodes the index as the payload of its entry.
    pub fn encode(&self) -> Bytes {
        [INDEX_MAGIC.as_slice(), &codec::encode(self)].concat().into()
    }

    /// Decodes and validates the payload of an index entry.
    pub fn decode(payload: &[u8]) -> io::Result<Self> {
        let body = payload.strip_prefix(INDEX_MAGIC);
        let Self { start, packs, epochs } =
            codec::decode(body.ok_or_else(|| invalid("not an index of packs".into()))?)?;
        Self::new(start, packs, epochs)
    }
}

/// Encodes `batches` as the payload of a pack.
pub fn encode(batches: &[RecordBatch]) -> Bytes {
    let mut payload = PACK_MAGIC.to_vec();
    for batch in batches {
        payload.extend_from_slice(batch.bytes());
    }
    payload.into()
}

/// Decodes the payload of a pack, without copying its batches.
pub fn decode(payload: &Bytes) -> io::Result<Vec<RecordBatch>> {
    if !is_pack(EntryKind::Trim, payload) {
        return Err(invalid("not a pack".into()));
    }
    let batches = RecordBatch::split_stored(payload.slice(PACK_MAGIC.len()..));
    batches.map_err(|error| invalid(format!("a batch in a pack: {error}")))
}

/// Returns whether an entry is a pack. The start of its payload is enough.
pub fn is_pack(kind: EntryKind, payload: &[u8]) -> bool {
    has_magic(kind, payload, *PACK_MAGIC)
}

/// Returns whether an entry is an index of packs. The start of its payload is enough.
pub fn is_index(kind: EntryKind, payload: &[u8]) -> bool {
    has_magic(kind, payload, *INDEX_MAGIC)
}

/// Returns whether a read of prefixes returns only the start of this entry's payload, because all
/// of it may be large.
pub(crate) fn is_cut_in_prefixes(header: &Header) -> bool {
    let is_longer_than_trim = usize::try_from(header.payload_len) != Ok(PACK_MAGIC.len());
    header.kind == EntryKind::Data || (header.kind == EntryKind::Trim && is_longer_than_trim)
}

/// Returns the offset after a batch.
pub(crate) fn end_of(batch: &RecordBatch) -> Offset {
    Offset::new(u64::try_from(batch.next_offset()).unwrap_or(0))
}

fn has_magic(kind: EntryKind, payload: &[u8], magic: [u8; 8]) -> bool {
    kind == EntryKind::Trim && payload.len() > magic.len() && payload.starts_with(&magic)
}

fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}
