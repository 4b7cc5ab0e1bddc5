//! The cluster as it will be after the moves in progress and those planned so far. It decides
//! whether a broker can take a replica, and which broker should.
//!
//! Space that a move frees is never offered to another move, because the old replica is deleted
//! last, and its move may not finish.

use super::outcome::{MovePlan, Obstacle, Reason};
use super::racks;
use super::snapshot::{Condition, Snapshot};
use raft::{GroupId, NodeId};
use server_core::metadata::{BrokerState, Image, MoveCause, NewPlacement};
use std::collections::BTreeMap;
use storage::{DiskState, planted};

/// The fixed weight of a replica, because it also costs memory, files and heartbeats.
const REPLICA_BYTES: u64 = 16 << 20;
/// The maximum number of groups that move at a time for spread or balance. A later plan continues
/// from the result.
const OPTIONAL_MOVES_MAX: usize = 256;
/// The number of further moves for the relief of low disks, which must not wait for the others.
const RELIEF_MOVES_MAX: usize = 256;

/// The purpose of a new replica. Each demands more of a broker than the previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// An operator names or confirms the broker. Its disk must not be known to run low.
    Explicit,
    /// The group dropped a damaged replica, whose space the new one may take.
    Refill,
    /// A request leaves the choice to the planner. The disk must keep room for growth.
    Requested,
    /// A disk of unknown size gets one replica at a time.
    Repair,
    /// The disk must have a known size and no I/O errors.
    Protect,
    /// The disk must also keep room for repairs.
    Balance,
}

/// The projected use of one broker.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Usage {
    /// The number of replicas after all moves.
    pub(super) replicas: u64,
    /// The size of those replicas.
    pub(super) log_bytes: u64,
    /// The bytes that moves and lagging replicas have yet to write.
    pub(super) incoming_bytes: u64,
    /// The bytes that moves will free.
    pub(super) outgoing_bytes: u64,
    /// The number of replicas that are open while the moves run.
    open_replicas: usize,
    /// The bytes that moves, even abandoned ones, are copying to the broker.
    joining_bytes: u64,
}

/// A plan under construction.
pub(crate) struct Projection<'a> {
    pub(super) image: &'a Image,
    pub(super) snapshot: &'a Snapshot,
    usage: BTreeMap<NodeId, Usage>,
    mean_disk_bytes: u64,
    targets: BTreeMap<GroupId, Vec<NodeId>>,
    reasons: BTreeMap<GroupId, Reason>,
    optional_moves: usize,
    plan: MovePlan,
}

impl<'a> Projection<'a> {
    pub(crate) fn new(image: &'a Image, snapshot: &'a Snapshot) -> Self {
        let totals = || snapshot.brokers.values().filter_map(|it| it.disk).map(|disk| disk.total);
        let disks = u64::try_from(totals().count()).unwrap_or(u64::MAX);
        let mut usage = BTreeMap::new();
        for broker in image.brokers() {
            let open_replicas = image.replica_count(broker.id);
            let replicas = u64::try_from(open_replicas).unwrap_or(u64::MAX);
            usage.insert(broker.id, Usage { replicas, open_replicas, ..Usage::default() });
        }
        let mut projection = Self {
            image,
            snapshot,
            usage,
            mean_disk_bytes: totals().map(|total| total / disks).sum(),
            targets: BTreeMap::new(),
            reasons: BTreeMap::new(),
            optional_moves: 0,
            plan: MovePlan::default(),
        };
        for group in snapshot.logs.keys() {
            projection.count_existing(*group);
        }
        projection
    }

    fn count_existing(&mut self, group: GroupId) {
        let Some(placement) = self.image.placement(group) else { return };
        let pending = self.image.move_of(group);
        for node in placement.replicas.iter().chain(&placement.joining) {
            let usage = self.usage.entry(*node).or_default();
            usage.log_bytes += self.snapshot.bytes(group);
            usage.incoming_bytes += self.snapshot.bytes_to_copy(group, *node);
            if placement.joining.contains(node) && self.snapshot.has_quorum(group) {
                usage.joining_bytes += self.snapshot.bytes_to_copy(group, *node);
            }
            if pending.is_some_and(|it| !it.target.contains(node)) {
                self.count_departure(group, *node);
            }
        }
        self.optional_moves +=
            usize::from(pending.is_some_and(|it| it.cause == MoveCause::Balance));
    }

