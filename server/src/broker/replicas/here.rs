//! Requests about partitions that this node leads, for clients that find leaders by themselves: what another node leads is
//! not passed on, its leader is named.

use super::normalize::checked;
use super::{AppendBatch, FetchBatches, Fetched, GetTail, Produced, READ_DEADLINE, Replicas};
use crate::broker::routing::{Leaders, NotServed, Serve, Target, WantedLeader};
use crate::error::Error;
use crate::metadata::{Placement, Topic};
use crate::partition::{EpochEnd, FetchFrom, Freshness, LogEnds, Partition};
use crate::stages::{self, Stage};
use bytes::Bytes;
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use protocol::{PartitionId, TopicName};
use raft::{Acks, ProposalObserver, Role};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// A partition of a topic that was looked up.
#[derive(Debug, Clone)]
pub struct PartitionHere {
    target: Target,
    topic: Arc<Topic>,
    partition: PartitionId,
}

/// Records for a partition that is led here, as they came.
#[derive(Clone)]
pub struct ProduceHere {
    /// One record batch, not checked yet.
    pub records: Bytes,
    /// When it is answered.
    pub acks: Acks,
    /// Answered by then at the latest.
    pub deadline: Instant,
    /// Hears when the log has them: what is proposed then comes after them.
    pub observer: Option<Arc<dyn ProposalObserver>>,
}

/// Where records went that were produced here.
#[derive(Debug, Clone)]
pub struct AppendedHere {
    /// Where they are.
    pub produced: Produced,
    /// The time that they got from the leader, in milliseconds since 1970, where the topic has that.
    pub append_time_ms: Option<i64>,
}

/// Where to read a partition that is led here.
#[derive(Debug, Clone)]
pub struct ReadHere {
    /// The partition that the records are read from.
    pub at: PartitionHere,
    /// The first offset.
    pub offset: u64,
    /// Batches are added until this is reached.
    pub bytes_max: usize,
}

/// How much to read of several partitions together.
#[derive(Debug, Clone, Copy)]
pub struct ReadLimits {
    /// Batches are added until this is reached; at least one comes.
    pub bytes_max: usize,
    /// Answered once this much is there, or `wait` has passed, or a partition has an error.
    pub bytes_min: usize,
    /// How long to wait for `bytes_min`.
    pub wait: Duration,
}

impl Replicas {
    /// A partition of a topic, or the error that says what is unknown.
    pub fn partition_here(
        &self,
        name: &TopicName,
        partition: PartitionId,
    ) -> Result<PartitionHere, Error> {
        let image = self.router.image();
        let (topic, placed) = image.partition(name, partition)?;
        let target = Target::placed(format!("{name}-{partition}"), placed);
        Ok(PartitionHere { target, topic: Arc::clone(topic), partition })
    }

    /// Appends records to a partition that this node leads.
    pub async fn produce_here(
        &self,
        at: &PartitionHere,
        produce: ProduceHere,
    ) -> Result<AppendedHere, NotServed> {
        let ProduceHere { records, acks, deadline, observer } = produce;
        let (target, settings) = (&at.target, &at.topic.settings);
        super::check_batch_size(&target.name, records.len(), settings.batch_bytes_max())?;
        let _place = self.admission.produce(records.len())?;
        let batch = checked(&target.name, records).await?;
        super::check_acks(&batch, acks)?;
        let append = AppendBatch { batch, acks, expected_end: None };
        self.append_here(target, append, observer, deadline).await
    }

    /// Reads partitions that this node leads, without a task for each. The answers are in the order of `reads`.
    pub async fn fetch_here(
        &self,
        reads: &[ReadHere],
        limits: ReadLimits,
    ) -> Result<Vec<Result<Fetched, NotServed>>, Error> {
        let _place = self.admission.fetch()?;
        let until = Instant::now() + limits.wait;
        loop {
            let found = self.read_here(reads, limits.bytes_max).await;
            let batches = found.iter().flatten().flat_map(|found| &found.batches);
            let bytes: usize = batches.map(|batch| batch.bytes().len()).sum();
            let is_done = bytes >= limits.bytes_min || found.iter().any(Result::is_err);
            if is_done || reads.is_empty() || Instant::now() >= until {
                return Ok(found);
            }
            let grows = |(read, found): (&ReadHere, &Result<Fetched, NotServed>)| {
                let end = found.as_ref().map_or(0, |found| found.tail.high_watermark);
                Some(self.replica(&read.at)?.grows(end))
            };
            let mut more: FuturesUnordered<_> =
                reads.iter().zip(&found).filter_map(grows).collect();
            let _waits = stages::begin(Stage::Wait, None);
            // Time out, or something has changed: both are reasons to look again.
            drop(timeout_at(until, more.next()).await);
        }
    }

