//! Takes one node out of service for a while. The cluster is healthy again before the next outage,
//! so a majority is always available, and a correct program can always make progress.

use super::history::{FaultId, FaultKind};
use super::proxy::NODES;
use super::recorder::{Recorder, Usage};
use super::schedule::{Aim, Step};
use cli::failure::Failure;
use client::{Client, PartitionId, TopicName, TopicPartition};
use commands::demo::{Action, TemporaryCluster};
use copy::text::first_names;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

/// The timeout of a request that probes for a new leader. It bounds the error of the measurement,
/// because a request that was forwarded to a paused node hangs.
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);
const PROBE_INTERVAL: Duration = Duration::from_millis(20);
/// The time for a proxy to close its port before a kill, because clients reconnect at once.
const PORT_CLOSE_TIME: Duration = Duration::from_millis(100);
/// The maximum number of partitions that are probed.
const PROBED_PARTITIONS_MAX: usize = 8;

/// A node that is out of service.
pub(super) struct Outage {
    fault: FaultId,
    /// The program's partitions that the node led.
    led: Vec<TopicPartition>,
    /// A client for the other nodes.
    others: Client,
}

impl Outage {
    /// Kills, pauses or isolates the node that `step` aims at.
    pub(super) async fn begin(
        step: Step,
        cluster: &mut TemporaryCluster,
        client: &Client,
        recorder: &Recorder,
    ) -> Result<Self, Failure> {
        let usage = recorder.usage();
        let leaders = leaders(&usage, client).await;
        let aimed = match step.aim {
            Aim::Leader => None,
            Aim::Coordinator => coordinator(step, &usage, client).await,
            Aim::Connection => usage.http_node.map(|node| (node, "served the program".to_owned())),
        };
        let (node, role) = aimed.unzip();
        let node = node
            .or_else(|| step.choose(leaders.iter().map(|(_, leader)| *leader)))
            .or_else(|| step.choose(NODES.into_iter()))
            .expect("the cluster has nodes");
        let led: Vec<_> = leaders
            .into_iter()
            .filter(|(_, leader)| *leader == node)
            .map(|(partition, _)| partition)
            .collect();

        let (action, verb) = if step.kind == FaultKind::Kill {
            (Action::Kill, "killed")
        } else if step.kind == FaultKind::Pause {
            (Action::Pause, "paused")
        } else {
            (Action::Isolate, "isolated")
        };
        if step.kind == FaultKind::Kill {
            recorder.dead_node.send_replace(Some(node));
            sleep(PORT_CLOSE_TIME).await;
        }
        let fault = recorder.add_fault(step.kind, Some(node), describe(verb, node, role, &led));
        cluster.apply(node, action).await?;
        let others = client.with_brokers(&cluster.addresses_except(node), client.timeout());
        Ok(Self { fault, led, others })
    }

    /// Waits for `duration`, and measures the failover meanwhile.
    pub(super) async fn last(self, duration: Duration, recorder: &Recorder) {
        let Self { fault, led, others } = self;
        let end = Instant::now() + duration;
        if !led.is_empty() && timeout_at(end, wait_for_leaders(&led, &others)).await.is_ok() {
            recorder.end_failover(fault);
        }
        sleep_until(end).await;
    }
}

/// Returns the partitions that the program uses, with their leaders.
async fn leaders(usage: &Usage, client: &Client) -> Vec<(TopicPartition, u64)> {
    let names: BTreeSet<_> = usage.partitions.iter().map(|(topic, _)| topic).collect();
    let mut leaders = Vec::new();
    for name in names {
        let Ok(topic) = TopicName::new(name) else { continue };
        // The program may have deleted the topic.
        let Ok(view) = client.describe(&topic).await else { continue };
        for described in view.partitions {
            if usage.partitions.contains(&(Arc::clone(name), described.partition)) {
                let partition =
                    TopicPartition::new(topic.clone(), PartitionId(described.partition));
                leaders.extend(described.leader.map(|leader| (partition, leader)));
            }
        }
    }
    leaders
}

/// Returns a node that coordinates a group or a transaction of the program, and its role.
async fn coordinator(step: Step, usage: &Usage, client: &Client) -> Option<(u64, String)> {
    let index = step.choose(0..usage.groups.len() + usage.transactional_ids.len())?;
    if let Some(group) = usage.groups.iter().nth(index) {
        let node = client.describe_group(group).await.ok()?.coordinator;
        return Some((node, format!("coordinated group {group}")));
    }
    let id = usage.transactional_ids.iter().nth(index - usage.groups.len())?;
    let node = client.describe_transaction(id).await.ok()?.summary.coordinator;
    Some((node, format!("coordinated transaction {id}")))
}

fn describe(verb: &str, node: u64, role: Option<String>, led: &[TopicPartition]) -> String {
    let led: Vec<String> = led.iter().map(ToString::to_string).collect();
    let leadership = (!led.is_empty()).then(|| format!("led {}", first_names(&led)));
    let roles: Vec<String> = role.into_iter().chain(leadership).collect();
    if roles.is_empty() {
        return format!("{verb} node {node}");
    }
    format!("{verb} node {node}, which {}", roles.join(" and "))
}

/// Waits until the partitions serve a linearizable read, which needs a leader with a majority.
async fn wait_for_leaders(partitions: &[TopicPartition], client: &Client) {
    for TopicPartition { topic, partition } in partitions.iter().take(PROBED_PARTITIONS_MAX) {
        while !matches!(
            timeout(PROBE_TIMEOUT, client.log_offsets(topic, *partition)).await,
            Ok(Ok(_))
        ) {
            sleep(PROBE_INTERVAL).await;
        }
    }
}
