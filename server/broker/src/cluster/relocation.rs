//! Chooses the target brokers for replica moves. It runs on the controller, or on any broker for a
//! dry run, and is a pure function of the metadata and of which brokers respond.

use super::placement_capacity::PlacementCapacity;
use super::request::{REPLICATION_FACTORS, count};
use protocol::{PartitionId, TopicName};
use raft::{GroupId, Member, NodeId};
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::placement::{Candidate, successor};
use server_core::metadata::{BrokerState, Image, MoveCause, NewPlacement, Placement};
use std::collections::BTreeSet;

/// A request to move replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveRequest {
    /// Moves each partition to the listed brokers, of which the first is the preferred leader.
    Partitions(Vec<PartitionMove>),
    /// Changes the replication factor of every partition of a topic.
    ReplicationFactor {
        /// The topic whose replication factor changes.
        topic: TopicName,
        /// The new replication factor.
        factor: u32,
    },
    /// Cancels the moves of these partitions, or all moves if the list is empty.
    CallOff(Vec<(TopicName, PartitionId)>),
    /// Moves Raft groups, of partitions or of coordinators, to the listed brokers.
    Groups {
        /// The groups and their target brokers.
        moves: Vec<NewPlacement>,
        /// The reason for the moves.
        cause: MoveCause,
    },
    /// Moves every replica off these brokers.
    Away {
        /// The brokers to drain.
        brokers: Vec<NodeId>,
        /// The broker that receives the replicas where possible.
        to: Option<NodeId>,
        /// The reason for draining the brokers.
        cause: MoveCause,
    },
    /// Replaces replicas whose logs are damaged, and adds a replica to groups that lack one.
    Rebuild(Vec<(GroupId, Member)>),
}

/// The target replicas of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionMove {
    /// The topic of the partition to move.
    pub topic: TopicName,
    /// The number of the partition to move.
    pub partition: PartitionId,
    /// The target brokers, with the preferred leader first.
    pub replicas: Vec<NodeId>,
}

impl MoveRequest {
    /// Returns the reason for the moves.
    pub(super) fn cause(&self) -> MoveCause {
        match self {
            Self::Partitions(_) | Self::ReplicationFactor { .. } | Self::CallOff(_) => {
                MoveCause::Operator
            }
            Self::Groups { cause, .. } | Self::Away { cause, .. } => *cause,
            Self::Rebuild(_) => MoveCause::Repair,
        }
    }
}

/// Returns the target placements for `request`, omitting groups whose target does not change.
pub(super) fn plan(
    image: &Image,
    capacity: &PlacementCapacity,
    request: &MoveRequest,
) -> Result<Vec<NewPlacement>, Error> {
    let mut plan = match request {
        MoveRequest::Partitions(moves) => moves
            .iter()
            .map(|target| plan_explicit(image, capacity, target))
            .collect::<Result<_, _>>()?,
        MoveRequest::ReplicationFactor { topic, factor } => {
            plan_resize(image, capacity, topic, *factor)?
        }
        MoveRequest::CallOff(partitions) => plan_cancel(image, partitions)?,
        MoveRequest::Rebuild(damaged) => plan_rebuild(image, capacity, damaged),
        MoveRequest::Groups { moves, .. } => {
            let checked = |target: &NewPlacement| {
                check_targets(image, capacity, target).map(|()| target.clone())
            };
            moves.iter().map(checked).collect::<Result<_, _>>()?
        }
        MoveRequest::Away { brokers, to, cause } => {
            // A repair may drain brokers that were already removed.
            if *cause != MoveCause::Repair {
                brokers.iter().chain(to).try_for_each(|broker| check_exists(image, *broker))?;
            }
            plan_drain(image, capacity, brokers, *to, *cause)?
        }
    };
    plan.retain(|target: &NewPlacement| target_replicas(image, target.group) != target.replicas);
    Ok(plan)
}

