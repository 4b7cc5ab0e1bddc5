//! The status of every replica, and topic descriptions. All brokers are queried concurrently with a
//! short timeout. A broker that does not respond is reported as down, and its partitions as
//! leaderless unless another broker leads them.

use super::{Census, capacity};
use protocol::TopicName;
use protocol::api::{Advice, PartitionView, TopicView};
use raft::{Group, GroupId, NodeId, ReplicaProgress, Role};
use server_broker::liveness::{GetStatus, GroupStatus, NodeStatus};
use server_broker::routing::{NotServed, Serve, Target};
use server_core::error::Error;
use server_core::fan_out::join_all;
use server_core::metadata::{Image, METADATA_GROUP, Placement};
use server_core::tasks::{blocking, boxed};
use std::collections::{BTreeMap, BTreeSet};
use std::iter::repeat;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;
use storage::Log;
use tokio::time::Instant;

/// The timeout of a health query to a broker. It is short, so that problems are reported within two
/// seconds.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for a broker to describe the partitions that it leads.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The combined status reports of all brokers.
pub(crate) struct ClusterStatusReports {
    leaders: BTreeMap<GroupId, (NodeId, GroupStatus)>,
    pub(crate) unresponsive: Vec<NodeId>,
    pub(crate) broken: Vec<(NodeId, GroupId, String)>,
    pub(crate) lost: Vec<(NodeId, GroupId, String)>,
}

/// Explains the findings of local replicas. The component that repairs them is above the cluster.
pub(crate) trait Diagnoses: Send + Sync {
    /// Explains the damage that an attempt to heal a log has left.
    fn of_damage(&self, group: GroupId) -> Option<Advice>;

    /// Explains the [loss](Group::loss) of a replica.
    fn of_loss(&self, group: &Group) -> Option<Advice>;
}

impl Census {
    pub(crate) fn set_diagnoses(&self, diagnoses: Weak<dyn Diagnoses>) {
        self.diagnoses.get_or_init(|| diagnoses);
    }

    pub(crate) fn diagnoses(&self) -> Option<Arc<dyn Diagnoses>> {
        self.diagnoses.get()?.upgrade()
    }

    /// Returns the status of this broker and its replicas.
    async fn status(&self, groups: Option<&[GroupId]>) -> NodeStatus {
        let node = self.router.node();
        let (requested, mut broken): (Vec<Group>, Vec<_>) = match groups {
            // Every other broker sends this request twice a second, so it must not scan all groups.
            Some(groups) => {
                let open: Vec<Group> = groups.iter().filter_map(|id| node.group(*id)).collect();
                let damage = |id| node.failure(id).or_else(|| node.group(id)?.log().corruption());
                (open, groups.iter().filter_map(|id| Some((*id, damage(*id)?))).collect())
            }
            None => (node.groups(), [node.broken(), node.damaged()].concat()),
        };
        let mut lost = Vec::new();
        if let Some(diagnoses) = self.diagnoses() {
            for (group, reason) in &mut broken {
                reason.extend(
                    diagnoses.of_damage(*group).map(|advice| format!("; {}", advice.reason)),
                );
            }
            let explain = |group: &Group| Some((group.id(), diagnoses.of_loss(group)?.reason));
            lost.extend(requested.iter().filter_map(explain));
        }
        let is_leader = |group: &Group| matches!(group.role(), Role::Leading { .. });
        let leading: Vec<Group> = requested.into_iter().filter(is_leader).collect();
        // Liveness polls and pings name no other group, and must not wait for the disk.
        let has_sizes = groups.is_some() && leading.iter().any(|it| it.id() != METADATA_GROUP);
        let sizes = if has_sizes { log_sizes(&leading).await } else { Vec::new() };
        let led = leading.iter().zip(sizes.into_iter().chain(repeat(0)));
        let groups = led.map(|(group, size)| self.group_status(group, size)).collect();
        let at_ms = self.replicas.now_ms();
        let descriptors = capacity::descriptor_limit();
        NodeStatus { groups, broken, lost, at_ms, descriptors }
    }

    fn group_status(&self, group: &Group, size_bytes: u64) -> GroupStatus {
        let watermark = group.watermark();
        let followers = group.replicas().unwrap_or_default();
        let mut in_sync: Vec<NodeId> =
            followers.iter().filter(|follower| follower.in_sync).map(|f| f.member.node).collect();
        in_sync.extend((!group.is_stalled()).then_some(self.router.id()));
        in_sync.sort_unstable();
        let has_quorum = group.has_quorum();
        GroupStatus {
            group: group.id(),
            term: watermark.term.get(),
            log_start: watermark.log_start.get(),
            high_watermark: watermark.high_watermark.get(),
            in_sync,
            copied_bytes: copied_bytes(group, &followers, size_bytes),
            size_bytes,
            has_quorum,
        }
    }

