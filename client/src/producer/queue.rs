//! The unsent records of one partition, accumulated into batches. Callers of `send` fill the queue,
//! and the partition's [`PartitionSender`](super::sender::PartitionSender) drains it.
//!
//! | the open batch | is closed |
//! |---|---|
//! | reaches `batch_records` or `batch_bytes`, or the next record would exceed `batch_bytes` | immediately |
//! | is as old as `linger`, and the queue is not corked | when the in-flight window has capacity |
//! | is flushed | when the in-flight window has capacity |
//!
//! Batches keep growing while the window is full, so a slow cluster receives fewer, larger
//! requests.

use super::delivery::{Delivery, Outcome, OutcomeFuture, outcome_channel};
use super::record::NewRecord;
use crate::Error;
use parking_lot::{Mutex, MutexGuard};
use protocol::PartitionId;
use protocol::batch::BatchBuilder;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

/// The limits at which a batch is closed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// The batch size in bytes, before compression. A single record may exceed it.
    pub(super) batch_bytes: usize,
    /// The maximum number of records in a batch.
    pub(super) batch_records: u32,
    /// How long a batch waits for more records after its first one.
    pub(super) linger: Duration,
}

/// Records that are sent in one request.
#[derive(Debug)]
pub(super) struct Batch {
    /// The batch's serial number within the partition.
    pub(super) number: u64,
    /// The records gathered into this batch.
    pub(super) records: BatchBuilder,
    /// The time at which the first record was added.
    pub(super) created_at: Instant,
    /// The channel that reports the batch's outcome.
    pub(super) reply: oneshot::Sender<Outcome>,
    /// The batch's share of the producer's buffer, released when the batch completes.
    pub(super) permit: OwnedSemaphorePermit,
}

/// The unsent batches of a partition.
#[derive(Debug)]
pub(super) struct Queue {
    partition: PartitionId,
    limits: Limits,
    state: Mutex<BatchQueueState>,
    /// Notified when a batch is opened, closed or flushed.
    pub(super) changed: Notify,
}

#[derive(Debug, Default)]
struct BatchQueueState {
    open: Option<Batch>,
    closed: VecDeque<Batch>,
    /// Whether the open batch was flushed and skips its linger period.
    flushed: bool,
    /// The number of corked writers that keep the open batch from being closed by its linger
    /// period.
    corks: usize,
    /// Whether all batches are cancelled instead of being sent.
    stopped: bool,
    next_number: u64,
    /// The outcome futures of all incomplete batches, by batch number.
    outcomes: BTreeMap<u64, OutcomeFuture>,
}

impl Queue {
    /// Creates an empty queue.
    pub(super) fn new(partition: PartitionId, limits: Limits) -> Self {
        Self { partition, limits, state: Mutex::default(), changed: Notify::new() }
    }

    /// Returns whether there is an open batch with space for a record of this size. Closes the open
    /// batch if the record does not fit.
    pub(super) fn fits_open_batch(&self, bytes: usize) -> bool {
        let mut state = self.lock_state();
        let closed = state.close_unless_fits(bytes, self.limits);
        let fits = state.open.is_some();
        drop(state);
        if closed {
            self.changed.notify_one();
        }
        fits
    }

    /// Adds a record to the open batch, starting a new batch if necessary.
    pub(super) fn push(
        &self,
        record: &NewRecord<'_>,
        timestamp: i64,
        permit: OwnedSemaphorePermit,
    ) -> Delivery {
        let mut state = self.lock_state();
        let mut closed = state.close_unless_fits(record.bytes(), self.limits);
        let is_first = state.open.is_none();
        let number = state.next_number;
        let batch = if let Some(mut open) = state.open.take() {
            open.permit.merge(permit);
            open
        } else {
            let (reply, receiver) = outcome_channel();
            state.next_number += 1;
            state.outcomes.insert(number, receiver);
            Batch {
                number,
                records: BatchBuilder::new(),
                created_at: Instant::now(),
                reply,
                permit,
            }
        };
        let batch = state.open.insert(batch);
        let index = batch.records.record_count();
        batch.records.push(timestamp, record.key, record.value, record.headers.iter().copied());
        let number = batch.number;
        let is_full = batch.records.len_bytes() >= self.limits.batch_bytes
            || batch.records.record_count() >= self.limits.batch_records;
        let outcome =
            state.outcomes.get(&number).expect("a queued batch has an outcome future").clone();
        if is_full {
            state.close();
            closed = true;
        }
        drop(state);
        if is_first || closed {
            self.changed.notify_one();
        }
        Delivery { outcome, partition: self.partition, index }
    }

