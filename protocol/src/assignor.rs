//! The partition assignment strategies of consumer groups, and their names.

use crate::{ErrorKind, InvalidValue};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// A strategy for assigning partitions to the members of a group. If the members' votes are tied,
/// the order of the variants decides.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Assignor {
    /// Lets members keep their partitions as far as a balanced assignment allows.
    #[default]
    Sticky,
    /// Assigns all partitions to the members in round-robin order.
    RoundRobin,
    /// Splits the partitions of each topic into contiguous ranges.
    Range,
}

impl Assignor {
    /// The list of all assignors.
    pub const ALL: &'static [Self] = &[Self::Sticky, Self::RoundRobin, Self::Range];

    /// Returns the name by which clients specify the assignor.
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
