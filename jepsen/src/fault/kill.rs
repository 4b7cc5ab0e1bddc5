//! Kills nodes with SIGKILL. Measured effect: processes killed and terms advanced.

use super::{Effect, Strike, Trouble};
use crate::history::Key;

pub(super) async fn leader(stage: &mut Strike) -> Result<Effect, Trouble> {
    let (key, leader, term) = stage.a_led_partition().await?;
    let _claim = stage.claim(&[leader]).await?;
    stage.begins(&[leader], &[key]);
    stage.cluster().kill(leader).await?;
    let effect = Effect::default().with("processes_killed", 1);
    let effect = effect.with("terms_advanced", stage.terms_since(key, term).await);
    stage.hold().await;
    stage.revive(&[leader]).await?;
    Ok(effect)
}

/// Kills a group's coordinator, and records whether another node took over.
pub(super) async fn coordinator(stage: &mut Strike) -> Result<Effect, Trouble> {
    let (group, coordinator) = stage.a_coordinator().await?;
    let _claim = stage.claim(&[coordinator]).await?;
    stage.begins(&[coordinator], &[]);
    stage.cluster().kill(coordinator).await?;
    let effect = Effect::default().with("processes_killed", 1);
    let moved = stage.coordinators_since(group, coordinator).await;
    let effect = effect.with("coordinators_moved", moved);
    stage.hold().await;
    stage.revive(&[coordinator]).await?;
    Ok(effect)
}

pub(super) async fn follower(stage: &mut Strike) -> Result<Effect, Trouble> {
    let follower = stage.a_follower().await?;
    let _claim = stage.claim(&[follower]).await?;
    several(stage, &[follower]).await
}

pub(super) async fn majority(stage: &mut Strike) -> Result<Effect, Trouble> {
    let mut nodes = stage.shuffled();
    nodes.truncate(stage.cluster().minority() + 1);
    let _claim = stage.claim_alone(&nodes).await?;
    several(stage, &nodes).await
}

pub(super) async fn all(stage: &mut Strike) -> Result<Effect, Trouble> {
    let nodes = stage.shuffled();
    let _claim = stage.claim_alone(&nodes).await?;
    several(stage, &nodes).await
}

async fn several(stage: &mut Strike, nodes: &[u8]) -> Result<Effect, Trouble> {
    let keys: Vec<Key> = Vec::new();
    stage.begins(nodes, &keys);
    let mut effect = Effect::default();
    for node in nodes {
        stage.cluster().kill(*node).await?;
        effect.add("processes_killed", 1);
    }
    stage.hold().await;
    stage.revive(nodes).await?;
    Ok(effect)
}
