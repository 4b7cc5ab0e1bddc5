//! Appends the dead letters of queues. A letter is its record plus some headers, so it is exempt
//! from the topic's size limit.
//!
//! A letter takes two steps. A claim fixes the partition count by which it is partitioned, and then
//! its batch is appended with an idempotency key. Many letters can share the calls for each step,
//! but never a claim or a batch, so an attempt recognizes an earlier one however that was grouped.

use super::idempotency_keys::ClaimIdempotencyKey;
use super::request::Writer;
use super::{AppendBatch, IdempotentRequest, Produced, Replicas};
use crate::routing::{
    Call, Lateness, Message, NotServed, RetrySafety, Router, Serve, Target, reject_trailing_bytes,
};
use bytes::Bytes;
use futures::{StreamExt, stream};
use protocol::batch::RecordBatch;
use protocol::partitioner::{Murmur2, Partitioner};
use protocol::{PartitionId, TopicName};
use raft::{Acks, GroupId, Outcome};
use server_core::error::{Error, ErrorKind};
use server_core::fan_out::{FanOut, join_all};
use server_core::metadata::settings::BATCH_BYTES_MAX;
use server_core::metadata::{Image, Topic};
use server_core::partition::Submitter;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long one step of many letters may take. It is short, because the attempts for single letters
/// that follow a failure have timeouts of their own.
const BULK_STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of calls that one such step has in flight.
const BULK_CALLS_MAX: usize = 64;

/// Appends a batch with one dead letter.
#[derive(Debug, Clone)]
pub struct AppendLetter(pub AppendBatch);

impl Call for AppendLetter {
    type Reply = Produced;
    const KIND: u8 = 105;

    fn retry_safety(&self) -> RetrySafety {
        self.0.retry_safety()
    }
}

impl Message for AppendLetter {
    type Control = <AppendBatch as Message>::Control;

    fn into_parts(self) -> (Self::Control, Vec<RecordBatch>) {
        self.0.into_parts()
    }

    fn from_parts(control: Self::Control, batches: Bytes) -> io::Result<Self> {
        AppendBatch::from_parts(control, batches).map(Self)
    }
}

/// One step, the claim or the append, for many dead letters in one partition. After an error, the
/// step may have taken effect for any of the letters.
#[derive(Debug, Clone)]
pub enum BulkLetters {
    /// Reserves their keys, of which the partition is the home.
    Claim(Vec<ClaimIdempotencyKey>),
    /// Appends their batches. None enters the log before all earlier ones.
    Append(Vec<RecordBatch>),
}

impl BulkLetters {
    /// Returns the size of the batches.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Claim(_) => 0,
            Self::Append(batches) => batches.iter().map(|batch| batch.bytes().len()).sum(),
        }
    }
}

impl Call for BulkLetters {
    type Reply = ();
    const KIND: u8 = 119;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Idempotent
    }

    /// Each step is protected against a late attempt in the same way as the call for a single
    /// letter.
    fn lateness(&self) -> Lateness<()> {
        match self {
            Self::Claim(_) => Lateness::Harmless,
            Self::Append(_) => Lateness::Ordered,
        }
    }
}

impl Message for BulkLetters {
    /// The claims, unless the call has batches.
    type Control = Option<Vec<ClaimIdempotencyKey>>;

    fn into_parts(self) -> (Self::Control, Vec<RecordBatch>) {
        match self {
            Self::Claim(claims) => (Some(claims), Vec::new()),
            Self::Append(batches) => (None, batches),
        }
    }

    fn from_parts(claims: Self::Control, batches: Bytes) -> io::Result<Self> {
        match claims {
            Some(claims) => reject_trailing_bytes(&batches).map(|()| Self::Claim(claims)),
            None => RecordBatch::split_stored(batches).map(Self::Append).map_err(io::Error::other),
        }
    }
}

