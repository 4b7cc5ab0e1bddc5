//! Plans replica moves that even out the load across brokers. The plan is a pure function of the
//! current placement and the log sizes.

use super::placement_capacity::PlacementCapacity;
use raft::{GroupId, NodeId};
use server_core::metadata::placement::Candidate;
use server_core::metadata::{Image, NewPlacement};
use std::collections::{BTreeMap, BTreeSet};

/// The fixed weight of a replica, added to its log size, because it also costs memory, files and
/// heartbeats.
const REPLICA_BYTES: u64 = 16 << 20;
/// The tolerated imbalance between brokers, in percent. Below it, a move costs more than it gains.
const TOLERANCE_PERCENT: u64 = 10;
/// The maximum number of moves in one plan. The next plan continues from the result.
const MOVES_MAX: usize = 256;

/// The projected load of each broker during planning.
struct ProjectedBrokerLoad<'a> {
    image: &'a Image,
    brokers: &'a [Candidate],
    loads: BTreeMap<NodeId, u64>,
    /// The number of groups for which each broker is the preferred leader.
    leaders: BTreeMap<NodeId, usize>,
    groups: BTreeMap<GroupId, Vec<NodeId>>,
    sizes: &'a BTreeMap<GroupId, u64>,
}

/// A candidate move of one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CandidateMove {
    /// The load of the more loaded of the two brokers after the move.
    peak_load: u64,
    /// Whether the move leaves preferred leaders less evenly spread than they could be.
    skews_leaders: bool,
    /// The weight of the replica that is copied.
    weight: u64,
    group: GroupId,
    to: NodeId,
}

/// Returns the new placements of the groups that should move. `sizes` has the log size of each
/// group in bytes.
pub(super) fn balance(
    image: &Image,
    capacity: &PlacementCapacity,
    sizes: &BTreeMap<GroupId, u64>,
) -> Vec<NewPlacement> {
    let mut brokers = capacity.candidates(image, None);
    brokers.retain(|broker| capacity.accepts_replica(broker) && !broker.is_full);
    let partitions = image.topics().flat_map(|(_, topic)| topic.partitions.iter());
    let placements = partitions.chain(image.coordinators().map(|(_, placement)| placement));
    let is_stable = |group: GroupId| image.move_of(group).is_none();
    let groups: BTreeMap<GroupId, Vec<NodeId>> = placements
        .filter(|placement| is_stable(placement.group))
        .map(|placement| (placement.group, placement.replicas.clone()))
        .collect();
    let loads = brokers.iter().map(|broker| (broker.node, 0)).collect();
    let leaders = brokers.iter().map(|broker| (broker.node, 0)).collect();
    let mut projection = ProjectedBrokerLoad {
        image,
        brokers: &brokers,
        loads,
        leaders,
        groups: groups.clone(),
        sizes,
    };
    projection.compute_loads();
    for _ in 0..MOVES_MAX {
        let Some((from, best_move)) = projection.next_move() else { break };
        projection.apply(from, best_move);
    }
    let has_moved =
        |(group, replicas): &(GroupId, Vec<NodeId>)| groups.get(group) != Some(replicas);
    let planned = projection.groups.into_iter().filter(has_moved);
    planned.map(|(group, replicas)| NewPlacement { group, replicas }).collect()
}

