//! Server-side fetching for a member. The coordinator returns the member's positions, the node that
//! received the poll reads from the partitions, and the coordinator advances the member before any
//! record is sent. Records from partitions that were revoked in the meantime are therefore
//! discarded.
//!
//! ```text
//!  begin ──► read without waiting ──► empty? ──► wait for a record, or for a rebalance ───┐
//!    ▲            │ records                                │ rebalance, or heartbeat due  │
//!    │            ▼                                        ▼                              │
//!    │◄── revoked ── deliver ──► the response             start again                     │
//!    └────────────────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! Advancing the member does not prove that the response arrived. The next poll settles that (see
//! [`deliveries`](server_core::coordinator::deliveries)).
//!
//! A poll reads committed records. Transaction markers and aborted batches arrive as holes, which
//! do not end the wait. The member passes them with the next records, or with an empty delivery
//! when the wait is over.
//!
//! Each poll starts at a different partition and gives every partition an equal share of its byte
//! limit, so that a busy partition cannot starve the others.

use super::ConsumerGroups;
use super::calls::{BeginPoll, BeginPollReply, EndPoll, MemberHeartbeat};
use super::request::{Confirmation, Delivered, OffsetReset, Poll, Polled, PolledPartition};
use crate::read::{CONCURRENT_READS_MAX, Gather, Holes, Wait, ends_wait, has_records};
use crate::replicas::{Fetch, READ_TIMEOUT, ReadSource};
use protocol::TopicPartition;
use protocol::api::Isolation;
use server_core::coordinator::{Advance, Denied};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::Image;
use server_core::partition::{FetchFrom, Freshness, PartitionFetchResult};
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The result of reading one partition.
struct PartitionPollResult {
    partition: TopicPartition,
    /// The member's position before the read, according to the coordinator.
    position: Option<u64>,
    found: PartitionFetchResult,
}

/// The result of reading all of a member's partitions.
struct MemberPollResult {
    reads: Vec<PartitionPollResult>,
    /// The last error from a partition that could not be read.
    error: Option<Error>,
    /// The offsets that were removed before the member read them.
    gaps: Vec<(TopicPartition, Range<u64>)>,
}

impl MemberPollResult {
    fn is_empty(&self) -> bool {
        self.reads.iter().all(|read| read.found.batches.is_empty())
    }

    fn has_records(&self) -> bool {
        self.reads.iter().any(|read| has_records(&read.found))
    }
}

impl PartitionPollResult {
    /// Returns the step that advances the member to `next`, or `None` if its position does not
    /// change.
    ///
    /// # Panics
    /// If `next` is outside the readable range, because the group would then skip records.
    fn advance_to(&self, next: u64) -> Option<Advance> {
        let from = self.found.from;
        let end = self.found.tail.high_watermark;
        assert!(
            (from..=end).contains(&next),
            "{}: offset {next} is outside {from}..{end}",
            self.partition
        );
        let has_moved = next > from || self.position != Some(from);
        has_moved.then(|| Advance { at: self.partition.clone(), before: self.position, from, next })
    }
}

impl ConsumerGroups {
    /// Reads the next records for a member. `render` builds the response from them and returns, for
    /// each partition, the offset up to which it used records. The member advances to exactly those
    /// offsets once it confirms the delivery.
    ///
    /// If partitions are revoked during the poll, the rendered response is discarded and `render`
    /// is called again.
    pub async fn poll<T>(
        &self,
        poll: Poll,
        mut render: impl FnMut(&Polled) -> Result<(T, Vec<u64>), Error>,
    ) -> Result<Delivered<T>, Error> {
        let prepare = |_: &Polled| std::future::ready(Ok(()));
        self.poll_prepared(poll, ReadSource::Leader, prepare, |polled, ()| render(polled)).await
    }