    /// Removes and returns the next batch that is ready to be sent.
    pub(super) fn pop_ready(&self, now: Instant) -> Option<Batch> {
        let mut state = self.lock_state();
        if state.closed.is_empty() && state.open_due(self.limits).is_some_and(|due| due <= now) {
            state.close();
        }
        state.closed.pop_front()
    }

    /// Returns when [`Queue::pop_ready`] will next return a batch.
    pub(super) fn next_ready_at(&self) -> Option<Instant> {
        let state = self.lock_state();
        state.closed.front().map(|batch| batch.created_at).or_else(|| state.open_due(self.limits))
    }

    /// Returns the creation time of the oldest batch.
    pub(super) fn oldest_created_at(&self) -> Option<Instant> {
        let state = self.lock_state();
        state.closed.front().or(state.open.as_ref()).map(|batch| batch.created_at)
    }

    /// Removes and returns the oldest batch, open or closed, if it was created no later than
    /// `cutoff`.
    pub(super) fn pop_expired(&self, cutoff: Instant) -> Option<Batch> {
        let mut state = self.lock_state();
        if state.closed.is_empty() && state.open.as_ref().is_some_and(|b| b.created_at <= cutoff) {
            state.close();
        }
        state.closed.pop_front_if(|batch| batch.created_at <= cutoff)
    }

    /// Forgets a batch whose outcome has been reported.
    pub(super) fn mark_completed(&self, number: u64) {
        self.lock_state().outcomes.remove(&number);
    }

    /// Ends the linger period of the open batch, and returns the outcome futures of all incomplete
    /// batches.
    pub(super) fn flush(&self) -> Vec<OutcomeFuture> {
        self.end_linger();
        self.lock_state().outcomes.values().cloned().collect()
    }

    /// Ends the linger period of the open batch, even if the queue is corked.
    pub(super) fn end_linger(&self) {
        let mut state = self.lock_state();
        if state.open.is_some() && !state.flushed {
            state.flushed = true;
            drop(state);
            self.changed.notify_one();
        }
    }

    /// Keeps the open batch open beyond its linger period, until the matching [`Queue::uncork`].
    pub(super) fn cork(&self) {
        self.lock_state().corks += 1;
    }

    /// Undoes one [`Queue::cork`].
    pub(super) fn uncork(&self) {
        self.lock_state().corks -= 1;
        self.changed.notify_one();
    }

    /// Cancels the open batch.
    pub(super) fn cancel_open(&self) {
        let mut state = self.lock_state();
        state.flushed = false;
        if let Some(batch) = state.open.take() {
            state.cancel(batch);
        }
    }

    /// Cancels all queued batches, and all batches that are started later.
    pub(super) fn stop(&self) {
        let mut state = self.lock_state();
        state.stopped = true;
        state.close();
    }

    fn lock_state(&self) -> MutexGuard<'_, BatchQueueState> {
        self.state.lock()
    }
}

impl BatchQueueState {
    /// Returns when the open batch stops waiting for more records.
    fn open_due(&self, limits: Limits) -> Option<Instant> {
        let since = self.open.as_ref()?.created_at;
        if self.flushed {
            return Some(since);
        }
        since.checked_add(limits.linger).filter(|_| self.corks == 0)
    }

    /// Fails a batch that was never sent, and frees its buffer space.
    fn cancel(&mut self, batch: Batch) {
        batch.reply.send(Err(Error::Closed.into())).ok();
        self.outcomes.remove(&batch.number);
    }

    /// Closes the open batch if `bytes` more would exceed the limit. Returns whether it closed the
    /// batch.
    fn close_unless_fits(&mut self, bytes: usize, limits: Limits) -> bool {
        let is_full = |open: &Batch| open.records.len_bytes() + bytes > limits.batch_bytes;
        let should_close = self.open.as_ref().is_some_and(is_full);
        if should_close {
            self.close();
        }
        should_close
    }

