//! Power cuts after which one of three nodes is missing. They show that no entry is given up while
//! that node may have it, and count the partitions that need an operator.

use super::nodes::{Nodes, engine_of};
use crate::matrix::case::{Engine, Stop};
use crate::matrix::files;
use crate::matrix::model::{PARTITION, TOPIC, read_records};
use crate::matrix::stage::{Stage, until};
use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use simulation::{Coverage, Run, Summary};
use std::cell::RefCell;
use std::time::Duration;
use tokio::time::sleep;

const PARTITIONS: u64 = 4;
/// The writers of each partition, which keep its disks busy.
const WRITERS: u64 = 2;
/// Much longer than any timer of an election.
const ABSENCE: Duration = Duration::from_mins(2);

/// Runs `damaged`, or else a power cut during writes of `mode` bytes.
pub async fn simulate(run: Run, mode: &str) -> Summary {
    assert!(engine_of(&run) == Engine::Segment, "sled has no sync records; pass --engine segment");
    let mut nodes = Nodes::of(3, Engine::Segment, false, &run).await;
    let rng = &mut StdRng::seed_from_u64(run.seed);
    let partitions = if mode == "damaged" { 1 } else { PARTITIONS };
    nodes.poll("/v1/cluster/health", |it| it["healthy"] == true).await;
    let config = json!({ "segment.bytes": (64 << 20).to_string() });
    let topic = json!({ "partitions": partitions, "replication_factor": 3, "config": config });
    nodes.call(&format!("PUT {TOPIC}"), topic).await;
    nodes.poll("/v1/cluster/health", |it| it["healthy"] == true).await;
    let waiting = match mode.parse() {
        Ok(bytes) => interrupt_writes(&mut nodes, bytes, rng).await,
        Err(_) => damage_last_write(&mut nodes, rng).await,
    };
    let figures = vec![("partitions", partitions), ("need an operator", waiting)];
    Summary { nodes: 3, figures, coverage: Coverage::default() }
}

fn random_record(bytes: usize, rng: &mut StdRng) -> Value {
    let value: String = (0..bytes).map(|_| char::from(rng.random_range(b'a'..=b'z'))).collect();
    json!({ "records": [{ "value": value }] })
}

async fn leaderless(nodes: &Nodes) -> u64 {
    let topic = nodes.call(&format!("GET {TOPIC}"), Value::Null).await;
    let partitions = topic["partitions"].as_array().unwrap().iter();
    partitions.filter(|it| it["leader"].is_null()).count() as u64
}

/// Damages the last acknowledged write on node 2. Node 1 never had it, and node 3 returns late.
async fn damage_last_write(nodes: &mut Nodes, rng: &mut StdRng) -> u64 {
    nodes.stop(1, Stop::Kill).await;
    let (line, body) =
        (format!("POST {PARTITION}/records?compression=none"), random_record(400_000, rng));
    until(Nodes::TIMEOUT, "writes fail", async || nodes.send(3, &line, Some("key"), &body).await)
        .await;
    let stop = if rng.random() { Stop::Kill } else { Stop::PowerCut };
    for node in [2, 3] {
        nodes.stop(node, stop).await;
    }
    let (disk, dir) = nodes.disk(2);
    let segment = files::segments(disk, &dir.join("segments/1")).pop().unwrap();
    let frame = segment.frames.last().unwrap();
    let at = rng.random_range(frame.payload.clone());
    match rng.random_range(0..3) {
        0 => files::write(disk, &segment.path, at, &[segment.bytes[at] ^ 1]),
        1 => files::write(disk, &segment.path, at, &[0; 16 << 10]),
        _ => files::write(disk, &segment.path, frame.header.start, &[0; 4096]),
    }
    for _ in 0..2 {
        nodes.start(&[1, 2]).await;
        sleep(ABSENCE).await;
        assert!(leaderless(nodes).await == 1, "data is lost silently: the partition has a leader");
        let diagnosis = nodes.call("GET /v1/cluster/diagnosis?log=t-0", Value::Null).await;
        let waits_for = diagnosis["next"]["waits_for"].as_str().unwrap();
        assert!(waits_for.ends_with('3') && diagnosis["next"]["loses"].is_string(), "{diagnosis}");
        nodes.stop(2, Stop::Kill).await;
    }
    nodes.start(&[2, 3]).await;
    nodes.poll("/v1/cluster/health", |it| it["healthy"] == true).await;
    let found =
        until(Nodes::TIMEOUT, "reads fail", async || read_records(nodes, "committed").await).await;
    assert!(found.values().eq([&body["records"][0]["value"]]), "data is lost silently");
    0
}

/// Cuts the power of all nodes in the middle of a disk operation, and starts only two of them.
/// Returns the number of partitions that then elect no leader.
async fn interrupt_writes(nodes: &mut Nodes, bytes: usize, rng: &mut StdRng) -> u64 {
    let body = random_record(bytes, rng);
    let acknowledged = RefCell::new(vec![0; PARTITIONS.try_into().unwrap()]);
    let write = async |writer: u64| {
        let partition = writer % PARTITIONS;
        let line = format!("POST {TOPIC}/partitions/{partition}/records?compression=none");
        while let Ok(receipt) = nodes.send(writer % 3 + 1, &line, None, &body).await {
            let end = &mut acknowledged.borrow_mut()[usize::try_from(partition).unwrap()];
            *end = (receipt["offsets"][0]["offset"].as_u64().unwrap() + 1).max(*end);
        }
        std::future::pending::<()>().await;
    };
    let cut = async {
        sleep(Duration::from_millis(rng.random_range(100..300))).await;
        nodes.stop_disks_midway(rng).await;
    };
    tokio::select! {
        _ = join_all((0..PARTITIONS * WRITERS).map(write)) => {}
        () = cut => {}
    }
    for node in 1..=3 {
        nodes.stop(node, Stop::PowerCut).await;
    }
    nodes.start(&[1, 2]).await;
    sleep(ABSENCE).await;
    let waiting = leaderless(nodes).await;
    if waiting > 0 {
        let cluster = nodes.call("GET /v1/cluster", Value::Null).await;
        let body = json!({ "lost": [3], "cluster_id": cluster["cluster_id"] });
        let report = nodes.call("POST /v1/cluster/recovery", body).await;
        assert!(report["blocked"].as_array().is_none_or(Vec::is_empty), "{report}");
    }
    // Nothing is damaged, so the two nodes have every acknowledged record.
    nodes
        .poll(TOPIC, |topic| {
            let ends = topic["partitions"]
                .as_array()
                .unwrap()
                .iter()
                .map(|partition| partition["high_watermark"].as_u64());
            ends.zip(acknowledged.borrow().iter())
                .all(|(end, acknowledged)| end >= Some(*acknowledged))
        })
        .await;
    waiting
}
