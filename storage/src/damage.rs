//! Finds the damaged entries of a log, and replaces them with copies from elsewhere.
//!
//! These operations block on the disk. They work on an open log and on one that cannot be opened,
//! so that replicas which are damaged in different places can repair each other.

pub use crate::fault::offsets_of;
pub use crate::hole::{Damage, Hole, LostTail, Outline};

use crate::log::{AnyLog, Filling};
use crate::store::PinnedLog;
use crate::{GroupId, Index, Position, Store, StoredEntry};
use std::io;
use std::ops::Range;

/// The repair of one segment. It loses no intact entry, even if it is dropped or interrupted.
pub struct Patch {
    log: PinnedLog,
    filling: Filling,
}

impl Patch {
    /// Adds entries in ascending order, and ignores those that are not in a hole.
    pub fn add(&mut self, entries: Vec<StoredEntry>) -> io::Result<()> {
        self.log.with(|log| entries.into_iter().try_for_each(|it| log.fill(&mut self.filling, it)))
    }

    /// Durably replaces the segment. The holes that were not filled remain.
    pub fn finish(self) -> io::Result<()> {
        self.log.with(|log| log.finish(self.filling))
    }
}

impl Store {
    /// Returns the damage that reads or an attempt to open the log have met. Headers that can be
    /// reconstructed from the same file are repaired, and not reported.
    pub fn damage(&self, group: GroupId) -> io::Result<Damage> {
        self.pin(group).with(|log| log.examine())
    }

    /// Returns the positions that a log has or had.
    pub fn outline(&self, group: GroupId) -> io::Result<Outline> {
        self.pin(group).with(|log| log.outline())
    }

    /// Reads the first intact ones of `entries`, up to `bytes_max` but at least one if any is left.
    pub fn read_intact(
        &self,
        group: GroupId,
        entries: Range<Index>,
        bytes_max: usize,
    ) -> io::Result<Vec<StoredEntry>> {
        self.pin(group).with(|log| log.read_intact(entries, bytes_max))
    }

    /// Begins to fill the holes of the segment that starts at index `segment`. The new entries may
    /// be less compacted than their neighbours, so the stored progress of compaction is reset.
    pub fn patch(&self, group: GroupId, segment: Index) -> io::Result<Patch> {
        let log = self.pin(group);
        let filling = log.with(|log| log.begin(segment))?;
        Ok(Patch { log, filling })
    }

    /// Turns a lost tail into a hole of `offsets` offsets, so that none of its own is used again.
    pub fn skip_lost_tail(&self, group: GroupId, offsets: u32) -> io::Result<()> {
        self.pin(group).with(|log| match log {
            AnyLog::Open(_) => Ok(()),
            AnyLog::Unopened(log) => log.skip_lost_tail(offsets),
        })
    }

    /// Records that a lost tail reached at least to the entry before `durable`.
    pub fn extend_lost_tail(&self, group: GroupId, durable: Index) -> io::Result<()> {
        self.pin(group).with(|log| match log {
            AnyLog::Open(_) => Ok(()),
            AnyLog::Unopened(log) => log.expect_entries(durable),
        })
    }

    /// Removes the entries from `from` on, for a replica that is not running. It may have
    /// acknowledged them, so `floor` is stored first, as [`crate::Note::VoteFloor`].
    pub fn cut_damaged(&self, group: GroupId, from: Index, floor: Position) -> io::Result<()> {
        self.pin(group).with(|log| log.cut(from, floor))
    }
}
