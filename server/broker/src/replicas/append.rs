//! Groups the records of one produce request into batches per partition, and appends them.
//!
//! ```text
//!   records ── push ──> partitions: partition 0 │ sealed batches, open batch
//!                                   partition 3 │ …
//!                       locations: record 0 → partition, batch, delta; record 1 → …
//!   send: the partitions run concurrently; the batches of one partition are sent in order
//!   AppendResult: the outcome of each batch and, through `locations`, of each record in request order
//! ```
//!
//! As in Kafka's sticky partitioner (KIP-480), all records of a request that have no key go to the
//! same partition, which is chosen round-robin. A request therefore causes few proposals rather
//! than one per partition.
//!
//! A partition gets one batch unless the topic's size limit requires more, and always exactly one
//! for an idempotent producer. After a batch fails, the later batches for that partition are not
//! sent, which preserves the request's order.
//!
//! The topic's size limit applies to the batch after compression. Records may shrink many times
//! over, so with compression a record of any size is tried, in a batch of its own.

use super::normalize::{check_timestamp, missing_key, normalize_batch};
use super::sticky_partitioner::RoundRobinSlot;
use super::{AppendBatch, Durability, Idempotence, IdempotentRequest, Produced, Replicas};
use crate::routing::Target;
use bytes::Bytes;
use futures::future::{FutureExt, join_all};
use protocol::batch::{BatchBuilder, Compression, RecordBatch};
use protocol::partitioner::{Murmur2, Partitioner};
use protocol::{PartitionId, TopicName};
use raft::{Acks, Offset};
use server_core::error::{Error, ErrorKind, WriteOutcome};
use server_core::metadata::Topic;
use server_core::metadata::settings::{BATCH_BYTES_MAX, SchemaValidation};
use server_core::record_keys::{Expected, KeyCondition, KeyPlacement};
use server_core::stages::{self, TRACE_PARENT};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage::planted;
use tokio::time::Instant;
use uuid::Uuid;

/// The maximum number of records in a request. Each needs bookkeeping memory, in addition to its
/// bytes, until the response is sent.
const RECORDS_MAX: usize = 1_000_000;
/// Limits the records in one request to the node's memory for incoming requests divided by this
/// many bytes.
const INCOMING_BYTES_PER_RECORD: usize = 256;

/// The acknowledgement level, precondition and deadline of an append.
#[derive(Debug, Clone, Copy)]
pub struct AppendOptions {
    /// The acknowledgement level to wait for.
    pub acks: Acks,
    /// If set, the append succeeds only if its first record would get this offset.
    pub expected_end: Option<Offset>,
    /// The time after which the append fails with an unknown outcome.
    pub deadline: Instant,
}

/// A record of a request, without its headers.
#[derive(Debug, Clone, Copy, Default)]
pub struct NewRecord<'a> {
    /// The explicitly requested partition, if any.
    pub partition: Option<u32>,
    /// The timestamp in milliseconds since the Unix epoch. Defaults to the time of the request.
    pub timestamp: Option<i64>,
    /// The key of the record.
    pub key: Option<&'a [u8]>,
    /// The value of the record.
    pub value: Option<&'a [u8]>,
}

/// A builder that batches the records of one request for the partitions of a topic.
pub struct Append<'a> {
    replicas: &'a Replicas,
    name: TopicName,
    /// The topic's metadata when the request arrived.
    topic: Arc<Topic>,
    /// The partition for all records, if the request specifies one.
    fixed_partition: Option<PartitionId>,
    compression: Compression,
    now_ms: i64,
    idempotence: Idempotence,
    keyed: Option<IdempotentRequest>,
    keyless: KeylessPartition,
    slot: Option<RoundRobinSlot>,
    /// The request's trace context, which is added to its records as a header for consumers.
    trace: Option<Arc<str>>,
    /// The batches of the partitions that have records, in ascending order. It is sparse, so that
    /// the cost of a request does not depend on the partition count.
    partitions: Vec<(u32, PartitionAppend)>,
    locations: Vec<RecordLocation>,
    /// Whether the client built the batches, whose records were therefore not checked one by one.
    is_prebuilt: bool,
    /// The keys whose partition was looked up, with their conditions.
    placed: BTreeMap<Bytes, (KeyPlacement, Option<Expected>)>,
}

