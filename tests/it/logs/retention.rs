//! Retention with real processes: records beyond the time or size limit are deleted on every
//! replica, and their disk space is freed.

use crate::harness::cli::stdout_at;
use crate::harness::{Cluster, Options, eventually, on_engines};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The minimum segment size, so that a few records fill a segment.
const SEGMENT_BYTES: u64 = 65_536;
/// The value of `retention.bytes` in these tests.
const RETENTION_BYTES: u64 = 8 * SEGMENT_BYTES;
/// The bound on disk usage: the retained bytes, plus slack for segments not yet purged, spare files
/// and the state database.
const DISK_BYTES_MAX: u64 = 4 * RETENTION_BYTES;
const VALUE_BYTES: u64 = 1_000;
/// The number of records per write.
const WRITE_RECORDS: u64 = 20;

on_engines! {
    // sled first returns freed space to its own free list, and only later to the file system.
    retention_by_size_keeps_disk_usage_bounded: segment;
    a_consumer_keeps_up_while_size_and_time_retention_delete_records: segment;
    retention_by_time_applies_to_a_slowly_written_topic: segment sled;
    retention_by_time_removes_all_expired_records: segment sled;
    retention_changed_at_run_time_takes_effect: segment sled;
    a_follower_restarted_after_trims_has_the_same_log_start_offset: segment sled;
}

async fn start_for_retention(engine: &'static str) -> Cluster {
    let options = Options::three(engine)
        .with_flag("--segment-bytes", SEGMENT_BYTES)
        .with_flag("--retention-check-ms", 200);
    Cluster::start(options).await
}

/// Writes at least `bytes` bytes of values to partition 0.
async fn write_bytes(cluster: &Cluster, topic: &str, bytes: u64) {
    let value = "x".repeat(usize::try_from(VALUE_BYTES).unwrap());
    let records: Vec<Value> = (0..WRITE_RECORDS).map(|_| json!({"value": value})).collect();
    let node = (0..3).find(|node| cluster.is_running(*node)).unwrap();
    let url = cluster.url(node, &format!("/v1/topics/{topic}/partitions/0/records"));
    for _ in 0..bytes.div_ceil(WRITE_RECORDS * VALUE_BYTES) {
        eventually("a write succeeds", async || {
            let post = cluster.client.post(&url).json(&json!({"records": records}));
            (post.send().await.unwrap().status() == 200).then_some(())
        })
        .await;
    }
}

/// Waits until the log start offset and high watermark of partition 0 satisfy `predicate`, and
/// returns them.
async fn wait_for_log_range(
    cluster: &Cluster,
    topic: &str,
    description: &str,
    predicate: impl Fn(u64, u64) -> bool,
) -> (u64, u64) {
    eventually(description, async || {
        let partition = &cluster.describe(topic).await?["partitions"][0];
        let start = partition["log_start_offset"].as_u64()?;
        let end = partition["high_watermark"].as_u64()?;
        predicate(start, end).then_some((start, end))
    })
    .await
}

/// Changes a setting of the topic at run time.
async fn set_config(cluster: &Cluster, topic: &str, name: &str, value: &str) {
    let url = cluster.url(1, &format!("/v1/topics/{topic}/config"));
    let response = cluster.client.patch(url).json(&json!({name: value})).send().await.unwrap();
    assert!(response.status().is_success(), "{}", response.text().await.unwrap());
}

/// Waits until a node's disk usage is less than `slack` bytes above its entry in `baseline`.
async fn wait_for_disk_usage(cluster: &Cluster, node: usize, baseline: &[u64], slack: u64) {
    eventually("the disk space is freed", async || {
        (cluster.disk_bytes(node) < baseline[node] + slack).then_some(())
    })
    .await;
}

async fn retention_by_size_keeps_disk_usage_bounded(engine: &'static str) {
    let cluster = start_for_retention(engine).await;
    cluster.create_topic("sized", 1, json!({"retention.bytes": RETENTION_BYTES.to_string()})).await;
    let baseline: Vec<u64> = (0..3).map(|node| cluster.disk_bytes(node)).collect();
    let mut peak = 0;
    for _ in 0..20 {
        write_bytes(&cluster, "sized", DISK_BYTES_MAX).await;
        for node in 0..3 {
            peak = peak.max(cluster.disk_bytes(node).saturating_sub(baseline[node]));
            wait_for_disk_usage(&cluster, node, &baseline, DISK_BYTES_MAX).await;
        }
    }
    eprintln!("{} bytes written, at most {peak} on a disk at once", 20 * DISK_BYTES_MAX);
    let (start, end) =
        wait_for_log_range(&cluster, "sized", "offsets are known", |_, _| true).await;
    assert!(end * VALUE_BYTES >= 20 * DISK_BYTES_MAX);
    assert!(
        (end - start) * VALUE_BYTES >= RETENTION_BYTES * 9 / 10,
        "{start}..{end}: enough is kept"
    );
}

