//! The task that sends one partition's batches to its leader. It moves batches from the queue into the in-flight
//! window, sends the requests, and reports their outcomes.

use super::delivery::{SendError, Sent};
use super::queue::{Batch, Queue};
use super::window::{AppendAttempt, BatchResult, FailurePolicy, Session, Window};
use crate::leaders::MetadataCache;
use crate::{Acks, AppendAt, Client, Error};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use protocol::batch::Compression;
use protocol::{PartitionId, TopicName, WriteOutcome};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::{Instant, sleep_until};

/// The settings for sending batches.
#[derive(Debug, Clone, Copy)]
pub(super) struct SendSettings {
    /// The acknowledgement level at which a batch counts as sent.
    pub(super) acks: Acks,
    /// The codec that batches are compressed with.
    pub(super) compression: Compression,
    /// The maximum number of in-flight batches per partition.
    pub(super) in_flight_max: usize,
    /// The timeout of a single request.
    pub(super) request_timeout: Duration,
    /// How long a batch may take, from `timeout_start` to its acknowledgement.
    pub(super) delivery_timeout: Duration,
    /// The event that starts a batch's delivery timeout.
    pub(super) timeout_start: TimeoutStart,
    /// How failed attempts are handled.
    pub(super) on_failure: FailurePolicy,
}

/// The event that starts a batch's delivery timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimeoutStart {
    /// The batch receives its first record.
    FirstRecord,
    /// The batch is sent for the first time. Queued batches do not expire.
    FirstAttempt,
}

impl SendSettings {
    /// Returns how long a batch may stay queued, or `None` if there is no limit.
    fn queue_timeout(&self) -> Option<Duration> {
        (self.timeout_start == TimeoutStart::FirstRecord).then_some(self.delivery_timeout)
    }
}

/// The state shared by all partition tasks of a producer.
#[derive(Debug)]
pub(super) struct Sender {
    pub(super) client: Client,
    pub(super) leaders: MetadataCache,
    pub(super) sending: SendSettings,
    /// The first failure since the last flush.
    pub(super) failed: Mutex<Option<SendError>>,
}

/// The state of the task that sends one partition's batches.
pub(super) struct PartitionSender {
    pub(super) sender: Arc<Sender>,
    pub(super) topic: TopicName,
    pub(super) partition: PartitionId,
    pub(super) queue: Arc<Queue>,
    /// The producer ID, epoch and sequence number for the batches, if the producer is idempotent.
    pub(super) session: Option<Session>,
}

/// The outcome sender and buffer permit of a batch, which the window returns when the batch completes.
type BatchCompletion = (oneshot::Sender<Result<u64, SendError>>, OwnedSemaphorePermit);

impl PartitionSender {
    /// Sends batches until the future is dropped.
    pub(super) async fn run(self) {
        let SendSettings { in_flight_max, on_failure, .. } = self.sender.sending;
        let mut window = Window::new(in_flight_max, on_failure, self.session);
        let mut requests = FuturesUnordered::new();
        loop {
            let now = Instant::now();
            while window.has_room()
                && let Some(batch) = self.queue.take(now)
            {
                requests.push(self.request(self.admit(&mut window, batch)));
            }
            if let Some(attempt) = window.again(now) {
                requests.push(self.request(attempt));
            }
            if let Some(done) = window.late(now) {
                self.done(done);
                continue;
            }
            self.give_up(now);
            tokio::select! {
                Some((number, answer)) = requests.next(), if !requests.is_empty() => {
                    if let Some(done) = window.answered(number, answer, Instant::now()) {
                        self.done(done);
                    }
                }
                () = self.queue.changed.notified() => {}
                () = until(self.due(&window)) => {}
            }
        }
    }

    fn admit(&self, window: &mut Window<BatchCompletion>, batch: Batch) -> AppendAttempt {
        let sending = &self.sender.sending;
        let Batch { number, records, since, tell, room } = batch;
        let built = records.finish(sending.compression);
        let start = match sending.timeout_start {
            TimeoutStart::FirstRecord => since,
            TimeoutStart::FirstAttempt => Instant::now(),
        };
        window.admit(number, built, start + sending.delivery_timeout, (tell, room))
    }

    async fn request(&self, attempt: AppendAttempt) -> (u64, Result<u64, Error>) {
        let AppendAttempt { number, batch, deadline } = attempt;
        let Sender { client, leaders, sending, .. } = &*self.sender;
        let at = AppendAt {
            topic: &self.topic,
            partition: self.partition,
            acks: sending.acks,
            leader: leaders.leader(&self.topic, self.partition),
            after: None,
        };
        let deadline = deadline.min(Instant::now() + sending.request_timeout);
        let answer = client.append(at, batch.into_bytes(), deadline).await;
        let leader = answer.as_ref().ok().and_then(|appended| appended.leader.clone());
        let is_gap = answer.as_ref().is_err_and(|error| error.expected_sequence().is_some());
        if !is_gap {
            leaders.note(&self.topic, self.partition, leader);
        }
        let answer = answer.and_then(|appended| {
            let unreported = (sending.acks == Acks::None).then_some(Sent::UNKNOWN_OFFSET);
            let offset = appended.base_offset.or(unreported);
            offset.ok_or_else(|| Error::Unreadable("the append response has no offset".to_owned()))
        });
        (number, answer)
    }

    /// Returns when the next timer is due: the end of a linger period, a retry, or a delivery timeout.
    fn due(&self, window: &Window<BatchCompletion>) -> Option<Instant> {
        let queued = if window.has_room() {
            self.queue.due()
        } else {
            let timeout = self.sender.sending.queue_timeout();
            self.queue.oldest().zip(timeout).map(|(since, timeout)| since + timeout)
        };
        [queued, window.due()].into_iter().flatten().min()
    }

    /// Fails the batches whose delivery timeout expired while they were still queued.
    fn give_up(&self, now: Instant) {
        let Some(timeout) = self.sender.sending.queue_timeout() else { return };
        let Some(than) = now.checked_sub(timeout) else { return };
        while let Some(batch) = self.queue.take_older(than) {
            let (topic, partition) = (&self.topic, self.partition);
            let why = format!("{topic} partition {partition}: not sent within {timeout:?}");
            let Batch { number, tell, room, .. } = batch;
            let result = Err((WriteOutcome::NotAppended, Error::NotSent(why.into())));
            self.done(BatchResult { number, result, load: (tell, room) });
        }
    }

    fn done(&self, done: BatchResult<BatchCompletion>) {
        let BatchResult { number, result, load: (tell, room) } = done;
        drop(room);
        let outcome = result.map_err(|(outcome, error)| SendError { outcome, error });
        if let Err(error) = &outcome {
            let mut failed = self.sender.failed.lock();
            failed.get_or_insert_with(|| error.clone());
        }
        if outcome.is_err() && self.sender.sending.on_failure.stop {
            self.queue.stop();
        }
        // The queue holds an outcome future for each batch, so the receiver is still alive.
        tell.send(outcome).ok();
        self.queue.told(number);
    }
}

/// Sleeps until `due`, or forever if it is `None`.
async fn until(due: Option<Instant>) {
    match due {
        Some(due) => sleep_until(due).await,
        None => std::future::pending().await,
    }
}
