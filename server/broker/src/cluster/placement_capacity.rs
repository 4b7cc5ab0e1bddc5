//! Decides which brokers can accept new replicas: those that respond and are below their replica
//! limit. Brokers with a full disk are avoided where possible.

use super::Cluster;
use raft::NodeId;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::placement::{self, Candidate};
use server_core::metadata::{BrokerState, Image, Topic};
use std::collections::BTreeMap;

/// A snapshot of the brokers on which new replicas can be placed.
#[derive(Debug, Clone)]
pub(super) struct PlacementCapacity {
    /// The brokers that respond and are active.
    live: Vec<NodeId>,
    /// The nodes that belong to the cluster and have not registered yet.
    unregistered: Vec<NodeId>,
    /// The brokers whose disk is too full to accept records.
    disk_full: Vec<NodeId>,
    /// The maximum number of replicas per broker.
    replicas_max: usize,
}

impl Cluster {
    /// Returns a snapshot of the current placement capacity.
    pub(super) fn placement_capacity(&self, image: &Image) -> PlacementCapacity {
        let brokers = || image.brokers().map(|broker| broker.id);
        PlacementCapacity {
            live: brokers()
                .filter(|broker| {
                    self.is_alive(*broker) && image.state_of(*broker) == BrokerState::Active
                })
                .collect(),
            unregistered: self.unregistered_nodes(image),
            disk_full: brokers().filter(|broker| self.replicas.is_disk_full(*broker)).collect(),
            replicas_max: self.planning.replicas_max,
        }
    }
}

impl PlacementCapacity {
    /// Returns the number of brokers in the cluster, including those that have yet to register.
    pub(super) fn broker_count(&self, image: &Image) -> usize {
        image.brokers().count() + self.unregistered.len()
    }

    /// Returns whether a broker responds and is active.
    pub(super) fn is_live(&self, node: NodeId) -> bool {
        self.live.contains(&node)
    }

    /// Returns whether a broker can accept one more replica.
    pub(super) fn accepts_replica(&self, broker: &Candidate) -> bool {
        self.is_live(broker.node) && broker.load.all_replicas < self.replicas_max
    }

    /// Fails if a broker does not respond or is not active.
    pub(super) fn check_live(&self, subject: &str, node: NodeId) -> Result<(), Error> {
        if self.is_live(node) {
            return Ok(());
        }
        let message =
            format!("{subject}: broker {node} does not respond or accepts no new replicas");
        Err(Error::new(ErrorKind::BrokerUnavailable, message))
    }

    /// Returns all brokers as placement candidates, with their current load.
    pub(super) fn candidates(&self, image: &Image, growing: Option<&Topic>) -> Vec<Candidate> {
        let mut candidates = placement::candidates(image, growing);
        for candidate in &mut candidates {
            candidate.is_full = self.disk_full.contains(&candidate.node);
        }
        candidates
    }

    /// Places the partitions of a new or growing topic. `subject` names the topic in errors.
    pub(super) fn place(
        &self,
        image: &Image,
        subject: &str,
        growing: Option<&Topic>,
        partitions: usize,
        factor: usize,
        leader_rack: Option<&str>,
    ) -> Result<Vec<Vec<NodeId>>, Error> {
        let live = self.live_candidates(image, subject, growing, factor)?;
        let placement = placement::place_with_rack(live.clone(), partitions, factor, leader_rack);
        self.check_replica_limit(subject, &live, placement)
    }

    /// Checks a placement that a client chose: each partition needs a live majority to elect its
    /// first leader.
    pub(super) fn place_assigned(
        &self,
        image: &Image,
        subject: &str,
        placement: Vec<Vec<NodeId>>,
    ) -> Result<Vec<Vec<NodeId>>, Error> {
        for replicas in &placement {
            if replicas.iter().filter(|node| self.is_live(**node)).count() <= replicas.len() / 2 {
                replicas.iter().try_for_each(|node| self.check_live(subject, *node))?;
            }
        }
        self.check_replica_limit(subject, &self.candidates(image, None), placement)
    }

    /// Returns the live brokers, or an error if there are fewer than `factor`.
    fn live_candidates(
        &self,
        image: &Image,
        subject: &str,
        growing: Option<&Topic>,
        factor: usize,
    ) -> Result<Vec<Candidate>, Error> {
        let all = self.candidates(image, growing);
        let (live, unavailable): (Vec<Candidate>, Vec<Candidate>) =
            all.into_iter().partition(|broker| self.live.contains(&broker.node));
        if live.len() < factor {
            let unavailable = unavailable
                .iter()
                .map(|broker| broker.node)
                .chain(self.unregistered.iter().copied());
            let unavailable: Vec<String> = unavailable.map(|node| node.to_string()).collect();
            let message = format!(
                "{subject}: {factor} replicas need as many available brokers, but the cluster has {}; \
                broker {} does not respond or accepts no new replicas",
                live.len(),
                unavailable.join(", ")
            );
            return Err(Error::new(ErrorKind::BrokerUnavailable, message));
        }
        Ok(live)
    }

