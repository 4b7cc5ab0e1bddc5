//! The identifier of a node.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The id of a node in the cluster, starting at 1.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct NodeId(pub u64);

impl NodeId {
    /// The wildcard id for connecting to a node whose id is not known yet. No node has this id.
    pub const WHOEVER: Self = Self(0);
    /// The highest valid node id, since replica ids store it in 32 bits.
    pub const MAX: Self = Self(0xffff_ffff);
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
