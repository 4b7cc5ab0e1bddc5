//! Graceful restarts: on SIGTERM, a node transfers its leaderships and exits.
//!
//! Measured effect: clean shutdowns and terms advanced.

use super::injection::RECOVERY_PATIENCE;
use super::{Effect, Strike, Trouble};
use crate::cluster::name_of;
use crate::timeouts::Patience;

pub(super) async fn leader(stage: &mut Strike) -> Result<Effect, Trouble> {
    let (key, leader, term) = stage.a_led_partition().await?;
    let _claim = stage.claim(&[leader]).await?;
    stage.begins(&[leader], &[key]);
    end(stage, leader).await?;
    let effect = Effect::default().with("clean_ends", 1);
    let effect = effect.with("terms_advanced", stage.terms_since(key, term).await);
    stage.revive(&[leader]).await?;
    Ok(effect)
}

pub(super) async fn rolling(stage: &mut Strike) -> Result<Effect, Trouble> {
    let nodes = stage.shuffled();
    let mut effect = Effect::default();
    let _claim = stage.claim_alone(&nodes).await?;
    stage.begins(&nodes, &[]);
    for node in &nodes {
        until_safe(stage, *node).await?;
        end(stage, *node).await?;
        effect.add("clean_ends", 1);
        stage.revive(&[*node]).await?;
    }
    Ok(effect)
}

/// Polls the cluster until it reports that `node` is safe to stop, as an operator would.
async fn until_safe(stage: &Strike, node: u8) -> Result<(), Trouble> {
    let mut patience = Patience::of(RECOVERY_PATIENCE);
    let safe = patience.until(async || stage.cluster().admin.safe_to_stop(node).await);
    safe.await
        .map_err(|why| Trouble::Lasting(format!("{} cannot be stopped: {why}", name_of(node))))
}

/// Shuts a node down gracefully. An unclean shutdown counts as a server failure, not a harness failure.
async fn end(stage: &Strike, node: u8) -> Result<(), Trouble> {
    let ended = stage.cluster().terminate(node).await;
    ended.map_err(|error| Trouble::Lasting(error.to_string()))
}
