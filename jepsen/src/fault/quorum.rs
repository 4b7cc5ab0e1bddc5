//! Pauses a majority. The remaining nodes must report that they are not ready and that the cluster
//! is unhealthy.
//!
//! Measured effect: processes paused, and nodes that reported the loss of quorum.

use std::time::Duration;

use super::{Effect, FaultInjection, InjectionError};
use crate::history::Guarantee;
use crate::timeouts::ScaledDeadline;

/// How long a node may take to detect the loss of quorum. The server's own tests check the tighter
/// bound of two seconds on an idle machine.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(6);

pub(super) async fn lost(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let nodes = fault.shuffled_nodes();
    let (paused, remaining) = nodes.split_at(fault.cluster().minority() + 1);
    let _claim = fault.claim_exclusive(&nodes).await?;
    fault.record_start(paused, &[]);
    let mut effect = Effect::default();
    for node in paused {
        fault.cluster().pause(*node).await?;
        effect.add("processes_stopped", 1);
    }
    let mut deadline = ScaledDeadline::after(DETECTION_TIMEOUT);
    for node in remaining {
        let reported = deadline.until(async || {
            let admin = &fault.cluster().admin;
            match (admin.ready(*node).await, admin.healthy(*node).await) {
                (Err(_), Err(_)) => Ok(()),
                (Ok(()), _) => Err("reports that it is ready".to_owned()),
                (_, Ok(())) => Err("reports a healthy cluster".to_owned()),
            }
        });
        match reported.await {
            Ok(()) => effect.add("nodes_told", 1),
            Err(reason) => {
                let detail = format!("n{node} has no quorum but {reason}");
                fault.add_violation(Guarantee::QuorumLossTold, detail);
            }
        }
    }
    fault.hold().await;
    for node in paused {
        fault.cluster().resume(*node).await?;
    }
    fault.wait_in_sync().await?;
    Ok(effect)
}
