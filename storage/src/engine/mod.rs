//! The storage engines, which store frames. Two engines implement one trait and pass the same
//! contract tests.
//!
//! The log layer decides what is appended, truncated, sealed, replaced and removed, and maintains
//! the segment catalogue. An engine only stores bytes. Different logs are written concurrently.
//! Within a log, only a write and the replacement of a sealed segment may overlap a barrier. Reads
//! may come from any thread at any time.

use crate::{GroupId, Header, Index, MemoryPart, Offset, Position, StoredEntry};
use batches::{BatchRead, ReadPlan, Span, Verdict};
use bytes::Bytes;
use repair::{Rebuild, Search};
use std::io;
use std::ops::Range;
use std::sync::Arc;

pub(crate) mod batches;
pub(crate) mod repair;
pub mod segment;
pub mod sled;

/// The number of headers that an engine without an index reads at a time for a plan.
const PLANNED_HEADERS: usize = 32;

/// The identifier of a segment: its group and the index of its first entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentId {
    /// The group whose log contains the segment.
    pub group: GroupId,
    /// The index of the first entry, which is also the file name.
    pub first: Index,
}

/// A log entry to be written to disk.
#[derive(Debug, Clone)]
pub struct Frame {
    /// The entry's header, including the offsets that the log assigned.
    pub header: Header,
    /// The payload as received. The engine writes the base offset and leader epoch into a data
    /// payload.
    pub payload: Bytes,
    /// The highest index that was durable when the frame was created. Recovery treats an invalid
    /// frame at or below this index as corruption, never as a torn tail.
    pub durable: Option<Index>,
}

/// The evidence of a segment's last sync before a crash.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LastSync {
    /// The index after the last entry whose sync is known to have completed.
    pub confirmed: Index,
    /// The last entry of a later sync that may have completed too.
    pub doubted: Option<Position>,
}

/// The information about a segment that recovery receives before scanning it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KnownSegmentState {
    /// The base offset of the segment's first entry.
    pub base_offset: Offset,
    /// The highest index known to have been durable, according to evidence outside the segment: a
    /// clean shutdown marker, a sealed segment's catalogue row, or a later segment.
    pub durable: Option<Index>,
}

/// A segment that must exist according to its log's catalogue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ListedSegment {
    pub(crate) base_offset: Offset,
    pub(crate) is_sealed: bool,
}

/// An error while recovering a segment. The message includes the file, the byte position and the
/// reason.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The file system failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Durable data is missing or corrupt, so the log must not be opened.
    #[error("{place}: {why}")]
    Corrupt {
        /// The file (or key) and byte position of the corruption.
        place: String,
        /// A description of the corruption.
        why: String,
    },
}

/// A callback that returns the next frames, or an empty vector after the last one.
pub type NextFrames<'a> = &'a mut dyn FnMut() -> io::Result<Vec<Frame>>;

