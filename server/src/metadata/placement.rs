//! Assigns the replicas of new partitions to brokers, as a pure function.
//!
//! The rules for each topic, in order of priority:
//!
//! 1. The replicas of a partition are on distinct brokers. A broker with a full disk is used only if there are too few
//!    others, and is the preferred leader only if no other replica can be.
//! 2. The replicas of a partition span as many racks as possible.
//! 3. All brokers have the same number of replicas of the topic (within 1, as far as racks allow). The remainder goes
//!    to the brokers with the fewest replicas overall.
//! 4. All brokers are the preferred leader of the same number of the topic's partitions (within 1). Subject to that,
//!    preferred leaders are balanced over all topics.
//!
//! Balance within a topic has priority because a single hot topic is the common case. The totals stay balanced because
//! the remainder goes to the least loaded brokers.

use super::image::{Image, Placement, Topic};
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

/// Returns the brokers of an image with their current load and with no disk marked as full. `growing` is the existing
/// topic to which partitions are being added, if any.
pub fn sites(image: &Image, growing: Option<&Topic>) -> Vec<Candidate> {
    let mut loads: BTreeMap<NodeId, Load> =
        image.brokers().map(|broker| (broker.id, Load::default())).collect();
    let mut note = |placed: &Placement, same: bool| {
        for (place, replica) in placed.replicas.iter().enumerate() {
            let Some(load) = loads.get_mut(replica) else { continue };
            load.all_replicas += 1;
            load.topic_replicas += usize::from(same);
            load.all_leaders += usize::from(place == 0);
            load.topic_leaders += usize::from(same && place == 0);
        }
    };
    for (_, topic) in image.topics() {
        let same = growing.is_some_and(|growing| growing.id == topic.id);
        topic.partitions.iter().for_each(|placed| note(placed, same));
    }
    image.coordinators().for_each(|(_, placed)| note(placed, false));
    let site = |broker: &super::Registration| Candidate {
        node: broker.id,
        rack: broker.rack.clone(),
        is_full: false,
        load: loads.get(&broker.id).copied().unwrap_or_default(),
    };
    image.brokers().map(site).collect()
}

/// Assigns `factor` replicas to each of `partitions` new partitions, preferred leader first.
///
/// # Panics
/// Panics if `factor` is zero or exceeds the number of sites. The caller must reject such requests first.
pub fn place(mut sites: Vec<Candidate>, partitions: usize, factor: usize) -> Vec<Vec<NodeId>> {
    assert!(factor >= 1 && factor <= sites.len(), "{factor} replicas on {} brokers", sites.len());
    let sets: Vec<Vec<usize>> =
        (0..partitions).map(|_| choose_replicas(&mut sites, factor)).collect();
    let leaders = choose_leaders(&mut sites, &sets);
    let node = |at: &usize| sites.get(*at).map(|site| site.node);
    let ordered = |(set, leader): (&Vec<usize>, &usize)| {
        let followers = set.iter().filter(|at| *at != leader);
        std::iter::once(leader).chain(followers).filter_map(node).collect()
    };
    sets.iter().zip(&leaders).map(ordered).collect()
}

/// Chooses a broker for one more replica in addition to `others`, among the brokers that `takes` accepts. Prefers a
/// disk that is not full, then the least used rack, then the lowest load.
pub fn successor(
    sites: &mut [Candidate],
    others: &[NodeId],
    takes: impl Fn(&Candidate) -> bool,
) -> Option<NodeId> {
    let racks: Vec<&str> = sites
        .iter()
        .filter(|site| others.contains(&site.node))
        .filter_map(|site| site.rack.as_deref())
        .collect();
    let cost = |site: &Candidate| {
        let in_rack = racks.iter().filter(|rack| site.rack.as_deref() == Some(rack)).count();
        (site.is_full, in_rack, site.load.replica_cost(), site.node)
    };
    let free = sites.iter().filter(|site| !others.contains(&site.node) && takes(site));
    let node = free.min_by_key(|site| cost(site))?.node;
    sites.iter_mut().filter(|site| site.node == node).for_each(|site| site.load.add_replica());
    Some(node)
}

