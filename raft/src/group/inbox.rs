//! The proposals that wait for a leader's Raft core, and the rule for when they start a round.
//!
//! ```text
//!   push ──▶ waiting ──take──▶ a round: in the core's queue ──▶ placed in the log ──▶ ended
//!                                 ▲            │
//!                                 └────────────┴── an expired lease; any other rejection closes the term
//! ```
//!
//! Invariant: the proposals of a term enter the log in the order in which they were pushed, and if
//! one never does, no later one does. It holds because only one round is in the core's queue at a
//! time, a proposal cannot be withdrawn, and a rejection is either retried first or closes the
//! term.
//!
//! A round costs far more CPU time than a batch, so small batches are *held* while an earlier round
//! of records is in flight. They would have had to wait for its replication anyway. The busier a
//! node is, the longer its rounds take and the more batches share each, with nothing to tune.
//! While many groups are busy, the [pacer](crate::pacer) also aligns their rounds.

use super::append_lock::AppendLockGuard;
use super::outcome::{NotAppended, Outcome};
use super::ticket::{ProposalObserver, Ticket};
use crate::followers::FollowerObserver;
use bytes::Bytes;
use protocol::batch::RecordBatch;
use std::collections::VecDeque;
use std::sync::Arc;
use storage::{EntryKind, Term, planted};
use tokio::sync::OwnedSemaphorePermit;

/// The waiting payload from which batches are no longer held, because a larger round would not be
/// cheaper per byte.
const HELD_BYTES_MAX: usize = 256 << 10;
/// The maximum number of proposals in a round.
const ROUND_PROPOSALS_MAX: usize = 512;

/// What a proposal appends.
pub(super) enum Content {
    /// Records, and the size limit of a batch that they may be merged into, or 0.
    Batch(RecordBatch, usize),
    Other(EntryKind, Bytes),
}

/// An admitted proposal. It keeps its memory budget and its lock until openraft is done with it,
/// even if the proposer has stopped waiting.
pub(super) struct Admitted {
    pub(super) content: Content,
    /// Whether it may wait for the round in flight.
    pub(super) may_be_held: bool,
    pub(super) ticket: Arc<Ticket>,
    pub(super) observer: Option<Arc<dyn ProposalObserver>>,
    pub(super) follower_observer: Option<Arc<dyn FollowerObserver>>,
    pub(super) _budget: OwnedSemaphorePermit,
    pub(super) _lock: Option<AppendLockGuard>,
}

impl Content {
    pub(super) fn payload(&self) -> &Bytes {
        match self {
            Self::Batch(batch, _) => batch.bytes(),
            Self::Other(_, payload) => payload,
        }
    }

    pub(super) fn kind(&self) -> EntryKind {
        match self {
            Self::Batch(..) => EntryKind::Data,
            Self::Other(kind, _) => *kind,
        }
    }
}

/// Proposals that will never be in the log. Their observers take locks of their own, so they are
/// reported after the inbox has been unlocked.
#[must_use = "the proposers wait for their outcome"]
pub(super) struct Rejected(pub(super) Vec<Admitted>, pub(super) NotAppended);

impl Rejected {
    pub(super) fn report(self) {
        let Self(proposals, reason) = self;
        // Drop the proposals before reporting, so that a proposer that retries at once does not
        // find the claim of this attempt.
        let tickets: Vec<_> = proposals.into_iter().map(|proposal| proposal.ticket).collect();
        for ticket in tickets {
            ticket.fail(Outcome::NotAppended(reason.clone()));
        }
    }
}

/// The inbox of one replica.
#[derive(Default)]
pub(crate) struct Inbox {
    /// The latest term with a proposal. All other fields describe this term.
    term: Term,
    /// Why the term accepts no more proposals.
    closed: Option<NotAppended>,
    waiting: VecDeque<Admitted>,
    waiting_bytes: usize,
    /// The number of waiting proposals that may not be held.
    urgent: usize,
    /// Whether a round was taken, and is not in the log yet.
    is_submitting: bool,
    /// The number of unfinished rounds that hold back small batches.
    holding_rounds: usize,
    /// A proposal of the latest such round.
    ahead: Option<Arc<Ticket>>,
    /// Whether the waiting batches are held by the [pacer](crate::pacer).
    is_parked: bool,
}

