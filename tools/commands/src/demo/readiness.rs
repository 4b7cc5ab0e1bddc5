//! Waits for a local cluster to become healthy.

use super::plan::NodePlan;
use cli::exit::Exit;
use cli::failure::Failure;
use client::Client;
use protocol::api::HealthProblemKind;
use std::time::Duration;
use tokio::time::{Instant, interval};

/// The interval between health checks at startup.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of one health check, long enough for a slow machine.
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Polls the nodes one after another until each has reported that the cluster is healthy.
pub(super) async fn wait_until_healthy(
    nodes: &[NodePlan],
    timeout: Duration,
    client: &Client,
) -> Result<(), Failure> {
    let deadline = Instant::now() + timeout;
    let mut ticker = interval(POLL_INTERVAL);
    for node in nodes {
        let node_client =
            client.with_brokers(std::slice::from_ref(&node.http), HEALTH_CHECK_TIMEOUT);
        loop {
            ticker.tick().await;
            let reason = match not_ready_reason(&node_client, nodes.len()).await {
                Ok(None) => break,
                Ok(Some(reason)) => reason,
                Err(failure) => failure.message,
            };
            if Instant::now() >= deadline {
                let id = node.id;
                let seconds = timeout.as_secs();
                let message = format!("not healthy within {seconds} s: node {id}: {reason}");
                return Err(Failure::new(Exit::Unhealthy, message));
            }
        }
    }
    client.add_brokers(nodes.iter().map(|node| node.http.clone()));
    Ok(())
}

/// Returns the reason why the cluster is not ready in the view of `node`, if any. Also counts the
/// brokers, because a node that knows only itself may report a healthy cluster.
pub(super) async fn not_ready_reason(
    node: &Client,
    node_count: usize,
) -> Result<Option<String>, Failure> {
    let health = node.health_report().await?;
    // Ignore tiering problems: the cluster serves requests while its tier location is down, and
    // repairing unreadable offsets needs a running cluster.
    if health.problems.iter().any(|problem| problem.kind != HealthProblemKind::Tiering) {
        return Ok(Some(health.reasons.join("; ")));
    }
    let brokers = node.cluster().await?.brokers;
    // New partitions are placed only on live brokers.
    let reachable = brokers.iter().filter(|broker| broker.alive).count();
    Ok((reachable < node_count)
        .then(|| format!("{reachable} of {node_count} nodes have joined and are reachable")))
}
