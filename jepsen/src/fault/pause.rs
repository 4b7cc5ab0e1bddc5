//! Pauses nodes with SIGSTOP, leaving their connections open. Measured effect: milliseconds paused and terms advanced.

use std::time::Instant;

use super::{Effect, Strike, Trouble};
use crate::history::Key;

pub(super) async fn leader(stage: &mut Strike) -> Result<Effect, Trouble> {
    let (key, leader, term) = stage.a_led_partition().await?;
    let _claim = stage.claim(&[leader]).await?;
    pause(stage, leader, Some((key, term))).await
}

pub(super) async fn follower(stage: &mut Strike) -> Result<Effect, Trouble> {
    let follower = stage.a_follower().await?;
    let _claim = stage.claim(&[follower]).await?;
    pause(stage, follower, None).await
}

/// Pauses a majority that does not include the leader of some partition.
pub(super) async fn majority(stage: &mut Strike) -> Result<Effect, Trouble> {
    let (_, leader, _) = stage.a_led_partition().await?;
    let mut nodes = stage.shuffled();
    let _claim = stage.claim_alone(&nodes).await?;
    nodes.sort_by_key(|node| *node == leader);
    nodes.truncate(stage.cluster().minority() + 1);
    stall(stage, &nodes).await
}

/// Pauses a leader for the planned time. Unlike [`leader`], it does not wait for a failover.
pub(super) async fn stall_leader(stage: &mut Strike) -> Result<Effect, Trouble> {
    let (_, leader, _) = stage.a_led_partition().await?;
    let _claim = stage.claim(&[leader]).await?;
    stall(stage, &[leader]).await
}

async fn stall(stage: &mut Strike, nodes: &[u8]) -> Result<Effect, Trouble> {
    stage.begins(nodes, &[]);
    for node in nodes {
        stage.cluster().pause(*node).await?;
    }
    let began = Instant::now();
    stage.hold().await;
    let paused_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
    for node in nodes {
        stage.cluster().resume(*node).await?;
    }
    stage.until_whole().await?;
    Ok(Effect::default().with("ms_stopped", paused_ms))
}

async fn pause(stage: &mut Strike, node: u8, led: Option<(Key, u64)>) -> Result<Effect, Trouble> {
    let keys: Vec<Key> = led.iter().map(|(key, _)| *key).collect();
    stage.begins(&[node], &keys);
    stage.cluster().pause(node).await?;
    let began = Instant::now();
    let mut effect = Effect::default();
    if let Some((key, term)) = led {
        effect.add("terms_advanced", stage.terms_since(key, term).await);
    }
    stage.hold().await;
    effect.add("ms_stopped", u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX));
    stage.cluster().resume(node).await?;
    stage.until_whole().await?;
    Ok(effect)
}
