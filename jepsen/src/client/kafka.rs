//! The Kafka protocol client. It produces to and fetches from partition leaders over persistent
//! connections.
//!
//! A node that does not lead a partition rejects the request without effect and names the leader,
//! so the client can safely resend the request there.

mod connection;
mod group;
mod share;
mod transaction;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::batch::{Compression, Record, RecordBatch};
use protocol::kafka::offset_for_leader_epoch as epoch_ends;
use protocol::kafka::{ErrorCode, fetch, init_producer_id, list_offsets, produce};

use super::{Appended, Failure, FetchOptions, FetchedPage, ReportedState};
use crate::history::{Key, ProducerStamp};
pub(super) use connection::Connections;
pub(crate) use share::ShareConsumer;
pub(crate) use transaction::DelayedEnd;
pub use transaction::{Session, TransactionClient};

/// The last Produce and Fetch versions that identify topics by name.
const PRODUCE_VERSION: i16 = 12;
const FETCH_VERSION: i16 = 12;
const INIT_PRODUCER_ID_VERSION: i16 = 4;
const LIST_OFFSETS_VERSION: i16 = 5;
const LEADER_EPOCH_VERSION: i16 = 3;

/// The maximum number of nodes that one request tries while it follows leader hints.
const ATTEMPTS_MAX: u32 = 3;
/// The size limit in bytes for a fetch response, and for the records of one batch.
const BYTES_MAX: usize = 1 << 20;
/// The `ListOffsets` timestamp that selects the end of the log.
const LATEST: i64 = -1;

/// The producer IDs that the cluster assigned, by the harness's own producer ID.
type ProducerIds = Arc<parking_lot::Mutex<BTreeMap<u64, i64>>>;

/// A test client that uses the Kafka protocol.
#[derive(Debug)]
pub(super) struct KafkaClient {
    connections: Connections,
    topic: String,
    producers: ProducerIds,
    /// The last known coordinator of this client's group.
    coordinator: parking_lot::Mutex<Option<u8>>,
}

/// The result of sending one batch to one node.
enum ProduceAttemptResult {
    /// The batch was appended at this base offset.
    Appended(u64),
    /// The node is not the leader and appended nothing. The value is the leader that it named, if
    /// any.
    NotLeader(Option<u8>),
    /// The attempt ended with this failure.
    Failed(Failure),
}

impl KafkaClient {
    pub(super) fn new(connections: Connections, topic: &str) -> Self {
        Self {
            connections,
            topic: topic.to_owned(),
            producers: ProducerIds::default(),
            coordinator: parking_lot::Mutex::default(),
        }
    }

    /// Returns a copy of this client with its own connections.
    pub(super) fn with_new_connections(&self, source: Option<IpAddr>, timeout: Duration) -> Self {
        Self {
            connections: self.connections.new_pool(source, timeout),
            topic: self.topic.clone(),
            producers: Arc::clone(&self.producers),
            coordinator: parking_lot::Mutex::default(),
        }
    }

    /// Makes the client use another topic.
    pub(super) fn with_topic(self, topic: &str) -> Self {
        Self { topic: topic.to_owned(), ..self }
    }

    /// Appends one record, and returns a list with its offset.
    pub(super) async fn append_record(
        &self,
        first: u8,
        key: Key,
        record: Record,
    ) -> Result<Vec<u64>, Failure> {
        let batch = RecordBatch::build(&[record], Compression::None);
        Ok(self.produce(first, key, vec![batch]).await?.1)
    }

    /// Appends one batch, starting at node `first` and following leader hints.
    pub(super) async fn append(
        &self,
        first: u8,
        key: Key,
        payloads: &[String],
        stamp: Option<ProducerStamp>,
    ) -> Result<Appended, Failure> {
        let mut batch = build_batch(payloads);
        if let Some(ProducerStamp { id, epoch, seq }) = stamp {
            let id = self.producer_id(first, id).await?;
            let epoch = i16::try_from(epoch);
            let seq = i32::try_from(seq);
            batch = batch.with_producer(id, epoch.unwrap_or(i16::MAX), seq.unwrap_or(i32::MAX));
        }
        let (node, bases) = self.produce(first, key, vec![batch]).await?;
        let offsets =
            bases.first().map_or_else(Vec::new, |base| (*base..).take(payloads.len()).collect());
        Ok(Appended { offsets, told: state_with_leader(node) })
    }

