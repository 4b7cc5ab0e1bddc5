//! The state of a replica that has committed an entry which its leader lacks.
//!
//! This happens when a majority loses unflushed entries and elects a leader without them. The
//! replica then has the only copy of acknowledged records.
//!
//! Until a leader shows that it has the entry, the replica:
//! - keeps its log, and accepts no snapshot, which would replace the entry without comparing it;
//! - acknowledges no heartbeat, so it is not in sync and serves no reads;
//! - differs in every comparison, so only an operator's repair replaces it.

use super::finding::Finding;
use std::sync::{Mutex, MutexGuard};
use storage::Index;

/// The committed entry that the leader is known to lack, if any.
#[derive(Debug, Default)]
pub(crate) struct Divergence(Mutex<Option<Index>>);

impl Divergence {
    /// Records that a leader lacks the entry at `committed`, and returns whether that is new.
    pub(crate) fn record(&self, committed: Index) -> bool {
        self.entry().replace(committed) != Some(committed)
    }

    /// Records that the log equals a leader's up to `matched`.
    pub(crate) fn record_match(&self, matched: Option<Index>) {
        self.entry().take_if(|committed| Some(*committed) <= matched);
    }

    /// Records that this replica leads, so the others now follow its log.
    pub(crate) fn record_leadership(&self) {
        *self.entry() = None;
    }

    pub(crate) fn exists(&self) -> bool {
        self.entry().is_some()
    }

    pub(crate) fn finding(&self) -> Option<Finding> {
        self.entry().map(Finding::Diverged)
    }

    fn entry(&self) -> MutexGuard<'_, Option<Index>> {
        self.0.lock().expect("nothing panics under this lock")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_match_that_includes_the_entry_ends_a_divergence() {
        for (matched, is_diverged) in
            [(None, true), (Some(9), true), (Some(10), false), (Some(11), false)]
        {
            let divergence = Divergence::default();
            assert!(divergence.record(Index::new(10)));
            assert!(!divergence.record(Index::new(10)), "it is logged once");
            divergence.record_match(matched.map(Index::new));
            assert_eq!(divergence.exists(), is_diverged, "{matched:?}");
        }
    }
}
