//! A temporary node (the guest) joins, receives a replica, leaves permanently, and tries to rejoin.
//!
//! During the move, the guest and one other node are paused. The partition must stay available, because the outgoing
//! replica is still a member. After the guest has left, the cluster must reject it. Measured effect: nodes joined and
//! rejections.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use reqwest::Method;
use serde_json::json;

use super::injection::RECOVERY_PATIENCE;
use super::moves::{order, until_nothing_moves};
use super::{Effect, Strike, Trouble};
use crate::cluster::{Cluster, PartitionView, name_of};
use crate::history::{Key, Promise};
use crate::timeouts::Patience;

/// How long a partition may take to accept a record while two nodes that it does not need are paused.
const SERVE_PATIENCE: Duration = Duration::from_secs(20);
/// How long a removed node may take to detect its removal and exit.
const REFUSAL_PATIENCE: Duration = Duration::from_secs(20);

pub(super) async fn strike(stage: &mut Strike) -> Result<Effect, Trouble> {
    let nodes = stage.shuffled();
    if nodes.len() < 3 {
        return Err(Trouble::Impossible(
            "requires three nodes besides the temporary node".to_owned(),
        ));
    }
    let _claim = stage.claim_alone(&nodes).await?;
    let cluster = Arc::clone(&stage.arena.cluster);
    let used_up = || Trouble::Impossible("no node id is left for a temporary node".to_owned());
    let guest = cluster.next_guest().ok_or_else(used_up)?;
    let topic = format!("visited-{guest}");
    stage.begins(&[], &[]);
    order(stage, "create topic", async || cluster.admin.create_topic(&topic, 1, 3).await).await?;
    cluster.start(guest).await?;
    order(stage, "add the temporary node", async || cluster.admin.has_joined(guest).await).await?;
    move_to(stage, guest, &topic).await?;

    let leaving = json!({"state": "leaving"});
    let path = format!("/v1/brokers/{guest}");
    order(stage, "remove the temporary node", async || {
        cluster.admin.order(Method::PATCH, &path, &leaving).await
    })
    .await?;
    let mut is_refused = cluster.ends_within(guest, RECOVERY_PATIENCE).await;
    if is_refused {
        cluster.start(guest).await?;
        is_refused = cluster.ends_within(guest, REFUSAL_PATIENCE).await;
    }
    cluster.kill(guest).await?;
    fs::remove_dir_all(&cluster.node(guest).site.data)?;
    if !is_refused {
        let why = format!("{} was removed but keeps running", name_of(guest));
        stage.broke(Promise::RemovedStayOut, why.clone());
        return Err(Trouble::Lasting(why));
    }
    order(stage, "delete topic", async || cluster.admin.delete_topic(&topic).await).await?;
    stage.until_whole().await?;
    Ok(Effect::default().with("nodes_joined", 1).with("refusals", 1))
}

/// Moves a replica to the guest, pausing the guest and one other node for a while during the move.
async fn move_to(stage: &mut Strike, guest: u8, topic: &str) -> Result<(), Trouble> {
    let cluster = Arc::clone(&stage.arena.cluster);
    let mut patience = Patience::of(RECOVERY_PATIENCE);
    let placed = patience.until(async || placed(&cluster, topic).await);
    let [leader, stays, goes] = placed.await.map_err(Trouble::Lasting)?;
    // Request the move before the other nodes detect that the guest is paused.
    order(stage, "move a replica to the temporary node", async || {
        cluster.pause(guest).await.map_err(|error| error.to_string())?;
        let asked = cluster.admin.move_partition(topic, 0, &[leader, stays, guest]).await;
        if asked.is_err() {
            cluster.resume(guest).await.map_err(|error| error.to_string())?;
        }
        asked
    })
    .await?;
    stage.hold().await;
    cluster.pause(stays).await?;
    let mut turn = [leader, goes].into_iter().cycle();
    let mut patience = Patience::of(SERVE_PATIENCE);
    let accepted = patience.until(async || {
        let through = turn.next().unwrap_or(leader);
        cluster.admin.append_through(through, topic).await.map_err(|(_, why)| why)
    });
    if let Err(why) = accepted.await {
        let seen = format!("with {} and the new replica paused: {why}", name_of(stays));
        stage.broke(Promise::MovesBearFailures, seen);
    }
    cluster.resume(stays).await?;
    cluster.resume(guest).await?;
    until_nothing_moves(stage).await
}

/// Returns the leader of the topic's only partition, followed by its two in-sync followers.
async fn placed(cluster: &Cluster, topic: &str) -> Result<[u8; 3], String> {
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
