//! The replicated metadata of the tier location.
//!
//! Copies of a cluster's disks have its id, so the id cannot tell who owns the location. The
//! cluster therefore keeps committing new *generations* here, and writes each to the location once
//! it is committed. A copy does not have the generations that came after it.
//!
//! Invariants:
//!
//! - The numbers of the generations rise, and a token is never reused.
//! - If only this cluster writes to the location, it has `base` or one of `pending`.
//! - A deleted topic does not exist.

use super::command::Refusal;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use uuid::Uuid;

/// The codec version that tells a [`LocationChange`] from a [`Command`](super::Command) in the log.
pub(super) const CHANGE_VERSION: u8 = 2;

/// A takeover continues at the next multiple of this number, which the generations of 2,000 years
/// do not reach.
pub const TAKEOVER_STEP: u64 = 1 << 32;

// These limits decide how a command is applied, so a change needs a new feature level.

/// The maximum number of generations whose write may still arrive.
const PENDING_MAX: usize = 16;
/// The maximum number of deleted topics that wait for the removal of their objects.
const DELETED_TIERED_MAX: usize = 100_000;
/// The number of them from which only topics that are tiered at their deletion are added.
const DELETED_MAX: usize = 10_000;
/// An upper bound on the encoded size of a generation or of an id.
const ENTRY_BYTES_MAX: usize = 26;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generation {
    pub number: u64,
    /// Tells apart the generations of two clusters that have the same number.
    pub token: Uuid,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TierLocation {
    /// The generation that the location had when the newest one was proposed.
    base: Option<Generation>,
    /// The generations that were not seen in the location yet, oldest first. A write that has timed
    /// out can still replace a later one.
    pending: Vec<Generation>,
    /// The deleted topics that may still have objects.
    deleted_topics: BTreeSet<Uuid>,
}

/// Add new variants at the end, because logs store the variant index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LocationChange {
    /// Adds the generation `next`, unless one was added after the one numbered `after`.
    Advance { after: u64, base: Option<Generation>, next: Generation },
    /// Records that these deleted topics have no objects.
    ForgetTopics(Vec<Uuid>),
}

impl LocationChange {
    /// Encodes the change as an entry of the metadata log.
    pub fn encode(&self) -> Vec<u8> {
        storage::codec::encode_versioned(CHANGE_VERSION, self)
    }
}

impl TierLocation {
    /// Returns the number of the newest generation, or 0 if there is none.
    pub fn number(&self) -> u64 {
        self.pending.last().map_or(0, |it| it.number)
    }

    /// Returns how often `ottla recover tier` has taken over the location.
    pub fn takeovers(&self) -> u64 {
        self.number() / TAKEOVER_STEP
    }

    /// Returns whether the location that has this generation is the cluster's own.
    pub fn owns(&self, stored: Option<Generation>) -> bool {
        stored == self.base || stored.is_some_and(|it| self.pending.contains(&it))
    }

    pub fn deleted_topics(&self) -> &BTreeSet<Uuid> {
        &self.deleted_topics
    }

    /// Returns whether the change had an effect.
    pub(super) fn apply(&mut self, change: LocationChange) -> Result<bool, Refusal> {
        match change {
            LocationChange::Advance { next, .. } if self.pending.last() == Some(&next) => Ok(false),
            LocationChange::Advance { after, next, .. }
                if after != self.number() || next.number <= after =>
            {
                Err(Refusal::Stale)
            }
            LocationChange::Advance { base, next, .. } => {
                self.base = base;
                self.pending.retain(|it| Some(*it) != base);
                self.pending.push(next);
                self.pending.drain(..self.pending.len().saturating_sub(PENDING_MAX));
                Ok(true)
            }
            LocationChange::ForgetTopics(ids) => {
                Ok(ids.iter().filter(|id| self.deleted_topics.remove(id)).count() > 0)
            }
        }
    }

    /// A topic that is not tiered may have been so earlier.
    pub(super) fn record_deletion(&mut self, id: Uuid, is_tiered: bool) {
        let limit = if is_tiered { DELETED_TIERED_MAX } else { DELETED_MAX };
        if (is_tiered || self.number() > 0) && self.deleted_topics.len() < limit {
            self.deleted_topics.insert(id);
        }
    }

    pub(super) fn record_creation(&mut self, id: Uuid) {
        self.deleted_topics.remove(&id);
    }

    /// Returns an upper bound on the encoded size. It does not depend on the number of generations,
    /// because the size limit of the image cannot refuse one.
    pub(super) fn bytes_max(&self) -> usize {
        if *self == Self::default() {
            return 0;
        }
        (PENDING_MAX + 2 + self.deleted_topics.len()) * ENTRY_BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advance(location: &mut TierLocation, base: Option<Generation>) -> Generation {
        let after = location.number();
        let next = Generation { number: after + 1, token: Uuid::new_v4() };
        assert_eq!(location.apply(LocationChange::Advance { after, base, next }), Ok(true));
        next
    }

    #[test]
    fn a_late_write_is_recognized_but_an_old_copy_and_a_clone_are_not() {
        let mut location = TierLocation::default();
        let first = advance(&mut location, None);
        let mut clone = location.clone();
        let late = advance(&mut location, Some(first));
        let third = advance(&mut location, Some(first));
        let fourth = advance(&mut location, Some(third));
        let owned = [first, late, third, fourth].map(|generation| location.owns(Some(generation)));
        assert_eq!((owned, location.owns(None)), ([false, true, true, true], false));

        assert!(!clone.owns(Some(late)));
        let foreign = advance(&mut clone, Some(first));
        assert!(foreign.number == late.number && !location.owns(Some(foreign)));
    }

    #[test]
    fn only_one_of_two_concurrent_proposals_adds_a_generation() {
        let mut location = TierLocation::default();
        let [first, second] = [(); 2].map(|()| {
            let next = Generation { number: 1, token: Uuid::new_v4() };
            LocationChange::Advance { after: 0, base: None, next }
        });
        let results = [first.clone(), second, first].map(|change| location.apply(change));
        assert_eq!(results, [Ok(true), Err(Refusal::Stale), Ok(false)]);
    }
}
