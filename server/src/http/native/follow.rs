//! An unbounded stream that delivers the records of one or more partitions of a topic as they arrive.
//!
//! - The next chunk is fetched only after the connection has accepted the previous one. A slow client therefore holds
//!   at most one page of memory, and causes no reads in the meantime.
//! - Partitions with a known backlog are read one after another. Only when none has a backlog does the stream wait on
//!   all of them.
//! - Single-partition streams that have caught up share their chunks.
//! - An idle stream sends periodic heartbeats. A transient failure, such as a leader election, is retried. Any other
//!   failure, or one that persists, ends the stream with an error.
//! - A client can resume on any node from the last event that it received.

use super::framing::{Framing, StreamEndReason};
use super::stream_position::StreamPosition;
use super::stream_retry::StreamRetry;
use crate::broker::{Fetch, FetchFrom, Fetched, Freshness};
use crate::client_limits::{Budget, ConcurrencyPermit, ResponseBuffer};
use crate::error::{Error, ErrorKind};
use crate::http::codec::media::Media;
use crate::http::codec::record::native;
use crate::http::records::{PageBounds, fill};
use crate::http::state::HttpState;
use crate::http::streaming::shared_chunks::{Chunk, ChunkKey};
use axum::response::Response;
use bytes::Bytes;
use futures::FutureExt;
use futures::stream::{self, FuturesUnordered, StreamExt};
use protocol::PartitionId;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use uuid::Uuid;

/// The maximum number of partitions in one stream.
pub(super) const PARTITIONS_MAX: usize = 256;
/// The fetch size per partition while waiting on all of them. Only the first result is used; the rest are fetched
/// again.
const NEWS_BYTES_MAX: usize = 64 * 1024;

/// The parameters of a follow stream.
pub(super) struct FollowStreamOptions {
    /// The wire format of the stream.
    pub(super) framing: Framing,
    /// One fetch per partition, all of one topic.
    pub(super) fetches: Vec<Fetch>,
    /// Whether to follow all partitions of the topic, including those added later.
    pub(super) whole: bool,
    /// The position to resume from, taken from the client's last event id.
    pub(super) seen: Option<StreamPosition<u32>>,
    /// The number of records after which the stream ends.
    pub(super) records_max: u64,
    /// The memory budget that the stream's pages are charged to.
    pub(super) budget: Budget,
}

/// The state of a running follow stream.
pub(super) struct FollowStream {
    state: HttpState,
    framing: Framing,
    topic_id: Uuid,
    /// One entry per partition, in round-robin order.
    lanes: Vec<FollowedPartition>,
    whole: bool,
    /// The number of pages sent since all partitions were last checked for new records.
    pages_since_news: usize,
    /// The number of records that the stream may still send.
    left: u64,
    retry: StreamRetry,
    budget: Budget,
    _place: ConcurrencyPermit,
}

/// The read state of one partition in a stream.
struct FollowedPartition {
    /// The next fetch. It uses an absolute offset, so that records appended in the meantime are not skipped.
    fetch: Fetch,
    /// The next offset to read.
    next: u64,
    /// The last known high watermark.
    end: u64,
}

/// Returns the stream format that a request asks for, or `None` if it asks for a single page.
pub(super) fn asked(media: Media, follow: Option<bool>) -> Result<Option<Framing>, Error> {
    match (Framing::of(media), follow.unwrap_or(false)) {
        // Server-sent events always stream.
        (Some(Framing::Events), _) => Ok(Some(Framing::Events)),
        (framing, true) => framing.map(Some).ok_or_else(|| {
            let message = "follow=true needs Accept: text/event-stream or application/x-ndjson";
            Error::new(ErrorKind::NotAcceptable, message)
        }),
        (_, false) => Ok(None),
    }
}