/// The proposals of one round, in order.
pub(super) struct Taken {
    pub(super) term: Term,
    pub(super) proposals: Vec<Admitted>,
    pub(super) holds_others: bool,
}

impl Inbox {
    /// Returns why `term` accepts no more proposals, if it does not.
    pub(super) fn refusal(&self, term: Term) -> Option<NotAppended> {
        if term < self.term {
            return Some(NotAppended::NotLeader { leader: None });
        }
        self.closed.clone().filter(|_| term == self.term)
    }

    /// Adds a proposal. Returns it if its term is over, and the proposals of the previous term if
    /// it is the first of a new one.
    pub(super) fn push(&mut self, term: Term, proposal: Admitted) -> Option<Rejected> {
        if let Some(reason) = self.refusal(term) {
            return Some(Rejected(vec![proposal], reason));
        }
        let previous = (term > self.term).then(|| {
            let previous = std::mem::replace(self, Self { term, ..Self::default() });
            Rejected(previous.waiting.into(), NotAppended::NotLeader { leader: None })
        });
        self.count(&proposal);
        self.waiting.push_back(proposal);
        previous
    }

    /// Takes the next round, if one is due. For a round that may be held, `park` decides whether it
    /// has to wait for [`Inbox::unpark`].
    pub(super) fn take(&mut self, park: impl FnOnce() -> bool) -> Option<Taken> {
        if self.is_submitting || self.waiting.is_empty() {
            return None;
        }
        let is_full =
            self.waiting_bytes >= HELD_BYTES_MAX || self.waiting.len() >= ROUND_PROPOSALS_MAX;
        if self.urgent == 0 && !is_full {
            self.is_parked = self.is_parked || (self.holding_rounds == 0 && park());
            if self.is_parked || self.holding_rounds > 0 {
                return None;
            }
        }
        let rest = self.waiting.split_off(self.waiting.len().min(ROUND_PROPOSALS_MAX));
        let mut proposals = Vec::from(self.replace_waiting(rest));
        if planted!(InboxReordered) {
            proposals.reverse();
        }
        let holds_others = proposals.iter().any(|proposal| proposal.may_be_held);
        if holds_others {
            self.holding_rounds += 1;
            self.ahead = proposals.last().map(|proposal| Arc::clone(&proposal.ticket));
        }
        self.is_submitting = true;
        Some(Taken { term: self.term, proposals, holds_others })
    }

