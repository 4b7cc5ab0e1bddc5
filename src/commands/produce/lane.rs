//! Sends batches to their partitions. Each partition has its own queue (a lane), with one batch in flight at a time.

use super::gather::ReadyBatch;
use crate::cli::failure::Failure;
use client::{Acks, AppendAt, Backoff, Client, Error};
use protocol::api::{BrokerView, TopicView};
use protocol::batch::Compression;
use protocol::{PartitionId, TopicName};
use server::error::WriteOutcome;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// The maximum total size of closed batches that are not yet acknowledged. Reading pauses at this limit.
pub(super) const UNDER_WAY_BYTES_MAX: u32 = 32 * 1024 * 1024;

/// The options for sending batches.
#[derive(Debug, Clone)]
pub(super) struct SendOptions {
    /// The client of the cluster.
    pub(super) client: Client,
    /// The topic that records go to.
    pub(super) topic: TopicName,
    /// The codec that batches are compressed with.
    pub(super) compression: Compression,
    /// The acknowledgement policy for batches.
    pub(super) acks: Acks,
    /// The id and epoch of the idempotent producer, which is used with quorum acknowledgements. It ensures that a
    /// retried batch is stored only once.
    pub(super) producer: Option<(i64, i16)>,
    /// Whether a non-idempotent producer retries a batch whose outcome is unknown.
    pub(super) retry_unknown: bool,
}

/// The outcome of sending a batch.
#[derive(Debug)]
pub(super) enum BatchSendOutcome {
    /// The batch was appended.
    Appended {
        /// The number of records in the batch.
        records: u64,
        /// The total size of the keys and values, in bytes.
        bytes: u64,
    },
    /// The batch was not appended, or its outcome is unknown. No further batches are sent to its partition.
    Failed(Failure),
    /// The batch was not sent, because an earlier batch of its partition failed.
    Unsent {
        /// The number of records in the batch.
        records: u64,
    },
}

type QueuedBatch = (ReadyBatch, OwnedSemaphorePermit);

/// The send queues of all partitions. Dropping this aborts their tasks.
pub(super) struct PartitionSendQueues {
    sending: SendOptions,
    leaders: BTreeMap<PartitionId, String>,
    /// The channels are unbounded, but the `room` semaphore limits their total size.
    queues: BTreeMap<PartitionId, mpsc::UnboundedSender<QueuedBatch>>,
    room: Arc<Semaphore>,
    reports: (mpsc::UnboundedSender<BatchSendOutcome>, mpsc::UnboundedReceiver<BatchSendOutcome>),
    tasks: JoinSet<()>,
}

/// Returns the HTTP address of each partition's leader, where it is known.
pub(super) fn leaders(topic: &TopicView, brokers: &[BrokerView]) -> BTreeMap<PartitionId, String> {
    let leader = |id: u64| brokers.iter().find(|broker| broker.id == id);
    topic
        .partitions
        .iter()
        .filter_map(|at| Some((PartitionId(at.partition), leader(at.leader?)?.http.clone())))
        .collect()
}

impl PartitionSendQueues {
    /// Creates an empty set of queues. A partition's queue is created with its first batch.
    pub(super) fn new(sending: SendOptions, leaders: BTreeMap<PartitionId, String>) -> Self {
        Self {
            sending,
            leaders,
            queues: BTreeMap::new(),
            room: Arc::new(Semaphore::new(
                UNDER_WAY_BYTES_MAX.try_into().expect("fits in a usize"),
            )),
            reports: mpsc::unbounded_channel(),
            tasks: JoinSet::new(),
        }
    }

    /// Queues a batch for sending. Waits while too many bytes are unacknowledged.
    pub(super) async fn submit(&mut self, closed: ReadyBatch) {
        let bytes = u32::try_from(closed.records.len_bytes()).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.room).acquire_many_owned(bytes.min(UNDER_WAY_BYTES_MAX)).await;
        let room = room.expect("the semaphore is never closed");
        let partition = closed.partition;
        let lane = self.queues.entry(partition).or_insert_with(|| {
            let (batches, waiting) = mpsc::unbounded_channel();
            let lane = PartitionSender {
                partition,
                sending: self.sending.clone(),
                leader: self.leaders.remove(&partition),
                reports: self.reports.0.clone(),
                sequence: 0,
            };
            self.tasks.spawn(lane.run(waiting));
            batches
        });
        lane.send((closed, room)).expect("a send task runs until its queue is closed");
    }

    /// Closes the queues. [`PartitionSendQueues::report`] returns `None` once the queued batches have been reported.
    pub(super) fn close(&mut self) {
        self.queues.clear();
        let (closed, _) = mpsc::unbounded_channel();
        self.reports.0 = closed;
    }

    /// Returns the next report from any partition, or `None` after [`PartitionSendQueues::close`] and the last report.
    pub(super) async fn report(&mut self) -> Option<BatchSendOutcome> {
        self.reports.1.recv().await
    }
}

