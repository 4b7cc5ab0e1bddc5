//! The in-flight batches of one partition, in order. This module does no I/O, and the caller passes
//! in the time.
//!
//! Each batch of an idempotent producer carries the sequence number of its first record. The
//! partition accepts batches only in order and only once, so several can be in flight at a time. It
//! rejects a batch that overtakes its predecessor with a sequence gap error, and it responds to a
//! duplicate with the original offset.
//!
//! | result of an attempt | action |
//! |---|---|
//! | appended | complete the batch |
//! | not appended, retriable | retry |
//! | unknown, with a sequence number | retry with the same sequence number |
//! | unknown, without a sequence number | fail with an unknown outcome, or retry if [`FailurePolicy::retry_unknown`] |
//! | sequence gap, while other batches precede it or are in flight | retry |
//! | sequence gap that no other batch explains | start a new epoch for this batch and all later ones, or fail if [`FailurePolicy::stop`] |
//! | any other rejection, or delivery timeout | fail; the outcome is unknown if that of any attempt was |
//!
//! Invariants:
//! - A batch is retried alone, once it is first in the window, and no new batch is sent until then.
//!   This keeps batches in order, even without sequence numbers if only one may be in flight.
//! - The first batch of an epoch is sent alone, because a partition accepts any initial sequence
//!   number from an unknown producer.

use crate::{Backoff, Error};
use protocol::WriteOutcome;
use protocol::batch::RecordBatch;
use std::collections::VecDeque;
use tokio::time::Instant;

/// The options that change how a failed attempt is handled.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FailurePolicy {
    /// Whether a batch without a sequence number is retried although it may have been appended.
    pub(super) retry_unknown: bool,
    /// Whether a partition receives no more batches after one has failed. A sequence gap can then
    /// only mean that acknowledged records were lost, so it fails the batch.
    pub(super) stop: bool,
}

/// A producer's identity at a partition, and its next sequence number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Session {
    id: i64,
    epoch: i16,
    next_sequence: i32,
    /// Whether a batch of this epoch was acknowledged.
    acknowledged: bool,
}

impl Session {
    /// Creates a session that starts at sequence number 0.
    pub(super) const fn new(id: i64, epoch: i16) -> Self {
        Self { id, epoch, next_sequence: 0, acknowledged: false }
    }

    /// Allocates sequence numbers for a batch and returns the first. They count records and wrap to
    /// 0 after `i32::MAX`.
    fn allocate(&mut self, records: u32) -> i32 {
        let sequence = self.next_sequence;
        let next = sequence.cast_unsigned().wrapping_add(records) & i32::MAX.cast_unsigned();
        self.next_sequence = next.cast_signed();
        sequence
    }
}

/// A batch in the window.
#[derive(Debug)]
struct InFlightBatch<T> {
    number: u64,
    batch: RecordBatch,
    /// The time at which the delivery timeout expires.
    deadline: Instant,
    state: State,
    /// Whether any attempt had an unknown outcome.
    outcome_unknown: bool,
    backoff: Backoff,
    /// The caller's data, returned when the batch completes.
    context: T,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum State {
    /// A request is in flight.
    InFlight,
    /// The last attempt failed with this error, and the batch is retried at this time.
    AwaitingRetry(Instant, Error),
}

/// An append request that the caller must send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AppendAttempt {
    /// The number of the batch in the window.
    pub(super) number: u64,
    /// The batch, ready to be sent.
    pub(super) batch: RecordBatch,
    /// The time at which the delivery timeout expires.
    pub(super) deadline: Instant,
}

/// The final result of a batch.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct BatchResult<T> {
    /// The number of the batch in the window.
    pub(super) number: u64,
    /// The base offset, or the write outcome and the last error.
    pub(super) result: Result<u64, (WriteOutcome, Error)>,
    /// The caller's data that was admitted with the batch.
    pub(super) context: T,
}

