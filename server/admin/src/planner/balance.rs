//! Evens out the load of the brokers that are up, and then their preferred leaders.
//!
//! Every move leaves both of its brokers below the load that its source had, so balancing ends.
//!
//! The leaders of partitions and those of coordinators are evened out separately. A coordinator
//! does little work, so a broker that leads none must not get all partitions in return.

use super::outcome::Reason;
use super::projection::{Projection, Purpose};
use super::racks;
use super::snapshot::placements;
use raft::{GroupId, NodeId};
use server_core::metadata::{Image, Placement};
use std::collections::{BTreeMap, BTreeSet};
use storage::planted;
use uuid::Uuid;

/// The tolerated imbalance is 1/N. Below it, a move costs more than it gains.
const TOLERANCE_DIVISOR: u64 = 10;
/// The tolerated difference in preferred leaders. One leader that an operator moved causes it.
const LEADERS_TOLERANCE: u64 = 2;

/// A replica that may move.
#[derive(Debug, Clone, Copy)]
struct Replica {
    group: GroupId,
    bytes: u64,
    is_preferred_leader: bool,
}

/// A set of groups whose preferred leaders are counted together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    Coordinators,
    Partitions,
    Topic(Uuid),
}

impl Scope {
    /// Returns the scope that is evened out, and for a partition also that of its topic.
    fn of(image: &Image, group: GroupId) -> (Self, Option<Self>) {
        match image.group(group) {
            Some((_, _, topic, _)) => (Self::Partitions, Some(Self::Topic(topic.id))),
            None => (Self::Coordinators, None),
        }
    }
}

/// The number of groups for which each broker is the preferred leader.
#[derive(Debug, Default)]
struct Leaders(BTreeMap<(Scope, NodeId), u64>);

impl Leaders {
    fn count(&self, scope: Scope, node: NodeId) -> u64 {
        self.0.get(&(scope, node)).copied().unwrap_or(0)
    }

    fn change(&mut self, image: &Image, group: GroupId, from: Option<NodeId>, to: NodeId) {
        let (kind, topic) = Scope::of(image, group);
        for scope in topic.into_iter().chain([kind]) {
            if let Some(from) = from {
                *self.0.entry((scope, from)).or_default() -= 1;
            }
            *self.0.entry((scope, to)).or_default() += 1;
        }
    }
}

struct Balancer<'p, 'a> {
    projection: &'p mut Projection<'a>,
    /// The brokers that take part, with their replicas that may move.
    movable: BTreeMap<NodeId, Vec<Replica>>,
    leaders: Leaders,
    /// The pairs of brokers between which no move was found. This plan does not search them again.
    exhausted: BTreeSet<(NodeId, NodeId)>,
}

pub(super) fn plan(projection: &mut Projection<'_>) {
    let Projection { image, snapshot, .. } = *projection;
    let mut movable: BTreeMap<NodeId, Vec<Replica>> = BTreeMap::new();
    for (node, broker) in &snapshot.brokers {
        if snapshot.is_live(image, *node) && broker.disk.is_some() {
            movable.insert(*node, Vec::new());
        }
    }
    let mut leaders = Leaders::default();
    let mut groups = Vec::new();
    for placement in placements(image) {
        let group = placement.group;
        if let Some(leader) = projection.target(group).first() {
            leaders.change(image, group, None, *leader);
        }
        if !may_move(projection, placement) {
            continue;
        }
        groups.push(group);
        for (position, node) in placement.replicas.iter().enumerate() {
            if let Some(replicas) = movable.get_mut(node) {
                let bytes = snapshot.bytes(group);
                replicas.push(Replica { group, bytes, is_preferred_leader: position == 0 });
            }
        }
    }
    let mut balancer = Balancer { projection, movable, leaders, exhausted: BTreeSet::new() };
    while balancer.projection.allows_optional_move()
        && let Some((replica, from, to)) = balancer.next_move()
    {
        balancer.move_replica(replica, from, to);
    }
    // Move leaders of the topics that cause the imbalance first, so that balanced topics stay
    // balanced.
    groups.retain(|group| !balancer.balance_leader(*group, true));
    for group in groups {
        balancer.balance_leader(group, false);
    }
}

fn may_move(projection: &Projection<'_>, placement: &Placement) -> bool {
    let Placement { group, replicas, .. } = placement;
    // Balancing could otherwise hide the planted bug by chance.
    if planted!(SpreadNotRestored) && racks::is_narrow(projection.image, replicas) {
        return false;
    }
    !projection.is_busy(*group)
        && projection.target(*group) == replicas
        && projection.check_movable(*group).is_ok()
        && replicas.iter().all(|node| projection.snapshot.is_in_sync(*group, *node))
}

