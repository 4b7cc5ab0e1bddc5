//! A real node on a disk that fills up: it rejects records before anything fails, operations that
//! free space still work, and it recovers automatically after another program has filled the disk.

use crate::harness::http;
use crate::harness::{Cluster, Options, eventually};
use reqwest::Method;
use rustix::fs::{FallocateFlags, fallocate};
use serde_json::{Value, json};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// The disk size: large enough for a node's own files, and small enough to fill in a second.
const DISK_BYTES: u64 = 48 << 20;
pub(super) const VALUE_BYTES: usize = 100_000;

/// A small tmpfs file system that is unmounted on drop.
pub(super) struct SmallDisk(TempDir);

impl SmallDisk {
    /// Mounts the file system. Returns `None` if mounting is not permitted.
    pub(super) fn mount() -> Option<Self> {
        Self::mount_with("")
    }

    /// `options` are further mount options, each after a comma.
    fn mount_with(options: &str) -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={DISK_BYTES}{options}"), "tmpfs"])
            .arg(dir.path())
            .output();
        match mounted {
            Ok(output) if output.status.success() => Some(Self(dir)),
            _ => None,
        }
    }

    pub(super) fn path(&self) -> &Path {
        self.0.path()
    }

    fn free_bytes(&self) -> u64 {
        let stats = rustix::fs::statvfs(self.path()).unwrap();
        stats.f_bavail * stats.f_frsize
    }

    /// Uses up all free space with a ballast file, as another program might, and returns the file's
    /// path.
    fn fill(&self) -> PathBuf {
        let ballast = self.path().join("ballast");
        let file = File::create(&ballast).unwrap();
        // Allocate in a single call, because the node releases its reserve as soon as it sees a
        // full disk.
        while fallocate(&file, FallocateFlags::empty(), 0, self.free_bytes()).is_err() {}
        ballast
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        Command::new("umount").arg("--lazy").arg(self.path()).status().ok();
    }
}

/// Starts one node with its data directory on the small disk.
pub(super) async fn start_on_disk(disk: &SmallDisk, low_bytes: u64) -> Cluster {
    let options = Options { nodes: 1, ..Options::three("segment") };
    let options =
        options.with_flag("--segment-bytes", 1 << 20).with_flag("--disk-low-bytes", low_bytes);
    let mut cluster = Cluster::prepare(options.with_flag("--retention-check-ms", 200));
    cluster.nodes[0].data = disk.path().join("node-1");
    cluster.start_node(0);
    cluster.wait_until_healthy().await;
    cluster
}

async fn call_node(cluster: &Cluster, method: Method, path: &str, body: Value) -> (u16, Value) {
    http::send(cluster.http(0).request(method, path).json(&body)).await
}

async fn create_unreplicated_topic(cluster: &Cluster, topic: &str) {
    let settings = json!({"partitions": 1, "replication_factor": 1});
    let (status, body) =
        call_node(cluster, Method::PUT, &format!("/v1/topics/{topic}"), settings).await;
    assert_eq!(status, 201, "{body}");
}

pub(super) async fn try_produce(cluster: &Cluster, topic: &str, value: &str) -> (u16, Value) {
    let path = format!("/v1/topics/{topic}/partitions/0/records?timeout_ms=5000");
    call_node(cluster, Method::POST, &path, json!({"records": [{"value": value}]})).await
}

/// Produces until a record is rejected, and returns the acknowledged values.
async fn produce_until_full(cluster: &Cluster, topic: &str) -> Vec<String> {
    let mut acknowledged = Vec::new();
    loop {
        let value = format!("{}-{}", acknowledged.len(), "z".repeat(VALUE_BYTES));
        let (status, body) = try_produce(cluster, topic, &value).await;
        if status != 200 {
            assert_eq!((status, &body["error_code"]), (507, &json!(50701)), "{body}");
            assert_eq!(body["outcome"], "not_appended", "{body}");
            assert_eq!(
                (&body["retriable"], &body["kafka_error"]),
                (&json!(true), &json!("KAFKA_STORAGE_ERROR"))
            );
            assert!(
                body["message"].as_str().unwrap().contains("the disk of broker 1 is full"),
                "{body}"
            );
            return acknowledged;
        }
        assert_eq!(body["offsets"][0]["offset"], acknowledged.len());
        acknowledged.push(value);
        assert!(acknowledged.len() < 1000, "the disk never fills");
    }
}

