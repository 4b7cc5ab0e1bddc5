//! Tiered storage, for the command line and the simulation.

pub use server_broker::{PartitionTierStatus, TierStatus, UnreadableOffsets};
pub use server_core::tier::{MESSAGE_PREFIX, ObjectStore, StoreError, StoreResult};
pub use server_http::TIER_HEALTH_PREFIX as HEALTH_PREFIX;
