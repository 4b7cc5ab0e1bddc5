//! Ends automatic moves whose target has failed or would run low, and repairs whose broker is back.
//!
//! A move waits for a target that is down or impaired, because a restart or a short stall should
//! not discard a long copy. Only an operator ends an operator's move.

use super::outcome::Reason;
use super::projection::{Projection, Purpose};
use super::snapshot::{Condition, Snapshot};
use raft::{GroupId, NodeId};
use server_core::metadata::{Image, Move, MoveCause, Placement};
use std::cmp::Reverse;
use storage::{DiskState, planted};

pub(super) fn plan(projection: &mut Projection<'_>) {
    let Projection { image, snapshot, .. } = *projection;
    let mut moves: Vec<(GroupId, &Move)> = image.moves().collect();
    moves.retain(|(group, it)| it.cause != MoveCause::Operator && snapshot.has_quorum(*group));
    // Consider repairs and small logs last, so that they continue if only some of the moves to a
    // disk must be abandoned.
    moves.sort_by_key(|(group, pending)| {
        (pending.cause == MoveCause::Repair, Reverse(snapshot.bytes(*group)))
    });
    for (group, pending) in moves {
        let Some(placement) = image.placement(group) else { continue };
        // A replica that has caught up needs no more space, and may be a voter already.
        let mut copying = pending.target.clone();
        copying.retain(|it| !placement.replicas.contains(it) && !snapshot.is_in_sync(group, *it));
        let failed = copying.iter().copied().find(|node| has_failed(projection, group, *node));
        let is_obsolete =
            !copying.is_empty() && is_unnecessary(image, snapshot, placement, pending);
        if failed.is_none() && !is_obsolete {
            continue;
        }
        if can_revert(image, placement, &pending.target) {
            projection.set_target(group, placement.replicas.clone());
            projection.record_reason(group, Reason::Abandon);
        } else if failed.is_some()
            && let Ok(to) = projection.choose(group, failed, Purpose::Repair, |_| true)
        {
            projection.assign(group, failed, to);
            projection.record_reason(group, Reason::Repair);
        } else {
            continue;
        }
        if let Some(node) = failed.filter(|it| snapshot.broker(*it).condition != Condition::Lost) {
            projection.record_failed_target(node);
        }
    }
}

/// Returns whether a group can stay on its current replicas. After a recovery it cannot: only the
/// move records the replication factor, and the current replicas may name a removed broker.
pub(super) fn can_revert(image: &Image, placement: &Placement, target: &[NodeId]) -> bool {
    target.len() <= placement.replication_factor()
        && placement.replicas.iter().all(|node| image.broker(*node).is_some())
}

/// Returns whether `node` should stop copying its new replica of `group`.
fn has_failed(projection: &Projection<'_>, group: GroupId, node: NodeId) -> bool {
    let broker = projection.snapshot.broker(node);
    let usage = projection.usage(node);
    let will_be_low = broker.disk.is_some_and(|disk| {
        disk.free < disk.low.saturating_add(broker.space_for(usage.incoming_bytes))
    });
    let lacks_space = will_be_low || broker.disk_state != DiskState::Ample;
    (lacks_space && !planted!(SpaceIgnored))
        || broker.condition == Condition::Lost
        || broker.failed.contains(&group)
}

/// Returns whether a repair replaces only replicas that have returned since, and are in sync.
fn is_unnecessary(
    image: &Image,
    snapshot: &Snapshot,
    placement: &Placement,
    pending: &Move,
) -> bool {
    let has_returned = |node: &NodeId| {
        snapshot.broker(*node).returned_at.is_some_and(|revision| revision >= pending.since)
            && snapshot.is_live(image, *node)
            && snapshot.is_in_sync(placement.group, *node)
    };
    let mut replaced = placement.replicas.iter().filter(|node| !pending.target.contains(node));
    pending.cause == MoveCause::Repair
        && pending.target.len() == placement.replicas.len()
        && replaced.all(has_returned)
}
