//! Plain, idempotent and transactional producers.

use super::Feature;
use super::model::{At, Fate, Job, Write};
use super::schemas::framed;
use super::world::{OUTPUT, World};
use crate::harness::records::now_ms;
use crate::harness::transactions::TransactionalProducer;
use crate::kafka::Connection;
use protocol::batch::Record;
use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Instant;

pub const PRODUCERS: usize = 3;
const KEYS: u32 = 5;
pub struct Writers {
    /// A logical clock in milliseconds. It numbers the records, requests and transactions.
    pub clock: i64,
    /// The schema that new values name.
    pub schema_id: Option<u8>,
    producers: BTreeMap<usize, Producer>,
    /// The requests to repeat, with their responses.
    requests: Vec<SentRequest>,
}

struct Producer {
    client: TransactionalProducer,
    open: Option<u64>,
}

#[derive(Clone)]
struct SentRequest {
    topic: &'static str,
    line: String,
    key: String,
    body: Value,
    offset: u64,
}

impl Writers {
    pub fn new() -> Self {
        Self { clock: now_ms(), schema_id: None, producers: BTreeMap::new(), requests: Vec::new() }
    }

    pub fn forget_topic(&mut self, topic: &str) {
        self.requests.retain(|request| request.topic != topic);
        self.producers.values_mut().for_each(|producer| producer.client.reset_sequences(topic));
    }

    pub fn tick(&mut self) -> i64 {
        self.clock += 1;
        self.clock
    }

    /// Returns a write that has no offset yet.
    pub fn draft(&mut self, key: &str, padding: usize) -> Write {
        let timestamp = self.tick();
        let text = format!("{timestamp}{}", ".".repeat(padding));
        Write {
            offset: 0,
            key: key.to_owned(),
            value: Some(self.schema_id.map(|id| framed(id, &text)).unwrap_or(text)),
            timestamp,
            transaction: None,
            fate: Fate::Committed,
            sent_at: Instant::now(),
            output: None,
            due_ms: None,
            is_hastened: false,
            job: Job::Ready,
            deliveries: 0,
        }
    }
}

pub fn as_json(write: &Write) -> Value {
    json!({ "key": write.key, "value": write.value, "timestamp": write.timestamp, "deliver_at": write.due_ms })
}

impl World {
    /// Drafts a batch. Some values are large enough to fill segments.
    fn draft_batch(&mut self, at: At) -> Vec<Write> {
        let cleanup = self.model.log(at).cleanup;
        let padding = if cleanup.bytes.is_some() && self.rng.random_bool(0.4) { 15_000 } else { 0 };
        let mut batch = Vec::new();
        for _ in 0..self.rng.random_range(1..5) {
            let mut write =
                self.writers.draft(&format!("k{}", self.rng.random_range(0..KEYS)), padding);
            if cleanup.is_compacted && self.rng.random_bool(0.15) {
                write.value = None;
            }
            if self.has(Feature::Schedules) && self.rng.random_bool(0.3) {
                let ahead_ms = [-1000, 100, 700, if cleanup.age.is_none() { 3_600_000 } else { 0 }];
                write.due_ms = Some(now_ms() + ahead_ms.choose(&mut self.rng).unwrap());
                write.job = write.first_job();
            }
            batch.push(write);
        }
        batch
    }

    /// Adds a batch that was appended at `first` to the model.
    pub fn record(&mut self, at: At, first: u64, batch: Vec<Write>) {
        let log = self.model.log(at);
        let is_at_end = log.writes.last().is_none_or(|last| last.offset < first);
        assert!(is_at_end, "{at:?}: offset {first} is assigned again");
        log.writes.extend(
            batch.into_iter().zip(first..).map(|(write, offset)| Write { offset, ..write }),
        );
    }

    pub async fn produce_anywhere(&mut self) {
        let at = self.any_input();
        self.produce_to(at).await;
    }

    pub async fn produce_to(&mut self, at: At) {
        let batch = self.draft_batch(at);
        self.produce_batch(at, batch).await;
    }

    pub async fn produce_batch(&mut self, at: At, batch: Vec<Write>) {
        let (topic, partition) = at;
        let key = self.writers.tick().to_string();
        let mut records: Vec<Value> = batch.iter().map(as_json).collect();
        // Also use the topic's route, which claims the idempotency key in a partition that often
        // differs from that of the records.
        let line = if records.len().is_multiple_of(2) {
            for record in &mut records {
                record["partition"] = partition.into();
            }
            format!("POST topics/{topic}/records")
        } else {
            format!("POST topics/{topic}/partitions/{partition}/records")
        };
        let body = json!({ "records": records });
        let node = self.any_node();
        let (status, response) = self.send(node, &line, Some(&key), &body).await;
        assert_eq!(status, 200, "{line}: {response}");
        let offset = response["offsets"][0]["offset"].as_u64().unwrap();
        self.note(format!("produce {} to {at:?} at {offset}", summary(&batch)));
        self.record(at, offset, batch);
        self.writers.requests.push(SentRequest { topic, line, key, body, offset });
    }

    /// Returns whether a request may have claimed its idempotency key in a partition of `topic`.
    pub fn has_claimed_keys(&self, topic: &str) -> bool {
        let line = format!("POST topics/{topic}/records");
        self.writers.requests.iter().any(|request| request.line == line)
    }

