//! Compaction with real processes, on both engines: the latest record of each key survives even if
//! nodes are killed, the replicas converge, and disk usage stays bounded.

use crate::harness::{Cluster, DEADLINE, Options, eventually, on_engines};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// The minimum segment size, so that a few records fill a segment.
const SEGMENT_BYTES: u64 = 65_536;
const KEYS: u64 = 40;
const VALUE_BYTES: usize = 1_000;
/// The number of records per produce request.
const WRITE_RECORDS: u64 = 20;
/// An allowance for records that are too recent to be compacted: those in the active segment and in
/// just-sealed ones.
const UNCOMPACTED_RECORDS_MAX: u64 = 4 * SEGMENT_BYTES / VALUE_BYTES as u64;

on_engines! {
    compaction_keeps_the_latest_record_of_each_key_and_replicas_agree: segment sled;
    tombstones_are_removed_after_their_retention_time: segment sled;
    a_node_killed_while_it_compacts_loses_nothing: segment sled;
    a_key_stays_deleted_on_a_replica_that_missed_the_tombstone: segment sled;
    // sled keeps freed space in its own free list, and returns it to the file system only later.
    disk_usage_is_bounded_under_constant_overwriting: segment;
}

/// A record read back from the topic.
#[derive(Debug, Clone, PartialEq, Eq)]
struct StoredRecord {
    offset: u64,
    key: String,
    /// The sequence number in the record's value, or `None` for a tombstone.
    number: Option<u64>,
}

async fn start_for_compaction(engine: &'static str) -> Cluster {
    let options = Options::three(engine)
        .with_flag("--segment-bytes", SEGMENT_BYTES)
        .with_flag("--retention-check-ms", 100);
    Cluster::start(options).await
}

/// Creates a topic that is compacted as soon as a segment is sealed.
async fn create_compacted_topic(cluster: &Cluster, name: &str) {
    let config = json!({"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0"});
    cluster.create_topic(name, 1, config).await;
}

async fn set_config_with_retries(cluster: &Cluster, topic: &str, name: &str, value: &str) {
    eventually("the setting is changed", async || {
        let node = (0..3).find(|node| cluster.is_running(*node))?;
        let url = cluster.url(node, &format!("/v1/topics/{topic}/config"));
        let response = cluster.client.patch(url).json(&json!({name: value})).send().await.ok()?;
        response.status().is_success().then_some(())
    })
    .await;
}

/// Reads partition 0 from the log start offset to the high watermark, through any node that
/// responds.
async fn read_from_any_node(
    client: &reqwest::Client,
    nodes: &[String],
    topic: &str,
) -> Vec<StoredRecord> {
    let mut records: Vec<StoredRecord> = Vec::new();
    let mut from = "earliest".to_owned();
    let started = Instant::now();
    let mut round = 0;
    loop {
        assert!(started.elapsed() < DEADLINE, "reading {topic} takes too long, at {from}");
        round += 1;
        let node = &nodes[round % nodes.len()];
        let path =
            format!("/v1/topics/{topic}/partitions/0/records?offset={from}&max_bytes=262144");
        let Ok(response) = client.get(format!("http://{node}{path}")).send().await else {
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        };
        let status = response.status();
        if status.is_server_error() {
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        }
        assert_eq!(status, 200, "{path}: {}", response.text().await.unwrap());
        let page: Value = response.json().await.unwrap();
        for record in page["records"].as_array().unwrap() {
            let value = record["value"].as_str();
            let record = StoredRecord {
                offset: record["offset"].as_u64().unwrap(),
                key: record["key"].as_str().unwrap().to_owned(),
                number: value.map(|value| value.split('.').next().unwrap().parse().unwrap()),
            };
            assert!(
                records.last().is_none_or(|last| last.offset < record.offset),
                "offsets increase"
            );
            records.push(record);
        }
        let next = page["next_offset"].as_u64().unwrap();
        if next >= page["high_watermark"].as_u64().unwrap() {
            return records;
        }
        from = next.to_string();
    }
}