    /// Polls as [`Self::poll`] does. `prepare` does the work on the records that may wait, such as
    /// looking up schemas, and `render` receives its result.
    pub async fn poll_prepared<P, F: Future<Output = Result<P, Error>>, T>(
        &self,
        poll: Poll,
        source: ReadSource,
        mut prepare: impl FnMut(&Polled) -> F,
        mut render: impl FnMut(&Polled, P) -> Result<(T, Vec<u64>), Error>,
    ) -> Result<Delivered<T>, Error> {
        let wait_deadline = Instant::now() + poll.wait;
        let mut previous_ticket = None;
        loop {
            let deadline = wait_deadline.max(Instant::now()) + READ_TIMEOUT;
            let image = self.router.image();
            let started = self.begin_poll(&poll, deadline).await?;
            // Tickets are consecutive unless another poll has begun or another process has the
            // member's id. This request may then belong to the earlier process, which must not take
            // the records of its successor.
            let ticket = started.start.ticket;
            let mut polled = Polled {
                assignment: started.assignment.clone(),
                coordinator_term: started.start.term(),
                partitions: Vec::new(),
            };
            let empty_delivery =
                |answer| Delivered { answer, number: started.start.number, receipt: None };
            if previous_ticket.replace(ticket).is_some_and(|previous| previous + 1 != ticket) {
                return Ok(empty_delivery(render(&polled, prepare(&polled).await?)?.0));
            }
            let mut read = self.read_available(&poll, &started, source).await?;
            // Extend the deadline, because the reads may have used it up waiting for memory.
            let deadline = deadline.max(Instant::now() + READ_TIMEOUT);
            if !read.gaps.is_empty() {
                Box::pin(self.report_gaps(&poll, std::mem::take(&mut read.gaps), deadline)).await?;
            }
            if read.is_empty() || (!read.has_records() && Instant::now() < wait_deadline) {
                let starts: Vec<Advance> =
                    read.reads.iter().filter_map(|read| read.advance_to(read.found.from)).collect();
                if !starts.is_empty() {
                    // Record the member's start positions before waiting at them.
                    self.end_poll(&poll, &started, starts, deadline).await?.ok();
                    if Instant::now() < wait_deadline || !read.is_empty() {
                        continue;
                    }
                } else if Instant::now() < wait_deadline
                    && self
                        .wait_for_records(&poll, source, &started, &mut read, wait_deadline)
                        .await?
                {
                    continue;
                }
                if read.reads.is_empty()
                    && let Some(error) = read.error.take()
                {
                    return Err(error);
                }
            }
            // Lost records are a permanent error, so report it to a member that has nothing else to
            // read.
            if let Some(error) = read.error.take()
                && error.details.lost.is_some()
                && read.reads.iter().all(|result| {
                    result.found.batches.is_empty() && result.position == Some(result.found.from)
                })
            {
                return Err(error);
            }
            let is_empty = read.is_empty();
            let idle = read.reads.extract_if(.., |read| read.found.batches.is_empty());
            let mut advances: Vec<Advance> =
                idle.filter_map(|read| read.advance_to(read.found.from)).collect();
            // The starts of an empty read were recorded above.
            advances.retain(|_| !is_empty);
            let to_polled = |read: &PartitionPollResult| PolledPartition {
                at: read.partition.clone(),
                found: read.found.clone(),
            };
            polled.partitions.extend(read.reads.iter().map(to_polled));
            let preparing = Instant::now();
            let prepared = prepare(&polled).await?;
            let deadline = deadline + preparing.elapsed();
            let (response, next_offsets) = render(&polled, prepared)?;
            if self.has_other_topics(&image, &polled) {
                continue;
            }
            let steps = read.reads.iter().zip(next_offsets.iter().copied());
            advances.extend(steps.filter_map(|(read, next)| read.advance_to(next)));
            if advances.is_empty() {
                return Ok(empty_delivery(response));
            }
            match self.end_poll(&poll, &started, advances, deadline).await? {
                Ok(number) => {
                    for (read, next) in read.reads.iter().zip(next_offsets) {
                        self.replicas.record_sent(&read.partition.topic, &read.found, next);
                    }
                    let receipt = (poll.confirmation == Confirmation::Connection)
                        .then(|| self.receipts.issue(&poll.group, &poll.member, number));
                    return Ok(Delivered { answer: response, number, receipt });
                }
                Err(Denied::Revoked) => {}
                Err(Denied::Overtaken) => {
                    polled.partitions.clear();
                    let prepared = prepare(&polled).await?;
                    return Ok(empty_delivery(render(&polled, prepared)?.0));
                }
            }
        }
    }

