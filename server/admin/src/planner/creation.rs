//! Places the replicas of new partitions and coordinators.
//!
//! Brokers are used in the order of their [`Fitness`]: a worse class only if the better ones have
//! fewer brokers than a partition has replicas. A minority of the replicas may thus be on brokers
//! that are down, so that a rolling restart of three brokers does not block the creation of topics.

use super::snapshot::{Condition, Snapshot};
use raft::NodeId;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::placement::{self, Candidate};
use server_core::metadata::{BrokerState, Image, Topic};
use std::collections::BTreeMap;
use storage::DiskState;

/// A broker's fitness for an empty replica, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    Fit,
    /// The disk has no room for growth, or has I/O errors.
    Tight,
    Low,
    Full,
    Unwell(Condition),
    Drained,
}

/// The worst fitness with which a broker still helps to elect the first leader.
const RESPONDING: Fitness = Fitness::Unwell(Condition::Impaired);

/// The partitions to place.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NewPartitions<'a> {
    /// The name of their topic in errors.
    pub(crate) subject: &'a str,
    /// Their topic, if it exists already.
    pub(crate) growing: Option<&'a Topic>,
    pub(crate) count: usize,
    pub(crate) factor: usize,
    pub(crate) leader_rack: Option<&'a str>,
}

fn fitness(image: &Image, snapshot: &Snapshot, node: NodeId) -> Fitness {
    let broker = snapshot.broker(node);
    let is_tight = broker
        .disk
        .is_some_and(|disk| disk.free < disk.repair_reserve(disk.total.saturating_sub(disk.free)));
    if image.state_of(node) != BrokerState::Active {
        return Fitness::Drained;
    }
    match (broker.condition, broker.disk_state) {
        (Condition::Up, DiskState::Full) => Fitness::Full,
        (Condition::Up, DiskState::Low) => Fitness::Low,
        (Condition::Up, DiskState::Ample) if is_tight || !broker.failed.is_empty() => {
            Fitness::Tight
        }
        (Condition::Up, DiskState::Ample) => Fitness::Fit,
        (condition, _) => Fitness::Unwell(condition),
    }
}

/// Places the partitions of a new or growing topic.
pub(crate) fn place(
    image: &Image,
    snapshot: &Snapshot,
    new: NewPartitions<'_>,
) -> Result<Vec<Vec<NodeId>>, Error> {
    let placement = place_on_fittest(image, snapshot, new, Fitness::Unwell(Condition::Lost))?;
    check_replica_limit(snapshot, new.subject, &placement::candidates(image, None), placement)
}

/// Places the coordinators. No consumer group can exist without them, so neither a drained broker
/// nor `replicas-max` blocks them.
pub(crate) fn place_coordinators(
    image: &Image,
    snapshot: &Snapshot,
    count: usize,
    factor: usize,
) -> Result<Vec<Vec<NodeId>>, Error> {
    let subject = "the coordinators of consumer groups";
    let new = NewPartitions { subject, growing: None, count, factor, leader_rack: None };
    place_on_fittest(image, snapshot, new, Fitness::Drained)
}

/// Checks a placement that a client chose: each partition needs a live majority to elect its first
/// leader.
pub(crate) fn place_assigned(
    image: &Image,
    snapshot: &Snapshot,
    subject: &str,
    placement: Vec<Vec<NodeId>>,
) -> Result<Vec<Vec<NodeId>>, Error> {
    for replicas in &placement {
        let mut absent = replicas.clone();
        absent.retain(|node| fitness(image, snapshot, *node) > RESPONDING);
        if 2 * absent.len() >= replicas.len() {
            return Err(unavailable(subject, &absent));
        }
    }
    check_replica_limit(snapshot, subject, &placement::candidates(image, None), placement)
}

fn place_on_fittest(
    image: &Image,
    snapshot: &Snapshot,
    new: NewPartitions<'_>,
    worst_allowed: Fitness,
) -> Result<Vec<Vec<NodeId>>, Error> {
    let fit: Vec<NodeId> = image
        .brokers()
        .map(|it| it.id)
        .filter(|node| fitness(image, snapshot, *node) == Fitness::Fit)
        .collect();
    // A tight disk still works, so avoid it only if that costs no rack and leaves enough brokers to
    // spread the leaders evenly.
    let is_dispensable = |node| {
        let rack = image.rack_of(node);
        fit.len() >= new.factor && fit.iter().any(|other| image.rack_of(*other) == rack)
    };
    let fitness = |node| match fitness(image, snapshot, node) {
        class if class == Fitness::Tight && !is_dispensable(node) => Fitness::Fit,
        class => class,
    };
    let mut candidates = placement::candidates(image, new.growing);
    let mut classes: Vec<Fitness> = candidates.iter().map(|broker| fitness(broker.node)).collect();
    classes.sort_unstable();
    let has_majority = classes.get(new.factor / 2).is_some_and(|class| *class <= RESPONDING);
    let worst =
        classes.get(new.factor - 1).filter(|class| has_majority && **class <= worst_allowed);
    let Some(worst) = worst.copied() else {
        let absent = candidates.iter().map(|it| it.node).filter(|node| fitness(*node) > RESPONDING);
        let absent: Vec<NodeId> = absent.chain(snapshot.unregistered.iter().copied()).collect();
        let NewPartitions { subject, factor, .. } = new;
        let summary =
            format!("{subject}: {factor} replicas need as many brokers, a majority of them up");
        return Err(unavailable(&summary, &absent));
    };
    candidates.retain(|broker| fitness(broker.node) <= worst);
    for broker in &mut candidates {
        // The placement uses brokers that are marked full last, and not as leaders.
        broker.is_full = fitness(broker.node) == worst;
    }
    let mut placement =
        placement::place_with_rack(candidates, new.count, new.factor, new.leader_rack);
    for replicas in &mut placement {
        // The first replica is the preferred leader, so it must be able to lead.
        replicas.sort_by_key(|node| fitness(*node).max(Fitness::Low));
    }
    Ok(placement)
}

