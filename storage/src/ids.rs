//! Distinct types for positions and ids, so that a Raft index cannot be confused with a record
//! offset.

use serde::{Deserialize, Serialize};
use std::fmt;

macro_rules! position {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(
            Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
        )]
        #[serde(transparent)]
        pub struct $name(u64);

        impl $name {
            /// The initial value, zero.
            pub const ZERO: Self = Self(0);

            /// Wraps the number.
            pub const fn new(value: u64) -> Self {
                Self(value)
            }

            /// Returns the value as a number.
            pub const fn get(self) -> u64 {
                self.0
            }

            /// Returns this position advanced by `count`.
            ///
            /// # Panics
            /// Panics if the result exceeds `u64::MAX`, which no log reaches in practice.
            #[must_use]
            pub const fn plus(self, count: u64) -> Self {
                match self.0.checked_add(count) {
                    Some(value) => Self(value),
                    None => panic!("a position ran past u64::MAX"),
                }
            }

            /// Returns the next position.
            #[must_use]
            pub const fn next(self) -> Self {
                self.plus(1)
            }

            /// Returns the previous position, or `None` for zero.
            pub const fn previous(self) -> Option<Self> {
                match self.0.checked_sub(1) {
                    Some(value) => Some(Self(value)),
                    None => None,
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

position! {
    /// The position of an entry in a group's Raft log. Indexes are contiguous and start at 0.
    Index
}
position! {
    /// The position of a record in a partition, as consumers see it. Offsets are contiguous and
    /// start at 0.
    Offset
}
position! {
    /// A Raft term. For a partition, it is also the Kafka leader epoch.
    Term
}
position! {
    /// The id of a Raft group. Group 0 holds the cluster metadata.
    GroupId
}

/// A Raft log id: the index of an entry and the term in which it was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The leader's term.
    pub term: Term,
    /// The entry's index in the log.
    pub index: Index,
}

impl Position {
    /// Creates the position of the entry at `index`, written in `term`.
    pub const fn new(term: Term, index: Index) -> Self {
        Self { term, index }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.term, self.index)
    }
}
