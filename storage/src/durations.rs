//! A histogram of durations that is cheap to update and small enough to copy in full.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The inclusive upper bounds of the buckets, in microseconds. One additional bucket counts longer
/// durations.
pub const DURATION_BOUNDS_US: [u64; 12] =
    [100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 500_000, 2_500_000];
const BUCKETS: usize = DURATION_BOUNDS_US.len() + 1;

/// A histogram of durations that can be updated concurrently.
#[derive(Debug, Default)]
pub struct Durations {
    counts: [AtomicU64; BUCKETS],
    sum_ns: AtomicU64,
}

/// A snapshot of a duration histogram.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DurationCounts {
    /// The count for each bucket. The last element counts durations above the highest bound.
    pub counts: [u64; BUCKETS],
    /// The sum of all durations, in nanoseconds.
    pub sum_ns: u64,
}

impl Durations {
    /// Records one duration.
    pub fn record(&self, duration: Duration) {
        let us = duration.as_micros();
        let bucket = DURATION_BOUNDS_US.iter().take_while(|bound| us > u128::from(**bound)).count();
        if let Some(count) = self.counts.get(bucket) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        let ns = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        self.sum_ns.fetch_add(ns, Ordering::Relaxed);
    }

    /// Returns a snapshot of the histogram.
    pub fn read(&self) -> DurationCounts {
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        DurationCounts {
            counts: self.counts.each_ref().map(load),
            sum_ns: self.sum_ns.load(Ordering::Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_duration_is_counted_in_the_bucket_of_its_upper_bound() {
        let durations = Durations::default();
        for us in [0, 100, 101, 2_500_000, 2_500_001] {
            durations.record(Duration::from_micros(us));
        }
        let snapshot = durations.read();
        assert_eq!(
            (snapshot.counts[0], snapshot.counts[1], snapshot.counts[11], snapshot.counts[12]),
            (2, 1, 1, 1)
        );
        assert_eq!(snapshot.sum_ns, 5_000_202_000);
    }
}