/// Returns the target replicas of a group if it is moving, and otherwise its current replicas.
fn target_replicas(image: &Image, group: GroupId) -> &[NodeId] {
    let current = image.placement(group).map_or(&[][..], |current| &current.replicas);
    image.move_of(group).map_or(current, |pending| &pending.target)
}

/// Fails if `broker` is not in the cluster.
pub(super) fn check_exists(image: &Image, broker: NodeId) -> Result<(), Error> {
    if image.broker(broker).is_some() {
        return Ok(());
    }
    Err(Error::new(ErrorKind::UnknownBroker, format!("there is no broker {broker}")))
}

fn invalid<T>(message: String) -> Result<T, Error> {
    Err(Error::new(ErrorKind::InvalidRequest, message))
}

fn plan_explicit(
    image: &Image,
    capacity: &PlacementCapacity,
    target: &PartitionMove,
) -> Result<NewPlacement, Error> {
    let PartitionMove { topic, partition, replicas } = target;
    let (_, current) = image.partition(topic, *partition)?;
    let name = format!("{topic}-{partition}");
    check_factor(&name, replicas.len())?;
    let distinct: BTreeSet<&NodeId> = replicas.iter().collect();
    if distinct.len() < replicas.len() {
        return invalid(format!("{name}: a broker is listed twice"));
    }
    let target = NewPlacement { group: current.group, replicas: replicas.clone() };
    check_targets(image, capacity, &target)?;
    Ok(target)
}

/// Fails if a target broker does not exist or cannot accept a new replica now.
fn check_targets(
    image: &Image,
    capacity: &PlacementCapacity,
    target: &NewPlacement,
) -> Result<(), Error> {
    let name = image.name_of(target.group);
    for node in &target.replicas {
        check_exists(image, *node)
            .map_err(|error| Error::new(error.kind, format!("{name}: {}", error.message)))?;
        if image.placement(target.group).is_none_or(|current| !current.is_on(*node)) {
            capacity.check_live(&name, *node)?;
        }
    }
    Ok(())
}

fn check_factor(name: &str, factor: usize) -> Result<(), Error> {
    if REPLICATION_FACTORS.iter().any(|allowed| count(*allowed) == factor) {
        return Ok(());
    }
    let message = format!("{name}: {factor} replicas; 1, 3 and 5 are allowed");
    Err(Error::new(ErrorKind::InvalidReplicationFactor, message))
}

