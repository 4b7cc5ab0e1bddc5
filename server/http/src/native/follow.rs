//! An unbounded stream that delivers the records of one or more partitions of a topic as they
//! arrive.
//!
//! - The next chunk is fetched only after the connection has accepted the previous one. A slow
//!   client therefore holds at most one page of memory, and causes no reads in the meantime.
//! - Partitions with a known backlog are read one after another. Only when none has a backlog does
//!   the stream wait on all of them.
//! - Single-partition streams that have caught up share their chunks.
//! - A stream of some keys gets its pages from a [`KeyFollower`] instead.
//! - An idle stream sends periodic heartbeats. A transient failure, such as a leader election, is
//!   retried. Any other failure, or one that persists, ends the stream with an error.
//! - A client can resume on any node from the last event that it received.

use super::event_id::{EventId, TopicPosition};
use super::framing::{Framing, StreamEndReason};
use super::stream_retry::StreamRetry;
use crate::codec::media::MediaType;
use crate::codec::record::native;
use crate::records::{Incarnation, PageBounds, PageDecoder, recreated};
use crate::state::HttpState;
use crate::streaming::shared_chunks::{Chunk, ChunkKey};
use axum::response::Response;
use bytes::Bytes;
use futures::FutureExt;
use futures::stream::{self, StreamExt};
use protocol::api::Isolation;
use protocol::{PartitionId, TopicName};
use serde_json::json;
use server_broker::{
    Fetch, FetchFrom, Freshness, Holes, KeyFollower, OffsetReset, ReadSource, StreamPosition, Wait,
};
use server_core::client_limits::{Budget, ConcurrencyPermit, ResponseBuffer};
use server_core::error::{Error, ErrorKind};
use server_core::maps::CollectMap;
use server_core::partition::PartitionRead;
use server_core::record_keys::KeySelector;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The maximum number of partitions in one stream.
pub(super) const PARTITIONS_MAX: usize = 256;
/// The fetch size per partition while waiting on all of them. Only the first result is used; the
/// rest are fetched again.
const LONG_POLL_BYTES_MAX: usize = 64 * 1024;

/// The parameters of a follow stream.
pub(super) struct FollowStreamOptions {
    /// The wire format of the stream.
    pub(super) framing: Framing,
    /// One fetch per partition, all of one topic.
    pub(super) fetches: Vec<Fetch>,
    /// The records of transactions that the stream returns.
    pub(super) isolation: Isolation,
    /// The replicas that the stream may read from.
    pub(super) source: ReadSource,
    /// Whether to follow all partitions of the topic, including those added later.
    pub(super) all_partitions: bool,
    /// The position to resume from, taken from the client's last event id.
    pub(super) resume_from: Option<EventId>,
    /// Whether a position that no longer exists is replaced by the first record.
    pub(super) resets: bool,
    /// The topic of the fetches.
    pub(super) topic: Incarnation,
    /// The number of records after which the stream ends.
    pub(super) records_max: u64,
    /// The keys whose records the stream sends, unless it sends all.
    pub(super) keys: Option<KeySelector>,
    /// The decoding that the request asks for.
    pub(super) page_decoder: PageDecoder,
    /// The memory budget that the stream's pages are charged to.
    pub(super) budget: Budget,
}

/// The state of a running follow stream.
pub(super) struct FollowStream {
    state: HttpState,
    framing: Framing,
    topic: Incarnation,
    isolation: Isolation,
    source: ReadSource,
    /// One entry per partition, in round-robin order.
    partitions: Vec<FollowedPartition>,
    all_partitions: bool,
    /// The number of pages sent since all partitions were last checked for new records.
    pages_since_refresh: usize,
    /// The number of records that the stream may still send.
    records_left: u64,
    key_follower: Option<KeyFollower>,
    retry: StreamRetry,
    page_decoder: PageDecoder,
    budget: Budget,
    _permit: ConcurrencyPermit,
}

