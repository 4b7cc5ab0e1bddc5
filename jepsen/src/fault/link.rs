//! Degrades links without cutting them. Measured effect: packets delayed, dropped or duplicated.

use std::time::Duration;

use super::{Effect, FaultInjection, InjectionError};
use crate::environment::{Host, Layer, Traffic};

pub(super) async fn slow(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let layer = Layer {
        delay: Duration::from_millis(60),
        jitter: Duration::from_millis(60),
        ..Layer::default()
    };
    degrade(fault, layer, |after, before| ("packets_delayed", after.delayed - before.delayed)).await
}

pub(super) async fn narrow(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let layer = Layer { bytes_per_second: Some(64 << 10), ..Layer::default() };
    degrade(fault, layer, |after, before| ("packets_delayed", after.delayed - before.delayed)).await
}

pub(super) async fn lossy(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let layer = Layer { lost_permille: 100, ..Layer::default() };
    degrade(fault, layer, |after, before| ("packets_dropped", after.dropped - before.dropped)).await
}

pub(super) async fn duplicating(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let layer = Layer { doubled_permille: 200, ..Layer::default() };
    degrade(fault, layer, |after, before| ("packets_doubled", after.doubled - before.doubled)).await
}

/// Applies `layer` to all links between a leader and the other nodes and clients.
async fn degrade(
    fault: &mut FaultInjection,
    layer: Layer,
    measure: impl Fn(Traffic, Traffic) -> (&'static str, u64) + Send,
) -> Result<Effect, InjectionError> {
    let (key, leader, _) = fault.pick_partition().await?;
    let _claim = fault.claim(&[leader]).await?;
    let host = Host::Node(leader);
    let others = fault.cluster().ids().filter(|other| *other != leader).map(Host::Node);
    let pairs: Vec<_> =
        others.chain([Host::Clients]).flat_map(|other| [(host, other), (other, host)]).collect();
    fault.record_start(&[leader], &[key]);
    let before = fault.cluster().links.traffic(&pairs);
    fault.add_layer(&pairs, layer);
    fault.hold().await;
    let after = fault.cluster().links.traffic(&pairs);
    fault.remove_layers();
    let (name, amount) = measure(after, before);
    fault.wait_in_sync().await?;
    Ok(Effect::default().with(name, amount))
}
