//! The page loop of a group stream. It polls for the records of the connection's member and tracks
//! the client's progress.

use super::join::Share;
use super::resume::{Positions, Topics, event_id};
use crate::auth::RequestPrincipal;
use crate::codec::record::native_with_topic;
use crate::connection::delivery::DeliveryTracker;
use crate::native::framing::{Framing, StreamEndReason};
use crate::native::stream_retry::StreamRetry;
use crate::records::{Decoded, Incarnation, PageBounds, PageDecoder, PageEnd};
use crate::state::HttpState;
use axum::response::Response;
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use futures::stream;
use protocol::TopicPartition;
use serde_json::json;
use server_broker::{
    CommitOffsets, Confirmation, Freshness, Gaps, LogEnds, NewOffset, Poll, Polled,
    PolledPartition, ReadSource, SeekTo,
};
use server_core::client_limits::{Budget, ConcurrencyPermit, ResponseBuffer};
use server_core::coordinator::resets::{LaterResets, ResetMark};
use server_core::coordinator::{Committer, GroupName, MemberAssignment, MemberId};
use server_core::error::{Error, ErrorKind};
use server_core::maps::CollectMap;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::DropGuard;

/// The minimum interval between automatic commits.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of an offset commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of an event id. The client sends the id back in a request header, whose size is
/// limited.
const ID_BYTES_MAX: usize = 16 * 1024;

/// The state of a running group stream.
pub(super) struct GroupStream {
    pub(super) state: HttpState,
    /// The caller, whose permissions are checked for each page.
    pub(super) principal: RequestPrincipal,
    pub(super) framing: Framing,
    pub(super) group: GroupName,
    pub(super) member: MemberId,
    /// The replicas that the stream may read from.
    pub(super) source: ReadSource,
    /// The assignment last reported to the client.
    pub(super) reported: Option<MemberAssignment>,
    /// The positions delivered on this connection, for the partitions currently assigned.
    pub(super) position: Positions,
    /// The positions from the client's last event id, for partitions that have not been assigned to
    /// the member since.
    pub(super) resume_from: Positions,
    /// The topics that all positions of the stream belong to.
    pub(super) topics: Topics,
    /// The group's latest reset when the assignment last changed. Nobody else can reset a partition
    /// while the member owns it.
    pub(super) reset: ResetMark,
    /// The reset that `resume_from` follows. An id without one is never overruled.
    pub(super) resumed_reset: Option<ResetMark>,
    /// The auto-commit state, or `None` if auto-commit is off.
    pub(super) auto_commit: Option<AutoCommit>,
    /// The last delivery that the stream accepted.
    pub(super) confirmation: Confirmation,
    /// The term of the coordinator that made the last delivery.
    pub(super) coordinator_term: Option<u64>,
    /// The maximum size of a page, in bytes.
    pub(super) bytes_max: usize,
    /// The number of records that the stream may still send.
    pub(super) records_left: u64,
    pub(super) retry: StreamRetry,
    /// The decoding that the request asks for.
    pub(super) decoder: PageDecoder,
    /// The memory budget that the stream's pages are charged to.
    pub(super) budget: Budget,
    /// The connection that the stream is written to.
    pub(super) tracker: DeliveryTracker,
    /// Keeps the member alive until the reader is dropped.
    pub(super) _keep_alive: DropGuard,
    pub(super) _permit: ConcurrencyPermit,
}

/// The auto-commit progress of a stream.
#[derive(Debug)]
pub(super) struct AutoCommit {
    committed: Positions,
    last_commit: Instant,
    /// The connection's flush count when pages were handed to it, and the positions after those
    /// pages, which may not be written yet.
    unwritten: Option<(u64, Positions)>,
    /// The positions after the pages that are known to be written.
    written: Positions,
}

/// A rendered page of records that has not been sent yet.
struct Page {
    buf: ResponseBuffer,
    topics: Topics,
    position: Positions,
    records: u64,
    assignment: MemberAssignment,
    coordinator_term: u64,
    resets: LaterResets,
}

impl AutoCommit {
    /// Creates the state for a stream that has not delivered anything.
    pub(super) fn new() -> Self {
        let committed = Positions::new();
        let last_commit = Instant::now();
        Self { committed, last_commit, unwritten: None, written: Positions::new() }
    }
}

