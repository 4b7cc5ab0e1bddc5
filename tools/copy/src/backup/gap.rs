//! The holes in what a tier location has of a partition.

use serde::Serialize;
use std::ops::Range;

/// Offsets whose records the location lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Gap {
    /// The first of them.
    pub first_offset: u64,
    /// The last of them.
    pub last_offset: u64,
    /// Why they are missing.
    pub reason: String,
}

impl Gap {
    pub(super) fn new(offsets: &Range<u64>, reason: String) -> Self {
        Self { first_offset: offsets.start, last_offset: offsets.end.saturating_sub(1), reason }
    }

    pub(super) fn contains(&self, offset: u64) -> bool {
        (self.first_offset..=self.last_offset).contains(&offset)
    }

    pub(super) fn describe(&self) -> String {
        format!(
            "offsets {} to {} are missing: {}",
            self.first_offset, self.last_offset, self.reason
        )
    }
}