    /// Returns a proposal of the round that holds back small batches, if there is one.
    pub(super) fn ahead(&self) -> Option<Arc<Ticket>> {
        self.ahead.as_ref().filter(|_| self.holding_rounds > 0).map(Arc::clone)
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn unpark(&mut self) {
        self.is_parked = false;
    }

    /// Records that the round which was taken last is in the log.
    pub(super) fn placed(&mut self, round: &Taken) {
        if round.term == self.term {
            self.is_submitting = false;
        }
    }

    /// Records that openraft is done with a round that was placed.
    pub(super) fn ended(&mut self, round: &Taken) {
        if round.term == self.term {
            self.holding_rounds -= usize::from(round.holds_others);
        }
    }

    /// Ends `term`, if that is the current one, and returns its waiting proposals.
    pub(super) fn close(&mut self, term: Term, reason: NotAppended) -> Rejected {
        if term != self.term {
            return Rejected(Vec::new(), reason);
        }
        self.closed = Some(reason.clone());
        Rejected(self.replace_waiting(VecDeque::new()).into(), reason)
    }

    pub(super) fn term(&self) -> Term {
        self.term
    }

    fn replace_waiting(&mut self, waiting: VecDeque<Admitted>) -> VecDeque<Admitted> {
        (self.waiting_bytes, self.urgent) = (0, 0);
        for proposal in &waiting {
            self.count(proposal);
        }
        std::mem::replace(&mut self.waiting, waiting)
    }

    fn count(&mut self, proposal: &Admitted) {
        self.waiting_bytes += proposal.content.payload().len();
        self.urgent += usize::from(!proposal.may_be_held);
    }
}

impl Taken {
    /// Moves the proposals into a value of their own.
    pub(super) fn take(&mut self) -> Self {
        Self { proposals: std::mem::take(&mut self.proposals), ..*self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Acks;
    use tokio::sync::Semaphore;

    const TERM: Term = Term::new(3);

    /// Returns a proposal that the tests recognize by its size.
    fn proposal(bytes: usize, may_be_held: bool) -> Admitted {
        Admitted {
            content: Content::Other(EntryKind::Command, vec![0; bytes].into()),
            may_be_held,
            ticket: Arc::new(Ticket::new(Acks::Quorum)),
            observer: None,
            follower_observer: None,
            _budget: Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap(),
            _lock: None,
        }
    }

    fn sizes(proposals: &[Admitted]) -> Vec<usize> {
        proposals.iter().map(|proposal| proposal.content.payload().len()).collect()
    }

    /// Returns an inbox with a round of one small batch in the log.
    fn busy() -> (Inbox, Taken) {
        let mut inbox = Inbox::default();
        drop(inbox.push(TERM, proposal(1, true)));
        let round = inbox.take(|| false).expect("an idle group starts a round at once");
        inbox.placed(&round);
        (inbox, round)
    }

    #[test]
    fn small_batches_wait_for_the_round_in_flight_and_share_the_next() {
        let (mut inbox, round) = busy();
        for bytes in [2, 3] {
            assert!(inbox.push(TERM, proposal(bytes, true)).is_none());
            assert!(inbox.take(|| false).is_none());
        }
        inbox.ended(&round);
        assert_eq!(sizes(&inbox.take(|| false).unwrap().proposals), [2, 3]);
    }

    #[test]
    fn a_proposal_that_is_not_held_takes_the_earlier_ones_along() {
        for (bytes, may_be_held) in [(3, false), (HELD_BYTES_MAX, true)] {
            let (mut inbox, _round) = busy();
            inbox.push(TERM, proposal(2, true));
            inbox.push(TERM, proposal(bytes, may_be_held));
            assert_eq!(sizes(&inbox.take(|| false).unwrap().proposals), [2, bytes]);
        }
    }

    #[test]
    fn a_parked_group_waits_for_its_wave_even_after_its_round_has_ended() {
        let (mut inbox, round) = busy();
        inbox.push(TERM, proposal(2, true));
        assert!(inbox.take(|| panic!("a group with a round in flight is not parked")).is_none());
        inbox.ended(&round);
        assert!(inbox.take(|| true).is_none());
        inbox.push(TERM, proposal(3, true));
        assert!(inbox.take(|| panic!("a group is parked once")).is_none());
        inbox.unpark();
        assert_eq!(sizes(&inbox.take(|| false).unwrap().proposals), [2, 3]);
    }

    #[test]
    fn a_round_follows_only_one_that_is_in_the_log() {
        let mut inbox = Inbox::default();
        for _ in 0..=ROUND_PROPOSALS_MAX {
            inbox.push(TERM, proposal(1, false));
        }
        let first = inbox.take(|| false).unwrap();
        assert!(first.proposals.len() == ROUND_PROPOSALS_MAX && inbox.take(|| false).is_none());
        inbox.placed(&first);
        assert_eq!(inbox.take(|| false).unwrap().proposals.len(), 1);
    }

    #[test]
    fn a_closed_term_rejects_its_waiting_and_later_proposals() {
        let (mut inbox, round) = busy();
        inbox.push(TERM, proposal(2, true));
        assert_eq!(sizes(&inbox.close(TERM, NotAppended::ShuttingDown).0), [2]);
        inbox.ended(&round);
        let Rejected(later, reason) = inbox.push(TERM, proposal(3, false)).unwrap();
        assert_eq!((sizes(&later), reason), (vec![3], NotAppended::ShuttingDown));
        assert!(inbox.take(|| false).is_none());
    }

    #[test]
    fn a_new_term_is_independent_of_the_rounds_of_the_previous_one() {
        let (mut inbox, old) = busy();
        inbox.push(TERM, proposal(2, true));
        assert_eq!(sizes(&inbox.push(TERM.next(), proposal(3, true)).unwrap().0), [2]);
        assert_eq!(sizes(&inbox.take(|| false).unwrap().proposals), [3]);
        inbox.push(TERM.next(), proposal(4, false));
        inbox.placed(&old);
        inbox.ended(&old);
        assert!(inbox.close(TERM, NotAppended::Busy).0.is_empty());
        assert!(inbox.take(|| false).is_none(), "the new round is not placed yet");
        assert!(inbox.push(TERM, proposal(5, true)).is_some());
    }
}
