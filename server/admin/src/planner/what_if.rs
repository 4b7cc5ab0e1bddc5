//! Predicts the effect of a failure, by planning its repair on a copy of the snapshot.

use super::outcome::Obstacle;
use super::projection::Projection;
use super::snapshot::{Condition, Snapshot, placements};
use super::{abandon, repair};
use protocol::TopicPartition;
use protocol::api::{FailureScenario, RaftGroupName, RepairOutlook};
use raft::{GroupId, NodeId};
use server_core::metadata::Image;
use storage::DiskState;

/// Returns the effect of losing `failing` permanently, together with the brokers that are not up.
/// `voters` are those of the metadata group.
pub(crate) fn predict(
    image: &Image,
    snapshot: &Snapshot,
    voters: &[NodeId],
    failing: &[NodeId],
) -> FailureScenario {
    let after = after_failure(image, snapshot, failing);
    let is_up = |node: &&NodeId| after.broker(**node).condition == Condition::Up;
    let mut scenario = FailureScenario::default();
    scenario.brokers = failing.iter().map(|node| node.0).collect();
    scenario.metadata_stops = voters.iter().filter(is_up).count() <= voters.len() / 2;
    for placement in placements(image) {
        let group = placement.group;
        let replicas = &placement.replicas;
        let accepts_records = |node: &&NodeId| {
            after.is_in_sync(group, **node)
                && (image.is_coordinator(group)
                    || after.broker(**node).disk_state != DiskState::Full)
        };
        let in_sync_min =
            image.group(group).map_or(0, |(_, _, topic, _)| topic.settings.in_sync_min());
        let needed = (replicas.len() / 2 + 1).max(in_sync_min.min(replicas.len()));
        let remaining = replicas.iter().filter(is_up).count();
        if replicas.iter().filter(accepts_records).count() < needed {
            scenario.stopped.extend(name(image, group));
        } else if remaining < replicas.len() {
            scenario.under_replicated += 1;
        }
        if remaining == 0 {
            scenario.without_copy.extend(name(image, group));
        }
        if after.has_quorum(group) {
            let lost = u64::try_from(replicas.len() - remaining).unwrap_or(0);
            scenario.repair_bytes += lost * after.bytes(group);
        }
    }
    (scenario.repair, scenario.missing_bytes) = if scenario.metadata_stops {
        (RepairOutlook::NeedsRecovery, 0)
    } else {
        outlook(image, &after)
    };
    scenario
}

fn after_failure(image: &Image, snapshot: &Snapshot, failing: &[NodeId]) -> Snapshot {
    let survives = |node: &NodeId| {
        !failing.contains(node) && snapshot.broker(*node).condition == Condition::Up
    };
    let mut after = snapshot.clone();
    for (node, broker) in &mut after.brokers {
        broker.is_avoided = false;
        if !survives(node) {
            broker.condition = Condition::Lost;
        }
    }
    for placement in placements(image) {
        let log = after.logs.entry(placement.group).or_default();
        log.in_sync.retain(survives);
        // Count lagging replicas too, because they can vote and then catch up.
        let voting = placement.replicas.iter().filter(|node| {
            survives(node) && !snapshot.broker(**node).failed.contains(&placement.group)
        });
        log.has_quorum = voting.count() > placement.replicas.len() / 2;
    }
    after
}

/// Returns whether the repair would fit, and the size of the replicas that lack space.
fn outlook(image: &Image, after: &Snapshot) -> (RepairOutlook, u64) {
    if after.brokers.values().any(|it| it.condition == Condition::Up && it.disk.is_none()) {
        return (RepairOutlook::Unknown, 0);
    }
    let mut projection = Projection::new(image, after);
    abandon::plan(&mut projection);
    repair::plan(&mut projection);
    let unmet = projection.finish().unmet;
    let without_space = unmet.iter().filter(|((_, obstacle), _)| *obstacle == Obstacle::NoSpace);
    if let Some(bytes) = without_space.map(|(_, it)| it.bytes).reduce(u64::saturating_add) {
        (RepairOutlook::LacksSpace, bytes)
    } else if after.logs.values().any(|log| !log.has_quorum) {
        (RepairOutlook::NeedsRecovery, 0)
    } else if unmet.is_empty() {
        (RepairOutlook::Fits, 0)
    } else {
        (RepairOutlook::LacksBrokers, 0)
    }
}

fn name(image: &Image, group: GroupId) -> Option<RaftGroupName> {
    if let Some((topic, partition, ..)) = image.group(group) {
        return Some(RaftGroupName::Partition(TopicPartition::new(topic.clone(), partition)));
    }
    image.coordinators().position(|(_, it)| it.group == group).map(RaftGroupName::Coordinator)
}
