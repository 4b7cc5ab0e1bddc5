//! Moves replicas off low and full disks, until each has room for growth again.
//!
//! Each disk gives up only as much as it must, and the one in most need goes next, so that one new
//! broker relieves several evenly.

use super::outcome::{Obstacle, Reason};
use super::projection::{Projection, Purpose};
use super::racks;
use super::snapshot::{Condition, placements};
use raft::{GroupId, NodeId};
use storage::DiskState;

/// Logs that together free less than 1/N of the needed space are not worth moving.
const NEGLIGIBLE_DIVISOR: u64 = 10;

/// A broker whose disk is low or full.
struct Source {
    node: NodeId,
    is_full: bool,
    /// The logs that were not considered yet, by size.
    untried: Vec<(u64, GroupId)>,
    untried_bytes: u64,
    obstacles: Vec<Obstacle>,
}

pub(super) fn plan(projection: &mut Projection<'_>) {
    let mut sources = Vec::new();
    for (node, broker) in &projection.snapshot.brokers {
        if broker.condition == Condition::Up && broker.disk_state != DiskState::Ample {
            sources.push(Source::new(projection, *node));
        }
    }
    loop {
        let open = sources.iter_mut().filter(|source| source.has_next(projection));
        let Some(source) = open.max_by_key(|it| excess_bytes(projection, it.node)) else { break };
        source.try_next(projection);
    }
    for Source { node, obstacles, .. } in sources {
        let excess = excess_bytes(projection, node);
        if excess > 0
            && let Some(obstacle) = obstacles.into_iter().min()
        {
            projection.record_unmet(Reason::Relief(node), obstacle, excess);
        }
    }
}

impl Source {
    fn new(projection: &Projection<'_>, node: NodeId) -> Self {
        let Projection { image, snapshot, .. } = *projection;
        let mut untried: Vec<(u64, GroupId)> = placements(image)
            .filter(|placement| {
                placement.replicas.contains(&node)
                    && projection.target(placement.group).contains(&node)
            })
            .filter(|placement| !projection.is_busy(placement.group))
            .map(|placement| (snapshot.bytes(placement.group), placement.group))
            .collect();
        untried.sort_unstable();
        Self {
            node,
            is_full: snapshot.broker(node).disk_state == DiskState::Full,
            untried_bytes: untried.iter().map(|(bytes, _)| bytes).sum(),
            untried,
            obstacles: Vec::new(),
        }
    }

    fn has_next(&self, projection: &Projection<'_>) -> bool {
        let excess = excess_bytes(projection, self.node);
        // Small logs free almost no space, so move them only off a full disk, where they cannot
        // accept records.
        let is_useful = self.is_full || self.untried_bytes >= excess / NEGLIGIBLE_DIVISOR;
        excess > 0 && !self.untried.is_empty() && is_useful
    }

    fn try_next(&mut self, projection: &mut Projection<'_>) {
        let excess = excess_bytes(projection, self.node);
        // The smallest log that suffices is copied soonest. Without one, the largest helps most.
        let sufficient = self.untried.partition_point(|(bytes, _)| *bytes < excess);
        let (bytes, group) = self.untried.remove(sufficient.min(self.untried.len() - 1));
        self.untried_bytes -= bytes;
        match destination(projection, group, self.node) {
            Ok(to) => {
                projection.assign(group, Some(self.node), to);
                projection.record_reason(group, Reason::Relief(self.node));
                if excess_bytes(projection, self.node) == 0 {
                    projection.record_relief(self.node);
                }
            }
            Err(obstacle) => self.obstacles.push(obstacle),
        }
    }
}

/// Returns the bytes that must still leave a broker. It cannot give up more than its logs.
fn excess_bytes(projection: &Projection<'_>, node: NodeId) -> u64 {
    let Some(disk) = projection.snapshot.broker(node).disk else { return 0 };
    let usage = projection.usage(node);
    let needed = disk.repair_reserve(usage.log_bytes).saturating_add(usage.incoming_bytes);
    needed.saturating_sub(disk.free).saturating_sub(usage.outgoing_bytes).min(usage.log_bytes)
}

fn destination(
    projection: &Projection<'_>,
    group: GroupId,
    from: NodeId,
) -> Result<NodeId, Obstacle> {
    projection.check_source(group, from)?;
    let keeps_racks =
        |to| racks::preserves(projection.image, group, projection.target(group), from, to);
    let to = projection.choose(group, Some(from), Purpose::Protect, keeps_racks)?;
    projection.check_movable(group)?;
    if projection.snapshot.awaiting_relief.contains(&from) || !projection.allows_relief_move() {
        return Err(Obstacle::Busy(from, "must wait for the effect of earlier moves"));
    }
    Ok(to)
}