    /// Returns whether a polled topic is not the one of `earlier`, to which the positions belong.
    fn has_other_topics(&self, earlier: &Image, polled: &Polled) -> bool {
        let current = self.router.image();
        polled.partitions.iter().any(|PolledPartition { at, .. }| {
            let id_in = |image: &Image| image.topic(&at.topic).ok().map(|topic| topic.id);
            id_in(earlier) != id_in(&current)
        })
    }

    async fn begin_poll(&self, poll: &Poll, deadline: Instant) -> Result<BeginPollReply, Error> {
        let Poll { group, member, confirmation, .. } = poll;
        let request =
            |received| BeginPoll { group: group.clone(), member: member.clone(), received };
        self.call_with_confirmation((group, member), *confirmation, request, deadline).await
    }

    async fn end_poll(
        &self,
        poll: &Poll,
        started: &BeginPollReply,
        advances: Vec<Advance>,
        deadline: Instant,
    ) -> Result<Result<u64, Denied>, Error> {
        let request = EndPoll {
            group: poll.group.clone(),
            member: poll.member.clone(),
            ticket: started.start.ticket,
            advances,
            by: self.router.id(),
        };
        self.call_coordinator(&poll.group, request, deadline).await
    }

    /// Reads the available records without waiting, and stops at the limits of the poll.
    async fn read_available(
        &self,
        poll: &Poll,
        started: &BeginPollReply,
        source: ReadSource,
    ) -> Result<MemberPollResult, Error> {
        let positions = &started.start.positions;
        let count = positions.len().max(1);
        let rotation = usize::try_from(started.start.ticket).unwrap_or(0) % count;
        let share = (poll.bytes_max / count.min(CONCURRENT_READS_MAX)).max(1);
        let mut order = positions.clone();
        order.rotate_left(rotation);
        let fetches: Vec<Fetch> = order
            .iter()
            .map(|(at, position)| {
                fetch_request(at, position.map_or(FetchFrom::Latest, FetchFrom::Offset), 0)
            })
            .collect();
        let quiet = self.replicas.quiet_reads(source, &fetches, Isolation::Committed).await;
        let mut reads = MemberPollResult {
            reads: Vec::with_capacity(positions.len()),
            error: None,
            gaps: Vec::new(),
        };
        let mut unread = Vec::new();
        for ((partition, position), quiet) in order.into_iter().zip(quiet) {
            match quiet.map(|read| read.fetched) {
                Some(found) => reads.reads.push(PartitionPollResult { partition, position, found }),
                None => unread.push((partition, position)),
            }
        }
        let mut order = unread.into_iter();
        let mut start = |_room| {
            let (partition, position) = order.next()?;
            Some(async move {
                let found =
                    self.read_partition(source, &partition, position, started.reset, share).await;
                (partition, position, found)
            })
        };
        let memory = &self.replicas.node_memory().reads;
        let mut gather = Gather::new(memory, poll.bytes_max, poll.records_max);
        while let Some((partition, position, found)) = gather.next(&mut start).await {
            match found {
                Ok((found, gap)) => {
                    gather.add(&found);
                    reads.gaps.extend(gap.map(|gap| (partition.clone(), gap)));
                    reads.reads.push(PartitionPollResult { partition, position, found });
                }
                Err(error) if error.kind == ErrorKind::OffsetOutOfRange => return Err(error),
                // Stop reading, because the other partitions would wait just as long for memory.
                Err(error) if error.kind == ErrorKind::Busy => {
                    // Return newly resolved start offsets so that they are recorded. The next poll
                    // would otherwise resolve them again, to later offsets.
                    let has_starts =
                        reads.reads.iter().any(|it| it.position != Some(it.found.from));
                    return if reads.has_records() || has_starts { Ok(reads) } else { Err(error) };
                }
                Err(error) => {
                    tracing::debug!(partition = %partition, %error, "cannot read the partition for a member");
                    reads.error = Some(error);
                }
            }
        }
        Ok(reads)
    }

