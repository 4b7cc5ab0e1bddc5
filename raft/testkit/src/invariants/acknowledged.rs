//! Reported outcomes are correct (Leader Completeness, Raft §5.4: a committed entry is in the log of every later
//! leader). An `Appended` value is in the log exactly once, and a `NotAppended` value never is.

use raft::Outcome;
use std::collections::BTreeMap;

/// Checks the `outcomes` of all proposed values against `log`, the values that were finally committed.
pub fn check(outcomes: &[(String, Outcome)], log: &[String]) {
    let mut times: BTreeMap<&str, usize> = BTreeMap::new();
    for value in log {
        *times.entry(value.as_str()).or_default() += 1;
    }
    for (value, outcome) in outcomes {
        let times = times.get(value.as_str()).copied().unwrap_or(0);
        match outcome {
            Outcome::Appended(_) => assert_eq!(times, 1, "{value} was acknowledged"),
            Outcome::NotAppended(why) => assert_eq!(times, 0, "{value} was rejected: {why}"),
            Outcome::Unknown(_) => assert!(times <= 1, "{value} is in the log {times} times"),
        }
    }
}
