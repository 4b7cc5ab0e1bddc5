//! Corruption in a sealed segment is never served, is reported in health, readiness, metrics and
//! the log, and affects only that segment. Corruption in the active segment stops the replica.

use crate::harness::cli::{ottla_json, run_on_node};
use crate::harness::{Cluster, Options, eventually};
use serde_json::{Value, json};
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

const SEGMENT_BYTES: u64 = 65_536;
const RECORDS: u64 = 40;
const VALUE_BYTES: usize = 10_000;

async fn start_with_records(nodes: usize) -> Cluster {
    let options = Options { nodes, ..Options::three("segment") };
    let cluster = Cluster::start(options.with_flag("--segment-bytes", SEGMENT_BYTES)).await;
    let settings = json!({"partitions": 1, "replication_factor": nodes});
    let topic = cluster.client.put(cluster.url(0, "/v1/topics/t")).json(&settings);
    assert_eq!(topic.send().await.unwrap().status(), 201);
    for number in 0..RECORDS {
        assert_eq!(try_produce_number(&cluster, number).await, 200);
    }
    cluster
}

fn padded_value(number: u64) -> String {
    format!("{number}-{}", "z".repeat(VALUE_BYTES))
}

async fn try_produce_number(cluster: &Cluster, number: u64) -> u16 {
    let url = cluster.url(0, "/v1/topics/t/partitions/0/records");
    let record = json!({"records": [{"value": padded_value(number)}]});
    cluster.client.post(url).json(&record).send().await.unwrap().status().as_u16()
}

/// Returns the path of the topic's first segment file on a node.
fn first_segment(cluster: &Cluster, node: usize) -> PathBuf {
    let groups = std::fs::read_dir(cluster.nodes[node].data.join("segments")).unwrap();
    let candidates = groups.map(|group| group.unwrap().path().join(format!("{:020}.log", 0)));
    let holds_records = |path: &PathBuf| {
        std::fs::read(path).is_ok_and(|bytes| bytes.windows(9).any(|bytes| bytes == b"0-zzzzzzz"))
    };
    candidates.into_iter().find(holds_records).expect("the log is on the disk")
}

fn corrupt_first_segment(cluster: &Cluster, node: usize) {
    let file = File::options().write(true).open(first_segment(cluster, node)).unwrap();
    file.write_all_at(&[0xff; 8], 20_000).unwrap();
}

