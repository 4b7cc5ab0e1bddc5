//! A transactional producer that sends one request at a time and returns its error code.

use super::session::Session;
use crate::harness::records::record;
use crate::kafka::produce_request;
use protocol::batch::{Compression, Record, RecordBatch};
use protocol::kafka::{self as api, ErrorCode};
use std::collections::BTreeMap;

/// The request versions of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Versions {
    pub init: i16,
    pub add: i16,
    pub produce: i16,
    pub offsets: i16,
    pub end: i16,
}

/// The first protocol in versions that do not know `PRODUCER_FENCED`.
pub const OLD: Versions = Versions { init: 1, add: 1, produce: 7, offsets: 1, end: 1 };
/// The first protocol.
pub const V1: Versions = Versions { init: 4, add: 3, produce: 11, offsets: 4, end: 4 };
/// The second protocol, in which writes add their partition or group.
pub const V2: Versions = Versions { init: 5, add: 3, produce: 12, offsets: 5, end: 5 };

/// A transaction timeout that no test reaches.
const TIMEOUT_MS: i32 = 600_000;

pub struct TransactionalProducer {
    pub session: Session,
    pub versions: Versions,
    pub id: String,
    pub producer_id: i64,
    pub epoch: i16,
    pub timeout_ms: i32,
    /// The next sequence number for each topic.
    pub sequences: BTreeMap<String, i32>,
}

impl TransactionalProducer {
    /// Connects without `InitProducerId`.
    pub async fn connect(addresses: &[String], id: &str, versions: Versions) -> Self {
        Self {
            session: Session::connect(addresses).await,
            versions,
            id: id.to_owned(),
            producer_id: -1,
            epoch: -1,
            timeout_ms: TIMEOUT_MS,
            sequences: BTreeMap::new(),
        }
    }

    pub async fn start(addresses: &[String], id: &str, versions: Versions) -> Self {
        let mut producer = Self::connect(addresses, id, versions).await;
        producer.session.coordinator(id).await;
        assert_eq!(producer.init().await, ErrorCode::NONE);
        producer
    }

    /// Sends `InitProducerId` with the current producer id and epoch, and adopts the new ones.
    pub async fn init(&mut self) -> ErrorCode {
        let request = api::init_producer_id::Request {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: self.timeout_ms,
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
        };
        let (code, response) =
            self.session.call(self.versions.init, &request, |it| it.error_code).await;
        if code == ErrorCode::NONE {
            self.adopt(response.producer_id, response.producer_epoch);
        }
        code
    }

    fn adopt(&mut self, producer_id: i64, epoch: i16) {
        self.producer_id = producer_id;
        self.epoch = epoch;
        self.sequences.clear();
    }

    /// Adds partition 0 of each topic, and returns the code of each.
    pub async fn add(&mut self, topics: &[&str]) -> Vec<ErrorCode> {
        use api::add_partitions_to_txn::{Request, TopicResult};
        let request = Request {
            transactional_id: self.id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            topics: added_topics(topics),
            ..Default::default()
        };
        let code = |topic: &TopicResult| topic.results_by_partition[0].partition_error_code;
        let (_, response) = self
            .session
            .call(self.versions.add, &request, |it| code(&it.results_by_topic[0]))
            .await;
        response.results_by_topic.iter().map(|topic| ErrorCode(code(topic))).collect()
    }

    pub fn produce_request(&self, topic: &str, record: Record) -> api::produce::Request {
        let sequence = self.sequences.get(topic).copied().unwrap_or(0);
        let batch = RecordBatch::build(&[record], Compression::None)
            .with_producer(self.producer_id, self.epoch, sequence)
            .into_transactional();
        let mut request = produce_request(topic, &["replaced"]);
        request.transactional_id = Some(self.id.clone());
        request.topic_data[0].partition_data[0].records = Some(batch.into_bytes());
        request
    }

