//! The limits at which a log starts a new segment.

use serde::{Deserialize, Serialize};

/// The per-log limits at which the active segment is sealed, whichever is reached first. Both
/// depend only on the log's contents, so replicas that have the log from its beginning have
/// identical segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Roll {
    /// The size in bytes that the next entry must not make the segment exceed. `None` uses the
    /// store's segment size.
    pub bytes: Option<u64>,
    /// The maximum time in milliseconds between the max timestamps of the segment's first batch and
    /// the next batch. `None` disables rolling by time.
    pub ms: Option<u64>,
}
