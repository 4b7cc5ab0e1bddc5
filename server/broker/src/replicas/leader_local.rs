//! Requests for partitions that this node leads, for clients that locate leaders themselves. A
//! request for another node's partition is not forwarded, but fails with an error that names the
//! leader. Followers also serve the readers in their own rack.

use super::leader_append::{LocalAppendResult, StartedAppend};
use super::normalize::validate_batch;
use super::request::Writer;
use super::{AppendBatch, FetchBatches, Fetched, GetStableEnds, GetTail, READ_TIMEOUT, Replicas};
use crate::routing::{LeaderRequirement, Leaders, NotServed, Serve, Target};
use bytes::Bytes;
use futures::future::BoxFuture;
use protocol::api::Isolation;
use protocol::{PartitionId, TopicName};
use raft::{Acks, GroupHealth, ProposalObserver, Role};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{Placement, Topic};
use server_core::partition::{
    Enlistment, EpochEnd, FetchFrom, Freshness, LogEnds, Partition, PartitionRead, ReadView,
    StableEnds, Submitter,
};
use server_core::tasks::boxed;

use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long all fetch sessions share one examination of the local leaders.
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(500);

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
    /// The requested acknowledgement. `Leader` is Kafka's `acks=1`, which waits for what the
    /// topic's `acks.one.policy` says.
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

    /// Starts to append records to a partition that this node leads. The caller starts its next
    /// batch only after this has returned.
    pub fn start_local<'a>(
        &'a self,
        partition: &'a LocalPartition,
        produce: LocalProduce,
    ) -> impl Future<Output = Result<StartedAppend, NotServed>> {
        self.start_produce(&partition.target, produce, true, None)
    }

    /// Returns the result of a started append. Its outcome is unknown if it is still in flight.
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
        let bytes_max = self.memory.budgets.decompressed_request;
        let batch = validate_batch(&target.name, records, enlistment.is_some(), bytes_max).await?;
        super::check_acks(&batch, acks)?;
        let append = AppendBatch { batch, acks, expected_end: None, check: None };
        if append.is_one_shot() {
            let message = format!(
                "{}: the batch's producer id is reserved for idempotency keys",
                target.name
            );
            return Err(Error::new(ErrorKind::InvalidRecord, message).into());
        }
        let submitter = match observer {
            None if is_in_order => Submitter::IN_ORDER,
            observer => Submitter::observed_by(observer),
        };
        let mut started = self
            .start_append(target, append, Writer::KafkaClient, submitter, enlistment, deadline)
            .await?;
        started.permit = Some(permit);
        Ok(started)
    }

    /// Returns a future that completes once the offsets or the leader of a partition may differ
    /// from those in `read`. Returns `None` if they already do, or if this node is not the leader.
    pub fn watch_ends(
        &self,
        partition: &LocalPartition,
        read: &PartitionRead,
    ) -> Option<BoxFuture<'static, ()>> {
        let known = StableEnds { ends: read.tail, last_stable_offset: read.last_stable_offset };
        Some(Box::pin(self.replica(partition)?.watch_ends(known)?))
    }

    /// Returns whether every group that this node leads has recently had a quorum. The loss of a
    /// quorum completes no future of [`Replicas::watch_ends`].
    pub fn all_leaders_have_quorum(&self) -> bool {
        let mut last = self.quorum_check.lock();
        last.take_if(|(at, _)| at.elapsed() >= QUORUM_CHECK_INTERVAL);
        let check = || {
            let groups = self.router.node().groups();
            let mut led = groups.iter().filter(|it| matches!(it.role(), Role::Leading { .. }));
            (Instant::now(), led.all(|it| it.has_quorum() && it.health() == GroupHealth::Running))
        };
        last.get_or_insert_with(check).1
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
    /// partition that this node leads, below the end that `isolation` sets. Returns its offset and
    /// its batch, or no batch if there is no such record.
    #[boxed]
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
    #[boxed]
    pub async fn local_max_timestamp(
        &self,
        partition: &LocalPartition,
    ) -> Result<Option<i64>, NotServed> {
        let replica = self.replica(partition).ok_or_else(NotServed::no_leader)?;
        let latest = replica.latest_time().await;
        latest.map_err(|error| self.router.read_error(&partition.target, error))
    }

    /// Returns the end offset of a leader epoch in a partition that this node leads.
    #[boxed]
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
        self.replicated(partition.target.group)
            .map_or_else(Vec::new, |state| state.producers.producers())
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

    pub fn replica(&self, partition: &LocalPartition) -> Option<Partition> {
        self.local_replica(partition.target.group)
    }
}

impl LocalPartition {
    pub fn target(&self) -> &Target {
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
