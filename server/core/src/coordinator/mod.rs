//! Consumer groups: membership, partition assignment and committed offsets. This module contains
//! the state machine of a coordinator's Raft group and the decision logic of its leader.
//!
//! ```text
//!   member request ───► Group::beat ───┐
//!   topics, members ──► planner::due ──┼─► Command ──(replicated)──► Groups::apply ──► GroupsReader
//!   clock ────────────► Sessions::due ─┘                                                    │
//!     ▲                                                                                     │
//!     └────────────────────────── the leader checks again ◄─────────────────────────────────┘
//! ```
//!
//! The server computes the assignment, as in KIP-848, so a client needs only HTTP. A member learns
//! of a new generation from its next heartbeat, stops consuming the revoked partitions, commits
//! their offsets, and acknowledges by sending that generation. It keeps consuming the partitions
//! that do not move.
//!
//! Older Kafka clients compute the assignment themselves; see [`classic`].
//!
//! A coordinator also holds a share of the [`transactions`], and the [`pending`] offsets that they
//! commit.
//!
//! The module is pure: it reads no clock and performs no disk or network I/O.

pub mod applied;
mod apply_limits;
pub mod assignor;
pub mod classic;
pub mod clock;
pub mod command;
pub mod deliveries;
pub mod fencing;
pub mod group;
pub mod groups;
pub mod leadership;
pub mod limits;
pub mod machine;
pub mod member;
pub mod name;
pub mod offsets;
pub mod partitions;
pub mod pending;
pub mod planner;
pub mod readers;
pub mod resets;
pub mod retention;
pub mod sessions;
pub mod share;
pub mod starts;
pub mod subscription;
pub mod target;
pub mod transactions;
pub mod visibility;

#[cfg(test)]
mod fixtures;
#[cfg(test)]
mod invariant_tests;
#[cfg(test)]
mod pending_tests;

pub use applied::{Applied, ApplyResult};
pub use classic::{ClassicGroup, ClassicMember, ClassicState, Rebalancer};
pub use clock::{Moment, SessionClock};
pub use command::{Command, Orphan};
pub use deliveries::{Advance, DeliveryStanding, Denied, PollStart, Received, Unsettled};
pub use group::{Group, GroupState, HeartbeatOutcome};
pub use groups::Groups;
pub use leadership::{Leadership, MemberReader, ORPHANS_MAX};
pub use machine::{CoordinatorMachine, GroupsReader, TransactionsReader};
pub use member::{Delivery, Member, MemberAssignment, MemberSpec};
pub use name::{GroupName, InstanceId, MemberId};
pub use offsets::{CommitRule, Committed, Committer, OffsetCommit, Offsets};
pub use partitions::Partitions;
pub use pending::PendingCommit;
pub use sessions::{Due, Sessions};
pub use starts::Starts;
pub use subscription::{Subscription, TopicPattern};
pub use target::{Target, TopicShape, Topics};
pub use visibility::{Catalog, Visibility};
