//! Moves replicas under write load while nodes are killed. Measured effect: moves completed and
//! processes killed.

use std::time::Duration;

use rand::RngExt;
use tokio::time::sleep;

use super::injection::RECOVERY_TIMEOUT;
use super::{Effect, FaultInjection, InjectionError};
use crate::environment::{Host, Layer};
use crate::history::Key;
use crate::timeouts::ScaledDeadline;

/// The number of reassignments that `move-again` requests.
const REASSIGNMENTS: u32 = 8;
/// A link delay that slows each step of a move enough for the next reassignment or a kill to
/// interrupt it.
const SLOW_LINK: Layer = Layer {
    delay: Duration::from_millis(40),
    jitter: Duration::from_millis(40),
    cut: false,
    lost_permille: 0,
    doubled_permille: 0,
    bytes_per_second: None,
};

/// Moves a partition to one node, then to another, then back to all nodes. Each move kills one
/// node: the source leader, a target, or the controller.
pub(super) async fn inject(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let (key, leader, _) = fault.pick_partition().await?;
    let all = fault.shuffled_nodes();
    // The partition temporarily has a single replica, so no other fault may run concurrently.
    let _claim = fault.claim_exclusive(&all).await?;
    fault.record_start(&all, &[key]);
    let others = all.iter().filter(|node| **node != leader).take(2);
    let mut placements: Vec<Vec<u8>> = others.map(|node| vec![*node]).collect();
    placements.push(all.clone());
    let mut effect = Effect::default();
    for replicas in placements {
        move_and_kill(fault, key, &replicas).await?;
        effect.add("replicas_moved", 1);
        effect.add("processes_killed", 1);
    }
    fault.wait_in_sync().await?;
    Ok(effect)
}

/// Reduces each partition from five replicas to three, then moves all remaining replicas and
/// coordinators off one node. That node is killed during the move, followed by another one. Finally
/// restores five replicas per partition.
pub(super) async fn drain_node(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let all = fault.shuffled_nodes();
    let [drained, other, ..] = *all else {
        return Err(InjectionError::Impossible("requires five nodes".to_owned()));
    };
    let _claim = fault.claim_exclusive(&all).await?;
    fault.record_start(&all, &[]);
    let cluster = fault.cluster();
    let topic = &fault.cluster().product.topic;
    retry_admin(fault, "reduce replicas", async || cluster.admin.set_replicas(topic, 3).await)
        .await?;
    wait_for_moves(fault).await?;
    retry_admin(fault, "empty a node", async || cluster.admin.move_away_from(drained).await)
        .await?;
    let mut effect = Effect::default().with("replicas_moved", 1);
    for node in [drained, other] {
        fault.hold().await;
        fault.cluster().kill(node).await?;
        fault.cluster().start(node).await?;
        effect.add("processes_killed", 1);
    }
    wait_for_moves(fault).await?;
    let cluster = fault.cluster();
    let topic = &fault.cluster().product.topic;
    retry_admin(fault, "restore replicas", async || {
        cluster.admin.set_replicas(topic, all.len()).await
    })
    .await?;
    wait_for_moves(fault).await?;
    fault.wait_in_sync().await?;
    effect.add("replicas_moved", 1);
    Ok(effect)
}

/// Reassigns a partition repeatedly over slow links, usually before the previous move has
/// completed, while its leaders are killed and stay down for a while. The last reassignment
/// restores full replication.
pub(super) async fn reassign_repeatedly(
    fault: &mut FaultInjection,
) -> Result<Effect, InjectionError> {
    let (key, ..) = fault.pick_partition().await?;
    let mut all = fault.shuffled_nodes();
    let _claim = fault.claim_exclusive(&all).await?;
    fault.record_start(&all, &[key]);
    let hosts = || all.iter().copied().map(Host::Node);
    let pairs: Vec<_> = hosts().flat_map(|from| hosts().map(move |to| (from, to))).collect();
    fault.add_layer(&pairs, SLOW_LINK);
    // The replica count must be one, three or five.
    all.truncate(((all.len() - 1) | 1).min(5));
    let result = run_reassignments(fault, key, &all).await;
    fault.remove_layers();
    let effect = result?;
    wait_for_moves(fault).await?;
    fault.wait_in_sync().await?;
    Ok(effect)
}

