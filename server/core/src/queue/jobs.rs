//! What a queue remembers about single scheduled jobs: which were cancelled or hastened, and where
//! the released ones stand among the records of their key.
//!
//! Invariants:
//! - A marked record is never pending in the [schedule](super::schedule).
//! - A cancelled record is neither unfinished nor failed.
//! - A mark stays for as long as its record could otherwise become pending again. Later it only
//!   answers a repeated request, and may be forgotten.
//! - A turn belongs to an unfinished record.

use crate::maps::CollectMap;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// The number of consecutive offsets in a [`Word`].
pub(super) const WORD_OFFSETS: u64 = 64;

/// A user's decision about a scheduled job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mark {
    Cancelled,
    /// The job is delivered as if it had no delivery time.
    Hastened,
}

/// The marks of consecutive offsets, one bit each. A cancellation overrides the other mark.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Word {
    cancelled: u64,
    hastened: u64,
    /// The latest delivery time of the marked records.
    pub(super) last_due_ms: i64,
}

/// The words that have marks, by their first offset.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Marks(pub(super) BTreeMap<u64, Word>);

/// The place of a record in the order of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Turn {
    /// The first offset that was unread when the record became unfinished.
    pub(super) position: u64,
    pub(super) due_ms: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Jobs {
    pub(super) marks: Marks,
    /// The offset below which marks may have been forgotten.
    pub(super) forgotten_below: u64,
    /// The turns of the ordered records that have come from the schedule.
    pub(super) turns: BTreeMap<u64, Turn>,
}

/// The changes to [`Jobs`] since the previous update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobsUpdate {
    pub(super) words: Vec<(u64, Option<Word>)>,
    pub(super) forgotten_below: u64,
    pub(super) turns: Vec<(u64, Option<Turn>)>,
}

impl Marks {
    pub(super) fn get(&self, offset: u64) -> Option<Mark> {
        let word = self.0.get(&word_start(offset))?;
        if word.cancelled & bit(offset) != 0 {
            return Some(Mark::Cancelled);
        }
        (word.hastened & bit(offset) != 0).then_some(Mark::Hastened)
    }

    pub(super) fn set(&mut self, offset: u64, due_ms: i64, mark: Mark) {
        let word = self.0.entry(word_start(offset)).or_default();
        word.last_due_ms = word.last_due_ms.max(due_ms);
        match mark {
            Mark::Cancelled => word.cancelled |= bit(offset),
            Mark::Hastened => word.hastened |= bit(offset),
        }
    }

    /// Returns the words that overlap `offsets`.
    pub(super) fn around(&self, offsets: &Range<u64>) -> Self {
        Self(self.words_in(offsets).map(|(start, word)| (*start, *word)).collect_map())
    }

    pub(super) fn cancelled_in(&self, offsets: &Range<u64>) -> u64 {
        let count = |(start, word): (&u64, &Word)| {
            let within = bits_below(*start, offsets.end) & !bits_below(*start, offsets.start);
            u64::from((word.cancelled & within).count_ones())
        };
        self.words_in(offsets).map(count).sum()
    }

    fn words_in(&self, offsets: &Range<u64>) -> impl Iterator<Item = (&u64, &Word)> {
        self.0.range(word_start(offsets.start)..offsets.end.max(offsets.start))
    }
}

impl Jobs {
    pub(super) fn apply(&mut self, update: JobsUpdate) {
        self.forgotten_below = update.forgotten_below;
        for (start, word) in update.words {
            match word {
                Some(word) => self.marks.0.insert(start, word),
                None => self.marks.0.remove(&start),
            };
        }
        for (offset, turn) in update.turns {
            match turn {
                Some(turn) => self.turns.insert(offset, turn),
                None => self.turns.remove(&offset),
            };
        }
    }

    pub(super) fn entry_count(&self) -> usize {
        self.marks.0.len() + self.turns.len()
    }

    /// Forgets the records at and above `end`, whose offsets other records may take. Returns
    /// whether one of them was marked.
    pub(super) fn truncate(&mut self, end: u64) -> bool {
        self.forgotten_below = self.forgotten_below.min(end);
        self.turns.split_off(&end);
        self.turns.values_mut().for_each(|turn| turn.position = turn.position.min(end));
        let mut has_dropped = false;
        self.marks.0.retain(|start, word| {
            let kept = bits_below(*start, end);
            has_dropped |= (word.cancelled | word.hastened) & !kept != 0;
            word.cancelled &= kept;
            word.hastened &= kept;
            word.cancelled | word.hastened != 0
        });
        has_dropped
    }
}

pub(super) fn word_start(offset: u64) -> u64 {
    offset - offset % WORD_OFFSETS
}

fn bit(offset: u64) -> u64 {
    1 << (offset % WORD_OFFSETS)
}

/// Returns the bits of the word at `start` whose offsets are below `end`.
fn bits_below(start: u64, end: u64) -> u64 {
    match end.saturating_sub(start) {
        WORD_OFFSETS.. => u64::MAX,
        count => (1 << count) - 1,
    }
}
