//! Clusters in which a replica of release 0.5.0 has purged the packs that it was receiving.
//!
//! That release does so when a replica starts from a snapshot, the packs reach the end of the log,
//! and they fill a segment before their index arrives. Each topic has one partition:
//!
//! | topic | the damaged node | the two other nodes |
//! |---|---|---|
//! | `table`, compacted | is the preferred leader, has led, and has no record | are intact |
//! | `jobs`, read by the queue `workers` | has never led, and has no record | are intact |
//! | `spread`, compacted | is the preferred leader, and has repacked later records | have only those too |

mod upgrade;

use super::capture::archive;
use super::contents::append;
use super::data::unpack;
use super::deployment::{Binary, Deployment, Layout, release_dir};
use crate::harness::{eventually, on_engines};
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use storage::disk::RealDisk;
use storage::{EngineKind, Store, StoreOptions};

const RELEASE: &str = "1acc75d7";
const TABLE: &str = "table";
const JOBS: &str = "jobs";
const SPREAD: &str = "spread";
const QUEUE: &str = "/v1/queues/workers";

/// The index of the damaged node. It is not the first, which gets the requests of a [`Deployment`].
const DAMAGED: usize = 2;
const INTACT: [usize; 2] = [0, 1];
/// The number of large records in each topic. Their packs take several replication requests.
const RECORDS: u64 = 300;
const VALUE_BYTES: usize = 10_000;
/// The number of segments with one overwritten record. A repack must free twice what it writes, and
/// the header of a segment counts as 4 KiB.
const FILLERS: u64 = 800;
/// The same for the queue. They are not quite enough, so the repack waits until every job is read.
const FILLER_JOBS: u64 = 700;
const JOBS_END: u64 = RECORDS + FILLER_JOBS;

/// The offsets and keys of records, in the order of the log.
type Keys = Vec<(u64, String)>;

/// The contents of `lost-packs-ENGINE.json`.
#[derive(Serialize, Deserialize)]
struct Expected {
    /// An index into the cluster's nodes.
    damaged_node: usize,
    table: Loss,
    jobs: Loss,
    spread: Loss,
    /// The offsets of the jobs that are ready. The others are acknowledged.
    open_jobs: Vec<u64>,
}

#[derive(Serialize, Deserialize)]
struct Loss {
    /// The records that at least one replica has.
    keys: Keys,
    /// Where the log of a damaged replica starts.
    first_surviving_offset: u64,
}

/// A stored cluster under the current build.
struct DamagedCluster {
    deployment: Deployment,
    expected: Expected,
}

impl DamagedCluster {
    /// Unpacks the cluster, and starts no node.
    fn unpack(engine: &'static str) -> Self {
        let deployment = Deployment::prepare(Binary::current(), Layout { engine, nodes: 3 });
        unpack(&deployment, &fs::read(fixture(engine, "tar.zst")).unwrap());
        let expected = serde_json::from_slice(&fs::read(fixture(engine, "json")).unwrap()).unwrap();
        Self { deployment, expected }
    }

    /// Unpacks the cluster and starts some nodes, without waiting for it to be healthy.
    async fn start(engine: &'static str, nodes: &[usize]) -> Self {
        let mut cluster = Self::unpack(engine);
        let deployment = &mut cluster.deployment;
        for &node in nodes {
            deployment.cluster.start_node_with(node, deployment.server_command(node));
        }
        // Finalize explicitly: the cluster's feature level is too low to serve, and it would wait
        // for the absent broker.
        if nodes.len() < deployment.cluster.nodes.len() {
            let finalize = "POST /v1/cluster/finalize";
            let node = deployment.cluster.http(nodes[0]);
            eventually("the level is raised", async || {
                let response = node.line(finalize, &Value::Null).send().await.ok()?;
                response.status().is_success().then_some(())
            })
            .await;
        }
        deployment.wait_until_ready(nodes).await;
        cluster
    }
}

fn fixture(engine: &str, extension: &str) -> PathBuf {
    release_dir(RELEASE).join(format!("lost-packs-{engine}.{extension}"))
}

fn value_of(key: &str) -> String {
    let padding = if key.starts_with("large") { VALUE_BYTES - key.len() } else { 0 };
    format!("{key}{}", ".".repeat(padding))
}

