//! `ottla bench idle`: measures the resource usage of many idle partitions, and how long they have
//! no leader after a node is killed.

use crate::nodes::TemporaryCluster;
use crate::options::IdleArgs;
use crate::report::compare::Comparable;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::{Size, to_f64};
use cli::table::Table;
use client::{Client, NewTopic};
use protocol::TopicName;
use rustix::process::Signal;
use serde::Serialize;
use server_core::process;
use std::time::Duration;
use tokio::time::{Instant, interval, sleep};

/// The partitions of each topic. Larger topics could take longer to create than a request may last.
const PARTITIONS_PER_TOPIC: u32 = 1000;
/// How long to let pending work finish before a measurement.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// How long the nodes are measured before the partitions are created.
const EMPTY_WINDOW: Duration = Duration::from_secs(5);
/// The interval between checks of the partitions' state.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time within which all partitions must have a leader, or be in sync.
const TIMEOUT: Duration = Duration::from_mins(5);

/// The result of the idle benchmark.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct IdleReport {
    bench: &'static str,
    version: &'static str,
    engine: String,
    partitions: u32,
    /// The time from the create request until every partition has a leader, and until every replica
    /// is in sync.
    all_led_seconds: f64,
    all_in_sync_seconds: f64,
    nodes: Vec<IdleNodeUsage>,
    /// The number of partitions that the killed node led, and the time from the kill until all have
    /// a new leader.
    killed_node_led: usize,
    all_led_again_seconds: f64,
}

/// The resource usage of one node. CPU usage is in percent of one core.
#[derive(Debug, Clone, Serialize)]
struct IdleNodeUsage {
    id: u64,
    empty_cpu_percent: f64,
    empty_resident_bytes: u64,
    cpu_percent: f64,
    resident_bytes: u64,
    threads: usize,
}

/// Measures the nodes without and with partitions, then kills one node.
pub(crate) async fn run(
    args: &IdleArgs,
    nodes: &TemporaryCluster,
    client: &Client,
    output: &Output,
) -> Result<IdleReport, Failure> {
    let pids = nodes.pids();
    let resident = || pids.iter().map(|&pid| process::resident_bytes(pid)).collect::<Vec<_>>();
    output.note("measuring the nodes without partitions");
    sleep(SETTLE_TIME).await;
    let empty_cpu = cpu_percent(&pids, EMPTY_WINDOW).await;
    let empty_resident = resident();
    output.note(format!("creating {} partitions", args.partitions));
    let start = Instant::now();
    let topics = topics(args.partitions);
    for (topic, partitions) in &topics {
        let new_topic = NewTopic { partitions: Some(*partitions), ..NewTopic::default() };
        client.create(topic, &new_topic).await?;
    }
    wait_until(client, &topics, PartitionCondition::HasLeader).await?;
    let all_led = start.elapsed();
    wait_until(client, &topics, PartitionCondition::InSync).await?;
    let all_in_sync = start.elapsed();
    output.note(format!("measuring the nodes for {:?}", args.duration));
    sleep(SETTLE_TIME).await;
    let cpu = cpu_percent(&pids, args.duration).await;
    let loaded_resident = resident();
    let threads = pids.iter().map(|&pid| process::threads(pid));
    let samples = threads.zip(empty_cpu).zip(empty_resident).zip(cpu).zip(loaded_resident).zip(1..);
    let usage = samples.map(
        |(((((threads, empty_cpu_percent), empty_resident_bytes), cpu_percent), bytes), id)| {
            IdleNodeUsage {
                id,
                empty_cpu_percent,
                empty_resident_bytes,
                cpu_percent,
                resident_bytes: bytes,
                threads,
            }
        },
    );
    let usage = usage.collect();
    let victim = u64::try_from(pids.len()).unwrap_or_default();
    let killed_node_led = count_led_by(client, &topics, victim).await?;
    output.note(format!("killing node {victim}, which leads {killed_node_led} partitions"));
    let killed_at = Instant::now();
    nodes.signal(victim, Signal::KILL);
    wait_until(client, &topics, PartitionCondition::HasLeaderOtherThan(victim)).await?;
    Ok(IdleReport {
        bench: "idle",
        version: env!("CARGO_PKG_VERSION"),
        engine: nodes.engine().to_owned(),
        partitions: args.partitions,
        all_led_seconds: all_led.as_secs_f64(),
        all_in_sync_seconds: all_in_sync.as_secs_f64(),
        nodes: usage,
        killed_node_led,
        all_led_again_seconds: killed_at.elapsed().as_secs_f64(),
    })
}

