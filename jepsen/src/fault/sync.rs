//! Makes a node's disk system calls fail, falsely succeed, or take longer.
//!
//! Measured effect: system calls affected and, for failures, errors that the node logged.
//!
//! Faked syncs are followed by a real sync before any other fault reaches the node. Otherwise a
//! power cut would lose data that the node had acknowledged, which no protocol can tolerate.

use std::sync::Arc;
use std::time::Duration;

use super::{Effect, FaultInjection, InjectionError};
use crate::environment::{Injector, SyscallFault, tool};

/// The delay of each sync on a slow disk.
const SLOW_SYNC_DELAY: Duration = Duration::from_millis(150);
/// The delay of each sync on a stalled disk, which exceeds the election timeout.
const STALLED_SYNC_DELAY: Duration = Duration::from_millis(1200);

pub(super) async fn error(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let (key, leader, term) = fault.pick_partition().await?;
    let _claim = fault.claim(&[leader]).await?;
    let log_len = fault.cluster().log_text(leader).len();
    let mut effect = inject_syscall_fault(fault, leader, SyscallFault::SyncFails).await?;
    effect.add("terms_advanced", fault.wait_new_term(key, term).await);
    effect.add("errors_told", count_errors(fault, leader, log_len));
    kill_and_restart(fault, leader).await?;
    Ok(effect)
}

pub(super) async fn no_space(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let node = fault.pick_node()?;
    let _claim = fault.claim(&[node]).await?;
    let log_len = fault.cluster().log_text(node).len();
    let mut effect = inject_syscall_fault(fault, node, SyscallFault::NoSpace).await?;
    effect.add("errors_told", count_errors(fault, node, log_len));
    kill_and_restart(fault, node).await?;
    Ok(effect)
}

pub(super) async fn lie(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let node = fault.pick_node()?;
    let _claim = fault.claim(&[node]).await?;
    let effect = inject_syscall_fault(fault, node, SyscallFault::SyncLies).await?;
    tool::run("sync", &["-f", tool::argument(&fault.cluster().node(node).site.data)?])?;
    fault.wait_in_sync().await?;
    Ok(effect)
}

pub(super) async fn slow(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let (_, leader, _) = fault.pick_partition().await?;
    let _claim = fault.claim(&[leader]).await?;
    let effect =
        inject_syscall_fault(fault, leader, SyscallFault::SyncSlow(SLOW_SYNC_DELAY)).await?;
    fault.wait_in_sync().await?;
    Ok(effect)
}

/// Stalls the disks of a majority, so that no write can be committed without one of them.
pub(super) async fn slow_majority(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let mut nodes = fault.shuffled_nodes();
    let _claim = fault.claim_exclusive(&nodes).await?;
    nodes.truncate(fault.cluster().minority() + 1);
    fault.record_start(&nodes, &[]);
    let mut injectors = Vec::new();
    for node in &nodes {
        let process = fault.cluster().process(*node).await?;
        let output = fault.context.dir.join(format!("strace-{}-{node}", fault.id));
        let tampering = SyscallFault::SyncSlow(STALLED_SYNC_DELAY);
        let janitor = Arc::clone(&fault.cluster().janitor);
        injectors.push(Injector::attach(process, tampering, Vec::new(), output, janitor).await?);
    }
    // Wait one more delay, because a delayed call is counted only when it returns.
    tokio::time::sleep(fault.hold + STALLED_SYNC_DELAY).await;
    let mut effect = Effect::default();
    for injector in injectors {
        effect.add("syscalls_tampered", injector.detach().await?);
    }
    fault.wait_in_sync().await?;
    Ok(effect)
}

async fn inject_syscall_fault(
    fault: &mut FaultInjection,
    node: u8,
    tampering: SyscallFault,
) -> Result<Effect, InjectionError> {
    let process = fault.cluster().process(node).await?;
    let output = fault.context.dir.join(format!("strace-{}", fault.id));
    let janitor = Arc::clone(&fault.cluster().janitor);
    fault.record_start(&[node], &[]);
    let injector = Injector::attach(process, tampering, Vec::new(), output, janitor).await?;
    fault.hold().await;
    let injected = injector.detach().await?;
    Ok(Effect::default().with("syscalls_tampered", injected))
}

/// Restarts a node, because a node does not use its disk again after a failure until it is
/// restarted.
async fn kill_and_restart(fault: &FaultInjection, node: u8) -> Result<(), InjectionError> {
    fault.cluster().kill(node).await?;
    fault.restart(&[node]).await
}

/// Returns the number of error lines after byte `since` of a node's log.
fn count_errors(fault: &FaultInjection, node: u8, since: usize) -> u64 {
    let text = fault.cluster().log_text(node);
    let lines = text.get(since..).unwrap_or_default().lines();
    u64::try_from(lines.filter(|line| line.contains("ERROR")).count()).unwrap_or(u64::MAX)
}
