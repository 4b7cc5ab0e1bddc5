//! Power cuts: the process is stopped, its file system loses all unflushed data, and the node restarts from what is on
//! the device.
//!
//! Measured effect: lost canary files (which are never flushed), and bytes lost from the node's own files. A node that
//! flushes promptly may lose none of its own data, so the canary is the evidence that the power cut worked.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::partition::around;
use super::torn::last_segments;
use super::{Effect, Strike, Trouble};
use crate::cluster::Cluster;
use crate::environment::{Contents, Injector, Layer, Life, Tampering, Volume};

/// How long a sync hangs.
const HANGS: Duration = Duration::from_secs(1);
/// The delay of each log sync while uncommitted tails are replaced. `REPLACED_MS` picks the time of the power cut, so
/// that it falls into one of three phases: votes wait for a sync, truncations wait for a sync, or truncations are
/// applied.
const REPLACES: Duration = Duration::from_secs(1);
const REPLACED_MS: Range<u64> = 1_000..5_000;

pub(super) async fn one(stage: &mut Strike) -> Result<Effect, Trouble> {
    let (key, leader, term) = stage.a_led_partition().await?;
    let _claim = stage.claim(&[leader]).await?;
    stage.begins(&[leader], &[key]);
    let mut effect = Effect::default();
    cut(stage.cluster(), &[leader], &mut effect).await?;
    effect.add("terms_advanced", stage.terms_since(key, term).await);
    stage.hold().await;
    stage.revive(&[leader]).await?;
    Ok(effect)
}

/// Cuts the power of each node once, moving on as soon as the previous node has restarted, so that the quorum rotates.
pub(super) async fn rotating(stage: &mut Strike) -> Result<Effect, Trouble> {
    let nodes = stage.shuffled();
    let _claim = stage.claim_alone(&nodes).await?;
    stage.begins(&nodes, &[]);
    let mut effect = Effect::default();
    for node in &nodes {
        cut(stage.cluster(), &[*node], &mut effect).await?;
        stage.hold().await;
        stage.cluster().start(*node).await?;
    }
    stage.until_whole().await?;
    Ok(effect)
}

pub(super) async fn all(stage: &mut Strike) -> Result<Effect, Trouble> {
    let nodes = stage.shuffled();
    let _claim = stage.claim_alone(&nodes).await?;
    stage.begins(&nodes, &[]);
    let mut effect = Effect::default();
    cut(stage.cluster(), &nodes, &mut effect).await?;
    stage.hold().await;
    stage.revive(&nodes).await?;
    Ok(effect)
}

/// Moves the quorum from {B, C} to {A, C} across a power cut of C. A is paused, B and C acknowledge writes, C loses its
/// unflushed data, A resumes, and B is paused. All acknowledged writes must survive.
pub(super) async fn rotated_quorum(stage: &mut Strike) -> Result<Effect, Trouble> {
    let nodes = stage.shuffled();
    let &[a, b, c] = nodes.as_slice() else {
        return Err(Trouble::Impossible("requires exactly three nodes".to_owned()));
    };
    let _claim = stage.claim_alone(&nodes).await?;
    stage.begins(&nodes, &[]);
    let mut effect = Effect::default();
    stage.cluster().pause(a).await?;
    stage.hold().await;
    cut(stage.cluster(), &[c], &mut effect).await?;
    stage.cluster().start(c).await?;
    stage.cluster().resume(a).await?;
    stage.cluster().pause(b).await?;
    stage.hold().await;
    stage.cluster().resume(b).await?;
    stage.until_whole().await?;
    Ok(effect)
}

/// Makes a leader's syncs fail, then cuts its power. It must not have acknowledged anything that it could not flush.
pub(super) async fn after_sync_error(stage: &mut Strike) -> Result<Effect, Trouble> {
    let (key, leader, _) = stage.a_led_partition().await?;
    let _claim = stage.claim(&[leader]).await?;
    let process = stage.cluster().process(leader).await?;
    let output = stage.arena.dir.join(format!("strace-{}", stage.id));
    let janitor = Arc::clone(&stage.cluster().janitor);
    stage.begins(&[leader], &[key]);
    let failing = Tampering::SyncFails;
    let injector = Injector::attach(process, failing, Vec::new(), output, janitor).await?;
    stage.hold().await;
    let mut effect = Effect::default().with("syscalls_tampered", injector.tampered());
    if stage.cluster().life(leader).await == Life::Runs {
        cut(stage.cluster(), &[leader], &mut effect).await?;
        injector.detach().await?;
    } else {
        // The node has already exited, which is a valid reaction to failing syncs.
        injector.detach().await?;
        let data = stage.cluster().node(leader).site.data.clone();
        let before = Contents::of(&data)?;
        let volume = volume(stage.cluster(), leader)?;
        volume.cut_power()?;
        effect.add("canaries_lost", u64::from(volume.recover()? > 0));
        effect.add("bytes_discarded", before.lost_in(&Contents::of(&data)?));
    }
    stage.revive(&[leader]).await?;
    Ok(effect)
}

