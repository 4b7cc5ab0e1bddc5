//! The handlers of partition calls on the leader, which serves them from its own log.

use super::leader_local::LocalAppendResult;
use super::normalize::{normalize_batch, validate_batch};
use super::request::{ReadPurpose, Writer};
use super::{
    AppendBatch, Durability, FetchBatches, Fetched, GetStableEnds, GetTail, Produced, ReadBatches,
    Replicas, TrimLog,
};
use crate::routing::{NotServed, Serve, Target, outcome_unknown, stopped_error};
use protocol::batch::{RecordBatch, Sequenced};
use raft::{Acks, FlushPolicy, Group, GroupId, Offset, ProposalObserver, Term};
use server_core::error::{Error, ErrorKind, ExpectedProducerState};
use server_core::metadata::settings::{BATCH_BYTES_MAX, SchemaValidation, TimestampType};
use server_core::metadata::{METADATA_GROUP, Topic};
use server_core::partition::{
    BatchAppend, Enlistment, FetchFrom, Freshness, LogEnds, Partition, PartitionFetchParams,
    PartitionRead, PartitionReadError, ReadView, Receipt, StableEnds, is_durable,
};
use server_core::producers::{EarlierAttempt, ProducerId, ProducerStateManager, SequenceRejection};
use server_core::stages::{self, Stage};
use std::sync::Arc;
use std::time::Duration;
use storage::planted;
use tokio::time::{Instant, sleep};

/// How long a write waits for enough in-sync replicas. A new leader needs a moment to receive
/// responses from its followers.
const IN_SYNC_TIMEOUT: Duration = Duration::from_millis(500);
/// The polling interval while a write waits for in-sync replicas.
const IN_SYNC_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Serve<AppendBatch> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        call: AppendBatch,
        deadline: Instant,
    ) -> Result<Produced, NotServed> {
        Ok(self.append_local(target, call, Writer::Client, None, None, deadline).await?.produced)
    }
}

impl Replicas {
    /// Appends a batch to a partition that this node leads. `observer` is notified when the batch
    /// is in the log.
    pub(super) async fn append_local(
        &self,
        target: &Target,
        call: AppendBatch,
        writer: Writer,
        observer: Option<Arc<dyn ProposalObserver>>,
        enlistment: Option<Enlistment<'_>>,
        deadline: Instant,
    ) -> Result<LocalAppendResult, NotServed> {
        let AppendBatch { batch, acks, expected_end } = call;
        let (partition, topic) = self.partition(target)?;
        let settings = &topic.settings;
        if writer != Writer::Registry {
            settings.check_not_registry("write to")?;
        }
        if partition.is_leader() {
            self.check_disk_space(target)?;
        }
        if acks == Acks::Quorum {
            await_in_sync(target, &partition, settings.in_sync_min(), deadline).await?;
        }
        let batch = normalize_batch(&target.name, batch, settings, self.now_ms()).await?;
        let batch_bytes_max = settings.batch_bytes_max();
        if writer == Writer::Client {
            super::check_batch_size(&target.name, batch.bytes().len(), batch_bytes_max)?;
            if self.may_be_scheduled(&topic, &batch) {
                Box::pin(self.check_delivery_times(&target.name, &topic, batch.clone())).await?;
            }
            if settings.schema_validation() != SchemaValidation::default()
                && let Err(rejection) =
                    Box::pin(self.check_schema_ids(target, &batch, deadline)).await
            {
                let produced =
                    Box::pin(self.reject_unless_appended(target, &batch, rejection, deadline))
                        .await?;
                return Ok(LocalAppendResult { produced, append_time_ms: None });
            }
        } else {
            let bytes_max = usize::try_from(BATCH_BYTES_MAX).unwrap_or(usize::MAX);
            super::check_batch_size(&target.name, batch.bytes().len(), bytes_max)?;
        }
        self.copies.admit_writer(&target.name, topic.id, deadline).await?;
        if partition.has_unfinished_copy() {
            // Boxed because every append carries this future, and almost none gets here.
            Box::pin(self.abort_copied(target, &partition, deadline)).await?;
        }
        let sequenced = batch.sequenced();
        let append_time_ms = match settings.timestamp_type() {
            TimestampType::LogAppendTime => Some(batch.max_timestamp()),
            TimestampType::CreateTime => None,
        };
        let records = batch.record_count();
        let bytes = batch.bytes().len();
        let append = BatchAppend { batch, acks, expected_end, batch_bytes_max, deadline };
        let receipt = match sequenced {
            None => Receipt::Outcome(partition.append(append, observer).await),
            Some(batch) => {
                self.append_sequenced(target, &partition, append, batch, observer, enlistment)
                    .await?
            }
        };
        let (base_offset, term, duplicate) = match receipt {
            Receipt::Outcome(outcome) => {
                let appended = self.router.check_appended(target, outcome)?;
                (appended.base_offset, appended.position.term, false)
            }
            Receipt::Duplicate { base_offset, term } => (base_offset, term, true),
            Receipt::Refused(rejection) => return Err(out_of_sequence(target, rejection).into()),
        };
        if !duplicate {
            self.traffic.record_produced(topic.id, records, bytes);
        }
        let mut base_offset = base_offset.get();
        if planted!(OffsetOffByOne) && term.get() > 1 {
            base_offset += 1;
        }
        let produced = Produced {
            base_offset: match acks {
                Acks::None => 0,
                Acks::Quorum | Acks::Leader => base_offset,
            },
            leader: self.router.id(),
            leader_epoch: term.get(),
            durability: durability(acks, settings.flush()),
            duplicate,
        };
        Ok(LocalAppendResult { produced, append_time_ms })
    }

