//! Requests for partitions that this node leads, for clients that locate leaders themselves. A
//! request for another node's partition is not forwarded, but fails with an error that names the
//! leader. Followers also serve the readers in their own rack.

use super::leader_append::{LocalAppendResult, StartedAppend};
use super::normalize::validate_batch;
use super::request::Writer;
use super::{
    AppendBatch, FetchBatches, Fetched, GetStableEnds, GetTail, READ_TIMEOUT, ReadSource, Replicas,
};
use crate::routing::{LeaderRequirement, Leaders, NotServed, Serve, Target};
use bytes::Bytes;
use futures::StreamExt;
use futures::future::{BoxFuture, Either, OptionFuture, join_all};
use futures::stream::FuturesUnordered;
use protocol::api::Isolation;
use protocol::{PartitionId, TopicName};
use raft::{Acks, ProposalObserver, Role};
use server_core::error::Error;
use server_core::metadata::{Placement, Topic};
use server_core::partition::{
    Enlistment, EpochEnd, FetchFrom, Freshness, LogEnds, Partition, PartitionRead, ReadView,
    StableEnds, Submitter,
};
use server_core::stages::{self, Stage};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// How long a fetch without records waits for a download from the tier, even if it has asked for
/// less.
const DOWNLOAD_WAIT_MIN: Duration = Duration::from_millis(500);

/// A partition that was resolved in the metadata.
#[derive(Debug, Clone)]
pub struct LocalPartition {
    target: Target,
    topic: Arc<Topic>,
    partition: PartitionId,
}

/// A produce request for a partition that this node leads.
#[derive(Clone)]
pub struct LocalProduce {
    /// One record batch, not validated yet.
    pub records: Bytes,
    /// The acknowledgement level to wait for.
    pub acks: Acks,
    /// The deadline for the response.
    pub deadline: Instant,
    /// Notified when the batch is in the log. Anything proposed afterwards is ordered after it.
    pub observer: Option<Arc<dyn ProposalObserver>>,
}

/// A read of one partition that this node leads.
#[derive(Debug, Clone)]
pub struct LocalRead {
    /// The partition that the records are read from.
    pub at: LocalPartition,
    /// The first offset to read.
    pub offset: u64,
    /// A soft size limit: batches are added until it is reached.
    pub bytes_max: usize,
}

/// The combined limits of a read of several partitions.
#[derive(Debug, Clone, Copy)]
pub struct ReadLimits {
    /// A soft size limit: batches are added until it is reached, and the first batch is always
    /// returned.
    pub bytes_max: usize,
    /// The read completes once it has this many bytes, `wait` has passed, or a partition has an
    /// error.
    pub bytes_min: usize,
    /// How long to wait for `bytes_min`.
    pub wait: Duration,
}

impl Replicas {
    /// Resolves a partition, or fails if the topic or the partition is unknown.
    pub fn resolve_partition(
        &self,
        name: &TopicName,
        partition: PartitionId,
    ) -> Result<LocalPartition, Error> {
        let image = self.router.image();
        let (topic, placement) = image.partition(name, partition)?;
        let target = Target::from_placement(format!("{name}-{partition}"), placement);
        Ok(LocalPartition { target, topic: Arc::clone(topic), partition })
    }

    /// Appends records to a partition that this node leads.
    pub async fn produce_local(
        &self,
        partition: &LocalPartition,
        produce: LocalProduce,
    ) -> Result<LocalAppendResult, NotServed> {
        let deadline = produce.deadline;
        let started = self.start_produce(&partition.target, produce, false, None).await?;
        self.await_append(&partition.target, started, deadline).await
    }