    /// Queries the status of every broker.
    pub(crate) async fn gather_status(
        &self,
        image: &Image,
        groups: Option<Vec<GroupId>>,
    ) -> ClusterStatusReports {
        let timeout = if groups.is_some() { DESCRIBE_TIMEOUT } else { HEALTH_TIMEOUT };
        self.gather_status_within(image, groups, timeout).await
    }

    pub(crate) async fn gather_status_within(
        &self,
        image: &Image,
        groups: Option<Vec<GroupId>>,
        timeout: Duration,
    ) -> ClusterStatusReports {
        let deadline = Instant::now() + timeout;
        let queries = image.brokers().map(|broker| broker.id).map(|broker| {
            let request = GetStatus { groups: groups.clone() };
            async move {
                if broker == self.router.id() {
                    let mut status = pin!(self.status(request.groups.as_deref()));
                    // Keep waiting unless the disk is stalled, because measuring thousands of logs
                    // may outlast the timeout on a healthy disk.
                    loop {
                        let status = tokio::time::timeout(timeout, &mut status).await.ok();
                        if status.is_some() || self.liveness.is_stalled(broker) {
                            return (broker, status);
                        }
                    }
                }
                if self.router.node().is_silent(broker) && !self.liveness.is_alive(broker) {
                    return (broker, None);
                }
                let response =
                    self.router.call_broker(broker, METADATA_GROUP, request, deadline).await;
                (broker, response.ok().and_then(Result::ok))
            }
        });
        let mut reports = ClusterStatusReports {
            leaders: BTreeMap::new(),
            unresponsive: Vec::new(),
            broken: Vec::new(),
            lost: Vec::new(),
        };
        for (broker, status) in join_all(queries).await {
            match status {
                Some(status) => reports.add(broker, status),
                None => reports.unresponsive.push(broker),
            }
        }
        reports
    }

    /// Describes a topic with its partitions and settings. Queries the partition leaders.
    #[boxed]
    pub async fn describe(&self, name: &TopicName) -> Result<TopicView, Error> {
        let image = self.router.image();
        let topic = image.topic(name)?;
        let groups = topic.partitions.iter().map(|placement| placement.group).collect();
        let reports = self.gather_status(&image, Some(groups)).await;
        let numbered = (0..).zip(&topic.partitions);
        Ok(TopicView {
            name: name.to_string(),
            id: topic.id,
            replication_factor: topic.replication_factor(),
            partitions: numbered
                .map(|(number, placement)| reports.partition_view(number, placement))
                .collect(),
            config: self.cluster.setting_views(&image, topic),
        })
    }
}

/// The statistics of a partition that this broker leads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LedPartition {
    /// The name of the topic.
    pub topic: String,
    /// The number of the partition.
    pub partition: u32,
    /// The first offset that can be read.
    pub log_start: u64,
    /// The offset after the last committed record.
    pub high_watermark: u64,
    /// The current leader epoch, which is the Raft term.
    pub leader_epoch: u64,
    /// The number of replicas.
    pub replicas: u64,
    /// The number of in-sync replicas.
    pub in_sync: u64,
}

impl Census {
    /// Returns the partitions that this broker leads, without contacting other brokers.
    #[boxed]
    pub async fn led_partitions(&self) -> Vec<LedPartition> {
        let image = self.router.image();
        let status = self.status(None).await;
        let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
        let partition = |status: GroupStatus| {
            let (topic, number, _, placement) = image.group(status.group)?;
            Some(LedPartition {
                topic: topic.to_string(),
                partition: number.0,
                log_start: status.log_start,
                high_watermark: status.high_watermark,
                leader_epoch: status.term,
                replicas: count(placement.replicas.len()),
                in_sync: count(in_sync(placement, &status).len()),
            })
        };
        status.groups.into_iter().filter_map(partition).collect()
    }
}

impl Serve<GetStatus> for Census {
    async fn serve(
        &self,
        _: &Target,
        call: GetStatus,
        _: Instant,
    ) -> Result<NodeStatus, NotServed> {
        Ok(self.status(call.groups.as_deref()).await)
    }
}

impl Census {
    /// Returns the nodes that belong to the cluster but have not registered yet.
    pub(crate) fn unregistered_nodes(&self, image: &Image) -> Vec<NodeId> {
        let (voters, _) = self.metadata.members();
        let expected: BTreeSet<NodeId> = self
            .startup
            .initial_members
            .iter()
            .chain(&voters)
            .copied()
            .chain([self.router.id()])
            .collect();
        let removed: BTreeSet<NodeId> = image.removed().collect();
        let is_absent = |node: &NodeId| image.broker(*node).is_none() && !removed.contains(node);
        expected.into_iter().filter(is_absent).collect()
    }
}

