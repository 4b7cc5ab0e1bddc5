//! Backups and mirrors copy records to another cluster, and preserve their offsets, timestamps,
//! keys and headers.

use crate::harness::cli::{code_and_stderr, expect_success, ottla, output_of};
use crate::harness::{Cluster, Options, eventually};
use reqwest::StatusCode;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// The maximum size of a fetch response when topics are read for comparison.
const PAGE_BYTES: u64 = 4 << 20;

fn json_command(cluster: &Cluster, args: &[&str]) -> Command {
    let mut command = ottla();
    let servers: Vec<&str> = cluster.nodes.iter().map(|node| node.http.as_str()).collect();
    command.args(["--server", &servers.join(","), "--format", "json"]).args(args);
    command
}

async fn run_on_cluster(cluster: &Cluster, args: &[&str]) -> Output {
    output_of(json_command(cluster, args)).await
}

/// Runs a command that must succeed, and returns its last output line as JSON.
async fn last_json_line(cluster: &Cluster, args: &[&str]) -> Value {
    let text = expect_success(args, run_on_cluster(cluster, args).await);
    text.lines().last().map_or(Value::Null, |line| serde_json::from_str(line).unwrap())
}

/// Runs a command that is expected to fail, and returns its exit code and standard error.
async fn run_rejected(cluster: &Cluster, args: &[&str]) -> (i32, String) {
    let output = run_on_cluster(cluster, args).await;
    code_and_stderr(output)
}

async fn produce_padded(cluster: &Cluster, topic: &str, numbers: std::ops::Range<u32>) {
    let record = |number: u32| {
        let value = format!("{number} {}", "x".repeat(1000));
        json!({ "key": (number % 50).to_string(), "value": value, "headers": [{"name": "at", "value": number.to_string()}] })
    };
    for chunk in numbers.collect::<Vec<_>>().chunks(200) {
        let records: Vec<Value> = chunk.iter().copied().map(record).collect();
        let path = format!("/v1/topics/{topic}/records?compression=lz4");
        let response = cluster.client.post(cluster.url(0, &path));
        let response = response.json(&json!({ "records": records })).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::OK, "{}", response.text().await.unwrap());
    }
}

/// Returns the log start offset, the high watermark and all records of a partition.
async fn read_partition(cluster: &Cluster, topic: &str, partition: u32) -> (u64, u64, Vec<Value>) {
    let mut records = Vec::new();
    let mut next = "earliest".to_owned();
    loop {
        let path = format!(
            "/v1/topics/{topic}/partitions/{partition}/records?offset={next}&max_bytes={PAGE_BYTES}&read=linearizable"
        );
        let page = eventually("a page is read", async || {
            let node = (0..cluster.nodes.len()).find(|node| cluster.is_running(*node))?;
            cluster.get(node, &path).await
        })
        .await;
        records.extend(page["records"].as_array().unwrap().iter().cloned());
        let number = |name: &str| page[name].as_u64().unwrap();
        if number("next_offset") >= number("high_watermark") {
            return (number("log_start_offset"), number("high_watermark"), records);
        }
        next = number("next_offset").to_string();
    }
}

async fn assert_same(source: &Cluster, target: &Cluster, topic: &str, partitions: u32) {
    for partition in 0..partitions {
        let original = read_partition(source, topic, partition).await;
        let copy = read_partition(target, topic, partition).await;
        assert_eq!((original.0, original.1), (copy.0, copy.1), "{topic}-{partition}: offset range");
        assert!(original.2 == copy.2, "{topic}-{partition}: {} records", original.2.len());
    }
}

async fn commit_orders_offset(cluster: &Cluster, group: &str, offset: u64) {
    let committed = json!({ "offsets": [{ "topic": "orders", "partition": 0, "offset": offset }] });
    let path = format!("/v1/groups/{group}/offsets");
    let commit = cluster.client.put(cluster.url(0, &path)).json(&committed);
    assert!(commit.send().await.unwrap().status().is_success());
}