/// The finished batches of a request for one partition.
pub(crate) struct PartitionBatches {
    pub topic: TopicName,
    pub partition: u32,
    pub target: Target,
    pub batches: Vec<RecordBatch>,
    /// The conditions on its keys. With any, there is one batch.
    pub(crate) conditions: Vec<KeyCondition>,
}

/// The records for one partition.
#[derive(Default)]
struct PartitionAppend {
    sealed: Vec<RecordBatch>,
    open: BatchBuilder,
    /// The records of the open batch that came with a trace of their own.
    own_traces: BTreeSet<u32>,
}

/// The partition for all keyless records of a request. It is chosen lazily, so that a request in
/// which every record has a key does not advance the round-robin.
#[derive(Debug, Default)]
struct KeylessPartition(Option<PartitionId>);

/// The position of a record: its partition, its batch, and its offset within the batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RecordLocation {
    partition: u32,
    batch: u32,
    delta: u32,
}

/// The outcome of one record or prebuilt batch.
#[derive(Debug, Clone, Copy)]
pub struct RecordResult<'a> {
    /// The partition that the record went to.
    pub partition: u32,
    /// The record's offset or the error. The offset is `None` if the request did not wait for an
    /// acknowledgement.
    pub offset: Result<Option<u64>, &'a Error>,
    /// Whether the record was a duplicate of one already in the log.
    pub duplicate: bool,
}

/// The outcome of an append.
pub struct AppendResult {
    /// The result of each batch, grouped by partition.
    partitions: Vec<(u32, Vec<Result<Produced, Error>>)>,
    locations: Vec<RecordLocation>,
    /// The total size of the batches in bytes.
    pub bytes: usize,
}

impl<'a> Append<'a> {
    /// Begins an append to a topic, or to one of its partitions.
    ///
    /// If the request has an `Idempotency-Key`, records without a key go to the partition that this
    /// key hashes to, so that a retry reaches the same partition and is deduplicated.
    pub fn new(
        replicas: &'a Replicas,
        name: TopicName,
        fixed_partition: Option<PartitionId>,
        compression: Compression,
        idempotence: Idempotence,
    ) -> Result<Self, Error> {
        let topic = Arc::clone(replicas.router.image().topic(&name)?);
        let partitions = topic.partition_count();
        if let Some(fixed_partition) = fixed_partition {
            check_partition(&name, fixed_partition.0, partitions)?;
        }
        let keyless = match (&idempotence, fixed_partition) {
            (Idempotence::Key(key), None) => {
                KeylessPartition(Some(Murmur2.partition(key, partitions)))
            }
            (Idempotence::None | Idempotence::Producer { .. } | Idempotence::Key(_), _) => {
                KeylessPartition::default()
            }
        };
        Ok(Self {
            replicas,
            // Use the topic's codec right away, so that the leader need not recompress.
            compression: topic.settings.compression().unwrap_or(compression),
            name,
            topic,
            fixed_partition,
            idempotence,
            keyed: None,
            keyless,
            slot: None,
            trace: stages::client_traceparent(),
            now_ms: replicas.now_ms(),
            partitions: Vec::new(),
            locations: Vec::new(),
            is_prebuilt: false,
            placed: BTreeMap::new(),
        })
    }

    /// Returns the topic that the records go to.
    pub fn topic_name(&self) -> &TopicName {
        &self.name
    }

    /// Returns the id of that topic.
    pub fn topic_id(&self) -> Uuid {
        self.topic.id
    }

    /// Returns the identity of a request with an idempotency key.
    pub fn identify(
        &self,
        user: &str,
        fingerprint: impl FnOnce() -> i32,
    ) -> Option<IdempotentRequest> {
        let Idempotence::Key(key) = &self.idempotence else { return None };
        let image = self.replicas.router.image();
        let topic = (&self.name, &*self.topic);
        IdempotentRequest::new(&image, topic, self.fixed_partition, (user, key), fingerprint())
    }

    /// Returns an empty append to the same topic, which is one attempt of `request`.
    #[must_use]
    pub fn attempt_of(&self, request: IdempotentRequest) -> Self {
        Self {
            name: self.name.clone(),
            topic: Arc::clone(&self.topic),
            idempotence: request.idempotence(),
            keyless: KeylessPartition(request.layout.map(|it| Murmur2.partition(&request.key, it))),
            keyed: Some(request),
            slot: None,
            trace: self.trace.clone(),
            partitions: Vec::new(),
            locations: Vec::new(),
            placed: self.placed.clone(),
            ..*self
        }
    }

