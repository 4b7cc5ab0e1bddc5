//! The target number of faults of each kind for a soak test.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::Serialize;

use crate::fault::Kind;

/// The target count for each kind of fault. Only faults with a measured effect count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Goals(BTreeMap<Kind, u64>);

/// The progress towards the target for one kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Progress {
    /// The number of faults that had an effect in conclusive runs.
    pub done: u64,
    /// The target number of faults.
    pub wanted: u64,
}

impl Default for Goals {
    fn default() -> Self {
        Self(BTreeMap::from([
            (Kind::KillLeader, 10_000),
            (Kind::PauseLeader, 1_000),
            (Kind::IsolateLeader, 1_000),
            (Kind::PowerOne, 1_000),
            (Kind::PowerAll, 1_000),
            (Kind::RotatedQuorum, 1_000),
        ]))
    }
}

impl fmt::Display for Goals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let goals: Vec<String> =
            self.0.iter().map(|(kind, count)| format!("{kind}={count}")).collect();
        f.write_str(&goals.join(","))
    }
}

impl FromStr for Goals {
    type Err = String;

    /// Parses a list such as `kill-leader=10000,power-cut-all=1000`.
    fn from_str(text: &str) -> Result<Self, String> {
        let goal = |part: &str| {
            let (name, count) =
                part.split_once('=').ok_or_else(|| format!("expected NAME=COUNT, got {part:?}"))?;
            let count = count.parse().map_err(|error| format!("{name}: {count:?}: {error}"))?;
            Ok((name.parse()?, count))
        };
        text.split(',').map(goal).collect::<Result<_, String>>().map(Self)
    }
}

impl Goals {
    /// Returns the kinds of fault that have a target.
    pub fn kinds(&self) -> impl Iterator<Item = Kind> {
        self.0.keys().copied()
    }

    /// Returns the progress for each kind, given the completed fault counts by name.
    pub fn progress(&self, done: &BTreeMap<String, u64>) -> BTreeMap<Kind, Progress> {
        let for_kind = |(kind, target): (&Kind, &u64)| {
            let done = done.get(kind.name()).copied().unwrap_or(0);
            (*kind, Progress { done, wanted: *target })
        };
        self.0.iter().map(for_kind).collect()
    }
}

impl Progress {
    /// Returns the number of faults still needed.
    pub fn missing(self) -> u64 {
        self.wanted.saturating_sub(self.done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn soak_goals_are_parsed() {
        let goals = Goals::default();
        assert_eq!(goals.to_string().parse(), Ok(goals));
        for (text, expected) in [
            ("kill-leader", "NAME=COUNT"),
            ("kill-leader=many", "kill-leader"),
            ("flood=3", "flood"),
        ] {
            let error = text.parse::<Goals>().unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
