//! Which brokers and topics exist, and where they live: the state machine of group 0.
//!
//! ```text
//!   Command ──(replicated in group 0)──► Image::apply ──► Arc<Image> in a watch ──► readers, lock-free
//!                                                               │
//!   placement ── which replicas a new partition gets            └─► reconcile ── which groups to open,
//!   image/moves ── where replicas are to be instead                                   remove, re-tune here
//!   settings ── what can be set on a topic
//!   access ── users, and what is allowed to whom
//!   level ── what all nodes of the cluster understand
//!   identity ── which node and cluster a data directory belongs to
//! ```
//!
//! Everything here but the identity is pure: no clock, no disk, no network.

pub mod access;
pub mod command;
pub mod identity;
pub mod image;
pub mod level;
pub mod machine;
pub mod origin;
pub mod placement;
pub mod reconcile;
pub mod registration;
pub mod settings;
mod size;

pub use access::{AccessTable, User, UserChange};
pub use command::{Command, MoveCause, NewPlacement, Refusal};
pub use identity::Identity;
pub use image::{Image, Move, Placement, Topic};
pub use level::Software;
pub use machine::MetadataMachine;
pub use origin::{Epochs, Origin, OriginChange};
pub use registration::{BrokerState, Listeners, Registration};
pub use settings::Settings;
pub use size::IMAGE_BYTES_MAX;

use storage::GroupId;

/// The group whose log is the cluster's metadata.
pub const METADATA_GROUP: GroupId = GroupId::ZERO;