    fn count_departure(&mut self, group: GroupId, node: NodeId) {
        let bytes = self.snapshot.bytes(group);
        let to_copy = self.snapshot.bytes_to_copy(group, node);
        let usage = self.usage.entry(node).or_default();
        usage.replicas = usage.replicas.saturating_sub(1);
        usage.log_bytes = usage.log_bytes.saturating_sub(bytes);
        usage.incoming_bytes = usage.incoming_bytes.saturating_sub(to_copy);
        usage.outgoing_bytes += bytes - to_copy;
    }

    fn count_arrival(&mut self, group: GroupId, node: NodeId) {
        let bytes = self.snapshot.bytes(group);
        let to_copy = self.snapshot.bytes_to_copy(group, node);
        let usage = self.usage.entry(node).or_default();
        usage.replicas += 1;
        usage.open_replicas += 1;
        usage.log_bytes += bytes;
        usage.incoming_bytes += to_copy;
        usage.joining_bytes += to_copy;
        usage.outgoing_bytes = usage.outgoing_bytes.saturating_sub(bytes - to_copy);
    }

    pub(super) fn usage(&self, node: NodeId) -> Usage {
        self.usage.get(&node).copied().unwrap_or_default()
    }

    /// Returns the load that `replicas` with a total of `bytes` put on a broker. Bytes weigh more
    /// on a smaller disk, so equal loads mean equally full disks, or equal counts of small logs.
    pub(super) fn weight(&self, node: NodeId, replicas: u64, bytes: u64) -> u64 {
        let scaled = self.snapshot.broker(node).disk.and_then(|disk| {
            let product = u128::from(bytes) * u128::from(self.mean_disk_bytes);
            u64::try_from(product.checked_div(u128::from(disk.total))?).ok()
        });
        scaled.unwrap_or(bytes).saturating_add(replicas * REPLICA_BYTES)
    }

    pub(super) fn load(&self, node: NodeId) -> u64 {
        let usage = self.usage(node);
        self.weight(node, usage.replicas, usage.log_bytes)
    }

    /// Returns the replicas that a group will have.
    pub(crate) fn target(&self, group: GroupId) -> &[NodeId] {
        self.targets.get(&group).map_or_else(|| recorded_target(self.image, group), Vec::as_slice)
    }

    pub(crate) fn set_target(&mut self, group: GroupId, replicas: Vec<NodeId>) {
        let previous = self.target(group).to_vec();
        for node in previous.iter().filter(|node| !replicas.contains(node)) {
            self.count_departure(group, *node);
        }
        for node in replicas.iter().filter(|node| !previous.contains(node)) {
            self.count_arrival(group, *node);
        }
        self.targets.insert(group, replicas);
    }

    /// Puts `to` in the position of `from`, so that preferred leaders stay evenly spread. Without
    /// `from`, appends it.
    pub(crate) fn assign(&mut self, group: GroupId, from: Option<NodeId>, to: NodeId) {
        let mut replicas = self.target(group).to_vec();
        match replicas.iter_mut().find(|node| Some(**node) == from) {
            Some(position) => *position = to,
            None => replicas.push(to),
        }
        self.set_target(group, replicas);
    }

