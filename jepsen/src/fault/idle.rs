//! Checks that many idle partitions keep their leaders when no fault is injected.
//!
//! Measured effect: the number of idle partitions, and elections among them.
//!
//! Preferred-leader elections and heartbeats delayed by a busy machine can cause a few elections,
//! but both are transient. The check therefore requires one interval without elections, and reports
//! a violation if there is none before the timeout.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{Effect, FaultInjection, InjectionError};
use crate::cluster::Cluster;
use crate::history::{Guarantee, Key};
use crate::timeouts::ScaledDeadline;

/// Enough partitions that each of three nodes leads more than fit into one burst of heartbeats.
const PARTITIONS: u32 = 400;
/// How long all the new partitions may take to elect leaders on one small machine.
const ELECTION_TIMEOUT: Duration = Duration::from_mins(3);
/// How long elections may continue after that.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) async fn inject(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let nodes = fault.shuffled_nodes();
    let _claim = fault.claim_exclusive(&nodes).await?;
    let cluster = Arc::clone(&fault.context.cluster);
    let topic = format!("rest-{}", fault.id);
    fault.record_start(&[], &[]);
    let created = cluster.admin.create_topic(&topic, PARTITIONS, nodes.len().min(3)).await;
    created.map_err(|reason| {
        InjectionError::Lasting(format!("cannot create {PARTITIONS} partitions: {reason}"))
    })?;
    let mut deadline = ScaledDeadline::after(ELECTION_TIMEOUT);
    let mut previous = deadline
        .until(async || leader_terms(&cluster, &topic).await)
        .await
        .map_err(InjectionError::Lasting)?;
    let mut deadline = ScaledDeadline::after(SETTLE_TIMEOUT);
    let mut elections = 0;
    loop {
        fault.hold().await;
        let current = match leader_terms(&cluster, &topic).await {
            Ok(current) => current,
            Err(reason) if deadline.is_expired() => {
                fault.add_violation(
                    Guarantee::NoElectionAtRest,
                    format!("{reason}, although no fault is active"),
                );
                break;
            }
            Err(_) => continue,
        };
        let new_terms = current
            .iter()
            .map(|(key, term)| term.abs_diff(previous.get(key).copied().unwrap_or(0)));
        let new_terms: u64 = new_terms.sum();
        elections += new_terms;
        previous = current;
        if new_terms == 0 {
            break;
        }
        if deadline.is_expired() {
            let detail =
                format!("{elections} elections among {PARTITIONS} idle partitions, still ongoing");
            fault.add_violation(Guarantee::NoElectionAtRest, detail);
            break;
        }
    }
    let deleted = cluster.admin.delete_topic(&topic).await;
    deleted.map_err(|reason| {
        InjectionError::Lasting(format!("{topic} cannot be deleted: {reason}"))
    })?;
    fault.wait_in_sync().await?;
    Ok(Effect::default().with("partitions_at_rest", PARTITIONS.into()).with("elections", elections))
}

/// Returns the term of each partition. Fails unless all partitions have a leader.
async fn leader_terms(cluster: &Cluster, topic: &str) -> Result<BTreeMap<Key, u64>, String> {
    let view = cluster.view_of(topic).await;
    let led = view.iter().filter(|(_, partition)| partition.leader.is_some());
    let terms: BTreeMap<Key, u64> =
        led.filter_map(|(key, partition)| Some((*key, partition.leader_epoch?))).collect();
    let all = usize::try_from(PARTITIONS).unwrap_or(usize::MAX);
    if terms.len() == all {
        Ok(terms)
    } else {
        Err(format!("{} of {all} partitions have a leader", terms.len()))
    }
}
