//! Log entries, and their headers, which can be read without the payload.

use crate::{Index, Offset, Position};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The type of a log entry. Only [`EntryKind::Data`] entries occupy offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum EntryKind {
    /// A new leader's first entry; no payload.
    Blank = 0,
    /// A change to the group's membership.
    Membership = 1,
    /// One record batch (Kafka's RecordBatch v2). This crate reads only its 61-byte header.
    Data = 2,
    /// A replicated trim, whose payload is the new log start offset as 8 big-endian bytes. A trim
    /// that removes all records starts a new segment, so that everything before it can be purged. A
    /// longer payload is a [pack or an index of packs](crate::pack), which also let the log be
    /// purged.
    Trim = 3,
    /// A command of the group's own state machine.
    Command = 4,
}

/// An entry to append. The log assigns its offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The term and index, assigned by the leader.
    pub position: Position,
    /// The type of the payload.
    pub kind: EntryKind,
    /// The payload. For a data entry, this is exactly one record batch that has already been
    /// validated.
    pub payload: Bytes,
}

/// The metadata of a stored entry, which is available without reading its payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The term and index of the entry.
    pub position: Position,
    /// The type of the payload.
    pub kind: EntryKind,
    /// The offset of the entry's first record. For a non-data entry, the offset of the next record.
    pub base_offset: Offset,
    /// The number of offsets that the entry spans, including those of records removed by
    /// compaction. It is 0 for a non-data entry.
    pub record_count: u32,
    /// The largest record timestamp in milliseconds since the Unix epoch, or -1 if there are no
    /// records.
    pub max_timestamp: i64,
    /// The size of the payload in bytes.
    pub payload_len: u32,
}

impl Header {
    /// Returns the offset of the first record after this entry.
    ///
    /// # Panics
    /// Panics if the offset exceeds `u64::MAX`, which no log reaches in practice.
    pub fn next_offset(&self) -> Offset {
        self.base_offset.plus(u64::from(self.record_count))
    }

    /// Returns the term as a Kafka leader epoch, saturating at `i32::MAX`.
    pub fn leader_epoch(&self) -> i32 {
        i32::try_from(self.position.term.get()).unwrap_or(i32::MAX)
    }
}

/// An entry read from the log. A data payload contains the assigned base offset and leader epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredEntry {
    /// The metadata of the entry.
    pub header: Header,
    /// The payload. If only headers were requested, a data entry contains only its record batch
    /// header.
    pub payload: Bytes,
}

/// A purge point: the start of a log after a purge, with everything that a replica needs to know
/// about the purged entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    /// The term and index of the last purged entry.
    pub position: Position,
    /// The offset of the first record after the purged entries.
    pub next_offset: Offset,
}

impl Marker {
    /// Returns the index of the first retained entry.
    pub fn first_kept(&self) -> Index {
        self.position.index.next()
    }
}
