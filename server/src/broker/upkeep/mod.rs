//! Background work: replicas follow the metadata, leadership returns to preferred replicas, old records are removed.
//!
//! ```text
//!   Reconciler ── opens, tunes and removes the replicas of this node as the metadata says
//!   Balancer   ── hands leaderships back to the preferred replicas
//!   Mover      ── has the members of groups follow the moves that the metadata wants
//!   Retainer   ── trims what is too old or too much
//!   Compactor  ── keeps the last record of each key
//!   Scrubber   ── reads old segments, to find damage
//! ```
//!
//! Each is made from the parts that it uses and runs as long as the broker.

mod balance;
mod compaction;
mod moves;
mod reconcile;
mod retention;
mod scrub;

pub(super) use balance::Balancer;
pub(super) use compaction::{Compactor, MemoryGauge};
pub(super) use moves::Mover;
pub(super) use reconcile::Reconciler;
pub(super) use retention::Retainer;
pub(super) use scrub::Scrubber;
