//! Temporarily fills disks.
//!
//! The server must reject writes before any replica stops. Replicas that stop on a completely full disk must recover on
//! their own once space is available. Measured effect: bytes filled, rejected writes and stopped replicas.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::{Effect, Strike, Trouble};
use crate::cluster::Cluster;
use crate::environment::Volume;
use crate::history::Promise;
use crate::timeouts::Patience;

/// The free space at which writes must be rejected: below the server's threshold, but enough for it to reclaim space.
const REFUSED_BYTES: u64 = 15 << 20;
/// The free space on a completely full disk, which is less than one batch.
const LAST_BYTES: u64 = 64 << 10;
/// How long the server may take to detect a full disk.
const NOTICE_PATIENCE: Duration = Duration::from_secs(6);
/// How long stopped replicas may take to recover after a shortage ends.
const PASSES_PATIENCE: Duration = Duration::from_secs(20);
/// The error code of a write that is rejected because the disk is full.
const REFUSAL_CODE: u64 = 50701;

/// Fills one node's disk completely.
pub(super) async fn one(stage: &mut Strike) -> Result<Effect, Trouble> {
    let node = stage.a_node()?;
    let _claim = stage.claim(&[node]).await?;
    fill(stage, &[node], LAST_BYTES).await
}

/// Fills the disks of a majority, which affects every partition: first until writes are rejected, then completely.
pub(super) async fn majority(stage: &mut Strike) -> Result<Effect, Trouble> {
    let mut nodes = stage.shuffled();
    nodes.truncate(stage.cluster().minority() + 1);
    let _claim = stage.claim_alone(&nodes).await?;
    fill(stage, &nodes, REFUSED_BYTES).await
}

async fn fill(stage: &mut Strike, nodes: &[u8], first: u64) -> Result<Effect, Trouble> {
    let cluster = Arc::clone(&stage.arena.cluster);
    let mut volumes = Vec::new();
    for node in nodes {
        let volume = cluster.node(*node).site.volume.as_ref();
        let lacks = || Trouble::Impossible("the node has no volume".to_owned());
        volumes.push(volume.ok_or_else(lacks)?);
    }
    // Use a separate topic, because every operation on the main topic must be in the history.
    let topic = format!("full-{}", stage.id);
    let made = cluster.admin.create_topic(&topic, 1, cluster.nodes.len().min(3)).await;
    made.map_err(Trouble::Skipped)?;
    stage.begins(nodes, &[]);
    let mut effect = Effect::default();
    effect.add("bytes_taken", fill_all(&volumes, first)?);
    if first > LAST_BYTES {
        match until_refused(&cluster, &topic).await {
            Ok(()) => effect.add("refusals", 1),
            Err(why) => stage.broke(Promise::RoomKept, format!("with {first} bytes free, {why}")),
        }
        stage.hold().await;
        let stopped = stopped(&cluster, nodes).await;
        if !stopped.is_empty() {
            stage.broke(
                Promise::RoomKept,
                format!("with {first} bytes free, {}", stopped.join("; ")),
            );
        }
        effect.add("bytes_taken", fill_all(&volumes, LAST_BYTES)?);
    }
    stage.hold().await;
    let stopped = stopped(&cluster, nodes).await.len();
    effect.add("replicas_stopped", u64::try_from(stopped).unwrap_or(u64::MAX));
    for volume in volumes {
        volume.drain()?;
    }
    heals(stage, nodes).await?;
    let gone = cluster.admin.delete_topic(&topic).await;
    gone.map_err(|why| Trouble::Lasting(format!("{topic} cannot be deleted: {why}")))?;
    Ok(effect)
}

fn fill_all(volumes: &[&Volume], left: u64) -> io::Result<u64> {
    volumes.iter().map(|volume| volume.fill(left)).sum()
}

/// Appends until a write is rejected because the disk is full. On timeout, returns the last outcome as the error.
async fn until_refused(cluster: &Cluster, topic: &str) -> Result<(), String> {
    let mut patience = Patience::of(NOTICE_PATIENCE);
    let refused = patience.until(async || match cluster.admin.append(topic).await {
        Ok(()) => Err("writes are accepted".to_owned()),
        Err((Some(REFUSAL_CODE), _)) => Ok(()),
        Err((_, why)) => Err(format!("the response is {why}")),
    });
    refused.await
}

/// Returns the stopped replicas that each of `nodes` reports for itself.
async fn stopped(cluster: &Cluster, nodes: &[u8]) -> Vec<String> {
    let mut stopped = Vec::new();
    for node in nodes {
        let words = format!("on node {node}:");
        let of_node = cluster.admin.broken(*node).await.into_iter();
        stopped.extend(of_node.filter(|what| what.contains(&words)));
    }
    stopped
}

/// Checks that all replicas on `nodes` recover on their own after a resource shortage ends. If they do not, records the
/// violation and restarts the nodes, so that the run can continue.
pub(super) async fn heals(stage: &mut Strike, nodes: &[u8]) -> Result<(), Trouble> {
    let cluster = Arc::clone(&stage.arena.cluster);
    let mut patience = Patience::of(PASSES_PATIENCE);
    let whole = patience.until(async || {
        let stopped = stopped(&cluster, nodes).await;
        if stopped.is_empty() { Ok(()) } else { Err(stopped.join("; ")) }
    });
    if let Err(why) = whole.await {
        stage.broke(Promise::ShortagePasses, why);
        for node in nodes {
            cluster.kill(*node).await?;
        }
        return stage.revive(nodes).await;
    }
    stage.until_whole().await
}
