//! Transactional producers and `read_committed` consumers.
//!
//! Like real clients, they retry requests. They find a leader or coordinator by trying the nodes in
//! turn.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use protocol::batch::{BatchError, Compression, Decision, Record, RecordBatch};
use protocol::kafka::{
    ErrorCode, Request, add_offsets_to_txn, add_partitions_to_txn, end_txn, fetch,
    init_producer_id, offset_fetch, produce, txn_offset_commit,
};
use tokio::time::sleep;

use super::super::Failure;
use super::super::transaction_record::{TransactionRecord, group_of, locate};
use super::connection::DetachedConnection;
use super::{
    BYTES_MAX, Connections, FETCH_VERSION, INIT_PRODUCER_ID_VERSION, KafkaClient, error_name,
};
use crate::history::Key;
use crate::history::transaction::{Page, RecordId};

/// The default limit on the attempts of one request.
const ATTEMPTS_MAX: u32 = 12;
/// The pause before a retry.
const BACKOFF: Duration = Duration::from_millis(20);
/// How long the client waits for a response after the broker's deadline.
const GRACE: Duration = Duration::from_millis(500);
/// The size limit of a fetch.
const PAGE_BYTES: i32 = 16 << 10;
/// The last version that clients use of `AddPartitionsToTxn`, `AddOffsetsToTxn`, `TxnOffsetCommit`
/// and `EndTxn` in the first transaction protocol.
const V1_VERSION: i16 = 3;
/// The first version of `TxnOffsetCommit` and `EndTxn` in the second transaction protocol
/// (KIP-890).
const V2_VERSION: i16 = 5;
/// The first Produce version in the second transaction protocol.
const V2_PRODUCE_VERSION: i16 = 12;
/// The first `OffsetFetch` version that can require stable offsets.
const OFFSET_FETCH_VERSION: i16 = 7;

/// The errors after which a request is sent to the next node.
const MISROUTED: [ErrorCode; 3] = [
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
];
/// The errors that end a producer's session.
const FATAL: [ErrorCode; 5] = [
    ErrorCode::PRODUCER_FENCED,
    ErrorCode::INVALID_PRODUCER_EPOCH,
    ErrorCode::INVALID_PRODUCER_ID_MAPPING,
    ErrorCode::INVALID_TXN_STATE,
    ErrorCode::TRANSACTION_ABORTABLE,
];

/// A client of the `transactions` workload.
#[derive(Debug)]
pub struct TransactionClient {
    connections: Connections,
    /// The name of the main topic.
    main: String,
    nodes: Vec<u8>,
    /// The node that last served each route.
    routes: BTreeMap<Route, u8>,
    attempts_max: u32,
}

/// The destination of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Route {
    TransactionCoordinator,
    GroupCoordinator,
    Leader(Key),
}

/// An initialized transactional producer.
#[derive(Debug)]
pub struct Session {
    transactional_id: String,
    producer_id: i64,
    epoch: i16,
    /// Whether the producer uses the second transaction protocol.
    pub(crate) is_v2: bool,
    sequences: BTreeMap<Key, i32>,
}

/// An `EndTxn` request that is held back on a connection that its producer has given up.
pub(crate) struct DelayedEnd(DetachedConnection, end_txn::Request);

impl DelayedEnd {
    /// Lets the request arrive.
    pub(crate) async fn deliver(self) {
        self.0.send(V1_VERSION, self.1).await;
    }
}

impl Session {
    fn version(&self) -> i16 {
        if self.is_v2 { V2_VERSION } else { V1_VERSION }
    }

    fn end_request(&self, decision: Decision) -> end_txn::Request {
        end_txn::Request {
            transactional_id: self.transactional_id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            committed: decision == Decision::Commit,
        }
    }
}

