//! The state of a leader search: which broker to try next, and which error the failed attempts add
//! up to.

use super::Target;
use super::call::RetrySafety;
use raft::NodeId;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::METADATA_GROUP;
use server_core::stages;
use std::time::Duration;

/// The pause after the first failed round. It doubles after each further round.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
/// The longest pause, which bounds how late polling notices a new leader.
const BACKOFF_MAX: Duration = Duration::from_millis(160);

/// The reason why one attempt of a call failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum AttemptFailure {
    /// The broker is not the leader.
    NotLeader,
    /// The broker was unreachable, so the call was not sent.
    NotSent(String),
    /// The call was sent, but the broker did not respond.
    NoResponse(String),
}

/// The state of one call's search for a leader.
#[derive(Debug, Default)]
pub(super) struct LeaderSearch {
    /// The brokers tried in this round.
    tried: Vec<NodeId>,
    /// The leader that the last broker named.
    hint: Option<NodeId>,
    /// The brokers that did not respond in this round.
    unreachable: Vec<NodeId>,
    /// The brokers that have named a leader in this round and have not relayed the call yet, each
    /// after that leader.
    referrals: Vec<(NodeId, NodeId)>,
    /// The number of completed rounds.
    rounds: u32,
    /// The most informative failure.
    last_failure: Option<AttemptFailure>,
    /// The reason why the outcome of an earlier attempt of a write is unknown.
    unknown_outcome: Option<String>,
}

impl LeaderSearch {
    /// Returns the next broker to try in this round: first the leader that was named, then the
    /// likely leaders, then the candidates.
    pub(super) fn next(
        &mut self,
        likely: &[Option<NodeId>],
        candidates: &[NodeId],
    ) -> Option<NodeId> {
        let hint = self.hint.take();
        let order = std::iter::once(&hint).chain(likely).flatten().chain(candidates);
        let next = order.copied().find(|node| !self.tried.contains(node))?;
        self.tried.push(next);
        Some(next)
    }

    /// Records whether a broker has responded to a direct attempt, and which leader it has named.
    pub(super) fn record_reachability(
        &mut self,
        broker: NodeId,
        failure: &AttemptFailure,
        leader: Option<NodeId>,
    ) {
        match failure {
            AttemptFailure::NotLeader => {
                self.referrals.extend(leader.map(|leader| (leader, broker)));
            }
            AttemptFailure::NotSent(_) | AttemptFailure::NoResponse(_) => {
                self.unreachable.push(broker);
            }
        }
    }

    /// Records that `via` may relay the call if `leader` is unreachable, although it has not named
    /// that leader.
    pub(super) fn add_relay(&mut self, leader: NodeId, via: NodeId) {
        self.referrals.push((leader, via));
    }

    /// Returns an unreachable leader and a broker that has named it, which may still reach it.
    pub(super) fn take_relay(&mut self) -> Option<(NodeId, NodeId)> {
        let position =
            self.referrals.iter().rposition(|(leader, _)| self.unreachable.contains(leader))?;
        Some(self.referrals.remove(position))
    }

    /// Records why an attempt failed. A not-leader response is more informative than an unreachable
    /// broker, so it takes precedence.
    pub(super) fn record_failure(
        &mut self,
        failure: AttemptFailure,
        leader: Option<NodeId>,
        safety: RetrySafety,
    ) {
        self.hint = leader;
        if let (AttemptFailure::NoResponse(reason), RetrySafety::Idempotent) = (&failure, safety) {
            self.unknown_outcome = Some(reason.clone());
        }
        let is_less_informative = matches!(failure, AttemptFailure::NotSent(_))
            && self.last_failure == Some(AttemptFailure::NotLeader);
        if !is_less_informative {
            self.last_failure = Some(failure);
        }
    }

    /// Starts the next round, and returns the pause before it.
    pub(super) fn end_round(&mut self) -> Duration {
        self.tried.clear();
        self.unreachable.clear();
        self.referrals.clear();
        let backoff = BACKOFF_MIN.saturating_mul(1 << self.rounds.min(8)).min(BACKOFF_MAX);
        self.rounds += 1;
        backoff
    }

    /// Records that the leader has accounted for all unanswered attempts.
    pub(super) fn clear_doubt(&mut self) {
        self.unknown_outcome = None;
    }