/// Splits the partitions over topics, and returns each topic's name and partition count.
fn topics(partitions: u32) -> Vec<(TopicName, u32)> {
    let topics = (0..partitions.div_ceil(PARTITIONS_PER_TOPIC)).map(|number| {
        let name = TopicName::new(&format!("idle-{number}")).expect("letters, a hyphen and digits");
        (name, PARTITIONS_PER_TOPIC.min(partitions - number * PARTITIONS_PER_TOPIC))
    });
    topics.collect()
}

#[derive(Debug, Clone, Copy)]
enum PartitionCondition {
    HasLeader,
    InSync,
    HasLeaderOtherThan(u64),
}

/// Waits until every partition meets `condition`.
async fn wait_until(
    client: &Client,
    topics: &[(TopicName, u32)],
    condition: PartitionCondition,
) -> Result<(), Failure> {
    let deadline = Instant::now() + TIMEOUT;
    let mut ticker = interval(POLL_INTERVAL);
    for (topic, _) in topics {
        loop {
            ticker.tick().await;
            let view = client.describe(topic).await?;
            let mut partitions = view.partitions.iter();
            let done = partitions.all(|partition| match condition {
                PartitionCondition::HasLeader => partition.leader.is_some(),
                PartitionCondition::InSync => partition.in_sync.len() == partition.replicas.len(),
                PartitionCondition::HasLeaderOtherThan(node) => {
                    partition.leader.is_some_and(|leader| leader != node)
                }
            });
            if done {
                break;
            }
            if Instant::now() >= deadline {
                let reason = format!(
                    "topic {topic}: not all partitions reached the state {condition:?} within {TIMEOUT:?}"
                );
                return Err(Failure::new(Exit::Unavailable, reason));
            }
        }
    }
    Ok(())
}

async fn count_led_by(
    client: &Client,
    topics: &[(TopicName, u32)],
    node: u64,
) -> Result<usize, Failure> {
    let mut count = 0;
    for (topic, _) in topics {
        let view = client.describe(topic).await?;
        count += view.partitions.iter().filter(|partition| partition.leader == Some(node)).count();
    }
    Ok(count)
}

async fn cpu_percent(pids: &[u32], window: Duration) -> Vec<f64> {
    let before: Vec<Duration> = pids.iter().map(|&pid| process::cpu(pid)).collect();
    sleep(window).await;
    let used =
        pids.iter().zip(before).map(|(&pid, before)| process::cpu(pid).saturating_sub(before));
    used.map(|used| used.as_secs_f64() / window.as_secs_f64().max(1e-6) * 100.0).collect()
}

impl Comparable for IdleReport {
    const SETTINGS: &'static [&'static str] = &["engine", "partitions"];
    const FIGURES: &'static [&'static str] = &[
        "nodes[id].cpu_percent",
        "nodes[id].resident_bytes",
        "nodes[id].threads",
        "all_led_seconds",
        "all_in_sync_seconds",
        "all_led_again_seconds",
    ];

    fn render(&self) -> String {
        let headers = [
            "NODE",
            "NO PARTITIONS: CPU %",
            "MEMORY",
            "WITH PARTITIONS: CPU %",
            "MEMORY",
            "PER PARTITION",
            "THREADS",
        ];
        let mut table = Table::new(headers).right_align([0, 1, 2, 3, 4, 5, 6]);
        for node in &self.nodes {
            let extra_bytes = to_f64(node.resident_bytes.saturating_sub(node.empty_resident_bytes));
            table.row([
                node.id.to_string(),
                format!("{:.1}", node.empty_cpu_percent),
                Size(node.empty_resident_bytes).to_string(),
                format!("{:.1}", node.cpu_percent),
                Size(node.resident_bytes).to_string(),
                format!("{:.0} KiB", extra_bytes / 1024.0 / f64::from(self.partitions)),
                node.threads.to_string(),
            ]);
        }
        format!(
            "idle: {} partitions × 3 replicas, 3 temporary nodes, engine={}\n\n{}\n\nall partitions had a leader after {:.2} s and were in sync after {:.2} s; \
             the {} partitions of a killed node had a new leader after {:.2} s",
            self.partitions,
            self.engine,
            table.render(),
            self.all_led_seconds,
            self.all_in_sync_seconds,
            self.killed_node_led,
            self.all_led_again_seconds,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_has_a_thousand_partitions_at_most() {
        let sizes = |partitions| topics(partitions).iter().map(|topic| topic.1).collect::<Vec<_>>();
        assert_eq!(sizes(300), [300]);
        assert_eq!(sizes(1000), [1000]);
        assert_eq!(sizes(2500), [1000, 1000, 500]);
    }
}
