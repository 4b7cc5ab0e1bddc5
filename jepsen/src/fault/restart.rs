//! Graceful restarts: on SIGTERM, a node transfers its leaderships and exits.
//!
//! Measured effect: clean shutdowns and terms advanced.

use super::injection::RECOVERY_TIMEOUT;
use super::{Effect, FaultInjection, InjectionError};
use crate::cluster::name_of;
use crate::timeouts::ScaledDeadline;

pub(super) async fn leader(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let (key, leader, term) = fault.pick_partition().await?;
    let _claim = fault.claim(&[leader]).await?;
    fault.record_start(&[leader], &[key]);
    shut_down(fault, leader).await?;
    let effect = Effect::default().with("clean_ends", 1);
    let effect = effect.with("terms_advanced", fault.wait_new_term(key, term).await);
    fault.restart(&[leader]).await?;
    Ok(effect)
}

pub(super) async fn rolling(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let nodes = fault.shuffled_nodes();
    let mut effect = Effect::default();
    let _claim = fault.claim_exclusive(&nodes).await?;
    fault.record_start(&nodes, &[]);
    for node in &nodes {
        wait_safe_to_stop(fault, *node).await?;
        shut_down(fault, *node).await?;
        effect.add("clean_ends", 1);
        fault.restart(&[*node]).await?;
    }
    Ok(effect)
}

/// Polls the cluster until it reports that `node` is safe to stop, as an operator would.
async fn wait_safe_to_stop(fault: &FaultInjection, node: u8) -> Result<(), InjectionError> {
    let mut deadline = ScaledDeadline::after(RECOVERY_TIMEOUT);
    let safe = deadline.until(async || fault.cluster().admin.safe_to_stop(node).await);
    safe.await.map_err(|reason| {
        InjectionError::Lasting(format!("{} cannot be stopped: {reason}", name_of(node)))
    })
}

/// Shuts a node down gracefully. An unclean shutdown counts as a server failure, not a harness
/// failure.
async fn shut_down(fault: &FaultInjection, node: u8) -> Result<(), InjectionError> {
    let result = fault.cluster().terminate(node).await;
    result.map_err(|error| InjectionError::Lasting(error.to_string()))
}
