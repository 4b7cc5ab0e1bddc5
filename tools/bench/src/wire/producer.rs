//! An idempotent or transactional producer for the Kafka protocol. It uses the transaction protocol
//! of KIP-890, in which brokers add partitions to a transaction implicitly and each commit starts a
//! new epoch.

use super::connection::Connection;
use super::kafka;
use super::target::Target;
use crate::options::WritePath;
use bytes::Bytes;
use cli::exit::Exit;
use cli::failure::Failure;
use client::Backoff;
use futures::future::try_join_all;
use parking_lot::Mutex;
use protocol::batch::{BatchBuilder, Compression};
use protocol::kafka::{
    ErrorCode, Request, end_txn, find_coordinator, init_producer_id, produce, txn_offset_commit,
};
use server_core::maps::CollectMap;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use tokio::time::{Instant, sleep, timeout};

const FIND_COORDINATOR_VERSION: i16 = 3;
const INIT_PRODUCER_ID_VERSION: i16 = 5;
/// The first versions of the transaction protocol of KIP-890.
const PRODUCE_VERSION: i16 = 12;
const TXN_OFFSET_COMMIT_VERSION: i16 = 5;
const END_TXN_VERSION: i16 = 5;
/// The transaction timeout, which leaves room for the longest commit interval.
const TRANSACTION_TIMEOUT_MS: i32 = 120_000;
/// The errors after which a request is sent again.
const RETRIABLE: [ErrorCode; 8] = [
    ErrorCode::CONCURRENT_TRANSACTIONS,
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::LEADER_NOT_AVAILABLE,
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::NOT_ENOUGH_REPLICAS,
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::REQUEST_TIMED_OUT,
];

/// The kinds of coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Coordinator {
    Group,
    Transaction,
}

/// A producer with at most one request in flight per broker.
#[derive(Debug)]
pub(crate) struct KafkaProducer {
    target: Arc<Target>,
    /// The transactional id, which is also the name of the producer's consumer group. `None`
    /// without transactions.
    name: Option<String>,
    id: i64,
    epoch: i16,
    /// The next sequence number of each partition that was written in this epoch.
    sequences: HashMap<u32, i32>,
    /// The leaders that differ from those at the start of the run.
    moved_leaders: HashMap<u32, String>,
    coordinators: HashMap<Coordinator, String>,
    connections: Mutex<HashMap<String, Connection>>,
}

/// The backoff and the deadline of a request that is retried.
struct Retries {
    backoff: Backoff,
    deadline: Instant,
}

impl Retries {
    fn new(target: &Target) -> Self {
        Self { backoff: Backoff::default(), deadline: Instant::now() + target.client.timeout() }
    }

    /// Waits before the next attempt. Fails if the error is not retriable or the deadline has
    /// passed.
    async fn wait(&mut self, api: &str, error: ErrorCode) -> Result<(), Failure> {
        let is_retriable = RETRIABLE.contains(&error);
        if is_retriable && Instant::now() < self.deadline {
            sleep(self.backoff.next(None)).await;
            return Ok(());
        }
        let exit = if is_retriable { Exit::Unavailable } else { Exit::Failed };
        let name = error.name().unwrap_or("an unknown error");
        Err(Failure::new(exit, format!("{api} failed with {name} ({})", error.0)))
    }
}

impl KafkaProducer {
    /// Creates a producer and obtains its producer id. It is transactional if it has a `name`.
    pub(crate) async fn start(target: Arc<Target>, name: Option<String>) -> Result<Self, Failure> {
        let mut producer = Self {
            target,
            name,
            id: -1,
            epoch: -1,
            sequences: HashMap::new(),
            moved_leaders: HashMap::new(),
            coordinators: HashMap::new(),
            connections: Mutex::default(),
        };
        producer.init().await?;
        Ok(producer)
    }

