//! Power cuts: the process is stopped, its file system loses all unflushed data, and the node
//! restarts from what is on the device.
//!
//! Measured effect: lost canary files (which are never flushed), and bytes lost from the node's own
//! files. A node that flushes promptly may lose none of its own data, so the canary is the evidence
//! that the power cut worked.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::partition::links_around;
use super::torn::last_segments;
use super::{Effect, FaultInjection, InjectionError};
use crate::cluster::Cluster;
use crate::environment::{Contents, Injector, Layer, ProcessState, SyscallFault, Volume};

/// How long a sync hangs.
const HANG_DURATION: Duration = Duration::from_secs(1);
/// The delay of each log sync while uncommitted tails are replaced. `REPLACE_CUT_MS` picks the time
/// of the power cut, so that it falls into one of three phases: votes wait for a sync, truncations
/// wait for a sync, or truncations are applied.
const REPLACE_SYNC_DELAY: Duration = Duration::from_secs(1);
const REPLACE_CUT_MS: Range<u64> = 1_000..5_000;

pub(super) async fn one(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let (key, leader, term) = fault.pick_partition().await?;
    let _claim = fault.claim(&[leader]).await?;
    fault.record_start(&[leader], &[key]);
    let mut effect = Effect::default();
    cut(fault.cluster(), &[leader], &mut effect).await?;
    effect.add("terms_advanced", fault.wait_new_term(key, term).await);
    fault.hold().await;
    fault.restart(&[leader]).await?;
    Ok(effect)
}

/// Cuts the power of each node once, moving on as soon as the previous node has restarted, so that
/// the quorum rotates.
pub(super) async fn rotating(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let nodes = fault.shuffled_nodes();
    let _claim = fault.claim_exclusive(&nodes).await?;
    fault.record_start(&nodes, &[]);
    let mut effect = Effect::default();
    for node in &nodes {
        cut(fault.cluster(), &[*node], &mut effect).await?;
        fault.hold().await;
        fault.cluster().start(*node).await?;
    }
    fault.wait_in_sync().await?;
    Ok(effect)
}

pub(super) async fn all(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let nodes = fault.shuffled_nodes();
    let _claim = fault.claim_exclusive(&nodes).await?;
    fault.record_start(&nodes, &[]);
    let mut effect = Effect::default();
    cut(fault.cluster(), &nodes, &mut effect).await?;
    fault.hold().await;
    fault.restart(&nodes).await?;
    Ok(effect)
}

/// Moves the quorum from {B, C} to {A, C} across a power cut of C. A is paused, B and C acknowledge
/// writes, C loses its unflushed data, A resumes, and B is paused. All acknowledged writes must
/// survive.
pub(super) async fn rotated_quorum(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let nodes = fault.shuffled_nodes();
    let &[a, b, c] = nodes.as_slice() else {
        return Err(InjectionError::Impossible("requires exactly three nodes".to_owned()));
    };
    let _claim = fault.claim_exclusive(&nodes).await?;
    fault.record_start(&nodes, &[]);
    let mut effect = Effect::default();
    fault.cluster().pause(a).await?;
    fault.hold().await;
    cut(fault.cluster(), &[c], &mut effect).await?;
    fault.cluster().start(c).await?;
    fault.cluster().resume(a).await?;
    fault.cluster().pause(b).await?;
    fault.hold().await;
    fault.cluster().resume(b).await?;
    fault.wait_in_sync().await?;
    Ok(effect)
}

/// Makes a leader's syncs fail, then cuts its power. It must not have acknowledged anything that it
/// could not flush.
pub(super) async fn after_sync_error(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let (key, leader, _) = fault.pick_partition().await?;
    let _claim = fault.claim(&[leader]).await?;
    let process = fault.cluster().process(leader).await?;
    let output = fault.context.dir.join(format!("strace-{}", fault.id));
    let janitor = Arc::clone(&fault.cluster().janitor);
    fault.record_start(&[leader], &[key]);
    let failing = SyscallFault::SyncFails;
    let injector = Injector::attach(process, failing, Vec::new(), output, janitor).await?;
    fault.hold().await;
    let mut effect = Effect::default().with("syscalls_tampered", injector.injected_count());
    if fault.cluster().process_state(leader).await == ProcessState::Runs {
        cut(fault.cluster(), &[leader], &mut effect).await?;
        injector.detach().await?;
    } else {
        // The node has already exited, which is a valid reaction to failing syncs.
        injector.detach().await?;
        let data = fault.cluster().node(leader).site.data.clone();
        let before = Contents::of(&data)?;
        let volume = volume(fault.cluster(), leader)?;
        volume.cut_power()?;
        effect.add("canaries_lost", u64::from(volume.recover()? > 0));
        effect.add("bytes_discarded", before.lost_in(&Contents::of(&data)?));
    }
    fault.restart(&[leader]).await?;
    Ok(effect)
}

