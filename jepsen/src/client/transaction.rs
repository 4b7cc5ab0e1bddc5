//! The HTTP requests of the `transactions` workload.

use std::net::IpAddr;

use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use super::kafka::TransactionClient;
use super::transaction_record::{TransactionRecord, group_of, locate};
use super::{Client, Failure, FetchBody, classify_no_response, classify_response};
use crate::cluster::error_chain;
use crate::history::Key;
use crate::history::transaction::{Page, RecordId};

/// The maximum number of records in one read.
const PAGE_RECORDS: usize = 16;

impl Client {
    /// Returns the names of the input and output topics of the `transactions` workload.
    pub fn transaction_topics(&self) -> [String; 2] {
        [Key(0), Key(2)].map(|key| locate(&self.topic, key).0)
    }

    /// Returns the topic and partition of a key of the `transactions` workload.
    pub(crate) fn transaction_partition(&self, key: Key) -> (String, u32) {
        locate(&self.topic, key)
    }

    /// Returns a transactional client with its own connections, if this client uses the Kafka
    /// protocol.
    pub fn transaction_client(&self, source: Option<IpAddr>) -> Option<TransactionClient> {
        Some(self.kafka.as_ref()?.transaction_client(source, self.nodes()))
    }

    /// Creates the compacted topics of the `transactions` workload, unless they exist.
    pub(crate) async fn create_transaction_topics(&self, node: u8) -> Result<(), Failure> {
        let body = json!({"partitions": 2, "config": {"cleanup.policy": "compact"}});
        for topic in self.transaction_topics() {
            let path = self.with_timeout(&format!("topics/{topic}"));
            let response = self.request_to(Method::PUT, node, &path).json(&body).send().await;
            let response = response.map_err(|error| classify_no_response(&error))?;
            if !response.status().is_success() {
                return Err(classify_response(response).await);
            }
        }
        Ok(())
    }

    /// Writes records, and optionally a copier's offset, in one transaction. Requests with the same
    /// `id` commit once.
    pub(crate) async fn write_atomically(
        &self,
        node: u8,
        id: u64,
        records: &[TransactionRecord],
        offset: Option<(Key, u64)>,
    ) -> Result<(), Failure> {
        let row = |record: &TransactionRecord| {
            let (topic, partition) = locate(&self.topic, record.partition);
            let key = record.key.to_string();
            let value = record.value();
            json!({"topic": topic, "partition": partition, "key": key, "value": value})
        };
        let records: Vec<Value> = records.iter().map(row).collect();
        let body = match offset {
            Some((input, offset)) => {
                let (topic, partition) = locate(&self.topic, input);
                let offsets = json!([{"topic": topic, "partition": partition, "offset": offset}]);
                let group = group_of(&self.topic, input);
                json!({"records": records, "group": group, "offsets": offsets})
            }
            None => json!({"records": records}),
        };
        let request = self.request_to(Method::POST, node, &self.with_timeout("transactions"));
        let request = request.header("idempotency-key", format!("{}-{id}", self.topic));
        let response = request.json(&body).send().await;
        let response = response.map_err(|error| classify_no_response(&error))?;
        match response.status() {
            StatusCode::OK => Ok(()),
            _ => Err(classify_response(response).await),
        }
    }

    /// Reads committed records with a linearizable read.
    pub(crate) async fn read_committed(
        &self,
        node: u8,
        key: Key,
        from: u64,
    ) -> Result<Page, Failure> {
        let (topic, partition) = locate(&self.topic, key);
        let query = format!("offset={from}&max_records={PAGE_RECORDS}&wait_ms=0&read=linearizable");
        let path = format!("topics/{topic}/partitions/{partition}/records?{query}");
        let response = self.request_to(Method::GET, node, &path).send().await;
        let response = response.map_err(|error| Failure::Fail(error_chain(&error)))?;
        let number = |name: &str| response.headers().get(name)?.to_str().ok()?.parse::<u64>().ok();
        if response.status() == StatusCode::RANGE_NOT_SATISFIABLE {
            let log_start = number("log-start-offset");
            let high_watermark = number("high-watermark");
            return Err(Failure::OutOfRange { log_start, high_watermark });
        }
        let ends = number("last-stable-offset").zip(number("high-watermark"));
        let (StatusCode::OK, Some((stable, high_watermark))) = (response.status(), ends) else {
            return Err(classify_response(response).await);
        };
        let body: FetchBody =
            response.json().await.map_err(|error| Failure::Fail(error_chain(&error)))?;
        let id = |value: &Value| RecordId::parse(value.as_str().unwrap_or_default());
        let records = body.records.iter().map(|it| (it.offset, id(&it.value))).collect();
        Ok(Page { from, next: body.next_offset, records, stable, high_watermark, node: None })
    }

    /// Returns the offset that the copier of `input` has committed, or 0 if it has committed none.
    pub(crate) async fn copier_offset(&self, node: u8, input: Key) -> Result<u64, Failure> {
        let (topic, partition) = locate(&self.topic, input);
        let group = group_of(&self.topic, input);
        let key = Key(partition);
        let client = Self { topic, kafka: None, ..self.clone() };
        let offsets = client.committed(node, &group, &[key]).await?;
        Ok(offsets.get(&key).copied().flatten().unwrap_or(0))
    }
}
