//! Checks that many idle partitions keep their leaders when no fault is injected.
//!
//! Measured effect: the number of idle partitions, and elections among them.
//!
//! Preferred-leader elections and heartbeats delayed by a busy machine can cause a few elections, but both are
//! transient. The check therefore requires one interval without elections, and reports a violation if there is none
//! before the timeout.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{Effect, Strike, Trouble};
use crate::cluster::Cluster;
use crate::history::{Key, Promise};
use crate::timeouts::Patience;

/// Enough partitions that each of three nodes leads more than fit into one burst of heartbeats.
const PARTITIONS: u32 = 400;
/// How long all the new partitions may take to elect leaders on one small machine.
const LED_PATIENCE: Duration = Duration::from_mins(3);
/// How long elections may continue after that.
const REST_PATIENCE: Duration = Duration::from_secs(20);

pub(super) async fn strike(stage: &mut Strike) -> Result<Effect, Trouble> {
    let nodes = stage.shuffled();
    let _claim = stage.claim_alone(&nodes).await?;
    let cluster = Arc::clone(&stage.arena.cluster);
    let topic = format!("rest-{}", stage.id);
    stage.begins(&[], &[]);
    let made = cluster.admin.create_topic(&topic, PARTITIONS, nodes.len().min(3)).await;
    made.map_err(|why| Trouble::Lasting(format!("cannot create {PARTITIONS} partitions: {why}")))?;
    let mut patience = Patience::of(LED_PATIENCE);
    let mut before =
        patience.until(async || led(&cluster, &topic).await).await.map_err(Trouble::Lasting)?;
    let mut patience = Patience::of(REST_PATIENCE);
    let mut elections = 0;
    loop {
        stage.hold().await;
        let now = match led(&cluster, &topic).await {
            Ok(now) => now,
            Err(why) if patience.is_over() => {
                stage.broke(
                    Promise::NoElectionAtRest,
                    format!("{why}, although no fault is active"),
                );
                break;
            }
            Err(_) => continue,
        };
        let newer =
            now.iter().map(|(key, term)| term.abs_diff(before.get(key).copied().unwrap_or(0)));
        let newer: u64 = newer.sum();
        elections += newer;
        before = now;
        if newer == 0 {
            break;
        }
        if patience.is_over() {
            let seen =
                format!("{elections} elections among {PARTITIONS} idle partitions, still ongoing");
            stage.broke(Promise::NoElectionAtRest, seen);
            break;
        }
    }
    let gone = cluster.admin.delete_topic(&topic).await;
    gone.map_err(|why| Trouble::Lasting(format!("{topic} cannot be deleted: {why}")))?;
    stage.until_whole().await?;
    Ok(Effect::default().with("partitions_at_rest", PARTITIONS.into()).with("elections", elections))
}

/// Returns the term of each partition. Fails unless all partitions have a leader.
async fn led(cluster: &Cluster, topic: &str) -> Result<BTreeMap<Key, u64>, String> {
    let view = cluster.view_of(topic).await;
    let led = view.iter().filter(|(_, one)| one.leader.is_some());
    let terms: BTreeMap<Key, u64> =
        led.filter_map(|(key, one)| Some((*key, one.leader_epoch?))).collect();
    let all = usize::try_from(PARTITIONS).unwrap_or(usize::MAX);
    if terms.len() == all {
        Ok(terms)
    } else {
        Err(format!("{} of {all} partitions have a leader", terms.len()))
    }
}