/// Chooses `factor` sites. Prefers disks that are not full, then the least used rack, then the lowest load.
fn choose_replicas(sites: &mut [Candidate], factor: usize) -> Vec<usize> {
    let mut chosen: Vec<usize> = Vec::with_capacity(factor);
    while chosen.len() < factor {
        let cost = |at: usize, site: &Candidate| {
            let in_rack = chosen.iter().filter(|other| {
                site.rack.is_some() && sites.get(**other).is_some_and(|o| o.rack == site.rack)
            });
            (site.is_full, in_rack.count(), site.load.replica_cost(), at)
        };
        let free = sites.iter().enumerate().filter(|(at, _)| !chosen.contains(at));
        let best = free.map(|(at, site)| cost(at, site)).min();
        let (.., at) = best.expect("there are at least as many sites as replicas");
        chosen.push(at);
        if let Some(site) = sites.get_mut(at) {
            site.load.add_replica();
        }
    }
    chosen
}

/// Chooses the preferred leader of each replica set greedily, then improves the choice until no chain of leadership
/// transfers makes it more even. Each broker is in `k` or `k + 1` sets, so a choice that is balanced within 1 exists.
/// By the integrality of flows, a choice that no augmenting chain improves is such a choice.
fn choose_leaders(sites: &mut [Candidate], sets: &[Vec<usize>]) -> Vec<usize> {
    let mut balance = LeaderBalancer { leaders: Vec::with_capacity(sets.len()), sets, sites };
    for set in sets {
        let cost = |at: &&usize| {
            balance.sites.get(**at).map(|site| (site.is_full, site.load.leader_cost(), **at))
        };
        let leader = *set.iter().min_by_key(cost).expect("a partition has a replica");
        balance.leaders.push(leader);
        balance.shift(leader, 1);
    }
    while balance.improve() {}
    balance.leaders
}

struct LeaderBalancer<'a> {
    sites: &'a mut [Candidate],
    sets: &'a [Vec<usize>],
    leaders: Vec<usize>,
}

impl LeaderBalancer<'_> {
    fn shift(&mut self, at: usize, by: isize) {
        if let Some(site) = self.sites.get_mut(at) {
            site.load.topic_leaders = site.load.topic_leaders.saturating_add_signed(by);
            site.load.all_leaders = site.load.all_leaders.saturating_add_signed(by);
        }
    }

    /// Returns whether moving one leadership from `from` to `to` is an improvement. In order of priority, it is one if
    /// it leaves a full disk, if it balances the topic better, or if it keeps the topic's balance and improves the
    /// overall balance.
    fn better(&self, from: usize, to: usize) -> bool {
        let is_full = |at: usize| self.sites.get(at).is_some_and(|site| site.is_full);
        if is_full(from) != is_full(to) {
            return is_full(from);
        }
        let cost = |at: usize| self.sites.get(at).map_or((0, 0), |site| site.load.leader_cost());
        let ((from_topic, from_all), (to_topic, to_all)) = (cost(from), cost(to));
        from_topic > to_topic + 1 || (from_topic == to_topic + 1 && from_all > to_all + 1)
    }

    /// Transfers one leadership along a chain of brokers. Returns `false` if no such transfer is an improvement.
    fn improve(&mut self) -> bool {
        (0..self.sites.len()).any(|from| {
            let Some(chain) = self.chain(from) else { return false };
            let last = chain.last().map_or(from, |(_, to)| *to);
            for (partition, to) in chain {
                if let Some(leader) = self.leaders.get_mut(partition) {
                    *leader = to;
                }
            }
            self.shift(from, -1);
            self.shift(last, 1);
            true
        })
    }

    /// Returns the shortest chain of `(partition, new leader)` transfers from `from` to a broker that should lead one
    /// more partition. The search is breadth-first and visits each broker once.
    fn chain(&self, from: usize) -> Option<Vec<(usize, usize)>> {
        let mut came_by: BTreeMap<usize, (usize, usize)> = BTreeMap::new();
        let mut queue = VecDeque::from([from]);
        while let Some(at) = queue.pop_front() {
            for (partition, set) in self.sets.iter().enumerate() {
                if self.leaders.get(partition) != Some(&at) {
                    continue;
                }
                for to in set {
                    if *to == from || came_by.contains_key(to) {
                        continue;
                    }
                    came_by.insert(*to, (partition, at));
                    if self.better(from, *to) {
                        return Some(walk_back(&came_by, from, *to));
                    }
                    queue.push_back(*to);
                }
            }
        }
        None
    }
}

