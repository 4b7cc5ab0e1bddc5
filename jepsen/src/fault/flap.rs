//! Repeatedly cuts and restores a follower's links. The follower must not disrupt the other nodes
//! each time it returns.
//!
//! Measured effect: the number of cuts, and packets dropped.

use std::time::{Duration, Instant};

use rand::RngExt;
use tokio::time::sleep;

use super::{Effect, FaultInjection, InjectionError};
use crate::environment::{Host, Layer};

/// The range of durations for each up or down phase.
const PHASE_MS: std::ops::Range<u64> = 100..1500;

pub(super) async fn follower(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let node = fault.pick_follower().await?;
    let _claim = fault.claim(&[node]).await?;
    let others = fault.cluster().ids().filter(|other| *other != node).map(Host::Node);
    let host = Host::Node(node);
    let pairs: Vec<_> = others.flat_map(|other| [(host, other), (other, host)]).collect();
    fault.record_start(&[node], &[]);
    let before = fault.cluster().links.traffic(&pairs);
    let started = Instant::now();
    let mut effect = Effect::default();
    while started.elapsed() < fault.hold {
        fault.add_layer(&pairs, Layer::CUT);
        sleep(Duration::from_millis(fault.rng.random_range(PHASE_MS))).await;
        fault.remove_layers();
        effect.add("times_cut", 1);
        sleep(Duration::from_millis(fault.rng.random_range(PHASE_MS))).await;
    }
    let after = fault.cluster().links.traffic(&pairs);
    effect.add("packets_dropped", after.dropped - before.dropped);
    fault.wait_in_sync().await?;
    Ok(effect)
}
