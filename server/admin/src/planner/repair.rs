//! Replaces the replicas of lost and leaving brokers, and adds the replicas that groups lack.
//!
//! An under-replicated partition is better than a full cluster, so only the part that fits is
//! repaired: the groups with the fewest in-sync replicas first, and of those the smallest.

use super::outcome::{Obstacle, Reason};
use super::projection::{Projection, Purpose};
use super::snapshot::{Condition, placements};
use raft::{GroupId, NodeId};
use server_core::metadata::{BrokerState, Image, Placement};

/// The number of replicas that lets a group survive the loss of one broker.
pub(crate) const DEFAULT_REPLICAS: usize = 3;

pub(super) fn plan(projection: &mut Projection<'_>) {
    let Projection { image, snapshot, .. } = *projection;
    let reason_to_leave = |node: NodeId| {
        if image.state_of(node) == BrokerState::Leaving {
            Some(Reason::Decommission)
        } else {
            (snapshot.broker(node).condition == Condition::Lost).then_some(Reason::Repair)
        }
    };
    let needs_repair = |placement: &&Placement| {
        projection.target(placement.group).iter().any(|node| reason_to_leave(*node).is_some())
            || missing_replicas(image, placement) > 0
    };
    let mut groups: Vec<&Placement> = placements(image).filter(needs_repair).collect();
    groups.sort_by_cached_key(|placement| {
        snapshot.logs.get(&placement.group).map(|log| (log.in_sync.len(), log.bytes))
    });
    for (position, placement) in groups.into_iter().enumerate() {
        let group = placement.group;
        for node in projection.target(group).to_vec() {
            if let Some(reason) = reason_to_leave(node) {
                place(projection, group, Some(node), Purpose::Repair, reason);
            }
        }
        match missing_replicas(image, placement) {
            0 => {}
            1 => place(projection, group, None, Purpose::Refill, Reason::Repair),
            _ => replicate(projection, group, position),
        }
    }
}

/// Returns the number of replicas that a group lacks and that no move is adding.
///
/// A group lacks one after it has dropped a damaged replica. It lacks two if it has a single one
/// that nobody chose, because it was created or recovered in a small cluster.
pub(super) fn missing_replicas(image: &Image, placement: &Placement) -> usize {
    let group = placement.group;
    // Users cannot set the replication factor of a coordinator, which has no topic.
    let grows =
        || image.group(group).is_none_or(|(_, _, topic, _)| image.grows_with_cluster(topic));
    if image.move_of(group).is_some() {
        0
    } else if placement.replicas.len() == 1
        && grows()
        && image.brokers().count() >= DEFAULT_REPLICAS
    {
        DEFAULT_REPLICAS - 1
    } else {
        placement.replication_factor() - placement.replicas.len()
    }
}

fn place(
    projection: &mut Projection<'_>,
    group: GroupId,
    from: Option<NodeId>,
    purpose: Purpose,
    reason: Reason,
) {
    // Start a decommission's move even without a quorum, because the operator tracks the
    // decommission in the list of moves.
    let chosen = if projection.snapshot.has_quorum(group) || reason == Reason::Decommission {
        projection.choose(group, from, purpose, |_| true)
    } else {
        Err(Obstacle::NoQuorum)
    };
    match chosen {
        Ok(to) => {
            projection.assign(group, from, to);
            projection.record_reason(group, reason);
        }
        Err(obstacle) => {
            projection.record_unmet(reason, obstacle, projection.snapshot.bytes(group));
        }
    }
}

/// Adds both replicas or neither, because two replicas tolerate no more failures than one.
fn replicate(projection: &mut Projection<'_>, group: GroupId, position: usize) {
    if !projection.snapshot.has_quorum(group) {
        return;
    }
    let is_coordinator = projection.image.is_coordinator(group);
    let reason = if is_coordinator { Reason::Repair } else { Reason::Growth };
    let original = projection.target(group).to_vec();
    while projection.target(group).len() < DEFAULT_REPLICAS {
        match projection.choose(group, None, Purpose::Repair, |_| true) {
            Ok(to) => projection.assign(group, None, to),
            Err(obstacle) => {
                // Record no obstacle for a coordinator, because the health report has its own
                // warning for it.
                if !is_coordinator {
                    projection.record_unmet(reason, obstacle, projection.snapshot.bytes(group));
                }
                return projection.set_target(group, original);
            }
        }
    }
    // The first replica is the preferred leader. Rotating spreads the leaders over the brokers.
    let mut replicas = projection.target(group).to_vec();
    replicas.rotate_left(position % DEFAULT_REPLICAS);
    projection.set_target(group, replicas);
    projection.record_reason(group, reason);
}
