//! The records of one produce request, sorted into one batch per partition and appended.
//!
//! ```text
//!   records ── push ──> lanes: partition 0 │ sealed batches, open batch
//!                              partition 3 │ …
//!                       placed: record 0 → lane, batch, delta; record 1 → …
//!   send: lanes at the same time, the batches of a lane one after the other
//!   AppendResult: what became of each batch, and through `placed` of each record, in the request's order
//! ```
//!
//! Records without a key stay together, as Kafka's producers send them (KIP-480): all those of a request go to
//! one partition, whose turn it is (see `turns`). So a request makes few proposals, not one a partition.
//!
//! A lane has one batch unless the topic's limit makes it more; that of an idempotent producer has one. Once one
//! of a lane fails, those after it are not sent: the order of a partition is the order of the request.
//!
//! What a topic takes is the size of a batch as it is sent. Records that are compressed are many times smaller
//! than that then, so a record of any size is tried, in a batch of its own.

use super::normalize::without_key;
use super::turns::Turn;
use super::{AppendBatch, Durability, Idempotence, Produced, Replicas};
use crate::broker::routing::Target;
use crate::error::{Error, ErrorKind};
use crate::metadata::Topic;
use crate::stages::{self, TRACE_PARENT};
use futures::future::{FutureExt, join_all};
use protocol::batch::{BatchBuilder, Compression, RecordBatch};
use protocol::partitioner::{Murmur2, Partitioner};
use protocol::{PartitionId, TopicName};
use raft::{Acks, Offset};
use std::collections::BTreeSet;
use std::sync::Arc;
use storage::planted;
use tokio::time::Instant;

/// Records of one request: each takes room of its own, besides its bytes, until it is answered.
const RECORDS_MAX: usize = 1_000_000;

/// When an append is answered, and on which condition it is done.
#[derive(Debug, Clone, Copy)]
pub struct AppendTerms {
    /// When it is answered.
    pub acks: Acks,
    /// Only if the next record would get this offset.
    pub expected_end: Option<Offset>,
    /// When the outcome is unknown if there is none yet.
    pub deadline: Instant,
}

/// A record of a request, without its headers.
#[derive(Debug, Clone, Copy, Default)]
pub struct NewRecord<'a> {
    /// The partition that it names.
    pub partition: Option<u32>,
    /// The time that it names, in milliseconds since 1970; else the time of the request.
    pub timestamp: Option<i64>,
    /// The key of the record.
    pub key: Option<&'a [u8]>,
    /// The value of the record.
    pub value: Option<&'a [u8]>,
}

/// The records of one request, on their way to the partitions of a topic.
pub struct Append<'a> {
    replicas: &'a Replicas,
    name: TopicName,
    /// The topic as it was when the request came.
    topic: Arc<Topic>,
    /// Where all records go, if the request says so.
    fixed: Option<PartitionId>,
    compression: Compression,
    now_ms: i64,
    idempotence: Idempotence,
    keyless: Keyless,
    turn: Option<Turn>,
    /// The trace that the request belongs to, which its records name to their consumers.
    trace: Option<Arc<str>>,
    /// Of the partitions that have records, ascending: a request costs the same however many others there are.
    lanes: Vec<(u32, Lane)>,
    placed: Vec<Place>,
}

/// The records for one partition.
#[derive(Default)]
struct Lane {
    sealed: Vec<RecordBatch>,
    open: BatchBuilder,
    /// The records of the open batch that came with a trace of their own.
    own_traces: BTreeSet<u32>,
}

/// The partition of the records without a key, the same for all of a request. It is chosen for the first of them,
/// so that a request whose records all have keys takes no turn.
#[derive(Debug, Default)]
struct Keyless(Option<PartitionId>);

/// Where a record went.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Place {
    partition: u32,
    batch: u32,
    delta: u32,
}

