//! Server-side fetching for a member. The coordinator returns the member's positions, the node that received the poll
//! reads from the partition leaders, and the coordinator advances the member before any record is sent. Records from
//! partitions that were revoked in the meantime are therefore discarded.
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
//! [`deliveries`](crate::coordinator::deliveries)), using this node's [`receipts`](super::receipts).
//!
//! Each poll starts at a different partition and gives every partition an equal share of its byte limit, so that a busy
//! partition cannot starve the others.

use super::ConsumerGroups;
use super::calls::{BeginPoll, BeginPollReply, EndPoll, MemberHeartbeat};
use super::request::{Delivered, OffsetReset, Poll, Polled, PolledPartition};
use crate::broker::replicas::{Fetch, READ_DEADLINE};
use crate::coordinator::{Advance, Denied, Received};
use crate::error::{Error, ErrorKind};
use crate::partition::{FetchFrom, Found, Freshness};
use futures::StreamExt;
use futures::stream::{self, FuturesUnordered};
use protocol::TopicPartition;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The maximum number of partitions that are read concurrently.
const AT_ONCE: usize = 8;

/// The result of reading one partition.
struct PartitionPollResult {
    at: TopicPartition,
    /// The member's position before the read, according to the coordinator.
    before: Option<u64>,
    found: Found,
}

/// The result of reading all of a member's partitions.
struct MemberPollResult {
    reads: Vec<PartitionPollResult>,
    /// The last error from a partition that could not be read.
    failed: Option<Error>,
}

impl MemberPollResult {
    fn are_empty(&self) -> bool {
        self.reads.iter().all(|read| read.found.batches.is_empty())
    }
}

impl PartitionPollResult {
    /// Returns the step that advances the member to `next`, or `None` if its position does not change.
    ///
    /// # Panics
    /// If `next` is outside the readable range, because the group would then skip records.
    fn step(&self, next: u64) -> Option<Advance> {
        let (from, end) = (self.found.from, self.found.tail.high_watermark);
        assert!(
            (from..=end).contains(&next),
            "{}: offset {next} is outside {from}..{end}",
            self.at
        );
        let moves = next > from || self.before != Some(from);
        moves.then(|| Advance { at: self.at.clone(), before: self.before, from, next })
    }
}

impl ConsumerGroups {
    /// Reads the next records for a member. `render` builds the response from them and returns, for each partition, the
    /// offset up to which it used records. The member advances to exactly those offsets if the response arrives. The
    /// caller must report that through the receipt, or the records are redelivered.
    ///
    /// If partitions are revoked during the poll, the rendered response is discarded and `render` is called again.
    pub async fn poll<T>(
        &self,
        poll: Poll,
        mut render: impl FnMut(&Polled) -> Result<(T, Vec<u64>), Error>,
    ) -> Result<Delivered<T>, Error> {
        let until = Instant::now() + poll.wait;
        loop {
            let deadline = until.max(Instant::now()) + READ_DEADLINE;
            let begun = self.begin(&poll, deadline).await?;
            let mut read = self.read_now(&begun, poll.bytes_max).await?;
            if read.are_empty() {
                let found: Vec<Advance> =
                    read.reads.iter().filter_map(|read| read.step(read.found.from)).collect();
                if !found.is_empty() {
                    // Record the member's start positions before waiting at them.
                    self.end(&poll, &begun, found, deadline).await?.ok();
                    if Instant::now() < until {
                        continue;
                    }
                } else if Instant::now() < until
                    && self.wait_for_more(&poll, &begun, &mut read, until).await?
                {
                    continue;
                }
                if let (true, Some(error)) = (read.reads.is_empty(), read.failed.take()) {
                    return Err(error);
                }
            }
            read.reads.retain(|read| !read.found.batches.is_empty());
            let mut polled = Polled {
                assignment: begun.assignment.clone(),
                coordinator_term: begun.start.term(),
                partitions: Vec::new(),
            };
            let nothing = |answer| Delivered { answer, number: begun.start.number, receipt: None };
            let shown = |read: &PartitionPollResult| PolledPartition {
                at: read.at.clone(),
                found: read.found.clone(),
            };
            polled.partitions.extend(read.reads.iter().map(shown));
            let (answer, taken) = render(&polled)?;
            let steps = read.reads.iter().zip(taken);
            let moves: Vec<Advance> = steps.filter_map(|(read, next)| read.step(next)).collect();
            if moves.is_empty() {
                return Ok(nothing(answer));
            }
            match self.end(&poll, &begun, moves, deadline).await? {
                Ok(number) => {
                    let receipts = &self.receipts;
                    let receipt = receipts.issue(&poll.group, &poll.member, number);
                    return Ok(Delivered { answer, number, receipt: Some(receipt) });
                }
                Err(Denied::Revoked) => {}
                Err(Denied::Overtaken) => {
                    polled.partitions.clear();
                    return Ok(nothing(render(&polled)?.0));
                }
            }
        }
    }

    async fn begin(&self, poll: &Poll, deadline: Instant) -> Result<BeginPollReply, Error> {
        let Poll { group, member, delivered, .. } = poll;
        let begin = |received| BeginPoll { group: group.clone(), member: member.clone(), received };
        let Some(number) = delivered else {
            return self.ask_settled(group, member, begin, deadline).await;
        };
        self.ask(group, begin(Received::Named(*number)), deadline).await?.map_err(|unsettled| {
            Error::new(
                ErrorKind::Internal,
                format!("{unsettled:?}, although the poll acknowledged delivery {number}"),
            )
        })
    }