    /// Starts [`Replicas::produce_local`] for a caller that starts its next batch only after this
    /// has returned.
    #[doc(hidden)]
    pub fn start_local<'a>(
        &'a self,
        partition: &'a LocalPartition,
        produce: LocalProduce,
    ) -> impl Future<Output = Result<StartedAppend, NotServed>> {
        self.start_produce(&partition.target, produce, true, None)
    }

    /// Returns the result of a started append. Its outcome is unknown if it is still in flight.
    #[doc(hidden)]
    pub fn finish_local(
        &self,
        partition: &LocalPartition,
        append: StartedAppend,
    ) -> Result<LocalAppendResult, NotServed> {
        self.finish_append(&partition.target, append)
    }

    /// Validates a batch and starts to append it, within its transaction if `enlistment` names one.
    pub(crate) async fn start_produce(
        &self,
        target: &Target,
        produce: LocalProduce,
        is_in_order: bool,
        enlistment: Option<Box<Enlistment<'_>>>,
    ) -> Result<StartedAppend, NotServed> {
        let LocalProduce { records, acks, deadline, observer } = produce;
        if let Some((_, _, topic, _)) = self.router.image().group(target.group) {
            super::check_batch_size(&target.name, records.len(), topic.settings.batch_bytes_max())?;
        }
        let permit = self.admission.produce(records.len())?;
        let batch = validate_batch(&target.name, records, enlistment.is_some()).await?;
        super::check_acks(&batch, acks)?;
        let append = AppendBatch { batch, acks, expected_end: None };
        let submitter = match observer {
            None if is_in_order => Submitter::IN_ORDER,
            observer => Submitter::observed_by(observer),
        };
        let mut started = self
            .start_append(target, append, Writer::Client, submitter, enlistment, deadline)
            .await?;
        started.permit = Some(permit);
        Ok(started)
    }

    /// Reads partitions that this node leads up to their high watermarks, with markers and aborted
    /// records.
    pub async fn fetch_local(
        &self,
        reads: &[LocalRead],
        limits: ReadLimits,
    ) -> Result<Vec<Result<Fetched, NotServed>>, Error> {
        let results = self.read_local(reads, limits, Isolation::Uncommitted).await?;
        Ok(results.into_iter().map(|result| result.map(|read| read.fetched)).collect())
    }

    /// Reads partitions that this node leads, without spawning a task for each. The results are in
    /// the order of `reads`. They include markers and aborted records, which the reader must skip
    /// as a Kafka client does.
    pub async fn read_local(
        &self,
        reads: &[LocalRead],
        limits: ReadLimits,
        isolation: Isolation,
    ) -> Result<Vec<Result<PartitionRead, NotServed>>, Error> {
        self.read_local_from(ReadSource::Leader, reads, limits, isolation).await
    }

    /// Reads as [`Replicas::read_local`] does, and also from this node's followers if `source`
    /// allows it.
    #[doc(hidden)]
    pub async fn read_local_from(
        &self,
        source: ReadSource,
        reads: &[LocalRead],
        limits: ReadLimits,
        isolation: Isolation,
    ) -> Result<Vec<Result<PartitionRead, NotServed>>, Error> {
        Ok(self.read_local_until(source, reads, limits, isolation, None).await?.unwrap_or_default())
    }

    /// Reads as [`Replicas::read_local_from`] does. Returns `None` if `interrupt` completes while
    /// the read waits for records.
    #[doc(hidden)]
    pub async fn read_local_until(
        &self,
        source: ReadSource,
        reads: &[LocalRead],
        limits: ReadLimits,
        isolation: Isolation,
        mut interrupt: Option<BoxFuture<'_, ()>>,
    ) -> Result<Option<Vec<Result<PartitionRead, NotServed>>>, Error> {
        let _permit = self.admission.fetch()?;
        let can_change = !reads.is_empty() || interrupt.is_some();
        let started_at = Instant::now();
        loop {
            let followers = match source {
                ReadSource::Leader => Vec::new(),
                ReadSource::LocalRack => {
                    let starts: Vec<_> =
                        reads.iter().map(|read| (read.at.target.group, read.offset)).collect();
                    Box::pin(self.leased_followers(&starts)).await
                }
            };
            let (results, downloads) =
                self.read_available(reads, &followers, limits.bytes_max, isolation).await;
            let batches = results.iter().flatten().flat_map(|results| &results.batches);
            let bytes: usize = batches.map(|batch| batch.bytes().len()).sum();
            // A reader that does not wait would otherwise ask again and again until its first
            // download is complete.
            let needs_download = bytes == 0 && !downloads.is_empty();
            let wait_min = if needs_download { DOWNLOAD_WAIT_MIN } else { Duration::ZERO };
            let wait_deadline = started_at + limits.wait.max(wait_min);
            let has_enough = bytes >= limits.bytes_min && !needs_download;
            let is_done = has_enough || results.iter().any(Result::is_err);
            if is_done || !can_change || Instant::now() >= wait_deadline {
                return Ok(Some(results));
            }
            let mut followers = followers.into_iter();
            let await_growth =
                |(read, results): (&LocalRead, &Result<PartitionRead, NotServed>)| {
                    let end = results.as_ref().map_or(0, |results| results.end(isolation));
                    let replica = followers.next().flatten().or_else(|| self.replica(&read.at))?;
                    Some(replica.wait_for_readable(end, isolation))
                };
            let mut changes: FuturesUnordered<_> =
                reads.iter().zip(&results).filter_map(await_growth).map(Either::Left).collect();
            changes.extend(downloads.into_iter().map(Either::Right));
            let _stage = stages::begin(Stage::Wait, None);
            // Read again after a change or after the timeout.
            tokio::select! {
                biased;
                Some(()) = OptionFuture::from(interrupt.as_mut()) => return Ok(None),
                _ = changes.next(), if !reads.is_empty() => {}
                () = sleep_until(wait_deadline) => {}
            }
        }
    }

    /// Returns a future that completes once the offsets or the leader of a partition may differ
    /// from those in `read`. Returns `None` if they already do, or if this node is not the leader.
    #[doc(hidden)]
    pub fn watch_ends(
        &self,
        partition: &LocalPartition,
        read: &PartitionRead,
    ) -> Option<BoxFuture<'static, ()>> {
        let known = StableEnds { ends: read.tail, last_stable_offset: read.last_stable_offset };
        Some(Box::pin(self.replica(partition)?.watch_ends(known)?))
    }

    /// Reads without waiting. `followers` is empty, or has the follower that serves each read, if
    /// any.
    ///
    /// A read that needs a download from the tier is empty, so that it does not delay the others.
    /// Also returns these downloads.
    async fn read_available(
        &self,
        reads: &[LocalRead],
        followers: &[Option<Partition>],
        mut bytes_left: usize,
        isolation: Isolation,
    ) -> (Vec<Result<PartitionRead, NotServed>>, Vec<BoxFuture<'static, ()>>) {
        let mut downloads = Vec::new();
        let mut results = Vec::with_capacity(reads.len());
        let mut has_batch = false;
        // Run these concurrently, because each may wait for a round of heartbeats.
        let early = join_all(reads.iter().map(|read| self.try_empty_fetch(read, isolation))).await;
        let mut followers = followers.iter();
        for (LocalRead { at, offset, bytes_max }, early) in reads.iter().zip(early) {
            let follower = followers.next().and_then(Option::as_ref);
            if let Some(result) = early {
                results.push(result);
                continue;
            }
            if self.remote_tier.has_store()
                && let Some(replica) = follower.cloned().or_else(|| self.replica(at))
                && let Some(download) = replica.pending_download(*offset)
            {
                downloads.push(download);
                results.push(Ok(PartitionRead::empty(*offset, replica.local_ends())));
                continue;
            }
            let call = FetchBatches {
                from: FetchFrom::Offset(*offset),
                bytes_max: (*bytes_max).min(bytes_left).try_into().unwrap_or(u64::MAX),
                bytes_min: 0,
                wait: Duration::ZERO,
                freshness: Freshness::Leader,
            };
            let deadline = Instant::now() + READ_TIMEOUT;
            let target = &at.target;
            let view = ReadView::raw(isolation);
            let mut read = match follower {
                Some(follower) => {
                    Box::pin(self.read_follower(target, follower, call, view, deadline)).await
                }
                None => Box::pin(self.read_log(target, call, view, deadline)).await,
            };
            if let Ok(read) = &mut read {
                if bytes_left == 0 && has_batch {
                    // A read returns its first batch regardless of the limit, but the response
                    // already has a batch.
                    read.fetched.batches.clear();
                    read.aborted.clear();
                }
                has_batch |= !read.batches.is_empty();
                let bytes = read.batches.iter().map(|batch| batch.bytes().len()).sum();
                bytes_left = bytes_left.saturating_sub(bytes);
            }
            results.push(read);
        }
        (results, downloads)
    }

    /// Returns the result without reading the log if the leader has no new records or has lost its
    /// quorum.
    async fn try_empty_fetch(
        &self,
        read: &LocalRead,
        isolation: Isolation,
    ) -> Option<Result<PartitionRead, NotServed>> {
        let group = self.router.node().group(read.at.target.group)?;
        let Role::Leading { .. } = group.role() else { return None };
        let replica = self.partition_of(group)?;
        let deadline = Instant::now() + READ_TIMEOUT;
        match replica.ends_if_nothing_to_read(read.offset, isolation, deadline).await {
            Ok(ends) => Some(Ok(PartitionRead::empty(read.offset, ends?))),
            Err(error) => Some(Err(self.router.read_error(&read.at.target, error))),
        }
    }

    /// Returns the log start offset and the high watermark of a partition that this node leads.
    pub async fn local_log_ends(&self, partition: &LocalPartition) -> Result<LogEnds, NotServed> {
        let call = GetTail { freshness: Freshness::Linearizable };
        self.serve(&partition.target, call, Instant::now() + READ_TIMEOUT).await
    }

    /// Returns the offset range and the last stable offset of a partition that this node leads.
    pub async fn local_stable_ends(
        &self,
        partition: &LocalPartition,
    ) -> Result<StableEnds, NotServed> {
        let call = GetStableEnds { freshness: Freshness::Linearizable };
        self.serve(&partition.target, call, Instant::now() + READ_TIMEOUT).await
    }

    /// Finds the first record at or after `timestamp` (milliseconds since the Unix epoch) in a
    /// partition that this node leads. Returns its offset and its batch, or no batch if there is no
    /// such record.
    pub async fn find_by_timestamp(
        &self,
        partition: &LocalPartition,
        timestamp: i64,
    ) -> Result<Fetched, NotServed> {
        self.find_local_by_timestamp(partition, timestamp, Isolation::Uncommitted).await
    }

    /// Searches as [`Replicas::find_by_timestamp`] does, below the end that `isolation` sets.
    pub async fn find_local_by_timestamp(
        &self,
        partition: &LocalPartition,
        timestamp: i64,
        isolation: Isolation,
    ) -> Result<Fetched, NotServed> {
        let call = FetchBatches {
            from: FetchFrom::Timestamp(timestamp),
            bytes_max: 1,
            bytes_min: 0,
            wait: Duration::ZERO,
            freshness: Freshness::Linearizable,
        };
        let view = ReadView::raw(isolation);
        let deadline = Instant::now() + READ_TIMEOUT;
        Ok(self.read_log(&partition.target, call, view, deadline).await?.fetched)
    }

    /// Returns the largest record timestamp in a partition that this node leads, or `None` if it is
    /// empty.
    pub async fn local_max_timestamp(
        &self,
        partition: &LocalPartition,
    ) -> Result<Option<i64>, NotServed> {
        let replica = self.replica(partition).ok_or_else(NotServed::no_leader)?;
        let latest = replica.latest_time().await;
        latest.map_err(|error| self.router.read_error(&partition.target, error))
    }

    /// Returns the end offset of a leader epoch in a partition that this node leads.
    pub async fn local_epoch_end(
        &self,
        partition: &LocalPartition,
        epoch: u64,
    ) -> Result<Option<EpochEnd>, NotServed> {
        let replica = self.replica(partition).ok_or_else(NotServed::no_leader)?;
        let end = replica.end_of_epoch(epoch, Instant::now() + READ_TIMEOUT).await;
        end.map_err(|error| self.router.read_error(&partition.target, error))
    }

    /// Returns the log start offset of a partition's local replica, if there is one.
    pub fn log_start(&self, partition: &LocalPartition) -> Option<u64> {
        let group = self.router.node().group(partition.target.group)?;
        Some(group.watermark().log_start.get())
    }

    /// Returns the known leaders of partitions and their terms. Waits briefly for elections in
    /// progress.
    pub async fn leaders(
        &self,
        placements: &[&Placement],
        requirement: LeaderRequirement,
    ) -> Leaders {
        self.router.leaders(placements, requirement).await
    }

    /// Returns a partition's leader and its term, according to the local replica.
    pub fn leader_of(&self, partition: &LocalPartition) -> Option<(raft::NodeId, u64)> {
        self.router.leader_of(partition.target.group)
    }

    /// Returns the idempotent producers that a partition's local replica tracks.
    pub fn local_producers(
        &self,
        partition: &LocalPartition,
    ) -> Vec<server_core::producers::ProducerSummary> {
        self.replicated(partition.target.group).map_or_else(Vec::new, |it| it.producers.producers())
    }

    /// Returns the size on disk of a partition's local replica, if there is one.
    pub fn local_log_bytes(&self, partition: &LocalPartition) -> Option<u64> {
        let group = self.router.node().group(partition.target.group)?;
        group.log().disk_bytes().ok()
    }

    /// Returns the total and free space of this node's disk.
    pub fn space(&self) -> storage::DiskSpace {
        self.store.space()
    }

    fn replica(&self, partition: &LocalPartition) -> Option<Partition> {
        self.local_replica(partition.target.group)
    }
}

impl LocalPartition {
    pub(crate) fn target(&self) -> &Target {
        &self.target
    }

    /// Returns the topic that this partition belongs to.
    pub fn topic(&self) -> &Topic {
        &self.topic
    }

    /// Returns the placement of the partition's replicas.
    pub fn placement(&self) -> &Placement {
        self.topic.partition(self.partition).expect("the partition was resolved in this topic")
    }
}
