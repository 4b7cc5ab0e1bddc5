//! The damage that an open log has found in itself.
//!
//! A failed read makes its segment a suspect. A survey of that segment then finds the exact holes,
//! and later reads avoid them without I/O.

use crate::hole::{Damage, Hole};
use crate::{Index, Offset};
use std::collections::BTreeSet;
use std::ops::Range;

/// The number of holes from which no further segment is surveyed until some are repaired.
const HOLES_MAX: usize = 1 << 16;

#[derive(Debug, Default)]
pub(super) struct KnownDamage {
    /// The first indexes of the segments to survey.
    pub(super) suspects: BTreeSet<Index>,
    /// Ascending by both index and offset.
    holes: Vec<Hole>,
}

impl KnownDamage {
    pub(super) fn is_empty(&self) -> bool {
        self.suspects.is_empty() && self.holes.is_empty()
    }

    pub(super) fn damage(&self) -> Damage {
        Damage { holes: self.holes.clone(), tail: None }
    }

    /// Returns the first index of each segment that has holes or remains to be surveyed.
    pub(super) fn segments(&self) -> impl Iterator<Item = Index> {
        self.holes.iter().map(|hole| hole.segment).chain(self.suspects.iter().copied())
    }

    pub(super) fn is_full(&self) -> bool {
        self.holes.len() >= HOLES_MAX
    }

    /// Records the result of a segment's survey.
    pub(super) fn set_holes(&mut self, segment: Index, holes: Vec<Hole>) {
        self.suspects.remove(&segment);
        let start = self.holes.partition_point(|hole| hole.segment < segment);
        let end = self.holes.partition_point(|hole| hole.segment <= segment);
        self.holes.splice(start..end, holes);
    }

    /// Forgets the holes that are not within `entries`. A read finds the remaining part of one.
    pub(super) fn retain(&mut self, entries: &Range<Index>) {
        let is_kept = |range: &Range<Index>| entries.start < range.end && range.end <= entries.end;
        self.holes.retain(|hole| is_kept(&hole.entries));
    }

    /// Returns the first hole that ends after `index`.
    pub(super) fn hole_from(&self, index: Index) -> Option<&Hole> {
        self.holes.get(self.holes.partition_point(|hole| hole.entries.end <= index))
    }

    pub(super) fn hole_at(&self, index: Index) -> Option<&Hole> {
        self.hole_from(index).filter(|hole| hole.entries.start <= index)
    }

    /// Narrows `entries` to the intact ones around `offset`, or returns the hole that has it.
    pub(super) fn around(
        &self,
        offset: Offset,
        entries: Range<Index>,
    ) -> Result<Range<Index>, Hole> {
        let (before, after) =
            self.holes.split_at(self.holes.partition_point(|hole| hole.offsets.end <= offset));
        if let Some(hole) = after.first().filter(|hole| hole.offsets.contains(&offset)) {
            return Err(self.with_neighbours(hole));
        }
        let start = before.last().map_or(entries.start, |it| it.entries.end.max(entries.start));
        Ok(start..after.first().map_or(entries.end, |it| it.entries.start.min(entries.end)))
    }

    /// Returns a hole with the offsets of all holes that adjoin it, which a reader sees as one.
    fn with_neighbours(&self, hole: &Hole) -> Hole {
        let mut runs = self.holes.chunk_by(|a, b| a.entries.end == b.entries.start);
        let run = runs.find(|run| run.contains(hole)).unwrap_or_default();
        let offsets =
            run.first().unwrap_or(hole).offsets.start..run.last().unwrap_or(hole).offsets.end;
        Hole { offsets, ..hole.clone() }
    }
}
