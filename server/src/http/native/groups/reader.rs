//! The page loop of a group stream. It polls for the records of the connection's member and tracks the client's
//! progress.

use super::join::Share;
use crate::broker::{
    CommitOffsets, Freshness, LogEnds, NewOffset, Poll, Polled, PolledPartition, SeekTo,
};
use crate::client_limits::{Budget, ConcurrencyPermit, ResponseBuffer};
use crate::coordinator::{Committer, GroupName, MemberAssignment, MemberId};
use crate::error::{Error, ErrorKind};
use crate::http::auth::RequestPrincipal;
use crate::http::codec::record::native_of;
use crate::http::connection::delivery::DeliveryTracker;
use crate::http::native::framing::{Framing, StreamEndReason};
use crate::http::native::stream_position::{EventIdPartition, StreamPosition};
use crate::http::native::stream_retry::StreamRetry;
use crate::http::records::{PageBounds, PageEnd, fill};
use crate::http::state::HttpState;
use axum::response::Response;
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use futures::stream;
use protocol::TopicPartition;
use serde_json::json;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::DropGuard;

/// The minimum interval between automatic commits.
const COMMIT_EVERY: Duration = Duration::from_secs(1);
/// The timeout of an offset commit.
const COMMIT_PATIENCE: Duration = Duration::from_secs(10);
/// The maximum size of an event id. The client sends the id back in a request header, whose size is limited.
const ID_BYTES_MAX: usize = 16 * 1024;

/// The state of a running group stream.
pub(super) struct Reader {
    pub(super) state: HttpState,
    /// The caller, whose permissions are checked for each page.
    pub(super) who: RequestPrincipal,
    pub(super) framing: Framing,
    pub(super) group: GroupName,
    pub(super) member: MemberId,
    /// The assignment last reported to the client.
    pub(super) told: Option<MemberAssignment>,
    /// The positions delivered on this connection, for the partitions currently assigned.
    pub(super) seen: StreamPosition<EventIdPartition>,
    /// The positions from the client's last event id, for partitions that have not been assigned to the member since.
    pub(super) resumed: StreamPosition<EventIdPartition>,
    /// The auto-commit state, or `None` if auto-commit is off.
    pub(super) commits: Option<Commits>,
    /// The number of the last delivery that the stream accepted.
    pub(super) delivery: Option<u64>,
    /// The term of the coordinator that made the last delivery.
    pub(super) coordinator_term: Option<u64>,
    /// The maximum size of a page, in bytes.
    pub(super) bytes_max: usize,
    /// The number of records that the stream may still send.
    pub(super) left: u64,
    pub(super) retry: StreamRetry,
    /// The memory budget that the stream's pages are charged to.
    pub(super) budget: Budget,
    /// The connection that the stream is written to.
    pub(super) wire: DeliveryTracker,
    /// Keeps the member alive until the reader is dropped.
    pub(super) _held: DropGuard,
    pub(super) _place: ConcurrencyPermit,
}

/// The auto-commit progress of a stream.
#[derive(Debug)]
pub(super) struct Commits {
    done: BTreeMap<EventIdPartition, u64>,
    last: Instant,
    /// The connection's flush count when pages were handed to it, and the positions after those pages, which may not be
    /// written yet.
    unwritten: Option<(u64, StreamPosition<EventIdPartition>)>,
    /// The positions after the pages that are known to be written.
    written: StreamPosition<EventIdPartition>,
}

/// A rendered page of records that has not been sent yet.
struct Page {
    to: ResponseBuffer,
    seen: StreamPosition<EventIdPartition>,
    records: u64,
    assignment: MemberAssignment,
    coordinator_term: u64,
}

impl Commits {
    /// Creates the state for a stream that has not delivered anything.
    pub(super) fn new() -> Self {
        let (done, last) = (BTreeMap::new(), Instant::now());
        Self { done, last, unwritten: None, written: StreamPosition::default() }
    }
}

impl Reader {
    /// Builds the streaming response.
    pub(super) fn answer(self) -> Response {
        let framing = self.framing;
        let member = json!({ "group": self.group.as_str(), "member_id": self.member.as_str() });
        let begins = (!self.resumed.0.is_empty()).then(|| framing.begin(&self.resumed));
        let head = [begins, framing.aside("member", &member.to_string())];
        let chunks = stream::iter(head.into_iter().flatten().filter(|chunk| !chunk.is_empty()))
            .chain(stream::unfold(self, Self::step));
        framing.answer(chunks.map(Ok::<_, Infallible>))
    }

    /// Returns the next chunk: records, a heartbeat, or the reason why the stream ends.
    async fn step(mut self) -> Option<(Bytes, Self)> {
        if self.retry.is_ended() {
            return None;
        }
        if self.left == 0 {
            return self.end(StreamEndReason::Full);
        }
        let stopping = self.state.stopping.clone();
        let Some(next) = stopping.run_until_cancelled(self.next()).await else {
            return self.end(StreamEndReason::ShuttingDown);
        };
        let chunk = match next {
            Ok(chunk) => {
                self.retry = StreamRetry::Well;
                chunk
            }
            Err(error) if self.retry.bears(&error).await => self.framing.alive(),
            Err(error) => self.framing.failed(&error),
        };
        Some((chunk, self))
    }

