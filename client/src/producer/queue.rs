//! The unsent records of one partition, accumulated into batches. Callers of `send` fill the queue, and the partition's
//! [`PartitionSender`](super::sender::PartitionSender) drains it.
//!
//! | the open batch | is closed |
//! |---|---|
//! | reaches `batch_records` or `batch_bytes`, or the next record would exceed `batch_bytes` | immediately |
//! | is as old as `linger`, and the queue is not corked | when the in-flight window has capacity |
//! | is flushed | when the in-flight window has capacity |
//!
//! Batches keep growing while the window is full, so a slow cluster receives fewer, larger requests.

use super::delivery::{Delivery, Outcome, OutcomeFuture, fate};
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
    pub(super) since: Instant,
    /// The channel that reports the batch's outcome.
    pub(super) tell: oneshot::Sender<Outcome>,
    /// The batch's share of the producer's buffer, released when the batch completes.
    pub(super) room: OwnedSemaphorePermit,
}

/// The unsent batches of a partition.
#[derive(Debug)]
pub(super) struct Queue {
    partition: PartitionId,
    limits: Limits,
    gathered: Mutex<BatchQueueState>,
    /// Notified when a batch is opened, closed or flushed.
    pub(super) changed: Notify,
}

#[derive(Debug, Default)]
struct BatchQueueState {
    open: Option<Batch>,
    full: VecDeque<Batch>,
    /// Whether the open batch was flushed and skips its linger period.
    flushed: bool,
    /// The number of corked writers that keep the open batch from being closed by its linger period.
    corks: usize,
    /// Whether all batches are cancelled instead of being sent.
    stopped: bool,
    next_number: u64,
    /// The outcome futures of all incomplete batches, by batch number.
    fates: BTreeMap<u64, OutcomeFuture>,
}

impl Queue {
    /// Creates an empty queue.
    pub(super) fn new(partition: PartitionId, limits: Limits) -> Self {
        Self { partition, limits, gathered: Mutex::default(), changed: Notify::new() }
    }

    /// Returns whether there is an open batch with space for a record of this size. Closes the open batch if the record
    /// does not fit.
    pub(super) fn joins(&self, bytes: usize) -> bool {
        let mut gathered = self.gathered();
        let closed = gathered.close_unless_fits(bytes, self.limits);
        let joins = gathered.open.is_some();
        drop(gathered);
        if closed {
            self.changed.notify_one();
        }
        joins
    }

    /// Adds a record to the open batch, starting a new batch if necessary.
    pub(super) fn push(
        &self,
        record: &NewRecord<'_>,
        timestamp: i64,
        room: OwnedSemaphorePermit,
    ) -> Delivery {
        let mut gathered = self.gathered();
        let mut closed = gathered.close_unless_fits(record.bytes(), self.limits);
        let is_first = gathered.open.is_none();
        let number = gathered.next_number;
        let batch = if let Some(mut open) = gathered.open.take() {
            open.room.merge(room);
            open
        } else {
            let (tell, told) = fate();
            gathered.next_number += 1;
            gathered.fates.insert(number, told);
            Batch { number, records: BatchBuilder::new(), since: Instant::now(), tell, room }
        };
        let batch = gathered.open.insert(batch);
        let place = batch.records.record_count();
        batch.records.push(timestamp, record.key, record.value, record.headers.iter().copied());
        let number = batch.number;
        let is_full = batch.records.len_bytes() >= self.limits.batch_bytes
            || batch.records.record_count() >= self.limits.batch_records;
        let fate =
            gathered.fates.get(&number).expect("a queued batch has an outcome future").clone();
        if is_full {
            gathered.close();
            closed = true;
        }
        drop(gathered);
        if is_first || closed {
            self.changed.notify_one();
        }
        Delivery { fate, partition: self.partition, place }
    }

    /// Removes and returns the next batch that is ready to be sent.
    pub(super) fn take(&self, now: Instant) -> Option<Batch> {
        let mut gathered = self.gathered();
        if gathered.full.is_empty() && gathered.open_due(self.limits).is_some_and(|due| due <= now)
        {
            gathered.close();
        }
        gathered.full.pop_front()
    }

