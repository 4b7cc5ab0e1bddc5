//! The handlers of reads and trims on the leader, which serves them from its own log.

use super::normalize::validate_batch;
use super::{
    AppendBatch, FetchBatches, Fetched, GetStableEnds, GetTail, ReadBatches, Replicas, TrimLog,
};
use crate::routing::METADATA_TIMEOUT;
use crate::routing::{NotServed, Serve, Target, outcome_unknown, stopped_error};
use protocol::batch::RecordBatch;
use raft::{Fault, Group, GroupId, Offset};
use server_core::client_limits::MemoryReservation;
use server_core::error::{Error, ErrorKind};
use server_core::memory::attach;
use server_core::metadata::Topic;
use server_core::partition::{
    FetchFrom, Freshness, LoadedRead, LogEnds, Partition, PartitionFetchParams, PartitionRead,
    PartitionReadError, ReadView, StableEnds,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

impl Serve<FetchBatches> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        call: FetchBatches,
        deadline: Instant,
    ) -> Result<Fetched, NotServed> {
        Ok(self.read_log(target, call, ReadView::COMMITTED, deadline).await?.fetched)
    }
}

impl Serve<ReadBatches> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        call: ReadBatches,
        deadline: Instant,
    ) -> Result<PartitionRead, NotServed> {
        self.read_log(target, call.fetch, ReadView::filtered(call.isolation), deadline).await
    }
}

impl Serve<GetStableEnds> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        call: GetStableEnds,
        deadline: Instant,
    ) -> Result<StableEnds, NotServed> {
        let (partition, _) = self.partition(target)?;
        let ends = partition.stable_ends(call.freshness, deadline).await;
        ends.map_err(|error| self.router.read_error(target, error))
    }
}

impl Replicas {
    /// Reads the committed batches of a partition that this node leads, without waiting for any.
    /// Their memory is returned separately, because a queue caches them under a limit of its own.
    pub(crate) async fn read_committed(
        &self,
        target: &Target,
        offset: u64,
        bytes_max: u64,
        deadline: Instant,
    ) -> Result<(Vec<RecordBatch>, Vec<MemoryReservation>), NotServed> {
        let from = FetchFrom::Offset(offset);
        let freshness = Freshness::Leader;
        let call = FetchBatches { from, bytes_max, bytes_min: 1, wait: Duration::ZERO, freshness };
        let (read, memory) =
            self.read_leader(target, call, ReadView::COMMITTED, None, deadline).await?;
        Ok((read.fetched.batches, memory))
    }

    /// Reads a partition that this node leads.
    pub(super) async fn read_log(
        &self,
        target: &Target,
        call: FetchBatches,
        view: ReadView,
        deadline: Instant,
    ) -> Result<PartitionRead, NotServed> {
        let (mut read, memory) = self.read_leader(target, call, view, None, deadline).await?;
        attach(&mut read.fetched.batches, memory);
        Ok(read)
    }

    /// Reads a partition that this node leads, as [`Partition::read_reserved`] does.
    pub(super) async fn read_leader(
        &self,
        target: &Target,
        call: FetchBatches,
        view: ReadView,
        loaded: Option<LoadedRead>,
        deadline: Instant,
    ) -> Result<(PartitionRead, Vec<MemoryReservation>), NotServed> {
        let (partition, topic) = self.partition(target)?;
        match partition.read_reserved(fetch_params(call, &topic, deadline), view, loaded).await {
            Ok(found) => Ok(found),
            Err(PartitionReadError::Damaged(reason)) => {
                Box::pin(self.read_damaged(target, call, view, &reason, deadline)).await
            }
            Err(error) => Err(self.router.read_error(target, error)),
        }
    }
}

/// Returns the parameters with which a local replica of `topic` serves a fetch.
pub(super) fn fetch_params(
    call: FetchBatches,
    topic: &Topic,
    deadline: Instant,
) -> PartitionFetchParams {
    PartitionFetchParams {
        from: call.from,
        bytes_max: usize::try_from(call.bytes_max).unwrap_or(usize::MAX),
        bytes_min: usize::try_from(call.bytes_min).unwrap_or(usize::MAX),
        wait_until: (Instant::now() + call.wait).min(deadline),
        freshness: call.freshness,
        deadline,
        skips_removed: topic.settings.is_compacted_only(),
    }
}

impl Serve<GetTail> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        call: GetTail,
        deadline: Instant,
    ) -> Result<LogEnds, NotServed> {
        let (partition, _) = self.partition(target)?;
        let tail = partition.log_ends(call.freshness, deadline).await;
        tail.map_err(|error| self.router.read_error(target, error))
    }
}