/// Reads a topic from its leader, and checks each value.
async fn read_keys(deployment: &Deployment, topic: &str) -> Keys {
    let cluster = &deployment.cluster;
    let node = (0..cluster.nodes.len()).find(|node| cluster.is_running(*node)).unwrap();
    let to_key = |(offset, value): (u64, String)| {
        let key = value.trim_end_matches('.');
        assert!(value == value_of(key), "offset {offset} of {topic} has a wrong value");
        (offset, key.to_owned())
    };
    cluster.read_all(node, topic, 0).await.into_iter().map(to_key).collect()
}

/// Receives `count` jobs, and returns them in the order of their offsets.
async fn receive_jobs(deployment: &Deployment, count: usize) -> Vec<Value> {
    let mut jobs = Vec::new();
    eventually("the jobs are received", async || {
        let request = json!({ "max": count - jobs.len(), "wait_ms": 1000 });
        let mut page = deployment.call(Method::POST, &format!("{QUEUE}/receive"), &request).await;
        jobs.append(page["records"].as_array_mut()?);
        (jobs.len() == count).then_some(())
    })
    .await;
    jobs.sort_by_key(|job| job["offset"].as_u64());
    jobs
}

fn offsets_of(jobs: &[Value]) -> Vec<u64> {
    jobs.iter().map(|job| job["offset"].as_u64().unwrap()).collect()
}

/// What the disk of one replica holds.
#[derive(Debug)]
struct StoredLog {
    first_offset: u64,
    /// The offset below which the entries are purged, so that only packs can have the records.
    purged_below: u64,
    has_packs: bool,
}

/// Opens a copy of a node's data directory. Returns `None` if the node has changed it meanwhile.
async fn stored_log(deployment: &Deployment, node: usize, topic: &str) -> Option<StoredLog> {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("copy");
    let data = &deployment.cluster.nodes[node].data;
    let copied = Command::new("cp").arg("-R").args([data, &dir]).output().unwrap();
    copied.status.success().then_some(())?;
    let engine = deployment.cluster.options.engine;
    let output = deployment.run(&["inspect", "--data", dir.to_str()?, "--engine", engine]).await;
    let view: Value = serde_json::from_slice(&output.stdout).ok()?;
    let name = format!("{topic}-0");
    let listed = view["logs"].as_array()?.iter().find(|log| log["log"] == name)?;
    let options = StoreOptions {
        dir,
        engine: if engine == "sled" { EngineKind::Sled } else { EngineKind::Segment },
        disk: Arc::new(RealDisk),
        segment_bytes: 4 << 20,
        tail_cache_bytes: 1 << 20,
    };
    let store = Store::open(options).ok()?;
    let group = store.groups().ok()?.into_iter().find(|group| listed["group"] == group.get())?;
    let log = store.log(group).ok()?;
    let stored = StoredLog {
        first_offset: log.first_offset().get(),
        purged_below: log.state().purged.map_or(0, |marker| marker.next_offset.get()),
        has_packs: log.packs().is_some(),
    };
    store.close().ok()?;
    Some(stored)
}

/// Asserts that the disks of a stopped cluster are as the table of this module says.
async fn assert_damaged(deployment: &Deployment, expected: &Expected) {
    let Expected { damaged_node, table, jobs, spread, .. } = expected;
    for (topic, loss) in [(TABLE, table), (JOBS, jobs), (SPREAD, spread)] {
        for node in 0..3 {
            let stored = stored_log(deployment, node, topic).await.unwrap();
            let wanted = match topic {
                SPREAD => (loss.first_surviving_offset, true),
                _ if node == *damaged_node => (loss.first_surviving_offset, false),
                _ => (0, true),
            };
            let context = format!("{topic} on node {}: {stored:?}", node + 1);
            assert_eq!((stored.first_offset, stored.has_packs), wanted, "{context}");
            assert!(stored.purged_below >= loss.first_surviving_offset, "{context}");
        }
    }
}

on_engines! {
    the_fixture_has_the_damage: segment sled;
    the_intact_replicas_serve_every_key_and_open_job: segment sled;
}

async fn the_fixture_has_the_damage(engine: &'static str) {
    let DamagedCluster { deployment, expected } = DamagedCluster::unpack(engine);
    assert_damaged(&deployment, &expected).await;
}

