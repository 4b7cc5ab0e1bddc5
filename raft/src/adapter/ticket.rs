//! Tracks the progress of one proposal, as reported by the log.
//!
//! openraft reports how a proposal ended, but not always whether it entered the log: when the core
//! stops, it simply drops its responders. Every proposal therefore carries a ticket, which the log
//! store marks *before* it calls the log. `submitted` may thus be set too early, but never too
//! late.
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
use crate::pacer::Round;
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

/// The times at which a proposal reached each stage on the proposing node. Stages not reached are
/// `None`.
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

/// An observer of a proposal's progress, notified even after the proposer has stopped waiting. It
/// is dropped when openraft is done with the proposal; a proposal not submitted by then will never
/// be in the log.
pub trait ProposalObserver: Send + Sync + 'static {
    /// Called just before the entry is appended. From this point on, it may be in the log.
    fn submitted(&self);
    /// Called once the entry is in the local log, with the offset of its first record. Any later
    /// proposal in the same term is ordered after it.
    fn placed(&self, base_offset: Offset);
}

#[derive(Debug, Default)]
struct ProposalTrackerState {
    assigned: Option<AssignedPosition>,
    flushed: Option<Instant>,
    committed: Option<Instant>,
    follower: Option<NodeId>,
    waiter: Option<(EarlyAckStage, oneshot::Sender<AssignedPosition>)>,
}

impl ProposalTrackerState {
    fn notify_waiter(&mut self) {
        let Some(assigned) = self.assigned else { return };
        let is_due = match self.waiter {
            Some((EarlyAckStage::Appended, _)) => true,
            Some((EarlyAckStage::Flushed, _)) => self.flushed.is_some(),
            None => false,
        };
        if is_due && let Some((_, waiter)) = self.waiter.take() {
            // The proposer may have stopped waiting.
            waiter.send(assigned).ok();
        }
    }
}

/// Travels with a proposal from the proposer to the log store.
#[derive(Default)]
pub(crate) struct ProposalTracker {
    submitted_at: OnceLock<Instant>,
    progress: Mutex<ProposalTrackerState>,
    observer: Option<Arc<dyn ProposalObserver>>,
    follower_observer: Option<Arc<dyn FollowerObserver>>,
}

impl ProposalTracker {
    /// Creates a ticket whose proposer waits only for the commit.
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Creates a ticket whose proposer is notified at the stage `stage`, before the commit.
    pub(crate) fn with_early_ack(
        stage: EarlyAckStage,
    ) -> (Self, oneshot::Receiver<AssignedPosition>) {
        let (waiter, receiver) = oneshot::channel();
        let progress = ProposalTrackerState {
            waiter: Some((stage, waiter)),
            ..ProposalTrackerState::default()
        };
        (Self { progress: Mutex::new(progress), ..Self::default() }, receiver)
    }

    /// Sets the observer of the proposal's progress.
    pub(crate) fn with_observer(mut self, observer: Option<Arc<dyn ProposalObserver>>) -> Self {
        self.observer = observer;
        self
    }

    /// Sets the observer that is notified when followers store the entry.
    pub(crate) fn with_follower_observer(
        mut self,
        observer: Option<Arc<dyn FollowerObserver>>,
    ) -> Self {
        self.follower_observer = observer;
        self
    }

    /// Returns the follower observer, if any.
    pub(crate) fn follower_observer(&self) -> Option<Arc<dyn FollowerObserver>> {
        self.follower_observer.clone()
    }

    /// Marks the proposal as submitted, just before the log store appends it.
    pub(crate) fn mark_submitted(&self) {
        self.submitted_at.get_or_init(Instant::now);
        if let Some(observer) = &self.observer {
            observer.submitted();
        }
    }

    /// Returns whether the entry may be in the log.
    pub(crate) fn is_submitted(&self) -> bool {
        self.submitted_at.get().is_some()
    }

    /// Records the position at which the entry was appended.
    pub(crate) fn mark_appended(&self, assigned: AssignedPosition) {
        if let Some(observer) = &self.observer {
            observer.placed(assigned.base_offset);
        }
        self.update(|progress| progress.assigned = Some(assigned));
    }

    /// Returns the entry's position in the local log, if it has been appended.
    pub(crate) fn assigned_position(&self) -> Option<AssignedPosition> {
        self.progress.lock().expect("nothing panics under this lock").assigned
    }

    /// Records that the entry was flushed locally. The commit thread may call this before
    /// [`ProposalTracker::mark_appended`] is called.
    pub(crate) fn mark_flushed(&self) {
        self.update(|progress| progress.flushed = Some(Instant::now()));
    }

