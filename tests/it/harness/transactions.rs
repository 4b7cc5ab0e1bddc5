//! A transactional producer that speaks the Kafka protocol, for tests that need an open or aborted
//! transaction.

use super::embedded::Cluster;
use super::eventually;
use super::records::record;
use crate::kafka::{Connection, produce_request};
use bytes::Bytes;
use protocol::batch::{Compression, Record, RecordBatch};
use protocol::kafka::{self as api, ErrorCode, Request};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The versions in which partitions and groups join a transaction implicitly (KIP-890).
const PRODUCE: i16 = 12;
const TXN_OFFSET_COMMIT: i16 = 5;
const END_TXN: i16 = 5;
/// Long enough that no transaction times out during a test.
const TIMEOUT_MS: i32 = 900_000;
/// The errors after which a request is sent to the next broker.
const RETRIED: [ErrorCode; 9] = [
    ErrorCode::REQUEST_TIMED_OUT,
    ErrorCode::NOT_ENOUGH_REPLICAS,
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode::LEADER_NOT_AVAILABLE,
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::CONCURRENT_TRANSACTIONS,
];

/// A producer with a transactional id. Its first write begins a transaction.
pub struct TransactionalProducer {
    connections: Vec<Connection>,
    id: String,
    producer_id: i64,
    epoch: i16,
    sequences: BTreeMap<(String, i32), i32>,
}

impl TransactionalProducer {
    /// Starts a producer for the running nodes of an in-process cluster.
    pub async fn start(cluster: &Cluster, id: &str) -> Self {
        let servers = cluster.servers.iter().flatten();
        let addresses: Vec<SocketAddr> = servers.map(|it| it.kafka_addresses()[0]).collect();
        let mut connections = Vec::new();
        for address in addresses {
            connections.push(Connection::connect(address).await);
        }
        Self::over(connections, id).await
    }

    /// Starts a producer that has a connection to each broker.
    pub async fn over(connections: Vec<Connection>, id: &str) -> Self {
        let id = id.to_owned();
        let sequences = BTreeMap::new();
        let mut producer = Self { connections, id, producer_id: -1, epoch: -1, sequences };
        let key = producer.id.clone();
        let find = api::find_coordinator::Request { key, key_type: 1, ..Default::default() };
        assert_eq!(producer.call(3, &find, |it| it.error_code).await.error_code, 0);
        let request = api::init_producer_id::Request {
            transactional_id: Some(producer.id.clone()),
            transaction_timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };
        let response = producer.call(5, &request, |it| it.error_code).await;
        assert_eq!(response.error_code, 0);
        producer.producer_id = response.producer_id;
        producer.epoch = response.producer_epoch;
        producer
    }

    /// Appends one batch in the current transaction, and returns its first offset.
    pub async fn produce(&mut self, topic: &str, partition: i32, values: &[&str]) -> u64 {
        let records: Vec<Record> = values.iter().copied().map(record).collect();
        self.produce_records(topic, partition, &records).await
    }

    /// Appends one batch of keys and values in the current transaction, and returns its first
    /// offset.
    pub async fn produce_keyed(
        &mut self,
        topic: &str,
        partition: i32,
        pairs: &[(&str, &str)],
    ) -> u64 {
        let record = |(key, value): &(&str, &str)| Record {
            key: Some(Bytes::copy_from_slice(key.as_bytes())),
            value: Some(Bytes::copy_from_slice(value.as_bytes())),
            ..Record::default()
        };
        let records: Vec<Record> = pairs.iter().map(record).collect();
        self.produce_records(topic, partition, &records).await
    }

    /// Appends one batch of records in the current transaction, and returns its first offset.
    pub async fn produce_records(
        &mut self,
        topic: &str,
        partition: i32,
        records: &[Record],
    ) -> u64 {
        let sequence = self.sequences.entry((topic.to_owned(), partition)).or_default();
        let batch = RecordBatch::build(records, Compression::None)
            .with_producer(self.producer_id, self.epoch, *sequence)
            .into_transactional();
        *sequence += i32::try_from(records.len()).unwrap();
        let mut request = produce_request(topic, &["replaced below"]);
        request.transactional_id = Some(self.id.clone());
        request.topic_data[0].partition_data[0] = api::produce::PartitionProduceData {
            index: partition,
            records: Some(batch.into_bytes()),
        };
        let response = self
            .call(PRODUCE, &request, |response| {
                response.responses[0].partition_responses[0].error_code
            })
            .await;
        let result = &response.responses[0].partition_responses[0];
        assert_eq!(result.error_code, 0, "{:?}", result.error_message);
        result.base_offset.try_into().unwrap()
    }

    /// Starts the sequence numbers of a topic again, as a broker requires after the topic was
    /// recreated.
    pub fn reset_sequences(&mut self, topic: &str) {
        self.sequences.retain(|(name, _), _| name != topic);
    }

    /// Replaces the connections after a restart of brokers.
    pub fn reconnect(&mut self, connections: Vec<Connection>) {
        self.connections = connections;
    }

    /// Adds an offset of a group without members to the current transaction.
    pub async fn send_offset(&mut self, group: &str, topic: &str, partition: i32, offset: i64) {
        use api::txn_offset_commit::{Partition, Topic};
        let find = api::find_coordinator::Request { key: group.to_owned(), ..Default::default() };
        assert_eq!(self.call(3, &find, |it| it.error_code).await.error_code, 0);
        let partition = Partition {
            partition_index: partition,
            committed_offset: offset,
            ..Default::default()
        };
        let request = api::txn_offset_commit::Request {
            transactional_id: self.id.clone(),
            group_id: group.to_owned(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            topics: vec![Topic { name: topic.to_owned(), partitions: vec![partition] }],
            ..Default::default()
        };
        let code = |it: &api::txn_offset_commit::Response| it.topics[0].partitions[0].error_code;
        assert_eq!(code(&self.call(TXN_OFFSET_COMMIT, &request, code).await), 0);
    }

    /// Commits the current transaction. Its markers may still be in flight when this returns.
    pub async fn commit(&mut self) {
        assert_eq!(self.end(true).await, ErrorCode(0));
    }

    /// Aborts the current transaction. Its markers may still be in flight when this returns.
    pub async fn abort(&mut self) {
        assert_eq!(self.end(false).await, ErrorCode(0));
    }

    /// Tries to commit or abort the current transaction.
    pub async fn end(&mut self, committed: bool) -> ErrorCode {
        let request = api::end_txn::Request {
            transactional_id: self.id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            committed,
        };
        let response = self.call(END_TXN, &request, |response| response.error_code).await;
        if response.error_code == 0 {
            self.producer_id = response.producer_id;
            self.epoch = response.producer_epoch;
            self.sequences.clear();
        }
        ErrorCode(response.error_code)
    }

    /// Sends a request to each broker in turn until one serves it.
    async fn call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        error_code: impl Fn(&R::Response) -> i16,
    ) -> R::Response {
        eventually("a broker serves the request of a transaction", async || {
            self.connections.rotate_left(1);
            let response = self.connections[0].call(version, request).await;
            (!RETRIED.contains(&ErrorCode(error_code(&response)))).then_some(response)
        })
        .await
    }
}