/// Reads partition 0 from the earliest record until `stop` is set, skipping records that are
/// deleted before they are read. Returns the numbers of records read and skipped.
async fn consume_until_stopped(cluster: &Cluster, topic: &str, stop: &AtomicBool) -> (u64, u64) {
    let mut next = None;
    let mut read = 0;
    let mut missed = 0;
    while !stop.load(Ordering::Relaxed) {
        let from = next.map_or("earliest".to_owned(), |next: u64| next.to_string());
        let path = format!(
            "/v1/topics/{topic}/partitions/0/records?offset={from}&wait_ms=100&max_bytes=200000"
        );
        let response = cluster.client.get(cluster.url(1, &path)).send().await.unwrap();
        let status = response.status();
        let page: Value = response.json().await.unwrap();
        if status == 416 {
            // Resume at the log start offset in the response.
            let start = page["log_start_offset"].as_u64().unwrap();
            assert!(start > next.unwrap(), "{page}");
            missed += start - next.unwrap();
            next = Some(start);
            continue;
        }
        assert_eq!(status, 200, "{page}");
        for record in page["records"].as_array().unwrap() {
            let offset = record["offset"].as_u64().unwrap();
            assert!(next.is_none_or(|next| next == offset), "{offset} after {next:?}");
            next = Some(offset + 1);
            read += 1;
        }
    }
    (read, missed)
}

async fn a_consumer_keeps_up_while_size_and_time_retention_delete_records(engine: &'static str) {
    let cluster = start_for_retention(engine).await;
    let config = json!({"retention.bytes": RETENTION_BYTES.to_string(), "retention.ms": "2000"});
    cluster.create_topic("followed", 1, config).await;
    let baseline: Vec<u64> = (0..3).map(|node| cluster.disk_bytes(node)).collect();
    let stop = AtomicBool::new(false);
    let produce = async {
        let mut peak = 0;
        for round in 0..12 {
            write_bytes(&cluster, "followed", DISK_BYTES_MAX).await;
            for node in 0..3 {
                peak = peak.max(cluster.disk_bytes(node).saturating_sub(baseline[node]));
                wait_for_disk_usage(&cluster, node, &baseline, DISK_BYTES_MAX).await;
            }
            let retained =
                wait_for_log_range(&cluster, "followed", "offsets are known", |_, _| true).await;
            eprintln!("round {round}: offsets {retained:?}, at most {} KiB on a disk", peak >> 10);
        }
        // After the last write, time-based retention deletes all records.
        let (_, end) =
            wait_for_log_range(&cluster, "followed", "all records expire", |start, end| {
                start == end
            })
            .await;
        stop.store(true, Ordering::Relaxed);
        end
    };
    let (end, (read, missed)) =
        tokio::join!(produce, consume_until_stopped(&cluster, "followed", &stop));
    eprintln!("{end} written, {read} read, {missed} removed before they were read");
    assert!(read > end / 4, "the consumer keeps up with the producer");
    assert!(read + missed <= end);
}

async fn retention_by_time_applies_to_a_slowly_written_topic(engine: &'static str) {
    let cluster = start_for_retention(engine).await;
    // The segment never fills, and its newest record never expires, so only `segment.ms` can roll
    // it.
    let config = json!({"retention.ms": "1000", "segment.ms": "500"});
    cluster.create_topic("slow", 1, config).await;
    let url = cluster.url(0, "/v1/topics/slow/partitions/0/records");
    let mut written = 0;
    eventually("old records are deleted while new ones arrive", async || {
        let post = cluster.client.post(&url).json(&json!({"records": [{"value": "slow"}]}));
        written += u64::from(post.send().await.unwrap().status() == 200);
        let partition = &cluster.describe("slow").await?["partitions"][0];
        let start = partition["log_start_offset"].as_u64()?;
        (start > 0 && start < partition["high_watermark"].as_u64()?).then_some(())
    })
    .await;
    assert!(written * 200 < SEGMENT_BYTES, "{written} records do not fill a segment");
}

async fn retention_by_time_removes_all_expired_records(engine: &'static str) {
    let cluster = start_for_retention(engine).await;
    let baseline: Vec<u64> = (0..3).map(|node| cluster.disk_bytes(node)).collect();
    cluster.create_topic("aged", 1, json!({"retention.ms": "500"})).await;
    write_bytes(&cluster, "aged", DISK_BYTES_MAX).await;
    // The active segment is deleted too, although it never fills.
    let (_, end) =
        wait_for_log_range(&cluster, "aged", "all records are removed", |start, end| start == end)
            .await;
    assert!(end * VALUE_BYTES >= DISK_BYTES_MAX, "the high watermark is preserved");
    if engine == "segment" {
        for node in 0..3 {
            wait_for_disk_usage(&cluster, node, &baseline, DISK_BYTES_MAX / 2).await;
        }
    }
    let path = "/v1/topics/aged/partitions/0/records?offset=0";
    let response = cluster.client.get(cluster.url(2, path)).send().await.unwrap();
    assert_eq!(response.status(), 416);
    let error: Value = response.json().await.unwrap();
    let range = format!("{end}..={end}");
    assert!(error["message"].as_str().unwrap().contains(&range), "{error} names {range}");
}

