//! The requests of the `keys` workload.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use protocol::api::TransactionReceipt;
use protocol::batch::Record;
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::http::PendingRequest;
use super::{AppendBody, Client, Failure, classify_no_response, parse_response, send};
use crate::history::Key;
use crate::history::keys::{Condition, KeyWrite};

/// The error code for a key without a value. An unknown topic has the same status.
const UNKNOWN_KEY: u64 = 40411;
/// The maximum number of records in one read of a key's history.
const LISTED_MAX: u32 = 32;

/// The newest record of a key.
#[derive(Clone, Debug)]
pub(crate) struct KeyValue {
    pub(crate) offset: u64,
    pub(crate) value: u64,
    partition: u32,
    /// The `ETag`, without its quotes.
    version: String,
}

/// A record to write, with the result of the read on which it is based.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyChange<'a> {
    pub(crate) write: KeyWrite,
    pub(crate) read: Option<&'a KeyValue>,
}

/// A write, by the interface that it uses.
#[derive(Clone, Copy, Debug)]
pub(crate) enum KeyUpdate<'a> {
    /// A `PUT` or `DELETE` of the key.
    Direct(KeyChange<'a>),
    /// A produce request over HTTP, which has no condition.
    Produce(u8),
    /// A Kafka produce request to the partition in which a read has found the key.
    Kafka(u8, &'a KeyValue),
    Transaction([KeyChange<'a>; 2]),
}

#[derive(Deserialize)]
struct RecordBody {
    partition: u32,
    offset: u64,
    #[serde(default)]
    value: Value,
}

#[derive(Deserialize)]
struct HistoryBody {
    records: Vec<RecordBody>,
}

impl RecordBody {
    /// Returns the id in the value, or `None` for a tombstone. Any other value counts as id 0,
    /// which no request has.
    fn id(&self) -> Option<u64> {
        let id = self.value.as_str().and_then(|text| text.parse().ok());
        (!self.value.is_null()).then_some(id.unwrap_or(0))
    }
}

impl KeyChange<'_> {
    fn version(&self) -> &str {
        self.read.map_or("", |read| read.version.as_str())
    }
}

impl KeyUpdate<'_> {
    /// Returns the records, as the history has them.
    pub(crate) fn writes(&self) -> Vec<KeyWrite> {
        match *self {
            Self::Direct(change) => vec![change.write],
            Self::Produce(key) | Self::Kafka(key, _) => {
                vec![KeyWrite { key, deletes: false, condition: None }]
            }
            Self::Transaction(changes) => changes.iter().map(|change| change.write).collect(),
        }
    }
}

impl Client {
    /// Returns the name of the topic of the `keys` workload.
    pub(crate) fn key_topic(&self) -> String {
        format!("{}-keys", self.topic)
    }

    /// Returns a client with its own connections for [`Self::key_topic`]. The other requests of
    /// this module need such a client.
    pub(crate) fn for_key_topic(&self, source: Option<IpAddr>) -> io::Result<Self> {
        let topic = self.key_topic();
        let client = self.with_new_connections(source)?;
        let kafka = self.kafka.as_ref().map(|kafka| {
            Arc::new(kafka.with_new_connections(source, client.timeout).with_topic(&topic))
        });
        Ok(Self { topic, kafka, ..client })
    }

    /// Creates the compacted topic, unless it exists.
    pub(crate) async fn create_key_topic(&self, node: u8) -> Result<(), Failure> {
        let config = json!({
            "cleanup.policy": "compact",
            "max.compaction.lag.ms": "5000",
            // A clock fault must not expire a tombstone, which the checker takes to be permanent.
            "delete.retention.ms": "315360000000",
            // Use the broker's time, because the harness's Kafka client leaves timestamps at zero.
            "message.timestamp.type": "LogAppendTime",
        });
        let path = self.with_timeout(&format!("topics/{}", self.topic));
        let request = self.request_to(Method::PUT, node, &path);
        let request = request.json(&json!({"partitions": 3, "config": config}));
        send::<IgnoredAny>(request).await.map(drop)
    }

    /// Reads a key linearizably. Returns `None` if it has no value.
    pub(crate) async fn get_key(&self, node: u8, key: u8) -> Result<Option<KeyValue>, Failure> {
        let response = self.request_to(Method::GET, node, &self.key_path(key)).send().await;
        let response = response.map_err(|error| classify_no_response(&error))?;
        if response.status() == StatusCode::NOT_FOUND {
            let body: Value = response.json().await.unwrap_or_default();
            let is_missing = body.get("error_code").and_then(Value::as_u64) == Some(UNKNOWN_KEY);
            return if is_missing { Ok(None) } else { Err(Failure::Fail(body.to_string())) };
        }
        let tag = response.headers().get("etag").and_then(|tag| tag.to_str().ok());
        let version = tag.unwrap_or_default().trim_matches('"').to_owned();
        let record: RecordBody = parse_response(response).await?;
        let value = record.id().unwrap_or(0);
        Ok(Some(KeyValue { offset: record.offset, value, partition: record.partition, version }))
    }

    /// Returns the offsets and values of the newest records of a key.
    pub(crate) async fn list_key(
        &self,
        node: u8,
        key: u8,
    ) -> Result<Vec<(u64, Option<u64>)>, Failure> {
        let path = format!("{}/records?order=newest&max_records={LISTED_MAX}", self.key_path(key));
        let body: HistoryBody = send(self.request_to(Method::GET, node, &path)).await?;
        Ok(body.records.iter().map(|record| (record.offset, record.id())).collect())
    }

    /// Makes one attempt to write the value `id`. Returns the offsets if they are known, or `None`
    /// after a conflict. Only HTTP requests can be idempotent.
    pub(crate) async fn update_keys(
        &self,
        node: u8,
        id: u64,
        update: KeyUpdate<'_>,
        is_idempotent: bool,
    ) -> Result<Option<Vec<u64>>, Failure> {
        let mut request = match update {
            KeyUpdate::Direct(change) => self.direct_request(node, id, change),
            KeyUpdate::Produce(key) => {
                let path = self.with_timeout(&format!("topics/{}/records", self.topic));
                let record = json!({"key": key_name(key), "value": id.to_string()});
                self.request_to(Method::POST, node, &path).json(&json!({"records": [record]}))
            }
            KeyUpdate::Kafka(key, read) => {
                let kafka = self.kafka.as_ref().expect("the workload's clients speak Kafka");
                let record = Record {
                    key: Some(Bytes::from(key_name(key))),
                    value: Some(Bytes::from(id.to_string())),
                    ..Record::default()
                };
                return kafka.append_record(node, Key(read.partition), record).await.map(Some);
            }
            KeyUpdate::Transaction(changes) => {
                let records = changes.map(|change| self.transaction_record(id, change));
                let path = self.with_timeout("transactions");
                self.request_to(Method::POST, node, &path).json(&json!({"records": records}))
            }
        };
        if is_idempotent {
            request = request.header("idempotency-key", format!("{}-{id}", self.topic));
        }
        let response = request.send().await.map_err(|error| classify_no_response(&error))?;
        if response.status() == StatusCode::PRECONDITION_FAILED {
            return Ok(None);
        }
        if let KeyUpdate::Transaction(changes) = update {
            let receipt: TransactionReceipt = parse_response(response).await?;
            return Ok(Some(transaction_offsets(receipt, &changes).unwrap_or_default()));
        }
        let body: AppendBody = parse_response(response).await?;
        match body.offsets.first().and_then(|entry| entry.offset) {
            Some(offset) => Ok(Some(vec![offset])),
            None => Err(Failure::Info("the response does not contain an offset".to_owned())),
        }
    }

    fn key_path(&self, key: u8) -> String {
        format!("topics/{}/keys/{}", self.topic, key_name(key))
    }

    fn direct_request(&self, node: u8, id: u64, change: KeyChange<'_>) -> PendingRequest {
        let path = self.with_timeout(&self.key_path(change.write.key));
        let request = if change.write.deletes {
            self.request_to(Method::DELETE, node, &path)
        } else {
            self.request_to(Method::PUT, node, &path).json(&id)
        };
        match change.write.condition {
            Some(Condition::Version(_)) => {
                request.header("if-match", format!("\"{}\"", change.version()))
            }
            Some(Condition::Present) => request.header("if-match", "*"),
            Some(Condition::Absent) => request.header("if-none-match", "*"),
            None => request,
        }
    }

    fn transaction_record(&self, id: u64, change: KeyChange<'_>) -> Value {
        let condition = change.write.condition.map(|condition| match condition {
            Condition::Version(_) => ("if_match", change.version()),
            Condition::Present => ("if_match", "*"),
            Condition::Absent => ("if_none_match", "*"),
        });
        let key = key_name(change.write.key);
        let value = id.to_string();
        let fields =
            [("topic", self.topic.as_str()), ("key", key.as_str()), ("value", value.as_str())];
        fields.into_iter().chain(condition).collect()
    }
}

fn key_name(key: u8) -> String {
    format!("key-{key}")
}

/// Returns the offset of each record, if the receipt lists the batches and reads have shown the
/// partitions. The records of a partition keep their order.
fn transaction_offsets(receipt: TransactionReceipt, changes: &[KeyChange<'_>]) -> Option<Vec<u64>> {
    let mut batches = receipt.batches?;
    let mut offsets = Vec::new();
    for change in changes {
        let partition = change.read?.partition;
        let batch = batches.iter_mut().find(|it| it.partition == partition && it.records > 0)?;
        offsets.push(batch.offset);
        batch.offset += 1;
        batch.records -= 1;
    }
    Some(offsets)
}
