//! The most that a case may lose, which follows from the damaged bytes alone.

use super::files::Frame;
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Loss {
    /// A copy of everything survives.
    Nothing,
    /// Entries of the partition have no copy.
    Records {
        offsets: BTreeSet<u64>,
        /// The former end of the log, if nothing marks it now. Later offsets may be skipped.
        open_end: Option<u64>,
        /// Whether the entries include markers of transactions, or commands of queues.
        has_outcomes: bool,
    },
    Coordinator,
    /// The changes from this write on.
    Metadata {
        from: u64,
    },
    /// A file with the entries of all logs is damaged on every node.
    AnyLog,
}

impl Loss {
    /// Returns the loss of `destroyed`, which are entries of a partition that ends with `last`.
    pub fn of_records(destroyed: &[Frame], last: &Frame) -> Self {
        Self::Records {
            offsets: destroyed.iter().flat_map(|it| it.offsets.clone()).collect(),
            open_end: destroyed.iter().any(|it| it.index == last.index).then_some(last.offsets.end),
            has_outcomes: destroyed.iter().any(|it| it.write.is_none()),
        }
    }

    pub fn includes_offset(&self, offset: u64) -> bool {
        let Self::Records { offsets, open_end, .. } = self else { return *self == Self::AnyLog };
        offsets.contains(&offset) || open_end.is_some_and(|end| offset >= end)
    }

    pub fn includes_records(&self) -> bool {
        matches!(self, Self::Records { .. } | Self::AnyLog)
    }

    pub fn includes_outcomes(&self) -> bool {
        matches!(self, Self::Records { has_outcomes: true, .. } | Self::AnyLog)
    }
}
