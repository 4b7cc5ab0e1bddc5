//! The known differences between replicas: their part of the health report, and the moves that they
//! forbid.

use super::Census;
use protocol::api::{DifferenceSide, DifferingReplicas, ReplicaDifference};
use raft::{Difference, Group, GroupId, Member, NodeId, Role, Subject};
use serde::{Deserialize, Serialize};
use server_broker::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use server_core::fan_out::join_all;
use server_core::maps::CollectMap;
use server_core::metadata::{Image, METADATA_GROUP};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The name of the metadata's log in the API.
pub(crate) const METADATA_LOG: &str = "metadata";
/// The time a broker has to respond.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of logs that one broker reports.
const REPORTS_MAX: usize = 1000;
/// The maximum number of differences in the report of one log.
const REPORTED_DIFFERENCES_MAX: usize = 4;

/// Requests the differences of the logs that a broker leads.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetDifferences;

declare_call!(GetDifferences => Vec<DifferenceReport>, 196, Safe);

/// A leader's report of a log whose replicas differ.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DifferenceReport {
    group: GroupId,
    found: Vec<Difference>,
    condemned: BTreeSet<Member>,
    /// The reason why the log's move cannot finish.
    pub(crate) move_obstacle: Option<String>,
}

/// Requests the replicas that a broker's own replicas distrust, whether or not they have a leader.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetDistrusted;

pub(crate) type Distrusted = BTreeSet<(GroupId, NodeId)>;

declare_call!(GetDistrusted => Distrusted, 197, Safe);

plain_messages!(GetDifferences, GetDistrusted);

impl DifferenceReport {
    pub(crate) fn view(&self, image: &Image) -> DifferingReplicas {
        let mut view = DifferingReplicas::default();
        view.log = if self.group == METADATA_GROUP {
            METADATA_LOG.to_owned()
        } else {
            image.name_of(self.group)
        };
        view.differences = self.found.iter().map(difference_view).collect();
        view.replacing = self.condemned.iter().map(|member| member.node.0).collect();
        view
    }
}

pub(crate) fn difference_view(difference: &Difference) -> ReplicaDifference {
    let mut view = ReplicaDifference::default();
    if let Subject::Records(offsets) = &difference.subject {
        view.first_offset = Some(offsets.start);
        view.last_offset = Some(offsets.end.saturating_sub(1));
    }
    for side in &difference.sides {
        let mut side_view = DifferenceSide::default();
        side_view.brokers = side.members.iter().map(|member| member.node.0).collect();
        side_view.records = side.records;
        view.sides.push(side_view);
    }
    view
}

/// Returns the reason why a leader must neither copy nor remove a replica on the way to `voters`.
pub(crate) fn move_obstacle(group: &Group, voters: &BTreeSet<Member>) -> Option<String> {
    let differences = group.differences();
    if !differences.condemned.is_empty() && differences.is_distrusted(group.member()) {
        return Some("the source of its repair does not lead yet".to_owned());
    }
    let node = differences.endangered(voters)?.node;
    Some(format!(
        "the replica on broker {node} differs from those that would remain; see `ottla cluster \
         compare`"
    ))
}

impl Census {
    /// Returns the groups that this node leads and whose replicas differ.
    pub fn differing_groups(&self) -> Vec<Group> {
        let mut groups = self.router.node().groups();
        groups
            .retain(|it| matches!(it.role(), Role::Leading { .. }) && !it.differences().is_empty());
        groups
    }

    /// Queries every broker. One that does not respond reports nothing.
    pub(crate) async fn gather_differences(
        &self,
        image: &Image,
    ) -> BTreeMap<GroupId, DifferenceReport> {
        let replies = join_all(image.brokers().map(|it| self.query_differences(it.id))).await;
        replies.into_iter().flatten().flatten().map(|report| (report.group, report)).collect_map()
    }

    async fn query_differences(&self, broker: NodeId) -> Option<Vec<DifferenceReport>> {
        if broker == self.router.id() {
            return Some(self.local_differences());
        }
        if self.router.node().is_silent(broker) && !self.liveness.is_alive(broker) {
            return None;
        }
        let deadline = Instant::now() + QUERY_TIMEOUT;
        self.router.call_broker(broker, METADATA_GROUP, GetDifferences, deadline).await.ok()?.ok()
    }

    fn local_differences(&self) -> Vec<DifferenceReport> {
        let image = self.router.image();
        let report = |group: &Group| {
            let differences = group.differences();
            let target = image.target_members(group.id());
            DifferenceReport {
                group: group.id(),
                found: differences.found.into_iter().take(REPORTED_DIFFERENCES_MAX).collect(),
                condemned: differences.condemned,
                move_obstacle: target.and_then(|target| move_obstacle(group, &target.voters)),
            }
        };
        self.differing_groups().iter().take(REPORTS_MAX).map(report).collect()
    }

    /// Returns the replicas that any of `brokers` distrusts, or the broker that does not respond.
    pub(crate) async fn gather_distrusted(
        &self,
        brokers: &[NodeId],
        deadline: Instant,
    ) -> Result<Distrusted, NodeId> {
        let mut distrusted = self.local_distrusted();
        for broker in brokers.iter().copied().filter(|broker| *broker != self.router.id()) {
            match self.router.call_broker(broker, METADATA_GROUP, GetDistrusted, deadline).await {
                Ok(Ok(reply)) => distrusted.extend(reply),
                Ok(Err(_)) | Err(_) => return Err(broker),
            }
        }
        Ok(distrusted)
    }

    fn local_distrusted(&self) -> Distrusted {
        let mut distrusted = Distrusted::new();
        for group in self.router.node().groups() {
            let differences = group.differences();
            let members = differences.found.iter().flat_map(Difference::members);
            distrusted.extend(
                members.filter(|it| differences.is_distrusted(*it)).map(|it| (group.id(), it.node)),
            );
        }
        distrusted
    }
}

impl Serve<GetDifferences> for Census {
    async fn serve(
        &self,
        _: &Target,
        _: GetDifferences,
        _: Instant,
    ) -> Result<Vec<DifferenceReport>, NotServed> {
        Ok(self.local_differences())
    }
}

impl Serve<GetDistrusted> for Census {
    async fn serve(
        &self,
        _: &Target,
        _: GetDistrusted,
        _: Instant,
    ) -> Result<Distrusted, NotServed> {
        Ok(self.local_distrusted())
    }
}
