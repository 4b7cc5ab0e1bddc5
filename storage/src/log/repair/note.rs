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

/// The maximum number of segments in a [`DamageNote`], which must fit in one row.
pub(super) const NOTED_MAX: usize = 128;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DamageNote {
    /// The first indexes of the segments that have holes.
    pub(super) segments: BTreeSet<Index>,
    /// The holes that a replica of version 0.6 has applied as if they were empty.
    skipped: Vec<Range<Index>>,
}

impl DamageNote {
    /// Keeps the newest segments, because a replica applies their entries when it opens.
    pub(super) fn new(holes: &[Hole]) -> Self {
        let segments: BTreeSet<Index> = holes.iter().map(|hole| hole.segment).collect();
        Self { segments: segments.into_iter().rev().take(NOTED_MAX).collect(), skipped: Vec::new() }
    }

    /// Loads the note of a log that is not open. The checkpoints after a skipped hole lack the
    /// effects of its entries, so they are removed, and the replica applies those entries again.
    pub(super) fn load(state: &State, group: GroupId) -> io::Result<Self> {
        let mut note: Self = load_note(state, group, Note::Damage)?.unwrap_or_default();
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

    /// Stores the note durably, or removes it if it lists no segment.
    pub(super) fn store(&self, state: &State, group: GroupId) -> io::Result<()> {
        store_note(state, group, Note::Damage, Some(self).filter(|note| !note.segments.is_empty()))
    }
}