impl Serve<TrimLog> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        call: TrimLog,
        deadline: Instant,
    ) -> Result<LogEnds, NotServed> {
        // The topic may have become compacted, which rules out a trim.
        self.router.confirm_image(deadline.min(Instant::now() + METADATA_TIMEOUT)).await?;
        let (partition, topic) = self.partition(target)?;
        let error = |error| self.router.read_error(target, error);
        if topic.settings.is_compacted_only() {
            // Only the leader receives the gap reports of the other replicas.
            partition.log_ends(Freshness::Linearizable, deadline).await.map_err(error)?;
            check_accepts_loss(target, &partition, call.offset)?;
        }
        let outcome = partition.trim(Offset::new(call.offset), deadline).await.map_err(error)?;
        self.router.check_appended(target, outcome)?;
        let tail = partition.log_ends(Freshness::Leader, deadline).await;
        // The trim succeeded. If leadership moved in the meantime, only the new leader knows the
        // log's ends.
        tail.map_err(|error| match self.router.read_error(target, error) {
            NotServed::NotLeader { .. } => outcome_unknown(target, "leadership was lost").into(),
            failed @ (NotServed::Failed(_) | NotServed::Removed(_)) => failed,
        })
    }
}

/// Allows a trim of a compacted partition only if it gives up exactly the records that no available
/// replica has.
fn check_accepts_loss(target: &Target, leader: &Partition, offset: u64) -> Result<(), Error> {
    let missing = leader.raft_group().missing_records().filter(|it| it.successor.is_none());
    let refusal = match missing.map(|missing| missing.offsets.end.get()) {
        Some(end) if end == offset => return Ok(()),
        Some(end) => format!("can be trimmed only before offset {end}, where its loss ends"),
        None => "cannot be trimmed".to_owned(),
    };
    let message =
        format!("{} {refusal}: cleanup.policy=compact removes records by key only", target.name);
    Err(Error::new(ErrorKind::PolicyViolation, message))
}

impl Replicas {
    /// Validates a batch from another broker in the same way as one from a client, because its
    /// records are not checked again before they are read.
    pub(crate) async fn validate_append(
        &self,
        target: &Target,
        call: AppendBatch,
    ) -> Result<AppendBatch, Error> {
        let bytes_max = self.memory.budgets.decompressed_request;
        let batch = validate_batch(&target.name, call.batch.into_bytes(), false, bytes_max).await?;
        Ok(AppendBatch { batch, ..call })
    }

    /// Returns the local replica of a partition, and its topic.
    pub fn partition(&self, target: &Target) -> Result<(Partition, Arc<Topic>), NotServed> {
        let image = self.router.image();
        let Some((_, _, topic, placement)) = image.group(target.group) else {
            return Err(if image.is_deleted(target.group) {
                Error::new(ErrorKind::UnknownTopic, "the topic was deleted").into()
            } else {
                NotServed::no_leader()
            });
        };
        let id = self.router.id();
        match self.router.node().group(target.group) {
            Some(group) => {
                Ok((self.partition_of(group).ok_or_else(NotServed::no_leader)?, Arc::clone(topic)))
            }
            None if placement.replicas == [id] => Err(self.unopened_error(target)),
            None => Err(NotServed::no_leader()),
        }
    }

    /// Returns the partition interface of a local replica, or `None` if the replica is being
    /// reopened.
    pub(super) fn partition_of(&self, group: Group) -> Option<Partition> {
        let state = self.replicated(group.id())?;
        Some(Partition::new(group, self.router.id(), state))
    }

    /// Returns the partition interface of a group's local replica, if it is open.
    pub fn local_replica(&self, group: GroupId) -> Option<Partition> {
        self.partition_of(self.router.node().group(group)?)
    }

    /// Returns the error for a partition whose only replica is not open.
    fn unopened_error(&self, target: &Target) -> NotServed {
        let node = self.router.node();
        let Some((_, reason)) = node.broken().into_iter().find(|(it, _)| *it == target.group)
        else {
            return NotServed::no_leader();
        };
        let unopened = |reason: String| {
            stopped_error(target, &format!("its only replica cannot be opened: {reason}"))
        };
        if let Some(error) = self.router.loss_error(target.group, None, unopened) {
            return error.into();
        }
        let may_be_repaired = node.stopped_by(Fault::Damaged).contains(&target.group);
        let error = unopened(reason);
        if may_be_repaired { Error { kind: ErrorKind::NotReady, ..error } } else { error }.into()
    }
}
