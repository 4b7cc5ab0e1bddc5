//! The task that prefetches one partition. It fetches consecutive pages from the partition's leader, follows leader
//! changes, and pauses while its pages are not consumed.

use super::delay::TaskDelay;
use super::position::{Begin, Place};
use crate::leaders::MetadataCache;
use crate::{Backoff, Client, Error, FetchAt};
use protocol::TopicPartition;
use protocol::batch::RecordBatch;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, sleep};

/// How long a broker may wait for a record before it returns an empty response.
const FETCH_WAIT: Duration = Duration::from_secs(5);
/// How long to wait for a response beyond `FETCH_WAIT` before trying another broker.
const FETCH_GRACE: Duration = Duration::from_secs(5);

/// A message from a partition's fetcher to the consumer.
#[derive(Debug)]
pub(super) struct FetcherEvent {
    /// The partition that was read.
    pub(super) at: Arc<TopicPartition>,
    /// The ID of the fetcher. Events from fetchers started before the last seek are ignored.
    pub(super) round: u64,
    /// The payload of the event.
    pub(super) what: FetcherEventKind,
}

/// The payload of a fetcher's event.
#[derive(Debug)]
pub(super) enum FetcherEventKind {
    /// The resolved start offset.
    Begins(u64),
    /// A page with records.
    Page(Page),
    /// All pages before the end offset were delivered, and the fetcher has stopped.
    Finished,
    /// The partition cannot be read, and the fetcher has stopped.
    Failed(Error),
}

/// A non-empty sequence of batches fetched from one partition.
#[derive(Debug)]
pub(super) struct Page {
    /// The first requested offset. The first batch may start before it.
    pub(super) from: u64,
    /// The batches, in offset order.
    pub(super) batches: VecDeque<RecordBatch>,
    /// The offset at which the next page starts.
    pub(super) next: u64,
    /// The permit held until this page is consumed. It limits the fetcher to one further page in the meantime.
    pub(super) _slot: OwnedSemaphorePermit,
}

/// The state of the task that fetches one partition.
#[derive(Debug)]
pub(super) struct Fetcher {
    pub(super) client: Client,
    pub(super) leaders: MetadataCache,
    pub(super) at: Arc<TopicPartition>,
    pub(super) round: u64,
    pub(super) place: Place,
    /// The offset at which fetching stops, if any.
    pub(super) end: Option<u64>,
    /// How long failing fetches are retried, or `None` for no limit.
    pub(super) retry_timeout: Option<Duration>,
    pub(super) begin: Begin,
    pub(super) group: Option<String>,
    /// The number of bytes to request per fetch. It changes with the number of assigned partitions.
    pub(super) page_bytes: Arc<AtomicU64>,
    /// The channel to the consumer. In practice it is bounded by one page permit per partition.
    pub(super) events: mpsc::UnboundedSender<FetcherEvent>,
    /// The handle that records why this task is delayed.
    pub(super) delay: TaskDelay,
}

impl Fetcher {
    /// Fetches until the end offset is reached, a non-retriable error occurs, or the consumer is dropped.
    pub(super) async fn run(self) {
        if let Err(error) = self.read().await {
            self.tell(FetcherEventKind::Failed(error));
        }
    }

    async fn read(&self) -> Result<(), Error> {
        let mut next = self.first(self.place).await?;
        if !self.tell(FetcherEventKind::Begins(next)) {
            return Ok(());
        }
        let slots = Arc::new(Semaphore::new(1));
        while self.end.is_none_or(|end| next < end) {
            let (batches, after) = match self.fetch(next).await {
                Ok(fetched) => fetched,
                Err(error) if error.is_out_of_range() && self.begin != Begin::Nowhere => {
                    let after = self.first(self.elsewhere(next, &error)).await?;
                    tracing::warn!("{}: {}", self.at, passed_over(next, after, &error));
                    next = after;
                    continue;
                }
                Err(error) => return Err(error),
            };
            if batches.is_empty() {
                next = after;
                continue;
            }
            let slot = Arc::clone(&slots).acquire_owned().await;
            let slot = slot.map_err(|_closed| Error::Closed)?;
            let page = Page { from: next, batches, next: after, _slot: slot };
            if !self.tell(FetcherEventKind::Page(page)) {
                return Ok(());
            }
            next = after;
        }
        self.tell(FetcherEventKind::Finished);
        Ok(())
    }