impl GroupStream {
    /// Builds the streaming response.
    pub(super) fn respond(self) -> Response {
        let framing = self.framing;
        let member = json!({ "group": self.group.as_str(), "member_id": self.member.as_str() });
        let preamble = (!self.resume_from.is_empty()).then(|| {
            framing.preamble(event_id(&self.resume_from, &self.topics, self.resumed_reset))
        });
        let initial = [preamble, framing.named_event("member", &member.to_string())];
        let chunks = stream::iter(initial.into_iter().flatten().filter(|chunk| !chunk.is_empty()))
            .chain(stream::unfold(self, Self::step));
        framing.response(chunks.map(Ok::<_, Infallible>))
    }

    /// Returns the next chunk: records, a heartbeat, or the reason why the stream ends.
    async fn step(mut self) -> Option<(Bytes, Self)> {
        if self.retry.is_ended() {
            return None;
        }
        if self.records_left == 0 {
            return self.end(StreamEndReason::MaxRecords);
        }
        let stopping = self.state.stopping.clone();
        let Some(next) = stopping.run_until_cancelled(self.next_chunk()).await else {
            return self.end(StreamEndReason::ShuttingDown);
        };
        let chunk = match next {
            Ok(chunk) => {
                self.retry = StreamRetry::Healthy;
                chunk
            }
            Err(error) if self.retry.back_off(&error).await => self.framing.heartbeat(),
            Err(error) => self.framing.error_chunk(&error),
        };
        Some((chunk, self))
    }

    fn end(mut self, reason: StreamEndReason) -> Option<(Bytes, Self)> {
        self.retry = StreamRetry::Ended;
        self.framing.end_chunk(reason).map(|last| (last, self))
    }

    /// Returns the next page. The stream's position advances only once the page is complete, so the
    /// same records are requested again after a failure.
    async fn next_chunk(&mut self) -> Result<Bytes, Error> {
        let commit_pending = self.commit_written().await?;
        let heartbeat = self.state.limits.heartbeat;
        let poll = Poll {
            group: self.group.clone(),
            member: self.member.clone(),
            wait: if commit_pending { heartbeat.min(COMMIT_INTERVAL) } else { heartbeat },
            bytes_max: self.bytes_max,
            records_max: self.records_left,
            confirmation: self.confirmation,
            gaps: Gaps::Report(self.received()),
        };
        let bounds = PageBounds {
            records_max: self.records_left,
            page_bytes_max: self.bytes_max,
            decompressed_bytes_max: self.state.limits.inflated_bytes_max,
        };
        let stream = &*self;
        let prepare = |polled: &Polled| {
            let pages = polled.partitions.iter().map(|it| (&it.at.topic, &it.found));
            let decoding = stream.decoder.decode(pages, bounds, u64::MAX, &stream.budget);
            let is_reassigned = stream.reported.as_ref() != Some(&polled.assignment);
            async move { Ok((stream.later_resets(is_reassigned).await?, decoding.await?)) }
        };
        let render = |polled: &Polled, (resets, decoded): (LaterResets, Decoded)| {
            self.render_page(polled, &decoded, resets)
        };
        let delivered =
            self.state.broker.groups().poll_prepared(poll, self.source, prepare, render).await?;
        let Page { buf, topics, position, records, assignment, coordinator_term, resets } =
            delivered.answer;
        self.adopt_topics(topics);
        self.reset = resets.latest;
        for overruled in &resets.partitions {
            self.resume_from.remove(overruled);
        }
        if self.seek_after_failover(&assignment, coordinator_term).await? {
            return Ok(self.framing.heartbeat());
        }
        let resumed = self.commit_resumed(&assignment).await?;
        // Seek the resumed partitions that the page did not read. The page skips the confirmed
        // records only in the others, so the member would start these at its earlier position.
        let unread = resumed.into_iter().filter(|(at, _)| !position.contains_key(at));
        let unread: Vec<_> = unread.map(|(at, next)| (at, SeekTo::Offset(next))).collect();
        if !unread.is_empty() {
            self.seek(unread).await?;
            return Ok(self.framing.heartbeat());
        }
        let event = self.assignment_event(&assignment);
        self.reported = Some(assignment);
        self.confirmation = Confirmation::Delivery(delivered.number);
        self.records_left = self.records_left.saturating_sub(records);
        self.position = position;
        self.retain_assigned();
        if let Some(auto_commit) = &mut self.auto_commit {
            // Later pages are tracked only after this one is known to be written.
            auto_commit
                .unwritten
                .get_or_insert_with(|| (self.tracker.flushes(), self.position.clone()));
        }
        self.state.metrics.record_fetch(records, buf.len());
        if records == 0 {
            return Ok(event.unwrap_or_else(|| self.framing.heartbeat()));
        }
        Ok(match event {
            None => buf.finish(),
            Some(event) => buf.finish_with(|records| {
                let mut chunk = BytesMut::from(event);
                chunk.extend_from_slice(&records);
                chunk.freeze()
            }),
        })
    }

