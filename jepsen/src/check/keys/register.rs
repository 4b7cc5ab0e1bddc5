//! The observed state of one key in a history. Points in time are event indices.
//!
//! Compaction can remove a record before any client has seen it, so a write with an unknown offset
//! may lie between any two known records, unless its condition names a version.

use std::collections::BTreeMap;

use crate::history::keys::{Condition, KeyWrite};

/// A committed record that a response has shown.
#[derive(Clone, Copy)]
pub(super) struct Record {
    /// The id of the write, or `None` for a tombstone.
    pub(super) value: Option<u64>,
    /// When a response first showed the record.
    pub(super) seen: u32,
    /// When its write began. That is unknown for a tombstone that was not acknowledged.
    pub(super) sent: Option<u32>,
}

/// The records of a key, and the writes that may have added others.
#[derive(Default)]
pub(super) struct Register {
    /// The known records, by offset.
    pub(super) records: BTreeMap<u64, Record>,
    /// The offset of each write that has a known record, by id.
    pub(super) offsets: BTreeMap<u64, u64>,
    /// The writes that were not refused and have no known record, each with its beginning.
    pub(super) unlocated: Vec<(u32, KeyWrite)>,
    /// For a version, the beginning of the committed write that had it as its condition.
    pub(super) successors: BTreeMap<u64, u32>,
    /// Each event that showed a higher offset than all earlier ones, with that offset.
    pub(super) floors: Vec<(u32, u64)>,
}

impl Register {
    /// Returns the newest record that was seen before `event`: when, and its offset. A request that
    /// begins at `event` takes effect after that record.
    pub(super) fn floor(&self, event: u32) -> Option<(u32, u64)> {
        let count = self.floors.partition_point(|(seen, _)| *seen < event);
        self.floors.get(count.checked_sub(1)?).copied()
    }

    /// Returns the offset of the last known record below `offset`.
    pub(super) fn previous(&self, offset: u64) -> Option<u64> {
        self.records.range(..offset).next_back().map(|(previous, _)| *previous)
    }

    /// Returns whether `condition` can have held for the record at `offset`, first seen at `seen`.
    pub(super) fn may_hold(&self, condition: Condition, offset: u64, seen: u32) -> bool {
        let base = self.previous(offset);
        match condition {
            Condition::Version(version) => base == Some(version),
            Condition::Present => {
                self.has_value(base) || self.may_hide(base, seen, |has_value| has_value)
            }
            Condition::Absent => {
                !self.has_value(base) || self.may_hide(base, seen, |has_value| !has_value)
            }
        }
    }

    /// Returns whether `condition` can have been false at some time between two events.
    pub(super) fn may_fail(&self, condition: Condition, began: u32, ended: u32) -> bool {
        let base = self.floor(began).map(|(_, offset)| offset);
        match condition {
            Condition::Version(version) => {
                base != Some(version) || self.may_change(base, ended, |_| true)
            }
            Condition::Present => {
                !self.has_value(base) || self.may_change(base, ended, |has_value| !has_value)
            }
            Condition::Absent => {
                self.has_value(base) || self.may_change(base, ended, |has_value| has_value)
            }
        }
    }

    fn has_value(&self, offset: Option<u64>) -> bool {
        offset.and_then(|it| self.records.get(&it)).is_some_and(|record| record.value.is_some())
    }

    /// Returns whether a record can have been written after `base` and before the event `end`.
    /// `wanted` selects records by whether they have a value.
    fn may_change(&self, base: Option<u64>, end: u32, wanted: fn(bool) -> bool) -> bool {
        // Nothing lies between a version and its successor, which rules out unlocated writes.
        if base.and_then(|it| self.successors.get(&it)).is_some_and(|sent| *sent > end) {
            return false;
        }
        let mut later = self.records.range(base.map_or(0, |offset| offset + 1)..);
        later.any(|(_, it)| it.sent.is_some_and(|sent| sent < end) && wanted(it.value.is_some()))
            || self.may_hide(base, end, wanted)
    }

    /// Like [`Self::may_change`], but considers only unlocated writes.
    fn may_hide(&self, base: Option<u64>, end: u32, wanted: fn(bool) -> bool) -> bool {
        self.unlocated.iter().any(|(sent, write)| {
            let may_follow = write.version().is_none_or(|version| Some(version) >= base);
            *sent < end && may_follow && wanted(!write.deletes)
        })
    }
}
