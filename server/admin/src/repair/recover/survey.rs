//! Gathers the facts about every group that may need a recovery.

use super::choice::{Case, Replica};
use crate::census::ClusterStatusReports;
use crate::planner::placements;
use crate::repair::Repairs;
use raft::{GroupId, NodeId};
use server_core::error::{Error, ErrorKind};
use server_core::fan_out::join_all;
use server_core::metadata::{Image, Placement};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The timeout for a broker to report its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a group with enough replicas gets to elect a leader, and the polling interval.
const ELECTION_WAIT: Duration = Duration::from_secs(10);
const ELECTION_INTERVAL: Duration = Duration::from_millis(250);

/// The groups that a recovery considers.
pub(super) struct Scope<'a> {
    pub(super) image: &'a Image,
    pub(super) lost: &'a [NodeId],
    /// The only group to recover, with its source.
    pub(super) named: Option<(GroupId, NodeId)>,
}

impl Scope<'_> {
    pub(super) fn is_lost(&self, node: NodeId) -> bool {
        self.lost.contains(&node) || self.image.broker(node).is_none()
    }

    fn hosts(&self, group: GroupId) -> Vec<NodeId> {
        let mut hosts = self.image.placement(group).map_or_default(Placement::candidates);
        hosts.retain(|node| !self.is_lost(*node));
        hosts
    }

    fn has_healthy_majority(&self, placement: &Placement, status: &ClusterStatusReports) -> bool {
        let is_healthy = |node: &&NodeId| {
            !self.is_lost(**node) && status.is_replica_healthy(**node, placement.group)
        };
        placement.replicas.iter().filter(is_healthy).count() > placement.replicas.len() / 2
    }

    /// Returns the groups that lack a leader or a healthy majority.
    fn troubled(&self, status: &ClusterStatusReports) -> Vec<&Placement> {
        placements(self.image)
            .filter(|placement| self.named.is_none_or(|(group, _)| group == placement.group))
            .filter(|placement| {
                !has_leader(status, placement.group)
                    || !self.has_healthy_majority(placement, status)
            })
            .collect()
    }
}

fn has_leader(status: &ClusterStatusReports, group: GroupId) -> bool {
    status.leader(group).is_some_and(|(_, group)| group.has_quorum)
}

/// The groups that may need a recovery.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) cases: BTreeMap<GroupId, Case>,
    /// The groups with a broker that does not respond. Its log may be the most complete one, and a
    /// recovery without it would discard that log.
    pub(super) silent: BTreeMap<GroupId, NodeId>,
}

/// One round of inspections.
struct Pass<'a> {
    scope: &'a Scope<'a>,
    status: &'a ClusterStatusReports,
    is_selected: fn(&Case) -> bool,
    verify_until: Instant,
    deadline: Instant,
}

pub(super) fn describe_silence(broker: NodeId) -> String {
    format!(
        "broker {broker} has replicas to recover but does not respond; start it, or add it to the lost brokers"
    )
}

impl Repairs {
    pub(super) async fn survey_groups(
        &self,
        scope: &Scope<'_>,
        deadline: Instant,
    ) -> Result<Findings, Error> {
        let image = scope.image;
        let remaining = || deadline.saturating_duration_since(Instant::now());
        let elected_by = Instant::now() + ELECTION_WAIT.min(remaining() / 3);
        let status = loop {
            let status = self.census.gather_status_within(image, None, STATUS_TIMEOUT).await;
            let may_elect = |it: &&Placement| scope.has_healthy_majority(it, &status);
            if Instant::now() >= elected_by || !scope.troubled(&status).iter().any(may_elect) {
                break status;
            }
            sleep(ELECTION_INTERVAL).await;
        };
        let mut findings = Findings::default();
        for placement in scope.troubled(&status) {
            let case = Case {
                name: image.name_of(placement.group),
                is_coordinator: image.is_coordinator(placement.group),
                voters: placement.replicas.len(),
                has_leader: has_leader(&status, placement.group),
                named: scope.named.map(|(_, source)| source),
                replicas: Vec::new(),
            };
            findings.cases.insert(placement.group, case);
        }
        // The first pass verifies no log. It shows which groups need the slow second pass.
        let pass = |is_selected, verify_until| Pass {
            scope,
            status: &status,
            is_selected,
            verify_until,
            deadline,
        };
        self.inspect_cases(&mut findings, pass(|_| true, Instant::now())).await;
        let second = pass(Case::needs_verification, Instant::now() + remaining() / 2);
        self.inspect_cases(&mut findings, second).await;

        let hosts: BTreeSet<NodeId> =
            findings.cases.keys().flat_map(|it| scope.hosts(*it)).collect();
        let distrusted = self.census.gather_distrusted(&Vec::from_iter(hosts), deadline).await;
        let distrusted = distrusted
            .map_err(|broker| Error::new(ErrorKind::PolicyViolation, describe_silence(broker)))?;
        // Replicas may have healed while the logs were read.
        let status = self.census.gather_status_within(image, None, STATUS_TIMEOUT).await;
        for (group, case) in &mut findings.cases {
            case.has_leader = has_leader(&status, *group);
            for replica in &mut case.replicas {
                replica.is_distrusted = distrusted.contains(&(*group, replica.node));
            }
        }
        Ok(findings)
    }

    /// Replaces the replicas of the selected cases by fresh inspections.
    async fn inspect_cases(&self, findings: &mut Findings, pass: Pass<'_>) {
        let Pass { scope, status, is_selected, verify_until, deadline } = pass;
        let mut hosted = BTreeMap::<NodeId, Vec<GroupId>>::new();
        for (group, case) in findings.cases.iter_mut().filter(|(_, case)| is_selected(case)) {
            case.replicas.clear();
            scope
                .hosts(*group)
                .into_iter()
                .for_each(|node| hosted.entry(node).or_default().push(*group));
        }
        let replies = join_all(hosted.iter().map(|(node, groups)| async move {
            let inspection =
                self.inspect((*node, groups), scope.image.revision(), verify_until, deadline);
            if status.unresponsive.contains(node) { None } else { inspection.await }
        }));
        for ((&node, groups), reply) in hosted.iter().zip(replies.await) {
            if reply.is_none() {
                findings.silent.extend(groups.iter().map(|group| (*group, node)));
            }
            for found in reply.into_iter().flatten() {
                let group = found.end.group;
                let Some(case) = findings.cases.get_mut(&group) else { continue };
                let is_joining = scope
                    .image
                    .placement(group)
                    .is_some_and(|placement| placement.joining.contains(&node));
                let abstains = !case.has_leader
                    && status.loss(node, group).is_some()
                    && matches!(self.diagnose_on(node, group).await, Ok(Ok(it)) if it.0.standing.is_some_and(|it| !it.votes));
                case.replicas.push(Replica {
                    node,
                    is_joining,
                    abstains,
                    is_distrusted: false,
                    found,
                });
            }
        }
        findings.cases.retain(|group, _| !findings.silent.contains_key(group));
    }
}
