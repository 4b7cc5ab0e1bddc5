//! Gathers the facts about every group that may need a recovery.

use super::choice::{Case, Replica};
use super::inspect::Inspector;
use crate::cluster::Cluster;
use crate::cluster::status::ClusterStatusReports;
use crate::planner::placements;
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
        let mut hosts = self.image.placement(group).map(Placement::candidates).unwrap_or_default();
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
            .filter(|it| self.named.is_none_or(|(group, _)| group == it.group))
            .filter(|it| !has_leader(status, it.group) || !self.has_healthy_majority(it, status))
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

pub(super) fn describe_silence(broker: NodeId) -> String {
    format!(
        "broker {broker} has replicas to recover but does not respond; start it, or add it to the lost brokers"
    )
}

impl Cluster {
    pub(super) async fn survey_groups(
        &self,
        scope: &Scope<'_>,
        deadline: Instant,
    ) -> Result<Findings, Error> {
        let image = scope.image;
        let remaining = || deadline.saturating_duration_since(Instant::now());
        let elected_by = Instant::now() + ELECTION_WAIT.min(remaining() / 3);
        let status = loop {
            let status = self.gather_status_within(image, None, STATUS_TIMEOUT).await;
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
        let inspector = Inspector { cluster: self, image, status: &status, deadline };
        // The first pass verifies no log. It shows which groups need the slow second pass.
        findings.inspect(scope, &inspector, |_| true, Instant::now()).await;
        let verify_until = Instant::now() + remaining() / 2;
        findings.inspect(scope, &inspector, Case::needs_verification, verify_until).await;

        let hosts: BTreeSet<NodeId> =
            findings.cases.keys().flat_map(|it| scope.hosts(*it)).collect();
        let distrusted = self.gather_distrusted(&Vec::from_iter(hosts), deadline).await;
        let distrusted = distrusted
            .map_err(|broker| Error::new(ErrorKind::PolicyViolation, describe_silence(broker)))?;
        // Replicas may have healed while the logs were read.
        let status = self.gather_status_within(image, None, STATUS_TIMEOUT).await;
        for (group, case) in &mut findings.cases {
            case.has_leader = has_leader(&status, *group);
            for replica in &mut case.replicas {
                replica.is_distrusted = distrusted.contains(&(*group, replica.node));
            }
        }
        Ok(findings)
    }
}

impl Findings {
    /// Replaces the replicas of the selected cases by fresh inspections.
    async fn inspect(
        &mut self,
        scope: &Scope<'_>,
        inspector: &Inspector<'_>,
        is_selected: fn(&Case) -> bool,
        verify_until: Instant,
    ) {
        let mut hosted = BTreeMap::<NodeId, Vec<GroupId>>::new();
        for (group, case) in self.cases.iter_mut().filter(|(_, case)| is_selected(case)) {
            case.replicas.clear();
            for node in scope.hosts(*group) {
                hosted.entry(node).or_default().push(*group);
            }
        }
        let queries =
            hosted.iter().map(|(node, groups)| inspector.inspect(*node, groups, verify_until));
        let replies = join_all(queries).await;
        for ((node, groups), reply) in hosted.into_iter().zip(replies) {
            if reply.is_none() {
                self.silent.extend(groups.into_iter().map(|group| (group, node)));
            }
            for found in reply.into_iter().flatten() {
                let group = found.end.group;
                let is_joining =
                    scope.image.placement(group).is_some_and(|it| it.joining.contains(&node));
                if let Some(case) = self.cases.get_mut(&group) {
                    case.replicas.push(Replica { node, is_joining, is_distrusted: false, found });
                }
            }
        }
        self.cases.retain(|group, _| !self.silent.contains_key(group));
    }
}
