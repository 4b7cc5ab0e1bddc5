//! The throughput and latency of a run's writes or reads.

use super::meter::{Meter, Tick};
use crate::load::recorder::Latency;
use cli::size::to_f64;
use serde::Serialize;
use std::time::Duration;

/// The statistics of either the writes or the reads within the measurement window.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct TrafficStats {
    pub(crate) records: u64,
    pub(crate) bytes: u64,
    pub(crate) requests: u64,
    pub(crate) refused_requests: u64,
    /// The total time that all producers waited for verification to catch up (`--keep`).
    pub(crate) held_back_seconds: f64,
    pub(crate) records_per_second: f64,
    pub(crate) megabytes_per_second: f64,
    pub(crate) latency_ms: Option<Latency>,
    /// The latency distribution, as pairs of percentile and milliseconds.
    pub(crate) percentiles: Vec<(f64, f64)>,
    pub(crate) timeline: Vec<Tick>,
}

impl TrafficStats {
    /// Summarizes a meter's counts over the measurement window.
    pub(crate) fn of(meter: Meter, window: Duration) -> Self {
        let Meter { total, ticks, .. } = meter;
        let seconds = window.as_secs_f64();
        Self {
            records: total.records,
            bytes: total.bytes,
            requests: total.requests,
            refused_requests: total.rejected,
            held_back_seconds: total.verify_wait.as_secs_f64(),
            records_per_second: to_f64(total.records) / seconds,
            megabytes_per_second: to_f64(total.bytes) / 1e6 / seconds,
            latency_ms: total.latency(),
            percentiles: total.percentiles(),
            timeline: ticks,
        }
    }
}
