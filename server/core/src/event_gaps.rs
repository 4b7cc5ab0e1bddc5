//! Why the event history is incomplete, as brokers report it and the command line reads it.

use serde::{Deserialize, Serialize};

/// The reason why events may be missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GapReason {
    Unobserved,
    Unreachable,
    Evicted,
    Lost,
    Unsaved,
    Removed,
    Truncated,
    UnknownId,
}
