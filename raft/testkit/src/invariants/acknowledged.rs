//! Reported outcomes are correct (Leader Completeness, Raft §5.4: a committed entry is in the log
//! of every later leader). An `Appended` value is in the log exactly once, and a `NotAppended`
//! value never is.

use raft::Outcome;
use std::collections::BTreeMap;

/// Checks the `outcomes` of all proposed values against `log`, the values that were finally
/// committed.
pub fn check(outcomes: &[(String, Outcome)], log: &[String]) {
    let mut occurrences: BTreeMap<&str, usize> = BTreeMap::new();
    for value in log {
        *occurrences.entry(value.as_str()).or_default() += 1;
    }
    for (value, outcome) in outcomes {
        let occurrences = occurrences.get(value.as_str()).copied().unwrap_or(0);
        match outcome {
            Outcome::Appended(_) => assert_eq!(occurrences, 1, "{value} was acknowledged"),
            Outcome::NotAppended(reason) => {
                assert_eq!(occurrences, 0, "{value} was rejected: {reason}");
            }
            Outcome::Unknown(_) => {
                assert!(occurrences <= 1, "{value} is in the log {occurrences} times");
            }
        }
    }
}