async fn fetch_batch_at(cluster: &Cluster, offset: u64) -> (u16, Value) {
    let path = format!("/v1/topics/t/partitions/0/records?offset={offset}&max_bytes=1");
    let response = cluster.client.get(cluster.url(0, &path)).send().await.unwrap();
    (response.status().as_u16(), response.json().await.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn corruption_in_a_sole_replica_fails_reads_permanently_and_is_reported() {
    let mut cluster = start_with_records(1).await;
    cluster.terminate(0).await;
    corrupt_first_segment(&cluster, 0);
    cluster.start_node(0);
    cluster.wait_until_healthy().await;

    let (status, body) = fetch_batch_at(&cluster, 1).await;
    assert_eq!((status, &body["retriable"]), (500, &json!(false)), "{body}");
    let message = body["message"].as_str().unwrap();
    assert!(message.starts_with("t-0: ") && message.contains("crc"), "{message}");

    let health = cluster.get(0, "/v1/cluster/health").await.unwrap();
    let reason = health["broken"][0].as_str().unwrap();
    assert!(
        reason.starts_with("t-0 on node 1: ") && reason.contains(".log: frame at byte"),
        "{health}"
    );
    let ready = cluster.client.get(cluster.url(0, "/readyz")).send().await.unwrap();
    assert_eq!(ready.status(), 503);
    assert!(ready.text().await.unwrap().contains("t-0 is damaged on this node"));
    let metrics = cluster.client.get(cluster.url(0, "/metrics")).send().await.unwrap();
    let metrics = metrics.text().await.unwrap();
    for line in ["ottla_storage_damaged_logs 1\n", "ottla_storage_errors_total{kind=\"damaged\"}"] {
        assert!(metrics.contains(line), "no {line} in {metrics}");
    }
    assert!(cluster.log_text(0).contains("crc"), "the log reports the corruption");

    // The node still serves intact segments and accepts new records.
    let (status, body) = fetch_batch_at(&cluster, RECORDS - 1).await;
    assert_eq!((status, &body["records"][0]["value"]), (200, &json!(padded_value(RECORDS - 1))));
    assert_eq!(try_produce_number(&cluster, RECORDS).await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sole_replica_that_cannot_be_opened_is_explained_and_can_be_dumped() {
    let mut cluster = start_with_records(1).await;
    // The restart empties the journal, which would repair the segment.
    cluster.terminate(0).await;
    cluster.start_node(0);
    cluster.wait_until_healthy().await;
    cluster.terminate(0).await;
    let damaged = RECORDS - 2;
    let marker = format!("{damaged}-zzzz");
    let files = std::fs::read_dir(first_segment(&cluster, 0).parent().unwrap()).unwrap();
    let active = files.map(|file| file.unwrap().path()).max().unwrap();
    let mut bytes = std::fs::read(&active).unwrap();
    let at = bytes.windows(marker.len()).position(|it| it == marker.as_bytes()).unwrap();
    bytes[at] ^= 1;
    std::fs::write(&active, &bytes).unwrap();

    cluster.start_node(0);
    eventually("the command line gives the cause", async || {
        let output = run_on_node(&cluster, 0, &["consume", "t", "--no-follow"]).await;
        assert!(!output.status.success(), "{output:?}");
        let stderr = String::from_utf8(output.stderr).unwrap();
        stderr.contains("its only replica cannot be opened").then_some(())
    })
    .await;

    let data = cluster.nodes[0].data.to_str().unwrap();
    let dump = ["log", "dump", "--data", data, "--log", "t-0", "--records"];
    let output = run_on_node(&cluster, 0, &dump).await;
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains(&format!("offsets {damaged} to {damaged} are missing")), "{stderr}");
    let value = |line| serde_json::from_str::<Value>(line).unwrap()["value"].clone();
    let stdout = String::from_utf8(output.stdout).unwrap();
    // The first line describes the log.
    let intact = (0..RECORDS).filter(|it| *it != damaged);
    assert!(stdout.lines().skip(1).map(value).eq(intact.map(|it| json!(padded_value(it)))));
    assert!(std::fs::read(&active).unwrap() == bytes, "the dump modified the segment");
}

#[tokio::test(flavor = "multi_thread")]
async fn another_replica_serves_reads_until_the_corrupt_leader_is_rebuilt() {
    let mut cluster = start_with_records(3).await;
    let leader = cluster.leader("t", 0).await;
    for node in 0..3 {
        cluster.terminate(node).await;
    }
    corrupt_first_segment(&cluster, leader);
    for node in 0..3 {
        cluster.start_node(node);
    }
    cluster.wait_until_healthy().await;
    // The damaged replica may not be read until leadership returns to it as the preferred leader.
    eventually("the damaged replica is found and stopped", async || {
        let (status, body) = fetch_batch_at(&cluster, 1).await;
        assert!(status == 200 || body["retriable"] == true, "{status}: {body}");
        let health = cluster.get(0, "/v1/cluster/health").await?;
        let prefix = format!("t-0 on node {}: ", leader + 1);
        health["broken"]
            .as_array()?
            .iter()
            .any(|reason| reason.as_str().unwrap().starts_with(&prefix))
            .then_some(())
    })
    .await;
    let log = cluster.read_all(0, "t", 0).await;
    assert_eq!(log.len() as u64, RECORDS);
    assert!(log.iter().all(|(offset, actual)| *actual == padded_value(*offset)));
    let produced = eventually("the other replicas accept records", async || {
        Some(try_produce_number(&cluster, RECORDS).await).filter(|status| *status == 200)
    });
    produced.await;

    ottla_json(&cluster, 0, &["config", "set", "repair-after-ms", "1000"]).await;
    cluster.wait_until_healthy().await;
    let rebuilt = cluster.nodes[leader].id.to_string();
    ottla_json(&cluster, 0, &["partition", "move", "t-0", "--to", &rebuilt, "--wait"]).await;
    assert!(cluster.read_all(0, "t", 0).await.starts_with(&log), "the replica was fully rebuilt");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_whose_damage_keeps_raft_from_starting_is_rebuilt() {
    let mut cluster = start_with_records(3).await;
    cluster.wait_until_in_sync("t").await;
    ottla_json(&cluster, 0, &["config", "set", "repair-after-ms", "5000"]).await;
    // openraft reads the first entry at startup, which scans the frame headers of its segment.
    cluster.terminate(2).await;
    let file = File::options().write(true).open(first_segment(&cluster, 2)).unwrap();
    file.write_all_at(&vec![0xff; 3 * VALUE_BYTES], 20_000).unwrap();
    cluster.start_node(2);
    eventually("the replica fails to start", async || {
        cluster.log_text(2).contains("t-0 cannot be opened").then_some(())
    })
    .await;
    cluster.wait_until_healthy().await;
    ottla_json(&cluster, 0, &["partition", "move", "t-0", "--to", "3", "--wait"]).await;
    assert_eq!(cluster.read_all(0, "t", 0).await.len() as u64, RECORDS);
}

/// Corrupts the log of each node in `damaged` while it is stopped, then shortens the scrub interval
/// and the repair delay.
async fn damage_and_scrub(cluster: &mut Cluster, damaged: &[usize]) {
    for node in damaged {
        cluster.terminate(*node).await;
        corrupt_first_segment(cluster, *node);
        cluster.start_node(*node);
        cluster.wait_until_healthy().await;
    }
    ottla_json(cluster, 0, &["config", "set", "scrub-every-ms", "1000"]).await;
    eventually("every damaged replica is found", async || {
        let health = cluster.get(0, "/v1/cluster/health").await?;
        (health["broken"].as_array()?.len() == damaged.len()).then_some(())
    })
    .await;
    ottla_json(cluster, 0, &["config", "set", "repair-after-ms", "1000"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scrubbing_finds_unread_corruption_and_the_replica_is_rebuilt() {
    let mut cluster = start_with_records(3).await;
    let follower = (cluster.leader("t", 0).await + 1) % 3;
    damage_and_scrub(&mut cluster, &[follower]).await;
    let metrics = cluster.client.get(cluster.url(follower, "/metrics")).send().await.unwrap();
    assert!(metrics.text().await.unwrap().contains("ottla_storage_scrubbed_bytes_total "));

    cluster.wait_until_healthy().await;
    let rebuilt = cluster.nodes[follower].id.to_string();
    ottla_json(&cluster, 0, &["partition", "move", "t-0", "--to", &rebuilt, "--wait"]).await;
    let log = cluster.read_all(0, "t", 0).await;
    assert!(log.into_iter().eq((0..RECORDS).map(|offset| (offset, padded_value(offset)))));
}

#[tokio::test(flavor = "multi_thread")]
async fn two_corrupt_replicas_keep_running_until_the_partition_moves_to_the_third() {
    let mut cluster = start_with_records(3).await;
    let leader = cluster.leader("t", 0).await;
    damage_and_scrub(&mut cluster, &[(leader + 1) % 3, (leader + 2) % 3]).await;
    let message = "t-0 is damaged on this node and is not replaced: another of its replicas";
    eventually("both nodes log that their replica is not replaced", async || {
        (1..3).all(|other| cluster.log_text((leader + other) % 3).contains(message)).then_some(())
    })
    .await;

    let intact = cluster.nodes[leader].id.to_string();
    ottla_json(&cluster, 0, &["partition", "move", "t-0", "--to", &intact, "--wait"]).await;
    cluster.wait_until_healthy().await;
    assert_eq!(cluster.read_all(0, "t", 0).await.len() as u64, RECORDS);
}