async fn the_intact_replicas_serve_every_key_and_open_job(engine: &'static str) {
    let DamagedCluster { deployment, expected } = DamagedCluster::start(engine, &INTACT).await;
    assert_eq!(read_keys(&deployment, TABLE).await, expected.table.keys);
    assert_eq!(read_keys(&deployment, JOBS).await, expected.jobs.keys);
    let jobs = receive_jobs(&deployment, expected.open_jobs.len()).await;
    assert_eq!(offsets_of(&jobs), expected.open_jobs);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it writes fixtures: tests/releases/capture runs it"]
async fn write_release_lost_packs_on_segment() {
    Box::pin(write_damaged_cluster("segment")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it writes fixtures: tests/releases/capture runs it"]
async fn write_release_lost_packs_on_sled() {
    Box::pin(write_damaged_cluster("sled")).await;
}

async fn write_damaged_cluster(engine: &'static str) {
    let env_var = |name| std::env::var(name).expect("run tests/releases/capture");
    if env_var("RELEASE_NAME") != RELEASE {
        return;
    }
    let binary = Binary::at(Path::new(&env_var("RELEASE_BINARY")));
    let mut deployment = Deployment::prepare(binary, Layout { engine, nodes: 3 });
    deployment.cluster.options = deployment.cluster.options.clone().with_stable_leaders();
    deployment.start().await;
    for (topic, brokers) in [(TABLE, [3, 1, 2]), (SPREAD, [3, 1, 2]), (JOBS, [1, 2, 3])] {
        create_topic(&deployment, topic, brokers).await;
    }
    deployment.cluster.terminate(DAMAGED).await;
    let ((), (), open_jobs) = tokio::join!(
        fill_table(&deployment, TABLE),
        fill_table(&deployment, SPREAD),
        fill_queue(&deployment),
    );
    let table_end = RECORDS + FILLERS;
    for (topic, end) in [(TABLE, table_end), (SPREAD, table_end), (JOBS, JOBS_END)] {
        await_packs(&deployment, &INTACT, topic, 0, end).await;
    }
    let table = read_keys(&deployment, TABLE).await;
    assert!(table.iter().map(|it| it.0).eq((0..RECORDS).chain([table_end - 1])));
    let jobs = read_keys(&deployment, JOBS).await;
    assert!(jobs.iter().map(|it| it.0).eq(0..JOBS_END));
    let queue_epoch = describe(&deployment, JOBS).await["leader_epoch"].take();

    deployment.start_nodes(&[DAMAGED]).await;
    for topic in [TABLE, SPREAD] {
        let view = eventually("the preferred leader leads again", async || {
            Some(describe(&deployment, topic).await).filter(|view| view["leader"] == DAMAGED + 1)
        });
        // The loss depends on a race between the purge and the index of the packs, so a capture can
        // miss it.
        assert_eq!(view.await["log_start_offset"], table_end, "{topic} survived; capture again");
        assert_eq!(read_keys(&deployment, topic).await, []);
    }
    let later: Keys =
        (table_end..table_end + 5).map(|offset| (offset, format!("later-{offset}"))).collect();
    append_keys(&deployment, SPREAD, later.iter().map(|entry| entry.1.clone())).await;
    await_packs(&deployment, &[0, 1, 2], SPREAD, table_end, table_end).await;
    assert_eq!(read_keys(&deployment, SPREAD).await, later);
    deployment.cluster.wait_until_in_sync(JOBS).await;
    assert_eq!(describe(&deployment, JOBS).await["leader_epoch"], queue_epoch);
    // The damaged node stops first, or another one could hand it the leadership of the queue.
    for node in [DAMAGED, 1, 0] {
        deployment.cluster.terminate(node).await;
    }

    let expected = Expected {
        damaged_node: DAMAGED,
        table: Loss { keys: table, first_surviving_offset: table_end },
        jobs: Loss { keys: jobs, first_surviving_offset: JOBS_END },
        spread: Loss { keys: later, first_surviving_offset: table_end },
        open_jobs,
    };
    assert_damaged(&deployment, &expected).await;
    fs::create_dir_all(release_dir(RELEASE)).unwrap();
    fs::write(fixture(engine, "json"), format!("{}\n", json!(expected))).unwrap();
    fs::write(fixture(engine, "tar.zst"), archive(&deployment, None)).unwrap();
}

async fn create_topic(deployment: &Deployment, topic: &str, brokers: [u64; 3]) {
    let cluster = deployment.get("/v1/cluster").await;
    let path = format!("/v3/clusters/{}/topics", cluster["cluster_id"].as_str().unwrap());
    let assignment = json!({ "partition_id": 0, "broker_ids": brokers });
    let request = json!({ "topic_name": topic, "replicas_assignments": [assignment] });
    deployment.call(Method::POST, &path, &request).await;
    let config = json!({
        "retention.ms": "-1", "segment.bytes": "65536", "message.timestamp.type": "LogAppendTime",
    });
    configure(deployment, topic, config).await;
    deployment.cluster.wait_until_in_sync(topic).await;
}

async fn configure(deployment: &Deployment, topic: &str, config: Value) {
    deployment.call(Method::PATCH, &format!("/v1/topics/{topic}/config"), &config).await;
}

async fn describe(deployment: &Deployment, topic: &str) -> Value {
    deployment.get(&format!("/v1/topics/{topic}")).await["partitions"][0].take()
}

async fn append_keys(deployment: &Deployment, topic: &str, keys: impl Iterator<Item = String>) {
    let records = keys.map(|key| json!({ "key": key, "value": value_of(&key) })).collect();
    append(deployment, &format!("{topic}/records?compression=none"), records).await;
}

/// Appends the large records, and then small ones that each get a segment.
async fn append_records(deployment: &Deployment, topic: &str, fillers: u64) {
    for first in (0..RECORDS).step_by(10) {
        append_keys(deployment, topic, (first..first + 10).map(|number| format!("large-{number}")))
            .await;
    }
    configure(deployment, topic, json!({ "segment.ms": "1" })).await;
    for _ in 0..fillers {
        append_keys(deployment, topic, std::iter::once("filler".to_owned())).await;
    }
    configure(deployment, topic, json!({ "segment.ms": null })).await;
}

/// Enables compaction only after the writes, so that one repack reaches the end of the log.
async fn fill_table(deployment: &Deployment, topic: &str) {
    append_records(deployment, topic, FILLERS).await;
    let config = json!({ "cleanup.policy": "compact", "max.compaction.lag.ms": "100" });
    configure(deployment, topic, config).await;
}

/// Extends locks until those commands cause a repack. Returns the offsets of the open jobs.
async fn fill_queue(deployment: &Deployment) -> Vec<u64> {
    append_records(deployment, JOBS, FILLER_JOBS).await;
    let queue = json!({ "topics": [JOBS], "lock_ms": 3_600_000, "locks_max": JOBS_END });
    deployment.call(Method::PUT, QUEUE, &queue).await;
    // Receive all jobs, because an unread one would keep the replica from purging.
    let jobs = receive_jobs(deployment, JOBS_END.try_into().unwrap()).await;
    // Leave every second job open. Adjacent jobs would share one range, which would make the
    // command too small.
    let (open, finished): (Vec<_>, Vec<_>) =
        jobs.into_iter().partition(|job| job["offset"].as_u64().unwrap().is_multiple_of(2));
    let settle = async |action: &str, jobs: &[Value]| {
        let receipts: Vec<&Value> = jobs.iter().map(|job| &job["receipt"]).collect();
        let body = json!({ "receipts": receipts });
        let response = deployment.call(Method::POST, &format!("{QUEUE}/{action}"), &body).await;
        assert_eq!(response["results"], json!(vec!["ok"; jobs.len()]), "{action}");
    };
    settle("ack", &finished).await;
    eventually("the jobs are repacked", async || {
        for _ in 0..20 {
            settle("extend", &open).await;
        }
        stored_log(deployment, 0, JOBS).await?.has_packs.then_some(())
    })
    .await;
    // Release the jobs, because their locks would expire as the fixture ages.
    settle("release", &open).await;
    offsets_of(&open)
}

/// Waits until these nodes have packs from `start` on, and have purged the entries below `end`.
async fn await_packs(deployment: &Deployment, nodes: &[usize], topic: &str, start: u64, end: u64) {
    let is_packed =
        |log: &StoredLog| log.has_packs && log.first_offset == start && log.purged_below >= end;
    for node in nodes {
        eventually(&format!("node {} has repacked {topic}", node + 1), async || {
            stored_log(deployment, *node, topic).await.filter(is_packed)
        })
        .await;
    }
}