    /// Repeats an earlier request, whose records may have been compacted or moved since.
    pub async fn repeat_request(&mut self) {
        self.repeat_archived_request().await;
        let Some(sent) = self.writers.requests.choose(&mut self.rng).cloned() else { return };
        self.note(format!("repeat {} of offset {}", sent.line, sent.offset));
        let node = self.any_node();
        let (_, response) = self.send(node, &sent.line, Some(&sent.key), &sent.body).await;
        let first = &response["offsets"][0];
        assert!(first["offset"] == sent.offset && first["duplicate"] == true, "{response}");

        let mut other = sent.body;
        other["records"][0]["key"] = "another".into();
        let (status, response) = self.send(node, &sent.line, Some(&sent.key), &other).await;
        assert_eq!(status, 422, "a key was accepted for other records: {response}");
    }

    pub async fn write_in_transaction(&mut self) {
        let producer = self.rng.random_range(0..PRODUCERS);
        let at = if self.rng.random_bool(0.15) { OUTPUT } else { self.any_input() };
        // Several batches let a point in time fall inside the transaction.
        for _ in 0..self.rng.random_range(1..3) {
            self.write_to(producer, at).await;
        }
    }

    pub async fn write_to(&mut self, producer: usize, at: At) {
        let batch = self.draft_batch(at);
        let summary = summary(&batch);
        let first = self.write_batch(producer, at, batch).await;
        self.note(format!("producer {producer} writes {summary} to {at:?} at {first}"));
    }

    async fn write_batch(&mut self, producer: usize, at: At, mut batch: Vec<Write>) -> u64 {
        if !self.writers.producers.contains_key(&producer) {
            self.start_producer(producer).await;
        }
        let number = self.writers.tick().cast_unsigned();
        let producer = self.writers.producers.get_mut(&producer).unwrap();
        let transaction = *producer.open.get_or_insert(number);
        let mut records = Vec::new();
        for write in &mut batch {
            write.transaction = Some(transaction);
            write.fate = Fate::Open;
            let record = Record {
                key: Some(write.key.clone().into()),
                value: write.value.clone().map(Into::into),
                timestamp: write.timestamp,
                ..Record::default()
            };
            records.push(write.due_ms.into_iter().fold(record, Record::deliver_at));
        }
        let first = producer.client.produce_records(at.0, at.1.try_into().unwrap(), &records).await;
        self.record(at, first, batch);
        first
    }

    /// Commits or aborts a transaction, or replaces its producer.
    pub async fn end_transaction(&mut self) {
        let open = self.writers.producers.iter().filter(|(_, it)| it.open.is_some());
        let Some(producer) = open.map(|(id, _)| *id).choose(&mut self.rng) else { return };
        if self.rng.random_bool(0.1) {
            self.note(format!("producer {producer} is replaced"));
            return self.start_producer(producer).await;
        }
        let fate = if self.rng.random_bool(0.7) { Fate::Committed } else { Fate::Aborted };
        self.note(format!("producer {producer}: {fate:?}"));
        self.end(producer, fate).await;
    }

    pub async fn end_all_transactions(&mut self) {
        self.note("all producers commit");
        for producer in 0..PRODUCERS {
            self.end(producer, Fate::Committed).await;
        }
    }

    async fn end(&mut self, producer: usize, fate: Fate) {
        let Some(producer) = self.writers.producers.get_mut(&producer) else { return };
        let Some(transaction) = producer.open.take() else { return };
        match fate {
            Fate::Committed => producer.client.commit().await,
            Fate::Open | Fate::Aborted => producer.client.abort().await,
        }
        self.model.end_transaction(transaction, fate);
    }

    /// Rewrites one key in many small transactions, as a stream processor does in its changelog.
    pub async fn churn(&mut self, transactions: usize) {
        let at = ("table", 0);
        self.note(format!("producer {PRODUCERS} commits {transactions} transactions to {at:?}"));
        for number in 0..transactions {
            // The first record outlives the others, so that packs have a record of a transaction.
            let batch = vec![self.writers.draft(if number == 0 { "cold" } else { "hot" }, 0)];
            self.write_batch(PRODUCERS, at, batch).await;
            self.end(PRODUCERS, Fate::Committed).await;
        }
    }

    /// Starts a producer, which aborts the open transaction of its predecessor.
    async fn start_producer(&mut self, producer: usize) {
        let id = format!("producer-{producer}");
        let client = TransactionalProducer::over(self.connect().await, &id).await;
        let previous = self.writers.producers.insert(producer, Producer { client, open: None });
        if let Some(transaction) = previous.and_then(|previous| previous.open) {
            self.model.end_transaction(transaction, Fate::Aborted);
        }
    }

    pub async fn reconnect_producers(&mut self) {
        for producer in self.writers.producers.keys().copied().collect::<Vec<_>>() {
            let connections = self.connect().await;
            self.writers.producers.get_mut(&producer).unwrap().client.reconnect(connections);
        }
    }

    pub async fn connect(&self) -> Vec<Connection> {
        let mut connections = Vec::new();
        for node in &self.source.cluster.nodes {
            connections.push(Connection::connect(&node.kafka).await);
        }
        connections
    }
}

/// Lists the keys of a batch, with a minus before each tombstone.
fn summary(batch: &[Write]) -> String {
    let describe = |it: &Write| format!("{}{}", if it.value.is_none() { "-" } else { "" }, it.key);
    batch.iter().map(describe).collect::<Vec<_>>().join(" ")
}