    /// Returns the offsets below which the client has the records. A new member or coordinator
    /// starts at the committed offsets, which may be lower.
    fn received(&self) -> Positions {
        let all = self.resume_from.iter().chain(&self.position);
        all.map(|(at, next)| (at.clone(), *next)).collect_map()
    }

    /// Returns the latest reset, and the positions in `resume_from` that resets have overruled.
    async fn later_resets(&self, is_reassigned: bool) -> Result<LaterResets, Error> {
        if !is_reassigned {
            return Ok(LaterResets { latest: self.reset, partitions: Vec::new() });
        }
        let resumed =
            self.resumed_reset.map(|seen| (seen, self.resume_from.keys().cloned().collect()));
        let (seen, partitions) = resumed.unwrap_or_default();
        self.state.broker.groups().resets_since(&self.group, seen, partitions).await
    }

    /// Renders as many polled records as fit. Returns the page and the next offset of each
    /// partition.
    fn render_page(
        &self,
        polled: &Polled,
        decoded: &Decoded,
        resets: LaterResets,
    ) -> Result<(Page, Vec<u64>), Error> {
        self.principal.check_polled(&self.state, polled)?;
        let topics = self.current_topics(polled.partitions.iter().map(|it| &it.at));
        let is_current = |at: &TopicPartition| is_same_topic(&self.topics, &topics, at);
        let mut position = self.position.clone();
        position.retain(|at, _| is_current(at));
        let reset = Some(resets.latest);
        let mut page = Page {
            buf: ResponseBuffer::new(&self.budget),
            topics: topics.clone(),
            position,
            records: 0,
            assignment: polled.assignment.clone(),
            coordinator_term: polled.coordinator_term,
            resets,
        };
        let mut next_offsets = Vec::with_capacity(polled.partitions.len());
        for (index, PolledPartition { at, found }) in polled.partitions.iter().enumerate() {
            let key = at.clone();
            let mut found = found.clone();
            if let Some(next) = self
                .resume_from
                .get(&key)
                .filter(|_| page.resets.partitions.binary_search(at).is_err())
                .filter(|next| is_current(at) && is_within_log(**next, &found.tail))
            {
                found.from = found.from.max(*next);
                page.position.insert(key.clone(), found.from);
            }
            let id = event_id(page.position.iter().chain([(at, &found.from)]), &topics, reset);
            let (id_prefix, id_suffix) = id.affixes(at.topic.as_str(), at.partition.0);
            if id_prefix.len() + id_suffix.len() > ID_BYTES_MAX {
                let message = format!(
                    "the event ids of this stream exceed {ID_BYTES_MAX} bytes: subscribe to fewer topics or \
                    add more members to shorten them"
                );
                return Err(Error::new(ErrorKind::InvalidRequest, message));
            }
            let is_full = page.buf.len() >= self.bytes_max;
            let records_left =
                if is_full { 0 } else { self.records_left.saturating_sub(page.records) };
            let bounds = PageBounds {
                records_max: records_left,
                page_bytes_max: self.bytes_max.saturating_sub(page.buf.len()),
                decompressed_bytes_max: self.state.limits.inflated_bytes_max,
            };
            let topic = at.topic.as_str();
            let partition = at.partition.0;
            let decoded = decoded.page(index);
            let filled =
                decoded.fill(&mut page.buf, &found, bounds, |buf, record, decodings, _| {
                    let id = format_args!("{id_prefix}{}{id_suffix}", record.offset);
                    self.framing.write_record(buf, id, |buf| {
                        native_with_topic(buf, topic, partition, record, decodings);
                    });
                });
            let end = PageEnd::empty_if_busy(filled, found.from, page.records)?;
            // The position also passes holes, such as transaction markers, so that the lag
            // reaches 0.
            if end.next > found.from {
                page.position.insert(key, end.next);
                page.records += end.records;
            }
            next_offsets.push(end.next);
        }
        Ok((page, next_offsets))
    }