    /// Records the commit time and the follower that completed the quorum.
    pub(crate) fn mark_committed(&self, committed_at: Option<Instant>, follower: Option<NodeId>) {
        self.update(|progress| (progress.committed, progress.follower) = (committed_at, follower));
    }

    /// Returns the stages that the proposal has reached.
    pub(crate) fn timeline(&self) -> Timeline {
        let progress = self.progress.lock().expect("nothing panics under this lock");
        Timeline {
            submitted: self.submitted_at.get().copied(),
            flushed: progress.flushed,
            committed: progress.committed,
            follower: progress.follower,
        }
    }

    fn update(&self, change: impl FnOnce(&mut ProposalTrackerState)) {
        let mut progress = self.progress.lock().expect("nothing panics under this lock");
        change(&mut progress);
        progress.notify_waiter();
    }
}

/// A shared or exclusive lock for appending data to a group.
#[derive(Debug)]
#[expect(dead_code, reason = "the guards are only held until dropped")]
pub(crate) enum AppendLockGuard {
    /// Shared: other proposals may append concurrently.
    Shared(OwnedRwLockReadGuard<()>),
    /// Exclusive: no other data is in flight, so the log end offset does not change.
    Exclusive(OwnedRwLockWriteGuard<()>),
    /// Exclusive, and held jointly by all batches of one sequence.
    Sequence(Arc<OwnedRwLockWriteGuard<()>>),
}

/// The resources that a proposal holds until openraft is done with it, even if the proposer stopped
/// waiting. An abandoned proposal may still advance the log end offset, and its payload is still in
/// memory.
#[expect(dead_code, reason = "the fields are only held until dropped")]
pub(crate) struct ProposalResources {
    pub(crate) bytes_permit: OwnedSemaphorePermit,
    pub(crate) append_lock: Option<AppendLockGuard>,
    pub(crate) observer: Option<Arc<dyn ProposalObserver>>,
}

/// Delivers openraft's result to the proposer and returns the resources that the proposal held.
pub(crate) struct Completion<T> {
    reply: oneshot::Sender<(T, ProposalResources)>,
    resources: ProposalResources,
    /// The replication round that ends no earlier than this proposal.
    pub(crate) round: Option<Arc<Round>>,
}

impl<T> Completion<T> {
    pub(crate) fn new(
        resources: ProposalResources,
    ) -> (Self, oneshot::Receiver<(T, ProposalResources)>) {
        let (reply, receiver) = oneshot::channel();
        (Self { reply, resources, round: None }, receiver)
    }

    /// Completes the proposal with `result`.
    pub(crate) fn complete(self, result: T) {
        // If the proposer has stopped waiting, the held resources are dropped with the message.
        drop(self.reply.send((result, self.resources)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::{Index, Term};

    const ASSIGNED: AssignedPosition = AssignedPosition {
        position: Position::new(Term::new(3), Index::new(7)),
        base_offset: Offset::new(40),
    };

    #[test]
    fn new_ticket_is_not_marked_as_submitted() {
        let ticket = ProposalTracker::new();
        assert!(!ticket.is_submitted());
        ticket.mark_submitted();
        assert!(ticket.is_submitted());
    }

    #[test]
    fn early_ack_is_sent_when_the_entry_is_appended() {
        let (ticket, mut ack) = ProposalTracker::with_early_ack(EarlyAckStage::Appended);
        ticket.mark_submitted();
        assert!(ack.try_recv().is_err());
        ticket.mark_appended(ASSIGNED);
        assert_eq!(ack.try_recv(), Ok(ASSIGNED));
    }

    #[test]
    fn flush_reported_before_the_position_still_completes_the_ticket() {
        let (ticket, mut ack) = ProposalTracker::with_early_ack(EarlyAckStage::Flushed);
        ticket.mark_flushed();
        assert!(ack.try_recv().is_err());
        ticket.mark_appended(ASSIGNED);
        assert_eq!(ack.try_recv(), Ok(ASSIGNED));
    }

    #[test]
    fn flushed_ack_waits_for_the_flush_after_the_append() {
        let (ticket, mut ack) = ProposalTracker::with_early_ack(EarlyAckStage::Flushed);
        ticket.mark_appended(ASSIGNED);
        assert!(ack.try_recv().is_err());
        ticket.mark_flushed();
        assert_eq!(ack.try_recv(), Ok(ASSIGNED));
    }
}
