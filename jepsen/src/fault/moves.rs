//! Moves replicas under write load while nodes are killed. Measured effect: moves completed and processes killed.

use std::time::Duration;

use rand::RngExt;
use tokio::time::sleep;

use super::injection::RECOVERY_PATIENCE;
use super::{Effect, Strike, Trouble};
use crate::environment::{Host, Layer};
use crate::history::Key;
use crate::timeouts::Patience;

/// The number of reassignments that `move-again` requests.
const ORDERS: u32 = 8;
/// A link delay that slows each step of a move enough for the next reassignment or a kill to interrupt it.
const SLOW: Layer = Layer {
    delay: Duration::from_millis(40),
    jitter: Duration::from_millis(40),
    cut: false,
    lost_permille: 0,
    doubled_permille: 0,
    bytes_per_second: None,
};

/// Moves a partition to one node, then to another, then back to all nodes. Each move kills one node: the source leader,
/// a target, or the controller.
pub(super) async fn strike(stage: &mut Strike) -> Result<Effect, Trouble> {
    let (key, leader, _) = stage.a_led_partition().await?;
    let all = stage.shuffled();
    // The partition temporarily has a single replica, so no other fault may run concurrently.
    let _claim = stage.claim_alone(&all).await?;
    stage.begins(&all, &[key]);
    let others = all.iter().filter(|node| **node != leader).take(2);
    let mut places: Vec<Vec<u8>> = others.map(|node| vec![*node]).collect();
    places.push(all.clone());
    let mut effect = Effect::default();
    for replicas in places {
        go(stage, key, &replicas).await?;
        effect.add("replicas_moved", 1);
        effect.add("processes_killed", 1);
    }
    stage.until_whole().await?;
    Ok(effect)
}

/// Reduces each partition from five replicas to three, then moves all remaining replicas and coordinators off one node.
/// That node is killed during the move, followed by another one. Finally restores five replicas per partition.
pub(super) async fn empty(stage: &mut Strike) -> Result<Effect, Trouble> {
    let all = stage.shuffled();
    let [emptied, other, ..] = *all else {
        return Err(Trouble::Impossible("requires five nodes".to_owned()));
    };
    let _claim = stage.claim_alone(&all).await?;
    stage.begins(&all, &[]);
    let (cluster, topic) = (stage.cluster(), &stage.cluster().product.topic);
    order(stage, "reduce replicas", async || cluster.admin.set_replicas(topic, 3).await).await?;
    until_nothing_moves(stage).await?;
    order(stage, "empty a node", async || cluster.admin.move_away_from(emptied).await).await?;
    let mut effect = Effect::default().with("replicas_moved", 1);
    for node in [emptied, other] {
        stage.hold().await;
        stage.cluster().kill(node).await?;
        stage.cluster().start(node).await?;
        effect.add("processes_killed", 1);
    }
    until_nothing_moves(stage).await?;
    let (cluster, topic) = (stage.cluster(), &stage.cluster().product.topic);
    order(stage, "restore replicas", async || cluster.admin.set_replicas(topic, all.len()).await)
        .await?;
    until_nothing_moves(stage).await?;
    stage.until_whole().await?;
    effect.add("replicas_moved", 1);
    Ok(effect)
}

/// Reassigns a partition repeatedly over slow links, usually before the previous move has completed, while its leaders
/// are killed and stay down for a while. The last reassignment restores full replication.
pub(super) async fn again(stage: &mut Strike) -> Result<Effect, Trouble> {
    let (key, ..) = stage.a_led_partition().await?;
    let mut all = stage.shuffled();
    let _claim = stage.claim_alone(&all).await?;
    stage.begins(&all, &[key]);
    let hosts = || all.iter().copied().map(Host::Node);
    let pairs: Vec<_> = hosts().flat_map(|from| hosts().map(move |to| (from, to))).collect();
    stage.impose(&pairs, SLOW);
    // The replica count must be one, three or five.
    all.truncate(((all.len() - 1) | 1).min(5));
    let wandered = wander(stage, key, &all).await;
    stage.lift();
    let effect = wandered?;
    until_nothing_moves(stage).await?;
    stage.until_whole().await?;
    Ok(effect)
}

