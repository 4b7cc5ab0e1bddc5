//! Turns the findings about all groups into the plan of a recovery, as a pure function.

use super::choice::{Choice, Source};
use super::survey::{Findings, Scope, describe_silence};
use super::wording::{describe_dropped, describe_obstacle, describe_warning};
use crate::planner::{Condition, Projection, Purpose, Snapshot, placements};
use protocol::api::{RecoveryRequest, RecoveryView, SurvivorView};
use raft::{GroupId, NodeId};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{BrokerState, NewPlacement, Placement};

/// The plan of a recovery.
pub struct Recovery {
    pub(super) survivors: Vec<NewPlacement>,
    pub(super) recreated: Vec<GroupId>,
    pub(super) reuses_offsets: bool,
    pub(super) report: RecoveryView,
}

impl Recovery {
    /// Returns the description of the plan with all its findings.
    pub fn report(&self) -> &RecoveryView {
        &self.report
    }
}

/// Returns the plan, or the reason why the request as a whole is refused.
pub(super) fn plan(
    scope: &Scope<'_>,
    snapshot: &Snapshot,
    request: &RecoveryRequest,
    findings: &Findings,
) -> Result<Recovery, Error> {
    let refusal = |reason| Error::new(ErrorKind::PolicyViolation, reason);
    let image = scope.image;
    let mut projection = Projection::new(image, snapshot);
    let mut survivors = Vec::new();
    let mut recreated = Vec::new();
    let mut report = RecoveryView::new(request.lost.clone());
    for placement in placements(image) {
        let group = placement.group;
        let name = image.name_of(group);
        let named = |text: String| format!("{name}: {text}");
        let Some(case) = findings.cases.get(&group) else {
            if let Some(broker) = findings.silent.get(&group) {
                let remaining = placement.replicas.iter().filter(|node| !scope.is_lost(**node));
                if remaining.count() <= placement.replicas.len() / 2 {
                    return Err(refusal(describe_silence(*broker)));
                }
                report.blocked.push(named(describe_silence(*broker)));
            }
            continue;
        };
        match case.choose() {
            Choice::Leave => {}
            Choice::Blocked(obstacle) => {
                report.blocked.push(named(describe_obstacle(case, &obstacle)));
            }
            Choice::NothingLeft if image.is_coordinator(group) && request.recreate_coordinators => {
                recreated.push(group);
                report.recreated.push(name);
            }
            Choice::NothingLeft => {
                report.lost_coordinators.extend(image.is_coordinator(group).then(|| name.clone()));
                report.nothing_left.push(name);
            }
            Choice::Continue(Source { node, end, warnings, dropped }) => {
                let replicas = place(scope, snapshot, &mut projection, placement, node);
                report.warnings.extend(warnings.iter().map(|it| named(describe_warning(node, it))));
                report.dropped.extend(dropped.iter().map(describe_dropped).map(named));
                report.survivors.push(SurvivorView {
                    name,
                    had: placement.replicas.iter().map(|node| node.0).collect(),
                    survivor: node.0,
                    replicas: replicas.iter().map(|node| node.0).collect(),
                    log_start_offset: end.log_start,
                    high_watermark: end.high_watermark,
                    end_offset: end.end,
                });
                survivors.push(NewPlacement { group, replicas });
            }
        }
    }
    let is_idle =
        survivors.is_empty() && recreated.is_empty() && report.lost_coordinators.is_empty();
    if let Some((group, _)) = scope.named.filter(|_| is_idle) {
        let healthy = || {
            format!("{} has a leader and a quorum, so it needs no recovery", image.name_of(group))
        };
        return Err(refusal(report.blocked.pop().unwrap_or_else(healthy)));
    }
    Ok(Recovery { survivors, recreated, reuses_offsets: request.reuse_offsets, report })
}

/// Returns the replicas of a group after its recovery, the survivor first.
fn place(
    Scope { image, lost, .. }: &Scope<'_>,
    snapshot: &Snapshot,
    projection: &mut Projection<'_>,
    placement: &Placement,
    survivor: NodeId,
) -> Vec<NodeId> {
    let group = placement.group;
    let remains = |node| {
        !lost.contains(&node)
            && snapshot.broker(node).condition <= Condition::Impaired
            && image.state_of(node) == BrokerState::Active
    };
    // The other brokers of the group come first, because a new replica reuses their space.
    let others = placement.candidates().into_iter().filter(|it| *it != survivor && remains(*it));
    let kept = [survivor].into_iter().chain(others).take(placement.replicas.len());
    projection.set_target(group, kept.collect());
    while projection.target(group).len() < placement.replicas.len() {
        // Fall back to a broker without space and let the move wait, because only this move records
        // the replication factor.
        let is_unused = |node: &NodeId| remains(*node) && !projection.target(group).contains(node);
        let fallback = image.brokers().map(|broker| broker.id).find(is_unused);
        let chosen = projection.choose(group, None, Purpose::Explicit, remains);
        let Some(next) = chosen.ok().or(fallback) else { break };
        projection.assign(group, None, next);
    }
    let mut replicas = projection.target(group).to_vec();
    if replicas.len().is_multiple_of(2) {
        // Keep the count odd, because an even one tolerates no more failures than one replica
        // fewer.
        replicas.pop();
    }
    replicas
}