impl KafkaClient {
    pub(in crate::client) fn transaction_client(
        &self,
        source: Option<IpAddr>,
        nodes: Vec<u8>,
    ) -> TransactionClient {
        let connections = self.connections.new_pool(source, self.connections.timeout);
        TransactionClient {
            connections,
            main: self.topic.clone(),
            nodes,
            routes: BTreeMap::new(),
            attempts_max: ATTEMPTS_MAX,
        }
    }
}

impl TransactionClient {
    /// Sets the maximum number of attempts of one request.
    pub fn with_attempts(self, attempts_max: u32) -> Self {
        Self { attempts_max, ..self }
    }

    /// Returns the node that the client takes for its transaction coordinator.
    pub fn coordinator(&self) -> Option<u8> {
        self.routes.get(&Route::TransactionCoordinator).copied()
    }

    /// Sends a request until it succeeds. `error_of` returns the error code of a response, or
    /// `None` if the response is incomplete. A failure is definite only if the first attempt was
    /// rejected with a fatal error.
    async fn call<R: Request>(
        &mut self,
        route: Route,
        version: i16,
        request: &R,
        error_of: fn(&R::Response) -> Option<i16>,
    ) -> Result<R::Response, Failure> {
        let mut reason = String::new();
        for attempt in 0..self.attempts_max {
            let first = self.nodes.first().copied().unwrap_or(1);
            let node = *self.routes.entry(route).or_insert(first);
            let is_misrouted = match self.connections.call(node, version, request, GRACE).await {
                Ok(response) => {
                    let error =
                        error_of(&response).map_or(ErrorCode::UNKNOWN_SERVER_ERROR, ErrorCode);
                    if error == ErrorCode::NONE {
                        return Ok(response);
                    }
                    reason = error_name(error);
                    match (FATAL.contains(&error), attempt) {
                        (true, 0) => return Err(Failure::Fail(reason)),
                        (true, _) => break,
                        (false, _) => MISROUTED.contains(&error),
                    }
                }
                Err(failure) => {
                    reason = failure.into_message();
                    true
                }
            };
            if is_misrouted {
                let next = self.nodes.iter().skip_while(|it| **it != node).nth(1);
                self.routes.insert(route, next.copied().unwrap_or(first));
            }
            sleep(BACKOFF).await;
        }
        Err(Failure::Info(reason))
    }

    fn locate(&self, key: Key) -> (String, i32) {
        let (topic, partition) = locate(&self.main, key);
        (topic, partition.cast_signed())
    }

    /// Starts a session. This ends the open transaction of the transactional id and fences its
    /// earlier sessions.
    pub async fn init(
        &mut self,
        name: &str,
        timeout: Duration,
        is_v2: bool,
    ) -> Result<Session, Failure> {
        let transactional_id = format!("{}-{name}", self.main);
        let request = init_producer_id::Request {
            transactional_id: Some(transactional_id.clone()),
            transaction_timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            ..Default::default()
        };
        let route = Route::TransactionCoordinator;
        let version = INIT_PRODUCER_ID_VERSION;
        let response =
            self.call(route, version, &request, |response| Some(response.error_code)).await?;
        let producer_id = response.producer_id;
        let epoch = response.producer_epoch;
        Ok(Session { transactional_id, producer_id, epoch, is_v2, sequences: BTreeMap::new() })
    }

    async fn add_partition(&mut self, session: &Session, key: Key) -> Result<(), Failure> {
        let (name, partition) = self.locate(key);
        let request = add_partitions_to_txn::Request {
            transactional_id: session.transactional_id.clone(),
            producer_id: session.producer_id,
            producer_epoch: session.epoch,
            topics: vec![add_partitions_to_txn::Topic { name, partitions: vec![partition] }],
            ..Default::default()
        };
        let call = self.call(Route::TransactionCoordinator, V1_VERSION, &request, |response| {
            Some(
                response
                    .results_by_topic
                    .first()?
                    .results_by_partition
                    .first()?
                    .partition_error_code,
            )
        });
        call.await.map(drop)
    }

