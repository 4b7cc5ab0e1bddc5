//! Kills nodes with SIGKILL. Measured effect: processes killed and terms advanced.

use super::{Effect, FaultInjection, InjectionError};
use crate::history::Key;

pub(super) async fn leader(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let (key, leader, term) = fault.pick_partition().await?;
    let _claim = fault.claim(&[leader]).await?;
    fault.record_start(&[leader], &[key]);
    fault.cluster().kill(leader).await?;
    let effect = Effect::default().with("processes_killed", 1);
    let effect = effect.with("terms_advanced", fault.wait_new_term(key, term).await);
    fault.hold().await;
    fault.restart(&[leader]).await?;
    Ok(effect)
}

/// Kills a group's coordinator, and records whether another node took over.
pub(super) async fn coordinator(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let (group, coordinator) = fault.pick_coordinator().await?;
    let _claim = fault.claim(&[coordinator]).await?;
    fault.record_start(&[coordinator], &[]);
    fault.cluster().kill(coordinator).await?;
    let effect = Effect::default().with("processes_killed", 1);
    let moved = fault.wait_new_coordinator(group, coordinator).await;
    let effect = effect.with("coordinators_moved", moved);
    fault.hold().await;
    fault.restart(&[coordinator]).await?;
    Ok(effect)
}

pub(super) async fn follower(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let follower = fault.pick_follower().await?;
    let _claim = fault.claim(&[follower]).await?;
    kill_nodes(fault, &[follower]).await
}

pub(super) async fn majority(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let mut nodes = fault.shuffled_nodes();
    nodes.truncate(fault.cluster().minority() + 1);
    let _claim = fault.claim_exclusive(&nodes).await?;
    kill_nodes(fault, &nodes).await
}

pub(super) async fn all(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let nodes = fault.shuffled_nodes();
    let _claim = fault.claim_exclusive(&nodes).await?;
    kill_nodes(fault, &nodes).await
}

async fn kill_nodes(fault: &mut FaultInjection, nodes: &[u8]) -> Result<Effect, InjectionError> {
    let keys: Vec<Key> = Vec::new();
    fault.record_start(nodes, &keys);
    let mut effect = Effect::default();
    for node in nodes {
        fault.cluster().kill(*node).await?;
        effect.add("processes_killed", 1);
    }
    fault.hold().await;
    fault.restart(nodes).await?;
    Ok(effect)
}