fn plan_resize(
    image: &Image,
    capacity: &PlacementCapacity,
    name: &TopicName,
    factor: u32,
) -> Result<Vec<NewPlacement>, Error> {
    let topic = image.topic(name)?;
    let factor = count(factor);
    check_factor(&format!("topic {name}"), factor)?;
    let mut candidates = capacity.candidates(image, Some(topic));
    let moves = topic.partitions.iter().map(|placement| {
        let mut replicas = target_replicas(image, placement.group).to_vec();
        if replicas.len() > factor {
            // Drop unresponsive replicas first, then those at the end of the list.
            let mut retained = replicas.clone();
            retained.sort_by_key(|node| !capacity.is_live(*node));
            retained.truncate(factor);
            replicas.retain(|node| retained.contains(node));
        }
        while replicas.len() < factor {
            let Some(node) = choose_broker(&mut candidates, capacity, &replicas, &[]) else {
                return Err(too_few_brokers(
                    &format!("topic {name}"),
                    factor,
                    capacity,
                    image,
                    &replicas,
                    &[],
                ));
            };
            replicas.push(node);
        }
        Ok(NewPlacement { group: placement.group, replicas })
    });
    moves.collect()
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
        // The moves of a decommission continue, and do not keep the others from being cancelled.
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
    image: &Image,
    capacity: &PlacementCapacity,
    drained: &[NodeId],
    to: Option<NodeId>,
    cause: MoveCause,
) -> Result<Vec<NewPlacement>, Error> {
    let mut plan = Vec::new();
    let topics = image.topics().map(|(_, topic)| (Some(&**topic), &topic.partitions));
    let coordinators: Vec<Placement> =
        image.coordinators().map(|(_, placement)| placement.clone()).collect();
    let mut added: Vec<NodeId> = Vec::new();
    for (topic, placements) in topics.chain([(None, &coordinators)]) {
        let is_affected = |placement: &&Placement| {
            target_replicas(image, placement.group).iter().any(|it| drained.contains(it))
        };
        let affected: Vec<&Placement> = placements.iter().filter(is_affected).collect();
        if affected.is_empty() {
            continue;
        }
        let mut brokers = capacity.candidates(image, topic);
        for broker in &mut brokers {
            broker.load.all_replicas += added.iter().filter(|node| **node == broker.node).count();
        }
        for placement in affected {
            let mut replicas = target_replicas(image, placement.group).to_vec();
            // A group that is dropping a damaged replica must not get that replica back.
            let is_rebuilt = replicas.len().is_multiple_of(2);
            let excluded = [drained, if is_rebuilt { &placement.replicas } else { &[] }].concat();
            for index in 0..replicas.len() {
                let Some(node) = replicas.get(index).copied().filter(|node| drained.contains(node))
                else {
                    continue;
                };
                let chosen = to.filter(|to| capacity.is_live(*to) && !replicas.contains(to));
                let chosen = chosen.filter(|to| !excluded.contains(to));
                let new =
                    chosen.or_else(|| choose_broker(&mut brokers, capacity, &replicas, &excluded));
                let Some(new) = new else {
                    if cause == MoveCause::Repair {
                        continue;
                    }
                    let name = image.name_of(placement.group);
                    let factor = replicas.len();
                    return Err(too_few_brokers(
                        &name, factor, capacity, image, &replicas, drained,
                    ));
                };
                added.push(new);
                // Keep the position in the list, so that preferred leaders stay evenly spread.
                replicas.iter_mut().filter(|it| **it == node).for_each(|it| *it = new);
            }
            plan.push(NewPlacement { group: placement.group, replicas });
        }
    }
    Ok(plan)
}

/// Plans the next step of [`super::rebuild`] for each group that needs one.
fn plan_rebuild(
    image: &Image,
    capacity: &PlacementCapacity,
    damaged: &[(GroupId, Member)],
) -> Vec<NewPlacement> {
    let mut plan = Vec::new();
    let mut candidates = capacity.candidates(image, None);
    for (group, member) in damaged.iter().copied() {
        let mut replicas = target_replicas(image, group).to_vec();
        let Some(index) = replicas.iter().position(|node| *node == member.node) else { continue };
        // Ignore a newer replica on the same node. Never drop the only copy, and drop one replica
        // of a group at a time.
        if image.member(group, member.node) == member && matches!(replicas.len(), 3 | 5) {
            // A replica that is being removed may be damaged too.
            let excluded = image.placement(group).map(Placement::candidates).unwrap_or_default();
            let spare = choose_broker(&mut candidates, capacity, &replicas, &excluded);
            replicas.splice(index..=index, spare);
            plan.push(NewPlacement { group, replicas });
        }
    }
    for placement in image.under_replicated() {
        let mut replicas = placement.replicas.clone();
        replicas.extend(choose_broker(&mut candidates, capacity, &replicas, &[]));
        plan.push(NewPlacement { group: placement.group, replicas });
    }
    plan
}

fn choose_broker(
    candidates: &mut [Candidate],
    capacity: &PlacementCapacity,
    replicas: &[NodeId],
    excluded: &[NodeId],
) -> Option<NodeId> {
    successor(candidates, replicas, |broker| {
        !excluded.contains(&broker.node) && capacity.accepts_replica(broker)
    })
}

