//! Cluster metadata: the brokers, the topics and their replica placement, as the state machine of
//! Raft group 0.
//!
//! ```text
//!   Command ──(replicated in group 0)──► Image::apply ──► Arc<Image> in a watch ──► readers, lock-free
//!                                                               │
//!   placement ── replica assignment for new partitions          └─► reconcile ── which groups this node
//!   image/moves ── replica reassignment                                          opens, removes or retunes
//!   settings ── topic settings
//!   access ── users, tokens, ACLs and quotas
//!   queue ── the definitions of queues
//!   tier_location ── who owns the tier location, and which topics were deleted
//!   fork, salvage ── recoveries, the counters that they skip, and damaged logs
//!   apply_limits ── the constants that all replicas must share
//!   level ── the feature level of the cluster
//!   identity ── the node and cluster that a data directory belongs to
//! ```
//!
//! Every module here except `identity` is pure: it uses no clock, disk or network.

pub mod access;
mod apply_limits;
pub mod command;
pub mod fork;
pub mod identity;
pub mod image;
pub mod level;
pub mod machine;
pub mod origin;
pub mod placement;
pub mod queue;
pub mod reconcile;
pub mod registration;
pub mod salvage;
pub mod settings;
mod size;
pub mod tier_location;

pub use access::{AccessTable, User, UserChange};
pub use apply_limits::IMAGE_BYTES_MAX;
pub use command::{Command, MoveCause, NewPlacement, Refusal};
pub use identity::Identity;
pub use image::{Image, Move, Placement, Topic};
pub use level::Software;
pub use machine::MetadataMachine;
pub use origin::{Epochs, Origin, OriginChange};
pub use queue::{Cursor, Queue, QueueTopic};
pub use registration::{BrokerState, Listeners, Registration};
pub use settings::Settings;

use storage::GroupId;

/// The supported replication factors. They are odd, because an even count tolerates no additional
/// failure.
pub const REPLICATION_FACTORS: &[u32] = &[1, 3, 5];
/// The Raft group that replicates the cluster metadata.
pub const METADATA_GROUP: GroupId = GroupId::ZERO;

#[cfg(test)]
mod fixtures;
