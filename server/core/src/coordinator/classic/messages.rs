//! The requests that members of a classic group send to the [`Rebalancer`](super::Rebalancer), and
//! its responses.

use super::ClassicMember;
use serde::{Deserialize, Serialize};

/// The reason why a request is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClassicRejection {
    /// The group has no such member.
    UnknownMember,
    /// Another process has taken over this instance id.
    Fenced,
    /// The request's generation is not the current one.
    Generation,
    /// The group is rebalancing, and the member has to rejoin.
    Rebalancing,
    /// The member's protocol type differs from the group's, or it shares no protocol with the other
    /// members.
    Protocol,
    /// The session timeout is out of bounds.
    SessionTimeout,
    /// The group has reached its limit of members, or its state does not fit into the coordinator.
    Full,
}

/// A `JoinGroup` request.
#[derive(Debug, Clone)]
pub struct JoinRequest {
    /// The member id, which is empty on the first join.
    pub member_id: String,
    /// The member's settings and supported protocols.
    pub member: ClassicMember,
    /// The group's protocol type, such as `consumer`.
    pub protocol_type: String,
    /// Whether a member without an id first receives one and then joins again with it (KIP-394).
    pub needs_id: bool,
    /// Whether the client supports `skip_assignment` (KIP-814).
    pub may_skip: bool,
    /// The id to assign if the member has none.
    pub new_id: String,
}

/// The result of a `JoinGroup` request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinOutcome {
    /// The response is ready.
    Answer(JoinResponse),
    /// The member has to join again with this id.
    IdRequired(String),
    /// The member with this id waits for the rebalance; see
    /// [`Rebalancer::joined`](super::Rebalancer::joined).
    Waits(String),
}

/// A successful `JoinGroup` response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinResponse {
    /// The member's id within its group.
    pub member_id: String,
    /// The new generation.
    pub generation: i32,
    /// The selected protocol, which all members support.
    pub protocol: String,
    /// The id of the group leader, which computes the assignment.
    pub leader: String,
    /// The members with their metadata. Only the leader receives them.
    pub members: Vec<(String, Option<String>, Vec<u8>)>,
    /// Whether the leader has to keep the current assignment.
    pub skip_assignment: bool,
}

/// A `SyncGroup` request.
#[derive(Debug, Clone)]
pub struct SyncRequest {
    /// The member's id within its group.
    pub member_id: String,
    /// The instance id of a static member.
    pub instance: Option<String>,
    /// The generation that the member joined.
    pub generation: i32,
    /// The protocol type and protocol name that the member expects, if the request has them.
    pub protocol: (Option<String>, Option<String>),
    /// The assignment of each member. Only the leader sends them.
    pub assignments: Vec<(String, Vec<u8>)>,
}

/// The result of a `SyncGroup` request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SyncOutcome {
    /// The response is ready.
    Answer(SyncResponse),
    /// The member waits for the leader's assignment; see
    /// [`Rebalancer::synced`](super::Rebalancer::synced).
    Waits,
}

/// A successful `SyncGroup` response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncResponse {
    /// The group's protocol type, such as `consumer`.
    pub protocol_type: String,
    /// The selected protocol.
    pub protocol: String,
    /// The member's assignment, as the leader encoded it.
    pub assignment: Vec<u8>,
}

/// One member of a `LeaveGroup` request.
#[derive(Debug, Clone)]
pub struct LeaveRequest {
    /// The member id, which may be empty if the instance id is given.
    pub member_id: String,
    /// The instance id of a static member.
    pub instance: Option<String>,
}

/// The state of a classic group, with Kafka's names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClassicState {
    /// The group has no members.
    Empty,
    /// A rebalance has begun and waits for the members to join.
    PreparingRebalance,
    /// The group waits for the leader's assignment.
    CompletingRebalance,
    /// The assignment of the current generation is complete.
    Stable,
}
