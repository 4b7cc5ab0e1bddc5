//! Plans the moves that an operator or another broker requests. A request either succeeds whole, or
//! fails with its obstacle.

use super::abandon::can_revert;
use super::outcome::{Obstacle, format_size};
use super::projection::{Projection, Purpose};
use super::racks;
use super::snapshot::{Snapshot, placements};
use protocol::{PartitionId, TopicName};
use raft::{GroupId, Member, NodeId};
use server_broker::cluster::{MoveRequest, PartitionMove};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::REPLICATION_FACTORS;
use server_core::metadata::{BrokerState, Image, MoveCause, NewPlacement, Placement};
use std::collections::BTreeSet;

/// Returns the target placements for `request`, omitting groups whose target does not change.
pub(crate) fn plan(
    image: &Image,
    snapshot: &Snapshot,
    request: &MoveRequest,
) -> Result<Vec<NewPlacement>, Error> {
    let mut projection = Projection::new(image, snapshot);
    match request {
        MoveRequest::Partitions(moves) => {
            for target in moves {
                plan_explicit(&mut projection, resolve(image, target)?)?;
            }
        }
        MoveRequest::Groups { moves, .. } => {
            for target in moves {
                plan_explicit(&mut projection, target.clone())?;
            }
        }
        MoveRequest::ReplicationFactor { topic, factor } => {
            plan_resize(&mut projection, topic, *factor)?;
        }
        MoveRequest::CallOff(partitions) => {
            for NewPlacement { group, replicas } in plan_cancel(image, partitions)? {
                projection.set_target(group, replicas);
            }
        }
        MoveRequest::Rebuild(damaged) => {
            for (group, member) in damaged {
                plan_rebuild(&mut projection, *group, *member);
            }
        }
        MoveRequest::Away { brokers, to, cause } => {
            // A repair may drain brokers that were already removed.
            if *cause != MoveCause::Repair {
                brokers.iter().chain(to).try_for_each(|broker| check_exists(image, *broker))?;
            }
            plan_drain(&mut projection, brokers, *to, *cause)?;
        }
    }
    Ok(projection.changes())
}

/// Returns whether the plan for `request` depends on the sizes of disks and logs.
pub(crate) fn needs_sizes(image: &Image, request: &MoveRequest) -> bool {
    let adds_replica = |target: &NewPlacement| {
        let current = image.placement(target.group);
        current.is_some_and(|current| !target.replicas.iter().all(|node| current.is_on(*node)))
    };
    match request {
        MoveRequest::Partitions(moves) => moves
            .iter()
            .flat_map(|target| resolve(image, target))
            .any(|placement| adds_replica(&placement)),
        MoveRequest::Groups { moves, .. } => moves.iter().any(adds_replica),
        MoveRequest::Rebuild(damaged) => !damaged.is_empty(),
        MoveRequest::ReplicationFactor { .. } | MoveRequest::Away { .. } => true,
        MoveRequest::CallOff(_) => false,
    }
}

/// Fails if `broker` is not in the cluster.
pub(crate) fn check_exists(image: &Image, broker: NodeId) -> Result<(), Error> {
    if image.broker(broker).is_some() {
        return Ok(());
    }
    Err(Error::new(ErrorKind::UnknownBroker, format!("there is no broker {broker}")))
}

fn invalid<T>(message: String) -> Result<T, Error> {
    Err(Error::new(ErrorKind::InvalidRequest, message))
}

fn resolve(image: &Image, target: &PartitionMove) -> Result<NewPlacement, Error> {
    let PartitionMove { topic, partition, replicas } = target;
    let (_, current) = image.partition(topic, *partition)?;
    let name = format!("{topic}-{partition}");
    check_factor(&name, replicas.len())?;
    let distinct: BTreeSet<&NodeId> = replicas.iter().collect();
    if distinct.len() < replicas.len() {
        return invalid(format!("{name}: a broker is listed twice"));
    }
    Ok(NewPlacement { group: current.group, replicas: replicas.clone() })
}

fn plan_explicit(projection: &mut Projection<'_>, target: NewPlacement) -> Result<(), Error> {
    let NewPlacement { group, replicas } = target;
    let image = projection.image;
    let name = image.name_of(group);
    for node in replicas.iter().copied() {
        check_exists(image, node)
            .map_err(|error| Error::new(error.kind, format!("{name}: {}", error.message)))?;
        if image.placement(group).is_none_or(|current| !current.is_on(node)) {
            check_named_target(projection, group, node)?;
        }
    }
    projection.set_target(group, replicas);
    Ok(())
}

