//! The reasons for gaps in the event history, shared by brokers and the command line.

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
