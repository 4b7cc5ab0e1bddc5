//! Network partitions. Measured effect: packets dropped and terms advanced.

use rand::RngExt;

use super::{Effect, FaultInjection, InjectionError};
use crate::environment::{Host, Layer};
use crate::history::Key;

pub(super) type Pair = (Host, Host);

/// Returns the links in both directions between every node in `left` and every node in `right`.
fn links_between(left: &[u8], right: &[u8]) -> Vec<Pair> {
    let pairs = left.iter().flat_map(|this| right.iter().map(|that| (*this, *that)));
    let hosts = pairs.map(|(this, that)| (Host::Node(this), Host::Node(that)));
    hosts.flat_map(|(this, that)| [(this, that), (that, this)]).collect()
}

/// Returns the links in both directions between `node` and all other nodes.
pub(super) fn links_around(fault: &FaultInjection, node: u8) -> Vec<Pair> {
    links_between(&[node], &others(fault, node))
}

fn others(fault: &FaultInjection, node: u8) -> Vec<u8> {
    fault.cluster().ids().filter(|other| *other != node).collect()
}

/// Cuts the links in `pairs` for the planned time, heals them, and returns the measured effect.
async fn cut(
    fault: &mut FaultInjection,
    nodes: &[u8],
    pairs: &[Pair],
    watched: Option<(Key, u64)>,
) -> Result<Effect, InjectionError> {
    let keys: Vec<Key> = watched.iter().map(|(key, _)| *key).collect();
    fault.record_start(nodes, &keys);
    let before = fault.cluster().links.traffic(pairs);
    fault.add_layer(pairs, Layer::CUT);
    let mut effect = Effect::default();
    if let Some((key, term)) = watched {
        effect.add("terms_advanced", fault.wait_new_term(key, term).await);
    }
    fault.hold().await;
    let after = fault.cluster().links.traffic(pairs);
    fault.remove_layers();
    effect.add("packets_dropped", after.dropped - before.dropped);
    fault.wait_in_sync().await?;
    Ok(effect)
}

pub(super) async fn isolate_leader(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let (key, leader, term) = fault.pick_partition().await?;
    let _claim = fault.claim(&[leader]).await?;
    let pairs = links_around(fault, leader);
    cut(fault, &[leader], &pairs, Some((key, term))).await
}

pub(super) async fn halves(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let mut minority = fault.shuffled_nodes();
    let majority = minority.split_off(fault.cluster().minority());
    let _claim = fault.claim(&minority).await?;
    cut(fault, &minority, &links_between(&minority, &majority), None).await
}

pub(super) async fn one_way(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let (_, leader, _) = fault.pick_partition().await?;
    let _claim = fault.claim(&[leader]).await?;
    let cut_inbound = fault.rng.random::<bool>();
    let pairs: Vec<Pair> = others(fault, leader)
        .into_iter()
        .map(|other| (Host::Node(other), Host::Node(leader)))
        .map(|(other, leader)| if cut_inbound { (other, leader) } else { (leader, other) })
        .collect();
    cut(fault, &[leader], &pairs, None).await
}

pub(super) async fn bridge(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let nodes = fault.shuffled_nodes();
    let Some((_bridge, rest)) = nodes.split_first() else {
        return Err(InjectionError::Impossible("there are no nodes".to_owned()));
    };
    let (left, right) = rest.split_at(rest.len() / 2);
    let _claim = fault.claim_exclusive(&nodes).await?;
    cut(fault, &nodes, &links_between(left, right), None).await
}

/// Arranges the nodes in a ring, where each reaches just enough neighbors on both sides to form a
/// majority.
pub(super) async fn ring(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let nodes = fault.shuffled_nodes();
    let _claim = fault.claim_exclusive(&nodes).await?;
    let reach = fault.cluster().minority().div_ceil(2);
    let mut pairs = Vec::new();
    for (index, node) in nodes.iter().enumerate() {
        for (other_index, other) in nodes.iter().enumerate() {
            let distance = index.abs_diff(other_index);
            if distance.min(nodes.len() - distance) > reach {
                pairs.push((Host::Node(*node), Host::Node(*other)));
            }
        }
    }
    cut(fault, &nodes, &pairs, None).await
}

pub(super) async fn client_cut(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let (_, leader, _) = fault.pick_partition().await?;
    let _claim = fault.claim(&[leader]).await?;
    let pairs = [(Host::Clients, Host::Node(leader)), (Host::Node(leader), Host::Clients)];
    cut(fault, &[leader], &pairs, None).await
}

pub(super) async fn response_cut(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let (_, leader, _) = fault.pick_partition().await?;
    let _claim = fault.claim(&[leader]).await?;
    cut(fault, &[leader], &[(Host::Node(leader), Host::Clients)], None).await
}
