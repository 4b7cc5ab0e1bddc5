//! The in-sync replicas of partitions, for requests that must be fast, such as Kafka's `Metadata`.
//!
//! Only a partition's leader knows which followers are in sync, so each leader is queried once per
//! request. If it does not respond in time, the result is its last report without the brokers that
//! are down.

use super::Cluster;
use crate::routing::{Call, Leaders, NotServed, RetrySafety, Serve, Target, plain_messages};
use parking_lot::Mutex;
use raft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use server_core::fan_out::join_all;
use server_core::metadata::{METADATA_GROUP, Placement};
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a request waits for the reports of other brokers.
const REPORT_TIMEOUT: Duration = Duration::from_millis(200);

/// Brokers by the Raft group of a partition.
type BrokersByGroup = BTreeMap<GroupId, Vec<NodeId>>;

/// Requests the in-sync replicas of those of `groups` that the broker leads.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetInSync {
    groups: Vec<GroupId>,
}

impl Call for GetInSync {
    type Reply = BrokersByGroup;
    const KIND: u8 = 30;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }

    fn is_cancellable(&self) -> bool {
        true
    }
}

plain_messages!(GetInSync, BrokersByGroup);

/// The replicas that were out of sync in the last report. It has at most one entry per partition of
/// the cluster.
#[derive(Debug, Default)]
pub(crate) struct LaggingReplicas(Mutex<BrokersByGroup>);

impl Cluster {
    /// Returns the in-sync replicas of each partition that has a leader in `leaders`, in the order
    /// of its placement.
    #[boxed]
    pub async fn in_sync_replicas(
        &self,
        placements: &[&Placement],
        leaders: &Leaders,
    ) -> BTreeMap<GroupId, Vec<NodeId>> {
        let mut by_leader: BTreeMap<NodeId, Vec<GroupId>> = BTreeMap::new();
        for (group, (leader, _)) in leaders {
            by_leader.entry(*leader).or_default().push(*group);
        }
        let reports =
            by_leader.into_iter().map(|(leader, groups)| self.query_in_sync(leader, groups));
        let reported: BrokersByGroup =
            join_all(reports).await.into_iter().flatten().flatten().collect();

        let image = self.router.image();
        let mut lagging = self.lagging.0.lock();
        lagging.retain(|group, _| image.placement(*group).is_some());
        let mut in_sync = BrokersByGroup::new();
        for Placement { group, replicas, .. } in placements {
            let Some((leader, _)) = leaders.get(group) else { continue };
            let is_in_sync = |node: &NodeId| {
                if let Some(reported) = reported.get(group) {
                    return reported.contains(node);
                }
                let lagged = lagging.get(group).is_some_and(|nodes| nodes.contains(node));
                !self.liveness.is_stalled(*node)
                    && (node == leader || (!lagged && self.liveness.is_alive(*node)))
            };
            let (synced, behind): (Vec<_>, Vec<_>) = replicas.iter().copied().partition(is_in_sync);
            if behind.is_empty() {
                lagging.remove(group);
            } else if reported.contains_key(group) {
                lagging.insert(*group, behind);
            }
            in_sync.insert(*group, synced);
        }
        in_sync
    }

    /// Queries a leader. Returns `None` if it does not respond in time.
    async fn query_in_sync(&self, leader: NodeId, groups: Vec<GroupId>) -> Option<BrokersByGroup> {
        if leader == self.router.id() {
            return Some(self.local_in_sync(&groups));
        }
        if self.router.node().is_silent(leader) {
            return None;
        }
        let deadline = Instant::now() + REPORT_TIMEOUT;
        let call = GetInSync { groups };
        self.router.call_broker(leader, METADATA_GROUP, call, deadline).await.ok()?.ok()
    }

    /// Returns the in-sync replicas of those of `groups` that this broker leads.
    fn local_in_sync(&self, groups: &[GroupId]) -> BrokersByGroup {
        let group_in_sync = |id: &GroupId| {
            let group = self.router.node().group(*id)?;
            let followers = group.replicas()?;
            // The leader of a new partition has no report from its followers yet, but they cannot
            // lack a record. Kafka also lists all live replicas as soon as a partition is created.
            let is_empty = group.watermark().high_watermark.get() == 0;
            let in_sync = followers.iter().filter(|follower| {
                follower.in_sync
                    || (is_empty && follower.voter && self.liveness.is_alive(follower.member.node))
            });
            let nodes = in_sync.map(|follower| follower.member.node).chain([self.router.id()]);
            Some((*id, nodes.filter(|node| !self.liveness.is_stalled(*node)).collect()))
        };
        groups.iter().filter_map(group_in_sync).collect()
    }
}

impl Serve<GetInSync> for Cluster {
    async fn serve(
        &self,
        _: &Target,
        call: GetInSync,
        _: Instant,
    ) -> Result<BrokersByGroup, NotServed> {
        Ok(self.local_in_sync(&call.groups))
    }
}
