//! Background maintenance: replica reconciliation, preferred-leader election, moves, retention,
//! compaction and scrubbing.
//!
//! ```text
//!   Reconciler ── opens, reconfigures and removes this node's replicas to match the metadata
//!   Balancer   ── transfers leaderships back to the preferred replicas
//!   Mover      ── changes the members of groups to carry out the moves in the metadata
//!   RetentionEnforcer ── trims logs that exceed their retention time or size
//!   seal_early ── seals the active segments that hold space on a low disk
//!   Compactor  ── keeps the last record of each key, and repacks what remains
//!   count_records ── counts the records of sealed segments
//!   Scrubber   ── reads old segments, to find damage
//! ```
//!
//! Each task holds only the components that it uses, and runs for the lifetime of the broker.

mod balance;
mod compaction;
mod count;
mod early_seal;
mod held;
mod hold_reports;
mod holds;
mod moves;
mod reconcile;
mod repack;
mod retention;
mod scrub;
mod throttle;
mod turns;

pub(super) use balance::Balancer;
pub(super) use compaction::Compactor;
pub(super) use count::count_records;
pub(super) use early_seal::seal_early;
pub use held::HeldTopic;
pub(super) use hold_reports::{GetHeldTopics, GetRetention};
pub use holds::Holds;
pub(super) use moves::Mover;
pub(super) use reconcile::Reconciler;
pub(super) use retention::RetentionEnforcer;
pub(super) use scrub::Scrubber;
pub(super) use turns::KeyMemory;