fn numbered_value(number: u64) -> String {
    format!("{number}.{}", "x".repeat(VALUE_BYTES))
}

/// The records that a writer has sent and that the cluster has acknowledged.
#[derive(Default)]
struct WriteHistory {
    /// The key and number of each acknowledged record, by offset.
    acknowledged: Mutex<BTreeMap<u64, (String, u64)>>,
    /// The last acknowledged number of each key.
    last_by_key: Mutex<BTreeMap<String, u64>>,
    /// The highest number that was sent.
    highest_sent: AtomicU64,
}

impl WriteHistory {
    fn last_by_key(&self) -> BTreeMap<String, u64> {
        self.last_by_key.lock().unwrap().clone()
    }

    /// Checks the records in `records`. Each key in `before` must have its last acknowledged record
    /// or a later one, and each acknowledged offset that survived compaction must hold the record
    /// that was acknowledged there.
    fn check(&self, before: &BTreeMap<String, u64>, records: &[StoredRecord]) {
        let acknowledged = self.acknowledged.lock().unwrap();
        let mut table = BTreeMap::new();
        for StoredRecord { offset, key, number } in records {
            let number = number.expect("the writer sends no tombstones");
            if let Some(expected) = acknowledged.get(offset) {
                assert_eq!(expected, &(key.clone(), number), "offset {offset}");
            }
            table.insert(key.clone(), number);
        }
        let sent = self.highest_sent.load(Ordering::Relaxed);
        for (key, number) in before {
            let actual = table.get(key).unwrap_or_else(|| panic!("key {key} is missing"));
            assert!((number..=&sent).contains(&actual), "key {key}: {actual}, after {number}");
        }
    }
}