async fn orders_offset(cluster: &Cluster, group: &str) -> Value {
    let path = format!("/v1/groups/{group}/offsets?partitions=orders:0");
    cluster.get(0, &path).await.unwrap()["offsets"][0]["offset"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_preserves_offsets_even_if_a_broker_is_killed() {
    let source = Cluster::start(Options::with_nodes(1)).await;
    let mut target = Cluster::start(Options::with_nodes(3)).await;
    last_json_line(&source, &["topic", "create", "orders", "-p", "2"]).await;
    produce_padded(&source, "orders", 0..4000).await;
    last_json_line(&source, &["topic", "trim", "orders", "-p", "0", "--before", "300", "--yes"])
        .await;
    commit_orders_offset(&source, "billing", 500).await;
    let dir = tempfile::tempdir().unwrap();
    let location = dir.path().join("backups");
    let location = location.to_str().unwrap();
    let first = last_json_line(&source, &["backup", "create", location]).await;
    produce_padded(&source, "orders", 4000..5000).await;
    eventually("the second snapshot has a new name", async || {
        let second = last_json_line(&source, &["backup", "create", location]).await;
        let total = second["bytes"].as_u64()?;
        let written = second["bytes_written"].as_u64()?;
        assert!(written < total / 2, "only new data is written: {second}");
        (second["snapshot"] != first["snapshot"]).then_some(())
    })
    .await;
    let listed = last_json_line(&source, &["backup", "list", location]).await;
    assert!(listed.as_array().unwrap().len() >= 2, "{listed}");
    assert!(
        last_json_line(&source, &["backup", "verify", location]).await["records"].as_u64().unwrap()
            >= 4700
    );
    // Simulate the accidental deletion of a backup file.
    std::fs::remove_file(any_record_file(Path::new(location))).unwrap();
    assert_eq!(run_rejected(&source, &["backup", "verify", location]).await.0, 3);
    last_json_line(&source, &["backup", "create", location]).await;
    assert!(
        last_json_line(&source, &["backup", "verify", location]).await["records"].as_u64().unwrap()
            >= 4700
    );

    let dry_run = ["backup", "restore", location, "--dry-run"];
    assert!(last_json_line(&target, &dry_run).await["bytes_max"].as_u64().unwrap() > 0);

    let mut restore = json_command(&target, &["backup", "restore", location]);
    let restore = restore.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    eventually("the restore is in progress", async || {
        let view = target.get(0, "/v1/topics/orders").await?;
        view["partitions"][0]["high_watermark"].as_u64().filter(|end| *end > 300).map(drop)
    })
    .await;
    target.kill(2);
    let output = tokio::task::spawn_blocking(|| restore.wait_with_output().unwrap()).await.unwrap();
    // The restore may have failed because of the killed broker. A second run resumes where the
    // first stopped.
    if !output.status.success() {
        target.start_node(2);
        target.wait_until_healthy().await;
        last_json_line(&target, &["backup", "restore", location]).await;
    }
    assert_same(&source, &target, "orders", 2).await;
    assert_eq!(orders_offset(&target, "billing").await, 500);
    let repeated = last_json_line(&target, &["backup", "restore", location]).await;
    assert_eq!(repeated["records"], 0, "{repeated}");
    assert_eq!(last_json_line(&target, &dry_run).await["bytes_max"], 0, "nothing would be written");

    produce_padded(&target, "orders", 0..10).await;
    let (code, stderr) = run_rejected(&target, &["backup", "restore", location]).await;
    assert!(code == 5 && stderr.contains("does not match its source"), "{code}: {stderr}");
    corrupt_record_files(&Path::new(location).join("records"));
    let (code, stderr) = run_rejected(&source, &["backup", "verify", location]).await;
    assert!(code == 74 && stderr.contains("is damaged"), "{code}: {stderr}");
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_and_mirror_preserve_offsets_of_a_fully_trimmed_partition() {
    let source = Cluster::start(Options::with_nodes(1)).await;
    let target = Cluster::start(Options::with_nodes(1)).await;
    last_json_line(&source, &["topic", "create", "orders"]).await;
    produce_padded(&source, "orders", 0..100).await;
    last_json_line(&source, &["topic", "trim", "orders", "-p", "0", "--before", "latest", "--yes"])
        .await;
    let dir = tempfile::tempdir().unwrap();
    let location = dir.path().to_str().unwrap();
    last_json_line(&source, &["backup", "create", location]).await;
    eventually("only the newest backup is kept", async || {
        let created = last_json_line(&source, &["backup", "create", location, "--keep", "1"]).await;
        let backups = last_json_line(&source, &["backup", "list", location]).await;
        assert_eq!(backups.as_array().unwrap().len(), 1, "{backups}");
        (!created["removed"].as_array()?.is_empty()).then_some(())
    })
    .await;
    last_json_line(&target, &["backup", "restore", location]).await;
    assert_eq!(read_partition(&target, "orders", 0).await, (100, 100, Vec::new()));
    let from = source.nodes[0].http.clone();
    produce_padded(&source, "orders", 100..150).await;
    last_json_line(&target, &["mirror", "--from", &from, "--once"]).await;
    assert_same(&source, &target, "orders", 1).await;
}

/// Returns the path of one record file in the backup at `location`.
fn any_record_file(location: &Path) -> PathBuf {
    let mut path = location.join("records");
    while path.is_dir() {
        path = std::fs::read_dir(&path).unwrap().next().unwrap().unwrap().path();
    }
    path
}

/// Corrupts every file below `path`, because some belong only to older backups, which `verify` does
/// not read.
fn corrupt_record_files(path: &Path) {
    if path.is_dir() {
        for entry in std::fs::read_dir(path).unwrap() {
            corrupt_record_files(&entry.unwrap().path());
        }
        return;
    }
    let mut bytes = std::fs::read(path).unwrap();
    bytes[100] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_follows_topics_records_and_groups() {
    let source = Cluster::start(Options::with_nodes(1)).await;
    let target = Cluster::start(Options::with_nodes(1)).await;
    let from = source.nodes[0].http.clone();
    last_json_line(&source, &["topic", "create", "orders", "-p", "2"]).await;
    last_json_line(&source, &["topic", "create", "private"]).await;
    produce_padded(&source, "orders", 0..1000).await;
    commit_orders_offset(&source, "billing", 40).await;
    let mirror = ["mirror", "--from", &from, "--topics", "ord.*", "--once"];
    last_json_line(&target, &mirror).await;
    assert_same(&source, &target, "orders", 2).await;
    assert_eq!(orders_offset(&target, "billing").await, 40);
    assert_eq!(target.get(0, "/v1/topics/private").await, None);
    let mut mirror_process = json_command(&target, &mirror[..5]);
    let mut mirror_process =
        mirror_process.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    produce_padded(&source, "orders", 1000..1500).await;
    eventually("new records are mirrored", async || {
        let mut ends = [0, 0];
        for (end, cluster) in ends.iter_mut().zip([&source, &target]) {
            let view = cluster.get(0, "/v1/topics/orders").await?;
            let partitions = view["partitions"].as_array()?;
            *end = partitions.iter().filter_map(|it| it["high_watermark"].as_u64()).sum();
        }
        (ends[0] == ends[1] && ends[0] == 1500).then_some(())
    })
    .await;
    mirror_process.kill().unwrap();
    mirror_process.wait().unwrap();
    assert_same(&source, &target, "orders", 2).await;
    let (code, stderr) = run_rejected(&source, &mirror).await;
    assert!(code == 2 && stderr.contains("is the target cluster itself"), "{code}: {stderr}");
    produce_padded(&target, "orders", 0..50).await;
    let (code, stderr) = run_rejected(&target, &mirror).await;
    assert!(code == 5 && stderr.contains("does not match its source"), "{code}: {stderr}");
}