    /// Writes one record in the session's transaction. After a failure, the session must not be
    /// used again.
    pub async fn send(
        &mut self,
        session: &mut Session,
        record: &TransactionRecord,
    ) -> Result<(), Failure> {
        if !session.is_v2 {
            self.add_partition(session, record.partition).await?;
        }
        let sequence = session.sequences.entry(record.partition).or_default();
        let key = Some(record.key.to_string().into());
        let value = Some(record.value().into());
        let batch =
            RecordBatch::build(&[Record { key, value, ..Record::default() }], Compression::None);
        let batch = batch.with_producer(session.producer_id, session.epoch, *sequence);
        *sequence += 1;
        let (name, index) = self.locate(record.partition);
        let records = Some(batch.into_transactional().into_bytes());
        let partition_data = vec![produce::PartitionProduceData { index, records }];
        let topic = produce::TopicProduceData { name, partition_data, ..Default::default() };
        let request = produce::Request {
            transactional_id: Some(session.transactional_id.clone()),
            acks: -1,
            timeout_ms: i32::try_from(self.connections.timeout.as_millis()).unwrap_or(i32::MAX),
            topic_data: vec![topic],
        };
        let version = V2_PRODUCE_VERSION - i16::from(!session.is_v2);
        let call = self.call(Route::Leader(record.partition), version, &request, |response| {
            Some(response.responses.first()?.partition_responses.first()?.error_code)
        });
        call.await.map(drop)
    }

    /// Adds the offset of the copier of `input` to the session's transaction.
    pub(crate) async fn send_offset(
        &mut self,
        session: &Session,
        input: Key,
        offset: u64,
    ) -> Result<(), Failure> {
        let Session { transactional_id, producer_id, epoch, .. } = session;
        let group_id = group_of(&self.main, input);
        if !session.is_v2 {
            let request = add_offsets_to_txn::Request {
                transactional_id: transactional_id.clone(),
                producer_id: *producer_id,
                producer_epoch: *epoch,
                group_id: group_id.clone(),
            };
            let route = Route::TransactionCoordinator;
            self.call(route, V1_VERSION, &request, |response| Some(response.error_code)).await?;
        }
        let (name, partition_index) = self.locate(input);
        let partitions = vec![txn_offset_commit::Partition {
            partition_index,
            committed_offset: offset.cast_signed(),
            ..Default::default()
        }];
        let request = txn_offset_commit::Request {
            transactional_id: transactional_id.clone(),
            group_id,
            producer_id: *producer_id,
            producer_epoch: *epoch,
            topics: vec![txn_offset_commit::Topic { name, partitions }],
            ..Default::default()
        };
        let call = self.call(Route::GroupCoordinator, session.version(), &request, |response| {
            Some(response.topics.first()?.partitions.first()?.error_code)
        });
        call.await.map(drop)
    }

    /// Commits or aborts the session's transaction.
    pub async fn end(&mut self, session: &mut Session, decision: Decision) -> Result<(), Failure> {
        let route = Route::TransactionCoordinator;
        let request = session.end_request(decision);
        let response =
            self.call(route, session.version(), &request, |response| Some(response.error_code));
        let response = response.await?;
        if session.is_v2 {
            session.producer_id = response.producer_id;
            session.epoch = response.producer_epoch;
            session.sequences.clear();
        }
        Ok(())
    }

    /// Gives up the connection to the coordinator, as if a commit request on it had timed out on
    /// its way.
    pub(crate) async fn delay_commit(&self, session: &Session) -> Option<DelayedEnd> {
        let connection = self.connections.detach(self.coordinator()?).await?;
        Some(DelayedEnd(connection, session.end_request(Decision::Commit)))
    }

