//! Tests of topic settings, retention, compaction and disk faults.

mod aftermath;
pub mod compaction;
pub mod comparison;
pub mod disk_damage;
pub mod disk_full;
pub mod disk_low;
pub mod loss;
mod node_state;
mod reads;
pub mod retention;
mod streamed;
pub mod topics;
