//! Backups and mirrors copy records to another cluster, and preserve their offsets, timestamps, keys and headers.

use crate::harness::{Cluster, Options, eventually};
use reqwest::StatusCode;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// The maximum size of a fetch response when topics are read for comparison.
const PAGE_BYTES: u64 = 4 << 20;

async fn start(nodes: usize) -> Cluster {
    Cluster::start(Options { nodes, engine: "segment", flags: Vec::new() }).await
}

fn command(cluster: &Cluster, words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    let servers: Vec<&str> = cluster.nodes.iter().map(|node| node.http.as_str()).collect();
    command.args(["--server", &servers.join(","), "--format", "json"]).args(words);
    command
}

async fn run(cluster: &Cluster, words: &[&str]) -> Output {
    let mut command = command(cluster, words);
    tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap()
}

/// Runs a command that must succeed, and returns its last output line as JSON.
async fn done(cluster: &Cluster, words: &[&str]) -> Value {
    let output = run(cluster, words).await;
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{words:?}: {error}");
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines().last().map_or(Value::Null, |line| serde_json::from_str(line).unwrap())
}

/// Runs a command that is expected to fail, and returns its exit code and standard error.
async fn refused(cluster: &Cluster, words: &[&str]) -> (i32, String) {
    let output = run(cluster, words).await;
    (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
}

async fn produce(cluster: &Cluster, topic: &str, numbers: std::ops::Range<u32>) {
    let record = |at: u32| {
        let value = format!("{at} {}", "x".repeat(1000));
        json!({ "key": (at % 50).to_string(), "value": value, "headers": [{"name": "at", "value": at.to_string()}] })
    };
    for some in numbers.collect::<Vec<_>>().chunks(200) {
        let records: Vec<Value> = some.iter().copied().map(record).collect();
        let path = format!("/v1/topics/{topic}/records?compression=lz4");
        let answer = cluster.client.post(cluster.url(0, &path));
        let answer = answer.json(&json!({ "records": records })).send().await.unwrap();
        assert_eq!(answer.status(), StatusCode::OK, "{}", answer.text().await.unwrap());
    }
}

/// Returns the log start offset, the high watermark and all records of a partition.
async fn content(cluster: &Cluster, topic: &str, partition: u32) -> (u64, u64, Vec<Value>) {
    let (mut records, mut next) = (Vec::new(), "earliest".to_owned());
    loop {
        let path = format!(
            "/v1/topics/{topic}/partitions/{partition}/records?offset={next}&max_bytes={PAGE_BYTES}&read=linearizable"
        );
        let page = eventually("a page is read", async || {
            let at = (0..cluster.nodes.len()).find(|at| cluster.runs(*at))?;
            cluster.get(at, &path).await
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

async fn assert_same(one: &Cluster, other: &Cluster, topic: &str, partitions: u32) {
    for partition in 0..partitions {
        let (original, copy) =
            (content(one, topic, partition).await, content(other, topic, partition).await);
        assert_eq!((original.0, original.1), (copy.0, copy.1), "{topic}-{partition}: offset range");
        assert!(original.2 == copy.2, "{topic}-{partition}: {} records", original.2.len());
    }
}

async fn commit(cluster: &Cluster, group: &str, offset: u64) {
    let committed = json!({ "offsets": [{ "topic": "orders", "partition": 0, "offset": offset }] });
    let path = format!("/v1/groups/{group}/offsets");
    let commit = cluster.client.put(cluster.url(0, &path)).json(&committed);
    assert!(commit.send().await.unwrap().status().is_success());
}

async fn committed(cluster: &Cluster, group: &str) -> Value {
    let path = format!("/v1/groups/{group}/offsets?partitions=orders:0");
    cluster.get(0, &path).await.unwrap()["offsets"][0]["offset"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_restored_with_the_same_offsets_though_a_broker_dies() {
    let (one, mut other) = (start(1).await, start(3).await);
    done(&one, &["topic", "create", "orders", "-p", "2"]).await;
    produce(&one, "orders", 0..4000).await;
    done(&one, &["topic", "trim", "orders", "-p", "0", "--before", "300"]).await;
    commit(&one, "billing", 500).await;
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().join("backups");
    let place = place.to_str().unwrap();
    let first = done(&one, &["backup", "create", place]).await;
    produce(&one, "orders", 4000..5000).await;
    eventually("the second snapshot has a new name", async || {
        let second = done(&one, &["backup", "create", place]).await;
        let (all, new) = (second["bytes"].as_u64()?, second["bytes_written"].as_u64()?);
        assert!(new < all / 2, "only new data is written: {second}");
        (second["snapshot"] != first["snapshot"]).then_some(())
    })
    .await;
    let listed = done(&one, &["backup", "list", place]).await;
    assert!(listed.as_array().unwrap().len() >= 2, "{listed}");
    assert!(done(&one, &["backup", "verify", place]).await["records"].as_u64().unwrap() >= 4700);
    // Simulate the accidental deletion of a backup file.
    std::fs::remove_file(some_file(Path::new(place))).unwrap();
    assert_eq!(refused(&one, &["backup", "verify", place]).await.0, 3);
    done(&one, &["backup", "create", place]).await;
    assert!(done(&one, &["backup", "verify", place]).await["records"].as_u64().unwrap() >= 4700);

    let plan = ["backup", "restore", place, "--dry-run"];
    assert!(done(&other, &plan).await["bytes_max"].as_u64().unwrap() > 0);

    let mut restore = command(&other, &["backup", "restore", place]);
    let restore = restore.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    eventually("the restore is in progress", async || {
        let view = other.get(0, "/v1/topics/orders").await?;
        view["partitions"][0]["high_watermark"].as_u64().filter(|end| *end > 300).map(drop)
    })
    .await;
    other.kill(2);
    let ended = tokio::task::spawn_blocking(|| restore.wait_with_output().unwrap()).await.unwrap();
    // The restore may have failed because of the killed broker. A second run resumes where the first stopped.
    if !ended.status.success() {
        other.start_node(2);
        other.until_healthy().await;
        done(&other, &["backup", "restore", place]).await;
    }
    assert_same(&one, &other, "orders", 2).await;
    assert_eq!(committed(&other, "billing").await, 500);
    let again = done(&other, &["backup", "restore", place]).await;
    assert_eq!(again["records"], 0, "{again}");
    assert_eq!(done(&other, &plan).await["bytes_max"], 0, "nothing would be written");

    produce(&other, "orders", 0..10).await;
    let (code, why) = refused(&other, &["backup", "restore", place]).await;
    assert!(code == 5 && why.contains("does not match its source"), "{code}: {why}");
    damage(Path::new(place));
    let (code, why) = refused(&one, &["backup", "verify", place]).await;
    assert!(code == 74 && why.contains("is damaged"), "{code}: {why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_and_mirror_preserve_offsets_of_a_fully_trimmed_partition() {
    let (one, other) = (start(1).await, start(1).await);
    done(&one, &["topic", "create", "orders"]).await;
    produce(&one, "orders", 0..100).await;
    done(&one, &["topic", "trim", "orders", "-p", "0", "--before", "latest"]).await;
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().to_str().unwrap();
    done(&one, &["backup", "create", place]).await;
    eventually("only the newest backup is kept", async || {
        let kept = done(&one, &["backup", "create", place, "--keep", "1"]).await;
        let all = done(&one, &["backup", "list", place]).await;
        assert_eq!(all.as_array().unwrap().len(), 1, "{all}");
        (!kept["removed"].as_array()?.is_empty()).then_some(())
    })
    .await;
    done(&other, &["backup", "restore", place]).await;
    assert_eq!(content(&other, "orders", 0).await, (100, 100, Vec::new()));
    let from = one.nodes[0].http.clone();
    produce(&one, "orders", 100..150).await;
    done(&other, &["mirror", "--from", &from, "--once"]).await;
    assert_same(&one, &other, "orders", 1).await;
}

/// Returns the path of one record file in the backup at `place`.
fn some_file(place: &Path) -> PathBuf {
    let mut at = place.join("records");
    while at.is_dir() {
        at = std::fs::read_dir(&at).unwrap().next().unwrap().unwrap().path();
    }
    at
}

fn damage(place: &Path) {
    let at = some_file(place);
    let mut bytes = std::fs::read(&at).unwrap();
    bytes[100] ^= 1;
    std::fs::write(at, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_follows_topics_records_and_groups() {
    let (one, other) = (start(1).await, start(1).await);
    let from = one.nodes[0].http.clone();
    done(&one, &["topic", "create", "orders", "-p", "2"]).await;
    done(&one, &["topic", "create", "private"]).await;
    produce(&one, "orders", 0..1000).await;
    commit(&one, "billing", 40).await;
    let mirror = ["mirror", "--from", &from, "--topics", "ord.*", "--once"];
    done(&other, &mirror).await;
    assert_same(&one, &other, "orders", 2).await;
    assert_eq!(committed(&other, "billing").await, 40);
    assert_eq!(other.get(0, "/v1/topics/private").await, None);
    let mut following = command(&other, &mirror[..5]);
    let mut following = following.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    produce(&one, "orders", 1000..1500).await;
    eventually("new records are mirrored", async || {
        let mut ends = [0, 0];
        for (end, cluster) in ends.iter_mut().zip([&one, &other]) {
            let view = cluster.get(0, "/v1/topics/orders").await?;
            let parts = view["partitions"].as_array()?;
            *end = parts.iter().filter_map(|it| it["high_watermark"].as_u64()).sum();
        }
        (ends[0] == ends[1] && ends[0] == 1500).then_some(())
    })
    .await;
    following.kill().unwrap();
    following.wait().unwrap();
    assert_same(&one, &other, "orders", 2).await;
    let (code, why) = refused(&one, &mirror).await;
    assert!(code == 2 && why.contains("is the target cluster itself"), "{code}: {why}");
    produce(&other, "orders", 0..50).await;
    let (code, why) = refused(&other, &mirror).await;
    assert!(code == 5 && why.contains("does not match its source"), "{code}: {why}");
}