impl ClusterStatusReports {
    /// Returns whether `broker` responded and its replica of `group` is neither stopped nor
    /// damaged.
    pub(crate) fn is_replica_healthy(&self, broker: NodeId, group: GroupId) -> bool {
        !self.unresponsive.contains(&broker)
            && !self.broken.iter().any(|(node, id, _)| (*node, *id) == (broker, group))
    }

    /// Describes the damage of a replica, and its remedy.
    pub(crate) fn damage(&self, broker: NodeId, group: GroupId) -> Option<&str> {
        let found = self.broken.iter().find(|(node, id, _)| (*node, *id) == (broker, group));
        found.map(|(_, _, description)| description.as_str())
    }

    /// Describes the entries or records that a replica has lost.
    pub(crate) fn loss(&self, broker: NodeId, group: GroupId) -> Option<&str> {
        let loss = self.lost.iter().find(|(node, id, _)| (*node, *id) == (broker, group));
        loss.map(|(_, _, description)| description.as_str())
    }

    fn add(&mut self, broker: NodeId, status: NodeStatus) {
        for group in status.groups {
            // Two brokers may both claim leadership. The one with the higher term is the leader.
            let is_newer =
                self.leaders.get(&group.group).is_none_or(|(_, other)| other.term < group.term);
            if is_newer {
                self.leaders.insert(group.group, (broker, group));
            }
        }
        let with_broker = |(group, reason)| (broker, group, reason);
        self.broken.extend(status.broken.into_iter().map(with_broker));
        self.lost.extend(status.lost.into_iter().map(with_broker));
    }

    /// Returns the leader of a group and the status that it reported.
    pub(crate) fn leader(&self, group: GroupId) -> Option<(NodeId, &GroupStatus)> {
        self.leaders.get(&group).map(|(leader, status)| (*leader, status))
    }

    /// Returns the leader of the metadata group, if it has a quorum.
    pub(crate) fn controller(&self) -> Option<u64> {
        let (leader, status) = self.leaders.get(&METADATA_GROUP)?;
        status.has_quorum.then_some(leader.0)
    }

    fn partition_view(&self, partition: u32, placement: &Placement) -> PartitionView {
        let replicas = placement.replicas.iter().map(|node| node.0).collect();
        let leader = self.leaders.get(&placement.group);
        let status = leader.map(|(_, status)| status);
        PartitionView {
            partition,
            leader: leader.filter(|(_, status)| status.has_quorum).map(|(node, _)| node.0),
            leader_epoch: status.map(|status| status.term),
            replicas,
            in_sync: status.map_or_else(Vec::new, |status| in_sync(placement, status)),
            log_start_offset: status.map(|status| status.log_start),
            high_watermark: status.map(|status| status.high_watermark),
            size_bytes: status.map(|status| status.size_bytes),
        }
    }
}

/// Returns the size in bytes of each group's log. A single blocking task reads all sizes, because
/// there may be thousands.
async fn log_sizes(groups: &[Group]) -> Vec<u64> {
    let logs: Vec<Log> = groups.iter().map(|group| group.log().clone()).collect();
    let sizes = move || logs.iter().map(|log| log.disk_bytes().unwrap_or(0)).collect();
    blocking(sizes).await.unwrap_or_default()
}

/// Estimates how many bytes of a log each follower has, assuming that all entries have the same
/// size.
fn copied_bytes(group: &Group, followers: &[ReplicaProgress], size: u64) -> Vec<(NodeId, u64)> {
    let state = group.log().state();
    let first = state.purged.map_or(0, |marker| marker.position.index.get());
    let total = state.last.map_or(0, |last| last.index.get()).saturating_sub(first).max(1);
    let bytes = |follower: &ReplicaProgress| {
        let matched =
            follower.matching.map_or(0, raft::Index::get).saturating_sub(first).min(total);
        let bytes = u128::from(size) * u128::from(matched) / u128::from(total);
        (follower.member.node, u64::try_from(bytes).unwrap_or(size))
    };
    followers.iter().map(bytes).collect()
}

/// Returns the in-sync replicas in placement order.
pub(crate) fn in_sync(placement: &Placement, status: &GroupStatus) -> Vec<u64> {
    let reported: BTreeSet<NodeId> = status.in_sync.iter().copied().collect();
    placement.replicas.iter().filter(|node| reported.contains(node)).map(|node| node.0).collect()
}
