//! The failures that stall the tiering of a partition, and that health reports show.

use server_core::tier::{OBJECTS_MAX, ObjectError};

#[derive(Debug, thiserror::Error)]
pub(super) enum TieringError {
    #[error(
        "its --tier-location lacks the object {marker}, so it is not the cluster's location or is \
         not mounted"
    )]
    WrongLocation { marker: String },
    #[error(
        "a cluster with the same id has used the location after this one, so this one runs on copies \
         or snapshots of disks, or has lost metadata in a recovery; it uploads and deletes nothing. \
         If the other cluster is gone, run `ottla recover tier`"
    )]
    Superseded,
    #[error(
        "every running broker has a new data directory, address or machine, so this cluster may be a \
         clone; it uploads and deletes nothing. If it was moved, or the original is gone, run `ottla \
         recover tier`"
    )]
    Moved,
    #[error(
        "its --tier-location lacks the cluster's newest generation, so it is an outdated copy or has \
         lost that object; give all brokers the same location, or accept this one with `ottla recover \
         tier`"
    )]
    Outdated,
    #[error("cannot read {path}: {cause}")]
    Unreadable { path: String, cause: ObjectError },
    #[error(
        "the manifest {path} is damaged, and may describe records that the partition has lost; \
         replace it with an intact copy, or delete it to give them up"
    )]
    ForeignManifest { path: String },
    #[error("{0}")]
    Unavailable(ObjectError),
    #[error("uploads continue once the lost offset {offset} is discarded")]
    Gap { offset: u64 },
    #[error(
        "the partition has the maximum of {OBJECTS_MAX} entries in its object list; lower its retention"
    )]
    TooManyObjects,
    #[error("cannot read the log: {0}")]
    Log(String),
    #[error("cannot upload: {0}")]
    Upload(ObjectError),
    #[error("cannot evict offset {offset}: {cause} ({path})")]
    ObjectLost { offset: u64, path: String, cause: ObjectError },
}