impl ProjectedBrokerLoad<'_> {
    /// Returns the weight of one replica of `group`.
    fn weight(&self, group: GroupId) -> u64 {
        self.sizes.get(&group).copied().unwrap_or(0) + REPLICA_BYTES
    }

    fn compute_loads(&mut self) {
        for (group, replicas) in &self.groups {
            let weight = self.weight(*group);
            for node in replicas {
                if let Some(load) = self.loads.get_mut(node) {
                    *load += weight;
                }
            }
            if let Some(leader_count) = replicas.first().and_then(|node| self.leaders.get_mut(node))
            {
                *leader_count += 1;
            }
        }
    }

    /// Returns the best move off the most loaded broker that has a movable replica, or `None` if
    /// the cluster is balanced.
    fn next_move(&self) -> Option<(NodeId, CandidateMove)> {
        let mut sources: Vec<(u64, NodeId)> =
            self.loads.iter().map(|(node, load)| (*load, *node)).collect();
        sources.sort_unstable_by(|one, other| other.cmp(one));
        let (max_load, _) = *sources.first()?;
        let count = u64::try_from(sources.len()).unwrap_or(u64::MAX);
        if !exceeds_tolerance(max_load, self.loads.values().sum::<u64>() / count) {
            return None;
        }
        let targets: Vec<NodeId> = sources.iter().rev().map(|(_, node)| *node).collect();
        sources.into_iter().find_map(|(_, from)| Some((from, self.best_move(from, &targets)?)))
    }

    /// Returns the best move off broker `from`. `targets` lists all brokers, least loaded first.
    fn best_move(&self, from: NodeId, targets: &[NodeId]) -> Option<CandidateMove> {
        let source_load = *self.loads.get(&from)?;
        let moves = self.groups.iter().filter_map(|(group, replicas)| {
            let position = replicas.iter().position(|node| *node == from)?;
            let racks = self.rack_count(replicas, from, from);
            let leader_rack = self.image.leader_rack(*group);
            let may_lead = |node| leader_rack.is_some() && self.image.rack_of(node) == leader_rack;
            let must_stay_in_rack =
                may_lead(from) && replicas.iter().filter(|node| may_lead(**node)).count() == 1;
            let fits = |to: &&NodeId| {
                !replicas.contains(to)
                    && self.rack_count(replicas, from, **to) >= racks
                    && (!must_stay_in_rack || may_lead(**to))
            };
            let to = *targets.iter().find(fits)?;
            let weight = self.weight(*group);
            let target_load = *self.loads.get(&to)?;
            let peak_load = (source_load - weight).max(target_load + weight);
            let leader_count = |node| self.leaders.get(&node).copied().unwrap_or(0);
            let should_move_leader = leader_count(from) > leader_count(to) + 1;
            let upsets_leaders = should_move_leader != (position == 0);
            (peak_load < source_load && exceeds_tolerance(source_load, target_load)).then_some(
                CandidateMove {
                    peak_load,
                    skews_leaders: upsets_leaders,
                    weight,
                    group: *group,
                    to,
                },
            )
        });
        moves.min()
    }

    /// Returns the number of racks that `replicas` span after moving `from` to `to`. A broker
    /// without a rack counts as its own rack.
    fn rack_count(&self, replicas: &[NodeId], from: NodeId, to: NodeId) -> usize {
        let nodes = replicas.iter().map(|node| if *node == from { to } else { *node });
        let rack = |node: NodeId| {
            let broker = self.brokers.iter().find(|broker| broker.node == node);
            match broker.and_then(|broker| broker.rack.as_deref()) {
                Some(rack) => (Some(rack), None),
                None => (None, Some(node)),
            }
        };
        nodes.map(rack).collect::<BTreeSet<_>>().len()
    }

    fn apply(&mut self, from: NodeId, CandidateMove { weight, group, to, .. }: CandidateMove) {
        if let Some(replicas) = self.groups.get_mut(&group) {
            if replicas.first() == Some(&from) {
                *self.leaders.entry(from).or_default() -= 1;
                *self.leaders.entry(to).or_default() += 1;
            }
            replicas.iter_mut().filter(|node| **node == from).for_each(|node| *node = to);
        }
        if let Some(load) = self.loads.get_mut(&from) {
            *load -= weight;
        }
        if let Some(load) = self.loads.get_mut(&to) {
            *load += weight;
        }
    }
}