fn walk_back(
    came_by: &BTreeMap<usize, (usize, usize)>,
    from: usize,
    to: usize,
) -> Vec<(usize, usize)> {
    let mut chain = Vec::new();
    let mut at = to;
    while at != from {
        let Some((partition, before)) = came_by.get(&at) else { break };
        chain.push((*partition, at));
        at = *before;
    }
    chain.reverse();
    chain
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn plain(brokers: u64) -> Vec<Candidate> {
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
        let placed = place(plain(3), 6, 3);
        assert_eq!(counts(3, placed.iter().map(|set| set[0])), [2, 2, 2]);
    }

    #[test]
    fn leaders_of_single_partition_topics_are_assigned_round_robin() {
        let mut sites = plain(3);
        let mut leaders = Vec::new();
        for _ in 0..6 {
            let set = place(sites.clone(), 1, 3).remove(0);
            for (place, node) in set.iter().enumerate() {
                let site = sites.iter_mut().find(|site| site.node == *node).unwrap();
                site.load.all_replicas += 1;
                site.load.all_leaders += usize::from(place == 0);
            }
            leaders.push(set[0]);
        }
        assert_eq!(counts(3, leaders.into_iter()), [2, 2, 2]);
    }

    #[test]
    fn a_broker_with_a_full_disk_gets_replicas_only_as_a_last_resort() {
        let with_one_full = |brokers: u64| {
            let mut sites = plain(brokers);
            sites[0].is_full = true;
            sites
        };
        let placed = place(with_one_full(4), 12, 3);
        assert_eq!(counts(4, placed.iter().flatten().copied()), [0, 12, 12, 12]);
        let placed = place(with_one_full(3), 12, 3);
        assert_eq!(counts(3, placed.iter().flatten().copied()), [12, 12, 12]);
        assert_eq!(counts(3, placed.iter().map(|set| set[0])), [0, 6, 6], "it leads none");
    }

    #[test]
    fn replicas_are_spread_across_all_racks() {
        let mut sites = plain(6);
        for (site, rack) in sites.iter_mut().zip(["a", "a", "b", "b", "c", "c"]) {
            site.rack = Some(rack.into());
        }
        let racks: BTreeMap<NodeId, Option<String>> =
            sites.iter().map(|site| (site.node, site.rack.clone())).collect();
        for set in place(sites, 60, 3) {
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
            let placed = place(plain(brokers), partitions, factor);
            prop_assert_eq!(placed.len(), partitions);
            for set in &placed {
                prop_assert_eq!(set.iter().collect::<BTreeSet<_>>().len(), factor);
            }
            let leaders = counts(brokers, placed.iter().map(|set| set[0]));
            let replicas = counts(brokers, placed.iter().flatten().copied());
            prop_assert!(spread(&leaders) <= 1, "leaders {:?}", leaders);
            prop_assert!(spread(&replicas) <= 1, "replicas {:?}", replicas);
        }

        #[test]
        fn placement_stays_balanced_with_equal_sized_racks(
            racks in 1..5_u64, each in 1..4_u64, partitions in 1..40_usize,
        ) {
            let mut sites = plain(racks * each);
            for (at, site) in (0..).zip(&mut sites) {
                site.rack = Some(format!("rack-{}", at % racks));
            }
            let factor = usize::try_from(racks).unwrap();
            let placed = place(sites, partitions, factor);
            let replicas = counts(racks * each, placed.iter().flatten().copied());
            prop_assert!(spread(&replicas) <= 1, "replicas {:?}", replicas);
        }

        #[test]
        fn totals_stay_even_over_many_topics(
            brokers in 1..7_u64,
            topics in prop::collection::vec((1..10_usize, 1..6_usize), 1..12),
        ) {
            let mut sites = plain(brokers);
            for (partitions, factor) in topics {
                let factor = factor.min(usize::try_from(brokers).unwrap());
                for set in place(sites.clone(), partitions, factor) {
                    for node in &set {
                        let site = sites.iter_mut().find(|site| site.node == *node).unwrap();
                        site.load.all_replicas += 1;
                    }
                }
            }
            let totals: Vec<usize> = sites.iter().map(|site| site.load.all_replicas).collect();
            prop_assert!(spread(&totals) <= 1, "totals {:?}", totals);
        }
    }
}