/// Returns the request whose claim fixes the partition count for a letter.
fn layout_request(
    image: &Image,
    name: &TopicName,
    topic: &Topic,
    batch: &RecordBatch,
) -> Option<IdempotentRequest> {
    let identity = batch.producer_id().to_le_bytes();
    IdempotentRequest::new(image, (name, topic), None, ("", &identity), 0)
}

fn quorum_append(batch: RecordBatch) -> AppendBatch {
    AppendBatch { batch, acks: Acks::Quorum, expected_end: None, check: None }
}

/// Appends dead letters to their topics, from any node.
pub(crate) struct Letters {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
}

impl Letters {
    pub(crate) fn new(router: Arc<Router>, replicas: Arc<Replicas>) -> Self {
        Self { router, replicas }
    }

    /// Returns the partition count of a letter's first attempt, so that a retry reaches the
    /// partition that can recognize it.
    async fn first_layout(
        &self,
        request: IdempotentRequest,
        deadline: Instant,
    ) -> Result<Option<u32>, Error> {
        match request.claim(&self.replicas, deadline).await {
            Err(error) if error.kind == ErrorKind::KeyReused => {
                Ok(request.resume(&self.replicas, deadline).await?.and_then(|first| first.layout))
            }
            claimed => claimed.map(|()| request.layout),
        }
    }

    /// Appends a dead letter to the partition of `topic` that `key` hashes to.
    pub(crate) async fn append_letter(
        &self,
        topic: &TopicName,
        key: &[u8],
        batch: RecordBatch,
        deadline: Instant,
    ) -> Result<(), Error> {
        let image = self.router.image();
        let metadata = image.topic(topic)?;
        let layout = match layout_request(&image, topic, metadata, &batch) {
            Some(request) => self.first_layout(request, deadline).await?,
            None => None,
        };
        let partition = Murmur2.partition(key, layout.unwrap_or(metadata.partition_count()));
        let target = self.router.partition(topic, partition)?;
        let bytes = batch.bytes().len();
        let append = quorum_append(batch);
        super::check_batch_size(
            &target.name,
            bytes,
            usize::try_from(BATCH_BYTES_MAX).unwrap_or(usize::MAX),
        )?;
        let _permit = self.replicas.admission().produce(bytes)?;
        self.router.route(self, &target, AppendLetter(append), deadline).await.map(drop)
    }

    /// Appends dead letters, each to the partition that its key hashes to, with one call for each
    /// step and partition. Returns the indexes of those that are known to be stored: all or none of
    /// a partition's.
    ///
    /// Appends nothing unless all claims succeed. A claim fails if the topic has gained partitions
    /// since an earlier attempt, and only [`Self::append_letter`] can resume that attempt.
    pub(crate) async fn append_letters(
        &self,
        topic: &TopicName,
        letters: Vec<(Vec<u8>, RecordBatch)>,
    ) -> Result<Vec<usize>, Error> {
        let image = self.router.image();
        let metadata = image.topic(topic)?;
        let mut by_home = BTreeMap::<GroupId, (Target, Vec<ClaimIdempotencyKey>)>::new();
        let mut by_partition = BTreeMap::<u32, (Vec<usize>, Vec<RecordBatch>)>::new();
        for (index, (key, batch)) in letters.into_iter().enumerate() {
            if let Some(request) = layout_request(&image, topic, metadata, &batch) {
                let claim = request.claim_call();
                let home = request.home;
                by_home.entry(home.group).or_insert((home, Vec::new())).1.push(claim);
            }
            let partition = Murmur2.partition(&key, metadata.partition_count());
            let (indexes, batches) = by_partition.entry(partition.0).or_default();
            indexes.push(index);
            batches.push(batch);
        }
        let mut claims = Vec::new();
        for (home, keys) in by_home.into_values() {
            claims.push((home, BulkLetters::Claim(keys)));
        }
        for result in self.send_step(claims).await {
            result?;
        }
        let (mut appends, mut sent) = (Vec::new(), Vec::new());
        for (partition, (indexes, batches)) in by_partition {
            let target = self.router.partition(topic, PartitionId(partition))?;
            appends.push((target, BulkLetters::Append(batches)));
            sent.push(indexes);
        }
        let mut stored = Vec::new();
        for (result, indexes) in self.send_step(appends).await.into_iter().zip(sent) {
            if result.is_ok() {
                stored.extend(indexes);
            }
        }
        Ok(stored)
    }