    /// Checks that `node` can take a new replica of `group`.
    pub(super) fn check(
        &self,
        group: GroupId,
        node: NodeId,
        purpose: Purpose,
    ) -> Result<(), Obstacle> {
        let broker = self.snapshot.broker(node);
        if self.image.state_of(node) != BrokerState::Active {
            return Err(Obstacle::Closed(
                node,
                "is drained or leaving, and accepts no new replicas",
            ));
        }
        let unavailable = |state| Err(Obstacle::Unavailable(node, state));
        match broker.condition {
            Condition::Up => {}
            Condition::Impaired => return unavailable("has a stalled disk or lacks CPU time"),
            Condition::Stopping => return unavailable("is shutting down"),
            Condition::Down | Condition::Lost => return unavailable("does not respond"),
        }
        if !planted!(SpaceIgnored) && !self.fits(group, node, purpose) {
            return Err(Obstacle::NoSpace);
        }
        if purpose == Purpose::Explicit {
            return Ok(());
        }
        let usage = self.usage(node);
        if usage.open_replicas >= self.snapshot.replicas_max.min(broker.open_replicas_max) {
            Err(Obstacle::Closed(node, "has reached replicas-max or its limit on open files"))
        } else if broker.is_report_late {
            Err(Obstacle::Busy(node, "has not reported its free space"))
        } else if broker.is_avoided && purpose != Purpose::Requested {
            Err(Obstacle::Busy(node, "failed to take a replica recently"))
        } else if purpose >= Purpose::Protect && !broker.failed.is_empty() {
            unavailable("has I/O errors")
        } else if purpose == Purpose::Balance && broker.has_had_io_errors {
            unavailable("has had I/O errors since it started")
        } else if purpose >= Purpose::Protect && broker.disk.is_none() {
            Err(Obstacle::Closed(node, "must be upgraded to report its free space"))
        } else if purpose == Purpose::Repair && broker.disk.is_none() && usage.joining_bytes > 0 {
            Err(Obstacle::Busy(node, "takes one replica at a time until it is upgraded"))
        } else {
            Ok(())
        }
    }

    fn fits(&self, group: GroupId, node: NodeId, purpose: Purpose) -> bool {
        let broker = self.snapshot.broker(node);
        if broker.disk_state != DiskState::Ample {
            return false;
        }
        let Some(disk) = broker.disk else { return true };
        let usage = self.usage(node);
        let log_bytes = usage.log_bytes + self.snapshot.bytes(group);
        let reserve = match purpose {
            Purpose::Explicit | Purpose::Refill => disk.low,
            Purpose::Requested | Purpose::Repair | Purpose::Protect => {
                disk.repair_reserve(log_bytes)
            }
            Purpose::Balance => disk.balance_reserve(log_bytes),
        };
        let incoming = usage.incoming_bytes + self.snapshot.bytes_to_copy(group, node);
        disk.free >= reserve.saturating_add(broker.space_for(incoming))
    }

    /// Checks that `node` can delete its replica of `group`. sled rewrites the pages from which it
    /// deletes, so a deletion can fill its disk and stop the broker.
    pub(super) fn check_source(&self, group: GroupId, node: NodeId) -> Result<(), Obstacle> {
        let broker = self.snapshot.broker(node);
        let Some(disk) = broker.disk.filter(|_| broker.uses_sled) else { return Ok(()) };
        let usage = self.usage(node);
        let deleted = usage.outgoing_bytes + self.snapshot.bytes(group);
        let written = broker.space_for(usage.incoming_bytes).saturating_add(deleted);
        if disk.free >= disk.repair_reserve(usage.log_bytes).saturating_add(written) {
            return Ok(());
        }
        Err(Obstacle::Closed(node, "uses sled, which needs free space to delete; enlarge its disk"))
    }

    /// Returns whether `node` could be added to the target of `group`. A replica that a move is
    /// removing can be kept only if it is in sync, and not if a repair found it damaged.
    pub(super) fn is_spare(&self, group: GroupId, node: NodeId) -> bool {
        let Some(placement) = self.image.placement(group) else { return false };
        let may_be_kept = || {
            self.snapshot.is_in_sync(group, node)
                && self.image.move_of(group).is_some_and(|pending| {
                    pending.cause != MoveCause::Repair || placement.joining.contains(&node)
                })
        };
        !self.target(group).contains(&node) && (!placement.is_on(node) || may_be_kept())
    }

    /// Chooses the broker that replaces `from`, or that gets an additional replica. Prefers a disk
    /// without errors, the widest spread, the leader rack, a known disk, and then the lowest load.
    pub(crate) fn choose(
        &self,
        group: GroupId,
        from: Option<NodeId>,
        purpose: Purpose,
        is_suitable: impl Fn(NodeId) -> bool,
    ) -> Result<NodeId, Obstacle> {
        let replicas = self.target(group);
        let mut obstacle = Obstacle::NoBroker;
        let mut candidates = Vec::new();
        let brokers = self.image.brokers().map(|broker| broker.id);
        for node in brokers.filter(|node| self.is_spare(group, *node) && is_suitable(*node)) {
            match self.check(group, node, purpose) {
                Ok(()) => candidates.push(node),
                Err(other) => obstacle = obstacle.min(other),
            }
        }
        let cost = |node: &NodeId| {
            let broker = self.snapshot.broker(*node);
            let neighbours = racks::neighbours(self.image, replicas, from, *node);
            let restores_leader_rack =
                neighbours == 0 && racks::is_in_leader_rack(self.image, group, *node);
            let weight = self.weight(*node, 1, self.snapshot.bytes(group));
            let load = self.load(*node).saturating_add(weight);
            let has_errors = !broker.failed.is_empty();
            (has_errors, neighbours, !restores_leader_rack, broker.disk.is_none(), load)
        };
        candidates.into_iter().min_by_key(cost).ok_or(obstacle)
    }

