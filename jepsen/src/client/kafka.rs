//! The Kafka protocol client. It produces to and fetches from partition leaders over persistent connections.
//!
//! A node that does not lead a partition rejects the request without effect and names the leader, so the client can
//! safely resend the request there.

mod connection;
mod group;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::batch::{Compression, Record, RecordBatch};
use protocol::kafka::offset_for_leader_epoch as epoch_ends;
use protocol::kafka::{ErrorCode, fetch, init_producer_id, list_offsets, produce};

use super::{Appended, Failure, Page, Told, Wanted};
use crate::history::{Key, ProducerStamp};
pub(super) use connection::Connections;

/// The last Produce and Fetch versions that identify topics by name.
const PRODUCE: i16 = 12;
const FETCH: i16 = 12;
const INIT_PRODUCER_ID: i16 = 4;
const LIST_OFFSETS: i16 = 5;
const EPOCH_ENDS: i16 = 3;

/// The maximum number of nodes that one request tries while it follows leader hints.
const NODES_MAX: u32 = 3;
/// The size limit in bytes for a fetch response, and for the records of one batch.
const BYTES_MAX: usize = 1 << 20;
/// The `ListOffsets` timestamp that selects the end of the log.
const LATEST: i64 = -1;

/// The producer IDs that the cluster assigned, by the harness's own producer ID.
type Producers = Arc<parking_lot::Mutex<BTreeMap<u64, i64>>>;

/// A test client that uses the Kafka protocol.
#[derive(Debug)]
pub(super) struct KafkaClient {
    connections: Connections,
    topic: String,
    producers: Producers,
    /// The last known coordinator of this client's group.
    coordinator: parking_lot::Mutex<Option<u8>>,
}

/// The result of sending one batch to one node.
enum ProduceAttemptResult {
    /// The batch was appended at this base offset.
    At(u64),
    /// The node is not the leader and appended nothing. The value is the leader that it named, if any.
    Elsewhere(Option<u8>),
    /// The attempt ended with this failure.
    Failed(Failure),
}

impl KafkaClient {
    pub(super) fn new(connections: Connections, topic: &str) -> Self {
        Self {
            connections,
            topic: topic.to_owned(),
            producers: Producers::default(),
            coordinator: parking_lot::Mutex::default(),
        }
    }

    /// Returns a copy of this client with its own connections.
    pub(super) fn fresh(&self, source: Option<IpAddr>, patience: Duration) -> Self {
        Self {
            connections: self.connections.fresh(source, patience),
            topic: self.topic.clone(),
            producers: Arc::clone(&self.producers),
            coordinator: parking_lot::Mutex::default(),
        }
    }

    /// Appends one batch, starting at node `first` and following leader hints.
    pub(super) async fn append(
        &self,
        first: u8,
        key: Key,
        texts: &[String],
        stamp: Option<ProducerStamp>,
    ) -> Result<Appended, Failure> {
        let mut batch = batch(texts);
        if let Some(ProducerStamp { id, epoch, seq }) = stamp {
            let id = self.producer(first, id).await?;
            let (epoch, seq) = (i16::try_from(epoch), i32::try_from(seq));
            batch = batch.with_producer(id, epoch.unwrap_or(i16::MAX), seq.unwrap_or(i32::MAX));
        }
        let (node, bases) = self.produce(first, key, vec![batch]).await?;
        let offsets =
            bases.first().map_or_else(Vec::new, |base| (*base..).take(texts.len()).collect());
        Ok(Appended { offsets, told: told_by(node) })
    }

    /// Appends each record as a separate batch, pipelining the requests.
    pub(super) async fn append_in_a_row(
        &self,
        first: u8,
        key: Key,
        texts: &[String],
    ) -> Result<Appended, Failure> {
        let batches = texts.iter().map(|text| batch(std::slice::from_ref(text)));
        let (node, offsets) = self.produce(first, key, batches.collect()).await?;
        Ok(Appended { offsets, told: told_by(node) })
    }

    /// Sends batches to node `first`, following leader hints. Returns the node that accepted them and their base
    /// offsets.
    async fn produce(
        &self,
        first: u8,
        key: Key,
        batches: Vec<RecordBatch>,
    ) -> Result<(u8, Vec<u64>), Failure> {
        let requests: Vec<produce::Request> =
            batches.into_iter().map(|batch| self.produce_request(key, batch)).collect();
        let mut node = first;
        for _ in 0..NODES_MAX {
            let responses = self.connections.ask_in_a_row(node, PRODUCE, &requests, Duration::ZERO);
            let tried: Vec<ProduceAttemptResult> =
                responses.await?.into_iter().map(ProduceAttemptResult::of).collect();
            if let Some(ProduceAttemptResult::Elsewhere(leader)) = tried.first()
                && tried.iter().all(|tried| matches!(tried, ProduceAttemptResult::Elsewhere(_)))
            {
                match leader {
                    Some(leader) => node = *leader,
                    None => break,
                }
                continue;
            }
            return all_of(tried).map(|bases| (node, bases));
        }
        Err(Failure::Fail(words(ErrorCode::NOT_LEADER_OR_FOLLOWER)))
    }