    fn end(mut self, ending: StreamEndReason) -> Option<(Bytes, Self)> {
        self.retry = StreamRetry::Ended;
        self.framing.ended(ending).map(|last| (last, self))
    }

    /// Returns the next page. The stream's position advances only once the page is complete, so the same records are
    /// requested again after a failure.
    async fn next(&mut self) -> Result<Bytes, Error> {
        let waits_with_commit = self.commit_taken().await?;
        let heartbeat = self.state.limits.heartbeat;
        let poll = Poll {
            group: self.group.clone(),
            member: self.member.clone(),
            wait: if waits_with_commit { heartbeat.min(COMMIT_EVERY) } else { heartbeat },
            bytes_max: self.bytes_max,
            delivered: self.delivery,
        };
        let given = self.state.broker.groups().poll(poll, |polled| self.page(polled)).await?;
        let Page { to, seen, records, assignment, coordinator_term } = given.answer;
        if self.goes_back_to_seen(&assignment, coordinator_term).await? {
            return Ok(self.framing.alive());
        }
        self.go_on(&assignment).await?;
        let news = self.tell(&assignment);
        self.told = Some(assignment);
        self.delivery = Some(given.number);
        if let Some(receipt) = given.receipt {
            self.wire.hand_over(receipt);
        }
        self.left = self.left.saturating_sub(records);
        self.seen = seen;
        self.keep_own();
        if let Some(commits) = &mut self.commits {
            // Later pages are tracked only after this one is known to be written.
            commits.unwritten.get_or_insert_with(|| (self.wire.flushes(), self.seen.clone()));
        }
        self.state.metrics.fetched(records, to.len());
        if records == 0 {
            return Ok(news.unwrap_or_else(|| self.framing.alive()));
        }
        Ok(match news {
            None => to.finish(),
            Some(news) => to.replaced(|records| {
                let mut chunk = BytesMut::from(news);
                chunk.extend_from_slice(&records);
                chunk.freeze()
            }),
        })
    }

    /// Renders as many polled records as fit. Returns the page and the next offset of each partition.
    fn page(&self, polled: &Polled) -> Result<(Page, Vec<u64>), Error> {
        self.who.check_polled(&self.state, polled)?;
        let mut page = Page {
            to: ResponseBuffer::new(&self.budget),
            seen: self.seen.clone(),
            records: 0,
            assignment: polled.assignment.clone(),
            coordinator_term: polled.coordinator_term,
        };
        let mut ends = Vec::with_capacity(polled.partitions.len());
        for PolledPartition { at, found } in &polled.partitions {
            let spot = EventIdPartition(at.clone());
            let mut found = found.clone();
            if let Some(next) = self.resumed.0.get(&spot).filter(|next| is_of(**next, &found.tail))
            {
                found.from = found.from.max(*next);
                page.seen.0.insert(spot.clone(), found.from);
            }
            let (before, after) = page.seen.around(&spot);
            if before.len() + after.len() > ID_BYTES_MAX {
                let message = format!(
                    "the event ids of this stream exceed {ID_BYTES_MAX} bytes: subscribe to fewer topics or \
                    add more members to shorten them"
                );
                return Err(Error::new(ErrorKind::InvalidRequest, message));
            }
            let is_full = page.to.len() >= self.bytes_max;
            let left = if is_full { 0 } else { self.left.saturating_sub(page.records) };
            let bounds = PageBounds {
                records_max: left,
                page_bytes_max: self.bytes_max.saturating_sub(page.to.len()),
                inflated_bytes_max: self.state.limits.inflated_bytes_max,
            };
            let (topic, partition) = (at.topic.as_str(), at.partition.0);
            let filled = fill(&mut page.to, &found, bounds, |to, record, _| {
                let id = format_args!("{before}{}{after}", record.offset);
                self.framing.record(to, id, |to| native_of(to, topic, partition, record));
            });
            let end = PageEnd::unless_busy(filled, found.from, page.records)?;
            if end.records > 0 {
                page.seen.0.insert(spot, end.next);
                page.records += end.records;
            }
            ends.push(end.next);
        }
        Ok((page, ends))
    }

    /// Returns an `assignment` event if the member's partitions have changed.
    fn tell(&self, assignment: &MemberAssignment) -> Option<Bytes> {
        let is_news = self.told.as_ref().is_none_or(|told| told.assigned != assignment.assigned);
        let share = is_news.then(|| Share::from(assignment))?;
        let share = serde_json::to_string(&share).expect("an assignment serializes to JSON");
        self.framing.aside("assignment", &share)
    }