    /// Returns when [`Queue::take`] will next return a batch.
    pub(super) fn due(&self) -> Option<Instant> {
        let gathered = self.gathered();
        gathered.full.front().map(|full| full.since).or_else(|| gathered.open_due(self.limits))
    }

    /// Returns the creation time of the oldest batch.
    pub(super) fn oldest(&self) -> Option<Instant> {
        let gathered = self.gathered();
        gathered.full.front().or(gathered.open.as_ref()).map(|batch| batch.since)
    }

    /// Removes and returns the oldest batch, open or closed, if it was created no later than `than`.
    pub(super) fn take_older(&self, than: Instant) -> Option<Batch> {
        let mut gathered = self.gathered();
        if gathered.full.is_empty() && gathered.open.as_ref().is_some_and(|b| b.since <= than) {
            gathered.close();
        }
        gathered.full.pop_front_if(|batch| batch.since <= than)
    }

    /// Forgets a batch whose outcome has been reported.
    pub(super) fn told(&self, number: u64) {
        self.gathered().fates.remove(&number);
    }

    /// Ends the linger period of the open batch, and returns the outcome futures of all incomplete batches.
    pub(super) fn flush(&self) -> Vec<OutcomeFuture> {
        self.end_linger();
        self.gathered().fates.values().cloned().collect()
    }

    /// Ends the linger period of the open batch, even if the queue is corked.
    pub(super) fn end_linger(&self) {
        let mut state = self.gathered();
        if state.open.is_some() && !state.flushed {
            state.flushed = true;
            drop(state);
            self.changed.notify_one();
        }
    }

    /// Keeps the open batch open beyond its linger period, until the matching [`Queue::uncork`].
    pub(super) fn cork(&self) {
        self.gathered().corks += 1;
    }

    /// Undoes one [`Queue::cork`].
    pub(super) fn uncork(&self) {
        self.gathered().corks -= 1;
        self.changed.notify_one();
    }

    /// Cancels the open batch.
    pub(super) fn cancel_open(&self) {
        let mut state = self.gathered();
        state.flushed = false;
        if let Some(batch) = state.open.take() {
            state.cancel(batch);
        }
    }

    /// Cancels all queued batches, and all batches that are started later.
    pub(super) fn stop(&self) {
        let mut state = self.gathered();
        state.stopped = true;
        state.close();
    }

    fn gathered(&self) -> MutexGuard<'_, BatchQueueState> {
        self.gathered.lock()
    }
}

impl BatchQueueState {
    /// Returns when the open batch stops waiting for more records.
    fn open_due(&self, limits: Limits) -> Option<Instant> {
        let since = self.open.as_ref()?.since;
        if self.flushed {
            return Some(since);
        }
        since.checked_add(limits.linger).filter(|_| self.corks == 0)
    }

    /// Fails a batch that was never sent, and frees its buffer space.
    fn cancel(&mut self, batch: Batch) {
        batch.tell.send(Err(Error::Closed.into())).ok();
        self.fates.remove(&batch.number);
    }

    /// Closes the open batch if `bytes` more would exceed the limit. Returns whether it closed the batch.
    fn close_unless_fits(&mut self, bytes: usize, limits: Limits) -> bool {
        let is_full = |open: &Batch| open.records.len_bytes() + bytes > limits.batch_bytes;
        let closes = self.open.as_ref().is_some_and(is_full);
        if closes {
            self.close();
        }
        closes
    }

