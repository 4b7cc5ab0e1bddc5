//! Restores the widest spread over racks, which a repair or a creation during an outage narrows.

use super::outcome::{Obstacle, Reason};
use super::projection::{Projection, Purpose};
use super::racks;
use raft::{GroupId, NodeId};
use std::cmp::Reverse;
use storage::planted;

pub(super) fn plan(projection: &mut Projection<'_>) {
    if planted!(SpreadNotRestored) {
        return;
    }
    let Projection { image, snapshot, .. } = *projection;
    let mut groups: Vec<GroupId> =
        racks::narrow_groups(image).map(|placement| placement.group).collect();
    groups.retain(|group| !projection.is_busy(*group));
    // Small logs can still fill the gaps that large ones leave, but not the other way round.
    groups.sort_by_key(|group| Reverse(snapshot.bytes(*group)));
    for group in groups {
        if !projection.allows_optional_move() {
            return;
        }
        match widening_move(projection, group) {
            Ok((from, to)) => {
                projection.assign(group, Some(from), to);
                projection.record_reason(group, Reason::Spread);
            }
            Err(obstacle) => {
                projection.record_unmet(Reason::Spread, obstacle, snapshot.bytes(group));
            }
        }
    }
}

/// Returns a move out of the group's most crowded rack. A replica that is out of sync leaves first,
/// and otherwise the one on the most loaded broker.
fn widening_move(
    projection: &Projection<'_>,
    group: GroupId,
) -> Result<(NodeId, NodeId), Obstacle> {
    projection.check_movable(group)?;
    let Projection { image, snapshot, .. } = *projection;
    let replicas = projection.target(group);
    let urgency = |node: &NodeId| {
        let neighbours = racks::neighbours(image, replicas, Some(*node), *node);
        (neighbours, !snapshot.is_in_sync(group, *node), projection.load(*node))
    };
    let from = replicas.iter().copied().max_by_key(urgency).ok_or(Obstacle::NoBroker)?;
    projection.check_source(group, from)?;
    let widens = |to| racks::widens(image, replicas, from, to);
    Ok((from, projection.choose(group, Some(from), Purpose::Protect, widens)?))
}
