//! Kills a leader whose followers have received only the head of its replication windows. The
//! leader must not have acknowledged the tail.
//!
//! Measured effect: appends pipelined, windows filled, packets dropped and terms advanced.

use std::time::Duration;

use tokio::time::sleep;

use super::partition::links_around;
use super::{Effect, FaultInjection, InjectionError};
use crate::environment::{Host, Layer};
use crate::timeouts::ScaledDeadline;

/// The one-way delay, which opens the windows.
const DELAY: Duration = Duration::from_millis(10);
/// The random delay on top of it. A leader takes it for queueing, and keeps its windows small
/// enough for a few clients to fill them.
const JITTER: Duration = Duration::from_millis(60);
/// Long enough for a leader to notice the longer round trip.
const WARM_UP: Duration = Duration::from_secs(2);
/// How long to wait for a full window. A light load may never fill one.
const FILL_TIMEOUT: Duration = Duration::from_secs(2);
/// Long enough for the last responses to reach the leader, and for its acknowledgements to reach
/// the clients.
const DRAIN_TIME: Duration = Duration::from_millis(300);

const PIPELINED: &str = "ottla_raft_appends_pipelined_total";
const FILLED: &str = "ottla_raft_windows_filled_total";

pub(super) async fn inject(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let (key, leader, term) = fault.pick_partition().await?;
    let _claim = fault.claim(&[leader]).await?;
    let mut pairs = links_around(fault, leader);
    let before = fault.cluster().admin.counters(leader, [PIPELINED, FILLED]).await;
    let before @ [pipelined_before, filled_before] = before.map_err(InjectionError::Skipped)?;
    fault.record_start(&[leader], &[key]);
    fault.add_layer(&pairs, Layer { delay: DELAY, jitter: JITTER, ..Layer::default() });
    sleep(WARM_UP).await;
    wait_filled(fault, leader, filled_before).await;

    pairs.retain(|(from, _)| *from == Host::Node(leader));
    let dropped_before = fault.cluster().links.traffic(&pairs).dropped;
    fault.add_layer(&pairs, Layer::CUT);
    sleep(DRAIN_TIME).await;
    let after = fault.cluster().admin.counters(leader, [PIPELINED, FILLED]).await;
    let [pipelined, filled] = after.unwrap_or(before);
    fault.cluster().kill(leader).await?;
    // A proxy delivers what it has held back, so the links stay cut until the followers would
    // reject it.
    let terms = fault.wait_new_term(key, term).await;
    let effect = Effect::default()
        .with("appends_pipelined", pipelined.saturating_sub(pipelined_before))
        .with("windows_filled", filled.saturating_sub(filled_before))
        .with("packets_dropped", fault.cluster().links.traffic(&pairs).dropped - dropped_before)
        .with("terms_advanced", terms);
    fault.remove_layers();
    fault.restart(&[leader]).await?;
    Ok(effect)
}

/// Waits until `leader` has filled more than `before` windows, or for [`FILL_TIMEOUT`].
async fn wait_filled(fault: &FaultInjection, leader: u8, before: u64) {
    let mut deadline = ScaledDeadline::after(FILL_TIMEOUT);
    let waiting = deadline.until(async || {
        let [filled] = fault.cluster().admin.counters(leader, [FILLED]).await?;
        if filled > before { Ok(()) } else { Err(String::new()) }
    });
    drop(waiting.await);
}