    /// Returns whether an earlier attempt may have stored the records under other topic settings.
    /// Only the partition leaders know whether it did, so only they check such records.
    fn is_retry(&self) -> bool {
        self.keyed.as_ref().is_some_and(|request| request.is_retry)
    }

    /// Returns whether the records may be stored already. Only their leaders know that, so no other
    /// node may refuse them.
    fn may_be_stored(&self) -> bool {
        self.is_retry() || (self.keyed.is_none() && self.idempotence != Idempotence::None)
    }

    fn batch_bytes_max(&self) -> usize {
        if self.is_retry() && self.trace.is_none() {
            return usize::try_from(BATCH_BYTES_MAX).unwrap_or(usize::MAX);
        }
        self.topic.settings.batch_bytes_max()
    }

    /// Sets the partition and the condition for the records of `key` that are added from now on.
    pub fn place(&mut self, key: Bytes, placement: KeyPlacement, expected: Option<Expected>) {
        self.placed.insert(key, (placement, expected));
    }

    /// Returns the number of results that the append will have.
    pub fn result_count(&self) -> usize {
        self.locations.len()
    }

    /// Discards the records that were added.
    pub fn clear(&mut self) {
        self.partitions.clear();
        self.locations.clear();
    }

    /// Adds a record. An invalid record fails the whole request, and nothing is sent.
    pub fn push<'r>(
        &mut self,
        record: NewRecord<'_>,
        headers: &(impl Iterator<Item = (&'r str, Option<&'r [u8]>)> + Clone),
    ) -> Result<(), Error> {
        match self.add(record, headers) {
            // A record must not be rejected because of the trace headers added to it or to earlier
            // records.
            Err(error)
                if error.kind == ErrorKind::RecordTooLarge && self.trace.take().is_some() =>
            {
                self.partitions.iter_mut().for_each(|(_, queue)| queue.remove_traces());
                self.add(record, headers)
            }
            result => result,
        }
    }

    fn add<'r>(
        &mut self,
        record: NewRecord<'_>,
        headers: &(impl Iterator<Item = (&'r str, Option<&'r [u8]>)> + Clone),
    ) -> Result<(), Error> {
        let records_max =
            RECORDS_MAX.min(self.replicas.memory.budgets.incoming / INCOMING_BYTES_PER_RECORD);
        if self.locations.len() >= records_max {
            let message = format!("more than {records_max} records in one request");
            return Err(Error::new(ErrorKind::BodyTooLarge, message));
        }
        if self.topic.settings.cleaning().is_some() && record.key.is_none() && !self.is_retry() {
            return Err(missing_key(self.name.as_str(), self.locations.len()));
        }
        if let Some(timestamp) = record.timestamp.filter(|_| !self.may_be_stored()) {
            check_timestamp(self.name.as_str(), timestamp, &self.topic.settings, self.now_ms)?;
        }
        let partition = self.choose_partition(record)?;
        let trace = self.trace.clone();
        let has_own_trace =
            trace.is_some() && headers.clone().any(|(name, _)| name == TRACE_PARENT);
        let trace = trace.as_deref().filter(|_| !has_own_trace);
        let trace = trace.map(|trace| (TRACE_PARENT, Some(trace.as_bytes())));
        #[expect(
            clippy::map_identity,
            reason = "it shortens the headers' lifetime to that of the trace"
        )]
        let headers = headers.clone().map(|(name, value)| (name, value)).chain(trace);
        let bytes_max = self.batch_bytes_max();
        let queue = partition_entry(&mut self.partitions, partition);
        let timestamp = record.timestamp.unwrap_or(self.now_ms);
        let size_with_record = |batch: &BatchBuilder| {
            batch.len_bytes_with(timestamp, record.key, record.value, headers.clone())
        };
        let mut bytes = size_with_record(&queue.open);
        let is_plain = self.compression == Compression::None;
        // Leave headroom, because a codec slightly enlarges incompressible data.
        let seal_threshold = if is_plain { bytes_max } else { bytes_max - bytes_max / 64 };
        if bytes > seal_threshold && !queue.open.is_empty() && self.idempotence == Idempotence::None
        {
            queue.sealed.push(finish(std::mem::take(&mut queue.open), self.compression, bytes_max));
            queue.own_traces.clear();
            bytes = size_with_record(&queue.open);
        }
        if bytes > bytes_max && (is_plain || self.trace.is_some()) {
            let subject = if queue.open.is_empty() {
                "the record alone needs a batch"
            } else {
                "an idempotent append allows one batch per partition, and these records need a batch"
            };
            return Err(too_large(&self.name, &format!("{subject} of {bytes} bytes"), bytes_max));
        }
        if planted!(BatchInPieces)
            && !queue.open.is_empty()
            && self.idempotence == Idempotence::None
        {
            queue.sealed.push(std::mem::take(&mut queue.open).finish(self.compression));
            queue.own_traces.clear();
        }
        self.locations.push(RecordLocation {
            partition,
            batch: u32::try_from(queue.sealed.len()).expect("the batch count fits in 32 bits"),
            delta: queue.open.record_count(),
        });
        if planted!(DropRecord) && queue.open.record_count() == 2 {
            return Ok(());
        }
        if has_own_trace {
            queue.own_traces.insert(queue.open.record_count());
        }
        queue.open.push(timestamp, record.key, record.value, headers.clone());
        Ok(())
    }

    /// Adds prebuilt batches. Their records are not inspected, and the result has one entry per
    /// batch.
    ///
    /// # Panics
    /// If the append has no fixed partition.
    pub fn push_batches(&mut self, batches: Vec<RecordBatch>) -> Result<(), Error> {
        let partition = self.fixed_partition.expect("prebuilt batches require a fixed partition").0;
        let batches = self.idempotence.stamp_all(batches)?;
        for (batch, number) in batches.iter().zip(0..) {
            if batch.bytes().len() > self.batch_bytes_max() {
                let message = format!(
                    "batch {number} has {} bytes; topic {} accepts at most {}",
                    batch.bytes().len(),
                    self.name,
                    self.batch_bytes_max()
                );
                return Err(Error::new(ErrorKind::RecordTooLarge, message));
            }
            self.locations.push(RecordLocation { partition, batch: number, delta: 0 });
        }
        partition_entry(&mut self.partitions, partition).sealed = batches;
        self.is_prebuilt = true;
        Ok(())
    }

    /// Sends all batches to their partition leaders.
    pub async fn send(mut self, options: AppendOptions) -> Result<AppendResult, Error> {
        let replicas = self.replicas;
        let topic = Arc::clone(&self.topic);
        let locations = std::mem::take(&mut self.locations);
        if locations.is_empty() {
            return Err(Error::new(
                ErrorKind::InvalidRequest,
                "no records: at least one is needed",
            ));
        }
        let partitions = self.seal()?;
        let bytes =
            partitions.iter().flat_map(|it| &it.batches).map(|batch| batch.bytes().len()).sum();
        let is_atomic = options.expected_end.is_some() || !self.placed.is_empty();
        if is_atomic && partitions.iter().any(|it| it.batches.len() > 1) {
            return Err(not_one_batch());
        }
        let is_split = partitions.iter().map(|it| it.batches.len()).sum::<usize>() > 1;
        if is_split && !self.may_be_stored() {
            Box::pin(self.check_batches(&partitions, options.deadline)).await?;
        }
        let keyed = self.keyed.as_ref();
        if let Some(request) = keyed
            && let Some(elsewhere) = partitions.iter().find(|it| !request.is_home(&it.target))
        {
            elsewhere
                .batches
                .iter()
                .try_for_each(|batch| super::check_acks(batch, options.acks))?;
            request.claim(replicas, options.deadline).await?;
        }
        let appends = partitions.into_iter().map(|batches| {
            let partition = batches.partition;
            let results = replicas.append_in_order(&topic, batches, keyed, options).boxed();
            results.map(move |results| (partition, results))
        });
        Ok(AppendResult { partitions: join_all(appends).await, locations, bytes })
    }

    /// Applies the leaders' checks to all batches, so that an invalid record stores nothing.
    async fn check_batches(
        &self,
        partitions: &[PartitionBatches],
        deadline: Instant,
    ) -> Result<(), Error> {
        let Self { replicas, topic, .. } = self;
        for PartitionBatches { target, batches, .. } in partitions {
            for batch in batches {
                if self.is_prebuilt {
                    normalize_batch(&target.name, batch.clone(), &topic.settings, self.now_ms)
                        .await?;
                }
                if replicas.may_be_scheduled(topic, batch) {
                    replicas.check_delivery_times(&target.name, topic, batch.clone()).await?;
                }
                if topic.settings.schema_validation() != SchemaValidation::default() {
                    replicas.check_schema_ids(target, batch, deadline).await?;
                }
            }
        }
        Ok(())
    }

    /// Finishes the batches without sending them.
    pub(crate) fn into_batches(mut self) -> Result<Vec<PartitionBatches>, Error> {
        self.seal()
    }

    /// Finishes the batches of all partitions, in ascending order, and checks their sizes.
    fn seal(&mut self) -> Result<Vec<PartitionBatches>, Error> {
        let name = &self.name;
        let batch_bytes_max = self.batch_bytes_max();
        let sealed = std::mem::take(&mut self.partitions).into_iter().map(|(partition, queue)| {
            let placement =
                self.topic.partition(PartitionId(partition)).expect("the partition was checked");
            let target = Target::from_placement(format!("{name}-{partition}"), placement);
            let batches = queue.seal(self.compression, &self.idempotence, batch_bytes_max);
            let placed =
                self.placed.iter().filter(|(_, (place, _))| place.partition.0 == partition);
            let conditions = placed.filter_map(|(key, (place, expected))| {
                Some(KeyCondition {
                    key: key.clone(),
                    expected: (*expected)?,
                    hashed_over: place.hashed_over,
                })
            });
            let conditions = conditions.collect();
            PartitionBatches { topic: name.clone(), partition, target, batches, conditions }
        });
        let sealed: Vec<_> = sealed.collect();
        if sealed.iter().any(|it| !it.conditions.is_empty() && it.batches.len() > 1) {
            return Err(not_one_batch());
        }
        let sizes = sealed.iter().flat_map(|it| &it.batches).map(|batch| batch.bytes().len());
        if let Some(slot) = &self.slot {
            slot.add_bytes(sizes.clone().sum());
        }
        if let Some(bytes) = sizes.max().filter(|bytes| *bytes > batch_bytes_max) {
            let subject =
                format!("a batch has {bytes} bytes after compression and cannot be split");
            return Err(too_large(name, &subject, batch_bytes_max));
        }
        Ok(sealed)
    }

    /// Chooses a record's partition. In order of precedence: the request's partition, the record's
    /// partition, the hash of its key, and the request's sticky partition.
    fn choose_partition(&mut self, record: NewRecord<'_>) -> Result<u32, Error> {
        let partitions = self.topic.partition_count();
        if planted!(WrongPartition)
            && self.now_ms % 64 == 0
            && record.partition.is_none()
            && let Some(fixed) = self.fixed_partition
        {
            return Ok((fixed.0 + 1) % partitions);
        }
        let placed = record.key.and_then(|key| self.placed.get(key));
        let fixed = placed.map(|(place, _)| place.partition).or(self.fixed_partition);
        match (fixed, record.partition) {
            (Some(fixed), None) => Ok(fixed.0),
            (Some(fixed), Some(requested)) if fixed.0 == requested => Ok(requested),
            (Some(fixed), Some(requested)) => {
                let message =
                    format!("names partition {requested} in a request to partition {fixed}");
                Err(Error::new(ErrorKind::InvalidRequest, message))
            }
            (None, Some(requested)) => {
                check_partition(&self.name, requested, partitions).map(|()| requested)
            }
            (None, None) => {
                let layout = self.keyed.as_ref().and_then(|request| request.layout);
                let partition = match record.key {
                    Some(key) => Murmur2.partition(key, layout.unwrap_or(partitions)),
                    None => self.keyless.partition(|| {
                        let (slot, partition) = self.replicas.next_partition(&self.topic);
                        self.slot = Some(slot);
                        partition
                    }),
                };
                Ok(partition.0)
            }
        }
    }
}

