//! The identity of a replica within its group. Identities are never reused: a replica created on a
//! node that hosted the group before is a different member.
//!
//! An empty replica reads the log from the start, including every membership that the group ever
//! had, before it knows which one is current. If it had the identity of an earlier voter, it could
//! form a quorum of an old membership and elect a second leader. Each group therefore numbers its
//! successive replicas on each node.

use crate::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The number of low bits in an openraft node id that hold the node id.
const NODE_BITS: u32 = 32;

/// One replica of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Member {
    /// The node that hosts the replica.
    pub node: NodeId,
    /// The replica's generation on its node: 0 for the group's initial members, and a new number
    /// for each replica added later.
    pub incarnation: u32,
}

impl Member {
    /// Returns the identity of an initial member of a group on `node`.
    pub const fn initial(node: NodeId) -> Self {
        Self { node, incarnation: 0 }
    }

    /// Returns the identity of the next replica on the same node.
    #[must_use]
    pub fn successor(self) -> Self {
        Self { incarnation: self.incarnation.saturating_add(1), ..self }
    }

    /// Returns the id that identifies this replica to openraft.
    pub(crate) fn raft_id(self) -> u64 {
        debug_assert!(self.node <= NodeId::MAX, "node ids have 32 bits");
        u64::from(self.incarnation) << NODE_BITS | self.node.0
    }

    /// Returns the replica with the given openraft id.
    pub(crate) fn from_raft_id(raft_id: u64) -> Self {
        let incarnation = u32::try_from(raft_id >> NODE_BITS).expect("the upper half fits in u32");
        Self { node: NodeId(raft_id & NodeId::MAX.0), incarnation }
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.incarnation {
            0 => write!(f, "node {}", self.node),
            incarnation => write!(f, "node {} (replica {incarnation})", self.node),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn member_round_trips_through_its_raft_id(node in 1..=NodeId::MAX.0, incarnation: u32) {
            let member = Member { node: NodeId(node), incarnation };
            prop_assert_eq!(Member::from_raft_id(member.raft_id()), member);
            prop_assert_eq!(Member::initial(member.node).raft_id(), node);
        }
    }
}
