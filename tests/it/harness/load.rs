//! Producers that record the outcome of every write, and a check of those outcomes against the log.

use super::Cluster;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// The outcome that a producer observed for one value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteResult {
    /// Appended at this offset.
    Acknowledged(u64),
    /// Definitely not appended.
    Rejected,
    /// Possibly appended: the outcome is unknown.
    Unknown,
}

/// Every value that was sent, with its outcome.
#[derive(Default)]
pub struct WriteHistory {
    outcomes: Mutex<BTreeMap<(u32, String), WriteResult>>,
    acknowledged_at: Mutex<BTreeMap<u32, Vec<Instant>>>,
}

impl WriteHistory {
    /// Returns the number of values with an unknown outcome.
    pub fn unknown_count(&self) -> usize {
        let outcome = self.outcomes.lock().unwrap();
        outcome.values().filter(|outcome| **outcome == WriteResult::Unknown).count()
    }

    pub fn acknowledged_count(&self) -> usize {
        self.outcomes
            .lock()
            .unwrap()
            .values()
            .filter(|outcome| matches!(outcome, WriteResult::Acknowledged(_)))
            .count()
    }

    /// Returns the longest gap between two consecutive acknowledgements in any partition.
    pub fn longest_gap(&self) -> Duration {
        let times = self.acknowledged_at.lock().unwrap();
        let gaps = times.values().flat_map(|times| times.windows(2).map(|pair| pair[1] - pair[0]));
        gaps.max().unwrap_or_default()
    }

    fn record(&self, partition: u32, value: String, outcome: WriteResult) {
        if matches!(outcome, WriteResult::Acknowledged(_)) {
            let mut times = self.acknowledged_at.lock().unwrap();
            times.entry(partition).or_default().push(Instant::now());
        }
        let previous = self.outcomes.lock().unwrap().insert((partition, value), outcome);
        assert_eq!(previous, None, "a value is sent once");
    }

    /// Checks the log: acknowledged records are at their acknowledged offsets, rejected records are
    /// absent, no record is duplicated, every record was sent, and offsets are contiguous.
    pub fn check(&self, partition: u32, log: &[(u64, String)]) {
        let outcome = self.outcomes.lock().unwrap();
        for (expected, (offset, _)) in log.iter().enumerate() {
            assert_eq!(*offset, expected as u64, "offsets of partition {partition} are contiguous");
        }
        let offsets: HashMap<&str, u64> =
            log.iter().map(|(offset, value)| (&**value, *offset)).collect();
        assert_eq!(offsets.len(), log.len(), "no record of partition {partition} is duplicated");
        let mut sent = HashSet::new();
        for ((_, value), outcome) in outcome.iter().filter(|((p, _), _)| *p == partition) {
            sent.insert(&**value);
            match outcome {
                WriteResult::Acknowledged(offset) => assert_eq!(
                    offsets.get(&**value),
                    Some(offset),
                    "record {value} of partition {partition} is at its acknowledged offset"
                ),
                WriteResult::Rejected => {
                    assert_eq!(
                        offsets.get(&**value),
                        None,
                        "rejected record {value} is not in the log"
                    );
                }
                WriteResult::Unknown => {}
            }
        }
        for (value, offset) in &offsets {
            assert!(sent.contains(value), "record {value} at {offset} was never sent");
        }
    }
}

/// Producers that run in the background until they are stopped.
pub struct Load {
    pub history: Arc<WriteHistory>,
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

impl Load {
    /// Starts one producer per partition. Each sends one record at a time without throttling, and
    /// switches to the next node after a failure.
    pub fn start(cluster: &Cluster, topic: &str, partitions: u32) -> Self {
        let all: Vec<usize> = (0..cluster.nodes.len()).collect();
        Self::start_through(cluster, &all, topic, partitions)
    }

    /// Starts one producer per partition that sends only to the given nodes.
    pub fn start_through(cluster: &Cluster, nodes: &[usize], topic: &str, partitions: u32) -> Self {
        let history = Arc::new(WriteHistory::default());
        let stop = Arc::new(AtomicBool::new(false));
        let nodes: Vec<String> =
            nodes.iter().map(|index| cluster.nodes[*index].http.clone()).collect();
        let tasks = (0..partitions)
            .map(|partition| {
                let path =
                    format!("/v1/topics/{topic}/partitions/{partition}/records?timeout_ms=3000");
                let history = Arc::clone(&history);
                let stop = Arc::clone(&stop);
                let client = cluster.client.clone();
                let nodes = nodes.clone();
                tokio::spawn(async move {
                    let mut round = partition as usize;
                    let mut number = 0;
                    while !stop.load(Ordering::Relaxed) {
                        let value = format!("p{partition}-{number}");
                        let url = format!("http://{}{path}", nodes[round % nodes.len()]);
                        let outcome = write_value(&client, &url, &value).await;
                        history.record(partition, value, outcome);
                        number += 1;
                        if !matches!(outcome, WriteResult::Acknowledged(_)) {
                            round += 1;
                            sleep(Duration::from_millis(10)).await;
                        }
                    }
                })
            })
            .collect();
        Self { history, stop, tasks }
    }

    /// Waits until `count` further records were acknowledged.
    pub async fn wait_for_acks(&self, count: usize) {
        let target = self.history.acknowledged_count() + count;
        super::eventually("more records are acknowledged", async || {
            (self.history.acknowledged_count() >= target).then_some(())
        })
        .await;
    }

    /// Stops the producers and returns the recorded outcomes.
    pub async fn stop(self) -> Arc<WriteHistory> {
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.unwrap();
        }
        self.history
    }
}

async fn write_value(client: &reqwest::Client, url: &str, value: &str) -> WriteResult {
    let body = json!({"records": [{"value": value}]});
    let response = match client.post(url).json(&body).send().await {
        Ok(response) => response,
        Err(error) if error.is_connect() => return WriteResult::Rejected,
        Err(_) => return WriteResult::Unknown,
    };
    let status = response.status();
    let Ok(result) = response.json::<Value>().await else { return WriteResult::Unknown };
    if status == 200 {
        return WriteResult::Acknowledged(result["offsets"][0]["offset"].as_u64().unwrap());
    }
    match result["outcome"].as_str() {
        Some("not_appended") => WriteResult::Rejected,
        Some("unknown") => WriteResult::Unknown,
        _ => panic!("{status}: {result}: an error must report the outcome of the write"),
    }
}
