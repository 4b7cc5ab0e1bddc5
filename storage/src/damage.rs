//! Finds the damaged entries of a log, and replaces them with copies from elsewhere.
//!
//! These operations block on the disk. They work on an open log and on one that cannot be opened,
//! so that replicas which are damaged in different places can repair each other.

pub use crate::fault::offsets_of;
pub use crate::hole::{Damage, Hole, LostTail, Outline};

use crate::log::{AnyLog, Filling, forget_contents, store_note};
use crate::store::PinnedLog;
use crate::{GroupId, Index, Note, Position, Store, StoredEntry};
use std::io;
use std::ops::Range;

/// The size of one read of intact entries. Each read of a log that is not open scans its last
/// segment.
const READ_BYTES: usize = 16 << 20;

/// The repair of one segment. It loses no intact entry, even if it is dropped or interrupted.
pub struct Patch {
    log: PinnedLog,
    filling: Filling,
}

impl Patch {
    /// Adds entries in ascending order, and ignores those that are not in a hole.
    pub fn add(&mut self, entries: Vec<StoredEntry>) -> io::Result<()> {
        let (mut entries, filling) = (entries.into_iter(), &mut self.filling);
        self.log.with(|log| match log {
            AnyLog::Open(log) => entries.try_for_each(|entry| log.fill(filling, entry)),
            AnyLog::Unopened(_) => entries.try_for_each(|entry| filling.add(entry)),
        })
    }

    /// Durably replaces the segment. The holes that were not filled remain.
    pub fn finish(self) -> io::Result<()> {
        self.log.with(|log| match log {
            AnyLog::Open(log) => log.finish(self.filling),
            AnyLog::Unopened(log) => log.finish(self.filling),
        })
    }
}

impl Store {
    /// Returns the damage that reads or an attempt to open the log have met. Headers that can be
    /// reconstructed from the same file are repaired, and not reported.
    pub fn damage(&self, group: GroupId) -> io::Result<Damage> {
        self.pin(group).with(|log| match log {
            AnyLog::Open(log) => log.examine(),
            AnyLog::Unopened(log) => log.examine(),
        })
    }

    /// Returns the positions that a log has or had.
    pub fn outline(&self, group: GroupId) -> io::Result<Outline> {
        self.pin(group).with(|log| match log {
            AnyLog::Open(log) => Ok(log.outline()),
            AnyLog::Unopened(log) => log.outline(),
        })
    }

    /// Reads the first intact ones of `entries`, up to `bytes_max` but at least one if any is left.
    pub fn read_intact(
        &self,
        group: GroupId,
        entries: Range<Index>,
        bytes_max: usize,
    ) -> io::Result<Vec<StoredEntry>> {
        self.pin(group).with(|log| match log {
            AnyLog::Open(log) => log.read_intact(entries, bytes_max),
            AnyLog::Unopened(log) => log.read_intact(&entries, bytes_max),
        })
    }

    /// Returns all intact ones of `entries`, and ends after an error.
    pub fn intact_entries(
        &self,
        group: GroupId,
        mut entries: Range<Index>,
    ) -> impl Iterator<Item = io::Result<StoredEntry>> {
        let mut read = Vec::new().into_iter();
        std::iter::from_fn(move || {
            if read.len() == 0 && !entries.is_empty() {
                let rest = std::mem::take(&mut entries);
                read = match self.read_intact(group, rest.clone(), READ_BYTES) {
                    Ok(read) => read.into_iter(),
                    Err(error) => return Some(Err(error)),
                };
                entries = read.as_slice().last()?.header.position.index.next()..rest.end;
            }
            read.next().map(Ok)
        })
    }

    /// Begins to fill the holes of the segment that starts at index `segment`. The new entries may
    /// be less compacted than their neighbours, so the stored progress of compaction is reset.
    pub fn patch(&self, group: GroupId, segment: Index) -> io::Result<Patch> {
        let log = self.pin(group);
        let filling = log.with(|log| {
            forget_contents(self.state(), group)?;
            match log {
                AnyLog::Open(log) => log.begin(segment),
                AnyLog::Unopened(log) => log.begin(segment),
            }
        })?;
        let missing = || io::Error::new(io::ErrorKind::NotFound, format!("no segment {segment}"));
        Ok(Patch { log, filling: filling.ok_or_else(missing)? })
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
    /// acknowledged them, so `floor` is stored first, as [`Note::VoteFloor`].
    pub fn cut_damaged(&self, group: GroupId, from: Index, floor: Position) -> io::Result<()> {
        self.pin(group).with(|log| {
            store_note(self.state(), group, Note::VoteFloor, Some(&floor))?;
            match log {
                AnyLog::Open(log) => log.truncate_after(from.previous()),
                AnyLog::Unopened(log) => log.cut(from),
            }
        })
    }
}
