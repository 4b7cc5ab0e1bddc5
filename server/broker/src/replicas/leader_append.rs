//! Appends a batch on its partition's leader, for HTTP, Kafka and internal writers alike.
//!
//! An append has two halves. *Starting* it checks the batch and gives it its position in the
//! group's inbox; the usual batch gets there without waiting. *Finishing* it turns the outcome into
//! a result. In between, a request can wait for all its batches at once.

use super::normalize::normalize_batch;
use super::request::Writer;
use super::{AppendBatch, Durability, GetTail, Produced, Replicas};
use crate::disks::Priority;
use crate::routing::{NotServed, Serve, Target, outcome_unknown};
use protocol::batch::Sequenced;
use raft::{Acks, FlushPolicy, Offset, Term};
use server_core::error::{Error, ErrorKind, ExpectedProducerState};
use server_core::metadata::settings::{BATCH_BYTES_MAX, SchemaValidation, TimestampType};
use server_core::partition::{
    BatchAppend, Enlistment, Freshness, Partition, Receipt, Started, Submitter, is_durable,
};
use server_core::producers::{EarlierAttempt, ProducerId, ProducerStateManager, SequenceRejection};
use server_core::stages::{self, Stage, TimedProposal};
use std::time::Duration;
use storage::planted;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// How long a write waits for enough in-sync replicas. A new leader needs a moment to receive
/// responses from its followers.
const IN_SYNC_TIMEOUT: Duration = Duration::from_millis(500);
/// The polling interval while a write waits for in-sync replicas.
const IN_SYNC_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The result of a produce request to a partition that this node leads.
#[derive(Debug, Clone)]
pub struct LocalAppendResult {
    /// The offsets and the durability of the appended batch.
    pub produced: Produced,
    /// The timestamp that the leader assigned, in milliseconds since the Unix epoch, if the topic
    /// uses log append time.
    pub append_time_ms: Option<i64>,
}

/// An append between its two halves.
pub struct StartedAppend {
    started: Started,
    topic: Uuid,
    acks: Acks,
    flush: FlushPolicy,
    records: u32,
    bytes: usize,
    append_time_ms: Option<i64>,
    /// The batch's share of the limit on produce requests in flight.
    pub permit: Option<OwnedSemaphorePermit>,
}

impl StartedAppend {
    /// Returns the proposal of the batch, unless its result was known without one.
    pub fn proposal(&mut self) -> Option<&mut TimedProposal> {
        match &mut self.started {
            Started::Queued(proposal) => Some(proposal),
            Started::Finished(_) => None,
        }
    }
}

impl Serve<AppendBatch> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        call: AppendBatch,
        deadline: Instant,
    ) -> Result<Produced, NotServed> {
        Ok(self.append_local(target, call, Writer::Client, deadline).await?.produced)
    }
}

impl Replicas {
    /// Appends a batch to a partition that this node leads.
    pub(super) async fn append_local(
        &self,
        target: &Target,
        call: AppendBatch,
        writer: Writer,
        deadline: Instant,
    ) -> Result<LocalAppendResult, NotServed> {
        let started = self.start_append(target, call, writer, Submitter::default(), None, deadline);
        self.await_append(target, started.await?, deadline).await
    }

