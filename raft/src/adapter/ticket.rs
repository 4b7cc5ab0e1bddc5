//! Tracks the progress of one proposal, as reported by the log.
//!
//! openraft reports how a proposal ended, but not always whether it entered the log: when the core stops, it simply
//! drops its responders. Every proposal therefore carries a ticket, which the log store marks *before* it calls the
//! log. `submitted` may thus be set too early, but never too late.
//!
//! | responder | ticket | outcome |
//! |---|---|---|
//! | returns `ForwardToLeader` | – | rejected before it got an index: not in the log |
//! | returns `LogEntryDiscarded` | submitted | unknown: another leader may commit it |
//! | is dropped (the core stopped) | not submitted | not in the log: the core can no longer append it |
//! | is dropped (the core stopped) | submitted | unknown: in the local log, and possibly on a quorum |
//! | returns nothing by the deadline | either | unknown: a proposal in the core's queue cannot be withdrawn |

use crate::NodeId;
use crate::followers::FollowerObserver;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;
use storage::{Offset, Position};
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, OwnedSemaphorePermit, oneshot};

/// The stage before commit at which the proposer is notified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EarlyAckStage {
    /// As soon as the entry is appended to the local log.
    Appended,
    /// As soon as the entry is flushed locally, according to the log's flush policy.
    Flushed,
}

/// The log position and base offset assigned to a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AssignedPosition {
    pub(crate) position: Position,
    pub(crate) base_offset: Offset,
}

/// The times at which a proposal reached each stage on the proposing node. Stages not reached are `None`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Timeline {
    /// When the entry was submitted to the local log and became available for replication.
    pub submitted: Option<Instant>,
    /// When the entry was flushed locally, according to the log's flush policy.
    pub flushed: Option<Instant>,
    /// When the entry, having been stored by a quorum, began to be applied locally.
    pub committed: Option<Instant>,
    /// The follower whose acknowledgement completed the quorum.
    pub follower: Option<NodeId>,
}

/// An observer of a proposal's progress, notified even after the proposer has stopped waiting. It is dropped when
/// openraft is done with the proposal; a proposal not submitted by then will never be in the log.
pub trait ProposalObserver: Send + Sync + 'static {
    /// Called just before the entry is appended. From this point on, it may be in the log.
    fn submitted(&self);
    /// Called once the entry is in the local log, with the offset of its first record. Any later proposal in the same
    /// term is ordered after it.
    fn placed(&self, base_offset: Offset);
}

#[derive(Debug, Default)]
struct ProposalTrackerState {
    place: Option<AssignedPosition>,
    flushed: Option<Instant>,
    committed: Option<Instant>,
    follower: Option<NodeId>,
    waiter: Option<(EarlyAckStage, oneshot::Sender<AssignedPosition>)>,
}

impl ProposalTrackerState {
    fn tell(&mut self) {
        let Some(place) = self.place else { return };
        let due = match self.waiter {
            Some((EarlyAckStage::Appended, _)) => true,
            Some((EarlyAckStage::Flushed, _)) => self.flushed.is_some(),
            None => false,
        };
        if due && let Some((_, waiter)) = self.waiter.take() {
            // The proposer may have stopped waiting.
            waiter.send(place).ok();
        }
    }
}

/// Travels with a proposal from the proposer to the log store.
#[derive(Default)]
pub(crate) struct ProposalTracker {
    handed: OnceLock<Instant>,
    progress: Mutex<ProposalTrackerState>,
    observer: Option<Arc<dyn ProposalObserver>>,
    followers: Option<Arc<dyn FollowerObserver>>,
}

impl ProposalTracker {
    /// Creates a ticket whose proposer waits only for the commit.
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Creates a ticket whose proposer is notified at the stage `when`, before the commit.
    pub(crate) fn early(when: EarlyAckStage) -> (Self, oneshot::Receiver<AssignedPosition>) {
        let (waiter, heard) = oneshot::channel();
        let progress = ProposalTrackerState {
            waiter: Some((when, waiter)),
            ..ProposalTrackerState::default()
        };
        (Self { progress: Mutex::new(progress), ..Self::default() }, heard)
    }

    /// Sets the observer of the proposal's progress.
    pub(crate) fn with_witness(mut self, observer: Option<Arc<dyn ProposalObserver>>) -> Self {
        self.observer = observer;
        self
    }

    /// Sets the observer that is notified when followers store the entry.
    pub(crate) fn with_followers(mut self, observer: Option<Arc<dyn FollowerObserver>>) -> Self {
        self.followers = observer;
        self
    }

    /// Returns the follower observer, if any.
    pub(crate) fn followers(&self) -> Option<Arc<dyn FollowerObserver>> {
        self.followers.clone()
    }

    /// Marks the proposal as submitted, just before the log store appends it.
    pub(crate) fn hand(&self) {
        self.handed.get_or_init(Instant::now);
        if let Some(observer) = &self.observer {
            observer.submitted();
        }
    }