    /// Appends records of the schema registry to its topic, which this node leads.
    pub(crate) async fn append_schemas(
        &self,
        target: &Target,
        call: AppendBatch,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        self.append_local(target, call, Writer::Registry, None, None, deadline).await.map(drop)
    }

    /// Fails with `rejection`, unless the batch is a retry. Its first attempt may have been
    /// appended before the topic's setting or its schemas changed, and the producer must not be
    /// told otherwise.
    async fn reject_unless_appended(
        &self,
        target: &Target,
        batch: &RecordBatch,
        rejection: Error,
        deadline: Instant,
    ) -> Result<Produced, NotServed> {
        let Some(sequenced) = batch.sequenced() else { return Err(rejection.into()) };
        // Only the current leader knows all earlier attempts.
        let ends =
            self.serve(target, GetTail { freshness: Freshness::Linearizable }, deadline).await?;
        let replicated = self.replicated(target.group).ok_or_else(NotServed::no_leader)?;
        match replicated.producers.earlier_attempt(&sequenced) {
            None => Err(rejection.into()),
            Some(EarlierAttempt::InFlight) => {
                Err(outcome_unknown(target, "an earlier attempt is not committed yet").into())
            }
            Some(EarlierAttempt::Committed(base_offset)) => Ok(Produced {
                base_offset: base_offset.get(),
                leader: ends.leader,
                leader_epoch: ends.leader_epoch,
                durability: durability(Acks::Quorum, self.partition(target)?.1.settings.flush()),
                duplicate: true,
            }),
        }
    }