    async fn end(
        &self,
        poll: &Poll,
        begun: &BeginPollReply,
        advances: Vec<Advance>,
        deadline: Instant,
    ) -> Result<Result<u64, Denied>, Error> {
        let end = EndPoll {
            group: poll.group.clone(),
            member: poll.member.clone(),
            ticket: begun.start.ticket,
            advances,
            by: self.router.id(),
        };
        self.ask(&poll.group, end, deadline).await
    }

    /// Reads the available records without waiting, and stops once it has `bytes_max` bytes.
    async fn read_now(
        &self,
        begun: &BeginPollReply,
        bytes_max: usize,
    ) -> Result<MemberPollResult, Error> {
        let positions = &begun.start.positions;
        let count = positions.len().max(1);
        let turn = usize::try_from(begun.start.ticket).unwrap_or(0) % count;
        let share = (bytes_max / count.min(AT_ONCE)).max(1);
        let order: Vec<(TopicPartition, Option<u64>)> =
            positions.iter().skip(turn).chain(positions.iter().take(turn)).cloned().collect();
        let mut reading = stream::iter(order)
            .map(|(at, before)| async move {
                let found = self.read_at(&at, before, begun.reset, share).await;
                (at, before, found)
            })
            .buffered(AT_ONCE);
        let mut reads =
            MemberPollResult { reads: Vec::with_capacity(positions.len()), failed: None };
        let mut bytes = 0;
        while let Some((at, before, found)) = reading.next().await {
            match found {
                Ok(found) => {
                    bytes += found.batches.iter().map(|batch| batch.bytes().len()).sum::<usize>();
                    reads.reads.push(PartitionPollResult { at, before, found });
                }
                Err(error) if error.kind == ErrorKind::OffsetOutOfRange => return Err(error),
                Err(error) => {
                    tracing::debug!(partition = %at, %error, "cannot read the partition for a member");
                    reads.failed = Some(error);
                }
            }
            if bytes >= bytes_max {
                break;
            }
        }
        Ok(reads)
    }

    /// Reads a partition at the member's position, or according to `reset` if it has no valid position.
    async fn read_at(
        &self,
        at: &TopicPartition,
        position: Option<u64>,
        reset: OffsetReset,
        bytes_max: usize,
    ) -> Result<Found, Error> {
        let begin = match reset {
            OffsetReset::Earliest => Some(FetchFrom::Earliest),
            OffsetReset::Latest => Some(FetchFrom::Latest),
            OffsetReset::None => None,
        };
        let nowhere = || {
            let message = format!("{at}: no offset is committed, and auto.offset.reset is none");
            Error::new(ErrorKind::OffsetOutOfRange, message)
        };
        let from = match position {
            Some(offset) => FetchFrom::Offset(offset),
            None => begin.ok_or_else(nowhere)?,
        };
        let found = self.replicas.fetch(fetch(at, from, bytes_max)).await;
        match (found, begin) {
            (Err(error), Some(begin))
                if error.kind == ErrorKind::OffsetOutOfRange && position.is_some() =>
            {
                // If the position was deleted, resume at the log start offset so that no remaining record is skipped.
                let is_before = error.range.is_some_and(|(start, _)| position < Some(start));
                let begin = if is_before { FetchFrom::Earliest } else { begin };
                tracing::info!(partition = %at, %error, ?begin, "resetting a member's out-of-range position");
                self.replicas.fetch(fetch(at, begin, bytes_max)).await
            }
            (found, _) => found,
        }
    }

    /// Waits until one of the partitions has records, and stores them in `read`. Returns `true` if the poll must
    /// instead start again, because the assignment changed or a heartbeat is due.
    async fn wait_for_more(
        &self,
        poll: &Poll,
        begun: &BeginPollReply,
        read: &mut MemberPollResult,
        until: Instant,
    ) -> Result<bool, Error> {
        let slice_end = until.min(Instant::now() + begun.beat_every);
        let wait = slice_end.saturating_duration_since(Instant::now());
        let mut waiting: FuturesUnordered<_> = read
            .reads
            .iter()
            .enumerate()
            .map(|(place, read)| {
                // Use the resolved offset, because resolving `latest` again could skip records.
                let from = FetchFrom::Offset(read.found.from);
                let fetch = Fetch { bytes_min: 1, wait, ..fetch(&read.at, from, poll.bytes_max) };
                async move { (place, self.replicas.fetch(fetch).await) }
            })
            .collect();
        let news = self.news(poll, begun, slice_end);
        tokio::pin!(news);
        loop {
            tokio::select! {
                Some((place, found)) = waiting.next() => {
                    if let Ok(found) = found && !found.batches.is_empty() {
                        drop(waiting);
                        if let Some(read) = read.reads.get_mut(place) {
                            read.found = found;
                        }
                        return Ok(false);
                    }
                }
                news = &mut news => {
                    news?;
                    return Ok(Instant::now() < until);
                }
            }
        }
    }

    /// Waits until the member's assignment changes, or until `until`.
    async fn news(&self, poll: &Poll, begun: &BeginPollReply, until: Instant) -> Result<(), Error> {
        let Ok(_place) = self.waiting_beats.try_acquire() else {
            sleep_until(until).await;
            return Ok(());
        };
        let beat = MemberHeartbeat {
            group: poll.group.clone(),
            member: poll.member.clone(),
            generation: Some(begun.assignment.generation),
            wait: until.saturating_duration_since(Instant::now()),
        };
        self.ask(&poll.group, beat, until + READ_DEADLINE).await.map(drop)
    }
}

fn fetch(at: &TopicPartition, from: FetchFrom, bytes_max: usize) -> Fetch {
    Fetch {
        topic: at.topic.clone(),
        partition: at.partition,
        from,
        bytes_max,
        bytes_min: 0,
        wait: Duration::ZERO,
        freshness: Freshness::Leader,
    }
}