    /// Drops the state of partitions that have been reassigned to other members.
    fn keep_own(&mut self) {
        let Some(told) = &self.told else { return };
        self.seen.0.retain(|spot, _| told.assigned.contains(&spot.0));
        self.resumed.0.retain(|spot, _| !told.assigned.contains(&spot.0));
        if let Some(commits) = &mut self.commits {
            commits.done.retain(|spot, _| told.assigned.contains(&spot.0));
            commits.written.0.retain(|spot, _| told.assigned.contains(&spot.0));
        }
    }

    /// Seeks the member to this connection's positions after a coordinator change, and returns whether a seek was
    /// needed. A new coordinator starts from the committed offsets, which may be far behind if the client has confirmed
    /// nothing.
    async fn goes_back_to_seen(
        &mut self,
        assignment: &MemberAssignment,
        coordinator_term: u64,
    ) -> Result<bool, Error> {
        let is_another = self.coordinator_term.is_some_and(|term| term != coordinator_term);
        let seen = self.seen.0.iter().filter(|(spot, _)| assignment.assigned.contains(&spot.0));
        let to: Vec<_> = seen.map(|(spot, next)| (spot.0.clone(), SeekTo::Offset(*next))).collect();
        if !is_another || to.is_empty() {
            self.coordinator_term = Some(coordinator_term);
            return Ok(false);
        }
        match self.state.broker.groups().seek(&self.group, &self.member, to).await {
            Ok(()) => self.coordinator_term = Some(coordinator_term),
            // A partition was just reassigned. The next poll returns the new assignment, and the seek is retried.
            Err(error) if error.kind == ErrorKind::NotOwner => {}
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    /// Commits the positions from the client's last event id, for the partitions now assigned to the member.
    async fn go_on(&self, assignment: &MemberAssignment) -> Result<(), Error> {
        let ours: Vec<(TopicPartition, u64)> = self
            .resumed
            .0
            .iter()
            .filter(|(spot, _)| assignment.assigned.contains(&spot.0))
            .map(|(spot, next)| (spot.0.clone(), *next))
            .collect();
        if ours.is_empty() {
            return Ok(());
        }
        let broker = &self.state.broker;
        let which = ours.iter().map(|(at, _)| at.clone()).collect();
        let committed = broker.groups().committed_offsets(&self.group, Some(which)).await?;
        let mut rows = Vec::new();
        for ((at, next), committed) in ours.into_iter().zip(committed) {
            let tail = broker.replicas().tail(&at.topic, at.partition, Freshness::Leader).await?;
            if is_of(next, &tail) && committed.offset.is_none_or(|offset| offset < next) {
                rows.push((at, next));
            }
        }
        self.commit(rows).await
    }

    /// Commits the written pages if auto-commit is on and a commit is due. Returns whether a commit is still pending.
    async fn commit_taken(&mut self) -> Result<bool, Error> {
        let Some(commits) = &mut self.commits else { return Ok(false) };
        let flushes = self.wire.flushes();
        if let Some((_, seen)) = commits.unwritten.take_if(|(by_then, _)| *by_then < flushes) {
            commits.written = seen;
            commits.written.0.retain(|spot, _| self.seen.0.contains_key(spot));
        }
        if commits.unwritten.is_none() && commits.written != self.seen {
            commits.unwritten = Some((flushes, self.seen.clone()));
        }
        let written = commits.written.0.iter();
        let news = written.filter(|(spot, next)| commits.done.get(spot) != Some(next));
        let news: BTreeMap<EventIdPartition, u64> =
            news.map(|(spot, next)| (spot.clone(), *next)).collect();
        if news.is_empty() {
            return Ok(commits.unwritten.is_some());
        }
        if commits.last.elapsed() < COMMIT_EVERY {
            return Ok(true);
        }
        self.commit(news.iter().map(|(spot, next)| (spot.0.clone(), *next)).collect()).await?;
        if let Some(commits) = &mut self.commits {
            commits.done.extend(news);
            commits.last = Instant::now();
        }
        Ok(false)
    }

    async fn commit(&self, rows: Vec<(TopicPartition, u64)>) -> Result<(), Error> {
        if rows.is_empty() {
            return Ok(());
        }
        let row =
            |(at, offset)| NewOffset { at, offset, metadata: String::new(), leader_epoch: None };
        let commit = CommitOffsets {
            group: self.group.clone(),
            by: Committer::Member { id: self.member.clone(), generation: None },
            offsets: rows.into_iter().map(row).collect(),
        };
        match self
            .state
            .broker
            .groups()
            .commit_offsets(commit, Instant::now() + COMMIT_PATIENCE)
            .await
        {
            // The partition was just reassigned, and its new owner receives the records again.
            Err(error) if error.kind == ErrorKind::NotOwner => Ok(()),
            done => done,
        }
    }
}

/// Returns whether a client can have received the records before offset `next`. An event id beyond the high watermark
/// comes from an earlier topic with the same name, or is fabricated, so it acknowledges nothing.
fn is_of(next: u64, tail: &LogEnds) -> bool {
    next <= tail.high_watermark
}