/// Returns the retriable error for brokers that cannot take replicas now.
pub(crate) fn unavailable(subject: &str, brokers: &[NodeId]) -> Error {
    let ids: Vec<String> = brokers.iter().map(ToString::to_string).collect();
    let message =
        format!("{subject}: broker {} does not respond or accepts no new replicas", ids.join(", "));
    Error::new(ErrorKind::BrokerUnavailable, message)
}

/// Rejects a placement that would take a broker over its replica limit.
fn check_replica_limit(
    snapshot: &Snapshot,
    subject: &str,
    candidates: &[Candidate],
    placement: Vec<Vec<NodeId>>,
) -> Result<Vec<Vec<NodeId>>, Error> {
    let mut added: BTreeMap<NodeId, usize> = BTreeMap::new();
    for node in placement.iter().flatten() {
        *added.entry(*node).or_default() += 1;
    }
    for candidate in candidates {
        let hosted = candidate.load.all_replicas;
        let extra = added.get(&candidate.node).copied().unwrap_or(0);
        if extra > 0 && hosted + extra > snapshot.replicas_max {
            let node = candidate.node;
            let limit = snapshot.replicas_max;
            let message = format!(
                "{subject}: broker {node} has {hosted} replicas and would get {extra} more; \
                     replicas-max is {limit}"
            );
            return Err(Error::new(ErrorKind::InvalidSettings, message));
        }
    }
    Ok(placement)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::planner::model::Model;
    use crate::planner::{BrokerFacts, Disk};

    fn place_on(
        brokers: u64,
        snapshot: &Snapshot,
        count: usize,
    ) -> Result<Vec<Vec<NodeId>>, Error> {
        let new = NewPartitions {
            subject: "topic t",
            growing: None,
            count,
            factor: 3,
            leader_rack: None,
        };
        place(&Image::with_brokers(brokers), snapshot, new)
    }

    #[test]
    fn an_unfit_broker_gets_replicas_only_as_a_last_resort_and_leads_none() {
        let up = || BrokerFacts::new(Condition::Up);
        for unfit in [
            BrokerFacts::new(Condition::Down),
            BrokerFacts::new(Condition::Stopping),
            BrokerFacts::new(Condition::Impaired),
            BrokerFacts::new(Condition::Lost),
            BrokerFacts { disk_state: DiskState::Full, ..up() },
            BrokerFacts { disk_state: DiskState::Low, ..up() },
        ] {
            let mut snapshot = Snapshot::with_live(&[1, 3, 4]);
            snapshot.brokers.insert(NodeId(2), unfit.clone());
            assert!(
                !place_on(4, &snapshot, 12).unwrap().concat().contains(&NodeId(2)),
                "{unfit:?}"
            );
            let placement = place_on(3, &snapshot, 12).unwrap();
            assert!(placement.iter().all(|it| it[1..].contains(&NodeId(2))), "{unfit:?}");
            assert_eq!(placement.iter().filter(|it| it[0] == NodeId(1)).count(), 6, "{unfit:?}");
        }
    }

    #[test]
    fn a_tight_disk_is_avoided_unless_its_rack_needs_it() {
        for (racks, is_used) in [("----", false), ("abcc", false), ("aabc", true)] {
            let model = Model::new(racks, 100);
            let mut snapshot = model.snapshot();
            snapshot.brokers.get_mut(&NodeId(4)).unwrap().disk =
                Some(Disk { total: 1000, free: 100, low: 50 });
            let placement = place_coordinators(&model.image, &snapshot, 8, 3).unwrap();
            assert_eq!(placement.concat().contains(&NodeId(4)), is_used, "{racks}");
        }
    }

    #[test]
    fn too_few_responsive_brokers_is_a_retriable_error() {
        let error = place_on(3, &Snapshot::with_live(&[1]), 1).unwrap_err();
        assert_eq!(error.kind, ErrorKind::BrokerUnavailable);
        assert!(error.message.contains("broker 2, 3 does not respond"), "{error}");
    }

    #[test]
    fn a_broker_that_has_not_registered_yet_is_waited_for() {
        let snapshot = Snapshot { unregistered: vec![NodeId(3)], ..Snapshot::with_live(&[1, 2]) };
        assert_eq!(snapshot.broker_count(&Image::with_brokers(2)), 3);
        let error = place_on(2, &snapshot, 1).unwrap_err();
        assert_eq!(error.kind, ErrorKind::BrokerUnavailable);
        assert!(error.message.contains("broker 3 does not respond"), "{error}");
    }

    #[test]
    fn placement_respects_the_replica_limit() {
        let snapshot = Snapshot { replicas_max: 10, ..Snapshot::with_live(&[1, 2, 3]) };
        place_on(3, &snapshot, 10).unwrap();
        let error = place_on(3, &snapshot, 11).unwrap_err();
        assert_eq!(error.kind, ErrorKind::InvalidSettings);
        assert!(error.message.contains("would get 11 more; replicas-max is 10"), "{error}");
    }

    #[test]
    fn coordinators_are_placed_while_one_of_three_brokers_is_down() {
        let place =
            |live| place_coordinators(&Image::with_brokers(3), &Snapshot::with_live(live), 4, 3);
        let placement = place(&[1, 3]).unwrap();
        assert!(placement.iter().all(|replicas| replicas.len() == 3));
        assert!(placement.iter().all(|replicas| replicas.last() == Some(&NodeId(2))));
        assert!(place(&[1]).is_err());
    }
}