impl FollowStreamOptions {
    /// Starts the stream. A failure at this point is returned as a normal error response with its status code.
    pub(super) async fn start(self, state: HttpState) -> Result<Response, Error> {
        let Self { framing, mut fetches, whole, seen, records_max, budget } = self;
        let place = budget.follow()?;
        if fetches.len() > PARTITIONS_MAX {
            let message = format!(
                "{} partitions in one stream; the limit is {PARTITIONS_MAX}",
                fetches.len()
            );
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        if let Some(seen) = seen {
            go_on(&mut fetches, &seen)?;
        }
        let topic_id = match fetches.first() {
            Some(fetch) => state.broker.cluster().topic(&fetch.topic)?.id,
            None => Uuid::nil(),
        };
        let opening = fetches.into_iter().map(|fetch| FollowedPartition::open(&state, fetch));
        let lanes = futures::future::try_join_all(opening).await?;
        let follow = FollowStream {
            state,
            framing,
            topic_id,
            lanes,
            whole,
            pages_since_news: 0,
            left: records_max,
            retry: StreamRetry::Well,
            budget,
            _place: place,
        };
        let head = framing.begin(follow.seen());
        let rest = stream::unfold(follow, FollowStream::step);
        let chunks = stream::iter((!head.is_empty()).then_some(head)).chain(rest);
        Ok(framing.answer(chunks.map(Ok::<_, Infallible>)))
    }
}

/// Moves the fetches to the position that the client resumes from.
fn go_on(fetches: &mut [Fetch], seen: &StreamPosition<u32>) -> Result<(), Error> {
    for (partition, next) in &seen.0 {
        let fetch = fetches.iter_mut().find(|fetch| fetch.partition.0 == *partition);
        let fetch = fetch.ok_or_else(|| {
            let message = format!(
                "Last-Event-ID names partition {partition}, which this request does not read"
            );
            Error::new(ErrorKind::InvalidRequest, message)
        })?;
        fetch.from = FetchFrom::Offset(*next);
    }
    Ok(())
}

impl FollowedPartition {
    async fn open(state: &HttpState, mut fetch: Fetch) -> Result<Self, Error> {
        let look = Fetch { wait: Duration::ZERO, bytes_max: 1, bytes_min: 0, ..fetch.clone() };
        let opened = state.broker.replicas().fetch(look).await?;
        fetch.from = FetchFrom::Offset(opened.from);
        fetch.bytes_min = 1;
        Ok(Self { fetch, next: opened.from, end: opened.tail.high_watermark })
    }
}

impl FollowStream {
    /// Returns the next chunk: records, a heartbeat, or the reason why the stream ends.
    async fn step(mut self) -> Option<(Bytes, Self)> {
        if self.retry.is_ended() {
            return None;
        }
        if self.left == 0 {
            return self.end(StreamEndReason::Full);
        }
        let read = match self.grow() {
            Ok(()) => match self.shared_chunk().await {
                Some(chunk) => return Some((chunk, self)),
                None => self.read().await,
            },
            Err(error) => Some(Err(error)),
        };
        let Some(read) = read else { return self.end(StreamEndReason::ShuttingDown) };
        let chunk = match read.and_then(|(at, fetched)| self.chunk(at, fetched)) {
            Ok(chunk) => chunk,
            Err(error) if self.retry.bears(&error).await => self.framing.alive(),
            Err(error) => self.framing.failed(&error),
        };
        Some((chunk, self))
    }

    fn end(mut self, ending: StreamEndReason) -> Option<(Bytes, Self)> {
        self.retry = StreamRetry::Ended;
        self.framing.ended(ending).map(|last| (last, self))
    }

