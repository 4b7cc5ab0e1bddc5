//! Corruption in a sealed segment is never served, is reported in health, readiness, metrics and
//! the log, and affects only its own batch. Replicas heal each other.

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

    // The error is retriable until the node has looked for another copy.
    let is_final =
        async || Some(fetch_batch_at(&cluster, 1).await).filter(|response| response.0 != 503);
    let (status, body) = eventually("the loss is confirmed", is_final).await;
    assert_eq!((status, &body["retriable"]), (500, &json!(false)), "{body}");
    let message = body["message"].as_str().unwrap();
    assert!(message.starts_with("t-0: offsets 1 to 1 are damaged"), "{message}");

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
    let at = bytes.windows(marker.len()).position(|window| window == marker.as_bytes()).unwrap();
    bytes[at] ^= 1;
    std::fs::write(&active, &bytes).unwrap();

    cluster.start_node(0);
    eventually("the command line gives the cause", async || {
        let output = run_on_node(&cluster, 0, &["consume", "t", "--no-follow"]).await;
        assert!(!output.status.success(), "{output:?}");
        let stderr = String::from_utf8(output.stderr).unwrap();
        stderr.contains(&format!("ottla topic discard t -p 0 --offset {damaged}")).then_some(())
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
    let intact = (0..RECORDS).filter(|offset| *offset != damaged);
    assert!(stdout.lines().skip(1).map(value).eq(intact.map(|it| json!(padded_value(it)))));
    assert!(std::fs::read(&active).unwrap() == bytes, "the dump modified the segment");
}

/// Overwrites 4 KiB around the start of a record in a node's files. That destroys its frame header,
/// and the end of the record before it.
fn destroy_record(cluster: &Cluster, node: usize, number: u64) {
    let marker = format!("{number}-zzzz");
    let files = std::fs::read_dir(first_segment(cluster, node).parent().unwrap()).unwrap();
    for path in files.map(|file| file.unwrap().path()) {
        let bytes = std::fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(marker.len()).position(|window| window == marker.as_bytes())
        {
            let file = File::options().write(true).open(path).unwrap();
            return file.write_all_at(&[0xff; 4096], at as u64 - 2048).unwrap();
        }
    }
    panic!("node {node} lacks record {number}");
}

/// Restarts three nodes, each with the given records destroyed.
async fn restart_damaged(cluster: &mut Cluster, numbers: [&[u64]; 3]) {
    cluster.wait_until_in_sync("t").await;
    for node in 0..3 {
        cluster.terminate(node).await;
    }
    for (node, numbers) in numbers.into_iter().enumerate() {
        for number in numbers {
            destroy_record(cluster, node, *number);
        }
        cluster.start_node(node);
    }
    cluster.wait_until_healthy().await;
}

async fn assert_all_records(cluster: &Cluster) {
    let log = cluster.read_all(0, "t", 0).await;
    assert!(log.into_iter().eq((0..RECORDS).map(|offset| (offset, padded_value(offset)))));
}

/// Moves the partition to one node, and reads it from there.
async fn assert_complete_alone(cluster: &Cluster, node: usize) {
    let id = cluster.nodes[node].id.to_string();
    ottla_json(cluster, 0, &["partition", "move", "t-0", "--to", &id, "--wait", "--yes"]).await;
    assert_all_records(cluster).await;
}

async fn wait_for_log(cluster: &Cluster, node: usize, text: &str) {
    eventually(text, async || cluster.log_text(node).contains(text).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_replicas_that_cannot_be_opened_heal_each_other() {
    let mut cluster = start_with_records(3).await;
    // The records from 36 on are in the active segment. Only the first node has record 38.
    restart_damaged(&mut cluster, [&[11, 37], &[20, 38], &[20, 29, 39]]).await;
    assert_all_records(&cluster).await;
    assert_complete_alone(&cluster, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scrubbing_finds_unread_damage_and_the_replicas_are_healed_in_place() {
    let mut cluster = start_with_records(3).await;
    cluster.wait_until_in_sync("t").await;
    for node in 0..3 {
        destroy_record(&cluster, node, 13 + 7 * node as u64);
    }
    ottla_json(&cluster, 0, &["config", "set", "scrub-every-ms", "1000"]).await;
    for node in 0..3 {
        let first = 12 + 7 * node;
        let text = format!("the finding was: offsets {first} to {} are damaged", first + 1);
        wait_for_log(&cluster, node, &text).await;
    }
    let metrics = cluster.client.get(cluster.url(0, "/metrics")).send().await.unwrap();
    assert!(metrics.text().await.unwrap().contains("ottla_storage_scrubbed_bytes_total "));
    restart_damaged(&mut cluster, [&[], &[], &[]]).await;
    assert_complete_alone(&cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_without_files_is_healed_from_two_damaged_ones() {
    let mut cluster = start_with_records(3).await;
    restart_damaged(&mut cluster, [&[11], &[20], &[]]).await;
    cluster.kill(2);
    std::fs::remove_dir_all(first_segment(&cluster, 2).parent().unwrap()).unwrap();
    cluster.start_node(2);
    wait_for_log(&cluster, 2, "t-0 was healed on node 3").await;
    cluster.wait_until_healthy().await;
    assert_complete_alone(&cluster, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_keeps_the_intact_replicas_until_the_remaining_one_is_healed() {
    let mut cluster = start_with_records(3).await;
    ottla_json(&cluster, 0, &["config", "set", "repair-after-ms", "0"]).await;
    restart_damaged(&mut cluster, [&[], &[20], &[]]).await;
    ottla_json(&cluster, 0, &["partition", "move", "t-0", "--to", "2", "--yes"]).await;
    wait_for_log(&cluster, 1, "t-0: offsets 19 to 20 are damaged, and node ").await;
    let health = cluster.get(0, "/v1/cluster/health").await.unwrap();
    assert!(health["broken"][0].as_str().unwrap().ends_with("but healing is off"), "{health}");

    ottla_json(&cluster, 0, &["config", "set", "repair-after-ms", "900000"]).await;
    assert_complete_alone(&cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_whose_damaged_entries_the_others_have_purged_is_rebuilt_without_delay() {
    let mut cluster = start_with_records(3).await;
    cluster.wait_until_in_sync("t").await;
    let old = [0, 1].map(|node| first_segment(&cluster, node).parent().unwrap().to_owned());
    cluster.terminate(2).await;
    destroy_record(&cluster, 2, 38);
    ottla_json(&cluster, 0, &["topic", "trim", "t", "-p", "0", "--before", "40", "--yes"]).await;
    assert_eq!(try_produce_number(&cluster, RECORDS).await, 200);
    eventually("the other replicas have purged the records", async || {
        old.iter().all(|dir| std::fs::read_dir(dir).unwrap().count() == 1).then_some(())
    })
    .await;

    cluster.start_node(2);
    wait_for_log(&cluster, 2, "t-0 cannot be opened").await;
    cluster.wait_until_healthy().await;
    ottla_json(&cluster, 0, &["partition", "move", "t-0", "--to", "3", "--wait", "--yes"]).await;
    let (_, body) = fetch_batch_at(&cluster, RECORDS).await;
    assert_eq!(body["records"][0]["value"], padded_value(RECORDS));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_survives_the_damage_that_it_reads_for_a_lagging_follower() {
    let options = Options::three("segment").with_flag("--segment-bytes", SEGMENT_BYTES);
    let mut cluster = Cluster::start(options).await;
    ottla_json(&cluster, 0, &["topic", "create", "t", "--partitions", "1"]).await;
    cluster.terminate(2).await;
    for number in 0..RECORDS {
        assert_eq!(try_produce_number(&cluster, number).await, 200);
    }
    for (node, number) in [(0, 11), (1, 20)] {
        cluster.terminate(node).await;
        destroy_record(&cluster, node, number);
    }
    for node in 0..3 {
        cluster.start_node(node);
    }
    cluster.wait_until_healthy().await;
    assert_complete_alone(&cluster, 2).await;
    assert!((0..3).all(|node| !cluster.log_text(node).contains("t-0 stopped")));
}