    /// Appends each record as a separate batch, pipelining the requests.
    pub(super) async fn append_pipelined(
        &self,
        first: u8,
        key: Key,
        payloads: &[String],
    ) -> Result<Appended, Failure> {
        let batches = payloads.iter().map(|payload| build_batch(std::slice::from_ref(payload)));
        let (node, offsets) = self.produce(first, key, batches.collect()).await?;
        Ok(Appended { offsets, told: state_with_leader(node) })
    }

    /// Sends batches to node `first`, following leader hints. Returns the node that accepted them
    /// and their base offsets.
    async fn produce(
        &self,
        first: u8,
        key: Key,
        batches: Vec<RecordBatch>,
    ) -> Result<(u8, Vec<u64>), Failure> {
        let requests: Vec<produce::Request> =
            batches.into_iter().map(|batch| self.produce_request(key, batch)).collect();
        let mut node = first;
        for _ in 0..ATTEMPTS_MAX {
            let responses =
                self.connections.call_pipelined(node, PRODUCE_VERSION, &requests, Duration::ZERO);
            let results: Vec<ProduceAttemptResult> =
                responses.await?.into_iter().map(ProduceAttemptResult::from_response).collect();
            if let Some(ProduceAttemptResult::NotLeader(leader)) = results.first()
                && results
                    .iter()
                    .all(|results| matches!(results, ProduceAttemptResult::NotLeader(_)))
            {
                match leader {
                    Some(leader) => node = *leader,
                    None => break,
                }
                continue;
            }
            return base_offsets(results).map(|bases| (node, bases));
        }
        Err(Failure::Fail(error_name(ErrorCode::NOT_LEADER_OR_FOLLOWER)))
    }

    fn produce_request(&self, key: Key, batch: RecordBatch) -> produce::Request {
        let partition = produce::PartitionProduceData {
            index: partition_index(key),
            records: Some(batch.into_bytes()),
        };
        let topic = produce::TopicProduceData {
            name: self.topic.clone(),
            partition_data: vec![partition],
            ..Default::default()
        };
        produce::Request {
            acks: -1,
            timeout_ms: i32::try_from(self.connections.timeout.as_millis()).unwrap_or(i32::MAX),
            topic_data: vec![topic],
            ..Default::default()
        }
    }

    /// Returns the end offset of a partition by querying the end of its current leader epoch
    /// (KIP-320).
    pub(super) async fn end_offset(&self, first: u8, key: Key) -> Result<ReportedState, Failure> {
        for node in self.connections.nodes_from(first) {
            let Some(epoch) = self.leader_epoch(node, key).await? else { continue };
            let partition = epoch_ends::OffsetForLeaderPartition {
                partition: partition_index(key),
                leader_epoch: epoch,
                ..Default::default()
            };
            let topic = epoch_ends::OffsetForLeaderTopic {
                topic: self.topic.clone(),
                partitions: vec![partition],
            };
            let request = epoch_ends::Request { topics: vec![topic], ..Default::default() };
            let result =
                self.connections.call(node, LEADER_EPOCH_VERSION, &request, Duration::ZERO).await;
            let mut response = result.map_err(into_definite)?;
            let end = response.topics.pop().and_then(|mut topic| topic.partitions.pop());
            let end =
                end.ok_or_else(|| Failure::Fail("the response has no partition".to_owned()))?;
            return match (ErrorCode(end.error_code), u64::try_from(end.end_offset)) {
                (ErrorCode::NONE, Ok(end)) => {
                    Ok(ReportedState { high_watermark: Some(end), ..state_with_leader(node) })
                }
                (error, _) => Err(Failure::Fail(error_name(error))),
            };
        }
        Err(Failure::Fail(error_name(ErrorCode::NOT_LEADER_OR_FOLLOWER)))
    }

