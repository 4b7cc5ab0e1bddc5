//! Classic groups: those of Kafka's clients before KIP-848. Members agree among themselves who reads what; the
//! coordinator only says who is in, picks the protocol that all know, and passes their bytes on.
//!
//! ```text
//!              join                 all have joined, or time is up          the leader's assignments are stored
//!   Empty ─────────────► Joining ───────────────────────────────► Syncing ───────────────────────────────► Stable
//!     ▲                     ▲                                        │                                        │
//!     │                     └────────────────────────────────────────┴── join, leave, silence, other wishes ──┤
//!     └───────────────────────────────── the last one leaves ─────────────────────────────────────────────────┘
//! ```
//!
//! What is replicated is the group as it was last stable or empty. So a coordinator's death moves no partition and loses
//! no commit: the next one goes on with the same members in the same generation. A rebalance that was under way begins
//! anew.
//!
//! - [`ClassicGroup`]: what is replicated;
//! - [`Rebalancer`]: the group as the coordinator's leader has it, a state machine without a clock of its own.

mod consumer;
mod messages;
mod rebalancer;
#[cfg(test)]
mod tests;

pub use messages::{
    ClassicState, JoinAnswer, JoinRequest, Joining, LeaveRequest, Protocols, Refused, SyncAnswer,
    SyncRequest, Syncing,
};
pub use rebalancer::Rebalancer;

use super::name::GroupName;
use super::partitions::LENGTH_BYTES_MAX;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The protocol type of consumers, whose metadata and assignments the coordinator can read.
pub const CONSUMER: &str = "consumer";

/// What a member takes beside its texts and bytes: numbers and lengths.
const MEMBER_BYTES_MAX: usize = 96;
/// What a group takes beside its members.
const GROUP_BYTES_MAX: usize = 64;

/// A classic group as it is replicated.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassicGroup {
    /// Grows with each rebalance.
    pub generation: i32,
    /// What the members do together: `consumer`, `connect`, or any other text.
    pub protocol_type: String,
    /// How they share their work.
    pub protocol: String,
    /// The member that assigns.
    pub leader: String,
    /// The members, by id.
    pub members: BTreeMap<String, ClassicMember>,
    /// When the last member went, in milliseconds since 1970.
    pub emptied_at_ms: Option<i64>,
}

/// A member of a classic group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassicMember {
    /// The name of a static member.
    pub instance: Option<String>,
    /// What the client calls itself.
    pub client_id: String,
    /// Where it connected from.
    pub client_host: String,
    /// How long it may be silent, in milliseconds.
    pub session_timeout_ms: u32,
    /// How long it may take to join anew, in milliseconds.
    pub rebalance_timeout_ms: u32,
    /// The protocols that it knows, the one that it likes best first, each with bytes for the leader.
    pub protocols: Vec<(String, Vec<u8>)>,
    /// What the leader gave it.
    pub assignment: Vec<u8>,
}

impl ClassicMember {
    /// What it told the leader in the group's protocol.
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
            + MEMBER_BYTES_MAX
    }
}

impl ClassicGroup {
    /// The most bytes it takes encoded.
    pub(super) fn encoded_bytes_max(&self) -> usize {
        let member =
            |(id, member): (&String, &ClassicMember)| id.len() + member.encoded_bytes_max();
        let members: usize = self.members.iter().map(member).sum();
        members
            + self.protocol_type.len()
            + self.protocol.len()
            + self.leader.len()
            + GROUP_BYTES_MAX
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
