//! Idempotent producers against real processes, with lost responses, kills and purges. Every record
//! must be in the log exactly once and in order, and the producer must learn its offset.

use crate::harness::{Cluster, Options, eventually, on_engines};
use futures::future::join_all;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use testbed::{Fault, Link};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

on_engines! {
    lost_responses_and_leader_kills_cause_no_duplicates: segment sled;
    lost_responses_and_whole_cluster_kills_cause_no_duplicates: segment sled;
    producer_state_survives_catching_up_from_a_snapshot: segment sled;
    a_write_forwarded_to_a_hung_leader_is_retried_and_appended_once: segment sled;
}

/// The number of records per batch.
const BATCH: u32 = 2;
/// One in this many batches is first sent through a proxy that drops the response.
const DROP_RESPONSE_EVERY: u32 = 3;

/// State shared by the producers.
struct SharedState {
    client: reqwest::Client,
    nodes: Vec<String>,
    proxies: Vec<Link>,
    stop: AtomicBool,
    acked_batches: AtomicUsize,
    duplicates: AtomicUsize,
}

/// The acknowledged offset of each record of one producer, by value.
type AckedOffsets = BTreeMap<String, u64>;

/// Producers that run in the background until they are stopped, some with several batches in
/// flight.
struct Producers {
    shared: Arc<SharedState>,
    tasks: Vec<JoinHandle<(u32, AckedOffsets)>>,
}

impl Producers {
    fn start(cluster: &Cluster, topic: &'static str, partitions: u32) -> Self {
        let nodes: Vec<String> = cluster.http_addresses();
        let shared = Arc::new(SharedState {
            client: cluster.client.clone(),
            proxies: nodes
                .iter()
                .map(|node| Link::start(node, Fault::CutAfter(0)).unwrap())
                .collect(),
            nodes,
            stop: AtomicBool::new(false),
            acked_batches: AtomicUsize::new(0),
            duplicates: AtomicUsize::new(0),
        });
        // Each partition has one producer with one batch in flight, and one with four.
        let tasks = (0..partitions)
            .flat_map(|partition| [(partition, 1), (partition, 4)])
            .map(|(partition, window)| {
                let shared = Arc::clone(&shared);
                tokio::spawn(async move {
                    (partition, run_producer(&shared, topic, partition, window).await)
                })
            })
            .collect();
        Self { shared, tasks }
    }

    /// Waits until `count` further batches are acknowledged.
    async fn wait_for_acks(&self, count: usize) {
        let target = self.shared.acked_batches.load(Ordering::Relaxed) + count;
        eventually("more batches are acknowledged", async || {
            assert!(!self.tasks.iter().any(JoinHandle::is_finished), "a producer has failed");
            (self.shared.acked_batches.load(Ordering::Relaxed) >= target).then_some(())
        })
        .await;
    }

    /// Stops the producers and compares the acknowledged offsets with the log, read through each
    /// running node.
    async fn stop_and_verify(self, cluster: &Cluster, topic: &str) {
        self.shared.stop.store(true, Ordering::Relaxed);
        let mut acked: BTreeMap<u32, Vec<AckedOffsets>> = BTreeMap::new();
        for task in self.tasks {
            let (partition, offsets) = task.await.unwrap();
            acked.entry(partition).or_default().push(offsets);
        }
        for (partition, producers) in acked {
            for at in (0..cluster.nodes.len()).filter(|at| cluster.is_running(*at)) {
                let log = cluster.read_all(at, topic, partition).await;
                let sent: usize = producers.iter().map(AckedOffsets::len).sum();
                assert_eq!(log.len(), sent, "as many records as were sent");
                let at: BTreeMap<&str, u64> =
                    log.iter().map(|(offset, value)| (value.as_str(), *offset)).collect();
                assert_eq!(at.len(), log.len(), "no record is duplicated");
                for offsets in &producers {
                    // Values sort in the order in which they were produced, so their offsets must
                    // increase.
                    let mut previous = None;
                    for (value, offset) in offsets {
                        assert_eq!(at.get(value.as_str()), Some(offset), "{value}");
                        assert!(previous < Some(offset), "{value} is out of order");
                        previous = Some(offset);
                    }
                }
            }
        }
        let duplicates = self.shared.duplicates.load(Ordering::Relaxed);
        let batches = self.shared.acked_batches.load(Ordering::Relaxed);
        assert!(duplicates > 0, "no response was lost");
        eprintln!("{batches} batches, {duplicates} of them acknowledged as duplicates");
    }
}

/// Sends the batches of one producer, `window` at a time, until it is stopped.
async fn run_producer(
    shared: &SharedState,
    topic: &str,
    partition: u32,
    window: u32,
) -> AckedOffsets {
    let producer_id = format!("p{partition}-{window}");
    let mut acked = AckedOffsets::new();
    let mut batch = 0;
    while !shared.stop.load(Ordering::Relaxed) {
        // Send the first batch alone, because the broker accepts any sequence number from an
        // unknown producer.
        let count = if batch == 0 { 1 } else { window };
        let in_flight = (batch..batch + count).rev().map(|batch| {
            let pending = PendingBatch { topic, partition, name: &producer_id, batch };
            async move { (batch, pending.send_until_acked(shared).await) }
        });
        for (batch, offset) in join_all(in_flight).await {
            for record in 0..BATCH {
                acked.insert(
                    producer_value(&producer_id, batch * BATCH + record),
                    offset + u64::from(record),
                );
            }
        }
        batch += count;
    }
    acked
}

