//! The racks of brokers, and the preferred leaders that follow from a topic's `leader.rack`.

use super::Image;
use raft::NodeId;
use storage::GroupId;

impl Image {
    /// Returns the rack of a broker, if it has one.
    pub(crate) fn rack_of(&self, node: NodeId) -> Option<&str> {
        self.broker(node)?.rack.as_deref().filter(|rack| !rack.is_empty())
    }

    /// Returns the replicas that should lead a group, best first: those in the topic's `leader.rack`, then the first one.
    pub(crate) fn preferred_leaders(
        &self,
        group: GroupId,
        replicas: &[NodeId],
    ) -> impl Iterator<Item = NodeId> {
        let rack = self.group(group).and_then(|(_, _, topic, _)| topic.settings.leader_rack());
        let in_rack =
            replicas.iter().filter(move |node| rack.is_some() && self.rack_of(**node) == rack);
        in_rack.chain(replicas.first()).copied()
    }
}