/// Reconnects an isolated leader, then cuts its power while its successor's records replace its
/// uncommitted ones. The old records may reappear after the restart, and must then be truncated
/// again.
pub(super) async fn while_replaced(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let (key, leader, term) = fault.pick_partition().await?;
    let _claim = fault.claim(&[leader]).await?;
    let process = fault.cluster().process(leader).await?;
    let output = fault.context.dir.join(format!("strace-{}", fault.id));
    let janitor = Arc::clone(&fault.cluster().janitor);
    let pairs = links_around(fault, leader);
    fault.record_start(&[leader], &[key]);
    let before = fault.cluster().links.traffic(&pairs);
    fault.add_layer(&pairs, Layer::CUT);
    let mut effect = Effect::default().with("terms_advanced", fault.wait_new_term(key, term).await);
    // Let the successor commit beyond the deposed leader's uncommitted records.
    fault.hold().await;
    let slow = SyscallFault::SyncSlow(REPLACE_SYNC_DELAY);
    // Delay only the syncs of log segments, so that the state recorded about them reaches the disk
    // before they do.
    let logs = last_segments(&fault.cluster().node(leader).site.data)?;
    let injector = Injector::attach(process, slow, logs, output, janitor).await?;
    let after = fault.cluster().links.traffic(&pairs);
    effect.add("packets_dropped", after.dropped - before.dropped);
    fault.remove_layers();
    sleep(Duration::from_millis(fault.rng.random_range(REPLACE_CUT_MS))).await;
    cut(fault.cluster(), &[leader], &mut effect).await?;
    effect.add("syscalls_tampered", injector.detach().await?);
    fault.restart(&[leader]).await?;
    Ok(effect)
}

/// Makes the syncs of all nodes fail, then cuts their power. No write may be acknowledged in
/// between.
pub(super) async fn all_after_sync_error(
    fault: &mut FaultInjection,
) -> Result<Effect, InjectionError> {
    cut_all_during(fault, SyscallFault::SyncFails).await
}

/// Cuts the power of all nodes while their syncs hang. Unacknowledged records are then certainly
/// lost, so no client may have read them.
pub(super) async fn all_while_sync_hangs(
    fault: &mut FaultInjection,
) -> Result<Effect, InjectionError> {
    cut_all_during(fault, SyscallFault::SyncSlow(HANG_DURATION)).await
}

async fn cut_all_during(
    fault: &mut FaultInjection,
    sync_fault: SyscallFault,
) -> Result<Effect, InjectionError> {
    let nodes = fault.shuffled_nodes();
    let _claim = fault.claim_exclusive(&nodes).await?;
    fault.record_start(&nodes, &[]);
    let mut injectors = Vec::new();
    for node in &nodes {
        let process = fault.cluster().process(*node).await?;
        let output = fault.context.dir.join(format!("strace-{}-{node}", fault.id));
        let janitor = Arc::clone(&fault.cluster().janitor);
        injectors.push(Injector::attach(process, sync_fault, Vec::new(), output, janitor).await?);
    }
    fault.hold().await;
    let mut effect = Effect::default();
    for node in &nodes {
        if fault.cluster().process_state(*node).await != ProcessState::Runs {
            // The node may have exited because of the fault. Restart it, because the power cut
            // needs a process to pause.
            fault.cluster().start(*node).await?;
        }
    }
    cut(fault.cluster(), &nodes, &mut effect).await?;
    for injector in injectors {
        effect.add("syscalls_tampered", injector.detach().await?);
    }
    fault.restart(&nodes).await?;
    Ok(effect)
}

/// Cuts the power of `nodes` as simultaneously as possible. On return, they are down and their
/// disks are remounted.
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