fn producer_value(producer_id: &str, number: u32) -> String {
    format!("{producer_id}:{number:09}")
}

/// A batch that the test sends.
struct PendingBatch<'a> {
    topic: &'a str,
    partition: u32,
    name: &'a str,
    batch: u32,
}

impl PendingBatch<'_> {
    /// Sends the batch until it is acknowledged, and returns its base offset.
    async fn send_until_acked(&self, shared: &SharedState) -> u64 {
        let first_seq = self.batch * BATCH;
        let records: Vec<Value> = (first_seq..first_seq + BATCH)
            .map(|number| json!({"value": producer_value(self.name, number)}))
            .collect();
        let body = json!({ "records": records }).to_string();
        let started = Instant::now();
        for attempt in self.batch as usize.. {
            assert!(
                started.elapsed() < crate::harness::DEADLINE,
                "{}: batch {}",
                self.name,
                self.batch
            );
            let is_first = attempt == self.batch as usize;
            let node = if is_first && self.batch.is_multiple_of(DROP_RESPONSE_EVERY) {
                &shared.proxies[attempt % shared.proxies.len()].address()
            } else {
                &shared.nodes[attempt % shared.nodes.len()]
            };
            let topic = self.topic;
            let partition = self.partition;
            let url = format!(
                "http://{node}/v1/topics/{topic}/partitions/{partition}/records?timeout_ms=3000"
            );
            let request = shared.client.post(url).header("content-type", "application/json");
            let request =
                request.header("producer-id", self.name).header("producer-seq", first_seq);
            if let Ok(response) = request.body(body.clone()).send().await
                && let Some(offset) = self.acked_offset(shared, response).await
            {
                return offset;
            }
            sleep(Duration::from_millis(10)).await;
        }
        unreachable!("the loop only exits by returning")
    }

    /// Returns the base offset if the response is an acknowledgement, or `None` if the batch must
    /// be retried.
    async fn acked_offset(&self, shared: &SharedState, response: reqwest::Response) -> Option<u64> {
        let status = response.status().as_u16();
        let duplicate = response.headers().contains_key("duplicate");
        let body: Value = response.json().await.ok()?;
        match status {
            200 => {
                shared.acked_batches.fetch_add(1, Ordering::Relaxed);
                shared.duplicates.fetch_add(usize::from(duplicate), Ordering::Relaxed);
                let base_offset = body["offsets"][0]["offset"].as_u64().unwrap();
                assert_eq!(body["offsets"][1]["offset"], base_offset + 1, "a batch is atomic");
                Some(base_offset)
            }
            // Earlier batches are still being retried.
            409 if body["expected_seq"].as_u64() < Some(u64::from(self.batch * BATCH)) => None,
            429 | 503 | 504 => None,
            _ => panic!("{}: batch {}: {status}: {body}", self.name, self.batch),
        }
    }
}

async fn lost_responses_and_leader_kills_cause_no_duplicates(engine: &'static str) {
    let mut cluster = Cluster::start(Options::three(engine)).await;
    cluster.create_topic("kills", 2, json!({})).await;
    let producers = Producers::start(&cluster, "kills", 2);
    for partition in [0, 1, 0] {
        producers.wait_for_acks(50).await;
        let leader = cluster.leader("kills", partition).await;
        cluster.kill(leader);
        producers.wait_for_acks(50).await;
        cluster.start_node(leader);
        cluster.wait_until_healthy().await;
    }
    producers.stop_and_verify(&cluster, "kills").await;
}

async fn lost_responses_and_whole_cluster_kills_cause_no_duplicates(engine: &'static str) {
    // With small segments, part of the producer state comes from checkpoints and part from
    // replaying the log.
    let options = Options::three(engine).with_flag("--segment-bytes", 65_536);
    let mut cluster = Cluster::start(options).await;
    cluster.create_topic("all", 2, json!({})).await;
    let producers = Producers::start(&cluster, "all", 2);
    for _ in 0..2 {
        producers.wait_for_acks(200).await;
        for node in 0..3 {
            cluster.kill(node);
        }
        for node in 0..3 {
            cluster.start_node(node);
        }
        cluster.wait_until_healthy().await;
    }
    producers.wait_for_acks(50).await;
    producers.stop_and_verify(&cluster, "all").await;
}

/// Sends a record from producer `p` through node `node`, retrying connection errors, 503 and 504.
/// Returns the status and body.
async fn produce_with_seq(cluster: &Cluster, node: usize, topic: &str, seq: u32) -> (u16, Value) {
    let url = cluster.url(node, &format!("/v1/topics/{topic}/partitions/0/records"));
    eventually("the response is not a transient error", async || {
        let body = json!({ "records": [{ "value": format!("p-{seq}") }] });
        let request = cluster.client.post(&url).json(&body).header("producer-id", "p");
        let response = request.header("producer-seq", seq).send().await.ok()?;
        let status = response.status().as_u16();
        let result: Value = response.json().await.ok()?;
        (!matches!(status, 503 | 504)).then_some((status, result))
    })
    .await
}