/// The batches that are in flight or waiting for a retry.
#[derive(Debug)]
pub(super) struct Window<T> {
    capacity: usize,
    policy: FailurePolicy,
    session: Option<Session>,
    batches: VecDeque<InFlightBatch<T>>,
    /// Whether a batch of this epoch failed with an unknown outcome, and may therefore still reach
    /// the partition.
    has_unknown_outcome: bool,
}

impl<T> Window<T> {
    /// Creates a window for at most `capacity` batches. Batches get sequence numbers if there is a
    /// session.
    pub(super) const fn new(
        capacity: usize,
        policy: FailurePolicy,
        session: Option<Session>,
    ) -> Self {
        Self { capacity, policy, session, batches: VecDeque::new(), has_unknown_outcome: false }
    }

    /// Returns whether another batch may be sent now.
    pub(super) fn has_capacity(&self) -> bool {
        let capacity =
            if self.session.is_none_or(|session| session.acknowledged) { self.capacity } else { 1 };
        let has_pending_retry = self.batches.iter().any(|entry| entry.state != State::InFlight);
        self.batches.len() < capacity && !has_pending_retry
    }

    /// Adds a batch to the window and returns the request to send.
    pub(super) fn admit(
        &mut self,
        number: u64,
        batch: RecordBatch,
        deadline: Instant,
        context: T,
    ) -> AppendAttempt {
        let batch = match &mut self.session {
            Some(session) => {
                let sequence = session.allocate(batch.record_count());
                batch.with_producer(session.id, session.epoch, sequence)
            }
            None => batch,
        };
        let attempt = AppendAttempt { number, batch: batch.clone(), deadline };
        self.batches.push_back(InFlightBatch {
            number,
            batch,
            deadline,
            state: State::InFlight,
            outcome_unknown: false,
            backoff: Backoff::default(),
            context,
        });
        attempt
    }

    /// Returns the request for the first batch if its retry is due.
    pub(super) fn poll_retry(&mut self, now: Instant) -> Option<AppendAttempt> {
        let first = self.batches.front_mut()?;
        match first.state {
            State::AwaitingRetry(retry_at, _) if retry_at <= now && now < first.deadline => {}
            State::AwaitingRetry(..) | State::InFlight => return None,
        }
        first.state = State::InFlight;
        let number = first.number;
        let deadline = first.deadline;
        Some(AppendAttempt { number, batch: first.batch.clone(), deadline })
    }