/// Reconnects an isolated leader, then cuts its power while its successor's records replace its uncommitted ones. The
/// old records may reappear after the restart, and must then be truncated again.
pub(super) async fn while_replaced(stage: &mut Strike) -> Result<Effect, Trouble> {
    let (key, leader, term) = stage.a_led_partition().await?;
    let _claim = stage.claim(&[leader]).await?;
    let process = stage.cluster().process(leader).await?;
    let output = stage.arena.dir.join(format!("strace-{}", stage.id));
    let janitor = Arc::clone(&stage.cluster().janitor);
    let pairs = around(stage, leader);
    stage.begins(&[leader], &[key]);
    let before = stage.cluster().links.traffic(&pairs);
    stage.impose(&pairs, Layer::CUT);
    let mut effect = Effect::default().with("terms_advanced", stage.terms_since(key, term).await);
    // Let the successor commit beyond the deposed leader's uncommitted records.
    stage.hold().await;
    let slow = Tampering::SyncSlow(REPLACES);
    // Delay only the syncs of log segments, so that the state recorded about them reaches the disk before they do.
    let logs = last_segments(&stage.cluster().node(leader).site.data)?;
    let injector = Injector::attach(process, slow, logs, output, janitor).await?;
    let after = stage.cluster().links.traffic(&pairs);
    effect.add("packets_dropped", after.dropped - before.dropped);
    stage.lift();
    sleep(Duration::from_millis(stage.dice.random_range(REPLACED_MS))).await;
    cut(stage.cluster(), &[leader], &mut effect).await?;
    effect.add("syscalls_tampered", injector.detach().await?);
    stage.revive(&[leader]).await?;
    Ok(effect)
}

/// Makes the syncs of all nodes fail, then cuts their power. No write may be acknowledged in between.
pub(super) async fn all_after_sync_error(stage: &mut Strike) -> Result<Effect, Trouble> {
    all_while(stage, Tampering::SyncFails).await
}

/// Cuts the power of all nodes while their syncs hang. Unacknowledged records are then certainly lost, so no client may
/// have read them.
pub(super) async fn all_while_sync_hangs(stage: &mut Strike) -> Result<Effect, Trouble> {
    all_while(stage, Tampering::SyncSlow(HANGS)).await
}

async fn all_while(stage: &mut Strike, tampering: Tampering) -> Result<Effect, Trouble> {
    let nodes = stage.shuffled();
    let _claim = stage.claim_alone(&nodes).await?;
    stage.begins(&nodes, &[]);
    let mut injectors = Vec::new();
    for node in &nodes {
        let process = stage.cluster().process(*node).await?;
        let output = stage.arena.dir.join(format!("strace-{}-{node}", stage.id));
        let janitor = Arc::clone(&stage.cluster().janitor);
        injectors.push(Injector::attach(process, tampering, Vec::new(), output, janitor).await?);
    }
    stage.hold().await;
    let mut effect = Effect::default();
    for node in &nodes {
        if stage.cluster().life(*node).await != Life::Runs {
            // The node may have exited because of the fault. Restart it, because the power cut needs a process to
            // pause.
            stage.cluster().start(*node).await?;
        }
    }
    cut(stage.cluster(), &nodes, &mut effect).await?;
    for injector in injectors {
        effect.add("syscalls_tampered", injector.detach().await?);
    }
    stage.revive(&nodes).await?;
    Ok(effect)
}

/// Cuts the power of `nodes` as simultaneously as possible. On return, they are down and their disks are remounted.
pub(crate) async fn cut(cluster: &Cluster, nodes: &[u8], effect: &mut Effect) -> io::Result<()> {
    for node in nodes {
        cluster.pause(*node).await?;
    }
    let mut before = Vec::new();
    for node in nodes {
        let data = cluster.node(*node).site.data.clone();
        before.push(blocking(move || Contents::of(&data)).await?);
    }
    for node in nodes {
        volume(cluster, *node)?.cut_power()?;
    }
    for node in nodes {
        cluster.kill(*node).await?;
    }
    for (node, before) in nodes.iter().zip(before) {
        let volume = volume(cluster, *node)?;
        effect.add("canaries_lost", u64::from(volume.recover()? > 0));
        let data = cluster.node(*node).site.data.clone();
        let lost =
            blocking(move || Contents::of(&data).map(|after| before.lost_in(&after))).await?;
        effect.add("bytes_discarded", lost);
    }
    Ok(())
}

fn volume(cluster: &Cluster, node: u8) -> io::Result<&Volume> {
    let volume = cluster.node(node).site.volume.as_ref();
    volume.ok_or_else(|| io::Error::other("a power cut needs a volume"))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(work).await.map_err(io::Error::other)?
}
