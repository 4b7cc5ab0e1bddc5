//! The part of the known damage that survives a restart.

use crate::hole::Hole;
use crate::log::checkpoint::{ALL_INDEXES, drop_checkpoints};
use crate::log::core::load_purged;
use crate::log::notes::{Note, load_note, store_note};
use crate::{GroupId, Index, State};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

/// The maximum number of segments that a [`DamageNote`] lists, because it must fit in one row.
const LISTED_MAX: usize = 128;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DamageNote {
    /// The first indexes of the newest segments that have holes.
    segments: BTreeSet<Index>,
    /// The holes that a replica of version 0.6 has applied as if they were empty.
    skipped: Vec<Range<Index>>,
    /// Any segment from this one up to the listed ones may have holes. It has a row of its own,
    /// which version 0.6 ignores.
    #[serde(skip)]
    unlisted_from: Option<Index>,
}

impl DamageNote {
    pub(super) fn new(holes: &[Hole]) -> Self {
        let mut note = Self::default();
        for hole in holes {
            note.add(hole.segment);
        }
        note
    }

    pub(super) fn add(&mut self, segment: Index) {
        // Do not list a segment that is already covered, because the unlisted range ends at the
        // first listed segment and would shrink.
        if self.covers(segment) {
            return;
        }
        if self.unlisted_from.is_some_and(|from| segment < from) {
            self.unlisted_from = Some(segment);
            return;
        }
        self.segments.insert(segment);
        if self.segments.len() > LISTED_MAX {
            self.unlisted_from = self.unlisted_from.or(self.segments.first().copied());
            self.segments.pop_first();
        }
    }

    /// Returns whether a segment may have holes.
    pub(super) fn covers(&self, segment: Index) -> bool {
        let is_unlisted = self.unlisted_from.is_some_and(|from| from <= segment)
            && self.segments.first().is_none_or(|first| segment < *first);
        is_unlisted || self.segments.contains(&segment)
    }

    /// Loads the note of a log that is not open. The checkpoints after a skipped hole lack the
    /// effects of its entries, so they are removed, and the replica applies those entries again.
    pub(super) fn load(state: &State, group: GroupId) -> io::Result<Self> {
        let mut note: Self = load_note(state, group, Note::Damage)?.unwrap_or_default();
        note.unlisted_from = load_note(state, group, Note::DamagedFrom)?;
        if note.skipped.is_empty() {
            return Ok(note);
        }
        let kept = load_purged(state, group)?.map_or(Index::ZERO, |purged| purged.first_kept());
        let skipped = std::mem::take(&mut note.skipped).into_iter().map(|hole| hole.start);
        if let Some(first) = skipped.filter(|first| *first >= kept).min() {
            drop_checkpoints(state, group, first..ALL_INDEXES.end)?;
        }
        note.store(state, group)?;
        Ok(note)
    }

    /// Stores the note durably. The range is widened before the list changes, and narrowed
    /// afterwards, so that a crash in between leaves every damaged segment covered.
    pub(super) fn store(&self, state: &State, group: GroupId) -> io::Result<()> {
        if self.unlisted_from.is_some() {
            store_note(state, group, Note::DamagedFrom, self.unlisted_from.as_ref())?;
        }
        store_note(
            state,
            group,
            Note::Damage,
            Some(self).filter(|note| !note.segments.is_empty()),
        )?;
        store_note(state, group, Note::DamagedFrom, self.unlisted_from.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_note_covers_any_number_of_segments_in_any_order(
            damaged in prop::collection::vec(0..1000_u64, 0..400),
        ) {
            let mut note = DamageNote::default();
            for segment in &damaged {
                note.add(Index::new(*segment));
            }
            let damaged = BTreeSet::from_iter(damaged);
            let covered: BTreeSet<u64> = (0..1000).filter(|it| note.covers(Index::new(*it))).collect();
            prop_assert!(note.segments.len() <= LISTED_MAX && covered.is_superset(&damaged));
            prop_assert_eq!(covered.first(), damaged.first());
            prop_assert!(damaged.len() > LISTED_MAX || covered == damaged);
        }
    }
}