/// Fails if a broker that the operator named cannot take a new replica of `group`.
fn check_named_target(
    projection: &Projection<'_>,
    group: GroupId,
    node: NodeId,
) -> Result<(), Error> {
    let Err(obstacle) = projection.check(group, node, Purpose::Explicit) else { return Ok(()) };
    let name = projection.image.name_of(group);
    if obstacle != Obstacle::NoSpace {
        return Err(Error::new(ErrorKind::BrokerUnavailable, format!("{name}: {obstacle}")));
    }
    let message = format!(
        "{name}: the disk of broker {node} would be low on space with this replica and the others \
         that move there; free space, or choose another broker"
    );
    Err(Error::new(ErrorKind::PolicyViolation, message))
}

fn check_factor(name: &str, factor: usize) -> Result<(), Error> {
    if REPLICATION_FACTORS.iter().any(|allowed| usize::try_from(*allowed) == Ok(factor)) {
        return Ok(());
    }
    let message = format!("{name}: {factor} replicas; 1, 3 and 5 are allowed");
    Err(Error::new(ErrorKind::InvalidReplicationFactor, message))
}

fn plan_resize(
    projection: &mut Projection<'_>,
    name: &TopicName,
    factor: u32,
) -> Result<(), Error> {
    let Projection { image, snapshot, .. } = *projection;
    let topic = image.topic(name)?;
    let subject = format!("topic {name}");
    let factor = usize::try_from(factor).unwrap_or(usize::MAX);
    check_factor(&subject, factor)?;
    let mut missing = None;
    for group in topic.partitions.iter().map(|placement| placement.group) {
        let mut replicas = projection.target(group).to_vec();
        // Drop unavailable replicas first, then those that share a rack, then the last in the list.
        while replicas.len() > factor {
            let dropped = replicas.iter().copied().max_by_key(|node| {
                let neighbours = racks::neighbours(image, &replicas, Some(*node), *node);
                (!snapshot.is_live(image, *node), neighbours)
            });
            replicas.retain(|node| Some(*node) != dropped);
        }
        let added = factor - replicas.len();
        projection.set_target(group, replicas);
        for _ in 0..added {
            match projection.choose(group, None, Purpose::Requested, |_| true) {
                Ok(to) => projection.assign(group, None, to),
                Err(Obstacle::NoSpace) => *missing.get_or_insert(0) += snapshot.bytes(group),
                Err(obstacle) => return Err(no_broker(image, &subject, factor, &[], obstacle)),
            }
        }
    }
    missing.map_or(Ok(()), |bytes| Err(no_space(bytes)))
}