    /// Starts a new epoch. The coordinator responds only after it has written the markers of the
    /// last transaction.
    pub(crate) async fn init(&mut self) -> Result<(), Failure> {
        let request = init_producer_id::Request {
            transactional_id: self.name.clone(),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            ..Default::default()
        };
        let kind = Coordinator::Transaction;
        let version = INIT_PRODUCER_ID_VERSION;
        let response =
            self.call_coordinator(kind, version, &request, |response| response.error_code).await?;
        self.set_epoch(response.producer_id, response.producer_epoch);
        Ok(())
    }

    /// Writes one batch to each of the given partitions, with one concurrent request per leader.
    pub(crate) async fn produce(
        &mut self,
        batches: Vec<(u32, BatchBuilder)>,
    ) -> Result<(), Failure> {
        let mut pending: BTreeMap<u32, Bytes> = batches
            .into_iter()
            .map(|(index, batch)| (index, self.seal(index, batch)))
            .collect_map();
        let mut retries = Retries::new(&self.target);
        while !pending.is_empty() {
            let requests = self.produce_requests(&pending);
            let mut calls = Vec::with_capacity(requests.len());
            for (broker, request) in &requests {
                calls.push(self.call(broker, PRODUCE_VERSION, request));
            }
            let responses = try_join_all(calls).await?;
            let topics = responses.into_iter().flat_map(|response| response.responses);
            // A partition that is missing from the response stays pending, like one that timed out.
            let mut error = ErrorCode::REQUEST_TIMED_OUT;
            for result in topics.flat_map(|topic| topic.partition_responses) {
                let partition = result.index.cast_unsigned();
                let code = ErrorCode(result.error_code);
                if code == ErrorCode::NONE {
                    pending.remove(&partition);
                } else if RETRIABLE.contains(&error) {
                    error = code;
                }
                if code == ErrorCode::NOT_LEADER_OR_FOLLOWER {
                    self.try_next_leader(partition);
                }
            }
            if !pending.is_empty() {
                retries.wait(produce::Request::NAME, error).await?;
            }
        }
        Ok(())
    }

