//! The failures that stall the tiering of a partition, and that health reports show.

use server_core::tier::{OBJECTS_MAX, ObjectError};

#[derive(Debug, thiserror::Error)]
pub(super) enum TieringError {
    #[error(
        "its --tier-location lacks the object {marker}, so it is not the cluster's location or is \
         not mounted"
    )]
    WrongLocation { marker: String },
    #[error("{0}")]
    Unavailable(ObjectError),
    #[error("uploads continue once the lost offset {offset} is discarded")]
    Gap { offset: u64 },
    #[error("the partition has the maximum of {OBJECTS_MAX} objects; lower its retention")]
    TooManyObjects,
    #[error("cannot read the log: {0}")]
    Log(String),
    #[error("cannot upload: {0}")]
    Upload(ObjectError),
    #[error("cannot evict offset {offset}: {cause} ({path})")]
    ObjectLost { offset: u64, path: String, cause: ObjectError },
}