    /// Returns the leader epoch of a partition, or `None` if `node` is not its leader.
    async fn leader_epoch(&self, node: u8, key: Key) -> Result<Option<i32>, Failure> {
        let partition = list_offsets::Partition {
            partition_index: partition_index(key),
            timestamp: LATEST,
            ..Default::default()
        };
        let topic = list_offsets::Topic { name: self.topic.clone(), partitions: vec![partition] };
        let request = list_offsets::Request { topics: vec![topic], ..Default::default() };
        let result =
            self.connections.call(node, LIST_OFFSETS_VERSION, &request, Duration::ZERO).await;
        let mut response = result.map_err(into_definite)?;
        let entry = response.topics.pop().and_then(|mut topic| topic.partitions.pop());
        let entry =
            entry.ok_or_else(|| Failure::Fail("the response has no partition".to_owned()))?;
        match ErrorCode(entry.error_code) {
            ErrorCode::NONE => Ok(Some(entry.leader_epoch)),
            ErrorCode::NOT_LEADER_OR_FOLLOWER => Ok(None),
            error => Err(Failure::Fail(error_name(error))),
        }
    }

    /// Returns the cluster's ID for a producer, requesting one on first use. All epochs of the
    /// producer share the ID.
    async fn producer_id(&self, node: u8, id: u64) -> Result<i64, Failure> {
        let producers = || self.producers.lock();
        if let Some(cached) = producers().get(&id) {
            return Ok(*cached);
        }
        let request = init_producer_id::Request::default();
        let response =
            self.connections.call(node, INIT_PRODUCER_ID_VERSION, &request, Duration::ZERO).await;
        // No batch has been sent yet, so any error here is a definite failure of the append.
        let response = response.map_err(into_definite)?;
        if response.error_code != 0 {
            return Err(Failure::Fail(error_name(ErrorCode(response.error_code))));
        }
        Ok(*producers().entry(id).or_insert(response.producer_id))
    }