    fn close(&mut self) {
        self.closed.extend(self.open.take());
        self.flushed = false;
        while self.stopped
            && let Some(batch) = self.closed.pop_front()
        {
            self.cancel(batch);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tokio::sync::Semaphore;

    const LIMITS: Limits =
        Limits { batch_bytes: 1000, batch_records: 100, linger: Duration::from_millis(10) };

    struct Fixture {
        queue: Queue,
        buffer_permits: Arc<Semaphore>,
    }

    impl Fixture {
        fn new() -> Self {
            let queue = Queue::new(PartitionId(3), LIMITS);
            Self { queue, buffer_permits: Arc::new(Semaphore::new(10_000)) }
        }

        fn push(&self, bytes: usize) -> Delivery {
            let value = vec![b'v'; bytes];
            let permit = u32::try_from(bytes).unwrap();
            let permit = Arc::clone(&self.buffer_permits).try_acquire_many_owned(permit).unwrap();
            self.queue.push(&NewRecord::to("t").value(&value), 7, permit)
        }
    }

    #[test]
    fn batch_closes_when_full_or_the_next_record_does_not_fit() {
        let fixture = Fixture::new();
        let now = Instant::now();
        fixture.push(600);
        assert!(fixture.queue.pop_ready(now).is_none(), "it lingers");
        assert!(fixture.queue.fits_open_batch(100));
        fixture.push(600);
        let first = fixture.queue.pop_ready(now).unwrap();
        assert_eq!((first.number, first.records.record_count()), (0, 1));
        assert!(
            !fixture.queue.fits_open_batch(600) && !fixture.queue.fits_open_batch(1),
            "the second is closed"
        );
        fixture.push(2000);
        let numbers: Vec<u64> =
            std::iter::from_fn(|| fixture.queue.pop_ready(now)).map(|batch| batch.number).collect();
        assert_eq!(numbers, [1, 2], "one record may be larger");
    }

    #[test]
    fn linger_starts_at_the_first_record() {
        let fixture = Fixture::new();
        assert_eq!(fixture.queue.next_ready_at(), None);
        fixture.push(1);
        let due = fixture.queue.next_ready_at().unwrap();
        fixture.push(1);
        assert_eq!(fixture.queue.next_ready_at(), Some(due));
        assert!(fixture.queue.pop_ready(due - Duration::from_millis(1)).is_none());
        assert_eq!(fixture.queue.pop_ready(due).unwrap().records.record_count(), 2);
    }

    #[test]
    fn flush_ends_linger_only_for_already_queued_batches() {
        let fixture = Fixture::new();
        fixture.push(1);
        assert_eq!(fixture.queue.flush().len(), 1);
        assert!(fixture.queue.pop_ready(Instant::now()).is_some());
        fixture.push(1);
        assert!(fixture.queue.pop_ready(Instant::now()).is_none());
        assert_eq!(fixture.queue.flush().len(), 2, "the first batch has no outcome yet");
        fixture.queue.mark_completed(0);
        assert_eq!(fixture.queue.flush().len(), 1);
    }

    #[test]
    fn a_corked_batch_outlasts_its_linger_period_unless_it_is_flushed() {
        let pushing = Fixture::new();
        let later = Instant::now() + Duration::from_hours(1);
        pushing.queue.cork();
        pushing.push(1);
        assert!(
            pushing.queue.next_ready_at().is_none() && pushing.queue.pop_ready(later).is_none()
        );
        pushing.queue.end_linger();
        assert!(pushing.queue.pop_ready(later).is_some());
        pushing.push(1);
        pushing.queue.uncork();
        assert!(pushing.queue.pop_ready(later).is_some());
    }

    #[test]
    fn dropping_a_batch_frees_buffer_capacity() {
        let fixture = Fixture::new();
        fixture.push(300);
        fixture.push(300);
        assert_eq!(fixture.buffer_permits.available_permits(), 9_400);
        let due = fixture.queue.next_ready_at().unwrap();
        drop(fixture.queue.pop_ready(due));
        assert_eq!(fixture.buffer_permits.available_permits(), 10_000);
    }

    #[test]
    fn old_batches_expire_in_order() {
        let fixture = Fixture::new();
        fixture.push(2000);
        fixture.push(1);
        let oldest = fixture.queue.oldest_created_at().unwrap();
        assert!(fixture.queue.pop_expired(oldest - Duration::from_millis(1)).is_none());
        assert_eq!(fixture.queue.pop_expired(Instant::now()).unwrap().number, 0);
        assert_eq!(fixture.queue.pop_expired(Instant::now()).unwrap().number, 1);
    }

    #[tokio::test]
    async fn records_share_the_batch_outcome_and_have_their_own_offsets() {
        let fixture = Fixture::new();
        let first = fixture.push(1);
        let second = fixture.push(1);
        let batch = fixture.queue.pop_ready(fixture.queue.next_ready_at().unwrap()).unwrap();
        batch.reply.send(Ok(40)).unwrap();
        assert_eq!(first.await.unwrap().offset, 40);
        let second = second.await.unwrap();
        assert_eq!((second.partition, second.offset), (PartitionId(3), 41));
    }
}
