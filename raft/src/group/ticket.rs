//! The progress and the outcome of one proposal, which its proposer shares with the inbox.

use super::outcome::{Acks, Appended, Outcome};
use crate::NodeId;
use crate::followers::FollowerObserver;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Instant;
use storage::{Offset, Position, planted};
use tokio::sync::oneshot;
use tokio::time::timeout_at;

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
    /// Called once the proposal has its place in the order of its term: a later proposal enters the
    /// log only after this one. With several threads, the other notifications may come first.
    fn queued(&self) {}
    /// Called just before the entry is appended. From this point on, it may be in the log.
    fn submitted(&self);
    /// Called once the entry is in the local log, with the offset of its first record.
    fn placed(&self, base_offset: Offset);
}

/// The state of one proposal.
pub(super) struct Ticket {
    acks: Acks,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    timeline: Timeline,
    placed: Option<(Position, Offset)>,
    /// The first outcome, which is final.
    outcome: Option<Outcome>,
    waiter: Option<Arc<Waiter>>,
}

/// Wakes a proposer by dropping the sender: when the last of its tickets has released this value,
/// or when one of them fails.
struct Waiter(Mutex<Option<oneshot::Sender<()>>>);

impl Ticket {
    pub(super) fn new(acks: Acks) -> Self {
        Self { acks, state: Mutex::default() }
    }

    pub(super) fn mark_submitted(&self, now: Instant) {
        self.state.lock().timeline.submitted = Some(now);
    }

    pub(super) fn mark_placed(&self, position: Position, base_offset: Offset) {
        let mut state = self.state.lock();
        state.placed = Some((position, base_offset));
        state.acknowledge_early(self.acks);
    }

    /// Records the local flush, which a commit thread may report before the position is known.
    pub(super) fn mark_flushed(&self, now: Instant) {
        let mut state = self.state.lock();
        state.timeline.flushed = Some(now);
        state.acknowledge_early(self.acks);
    }

    pub(super) fn mark_applied(
        &self,
        appended: Appended,
        committed: Option<Instant>,
        follower: Option<NodeId>,
    ) {
        let mut state = self.state.lock();
        state.timeline = Timeline { committed, follower, ..state.timeline };
        state.resolve(Outcome::Appended(appended));
    }

    pub(super) fn fail(&self, outcome: Outcome) {
        let mut state = self.state.lock();
        if planted!(AckTruncated) {
            state.acknowledge_early(Acks::None);
        }
        state.resolve(outcome);
    }
}

impl State {
    fn acknowledge_early(&mut self, acks: Acks) {
        let is_due = match acks {
            Acks::None => true,
            Acks::Leader => self.timeline.flushed.is_some(),
            Acks::Quorum => false,
        };
        if is_due && let Some((position, base_offset)) = self.placed {
            self.resolve(Outcome::Appended(Appended { position, base_offset, answer: Vec::new() }));
        }
    }

    fn resolve(&mut self, outcome: Outcome) {
        self.outcome.get_or_insert(outcome);
        if let Some(waiter) = self.waiter.take()
            && self.has_failed()
        {
            waiter.0.lock().take();
        }
    }

    fn has_failed(&self) -> bool {
        matches!(self.outcome, Some(Outcome::NotAppended(_) | Outcome::Unknown(_)))
    }
}

/// A proposal in the inbox of its group. Dropping it does not withdraw the proposal.
pub struct Queued {
    pub(super) ticket: Arc<Ticket>,
    /// A proposal of the round that was in flight when this one had to wait. It is not stored in
    /// `Ticket`, where it would keep a chain of all earlier rounds alive.
    pub(super) ahead: Option<Arc<Ticket>>,
}

