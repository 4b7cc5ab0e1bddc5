//! Reading for a member: the coordinator says where it is, the node that was asked reads from the
//! partitions' leaders, and the coordinator moves the member before anything is given to it. So what was
//! revoked meanwhile is thrown away, not given.
//!
//! ```text
//!  begin ──► read what is there ──► nothing? ──► wait for the first record, or for news ──┐
//!    ▲            │ something                              │ news, or a heartbeat is due  │
//!    │            ▼                                        ▼                              │
//!    │◄── revoked ── deliver ──► the answer               draw again                      │
//!    └────────────────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! That the coordinator moved the member does not mean that the answer arrived: the next poll settles that
//! (see [`deliveries`](crate::coordinator::deliveries)), by what this node's [`receipts`](super::receipts) know.
//!
//! Each poll begins with another partition and gives all an equal share of its bytes, so that no
//! partition waits for ever behind a full one.

use super::ConsumerGroups;
use super::calls::{Beat, BeginPoll, BegunPoll, EndPoll};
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

/// Partitions read at the same time.
const AT_ONCE: usize = 8;

/// What came of reading one partition.
struct Read {
    at: TopicPartition,
    /// Where the coordinator said the member was.
    before: Option<u64>,
    found: Found,
}

/// What came of reading them all.
struct Reads {
    reads: Vec<Read>,
    /// Why others could not be read now.
    failed: Option<Error>,
}

impl Reads {
    fn are_empty(&self) -> bool {
        self.reads.iter().all(|read| read.found.batches.is_empty())
    }
}

impl Read {
    /// How far the member goes, if it goes anywhere.
    ///
    /// # Panics
    /// If it would go beyond what there was to read: those records would be lost to its group.
    fn step(&self, next: u64) -> Option<Advance> {
        let (from, end) = (self.found.from, self.found.tail.high_watermark);
        assert!((from..=end).contains(&next), "{}: {next} of {from}..{end} was taken", self.at);
        let moves = next > from || self.before != Some(from);
        moves.then(|| Advance { at: self.at.clone(), before: self.before, from, next })
    }
}

impl ConsumerGroups {
    /// Reads what is next for a member; `render` makes the answer of it, and says for each partition up
    /// to which offset it took records. The member goes exactly there, if the answer arrives: whoever
    /// writes it tells the receipt, or else the records are given again.
    ///
    /// `render` may be called again, if what it was shown was revoked meanwhile; what it made then is
    /// dropped.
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
                    // Where the member begins is noted before it waits there.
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
            let shown =
                |read: &Read| PolledPartition { at: read.at.clone(), found: read.found.clone() };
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

    async fn begin(&self, poll: &Poll, deadline: Instant) -> Result<BegunPoll, Error> {
        let Poll { group, member, delivered, .. } = poll;
        let begin = |received| BeginPoll { group: group.clone(), member: member.clone(), received };
        let Some(number) = delivered else {
            return self.ask_settled(group, member, begin, deadline).await;
        };
        self.ask(group, begin(Received::Named(*number)), deadline).await?.map_err(|unsettled| {
            Error::new(
                ErrorKind::Internal,
                format!("{unsettled:?}, though delivery {number} was named"),
            )
        })
    }

    async fn end(
        &self,
        poll: &Poll,
        begun: &BegunPoll,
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

    /// Reads without waiting, until `bytes_max` are there.
    async fn read_now(&self, begun: &BegunPoll, bytes_max: usize) -> Result<Reads, Error> {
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
        let mut reads = Reads { reads: Vec::with_capacity(positions.len()), failed: None };
        let mut bytes = 0;
        while let Some((at, before, found)) = reading.next().await {
            match found {
                Ok(found) => {
                    bytes += found.batches.iter().map(|batch| batch.bytes().len()).sum::<usize>();
                    reads.reads.push(Read { at, before, found });
                }
                Err(error) if error.kind == ErrorKind::OffsetOutOfRange => return Err(error),
                Err(error) => {
                    tracing::debug!(partition = %at, %error, "not read for a member now");
                    reads.failed = Some(error);
                }
            }
            if bytes >= bytes_max {
                break;
            }
        }
        Ok(reads)
    }

    /// Reads a partition where the member is, or where it is to begin.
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
            let message = format!("{at}: nothing is committed, and auto.offset.reset is none");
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
                // What is gone is gone; nothing that is left is passed over.
                let is_before = error.range.is_some_and(|(start, _)| position < Some(start));
                let begin = if is_before { FetchFrom::Earliest } else { begin };
                tracing::info!(partition = %at, %error, ?begin, "a member begins elsewhere");
                self.replicas.fetch(fetch(at, begin, bytes_max)).await
            }
            (found, _) => found,
        }
    }

    /// Waits until one of the partitions has something, which is put into `read`, or until there is
    /// reason to draw again: true.
    async fn wait_for_more(
        &self,
        poll: &Poll,
        begun: &BegunPoll,
        read: &mut Reads,
        until: Instant,
    ) -> Result<bool, Error> {
        let slice_end = until.min(Instant::now() + begun.beat_every);
        let wait = slice_end.saturating_duration_since(Instant::now());
        let mut waiting: FuturesUnordered<_> = read
            .reads
            .iter()
            .enumerate()
            .map(|(place, read)| {
                // By number: `latest` is where it was when it was found.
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

    /// Waits for news of the member's group, until `until` at the latest.
    async fn news(&self, poll: &Poll, begun: &BegunPoll, until: Instant) -> Result<(), Error> {
        let Ok(_place) = self.waiting_beats.try_acquire() else {
            sleep_until(until).await;
            return Ok(());
        };
        let beat = Beat {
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
