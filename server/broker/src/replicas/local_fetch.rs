//! A fetch from many partitions of this node, as Kafka clients send it.
//!
//! ```text
//!   plan ──▶ enough, an error, or the timeout? ──yes──▶ reserve once ──▶ read once
//!     ▲──── wait for records ◀──no──╯
//! ```
//!
//! A backlog is not read here, but [streamed](StreamedRead) while the response is sent.

use super::{FetchBatches, LocalRead, READ_TIMEOUT, ReadLimits, ReadSource, Replicas};
use crate::routing::NotServed;
use bytes::Bytes;
use futures::StreamExt;
use futures::future::{BoxFuture, Either, OptionFuture, join_all};
use futures::stream::FuturesUnordered;
use protocol::api::Isolation;
use protocol::batch::RecordBatch;
use raft::{Offset, Role};
use server_core::client_limits::MemoryReservation;
use server_core::error::{Error, ErrorKind};
use server_core::memory::memory_of;
use server_core::partition::{
    FetchFrom, Freshness, Load, LoadedRead, Partition, PartitionRead, PlannedRead, ReadView,
    StreamError, StreamedRead,
};
use server_core::stages::{self, Stage};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

/// How long a fetch without records waits for a download from the tier, even if it has asked for
/// less.
const DOWNLOAD_WAIT_MIN: Duration = Duration::from_millis(500);

/// The size beyond which a response grows only for its minimum size or its first batch. The
/// allocator reuses the buffers of frequent responses, whereas those of rare, large ones are fresh
/// pages.
const RESPONSE_BYTES: usize = 16 << 20;

type ReadResult = Result<PartitionRead, NotServed>;

/// The outcome of a fetch from many partitions.
#[derive(Default)]
pub struct LocalFetched {
    /// The result of each read, in order.
    pub results: Vec<ReadResult>,
    /// The batches that are not loaded yet, by the index of their read. Its result has none.
    pub backlogs: BTreeMap<usize, Backlog>,
    /// The memory of all batches.
    pub memory: Option<MemoryReservation>,
}

/// The batches of one partition that [`Replicas::read_backlog`] returns piece by piece.
pub struct Backlog {
    topic: Uuid,
    read: StreamedRead,
}

impl Backlog {
    /// Returns the size of the batches that are still to be read.
    pub fn bytes(&self) -> usize {
        self.read.bytes()
    }
}

/// The partitions of a fetch.
struct LocalFetch<'a> {
    replicas: &'a Replicas,
    reads: &'a [LocalRead],
    /// Empty, or the follower that serves each read, if any.
    followers: Vec<Option<Partition>>,
    isolation: Isolation,
}

/// The records that a fetch would return now.
#[derive(Default)]
struct FetchPlan {
    /// The offsets or the error of each partition.
    results: Vec<ReadResult>,
    /// The partitions that have batches to return, with their indexes.
    reads: Vec<(usize, PlannedRead)>,
    bytes: usize,
    /// The size that counts towards the minimum. As in Kafka, a partition with more records than
    /// fit counts with its whole limit.
    available: usize,
    /// The number of partitions that have more records than fit.
    full: usize,
    /// The downloads that other partitions need first. They do not delay the response.
    downloads: Vec<BoxFuture<'static, ()>>,
}

impl Replicas {
    /// Reads partitions that this node leads, or follows if `source` allows it, without spawning a
    /// task for each. The results include markers and aborted records, which the reader must skip
    /// as a Kafka client does.
    ///
    /// Returns `None` if `interrupt` completes while the read waits for records.
    pub async fn read_local_until(
        &self,
        source: ReadSource,
        reads: &[LocalRead],
        limits: ReadLimits,
        isolation: Isolation,
        mut interrupt: Option<BoxFuture<'_, ()>>,
    ) -> Result<Option<LocalFetched>, Error> {
        let _permit = self.admission.fetch()?;
        let can_change = !reads.is_empty() || interrupt.is_some();
        let started_at = Instant::now();
        loop {
            let followers = match source {
                ReadSource::Leader => Vec::new(),
                ReadSource::LocalRack => {
                    let starts: Vec<_> =
                        reads.iter().map(|read| (read.at.target().group, read.offset)).collect();
                    Box::pin(self.leased_followers(&starts)).await
                }
            };
            let fetch = LocalFetch { replicas: self, reads, followers, isolation };
            let FetchPlan { results, reads: planned, bytes, available, full, downloads } =
                fetch.plan(limits.bytes_max).await;
            // A reader that does not wait would otherwise ask again and again until its first
            // download is complete.
            let needs_download = bytes == 0 && !downloads.is_empty();
            let wait_min = if needs_download { DOWNLOAD_WAIT_MIN } else { Duration::ZERO };
            let wait_deadline = started_at + limits.wait.max(wait_min);
            let can_grow = bytes == 0 || (full < reads.len() && available < limits.bytes_max);
            let has_enough = (available >= limits.bytes_min || !can_grow) && !needs_download;
            let is_done = has_enough || results.iter().any(Result::is_err);
            if is_done || !can_change || Instant::now() >= wait_deadline {
                let mut fetched = fetch.execute(planned, limits.bytes_min, results).await?;
                drop_oversized(&mut fetched, reads.iter().map(|it| it.bytes_max), limits.bytes_max);
                for (read, result) in reads.iter().zip(&fetched.results) {
                    if let Ok(found) = result {
                        self.traffic.record_fetched(
                            read.at.topic().id,
                            &found.batches,
                            0..u64::MAX,
                        );
                    }
                }
                return Ok(Some(fetched));
            }

            let await_growth = |(index, result): (usize, ReadResult)| {
                Some(
                    fetch.replica(index)?.wait_for_readable(result.ok()?.end(isolation), isolation),
                )
            };
            let mut changes: FuturesUnordered<_> = results
                .into_iter()
                .enumerate()
                .filter_map(await_growth)
                .map(Either::Left)
                .collect();
            changes.extend(downloads.into_iter().map(Either::Right));
            let _stage = stages::begin(Stage::Wait, None);
            tokio::select! {
                biased;
                Some(()) = OptionFuture::from(interrupt.as_mut()) => return Ok(None),
                _ = changes.next(), if !reads.is_empty() => {}
                () = sleep_until(wait_deadline) => {}
            }
        }
    }

