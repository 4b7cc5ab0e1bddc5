//! What the followers of this leader have stored: which follower a proposal waited for, and which has lost entries that
//! it had acknowledged.

use crate::NodeId;
use std::collections::VecDeque;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use storage::{GroupId, Index, Position};

/// Entries that are observed at a time: those that a follower lacks which is away must not pile up.
const OBSERVED_MAX: usize = 32;
/// Why the lock here is never poisoned.
const UNPOISONED: &str = "observers do not panic";

/// Who is told when followers have stored a proposal, also after its proposer was answered.
pub trait FollowerObserver: fmt::Debug + Send + Sync + 'static {
    /// The log of a follower has taken it, and its disk has it by the log's policy.
    fn stored(&self, group: GroupId, stored: StoredBy);
}

/// What a follower did, by the clock of its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredBy {
    /// The follower that stored the entries.
    pub follower: NodeId,
    /// When it began: the way there and the way back are taken to be equally long.
    pub began: Instant,
    /// How long it took, as the follower says.
    pub took: Duration,
}

/// What the followers of a group have stored.
#[derive(Debug, Default)]
pub(crate) struct Followers(Mutex<Known>);

/// How far a follower is, as long as one leader replicates to it.
#[derive(Debug, Default)]
pub(crate) struct Acknowledged {
    last: Option<Index>,
    /// It has lost entries up to this one, and does not have them again yet.
    lost: Option<Index>,
}

/// What became of a follower's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Setback {
    /// Its log ends before an entry that it had acknowledged.
    Lost(Index),
    /// It has again what it had lost.
    Over,
}

impl Acknowledged {
    /// It has stored all entries up to this one.
    pub(crate) fn stored(&mut self, last: Index) -> Option<Setback> {
        self.last = self.last.max(Some(last));
        self.lost.take_if(|lost| *lost <= last).map(|_| Setback::Over)
    }

    /// Its log does not have the entry that others were to follow.
    pub(crate) fn lacks(&mut self, previous: Index) -> Option<Setback> {
        let last = self.last.take_if(|last| previous <= *last)?;
        self.lost = Some(last);
        Some(Setback::Lost(last))
    }
}

#[derive(Debug, Default)]
struct Known {
    /// The last entry that any follower has, and who had it first.
    newest: Option<(Position, NodeId)>,
    /// Who has lost acknowledged entries last, and up to which one.
    setback: Option<(NodeId, Index)>,
    observed: VecDeque<Observed>,
}

#[derive(Debug)]
struct Observed {
    index: Index,
    /// How many followers have yet to store it.
    missing: usize,
    observer: Arc<dyn FollowerObserver>,
}

impl Followers {
    /// Has somebody told when so many followers have stored an entry that is not sent yet.
    pub(crate) fn observe(
        &self,
        index: Index,
        followers: usize,
        observer: Arc<dyn FollowerObserver>,
    ) {
        if followers == 0 {
            return;
        }
        let entries = &mut self.0.lock().expect(UNPOISONED).observed;
        if entries.len() >= OBSERVED_MAX {
            entries.pop_front();
        }
        entries.push_back(Observed { index, missing: followers, observer });
    }

    /// A follower has stored these entries.
    pub(crate) fn note(&self, group: GroupId, entries: &RangeInclusive<Position>, by: StoredBy) {
        let mut known = self.0.lock().expect(UNPOISONED);
        let last = *entries.end();
        if known.newest.is_none_or(|(newest, _)| newest < last) {
            known.newest = Some((last, by.follower));
        }
        known.observed.retain_mut(|entry| {
            if (entries.start().index..=last.index).contains(&entry.index) {
                entry.observer.stored(group, by);
                entry.missing -= 1;
            }
            entry.missing > 0
        });
    }

    /// A follower has lost entries that it had acknowledged.
    pub(crate) fn note_setback(&self, follower: NodeId, last: Index) {
        self.0.lock().expect(UNPOISONED).setback = Some((follower, last));
    }

    /// The follower that has lost acknowledged entries last, and up to which one.
    pub(crate) fn setback(&self) -> Option<(NodeId, Index)> {
        self.0.lock().expect(UNPOISONED).setback
    }

    /// The follower that was the first to have an entry, or one right after it.
    pub(crate) fn first_with(&self, entry: Position) -> Option<NodeId> {
        let (newest, follower) = self.0.lock().expect(UNPOISONED).newest?;
        (newest >= entry).then_some(follower)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::Term;

    #[derive(Debug, Default)]
    struct Heard(Mutex<Vec<NodeId>>);

    impl FollowerObserver for Heard {
        fn stored(&self, _: GroupId, stored: StoredBy) {
            self.0.lock().unwrap().push(stored.follower);
        }
    }

    fn at(index: u64) -> Position {
        Position::new(Term::new(1), Index::new(index))
    }

    #[test]
    fn a_follower_that_has_lost_what_it_acknowledged_is_told_of_until_it_has_it_again() {
        let mut follower = Acknowledged::default();
        let index = Index::new;
        assert_eq!(follower.lacks(index(9)), None, "the leader looks for where its log ends");
        assert_eq!(follower.stored(index(9)), None);
        assert_eq!(follower.lacks(index(10)), None, "it never had that one");
        assert_eq!(follower.lacks(index(9)), Some(Setback::Lost(index(9))));
        assert_eq!(follower.lacks(index(4)), None, "once is enough");
        assert_eq!(follower.stored(index(8)), None);
        assert_eq!(follower.stored(index(9)), Some(Setback::Over));
        assert_eq!(follower.stored(index(10)), None);
    }

    #[test]
    fn each_follower_is_told_of_once_and_the_first_is_known() {
        let (followers, heard) = (Followers::default(), Arc::new(Heard::default()));
        let note = |entries: RangeInclusive<u64>, follower| {
            let (began, took) = (Instant::now(), Duration::ZERO);
            let entries = at(*entries.start())..=at(*entries.end());
            let by = StoredBy { follower: NodeId(follower), began, took };
            followers.note(GroupId::new(7), &entries, by);
        };
        let observer: Arc<dyn FollowerObserver> = Arc::<Heard>::clone(&heard);
        followers.observe(Index::new(5), 2, Arc::clone(&observer));
        note(1..=4, 2);
        assert_eq!(followers.first_with(at(5)), None);
        note(5..=6, 2);
        note(1..=6, 3);
        note(5..=5, 4);
        assert_eq!(*heard.0.lock().unwrap(), [NodeId(2), NodeId(3)]);
        assert_eq!(followers.first_with(at(5)), Some(NodeId(2)));

        let many = 0..u64::try_from(OBSERVED_MAX).unwrap() + 1;
        many.for_each(|index| followers.observe(Index::new(index), 2, Arc::clone(&observer)));
        assert_eq!(followers.0.lock().unwrap().observed.len(), OBSERVED_MAX);
        // A leader that is alone has nobody to wait for.
        followers.observe(Index::new(99), 0, observer);
        assert_eq!(followers.0.lock().unwrap().observed.back().unwrap().index.get(), 32);
    }
}