    /// Checks a batch and queues it, within its transaction if `enlistment` names one. The steps
    /// that few batches need are boxed, because every batch carries this future.
    pub(super) async fn start_append(
        &self,
        target: &Target,
        call: AppendBatch,
        writer: Writer,
        submitter: Submitter,
        enlistment: Option<Box<Enlistment<'_>>>,
        deadline: Instant,
    ) -> Result<StartedAppend, NotServed> {
        let AppendBatch { batch, acks, expected_end, check } = call;
        let (partition, topic) = self.partition(target)?;
        let settings = &topic.settings;
        if writer != Writer::Registry {
            settings.check_not_registry("write to")?;
        }
        if partition.is_leader() {
            let priority = if writer.is_client() { Priority::Normal } else { Priority::High };
            self.disks.check_disk_space(target, priority)?;
        }
        let (acks, in_sync_min) = writer.terms(acks, settings);
        if acks == Acks::Quorum && lacks_in_sync(&partition, in_sync_min) {
            Box::pin(await_in_sync(target, &partition, in_sync_min, deadline)).await?;
        }
        let batch = normalize_batch(&target.name, batch, settings, self.now_ms()).await?;
        let batch_bytes_max = settings.batch_bytes_max();
        let (records, bytes) = (batch.record_count(), batch.bytes().len());
        let started_append = |started, append_time_ms| StartedAppend {
            started,
            topic: topic.id,
            acks,
            flush: settings.flush(),
            records,
            bytes,
            append_time_ms,
            permit: None,
        };
        if writer.is_client() {
            super::check_batch_size(&target.name, bytes, batch_bytes_max)?;
            if self.may_be_scheduled(&topic, &batch) {
                Box::pin(self.check_delivery_times(&target.name, &topic, batch.clone())).await?;
            }
            if settings.schema_validation() != SchemaValidation::default()
                && let Err(rejection) =
                    Box::pin(self.check_schema_ids(target, &batch, deadline)).await
            {
                let earlier =
                    self.reject_unless_appended(target, batch.sequenced(), rejection, deadline);
                let (base_offset, term) = Box::pin(earlier).await?;
                let duplicate = Receipt::Duplicate { base_offset, term };
                return Ok(started_append(Started::Finished(duplicate), None));
            }
        } else {
            let bytes_max = usize::try_from(BATCH_BYTES_MAX).unwrap_or(usize::MAX);
            super::check_batch_size(&target.name, bytes, bytes_max)?;
        }
        self.copies.admit_writer(&target.name, topic.id, deadline).await?;
        if partition.has_unfinished_copy() {
            Box::pin(self.abort_copied(target, &partition, deadline)).await?;
        }
        let sequenced = batch.sequenced();
        let append_time_ms = match settings.timestamp_type() {
            TimestampType::LogAppendTime => Some(batch.max_timestamp()),
            TimestampType::CreateTime => None,
        };
        let append = BatchAppend { batch, acks, expected_end, check, batch_bytes_max, deadline };
        let started = match sequenced {
            None => partition.start_append(append, submitter).await.into(),
            Some(batch) => {
                self.start_sequenced(target, &partition, append, batch, submitter, enlistment)
                    .await?
            }
        };
        Ok(started_append(started, append_time_ms))
    }

    /// Waits for an append, and finishes it.
    pub(crate) async fn await_append(
        &self,
        target: &Target,
        append: StartedAppend,
        deadline: Instant,
    ) -> Result<LocalAppendResult, NotServed> {
        let started = Started::Finished(append.started.wait(deadline).await);
        self.finish_append(target, StartedAppend { started, ..append })
    }