    /// Returns the stable offset of the copier of `input`, or 0 if it has committed none.
    pub(crate) async fn copier_offset(&mut self, input: Key) -> Result<u64, Failure> {
        let (name, partition) = self.locate(input);
        let topic = offset_fetch::RequestTopic { name, partition_indexes: vec![partition] };
        let request = offset_fetch::Request {
            group_id: group_of(&self.main, input),
            topics: Some(vec![topic]),
            require_stable: true,
            ..Default::default()
        };
        let call = self.call(Route::GroupCoordinator, OFFSET_FETCH_VERSION, &request, |response| {
            match response.error_code {
                0 => Some(response.topics.first()?.partitions.first()?.error_code),
                error => Some(error),
            }
        });
        let response = call.await?;
        let row = response.topics.first().and_then(|topic| topic.partitions.first());
        Ok(row.and_then(|row| u64::try_from(row.committed_offset).ok()).unwrap_or(0))
    }

    /// Reads committed records.
    pub async fn read_committed(&mut self, key: Key, from: u64) -> Result<Page, Failure> {
        self.read_page(key, from, PAGE_BYTES).await
    }

    /// Reads committed records with one fetch of at most `bytes_max` bytes, or of one batch.
    pub(crate) async fn read_page(
        &mut self,
        key: Key,
        from: u64,
        bytes_max: i32,
    ) -> Result<Page, Failure> {
        let (topic, partition) = self.locate(key);
        let partitions = vec![fetch::Partition {
            partition,
            fetch_offset: from.cast_signed(),
            partition_max_bytes: bytes_max,
            ..Default::default()
        }];
        let topics = vec![fetch::Topic { topic, partitions, ..Default::default() }];
        let request = fetch::Request { isolation_level: 1, topics, ..Default::default() };
        let call = self.call(Route::Leader(key), FETCH_VERSION, &request, |response| {
            Some(response.responses.first()?.partitions.first()?.error_code)
        });
        let data = call.await?.responses.pop().and_then(|mut topic| topic.partitions.pop());
        let data = data.ok_or_else(|| Failure::Fail("the response has no partition".to_owned()))?;
        let page = Page {
            from,
            next: from,
            records: Vec::new(),
            stable: u64::try_from(data.last_stable_offset).unwrap_or(0),
            high_watermark: u64::try_from(data.high_watermark).unwrap_or(0),
            node: self.routes.get(&Route::Leader(key)).copied(),
        };
        let aborted = data.aborted_transactions.iter().flatten();
        let aborted = aborted.map(|it| (it.first_offset, it.producer_id)).collect();
        fill_page(page, &data.records.chunks, aborted)
            .map_err(|error| Failure::Fail(error.to_string()))
    }
}

/// Adds the committed records of `chunks` to `page`. `aborted` has the first offset and producer of
/// each aborted transaction, whose batches are skipped up to its marker.
fn fill_page(
    mut page: Page,
    chunks: &[Bytes],
    mut aborted: BTreeSet<(i64, i64)>,
) -> Result<Page, BatchError> {
    let mut skipped = BTreeSet::new();
    for chunk in chunks {
        for batch in RecordBatch::split_stored(chunk.clone())? {
            let end = batch.base_offset() + i64::from(batch.span());
            let later = aborted.split_off(&(end, i64::MIN));
            skipped.extend(std::mem::replace(&mut aborted, later).into_iter().map(|(_, id)| id));
            page.next = page.next.max(end.cast_unsigned());
            match batch.decision()? {
                Some(Decision::Abort) => {
                    skipped.remove(&batch.producer_id());
                }
                None if !batch.is_transactional() || !skipped.contains(&batch.producer_id()) => {
                    for record in &batch.decode(BYTES_MAX)? {
                        let record = record?;
                        let value = String::from_utf8_lossy(record.value.unwrap_or_default());
                        page.records.push((record.offset.cast_unsigned(), RecordId::parse(&value)));
                    }
                }
                Some(Decision::Commit) | None => {}
            }
        }
    }
    let from = page.from;
    page.records.retain(|(offset, _)| *offset >= from);
    Ok(page)
}
