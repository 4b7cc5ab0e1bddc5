//! Tracks the entries stored by a leader's followers, to report which follower a proposal waited
//! for and which follower has lost acknowledged entries.

use crate::{Member, NodeId};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use storage::{GroupId, Index, Position, Term};

/// The maximum number of entries observed at a time, so that observers do not accumulate while a
/// follower is offline.
const OBSERVED_MAX: usize = 32;
/// Why the lock here is never poisoned.
const UNPOISONED: &str = "observers do not panic";

/// An observer that is notified when followers store a proposal, even after the proposer has
/// received its response.
pub trait FollowerObserver: fmt::Debug + Send + Sync + 'static {
    /// Called when a follower has appended the entry and flushed it according to the log's flush
    /// policy.
    fn stored(&self, group: GroupId, stored: StoredBy);
}

/// The timing of a follower's append, on the leader's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredBy {
    /// The follower that stored the entries.
    pub follower: NodeId,
    /// The estimated start of the append, assuming equal network latency in both directions.
    pub began: Instant,
    /// The duration of the append, as reported by the follower.
    pub took: Duration,
}

/// The replication progress of a group's followers.
#[derive(Debug, Default)]
pub(crate) struct Followers(Mutex<FollowersState>);

/// The entries that a follower has acknowledged to the current leader.
#[derive(Debug, Default)]
struct AcknowledgedEntries {
    /// The replica that acknowledged the entries, and the term in which it did.
    source: Option<(Member, Term)>,
    last: Option<Index>,
    /// The last index that the follower has lost and not yet recovered.
    lost: Option<Index>,
}

/// What a response shows about a follower's log.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FollowerLog {
    /// It has all of the leader's entries up to this index.
    Has(Index),
    /// It lacks the leader's entry at this index.
    Lacks(Index),
}

/// A loss or recovery of acknowledged entries on a follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FollowerLogChange {
    /// The follower's log ends before an entry that it had acknowledged.
    Lost(Index),
    /// The follower has recovered all lost entries.
    Recovered,
}

impl AcknowledgedEntries {
    /// Records that the follower has stored all entries up to `last`.
    fn record_stored(&mut self, last: Index) -> Option<FollowerLogChange> {
        self.last = self.last.max(Some(last));
        self.lost.take_if(|lost| *lost <= last).map(|_| FollowerLogChange::Recovered)
    }

    /// Records that the follower rejected an append because it lacks the entry at `previous`.
    fn record_conflict(&mut self, previous: Index) -> Option<FollowerLogChange> {
        let last = self.last.take_if(|last| previous <= *last)?;
        self.lost = Some(last);
        Some(FollowerLogChange::Lost(last))
    }
}

#[derive(Debug, Default)]
struct FollowersState {
    /// The newest entry stored by any follower, and the follower that stored it first.
    newest: Option<(Position, NodeId)>,
    /// The follower that most recently lost acknowledged entries, and the last index it lost.
    last_loss: Option<(NodeId, Index)>,
    /// The entries that each follower has acknowledged. They are kept here because openraft sends
    /// entries and heartbeats through separate clients, and either can be the first to see a loss.
    acknowledged: BTreeMap<NodeId, AcknowledgedEntries>,
    observed: VecDeque<ObservedEntry>,
}

#[derive(Debug)]
struct ObservedEntry {
    index: Index,
    /// How many followers have yet to store it.
    missing: usize,
    observer: Arc<dyn FollowerObserver>,
}