/// Returns the pending batches of a partition, and inserts an entry in sorted order if the
/// partition is new.
fn partition_entry(
    partitions: &mut Vec<(u32, PartitionAppend)>,
    partition: u32,
) -> &mut PartitionAppend {
    let found = partitions.binary_search_by_key(&partition, |(partition, _)| *partition);
    let index = found.unwrap_or_else(|index| {
        partitions.insert(index, (partition, PartitionAppend::default()));
        index
    });
    &mut partitions.get_mut(index).expect("the queue was found or inserted").1
}

impl KeylessPartition {
    fn partition(&mut self, next: impl FnOnce() -> PartitionId) -> PartitionId {
        *self.0.get_or_insert_with(next)
    }
}

impl PartitionAppend {
    /// Removes the trace header that was appended to the records of the open batch. Records that
    /// had their own trace header keep it.
    fn remove_traces(&mut self) {
        if self.open.is_empty() {
            return;
        }
        let batch = std::mem::take(&mut self.open).finish(Compression::None);
        let records = batch.decode(batch.bytes().len()).expect("a locally built batch is valid");
        for (record, number) in records.iter().zip(0..) {
            let record = record.expect("a locally built batch is valid");
            let added = usize::from(!self.own_traces.contains(&number));
            let kept = record.headers().count() - added;
            let headers: Vec<_> = record.headers().take(kept).collect();
            let headers = headers.iter().map(|(name, value)| (name.as_ref(), *value));
            self.open.push(record.timestamp, record.key, record.value, headers);
        }
    }