/// What became of a record or of a batch.
#[derive(Debug, Clone, Copy)]
pub struct RecordResult<'a> {
    /// The partition that the record went to.
    pub partition: u32,
    /// Its offset, unless the acknowledgement was not waited for.
    pub offset: Result<Option<u64>, &'a Error>,
    /// Whether it was there already.
    pub duplicate: bool,
}

/// What became of a load.
pub struct AppendResult {
    /// By partition, then by batch.
    lanes: Vec<(u32, Vec<Result<Produced, Error>>)>,
    placed: Vec<Place>,
    /// How many records came and how many bytes their batches have.
    pub bytes: usize,
}

impl<'a> Append<'a> {
    /// Begins an append to a topic, or to one of its partitions.
    ///
    /// Where an `Idempotency-Key` stands for the request, records without a key go to the partition of that key: so a
    /// retry finds them.
    pub(super) fn new(
        replicas: &'a Replicas,
        name: TopicName,
        fixed: Option<PartitionId>,
        compression: Compression,
        idempotence: Idempotence,
    ) -> Result<Self, Error> {
        let topic = Arc::clone(replicas.router.image().topic(&name)?);
        let partitions = topic.partition_count();
        if let Some(fixed) = fixed {
            known(&name, fixed.0, partitions)?;
        }
        let keyless = match (&idempotence, fixed) {
            (Idempotence::Key(key), None) => Keyless(Some(Murmur2.partition(key, partitions))),
            (Idempotence::None | Idempotence::Producer { .. } | Idempotence::Key(_), _) => {
                Keyless::default()
            }
        };
        Ok(Self {
            replicas,
            // What the leader would encode anew is encoded so at once.
            compression: topic.settings.compression().unwrap_or(compression),
            name,
            topic,
            fixed,
            idempotence,
            keyless,
            turn: None,
            trace: stages::named_trace(),
            now_ms: replicas.now_ms(),
            lanes: Vec::new(),
            placed: Vec::new(),
        })
    }