    /// Fetches a page of records, starting at node `first` and following leader hints.
    pub(super) async fn fetch(
        &self,
        first: u8,
        key: Key,
        options: FetchOptions,
    ) -> Result<FetchedPage, Failure> {
        let FetchOptions { from, records_max, wait, .. } = options;
        let bytes_max = i32::try_from(BYTES_MAX).unwrap_or(i32::MAX);
        let partition = fetch::Partition {
            partition: partition_index(key),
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
        for _ in 0..ATTEMPTS_MAX {
            let response = self.connections.call(node, FETCH_VERSION, &request, wait).await;
            let mut response = response.map_err(into_definite)?;
            let topic = response.responses.pop();
            let partition = topic.and_then(|mut topic| topic.partitions.pop());
            let partition = partition
                .ok_or_else(|| Failure::Fail("the response has no partition".to_owned()))?;
            let state = ReportedState {
                high_watermark: u64::try_from(partition.high_watermark).ok(),
                log_start: u64::try_from(partition.log_start_offset).ok(),
                ..state_with_leader(node)
            };
            match ErrorCode(partition.error_code) {
                ErrorCode::NONE => {
                    return decode_page(&partition.records.chunks, from, records_max, state);
                }
                ErrorCode::OFFSET_OUT_OF_RANGE => {
                    let ReportedState { log_start, high_watermark, .. } = state;
                    return Err(Failure::OutOfRange { log_start, high_watermark });
                }
                ErrorCode::NOT_LEADER_OR_FOLLOWER => {
                    let hint = partition.current_leader.map(|it| it.leader_id);
                    match hint.and_then(|id| u8::try_from(id).ok()) {
                        Some(leader) => node = leader,
                        None => break,
                    }
                }
                error => return Err(Failure::Fail(error_name(error))),
            }
        }
        Err(Failure::Fail(error_name(ErrorCode::NOT_LEADER_OR_FOLLOWER)))
    }
}

impl ProduceAttemptResult {
    fn from_response(mut response: produce::Response) -> Self {
        let topic = response.responses.pop();
        let partition = topic.and_then(|mut topic| topic.partition_responses.pop());
        let Some(partition) = partition else {
            return Self::Failed(Failure::Info("the response has no partition".to_owned()));
        };
        match (ErrorCode(partition.error_code), u64::try_from(partition.base_offset)) {
            (ErrorCode::NONE, Ok(base)) => Self::Appended(base),
            (ErrorCode::NONE, Err(_)) => {
                Self::Failed(Failure::Info("the response has no offset".to_owned()))
            }
            (ErrorCode::NOT_LEADER_OR_FOLLOWER, _) => {
                let leader = partition.current_leader.map(|hint| hint.leader_id);
                Self::NotLeader(leader.and_then(|id| u8::try_from(id).ok()))
            }
            (error @ (ErrorCode::REQUEST_TIMED_OUT | ErrorCode::UNKNOWN_SERVER_ERROR), _) => {
                Self::Failed(Failure::Info(error_name(error)))
            }
            (error, _) => Self::Failed(Failure::Fail(error_name(error))),
        }
    }
}

/// Returns the base offsets of several batches. If only some were appended, the combined outcome is
/// unknown.
fn base_offsets(results: Vec<ProduceAttemptResult>) -> Result<Vec<u64>, Failure> {
    let mut bases = Vec::with_capacity(results.len());
    let mut failures = Vec::new();
    for results in results {
        match results {
            ProduceAttemptResult::Appended(base) => bases.push(base),
            ProduceAttemptResult::NotLeader(_) => {
                failures.push(Failure::Fail(error_name(ErrorCode::NOT_LEADER_OR_FOLLOWER)));
            }
            ProduceAttemptResult::Failed(failure) => failures.push(failure),
        }
    }
    let is_definite = bases.is_empty() && !failures.iter().any(|it| matches!(it, Failure::Info(_)));
    match failures.pop() {
        None => Ok(bases),
        Some(failure) if is_definite => Err(failure),
        Some(failure) => Err(Failure::Info(failure.into_message())),
    }
}

fn build_batch(payloads: &[String]) -> RecordBatch {
    let record = |payload: &String| Record {
        value: Some(Bytes::copy_from_slice(payload.as_bytes())),
        ..Record::default()
    };
    RecordBatch::build(&payloads.iter().map(record).collect::<Vec<_>>(), Compression::None)
}

fn partition_index(key: Key) -> i32 {
    i32::try_from(key.0).unwrap_or(i32::MAX)
}

/// Converts any failure to a definite one, which is correct for a request without side effects.
fn into_definite(failure: Failure) -> Failure {
    Failure::Fail(failure.into_message())
}

/// Decodes up to `records_max` records from `batches`, starting at offset `from`.
fn decode_page(
    batches: &[Bytes],
    from: u64,
    records_max: u32,
    state: ReportedState,
) -> Result<FetchedPage, Failure> {
    let decode_error =
        |reason: String| Failure::Fail(format!("cannot decode the fetched records: {reason}"));
    let mut page = FetchedPage { records: Vec::new(), next: from, told: state };
    for bytes in batches {
        let batches = RecordBatch::split_stored(bytes.clone());
        for batch in batches.map_err(|error| decode_error(error.to_string()))? {
            let records =
                batch.decode(BYTES_MAX).map_err(|error| decode_error(error.to_string()))?;
            for record in &records {
                let record = record.map_err(|error| decode_error(error.to_string()))?;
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

fn state_with_leader(node: u8) -> ReportedState {
    ReportedState { leader: Some(node), ..ReportedState::default() }
}

fn error_name(error: ErrorCode) -> String {
    error.name().map_or_else(|| format!("error {}", error.0), str::to_owned)
}