    fn seal(
        mut self,
        compression: Compression,
        idempotence: &Idempotence,
        bytes_max: usize,
    ) -> Vec<RecordBatch> {
        if !self.open.is_empty() {
            self.sealed.push(finish(idempotence.stamp_open(self.open), compression, bytes_max));
        }
        self.sealed
    }
}

impl Replicas {
    /// Appends the batches for one partition in order. After a failure, the remaining batches are
    /// not sent.
    async fn append_in_order(
        &self,
        topic: &Topic,
        PartitionBatches { target, batches, conditions, .. }: PartitionBatches,
        keyed: Option<&IdempotentRequest>,
        options: AppendOptions,
    ) -> Vec<Result<Produced, Error>> {
        let AppendOptions { acks, expected_end, deadline } = options;
        let mut results: Vec<Result<Produced, Error>> = Vec::with_capacity(batches.len());
        for batch in batches {
            let outcome = if results.last().is_some_and(Result::is_err) {
                let message = format!("not sent: an earlier batch for {} failed", target.name);
                Err(Error::new(ErrorKind::NoLeader, message))
            } else {
                let append = AppendBatch { batch, acks, expected_end, check: None };
                self.append_batch(topic, &target, (append, conditions.clone()), keyed, deadline)
                    .await
            };
            results.push(outcome);
        }
        results
    }

