//! Tiered storage: the old records of a partition are objects in a bucket, and its replicas keep
//! only the recent ones.
//!
//! ```text
//!   state      the replicated list of a partition's objects
//!   pages      the parts of that list that are kept in the bucket
//!   manifest   the copy of that list from which a partition is restored
//!   moments    the ends at which a restore has whole transactions
//!   replica    what one replica knows of its tier
//!   format     the contents of an object
//!   summary    its totals
//!   policy     what to upload, and what retention counts
//!   store      the interface to the bucket
//!   remote     a node's requests to it, and its verified reads
//!   downloads  the cache of those reads
//! ```

mod downloads;
mod format;
mod manifest;
mod moments;
mod pages;
mod policy;
mod remote;
mod replica;
mod state;
mod status;
mod store;
mod summary;

pub(crate) use format::{BLOCK_BYTES, Block, ObjectBuilder, ObjectIndex};
pub use format::{CommittedBatches, OBJECT_BYTES_MAX, Upload};
pub use manifest::{
    DELETED_FILE, MANIFESTS_DIR, MARKER_FILE, Manifest, ManifestListing, ManifestName,
    TopicDefinition, abandoned_file, decode_checked, encode_checked, manifest_directory,
};
pub use moments::{
    MOMENT_BYTES_MAX, MOMENTS_LISTED_MAX, StoredEnds, StoredMoment, expired_moments,
    moment_directory, moment_path, moment_times,
};
pub use pages::Paging;
pub use policy::{PlannedObject, TierPolicy};
pub use remote::RemoteTier;
pub use replica::ReplicaTier;
pub use state::PageSize;
pub use state::{DISCARDS_MAX, OBJECTS_MAX, Object, ObjectName, Tier, TierChange, TierCommand};
pub(crate) use state::{Piece, TierExtension};
pub use status::{DiscardedOffsets, PartitionTierStatus, UnreadableOffsets};
pub use store::{
    LocationProblem, MESSAGE_PREFIX, ObjectError, ObjectStore, STALE_GENERATION, StoreError,
    StoreResult, TierReadError,
};
pub(crate) use summary::Summary;