struct PartitionSender {
    partition: PartitionId,
    sending: SendOptions,
    /// The address of the broker to try first.
    leader: Option<String>,
    reports: mpsc::UnboundedSender<BatchSendOutcome>,
    /// The sequence number of the next record, which an idempotent producer tracks per partition.
    sequence: i32,
}

impl PartitionSender {
    async fn run(mut self, mut waiting: mpsc::UnboundedReceiver<QueuedBatch>) {
        let mut has_failed = false;
        while let Some((closed, _room)) = waiting.recv().await {
            let (records, bytes) = (u64::from(closed.records.record_count()), closed.bytes);
            let report = if has_failed {
                BatchSendOutcome::Unsent { records }
            } else {
                match self.send(closed).await {
                    Ok(()) => BatchSendOutcome::Appended { records, bytes },
                    Err(failure) => BatchSendOutcome::Failed(failure),
                }
            };
            has_failed |= matches!(report, BatchSendOutcome::Failed(_));
            if self.reports.send(report).is_err() {
                return;
            }
        }
    }

    async fn send(&mut self, closed: ReadyBatch) -> Result<(), Failure> {
        let ReadyBatch { records, lines, .. } = closed;
        let count = records.record_count();
        let records = match self.sending.producer {
            Some((id, epoch)) => records.producer(id, epoch, self.sequence),
            None => records,
        };
        let batch = records.finish(self.sending.compression);
        let next = batch.sequenced().map_or(0, |batch| batch.next());
        let batch = batch.into_bytes();
        let deadline = Instant::now() + self.sending.client.timeout();
        let mut backoff = Backoff::default();
        // Once an attempt has an unknown outcome, the batch does too: a later rejection covers only the later attempt.
        let mut outcome = WriteOutcome::NotAppended;
        loop {
            let at = AppendAt {
                topic: &self.sending.topic,
                partition: self.partition,
                acks: self.sending.acks,
                leader: self.leader.take(),
                after: None,
            };
            let refusal = match self.sending.client.append(at, batch.clone(), deadline).await {
                Ok(appended) => {
                    self.leader = appended.leader;
                    self.sequence = next;
                    return Ok(());
                }
                Err(refusal) => refusal,
            };
            if refusal.outcome() == WriteOutcome::Unknown {
                outcome = WriteOutcome::Unknown;
            }
            let pause = backoff.next(refusal.retry_after());
            if !self.sends_again(&refusal) || Instant::now() + pause >= deadline {
                return Err(self.failure(refusal, outcome, lines, count));
            }
            sleep(pause).await;
        }
    }

    fn sends_again(&self, refusal: &Error) -> bool {
        let is_harmless = self.sending.producer.is_some() || self.sending.retry_unknown;
        refusal.worth_repeating() || (is_harmless && refusal.may_have_worked())
    }

    fn failure(
        &self,
        refusal: Error,
        outcome: WriteOutcome,
        (first, last): (u64, u64),
        records: u32,
    ) -> Failure {
        let partition = self.partition;
        let mut failure = Failure::from(refusal);
        failure.outcome = Some(outcome);
        let which =
            format!("{records} records of lines {first} to {last} for partition {partition}");
        match outcome {
            WriteOutcome::NotAppended => {
                failure.message = format!("{which} were not appended: {}", failure.message);
            }
            WriteOutcome::Unknown => {
                failure.exit = crate::cli::exit::Exit::Unavailable;
                failure.message =
                    format!("{which} may or may not have been appended: {}", failure.message);
                failure.hint = Some(match self.sending.producer {
                    Some(_) => "check for them with `ottla consume`".to_owned(),
                    None => "check for them with `ottla consume`; --retry-unknown resends such lines, but may \
                             store them twice"
                        .to_owned(),
                });
            }
        }
        failure
    }
}
