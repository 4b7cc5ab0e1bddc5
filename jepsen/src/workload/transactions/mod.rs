//! The clients of the `transactions` workload.
//!
//! ```text
//!   producers ─► input topic ─► copiers ─► output topic        readers read both
//! ```
//!
//! Both topics are compacted. Only transactions that never commit reuse a record key, so compaction
//! must not remove any committed record.

mod final_state;
mod producer;

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub(crate) use final_state::{FETCH_BYTES, FINAL_RNG_STREAM, read_final_state};
pub use final_state::{
    create_transaction_topics, read_transaction_topics, reread_transaction_topics,
};

use super::pace::{OperationSchedule, seeded_rng};
use crate::client::{Client, Failure, TransactionClient, TransactionRecord};
use crate::history::Key;
use crate::history::transaction::{INPUTS, OUTPUTS, Page, RecordId, Step, Write};
use crate::recorder::Recorder;
use producer::KafkaProducer;

/// The time between the operations of one client.
const INTERVAL: Duration = Duration::from_millis(150);
/// The maximum number of records in a producer's transaction.
const WRITES_MAX: usize = 4;
/// The first random stream of these clients, which is beyond those of all other clients.
const RNG_STREAM_FIRST: u64 = 1 << 40;

#[derive(Clone, Copy, Debug)]
enum Role {
    Producer,
    /// Copies one input partition to the output topic, and commits its offset in the same
    /// transaction.
    Copier(Key),
    Reader,
}

/// The name and role of each client, and whether it uses the Kafka protocol.
const CLIENTS: [(&str, Role, bool); 7] = [
    ("kafka-producer-a", Role::Producer, true),
    ("kafka-producer-b", Role::Producer, true),
    ("http-producer", Role::Producer, false),
    ("kafka-copier", Role::Copier(INPUTS[0]), true),
    ("http-copier", Role::Copier(INPUTS[1]), false),
    ("kafka-reader", Role::Reader, true),
    ("http-reader", Role::Reader, false),
];

/// A transaction that has been recorded in the history.
struct Transaction {
    id: u64,
    records: Vec<TransactionRecord>,
    /// A copier's input partition and next offset.
    offset: Option<(Key, u64)>,
}

/// One client.
struct Worker {
    name: &'static str,
    http: Client,
    /// Set if the client uses the Kafka protocol.
    kafka: Option<KafkaProducer>,
    rng: ChaCha8Rng,
    pace: OperationSchedule,
    /// The number of the next transaction of any client.
    ids: Arc<AtomicU64>,
    recorder: Arc<Recorder>,
    /// The next offset to read in each partition.
    positions: BTreeMap<Key, u64>,
}

/// Starts the clients in `tasks`.
pub(super) fn start(
    seed: u64,
    http: &Client,
    kafka: &Client,
    source: Option<IpAddr>,
    recorder: &Arc<Recorder>,
    tasks: &mut JoinSet<()>,
    stop: &watch::Sender<bool>,
) -> io::Result<()> {
    let ids = Arc::new(AtomicU64::new(1));
    for (stream, (name, role, uses_kafka)) in (RNG_STREAM_FIRST..).zip(CLIENTS) {
        let client: Option<TransactionClient> =
            kafka.transaction_client(source).filter(|_| uses_kafka);
        let interval = INTERVAL;
        let next = Instant::now();
        let stop = stop.subscribe();
        let worker = Worker {
            name,
            http: http.with_new_connections(source)?,
            kafka: client.map(|client| KafkaProducer::new(client, name, Arc::clone(recorder))),
            rng: seeded_rng(seed, stream),
            pace: OperationSchedule { interval, next, stop },
            ids: Arc::clone(&ids),
            recorder: Arc::clone(recorder),
            positions: BTreeMap::new(),
        };
        tasks.spawn(worker.run(role));
    }
    Ok(())
}

impl Worker {
    async fn run(mut self, role: Role) {
        while self.pace.next().await {
            // An operation fails only before its transaction begins, so there is nothing to record.
            let result = match role {
                Role::Producer => Box::pin(self.produce()).await,
                Role::Copier(input) => Box::pin(self.copy(input)).await,
                Role::Reader => Box::pin(self.read_somewhere()).await,
            };
            drop(result);
        }
    }

