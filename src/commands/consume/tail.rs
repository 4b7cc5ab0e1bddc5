//! Reads one partition from a start position, and delivers each record exactly once despite broker failures.

use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::position::Position;
use client::{Backoff, Client, FetchAt, Fetched};
use protocol::batch::RecordBatch;
use protocol::{PartitionId, TopicName};
use std::ops::Range;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

/// How long a broker may wait for records before it returns an empty response.
const FETCH_WAIT: Duration = Duration::from_secs(5);
/// The extra time allowed for a response after `FETCH_WAIT`, before the fetch is retried on another broker.
const FETCH_GRACE: Duration = Duration::from_secs(5);

/// The condition that ends the reading of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadStopCondition {
    /// Stop at the high watermark that the partition had when reading began.
    TheEndNow,
    /// Keep reading until the task is dropped.
    Dropped,
}

/// An event from the task that reads a partition.
#[derive(Debug)]
pub(super) enum Event {
    /// A page with records.
    Page(Page),
    /// Records were removed (by retention or a trim) before they were read.
    Trimmed {
        /// The partition whose records were removed.
        partition: PartitionId,
        /// The offsets of the removed records.
        missed: Range<u64>,
    },
    /// A fetch failed and is being retried.
    Trouble {
        /// The partition that cannot be read.
        partition: PartitionId,
        /// The error message of the failed fetch.
        why: String,
    },
    /// A fetch succeeded after earlier failures.
    Recovered(PartitionId),
    /// Reading failed and will not be retried.
    Failed(Failure),
}

/// Records of one partition.
#[derive(Debug)]
pub(super) struct Page {
    /// The partition that the records are read from.
    pub(super) partition: PartitionId,
    /// The first requested offset. The first batch may start before it.
    pub(super) from: i64,
    /// The batches, in order.
    pub(super) batches: Vec<RecordBatch>,
}

/// A task that reads one partition.
#[derive(Debug)]
pub(super) struct PartitionTailer {
    /// The client of the cluster.
    pub(super) client: Client,
    /// The topic to read from.
    pub(super) topic: TopicName,
    /// The partition to read from.
    pub(super) partition: PartitionId,
    /// The position at which reading starts.
    pub(super) start: Position,
    /// The condition that ends reading.
    pub(super) until: ReadStopCondition,
    /// The maximum size of one fetch, in bytes.
    pub(super) bytes_max: u64,
    /// The channel that receives the pages and other events.
    pub(super) events: mpsc::Sender<Event>,
}

/// The error returned when the event receiver has been dropped.
struct ReceiverDropped;

impl PartitionTailer {
    /// Reads until the end condition is met or the event receiver is dropped.
    pub(super) async fn run(self) {
        if let Err(failure) = self.read().await {
            // If the receiver is gone, the failure no longer matters.
            drop(self.events.send(Event::Failed(failure)).await);
        }
    }

