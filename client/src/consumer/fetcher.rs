//! The task that prefetches one partition. It fetches consecutive pages from the partition's leader
//! or the replica in the client's rack, follows leader changes, and pauses while its pages are not
//! consumed.

use super::delay::TaskDelay;
use super::position::{AutoOffsetReset, StartPosition};
use super::request_slots::RequestSlots;
use super::topic_ids::TopicId;
use crate::leaders::MetadataCache;
use crate::{Backoff, Client, Error, FetchRequest};
use protocol::TopicPartition;
use protocol::batch::RecordBatch;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, sleep};

/// How long a broker may wait for a record before it returns an empty response.
const FETCH_WAIT: Duration = Duration::from_secs(5);
/// How long to wait for a response beyond `FETCH_WAIT` before trying another broker.
const FETCH_GRACE: Duration = Duration::from_secs(5);
/// The pause after an empty response to a fetch that was not allowed to wait.
const SHORT_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A message from a partition's fetcher to the consumer.
#[derive(Debug)]
pub(super) struct FetcherEvent {
    /// The partition that was read.
    pub(super) partition: Arc<TopicPartition>,
    /// The ID of the fetcher. Events from fetchers started before the last seek are ignored.
    pub(super) fetcher_id: u64,
    /// The payload of the event.
    pub(super) kind: FetcherEventKind,
}

/// The payload of a fetcher's event.
#[derive(Debug)]
pub(super) enum FetcherEventKind {
    /// The resolved start offset.
    StartOffset(u64),
    /// A page that advances the position.
    Page(Page),
    /// Records were removed before they were read, and the fetcher continues after them.
    Gap(Gap),
    /// All pages before the end offset were delivered, and the fetcher has stopped.
    Finished,
    /// The partition cannot be read, and the fetcher has stopped.
    Failed(Error),
}

/// Records that retention or a trim has removed before the consumer read them.
#[derive(Debug, Clone)]
pub(super) struct Gap {
    pub(super) error: Error,
    /// The offset to commit, if the position came from the group.
    pub(super) group_start: Option<u64>,
}

/// A range of offsets fetched from one partition. It has no records if it covers only markers and
/// aborted batches.
#[derive(Debug)]
pub(super) struct Page {
    /// The first requested offset. The first batch may start before it.
    pub(super) start_offset: u64,
    /// The batches, in offset order.
    pub(super) batches: VecDeque<RecordBatch>,
    /// The offset at which the next page starts.
    pub(super) next_offset: u64,
    /// The permit held until this page is consumed. It limits the fetcher to one further page in
    /// the meantime.
    pub(super) _permit: OwnedSemaphorePermit,
}

/// The state of the task that fetches one partition.
#[derive(Debug)]
pub(super) struct Fetcher {
    pub(super) client: Client,
    pub(super) metadata: MetadataCache,
    pub(super) partition: Arc<TopicPartition>,
    pub(super) topic_id: TopicId,
    pub(super) id: u64,
    pub(super) start: StartPosition,
    /// The offset at which fetching stops, if any.
    pub(super) end: Option<u64>,
    /// How long failing fetches are retried, or `None` for no limit.
    pub(super) retry_timeout: Option<Duration>,
    pub(super) offset_reset: AutoOffsetReset,
    pub(super) group: Option<String>,
    /// The number of bytes to request per fetch. It changes with the number of assigned partitions.
    pub(super) page_bytes: Arc<AtomicU64>,
    pub(super) slots: Arc<RequestSlots>,
    /// The channel to the consumer. In practice it is bounded by one page permit per partition.
    pub(super) events: mpsc::UnboundedSender<FetcherEvent>,
    /// The handle that records why this task is delayed.
    pub(super) delay: TaskDelay,
}

impl Fetcher {
    /// Fetches until the end offset is reached, a non-retriable error occurs, or the consumer is
    /// dropped.
    pub(super) async fn run(self) {
        if let Err(error) = self.fetch_loop().await {
            self.send_event(FetcherEventKind::Failed(error));
        }
    }

    async fn fetch_loop(&self) -> Result<(), Error> {
        let mut offset = self.resolve_offset(self.start).await?;
        if !self.send_event(FetcherEventKind::StartOffset(offset)) {
            return Ok(());
        }
        let permits = Arc::new(Semaphore::new(1));
        // The first fetch does not wait, because commits need the topic's id from it.
        let mut may_wait = false;
        while self.end.is_none_or(|end| offset < end) {
            let (batches, next_offset) = match self.fetch(offset, may_wait).await {
                Ok((batches, next_offset)) => {
                    may_wait = true;
                    if batches.is_empty() && next_offset == offset {
                        continue;
                    }
                    (batches, next_offset)
                }
                Err(error)
                    if error.is_out_of_range() && self.offset_reset != AutoOffsetReset::Nowhere =>
                {
                    let next_offset =
                        self.resolve_offset(self.reset_position(offset, &error)).await?;
                    if error.range().is_some_and(|range| offset < range.start) {
                        self.report_gap(offset..next_offset, error);
                    } else {
                        tracing::warn!(
                            "{}: resuming at offset {next_offset}: {error}",
                            self.partition
                        );
                    }
                    // Send an empty page, so that the consumer's position moves even if no record
                    // follows.
                    offset = next_offset;
                    (VecDeque::new(), offset)
                }
                Err(error) => return Err(error),
            };
            let permit = Arc::clone(&permits).acquire_owned().await;
            let permit = permit.map_err(|_closed| Error::Closed)?;
            let page = Page { start_offset: offset, batches, next_offset, _permit: permit };
            if !self.send_event(FetcherEventKind::Page(page)) {
                return Ok(());
            }
            offset = next_offset;
        }
        self.send_event(FetcherEventKind::Finished);
        Ok(())
    }