    /// Adds an offset of the producer's consumer group in partition 0 to the transaction.
    pub(crate) async fn send_offset(&mut self, offset: u64) -> Result<(), Failure> {
        let partition = txn_offset_commit::Partition {
            committed_offset: offset.cast_signed(),
            ..Default::default()
        };
        let name = self.target.topic.to_string();
        let request = txn_offset_commit::Request {
            transactional_id: self.name.clone().unwrap_or_default(),
            group_id: self.name.clone().unwrap_or_default(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            topics: vec![txn_offset_commit::Topic { name, partitions: vec![partition] }],
            ..Default::default()
        };
        let error_code = |response: &txn_offset_commit::Response| {
            let partition = response.topics.first().and_then(|topic| topic.partitions.first());
            partition.map_or(ErrorCode::UNKNOWN_SERVER_ERROR.0, |it| it.error_code)
        };
        let version = TXN_OFFSET_COMMIT_VERSION;
        self.call_coordinator(Coordinator::Group, version, &request, error_code).await.map(drop)
    }

    /// Commits the transaction.
    pub(crate) async fn commit(&mut self) -> Result<(), Failure> {
        let request = end_txn::Request {
            transactional_id: self.name.clone().unwrap_or_default(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed: true,
        };
        let kind = Coordinator::Transaction;
        let version = END_TXN_VERSION;
        let response =
            self.call_coordinator(kind, version, &request, |response| response.error_code).await?;
        self.set_epoch(response.producer_id, response.producer_epoch);
        Ok(())
    }

    fn set_epoch(&mut self, id: i64, epoch: i16) {
        self.id = id;
        self.epoch = epoch;
        self.sequences.clear();
    }

    /// Assigns the partition's next sequence numbers to a batch, and encodes it.
    fn seal(&mut self, partition: u32, batch: BatchBuilder) -> Bytes {
        let next = self.sequences.entry(partition).or_default();
        let sequence = *next;
        *next = sequence.wrapping_add_unsigned(batch.record_count()) & i32::MAX;
        let batch = batch.producer(self.id, self.epoch, sequence).finish(Compression::None);
        let batch = if self.name.is_some() { batch.into_transactional() } else { batch };
        batch.into_bytes()
    }

    fn leader(&self, partition: u32) -> &str {
        let initial = || self.target.addresses(WritePath::Kafka).leader(partition);
        self.moved_leaders.get(&partition).map_or_else(initial, String::as_str)
    }

    fn try_next_leader(&mut self, partition: u32) {
        let addresses = self.target.addresses(WritePath::Kafka);
        let tried = addresses.brokers.iter().position(|broker| broker == self.leader(partition));
        let next = addresses.broker(tried.map_or(0, |index| index + 1)).to_owned();
        self.moved_leaders.insert(partition, next);
    }

    /// Groups batches into one request per leader.
    fn produce_requests(&self, batches: &BTreeMap<u32, Bytes>) -> Vec<(String, produce::Request)> {
        let mut by_leader: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (&partition, batch) in batches {
            let index = partition.cast_signed();
            let records = Some(batch.clone());
            let data = produce::PartitionProduceData { index, records };
            by_leader.entry(self.leader(partition)).or_default().push(data);
        }
        let request = |partition_data| produce::Request {
            transactional_id: self.name.clone(),
            acks: -1,
            timeout_ms: i32::try_from(self.target.client.timeout().as_millis()).unwrap_or(i32::MAX),
            topic_data: vec![produce::TopicProduceData {
                name: self.target.topic.to_string(),
                partition_data,
                ..Default::default()
            }],
        };
        by_leader.into_iter().map(|(leader, data)| (leader.to_owned(), request(data))).collect()
    }

    /// Sends a request to a coordinator, and retries it after retriable errors.
    async fn call_coordinator<R: Request>(
        &mut self,
        kind: Coordinator,
        version: i16,
        request: &R,
        error_code: fn(&R::Response) -> i16,
    ) -> Result<R::Response, Failure> {
        let mut retries = Retries::new(&self.target);
        loop {
            let broker = match self.coordinators.remove(&kind) {
                Some(known) => known,
                None => self.find_coordinator(kind).await?,
            };
            let response = self.call(&broker, version, request).await?;
            let error = ErrorCode(error_code(&response));
            if error == ErrorCode::NONE {
                self.coordinators.insert(kind, broker);
                return Ok(response);
            }
            retries.wait(R::NAME, error).await?;
        }
    }

    async fn find_coordinator(&self, kind: Coordinator) -> Result<String, Failure> {
        let broker = self.target.addresses(WritePath::Kafka).broker(0);
        // Any broker serves a producer that has no transactional id.
        let Some(key) = self.name.clone() else { return Ok(broker.to_owned()) };
        let key_type = i8::from(kind == Coordinator::Transaction);
        let request = find_coordinator::Request { key, key_type, ..Default::default() };
        let mut retries = Retries::new(&self.target);
        loop {
            let response = self.call(broker, FIND_COORDINATOR_VERSION, &request).await?;
            match ErrorCode(response.error_code) {
                ErrorCode::NONE => return Ok(format!("{}:{}", response.host, response.port)),
                error => retries.wait(find_coordinator::Request::NAME, error).await?,
            }
        }
    }

    async fn call<R: Request>(
        &self,
        broker: &str,
        version: i16,
        request: &R,
    ) -> Result<R::Response, Failure> {
        let idle = self.connections.lock().remove(broker);
        let exchange = async {
            let connection = match idle {
                Some(connection) => connection,
                None => self.target.connect(broker, WritePath::Kafka).await?,
            };
            kafka::call(connection, version, request).await
        };
        let result = timeout(self.target.client.timeout(), exchange).await;
        let (response, connection) =
            result.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
                Failure::new(Exit::Unavailable, format!("{} to {broker}: {error}", R::NAME))
            })?;
        self.connections.lock().insert(broker.to_owned(), connection);
        Ok(response)
    }
}
