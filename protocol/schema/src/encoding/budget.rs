//! Bounds the work on one record. Unions, defaults and `anyOf` can each make it exponential in the
//! record's size.

use super::Rejection;
use crate::limits::{ENCODE_STEPS_BASE, ENCODE_STEPS_MAX, ENCODE_STEPS_PER_BYTE};

/// The number of bytes or list entries that one step scans.
const SCANNED_PER_STEP: usize = 16;

/// The steps that a record may take.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Budget {
    limit: usize,
    spent: usize,
}

impl Budget {
    pub(crate) fn for_record(json: &str) -> Self {
        let limit = ENCODE_STEPS_BASE + json.len() * ENCODE_STEPS_PER_BYTE;
        Self { limit: limit.min(ENCODE_STEPS_MAX), spent: 0 }
    }

    pub(crate) fn spend(&mut self, steps: usize) -> Result<(), Rejection> {
        self.spent = self.spent.saturating_add(steps);
        if self.spent > self.limit {
            return Err(Rejection::limit(format_args!(
                "matching it to the schema exceeds the limit of {} steps for a record of its size",
                self.limit
            )));
        }
        Ok(())
    }

    /// Pays for one pass over `length` bytes or list entries.
    pub(crate) fn scan(&mut self, length: usize) -> Result<(), Rejection> {
        self.spend(1 + length / SCANNED_PER_STEP)
    }
}