    /// Sends the calls of one step, and returns their results in order.
    async fn send_step(&self, calls: Vec<(Target, BulkLetters)>) -> Vec<Result<(), Error>> {
        let deadline = Instant::now() + BULK_STEP_TIMEOUT;
        let mut sends = Vec::new();
        for (target, call) in calls {
            sends.push(self.send_bulk(target, call, deadline));
        }
        let results = stream::iter(sends).in_order(BULK_CALLS_MAX);
        results.collect().await
    }

    async fn send_bulk(
        &self,
        target: Target,
        call: BulkLetters,
        deadline: Instant,
    ) -> Result<(), Error> {
        let _permit = self.replicas.admission().produce(call.bytes())?;
        self.router.route(self, &target, call, deadline).await
    }

    /// Validates the batches of a call from another broker.
    pub(crate) async fn validate_letters(
        &self,
        target: &Target,
        call: BulkLetters,
    ) -> Result<BulkLetters, Error> {
        let BulkLetters::Append(batches) = call else { return Ok(call) };
        let mut validated = Vec::with_capacity(batches.len());
        for batch in batches {
            validated
                .push(self.replicas.validate_append(target, quorum_append(batch)).await?.batch);
        }
        Ok(BulkLetters::Append(validated))
    }

    /// Queues all letters before it waits for any, so that they share replication rounds.
    async fn append_pipelined(
        &self,
        target: &Target,
        batches: Vec<RecordBatch>,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        let (partition, _) = self.replicas.partition(target)?;
        let term = match partition.raft_group().leading(deadline).await {
            Ok(term) => term,
            Err(reason) => {
                return self.router.check_appended(target, Outcome::NotAppended(reason)).map(drop);
            }
        };
        let mut queued = Vec::with_capacity(batches.len());
        for batch in batches {
            let (call, submitter) = (quorum_append(batch), Submitter::in_term(term));
            let mut append = self
                .replicas
                .start_append(target, call, Writer::DeadLetters, submitter, None, deadline)
                .await?;
            if append.proposal().is_some() {
                queued.push(append);
            } else {
                // A duplicate counts as a success. A refusal ends the call here, so that the next
                // letter cannot overtake the refused one.
                self.replicas.finish_append(target, append)?;
            }
        }
        for append in queued {
            self.replicas.await_append(target, append, deadline).await?;
        }
        Ok(())
    }
}

impl Serve<BulkLetters> for Letters {
    async fn serve(
        &self,
        target: &Target,
        call: BulkLetters,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        match call {
            BulkLetters::Claim(claims) => {
                let mut served = Vec::with_capacity(claims.len());
                for claim in claims {
                    served.push(Serve::<ClaimIdempotencyKey>::serve(
                        &*self.replicas,
                        target,
                        claim,
                        deadline,
                    ));
                }
                let results = join_all(served);
                results.await.into_iter().collect()
            }
            BulkLetters::Append(batches) => {
                Box::pin(self.append_pipelined(target, batches, deadline)).await
            }
        }
    }
}

impl Serve<AppendLetter> for Letters {
    async fn serve(
        &self,
        target: &Target,
        call: AppendLetter,
        deadline: Instant,
    ) -> Result<Produced, NotServed> {
        Ok(Box::pin(self.replicas.append_local(target, call.0, Writer::DeadLetters, deadline))
            .await?
            .produced)
    }
}
