//! Assigns the replicas of new partitions to brokers, as a pure function.
//!
//! The rules for each topic, in order of priority:
//!
//! 1. The replicas of a partition are on distinct brokers. A broker with a full disk is used only
//!    if there are too few others, and is the preferred leader only if no other replica can be.
//! 2. A partition has a replica in its topic's `leader.rack`, and its replicas span as many racks
//!    as possible.
//! 3. All brokers have the same number of replicas of the topic (within 1, as far as racks allow).
//!    The remainder goes to the brokers with the fewest replicas overall.
//! 4. All brokers are the preferred leader of the same number of the topic's partitions (within 1).
//!    Subject to that, preferred leaders are balanced over all topics.
//!
//! Balance within a topic has priority because a single hot topic is the common case. The totals
//! stay balanced because the remainder goes to the least loaded brokers.

use super::image::{Image, Topic};
use crate::maps::CollectMap;
use raft::NodeId;
use std::collections::{BTreeMap, VecDeque};

/// A broker that can be assigned replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// The id of the broker.
    pub node: NodeId,
    /// The broker's rack. Each broker without a rack counts as a separate rack.
    pub rack: Option<String>,
    /// Whether the broker's disk is full and rejects records.
    pub is_full: bool,
    /// The broker's current load.
    pub load: Load,
}

/// The replica and leader counts of a broker, for the topic being placed and overall.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    /// The number of replicas of the topic being placed.
    pub topic_replicas: usize,
    /// The number of replicas of all topics.
    pub all_replicas: usize,
    /// The number of partitions of the topic being placed whose preferred leader is this broker.
    pub topic_leaders: usize,
    /// The number of partitions of all topics whose preferred leader is this broker.
    pub all_leaders: usize,
}

impl Load {
    fn replica_cost(&self) -> (usize, usize) {
        (self.topic_replicas, self.all_replicas)
    }

    fn leader_cost(&self) -> (usize, usize) {
        (self.topic_leaders, self.all_leaders)
    }

    fn add_replica(&mut self) {
        self.topic_replicas += 1;
        self.all_replicas += 1;
    }
}

/// Returns the brokers of an image with their current load and with no disk marked as full.
/// `growing` is the existing topic to which partitions are being added, if any.
pub fn candidates(image: &Image, growing: Option<&Topic>) -> Vec<Candidate> {
    let load_of = |node| {
        let all = image.totals.load_of(node);
        Load { all_replicas: all.replicas, all_leaders: all.leaders, ..Load::default() }
    };
    let mut loads: BTreeMap<NodeId, Load> =
        image.brokers().map(|broker| (broker.id, load_of(broker.id))).collect_map();
    let growing = growing.and_then(|growing| image.topic_of(growing.id));
    for placement in growing.iter().flat_map(|(_, topic)| &topic.partitions) {
        for (position, replica) in placement.replicas.iter().enumerate() {
            let Some(load) = loads.get_mut(replica) else { continue };
            load.topic_replicas += 1;
            load.topic_leaders += usize::from(position == 0);
        }
    }
    let candidate = |broker: &super::Registration| Candidate {
        node: broker.id,
        rack: broker.rack.clone(),
        is_full: false,
        load: loads.get(&broker.id).copied().unwrap_or_default(),
    };
    image.brokers().map(candidate).collect()
}

/// Assigns `factor` replicas to each of `partitions` new partitions, preferred leader first.
///
/// # Panics
/// Panics if `factor` is zero or exceeds the number of candidates. The caller must reject such
/// requests first.
pub fn place(candidates: Vec<Candidate>, partitions: usize, factor: usize) -> Vec<Vec<NodeId>> {
    place_with_rack(candidates, partitions, factor, None)
}

