//! The in-flight batches of one partition, in order. This module does no I/O, and the caller passes in the time.
//!
//! Each batch of an idempotent producer carries the sequence number of its first record. The partition accepts batches
//! only in order and only once, so several can be in flight at a time. It rejects a batch that overtakes its
//! predecessor with a sequence gap error, and it responds to a duplicate with the original offset.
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
//! - A batch is retried alone, once it is first in the window, and no new batch is sent until then. This keeps batches
//!   in order, even without sequence numbers if only one may be in flight.
//! - The first batch of an epoch is sent alone, because a partition accepts any initial sequence number from an unknown
//!   producer.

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
    /// Whether a partition receives no more batches after one has failed. A sequence gap can then only mean that
    /// acknowledged records were lost, so it fails the batch.
    pub(super) stop: bool,
}

/// A producer's identity at a partition, and its next sequence number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Session {
    id: i64,
    epoch: i16,
    next: i32,
    /// Whether a batch of this epoch was acknowledged.
    known: bool,
}

impl Session {
    /// Creates a session that starts at sequence number 0.
    pub(super) const fn new(id: i64, epoch: i16) -> Self {
        Self { id, epoch, next: 0, known: false }
    }

    /// Allocates sequence numbers for a batch and returns the first. They count records and wrap to 0 after `i32::MAX`.
    fn take(&mut self, records: u32) -> i32 {
        let sequence = self.next;
        let next = sequence.cast_unsigned().wrapping_add(records) & i32::MAX.cast_unsigned();
        self.next = next.cast_signed();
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
    doubtful: bool,
    backoff: Backoff,
    /// The caller's data, returned when the batch completes.
    load: T,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum State {
    /// A request is in flight.
    UnderWay,
    /// The last attempt failed with this error, and the batch is retried at this time.
    Waiting(Instant, Error),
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
    pub(super) load: T,
}

/// The batches that are in flight or waiting for a retry.
#[derive(Debug)]
pub(super) struct Window<T> {
    size: usize,
    policy: FailurePolicy,
    session: Option<Session>,
    flights: VecDeque<InFlightBatch<T>>,
    /// Whether a batch of this epoch failed with an unknown outcome, and may therefore still reach the partition.
    doubtful: bool,
}

impl<T> Window<T> {
    /// Creates a window for at most `size` batches. Batches get sequence numbers if there is a session.
    pub(super) const fn new(size: usize, policy: FailurePolicy, session: Option<Session>) -> Self {
        Self { size, policy, session, flights: VecDeque::new(), doubtful: false }
    }

    /// Returns whether another batch may be sent now.
    pub(super) fn has_room(&self) -> bool {
        let size = if self.session.is_none_or(|session| session.known) { self.size } else { 1 };
        let waits = self.flights.iter().any(|flight| flight.state != State::UnderWay);
        self.flights.len() < size && !waits
    }

    /// Adds a batch to the window and returns the request to send.
    pub(super) fn admit(
        &mut self,
        number: u64,
        batch: RecordBatch,
        deadline: Instant,
        load: T,
    ) -> AppendAttempt {
        let batch = match &mut self.session {
            Some(session) => {
                let sequence = session.take(batch.record_count());
                batch.with_producer(session.id, session.epoch, sequence)
            }
            None => batch,
        };
        let attempt = AppendAttempt { number, batch: batch.clone(), deadline };
        self.flights.push_back(InFlightBatch {
            number,
            batch,
            deadline,
            state: State::UnderWay,
            doubtful: false,
            backoff: Backoff::default(),
            load,
        });
        attempt
    }

    /// Returns the request for the first batch if its retry is due.
    pub(super) fn again(&mut self, now: Instant) -> Option<AppendAttempt> {
        let first = self.flights.front_mut()?;
        match first.state {
            State::Waiting(at, _) if at <= now && now < first.deadline => {}
            State::Waiting(..) | State::UnderWay => return None,
        }
        first.state = State::UnderWay;
        let (number, deadline) = (first.number, first.deadline);
        Some(AppendAttempt { number, batch: first.batch.clone(), deadline })
    }

    /// Returns when [`Window::again`] or [`Window::late`] will next return a batch.
    pub(super) fn due(&self) -> Option<Instant> {
        let first = self.flights.front()?;
        match first.state {
            State::Waiting(at, _) => Some(at.min(first.deadline)),
            State::UnderWay => None,
        }
    }

    /// Fails the first batch if its deadline passed while it was waiting for a retry.
    pub(super) fn late(&mut self, now: Instant) -> Option<BatchResult<T>> {
        let first = self.flights.front()?;
        match &first.state {
            State::Waiting(_, error) if first.deadline <= now => {
                let error = error.clone();
                self.fail(0, error)
            }
            State::Waiting(..) | State::UnderWay => None,
        }
    }

    /// Handles the result of a request. Returns the final result if the batch is complete.
    pub(super) fn answered(
        &mut self,
        number: u64,
        answer: Result<u64, Error>,
        now: Instant,
    ) -> Option<BatchResult<T>> {
        let at = self.flights.iter().position(|flight| flight.number == number)?;
        let error = match answer {
            Ok(base_offset) => {
                if let Some(session) = &mut self.session {
                    session.known = true;
                }
                let InFlightBatch { number, load, .. } = self.flights.remove(at)?;
                return Some(BatchResult { number, result: Ok(base_offset), load });
            }
            Err(error) => error,
        };
        let is_gap = error.expected_sequence().is_some();
        let flight = self.flights.get_mut(at)?;
        if is_gap && self.session.is_some() && !self.policy.stop {
            flight.state = State::Waiting(now + flight.backoff.next(None), error.clone());
            let alone = self.flights.iter().all(|flight| flight.state != State::UnderWay);
            return if at == 0 && alone { self.begin_epoch(error, now) } else { None };
        }
        flight.doubtful |= error.outcome() == WriteOutcome::Unknown;
        let retries_unknown = self.session.is_some() || self.policy.retry_unknown;
        if error.worth_repeating() || (retries_unknown && error.may_have_worked()) {
            let pause = flight.backoff.next(error.retry_after());
            flight.state = State::Waiting(now + pause, error);
            return None;
        }
        self.fail(at, error)
    }

    /// Starts a new epoch and renumbers the remaining batches, after the first one hit a gap left by an earlier failed
    /// batch.
    fn begin_epoch(&mut self, error: Error, now: Instant) -> Option<BatchResult<T>> {
        let session = self.session.as_mut()?;
        let may_still_come = self.doubtful && self.flights.front()?.doubtful;
        let (false, Some(epoch)) = (may_still_come, session.epoch.checked_add(1)) else {
            return self.fail(0, error);
        };
        // The new epoch makes the partition reject any batch of the old epoch that is still in transit.
        *session = Session::new(session.id, epoch);
        self.doubtful = false;
        for flight in &mut self.flights {
            let sequence = session.take(flight.batch.record_count());
            let batch = flight.batch.clone();
            flight.batch = batch.with_producer(session.id, epoch, sequence);
            flight.doubtful = false;
            flight.state = State::Waiting(now, error.clone());
        }
        None
    }

    fn fail(&mut self, at: usize, error: Error) -> Option<BatchResult<T>> {
        let InFlightBatch { number, load, doubtful, .. } = self.flights.remove(at)?;
        let outcome = if doubtful { WriteOutcome::Unknown } else { error.outcome() };
        self.doubtful |= outcome == WriteOutcome::Unknown;
        Some(BatchResult { number, result: Err((outcome, error)), load })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ErrorBody;
    use protocol::batch::{BatchBuilder, Compression};
    use std::time::Duration;

    const SIZE: usize = 3;

    struct Flying {
        window: Window<()>,
        now: Instant,
    }

    fn refused(retriable: bool, outcome: WriteOutcome, expected: Option<i32>) -> Error {
        let error = ErrorBody {
            error_code: 1,
            message: "m".to_owned(),
            retriable,
            outcome: Some(outcome),
            log_start_offset: None,
            high_watermark: None,
            expected_sequence: expected,
        };
        Error::Refused { status: 500, error, retry_after: None }
    }

    fn again() -> Error {
        refused(true, WriteOutcome::NotAppended, None)
    }

    fn lost() -> Error {
        Error::Lost("cut".to_owned().into())
    }

    fn gap() -> Error {
        refused(false, WriteOutcome::NotAppended, Some(0))
    }

    fn never() -> Error {
        refused(false, WriteOutcome::NotAppended, None)
    }

    impl Flying {
        fn new(session: Option<Session>) -> Self {
            Self {
                window: Window::new(SIZE, FailurePolicy::default(), session),
                now: Instant::now(),
            }
        }

        /// Creates a window whose session already has an acknowledged batch.
        fn known() -> Self {
            let session = Session { known: true, ..Session::new(7, 0) };
            Self::new(Some(session))
        }

        /// Admits a batch of `records` records and returns its producer ID, epoch and base sequence.
        fn admit(&mut self, number: u64, records: u32) -> (i64, i16, i32) {
            assert!(self.window.has_room());
            let mut builder = BatchBuilder::new();
            for _ in 0..records {
                builder.push(0, None, Some(b"v"), []);
            }
            let batch = builder.finish(Compression::None);
            let deadline = self.now + Duration::from_mins(2);
            fields(&self.window.admit(number, batch, deadline, ()))
        }

        fn answer(&mut self, number: u64, answer: Result<u64, Error>) -> Option<Told> {
            self.window.answered(number, answer, self.now).map(|done| done.result)
        }

        /// Advances the clock past the backoff and returns the number, epoch and sequence of the retried batch.
        fn again(&mut self) -> Option<(u64, i16, i32)> {
            self.now += Duration::from_secs(1);
            let attempt = self.window.again(self.now)?;
            let (_, epoch, sequence) = fields(&attempt);
            Some((attempt.number, epoch, sequence))
        }
    }

    type Told = Result<u64, (WriteOutcome, Error)>;

    fn fields(attempt: &AppendAttempt) -> (i64, i16, i32) {
        let batch = &attempt.batch;
        (batch.producer_id(), batch.producer_epoch(), batch.base_sequence())
    }

    #[test]
    fn sequences_count_records_with_several_batches_in_flight() {
        let mut flying = Flying::known();
        assert_eq!(flying.admit(0, 2), (7, 0, 0));
        assert_eq!(flying.admit(1, 3), (7, 0, 2));
        assert_eq!(flying.admit(2, 1), (7, 0, 5));
        assert!(!flying.window.has_room());
        assert_eq!(flying.answer(1, Ok(12)), Some(Ok(12)));
        assert!(flying.window.has_room());
    }

    #[test]
    fn the_first_batch_of_an_epoch_is_sent_alone() {
        let mut flying = Flying::new(Some(Session::new(7, 0)));
        flying.admit(0, 1);
        assert!(!flying.window.has_room());
        flying.answer(0, Ok(0));
        flying.admit(1, 1);
        assert!(flying.window.has_room());
    }

    #[test]
    fn failed_batches_are_retried_one_by_one_in_order_with_the_same_sequence() {
        let mut flying = Flying::known();
        for number in 0..3 {
            flying.admit(number, 2);
        }
        assert_eq!(flying.answer(1, Err(lost())), None);
        assert_eq!(flying.again(), None, "an earlier batch is in flight");
        assert_eq!(flying.answer(0, Err(again())), None);
        assert_eq!(flying.answer(2, Err(gap())), None);
        assert!(!flying.window.has_room());
        for number in 0..3 {
            let sequence = i32::try_from(number).unwrap() * 2;
            assert_eq!(flying.again(), Some((number, 0, sequence)));
            assert_eq!(flying.again(), None, "the retry is in flight");
            assert_eq!(flying.answer(number, Ok(number)), Some(Ok(number)));
        }
        assert!(flying.window.has_room());
    }

    #[test]
    fn non_idempotent_producer_reports_an_unknown_outcome() {
        let mut flying = Flying::new(None);
        assert_eq!(flying.admit(0, 1), (-1, -1, -1));
        assert_eq!(flying.answer(0, Err(again())), None);
        assert!(flying.again().is_some());
        let told = flying.answer(0, Err(lost()));
        assert_eq!(told, Some(Err((WriteOutcome::Unknown, lost()))));
    }

    #[test]
    fn retry_unknown_resends_a_batch_without_a_sequence_number() {
        let mut flying = Flying::new(None);
        flying.window.policy.retry_unknown = true;
        flying.admit(0, 1);
        assert_eq!(flying.answer(0, Err(lost())), None);
        assert_eq!(flying.again(), Some((0, -1, -1)));
        assert_eq!(flying.answer(0, Ok(4)), Some(Ok(4)));
    }

    #[test]
    fn a_sequence_gap_fails_the_batch_of_a_producer_that_stops_on_errors() {
        let mut flying = Flying::known();
        flying.window.policy.stop = true;
        flying.admit(0, 1);
        assert_eq!(flying.answer(0, Err(gap())), Some(Err((WriteOutcome::NotAppended, gap()))));
    }

    #[test]
    fn outcome_stays_unknown_when_the_retry_fails_definitely() {
        let mut flying = Flying::known();
        flying.admit(0, 1);
        flying.answer(0, Err(lost()));
        flying.again().unwrap();
        let told = flying.answer(0, Err(never()));
        assert_eq!(told, Some(Err((WriteOutcome::Unknown, never()))));
    }

    #[test]
    fn batches_after_a_failed_batch_start_a_new_epoch() {
        let mut flying = Flying::known();
        for number in 0..3 {
            flying.admit(number, 2);
        }
        let told = flying.answer(0, Err(never()));
        assert_eq!(told, Some(Err((WriteOutcome::NotAppended, never()))));
        assert_eq!(flying.answer(1, Err(gap())), None);
        assert_eq!(flying.answer(2, Err(gap())), None);
        assert_eq!(flying.again(), Some((1, 0, 2)), "the retry keeps its sequence number");
        assert_eq!(flying.answer(1, Err(gap())), None, "now nothing else explains the gap");
        assert_eq!(flying.again(), Some((1, 1, 0)));
        flying.answer(1, Ok(10));
        assert_eq!(flying.again(), Some((2, 1, 2)));
        flying.answer(2, Ok(12));
        assert_eq!(flying.admit(3, 1), (7, 1, 4));
    }

    #[test]
    fn sequence_gap_after_two_lost_responses_leaves_the_outcome_unknown() {
        let mut flying = Flying::known();
        flying.admit(0, 1);
        flying.admit(1, 1);
        flying.answer(0, Err(lost()));
        flying.answer(1, Err(lost()));
        flying.now += Duration::from_mins(3);
        let late = flying.window.late(flying.now).unwrap();
        assert_eq!(late.result, Err((WriteOutcome::Unknown, lost())));
        flying.now -= Duration::from_mins(2);
        assert_eq!(flying.again(), Some((1, 0, 1)));
        let told = flying.answer(1, Err(gap()));
        assert_eq!(told, Some(Err((WriteOutcome::Unknown, gap()))));
    }

    #[test]
    fn expired_batch_fails_with_its_last_error() {
        let mut flying = Flying::known();
        flying.admit(0, 1);
        flying.answer(0, Err(again()));
        assert!(flying.window.late(flying.now).is_none());
        flying.now += Duration::from_mins(2);
        assert!(flying.window.due().unwrap() <= flying.now);
        assert!(flying.window.again(flying.now).is_none());
        let late = flying.window.late(flying.now).unwrap();
        assert_eq!(late.result, Err((WriteOutcome::NotAppended, again())));
    }

    #[test]
    fn sequence_wraps_around_after_the_maximum() {
        let mut session = Session { next: i32::MAX - 1, ..Session::new(7, 0) };
        assert_eq!([session.take(2), session.take(3), session.take(1)], [i32::MAX - 1, 0, 3]);
    }
}