    /// Returns the result of an append. Its outcome is unknown if it is still in flight.
    pub(super) fn finish_append(
        &self,
        target: &Target,
        append: StartedAppend,
    ) -> Result<LocalAppendResult, NotServed> {
        let StartedAppend { started, topic, acks, flush, records, bytes, append_time_ms, .. } =
            append;
        let (base_offset, term, duplicate) = match started.into_receipt() {
            Receipt::Outcome(outcome) => {
                let appended = self.router.check_appended(target, outcome)?;
                (appended.base_offset, appended.position.term, false)
            }
            Receipt::Duplicate { base_offset, term } => (base_offset, term, true),
            Receipt::Refused(rejection) => return Err(out_of_sequence(target, rejection).into()),
        };
        if !duplicate {
            self.traffic.record_produced(topic, records, bytes);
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
            durability: durability(acks, flush),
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
        self.append_local(target, call, Writer::Registry, deadline).await.map(drop)
    }

    /// Fails with `rejection`, unless the batch is a retry. Its first attempt may have been
    /// appended before the topic's setting or its schemas changed, and the producer must not be
    /// sent an error for it. Returns the offset of that attempt, and the current term.
    pub(super) async fn reject_unless_appended(
        &self,
        target: &Target,
        batch: Option<Sequenced>,
        rejection: Error,
        deadline: Instant,
    ) -> Result<(Offset, Term), NotServed> {
        let Some(sequenced) = batch else { return Err(rejection.into()) };
        // Confirm the leadership, because only the current leader knows all earlier attempts.
        let ends =
            self.serve(target, GetTail { freshness: Freshness::Linearizable }, deadline).await?;
        let replicated = self.replicated(target.group).ok_or_else(NotServed::no_leader)?;
        let _recalled =
            self.prepare_archive(target, &replicated.producers, &sequenced, deadline).await?;
        match replicated.producers.earlier_attempt(&sequenced).map_err(Error::from)? {
            None => Err(rejection.into()),
            Some(EarlierAttempt::InFlight) => {
                Err(outcome_unknown(target, "an earlier attempt is not committed yet").into())
            }
            Some(EarlierAttempt::Committed(base_offset)) => {
                Ok((base_offset, Term::new(ends.leader_epoch)))
            }
        }
    }

    /// Queues the batch of an idempotent producer.
    async fn start_sequenced(
        &self,
        target: &Target,
        partition: &Partition,
        append: BatchAppend,
        batch: Sequenced,
        submitter: Submitter,
        enlistment: Option<Box<Enlistment<'_>>>,
    ) -> Result<Started, NotServed> {
        let replicated = self.replicated(target.group).ok_or_else(NotServed::no_leader)?;
        let producers = &replicated.producers;
        let is_in_order = submitter.is_in_order();
        if is_in_order {
            self.check_first_batch(target, partition, producers, &batch)?;
        }
        let _recalled = self.prepare_archive(target, producers, &batch, append.deadline).await?;
        let started = if let Some(enlistment) = enlistment {
            let started =
                partition.start_transactional(append, batch, producers, submitter, *enlistment);
            Box::pin(started).await?
        } else if ProducerId::new(batch.producer_id).is_some_and(ProducerId::is_transactional) {
            let message = format!(
                "{}: producer {} may write only in transactions",
                target.name, batch.producer_id
            );
            return Err(Error::new(ErrorKind::InvalidTransactionState, message).into());
        } else {
            partition.start_sequenced(append, batch, producers, submitter, None).await
        };
        // After a sequence error, librdkafka sends the unacknowledged batches of all its partitions
        // again in a new epoch, which duplicates those that were committed.
        if let Started::Finished(Receipt::Refused(SequenceRejection::Gap { due })) = started
            && is_in_order
            && producers.may_fill_gap(partition.raft_group().elected_at())
        {
            let message =
                format!("{}: sequence {due} of this producer has not arrived yet", target.name);
            return Err(Error::new(ErrorKind::Busy, message).into());
        }
        Ok(started)
    }

    /// Rejects a batch with a retriable error if the first batch of its producer may still be in
    /// flight to the previous leader.
    fn check_first_batch(
        &self,
        target: &Target,
        partition: &Partition,
        producers: &ProducerStateManager,
        batch: &Sequenced,
    ) -> Result<(), Error> {
        if batch.first != 0
            && let Some((leader, term)) = self.router.leader_of(target.group)
            && leader == self.router.id()
            && producers.may_overtake_first_batch(
                Term::new(term),
                partition.raft_group().elected_at(),
                batch,
            )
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

fn lacks_in_sync(partition: &Partition, in_sync_min: usize) -> bool {
    (in_sync_min > 1 || partition.raft_group().is_stalled())
        && partition.in_sync().is_some_and(|in_sync| in_sync < in_sync_min)
}

/// Waits briefly for `in_sync_min` in-sync replicas, and otherwise rejects the quorum write before
/// it is proposed.
pub(super) async fn await_in_sync(
    target: &Target,
    partition: &Partition,
    in_sync_min: usize,
    deadline: Instant,
) -> Result<(), Error> {
    if !lacks_in_sync(partition, in_sync_min) {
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
pub(super) fn durability(acks: Acks, policy: FlushPolicy) -> Durability {
    match acks {
        Acks::None => Durability::None,
        Acks::Leader => Durability::Leader,
        Acks::Quorum if is_durable(policy) => Durability::QuorumFsync,
        Acks::Quorum => Durability::Quorum,
    }
}

pub(super) fn out_of_sequence(target: &Target, rejection: SequenceRejection) -> Error {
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