    async fn read_here(
        &self,
        reads: &[ReadHere],
        mut bytes_left: usize,
    ) -> Vec<Result<Fetched, NotServed>> {
        let mut found = Vec::with_capacity(reads.len());
        let mut has_batch = false;
        // All at once: each may have to wait for a round of heartbeats.
        let early = join_all(reads.iter().map(|read| self.answer_without_reading(read))).await;
        for (ReadHere { at, offset, bytes_max }, early) in reads.iter().zip(early) {
            if let Some(answer) = early {
                found.push(answer);
                continue;
            }
            let call = FetchBatches {
                from: FetchFrom::Offset(*offset),
                bytes_max: (*bytes_max).min(bytes_left).try_into().unwrap_or(u64::MAX),
                bytes_min: 0,
                wait: Duration::ZERO,
                freshness: Freshness::Leader,
            };
            let deadline = Instant::now() + READ_DEADLINE;
            let mut read = Box::pin(self.serve(&at.target, call, deadline)).await;
            if let Ok(read) = &mut read {
                if bytes_left == 0 && has_batch {
                    // Its first batch comes whatever the limit is; the answer has one already.
                    read.batches.clear();
                }
                has_batch |= !read.batches.is_empty();
                let bytes = read.batches.iter().map(|batch| batch.bytes().len()).sum();
                bytes_left = bytes_left.saturating_sub(bytes);
            }
            found.push(read);
        }
        found
    }

    /// The answer of a leader that has nothing new, or that no majority follows any more.
    async fn answer_without_reading(&self, read: &ReadHere) -> Option<Result<Fetched, NotServed>> {
        let group = self.router.node().group(read.at.target.group)?;
        let Role::Leading { .. } = group.role() else { return None };
        let replica = Partition::new(group, self.router.id());
        match replica.has_nothing_at(read.offset, Instant::now() + READ_DEADLINE).await {
            Ok(ends) => Some(Ok(Fetched { from: read.offset, batches: Vec::new(), tail: ends? })),
            Err(refused) => Some(Err(self.router.refused(&read.at.target, refused))),
        }
    }

    /// The ends of a partition that this node leads.
    pub async fn ends_here(&self, at: &PartitionHere) -> Result<LogEnds, NotServed> {
        let call = GetTail { freshness: Freshness::Linearizable };
        self.serve(&at.target, call, Instant::now() + READ_DEADLINE).await
    }

    /// The first batch with a record of a time (in milliseconds since 1970) or later, in a partition that this node
    /// leads, and the offset of that record; no batch if there is none.
    pub async fn find_here(
        &self,
        at: &PartitionHere,
        timestamp: i64,
    ) -> Result<Fetched, NotServed> {
        let call = FetchBatches {
            from: FetchFrom::Timestamp(timestamp),
            bytes_max: 1,
            bytes_min: 0,
            wait: Duration::ZERO,
            freshness: Freshness::Linearizable,
        };
        self.serve(&at.target, call, Instant::now() + READ_DEADLINE).await
    }

    /// The latest time of a record in a partition that this node leads; `None` if it has no record.
    pub async fn latest_time_here(&self, at: &PartitionHere) -> Result<Option<i64>, NotServed> {
        let replica = self.replica(at).ok_or_else(NotServed::no_leader)?;
        let latest = replica.latest_time().await;
        latest.map_err(|refused| self.router.refused(&at.target, refused))
    }

    /// Where the records of a leader epoch end, in a partition that this node leads.
    pub async fn epoch_end_here(
        &self,
        at: &PartitionHere,
        epoch: u64,
    ) -> Result<Option<EpochEnd>, NotServed> {
        let replica = self.replica(at).ok_or_else(NotServed::no_leader)?;
        let end = replica.end_of_epoch(epoch, Instant::now() + READ_DEADLINE).await;
        end.map_err(|refused| self.router.refused(&at.target, refused))
    }

    /// The first offset that can be read of a partition that has a replica here.
    pub fn log_start(&self, at: &PartitionHere) -> Option<u64> {
        let group = self.router.node().group(at.target.group)?;
        Some(group.watermark().log_start.get())
    }

    /// The leaders of partitions and their terms, as far as they are known; waits a moment for those that are being elected.
    pub async fn leaders(&self, placed: &[&Placement], wanted: WantedLeader) -> Leaders {
        self.router.leaders(placed, wanted).await
    }

    /// The leader of a partition and its term, as the replica here knows them.
    pub fn leader_of(&self, at: &PartitionHere) -> Option<(raft::NodeId, u64)> {
        self.router.leader_of(at.target.group)
    }

    /// The idempotent producers that a partition remembers which has a replica here.
    pub fn producers_here(&self, at: &PartitionHere) -> Vec<crate::producers::Known> {
        self.replicated(at.target.group).map_or_else(Vec::new, |it| it.producers.known())
    }

    /// Bytes that the replica of a partition takes on the disk of this node, if it has one.
    pub fn bytes_here(&self, at: &PartitionHere) -> Option<u64> {
        let group = self.router.node().group(at.target.group)?;
        group.log().disk_bytes().ok()
    }

    /// The room on the disk of this node.
    pub fn space(&self) -> storage::DiskSpace {
        self.store.space()
    }

    fn replica(&self, at: &PartitionHere) -> Option<Partition> {
        let group = self.router.node().group(at.target.group)?;
        Some(Partition::new(group, self.router.id()))
    }
}

impl PartitionHere {
    /// The topic that this partition belongs to.
    pub fn topic(&self) -> &Topic {
        &self.topic
    }

    /// Where its replicas are.
    pub fn placement(&self) -> &Placement {
        self.topic.partition(self.partition).expect("it was looked up in this topic")
    }
}