    /// Looks up the topics of the stream's positions and of `more`.
    fn current_topics<'a>(&'a self, more: impl Iterator<Item = &'a TopicPartition>) -> Topics {
        let mut topics = Topics::new();
        for at in self.position.keys().chain(self.resume_from.keys()).chain(more) {
            if !topics.contains_key(&at.topic)
                && let Ok(topic) = Incarnation::of(&self.state, &at.topic)
            {
                topics.insert(at.topic.clone(), topic);
            }
        }
        topics
    }

    /// Drops the positions in topics that were deleted or recreated.
    fn adopt_topics(&mut self, topics: Topics) {
        let mut all = vec![&mut self.position, &mut self.resume_from];
        if let Some(AutoCommit { committed, unwritten, written, .. }) = &mut self.auto_commit {
            all.extend([committed, written]);
            all.extend(unwritten.as_mut().map(|(_, positions)| positions));
        }
        for positions in all {
            positions.retain(|at, _| is_same_topic(&self.topics, &topics, at));
        }
        self.topics = topics;
    }

    /// Returns an `assignment` event if the member's partitions have changed.
    fn assignment_event(&self, assignment: &MemberAssignment) -> Option<Bytes> {
        let has_changed =
            self.reported.as_ref().is_none_or(|reported| reported.assigned != assignment.assigned);
        let view = has_changed.then(|| Share::from(assignment))?;
        let view = serde_json::to_string(&view).expect("an assignment serializes to JSON");
        self.framing.named_event("assignment", &view)
    }

    /// Drops the state of partitions that have been reassigned to other members.
    fn retain_assigned(&mut self) {
        let Some(reported) = &self.reported else { return };
        self.position.retain(|key, _| reported.assigned.contains(key));
        self.resume_from.retain(|key, _| !reported.assigned.contains(key));
        if let Some(auto_commit) = &mut self.auto_commit {
            auto_commit.committed.retain(|key, _| reported.assigned.contains(key));
            auto_commit.written.retain(|key, _| reported.assigned.contains(key));
        }
    }

    /// Seeks the member to this connection's positions after a coordinator change, and returns
    /// whether a seek was needed. A new coordinator starts from the committed offsets, which may be
    /// far behind if the client has confirmed nothing.
    async fn seek_after_failover(
        &mut self,
        assignment: &MemberAssignment,
        coordinator_term: u64,
    ) -> Result<bool, Error> {
        let term_changed = self.coordinator_term.is_some_and(|term| term != coordinator_term);
        let positions = self.position.iter().filter(|(key, _)| assignment.assigned.contains(key));
        let targets: Vec<_> =
            positions.map(|(key, next)| (key.clone(), SeekTo::Offset(*next))).collect();
        if !term_changed || targets.is_empty() {
            self.coordinator_term = Some(coordinator_term);
            return Ok(false);
        }
        if self.seek(targets).await? {
            self.coordinator_term = Some(coordinator_term);
        }
        Ok(true)
    }

    /// Seeks the member. Returns `false` if a partition was just reassigned, in which case the next
    /// poll returns the new assignment.
    async fn seek(&self, targets: Vec<(TopicPartition, SeekTo)>) -> Result<bool, Error> {
        match self.state.broker.groups().seek(&self.group, &self.member, targets).await {
            Ok(()) => Ok(true),
            Err(error) if error.kind == ErrorKind::NotOwner => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Commits the positions from the client's last event id, for the partitions now assigned to
    /// the member. Returns those that were ahead of the committed offsets.
    async fn commit_resumed(
        &self,
        assignment: &MemberAssignment,
    ) -> Result<Vec<(TopicPartition, u64)>, Error> {
        let resumed: Vec<(TopicPartition, u64)> = self
            .resume_from
            .iter()
            .filter(|(key, _)| assignment.assigned.contains(key))
            .map(|(key, next)| (key.clone(), *next))
            .collect();
        if resumed.is_empty() {
            return Ok(resumed);
        }
        let broker = &self.state.broker;
        let partitions = resumed.iter().map(|(at, _)| at.clone()).collect();
        let committed = broker.groups().committed_offsets(&self.group, Some(partitions)).await?;
        let mut offsets = Vec::new();
        for ((at, next), committed) in resumed.into_iter().zip(committed) {
            let tail = broker.replicas().tail(&at.topic, at.partition, Freshness::Leader).await?;
            if is_within_log(next, &tail) && committed.offset.is_none_or(|offset| offset < next) {
                offsets.push((at, next));
            }
        }
        self.commit(offsets.clone()).await?;
        Ok(offsets)
    }

    /// Commits the written pages if auto-commit is on and a commit is due. Returns whether a commit
    /// is still pending.
    async fn commit_written(&mut self) -> Result<bool, Error> {
        let Some(auto_commit) = &mut self.auto_commit else { return Ok(false) };
        let flushes = self.tracker.flushes();
        if let Some((_, position)) =
            auto_commit.unwritten.take_if(|(flushes_before, _)| *flushes_before < flushes)
        {
            auto_commit.written = position;
            auto_commit.written.retain(|key, _| self.position.contains_key(key));
        }
        if auto_commit.unwritten.is_none() && auto_commit.written != self.position {
            auto_commit.unwritten = Some((flushes, self.position.clone()));
        }
        let written = auto_commit.written.iter();
        let uncommitted =
            written.filter(|(key, next)| auto_commit.committed.get(key) != Some(next));
        let uncommitted: Positions = uncommitted.map(|(key, next)| (key.clone(), *next)).collect();
        if uncommitted.is_empty() {
            return Ok(auto_commit.unwritten.is_some());
        }
        if auto_commit.last_commit.elapsed() < COMMIT_INTERVAL {
            return Ok(true);
        }
        self.commit(uncommitted.iter().map(|(key, next)| (key.clone(), *next)).collect()).await?;
        if let Some(auto_commit) = &mut self.auto_commit {
            auto_commit.committed.extend(uncommitted);
            auto_commit.last_commit = Instant::now();
        }
        Ok(false)
    }

    async fn commit(&self, mut offsets: Vec<(TopicPartition, u64)>) -> Result<(), Error> {
        let topics = self.current_topics(std::iter::empty());
        offsets.retain(|(at, _)| is_same_topic(&self.topics, &topics, at));
        if offsets.is_empty() {
            return Ok(());
        }
        let new_offset =
            |(at, offset)| NewOffset { at, offset, metadata: String::new(), leader_epoch: None };
        let commit = CommitOffsets {
            group: self.group.clone(),
            by: Committer::Member { id: self.member.clone(), generation: None },
            offsets: offsets.into_iter().map(new_offset).collect(),
        };
        match self
            .state
            .broker
            .groups()
            .commit_offsets(commit, Instant::now() + COMMIT_TIMEOUT)
            .await
        {
            // The partition was just reassigned, and its new owner receives the records again.
            Err(error) if error.kind == ErrorKind::NotOwner => Ok(()),
            result => result,
        }
    }
}

fn is_same_topic(earlier: &Topics, current: &Topics, at: &TopicPartition) -> bool {
    earlier.get(&at.topic).zip(current.get(&at.topic)).is_some_and(|(a, b)| a.id == b.id)
}

/// Returns whether a client can have received the records before offset `next`. An event id beyond
/// the high watermark comes from an earlier topic with the same name, or is fabricated, so it
/// acknowledges nothing.
fn is_within_log(next: u64, tail: &LogEnds) -> bool {
    next <= tail.high_watermark
}
