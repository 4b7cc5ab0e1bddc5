//! The ways in which a consumer group shares its partitions, by name.

use crate::{ErrorKind, InvalidValue};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// A way to share partitions among the members of a group. The order decides between equal votes.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Assignor {
    /// What a member has it keeps, as far as that is even.
    #[default]
    Sticky,
    /// All partitions in turn.
    RoundRobin,
    /// Each topic in contiguous ranges.
    Range,
}

impl Assignor {
    /// The list of all assignors.
    pub const ALL: &'static [Self] = &[Self::Sticky, Self::RoundRobin, Self::Range];

    /// Its name, as callers say it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sticky => "sticky",
            Self::RoundRobin => "roundrobin",
            Self::Range => "range",
        }
    }
}

impl fmt::Display for Assignor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Assignor {
    type Err = InvalidValue;
    fn from_str(name: &str) -> Result<Self, InvalidValue> {
        Self::ALL.iter().copied().find(|assignor| assignor.name() == name).ok_or_else(|| {
            let names: Vec<_> = Self::ALL.iter().map(|assignor| assignor.name()).collect();
            let message = format!("no assignor {name:?}; there are {}", names.join(", "));
            InvalidValue::new(ErrorKind::InvalidRequest, message)
        })
    }
}