/// Assigns replicas as [`place`] does, with one of each partition in `leader_rack` if that rack has
/// a candidate.
///
/// The order of the replicas ignores the rack, so that leaders are balanced again if the setting is
/// removed.
pub fn place_with_rack(
    mut candidates: Vec<Candidate>,
    partitions: usize,
    factor: usize,
    leader_rack: Option<&str>,
) -> Vec<Vec<NodeId>> {
    assert!(
        factor >= 1 && factor <= candidates.len(),
        "{factor} replicas on {} brokers",
        candidates.len()
    );
    let sets: Vec<Vec<usize>> =
        (0..partitions).map(|_| choose_replicas(&mut candidates, factor, leader_rack)).collect();
    let leaders = choose_leaders(&mut candidates, &sets);
    let node = |index: &usize| candidates.get(*index).map(|candidate| candidate.node);
    let ordered = |(set, leader): (&Vec<usize>, &usize)| {
        let followers = set.iter().filter(|index| *index != leader);
        std::iter::once(leader).chain(followers).filter_map(node).collect()
    };
    sets.iter().zip(&leaders).map(ordered).collect()
}

/// Chooses a broker for one more replica in addition to `others`, among the brokers that
/// `is_eligible` accepts. Prefers a disk that is not full, then the least used rack, then the
/// lowest load.
pub fn successor(
    candidates: &mut [Candidate],
    others: &[NodeId],
    is_eligible: impl Fn(&Candidate) -> bool,
) -> Option<NodeId> {
    let racks: Vec<&str> = candidates
        .iter()
        .filter(|candidate| others.contains(&candidate.node))
        .filter_map(|candidate| candidate.rack.as_deref())
        .collect();
    let cost = |candidate: &Candidate| {
        let in_rack = racks.iter().filter(|rack| candidate.rack.as_deref() == Some(rack)).count();
        (candidate.is_full, in_rack, candidate.load.replica_cost(), candidate.node)
    };
    let eligible = candidates
        .iter()
        .filter(|candidate| !others.contains(&candidate.node) && is_eligible(candidate));
    let node = eligible.min_by_key(|candidate| cost(candidate))?.node;
    candidates
        .iter_mut()
        .filter(|candidate| candidate.node == node)
        .for_each(|candidate| candidate.load.add_replica());
    Some(node)
}

/// Chooses `factor` candidates. Prefers disks that are not full, then `leader_rack` for the first
/// replica, then the least used rack, then the lowest load.
fn choose_replicas(
    candidates: &mut [Candidate],
    factor: usize,
    leader_rack: Option<&str>,
) -> Vec<usize> {
    let mut chosen: Vec<usize> = Vec::with_capacity(factor);
    while chosen.len() < factor {
        let cost = |index: usize, candidate: &Candidate| {
            let in_rack = chosen.iter().filter(|other| {
                candidate.rack.is_some()
                    && candidates.get(**other).is_some_and(|o| o.rack == candidate.rack)
            });
            let misses_leader_rack = chosen.is_empty()
                && leader_rack.is_some_and(|rack| candidate.rack.as_deref() != Some(rack));
            let load = candidate.load.replica_cost();
            (candidate.is_full, misses_leader_rack, in_rack.count(), load, index)
        };
        let unchosen = candidates.iter().enumerate().filter(|(index, _)| !chosen.contains(index));
        let best = unchosen.map(|(index, candidate)| cost(index, candidate)).min();
        let (.., index) = best.expect("there are at least as many sites as replicas");
        chosen.push(index);
        if let Some(candidate) = candidates.get_mut(index) {
            candidate.load.add_replica();
        }
    }
    chosen
}

/// Chooses the preferred leader of each replica set greedily, then improves the choice until no
/// chain of leadership transfers makes it more even. Each broker is in `k` or `k + 1` sets, so a
/// choice that is balanced within 1 exists. By the integrality of flows, a choice that no
/// augmenting chain improves is such a choice.
fn choose_leaders(candidates: &mut [Candidate], sets: &[Vec<usize>]) -> Vec<usize> {
    let mut balancer = LeaderBalancer { leaders: Vec::with_capacity(sets.len()), sets, candidates };
    for set in sets {
        let cost = |index: &&usize| {
            balancer
                .candidates
                .get(**index)
                .map(|candidate| (candidate.is_full, candidate.load.leader_cost(), **index))
        };
        let leader = *set.iter().min_by_key(cost).expect("a partition has a replica");
        balancer.leaders.push(leader);
        balancer.add_leaders(leader, 1);
    }
    while balancer.improve() {}
    balancer.leaders
}

struct LeaderBalancer<'a> {
    candidates: &'a mut [Candidate],
    sets: &'a [Vec<usize>],
    leaders: Vec<usize>,
}

