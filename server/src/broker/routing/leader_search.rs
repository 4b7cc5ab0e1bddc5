//! The state of a leader search: which broker to try next, and which error the failed attempts add up to.

use super::Target;
use super::call::RetrySafety;
use crate::error::{Error, ErrorKind};
use crate::metadata::METADATA_GROUP;
use raft::NodeId;
use std::time::Duration;

/// The pause after the first failed round. It doubles after each further round.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// The longest pause, which bounds how late polling notices a new leader.
const PAUSE_MAX: Duration = Duration::from_millis(160);

/// The reason why one attempt of a call failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum AttemptFailure {
    /// The broker is not the leader.
    NotLeader,
    /// The broker was unreachable, so the call was not sent.
    NotSent(String),
    /// The call was sent, but the broker did not respond.
    Unanswered(String),
}

/// The state of one call's search for a leader.
#[derive(Debug, Default)]
pub(super) struct LeaderSearch {
    /// The brokers tried in this round.
    asked: Vec<NodeId>,
    /// The leader that the last broker named.
    named: Option<NodeId>,
    /// The number of completed rounds.
    rounds: u32,
    /// The most informative failure.
    last: Option<AttemptFailure>,
    /// The reason why the outcome of an earlier attempt of a write is unknown.
    doubt: Option<String>,
}

impl LeaderSearch {
    /// Returns the next broker to try in this round: first the leader that was named, then the likely leaders, then the
    /// candidates.
    pub(super) fn next(
        &mut self,
        likely: &[Option<NodeId>],
        candidates: &[NodeId],
    ) -> Option<NodeId> {
        let named = self.named.take();
        let order = std::iter::once(&named).chain(likely).flatten().chain(candidates);
        let next = order.copied().find(|node| !self.asked.contains(node))?;
        self.asked.push(next);
        Some(next)
    }

    /// Records why an attempt failed. A not-leader response is more informative than an unreachable broker, so it takes
    /// precedence.
    pub(super) fn note(
        &mut self,
        failure: AttemptFailure,
        leader: Option<NodeId>,
        repeat: RetrySafety,
    ) {
        self.named = leader;
        if let (AttemptFailure::Unanswered(why), RetrySafety::DoesOnce) = (&failure, repeat) {
            self.doubt = Some(why.clone());
        }
        let is_less = matches!(failure, AttemptFailure::NotSent(_))
            && self.last == Some(AttemptFailure::NotLeader);
        if !is_less {
            self.last = Some(failure);
        }
    }

    /// Starts the next round, and returns the pause before it.
    pub(super) fn end_round(&mut self) -> Duration {
        self.asked.clear();
        let pause = PAUSE_MIN.saturating_mul(1 << self.rounds.min(8)).min(PAUSE_MAX);
        self.rounds += 1;
        pause
    }