    /// Returns the next batches of a backlog, or `None` after the last one.
    pub async fn read_backlog(
        &self,
        backlog: &mut Backlog,
    ) -> Result<Option<Vec<Bytes>>, StreamError> {
        let Some(batches) = backlog.read.next_piece().await? else { return Ok(None) };
        self.traffic.record_fetched(backlog.topic, &batches, 0..u64::MAX);
        Ok(Some(batches.into_iter().map(RecordBatch::into_bytes).collect()))
    }
}

impl LocalFetch<'_> {
    /// Divides `bytes_max` among the partitions, in the order of the request.
    async fn plan(&self, bytes_max: usize) -> FetchPlan {
        // Run these concurrently, because each may wait for a round of heartbeats.
        let ends = join_all(self.reads.iter().map(|read| self.leader_ends(read))).await;
        let mut plan =
            FetchPlan { results: Vec::with_capacity(ends.len()), ..FetchPlan::default() };
        for (index, (read, ends)) in self.reads.iter().zip(ends).enumerate() {
            let mut result = match ends {
                Some(result) => result,
                None => Box::pin(self.read(index, 0, None)).await,
            };
            let room = bytes_max.max(1).saturating_sub(plan.bytes).min(read.bytes_max.max(1));
            if let Ok(found) = &result
                && room > 0
                && found.from < found.end(self.isolation)
                && let Some(replica) = self.replica(index)
            {
                if let Some(download) = replica.pending_download(found.from) {
                    plan.downloads.push(download);
                } else if let Ok(planned) =
                    replica.plan(Offset::new(found.from), room, self.isolation).await
                {
                    // Emptied batches have no planned size, but they advance the consumer.
                    let bytes = planned.size.bytes().max(1);
                    plan.available += if planned.size.is_full() { room.max(bytes) } else { bytes };
                    plan.full += usize::from(planned.size.is_full());
                    if bytes <= room || plan.bytes == 0 {
                        plan.bytes += bytes;
                        plan.reads.push((index, planned));
                    }
                } else {
                    // Planning failed. A direct read reports the error, or has the leader serve the
                    // partition.
                    result = Box::pin(self.read(index, room, None)).await;
                }
            }
            let batches = result.iter().flat_map(|found| &found.batches);
            let bytes = batches.map(|batch| batch.bytes().len()).sum::<usize>();
            plan.bytes += bytes;
            plan.available += bytes;
            plan.results.push(result);
        }
        plan
    }

    /// Reads as many of the planned batches into `results` as there is memory for. If the fetch
    /// gets no memory in time, the client receives only the offsets, and fetches again.
    async fn execute(
        &self,
        mut planned: Vec<(usize, PlannedRead)>,
        bytes_min: usize,
        mut results: Vec<ReadResult>,
    ) -> Result<LocalFetched, Error> {
        if planned.len() > 1 {
            // Start at a random partition. The client's limit covers all planned reads, so the
            // client has no reason to rotate them itself.
            let first = rand::random_range(0..planned.len());
            planned.rotate_left(first);
        }
        let Some(least) = planned.first().map(|(_, read)| read.size.memory_min()) else {
            return Ok(LocalFetched { results, ..LocalFetched::default() });
        };
        let all: usize = planned.iter().map(|(_, read)| read.size.memory()).sum();
        let wanted = all.min(RESPONSE_BYTES.max(bytes_min.saturating_mul(2)));
        let Some(reservation) = self.replicas.memory.reads.reserve(least, wanted).await else {
            return Ok(LocalFetched { results, ..LocalFetched::default() });
        };
        let (indexes, planned): (Vec<_>, Vec<_>) = planned.into_iter().unzip();
        let (loads, mut reservation) = PlannedRead::load_or_stream(planned, reservation)
            .await
            .map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))?;
        let mut backlogs = BTreeMap::new();
        for (index, load) in indexes.into_iter().zip(loads) {
            let (Some(result), Some(read)) = (results.get_mut(index), self.reads.get(index)) else {
                continue;
            };
            match load {
                Load::Omitted => {}
                Load::Whole(loaded) => {
                    let bytes_max = loaded.bytes_max.max(1);
                    *result = Box::pin(self.read(index, bytes_max, Some(loaded))).await;
                }
                Load::Streamed(streamed) => {
                    // An empty read confirms the leadership, and returns offsets that cover the
                    // streamed batches.
                    *result = Box::pin(self.read(index, 0, None)).await;
                    if result.as_ref().is_ok_and(|found| found.batches.is_empty()) {
                        backlogs
                            .insert(index, Backlog { topic: read.at.topic().id, read: streamed });
                    }
                }
            }
        }
        let loaded: usize = results.iter().flatten().map(|found| memory_of(&found.batches)).sum();
        reservation.settle(loaded + backlogs.values().map(Backlog::bytes).sum::<usize>());
        Ok(LocalFetched { results, backlogs, memory: Some(reservation) })
    }

    /// Returns the offsets of a partition that this node leads, or the error if it has lost its
    /// quorum. Returns `None` if only a read can determine whether the requested offset is valid.
    async fn leader_ends(&self, read: &LocalRead) -> Option<ReadResult> {
        let router = &self.replicas.router;
        let group = router.node().group(read.at.target().group)?;
        let Role::Leading { .. } = group.role() else { return None };
        let replica = self.replicas.partition_of(group)?;
        let deadline = Instant::now() + READ_TIMEOUT;
        let stable =
            match replica.ends_if_nothing_to_read(read.offset, self.isolation, deadline).await {
                Ok(ends) => ends.unwrap_or_else(|| replica.local_ends()),
                Err(error) => return Some(Err(router.read_error(read.at.target(), error))),
            };
        let is_in_range =
            (stable.ends.log_start..=stable.ends.high_watermark).contains(&read.offset);
        is_in_range.then(|| Ok(PartitionRead::empty(read.offset, stable)))
    }

    /// Reads one partition without waiting for records.
    async fn read(&self, index: usize, bytes_max: usize, loaded: Option<LoadedRead>) -> ReadResult {
        let read = self.reads.get(index).expect("the index is that of a read");
        let call = FetchBatches {
            from: FetchFrom::Offset(read.offset),
            bytes_max: bytes_max.try_into().unwrap_or(u64::MAX),
            bytes_min: 0,
            wait: Duration::ZERO,
            freshness: Freshness::Leader,
        };
        let deadline = Instant::now() + READ_TIMEOUT;
        let target = read.at.target();
        let view = ReadView::raw(self.isolation);
        match self.follower(index) {
            Some(follower) => {
                self.replicas.read_follower(target, follower, call, view, loaded, deadline).await
            }
            None => Ok(self.replicas.read_leader(target, call, view, loaded, deadline).await?.0),
        }
    }

    fn follower(&self, index: usize) -> Option<&Partition> {
        self.followers.get(index)?.as_ref()
    }

    fn replica(&self, index: usize) -> Option<Partition> {
        self.follower(index).cloned().or_else(|| self.replicas.replica(&self.reads.get(index)?.at))
    }
}

/// Shortens the results that exceed their own limit or the rest of `bytes_max`. Only the first
/// result with batches may exceed them, so that its reader advances. A plan cannot enforce the
/// limits, because it knows only the total size of small batches and their neighbours.
fn drop_oversized(
    fetched: &mut LocalFetched,
    limits: impl Iterator<Item = usize>,
    bytes_max: usize,
) {
    let mut total: usize = 0;
    for (index, (result, limit)) in fetched.results.iter_mut().zip(limits).enumerate() {
        let Ok(read) = result else { continue };
        let room = limit.min(bytes_max.saturating_sub(total));
        let is_first = total == 0;
        let mut bytes = 0;
        let mut take = |added: usize| {
            let fits = is_first || bytes + added <= room;
            bytes += if fits { added } else { 0 };
            fits
        };
        let count = read.batches.iter().take_while(|batch| take(batch.bytes().len())).count();
        read.fetched.batches.truncate(count);
        if fetched.backlogs.get(&index).is_some_and(|backlog| !take(backlog.bytes())) {
            fetched.backlogs.remove(&index);
        }
        total += bytes;
    }
}
