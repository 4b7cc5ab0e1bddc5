//! Pauses nodes with SIGSTOP, leaving their connections open. Measured effect: milliseconds paused
//! and terms advanced.

use std::time::Instant;

use super::{Effect, FaultInjection, InjectionError};
use crate::history::Key;

pub(super) async fn leader(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let (key, leader, term) = fault.pick_partition().await?;
    let _claim = fault.claim(&[leader]).await?;
    pause(fault, leader, Some((key, term))).await
}

pub(super) async fn follower(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let follower = fault.pick_follower().await?;
    let _claim = fault.claim(&[follower]).await?;
    pause(fault, follower, None).await
}

/// Pauses a majority that does not include the leader of some partition.
pub(super) async fn majority(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let (_, leader, _) = fault.pick_partition().await?;
    let mut nodes = fault.shuffled_nodes();
    let _claim = fault.claim_exclusive(&nodes).await?;
    nodes.sort_by_key(|node| *node == leader);
    nodes.truncate(fault.cluster().minority() + 1);
    stall(fault, &nodes).await
}

/// Pauses a leader for the planned time. Unlike [`leader`], it does not wait for a failover.
pub(super) async fn stall_leader(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let (_, leader, _) = fault.pick_partition().await?;
    let _claim = fault.claim(&[leader]).await?;
    stall(fault, &[leader]).await
}

async fn stall(fault: &mut FaultInjection, nodes: &[u8]) -> Result<Effect, InjectionError> {
    fault.record_start(nodes, &[]);
    for node in nodes {
        fault.cluster().pause(*node).await?;
    }
    let started = Instant::now();
    fault.hold().await;
    let paused_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
    for node in nodes {
        fault.cluster().resume(*node).await?;
    }
    fault.wait_in_sync().await?;
    Ok(Effect::default().with("ms_stopped", paused_ms))
}

async fn pause(
    fault: &mut FaultInjection,
    node: u8,
    watched: Option<(Key, u64)>,
) -> Result<Effect, InjectionError> {
    let keys: Vec<Key> = watched.iter().map(|(key, _)| *key).collect();
    fault.record_start(&[node], &keys);
    fault.cluster().pause(node).await?;
    let started = Instant::now();
    let mut effect = Effect::default();
    if let Some((key, term)) = watched {
        effect.add("terms_advanced", fault.wait_new_term(key, term).await);
    }
    fault.hold().await;
    effect.add("ms_stopped", u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX));
    fault.cluster().resume(node).await?;
    fault.wait_in_sync().await?;
    Ok(effect)
}