    async fn read(&self) -> Result<(), Failure> {
        let ends = self.client.ends(&self.topic, self.partition).await?;
        let mut next = self.start.offset(&self.client, &self.topic, self.partition, ends).await?;
        if next > ends.high_watermark && self.until == ReadStopCondition::TheEndNow {
            return Err(self.out_of_range(next, ends.log_start..ends.high_watermark));
        }
        let end = match self.until {
            ReadStopCondition::TheEndNow => ends.high_watermark,
            ReadStopCondition::Dropped => u64::MAX,
        };
        let mut leader = None;
        while next < end {
            let fetched = match self.fetch(next, leader.take()).await? {
                Ok(fetched) => fetched,
                Err(log_start) => {
                    let missed = next..log_start;
                    next = log_start;
                    let event = Event::Trimmed { partition: self.partition, missed };
                    if self.tell(event).await.is_err() {
                        return Ok(());
                    }
                    continue;
                }
            };
            leader = fetched.leader.clone();
            let Some((page, after)) = self.page(next, end, fetched)? else {
                continue;
            };
            next = after;
            if self.tell(Event::Page(page)).await.is_err() {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Fetches from `next`, retrying transient errors. The inner `Err` is the log start offset, if it has moved past
    /// `next`.
    async fn fetch(
        &self,
        next: u64,
        mut leader: Option<String>,
    ) -> Result<Result<Fetched, u64>, Failure> {
        let mut backoff = Backoff::default();
        let mut since: Option<Instant> = None;
        loop {
            let at = FetchAt {
                topic: &self.topic,
                partition: self.partition,
                offset: next,
                bytes_max: self.bytes_max,
                wait: FETCH_WAIT,
                leader: leader.take(),
            };
            let asked = Instant::now();
            let refusal = match self.client.fetch(at, asked + FETCH_WAIT + FETCH_GRACE).await {
                Ok(fetched) => {
                    if since.is_some() && self.tell(Event::Recovered(self.partition)).await.is_err()
                    {
                        return Err(Failure::interrupted());
                    }
                    return Ok(Ok(fetched));
                }
                Err(refusal) => refusal,
            };
            if refusal.is_out_of_range() {
                return self.moved(next).await.map(Err);
            }
            let late = since.is_some_and(|since| since.elapsed() >= self.client.timeout());
            if late || !(refusal.worth_repeating() || refusal.may_have_worked()) {
                return Err(refusal.into());
            }
            if since.is_none() {
                since = Some(asked);
                let why = Failure::from(refusal.clone()).message;
                let event = Event::Trouble { partition: self.partition, why };
                if self.tell(event).await.is_err() {
                    return Err(Failure::interrupted());
                }
            }
            sleep(backoff.next(refusal.retry_after())).await;
        }
    }

    /// Returns the log start offset if the records at `next` were removed while reading. Otherwise, or if the user
    /// requested exactly that offset, returns an out-of-range error.
    async fn moved(&self, next: u64) -> Result<u64, Failure> {
        let ends = self.client.ends(&self.topic, self.partition).await?;
        let is_trimmed =
            next < ends.log_start && !matches!(self.start, Position::At(at) if at == next);
        if is_trimmed {
            return Ok(ends.log_start);
        }
        Err(self.out_of_range(next, ends.log_start..ends.high_watermark))
    }

    fn out_of_range(&self, offset: u64, range: Range<u64>) -> Failure {
        let (topic, partition) = (&self.topic, self.partition);
        let Range { start, end } = range;
        let message =
            format!("{topic} partition {partition}: offset {offset} is not in {start}..{end}");
        Failure::new(Exit::Failed, message)
    }

    /// Returns the fetched batches that start below `end` and the offset after them, or `None` if there are none.
    fn page(&self, from: u64, end: u64, fetched: Fetched) -> Result<Option<(Page, u64)>, Failure> {
        let damaged = |why: String| {
            let (topic, partition) = (&self.topic, self.partition);
            Failure::new(Exit::Failed, format!("{topic} partition {partition} from {from}: {why}"))
        };
        let mut batches = RecordBatch::split_stored(fetched.batches)
            .map_err(|error| damaged(error.to_string()))?;
        batches.retain(|batch| u64::try_from(batch.base_offset()).is_ok_and(|base| base < end));
        let Some(last) = batches.last() else {
            return Ok(None);
        };
        let next = u64::try_from(last.next_offset())
            .map_err(|_negative| damaged("a negative offset".into()))?;
        if next <= from {
            return Err(damaged(format!("the response ends at offset {next}")));
        }
        let from =
            i64::try_from(from).map_err(|_large| damaged("the offset is too large".into()))?;
        Ok(Some((Page { partition: self.partition, from, batches }, next)))
    }

    async fn tell(&self, event: Event) -> Result<(), ReceiverDropped> {
        self.events.send(event).await.map_err(|_closed| ReceiverDropped)
    }
}