/// The synchronous interface of a storage engine. Errors are passed through from the disk.
pub trait Engine: Send + Sync + 'static {
    /// Returns the segments of a group that exist on disk, in ascending order.
    fn segments(&self, group: GroupId) -> io::Result<Vec<SegmentId>>;

    /// Returns every group that has at least one segment.
    fn groups(&self) -> io::Result<Vec<GroupId>>;

    /// Durably creates an empty segment and makes it the group's active segment. The previous
    /// segment becomes sealed and accepts no more writes, but its earlier writes still need a
    /// barrier.
    fn create(&self, segment: SegmentId, base_offset: Offset) -> io::Result<()>;

    /// Scans a segment's frames in order and classifies its tail as intact, torn or corrupt (see
    /// `segment::recovery`). Truncates a torn tail, and opens the segment for writing after the
    /// last intact frame.
    fn recover(
        &self,
        segment: SegmentId,
        known: KnownSegmentState,
    ) -> Result<Vec<Header>, RecoverError>;

    /// Opens a sealed segment for reads without scanning it; checks no more than its size.
    fn open_sealed(&self, segment: SegmentId, base_offset: Offset) -> Result<(), RecoverError>;

    /// Appends frames to the segment. On return they are in the page cache, but not yet durable.
    fn write(&self, segment: SegmentId, frames: &[Frame]) -> io::Result<()>;

    /// Appends frames whose batches are known to match their own checksums.
    fn write_verified(&self, segment: SegmentId, frames: &[Frame]) -> io::Result<()> {
        self.write(segment, frames)
    }

    /// Makes all earlier writes to these segments durable, with as few device flushes as possible.
    /// Skips segments that have been removed since.
    fn barrier(&self, dirty: &[SegmentId]) -> io::Result<()>;

    /// Runs a [`Engine::barrier`], but leaves any background work to [`Engine::upkeep`].
    fn shared_barrier(&self, dirty: &[SegmentId]) -> io::Result<()> {
        self.barrier(dirty)
    }

    /// Runs a barrier for one log, without waiting for those of other logs if that is possible.
    fn direct_barrier(&self, dirty: &[SegmentId]) -> io::Result<()> {
        self.barrier(dirty)
    }

    /// Returns whether there is background work, without waiting for the disk.
    fn needs_upkeep(&self) -> bool {
        false
    }

    /// Runs a step of the background work, and returns whether the next one can follow at once.
    fn upkeep(&self) -> bool {
        false
    }

    /// Durably truncates the segment after the entry `last`, or removes all its entries if `last`
    /// is `None`. Truncating a sealed segment, even at its current end, makes it the active segment
    /// again.
    fn cut(&self, segment: SegmentId, last: Option<Index>) -> io::Result<()>;

    /// Durably replaces the contents of a sealed segment with new frames for the same entries.
    /// After a crash, each entry has either its old or its new contents. Only one replacement may
    /// run per segment, but it may run concurrently with reads and with commit tasks. Fails
    /// with `NotFound` if the segment is removed in the meantime.
    fn replace(&self, segment: SegmentId, frames: NextFrames<'_>) -> io::Result<()>;

    /// Durably removes a segment, if it exists. Its space returns to the file system or to the pool
    /// of spare files.
    fn remove(&self, segment: SegmentId) -> io::Result<()>;

    /// Removes all remaining data of a group, and returns its space to the file system.
    fn remove_group(&self, group: GroupId) -> io::Result<()>;

    /// Reads entries starting at `from`, up to `bytes_max` payload bytes or the end of the segment.
    /// Returns at least one entry if the segment contains `from`. Verifies each payload against its
    /// frame's CRC, and fails only if the first entry is damaged.
    fn read(
        &self,
        segment: SegmentId,
        from: Index,
        bytes_max: usize,
    ) -> io::Result<Vec<StoredEntry>>;

    /// Reads at most `count_max` entry headers starting at `from`. It returns no byte of a payload,
    /// because only [`Engine::read`] verifies those.
    fn headers(&self, segment: SegmentId, from: Index, count_max: usize)
    -> io::Result<Vec<Header>>;

    /// Returns the first of a segment's `entries` that ends after `offset`, or the end of the
    /// range.
    fn find(&self, segment: SegmentId, entries: Range<Index>, offset: Offset) -> io::Result<Index> {
        let Range { start: mut low, end: mut high } = entries;
        while low < high {
            let middle = Index::new(u64::midpoint(low.get(), high.get()));
            let header = self.headers(segment, middle, 1)?.pop().ok_or_else(|| {
                io::Error::new(io::ErrorKind::InvalidData, format!("no entry {middle}"))
            })?;
            if header.next_offset() <= offset {
                low = middle.next();
            } else {
                high = middle;
            }
        }
        Ok(low)
    }

    /// Returns an index before which all timestamps of the segment are below `timestamp`. It reads
    /// no entry from `below` on, and stops at an error, which the caller's own read then reports.
    fn skip_earlier(&self, segment: SegmentId, _below: Index, _timestamp: i64) -> Index {
        segment.first
    }

    /// Extends a plan by a segment's `entries`, without reading their payloads.
    fn plan(
        &self,
        segment: SegmentId,
        entries: Range<Index>,
        plan: &mut ReadPlan,
    ) -> io::Result<()> {
        let mut index = self.find(segment, entries.clone(), plan.next)?;
        while index < entries.end && !plan.is_done() {
            let headers = self.headers(segment, index, PLANNED_HEADERS)?;
            let Some(last) = headers.last() else { break };
            index = last.position.index.next();
            for header in &headers {
                plan.add(Span::of(header));
            }
        }
        Ok(())
    }

    /// Extends a plan as [`Engine::plan`] does if that needs no I/O, and otherwise leaves it
    /// unchanged.
    fn plan_from_memory(&self, _segment: SegmentId, _plan: &mut ReadPlan) {}

    /// Passes a segment's `entries` to a read until it is done. Verifies each payload that the read
    /// takes.
    fn read_batches(
        &self,
        segment: SegmentId,
        entries: Range<Index>,
        read: &mut BatchRead,
    ) -> io::Result<()> {
        let mut index = self.find(segment, entries.clone(), read.next)?;
        while index < entries.end && !read.is_done() {
            let Some(next) = self.headers(segment, index, 1)?.pop() else { break };
            match read.verdict(&next) {
                Verdict::Stop => read.stop(),
                Verdict::Skip => index = index.next(),
                Verdict::Take => {
                    let mut found = self.read(segment, index, read.room)?;
                    found.retain(|entry| entry.header.position.index < entries.end);
                    let Some(last) = found.last() else { break };
                    index = last.header.position.index.next();
                    for entry in found {
                        read.offer(entry);
                    }
                }
            }
        }
        Ok(())
    }

    /// Serves a read that must not wait for the disk as [`Engine::read_batches`] does, or fails.
    fn read_cached_batches(
        &self,
        _segment: SegmentId,
        _entries: Range<Index>,
        _read: &mut BatchRead,
    ) -> io::Result<()> {
        Err(io::ErrorKind::WouldBlock.into())
    }

    /// Returns the frames of a segment from entry `from` on, and continues after damage. The
    /// segment need not be open, and one that is missing has no frames.
    fn search(self: Arc<Self>, _segment: SegmentId, _from: Index) -> io::Result<Search> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Begins to rebuild a segment that receives no writes. It need not be open, or exist.
    fn rebuild(
        self: Arc<Self>,
        _segment: SegmentId,
        _base_offset: Offset,
    ) -> io::Result<Box<dyn Rebuild>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Forgets where the frames of a sealed segment are, so that reads find those after a hole.
    fn reindex(&self, _segment: SegmentId) {}

    /// Returns whether a segment is missing, or ends in a way that no crash can cause.
    fn has_lost_end(&self, segment: SegmentId) -> io::Result<bool> {
        Ok(!self.segments(segment.group)?.contains(&segment))
    }

    /// Returns the evidence that the last sync of an unsealed segment has left, if the engine keeps
    /// any.
    fn last_sync(&self, _segment: SegmentId) -> io::Result<LastSync> {
        Ok(LastSync::default())
    }

    /// Returns the disk space allocated to the group, as `du` reports it, not the apparent size.
    fn disk_bytes(&self, group: GroupId) -> io::Result<u64>;

    /// Returns the time of the segment's last write in milliseconds since the Unix epoch, if the
    /// engine records it.
    fn written_ms(&self, _segment: SegmentId) -> io::Result<Option<i64>> {
        Ok(None)
    }

    /// Makes the segments durable without the help of any other file, after the last write.
    fn close(&self) -> io::Result<()> {
        Ok(())
    }

    /// Releases disk space that is held only as an optimization.
    fn shrink(&self) {}

    /// Returns the memory that the engine uses to locate entries.
    fn memory(&self) -> MemoryPart;

    /// Returns the number of open segment files.
    fn open_files(&self) -> u64 {
        0
    }
}