/// Returns the error for a replica that no broker can accept. It is retriable if an unresponsive
/// broker could accept it later: right after a start, no broker has responded yet.
fn too_few_brokers(
    name: &str,
    factor: usize,
    capacity: &PlacementCapacity,
    image: &Image,
    replicas: &[NodeId],
    excluded: &[NodeId],
) -> Error {
    let eligible: Vec<NodeId> =
        image.brokers().map(|broker| broker.id).filter(|id| !excluded.contains(id)).collect();
    let summary = format!(
        "{name}: no broker is available for one of its {factor} replicas: each needs a separate broker"
    );
    if eligible.len() < factor {
        let message = format!(
            "{summary}, but the cluster would have {}. Start another node first",
            eligible.len()
        );
        return Error::new(ErrorKind::PolicyViolation, message);
    }
    // A broker that already has a replica cannot accept another, whether or not it responds.
    let unavailable: Vec<NodeId> = eligible
        .into_iter()
        .filter(|id| !replicas.contains(id) && !capacity.is_live(*id))
        .collect();
    let may_return = unavailable.iter().any(|id| image.state_of(*id) == BrokerState::Active);
    let unavailable = if unavailable.is_empty() {
        String::new()
    } else {
        let ids: Vec<String> = unavailable.iter().map(ToString::to_string).collect();
        format!("; broker {} does not respond or accepts no new replicas", ids.join(", "))
    };
    let message = format!("{summary}{unavailable}. Start another node first");
    let kind = if may_return { ErrorKind::BrokerUnavailable } else { ErrorKind::PolicyViolation };
    Error::new(kind, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use server_core::metadata::Command;
    use std::collections::BTreeMap;
    use uuid::Uuid;

    fn nodes(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    /// Returns an image with `brokers` brokers and a topic of six partitions on the first three.
    fn image(brokers: u64) -> Image {
        let mut image = Image::with_brokers(brokers);
        let order = [[1, 2, 3], [2, 3, 1], [3, 1, 2]];
        let command = Command::CreateTopic {
            name: topic(),
            id: Uuid::nil(),
            placed_at: image.revision(),
            placement: order.iter().chain(&order).map(|ids| nodes(ids)).collect(),
            settings: BTreeMap::new(),
        };
        image.apply(command).unwrap();
        image
    }

    fn topic() -> TopicName {
        TopicName::new("t").unwrap()
    }

    fn replicas(plan: &[NewPlacement]) -> Vec<Vec<NodeId>> {
        plan.iter().map(|target| target.replicas.clone()).collect()
    }

    #[test]
    fn draining_a_broker_spreads_its_replicas_evenly_and_moves_no_others() {
        let image = image(5);
        let capacity = PlacementCapacity::with_live(&[1, 2, 4, 5]);
        let request =
            MoveRequest::Away { brokers: nodes(&[3]), to: None, cause: MoveCause::Repair };
        let plan = plan(&image, &capacity, &request).unwrap();
        assert_eq!(plan.len(), 6);
        for (target, previous) in plan.iter().zip(image.topic(&topic()).unwrap().partitions.iter())
        {
            let unchanged =
                target.replicas.iter().zip(&previous.replicas).filter(|(new, old)| new == old);
            assert_eq!(unchanged.count(), 2, "{target:?}");
        }
        let count_on =
            |node| replicas(&plan).concat().iter().filter(|it| **it == NodeId(node)).count();
        assert_eq!((count_on(3), count_on(4), count_on(5)), (0, 3, 3));
        let brokers = nodes(&[3]);
        let cause = MoveCause::Decommission;
        let request = MoveRequest::Away { brokers, to: Some(NodeId(5)), cause };
        let all_to_one = replicas(&super::plan(&image, &capacity, &request).unwrap());
        assert!(all_to_one.iter().all(|replicas| replicas.contains(&NodeId(5))));
    }

    #[test]
    fn move_with_an_unknown_broker_is_rejected_with_its_id() {
        let image = image(3);
        let capacity = PlacementCapacity::with_live(&[1, 2, 3]);
        let away = |from, to| MoveRequest::Away {
            brokers: nodes(&[from]),
            to: Some(NodeId(to)),
            cause: MoveCause::Operator,
        };
        let explicit = PartitionMove {
            topic: topic(),
            partition: PartitionId(0),
            replicas: nodes(&[1, 2, 9]),
        };
        for request in [away(1, 9), away(9, 1), MoveRequest::Partitions(vec![explicit])] {
            let error = plan(&image, &capacity, &request).unwrap_err();
            assert_eq!(error.kind, ErrorKind::UnknownBroker, "{request:?}");
            assert!(error.message.ends_with("there is no broker 9"), "{error}");
        }
    }

    #[test]
    fn decommission_is_rejected_when_replicas_have_no_destination() {
        let image = image(3);
        let capacity = PlacementCapacity::with_live(&[1, 2, 3]);
        let request =
            MoveRequest::Away { brokers: nodes(&[3]), to: None, cause: MoveCause::Decommission };
        let error = plan(&image, &capacity, &request).unwrap_err();
        assert_eq!(error.kind, ErrorKind::PolicyViolation);
        assert!(error.message.contains("Start another node"), "{error}");
        let request =
            MoveRequest::Away { brokers: nodes(&[3]), to: None, cause: MoveCause::Repair };
        assert_eq!(plan(&image, &capacity, &request), Ok(Vec::new()));
    }

    #[test]
    fn a_move_is_not_retriable_if_the_unresponsive_brokers_would_not_help() {
        let image = image(3);
        let capacity = PlacementCapacity::with_live(&[1, 2]);
        let cause = MoveCause::Decommission;
        for request in [
            MoveRequest::Away { brokers: nodes(&[2]), to: None, cause },
            MoveRequest::ReplicationFactor { topic: topic(), factor: 5 },
        ] {
            let error = plan(&image, &capacity, &request).unwrap_err();
            assert_eq!(error.kind, ErrorKind::PolicyViolation, "{error}");
            assert!(!error.message.contains("does not respond"), "{error}");
        }
    }

    #[test]
    fn replication_factor_can_be_raised_or_lowered() {
        let image = image(5);
        let capacity = PlacementCapacity::with_live(&[1, 2, 4, 5]);
        let resize_to = |factor| MoveRequest::ReplicationFactor { topic: topic(), factor };
        let unavailable =
            plan(&image, &PlacementCapacity::with_live(&[1]), &resize_to(5)).unwrap_err();
        assert_eq!(unavailable.kind, ErrorKind::BrokerUnavailable);
        let fewer = replicas(&plan(&image, &capacity, &resize_to(1)).unwrap());
        assert_eq!(fewer[..3], [nodes(&[1]), nodes(&[2]), nodes(&[1])], "3 does not respond");
        assert_eq!(plan(&image, &capacity, &resize_to(3)), Ok(Vec::new()));
        assert_eq!(
            plan(&image, &capacity, &resize_to(2)).unwrap_err().kind,
            ErrorKind::InvalidReplicationFactor
        );
        let more = replicas(
            &plan(&image, &PlacementCapacity::with_live(&[1, 2, 3, 4, 5]), &resize_to(5)).unwrap(),
        );
        assert!(more.iter().all(|replicas| replicas.len() == 5));
    }

    #[test]
    fn explicit_reassignment_is_applied_only_if_valid() {
        let image = image(5);
        let capacity = PlacementCapacity::with_live(&[1, 2, 3, 4]);
        let move_to = |replicas: &[u64]| {
            let topic = topic();
            let partition = PartitionId(0);
            let moves = vec![PartitionMove { topic, partition, replicas: nodes(replicas) }];
            plan(&image, &capacity, &MoveRequest::Partitions(moves))
        };
        assert_eq!(replicas(&move_to(&[4, 1, 2]).unwrap()), [nodes(&[4, 1, 2])]);
        for (replicas, expected) in [
            (&[1, 2][..], "2 replicas"),
            (&[1, 2, 9], "no broker 9"),
            (&[1, 2, 2], "listed twice"),
            (&[1, 2, 5], "broker 5 does not respond"),
        ] {
            let error = move_to(replicas).unwrap_err();
            assert!(error.message.contains(expected) && error.message.contains("t-0"), "{error}");
        }
    }

    #[test]
    fn only_an_in_progress_move_can_be_cancelled() {
        let mut image = image(4);
        let capacity = PlacementCapacity::with_live(&[1, 2, 3, 4]);
        let cancel = |partition| MoveRequest::CallOff(vec![(topic(), PartitionId(partition))]);
        assert_eq!(plan(&image, &capacity, &cancel(0)).unwrap_err().kind, ErrorKind::NotFound);
        let group = image.topic(&topic()).unwrap().partitions[0].group;
        let moves = vec![NewPlacement { group, replicas: nodes(&[1, 2, 4]) }];
        let placed_at = image.revision();
        let cause = MoveCause::Operator;
        image.apply(Command::MoveReplicas { placed_at, moves, cause }).unwrap();
        let original = [NewPlacement { group, replicas: nodes(&[1, 2, 3]) }];
        for request in [cancel(0), MoveRequest::CallOff(Vec::new())] {
            assert_eq!(plan(&image, &capacity, &request).unwrap(), original);
        }
    }

    #[test]
    fn a_move_off_a_leaving_broker_is_cancelled_only_after_its_recommission() {
        let mut image = image(4);
        let capacity = PlacementCapacity::with_live(&[1, 2, 3, 4]);
        let group = image.topic(&topic()).unwrap().partitions[0].group;
        let moves = vec![NewPlacement { group, replicas: nodes(&[1, 2, 4]) }];
        let cause = MoveCause::Decommission;
        image.apply(Command::MoveReplicas { placed_at: image.revision(), moves, cause }).unwrap();
        let broker = NodeId(3);
        for partitions in [vec![(topic(), PartitionId(0))], Vec::new()] {
            let is_for_all = partitions.is_empty();
            let request = MoveRequest::CallOff(partitions);
            image.apply(Command::SetBrokerState { broker, state: BrokerState::Leaving }).unwrap();
            if is_for_all {
                assert!(plan(&image, &capacity, &request).unwrap().is_empty());
            } else {
                let error = plan(&image, &capacity, &request).unwrap_err();
                assert!(error.message.contains("ottla broker recommission 3"), "{error}");
            }
            image.apply(Command::SetBrokerState { broker, state: BrokerState::Active }).unwrap();
            assert_eq!(replicas(&plan(&image, &capacity, &request).unwrap()), [nodes(&[1, 2, 3])]);
        }
    }

    #[test]
    fn damaged_replica_moves_to_a_spare_broker_or_is_rebuilt_in_place() {
        let group = GroupId::new(1);
        let request = MoveRequest::Rebuild(vec![(group, Member::initial(NodeId(2)))]);
        let spare =
            plan(&image(4), &PlacementCapacity::with_live(&[1, 2, 3, 4]), &request).unwrap();
        assert_eq!(replicas(&spare), [nodes(&[1, 4, 3])]);

        let mut image = image(3);
        let capacity = PlacementCapacity::with_live(&[1, 2, 3]);
        for step in [&[1, 3][..], &[1, 3, 2]] {
            let moves = plan(&image, &capacity, &request).unwrap();
            assert_eq!(replicas(&moves), [nodes(step)]);
            let placed_at = image.revision();
            let cause = request.cause();
            let since = image.apply(Command::MoveReplicas { placed_at, moves, cause }).unwrap();
            assert_eq!(plan(&image, &capacity, &request).unwrap(), [], "the request is idempotent");
            let lost = MoveRequest::Away { brokers: nodes(&[3]), to: None, cause };
            assert_eq!(
                plan(&image, &capacity, &lost).unwrap(),
                [],
                "the damaged replica is not a spare"
            );
            image.apply(Command::FinishMove { group, since }).unwrap();
            assert_eq!(image.topic(&topic()).unwrap().replication_factor(), 3);
        }
        assert_eq!(
            plan(&image, &capacity, &request).unwrap(),
            [],
            "the new replica is not replaced"
        );
    }
}