    /// Adds a record. One that cannot be taken refuses the request: nothing of it is sent.
    pub fn push<'r>(
        &mut self,
        record: NewRecord<'_>,
        headers: &(impl Iterator<Item = (&'r str, Option<&'r [u8]>)> + Clone),
    ) -> Result<(), Error> {
        match self.add(record, headers) {
            // No record is refused for the trace that was added to it, or to those before it.
            Err(error)
                if error.kind == ErrorKind::RecordTooLarge && self.trace.take().is_some() =>
            {
                self.lanes.iter_mut().for_each(|(_, lane)| lane.remove_traces());
                self.add(record, headers)
            }
            added => added,
        }
    }

    fn add<'r>(
        &mut self,
        record: NewRecord<'_>,
        headers: &(impl Iterator<Item = (&'r str, Option<&'r [u8]>)> + Clone),
    ) -> Result<(), Error> {
        if self.placed.len() >= RECORDS_MAX {
            let message = format!("more than {RECORDS_MAX} records in one request");
            return Err(Error::new(ErrorKind::BodyTooLarge, message));
        }
        if self.topic.settings.cleaning().is_some() && record.key.is_none() {
            return Err(without_key(self.name.as_str(), self.placed.len()));
        }
        let partition = self.partition_of(record)?;
        let trace = self.trace.clone();
        let has_own = trace.is_some() && headers.clone().any(|(name, _)| name == TRACE_PARENT);
        let trace = trace.as_deref().filter(|_| !has_own);
        let trace = trace.map(|trace| (TRACE_PARENT, Some(trace.as_bytes())));
        #[expect(clippy::map_identity, reason = "it lets them live as shortly as the trace does")]
        let headers = headers.clone().map(|(name, value)| (name, value)).chain(trace);
        let lane = lane_of(&mut self.lanes, partition);
        let timestamp = record.timestamp.unwrap_or(self.now_ms);
        let with_it = |batch: &BatchBuilder| {
            batch.len_bytes_with(timestamp, record.key, record.value, headers.clone())
        };
        let (most, mut bytes) = (self.topic.settings.batch_bytes_max(), with_it(&lane.open));
        let is_plain = self.compression == Compression::None;
        // A codec makes what it cannot compress a little larger.
        let full = if is_plain { most } else { most - most / 64 };
        if bytes > full && !lane.open.is_empty() && self.idempotence == Idempotence::None {
            lane.sealed.push(finish(std::mem::take(&mut lane.open), self.compression, most));
            lane.own_traces.clear();
            bytes = with_it(&lane.open);
        }
        if bytes > most && (is_plain || self.trace.is_some()) {
            let what = if lane.open.is_empty() {
                "the record alone makes a batch"
            } else {
                "an idempotent append takes one batch a partition, and this is one"
            };
            return Err(too_large(&self.name, &format!("{what} of {bytes} bytes"), most));
        }
        if planted!(BatchInPieces) && !lane.open.is_empty() && self.idempotence == Idempotence::None
        {
            lane.sealed.push(std::mem::take(&mut lane.open).finish(self.compression));
            lane.own_traces.clear();
        }
        self.placed.push(Place {
            partition,
            batch: u32::try_from(lane.sealed.len()).expect("a batch has many bytes"),
            delta: lane.open.record_count(),
        });
        if planted!(DropRecord) && lane.open.record_count() == 2 {
            return Ok(());
        }
        if has_own {
            lane.own_traces.insert(lane.open.record_count());
        }
        lane.open.push(timestamp, record.key, record.value, headers.clone());
        Ok(())
    }

    /// Adds batches that came ready made: their records are not looked at, a place is a batch's.
    ///
    /// # Panics
    /// Without a fixed partition.
    pub fn push_batches(&mut self, batches: Vec<RecordBatch>) -> Result<(), Error> {
        let partition = self.fixed.expect("ready-made batches name their partition").0;
        let batches = self.idempotence.stamp_all(batches)?;
        for (batch, number) in batches.iter().zip(0..) {
            if batch.bytes().len() > self.topic.settings.batch_bytes_max() {
                let message = format!(
                    "batch {number} has {} bytes; topic {} takes at most {}",
                    batch.bytes().len(),
                    self.name,
                    self.topic.settings.batch_bytes_max()
                );
                return Err(Error::new(ErrorKind::RecordTooLarge, message));
            }
            self.placed.push(Place { partition, batch: number, delta: 0 });
        }
        lane_of(&mut self.lanes, partition).sealed = batches;
        Ok(())
    }

    /// Sends all of it.
    pub async fn send(self, terms: AppendTerms) -> Result<AppendResult, Error> {
        let Self { replicas, name, topic, lanes, placed, compression, idempotence, turn, .. } =
            self;
        let batch_bytes_max = topic.settings.batch_bytes_max();
        if placed.is_empty() {
            return Err(Error::new(
                ErrorKind::InvalidRequest,
                "no records: at least one is needed",
            ));
        }
        let seal = |lane: Lane| lane.seal(compression, &idempotence, batch_bytes_max);
        let lanes: Vec<_> =
            lanes.into_iter().map(|(partition, lane)| (partition, seal(lane))).collect();
        let sizes = lanes.iter().flat_map(|(_, lane)| lane).map(|batch| batch.bytes().len());
        let bytes = sizes.clone().sum();
        if let Some(turn) = &turn {
            turn.count(bytes);
        }
        if let Some(bytes) = sizes.max().filter(|bytes| *bytes > batch_bytes_max) {
            let what = format!("a batch of {bytes} bytes, compressed, that cannot be split");
            return Err(too_large(&name, &what, batch_bytes_max));
        }
        if terms.expected_end.is_some() && lanes.iter().any(|(_, lane)| lane.len() > 1) {
            let message = "a conditional append takes one batch; these records are more than the \
                           topic's batch holds";
            return Err(Error::new(ErrorKind::RecordTooLarge, message));
        }
        let sending = lanes.into_iter().map(|(partition, batches)| {
            let placed = usize::try_from(partition).ok().and_then(|at| topic.partitions.get(at));
            let placed = placed.expect("the partition was checked");
            let target = Target::placed(format!("{name}-{partition}"), placed);
            let answers = replicas.append_lane(&topic, target, batches, terms).boxed();
            answers.map(move |answers| (partition, answers))
        });
        Ok(AppendResult { lanes: join_all(sending).await, placed, bytes })
    }

    /// Where a record goes: where the request says, where it says, where its key says, to the others without a key.
    fn partition_of(&mut self, record: NewRecord<'_>) -> Result<u32, Error> {
        let partitions = self.topic.partition_count();
        match (self.fixed, record.partition) {
            (Some(fixed), None) if planted!(WrongPartition) && self.now_ms % 64 == 0 => {
                Ok((fixed.0 + 1) % partitions)
            }
            (Some(fixed), None) => Ok(fixed.0),
            (Some(fixed), Some(named)) if fixed.0 == named => Ok(named),
            (Some(fixed), Some(named)) => {
                let message = format!("names partition {named} in a request to partition {fixed}");
                Err(Error::new(ErrorKind::InvalidRequest, message))
            }
            (None, Some(named)) => known(&self.name, named, partitions).map(|()| named),
            (None, None) => {
                let partition = match record.key {
                    Some(key) => Murmur2.partition(key, partitions),
                    None => self.keyless.partition(|| {
                        let (turn, partition) = self.replicas.next_partition(&self.topic);
                        self.turn = Some(turn);
                        partition
                    }),
                };
                Ok(partition.0)
            }
        }
    }
}