async fn wander(stage: &mut Strike, key: Key, all: &[u8]) -> Result<Effect, Trouble> {
    let mut effect = Effect::default();
    for turn in 1..=ORDERS {
        let at = stage.dice.random_range(0..all.len());
        let is_last = turn == ORDERS;
        let to = if is_last || turn % 2 == 0 { all } else { all.get(at..=at).unwrap_or(all) };
        let (cluster, topic) = (stage.cluster(), &stage.cluster().product.topic);
        order(stage, "reassign the partition", async || {
            cluster.admin.move_partition(topic, key.0, to).await
        })
        .await?;
        effect.add("orders", 1);
        let wait = stage.hold.mul_f64(stage.dice.random_range(0.0..=1.0));
        sleep(wait).await;
        if stage.dice.random_bool(0.4)
            && let Some((leader, _)) = stage.cluster().leader_of(key).await
        {
            stage.cluster().kill(leader).await?;
            stage.hold().await;
            stage.cluster().start(leader).await?;
            effect.add("processes_killed", 1);
        }
    }
    Ok(effect)
}

/// Retries an admin request until it succeeds or the recovery timeout expires.
pub(super) async fn order(
    stage: &Strike,
    what: &str,
    order: impl AsyncFn() -> Result<(), String>,
) -> Result<(), Trouble> {
    let mut patience = Patience::of(RECOVERY_PATIENCE);
    let done = patience.until(order).await;
    done.map_err(|why| Trouble::Lasting(format!("{}: {what}: {why}", stage.kind)))
}

pub(super) async fn until_nothing_moves(stage: &Strike) -> Result<(), Trouble> {
    let mut patience = Patience::of(RECOVERY_PATIENCE);
    let arrived = patience.until(async || stage.cluster().admin.nothing_moves().await);
    arrived.await.map_err(|why| Trouble::Lasting(format!("{}: {why}", stage.kind)))
}

/// Moves a partition to `replicas`, and kills a node involved in the move at a random time.
async fn go(stage: &mut Strike, key: Key, replicas: &[u8]) -> Result<(), Trouble> {
    let hold = stage.dice.random_range(0.0..=1.0);
    let part = stage.dice.random_range(0..4);
    let moment = stage.hold.mul_f64(hold);
    let mut patience = Patience::of(RECOVERY_PATIENCE);
    let lasting = |why| Trouble::Lasting(format!("partition {} to {replicas:?}: {why}", key.0));
    let cluster = stage.cluster();
    let led =
        patience.until(async || cluster.leader_of(key).await.ok_or_else(|| "no leader".to_owned()));
    let (leader, _) = led.await.map_err(lasting)?;
    let topic = &cluster.product.topic;
    let asked = patience.until(async || cluster.admin.move_partition(topic, key.0, replicas).await);
    asked.await.map_err(lasting)?;
    sleep(moment).await;
    let victim = match part {
        0 => replicas.iter().copied().find(|target| *target != leader),
        1 => cluster.admin.controller().await,
        _ => None,
    };
    let victim = victim.unwrap_or(leader);
    cluster.kill(victim).await?;
    cluster.start(victim).await?;
    let wanted: Vec<u64> = replicas.iter().copied().map(u64::from).collect();
    let arrived = patience.until(async || {
        let view = cluster.view().await.remove(&key).ok_or("no node reports the partition")?;
        if view.replicas == wanted && view.in_sync.len() == wanted.len() && view.leader.is_some() {
            return Ok(());
        }
        Err(format!("its replicas are on {:?}, {:?} in sync", view.replicas, view.in_sync))
    });
    arrived.await.map_err(lasting)
}