    /// Returns whether an earlier attempt may have succeeded although its response was lost.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.unknown_outcome.is_some()
    }

    /// Returns the final error of the call given a leader's `error`, or `None` to retry.
    /// `is_settled` is whether the error also applies to earlier attempts.
    pub(super) fn final_error(&self, name: &str, error: Error, is_settled: bool) -> Option<Error> {
        match &self.unknown_outcome {
            Some(_) if !is_settled && error.row().retriable => None,
            Some(reason) if !is_settled => {
                let message = format!("{name}: {reason}; the retry failed: {}", error.message);
                Some(Error::new(ErrorKind::OutcomeUnknown, message))
            }
            Some(_) | None => Some(error),
        }
    }

    /// Returns the error for a call whose deadline has passed. Nothing was appended, unless the
    /// error is an unknown outcome.
    pub(super) fn into_error(self, target: &Target) -> Error {
        let name = &target.name;
        if let Some(reason) = self.unknown_outcome {
            return Error::new(ErrorKind::OutcomeUnknown, format!("{name}: {reason}"));
        }
        let (kind, reason) = match self.last_failure {
            _ if target.group == METADATA_GROUP => {
                (ErrorKind::NotReady, "the cluster has no metadata leader".to_owned())
            }
            None | Some(AttemptFailure::NotLeader) => {
                (ErrorKind::NoLeader, format!("{name} has no leader"))
            }
            Some(AttemptFailure::NotSent(reason)) => {
                (ErrorKind::BrokerUnavailable, format!("{name}: {reason}"))
            }
            Some(AttemptFailure::NoResponse(reason)) => {
                (ErrorKind::ReadTimedOut, format!("{name}: {reason}"))
            }
        };
        stages::record_cause(&reason);
        Error::new(kind, reason).with_retry_after(BACKOFF_MAX * 2)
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

    fn no_response() -> AttemptFailure {
        AttemptFailure::NoResponse("silence".to_owned())
    }

    #[test]
    fn the_hinted_leader_is_tried_first_and_each_broker_once_per_round() {
        let mut search = LeaderSearch::default();
        let order: Vec<NodeId> =
            std::iter::from_fn(|| search.next(&[Some(B), None], &[A, B, C])).collect();
        assert_eq!(order, [B, A, C]);
        search.end_round();
        search.record_failure(AttemptFailure::NotLeader, Some(C), RetrySafety::NonIdempotent);
        assert_eq!(search.next(&[Some(B)], &[A, B, C]), Some(C));
    }

    #[test]
    fn a_leader_hint_does_not_retry_a_broker_within_a_round() {
        let mut search = LeaderSearch::default();
        let redirect_to_a = |search: &mut LeaderSearch| {
            search.record_failure(AttemptFailure::NotLeader, Some(A), RetrySafety::NonIdempotent);
        };
        assert_eq!(search.next(&[], &[A, B]), Some(A));
        redirect_to_a(&mut search);
        assert_eq!(search.next(&[], &[A, B]), Some(B));
        redirect_to_a(&mut search);
        assert_eq!(search.next(&[], &[A, B]), None);
    }

    #[test]
    fn a_not_leader_error_takes_precedence_over_a_connection_failure() {
        let mut search = LeaderSearch::default();
        search.record_failure(not_sent(), None, RetrySafety::NonIdempotent);
        assert_eq!(search.last_failure, Some(not_sent()));
        search.record_failure(AttemptFailure::NotLeader, None, RetrySafety::NonIdempotent);
        search.record_failure(not_sent(), None, RetrySafety::NonIdempotent);
        assert_eq!(search.last_failure, Some(AttemptFailure::NotLeader));
    }

    #[test]
    fn a_retried_write_without_a_response_has_an_unknown_outcome() {
        for (safety, kind) in [
            (RetrySafety::Idempotent, ErrorKind::OutcomeUnknown),
            (RetrySafety::Safe, ErrorKind::NoLeader),
        ] {
            let mut search = LeaderSearch::default();
            search.record_failure(no_response(), None, safety);
            search.record_failure(AttemptFailure::NotLeader, None, safety);
            assert_eq!(search.into_error(&target()).kind, kind);
        }
    }

    #[test]
    fn an_error_from_one_attempt_does_not_settle_the_other_attempts() {
        let too_large = Error::new(ErrorKind::RecordTooLarge, "");
        let busy = Error::new(ErrorKind::Busy, "");
        let settled = |search: &LeaderSearch, error: &Error, is_settled| {
            search.final_error("t-0", error.clone(), is_settled).map(|error| error.kind)
        };
        let mut search = LeaderSearch::default();
        for error in [&too_large, &busy] {
            assert_eq!(
                settled(&search, error, false),
                Some(error.kind),
                "there was only one attempt"
            );
        }
        search.record_failure(no_response(), None, RetrySafety::Idempotent);
        assert_eq!(settled(&search, &too_large, true), Some(ErrorKind::RecordTooLarge));
        assert_eq!(settled(&search, &too_large, false), Some(ErrorKind::OutcomeUnknown));
        assert_eq!(settled(&search, &busy, false), None);
        assert_eq!(search.into_error(&target()).kind, ErrorKind::OutcomeUnknown);
    }

    #[test]
    fn retry_backoff_doubles_up_to_its_maximum() {
        let mut search = LeaderSearch::default();
        let backoffs: Vec<u128> = (0..7).map(|_| search.end_round().as_millis()).collect();
        assert_eq!(backoffs, [10, 20, 40, 80, 160, 160, 160]);
    }
}