    /// Reads a partition at the member's position, or according to `reset` if it has no valid
    /// position. Also returns the offsets that were removed since that position.
    async fn read_partition(
        &self,
        source: ReadSource,
        tp: &TopicPartition,
        position: Option<u64>,
        reset: OffsetReset,
        bytes_max: usize,
    ) -> Result<(PartitionFetchResult, Option<Range<u64>>), Error> {
        let fallback = match reset {
            OffsetReset::Earliest => Some(FetchFrom::Earliest),
            OffsetReset::Latest => Some(FetchFrom::Latest),
            OffsetReset::None => None,
        };
        let no_offset = || {
            let message = format!("{tp}: no offset is committed, and auto.offset.reset is none");
            Error::new(ErrorKind::OffsetOutOfRange, message)
        };
        let from = match position {
            Some(offset) => FetchFrom::Offset(offset),
            None => fallback.ok_or_else(no_offset)?,
        };
        let fetch = fetch_request(tp, from, bytes_max);
        let found = self.replicas.read_from(source, fetch, Isolation::Committed).await;
        match (found.map(|read| read.fetched), fallback) {
            (Err(error), Some(fallback))
                if error.kind == ErrorKind::OffsetOutOfRange && position.is_some() =>
            {
                // If the position was deleted, resume at the log start offset so that no remaining
                // record is skipped.
                let is_below_start = error.range.is_some_and(|(start, _)| position < Some(start));
                let fallback = if is_below_start { FetchFrom::Earliest } else { fallback };
                tracing::info!(partition = %tp, %error, begin = ?fallback, "resetting a member's out-of-range position");
                let found = self.replicas.fetch(fetch_request(tp, fallback, bytes_max)).await?;
                let gap = position.filter(|_| is_below_start).map(|first| first..found.from);
                Ok((found, gap))
            }
            (found, _) => Ok((found?, None)),
        }
    }

    /// Waits until one of the partitions has records, and stores them in `read`. Returns `true` if
    /// the poll must instead start again, because the assignment changed or a heartbeat is due.
    async fn wait_for_records(
        &self,
        poll: &Poll,
        source: ReadSource,
        started: &BeginPollReply,
        read: &mut MemberPollResult,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let slice_end = deadline.min(Instant::now() + started.beat_every);
        let wait = slice_end.saturating_duration_since(Instant::now());
        let fetches = read.reads.iter().map(|read| {
            // Use the resolved offset, because resolving `latest` again could skip records.
            let from = FetchFrom::Offset(read.found.from);
            Fetch { bytes_min: 1, ..fetch_request(&read.partition, from, poll.bytes_max) }
        });
        let view = (source, Isolation::Committed);
        let mut waiting = Wait::start(&self.replicas, view, fetches.collect(), wait, Holes::Pass);
        let rebalance = self.await_rebalance(poll, started, slice_end);
        tokio::pin!(rebalance);
        loop {
            tokio::select! {
                Some((index, found)) = waiting.next() => {
                    if let Ok(found) = found && ends_wait(&found, Isolation::Committed) {
                        drop(waiting);
                        if let Some(read) = read.reads.get_mut(index) {
                            read.found = found.fetched;
                        }
                        return Ok(false);
                    }
                }
                result = &mut rebalance => {
                    result?;
                    return Ok(Instant::now() < deadline);
                }
            }
        }
    }

    /// Waits until the member's assignment changes, or until `deadline`.
    async fn await_rebalance(
        &self,
        poll: &Poll,
        started: &BeginPollReply,
        deadline: Instant,
    ) -> Result<(), Error> {
        let Ok(_permit) = self.waiting_heartbeats.try_acquire() else {
            sleep_until(deadline).await;
            return Ok(());
        };
        let heartbeat = MemberHeartbeat {
            group: poll.group.clone(),
            member: poll.member.clone(),
            generation: Some(started.assignment.generation),
            wait: deadline.saturating_duration_since(Instant::now()),
        };
        self.call_coordinator(&poll.group, heartbeat, deadline + READ_TIMEOUT).await.map(drop)
    }
}

fn fetch_request(tp: &TopicPartition, from: FetchFrom, bytes_max: usize) -> Fetch {
    Fetch {
        topic: tp.topic.clone(),
        partition: tp.partition,
        from,
        bytes_max,
        bytes_min: 0,
        wait: Duration::ZERO,
        freshness: Freshness::Leader,
    }
}