    fn close(&mut self) {
        self.full.extend(self.open.take());
        self.flushed = false;
        while self.stopped
            && let Some(batch) = self.full.pop_front()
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

    struct Pushing {
        queue: Queue,
        room: Arc<Semaphore>,
    }

    impl Pushing {
        fn new() -> Self {
            let queue = Queue::new(PartitionId(3), LIMITS);
            Self { queue, room: Arc::new(Semaphore::new(10_000)) }
        }

        fn push(&self, bytes: usize) -> Delivery {
            let value = vec![b'v'; bytes];
            let room = u32::try_from(bytes).unwrap();
            let room = Arc::clone(&self.room).try_acquire_many_owned(room).unwrap();
            self.queue.push(&NewRecord::to("t").value(&value), 7, room)
        }
    }

    #[test]
    fn batch_closes_when_full_or_the_next_record_does_not_fit() {
        let pushing = Pushing::new();
        let now = Instant::now();
        pushing.push(600);
        assert!(pushing.queue.take(now).is_none(), "it lingers");
        assert!(pushing.queue.joins(100));
        pushing.push(600);
        let first = pushing.queue.take(now).unwrap();
        assert_eq!((first.number, first.records.record_count()), (0, 1));
        assert!(!pushing.queue.joins(600) && !pushing.queue.joins(1), "the second is closed");
        pushing.push(2000);
        let numbers: Vec<u64> =
            std::iter::from_fn(|| pushing.queue.take(now)).map(|batch| batch.number).collect();
        assert_eq!(numbers, [1, 2], "one record may be larger");
    }

    #[test]
    fn a_batch_lingers_from_its_first_record_on() {
        let pushing = Pushing::new();
        assert_eq!(pushing.queue.due(), None);
        pushing.push(1);
        let due = pushing.queue.due().unwrap();
        pushing.push(1);
        assert_eq!(pushing.queue.due(), Some(due));
        assert!(pushing.queue.take(due - Duration::from_millis(1)).is_none());
        assert_eq!(pushing.queue.take(due).unwrap().records.record_count(), 2);
    }

    #[test]
    fn flush_ends_linger_only_for_already_queued_batches() {
        let pushing = Pushing::new();
        pushing.push(1);
        assert_eq!(pushing.queue.flush().len(), 1);
        assert!(pushing.queue.take(Instant::now()).is_some());
        pushing.push(1);
        assert!(pushing.queue.take(Instant::now()).is_none());
        assert_eq!(pushing.queue.flush().len(), 2, "the first batch has no outcome yet");
        pushing.queue.told(0);
        assert_eq!(pushing.queue.flush().len(), 1);
    }

    #[test]
    fn a_corked_batch_outlasts_its_linger_period_unless_it_is_flushed() {
        let pushing = Pushing::new();
        let later = Instant::now() + Duration::from_hours(1);
        pushing.queue.cork();
        pushing.push(1);
        assert!(pushing.queue.due().is_none() && pushing.queue.take(later).is_none());
        pushing.queue.end_linger();
        assert!(pushing.queue.take(later).is_some());
        pushing.push(1);
        pushing.queue.uncork();
        assert!(pushing.queue.take(later).is_some());
    }

    #[test]
    fn dropping_a_batch_frees_buffer_capacity() {
        let pushing = Pushing::new();
        pushing.push(300);
        pushing.push(300);
        assert_eq!(pushing.room.available_permits(), 9_400);
        let due = pushing.queue.due().unwrap();
        drop(pushing.queue.take(due));
        assert_eq!(pushing.room.available_permits(), 10_000);
    }

    #[test]
    fn old_batches_expire_in_order() {
        let pushing = Pushing::new();
        pushing.push(2000);
        pushing.push(1);
        let oldest = pushing.queue.oldest().unwrap();
        assert!(pushing.queue.take_older(oldest - Duration::from_millis(1)).is_none());
        assert_eq!(pushing.queue.take_older(Instant::now()).unwrap().number, 0);
        assert_eq!(pushing.queue.take_older(Instant::now()).unwrap().number, 1);
    }

    #[tokio::test]
    async fn records_share_the_batch_outcome_and_have_their_own_offsets() {
        let pushing = Pushing::new();
        let (first, second) = (pushing.push(1), pushing.push(1));
        let batch = pushing.queue.take(pushing.queue.due().unwrap()).unwrap();
        batch.tell.send(Ok(40)).unwrap();
        assert_eq!(first.await.unwrap().offset, 40);
        let second = second.await.unwrap();
        assert_eq!((second.partition, second.offset), (PartitionId(3), 41));
    }
}