async fn run_reassignments(
    fault: &mut FaultInjection,
    key: Key,
    all: &[u8],
) -> Result<Effect, InjectionError> {
    let mut effect = Effect::default();
    for round in 1..=REASSIGNMENTS {
        let index = fault.rng.random_range(0..all.len());
        let is_last = round == REASSIGNMENTS;
        let to =
            if is_last || round % 2 == 0 { all } else { all.get(index..=index).unwrap_or(all) };
        let cluster = fault.cluster();
        let topic = &fault.cluster().product.topic;
        retry_admin(fault, "reassign the partition", async || {
            cluster.admin.move_partition(topic, key.0, to).await
        })
        .await?;
        effect.add("orders", 1);
        let wait = fault.hold.mul_f64(fault.rng.random_range(0.0..=1.0));
        sleep(wait).await;
        if fault.rng.random_bool(0.4)
            && let Some((leader, _)) = fault.cluster().leader_of(key).await
        {
            fault.cluster().kill(leader).await?;
            fault.hold().await;
            fault.cluster().start(leader).await?;
            effect.add("processes_killed", 1);
        }
    }
    Ok(effect)
}

/// Retries an admin request until it succeeds or the recovery timeout expires.
pub(super) async fn retry_admin(
    fault: &FaultInjection,
    action: &str,
    request: impl AsyncFn() -> Result<(), String>,
) -> Result<(), InjectionError> {
    let mut deadline = ScaledDeadline::after(RECOVERY_TIMEOUT);
    let done = deadline.until(request).await;
    done.map_err(|reason| InjectionError::Lasting(format!("{}: {action}: {reason}", fault.kind)))
}

pub(super) async fn wait_for_moves(fault: &FaultInjection) -> Result<(), InjectionError> {
    let mut deadline = ScaledDeadline::after(RECOVERY_TIMEOUT);
    let completed = deadline.until(async || fault.cluster().admin.no_pending_moves().await);
    completed.await.map_err(|reason| InjectionError::Lasting(format!("{}: {reason}", fault.kind)))
}

/// Moves a partition to `replicas`, and kills a node involved in the move at a random time.
async fn move_and_kill(
    fault: &mut FaultInjection,
    key: Key,
    replicas: &[u8],
) -> Result<(), InjectionError> {
    let fraction = fault.rng.random_range(0.0..=1.0);
    let victim_role = fault.rng.random_range(0..4);
    let kill_delay = fault.hold.mul_f64(fraction);
    let mut deadline = ScaledDeadline::after(RECOVERY_TIMEOUT);
    let fatal =
        |reason| InjectionError::Lasting(format!("partition {} to {replicas:?}: {reason}", key.0));
    let cluster = fault.cluster();
    let elected =
        deadline.until(async || cluster.leader_of(key).await.ok_or_else(|| "no leader".to_owned()));
    let (leader, _) = elected.await.map_err(fatal)?;
    let topic = &cluster.product.topic;
    let requested =
        deadline.until(async || cluster.admin.move_partition(topic, key.0, replicas).await);
    requested.await.map_err(fatal)?;
    sleep(kill_delay).await;
    let victim = match victim_role {
        0 => replicas.iter().copied().find(|target| *target != leader),
        1 => cluster.admin.controller().await,
        _ => None,
    };
    let victim = victim.unwrap_or(leader);
    cluster.kill(victim).await?;
    cluster.start(victim).await?;
    let expected: Vec<u64> = replicas.iter().copied().map(u64::from).collect();
    let completed = deadline.until(async || {
        let view = cluster.view().await.remove(&key).ok_or("no node reports the partition")?;
        if view.replicas == expected
            && view.in_sync.len() == expected.len()
            && view.leader.is_some()
        {
            return Ok(());
        }
        Err(format!("its replicas are on {:?}, {:?} in sync", view.replicas, view.in_sync))
    });
    completed.await.map_err(fatal)
}
