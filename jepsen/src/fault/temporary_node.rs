//! A temporary node (the guest) joins, receives a replica, leaves permanently, and tries to rejoin.
//!
//! During the move, the guest and one other node are paused. The partition must stay available,
//! because the outgoing replica is still a member. After the guest has left, the cluster must
//! reject it. Measured effect: nodes joined and rejections.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use reqwest::Method;
use serde_json::json;

use super::injection::RECOVERY_TIMEOUT;
use super::moves::{retry_admin, wait_for_moves};
use super::{Effect, FaultInjection, InjectionError};
use crate::cluster::{Cluster, PartitionView, name_of};
use crate::history::{Guarantee, Key};
use crate::timeouts::ScaledDeadline;

/// How long a partition may take to accept a record while two nodes that it does not need are
/// paused.
const APPEND_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a removed node may take to detect its removal and exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) async fn inject(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let nodes = fault.shuffled_nodes();
    if nodes.len() < 3 {
        return Err(InjectionError::Impossible(
            "requires three nodes besides the temporary node".to_owned(),
        ));
    }
    let _claim = fault.claim_exclusive(&nodes).await?;
    let cluster = Arc::clone(&fault.context.cluster);
    let exhausted =
        || InjectionError::Impossible("no node id is left for a temporary node".to_owned());
    let guest = cluster.next_guest().ok_or_else(exhausted)?;
    let topic = format!("visited-{guest}");
    fault.record_start(&[], &[]);
    retry_admin(fault, "create topic", async || cluster.admin.create_topic(&topic, 1, 3).await)
        .await?;
    cluster.start(guest).await?;
    retry_admin(fault, "add the temporary node", async || cluster.admin.has_joined(guest).await)
        .await?;
    move_to_guest(fault, guest, &topic).await?;

    let leaving = json!({"state": "leaving"});
    let path = format!("/v1/brokers/{guest}");
    retry_admin(fault, "remove the temporary node", async || {
        cluster.admin.execute(Method::PATCH, &path, &leaving).await
    })
    .await?;
    let mut is_rejected = cluster.exits_within(guest, RECOVERY_TIMEOUT).await;
    if is_rejected {
        cluster.start(guest).await?;
        is_rejected = cluster.exits_within(guest, EXIT_TIMEOUT).await;
    }
    cluster.kill(guest).await?;
    fs::remove_dir_all(&cluster.node(guest).site.data)?;
    if !is_rejected {
        let reason = format!("{} was removed but keeps running", name_of(guest));
        fault.add_violation(Guarantee::RemovedStayOut, reason.clone());
        return Err(InjectionError::Lasting(reason));
    }
    retry_admin(fault, "delete topic", async || cluster.admin.delete_topic(&topic).await).await?;
    fault.wait_in_sync().await?;
    Ok(Effect::default().with("nodes_joined", 1).with("refusals", 1))
}

/// Moves a replica to the guest, pausing the guest and one other node for a while during the move.
async fn move_to_guest(
    fault: &mut FaultInjection,
    guest: u8,
    topic: &str,
) -> Result<(), InjectionError> {
    let cluster = Arc::clone(&fault.context.cluster);
    let mut deadline = ScaledDeadline::after(RECOVERY_TIMEOUT);
    let placement = deadline.until(async || in_sync_replicas(&cluster, topic).await);
    let [leader, staying, leaving] = placement.await.map_err(InjectionError::Lasting)?;
    // Request the move before the other nodes detect that the guest is paused.
    retry_admin(fault, "move a replica to the temporary node", async || {
        cluster.pause(guest).await.map_err(|error| error.to_string())?;
        let result = cluster.admin.move_partition(topic, 0, &[leader, staying, guest]).await;
        if result.is_err() {
            cluster.resume(guest).await.map_err(|error| error.to_string())?;
        }
        result
    })
    .await?;
    fault.hold().await;
    cluster.pause(staying).await?;
    let mut entry_nodes = [leader, leaving].into_iter().cycle();
    let mut deadline = ScaledDeadline::after(APPEND_TIMEOUT);
    let accepted = deadline.until(async || {
        let through = entry_nodes.next().unwrap_or(leader);
        cluster.admin.append_through(through, topic).await.map_err(|(_, reason)| reason)
    });
    if let Err(reason) = accepted.await {
        let detail = format!("with {} and the new replica paused: {reason}", name_of(staying));
        fault.add_violation(Guarantee::MovesBearFailures, detail);
    }
    cluster.resume(staying).await?;
    cluster.resume(guest).await?;
    wait_for_moves(fault).await
}

/// Returns the leader of the topic's only partition, followed by its two in-sync followers.
async fn in_sync_replicas(cluster: &Cluster, topic: &str) -> Result<[u8; 3], String> {
    let view =
        cluster.view_of(topic).await.remove(&Key(0)).ok_or("no node reports the partition")?;
    let PartitionView { leader: Some(leader), replicas, in_sync, .. } = view else {
        return Err("the partition has no leader".to_owned());
    };
    let others = replicas.iter().copied().filter(|node| *node != leader && in_sync.contains(node));
    let all: Vec<u8> =
        [leader].into_iter().chain(others).filter_map(|node| u8::try_from(node).ok()).collect();
    all.try_into().map_err(|all| format!("only {all:?} are in sync"))
}