async fn retention_changed_at_run_time_takes_effect(engine: &'static str) {
    let cluster = start_for_retention(engine).await;
    cluster.create_topic("changed", 1, json!({"retention.ms": "-1"})).await;
    write_bytes(&cluster, "changed", DISK_BYTES_MAX).await;
    let (start, end) =
        wait_for_log_range(&cluster, "changed", "offsets are known", |_, _| true).await;
    assert_eq!(start, 0, "nothing is deleted without a limit");
    set_config(&cluster, "changed", "retention.bytes", &RETENTION_BYTES.to_string()).await;
    let (start, _) =
        wait_for_log_range(&cluster, "changed", "trimmed by size", |start, _| start > 0).await;
    assert!(
        (end - start) * VALUE_BYTES >= RETENTION_BYTES * 9 / 10,
        "{start}..{end}: enough is kept"
    );
    set_config(&cluster, "changed", "retention.ms", "1").await;
    wait_for_log_range(&cluster, "changed", "trimmed by age", |start, high_watermark| {
        start == end && high_watermark == end
    })
    .await;
}

async fn a_follower_restarted_after_trims_has_the_same_log_start_offset(engine: &'static str) {
    let mut cluster = start_for_retention(engine).await;
    cluster
        .create_topic("restarted", 1, json!({"retention.bytes": RETENTION_BYTES.to_string()}))
        .await;
    write_bytes(&cluster, "restarted", DISK_BYTES_MAX).await;
    let leader = cluster.leader("restarted", 0).await;
    let first = (leader + 1) % 3;
    let second = (leader + 2) % 3;
    // One follower is running during all trims, and the other misses some of them.
    wait_for_log_range(&cluster, "restarted", "it was trimmed", |start, _| start > 0).await;
    cluster.kill(second);
    let (previous_start, _) =
        wait_for_log_range(&cluster, "restarted", "offsets are known", |_, _| true).await;
    write_bytes(&cluster, "restarted", DISK_BYTES_MAX).await;
    wait_for_log_range(&cluster, "restarted", "it was trimmed again", |start, _| {
        start > previous_start
    })
    .await;
    cluster.kill(first);
    cluster.start_node(first);
    cluster.start_node(second);
    cluster.wait_until_healthy().await;
    cluster.wait_until_in_sync("restarted").await;
    // Disable retention, so that the log stays the same during the comparison.
    set_config(&cluster, "restarted", "retention.bytes", "-1").await;
    let log = cluster.read_all(leader, "restarted", 0).await;
    assert!(log[0].0 > previous_start);
    // Kill the leader twice: each successor must have the same log start offset.
    cluster.kill(leader);
    let settled = cluster.read_all(first, "restarted", 0).await;
    // A trim that was in flight when retention was disabled may have been applied since.
    assert!(log.ends_with(&settled) && !settled.is_empty(), "from {}", settled[0].0);
    cluster.start_node(leader);
    cluster.wait_until_healthy().await;
    cluster.wait_until_in_sync("restarted").await;
    cluster.kill(cluster.leader("restarted", 0).await);
    let node = (0..3).find(|node| cluster.is_running(*node)).unwrap();
    let actual = cluster.read_all(node, "restarted", 0).await;
    assert!(actual == settled, "from {} instead of {}", actual[0].0, settled[0].0);
}

/// Without a peer's clock, the broker cannot distinguish elapsed time from clock skew.
#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_broker_expires_nothing_until_it_has_read_another_clock() {
    const RETENTION: Duration = Duration::from_secs(3);
    let mut cluster = start_for_retention("segment").await;
    let create =
        format!("topic create t --replication-factor 1 -c retention.ms={}", RETENTION.as_millis());
    stdout_at(&cluster.nodes[0].http, &create.split(' ').collect::<Vec<_>>()).await;
    let leader = cluster.leader("t", 0).await;
    let began = Instant::now();
    write_bytes(&cluster, "t", 1).await;
    (0..3).for_each(|node| cluster.kill(node));
    let is_unexpired = began.elapsed() < RETENTION;

    sleep(RETENTION).await;
    cluster.start_node(leader);
    eventually("the node runs", async || cluster.get(leader, "/openapi.json").await).await;
    sleep(RETENTION).await;
    let data = cluster.nodes[leader].data.to_str().unwrap();
    let dump = ["log", "dump", "--data", data, "--log", "t-0", "--format", "json"];
    let log: Value =
        serde_json::from_str(&stdout_at(&cluster.nodes[leader].http, &dump).await).unwrap();
    assert!(!is_unexpired || log["log_start"] == 0, "{log}");

    cluster.start_node((leader + 1) % 3);
    wait_for_log_range(&cluster, "t", "the records expire", |start, end| start == end).await;
}