    fn produce_request(&self, key: Key, batch: RecordBatch) -> produce::Request {
        let partition =
            produce::PartitionProduceData { index: number(key), records: Some(batch.into_bytes()) };
        let topic = produce::TopicProduceData {
            name: self.topic.clone(),
            partition_data: vec![partition],
            ..Default::default()
        };
        produce::Request {
            acks: -1,
            timeout_ms: i32::try_from(self.connections.patience.as_millis()).unwrap_or(i32::MAX),
            topic_data: vec![topic],
            ..Default::default()
        }
    }

    /// Returns the end offset of a partition by querying the end of its current leader epoch (KIP-320).
    pub(super) async fn latest(&self, first: u8, key: Key) -> Result<Told, Failure> {
        for node in self.connections.nodes_from(first) {
            let Some(epoch) = self.epoch(node, key).await? else { continue };
            let partition = epoch_ends::OffsetForLeaderPartition {
                partition: number(key),
                leader_epoch: epoch,
                ..Default::default()
            };
            let topic = epoch_ends::OffsetForLeaderTopic {
                topic: self.topic.clone(),
                partitions: vec![partition],
            };
            let request = epoch_ends::Request { topics: vec![topic], ..Default::default() };
            let asked = self.connections.ask(node, EPOCH_ENDS, &request, Duration::ZERO).await;
            let mut response = asked.map_err(as_read)?;
            let end = response.topics.pop().and_then(|mut topic| topic.partitions.pop());
            let end =
                end.ok_or_else(|| Failure::Fail("the response has no partition".to_owned()))?;
            return match (ErrorCode(end.error_code), u64::try_from(end.end_offset)) {
                (ErrorCode::NONE, Ok(end)) => {
                    Ok(Told { high_watermark: Some(end), ..told_by(node) })
                }
                (error, _) => Err(Failure::Fail(words(error))),
            };
        }
        Err(Failure::Fail(words(ErrorCode::NOT_LEADER_OR_FOLLOWER)))
    }

    /// Returns the leader epoch of a partition, or `None` if `node` is not its leader.
    async fn epoch(&self, node: u8, key: Key) -> Result<Option<i32>, Failure> {
        let partition = list_offsets::Partition {
            partition_index: number(key),
            timestamp: LATEST,
            ..Default::default()
        };
        let topic = list_offsets::Topic { name: self.topic.clone(), partitions: vec![partition] };
        let request = list_offsets::Request { topics: vec![topic], ..Default::default() };
        let asked = self.connections.ask(node, LIST_OFFSETS, &request, Duration::ZERO).await;
        let mut response = asked.map_err(as_read)?;
        let found = response.topics.pop().and_then(|mut topic| topic.partitions.pop());
        let found =
            found.ok_or_else(|| Failure::Fail("the response has no partition".to_owned()))?;
        match ErrorCode(found.error_code) {
            ErrorCode::NONE => Ok(Some(found.leader_epoch)),
            ErrorCode::NOT_LEADER_OR_FOLLOWER => Ok(None),
            error => Err(Failure::Fail(words(error))),
        }
    }

    /// Returns the cluster's ID for a producer, requesting one on first use. All epochs of the producer share the ID.
    async fn producer(&self, node: u8, id: u64) -> Result<i64, Failure> {
        let producers = || self.producers.lock();
        if let Some(known) = producers().get(&id) {
            return Ok(*known);
        }
        let request = init_producer_id::Request::default();
        let response = self.connections.ask(node, INIT_PRODUCER_ID, &request, Duration::ZERO).await;
        // No batch has been sent yet, so any error here is a definite failure of the append.
        let response = response.map_err(as_read)?;
        if response.error_code != 0 {
            return Err(Failure::Fail(words(ErrorCode(response.error_code))));
        }
        Ok(*producers().entry(id).or_insert(response.producer_id))
    }