impl Queued {
    /// Waits until all `proposals` have their outcome, one of them has failed, or the deadline has
    /// passed. However many they are, the caller is woken once.
    pub async fn wait_for_all<'a>(
        proposals: impl IntoIterator<Item = &'a Self>,
        deadline: tokio::time::Instant,
    ) {
        let (sender, finished) = oneshot::channel();
        let waiter = Arc::new(Waiter(Mutex::new(Some(sender))));
        for Self { ticket, .. } in proposals {
            let mut state = ticket.state.lock();
            if state.has_failed() {
                return;
            }
            if state.outcome.is_none() {
                state.waiter = Some(Arc::clone(&waiter));
            }
        }
        drop(waiter);
        drop(timeout_at(deadline, finished).await);
    }

    /// Returns the outcome no later than `deadline`.
    pub async fn wait(&self, deadline: tokio::time::Instant) -> Outcome {
        Self::wait_for_all([self], deadline).await;
        self.take_outcome()
    }

    /// Returns whether the proposal has its outcome.
    pub fn is_finished(&self) -> bool {
        self.ticket.state.lock().outcome.is_some()
    }

    /// Returns the outcome, once. It is unknown if the proposal has not finished.
    pub fn take_outcome(&self) -> Outcome {
        let mut state = self.ticket.state.lock();
        if planted!(AckTruncated) {
            state.acknowledge_early(Acks::None);
        }
        state.outcome.take().unwrap_or_else(|| Outcome::Unknown("the deadline passed".into()))
    }

    /// Returns the times at which the proposal reached each stage.
    pub fn timeline(&self) -> Timeline {
        self.ticket.state.lock().timeline
    }

    /// Returns the timeline of the round for which the proposal was held, if it was.
    pub fn timeline_ahead(&self) -> Option<Timeline> {
        self.ahead.as_ref().map(|ticket| ticket.state.lock().timeline)
    }
}

/// The progress of a proposal, which remains available after the proposer stops waiting.
#[derive(Default)]
pub struct ProposalProgress {
    pub(super) follower_observer: Option<Arc<dyn FollowerObserver>>,
    queued: Mutex<Option<Queued>>,
}

impl ProposalProgress {
    /// Creates the progress for a future proposal. The observer `follower_observer` is notified as
    /// followers store it.
    pub fn new(follower_observer: Option<Arc<dyn FollowerObserver>>) -> Self {
        Self { follower_observer, ..Self::default() }
    }

    /// Returns the times at which the proposal reached each stage.
    pub fn timeline(&self) -> Timeline {
        self.queued.lock().as_ref().map_or_default(Queued::timeline)
    }

    pub(super) fn follow(&self, queued: &Queued) {
        *self.queued.lock() = Some(Queued { ticket: Arc::clone(&queued.ticket), ahead: None });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NotAppended;
    use futures::FutureExt;
    use std::pin::pin;
    use std::time::Duration;
    use storage::{Index, Term};

    const POSITION: Position = Position::new(Term::new(3), Index::new(7));
    const OFFSET: Offset = Offset::new(40);

    fn queued(acks: Acks) -> Queued {
        Queued { ticket: Arc::new(Ticket::new(acks)), ahead: None }
    }

    fn appended() -> Appended {
        Appended { position: POSITION, base_offset: OFFSET, answer: Vec::new() }
    }

    #[test]
    fn each_level_is_acknowledged_at_its_own_stage() {
        let all = [Acks::None, Acks::Leader, Acks::Quorum].map(queued);
        let after = |stage: fn(&Ticket)| {
            all.each_ref().map(|proposal| {
                stage(&proposal.ticket);
                proposal.is_finished()
            })
        };
        assert_eq!(after(|it| it.mark_submitted(Instant::now())), [false; 3]);
        assert_eq!(after(|it| it.mark_placed(POSITION, OFFSET)), [true, false, false]);
        assert_eq!(after(|it| it.mark_flushed(Instant::now())), [true, true, false]);
        assert_eq!(after(|it| it.mark_applied(appended(), None, None)), [true; 3]);
        assert!(all.iter().all(|it| it.take_outcome() == Outcome::Appended(appended())));
    }

    #[test]
    fn a_flush_may_be_reported_before_the_position() {
        let proposal = queued(Acks::Leader);
        proposal.ticket.mark_flushed(Instant::now());
        assert!(!proposal.is_finished());
        proposal.ticket.mark_placed(POSITION, OFFSET);
        assert_eq!(proposal.take_outcome(), Outcome::Appended(appended()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_is_woken_by_its_first_failure_or_its_last_success() {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(1);
        let [first, second, third, late] = [Acks::Quorum; 4].map(queued);
        let mut all = pin!(Queued::wait_for_all([&first, &second, &third], deadline));
        assert!(all.as_mut().now_or_never().is_none());
        first.ticket.mark_applied(appended(), None, None);
        assert!(all.as_mut().now_or_never().is_none());
        second.ticket.fail(Outcome::NotAppended(NotAppended::Busy));
        assert!(all.now_or_never().is_some());

        let mut rest = pin!(Queued::wait_for_all([&first, &third], deadline));
        assert!(rest.as_mut().now_or_never().is_none());
        third.ticket.mark_applied(appended(), None, None);
        assert!(rest.now_or_never().is_some());
        assert!(matches!(late.wait(deadline).await, Outcome::Unknown(_)));
    }
}