    /// Appends the batch of an idempotent producer, within its transaction if `enlistment` names
    /// one.
    async fn append_sequenced(
        &self,
        target: &Target,
        partition: &Partition,
        append: BatchAppend,
        batch: Sequenced,
        observer: Option<Arc<dyn ProposalObserver>>,
        enlistment: Option<Enlistment<'_>>,
    ) -> Result<Receipt, NotServed> {
        let replicated = self.replicated(target.group).ok_or_else(NotServed::no_leader)?;
        let producers = &replicated.producers;
        if observer.is_some() {
            self.check_first_batch(target, producers, &batch)?;
        }
        if let Some(enlistment) = enlistment {
            let appended =
                partition.append_transactional(append, batch, producers, observer, enlistment);
            return Ok(Box::pin(appended).await?);
        }
        if ProducerId::new(batch.producer_id).is_some_and(ProducerId::is_transactional) {
            let message = format!(
                "{}: producer {} may write only in transactions",
                target.name, batch.producer_id
            );
            return Err(Error::new(ErrorKind::InvalidTransactionState, message).into());
        }
        Ok(partition.append_sequenced(append, batch, producers, observer, None).await)
    }

    /// Rejects a batch with a retriable error if the first batch of its producer may still be in
    /// flight to the previous leader.
    fn check_first_batch(
        &self,
        target: &Target,
        producers: &ProducerStateManager,
        batch: &Sequenced,
    ) -> Result<(), Error> {
        if batch.first != 0
            && let Some((leader, term)) = self.router.leader_of(target.group)
            && leader == self.router.id()
            && producers.may_overtake_first_batch(Term::new(term), batch)
        {
            let message = format!(
                "{}: the leader has changed and sequence 0 of this producer has not arrived yet",
                target.name
            );
            return Err(Error::new(ErrorKind::Busy, message));
        }
        Ok(())
    }
}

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
    pub(crate) async fn read_committed(
        &self,
        target: &Target,
        offset: u64,
        bytes_max: u64,
        purpose: ReadPurpose,
        deadline: Instant,
    ) -> Result<Vec<RecordBatch>, NotServed> {
        let from = FetchFrom::Offset(offset);
        let freshness = Freshness::Leader;
        let call = FetchBatches { from, bytes_max, bytes_min: 1, wait: Duration::ZERO, freshness };
        Ok(self
            .read_for(purpose, target, call, ReadView::COMMITTED, deadline)
            .await?
            .fetched
            .batches)
    }

    /// Reads a partition that this node leads.
    pub(super) async fn read_log(
        &self,
        target: &Target,
        call: FetchBatches,
        view: ReadView,
        deadline: Instant,
    ) -> Result<PartitionRead, NotServed> {
        self.read_for(ReadPurpose::Delivery, target, call, view, deadline).await
    }

    async fn read_for(
        &self,
        purpose: ReadPurpose,
        target: &Target,
        call: FetchBatches,
        view: ReadView,
        deadline: Instant,
    ) -> Result<PartitionRead, NotServed> {
        let (partition, topic) = self.partition(target)?;
        match partition.read(fetch_params(call, &topic, deadline), view).await {
            Ok(found) => {
                if purpose == ReadPurpose::Delivery {
                    self.traffic.record_fetched(topic.id, &found.batches);
                }
                Ok(found)
            }
            Err(PartitionReadError::Damaged(reason)) => {
                Err(self.handle_damaged_read(target, &reason).await)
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
        let (partition, topic) = self.partition(target)?;
        if topic.settings.is_compacted_only() {
            let message = format!(
                "{} cannot be trimmed: cleanup.policy=compact removes records by key only",
                target.name
            );
            return Err(Error::new(ErrorKind::PolicyViolation, message).into());
        }
        let error = |error| self.router.read_error(target, error);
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

impl Replicas {
    /// Validates a batch from another broker in the same way as one from a client, because its
    /// records are not checked again before they are read.
    pub(crate) async fn validate_append(
        &self,
        target: &Target,
        call: AppendBatch,
    ) -> Result<AppendBatch, Error> {
        let batch = validate_batch(&target.name, call.batch.into_bytes(), false).await?;
        Ok(AppendBatch { batch, ..call })
    }

    /// Returns the local replica of a partition, and its topic.
    pub(crate) fn partition(&self, target: &Target) -> Result<(Partition, Arc<Topic>), NotServed> {
        let image = self.router.image();
        let Some((_, _, topic, placement)) = image.group(target.group) else {
            return Err(if image.is_deleted(target.group) {
                Error::new(ErrorKind::UnknownTopic, format!("{} was deleted", target.name)).into()
            } else {
                NotServed::no_leader()
            });
        };
        let id = self.router.id();
        match self.router.node().group(target.group) {
            Some(group) => {
                Ok((self.partition_of(group).ok_or_else(NotServed::no_leader)?, Arc::clone(topic)))
            }
            None if placement.replicas == [id] && self.is_broken(target.group) => {
                Err(stopped_error(target, "its only replica cannot be opened").into())
            }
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
    pub(crate) fn local_replica(&self, group: GroupId) -> Option<Partition> {
        self.partition_of(self.router.node().group(group)?)
    }

    /// Handles a read that failed because the local log is damaged. Another replica takes over if
    /// the group can do without this one. Otherwise this replica keeps serving the rest of its log.
    async fn handle_damaged_read(&self, target: &Target, reason: &str) -> NotServed {
        if self.router.node().retire(target.group, reason).await {
            return NotServed::no_leader();
        }
        let image = self.router.image();
        let has_other_replicas =
            image.placement(target.group).is_some_and(|placement| placement.replicas.len() > 1);
        let (kind, detail) = if has_other_replicas {
            (
                ErrorKind::NotEnoughReplicas,
                " on this broker, and too few other replicas are in sync to take over",
            )
        } else {
            (ErrorKind::PartitionBroken, "")
        };
        let message =
            format!("{}: the requested records cannot be read{detail}: {reason}", target.name);
        Error::new(kind, message).into()
    }

    fn is_broken(&self, group: GroupId) -> bool {
        let broken = self.router.node().broken();
        group != METADATA_GROUP && broken.iter().any(|(broken, _)| *broken == group)
    }
}

/// Waits briefly for `in_sync_min` in-sync replicas, and otherwise rejects the quorum write before
/// it is proposed.
pub(super) async fn await_in_sync(
    target: &Target,
    partition: &Partition,
    in_sync_min: usize,
    deadline: Instant,
) -> Result<(), Error> {
    if in_sync_min <= 1 {
        return Ok(());
    }
    let wait_deadline = deadline.min(Instant::now() + IN_SYNC_TIMEOUT);
    loop {
        // If this replica is not the leader, the append reports that.
        let Some(in_sync) = partition.in_sync() else { return Ok(()) };
        if in_sync >= in_sync_min {
            return Ok(());
        }
        if Instant::now() >= wait_deadline {
            let message = format!(
                "{}: {in_sync} replicas are in sync; min.insync.replicas is {in_sync_min}",
                target.name
            );
            return Err(Error::new(ErrorKind::NotEnoughReplicas, message));
        }
        let _stage = stages::begin(Stage::Replicate, Some(target.group));
        sleep(IN_SYNC_POLL_INTERVAL).await;
    }
}

/// Returns the durability that an acknowledgement guarantees under the topic's flush policy.
fn durability(acks: Acks, policy: FlushPolicy) -> Durability {
    match acks {
        Acks::None => Durability::None,
        Acks::Leader => Durability::Leader,
        Acks::Quorum if is_durable(policy) => Durability::QuorumFsync,
        Acks::Quorum => Durability::Quorum,
    }
}

fn out_of_sequence(target: &Target, rejection: SequenceRejection) -> Error {
    let message = format!("{}: {rejection}", target.name);
    match rejection {
        SequenceRejection::Fenced { epoch } => Error::new(ErrorKind::ProducerFenced, message)
            .with_expected(ExpectedProducerState::Epoch(epoch)),
        SequenceRejection::Gap { due } | SequenceRejection::Stale { due } => {
            Error::new(ErrorKind::OutOfOrderSequence, message)
                .with_expected(ExpectedProducerState::Sequence(due))
        }
        SequenceRejection::OtherRequest { .. } => Error::new(ErrorKind::KeyReused, message),
    }
}
