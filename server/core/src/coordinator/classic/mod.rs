//! Classic groups: the group protocol that Kafka clients use before KIP-848. The members compute
//! the assignment themselves. The coordinator only tracks membership, selects a protocol that all
//! members support, and relays their opaque metadata and assignments.
//!
//! ```text
//!              join                 all joined, or rebalance timeout        the leader's assignments are stored
//!   Empty ─────────────► Joining ───────────────────────────────► Syncing ───────────────────────────────► Stable
//!     ▲                     ▲                                        │                                        │
//!     │                     └────────────────────────────────────────┴── join, leave, timeout, new metadata ──┤
//!     └──────────────────────────────── the last member leaves ───────────────────────────────────────────────┘
//! ```
//!
//! Only the last stable or empty state of a group is replicated. A coordinator failover therefore
//! moves no partitions and loses no commits: the new coordinator continues with the same members in
//! the same generation. A rebalance that was in progress restarts.
//!
//! - [`ClassicGroup`]: the replicated state.
//! - [`Rebalancer`]: the in-memory state machine on the coordinator's leader. The caller supplies
//!   the time.

mod consumer;
mod messages;
mod protocol_bytes;
mod rebalancer;
#[cfg(test)]
mod tests;

pub use messages::{
    ClassicRejection, ClassicState, JoinOutcome, JoinRequest, JoinResponse, LeaveRequest,
    SyncOutcome, SyncRequest, SyncResponse,
};
pub use rebalancer::Rebalancer;

use super::apply_limits::{CLASSIC_GROUP_BYTES_MAX, CLASSIC_MEMBER_BYTES_MAX, LENGTH_BYTES_MAX};
use super::name::GroupName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The protocol type of consumers, whose metadata and assignments the coordinator can read.
pub const CONSUMER: &str = "consumer";

/// The replicated state of a classic group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassicGroup {
    /// The generation, which each rebalance increments.
    pub generation: i32,
    /// The protocol type: `consumer`, `connect`, or any other string.
    pub protocol_type: String,
    /// The selected protocol, such as the name of an assignor.
    pub protocol: String,
    /// The id of the group leader, which computes the assignment.
    pub leader: String,
    /// The members, by id.
    pub members: BTreeMap<String, ClassicMember>,
    /// The time at which the last member left, in milliseconds since the Unix epoch.
    pub emptied_at_ms: Option<i64>,
}

/// A member of a classic group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassicMember {
    /// The instance id of a static member.
    pub instance: Option<String>,
    /// The client id from the member's requests.
    pub client_id: String,
    /// The host that the member connected from.
    pub client_host: String,
    /// The session timeout in milliseconds.
    pub session_timeout_ms: u32,
    /// The time allowed for rejoining during a rebalance, in milliseconds.
    pub rebalance_timeout_ms: u32,
    /// The supported protocols in order of preference, each with its metadata for the group leader.
    #[serde(with = "protocol_bytes")]
    pub protocols: Vec<(String, Vec<u8>)>,
    /// The member's assignment, as the group leader encoded it.
    #[serde(with = "serde_bytes")]
    pub assignment: Vec<u8>,
}

impl ClassicMember {
    /// Returns the member's metadata for `protocol`, or an empty slice if the member does not
    /// support it.
    pub fn metadata(&self, protocol: &str) -> &[u8] {
        self.protocols.iter().find(|(name, _)| name == protocol).map_or(&[], |(_, bytes)| bytes)
    }

    fn encoded_bytes_max(&self) -> usize {
        let protocols = self.protocols.iter().map(|(name, bytes)| name.len() + bytes.len());
        let protocols: usize = protocols.map(|bytes| bytes + 2 * LENGTH_BYTES_MAX).sum();
        self.instance.as_ref().map_or(0, String::len)
            + self.client_id.len()
            + self.client_host.len()
            + self.assignment.len()
            + protocols
            + CLASSIC_MEMBER_BYTES_MAX
    }
}

impl ClassicGroup {
    /// Returns an upper bound on the group's encoded size in bytes.
    pub(super) fn encoded_bytes_max(&self) -> usize {
        let member =
            |(id, member): (&String, &ClassicMember)| id.len() + member.encoded_bytes_max();
        let members: usize = self.members.iter().map(member).sum();
        members
            + self.protocol_type.len()
            + self.protocol.len()
            + self.leader.len()
            + CLASSIC_GROUP_BYTES_MAX
    }
}

/// A group's new state, to be replicated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ToStore {
    /// The group whose state is stored.
    pub group: GroupName,
    /// The state of the group to replicate.
    pub classic: ClassicGroup,
}
