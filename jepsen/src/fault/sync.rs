//! Makes a node's disk system calls fail, falsely succeed, or take longer.
//!
//! Measured effect: system calls affected and, for failures, errors that the node logged.
//!
//! Faked syncs are followed by a real sync before any other fault reaches the node. Otherwise a power cut would lose
//! data that the node had acknowledged, which no protocol can tolerate.

use std::sync::Arc;
use std::time::Duration;

use super::{Effect, Strike, Trouble};
use crate::environment::{Injector, Tampering, tool};

/// The delay of each sync on a slow disk.
const SLOW: Duration = Duration::from_millis(150);
/// The delay of each sync on a stalled disk, which exceeds the election timeout.
const STALLED: Duration = Duration::from_millis(1200);

pub(super) async fn error(stage: &mut Strike) -> Result<Effect, Trouble> {
    let (key, leader, term) = stage.a_led_partition().await?;
    let _claim = stage.claim(&[leader]).await?;
    let said = stage.cluster().log_text(leader).len();
    let mut effect = tamper(stage, leader, Tampering::SyncFails).await?;
    effect.add("terms_advanced", stage.terms_since(key, term).await);
    effect.add("errors_told", errors_told(stage, leader, said));
    again(stage, leader).await?;
    Ok(effect)
}

pub(super) async fn no_space(stage: &mut Strike) -> Result<Effect, Trouble> {
    let node = stage.a_node()?;
    let _claim = stage.claim(&[node]).await?;
    let said = stage.cluster().log_text(node).len();
    let mut effect = tamper(stage, node, Tampering::NoSpace).await?;
    effect.add("errors_told", errors_told(stage, node, said));
    again(stage, node).await?;
    Ok(effect)
}

pub(super) async fn lie(stage: &mut Strike) -> Result<Effect, Trouble> {
    let node = stage.a_node()?;
    let _claim = stage.claim(&[node]).await?;
    let effect = tamper(stage, node, Tampering::SyncLies).await?;
    tool::run("sync", &["-f", tool::argument(&stage.cluster().node(node).site.data)?])?;
    stage.until_whole().await?;
    Ok(effect)
}

pub(super) async fn slow(stage: &mut Strike) -> Result<Effect, Trouble> {
    let (_, leader, _) = stage.a_led_partition().await?;
    let _claim = stage.claim(&[leader]).await?;
    let effect = tamper(stage, leader, Tampering::SyncSlow(SLOW)).await?;
    stage.until_whole().await?;
    Ok(effect)
}

/// Stalls the disks of a majority, so that no write can be committed without one of them.
pub(super) async fn slow_majority(stage: &mut Strike) -> Result<Effect, Trouble> {
    let mut nodes = stage.shuffled();
    let _claim = stage.claim_alone(&nodes).await?;
    nodes.truncate(stage.cluster().minority() + 1);
    stage.begins(&nodes, &[]);
    let mut injectors = Vec::new();
    for node in &nodes {
        let process = stage.cluster().process(*node).await?;
        let output = stage.arena.dir.join(format!("strace-{}-{node}", stage.id));
        let (tampering, janitor) =
            (Tampering::SyncSlow(STALLED), Arc::clone(&stage.cluster().janitor));
        injectors.push(Injector::attach(process, tampering, Vec::new(), output, janitor).await?);
    }
    // A delayed call is counted when it returns.
    tokio::time::sleep(stage.hold + STALLED).await;
    let mut effect = Effect::default();
    for injector in injectors {
        effect.add("syscalls_tampered", injector.detach().await?);
    }
    stage.until_whole().await?;
    Ok(effect)
}

async fn tamper(stage: &mut Strike, node: u8, tampering: Tampering) -> Result<Effect, Trouble> {
    let process = stage.cluster().process(node).await?;
    let output = stage.arena.dir.join(format!("strace-{}", stage.id));
    let janitor = Arc::clone(&stage.cluster().janitor);
    stage.begins(&[node], &[]);
    let injector = Injector::attach(process, tampering, Vec::new(), output, janitor).await?;
    stage.hold().await;
    let tampered = injector.detach().await?;
    Ok(Effect::default().with("syscalls_tampered", tampered))
}

/// Restarts a node, because a node does not use its disk again after a failure until it is restarted.
async fn again(stage: &Strike, node: u8) -> Result<(), Trouble> {
    stage.cluster().kill(node).await?;
    stage.revive(&[node]).await
}

/// Returns the number of error lines after byte `since` of a node's log.
fn errors_told(stage: &Strike, node: u8, since: usize) -> u64 {
    let text = stage.cluster().log_text(node);
    let lines = text.get(since..).unwrap_or_default().lines();
    u64::try_from(lines.filter(|line| line.contains("ERROR")).count()).unwrap_or(u64::MAX)
}