    /// Places the consumer group coordinators. No consumer group can exist without them, so if
    /// every broker gets a replica anyway, a temporarily unavailable broker does not block the
    /// placement as long as a majority responds.
    ///
    /// `replicas-max` does not apply, because topics may have reached it before the first consumer
    /// group.
    pub(super) fn place_coordinators(
        &self,
        image: &Image,
        count: usize,
        factor: usize,
    ) -> Result<Vec<Vec<NodeId>>, Error> {
        let all = self.candidates(image, None);
        let is_live = |broker: &Candidate| self.live.contains(&broker.node);
        let live = all.iter().filter(|broker| is_live(broker)).count();
        let majority_suffices = live > all.len() / 2 && factor == all.len();
        if live >= factor || !majority_suffices {
            let live =
                self.live_candidates(image, "the coordinators of consumer groups", None, factor)?;
            return Ok(placement::place(live, count, factor));
        }
        let mut placement = placement::place(all, count, factor);
        for replicas in &mut placement {
            // The first replica is the preferred leader, so it must be a broker that responds.
            replicas.sort_by_key(|node| !self.live.contains(node));
        }
        Ok(placement)
    }

    /// Rejects a placement that would take a broker over its replica limit.
    fn check_replica_limit(
        &self,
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
            if extra > 0 && hosted + extra > self.replicas_max {
                let node = candidate.node;
                let limit = self.replicas_max;
                let message = format!(
                    "{subject}: broker {node} has {hosted} replicas and would get {extra} more; \
                     replicas-max is {limit}"
                );
                return Err(Error::new(ErrorKind::InvalidSettings, message));
            }
        }
        Ok(placement)
    }
}

#[cfg(test)]
impl PlacementCapacity {
    /// Returns a capacity in which the `live` brokers are available.
    pub(super) fn with_live(live: &[u64]) -> Self {
        let live = live.iter().copied().map(NodeId).collect();
        Self { live, unregistered: Vec::new(), disk_full: Vec::new(), replicas_max: 1000 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn capacity(live: &[u64], replicas_max: usize) -> PlacementCapacity {
        PlacementCapacity { replicas_max, ..PlacementCapacity::with_live(live) }
    }

    #[test]
    fn unresponsive_broker_gets_no_replica() {
        let placement = capacity(&[1, 2, 4], 100)
            .place(&Image::with_brokers(4), "topic t", None, 12, 3, None)
            .unwrap();
        assert!(placement.iter().flatten().all(|node| *node != NodeId(3)));
    }

    #[test]
    fn broker_with_a_full_disk_gets_replicas_only_as_a_last_resort() {
        let capacity =
            PlacementCapacity { disk_full: vec![NodeId(2)], ..capacity(&[1, 2, 3, 4], 100) };
        let placement =
            capacity.place(&Image::with_brokers(4), "topic t", None, 12, 3, None).unwrap();
        assert!(placement.iter().flatten().all(|node| *node != NodeId(2)));
        let placement =
            capacity.place(&Image::with_brokers(4), "topic t", None, 12, 4, None).unwrap();
        assert!(placement.iter().all(|replicas| replicas.contains(&NodeId(2))));
    }

    #[test]
    fn too_few_responsive_brokers_is_a_retriable_error() {
        let error = capacity(&[1, 2], 100)
            .place(&Image::with_brokers(3), "topic t", None, 1, 3, None)
            .unwrap_err();
        assert_eq!(error.kind, ErrorKind::BrokerUnavailable);
        assert!(error.message.contains("broker 3 does not respond"), "{error}");
    }

    #[test]
    fn a_broker_that_has_not_registered_yet_is_waited_for() {
        let capacity =
            PlacementCapacity { unregistered: vec![NodeId(3)], ..capacity(&[1, 2], 100) };
        assert_eq!(capacity.broker_count(&Image::with_brokers(2)), 3);
        let error =
            capacity.place(&Image::with_brokers(2), "topic t", None, 1, 3, None).unwrap_err();
        assert_eq!(error.kind, ErrorKind::BrokerUnavailable);
        assert!(error.message.contains("broker 3 does not respond"), "{error}");
    }

    #[test]
    fn placement_respects_the_replica_limit() {
        let capacity = capacity(&[1, 2, 3], 10);
        capacity.place(&Image::with_brokers(3), "topic t", None, 10, 3, None).unwrap();
        let error =
            capacity.place(&Image::with_brokers(3), "topic t", None, 11, 3, None).unwrap_err();
        assert_eq!(error.kind, ErrorKind::InvalidSettings);
        assert!(error.message.contains("would get 11 more; replicas-max is 10"), "{error}");
    }

    #[test]
    fn coordinators_are_placed_while_one_of_three_brokers_is_down() {
        let placement =
            capacity(&[1, 3], 100).place_coordinators(&Image::with_brokers(3), 4, 3).unwrap();
        assert!(placement.iter().all(|replicas| replicas.len() == 3));
        assert!(placement.iter().all(|replicas| replicas.last() == Some(&NodeId(2))));
        assert!(capacity(&[1], 100).place_coordinators(&Image::with_brokers(3), 4, 3).is_err());
    }
}