    /// Starts following partitions that were added to the topic, from their beginning.
    fn grow(&mut self) -> Result<(), Error> {
        let Some(lane) = self.lanes.first() else { return Ok(()) };
        let topic = self.state.broker.cluster().topic(&lane.fetch.topic)?;
        if topic.id != self.topic_id {
            let message = format!("topic {} was deleted and recreated", topic.name);
            return Err(Error::new(ErrorKind::UnknownTopic, message));
        }
        let known = u32::try_from(self.lanes.len()).unwrap_or(u32::MAX);
        if !self.whole || topic.partitions <= known {
            return Ok(());
        }
        if topic.partitions > u32::try_from(PARTITIONS_MAX).unwrap_or(u32::MAX) {
            let message = format!(
                "topic {} has grown to {} partitions; a stream can follow at most {PARTITIONS_MAX}",
                topic.name, topic.partitions
            );
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        let template = lane.fetch.clone();
        self.lanes.extend((known..topic.partitions).map(|partition| {
            let (partition, from) = (PartitionId(partition), FetchFrom::Offset(0));
            FollowedPartition {
                fetch: Fetch { partition, from, ..template.clone() },
                next: 0,
                end: 0,
            }
        }));
        Ok(())
    }

    /// Reads a possibly empty page from one of the partitions. Returns `None` if the node is shutting down.
    async fn read(&mut self) -> Option<Result<(usize, Fetched), Error>> {
        let stopping = self.state.stopping.clone();
        let reading = async {
            if self.lanes.len() > 1 && self.pages_since_news >= self.lanes.len() {
                self.pages_since_news = 0;
                self.look().await;
            }
            if let Some(at) = self.lanes.iter().position(|lane| lane.next < lane.end) {
                self.pages_since_news += 1;
                return self.page_of(at).await;
            }
            self.pages_since_news = 0;
            self.state.stream_pace.next_chunk().await;
            self.news().await
        };
        stopping.run_until_cancelled(reading).await
    }

    /// Refreshes the high watermarks of all partitions, so that a busy partition cannot starve the others.
    async fn look(&mut self) {
        let broker = &self.state.broker;
        let looks = self.lanes.iter_mut().map(|lane| async {
            let Fetch { topic, partition, .. } = &lane.fetch;
            // A partition that fails here is queried again when the stream waits on all partitions.
            if let Ok(tail) = broker.replicas().tail(topic, *partition, Freshness::Leader).await {
                lane.end = tail.high_watermark;
            }
        });
        futures::future::join_all(looks).await;
    }

    async fn page_of(&mut self, at: usize) -> Result<(usize, Fetched), Error> {
        let lane = self.lanes.get_mut(at).expect("the index was just found");
        let fetched = self.state.broker.replicas().fetch(lane.at_once()).await;
        if fetched.is_err() {
            // The other partitions continue. This one is retried when the stream waits on all partitions.
            lane.end = lane.next;
        }
        Ok((at, fetched?))
    }

    /// Waits for the first partition that has new records. Returns an empty page when a heartbeat is due.
    async fn news(&self) -> Result<(usize, Fetched), Error> {
        let mut reads: FuturesUnordered<_> = self
            .lanes
            .iter()
            .enumerate()
            .map(|(at, lane)| async move {
                let fetch = lane.waiting(self.state.limits.heartbeat);
                Ok((at, self.state.broker.replicas().fetch(fetch).await?))
            })
            .collect();
        // All fetches have the same timeout, so the first empty result means that a heartbeat is due.
        let first = reads.next().await;
        first
            .unwrap_or_else(|| Err(Error::new(ErrorKind::Internal, "the stream has no partitions")))
    }

    /// Returns the next chunk for a stream at the end of a single partition, shared with other streams at the same
    /// position. Returns `None` if no shared chunk is usable, in which case the stream fetches for itself.
    async fn shared_chunk(&mut self) -> Option<Bytes> {
        let [lane] = self.lanes.as_slice() else { return None };
        let is_waiting = lane.next >= lane.end && matches!(self.retry, StreamRetry::Well);
        if !is_waiting || lane.fetch.freshness != Freshness::Leader {
            return None;
        }
        let key = ChunkKey {
            topic: self.topic_id,
            partition: lane.fetch.partition.0,
            from: lane.next,
            bytes_max: lane.fetch.bytes_max,
            is_events: self.framing == Framing::Events,
        };
        let pause = self.state.stream_pace.next_chunk();
        let shared = self.state.shared_chunks.get(key, || {
            let (state, render) = (self.state.clone(), self.renderer(lane, u64::MAX));
            let fetch = lane.waiting(state.limits.heartbeat);
            let making = async move {
                pause.await;
                state.broker.replicas().fetch(fetch).await.and_then(render).ok().map(Arc::new)
            };
            making.boxed()
        });
        let chunk = self.state.stopping.run_until_cancelled(shared).await??;
        if chunk.records > self.left {
            return None;
        }
        // Each client holds a copy, charged to its own budget, until it has read the chunk.
        let mut to = ResponseBuffer::new(&self.budget);
        to.share().cover(chunk.bytes.len()).ok()?;
        to.extend_from_slice(&chunk.bytes);
        if chunk.is_sent.swap(true, Ordering::Relaxed) {
            self.state.broker.replicas().count_further_reader(self.topic_id, &chunk.fetched);
        }
        Some(self.advance(0, &chunk, to.finish()))
    }

    fn chunk(&mut self, at: usize, fetched: Fetched) -> Result<Bytes, Error> {
        let Some(lane) = self.lanes.get(at) else { return Ok(Bytes::new()) };
        let chunk = self.renderer(lane, self.left)(fetched)?;
        Ok(self.advance(at, &chunk, chunk.bytes.clone()))
    }

    /// Returns a function that renders a partition's fetched batches as its next chunk.
    fn renderer(
        &self,
        lane: &FollowedPartition,
        records_max: u64,
    ) -> impl FnOnce(Fetched) -> Result<Chunk, Error> + use<> {
        let bounds = PageBounds {
            records_max,
            page_bytes_max: lane.fetch.bytes_max,
            inflated_bytes_max: self.state.limits.inflated_bytes_max,
        };
        let PartitionId(partition) = lane.fetch.partition;
        let (before, after) = self.seen().around(&partition);
        let (framing, budget) = (self.framing, self.budget.clone());
        move |fetched| {
            let mut to = ResponseBuffer::new(&budget);
            let end = fill(&mut to, &fetched, bounds, |to, record, _| {
                let id = format_args!("{before}{}{after}", record.offset);
                framing.record(to, id, |to| native(to, partition, record));
            })?;
            let (bytes, is_sent) = (to.finish(), false.into());
            Ok(Chunk { bytes, records: end.records, next: end.next, fetched, is_sent })
        }
    }

    /// Advances a partition past `chunk`. Returns `bytes`, or a heartbeat if the chunk has no records.
    fn advance(&mut self, at: usize, chunk: &Chunk, bytes: Bytes) -> Bytes {
        let lane = self.lanes.get_mut(at).expect("the chunk belongs to this partition");
        lane.next = chunk.next;
        lane.fetch.from = FetchFrom::Offset(chunk.next);
        lane.end = chunk.fetched.tail.high_watermark;
        self.left = self.left.saturating_sub(chunk.records);
        self.retry = StreamRetry::Well;
        self.state.metrics.fetched(chunk.records, bytes.len());
        // The partition just served moves to the back of the queue.
        self.lanes.rotate_left(at + 1);
        if chunk.records == 0 { self.framing.alive() } else { bytes }
    }

    /// Returns the client's position once it has received all chunks so far.
    fn seen(&self) -> StreamPosition<u32> {
        StreamPosition(self.lanes.iter().map(|lane| (lane.fetch.partition.0, lane.next)).collect())
    }
}

impl FollowedPartition {
    fn at_once(&self) -> Fetch {
        Fetch { wait: Duration::ZERO, ..self.fetch.clone() }
    }

    fn waiting(&self, wait: Duration) -> Fetch {
        let bytes_max = self.fetch.bytes_max.min(NEWS_BYTES_MAX);
        Fetch { bytes_max, wait, ..self.fetch.clone() }
    }
}