impl LeaderBalancer<'_> {
    fn add_leaders(&mut self, index: usize, delta: isize) {
        if let Some(candidate) = self.candidates.get_mut(index) {
            candidate.load.topic_leaders =
                candidate.load.topic_leaders.saturating_add_signed(delta);
            candidate.load.all_leaders = candidate.load.all_leaders.saturating_add_signed(delta);
        }
    }

    /// Returns whether moving one leadership from `from` to `to` is an improvement. In order of
    /// priority, it is one if it leaves a full disk, if it balances the topic better, or if it
    /// keeps the topic's balance and improves the overall balance.
    fn is_improvement(&self, from: usize, to: usize) -> bool {
        let is_full =
            |index: usize| self.candidates.get(index).is_some_and(|candidate| candidate.is_full);
        if is_full(from) != is_full(to) {
            return is_full(from);
        }
        let cost = |index: usize| {
            self.candidates.get(index).map_or((0, 0), |candidate| candidate.load.leader_cost())
        };
        let (from_topic, from_all) = cost(from);
        let (to_topic, to_all) = cost(to);
        from_topic > to_topic + 1 || (from_topic == to_topic + 1 && from_all > to_all + 1)
    }

    /// Transfers one leadership along a chain of brokers. Returns `false` if no such transfer is an
    /// improvement.
    fn improve(&mut self) -> bool {
        (0..self.candidates.len()).any(|from| {
            let Some(chain) = self.find_chain(from) else { return false };
            let last = chain.last().map_or(from, |(_, to)| *to);
            for (partition, to) in chain {
                if let Some(leader) = self.leaders.get_mut(partition) {
                    *leader = to;
                }
            }
            self.add_leaders(from, -1);
            self.add_leaders(last, 1);
            true
        })
    }

    /// Returns the shortest chain of `(partition, new leader)` transfers from `from` to a broker
    /// that should lead one more partition. The search is breadth-first and visits each broker
    /// once.
    fn find_chain(&self, from: usize) -> Option<Vec<(usize, usize)>> {
        let mut predecessors: BTreeMap<usize, (usize, usize)> = BTreeMap::new();
        let mut queue = VecDeque::from([from]);
        while let Some(current) = queue.pop_front() {
            for (partition, set) in self.sets.iter().enumerate() {
                if self.leaders.get(partition) != Some(&current) {
                    continue;
                }
                for to in set {
                    if *to == from || predecessors.contains_key(to) {
                        continue;
                    }
                    predecessors.insert(*to, (partition, current));
                    if self.is_improvement(from, *to) {
                        return Some(walk_back(&predecessors, from, *to));
                    }
                    queue.push_back(*to);
                }
            }
        }
        None
    }
}