/// The lane of a partition, which is added in its place if it is new.
fn lane_of(lanes: &mut Vec<(u32, Lane)>, partition: u32) -> &mut Lane {
    let found = lanes.binary_search_by_key(&partition, |(partition, _)| *partition);
    let at = found.unwrap_or_else(|at| {
        lanes.insert(at, (partition, Lane::default()));
        at
    });
    &mut lanes.get_mut(at).expect("it was found or added").1
}

impl Keyless {
    fn partition(&mut self, next: impl FnOnce() -> PartitionId) -> PartitionId {
        *self.0.get_or_insert_with(next)
    }
}

impl Lane {
    /// Takes the trace off the records of the open batch that did not come with it: it is their last header.
    fn remove_traces(&mut self) {
        if self.open.is_empty() {
            return;
        }
        let batch = std::mem::take(&mut self.open).finish(Compression::None);
        let records = batch.decode(batch.bytes().len()).expect("it was made here");
        for (record, number) in records.iter().zip(0..) {
            let record = record.expect("it was made here");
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
        most: usize,
    ) -> Vec<RecordBatch> {
        if !self.open.is_empty() {
            self.sealed.push(finish(idempotence.stamp_open(self.open), compression, most));
        }
        self.sealed
    }
}

impl Replicas {
    /// Appends the batches for one partition, one after the other; after one that failed no other is sent.
    async fn append_lane(
        &self,
        topic: &Topic,
        target: Target,
        batches: Vec<RecordBatch>,
        terms: AppendTerms,
    ) -> Vec<Result<Produced, Error>> {
        let AppendTerms { acks, expected_end, deadline } = terms;
        let mut answers: Vec<Result<Produced, Error>> = Vec::with_capacity(batches.len());
        for batch in batches {
            let answer = if answers.last().is_some_and(Result::is_err) {
                let message = format!("not sent: an earlier batch for {} failed", target.name);
                Err(Error::new(ErrorKind::NoLeader, message))
            } else {
                let append = AppendBatch { batch, acks, expected_end };
                self.append_batch(topic, &target, append, deadline).await
            };
            answers.push(answer);
        }
        answers
    }

