//! The spread of a group's replicas over racks. A broker without a rack shares none.
//!
//! A spread is widest if no replica could move to a rack with fewer of the others. Five replicas in
//! three racks are therefore split 2, 2 and 1, which survives the loss of any rack.

use super::snapshot::placements;
use raft::{GroupId, NodeId};
use server_core::metadata::{BrokerState, Image, Placement};

/// Returns the number of `replicas`, other than `leaving`, in the rack of `node`.
pub(super) fn neighbours(
    image: &Image,
    replicas: &[NodeId],
    leaving: Option<NodeId>,
    node: NodeId,
) -> usize {
    let Some(rack) = image.rack_of(node) else { return 0 };
    let staying = replicas.iter().filter(|replica| Some(**replica) != leaving);
    staying.filter(|replica| image.rack_of(**replica) == Some(rack)).count()
}

/// Returns whether moving a replica from `from` to `to` widens the spread. A broker without a rack
/// does not, because it may be about to get one in a rolling restart.
pub(super) fn widens(image: &Image, replicas: &[NodeId], from: NodeId, to: NodeId) -> bool {
    let beside = |node| neighbours(image, replicas, Some(from), node);
    !replicas.contains(&to) && image.rack_of(to).is_some() && beside(to) < beside(from)
}

/// Returns whether a move keeps both the spread and a replica in the topic's `leader.rack`.
pub(super) fn preserves(
    image: &Image,
    group: GroupId,
    replicas: &[NodeId],
    from: NodeId,
    to: NodeId,
) -> bool {
    let beside = |node| neighbours(image, replicas, Some(from), node);
    let may_lead = |node| is_in_leader_rack(image, group, node);
    beside(to) <= beside(from) && (beside(from) > 0 || !may_lead(from) || may_lead(to))
}

pub(super) fn is_in_leader_rack(image: &Image, group: GroupId, node: NodeId) -> bool {
    image.rack_of(node).is_some_and(|rack| image.leader_rack(group) == Some(rack))
}

/// Returns whether the cluster's brokers, up or not, allow a wider spread of `replicas`.
pub(crate) fn is_narrow(image: &Image, replicas: &[NodeId]) -> bool {
    let stays = |node: &NodeId| image.state_of(*node) != BrokerState::Leaving;
    let brokers = || image.brokers().map(|broker| broker.id).filter(stays);
    replicas.iter().any(|from| {
        neighbours(image, replicas, Some(*from), *from) > 0
            && brokers().any(|to| widens(image, replicas, *from, to))
    })
}

/// Returns the partitions and coordinators whose current spread is narrow.
pub(crate) fn narrow_groups(image: &Image) -> impl Iterator<Item = &Placement> {
    let mut racks = image.brokers().filter_map(|broker| broker.rack.as_deref());
    let first = racks.next();
    let has_several_racks = racks.any(|rack| Some(rack) != first);
    let groups = has_several_racks.then(|| placements(image)).into_iter().flatten();
    groups.filter(|placement| is_narrow(image, &placement.replicas))
}
