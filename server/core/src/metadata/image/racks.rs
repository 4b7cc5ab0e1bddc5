//! The racks of brokers, and the preferred leaders that follow from a topic's `leader.rack`.

use super::{Image, Placement};
use raft::NodeId;
use storage::GroupId;

impl Image {
    /// Returns the rack of a broker, if it has one.
    pub fn rack_of(&self, node: NodeId) -> Option<&str> {
        self.broker(node)?.rack.as_deref().filter(|rack| !rack.is_empty())
    }

    /// Returns the `leader.rack` of a partition's topic.
    pub fn leader_rack(&self, group: GroupId) -> Option<&str> {
        self.group(group).and_then(|(_, _, topic, _)| topic.settings.leader_rack())
    }

    /// Returns the replicas of a new group, beginning with the one that should win its first
    /// election.
    pub(crate) fn initial_voters(&self, placement: &Placement) -> Vec<NodeId> {
        let leader = self.preferred_leaders(placement.group, &placement.replicas).next();
        let mut voters = placement.replicas.clone();
        voters.sort_by_key(|node| Some(*node) != leader);
        voters
    }

    /// Returns the replicas that should lead a group, best first: those in the topic's
    /// `leader.rack`, then the first one.
    pub fn preferred_leaders(
        &self,
        group: GroupId,
        replicas: &[NodeId],
    ) -> impl Iterator<Item = NodeId> {
        let rack = self.leader_rack(group);
        let in_rack =
            replicas.iter().filter(move |node| rack.is_some() && self.rack_of(**node) == rack);
        in_rack.chain(replicas.first()).copied()
    }
}
