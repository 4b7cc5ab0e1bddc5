//! Failover times: how soon a partition acknowledged writes again after a fault.
//!
//! A fault that targets a leader names the partition that it led. The failover lasts from the
//! injection to the first acknowledgement of a record sent after it. This is the delay that clients
//! see, including failure detection, election and discovery of the new leader. A partition without
//! a later acknowledged write has no failover time.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use super::availability::{acks, seconds, spans};
use crate::history::Key;
use crate::index::Index;

/// The recovery of one partition after a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failover {
    /// The fault that caused the failover.
    pub fault: String,
    /// The partition that lost its leader.
    pub key: Key,
    /// The time of the injection, in nanoseconds.
    pub at: u64,
    /// The duration of the failover, in nanoseconds.
    pub nanos: u64,
}

/// Returns all failovers, in the order of their faults.
pub fn failovers(index: &Index) -> Vec<Failover> {
    let acks = acks(index);
    let mut failovers = Vec::new();
    for span in spans(index) {
        for key in span.keys {
            let after = acks.get(key).map_or_default(Vec::as_slice);
            let first =
                after.iter().filter(|(sent, _)| *sent >= span.from).map(|(_, acked)| *acked).min();
            if let Some(acked) = first {
                failovers.push(Failover {
                    fault: span.name.to_owned(),
                    key: *key,
                    at: span.from,
                    nanos: acked - span.from,
                });
            }
        }
    }
    failovers
}

/// Statistics of failover times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct FailoverStats {
    /// The number of failovers.
    pub count: usize,
    /// The median, in milliseconds.
    pub p50_ms: f64,
    /// The 99th percentile, in milliseconds.
    pub p99_ms: f64,
    /// The maximum, in milliseconds.
    pub max_ms: f64,
}

impl FailoverStats {
    /// Computes the statistics of durations given in milliseconds.
    pub fn from_millis(millis: impl IntoIterator<Item = u64>) -> FailoverStats {
        FailoverStats::from_nanos(millis.into_iter().map(|millis| millis * 1_000_000).collect())
    }

    fn from_nanos(mut nanos: Vec<u64>) -> FailoverStats {
        nanos.sort_unstable();
        FailoverStats {
            count: nanos.len(),
            p50_ms: percentile(&nanos, 50),
            p99_ms: percentile(&nanos, 99),
            max_ms: percentile(&nanos, 100),
        }
    }
}

impl fmt::Display for FailoverStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FailoverStats { count, p50_ms, p99_ms, max_ms } = self;
        write!(f, "{count}, median {p50_ms:.0} ms, p99 {p99_ms:.0} ms, max {max_ms:.0} ms")
    }
}

/// The failover statistics of a run, overall and by fault.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Failovers {
    /// The statistics over all failovers.
    pub all: FailoverStats,
    /// The statistics for each kind of fault.
    pub by_fault: BTreeMap<String, FailoverStats>,
}

impl Failovers {
    /// Computes the failover statistics of a history.
    pub fn of(index: &Index) -> Failovers {
        let failovers = failovers(index);
        let mut by_fault: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for failover in &failovers {
            by_fault.entry(failover.fault.clone()).or_default().push(failover.nanos);
        }
        Failovers {
            all: FailoverStats::from_nanos(
                failovers.iter().map(|failover| failover.nanos).collect(),
            ),
            by_fault: by_fault
                .into_iter()
                .map(|(name, nanos)| (name, FailoverStats::from_nanos(nanos)))
                .collect(),
        }
    }
}

/// Returns a percentile of sorted nanosecond durations, in milliseconds.
fn percentile(sorted: &[u64], percent: usize) -> f64 {
    let index = (sorted.len() * percent).div_ceil(100).saturating_sub(1);
    sorted.get(index).copied().map_or(0.0, seconds) * 1e3
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::availability::tests::sample_history;

    #[test]
    fn a_failover_lasts_from_the_fault_to_the_first_new_acknowledgement() {
        let failovers = failovers(&sample_history().index());
        assert_eq!(failovers.len(), 1);
        assert_eq!(failovers[0].nanos, 302_000_000);
    }

    #[test]
    fn failovers_are_grouped_by_fault() {
        let failovers = Failovers::of(&sample_history().index());
        let stats = FailoverStats { count: 1, p50_ms: 302.0, p99_ms: 302.0, max_ms: 302.0 };
        assert_eq!(failovers.all, stats);
        assert_eq!(failovers.by_fault, [("kill-leader".to_owned(), stats)].into());
    }

    #[test]
    fn p99_of_a_hundred_samples_is_the_ninety_ninth() {
        let stats =
            FailoverStats::from_nanos((1..=100).rev().map(|millis| millis * 1_000_000).collect());
        assert_eq!(stats, FailoverStats { count: 100, p50_ms: 50.0, p99_ms: 99.0, max_ms: 100.0 });
        assert_eq!(FailoverStats::from_nanos(Vec::new()), FailoverStats::default());
    }
}