    /// Fetches a page of records, starting at node `first` and following leader hints.
    pub(super) async fn fetch(&self, first: u8, key: Key, wanted: Wanted) -> Result<Page, Failure> {
        let Wanted { from, records_max, wait, .. } = wanted;
        let bytes_max = i32::try_from(BYTES_MAX).unwrap_or(i32::MAX);
        let partition = fetch::Partition {
            partition: number(key),
            fetch_offset: i64::try_from(from).unwrap_or(i64::MAX),
            partition_max_bytes: bytes_max,
            ..Default::default()
        };
        let topic = fetch::Topic {
            topic: self.topic.clone(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = fetch::Request {
            max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: bytes_max,
            topics: vec![topic],
            ..Default::default()
        };
        let mut node = first;
        for _ in 0..NODES_MAX {
            let response = self.connections.ask(node, FETCH, &request, wait).await;
            let mut response = response.map_err(as_read)?;
            let topic = response.responses.pop();
            let partition = topic.and_then(|mut topic| topic.partitions.pop());
            let partition = partition
                .ok_or_else(|| Failure::Fail("the response has no partition".to_owned()))?;
            let told = Told {
                high_watermark: u64::try_from(partition.high_watermark).ok(),
                log_start: u64::try_from(partition.log_start_offset).ok(),
                ..told_by(node)
            };
            match ErrorCode(partition.error_code) {
                ErrorCode::NONE => return page(&partition.records.0, from, records_max, told),
                ErrorCode::OFFSET_OUT_OF_RANGE => {
                    let Told { log_start, high_watermark, .. } = told;
                    return Err(Failure::OutOfRange { log_start, high_watermark });
                }
                ErrorCode::NOT_LEADER_OR_FOLLOWER => {
                    let named = partition.current_leader.map(|it| it.leader_id);
                    match named.and_then(|id| u8::try_from(id).ok()) {
                        Some(leader) => node = leader,
                        None => break,
                    }
                }
                error => return Err(Failure::Fail(words(error))),
            }
        }
        Err(Failure::Fail(words(ErrorCode::NOT_LEADER_OR_FOLLOWER)))
    }
}

impl ProduceAttemptResult {
    fn of(mut response: produce::Response) -> Self {
        let topic = response.responses.pop();
        let partition = topic.and_then(|mut topic| topic.partition_responses.pop());
        let Some(partition) = partition else {
            return Self::Failed(Failure::Info("the response has no partition".to_owned()));
        };
        match (ErrorCode(partition.error_code), u64::try_from(partition.base_offset)) {
            (ErrorCode::NONE, Ok(base)) => Self::At(base),
            (ErrorCode::NONE, Err(_)) => {
                Self::Failed(Failure::Info("the response has no offset".to_owned()))
            }
            (ErrorCode::NOT_LEADER_OR_FOLLOWER, _) => {
                let leader = partition.current_leader.map(|named| named.leader_id);
                Self::Elsewhere(leader.and_then(|id| u8::try_from(id).ok()))
            }
            (error @ (ErrorCode::REQUEST_TIMED_OUT | ErrorCode::UNKNOWN_SERVER_ERROR), _) => {
                Self::Failed(Failure::Info(words(error)))
            }
            (error, _) => Self::Failed(Failure::Fail(words(error))),
        }
    }
}

/// Returns the base offsets of several batches. If only some were appended, the combined outcome is unknown.
fn all_of(tried: Vec<ProduceAttemptResult>) -> Result<Vec<u64>, Failure> {
    let mut bases = Vec::with_capacity(tried.len());
    let mut failures = Vec::new();
    for tried in tried {
        match tried {
            ProduceAttemptResult::At(base) => bases.push(base),
            ProduceAttemptResult::Elsewhere(_) => {
                failures.push(Failure::Fail(words(ErrorCode::NOT_LEADER_OR_FOLLOWER)));
            }
            ProduceAttemptResult::Failed(failure) => failures.push(failure),
        }
    }
    let is_known = bases.is_empty() && !failures.iter().any(|it| matches!(it, Failure::Info(_)));
    match failures.pop() {
        None => Ok(bases),
        Some(failure) if is_known => Err(failure),
        Some(failure) => Err(Failure::Info(failure.into_words())),
    }
}

fn batch(texts: &[String]) -> RecordBatch {
    let record = |text: &String| Record {
        value: Some(Bytes::copy_from_slice(text.as_bytes())),
        ..Record::default()
    };
    RecordBatch::build(&texts.iter().map(record).collect::<Vec<_>>(), Compression::None)
}

fn number(key: Key) -> i32 {
    i32::try_from(key.0).unwrap_or(i32::MAX)
}

/// Converts any failure to a definite one, which is correct for a request without side effects.
fn as_read(failure: Failure) -> Failure {
    Failure::Fail(failure.into_words())
}

/// Decodes up to `records_max` records from `batches`, starting at offset `from`.
fn page(batches: &[Bytes], from: u64, records_max: u32, told: Told) -> Result<Page, Failure> {
    let broken = |why: String| Failure::Fail(format!("cannot decode the fetched records: {why}"));
    let mut page = Page { records: Vec::new(), next: from, told };
    for bytes in batches {
        let batches = RecordBatch::split_stored(bytes.clone());
        for batch in batches.map_err(|error| broken(error.to_string()))? {
            let records = batch.decode(BYTES_MAX).map_err(|error| broken(error.to_string()))?;
            for record in &records {
                let record = record.map_err(|error| broken(error.to_string()))?;
                let offset = u64::try_from(record.offset).unwrap_or(0);
                let is_full = page.records.len() >= usize::try_from(records_max).unwrap_or(0);
                if offset < from || is_full {
                    continue;
                }
                let text = String::from_utf8_lossy(record.value.unwrap_or_default());
                page.records.push((offset, text.into_owned()));
                page.next = offset + 1;
            }
        }
    }
    Ok(page)
}

fn told_by(node: u8) -> Told {
    Told { leader: Some(node), ..Told::default() }
}

fn words(error: ErrorCode) -> String {
    error.name().map_or_else(|| format!("error {}", error.0), str::to_owned)
}
