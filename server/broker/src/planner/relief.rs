//! Moves replicas off low and full disks, until each has room for growth again.
//!
//! Each disk gives up only as much as it must, so that one new broker can relieve several.

use super::outcome::{Obstacle, Reason};
use super::projection::{Projection, Purpose};
use super::racks;
use super::snapshot::{Condition, placements};
use raft::{GroupId, NodeId};
use storage::DiskState;

/// Logs that together free less than 1/N of the needed space are not worth moving.
const NEGLIGIBLE_DIVISOR: u64 = 10;

pub(super) fn plan(projection: &mut Projection<'_>) {
    let mut sources: Vec<_> = projection.snapshot.brokers.iter().collect();
    sources.retain(|(_, it)| it.condition == Condition::Up && it.disk_state != DiskState::Ample);
    sources.sort_by_key(|(_, broker)| broker.disk.map(|disk| disk.free));
    for (node, _) in sources {
        relieve(projection, *node);
    }
}

fn relieve(projection: &mut Projection<'_>, from: NodeId) {
    let Projection { image, snapshot, .. } = *projection;
    let mut logs: Vec<(u64, GroupId)> = placements(image)
        .filter(|it| it.replicas.contains(&from) && projection.target(it.group).contains(&from))
        .filter(|it| !projection.is_busy(it.group))
        .map(|it| (snapshot.bytes(it.group), it.group))
        .collect();
    logs.sort_unstable();
    let is_full = snapshot.broker(from).disk_state == DiskState::Full;
    let mut untried_bytes: u64 = logs.iter().map(|(bytes, _)| bytes).sum();
    let mut excess = excess_bytes(projection, from);
    let mut obstacles = Vec::new();
    // Small logs do not relieve a disk, but on a full one they accept records only once they move.
    while excess > 0
        && !logs.is_empty()
        && (is_full || untried_bytes >= excess / NEGLIGIBLE_DIVISOR)
    {
        // The smallest log that suffices is copied soonest. Without one, the largest helps most.
        let next = logs.partition_point(|(bytes, _)| *bytes < excess).min(logs.len() - 1);
        let (bytes, group) = logs.remove(next);
        untried_bytes -= bytes;
        match destination(projection, group, from) {
            Ok(to) => {
                projection.assign(group, Some(from), to);
                projection.record_reason(group, Reason::Relief(from));
                excess = excess_bytes(projection, from);
                if excess == 0 {
                    return projection.record_relief(from);
                }
            }
            Err(obstacle) => obstacles.push(obstacle),
        }
    }
    if let Some(obstacle) = obstacles.into_iter().min() {
        projection.record_unmet(Reason::Relief(from), obstacle, excess);
    }
}

/// Returns the bytes that must still leave a broker. Other files may keep its disk low without them.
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
    let keeps_racks =
        |to| racks::preserves(projection.image, group, projection.target(group), from, to);
    let to = projection.choose(group, Some(from), Purpose::Protect, keeps_racks)?;
    projection.check_movable(group)?;
    if projection.snapshot.awaiting_relief.contains(&from) || !projection.allows_relief_move() {
        return Err(Obstacle::Busy(from, "must wait for the effect of earlier moves"));
    }
    Ok(to)
}