    /// Sends a request with one batch, and returns the batch's offset.
    pub async fn send(&mut self, request: &api::produce::Request) -> Result<i64, ErrorCode> {
        let (code, response) = self
            .session
            .call(self.versions.produce, request, |response| {
                response.responses[0].partition_responses[0].error_code
            })
            .await;
        let offset = response.responses[0].partition_responses[0].base_offset;
        assert_eq!(code == ErrorCode::NONE, offset != -1, "{code:?} with offset {offset}");
        if code == ErrorCode::NONE { Ok(offset) } else { Err(code) }
    }

    /// Produces one record without adding the partition.
    pub async fn produce(&mut self, topic: &str, record: Record) -> Result<i64, ErrorCode> {
        let offset = self.send(&self.produce_request(topic, record)).await?;
        *self.sequences.entry(topic.to_owned()).or_default() += 1;
        Ok(offset)
    }

    /// Adds the partition if the protocol requires it, produces one record and returns its offset.
    pub async fn write_record(&mut self, topic: &str, record: Record) -> i64 {
        if self.versions != V2 {
            assert_eq!(self.add(&[topic]).await, [ErrorCode::NONE]);
        }
        self.produce(topic, record).await.unwrap()
    }

    pub async fn write(&mut self, topic: &str, value: &str) -> i64 {
        self.write_record(topic, record(value)).await
    }

    pub async fn add_offsets(&mut self, group: &str) -> ErrorCode {
        let request = api::add_offsets_to_txn::Request {
            transactional_id: self.id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            group_id: group.to_owned(),
        };
        self.session.call(self.versions.add, &request, |it| it.error_code).await.0
    }

    /// Sends an offset for partition 0 of `t`, as a member with a generation, without adding the
    /// group.
    pub async fn send_offset(
        &mut self,
        group: &str,
        member_id: &str,
        generation_id: i32,
        offset: i64,
    ) -> ErrorCode {
        use api::txn_offset_commit::{Partition, Request, Topic};
        let partitions = vec![Partition { committed_offset: offset, ..Default::default() }];
        let request = Request {
            transactional_id: self.id.clone(),
            group_id: group.to_owned(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            member_id: member_id.to_owned(),
            generation_id,
            group_instance_id: None,
            topics: vec![Topic { name: "t".to_owned(), partitions }],
        };
        let version = self.versions.offsets;
        self.session.call(version, &request, |it| it.topics[0].partitions[0].error_code).await.0
    }

    /// Adds the group if the protocol requires it, and sends an offset without a member.
    pub async fn write_offset(&mut self, group: &str, offset: i64) {
        if self.versions != V2 {
            assert_eq!(self.add_offsets(group).await, ErrorCode::NONE);
        }
        assert_eq!(self.send_offset(group, "", -1, offset).await, ErrorCode::NONE);
    }

    pub fn end_request(&self, committed: bool) -> api::end_txn::Request {
        api::end_txn::Request {
            transactional_id: self.id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            committed,
        }
    }

    pub async fn end(&mut self, committed: bool) -> ErrorCode {
        let request = self.end_request(committed);
        let (code, response) =
            self.session.call(self.versions.end, &request, |it| it.error_code).await;
        if code == ErrorCode::NONE && self.versions == V2 {
            self.adopt(response.producer_id, response.producer_epoch);
        }
        code
    }

    pub async fn commit(&mut self) {
        assert_eq!(self.end(true).await, ErrorCode::NONE);
    }

    pub async fn abort(&mut self) {
        assert_eq!(self.end(false).await, ErrorCode::NONE);
    }
}

/// Returns partition 0 of each topic, for `AddPartitionsToTxn`.
pub fn added_topics(topics: &[&str]) -> Vec<api::add_partitions_to_txn::Topic> {
    let topic = |name: &&str| api::add_partitions_to_txn::Topic {
        name: (*name).to_owned(),
        partitions: vec![0],
    };
    topics.iter().map(topic).collect()
}