    /// Returns when [`Window::poll_retry`] or [`Window::poll_expired`] will next return a batch.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let first = self.batches.front()?;
        match first.state {
            State::AwaitingRetry(retry_at, _) => Some(retry_at.min(first.deadline)),
            State::InFlight => None,
        }
    }

    /// Fails the first batch if its deadline passed while it was waiting for a retry.
    pub(super) fn poll_expired(&mut self, now: Instant) -> Option<BatchResult<T>> {
        let first = self.batches.front()?;
        match &first.state {
            State::AwaitingRetry(_, error) if first.deadline <= now => {
                let error = error.clone();
                self.fail(0, error)
            }
            State::AwaitingRetry(..) | State::InFlight => None,
        }
    }

    /// Handles the result of a request. Returns the final result if the batch is complete.
    pub(super) fn on_response(
        &mut self,
        number: u64,
        result: Result<u64, Error>,
        now: Instant,
    ) -> Option<BatchResult<T>> {
        let index = self.batches.iter().position(|entry| entry.number == number)?;
        let error = match result {
            Ok(base_offset) => {
                if let Some(session) = &mut self.session {
                    session.acknowledged = true;
                }
                let InFlightBatch { number, context, .. } = self.batches.remove(index)?;
                return Some(BatchResult { number, result: Ok(base_offset), context });
            }
            Err(error) => error,
        };
        let is_gap = error.expected_sequence().is_some();
        let entry = self.batches.get_mut(index)?;
        if is_gap && self.session.is_some() && !self.policy.stop {
            entry.state = State::AwaitingRetry(now + entry.backoff.next(None), error.clone());
            let none_in_flight = self.batches.iter().all(|entry| entry.state != State::InFlight);
            return if index == 0 && none_in_flight { self.begin_epoch(error, now) } else { None };
        }
        entry.outcome_unknown |= error.outcome() == WriteOutcome::Unknown;
        let retries_unknown = self.session.is_some() || self.policy.retry_unknown;
        if error.is_retriable() || (retries_unknown && error.may_have_succeeded()) {
            let delay = entry.backoff.next(error.retry_after());
            entry.state = State::AwaitingRetry(now + delay, error);
            return None;
        }
        self.fail(index, error)
    }

    /// Starts a new epoch and renumbers the remaining batches, after the first one hit a gap left
    /// by an earlier failed batch.
    fn begin_epoch(&mut self, error: Error, now: Instant) -> Option<BatchResult<T>> {
        let session = self.session.as_mut()?;
        let may_still_arrive = self.has_unknown_outcome && self.batches.front()?.outcome_unknown;
        let (false, Some(epoch)) = (may_still_arrive, session.epoch.checked_add(1)) else {
            return self.fail(0, error);
        };
        // The new epoch makes the partition reject any batch of the old epoch that is still in
        // transit.
        *session = Session::new(session.id, epoch);
        self.has_unknown_outcome = false;
        for entry in &mut self.batches {
            let sequence = session.allocate(entry.batch.record_count());
            let batch = entry.batch.clone();
            entry.batch = batch.with_producer(session.id, epoch, sequence);
            entry.outcome_unknown = false;
            entry.state = State::AwaitingRetry(now, error.clone());
        }
        None
    }

    fn fail(&mut self, index: usize, error: Error) -> Option<BatchResult<T>> {
        let InFlightBatch { number, context, outcome_unknown, .. } = self.batches.remove(index)?;
        let outcome = if outcome_unknown { WriteOutcome::Unknown } else { error.outcome() };
        self.has_unknown_outcome |= outcome == WriteOutcome::Unknown;
        Some(BatchResult { number, result: Err((outcome, error)), context })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ErrorBody;
    use protocol::batch::{BatchBuilder, Compression};
    use std::time::Duration;

    const SIZE: usize = 3;

    struct Fixture {
        window: Window<()>,
        now: Instant,
    }

    fn rejection(retriable: bool, outcome: WriteOutcome, expected: Option<i32>) -> Error {
        let error = ErrorBody {
            error_code: 1,
            message: "m".to_owned(),
            retriable,
            outcome: Some(outcome),
            log_start_offset: None,
            high_watermark: None,
            expected_sequence: expected,
            cause: None,
            lost_offsets: None,
        };
        Error::Refused { status: 500, error, retry_after: None }
    }

    fn retriable_error() -> Error {
        rejection(true, WriteOutcome::NotAppended, None)
    }

    fn lost_response() -> Error {
        Error::Lost("cut".to_owned().into())
    }

    fn sequence_gap() -> Error {
        rejection(false, WriteOutcome::NotAppended, Some(0))
    }

    fn fatal_error() -> Error {
        rejection(false, WriteOutcome::NotAppended, None)
    }

    impl Fixture {
        fn new(session: Option<Session>) -> Self {
            Self {
                window: Window::new(SIZE, FailurePolicy::default(), session),
                now: Instant::now(),
            }
        }

        /// Creates a window whose session already has an acknowledged batch.
        fn acknowledged() -> Self {
            let session = Session { acknowledged: true, ..Session::new(7, 0) };
            Self::new(Some(session))
        }

        /// Admits a batch of `records` records and returns its producer ID, epoch and base
        /// sequence.
        fn admit(&mut self, number: u64, records: u32) -> (i64, i16, i32) {
            assert!(self.window.has_capacity());
            let mut builder = BatchBuilder::new();
            for _ in 0..records {
                builder.push(0, None, Some(b"v"), []);
            }
            let batch = builder.finish(Compression::None);
            let deadline = self.now + Duration::from_mins(2);
            producer_fields(&self.window.admit(number, batch, deadline, ()))
        }

        fn respond(&mut self, number: u64, response: Result<u64, Error>) -> Option<FinalResult> {
            Some(self.window.on_response(number, response, self.now)?.result)
        }

        /// Advances the clock past the backoff and returns the number, epoch and sequence of the
        /// retried batch.
        fn retry(&mut self) -> Option<(u64, i16, i32)> {
            self.now += Duration::from_secs(1);
            let attempt = self.window.poll_retry(self.now)?;
            let (_, epoch, sequence) = producer_fields(&attempt);
            Some((attempt.number, epoch, sequence))
        }
    }

    type FinalResult = Result<u64, (WriteOutcome, Error)>;

    fn producer_fields(attempt: &AppendAttempt) -> (i64, i16, i32) {
        let batch = &attempt.batch;
        (batch.producer_id(), batch.producer_epoch(), batch.base_sequence())
    }

    #[test]
    fn sequences_count_records_with_several_batches_in_flight() {
        let mut fixture = Fixture::acknowledged();
        assert_eq!(fixture.admit(0, 2), (7, 0, 0));
        assert_eq!(fixture.admit(1, 3), (7, 0, 2));
        assert_eq!(fixture.admit(2, 1), (7, 0, 5));
        assert!(!fixture.window.has_capacity());
        assert_eq!(fixture.respond(1, Ok(12)), Some(Ok(12)));
        assert!(fixture.window.has_capacity());
    }

    #[test]
    fn the_first_batch_of_an_epoch_is_sent_alone() {
        let mut fixture = Fixture::new(Some(Session::new(7, 0)));
        fixture.admit(0, 1);
        assert!(!fixture.window.has_capacity());
        fixture.respond(0, Ok(0));
        fixture.admit(1, 1);
        assert!(fixture.window.has_capacity());
    }

    #[test]
    fn failed_batches_are_retried_one_by_one_in_order_with_the_same_sequence() {
        let mut fixture = Fixture::acknowledged();
        for number in 0..3 {
            fixture.admit(number, 2);
        }
        assert_eq!(fixture.respond(1, Err(lost_response())), None);
        assert_eq!(fixture.retry(), None, "an earlier batch is in flight");
        assert_eq!(fixture.respond(0, Err(retriable_error())), None);
        assert_eq!(fixture.respond(2, Err(sequence_gap())), None);
        assert!(!fixture.window.has_capacity());
        for number in 0..3 {
            let sequence = i32::try_from(number).unwrap() * 2;
            assert_eq!(fixture.retry(), Some((number, 0, sequence)));
            assert_eq!(fixture.retry(), None, "the retry is in flight");
            assert_eq!(fixture.respond(number, Ok(number)), Some(Ok(number)));
        }
        assert!(fixture.window.has_capacity());
    }

    #[test]
    fn non_idempotent_producer_reports_an_unknown_outcome() {
        let mut fixture = Fixture::new(None);
        assert_eq!(fixture.admit(0, 1), (-1, -1, -1));
        assert_eq!(fixture.respond(0, Err(retriable_error())), None);
        assert!(fixture.retry().is_some());
        let result = fixture.respond(0, Err(lost_response()));
        assert_eq!(result, Some(Err((WriteOutcome::Unknown, lost_response()))));
    }

    #[test]
    fn retry_unknown_resends_a_batch_without_a_sequence_number() {
        let mut flying = Fixture::new(None);
        flying.window.policy.retry_unknown = true;
        flying.admit(0, 1);
        assert_eq!(flying.respond(0, Err(lost_response())), None);
        assert_eq!(flying.retry(), Some((0, -1, -1)));
        assert_eq!(flying.respond(0, Ok(4)), Some(Ok(4)));
    }

    #[test]
    fn a_sequence_gap_fails_the_batch_of_a_producer_that_stops_on_errors() {
        let mut flying = Fixture::acknowledged();
        flying.window.policy.stop = true;
        flying.admit(0, 1);
        assert_eq!(
            flying.respond(0, Err(sequence_gap())),
            Some(Err((WriteOutcome::NotAppended, sequence_gap())))
        );
    }

    #[test]
    fn outcome_stays_unknown_when_the_retry_fails_definitely() {
        let mut fixture = Fixture::acknowledged();
        fixture.admit(0, 1);
        fixture.respond(0, Err(lost_response()));
        fixture.retry().unwrap();
        let result = fixture.respond(0, Err(fatal_error()));
        assert_eq!(result, Some(Err((WriteOutcome::Unknown, fatal_error()))));
    }

    #[test]
    fn batches_after_a_failed_batch_start_a_new_epoch() {
        let mut fixture = Fixture::acknowledged();
        for number in 0..3 {
            fixture.admit(number, 2);
        }
        let result = fixture.respond(0, Err(fatal_error()));
        assert_eq!(result, Some(Err((WriteOutcome::NotAppended, fatal_error()))));
        assert_eq!(fixture.respond(1, Err(sequence_gap())), None);
        assert_eq!(fixture.respond(2, Err(sequence_gap())), None);
        assert_eq!(fixture.retry(), Some((1, 0, 2)), "the retry keeps its sequence number");
        assert_eq!(
            fixture.respond(1, Err(sequence_gap())),
            None,
            "now nothing else explains the gap"
        );
        assert_eq!(fixture.retry(), Some((1, 1, 0)));
        fixture.respond(1, Ok(10));
        assert_eq!(fixture.retry(), Some((2, 1, 2)));
        fixture.respond(2, Ok(12));
        assert_eq!(fixture.admit(3, 1), (7, 1, 4));
    }

    #[test]
    fn sequence_gap_after_two_lost_responses_leaves_the_outcome_unknown() {
        let mut fixture = Fixture::acknowledged();
        fixture.admit(0, 1);
        fixture.admit(1, 1);
        fixture.respond(0, Err(lost_response()));
        fixture.respond(1, Err(lost_response()));
        fixture.now += Duration::from_mins(3);
        let expired = fixture.window.poll_expired(fixture.now).unwrap();
        assert_eq!(expired.result, Err((WriteOutcome::Unknown, lost_response())));
        fixture.now -= Duration::from_mins(2);
        assert_eq!(fixture.retry(), Some((1, 0, 1)));
        let result = fixture.respond(1, Err(sequence_gap()));
        assert_eq!(result, Some(Err((WriteOutcome::Unknown, sequence_gap()))));
    }

    #[test]
    fn expired_batch_fails_with_its_last_error() {
        let mut fixture = Fixture::acknowledged();
        fixture.admit(0, 1);
        fixture.respond(0, Err(retriable_error()));
        assert!(fixture.window.poll_expired(fixture.now).is_none());
        fixture.now += Duration::from_mins(2);
        assert!(fixture.window.next_deadline().unwrap() <= fixture.now);
        assert!(fixture.window.poll_retry(fixture.now).is_none());
        let expired = fixture.window.poll_expired(fixture.now).unwrap();
        assert_eq!(expired.result, Err((WriteOutcome::NotAppended, retriable_error())));
    }

    #[test]
    fn sequence_wraps_around_after_the_maximum() {
        let mut session = Session { next_sequence: i32::MAX - 1, ..Session::new(7, 0) };
        assert_eq!(
            [session.allocate(2), session.allocate(3), session.allocate(1)],
            [i32::MAX - 1, 0, 3]
        );
    }
}
