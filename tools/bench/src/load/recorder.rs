//! Live counters for records and bytes, and a latency histogram of requests or records.

use hdrhistogram::Histogram;
use parking_lot::Mutex;
use serde::Serialize;
use std::time::Duration;

/// The largest latency in the histogram, in µs. With three significant digits, a histogram takes
/// about 200 KiB.
const LATENCY_US_MAX: u64 = 3_600_000_000;
const DIGITS: u8 = 3;

/// The counters shared by all producers or by all consumers. The reporting task periodically takes
/// and resets them.
#[derive(Debug, Default)]
pub(crate) struct Recorder(Mutex<Interval>);

/// The counts accumulated since the recorder was last reset.
#[derive(Debug, Clone)]
pub(crate) struct Interval {
    pub(crate) records: u64,
    pub(crate) bytes: u64,
    pub(crate) requests: u64,
    /// The number of requests that were rejected without being appended, and then retried.
    pub(crate) rejected: u64,
    /// The total time that all producers waited for verification.
    pub(crate) verify_wait: Duration,
    latency_us: Histogram<u64>,
}

/// A summary of a latency distribution, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(crate) struct Latency {
    pub(crate) mean: f64,
    pub(crate) p50: f64,
    pub(crate) p90: f64,
    pub(crate) p99: f64,
    pub(crate) p999: f64,
    pub(crate) max: f64,
}

impl Recorder {
    /// Records a completed request with its latency, record count and size.
    pub(crate) fn record_request(&self, latency: Duration, records: u64, bytes: u64) {
        self.with(|interval| {
            interval.requests += 1;
            interval.records += records;
            interval.bytes += bytes;
            interval.latency_us.saturating_record(micros(latency));
        });
    }

    /// Records a received page, with the latency of each of its records.
    pub(crate) fn record_page(&self, bytes: u64, latencies: impl IntoIterator<Item = Duration>) {
        self.with(|interval| {
            interval.requests += 1;
            interval.bytes += bytes;
            for latency in latencies {
                interval.records += 1;
                interval.latency_us.saturating_record(micros(latency));
            }
        });
    }

    /// Counts a rejected request that will be retried.
    pub(crate) fn record_rejection(&self) {
        self.with(|interval| interval.rejected += 1);
    }

    /// Adds time that a producer spent waiting for verification.
    pub(crate) fn record_verify_wait(&self, time: Duration) {
        self.with(|interval| interval.verify_wait += time);
    }

    /// Returns the counts since the previous call, and resets them.
    pub(crate) fn take(&self) -> Interval {
        self.with(std::mem::take)
    }

    fn with<T>(&self, change: impl FnOnce(&mut Interval) -> T) -> T {
        change(&mut self.0.lock())
    }
}

impl Interval {
    /// Adds the counts and latencies of another interval.
    pub(crate) fn add(&mut self, other: &Self) {
        self.records += other.records;
        self.bytes += other.bytes;
        self.requests += other.requests;
        self.rejected += other.rejected;
        self.verify_wait += other.verify_wait;
        self.latency_us.add(&other.latency_us).expect("both have the same bounds");
    }

    /// Returns the latency summary, or `None` if nothing was recorded.
    pub(crate) fn latency(&self) -> Option<Latency> {
        let us = &self.latency_us;
        if us.is_empty() {
            return None;
        }
        let quantile_ms = |quantile| ms(us.value_at_quantile(quantile));
        Some(Latency {
            mean: us.mean() / 1e3,
            p50: quantile_ms(0.5),
            p90: quantile_ms(0.9),
            p99: quantile_ms(0.99),
            p999: quantile_ms(0.999),
            max: ms(us.max()),
        })
    }

    /// Returns pairs of percentile and latency in milliseconds for plotting, with more points
    /// towards the tail.
    pub(crate) fn percentiles(&self) -> Vec<(f64, f64)> {
        let quantiles = self.latency_us.iter_quantiles(5);
        quantiles
            .map(|step| (step.quantile_iterated_to() * 100.0, ms(step.value_iterated_to())))
            .collect()
    }
}

impl Default for Interval {
    fn default() -> Self {
        let latency_us = Histogram::new_with_bounds(1, LATENCY_US_MAX, DIGITS);
        let latency_us = latency_us.expect("these bounds are fixed and valid");
        let verify_wait = Duration::ZERO;
        Self { records: 0, bytes: 0, requests: 0, rejected: 0, verify_wait, latency_us }
    }
}

impl Latency {
    /// Formats the latencies for display, as in `p50 1.2  p99 3.4  p99.9 5.6 ms`.
    pub(crate) fn summary(&self) -> String {
        let Self { p50, p99, p999, .. } = self;
        format!("p50 {p50:.2}  p99 {p99:.2}  p99.9 {p999:.2} ms")
    }
}

fn micros(latency: Duration) -> u64 {
    u64::try_from(latency.as_micros()).unwrap_or(LATENCY_US_MAX)
}

fn ms(us: u64) -> f64 {
    cli::size::to_f64(us) / 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn taking_the_recorded_samples_resets_the_recorder() {
        let recorder = Recorder::default();
        recorder.record_request(Duration::from_millis(2), 10, 1000);
        recorder.record_page(500, [Duration::from_millis(4), Duration::from_hours(2)]);
        let mut total = recorder.take();
        assert_eq!((total.requests, total.records, total.bytes), (2, 12, 1500));
        assert_eq!(recorder.take().records, 0);
        recorder.record_rejection();
        total.add(&recorder.take());
        assert_eq!((total.records, total.rejected), (12, 1));
        let latency = total.latency().unwrap();
        assert!((3.9..4.1).contains(&latency.p50), "{latency:?}");
        assert!(
            latency.max >= 3.5e6,
            "an excessive latency is clamped to the maximum: {latency:?}"
        );
        assert_eq!(recorder.take().latency(), None);
    }
}
