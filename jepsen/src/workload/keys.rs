//! The clients of the `keys` workload, and its final reads.
//!
//! In each round a client reads a key, writes it and reads it again. Reads of a key's history
//! reveal the records whose outcome was unknown, unless compaction removes them first.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::pace::{OperationSchedule, seeded_rng};
use crate::client::{Client, Failure, KeyChange, KeyUpdate, KeyValue};
use crate::cluster::name_of;
use crate::history::Kind;
use crate::history::keys::{Condition, KeyAnswer, KeyRequest, KeyStep, KeyWrite};
use crate::recorder::Recorder;
use crate::timeouts::ScaledDeadline;

const CLIENTS: u64 = 6;
/// The number of keys. It exceeds the number of partitions, so some keys share one.
const KEYS: u8 = 5;
/// The time between the rounds of a client.
const INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of attempts of a write with an idempotency key.
const ATTEMPTS_MAX: usize = 4;
/// How long a healthy cluster may take to create the topic, or to serve one final read.
const TIMEOUT: Duration = Duration::from_mins(1);
/// The first random stream of these clients, which is beyond those of all other clients.
const RNG_STREAM_FIRST: u64 = 1 << 44;

/// Sends requests and records them in the history.
#[derive(Clone, Copy)]
struct Requests<'a> {
    client: &'a Client,
    recorder: &'a Recorder,
}

/// How a write is sent.
struct Attempts {
    /// The node of each attempt. Several attempts share an idempotency key.
    nodes: Vec<u8>,
    /// Whether the client retries although the first attempt succeeds, as if its response was lost.
    ignores_first: bool,
}

/// The random choices of one client.
struct Choices {
    rng: ChaCha8Rng,
    nodes: Vec<u8>,
}

/// Creates the topic of the `keys` workload.
pub(crate) async fn create_key_topic(client: &Client, source: Option<IpAddr>) -> io::Result<()> {
    let client = client.for_key_topic(source)?;
    let mut nodes = client.nodes().into_iter().cycle();
    let mut deadline = ScaledDeadline::after(TIMEOUT);
    let created = deadline.until(async || {
        let node = nodes.next().ok_or("there are no nodes")?;
        client.create_key_topic(node).await.map_err(Failure::into_message)
    });
    created.await.map_err(|reason| io::Error::other(format!("cannot create the keys: {reason}")))
}

/// Starts the clients in `tasks`. Each uses both protocols.
pub(super) fn start(
    seed: u64,
    kafka: &Client,
    source: Option<IpAddr>,
    recorder: &Arc<Recorder>,
    tasks: &mut JoinSet<()>,
    stop: &watch::Sender<bool>,
) -> io::Result<()> {
    let next = Instant::now();
    for stream in RNG_STREAM_FIRST..RNG_STREAM_FIRST + CLIENTS {
        let client = kafka.for_key_topic(source)?;
        let recorder = Arc::clone(recorder);
        let mut choices = Choices { rng: seeded_rng(seed, stream), nodes: client.nodes() };
        let mut pace = OperationSchedule { interval: INTERVAL, next, stop: stop.subscribe() };
        tasks.spawn(async move {
            let requests = Requests { client: &client, recorder: &recorder };
            while pace.next().await {
                // A round ends early if a read fails, which is already in the history.
                drop(Box::pin(requests.round(&mut choices)).await);
            }
        });
    }
    Ok(())
}

/// Reads every key and its history through every node, and records the results.
pub(crate) async fn read_keys(
    client: &Client,
    source: Option<IpAddr>,
    recorder: &Recorder,
) -> Result<(), String> {
    let client = client.for_key_topic(source).map_err(|error| error.to_string())?;
    let requests = Requests { client: &client, recorder };
    for node in client.nodes() {
        for key in 0..KEYS {
            let mut deadline = ScaledDeadline::after(TIMEOUT);
            let read = deadline.until(async || {
                requests.get(node, key).await?;
                requests.list(node, key).await
            });
            read.await.map_err(|reason| {
                format!("cannot read key {key} on {}: {reason}", name_of(node))
            })?;
        }
    }
    recorder.record_key_step(None, KeyStep::Final);
    Ok(())
}

impl Choices {
    fn node(&mut self) -> u8 {
        self.nodes.choose(&mut self.rng).copied().unwrap_or(1)
    }

    fn once(&mut self) -> Attempts {
        Attempts { nodes: vec![self.node()], ignores_first: false }
    }

    fn attempts(&mut self) -> Attempts {
        if self.rng.random_ratio(1, 3) {
            return self.once();
        }
        let nodes = (0..ATTEMPTS_MAX).map(|_| self.node()).collect();
        Attempts { nodes, ignores_first: self.rng.random_ratio(1, 6) }
    }
}