/// The read state of one partition in a stream.
struct FollowedPartition {
    /// The next fetch. It uses an absolute offset, so that records appended in the meantime are not
    /// skipped.
    fetch: Fetch,
    /// The next offset to read.
    next: u64,
    /// The last known end of the readable offsets: the last stable offset or the high watermark, by
    /// the isolation.
    end: u64,
}

/// Everything needed to render one chunk. It does not borrow the stream, because other streams may
/// share the chunk.
struct ChunkRenderer {
    topic: TopicName,
    partition: u32,
    /// The parts of an event id before and after the record's offset.
    id_prefix: String,
    id_suffix: String,
    bounds: PageBounds,
    framing: Framing,
    page_decoder: PageDecoder,
    budget: Budget,
}

/// Returns the stream format that a request asks for, or `None` if it asks for a single page.
pub(super) fn requested_framing(
    media: MediaType,
    follow: Option<bool>,
) -> Result<Option<Framing>, Error> {
    match (Framing::from_media_type(media), follow.unwrap_or(false)) {
        // Server-sent events always stream.
        (Some(Framing::Events), _) => Ok(Some(Framing::Events)),
        (framing, true) => framing.map(Some).ok_or_else(|| {
            let message = "follow=true needs Accept: text/event-stream or application/x-ndjson";
            Error::new(ErrorKind::NotAcceptable, message)
        }),
        (_, false) => Ok(None),
    }
}

/// Returns whether a request asks to continue at the first record if its position is gone.
pub(super) fn parse_reset(policy: Option<OffsetReset>, is_stream: bool) -> Result<bool, Error> {
    match policy {
        None | Some(OffsetReset::None) => Ok(false),
        Some(OffsetReset::Earliest) if is_stream => Ok(true),
        Some(OffsetReset::Earliest | OffsetReset::Latest) => {
            let message = "auto_offset_reset applies to streams, and must be earliest or none";
            Err(Error::new(ErrorKind::InvalidRequest, message))
        }
    }
}

