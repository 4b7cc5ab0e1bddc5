//! Crosses every rewrite of a log with every way of catching up. The integration tests and the
//! simulator both run this file.
//!
//! Each [`Rewrite`] has a topic on five nodes. Its live records exceed a segment and a replication
//! request, and its log is idle from the rewrite on. The scenario waits for the effect of each
//! rewrite and reads from each replica, so it fails if it does not reach a pair.
//!
//! | node | catches up |
//! |---|---|
//! | 3 | from its own files, after a kill that follows the rewrite |
//! | 4 | from entries: it has the records, and has missed the rewrite |
//! | 5 | from a snapshot if the rewrite has purged the log: it has missed everything |
//! | 1 | as a new replica, from a leader that has itself caught up |
//! | 2 | in the same way, with a kill while the moves run |

use futures::future::join_all;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub const NODES: [u64; 5] = [1, 2, 3, 4, 5];
/// The nodes' limit for moves, which lets a new replica act on a pack before the next one arrives.
pub const MOVE_BYTES_PER_SECOND: u64 = 4 << 20;
/// The number of large records, which exceed a replication request.
const RECORDS: u64 = 110;
/// The same for a repack. Its index must arrive several requests after its first pack.
const PACKED_RECORDS: u64 = 240;
const VALUE_BYTES: usize = 10_000;
/// The number of large records in a batch, which is larger than a segment.
const BATCH_RECORDS: u64 = 10;
/// The number of segments with one small record. A repack must free twice the live bytes, and the
/// header of a segment counts as 4 KiB. A tenth are spare, because `segment.ms` may apply late.
const FILLERS: u64 = 660;
/// An offset inside a batch.
const TRIM_OFFSET: u64 = 35;
const QUEUE: &str = "/v1/queues/crossing";
const TIMEOUT: Duration = Duration::from_mins(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A cluster of [`NODES`] with a tier location.
pub trait Stage {
    /// The rack of all nodes.
    const RACK: &str;
    /// How long the logs stay idle before the replicas catch up.
    const IDLE: Duration;

    /// Sends a request such as `GET /v1/topics`. Returns the body of a successful response.
    async fn send(
        &self,
        node: u64,
        line: &str,
        idempotency_key: Option<&str>,
        body: &Value,
    ) -> Result<Value, String>;
    fn kill(&mut self, node: u64);
    async fn start_node(&mut self, node: u64);
    /// Returns whether the leader has replaced the entries of a topic with packs of `live_bytes`.
    async fn is_repacked(&self, topic: &str, live_bytes: u64) -> bool;
    /// Returns the bytes that a node has served as a follower.
    async fn follower_bytes(&self, node: u64) -> u64;
    /// Deletes a topic's records from the tier location.
    fn lose_objects(&self, topic_id: &str);
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rewrite {
    Compaction,
    /// The trim of a prefix that compaction has emptied.
    EmptiedPrefix,
    CompactedRepack,
    QueueRepack,
    /// A trim by an operator. Retention uses the same command.
    Trim,
    Eviction,
    Discard,
}

const REWRITES: [Rewrite; 7] = [
    Rewrite::Compaction,
    Rewrite::EmptiedPrefix,
    Rewrite::CompactedRepack,
    Rewrite::QueueRepack,
    Rewrite::Trim,
    Rewrite::Eviction,
    Rewrite::Discard,
];

/// The model of a topic.
struct Topic {
    rewrite: Rewrite,
    name: String,
    /// The key and the value at each offset that a reader must find.
    records: BTreeMap<u64, (String, Option<String>)>,
    end: u64,
}

/// Runs the scenario on a healthy cluster, and returns the number of pairs that it has checked.
pub async fn run<S: Stage>(stage: &mut S) -> usize {
    let mut topics = join_all(REWRITES.map(|rewrite| Topic::create(stage, rewrite))).await;
    move_all(stage, &topics, &NODES).await;
    settle(stage, &topics, 1).await;
    stage.kill(5);
    join_all(topics.iter_mut().map(|topic| topic.fill(stage))).await;
    stage.kill(4);
    join_all(topics.iter_mut().map(|topic| topic.rewrite(stage))).await;
    let jobs = topics.iter().find(|it| it.rewrite == Rewrite::QueueRepack).unwrap().records.len();
    let open_jobs = finish_every_other_job(stage, jobs).await;
    sleep(S::IDLE).await;

    stage.kill(3);
    for node in [3, 4, 5] {
        stage.start_node(node).await;
    }
    settle(stage, &topics, 1).await;
    let mut pairs = check(stage, &topics, &[3, 4, 5]).await;

    move_all(stage, &topics, &[5, 4, 3]).await;
    settle(stage, &topics, 5).await;
    move_all(stage, &topics, &NODES).await;
    sleep(POLL_INTERVAL).await;
    stage.kill(2);
    stage.start_node(2).await;
    settle(stage, &topics, 1).await;
    pairs += check(stage, &topics, &[1, 2]).await;
    let delivered: Vec<u64> = receive(stage, open_jobs.len()).await.into_keys().collect();
    assert_eq!(delivered, open_jobs, "the queue has lost records");
    pairs
}

async fn until<T>(subject: &str, mut attempt: impl AsyncFnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(reason) => assert!(Instant::now() < deadline, "{subject}: {reason}"),
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Repeats a request to node 1, which is never killed, until it succeeds.
async fn call(stage: &impl Stage, line: &str, body: Value) -> Value {
    until(line, async || stage.send(1, line, None, &body).await).await
}

/// Repeats a request until its response meets a condition.
async fn poll(
    stage: &impl Stage,
    line: &str,
    body: Value,
    is_done: impl Fn(&Value) -> bool,
) -> Value {
    until(line, async || {
        let response = stage.send(1, line, None, &body).await?;
        if is_done(&response) { Ok(response) } else { Err(response.to_string()) }
    })
    .await
}

async fn move_all(stage: &impl Stage, topics: &[Topic], replicas: &[u64]) {
    let to_move = |it: &Topic| json!({ "topic": it.name, "partition": 0, "replicas": replicas });
    let partitions: Vec<Value> = topics.iter().map(to_move).collect();
    call(stage, "POST /v1/moves", json!({ "partitions": partitions })).await;
}

/// Waits until the cluster is healthy, nothing moves, and `leader` leads every topic.
async fn settle(stage: &impl Stage, topics: &[Topic], leader: u64) {
    until("the cluster settles", async || {
        let moves = call(stage, "GET /v1/moves", Value::Null).await;
        let health = call(stage, "GET /v1/cluster/health", Value::Null).await;
        assert!(
            !health["lost"].to_string().contains("offsets"),
            "a replica has lost records: {}",
            health["lost"]
        );
        assert!(health["differing"] == json!([]), "replicas differ: {}", health["differing"]);
        if health["healthy"] != true || moves["moves"] != json!([]) {
            return Err(format!("{health} {moves}"));
        }
        for topic in topics {
            if !topic.is_led_by(stage, leader).await {
                return Err(format!("node {leader} does not lead {}", topic.name));
            }
        }
        Ok(())
    })
    .await;
}

/// Compares all replicas with each other, and those of `nodes` with the model. Returns the number
/// of the latter.
async fn check(stage: &impl Stage, topics: &[Topic], nodes: &[u64]) -> usize {
    for topic in topics {
        // The comparison also waits for each replica's compaction.
        let log = json!({ "log": format!("{}-0", topic.name) });
        let page =
            poll(stage, "POST /v1/cluster/comparison", log, |page| page["unchecked"] == json!([]))
                .await;
        assert!(page["differences"] == json!([]), "replicas differ: {}: {page}", topic.name);
        for node in nodes {
            until("the replica serves a read", async || {
                let before = stage.follower_bytes(*node).await;
                if let Some(offset) = topic.first_wrong_offset(stage, *node).await? {
                    panic!(
                        "node {node} has lost records or kept others: {} at {offset}",
                        topic.name
                    );
                }
                let is_local = stage.follower_bytes(*node).await > before
                    || topic.is_led_by(stage, *node).await;
                is_local.then_some(()).ok_or(format!("{} on node {node}", topic.name))
            })
            .await;
        }
    }
    topics.len() * nodes.len()
}

/// Receives at least `count` jobs, and returns their receipts by offset.
async fn receive(stage: &impl Stage, count: usize) -> BTreeMap<u64, Value> {
    let mut receipts = BTreeMap::new();
    until("the queue has lost records", async || {
        let page = call(stage, &format!("POST {QUEUE}/receive"), json!({ "max": 1000 })).await;
        for job in page["records"].as_array().unwrap() {
            receipts.insert(job["offset"].as_u64().unwrap(), job["receipt"].clone());
        }
        (receipts.len() >= count).then_some(()).ok_or(format!("{} of {count}", receipts.len()))
    })
    .await;
    receipts
}

/// Returns the offsets of the jobs that stay open. All are received first, because an unread job
/// would keep a replica from purging its log.
async fn finish_every_other_job(stage: &impl Stage, count: usize) -> Vec<u64> {
    let (open, finished): (BTreeMap<_, _>, BTreeMap<_, _>) =
        receive(stage, count).await.into_iter().partition(|(offset, _)| offset.is_multiple_of(2));
    for (action, jobs) in [("ack", &finished), ("release", &open)] {
        let receipts: Vec<&Value> = jobs.values().collect();
        call(stage, &format!("POST {QUEUE}/{action}"), json!({ "receipts": receipts })).await;
    }
    open.into_keys().collect()
}

impl Topic {
    async fn create(stage: &impl Stage, rewrite: Rewrite) -> Self {
        let topic =
            Self { rewrite, name: format!("{rewrite:?}"), records: BTreeMap::new(), end: 0 };
        let config = json!({ "segment.bytes": "65536", "message.timestamp.type": "LogAppendTime" });
        let settings = json!({ "partitions": 1, "replication_factor": 5, "config": config });
        call(stage, &topic.line("PUT", ""), settings).await;
        topic
    }

    fn line(&self, method: &str, rest: &str) -> String {
        format!("{method} /v1/topics/{}{rest}", self.name)
    }

    async fn configure(&self, stage: &impl Stage, config: Value) {
        call(stage, &self.line("PATCH", "/config?accept_loss=true"), config).await;
    }

    async fn is_led_by(&self, stage: &impl Stage, node: u64) -> bool {
        call(stage, &self.line("GET", ""), Value::Null).await["partitions"][0]["leader"] == node
    }

    async fn append(&mut self, stage: &impl Stage, batch: Vec<(String, Option<String>)>) {
        let records: Vec<Value> =
            batch.iter().map(|(key, value)| json!({ "key": key, "value": value })).collect();
        let body = json!({ "records": records });
        let line = self.line("POST", "/partitions/0/records?compression=none");
        let key = format!("{}-{}", self.name, self.end);
        until(&line, async || stage.send(1, &line, Some(&key), &body).await).await;
        for record in batch {
            self.records.insert(self.end, record);
            self.end += 1;
        }
    }

    async fn append_large(&mut self, stage: &impl Stage, keys: Range<u64>) {
        for first in keys.step_by(BATCH_RECORDS.try_into().unwrap()) {
            let value = format!("{}{}", self.end, ".".repeat(VALUE_BYTES));
            let batch =
                (first..first + BATCH_RECORDS).map(|key| (format!("k{key}"), Some(value.clone())));
            self.append(stage, batch.collect()).await;
        }
    }

    async fn trim(&self, stage: &impl Stage, offset: u64) {
        call(
            stage,
            &self.line("POST", "/partitions/0/trim?accept_loss=true"),
            json!({ "offset": offset }),
        )
        .await;
    }

    async fn fill(&mut self, stage: &impl Stage) {
        self.append_large(stage, 0..2 * BATCH_RECORDS).await;
        match self.rewrite {
            Rewrite::Compaction => {
                self.append(stage, vec![("k3".to_owned(), None)]).await;
                self.append_large(stage, BATCH_RECORDS..2 * BATCH_RECORDS).await;
            }
            Rewrite::EmptiedPrefix => self.append_large(stage, 0..2 * BATCH_RECORDS).await,
            Rewrite::CompactedRepack | Rewrite::QueueRepack => {
                self.configure(stage, json!({ "segment.ms": "1" })).await;
                for _ in 0..FILLERS {
                    sleep(Duration::from_millis(2)).await;
                    self.append(stage, vec![("filler".to_owned(), Some("f".to_owned()))]).await;
                }
                self.configure(stage, json!({ "segment.ms": null })).await;
                self.append_large(stage, RECORDS..PACKED_RECORDS).await;
            }
            Rewrite::Trim | Rewrite::Eviction | Rewrite::Discard => {}
        }
        self.append_large(stage, 2 * BATCH_RECORDS..RECORDS).await;
        // This entry seals the last records, so that a rewrite reaches the end of the log.
        self.trim(stage, 0).await;
    }

    async fn rewrite(&mut self, stage: &impl Stage) {
        match self.rewrite {
            Rewrite::Compaction => self.compact(stage).await,
            Rewrite::EmptiedPrefix => {
                self.compact(stage).await;
                let is_trimmed =
                    |it: &Value| it["partitions"][0]["log_start_offset"] == 2 * BATCH_RECORDS;
                poll(stage, &self.line("GET", ""), Value::Null, is_trimmed).await;
            }
            Rewrite::CompactedRepack => {
                self.compact(stage).await;
                self.await_packs(stage).await;
            }
            Rewrite::QueueRepack => {
                let queue = json!({ "topics": [self.name], "lock_ms": 120_000, "locks_max": 1000 });
                call(stage, &format!("PUT {QUEUE}"), queue).await;
                self.await_packs(stage).await;
            }
            Rewrite::Trim => {
                self.trim(stage, TRIM_OFFSET).await;
                self.records.retain(|offset, _| *offset >= TRIM_OFFSET);
            }
            Rewrite::Eviction => self.evict(stage, 500_000, RECORDS / 3).await,
            Rewrite::Discard => self.discard(stage).await,
        }
    }

    async fn compact(&mut self, stage: &impl Stage) {
        self.configure(stage, json!({ "cleanup.policy": "compact" })).await;
        let latest: BTreeMap<&String, u64> =
            self.records.iter().map(|(offset, (key, _))| (key, *offset)).collect();
        let kept: BTreeSet<u64> = latest.into_values().collect();
        self.records.retain(|offset, _| kept.contains(offset));
        let is_compacted = |it: &Value| it["compaction_applied"]["compacted_below"] == self.end;
        poll(stage, &self.line("GET", "/partitions/0/history"), Value::Null, is_compacted).await;
    }

    async fn await_packs(&self, stage: &impl Stage) {
        until("the log is repacked", async || {
            let is_repacked =
                stage.is_repacked(&self.name, PACKED_RECORDS * VALUE_BYTES as u64).await;
            is_repacked.then_some(()).ok_or(self.name.clone())
        })
        .await;
    }

    /// Limits the local part of the log, and waits until it begins at `offset` or later.
    async fn evict(&self, stage: &impl Stage, local_bytes: u64, offset: u64) {
        let bytes = local_bytes.to_string();
        self.configure(
            stage,
            json!({ "remote.storage.enable": "true", "local.retention.bytes": bytes }),
        )
        .await;
        let is_evicted = |status: &Value| {
            let mut nodes = status["nodes"].as_array().unwrap().iter();
            nodes.any(|node| node["partitions"][0]["local_start_offset"].as_u64() >= Some(offset))
        };
        poll(stage, &format!("GET /v1/tiering?topic={}", self.name), Value::Null, is_evicted).await;
    }

    async fn discard(&mut self, stage: &impl Stage) {
        self.evict(stage, 0, self.end).await;
        stage.lose_objects(
            call(stage, &self.line("GET", ""), Value::Null).await["id"].as_str().unwrap(),
        );
        self.configure(stage, json!({ "local.retention.bytes": null })).await;
        let lost_end = self.end;
        self.append_large(stage, 0..RECORDS).await;
        while let Some(offset) = self.records.range(..lost_end).next().map(|(offset, _)| *offset) {
            let line = self.line("POST", "/partitions/0/discard");
            let last =
                call(stage, &line, json!({ "offset": offset })).await["last_offset"].as_u64();
            self.records.retain(|offset, _| Some(*offset) > last || *offset >= lost_end);
        }
    }

    /// Reads the topic through a node, which uses its own replica if that is in sync.
    async fn first_wrong_offset<S: Stage>(
        &self,
        stage: &S,
        node: u64,
    ) -> Result<Option<u64>, String> {
        let mut found = BTreeMap::new();
        let mut from = "earliest".to_owned();
        while from != self.end.to_string() {
            let query =
                format!("/partitions/0/records?offset={from}&max_bytes=262144&rack={}", S::RACK);
            let page = stage.send(node, &self.line("GET", &query), None, &Value::Null).await?;
            for record in page["records"].as_array().unwrap() {
                let text = |field: &str| record[field].as_str().map(str::to_owned);
                found.insert(
                    record["offset"].as_u64().unwrap(),
                    (text("key").unwrap(), text("value")),
                );
            }
            if std::mem::replace(&mut from, page["next_offset"].to_string()) == from {
                return Err(format!("reads of {} do not pass offset {from}", self.name));
            }
        }
        Ok((0..self.end).find(|offset| found.get(offset) != self.records.get(offset)))
    }
}