    /// Returns whether the entry may be in the log.
    pub(crate) fn submitted(&self) -> bool {
        self.handed.get().is_some()
    }

    /// Records the position at which the entry was appended.
    pub(crate) fn place(&self, place: AssignedPosition) {
        if let Some(observer) = &self.observer {
            observer.placed(place.base_offset);
        }
        self.with(|progress| progress.place = Some(place));
    }

    /// Returns the entry's position in the local log, if it has been appended.
    pub(crate) fn placed(&self) -> Option<AssignedPosition> {
        self.progress.lock().expect("nothing panics under this lock").place
    }

    /// Records that the entry was flushed locally. The commit thread may call this before [`ProposalTracker::place`] is called.
    pub(crate) fn flush(&self) {
        self.with(|progress| progress.flushed = Some(Instant::now()));
    }

    /// Records the commit time and the follower that completed the quorum.
    pub(crate) fn commit(&self, at: Option<Instant>, follower: Option<NodeId>) {
        self.with(|progress| (progress.committed, progress.follower) = (at, follower));
    }

    /// Returns the stages that the proposal has reached.
    pub(crate) fn timeline(&self) -> Timeline {
        let progress = self.progress.lock().expect("nothing panics under this lock");
        Timeline {
            submitted: self.handed.get().copied(),
            flushed: progress.flushed,
            committed: progress.committed,
            follower: progress.follower,
        }
    }

    fn with(&self, change: impl FnOnce(&mut ProposalTrackerState)) {
        let mut progress = self.progress.lock().expect("nothing panics under this lock");
        change(&mut progress);
        progress.tell();
    }
}

/// A shared or exclusive lock for appending data to a group.
#[derive(Debug)]
#[expect(dead_code, reason = "the guards are only held until dropped")]
pub(crate) enum AppendLockGuard {
    /// Shared: other proposals may append concurrently.
    Shared(OwnedRwLockReadGuard<()>),
    /// Exclusive: no other data is in flight, so the log end offset does not change.
    Alone(OwnedRwLockWriteGuard<()>),
    /// Exclusive, and held jointly by all batches of one sequence.
    Together(Arc<OwnedRwLockWriteGuard<()>>),
}

/// The resources that a proposal holds until openraft is done with it, even if the proposer stopped waiting. An
/// abandoned proposal may still advance the log end offset, and its payload is still in memory.
#[expect(dead_code, reason = "the fields are only held until dropped")]
pub(crate) struct ProposalResources {
    pub(crate) bytes: OwnedSemaphorePermit,
    pub(crate) turn: Option<AppendLockGuard>,
    pub(crate) observer: Option<Arc<dyn ProposalObserver>>,
}

/// Delivers openraft's result to the proposer and returns the resources that the proposal held.
pub(crate) struct Completion<T> {
    ended: oneshot::Sender<(T, ProposalResources)>,
    held: ProposalResources,
}

impl<T> Completion<T> {
    pub(crate) fn new(
        held: ProposalResources,
    ) -> (Self, oneshot::Receiver<(T, ProposalResources)>) {
        let (ended, hears) = oneshot::channel();
        (Self { ended, held }, hears)
    }

    /// Completes the proposal with `result`.
    pub(crate) fn complete(self, result: T) {
        // If the proposer has stopped waiting, the held resources are dropped with the message.
        drop(self.ended.send((result, self.held)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::{Index, Term};

    const PLACE: AssignedPosition = AssignedPosition {
        position: Position::new(Term::new(3), Index::new(7)),
        base_offset: Offset::new(40),
    };

    #[test]
    fn new_ticket_is_not_marked_as_submitted() {
        let ticket = ProposalTracker::new();
        assert!(!ticket.submitted());
        ticket.hand();
        assert!(ticket.submitted());
    }

    #[test]
    fn early_ack_is_sent_when_the_entry_is_appended() {
        let (ticket, mut heard) = ProposalTracker::early(EarlyAckStage::Appended);
        ticket.hand();
        assert!(heard.try_recv().is_err());
        ticket.place(PLACE);
        assert_eq!(heard.try_recv(), Ok(PLACE));
    }

    #[test]
    fn flush_reported_before_the_position_still_completes_the_ticket() {
        let (ticket, mut heard) = ProposalTracker::early(EarlyAckStage::Flushed);
        ticket.flush();
        assert!(heard.try_recv().is_err());
        ticket.place(PLACE);
        assert_eq!(heard.try_recv(), Ok(PLACE));
    }

    #[test]
    fn flushed_ack_waits_for_the_flush_after_the_append() {
        let (ticket, mut heard) = ProposalTracker::early(EarlyAckStage::Flushed);
        ticket.place(PLACE);
        assert!(heard.try_recv().is_err());
        ticket.flush();
        assert_eq!(heard.try_recv(), Ok(PLACE));
    }
}
