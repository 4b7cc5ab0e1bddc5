//! Damages one replica, lets an ordinary operation follow, and then makes each replica lead.
//!
//! All intervals are the default ones, because frequent scrubs and comparisons would find the
//! damage first. Two replicas are intact, so nothing may be lost, and whichever replica leads must
//! be right as soon as health is green.

use super::nodes::{Nodes, engine_of};
use crate::matrix::case::{Engine, Stop};
use crate::matrix::files;
use crate::matrix::model::{PARTITION, TOPIC, read_records};
use crate::matrix::stage::{Stage, until};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use simulation::{Coverage, Run, Summary};
use std::collections::BTreeMap;
use std::time::Duration;
use storage::GroupId;
use tokio::time::sleep;

const GROUP: GroupId = GroupId::new(1);
/// Enough writes for three segments.
const WRITES: u64 = 40;
const VALUE_BYTES: usize = 3500;
/// The bytes of a batch header that have its producer, its epoch and its sequence number.
const PRODUCER_BYTES: std::ops::Range<usize> = 43..57;
/// Longer than one `retention-check-ms`.
const CHECK_WAIT: Duration = Duration::from_mins(6);
/// Longer than `repair-after-ms`, after which a replica is rebuilt if its source is purged.
const REBUILD_WAIT: Duration = Duration::from_mins(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    Restart,
    Purge,
    Move,
    Compaction,
    Eviction,
}

const OPERATIONS: [(&str, Operation); 5] = [
    ("restart", Operation::Restart),
    ("purge", Operation::Purge),
    ("move", Operation::Move),
    ("compaction", Operation::Compaction),
    ("eviction", Operation::Eviction),
];

struct Trial {
    nodes: Nodes,
    rng: StdRng,
    /// The values that a reader of committed records must find, by offset.
    records: BTreeMap<u64, String>,
    /// The requests with an idempotency key, and their acknowledged offsets.
    keyed: Vec<(Value, u64)>,
}

/// Runs the operation with this name, or else the one that the seed selects.
pub async fn simulate(run: Run, name: &str) -> Summary {
    let mut rng = StdRng::seed_from_u64(run.seed);
    let drawn = OPERATIONS[usize::try_from(run.seed).unwrap() % OPERATIONS.len()];
    let (name, operation) =
        OPERATIONS.into_iter().find(|(known, _)| *known == name).unwrap_or(drawn);
    let engine = engine_of(&run);
    let nodes = Nodes::of(4, engine, operation == Operation::Eviction, &run).await;
    let rng = StdRng::seed_from_u64(rng.random());
    let mut trial = Trial { nodes, rng, records: BTreeMap::new(), keyed: Vec::new() };
    trial.fill(operation).await;
    let damaged_end = trial.damage(engine, operation).await;
    let replicas = trial.operate(operation, damaged_end).await;
    for first in 0..replicas.len() {
        trial.place([&replicas[first..], &replicas[..first]].concat()).await;
        trial.check(replicas[first]).await;
    }
    let figures = vec![(name, 1)];
    Summary { nodes: 4, figures, coverage: Coverage::default() }
}

impl Trial {
    async fn fill(&mut self, operation: Operation) {
        self.await_health().await;
        let is_compacted = operation == Operation::Compaction;
        let config = json!({
            "remote.storage.enable": (operation == Operation::Eviction).to_string(),
            "cleanup.policy": if is_compacted { "compact" } else { "delete" },
            "delete.retention.ms": "1000",
            "segment.bytes": "65536",
        });
        let topic = json!({ "partitions": 1, "replication_factor": 3, "config": config });
        self.nodes.call(&format!("PUT {TOPIC}"), topic).await;
        self.place(vec![1, 2, 3]).await;
        let line = format!("POST {PARTITION}/records");
        self.nodes.call(&line, json!({ "records": [{ "key": "gone", "value": "first" }] })).await;
        // Write little to a compacted topic, so that the journal still has the first segment after
        // its compaction.
        for number in 0..if is_compacted { 4 } else { WRITES } {
            self.write(number).await;
        }
        if is_compacted {
            for key in ["a", "b", "c", "d"] {
                // The tombstone is in a later segment than the value.
                if key == "c" {
                    self.nodes
                        .call(&line, json!({ "records": [{ "key": "gone", "value": null }] }))
                        .await;
                }
                let value = "v".repeat(60_000);
                let body = json!({ "records": [{ "key": key, "value": value }] });
                let receipt = self.nodes.call(&format!("{line}?compression=none"), body).await;
                self.records.insert(receipt["offsets"][0]["offset"].as_u64().unwrap(), value);
            }
            while !self.is_deleted_key_gone().await {
                sleep(CHECK_WAIT).await;
            }
        } else {
            self.trim(1).await;
        }
    }

    async fn is_deleted_key_gone(&self) -> bool {
        let page = self.nodes.call(&format!("GET {PARTITION}/records?offset=0"), Value::Null).await;
        page["records"].as_array().unwrap().iter().all(|record| record["key"] != "gone")
    }

