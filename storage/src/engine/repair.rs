//! The interface through which the log layer examines and rebuilds a damaged segment.

use crate::{Fault, Header, Index, StoredEntry};
use bytes::Bytes;
use std::io;

/// The state in which a search found a frame, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Condition {
    Intact,
    /// The entry is verified, but its frame header or the file's header had to be reconstructed.
    /// Ordinary reads fail until the segment is rewritten.
    Reconstructed,
    /// The entry is verified, but so much of the file's start is lost that it could be left over
    /// from the file's previous use.
    Unproven,
    /// Only the header is intact.
    Damaged,
}

/// A frame that a search has found.
#[derive(Debug, Clone)]
pub struct Found {
    pub(crate) header: Header,
    pub(crate) payload: Bytes,
    pub(crate) condition: Condition,
    /// The highest index that was durable when the frame was written.
    pub(crate) claim: Option<Index>,
}

impl Found {
    pub(crate) fn index(&self) -> Index {
        self.header.position.index
    }

    /// Returns the entry, unless its payload is damaged.
    pub(crate) fn into_entry(self) -> Option<StoredEntry> {
        let Self { header, payload, condition, .. } = self;
        (condition != Condition::Damaged).then_some(StoredEntry { header, payload })
    }
}

/// The frames of a segment by ascending index, without those that damage has destroyed.
pub(crate) type Search = Box<dyn Iterator<Item = io::Result<Found>> + Send>;

/// The new contents of a segment, which are passed by ascending index and may have gaps.
pub trait Rebuild: Send {
    /// Keeps a frame of the present contents. A damaged frame stays damaged.
    fn keep(&mut self, found: Found) -> io::Result<()>;

    /// Adds an entry that the present contents lack.
    fn add(&mut self, entry: StoredEntry) -> io::Result<()>;

    /// Makes the new contents durable.
    fn sync(&mut self) -> io::Result<()>;

    /// Durably replaces the present contents, and drops their entries from `end` on. The segment
    /// is then sealed. The caller excludes its removal and truncation.
    fn install(&mut self, end: Index) -> io::Result<()>;
}

/// Returns the items that a read has collected before it met damage. The next read starts at the
/// damage, and reports it.
pub(crate) fn intact_prefix<T, U>(items: Vec<T>, outcome: io::Result<U>) -> io::Result<Vec<T>> {
    match outcome {
        Err(error) if items.is_empty() || Fault::of(&error) != Fault::Damaged => Err(error),
        Ok(_) | Err(_) => Ok(items),
    }
}