    fn report_gap(&self, offsets: Range<u64>, mut error: Error) {
        if let Error::Refused { error, .. } = &mut error {
            error.message = format!(
                "retention or a trim has removed offsets {} to {} of {} before they were read; \
                 reading continues after them",
                offsets.start,
                offsets.end - 1,
                self.partition
            );
        }
        let group_start = (self.start == StartPosition::Committed).then_some(offsets.end);
        self.send_event(FetcherEventKind::Gap(Gap { error, group_start }));
    }

    /// Returns where to resume when the offset `offset` is out of range.
    fn reset_position(&self, offset: u64, error: &Error) -> StartPosition {
        match (self.offset_reset, error.range()) {
            // The records were removed. Resume at the log start offset, so that no remaining record
            // is skipped.
            (AutoOffsetReset::Earliest | AutoOffsetReset::Latest, Some(range))
                if offset < range.start =>
            {
                StartPosition::Offset(range.start)
            }
            (AutoOffsetReset::Latest, _) => StartPosition::Latest,
            (AutoOffsetReset::Earliest | AutoOffsetReset::Nowhere, _) => StartPosition::Earliest,
        }
    }

    /// Resolves `position` to an offset, retrying transient errors indefinitely.
    async fn resolve_offset(&self, position: StartPosition) -> Result<u64, Error> {
        let mut backoff = Backoff::default();
        loop {
            let slot = self.slots.acquire().await;
            let started_at = Instant::now();
            let lookup = position.resolve(
                &self.client,
                self.group.as_deref(),
                self.offset_reset,
                &self.partition,
            );
            let result = lookup.await;
            drop(slot);
            match result {
                Ok(offset) => {
                    self.delay.clear();
                    return Ok(offset);
                }
                Err(error) if error.is_transient() => {
                    self.delay.record_failure(started_at, &error);
                    sleep(backoff.next(error.retry_after())).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Fetches from offset `offset`, retrying transient errors until the retry timeout. Returns the
    /// batches and the next offset to fetch.
    async fn fetch(
        &self,
        offset: u64,
        may_wait: bool,
    ) -> Result<(VecDeque<RecordBatch>, u64), Error> {
        let mut backoff = Backoff::default();
        let mut deadline = None;
        loop {
            let TopicPartition { topic, partition } = &*self.partition;
            let slot = self.slots.acquire().await;
            let wait = if may_wait && slot.may_wait { FETCH_WAIT } else { Duration::ZERO };
            let leader = self.metadata.leader(topic, *partition);
            let request = FetchRequest {
                topic,
                partition: *partition,
                offset,
                bytes_max: self.page_bytes.load(Ordering::Relaxed),
                wait,
                leader,
            };
            let started_at = Instant::now();
            let topic_id = self.topic_id.get().copied();
            let result = self
                .client
                .fetch_nearest(request, topic_id, started_at + FETCH_WAIT + FETCH_GRACE)
                .await;
            drop(slot);
            let error = match result {
                Ok((fetched, response)) => {
                    if let Some(id) = response.topic_id() {
                        self.topic_id.get_or_init(|| id);
                    }
                    let nearest = response.preferred_replica();
                    self.delay.clear();
                    self.metadata.set_leader(topic, *partition, nearest.or(fetched.leader));
                    let batches = RecordBatch::split_stored(fetched.batches).map_err(|error| {
                        Error::Unreadable(format!("{} from {offset}: {error}", self.partition))
                    })?;
                    if may_wait && wait.is_zero() && fetched.next <= offset {
                        sleep(SHORT_POLL_INTERVAL).await;
                    }
                    return Ok((batches.into(), fetched.next.max(offset)));
                }
                Err(error) => error,
            };
            if !error.is_transient() || deadline.is_some_and(|deadline| Instant::now() >= deadline)
            {
                return Err(error);
            }
            deadline = deadline.or_else(|| started_at.checked_add(self.retry_timeout?));
            self.delay.record_failure(started_at, &error);
            self.metadata.set_leader(topic, *partition, None);
            tracing::debug!(partition = %self.partition, %error, "retrying fetch");
            sleep(backoff.next(error.retry_after())).await;
        }
    }

    /// Sends an event to the consumer. Returns `false` if the consumer was dropped.
    fn send_event(&self, kind: FetcherEventKind) -> bool {
        let event =
            FetcherEvent { partition: Arc::clone(&self.partition), fetcher_id: self.id, kind };
        self.events.send(event).is_ok()
    }
}
