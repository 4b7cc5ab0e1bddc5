//! The nodes that the upper layer has found unfit. Raft's own messages cannot show this: a leader
//! commits without its own disk, and an idle follower needs none. Safety does not depend on it.

use crate::NodeId;
use parking_lot::RwLock;
use std::collections::BTreeMap;

/// The restriction on an unfit node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unfit {
    /// It receives no leadership transfers.
    ToLead,
    /// Its disk has stalled, so its replicas are also out of sync.
    ToStore,
}

/// The unfit nodes, shared by all groups of a node. It may include that node.
#[derive(Debug, Default)]
pub(crate) struct UnfitNodes(RwLock<BTreeMap<NodeId, Unfit>>);

impl UnfitNodes {
    pub(crate) fn replace(&self, nodes: BTreeMap<NodeId, Unfit>) {
        *self.0.write() = nodes;
    }

    pub(crate) fn contains(&self, node: NodeId) -> bool {
        self.0.read().contains_key(&node)
    }

    pub(crate) fn is_stalled(&self, node: NodeId) -> bool {
        self.0.read().get(&node) == Some(&Unfit::ToStore)
    }
}