fn walk_back(
    predecessors: &BTreeMap<usize, (usize, usize)>,
    from: usize,
    to: usize,
) -> Vec<(usize, usize)> {
    let mut chain = Vec::new();
    let mut current = to;
    while current != from {
        let Some((partition, previous)) = predecessors.get(&current) else { break };
        chain.push((*partition, current));
        current = *previous;
    }
    chain.reverse();
    chain
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn idle_brokers(brokers: u64) -> Vec<Candidate> {
        (1..=brokers)
            .map(|id| Candidate {
                node: NodeId(id),
                rack: None,
                is_full: false,
                load: Load::default(),
            })
            .collect()
    }

    fn counts(brokers: u64, nodes: impl Iterator<Item = NodeId>) -> Vec<usize> {
        let mut counts: BTreeMap<NodeId, usize> = (1..=brokers).map(|id| (NodeId(id), 0)).collect();
        for node in nodes {
            *counts.get_mut(&node).unwrap() += 1;
        }
        counts.into_values().collect()
    }

    fn spread(counts: &[usize]) -> usize {
        counts.iter().max().unwrap() - counts.iter().min().unwrap()
    }

    #[test]
    fn six_partitions_on_three_brokers_have_two_leaders_each() {
        let assignment = place(idle_brokers(3), 6, 3);
        assert_eq!(counts(3, assignment.iter().map(|set| set[0])), [2, 2, 2]);
    }

    #[test]
    fn leaders_of_single_partition_topics_are_assigned_round_robin() {
        let mut candidates = idle_brokers(3);
        let mut leaders = Vec::new();
        for _ in 0..6 {
            let set = place(candidates.clone(), 1, 3).remove(0);
            for (position, node) in set.iter().enumerate() {
                let candidate =
                    candidates.iter_mut().find(|candidate| candidate.node == *node).unwrap();
                candidate.load.all_replicas += 1;
                candidate.load.all_leaders += usize::from(position == 0);
            }
            leaders.push(set[0]);
        }
        assert_eq!(counts(3, leaders.into_iter()), [2, 2, 2]);
    }

    #[test]
    fn a_broker_with_a_full_disk_gets_replicas_only_as_a_last_resort() {
        let with_one_full = |brokers: u64| {
            let mut candidates = idle_brokers(brokers);
            candidates[0].is_full = true;
            candidates
        };
        let assignment = place(with_one_full(4), 12, 3);
        assert_eq!(counts(4, assignment.iter().flatten().copied()), [0, 12, 12, 12]);
        let assignment = place(with_one_full(3), 12, 3);
        assert_eq!(counts(3, assignment.iter().flatten().copied()), [12, 12, 12]);
        assert_eq!(counts(3, assignment.iter().map(|set| set[0])), [0, 6, 6], "it leads none");
    }

    #[test]
    fn replicas_are_spread_across_all_racks() {
        let mut candidates = idle_brokers(6);
        for (candidate, rack) in candidates.iter_mut().zip(["a", "a", "b", "b", "c", "c"]) {
            candidate.rack = Some(rack.into());
        }
        let racks: BTreeMap<NodeId, Option<String>> =
            candidates.iter().map(|candidate| (candidate.node, candidate.rack.clone())).collect();
        for set in place(candidates, 60, 3) {
            let distinct: BTreeSet<_> = set.iter().map(|node| racks.get(node)).collect();
            assert_eq!(distinct.len(), 3, "{set:?}");
        }
    }

    proptest! {
        #[test]
        fn placement_is_complete_distinct_and_balanced_within_one(
            brokers in 1..9_u64,
            factor in 1..9_usize,
            partitions in 1..60_usize,
        ) {
            let factor = factor.min(usize::try_from(brokers).unwrap());
            let assignment = place(idle_brokers(brokers), partitions, factor);
            prop_assert_eq!(assignment.len(), partitions);
            for set in &assignment {
                prop_assert_eq!(set.iter().collect::<BTreeSet<_>>().len(), factor);
            }
            let leaders = counts(brokers, assignment.iter().map(|set| set[0]));
            let replicas = counts(brokers, assignment.iter().flatten().copied());
            prop_assert!(spread(&leaders) <= 1, "leaders {:?}", leaders);
            prop_assert!(spread(&replicas) <= 1, "replicas {:?}", replicas);
        }

        #[test]
        fn placement_stays_balanced_with_equal_sized_racks(
            racks in 1..5_u64, per_rack in 1..4_u64, partitions in 1..40_usize,
        ) {
            let mut candidates = idle_brokers(racks * per_rack);
            for (index, candidate) in (0..).zip(&mut candidates) {
                candidate.rack = Some(format!("rack-{}", index % racks));
            }
            let factor = usize::try_from(racks).unwrap();
            let assignment = place(candidates, partitions, factor);
            let replicas = counts(racks * per_rack, assignment.iter().flatten().copied());
            prop_assert!(spread(&replicas) <= 1, "replicas {:?}", replicas);
        }

        #[test]
        fn totals_stay_even_over_many_topics(
            brokers in 1..7_u64,
            topics in prop::collection::vec((1..10_usize, 1..6_usize), 1..12),
        ) {
            let mut candidates = idle_brokers(brokers);
            for (partitions, factor) in topics {
                let factor = factor.min(usize::try_from(brokers).unwrap());
                for set in place(candidates.clone(), partitions, factor) {
                    for node in &set {
                        let candidate = candidates.iter_mut().find(|candidate| candidate.node == *node).unwrap();
                        candidate.load.all_replicas += 1;
                    }
                }
            }
            let totals: Vec<usize> = candidates.iter().map(|candidate| candidate.load.all_replicas).collect();
            prop_assert!(spread(&totals) <= 1, "totals {:?}", totals);
        }
    }
}