    fn node(&mut self) -> u8 {
        self.http.nodes().choose(&mut self.rng).copied().unwrap_or(1)
    }

    fn any_of(&mut self, [first, second]: [Key; 2]) -> Key {
        if self.rng.random() { first } else { second }
    }

    async fn produce(&mut self) -> Result<(), Failure> {
        if let Some(kafka) = &mut self.kafka {
            kafka.init(&mut self.rng).await?;
        }
        let count = self.rng.random_range(1..=WRITES_MAX);
        let writes = (0..count).map(|_| Write { key: self.any_of(INPUTS), source: None }).collect();
        self.transact(writes, None).await;
        Ok(())
    }

    /// Copies one page. The position always comes from the group, so a stale offset shows as
    /// duplicated output.
    async fn copy(&mut self, input: Key) -> Result<(), Failure> {
        let node = self.node();
        let from = match &mut self.kafka {
            Some(kafka) => {
                kafka.init(&mut self.rng).await?;
                kafka.client.copier_offset(input).await?
            }
            None => self.http.copier_offset(node, input).await?,
        };
        let Page { records, next, .. } = self.read(input, from).await?;
        if next > from {
            let copy =
                |(_, id): &(u64, RecordId)| Write { key: self.any_of(OUTPUTS), source: Some(*id) };
            let writes = records.iter().map(copy).collect();
            self.transact(writes, Some((input, next))).await;
        }
        Ok(())
    }

    /// Reads the next page of a partition, or sometimes an earlier one, which may begin inside a
    /// transaction.
    async fn read_somewhere(&mut self) -> Result<(), Failure> {
        let topic = if self.rng.random() { INPUTS } else { OUTPUTS };
        let key = self.any_of(topic);
        let position = self.positions.get(&key).copied().unwrap_or(0);
        let rewinds = self.rng.random_ratio(1, 3);
        let from = if rewinds { self.rng.random_range(0..=position) } else { position };
        let next = self.read(key, from).await?.next;
        self.positions.insert(key, position.max(next));
        Ok(())
    }

    async fn read(&mut self, key: Key, from: u64) -> Result<Page, Failure> {
        let node = self.node();
        let page = match &mut self.kafka {
            Some(kafka) => kafka.client.read_committed(key, from).await?,
            None => self.http.read_committed(node, key, from).await?,
        };
        let client = self.name.to_owned();
        self.recorder.record_step(Step::Read { client, key, page: page.clone() });
        Ok(page)
    }

    async fn transact(&mut self, writes: Vec<Write>, offset: Option<(Key, u64)>) {
        let id = self.ids.fetch_add(1, Ordering::Relaxed);
        let record = |(index, write): (usize, &Write)| {
            let id = RecordId(id, index);
            TransactionRecord { partition: write.key, key: id, id }
        };
        let records = writes.iter().enumerate().map(record).collect();
        let transaction = Transaction { id, records, offset };
        let client = self.kafka.as_ref().map_or_else(|| self.name.to_owned(), KafkaProducer::label);
        self.recorder.record_step(Step::Begin { id, client, writes });
        match &mut self.kafka {
            Some(kafka) => kafka.run(transaction, &mut self.rng).await,
            None => self.post(&transaction).await,
        }
    }

    /// Sends a transaction over HTTP until it is acknowledged, and sometimes once more. It gives up
    /// only while every attempt has been rejected, because nothing fences a request whose outcome
    /// is unknown.
    async fn post(&mut self, Transaction { id, records, offset }: &Transaction) {
        self.recorder.record_step(Step::Committing(*id));
        let mut may_commit = false;
        loop {
            let node = self.node();
            match self.http.write_atomically(node, *id, records, *offset).await {
                Ok(()) => break,
                Err(failure) => may_commit |= matches!(failure, Failure::Info(_)),
            }
            if !may_commit && self.rng.random() {
                return self.recorder.record_step(Step::Aborted(*id));
            }
            if !self.pace.next().await {
                return;
            }
        }
        self.recorder.record_step(Step::Committed(*id));
        if self.rng.random_ratio(1, 10) {
            let node = self.node();
            drop(self.http.write_atomically(node, *id, records, *offset).await);
        }
    }
}
