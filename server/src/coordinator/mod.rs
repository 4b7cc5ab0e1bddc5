//! Consumer groups: who is in one, who reads which partition, how far it has come. The state machine of a
//! coordinator's Raft group, and what its leader decides.
//!
//! ```text
//!   a member's call ──► Group::beat ─┐
//!   topics, members ──► planner::due ─┼─► Command ──(replicated)──► Groups::apply ──► GroupsReader
//!   a clock ────► Sessions::due ───┘                                                  │
//!        ▲                                                                              │
//!        └─────────────────────── the leader looks again ◄──────────────────────────────┘
//! ```
//!
//! The server assigns, so that a caller needs nothing but HTTP (KIP-848's model). Members learn of a new
//! generation with their next heartbeat, stop what they are to give up, commit it, and acknowledge by
//! saying the generation; partitions that do not move are read on meanwhile.
//!
//! Members of Kafka's older clients assign by themselves: their groups are [`classic`].
//!
//! Everything here is pure: no clock, no disk, no network.

pub mod applied;
pub mod assignor;
pub mod classic;
pub mod clock;
pub mod command;
pub mod deliveries;
pub mod group;
pub mod groups;
pub mod leadership;
pub mod limits;
pub mod machine;
pub mod member;
pub mod name;
pub mod offsets;
pub mod partitions;
pub mod planner;
pub mod retention;
pub mod sessions;
pub mod starts;
pub mod subscription;
pub mod target;
pub mod visibility;

#[cfg(test)]
mod fixtures;
#[cfg(test)]
mod invariant_tests;

pub use applied::{Answer, Applied};
pub use classic::{ClassicGroup, ClassicMember, ClassicState, Rebalancer};
pub use clock::{Moment, SessionClock};
pub use command::{Command, Orphan};
pub use deliveries::{Advance, Denied, PollStart, Received, Unsettled};
pub use group::{Beat, Group, GroupState};
pub use groups::Groups;
pub use leadership::{Leadership, Reader};
pub use machine::{CoordinatorMachine, GroupsReader};
pub use member::{Delivery, Member, MemberAssignment, MemberSpec};
pub use name::{GroupName, InstanceId, MemberId};
pub use offsets::{CommitRule, Committed, Committer, OffsetCommit, Offsets};
pub use partitions::Partitions;
pub use retention::RetentionPolicy;
pub use sessions::{Due, Sessions};
pub use starts::Starts;
pub use subscription::{Subscription, TopicPattern};
pub use target::{Target, TopicShape, Topics};
pub use visibility::{Catalog, Visibility};
