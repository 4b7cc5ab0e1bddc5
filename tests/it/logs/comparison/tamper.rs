//! Makes replicas differ by editing the files of a stopped node, with valid checksums.

use crate::harness::cli::{ottla_json, run_at};
use crate::harness::{Cluster, Options, eventually};
use protocol::batch::RecordBatch;
use serde_json::{Value, json};
use std::ops::Range;
use std::sync::Arc;
use storage::disk::RealDisk;
use storage::{EngineKind, Log, Store, StoreOptions, StoredEntry};

/// The number of records in a topic, each with its own key.
pub const RECORDS: u64 = 100;
const SEGMENT_BYTES: u64 = 65_536;

/// Returns the options of three nodes that compare in the background only if `scrub_ms` is not 0.
pub fn options(engine: &'static str, scrub_ms: u64) -> Options {
    Options::three(engine)
        .with_flag("--segment-bytes", SEGMENT_BYTES)
        .with_flag("--retention-check-ms", 200)
        .with_flag("--scrub-every-ms", scrub_ms)
}

pub async fn run(cluster: &Cluster, line: &str) -> Value {
    ottla_json(cluster, 0, &line.split(' ').collect::<Vec<_>>()).await
}

/// Creates a topic of several segments, whose preferred leader is node 3.
pub async fn create_filled(cluster: &Cluster, topic: &str) {
    cluster.create_topic(topic, 1, json!({})).await;
    let path = format!("POST /v1/topics/{topic}/partitions/0/records?compression=none");
    for first in (0..RECORDS).step_by(10) {
        let record = |key: u64| json!({ "key": key.to_string(), "value": "v".repeat(10_000) });
        let body = json!({ "records": (first..first + 10).map(record).collect::<Vec<_>>() });
        eventually("the batch is appended", async || {
            let request = cluster.http(0).line(&path, &body).header("idempotency-key", first);
            request.send().await.ok()?.error_for_status().ok()
        })
        .await;
    }
    run(cluster, &format!("partition move {topic}-0 --to 3,1,2")).await;
    await_agreement(cluster).await;
}

pub async fn await_agreement(cluster: &Cluster) {
    eventually("the replicas agree", async || {
        let (code, text) = compare(cluster, "").await;
        assert_ne!(code, 7, "{text}");
        (code == 0).then_some(())
    })
    .await;
}

/// Returns the exit code and all output of `ottla cluster compare`.
pub async fn compare(cluster: &Cluster, args: &str) -> (i32, String) {
    let args: Vec<&str> =
        ["cluster", "compare"].into_iter().chain(args.split_whitespace()).collect();
    let output = run_at(&cluster.nodes[0].http, &args).await;
    (
        output.status.code().unwrap(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

/// Waits until health lists a topic's replicas as differing, and returns that entry.
pub async fn await_difference(cluster: &Cluster, topic: &str) -> Value {
    eventually(&format!("health names {topic}"), async || {
        let health = cluster.get(0, "/v1/cluster/health").await?;
        let entry = health["differing"]
            .as_array()?
            .iter()
            .find(|entry| entry["log"] == format!("{topic}-0"))?;
        assert!(health["problems"].as_array()?.iter().any(|it| it["kind"] == "replicas_differ"));
        Some(entry.clone())
    })
    .await
}

/// Waits until node 3 leads, or until another node does, and returns the offsets that a reader
/// gets.
pub async fn offsets_under_leader(cluster: &Cluster, topic: &str, is_third: bool) -> Vec<u64> {
    eventually("the leadership moves", async || {
        ((cluster.leader(topic, 0).await == 2) == is_third).then_some(())
    })
    .await;
    cluster.read_all(0, topic, 0).await.into_iter().map(|(offset, _)| offset).collect()
}

pub async fn remove_records(cluster: &Cluster, node: usize, topic: &str, offsets: Range<i64>) {
    edit_batches(cluster, node, topic, |batch| {
        batch.retain(1 << 20, |it| !offsets.contains(&it.offset)).unwrap()
    })
    .await;
}

/// Opens the log of a topic's only partition on a stopped node.
pub async fn open_log(cluster: &Cluster, node: usize, topic: &str) -> (Store, Log) {
    let dir = cluster.nodes[node].data.clone();
    let engine = cluster.options.engine;
    let view = run(cluster, &format!("inspect --data {} --engine {engine}", dir.display())).await;
    let listed =
        view["logs"].as_array().unwrap().iter().find(|entry| entry["log"] == format!("{topic}-0"));
    let store = Store::open(StoreOptions {
        dir,
        engine: if engine == "sled" { EngineKind::Sled } else { EngineKind::Segment },
        disk: Arc::new(RealDisk),
        segment_bytes: SEGMENT_BYTES,
        tail_cache_bytes: 1 << 20,
    })
    .unwrap();
    let group =
        store.groups().unwrap().into_iter().find(|group| listed.unwrap()["group"] == group.get());
    let log = store.log(group.unwrap()).unwrap();
    (store, log)
}

/// Edits the batches of a replica, and makes it derive its state from them at the next start.
pub async fn edit_batches(
    cluster: &Cluster,
    node: usize,
    topic: &str,
    edit: impl Fn(RecordBatch) -> Option<RecordBatch>,
) {
    let (store, log) = open_log(cluster, node, topic).await;
    log.seal().unwrap();
    log.sync().unwrap();
    let mut edit = |entry: &StoredEntry| {
        Ok(edit(RecordBatch::stored(entry.payload.clone()).unwrap()).map(RecordBatch::into_bytes))
    };
    for end in log.sealed_ends() {
        log.rewrite(end.marker.position.index, &mut edit).unwrap();
        log.drop_checkpoint(end.marker.position.index).unwrap();
    }
    drop(log);
    store.close().unwrap();
}