/// A writer that repeatedly overwrites the same keys until it is stopped.
struct Writer {
    history: Arc<WriteHistory>,
    stop: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Writer {
    fn start(cluster: &Cluster, topic: &str) -> Self {
        let history = Arc::new(WriteHistory::default());
        let stop = Arc::new(AtomicBool::new(false));
        let client = cluster.client.clone();
        let nodes = cluster.http_addresses();
        let path = format!("/v1/topics/{topic}/partitions/0/records?timeout_ms=2000");
        let task_history = Arc::clone(&history);
        let stopped = Arc::clone(&stop);
        let task = tokio::spawn(async move {
            let mut number = 0_u64;
            let mut round = 0;
            while !stopped.load(Ordering::Relaxed) {
                let numbers = number..number + WRITE_RECORDS;
                number = numbers.end;
                task_history.highest_sent.store(number, Ordering::Relaxed);
                let key = |number: u64| (number * 7 % KEYS).to_string();
                let records: Vec<Value> = numbers
                    .clone()
                    .map(|number| json!({"key": key(number), "value": numbered_value(number)}))
                    .collect();
                let url = format!("http://{}{path}", nodes[round % nodes.len()]);
                let result = client.post(url).json(&json!({"records": records})).send().await;
                let Some(response) = result.ok().filter(|response| response.status() == 200) else {
                    // The outcome is unknown. The next request uses higher numbers, so either
                    // outcome passes the check.
                    round += 1;
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    continue;
                };
                let Ok(body) = response.json::<Value>().await else { continue };
                let offsets = body["offsets"].as_array().unwrap();
                for (number, offset) in numbers.zip(offsets) {
                    let offset = offset["offset"].as_u64().unwrap();
                    task_history.acknowledged.lock().unwrap().insert(offset, (key(number), number));
                    task_history.last_by_key.lock().unwrap().insert(key(number), number);
                }
            }
        });
        Self { history, stop, task }
    }

    /// Waits until `additional` additional records have been acknowledged.
    async fn wait_for_acks(&self, additional: usize) {
        let count = || self.history.acknowledged.lock().unwrap().len();
        let target = count() + additional;
        eventually("more records are written", async || (count() >= target).then_some(())).await;
    }

    async fn stop(self) -> Arc<WriteHistory> {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.unwrap();
        self.history
    }
}

/// Makes each node the leader in rotation until all three return the same records. The caller must
/// prevent new compactions from being scheduled. Each replica runs the already committed ones at
/// its own pace.
async fn wait_for_replicas_to_agree(cluster: &mut Cluster, topic: &str) -> Vec<StoredRecord> {
    let mut logs = vec![Vec::new(); 3];
    let started = Instant::now();
    for chosen in (0..3).cycle() {
        logs[chosen] = read_with_leader(cluster, chosen, topic).await;
        if !logs[0].is_empty() && logs.iter().all(|log| *log == logs[0]) {
            break;
        }
        let counts: Vec<usize> = logs.iter().map(Vec::len).collect();
        assert!(started.elapsed() < 2 * DEADLINE, "replicas hold {counts:?} records");
    }
    logs.swap_remove(0)
}

/// Restarts the other nodes until `chosen` is the leader, and returns the records that it serves.
async fn read_with_leader(cluster: &mut Cluster, chosen: usize, topic: &str) -> Vec<StoredRecord> {
    let one = (chosen + 1) % 3;
    let other = (chosen + 2) % 3;
    let started = Instant::now();
    loop {
        assert!(started.elapsed() < DEADLINE, "node {chosen} did not become the leader");
        cluster.wait_until_in_sync(topic).await;
        // `chosen` is likely to win, because it is already campaigning when the other node
        // restarts.
        cluster.kill(one);
        cluster.kill(other);
        cluster.start_node(one);
        let leader = eventually("one of the two nodes leads", async || {
            let id = cluster.describe(topic).await?["partitions"][0]["leader"].as_u64()?;
            [chosen, one].into_iter().find(|node| cluster.nodes[*node].id == id)
        })
        .await;
        let log =
            read_from_any_node(&cluster.client, &cluster.http_addresses()[leader..=leader], topic)
                .await;
        cluster.start_node(other);
        cluster.wait_until_healthy().await;
        if leader == chosen {
            return log;
        }
    }
}

async fn wait_for_compaction(cluster: &Cluster, topic: &str) {
    eventually("the log is compacted", async || {
        let records = read_from_any_node(&cluster.client, &cluster.http_addresses(), topic).await;
        (records.len() as u64 <= KEYS + UNCOMPACTED_RECORDS_MAX).then_some(())
    })
    .await;
}

async fn compaction_keeps_the_latest_record_of_each_key_and_replicas_agree(engine: &'static str) {
    let mut cluster = start_for_compaction(engine).await;
    create_compacted_topic(&cluster, "table").await;
    let writer = Writer::start(&cluster, "table");
    writer.wait_for_acks(200).await;
    let history = Arc::clone(&writer.history);
    let target = 4_000;
    let mut reads = 0;
    while history.acknowledged.lock().unwrap().len() < target || reads < 5 {
        let before = history.last_by_key();
        let records = read_from_any_node(&cluster.client, &cluster.http_addresses(), "table").await;
        history.check(&before, &records);
        reads += 1;
    }
    let history = writer.stop().await;
    wait_for_compaction(&cluster, "table").await;
    // Stop scheduling new compactions, so that all replicas can finish the committed ones.
    set_config_with_retries(&cluster, "table", "min.cleanable.dirty.ratio", "1").await;
    let log = wait_for_replicas_to_agree(&mut cluster, "table").await;
    history.check(&history.last_by_key(), &log);
    let written = history.acknowledged.lock().unwrap().len();
    eprintln!(
        "{engine}: {reads} reads from the beginning; of {written} records, {} remain",
        log.len()
    );
    assert!(log.len() as u64 <= KEYS + UNCOMPACTED_RECORDS_MAX, "{} records", log.len());
    let next = cluster.describe("table").await.unwrap()["partitions"][0]["high_watermark"].clone();
    assert!(next.as_u64().unwrap() >= written as u64, "compaction preserves offsets");
}

async fn tombstones_are_removed_after_their_retention_time(engine: &'static str) {
    let mut cluster = start_for_compaction(engine).await;
    create_compacted_topic(&cluster, "deleted").await;
    let post = async |records: Vec<Value>| {
        eventually("a write succeeds", async || {
            let url = cluster.url(0, "/v1/topics/deleted/partitions/0/records");
            let post = cluster.client.post(url).json(&json!({"records": records}));
            (post.send().await.ok()?.status() == 200).then_some(())
        })
        .await;
    };
    let keys: Vec<String> = (0..KEYS).map(|key| key.to_string()).collect();
    post(keys.iter().map(|key| json!({"key": key, "value": numbered_value(1)})).collect()).await;
    post(keys.iter().step_by(2).map(|key| json!({"key": key, "value": null})).collect()).await;
    // Write filler records, so that the segments with the records above are sealed.
    for number in 0..30 {
        post((0..10).map(|_| json!({"key": "filler", "value": numbered_value(number)})).collect())
            .await;
    }
    wait_for_compaction(&cluster, "deleted").await;
    let tombstones = |stored: &[StoredRecord]| -> BTreeSet<String> {
        let deleted = stored.iter().filter(|record| record.number.is_none());
        deleted.map(|record| record.key.clone()).collect()
    };
    let even: BTreeSet<String> = keys.iter().step_by(2).cloned().collect();
    let stored = read_from_any_node(&cluster.client, &cluster.http_addresses(), "deleted").await;
    assert_eq!(tombstones(&stored), even, "tombstones are retained for a day by default");
    // The tombstones must expire even though nothing more is written.
    set_config_with_retries(&cluster, "deleted", "delete.retention.ms", "1").await;
    eventually("tombstones expire", async || {
        let stored =
            read_from_any_node(&cluster.client, &cluster.http_addresses(), "deleted").await;
        tombstones(&stored).is_empty().then_some(())
    })
    .await;
    set_config_with_retries(&cluster, "deleted", "min.cleanable.dirty.ratio", "1").await;
    set_config_with_retries(&cluster, "deleted", "delete.retention.ms", "86400000").await;
    let log = wait_for_replicas_to_agree(&mut cluster, "deleted").await;
    let remaining: BTreeSet<&String> = log.iter().map(|record| &record.key).collect();
    assert!(even.iter().all(|key| !remaining.contains(key)), "deleted keys leave no records");
    assert!(keys.iter().skip(1).step_by(2).all(|key| remaining.contains(key)), "other keys remain");
}

async fn a_key_stays_deleted_on_a_replica_that_missed_the_tombstone(engine: &'static str) {
    let mut cluster = start_for_compaction(engine).await;
    create_compacted_topic(&cluster, "t").await;
    set_config_with_retries(&cluster, "t", "delete.retention.ms", "1").await;
    let write = async |cluster: &Cluster, keys: std::ops::Range<u64>| {
        for key in keys {
            let record = json!({"key": key.to_string(), "value": numbered_value(key)});
            cluster.produce_until_accepted(0, "t", &[record]).await;
        }
    };
    let compacted = async |cluster: &Cluster, offset: u64| {
        eventually("the log is compacted", async || {
            let history = cluster.get(0, "/v1/topics/t/partitions/0/history").await?;
            (history["compaction_applied"]["compacted_below"].as_u64()? > offset).then_some(())
        })
        .await;
    };
    // The other keys stay, so that no trim or repack replaces the log of the stopped replica.
    write(&cluster, 0..100).await;
    cluster.wait_until_in_sync("t").await;
    cluster.terminate(2).await;
    cluster.produce_until_accepted(0, "t", &[json!({"key": "1", "value": null})]).await;
    // The tombstone expires after the first of these compactions, and the others would remove it.
    for first in [100, 200, 300] {
        write(&cluster, first..first + 100).await;
        compacted(&cluster, first + 10).await;
    }
    let values_of_key = async |cluster: &Cluster| -> Vec<Option<u64>> {
        let stored = read_from_any_node(&cluster.client, &cluster.http_addresses(), "t").await;
        stored.iter().filter(|record| record.key == "1").map(|record| record.number).collect()
    };
    assert_eq!(values_of_key(&cluster).await, [None], "the tombstone waits for the third replica");

    cluster.start_node(2);
    eventually("it expires", async || values_of_key(&cluster).await.is_empty().then_some(())).await;
    let log = wait_for_replicas_to_agree(&mut cluster, "t").await;
    assert!(log.iter().all(|record| record.key != "1"));
}

async fn a_node_killed_while_it_compacts_loses_nothing(engine: &'static str) {
    let mut cluster = start_for_compaction(engine).await;
    create_compacted_topic(&cluster, "killed").await;
    let writer = Writer::start(&cluster, "killed");
    for round in 0..6 {
        // Write several segments, so that a compaction is always in progress.
        writer.wait_for_acks(400).await;
        let leader = cluster.leader("killed", 0).await;
        let victim = (leader + round % 2) % 3;
        cluster.kill(victim);
        writer.wait_for_acks(100).await;
        let before = writer.history.last_by_key();
        let records =
            read_from_any_node(&cluster.client, &cluster.http_addresses(), "killed").await;
        writer.history.check(&before, &records);
        cluster.start_node(victim);
        cluster.wait_until_healthy().await;
        cluster.wait_until_in_sync("killed").await;
    }
    let history = writer.stop().await;
    wait_for_compaction(&cluster, "killed").await;
    set_config_with_retries(&cluster, "killed", "min.cleanable.dirty.ratio", "1").await;
    let log = wait_for_replicas_to_agree(&mut cluster, "killed").await;
    history.check(&history.last_by_key(), &log);
}

async fn disk_usage_is_bounded_under_constant_overwriting(engine: &'static str) {
    /// The limit on disk usage per node, which covers live and uncompacted records, spare files and
    /// the state database.
    const DISK_BYTES_MAX: u64 = 48 * SEGMENT_BYTES;
    let cluster = start_for_compaction(engine).await;
    create_compacted_topic(&cluster, "bounded").await;
    let before: Vec<u64> = (0..3).map(|node| cluster.disk_bytes(node)).collect();
    let writer = Writer::start(&cluster, "bounded");
    let started = Instant::now();
    eprintln!("  seconds  records written  MB written  KB on disk of node 1, 2, 3  log start");
    let mut peak = 0;
    for _ in 0..12 {
        writer.wait_for_acks(2_000).await;
        let used = || (0..3).map(|node| cluster.disk_bytes(node).saturating_sub(before[node]));
        peak = used().max().unwrap().max(peak);
        eventually("the disk space is freed", async || {
            (used().max().unwrap() < DISK_BYTES_MAX).then_some(())
        })
        .await;
        let written = writer.history.acknowledged.lock().unwrap().len();
        let kib: Vec<u64> = used().map(|bytes| bytes >> 10).collect();
        let view = cluster.describe("bounded").await.unwrap();
        eprintln!(
            "  {:7.1}  {written:15}  {:10}  {kib:?}  {}",
            started.elapsed().as_secs_f64(),
            written * VALUE_BYTES / 1_000_000,
            view["partitions"][0]["log_start_offset"],
        );
    }
    let history = writer.stop().await;
    let records = read_from_any_node(&cluster.client, &cluster.http_addresses(), "bounded").await;
    history.check(&history.last_by_key(), &records);
    let written = history.acknowledged.lock().unwrap().len() as u64 * VALUE_BYTES as u64;
    eprintln!("{written} bytes written; peak disk usage per node was {peak} bytes");
    assert!(written > 6 * DISK_BYTES_MAX, "{written} bytes are too few to test the bound");
}
