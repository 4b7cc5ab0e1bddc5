//! The definition of lag: the records that a committed read returns from a partition's
//! [`lag_start`] on.

use serde::{Deserialize, Serialize};

/// The coordinator's view of a group's position in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    Committed(u64),
    /// The partition is assigned to a member, and has no committed offset.
    Uncommitted(Policy, Commits),
    /// The group has committed only in other partitions of the topic, and no member reads any.
    Unattended,
}

/// Where a member has said that it starts in a partition without a committed offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Policy {
    /// `earliest` or `none`: it skips no record.
    First,
    Latest,
    /// The member decides for itself, as every Kafka consumer does.
    Undeclared,
}

/// Where else the group has committed offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Commits {
    Nowhere,
    InThisTopic,
    InOtherTopicsOnly,
}

/// Where a member with an undeclared policy has started. Of two values, the smaller one holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReadStart {
    /// The offset of its first fetch.
    Fetched(u64),
    /// No fetch was seen. This was the end of the log when the member already had the partition.
    Assigned(u64),
}

/// The offset from which records are lag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LagStart {
    /// This offset, or the log start offset if that is higher.
    At(u64),
    /// The group does not mean to read any of the records.
    End,
}

impl LagStart {
    pub fn offset(self) -> u64 {
        match self {
            Self::At(offset) => offset,
            Self::End => u64::MAX,
        }
    }
}

impl Position {
    /// Returns whether `start` would count as the start of the lag.
    pub fn uses(self, start: ReadStart) -> bool {
        lag_start(self, Some(start)) != lag_start(self, None)
    }
}

pub fn lag_start(position: Position, read: Option<ReadStart>) -> LagStart {
    match position {
        Position::Committed(offset) => LagStart::At(offset),
        Position::Uncommitted(Policy::First, _) | Position::Unattended => LagStart::At(0),
        // The coordinator is about to store the end of the log as the group's offset.
        Position::Uncommitted(Policy::Latest, _) => LagStart::End,
        Position::Uncommitted(Policy::Undeclared, commits) => match (commits, read) {
            (Commits::Nowhere | Commits::InThisTopic, Some(ReadStart::Fetched(offset)))
            | (Commits::Nowhere, Some(ReadStart::Assigned(offset))) => LagStart::At(offset),
            // Count no lag in these cases. A group that commits may leave a partition paused, and a
            // stream processor reads its changelog topics without ever committing in them.
            (Commits::InThisTopic, Some(ReadStart::Assigned(_)))
            | (Commits::InOtherTopicsOnly, _)
            | (_, None) => LagStart::End,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::Commits::{InOtherTopicsOnly, InThisTopic, Nowhere};
    use super::LagStart::{At, End};
    use super::Policy::{First, Latest, Undeclared};
    use super::Position::{Committed, Unattended, Uncommitted};
    use super::ReadStart::{Assigned, Fetched};
    use super::lag_start;

    #[test]
    fn lag_starts_where_the_group_means_to_read() {
        for (position, read, expected) in [
            (Committed(7), None, At(7)),
            (Committed(7), Some(Fetched(2)), At(7)),
            (Unattended, None, At(0)),
            (Uncommitted(First, Nowhere), None, At(0)),
            (Uncommitted(First, InThisTopic), None, At(0)),
            (Uncommitted(First, InOtherTopicsOnly), None, At(0)),
            (Uncommitted(Latest, Nowhere), None, End),
            (Uncommitted(Undeclared, Nowhere), None, End),
            (Uncommitted(Undeclared, Nowhere), Some(Fetched(2)), At(2)),
            (Uncommitted(Undeclared, Nowhere), Some(Assigned(9)), At(9)),
            (Uncommitted(Undeclared, InThisTopic), None, End),
            (Uncommitted(Undeclared, InThisTopic), Some(Fetched(2)), At(2)),
            (Uncommitted(Undeclared, InThisTopic), Some(Assigned(9)), End),
            (Uncommitted(Undeclared, InOtherTopicsOnly), Some(Fetched(2)), End),
            (Uncommitted(Undeclared, InOtherTopicsOnly), Some(Assigned(9)), End),
        ] {
            assert_eq!(lag_start(position, read), expected, "{position:?}, {read:?}");
        }
    }
}
