//! Counts of operations by their outcome.

use serde::Serialize;

/// The number of operations of one kind, by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Outcomes {
    /// Operations that took effect.
    pub ok: u64,
    /// Operations that definitely did not take effect.
    pub fail: u64,
    /// Operations whose outcome is unknown.
    pub info: u64,
}
