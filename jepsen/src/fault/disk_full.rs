//! Temporarily fills disks.
//!
//! The server must reject writes before any replica stops. Replicas that stop on a completely full
//! disk must recover on their own once space is available. Measured effect: bytes filled, rejected
//! writes and stopped replicas.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::{Effect, FaultInjection, InjectionError};
use crate::cluster::Cluster;
use crate::environment::Volume;
use crate::history::Guarantee;
use crate::timeouts::ScaledDeadline;

/// The free space at which writes must be rejected: below the server's threshold, but enough for it
/// to reclaim space.
const REJECTING_FREE_BYTES: u64 = 15 << 20;
/// The free space on a completely full disk, which is less than one batch.
const FULL_FREE_BYTES: u64 = 64 << 10;
/// How long the server may take to detect a full disk.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(6);
/// How long stopped replicas may take to recover after a shortage ends.
const SELF_HEAL_TIMEOUT: Duration = Duration::from_secs(20);
/// The error code of a write that is rejected because the disk is full.
const DISK_FULL_CODE: u64 = 50701;

/// Fills one node's disk completely.
pub(super) async fn one(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let node = fault.pick_node()?;
    let _claim = fault.claim(&[node]).await?;
    fill(fault, &[node], FULL_FREE_BYTES).await
}

/// Fills the disks of a majority, which affects every partition: first until writes are rejected,
/// then completely.
pub(super) async fn majority(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let mut nodes = fault.shuffled_nodes();
    nodes.truncate(fault.cluster().minority() + 1);
    let _claim = fault.claim_exclusive(&nodes).await?;
    fill(fault, &nodes, REJECTING_FREE_BYTES).await
}

async fn fill(
    fault: &mut FaultInjection,
    nodes: &[u8],
    free_bytes: u64,
) -> Result<Effect, InjectionError> {
    let cluster = Arc::clone(&fault.context.cluster);
    let mut volumes = Vec::new();
    for node in nodes {
        let volume = cluster.node(*node).site.volume.as_ref();
        let no_volume = || InjectionError::Impossible("the node has no volume".to_owned());
        volumes.push(volume.ok_or_else(no_volume)?);
    }
    // Use a separate topic, because every operation on the main topic must be in the history.
    let topic = format!("full-{}", fault.id);
    let created = cluster.admin.create_topic(&topic, 1, cluster.nodes.len().min(3)).await;
    created.map_err(InjectionError::Skipped)?;
    fault.record_start(nodes, &[]);
    let mut effect = Effect::default();
    effect.add("bytes_taken", fill_all(&volumes, free_bytes)?);
    if free_bytes > FULL_FREE_BYTES {
        match append_until_rejected(&cluster, &topic).await {
            Ok(()) => effect.add("refusals", 1),
            Err(reason) => fault.add_violation(
                Guarantee::RoomKept,
                format!("with {free_bytes} bytes free, {reason}"),
            ),
        }
        fault.hold().await;
        let stopped = stopped_replicas(&cluster, nodes).await;
        if !stopped.is_empty() {
            fault.add_violation(
                Guarantee::RoomKept,
                format!("with {free_bytes} bytes free, {}", stopped.join("; ")),
            );
        }
        effect.add("bytes_taken", fill_all(&volumes, FULL_FREE_BYTES)?);
    }
    fault.hold().await;
    let stopped = stopped_replicas(&cluster, nodes).await.len();
    effect.add("replicas_stopped", u64::try_from(stopped).unwrap_or(u64::MAX));
    for volume in volumes {
        volume.drain()?;
    }
    check_self_heals(fault, nodes).await?;
    let deleted = cluster.admin.delete_topic(&topic).await;
    deleted.map_err(|reason| {
        InjectionError::Lasting(format!("{topic} cannot be deleted: {reason}"))
    })?;
    Ok(effect)
}

fn fill_all(volumes: &[&Volume], free_bytes: u64) -> io::Result<u64> {
    volumes.iter().map(|volume| volume.fill(free_bytes)).sum()
}

/// Appends until a write is rejected because the disk is full. On timeout, returns the last outcome
/// as the error.
async fn append_until_rejected(cluster: &Cluster, topic: &str) -> Result<(), String> {
    let mut deadline = ScaledDeadline::after(DETECTION_TIMEOUT);
    let rejected = deadline.until(async || match cluster.admin.append(topic).await {
        Ok(()) => Err("writes are accepted".to_owned()),
        Err((Some(DISK_FULL_CODE), _)) => Ok(()),
        Err((_, reason)) => Err(format!("the response is {reason}")),
    });
    rejected.await
}

/// Returns the stopped replicas that each of `nodes` reports for itself.
async fn stopped_replicas(cluster: &Cluster, nodes: &[u8]) -> Vec<String> {
    let mut stopped = Vec::new();
    for node in nodes {
        let marker = format!("on node {node}:");
        let reported = cluster.admin.stopped_replicas(*node).await.into_iter();
        stopped.extend(reported.filter(|replica| replica.contains(&marker)));
    }
    stopped
}

/// Checks that all replicas on `nodes` recover on their own after a resource shortage ends. If they
/// do not, records the violation and restarts the nodes, so that the run can continue.
pub(super) async fn check_self_heals(
    fault: &mut FaultInjection,
    nodes: &[u8],
) -> Result<(), InjectionError> {
    let cluster = Arc::clone(&fault.context.cluster);
    let mut deadline = ScaledDeadline::after(SELF_HEAL_TIMEOUT);
    let recovered = deadline.until(async || {
        let stopped = stopped_replicas(&cluster, nodes).await;
        if stopped.is_empty() { Ok(()) } else { Err(stopped.join("; ")) }
    });
    if let Err(reason) = recovered.await {
        fault.add_violation(Guarantee::ShortagePasses, reason);
        for node in nodes {
            cluster.kill(*node).await?;
        }
        return fault.restart(nodes).await;
    }
    fault.wait_in_sync().await
}