impl Balancer<'_, '_> {
    /// Returns a move from the most loaded to the least loaded broker between which one exists.
    fn next_move(&mut self) -> Option<(Replica, NodeId, NodeId)> {
        let mut loads: Vec<(u64, NodeId)> =
            self.movable.keys().map(|node| (self.projection.load(*node), *node)).collect();
        loads.sort_unstable();
        let count = u64::try_from(loads.len()).ok()?;
        let mean = loads.iter().map(|(load, _)| load / count).sum();
        if !exceeds_tolerance(loads.last()?.0, mean) && !exceeds_tolerance(mean, loads.first()?.0) {
            return None;
        }
        for (source_load, from) in loads.iter().rev().copied() {
            for (target_load, to) in loads.iter().copied() {
                if !exceeds_tolerance(source_load, target_load)
                    || self.exhausted.contains(&(from, to))
                {
                    continue;
                }
                if let Some(replica) = self.best_replica(from, to) {
                    return Some((replica, from, to));
                }
                self.exhausted.insert((from, to));
            }
        }
        None
    }

    /// Returns the replica whose move evens out two brokers best.
    fn best_replica(&self, from: NodeId, to: NodeId) -> Option<Replica> {
        let projection = &*self.projection;
        let source = projection.usage(from);
        let target = projection.usage(to);
        let source_load = projection.load(from);
        let should_move_leader = |group| {
            let (scope, _) = Scope::of(projection.image, group);
            self.leaders.count(scope, from) > self.leaders.count(scope, to) + 1
        };
        let is_allowed = |group| {
            projection.is_spare(group, to)
                && racks::preserves(projection.image, group, projection.target(group), from, to)
                && projection.check(group, to, Purpose::Balance).is_ok()
                && projection.check_source(group, from).is_ok()
        };
        let mut best = None;
        for replica in self.movable.get(&from)? {
            let left =
                projection.weight(from, source.replicas - 1, source.log_bytes - replica.bytes);
            let gained =
                projection.weight(to, target.replicas + 1, target.log_bytes + replica.bytes);
            let peak_load = left.max(gained);
            let skews_leaders = should_move_leader(replica.group) != replica.is_preferred_leader;
            let cost = (peak_load, skews_leaders, replica.bytes);
            let is_better = peak_load < source_load && best.is_none_or(|(lowest, _)| cost < lowest);
            if is_better && is_allowed(replica.group) {
                best = Some((cost, *replica));
            }
        }
        best.map(|(_, replica)| replica)
    }

    fn move_replica(&mut self, replica: Replica, from: NodeId, to: NodeId) {
        self.projection.assign(replica.group, Some(from), to);
        self.projection.record_reason(replica.group, Reason::Balance);
        self.movable.entry(from).or_default().retain(|other| other.group != replica.group);
        if replica.is_preferred_leader {
            self.leaders.change(self.projection.image, replica.group, Some(from), to);
        }
    }

    /// Prefers another of a group's replicas as its leader, if that broker leads clearly fewer.
    /// Returns whether it did.
    fn balance_leader(&mut self, group: GroupId, must_even_topic: bool) -> bool {
        let image = self.projection.image;
        let (scope, topic) = Scope::of(image, group);
        let count = |node| self.leaders.count(scope, node);
        let mut replicas = self.projection.target(group).to_vec();
        let eligible = replicas.iter().copied().filter(|node| self.movable.contains_key(node));
        let least_leading = eligible.min_by_key(|node| count(*node));
        let (Some(from), Some(to)) = (replicas.first().copied(), least_leading) else {
            return false;
        };
        let is_uneven = count(from) > count(to) + LEADERS_TOLERANCE
            && exceeds_tolerance(count(from), count(to));
        let evens_topic =
            topic.is_some_and(|it| self.leaders.count(it, from) > self.leaders.count(it, to) + 1);
        if !is_uneven
            || (must_even_topic && !evens_topic)
            || !self.projection.allows_optional_move()
        {
            return false;
        }
        replicas.sort_by_key(|node| *node != to);
        self.projection.set_target(group, replicas);
        self.projection.record_reason(group, Reason::Balance);
        self.leaders.change(image, group, Some(from), to);
        true
    }
}

fn exceeds_tolerance(value: u64, other: u64) -> bool {
    value > other.saturating_add(other / TOLERANCE_DIVISOR)
}
