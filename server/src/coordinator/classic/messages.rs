//! The requests that members of a classic group send to the [`Rebalancer`](super::Rebalancer), and its responses.

use super::ClassicMember;
use serde::{Deserialize, Serialize};

/// The protocols of a member with their metadata, the one that it likes best first.
pub type Protocols = Vec<(String, Vec<u8>)>;

/// Why a request is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refused {
    /// The group has no such member.
    UnknownMember,
    /// Another process has the name of this static member.
    Fenced,
    /// The member says another generation than the present one.
    Generation,
    /// The group rebalances: join anew.
    Rebalancing,
    /// The member does something else than the others, or knows no protocol that all know.
    Protocol,
    /// The session timeout is out of bounds.
    SessionTimeout,
    /// The group has reached its limit of members, or its state does not fit into the coordinator.
    Full,
}

/// A member that joins, or joins anew.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "two features of the protocol, each by itself")]
pub struct JoinRequest {
    /// Its id; empty if it has none yet.
    pub member_id: String,
    /// What it is, with the protocols that it knows.
    pub member: ClassicMember,
    /// What the group does.
    pub protocol_type: String,
    /// Whether a member without an id is told one first, and joins with that (KIP-394).
    pub needs_id: bool,
    /// Whether it can be told that it leads and need not assign (KIP-814).
    pub may_skip: bool,
    /// The id that it gets if it needs one.
    pub new_id: String,
}

/// How far a join has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Joining {
    /// It is answered.
    Answer(JoinAnswer),
    /// It is to join again with this id.
    IdRequired(String),
    /// It waits, as this member: see [`Rebalancer::joined`](super::Rebalancer::joined).
    Waits(String),
}

/// What a member is told that has joined.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinAnswer {
    /// The member's id within its group.
    pub member_id: String,
    /// The generation that begins.
    pub generation: i32,
    /// The protocol that all know.
    pub protocol: String,
    /// The member that assigns.
    pub leader: String,
    /// To the leader: the members with their metadata.
    pub members: Vec<(String, Option<String>, Vec<u8>)>,
    /// To the leader: whether the assignments that there are stay.
    pub skip_assignment: bool,
}

/// A member that asks for its assignment.
#[derive(Debug, Clone)]
pub struct SyncRequest {
    /// The member's id within its group.
    pub member_id: String,
    /// Its static name.
    pub instance: Option<String>,
    /// The generation that it joined.
    pub generation: i32,
    /// What it takes the group to do, and how, if it says so.
    pub protocol: (Option<String>, Option<String>),
    /// From the leader: what each member gets.
    pub assignments: Vec<(String, Vec<u8>)>,
}

/// How far a sync has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Syncing {
    /// It is answered.
    Answer(SyncAnswer),
    /// It waits for the leader of the group: see [`Rebalancer::synced`](super::Rebalancer::synced).
    Waits,
}

/// What a member is told to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncAnswer {
    /// What the group does.
    pub protocol_type: String,
    /// How it shares its work.
    pub protocol: String,
    /// The bytes that the leader meant for it.
    pub assignment: Vec<u8>,
}

/// A member that leaves, by its id or its static name.
#[derive(Debug, Clone)]
pub struct LeaveRequest {
    /// Its id; may be empty if it has a static name.
    pub member_id: String,
    /// Its static name.
    pub instance: Option<String>,
}

/// How far a group is, as Kafka calls it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClassicState {
    /// It has no members.
    Empty,
    /// A rebalance has begun and waits for the members to join.
    PreparingRebalance,
    /// The leader assigns.
    CompletingRebalance,
    /// Every member knows what it is to do.
    Stable,
}
