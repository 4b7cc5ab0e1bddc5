//! Tiered storage, for the command line and the simulation.

pub use server_broker::{PartitionTierStatus, TierStatus, UnreadableOffsets};
pub use server_core::tier::{MESSAGE_PREFIX, ObjectStore, StoreError, StoreResult};