    /// Chooses the partition for a request's keyless records, round-robin over the topic's
    /// partitions.
    fn next_partition(&self, topic: &Topic) -> (RoundRobinSlot, PartitionId) {
        let slot = self.round_robin.acquire(topic.id, &self.router.image());
        let partition = PartitionId(slot.number % topic.partition_count().max(1));
        (slot, partition)
    }
}

impl AppendResult {
    /// Returns the outcome of each record or prebuilt batch, in request order.
    pub fn records(&self, acks: Acks) -> impl Iterator<Item = RecordResult<'_>> {
        self.locations.iter().map(move |location| {
            let result = self.result_at(*location);
            let offset = match result {
                Ok(_) if acks == Acks::None => Ok(None),
                Ok(produced) => Ok(Some(produced.base_offset + u64::from(location.delta))),
                Err(error) => Err(error),
            };
            let duplicate = result.as_ref().is_ok_and(|produced| produced.duplicate);
            RecordResult { partition: location.partition, offset, duplicate }
        })
    }

    /// Returns the number of records or prebuilt batches in the request.
    pub fn record_count(&self) -> usize {
        self.locations.len()
    }

    /// Returns the first error if all batches failed with the same kind of error.
    pub fn common_error(&self) -> Option<&Error> {
        let mut results = self.results();
        let first = results.next()?.as_ref().err()?;
        results
            .all(|outcome| outcome.as_ref().err().is_some_and(|error| error.kind == first.kind))
            .then_some(first)
    }

    /// Returns the error of a request in which a batch has failed, and whether sending the request
    /// again can complete it.
    pub fn failure(&self) -> Option<(Error, bool)> {
        let errors = || self.results().filter_map(|result| result.as_ref().err());
        // The status must not claim that nothing was appended if something may have been.
        let worst = errors()
            .min_by_key(|it| (it.row().outcome != WriteOutcome::Unknown, it.row().retriable))?;
        let is_retriable = errors().all(|error| error.row().retriable);
        if self.produced().next().is_none() {
            return Some((worst.clone(), is_retriable));
        }
        let failed = self.locations.iter().filter(|it| self.result_at(**it).is_err()).count();
        let total = self.locations.len();
        let message =
            format!("{failed} of {total} records failed, and the others were appended: {worst}");
        Some((Error::new(ErrorKind::PartlyAppended, message), is_retriable))
    }

    /// Returns whether every batch was a duplicate.
    pub fn is_duplicate(&self) -> bool {
        !self.has_failures() && self.produced().all(|produced| produced.duplicate)
    }

    /// Returns whether any batch failed.
    pub fn has_failures(&self) -> bool {
        self.results().any(Result::is_err)
    }

    /// Returns the weakest durability among the appended batches.
    pub fn durability(&self) -> Option<Durability> {
        self.produced().map(|produced| produced.durability).max_by_key(
            |durability| match durability {
                Durability::QuorumFsync => 0,
                Durability::Quorum => 1,
                Durability::Leader => 2,
                Durability::None => 3,
            },
        )
    }

    /// Returns the results of the batches that were appended.
    pub fn produced(&self) -> impl Iterator<Item = &Produced> {
        self.results().filter_map(|result| result.as_ref().ok())
    }

    fn results(&self) -> impl Iterator<Item = &Result<Produced, Error>> {
        self.partitions.iter().flat_map(|(_, results)| results)
    }

    fn result_at(&self, location: RecordLocation) -> &Result<Produced, Error> {
        let entry =
            self.partitions.binary_search_by_key(&location.partition, |(partition, _)| *partition);
        let entry = entry.ok().and_then(|index| self.partitions.get(index));
        let batch = usize::try_from(location.batch).ok();
        entry
            .zip(batch)
            .and_then(|((_, entry), batch)| entry.get(batch))
            .expect("every batch has a result")
    }
}