    /// Returns whether a group is moving already, or this plan repairs it.
    pub(super) fn is_busy(&self, group: GroupId) -> bool {
        self.image.move_of(group).is_some()
            || self.reasons.get(&group).is_some_and(|reason| *reason < Reason::Spread)
    }

    /// Checks that a group may move for spread, relief or balance.
    pub(super) fn check_movable(&self, group: GroupId) -> Result<(), Obstacle> {
        // A replica that lags without a visible cause may be damaged or differ from the others, and
        // a move would delay its replacement.
        let lags_without_cause = |node: &NodeId| {
            let broker = self.snapshot.broker(*node);
            broker.condition == Condition::Up
                && broker.disk_state == DiskState::Ample
                && !self.snapshot.is_in_sync(group, *node)
        };
        let is_full = |node: &NodeId| self.snapshot.broker(*node).disk_state == DiskState::Full;
        let replicas = recorded_target(self.image, group);
        if self.snapshot.held.contains(&group) && !replicas.iter().any(is_full) {
            Err(Obstacle::Held)
        } else if !self.snapshot.has_quorum(group) {
            Err(Obstacle::NoQuorum)
        } else if replicas.iter().any(lags_without_cause) {
            Err(Obstacle::OutOfSync)
        } else {
            Ok(())
        }
    }

    pub(super) fn allows_optional_move(&self) -> bool {
        self.optional_moves < OPTIONAL_MOVES_MAX
    }

    pub(super) fn allows_relief_move(&self) -> bool {
        self.optional_moves < OPTIONAL_MOVES_MAX + RELIEF_MOVES_MAX
    }

    /// Records why a group moves. The first reason counts, unless it only ended another move.
    pub(super) fn record_reason(&mut self, group: GroupId, reason: Reason) {
        if self.reasons.get(&group).is_none_or(|earlier| *earlier == Reason::Abandon) {
            self.reasons.insert(group, reason);
            self.optional_moves += usize::from(reason >= Reason::Spread);
        }
    }

    pub(super) fn record_unmet(&mut self, reason: Reason, obstacle: Obstacle, bytes: u64) {
        let shortfall = self.plan.unmet.entry((reason, obstacle)).or_default();
        shortfall.replicas += 1;
        shortfall.bytes += bytes;
    }

    pub(super) fn record_failed_target(&mut self, node: NodeId) {
        self.plan.failed_targets.insert(node);
    }

    pub(super) fn record_relief(&mut self, node: NodeId) {
        self.plan.relieved.extend(self.snapshot.broker(node).disk.map(|disk| (node, disk.free)));
    }

    /// Returns the groups whose target has changed.
    pub(super) fn changes(&self) -> Vec<NewPlacement> {
        let targets = self.targets.iter();
        targets
            .filter(|(group, replicas)| recorded_target(self.image, **group) != *replicas)
            .map(|(group, replicas)| NewPlacement { group: *group, replicas: replicas.clone() })
            .collect()
    }

    pub(super) fn finish(mut self) -> MovePlan {
        for change in self.changes() {
            // The metadata rejects a whole command if one target names a removed broker.
            let is_valid = change.replicas.iter().all(|node| self.image.broker(*node).is_some());
            if is_valid && let Some(reason) = self.reasons.get(&change.group) {
                self.plan.moves.entry(*reason).or_default().push(change);
            }
        }
        self.plan
    }
}

/// Returns the target replicas of a group if it is moving, and otherwise its current replicas.
fn recorded_target(image: &Image, group: GroupId) -> &[NodeId] {
    match image.move_of(group) {
        Some(pending) => &pending.target,
        None => image.placement(group).map_or(&[], |current| &current.replicas),
    }
}