    /// Every fourth write is a transaction that aborts after its record was appended.
    async fn write(&mut self, number: u64) {
        let value = format!("{}{number:03}{}", files::LABEL, "x".repeat(VALUE_BYTES));
        let mut record = json!({ "key": number.to_string(), "value": value });
        if number % 4 == 3 {
            record["topic"] = "t".into();
            let offsets = [json!({ "topic": "t", "partition": 0, "offset": 0 })];
            let body =
                json!({ "records": [record], "group": "g", "member_id": "no", "offsets": offsets });
            self.nodes.try_call("POST /v1/transactions?compression=none", &body).await.unwrap_err();
            return;
        }
        let body = json!({ "records": [record] });
        let offset = self.send_keyed(self.keyed.len(), &body, "writes fail").await;
        self.records.insert(offset, value);
        self.keyed.push((body, offset));
    }

    async fn send_keyed(&self, key: usize, body: &Value, failure: &str) -> u64 {
        let (line, key) = (format!("POST {PARTITION}/records?compression=none"), key.to_string());
        let send = async || self.nodes.send(2, &line, Some(&key), body).await;
        until(Nodes::TIMEOUT, failure, send).await["offsets"][0]["offset"].as_u64().unwrap()
    }

    async fn trim(&mut self, offset: u64) {
        self.nodes
            .call(&format!("POST {PARTITION}/trim?accept_loss=true"), json!({ "offset": offset }))
            .await;
        self.records = self.records.split_off(&offset);
    }

    /// Stops node 1 and damages its first segment. Returns the offset after that segment.
    async fn damage(&mut self, engine: Engine, operation: Operation) -> u64 {
        let is_removed = operation == Operation::Compaction && engine == Engine::Segment;
        self.nodes.stop(1, if is_removed { Stop::Kill } else { Stop::Clean }).await;
        if !is_removed {
            // Imitate a replica with a large state, which keeps this few checkpoints and replays
            // the entries.
            let kept = usize::from(operation == Operation::Purge || self.rng.random());
            self.nodes.thin_checkpoints(1, GROUP, kept);
        }
        if engine == Engine::Sled {
            self.nodes.remove_rows(1, GROUP, self.rng.random_range(4..10));
            return WRITES / 2;
        }
        let (disk, dir) = self.nodes.disk(1);
        let first = files::segments(disk, &dir.join(format!("segments/{GROUP}"))).remove(0);
        if is_removed {
            disk.remove(&first.path).unwrap();
        } else {
            let written: Vec<_> = first.frames.iter().filter(|it| it.write.is_some()).collect();
            let frame = written.choose(&mut self.rng).unwrap();
            let at = frame.payload.start + self.rng.random_range(PRODUCER_BYTES);
            files::write(disk, &first.path, at, &[first.bytes[at] ^ 1]);
        }
        first.frames.last().unwrap().offsets.end
    }

    /// Returns the replicas after the operation, beginning with the one that is most affected.
    async fn operate(&mut self, operation: Operation, damaged_end: u64) -> Vec<u64> {
        if operation == Operation::Restart {
            for node in [2, 3] {
                self.nodes.stop(node, Stop::Clean).await;
            }
            self.nodes.start(&[1]).await;
            sleep(Duration::from_mins(1)).await;
        }
        self.nodes.start(&[1, 2, 3]).await;
        self.place(vec![1, 2, 3]).await;
        match operation {
            Operation::Restart | Operation::Compaction => return vec![1, 2, 3],
            Operation::Purge => self.trim(damaged_end).await,
            Operation::Move => {}
            Operation::Eviction => {
                let config = json!({ "local.retention.ms": "1" });
                self.nodes.call(&format!("PATCH {TOPIC}/config"), config).await;
                sleep(CHECK_WAIT).await;
            }
        }
        sleep(Duration::from_secs(5)).await;
        vec![4, 1, 2]
    }

    /// Moves the partition, and waits until the first of `replicas` leads a healthy cluster.
    async fn place(&self, replicas: Vec<u64>) {
        let partitions = [json!({ "topic": "t", "partition": 0, "replicas": replicas })];
        self.nodes.call("POST /v1/moves", json!({ "partitions": partitions })).await;
        self.nodes.poll("/v1/moves", |it| it["moves"] == json!([])).await;
        self.await_health().await;
        self.nodes.poll(TOPIC, |it| it["partitions"][0]["leader"] == replicas[0]).await;
    }

    async fn await_health(&self) {
        let settled = async || {
            let health = self.nodes.get("/v1/cluster/health").await?;
            assert!(
                !health.to_string().contains("ottla topic discard"),
                "a loss is reported: {health}"
            );
            if health["healthy"] == true || health["differing"] != json!([]) {
                return Ok(health);
            }
            sleep(Duration::from_secs(1)).await;
            Err(health.to_string())
        };
        let differing = until(REBUILD_WAIT, "unhealthy", settled).await["differing"].take();
        assert!(differing == json!([]), "replicas differ: {differing}");
    }

    async fn check(&self, leader: u64) {
        let read = async || read_records(&self.nodes, "committed").await;
        let found = until(Nodes::TIMEOUT, "reads fail", read).await;
        let wrong: Vec<&u64> = found.keys().filter(|it| !self.records.contains_key(it)).collect();
        assert!(wrong.is_empty(), "wrong data is served by node {leader}: offsets {wrong:?}");
        assert!(found == self.records, "data is lost silently on node {leader}");
        for (key, (body, offset)) in self.keyed.iter().enumerate() {
            let again = self.send_keyed(key, body, "a retry is rejected").await;
            assert!(again == *offset, "a retry is stored twice by node {leader}: offset {offset}");
        }
    }
}