fn exceeds_tolerance(load: u64, other: u64) -> bool {
    load > other + other * TOLERANCE_PERCENT / 100
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::TopicName;
    use server_core::metadata::{Command, Registration};
    use uuid::Uuid;

    /// Returns an image with one broker per entry of `racks`, and all partitions on the first three
    /// brokers.
    fn image(racks: &[Option<&str>], partitions: usize) -> Image {
        image_with(racks, partitions, BTreeMap::new())
    }

    fn image_with(
        racks: &[Option<&str>],
        partitions: usize,
        settings: BTreeMap<String, String>,
    ) -> Image {
        let mut image = Image::default();
        for (id, rack) in (1..).zip(racks) {
            let http = String::new();
            let peer = String::new();
            let rack = rack.map(str::to_owned);
            let broker = Registration { id: NodeId(id), http, peer, rack, disk: Uuid::nil() };
            image.apply(Command::Register(broker)).unwrap();
        }
        let order = [[1, 2, 3], [2, 3, 1], [3, 1, 2]].map(|ids| ids.map(NodeId).to_vec());
        let command = Command::CreateTopic {
            name: TopicName::new("t").unwrap(),
            id: Uuid::nil(),
            placed_at: image.revision(),
            placement: order.into_iter().cycle().take(partitions).collect(),
            settings,
        };
        image.apply(command).unwrap();
        image
    }

    /// Returns the number of replicas on each broker after `plan` is applied.
    fn replica_counts(image: &Image, plan: &[NewPlacement]) -> Vec<usize> {
        let topic = image.topics().next().unwrap().1;
        let placed = topic.partitions.iter().map(|placed| {
            let moved = plan.iter().find(|moved| moved.group == placed.group);
            moved.map_or(&placed.replicas, |moved| &moved.replicas)
        });
        let all: Vec<NodeId> = placed.flatten().copied().collect();
        let count_on = |id| all.iter().filter(|node| **node == NodeId(id)).count();
        (1..).map(count_on).take(image.brokers().count()).collect()
    }

    #[test]
    fn rebalance_gives_a_new_broker_its_share_with_minimal_moves() {
        let image = image(&[None; 4], 12);
        let capacity = PlacementCapacity::with_live(&[1, 2, 3, 4]);
        let plan = balance(&image, &capacity, &BTreeMap::new());
        assert_eq!(replica_counts(&image, &plan), [9; 4]);
        assert!(plan.len() <= 9, "no replica moves needlessly: {plan:?}");
        let is_led_by_new = |moved: &&NewPlacement| moved.replicas[0] == NodeId(4);
        assert_eq!(plan.iter().filter(is_led_by_new).count(), 3, "{plan:?}");
        let capacity = PlacementCapacity::with_live(&[1, 2, 3]);
        assert_eq!(balance(&image, &capacity, &BTreeMap::new()), []);
    }

    #[test]
    fn large_logs_count_more_than_many_small_ones() {
        let image = image(&[None; 4], 12);
        let capacity = PlacementCapacity::with_live(&[1, 2, 3, 4]);
        let sizes = BTreeMap::from([(GroupId::new(1), 10 << 30), (GroupId::new(2), 10 << 30)]);
        let plan = balance(&image, &capacity, &sizes);
        let moves_to_new = |group| {
            let moved = plan.iter().find(|moved| moved.group == GroupId::new(group));
            moved.is_some_and(|moved| moved.replicas.contains(&NodeId(4)))
        };
        assert!(moves_to_new(1) || moves_to_new(2), "{plan:?}");
    }

    #[test]
    fn rebalance_preserves_rack_diversity() {
        let racks = [Some("a"), Some("b"), Some("c"), Some("c")];
        let image = image(&racks, 12);
        let capacity = PlacementCapacity::with_live(&[1, 2, 3, 4]);
        let plan = balance(&image, &capacity, &BTreeMap::new());
        assert_eq!(replica_counts(&image, &plan), [12, 12, 6, 6]);
    }

    #[test]
    fn rebalance_leaves_each_partition_a_replica_in_its_leader_rack() {
        let settings = BTreeMap::from([("leader.rack".to_owned(), "a".to_owned())]);
        let image = image_with(&["a", "b", "c", "d"].map(Some), 12, settings);
        let plan = balance(&image, &PlacementCapacity::with_live(&[1, 2, 3, 4]), &BTreeMap::new());
        assert_eq!(replica_counts(&image, &plan), [12, 8, 8, 8]);
    }
}