    /// Returns whether an earlier attempt may have succeeded although its response was lost.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.doubt.is_some()
    }

    /// Returns the final error of the call given a leader's `error`, or `None` to retry. `is_settled` is whether the
    /// error also applies to earlier attempts.
    pub(super) fn settle(&self, name: &str, error: Error, is_settled: bool) -> Option<Error> {
        match &self.doubt {
            Some(_) if !is_settled && error.row().retriable => None,
            Some(doubt) if !is_settled => {
                let message = format!("{name}: {doubt}; the retry failed: {}", error.message);
                Some(Error::new(ErrorKind::OutcomeUnknown, message))
            }
            Some(_) | None => Some(error),
        }
    }

    /// Returns the error for a call whose deadline has passed. Nothing was appended, unless the error is an unknown
    /// outcome.
    pub(super) fn failure(self, target: &Target) -> Error {
        let name = &target.name;
        if let Some(why) = self.doubt {
            return Error::new(ErrorKind::OutcomeUnknown, format!("{name}: {why}"));
        }
        let (kind, why) = match self.last {
            _ if target.group == METADATA_GROUP => {
                (ErrorKind::NotReady, "the cluster has no metadata leader".to_owned())
            }
            None | Some(AttemptFailure::NotLeader) => {
                (ErrorKind::NoLeader, format!("{name} has no leader"))
            }
            Some(AttemptFailure::NotSent(why)) => {
                (ErrorKind::BrokerUnavailable, format!("{name}: {why}"))
            }
            Some(AttemptFailure::Unanswered(why)) => {
                (ErrorKind::ReadTimedOut, format!("{name}: {why}"))
            }
        };
        Error::new(kind, why).with_retry_after(PAUSE_MAX * 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::GroupId;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);

    fn target() -> Target {
        Target { group: GroupId::new(1), name: "t-0".to_owned(), candidates: Vec::new() }
    }

    fn not_sent() -> AttemptFailure {
        AttemptFailure::NotSent("gone".to_owned())
    }

    fn unanswered() -> AttemptFailure {
        AttemptFailure::Unanswered("silence".to_owned())
    }

    #[test]
    fn the_hinted_leader_is_tried_first_and_each_broker_once_per_round() {
        let mut search = LeaderSearch::default();
        let order: Vec<NodeId> =
            std::iter::from_fn(|| search.next(&[Some(B), None], &[A, B, C])).collect();
        assert_eq!(order, [B, A, C]);
        search.end_round();
        search.note(AttemptFailure::NotLeader, Some(C), RetrySafety::Harms);
        assert_eq!(search.next(&[Some(B)], &[A, B, C]), Some(C));
    }

    #[test]
    fn a_leader_hint_does_not_retry_a_broker_within_a_round() {
        let mut search = LeaderSearch::default();
        let names_a = |search: &mut LeaderSearch| {
            search.note(AttemptFailure::NotLeader, Some(A), RetrySafety::Harms);
        };
        assert_eq!(search.next(&[], &[A, B]), Some(A));
        names_a(&mut search);
        assert_eq!(search.next(&[], &[A, B]), Some(B));
        names_a(&mut search);
        assert_eq!(search.next(&[], &[A, B]), None);
    }

    #[test]
    fn a_not_leader_error_takes_precedence_over_a_connection_failure() {
        let mut search = LeaderSearch::default();
        search.note(not_sent(), None, RetrySafety::Harms);
        assert_eq!(search.last, Some(not_sent()));
        search.note(AttemptFailure::NotLeader, None, RetrySafety::Harms);
        search.note(not_sent(), None, RetrySafety::Harms);
        assert_eq!(search.last, Some(AttemptFailure::NotLeader));
    }

    #[test]
    fn a_retried_write_without_a_response_has_an_unknown_outcome() {
        for (repeat, kind) in [
            (RetrySafety::DoesOnce, ErrorKind::OutcomeUnknown),
            (RetrySafety::ChangesNothing, ErrorKind::NoLeader),
        ] {
            let mut search = LeaderSearch::default();
            search.note(unanswered(), None, repeat);
            search.note(AttemptFailure::NotLeader, None, repeat);
            assert_eq!(search.failure(&target()).kind, kind);
        }
    }

    #[test]
    fn an_error_from_one_attempt_does_not_settle_the_other_attempts() {
        let full = Error::new(ErrorKind::RecordTooLarge, "");
        let busy = Error::new(ErrorKind::Busy, "");
        let settled = |search: &LeaderSearch, error: &Error, is_settled| {
            search.settle("t-0", error.clone(), is_settled).map(|error| error.kind)
        };
        let mut search = LeaderSearch::default();
        for error in [&full, &busy] {
            assert_eq!(
                settled(&search, error, false),
                Some(error.kind),
                "there was only one attempt"
            );
        }
        search.note(unanswered(), None, RetrySafety::DoesOnce);
        assert_eq!(settled(&search, &full, true), Some(ErrorKind::RecordTooLarge));
        assert_eq!(settled(&search, &full, false), Some(ErrorKind::OutcomeUnknown));
        assert_eq!(settled(&search, &busy, false), None);
        assert_eq!(search.failure(&target()).kind, ErrorKind::OutcomeUnknown);
    }

    #[test]
    fn retry_backoff_doubles_up_to_its_maximum() {
        let mut search = LeaderSearch::default();
        let pauses: Vec<u128> = (0..7).map(|_| search.end_round().as_millis()).collect();
        assert_eq!(pauses, [10, 20, 40, 80, 160, 160, 160]);
    }
}