/// Finishes a batch. If only compression would push it over `bytes_max`, it stays uncompressed.
fn finish(batch: BatchBuilder, codec: Compression, bytes_max: usize) -> RecordBatch {
    let plain_bytes = batch.len_bytes();
    let batch = batch.finish(codec);
    if batch.bytes().len() <= bytes_max || plain_bytes > bytes_max {
        return batch;
    }
    batch.recompress(Compression::None, plain_bytes).expect("a locally built batch is valid")
}

fn not_one_batch() -> Error {
    let message = "a conditional append, or one to a key, must fit in one batch, but these records \
                   exceed the topic's max.message.bytes";
    Error::new(ErrorKind::RecordTooLarge, message)
}

fn too_large(topic: &TopicName, subject: &str, bytes_max: usize) -> Error {
    let message = format!("{subject}; max.message.bytes of topic {topic} is {bytes_max}");
    Error::new(ErrorKind::RecordTooLarge, message)
}

fn check_partition(topic: &TopicName, partition: u32, partitions: u32) -> Result<(), Error> {
    if partition < partitions {
        return Ok(());
    }
    let message =
        format!("topic {topic} has no partition {partition}: it has {partitions}, numbered from 0");
    Err(Error::new(ErrorKind::UnknownPartition, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keyless_records_in_one_request_go_to_the_same_partition() {
        let mut slots = 0..;
        let mut request = |records: usize| {
            let mut keyless = KeylessPartition::default();
            let mut partition = || {
                let next = || PartitionId(slots.next().expect("the range is unbounded"));
                keyless.partition(next).0
            };
            (0..records).map(|_| partition()).collect::<Vec<u32>>()
        };
        assert_eq!(request(3), [0, 0, 0]);
        assert_eq!(request(0), [0; 0], "an empty request does not advance the round-robin");
        assert_eq!(request(1), [1]);
        assert_eq!(request(2), [2, 2]);
    }
}