fn plan_cancel(
    image: &Image,
    partitions: &[(TopicName, PartitionId)],
) -> Result<Vec<NewPlacement>, Error> {
    let unchanged = |current: &Placement| {
        let is_leaving = |broker: &&NodeId| image.state_of(**broker) == BrokerState::Leaving;
        if let Some(broker) = current.replicas.iter().find(is_leaving) {
            let message = format!(
                "{} would move again, because broker {broker} is being decommissioned. Run `ottla \
                 broker recommission {broker}` first",
                image.name_of(current.group)
            );
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        Ok(NewPlacement { group: current.group, replicas: current.replicas.clone() })
    };
    if partitions.is_empty() {
        let moving = image.moves().filter_map(|(group, _)| image.placement(group));
        // Skip the moves of a decommission instead of failing, so that the others are still
        // cancelled.
        return Ok(moving.flat_map(unchanged).collect());
    }
    let moves = partitions.iter().map(|(topic, partition)| {
        let (_, current) = image.partition(topic, *partition)?;
        if image.move_of(current.group).is_none() {
            let message = format!("{topic}-{partition} is not moving");
            return Err(Error::new(ErrorKind::NotFound, message));
        }
        unchanged(current)
    });
    moves.collect()
}

/// Chooses a new broker for each replica on `drained`. A repair skips replicas for which no broker
/// is available.
fn plan_drain(
    projection: &mut Projection<'_>,
    drained: &[NodeId],
    to: Option<NodeId>,
    cause: MoveCause,
) -> Result<(), Error> {
    let Projection { image, snapshot, .. } = *projection;
    let stays = |node| !drained.contains(&node);
    let to = to.filter(|to| stays(*to) && snapshot.is_live(image, *to));
    let mut groups: Vec<GroupId> = placements(image).map(|placement| placement.group).collect();
    // Use the same order as `repair`, which carries out a decommission that this function accepts.
    groups.sort_by_key(|group| snapshot.bytes(*group));
    let mut missing = None;
    for group in groups {
        let replicas = projection.target(group).to_vec();
        for from in replicas.iter().copied().filter(|node| !stays(*node)) {
            let chosen = match to.filter(|to| projection.is_spare(group, *to)) {
                Some(to) => {
                    check_named_target(projection, group, to)?;
                    Ok(to)
                }
                None => projection.choose(group, Some(from), Purpose::Requested, stays),
            };
            match chosen {
                Ok(to) => projection.assign(group, Some(from), to),
                Err(_) if cause == MoveCause::Repair => {}
                Err(Obstacle::NoSpace) => *missing.get_or_insert(0) += snapshot.bytes(group),
                Err(obstacle) => {
                    let name = image.name_of(group);
                    return Err(no_broker(image, &name, replicas.len(), drained, obstacle));
                }
            }
        }
    }
    missing.map_or(Ok(()), |bytes| Err(no_space(bytes)))
}

/// Replaces a damaged replica with one on a spare broker, or else drops it for `repair` to add
/// again.
fn plan_rebuild(projection: &mut Projection<'_>, group: GroupId, member: Member) {
    let Projection { image, snapshot, .. } = *projection;
    let Some(placement) = image.placement(group) else { return };
    let mut replicas = projection.target(group).to_vec();
    let node = member.node;
    let broker = snapshot.broker(node);
    // Ignore a newer replica on the same node. Never drop the only copy, and drop one replica of a
    // group at a time.
    let is_current = replicas.contains(&node) && image.member(group, node) == member;
    if !is_current || !matches!(replicas.len(), 3 | 5) {
        return;
    }
    // Exclude the current brokers, because a replica that is being removed may be damaged too.
    match projection.choose(group, Some(node), Purpose::Repair, |to| !placement.is_on(to)) {
        Ok(spare) => projection.assign(group, Some(node), spare),
        Err(Obstacle::Busy(..)) => {}
        // The damaged replica is the target of a move. Revert the move, so that the replica that it
        // was to replace is not dropped too.
        Err(_)
            if !placement.replicas.contains(&node) && can_revert(image, placement, &replicas) =>
        {
            projection.set_target(group, placement.replicas.clone());
        }
        // Keep the replica if its disk may be failing: the files may be intact, and the disk may be
        // unable to store them again.
        Err(_) if broker.failed.contains(&group) || broker.is_report_late => {}
        Err(_) => {
            replicas.retain(|replica| *replica != node);
            projection.set_target(group, replicas);
        }
    }
}

fn no_space(bytes: u64) -> Error {
    let message =
        format!("{} of the replicas do not fit: {}", format_size(bytes), Obstacle::NoSpace);
    Error::new(ErrorKind::PolicyViolation, message)
}

/// Returns the error for a replica that no broker can accept. It is retriable if an unresponsive
/// broker could accept it later: right after a start, no broker has responded yet.
fn no_broker(
    image: &Image,
    name: &str,
    factor: usize,
    drained: &[NodeId],
    obstacle: Obstacle,
) -> Error {
    let remaining = image.brokers().filter(|broker| !drained.contains(&broker.id)).count();
    let summary = format!(
        "{name}: no broker is available for one of its {factor} replicas: each needs a separate broker"
    );
    let (kind, detail) = if remaining < factor {
        (ErrorKind::PolicyViolation, format!("the cluster would have {remaining}"))
    } else if obstacle == Obstacle::NoBroker {
        let message = format!("{summary}, and an earlier move must release one first");
        return Error::new(ErrorKind::BrokerUnavailable, message);
    } else if matches!(obstacle, Obstacle::Closed(..)) {
        (ErrorKind::PolicyViolation, obstacle.to_string())
    } else {
        (ErrorKind::BrokerUnavailable, obstacle.to_string())
    };
    Error::new(kind, format!("{summary}, but {detail}. Start another node first"))
}

#[cfg(test)]
mod tests;