    /// The partition that the next records without a key go to, together: the partitions of a topic take turns.
    fn next_partition(&self, topic: &Topic) -> (Turn, PartitionId) {
        let turn = self.turns.take(topic.id, &self.router.image());
        let partition = PartitionId(turn.number % topic.partition_count().max(1));
        (turn, partition)
    }
}

impl AppendResult {
    /// What became of each record (or ready-made batch), in the request's order.
    pub fn records(&self, acks: Acks) -> impl Iterator<Item = RecordResult<'_>> {
        self.placed.iter().map(move |place| {
            let answer = self.answer(*place);
            let offset = match answer {
                Ok(_) if acks == Acks::None => Ok(None),
                Ok(produced) => Ok(Some(produced.base_offset + u64::from(place.delta))),
                Err(error) => Err(error),
            };
            let duplicate = answer.as_ref().is_ok_and(|produced| produced.duplicate);
            RecordResult { partition: place.partition, offset, duplicate }
        })
    }

    /// How many there are of those.
    pub fn record_count(&self) -> usize {
        self.placed.len()
    }

    /// The error that all of them met, if all met errors of one kind.
    pub fn failed(&self) -> Option<&Error> {
        let mut answers = self.answers();
        let first = answers.next()?.as_ref().err()?;
        answers
            .all(|answer| answer.as_ref().err().is_some_and(|error| error.kind == first.kind))
            .then_some(first)
    }

    /// Whether all of it was there already.
    pub fn is_duplicate(&self) -> bool {
        !self.is_mixed() && self.produced().all(|produced| produced.duplicate)
    }

    /// Whether some met an error.
    pub fn is_mixed(&self) -> bool {
        self.answers().any(Result::is_err)
    }

    /// The weakest promise given.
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

    /// What was appended, batch by batch.
    pub fn produced(&self) -> impl Iterator<Item = &Produced> {
        self.answers().filter_map(|answer| answer.as_ref().ok())
    }

    fn answers(&self) -> impl Iterator<Item = &Result<Produced, Error>> {
        self.lanes.iter().flat_map(|(_, answers)| answers)
    }

    fn answer(&self, place: Place) -> &Result<Produced, Error> {
        let lane = self.lanes.binary_search_by_key(&place.partition, |(partition, _)| *partition);
        let lane = lane.ok().and_then(|at| self.lanes.get(at));
        let batch = usize::try_from(place.batch).ok();
        lane.zip(batch)
            .and_then(|((_, lane), batch)| lane.get(batch))
            .expect("each batch that was placed was answered")
    }
}

/// The batch; what only its codec makes too large goes without one.
fn finish(batch: BatchBuilder, codec: Compression, most: usize) -> RecordBatch {
    let plain_bytes = batch.len_bytes();
    let batch = batch.finish(codec);
    if batch.bytes().len() <= most || plain_bytes > most {
        return batch;
    }
    batch.recompress(Compression::None, plain_bytes).expect("it was made here")
}

fn too_large(topic: &TopicName, what: &str, most: usize) -> Error {
    let message = format!("{what}; max.message.bytes of topic {topic} is {most}");
    Error::new(ErrorKind::RecordTooLarge, message)
}

fn known(topic: &TopicName, partition: u32, partitions: u32) -> Result<(), Error> {
    if partition < partitions {
        return Ok(());
    }
    let message =
        format!("topic {topic} has no partition {partition}: it has {partitions}, from 0");
    Err(Error::new(ErrorKind::UnknownPartition, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_without_a_key_stay_together_until_the_next_request() {
        let mut turns = 0..;
        let mut request = |records: usize| {
            let mut keyless = Keyless::default();
            let mut partition = || {
                let next = || PartitionId(turns.next().expect("it has no end"));
                keyless.partition(next).0
            };
            (0..records).map(|_| partition()).collect::<Vec<u32>>()
        };
        assert_eq!(request(3), [0, 0, 0]);
        assert_eq!(request(0), [0; 0], "it takes no turn");
        assert_eq!(request(1), [1]);
        assert_eq!(request(2), [2, 2]);
    }
}
