//! Tiered storage, for the command line and the simulation.

pub use server_broker::{PartitionTierStatus, StoredPartition, TierStatus, UnreadableOffsets};
pub use server_core::tier::{
    MESSAGE_PREFIX, Manifest, ManifestListing, ObjectStore, StoreError, StoreResult,
    manifest_directory,
};

#[doc(hidden)]
pub use server_core::tier::STALE_GENERATION;