async fn producer_state_survives_catching_up_from_a_snapshot(engine: &'static str) {
    let options = Options::three(engine).with_flag("--segment-bytes", 65_536);
    let mut cluster = Cluster::start(options).await;
    cluster.create_topic("purged", 1, json!({})).await;
    // Kill the preferred leader, because leadership returns to it once it is in sync again.
    let preferred = cluster.leader("purged", 0).await;
    let other = (preferred + 1) % 3;
    assert_eq!(produce_with_seq(&cluster, other, "purged", 0).await.0, 200);
    cluster.kill(preferred);
    let mut offsets = Vec::new();
    for seq in 1..8 {
        let (status, body) = produce_with_seq(&cluster, other, "purged", seq).await;
        assert_eq!(status, 200, "{body}");
        offsets.push((seq, body["offsets"][0]["offset"].as_u64().unwrap()));
    }
    let path = "/v1/topics/purged/partitions/0";
    let filler = "x".repeat(1000);
    let records: Vec<Value> = (0..20).map(|_| json!({ "value": filler })).collect();
    for _ in 0..20 {
        let url = cluster.url(other, &format!("{path}/records"));
        let response = cluster.client.post(url).json(&json!({ "records": records })).send().await;
        assert_eq!(response.unwrap().status(), 200);
    }
    let trim = cluster.client.post(cluster.url(other, &format!("{path}/trim")));
    let trimmed = trim.json(&json!({ "offset": 400 })).send().await.unwrap();
    assert_eq!(trimmed.status(), 200, "{}", trimmed.text().await.unwrap());
    cluster.start_node(preferred);
    cluster.wait_until_in_sync("purged").await;
    eventually("the preferred leader leads", async || {
        (cluster.leader("purged", 0).await == preferred).then_some(())
    })
    .await;
    assert!(cluster.read_all(preferred, "purged", 0).await[0].0 >= 400, "the records are gone");
    // The leader never received these records, yet it knows the offsets of exactly the last five
    // batches.
    for (seq, offset) in &offsets[2..] {
        let (status, body) = produce_with_seq(&cluster, other, "purged", *seq).await;
        assert_eq!(status, 200, "{body}");
        let expected = json!({ "partition": 0, "offset": offset, "duplicate": true });
        assert_eq!(body["offsets"], json!([expected]));
    }
    let (status, body) = produce_with_seq(&cluster, other, "purged", offsets[1].0).await;
    assert_eq!((status, &body["expected_seq"]), (409, &json!(8)), "{body}");
    let (status, body) = produce_with_seq(&cluster, other, "purged", 8).await;
    assert_eq!((status, &body["offsets"][0]["duplicate"]), (200, &Value::Null), "{body}");
    // The producer state also survives a restart from the node's own disk.
    cluster.kill(preferred);
    cluster.start_node(preferred);
    cluster.wait_until_in_sync("purged").await;
    eventually("the preferred leader leads again", async || {
        (cluster.leader("purged", 0).await == preferred).then_some(())
    })
    .await;
    let retried = produce_with_seq(&cluster, preferred, "purged", 8).await.1;
    assert_eq!(retried["offsets"][0]["offset"], body["offsets"][0]["offset"]);
    assert_eq!(retried["offsets"][0]["duplicate"], true);
}

async fn a_write_forwarded_to_a_hung_leader_is_retried_and_appended_once(engine: &'static str) {
    let cluster = Cluster::start(Options::three(engine)).await;
    cluster.create_topic("hangs", 1, json!({})).await;
    assert_eq!(produce_with_seq(&cluster, 0, "hangs", 0).await.0, 200);
    let leader = cluster.leader("hangs", 0).await;
    let other = (leader + 1) % 3;
    cluster.pause(leader).await;
    // The client sends one request; only the broker that received it retries.
    let url = cluster.url(other, "/v1/topics/hangs/partitions/0/records?timeout_ms=30000");
    let request = cluster.client.post(url).json(&json!({ "records": [{ "value": "p-1" }] }));
    let response =
        request.header("producer-id", "p").header("producer-seq", 1).send().await.unwrap();
    let status = response.status();
    let body: Value = response.json().await.unwrap();
    assert_eq!(status, 200, "{body}");
    assert_eq!(body["offsets"][0]["offset"], 1, "{body}");
    cluster.resume(leader);
    cluster.wait_until_healthy().await;
    assert_eq!(
        produce_with_seq(&cluster, leader, "hangs", 1).await.1["offsets"][0]["duplicate"],
        true
    );
    let expected = [(0, "p-0".to_owned()), (1, "p-1".to_owned())];
    for node in 0..3 {
        assert_eq!(cluster.read_all(node, "hangs", 0).await, expected);
    }
}
