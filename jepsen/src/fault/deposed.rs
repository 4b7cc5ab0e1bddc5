//! Reconnects a deposed leader, which still believes it leads, to voters that have just restarted.
//! The voters must have persisted their votes for its successor.
//!
//! Measured effect: terms advanced, processes killed and packets dropped.

use super::{Effect, FaultInjection, InjectionError};
use crate::environment::{Host, Layer};

pub(super) async fn reconnect(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let nodes: Vec<u8> = fault.cluster().ids().collect();
    let (key, leader, term) = fault.pick_partition().await?;
    let _claim = fault.claim_exclusive(&nodes).await?;
    let others: Vec<u8> = nodes.iter().copied().filter(|node| *node != leader).collect();
    let pairs: Vec<_> = others
        .iter()
        .map(|other| (Host::Node(leader), Host::Node(*other)))
        .flat_map(|(leader, other)| [(leader, other), (other, leader)])
        .collect();
    fault.record_start(&nodes, &[key]);
    let before = fault.cluster().links.traffic(&pairs);
    fault.add_layer(&pairs, Layer::CUT);
    let mut effect = Effect::default().with("terms_advanced", fault.wait_new_term(key, term).await);
    // Let the successor acknowledge writes that the deposed leader does not have.
    fault.hold().await;
    for other in &others {
        fault.cluster().kill(*other).await?;
        effect.add("processes_killed", 1);
    }
    let after = fault.cluster().links.traffic(&pairs);
    effect.add("packets_dropped", after.dropped - before.dropped);
    fault.remove_layers();
    fault.restart(&others).await?;
    Ok(effect)
}