pub(super) async fn wait_for_writes(cluster: &Cluster, topic: &str) {
    eventually("records are accepted again", async || {
        (try_produce(cluster, topic, "again").await.0 == 200).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_starts_on_a_disk_without_inodes_and_reports_it_as_full() {
    let Some(disk) = SmallDisk::mount_with(",nr_inodes=500") else {
        eprintln!("skipped: a small file system cannot be mounted here (needs root)");
        return;
    };
    let mut cluster = start_on_disk(&disk, 8 << 20).await;
    create_unreplicated_topic(&cluster, "t").await;
    wait_for_writes(&cluster, "t").await;
    let reserve = cluster.nodes[0].data.join("reserve");
    eventually("the node has a reserve", async || reserve.exists().then_some(())).await;
    cluster.terminate(0).await;

    let ballast = disk.path().join("ballast");
    std::fs::create_dir(&ballast).unwrap();
    assert!((0..500).any(|name| File::create(ballast.join(name.to_string())).is_err()));
    cluster.start_node(0);
    eventually("health names the inodes", async || {
        let health = cluster.get(0, "/v1/cluster/health").await?;
        health["reasons"].to_string().contains(" inodes").then_some(())
    })
    .await;
    eventually("records are rejected", async || {
        (try_produce(&cluster, "t", "rejected").await.0 == 507).then_some(())
    })
    .await;

    std::fs::remove_dir_all(&ballast).unwrap();
    wait_for_writes(&cluster, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_is_read_on_a_full_disk_unless_its_index_needs_space() {
    let Some(disk) = SmallDisk::mount() else {
        eprintln!("skipped: a small file system cannot be mounted here (needs root)");
        return;
    };
    let cluster = start_on_disk(&disk, 8 << 20).await;
    // An index keeps at most 65,536 entries in memory.
    let records: Vec<_> = (0..70_000)
        .map(|number| json!({"key": format!("k{number}"), "value": number.to_string()}))
        .collect();
    for topic in ["indexed", "unindexed", "full"] {
        create_unreplicated_topic(&cluster, topic).await;
        let path = format!("/v1/topics/{topic}/records");
        assert_eq!(
            call_node(&cluster, Method::POST, &path, json!({"records": records})).await.0,
            200
        );
    }
    let read = async |topic: &str| {
        http::send(cluster.http(0).get(&format!("/v1/topics/{topic}/keys/k69999"))).await.1
    };
    let await_value = async |topic: &str| {
        eventually("the key is read", async || {
            let body = read(topic).await;
            assert!(body["value"] == "69999" || body["retriable"] == true, "{body}");
            (body["value"] == "69999").then_some(())
        })
        .await;
    };
    await_value("indexed").await;
    let value = "z".repeat(VALUE_BYTES);
    while try_produce(&cluster, "full", &value).await.0 == 200 {}

    await_value("indexed").await;
    eventually("the error names the disk", async || {
        let error = read("unindexed").await;
        assert_eq!(error["retriable"], true, "{error}");
        error["message"].as_str().unwrap().contains("the disk is full").then_some(())
    })
    .await;
    let deletion = "/v1/topics/full?accept_loss=true";
    assert_eq!(call_node(&cluster, Method::DELETE, deletion, Value::Null).await.0, 204);
    await_value("unindexed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_rejects_writes_early_and_still_allows_freeing_space() {
    let Some(disk) = SmallDisk::mount() else {
        eprintln!("skipped: a small file system cannot be mounted here (needs root)");
        return;
    };
    // With equal thresholds, no topic is rejected before the disk is full.
    let mut cluster = start_on_disk(&disk, 8 << 20).await;
    for topic in ["full", "other"] {
        create_unreplicated_topic(&cluster, topic).await;
    }
    assert_eq!(try_produce(&cluster, "other", "kept").await.0, 200);
    let acknowledged = produce_until_full(&cluster, "full").await;
    assert!(acknowledged.len() > 50, "{} records fit", acknowledged.len());
    assert!(disk.free_bytes() > 1 << 20, "space is kept for trims and deletions");

    // The health report mentions the full disk, and no replica is broken.
    let health = cluster.get(0, "/v1/cluster/health").await.unwrap();
    assert!(
        health["reasons"][0].as_str().unwrap().contains("the disk of broker 1 is full"),
        "{health}"
    );
    assert_eq!(health["broken"], json!([]));
    let metrics = cluster.client.get(cluster.url(0, "/metrics")).send().await.unwrap();
    assert!(metrics.text().await.unwrap().contains("ottla_storage_disk_state 2\n"));

    // Metadata changes, offset commits and reads still work.
    create_unreplicated_topic(&cluster, "later").await;
    let offsets = json!({"offsets": [{"topic": "full", "partition": 0, "offset": 3}]});
    let (status, body) = call_node(&cluster, Method::PUT, "/v1/groups/g/offsets", offsets).await;
    assert!(status < 300, "{status}: {body}");
    assert_eq!(cluster.read_all(0, "other", 0).await, [(0, "kept".to_owned())]);

    // The node restarts on the full disk, and still has all acknowledged records.
    cluster.kill(0);
    cluster.start_node(0);
    eventually("the node is ready", async || cluster.get(0, "/readyz").await).await;
    let log = cluster.read_all(0, "full", 0).await;
    assert_eq!(log.len(), acknowledged.len());
    assert!(log.iter().zip(&acknowledged).all(|((_, actual), value)| actual == value));

    // Both trimming and deleting a topic free space.
    let trim = json!({"offset": acknowledged.len() / 2});
    let (status, body) = call_node(
        &cluster,
        Method::POST,
        "/v1/topics/full/partitions/0/trim?accept_loss=true",
        trim,
    )
    .await;
    assert!(status < 300, "{status}: {body}");
    wait_for_writes(&cluster, "full").await;
    refill_disk(&cluster).await;
    let (status, body) =
        call_node(&cluster, Method::DELETE, "/v1/topics/full?accept_loss=true", Value::Null).await;
    assert!(status < 300, "{status}: {body}");
    wait_for_writes(&cluster, "other").await;
    cluster.wait_until_healthy().await;
    assert!(disk.free_bytes() > DISK_BYTES / 2, "{} bytes are free", disk.free_bytes());
}

async fn refill_disk(cluster: &Cluster) {
    let value = "y".repeat(VALUE_BYTES);
    eventually("the disk is full again", async || {
        (try_produce(cluster, "full", &value).await.0 == 507).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_recovers_automatically_after_another_process_fills_its_disk() {
    let Some(disk) = SmallDisk::mount() else {
        eprintln!("skipped: a small file system cannot be mounted here (needs root)");
        return;
    };
    let mut cluster = start_on_disk(&disk, 16 << 20).await;
    create_unreplicated_topic(&cluster, "t").await;
    assert_eq!(try_produce(&cluster, "t", "first").await.0, 200);
    let ballast = disk.fill();
    let value = "z".repeat(VALUE_BYTES);
    eventually("records are rejected", async || {
        (try_produce(&cluster, "t", &value).await.0 == 507).then_some(())
    })
    .await;

    // The disk had no free space left, but the node's reserve is enough for a restart and for
    // trims.
    cluster.kill(0);
    cluster.start_node(0);
    let trim = eventually("a trim succeeds", async || {
        let end = cluster.describe("t").await?["partitions"][0]["high_watermark"].as_u64()?;
        let path = "/v1/topics/t/partitions/0/trim";
        let (status, body) = call_node(&cluster, Method::POST, path, json!({"offset": end})).await;
        (status < 300).then_some(body)
    })
    .await;
    assert_eq!(trim["log_start_offset"], trim["high_watermark"], "{trim}");

    std::fs::remove_file(ballast).unwrap();
    wait_for_writes(&cluster, "t").await;
    cluster.wait_until_healthy().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_with_a_full_disk_lags_and_catches_up_once_space_is_freed() {
    const FREE_BYTES: u64 = 12 << 20;
    let Some(disk) = SmallDisk::mount() else {
        eprintln!("skipped: a small file system cannot be mounted here (needs root)");
        return;
    };
    let options = Options::three("segment").with_flag("--segment-bytes", 1 << 20);
    let mut cluster = Cluster::prepare(options);
    cluster.nodes[2].data = disk.path().join("node-3");
    for node in 0..3 {
        cluster.start_node(node);
    }
    cluster.wait_until_healthy().await;
    cluster.create_topic("t", 1, json!({})).await;
    let ballast = disk.path().join("ballast");
    let bytes = disk.free_bytes() - FREE_BYTES;
    fallocate(File::create(&ballast).unwrap(), FallocateFlags::empty(), 0, bytes).unwrap();

    // Write more than fits on node 3. If node 3 is the leader, another node takes over.
    let value = "z".repeat(VALUE_BYTES);
    for _ in 0..2 * FREE_BYTES / VALUE_BYTES as u64 {
        eventually("the other replicas accept the record", async || {
            (try_produce(&cluster, "t", &value).await.0 == 200).then_some(())
        })
        .await;
    }
    eventually("the full disk is reported", async || {
        let health = cluster.get(0, "/v1/cluster/health").await?;
        let is_reported = health["reasons"].to_string().contains("the disk of broker 3 is full");
        (is_reported && health["broken"] == json!([])).then_some(())
    })
    .await;
    // The other Raft groups on node 3 keep running, so it still replicates the metadata.
    cluster.create_topic("later", 3, json!({})).await;
    assert!(disk.free_bytes() > 1 << 20);

    std::fs::remove_file(ballast).unwrap();
    eventually("node 3 catches up", async || {
        (cluster.disk_bytes(2) > 2 * FREE_BYTES).then_some(())
    })
    .await;
    cluster.wait_until_healthy().await;
}

/// Wraps `command` in a shell that first sets the open file limit.
fn with_open_file_limit(command: &Command, limit: &str) -> Command {
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(format!("ulimit {limit} && exec \"$0\" \"$@\""));
    shell.arg(command.get_program()).args(command.get_args());
    shell
}

#[tokio::test(flavor = "multi_thread")]
async fn the_indexes_of_keys_share_a_few_open_files() {
    let options = Options::with_nodes(1).with_flag("--memory-limit-bytes", 512 << 20);
    let mut cluster = Cluster::prepare(options);
    let command = with_open_file_limit(&cluster.command(0), "-n 256");
    cluster.start_node_with(0, command);
    cluster.wait_until_healthy().await;
    let client = cluster.http(0);
    client.create_topic("t", json!({ "partitions": 24 })).await;
    client.call("PUT /v1/topics/t/keys/first", &json!(1)).await;
    let keys = cluster.nodes[0].data.join("keys");
    let mut written = 0;
    let runs = || {
        std::fs::read_dir(&keys)
            .unwrap()
            .flatten()
            .flat_map(|it| std::fs::read_dir(it.path()).unwrap())
            .count()
    };
    while runs() < 24 {
        let records: Vec<_> =
            (written..written + 10_000).map(|key| json!({ "key": key, "value": key })).collect();
        client.produce_records("t", &records).await;
        written += 10_000;
        client.json("/v1/topics/t/keys/first").await;
    }
    assert_eq!(client.json("/v1/topics/t/keys/7").await["value"], "7");
    let descriptors = std::fs::read_dir(format!("/proc/{}/fd", cluster.process_id(0))).unwrap();
    let paths = descriptors.flatten().filter_map(|it| std::fs::read_link(it.path()).ok());
    // A run that is being written is not in the pool.
    assert!(paths.filter(|path| path.starts_with(&keys)).count() <= 256 / 16 + 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_soft_limit_of_open_files_is_raised_and_a_hard_one_bounds_the_partitions() {
    let options = Options { nodes: 1, ..Options::three("segment") };
    let mut cluster = Cluster::prepare(options);
    let command = with_open_file_limit(&cluster.command(0), "-Sn 100");
    cluster.start_node_with(0, command);
    cluster.wait_until_healthy().await;
    let settings = json!({"partitions": 150, "replication_factor": 1});
    let (status, body) = call_node(&cluster, Method::PUT, "/v1/topics/many", settings).await;
    assert_eq!(status, 201, "{body}");
    cluster.wait_until_healthy().await;
    cluster.kill(0);

    let command = with_open_file_limit(&cluster.command(0), "-n 400");
    cluster.start_node_with(0, command);
    cluster.wait_until_healthy().await;
    let settings = json!({"partitions": 60, "replication_factor": 1});
    let (status, body) = call_node(&cluster, Method::PUT, "/v1/topics/more", settings).await;
    assert_eq!((status, &body["kafka_error"]), (400, &json!("INVALID_CONFIG")), "{body}");
    let message = body["message"].as_str().unwrap();
    assert!(message.contains("400 open files") && message.contains("at most 200"), "{message}");
}

/// Attaches `strace` to make every disk sync of `pid` fail until the tracer is killed. Returns
/// `None` if `strace` cannot be started.
fn fail_syncs(pid: u32) -> Option<std::process::Child> {
    let tracer = Command::new("strace")
        .args([
            "-f",
            "-qq",
            "-o",
            "/dev/null",
            "-e",
            "trace=fsync,fdatasync,syncfs,sync_file_range",
        ])
        .args(["-e", "inject=fsync,fdatasync,syncfs,sync_file_range:error=EIO"])
        .args(["-p", &pid.to_string()])
        .stderr(std::process::Stdio::null())
        .spawn();
    tracer.ok()
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs strace")]
async fn a_node_exits_with_one_error_line_and_a_distinct_code_if_state_sync_fails() {
    let options = Options { nodes: 1, ..Options::three("segment") };
    let mut cluster = Cluster::start(options).await;
    create_unreplicated_topic(&cluster, "t").await;
    let log_start = cluster.log_text(0).len();
    let Some(mut tracer) = fail_syncs(cluster.process_id(0)) else {
        eprintln!("skipped: strace is not installed");
        return;
    };
    // Creating a topic writes to the node's state. These writes succeed until the tracer has
    // attached.
    for number in 0.. {
        let path = format!("/v1/topics/t{number}?timeout_ms=500");
        let settings = json!({"partitions": 1, "replication_factor": 1});
        let request = cluster.client.put(cluster.url(0, &path)).json(&settings);
        if request.send().await.is_err() {
            break;
        }
        if tracer.try_wait().unwrap().is_some() && cluster.get(0, "/livez").await.is_some() {
            eprintln!("skipped: strace may not attach here");
            return;
        }
    }
    let status = cluster.wait_for_exit(0).await;
    tracer.kill().ok();
    tracer.wait().unwrap();
    let log = cluster.log_text(0)[log_start..].to_owned();
    assert_eq!(status.code(), Some(74), "{status}: {log}");
    let error_lines: Vec<&str> =
        log.lines().filter(|line| line.starts_with("ottla server: ")).collect();
    assert_eq!(error_lines.len(), 1, "{log}");
    assert!(
        error_lines[0].contains("cannot be persisted") && error_lines[0].contains("os error 5"),
        "{log}"
    );
    for noise in ["panicked", "backtrace", "SIGABRT"] {
        assert!(!log.contains(noise), "{log}");
    }
}

/// Starts three nodes, of which the last `count` have a small disk.
async fn start_with_small_followers(count: usize) -> Option<(Cluster, Vec<SmallDisk>)> {
    let disks: Option<Vec<SmallDisk>> = (0..count).map(|_| SmallDisk::mount()).collect();
    let Some(disks) = disks else {
        eprintln!("skipped: a small file system cannot be mounted here (needs root)");
        return None;
    };
    let options = Options::three("segment").with_flag("--segment-bytes", 1 << 20);
    let mut cluster = Cluster::prepare(options.with_flag("--retention-check-ms", 200));
    for (node, disk) in cluster.nodes.iter_mut().rev().zip(&disks) {
        node.data = disk.path().join("node");
    }
    for node in 0..3 {
        cluster.start_node(node);
    }
    cluster.wait_until_healthy().await;
    cluster.create_topic("t", 1, json!({})).await;
    Some((cluster, disks))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_follower_applies_a_trim_that_it_cannot_receive_in_its_log() {
    let Some((cluster, _disks)) = start_with_small_followers(1).await else { return };
    let count = (DISK_BYTES + (8 << 20)) / VALUE_BYTES as u64;
    let record = [json!({"value": "z".repeat(VALUE_BYTES)})];
    for _ in 0..count {
        cluster.produce_until_accepted(0, "t", &record).await;
    }
    cluster.http(2).wait_for_metrics(&["ottla_storage_disk_state 2"]).await;

    // The trim ends inside the follower's log, so a snapshot cannot replace that log.
    let trim = json!({"offset": count / 2});
    cluster.http(0).call("POST /v1/topics/t/partitions/0/trim", &trim).await;
    cluster.wait_until_in_sync("t").await;
    cluster.wait_until_healthy().await;
    assert_eq!(cluster.read_all(2, "t", 0).await[0].0, count / 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trim_frees_a_majority_of_full_followers() {
    let Some((cluster, _disks)) = start_with_small_followers(2).await else { return };
    let value = "z".repeat(9 * VALUE_BYTES);
    let write_until_refused = async |_| while try_produce(&cluster, "t", &value).await.0 == 200 {};
    eventually("a follower is full", async || {
        futures::future::join_all((0..12).map(&write_until_refused)).await;
        let health = cluster.get(0, "/v1/cluster/health").await?;
        health["reasons"].to_string().contains("is full").then_some(())
    })
    .await;

    eventually("a trim succeeds", async || {
        let path = "/v1/topics/t/partitions/0/trim?timeout_ms=5000";
        (call_node(&cluster, Method::POST, path, json!({"offset": 25})).await.0 < 300).then_some(())
    })
    .await;
    wait_for_writes(&cluster, "t").await;
    cluster.wait_until_healthy().await;
}
