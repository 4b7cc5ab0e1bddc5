//! The task that sends one partition's batches to its leader. It moves batches from the queue into
//! the in-flight window, sends the requests, and reports their outcomes.

use super::delivery::{SendError, Sent};
use super::queue::{Batch, Queue};
use super::window::{AppendAttempt, BatchResult, FailurePolicy, Session, Window};
use crate::leaders::MetadataCache;
use crate::{Acks, AppendRequest, Client, Error};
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
pub(super) struct SenderContext {
    pub(super) client: Client,
    pub(super) metadata: MetadataCache,
    pub(super) settings: SendSettings,
    /// The first failure since the last flush.
    pub(super) first_error: Mutex<Option<SendError>>,
}

/// The state of the task that sends one partition's batches.
pub(super) struct PartitionSender {
    pub(super) context: Arc<SenderContext>,
    pub(super) topic: TopicName,
    pub(super) partition: PartitionId,
    pub(super) queue: Arc<Queue>,
    /// The producer ID, epoch and sequence number for the batches, if the producer is idempotent.
    pub(super) session: Option<Session>,
}

/// The outcome sender and buffer permit of a batch, which the window returns when the batch
/// completes.
type BatchCompletion = (oneshot::Sender<Result<u64, SendError>>, OwnedSemaphorePermit);

impl PartitionSender {
    /// Sends batches until the future is dropped.
    pub(super) async fn run(self) {
        let SendSettings { in_flight_max, on_failure, .. } = self.context.settings;
        let mut window = Window::new(in_flight_max, on_failure, self.session);
        let mut requests = FuturesUnordered::new();
        loop {
            let now = Instant::now();
            while window.has_capacity()
                && let Some(batch) = self.queue.pop_ready(now)
            {
                requests.push(self.send_attempt(self.admit(&mut window, batch)));
            }
            if let Some(attempt) = window.poll_retry(now) {
                requests.push(self.send_attempt(attempt));
            }
            if let Some(completed) = window.poll_expired(now) {
                self.complete(completed);
                continue;
            }
            self.expire_queued(now);
            tokio::select! {
                Some((number, result)) = requests.next(), if !requests.is_empty() => {
                    if let Some(completed) = window.on_response(number, result, Instant::now()) {
                        self.complete(completed);
                    }
                }
                () = self.queue.changed.notified() => {}
                () = sleep_until_deadline(self.next_deadline(&window)) => {}
            }
        }
    }

    fn admit(&self, window: &mut Window<BatchCompletion>, batch: Batch) -> AppendAttempt {
        let settings = &self.context.settings;
        let Batch { number, records, created_at, reply, permit } = batch;
        let built = records.finish(settings.compression);
        let start = match settings.timeout_start {
            TimeoutStart::FirstRecord => created_at,
            TimeoutStart::FirstAttempt => Instant::now(),
        };
        window.admit(number, built, start + settings.delivery_timeout, (reply, permit))
    }

    async fn send_attempt(&self, attempt: AppendAttempt) -> (u64, Result<u64, Error>) {
        let AppendAttempt { number, batch, deadline } = attempt;
        let SenderContext { client, metadata, settings, .. } = &*self.context;
        let request = AppendRequest {
            topic: &self.topic,
            partition: self.partition,
            acks: settings.acks,
            leader: metadata.leader(&self.topic, self.partition),
            after: None,
        };
        let deadline = deadline.min(Instant::now() + settings.request_timeout);
        let result = client.append(request, batch.into_bytes(), deadline).await;
        let leader = result.as_ref().ok().and_then(|appended| appended.leader.clone());
        let is_gap = result.as_ref().is_err_and(|error| error.expected_sequence().is_some());
        if !is_gap {
            metadata.set_leader(&self.topic, self.partition, leader);
        }
        let result = result.and_then(|appended| {
            let unreported = (settings.acks == Acks::None).then_some(Sent::UNKNOWN_OFFSET);
            let offset = appended.base_offset.or(unreported);
            offset.ok_or_else(|| Error::Unreadable("the append response has no offset".to_owned()))
        });
        (number, result)
    }

    /// Returns when the next timer is due: the end of a linger period, a retry, or a delivery
    /// timeout.
    fn next_deadline(&self, window: &Window<BatchCompletion>) -> Option<Instant> {
        let queued = if window.has_capacity() {
            self.queue.next_ready_at()
        } else {
            let timeout = self.context.settings.queue_timeout();
            self.queue
                .oldest_created_at()
                .zip(timeout)
                .map(|(created_at, timeout)| created_at + timeout)
        };
        [queued, window.next_deadline()].into_iter().flatten().min()
    }

    /// Fails the batches whose delivery timeout expired while they were still queued.
    fn expire_queued(&self, now: Instant) {
        let Some(timeout) = self.context.settings.queue_timeout() else { return };
        let Some(cutoff) = now.checked_sub(timeout) else { return };
        while let Some(batch) = self.queue.pop_expired(cutoff) {
            let topic = &self.topic;
            let partition = self.partition;
            let reason = format!("{topic} partition {partition}: not sent within {timeout:?}");
            let Batch { number, reply, permit, .. } = batch;
            let result = Err((WriteOutcome::NotAppended, Error::NotSent(reason.into())));
            self.complete(BatchResult { number, result, context: (reply, permit) });
        }
    }

    fn complete(&self, done: BatchResult<BatchCompletion>) {
        let BatchResult { number, result, context: (reply, permit) } = done;
        drop(permit);
        let outcome = result.map_err(|(outcome, error)| SendError { outcome, error });
        if let Err(error) = &outcome {
            let mut first_error = self.context.first_error.lock();
            first_error.get_or_insert_with(|| error.clone());
        }
        if outcome.is_err() && self.context.settings.on_failure.stop {
            self.queue.stop();
        }
        // The queue holds an outcome future for each batch, so the receiver is still alive.
        reply.send(outcome).ok();
        self.queue.mark_completed(number);
    }
}

/// Sleeps until `deadline`, or forever if it is `None`.
async fn sleep_until_deadline(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