impl Followers {
    /// Registers `observer` to be notified as each of `followers` followers stores the entry at
    /// `index`, which has not been sent yet.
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
        entries.push_back(ObservedEntry { index, missing: followers, observer });
    }

    /// Records that a follower has stored `entries`.
    pub(crate) fn record_stored(
        &self,
        group: GroupId,
        entries: &RangeInclusive<Position>,
        stored_by: StoredBy,
    ) {
        let mut state = self.0.lock().expect(UNPOISONED);
        let last = *entries.end();
        if state.newest.is_none_or(|(newest, _)| newest < last) {
            state.newest = Some((last, stored_by.follower));
        }
        state.observed.retain_mut(|entry| {
            if (entries.start().index..=last.index).contains(&entry.index) {
                entry.observer.stored(group, stored_by);
                entry.missing -= 1;
            }
            entry.missing > 0
        });
    }

    /// Records a follower's response to the leader of `term`, and returns the loss or recovery that
    /// it reveals.
    pub(crate) fn record_response(
        &self,
        follower: Member,
        term: Term,
        log: FollowerLog,
    ) -> Option<FollowerLogChange> {
        let mut state = self.0.lock().expect(UNPOISONED);
        let source = Some((follower, term));
        let acknowledged = state.acknowledged.entry(follower.node).or_default();
        if acknowledged.source != source {
            // A new replica starts empty, and another leader may have replaced uncommitted entries.
            *acknowledged = AcknowledgedEntries { source, ..AcknowledgedEntries::default() };
        }
        let change = match log {
            FollowerLog::Has(last) => acknowledged.record_stored(last),
            FollowerLog::Lacks(previous) => acknowledged.record_conflict(previous),
        };
        if let Some(FollowerLogChange::Lost(last)) = change {
            state.last_loss = Some((follower.node, last));
        }
        change
    }

    /// Returns the follower that most recently lost acknowledged entries, and the last index it
    /// lost.
    pub(crate) fn last_loss(&self) -> Option<(NodeId, Index)> {
        self.0.lock().expect(UNPOISONED).last_loss
    }

    /// Returns the follower that was the first to store `entry` or a later entry.
    pub(crate) fn first_to_store(&self, entry: Position) -> Option<NodeId> {
        let (newest, follower) = self.0.lock().expect(UNPOISONED).newest?;
        (newest >= entry).then_some(follower)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Default)]
    struct RecordingObserver(Mutex<Vec<NodeId>>);

    impl FollowerObserver for RecordingObserver {
        fn stored(&self, _: GroupId, stored: StoredBy) {
            self.0.lock().unwrap().push(stored.follower);
        }
    }

    fn at(index: u64) -> Position {
        Position::new(Term::new(1), Index::new(index))
    }

    #[test]
    fn follower_loss_of_acked_entries_and_its_recovery_are_reported_once() {
        let mut follower = AcknowledgedEntries::default();
        let index = Index::new;
        assert_eq!(
            follower.record_conflict(index(9)),
            None,
            "the leader is probing for the log end"
        );
        assert_eq!(follower.record_stored(index(9)), None);
        assert_eq!(follower.record_conflict(index(10)), None, "this entry was never acknowledged");
        assert_eq!(follower.record_conflict(index(9)), Some(FollowerLogChange::Lost(index(9))));
        assert_eq!(follower.record_conflict(index(4)), None, "a loss is reported only once");
        assert_eq!(follower.record_stored(index(8)), None);
        assert_eq!(follower.record_stored(index(9)), Some(FollowerLogChange::Recovered));
        assert_eq!(follower.record_stored(index(10)), None);
    }

    #[test]
    fn conflict_is_a_loss_only_for_the_same_replica_in_the_same_term() {
        let original = Member::from_raft_id(2);
        let index = Index::new(9);
        let rebuilt = Member { incarnation: original.incarnation + 1, ..original };
        for (follower, term, is_loss) in
            [(original, 1, true), (original, 3, false), (rebuilt, 1, false)]
        {
            let followers = Followers::default();
            followers.record_response(original, Term::new(1), FollowerLog::Has(index));
            followers.record_response(follower, Term::new(term), FollowerLog::Lacks(index));
            assert_eq!(followers.last_loss(), is_loss.then_some((original.node, index)));
        }
    }

    #[test]
    fn each_follower_ack_is_reported_once_and_the_first_is_recorded() {
        let followers = Followers::default();
        let recorder = Arc::new(RecordingObserver::default());
        let record = |entries: RangeInclusive<u64>, follower| {
            let started = Instant::now();
            let took = Duration::ZERO;
            let entries = at(*entries.start())..=at(*entries.end());
            let stored_by = StoredBy { follower: NodeId(follower), began: started, took };
            followers.record_stored(GroupId::new(7), &entries, stored_by);
        };
        let observer: Arc<dyn FollowerObserver> = Arc::<RecordingObserver>::clone(&recorder);
        followers.observe(Index::new(5), 2, Arc::clone(&observer));
        record(1..=4, 2);
        assert_eq!(followers.first_to_store(at(5)), None);
        record(5..=6, 2);
        record(1..=6, 3);
        record(5..=5, 4);
        assert_eq!(*recorder.0.lock().unwrap(), [NodeId(2), NodeId(3)]);
        assert_eq!(followers.first_to_store(at(5)), Some(NodeId(2)));

        let indices = 0..u64::try_from(OBSERVED_MAX).unwrap() + 1;
        indices.for_each(|index| followers.observe(Index::new(index), 2, Arc::clone(&observer)));
        assert_eq!(followers.0.lock().unwrap().observed.len(), OBSERVED_MAX);
        // A leader without followers registers no observer.
        followers.observe(Index::new(99), 0, observer);
        assert_eq!(followers.0.lock().unwrap().observed.back().unwrap().index.get(), 32);
    }
}