/// Refuses the position of a stream in a request for one page, which would start elsewhere.
pub(super) fn refuse_resumption(last_event_id: Option<&str>) -> Result<(), Error> {
    if last_event_id.is_some_and(|id| !id.is_empty()) {
        let message = "last_event_id applies to streams; a page starts at an offset";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    Ok(())
}

impl FollowStreamOptions {
    /// Starts the stream. A failure at this point is returned as a normal error response with its
    /// status code.
    pub(super) async fn start(self, state: HttpState) -> Result<Response, Error> {
        let Self {
            framing,
            mut fetches,
            isolation,
            source,
            all_partitions,
            resume_from,
            resets,
            topic,
            records_max,
            keys,
            page_decoder,
            budget,
        } = self;
        let permit = if keys.is_some() {
            budget.try_acquire_key_stream()
        } else {
            budget.try_acquire_stream()
        }?;
        if fetches.len() > PARTITIONS_MAX {
            let message = format!(
                "{} partitions in one stream; the limit is {PARTITIONS_MAX}",
                fetches.len()
            );
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        let mut notices = Vec::new();
        if let Some(position) = resume_from.map(EventId::into_single_topic).transpose()? {
            if topic.accepts(position.tag) {
                resume(&mut fetches, &position, all_partitions)?;
            } else {
                for fetch in &mut fetches {
                    if !resets {
                        return Err(recreated(&fetch.topic));
                    }
                    fetch.from = FetchFrom::Earliest;
                }
                notices.push(json!({ "reason": "topic_recreated" }));
            }
        }
        let requested: Vec<FetchFrom> = fetches.iter().map(|fetch| fetch.from).collect();
        let opening = fetches
            .into_iter()
            .map(|fetch| FollowedPartition::open(&state, source, fetch, isolation, resets));
        let partitions = futures::future::try_join_all(opening).await?;
        notices.extend(
            partitions
                .iter()
                .zip(requested)
                .filter_map(|(followed, from)| followed.reset_notice(from)),
        );
        let key_follower = keys.zip(partitions.first()).map(|(selector, first)| {
            KeyFollower::new(state.broker.keys(), first.fetch.topic.clone(), topic.id, selector)
        });
        let follow = FollowStream {
            state,
            framing,
            topic,
            isolation,
            source,
            partitions,
            all_partitions,
            pages_since_refresh: 0,
            records_left: records_max,
            key_follower,
            retry: StreamRetry::Healthy,
            page_decoder,
            budget,
            _permit: permit,
        };
        let preamble = framing.preamble(follow.position());
        let rest = stream::unfold(follow, FollowStream::step);
        let notices =
            notices.into_iter().filter_map(move |it| framing.named_event("reset", &it.to_string()));
        let preamble = (!preamble.is_empty()).then_some(preamble);
        let chunks = stream::iter(preamble.into_iter().chain(notices)).chain(rest);
        let mut response = framing.response(chunks.map(Ok::<_, Infallible>));
        topic.add_header(response.headers_mut());
        Ok(response)
    }
}

/// Moves the fetches to the position that the client resumes from.
fn resume(
    fetches: &mut [Fetch],
    position: &TopicPosition,
    all_partitions: bool,
) -> Result<(), Error> {
    // A tagged event id comes from a node and lacks only the partitions that were added since, so
    // read those from the start.
    if all_partitions && position.tag.is_some() {
        for fetch in &mut *fetches {
            fetch.from = FetchFrom::Earliest;
        }
    }
    for (partition, next) in &position.next {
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
    async fn open(
        state: &HttpState,
        source: ReadSource,
        mut fetch: Fetch,
        isolation: Isolation,
        resets: bool,
    ) -> Result<Self, Error> {
        let locate = |from| {
            state.broker.replicas().locate(source, Fetch { from, ..fetch.clone() }, isolation)
        };
        let opened = match locate(fetch.from).await {
            Err(error) if resets && error.kind == ErrorKind::OffsetOutOfRange => {
                locate(FetchFrom::Earliest).await?
            }
            opened => opened?,
        };
        fetch.from = FetchFrom::Offset(opened.from);
        fetch.bytes_min = 1;
        Ok(Self { fetch, next: opened.from, end: opened.end(isolation) })
    }

    /// Returns the data of a `reset` event, if the partition starts at another offset than
    /// `requested`.
    fn reset_notice(&self, requested: FetchFrom) -> Option<serde_json::Value> {
        let FetchFrom::Offset(from) = requested else { return None };
        let (partition, to) = (self.fetch.partition.0, self.next);
        (from != to).then(
            || json!({ "reason": "out_of_range", "partition": partition, "from": from, "to": to }),
        )
    }
}

impl FollowStream {
    /// Returns the next chunk: records, a heartbeat, or the reason why the stream ends.
    async fn step(mut self) -> Option<(Bytes, Self)> {
        if self.retry.is_ended() {
            return None;
        }
        if self.records_left == 0 {
            return self.end(StreamEndReason::MaxRecords);
        }
        let read = match self.add_new_partitions() {
            Ok(()) if self.key_follower.is_some() => match Box::pin(self.read_keys()).await {
                Some(Ok(None)) => {
                    self.retry = StreamRetry::Healthy;
                    return Some((self.framing.position(self.position()), self));
                }
                read => read.and_then(Result::transpose),
            },
            Ok(()) => match self.shared_chunk().await {
                Some(chunk) => return Some((chunk, self)),
                None => self.read().await,
            },
            Err(error) => Some(Err(error)),
        };
        let Some(read) = read else { return self.end(StreamEndReason::ShuttingDown) };
        let rendered = match read {
            Ok((index, fetched)) => self.render_chunk(index, fetched).await,
            Err(error) => Err(error),
        };
        let chunk = match rendered {
            Ok(chunk) => chunk,
            Err(error) if self.retry.back_off(&error).await => self.framing.heartbeat(),
            Err(error) => self.framing.error_chunk(&error),
        };
        Some((chunk, self))
    }

    fn end(mut self, reason: StreamEndReason) -> Option<(Bytes, Self)> {
        self.retry = StreamRetry::Ended;
        self.framing.end_chunk(reason).map(|last| (last, self))
    }

    /// Starts following partitions that were added to the topic, from their beginning.
    fn add_new_partitions(&mut self) -> Result<(), Error> {
        let Some(followed) = self.partitions.first() else { return Ok(()) };
        let topic = self.state.broker.cluster().topic(&followed.fetch.topic)?;
        self.topic.confirm(&self.state, &followed.fetch.topic)?;
        let known = u32::try_from(self.partitions.len()).unwrap_or(u32::MAX);
        if !self.all_partitions || topic.partitions <= known {
            return Ok(());
        }
        if topic.partitions > u32::try_from(PARTITIONS_MAX).unwrap_or(u32::MAX) {
            let message = format!(
                "topic {} has grown to {} partitions; a stream can follow at most {PARTITIONS_MAX}",
                topic.name, topic.partitions
            );
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        let template = followed.fetch.clone();
        self.partitions.extend((known..topic.partitions).map(|partition| {
            let partition = PartitionId(partition);
            let from = FetchFrom::Offset(0);
            FollowedPartition {
                fetch: Fetch { partition, from, ..template.clone() },
                next: 0,
                end: 0,
            }
        }));
        Ok(())
    }

    /// Reads a possibly empty page from one of the partitions. Returns `None` if the node is
    /// shutting down.
    async fn read(&mut self) -> Option<Result<(usize, PartitionRead), Error>> {
        let stopping = self.state.stopping.clone();
        let reading = async {
            if self.partitions.len() > 1 && self.pages_since_refresh >= self.partitions.len() {
                self.pages_since_refresh = 0;
                self.refresh_ends().await;
            }
            if let Some(index) =
                self.partitions.iter().position(|followed| followed.next < followed.end)
            {
                self.pages_since_refresh += 1;
                return self.read_backlog(index).await;
            }
            self.pages_since_refresh = 0;
            self.state.stream_pace.next_chunk().await;
            self.wait_for_records().await
        };
        stopping.run_until_cancelled(reading).await
    }

    /// Reads a page of the stream's keys, or none if a heartbeat is due. Returns `None` if the node
    /// is shutting down.
    async fn read_keys(&mut self) -> Option<Result<Option<(usize, PartitionRead)>, Error>> {
        let position = |followed: &FollowedPartition| {
            let FollowedPartition { fetch, next, end } = followed;
            StreamPosition { partition: fetch.partition.0, next: *next, end: *end }
        };
        let mut positions: Vec<_> = self.partitions.iter().map(position).collect();
        let deadline = Instant::now() + self.state.limits.heartbeat;
        let reading = self.key_follower.as_mut()?.next(&mut positions, deadline);
        let page = self.state.stopping.run_until_cancelled(reading).await?;
        let page = page.map(|page| {
            page.map(|(index, fetched)| {
                let last_stable_offset = positions.get(index).map_or(0, |it| it.end.max(it.next));
                (index, PartitionRead { fetched, last_stable_offset, aborted: Vec::new() })
            })
        });
        // Positions in a topic that has replaced this one must not reach the client.
        let name = &self.partitions.first()?.fetch.topic;
        let page = self.topic.confirm(&self.state, name).and(page);
        for (followed, position) in self.partitions.iter_mut().zip(positions) {
            followed.next = position.next;
        }
        Some(page)
    }

    /// Refreshes the ends of all partitions, so that a busy partition cannot starve the others.
    async fn refresh_ends(&mut self) {
        let replicas = self.state.broker.replicas();
        let isolation = self.isolation;
        let fetches: Vec<Fetch> = self.partitions.iter().map(|it| it.fetch.clone()).collect();
        let quiet = replicas.quiet_reads(ReadSource::Leader, &fetches, isolation).await;
        let others = self.partitions.iter_mut().zip(quiet).filter(|(_, quiet)| quiet.is_none());
        let queries = others.map(|(followed, _)| async {
            let Fetch { topic, partition, .. } = &followed.fetch;
            // A partition that fails here is queried again when the stream waits on all partitions.
            if let Ok(ends) = replicas.stable_ends(topic, *partition, Freshness::Leader).await {
                followed.end = ends.end(isolation);
            }
        });
        futures::future::join_all(queries).await;
    }

    async fn read_backlog(&mut self, index: usize) -> Result<(usize, PartitionRead), Error> {
        let followed = self.partitions.get_mut(index).expect("the index was just found");
        let replicas = self.state.broker.replicas();
        let fetch = followed.immediate_fetch();
        let fetched = replicas.read_from(self.source, fetch, self.isolation).await;
        if fetched.is_err() {
            // The other partitions continue. This one is retried when the stream waits on all
            // partitions.
            followed.end = followed.next;
        }
        Ok((index, fetched?))
    }

    /// Waits for the first partition that has new records. Returns an empty page when a heartbeat
    /// is due.
    async fn wait_for_records(&self) -> Result<(usize, PartitionRead), Error> {
        let wait = self.state.limits.heartbeat;
        let fetches = self.partitions.iter().map(|it| it.long_poll_fetch(wait)).collect();
        let view = (self.source, self.isolation);
        let mut reads =
            Wait::start(self.state.broker.replicas(), view, fetches, wait, Holes::Return);
        // All fetches have the same timeout, so the first empty result means that a heartbeat is
        // due.
        let no_partitions = || Error::new(ErrorKind::Internal, "the stream has no partitions");
        let (index, read) = reads.next().await.ok_or_else(no_partitions)?;
        Ok((index, read?))
    }

    /// Returns the next chunk for a stream at the end of a single partition, shared with other
    /// streams at the same position. Returns `None` if no shared chunk is usable, in which case the
    /// stream fetches for itself.
    async fn shared_chunk(&mut self) -> Option<Bytes> {
        let [followed] = self.partitions.as_slice() else { return None };
        let is_waiting =
            followed.next >= followed.end && matches!(self.retry, StreamRetry::Healthy);
        if !is_waiting || followed.fetch.freshness != Freshness::Leader {
            return None;
        }
        let key = ChunkKey {
            topic: self.topic.id,
            partition: followed.fetch.partition.0,
            from: followed.next,
            bytes_max: followed.fetch.bytes_max,
            is_events: self.framing == Framing::Events,
            decode: self.page_decoder.mode,
            isolation: self.isolation,
            source: self.source,
        };
        let pause = self.state.stream_pace.next_chunk();
        let shared = self.state.shared_chunks.get_or_start(key, || {
            let state = self.state.clone();
            let renderer = self.renderer(followed, u64::MAX);
            let fetch = followed.long_poll_fetch(state.limits.heartbeat);
            let building = async move {
                pause.await;
                let replicas = state.broker.replicas();
                let fetched = replicas.read_from(key.source, fetch, key.isolation).await.ok()?;
                renderer.render(fetched).await.ok().map(Arc::new)
            };
            building.boxed()
        });
        let chunk = self.state.stopping.run_until_cancelled(shared).await??;
        self.topic.confirm(&self.state, &followed.fetch.topic).ok()?;
        if chunk.records > self.records_left {
            return None;
        }
        // Each client holds a copy, charged to its own budget, until it has read the chunk.
        let mut buf = ResponseBuffer::new(&self.budget);
        buf.reservation().grow_to(chunk.bytes.len()).ok()?;
        buf.extend_from_slice(&chunk.bytes);
        Some(self.advance(0, &chunk, buf.finish()))
    }

    async fn render_chunk(&mut self, index: usize, fetched: PartitionRead) -> Result<Bytes, Error> {
        let Some(followed) = self.partitions.get(index) else { return Ok(Bytes::new()) };
        self.topic.confirm(&self.state, &followed.fetch.topic)?;
        let chunk = self.renderer(followed, self.records_left).render(fetched).await?;
        Ok(self.advance(index, &chunk, chunk.bytes.clone()))
    }

    /// Returns the renderer of a partition's next chunk.
    fn renderer(&self, followed: &FollowedPartition, records_max: u64) -> ChunkRenderer {
        let bounds = PageBounds {
            records_max,
            page_bytes_max: followed.fetch.bytes_max,
            decompressed_bytes_max: self.state.limits.inflated_bytes_max,
        };
        let PartitionId(partition) = followed.fetch.partition;
        let (id_prefix, id_suffix) = self.position().affixes("", partition);
        let framing = self.framing;
        let page_decoder = self.page_decoder.clone();
        let budget = self.budget.clone();
        let topic = followed.fetch.topic.clone();
        ChunkRenderer {
            topic,
            partition,
            id_prefix,
            id_suffix,
            bounds,
            framing,
            page_decoder,
            budget,
        }
    }

    /// Advances a partition past `chunk`. Returns `bytes`, or a heartbeat if the chunk has no
    /// records.
    fn advance(&mut self, index: usize, chunk: &Chunk, bytes: Bytes) -> Bytes {
        let followed = self.partitions.get_mut(index).expect("the chunk belongs to this partition");
        followed.next = chunk.next;
        followed.fetch.from = FetchFrom::Offset(chunk.next);
        followed.end = chunk.fetched.end(self.isolation);
        self.records_left = self.records_left.saturating_sub(chunk.records);
        self.retry = StreamRetry::Healthy;
        self.state.metrics.record_fetch(chunk.records, bytes.len());
        self.state.broker.replicas().record_sent(&followed.fetch.topic, &chunk.fetched, chunk.next);
        // The partition just served moves to the back of the queue.
        self.partitions.rotate_left(index + 1);
        match (chunk.records, &self.key_follower) {
            (0, None) => self.framing.heartbeat(),
            (0, Some(_)) => self.framing.position(self.position()),
            (1.., _) => bytes,
        }
    }

    /// Returns the client's position once it has received all chunks so far.
    fn position(&self) -> EventId {
        let next =
            self.partitions.iter().map(|followed| (followed.fetch.partition.0, followed.next));
        TopicPosition { tag: Some(self.topic.tag()), next: next.collect_map() }.into()
    }
}

impl ChunkRenderer {
    async fn render(self, fetched: PartitionRead) -> Result<Chunk, Error> {
        let Self { topic, partition, id_prefix, id_suffix, bounds, framing, page_decoder, budget } =
            self;
        let decoded = page_decoder.decode([(&topic, &*fetched)], bounds, u64::MAX, &budget).await?;
        let mut buf = ResponseBuffer::new(&budget);
        let end =
            decoded.page(0).fill(&mut buf, &fetched, bounds, |buf, record, decodings, _| {
                let id = format_args!("{id_prefix}{}{id_suffix}", record.offset);
                framing.write_record(buf, id, |buf| native(buf, partition, record, decodings));
            })?;
        let bytes = buf.finish();
        Ok(Chunk { bytes, records: end.records, next: end.next, fetched })
    }
}

impl FollowedPartition {
    fn immediate_fetch(&self) -> Fetch {
        Fetch { wait: Duration::ZERO, ..self.fetch.clone() }
    }

    fn long_poll_fetch(&self, wait: Duration) -> Fetch {
        let bytes_max = self.fetch.bytes_max.min(LONG_POLL_BYTES_MAX);
        Fetch { bytes_max, wait, ..self.fetch.clone() }
    }
}
