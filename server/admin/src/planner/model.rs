//! A cluster for the planner's tests. It applies plans to real metadata, and derives the free space
//! from the replicas that each broker has, independently of the planner's own accounting.

use super::{BrokerFacts, Condition, Disk, Goals, LogFacts, MovePlan, Snapshot, placements, plan};
use protocol::TopicName;
use raft::{GroupId, NodeId};
use server_core::metadata::{Command, Image, MoveCause, NewPlacement, Registration};
use std::collections::{BTreeMap, BTreeSet};
use storage::DiskState;
use uuid::Uuid;

pub(super) const GIB: u64 = 1 << 30;
/// The number of plans within which a quiet cluster must stop moving.
const ROUNDS_MAX: usize = 40;

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) image: Image,
    pub(super) brokers: BTreeMap<NodeId, BrokerFacts>,
    pub(super) disk_bytes: BTreeMap<NodeId, u64>,
    pub(super) log_bytes: BTreeMap<GroupId, u64>,
    pub(super) held: BTreeSet<GroupId>,
}

pub(super) fn nodes(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

impl Model {
    /// Returns a cluster with one broker per character, which is its rack or `-`.
    pub(super) fn new(racks: &str, disk_gib: u64) -> Self {
        let mut model = Self::default();
        for rack in racks.chars() {
            model.add_broker(rack, disk_gib);
        }
        model
    }

    pub(super) fn add_broker(&mut self, rack: char, disk_gib: u64) {
        let id = NodeId(u64::try_from(self.brokers.len()).unwrap() + 1);
        let rack = (rack != '-').then(|| rack.to_string());
        let broker =
            Registration { id, http: String::new(), peer: String::new(), rack, disk: Uuid::nil() };
        self.image.apply(Command::Register(broker)).unwrap();
        self.brokers.insert(id, BrokerFacts::new(Condition::Up));
        self.disk_bytes.insert(id, disk_gib * GIB);
    }

    pub(super) fn broker(&mut self, id: u64) -> &mut BrokerFacts {
        self.brokers.get_mut(&NodeId(id)).unwrap()
    }

    /// Adds a topic, and returns its name.
    pub(super) fn add_topic(&mut self, placement: Vec<Vec<NodeId>>, bytes: u64) -> TopicName {
        let placed_at = self.image.revision();
        let name = TopicName::new(&format!("t{}", self.image.topic_count())).unwrap();
        let id = Uuid::from_u128(placed_at.into());
        let settings = BTreeMap::new();
        let command =
            Command::CreateTopic { name: name.clone(), id, placed_at, placement, settings };
        self.image.apply(command).unwrap();
        let partitions = &self.image.topic(&name).unwrap().partitions;
        self.log_bytes.extend(partitions.iter().map(|it| (it.group, bytes)));
        name
    }

    /// Returns a broker's disk with its current replicas, or also with those that move there.
    pub(super) fn disk(&self, node: NodeId, with_moves: bool) -> Disk {
        let is_target =
            |group| self.image.move_of(group).is_some_and(|pending| pending.target.contains(&node));
        let hosted = placements(&self.image).filter(|placement| {
            placement.replicas.contains(&node) || (with_moves && is_target(placement.group))
        });
        let used: u64 = hosted.map(|it| self.log_bytes[&it.group]).sum();
        let total = self.disk_bytes[&node];
        Disk { total, free: total.saturating_sub(used), low: total / 20 }
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.brokers[&node].condition == Condition::Up
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        let mut snapshot = Snapshot::with_live(&[]);
        snapshot.held.clone_from(&self.held);
        for (node, facts) in &self.brokers {
            let disk = self.disk(*node, false);
            let disk_state = if disk.free < disk.low { DiskState::Low } else { DiskState::Ample };
            snapshot
                .brokers
                .insert(*node, BrokerFacts { disk: Some(disk), disk_state, ..facts.clone() });
        }
        for placement in placements(&self.image) {
            let mut in_sync = placement.replicas.clone();
            in_sync.retain(|node| self.is_up(*node));
            let has_quorum = in_sync.len() > placement.replicas.len() / 2;
            let bytes = self.log_bytes[&placement.group];
            let partial_bytes = placement.replicas.iter().map(|node| (*node, bytes)).collect();
            snapshot
                .logs
                .insert(placement.group, LogFacts { bytes, has_quorum, in_sync, partial_bytes });
        }
        snapshot
    }

    pub(super) fn plan(&self) -> MovePlan {
        plan(&self.image, &self.snapshot(), Goals::ALL)
    }

    pub(super) fn start(&mut self, moves: Vec<NewPlacement>, cause: MoveCause) {
        let placed_at = self.image.revision();
        self.image.apply(Command::MoveReplicas { placed_at, moves, cause }).unwrap();
    }

    /// Starts the moves of one plan, and checks that they keep the planner's invariants.
    pub(super) fn step(&mut self) -> MovePlan {
        let snapshot = self.snapshot();
        let plan = plan(&self.image, &snapshot, Goals::ALL);
        let mut targets = BTreeSet::new();
        for (reason, moves) in &plan.moves {
            for NewPlacement { group, replicas } in moves {
                let current = self.image.placement(*group).unwrap();
                assert_eq!(replicas.len(), current.replicas.len(), "{reason}");
                assert!(snapshot.has_quorum(*group) || reason.cause() == MoveCause::Decommission);
                if reason.cause() == MoveCause::Balance {
                    assert!(
                        self.rack_count(replicas) >= self.rack_count(&current.replicas),
                        "{reason}"
                    );
                    assert!(!self.held.contains(group), "{reason}");
                }
                targets.extend(replicas.iter().filter(|node| !current.is_on(**node)));
            }
            self.start(moves.clone(), reason.cause());
        }
        for node in targets {
            let disk = self.disk(node, true);
            assert!(snapshot.is_live(&self.image, node), "broker {node} is a target: {plan:?}");
            assert!(disk.free >= disk.low, "broker {node} runs low: {plan:?}");
        }
        plan
    }

    /// Finishes up to `count` of the moves that can finish.
    pub(super) fn finish(&mut self, count: usize) {
        let has_quorum = |replicas: &[NodeId]| {
            replicas.iter().filter(|node| self.is_up(**node)).count() > replicas.len() / 2
        };
        let ready = self.image.moves().filter(|(group, pending)| {
            let current = &self.image.placement(*group).unwrap().replicas;
            has_quorum(current)
                && has_quorum(&pending.target)
                && pending.target.iter().all(|node| current.contains(node) || self.is_up(*node))
        });
        let ready: Vec<_> = ready.map(|(group, it)| (group, it.since)).take(count).collect();
        for (group, since) in ready {
            self.image.apply(Command::FinishMove { group, since }).unwrap();
        }
    }

    /// Plans and finishes moves until nothing changes, and returns the last plan.
    pub(super) fn settle(&mut self) -> MovePlan {
        for _ in 0..ROUNDS_MAX {
            let revision = self.image.revision();
            let plan = self.step();
            self.finish(usize::MAX);
            if self.image.revision() == revision {
                assert!(plan.moves.is_empty(), "{plan:?}");
                return plan;
            }
        }
        panic!("the planner keeps moving: {:?}", self.plan());
    }

    pub(super) fn rack_count(&self, replicas: &[NodeId]) -> usize {
        let racks = replicas.iter().map(|node| self.image.rack_of(*node).ok_or(node));
        racks.collect::<BTreeSet<_>>().len()
    }

    pub(super) fn replica_counts(&self) -> Vec<usize> {
        self.brokers.keys().map(|node| self.image.replica_count(*node)).collect()
    }
}