impl Requests<'_> {
    async fn round(self, choices: &mut Choices) -> Result<(), String> {
        let key = choices.rng.random_range(0..KEYS);
        let found = self.get(choices.node(), key).await?;
        let read = found.as_ref();
        let put = if_unchanged(key, read);
        let direct = |write| KeyUpdate::Direct(KeyChange { write, read });
        let action: u8 = choices.rng.random_range(0..12);
        match (action, read) {
            (0, _) => self.write(KeyUpdate::Produce(key), choices.attempts()).await,
            (1, Some(read)) => self.write(KeyUpdate::Kafka(key, read), choices.once()).await,
            (2, Some(_)) => {
                let delete = KeyWrite { deletes: true, ..put.write };
                self.write(direct(delete), choices.attempts()).await;
            }
            (3 | 4, _) => {
                let conditions = [None, Some(Condition::Present), Some(Condition::Absent)];
                let condition = conditions.choose(&mut choices.rng).copied().flatten();
                self.write(direct(KeyWrite { condition, ..put.write }), choices.attempts()).await;
            }
            (5 | 6, _) => {
                let other = (key + choices.rng.random_range(1..KEYS)) % KEYS;
                let found = self.get(choices.node(), other).await?;
                let changes = [put, if_unchanged(other, found.as_ref())];
                self.write(KeyUpdate::Transaction(changes), choices.attempts()).await;
            }
            // Two writes from one version race, so one is checked while the other is in flight.
            (7..=9, _) => {
                let first = self.write(KeyUpdate::Direct(put), choices.attempts());
                let second = self.write(KeyUpdate::Direct(put), choices.attempts());
                tokio::join!(first, second);
            }
            _ => self.write(KeyUpdate::Direct(put), choices.attempts()).await,
        }
        self.get(choices.node(), key).await?;
        if choices.rng.random_ratio(1, 6) {
            self.list(choices.node(), key).await?;
        }
        Ok(())
    }

    async fn get(self, node: u8, key: u8) -> Result<Option<KeyValue>, String> {
        let request = KeyRequest::Get(key);
        let id = self.recorder.begin_key_request(&request);
        let result = self.client.get_key(node, key).await.map_err(Failure::into_message);
        let answer = match &result {
            Ok(Some(found)) => KeyAnswer::Found(found.offset, found.value),
            Ok(None) => KeyAnswer::Missing,
            Err(reason) => KeyAnswer::Failed(reason.clone()),
        };
        self.recorder.record_key_step(Some(node), KeyStep::Ended(id, request, answer));
        result
    }

    async fn list(self, node: u8, key: u8) -> Result<(), String> {
        let request = KeyRequest::List(key);
        let id = self.recorder.begin_key_request(&request);
        let result = self.client.list_key(node, key).await.map_err(Failure::into_message);
        let answer = result.clone().map_or_else(KeyAnswer::Failed, KeyAnswer::Listed);
        self.recorder.record_key_step(Some(node), KeyStep::Ended(id, request, answer));
        result.map(drop)
    }

    async fn write(self, update: KeyUpdate<'_>, attempts: Attempts) {
        let request = KeyRequest::Write(update.writes());
        let id = self.recorder.begin_key_request(&request);
        // A conflict is final only for version conditions: a version never matches again, but `*`
        // may match when an earlier attempt arrives late.
        let is_conflict_final = request.writes().iter().all(|write| write.version().is_some());
        let is_idempotent = attempts.nodes.len() > 1;
        let mut ignores_success = attempts.ignores_first;
        let mut may_be_stored = false;
        let mut answer = KeyAnswer::Failed(String::new());
        let mut last_node = None;
        for node in attempts.nodes {
            last_node = Some(node);
            let result = Box::pin(self.client.update_keys(node, id, update, is_idempotent)).await;
            match result {
                Ok(Some(_)) if ignores_success => may_be_stored = true,
                Ok(Some(offsets)) => {
                    answer = KeyAnswer::Written(offsets);
                    break;
                }
                Ok(None) => {
                    answer = if may_be_stored && !is_conflict_final {
                        KeyAnswer::Unknown("a retry met a conflict".to_owned())
                    } else {
                        KeyAnswer::Conflict
                    };
                    break;
                }
                Err(failure) => {
                    may_be_stored |= failure.kind() == Kind::Info;
                    let reason = failure.into_message();
                    answer = if may_be_stored {
                        KeyAnswer::Unknown(reason)
                    } else {
                        KeyAnswer::Failed(reason)
                    };
                }
            }
            ignores_success = false;
        }
        self.recorder.record_key_step(last_node, KeyStep::Ended(id, request, answer));
    }
}

/// Returns a write of a value, on the condition that the key is as a read has found it.
fn if_unchanged(key: u8, read: Option<&KeyValue>) -> KeyChange<'_> {
    let condition = read.map_or(Condition::Absent, |read| Condition::Version(read.offset));
    KeyChange { write: KeyWrite { key, deletes: false, condition: Some(condition) }, read }
}