    /// Returns where to resume when the offset `next` is out of range.
    fn elsewhere(&self, next: u64, error: &Error) -> Place {
        match (self.begin, error.range()) {
            // The records were removed. Resume at the log start offset, so that no remaining record is skipped.
            (Begin::Earliest | Begin::Latest, Some(range)) if next < range.start => {
                Place::Offset(range.start)
            }
            (Begin::Latest, _) => Place::Latest,
            (Begin::Earliest | Begin::Nowhere, _) => Place::Earliest,
        }
    }

    /// Resolves `place` to an offset, retrying transient errors indefinitely.
    async fn first(&self, place: Place) -> Result<u64, Error> {
        let mut backoff = Backoff::default();
        loop {
            let asked = Instant::now();
            let found = place.resolve(&self.client, self.group.as_deref(), self.begin, &self.at);
            match found.await {
                Ok(offset) => {
                    self.delay.ended();
                    return Ok(offset);
                }
                Err(error) if error.is_passing() => {
                    self.delay.failed(asked, &error);
                    sleep(backoff.next(error.retry_after())).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Fetches from offset `next`, retrying transient errors until the retry timeout. Returns the batches and the next
    /// offset to fetch.
    async fn fetch(&self, next: u64) -> Result<(VecDeque<RecordBatch>, u64), Error> {
        let mut backoff = Backoff::default();
        let mut deadline = None;
        loop {
            let TopicPartition { topic, partition } = &*self.at;
            let leader = self.leaders.leader(topic, *partition);
            let at = FetchAt {
                topic,
                partition: *partition,
                offset: next,
                bytes_max: self.page_bytes.load(Ordering::Relaxed),
                wait: FETCH_WAIT,
                leader,
            };
            let asked = Instant::now();
            let error = match self.client.fetch(at, asked + FETCH_WAIT + FETCH_GRACE).await {
                Ok(fetched) => {
                    self.delay.ended();
                    self.leaders.note(topic, *partition, fetched.leader);
                    let batches = RecordBatch::split_stored(fetched.batches).map_err(|error| {
                        Error::Unreadable(format!("{} from {next}: {error}", self.at))
                    })?;
                    return Ok((batches.into(), fetched.next.max(next)));
                }
                Err(error) => error,
            };
            if !error.is_passing() || deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return Err(error);
            }
            deadline = deadline.or_else(|| asked.checked_add(self.retry_timeout?));
            self.delay.failed(asked, &error);
            self.leaders.note(topic, *partition, None);
            tracing::debug!(partition = %self.at, %error, "retrying fetch");
            sleep(backoff.next(error.retry_after())).await;
        }
    }

    /// Sends an event to the consumer. Returns `false` if the consumer was dropped.
    fn tell(&self, what: FetcherEventKind) -> bool {
        let event = FetcherEvent { at: Arc::clone(&self.at), round: self.round, what };
        self.events.send(event).is_ok()
    }
}

/// Formats the warning for an offset reset from `next` to `after`.
fn passed_over(next: u64, after: u64, error: &Error) -> String {
    match after.checked_sub(next).filter(|missed| *missed > 0) {
        Some(1) => format!("1 record (offset {next}) was removed before it was read"),
        Some(missed) => {
            format!("{missed} records (offsets {next}..{after}) were removed before they were read")
        }
        None => format!("resuming at offset {after}: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_that_were_removed_before_they_were_read_are_counted() {
        let error = Error::Invalid("offset 9 is not in 2..=5".to_owned());
        assert_eq!(
            passed_over(1000, 1500, &error),
            "500 records (offsets 1000..1500) were removed before they were read"
        );
        assert!(passed_over(7, 8, &error).starts_with("1 record (offset 7) was removed"));
        let back = "resuming at offset 5: offset 9 is not in 2..=5";
        assert_eq!(passed_over(9, 5, &error), back);
    }
}
