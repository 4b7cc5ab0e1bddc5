//! The timing of a run: the warm-up, the measurement window, and the scheduled time of each request.

use crate::bench::options::{DurationArgs, Load};
use crate::cli::size::rounded;
use std::time::Duration;
use tokio::time::Instant;

/// The start, the end of the warm-up, and the end of a run. `began <= from < until`.
#[derive(Debug, Clone, Copy)]
pub(in crate::bench) struct Schedule {
    pub(in crate::bench) began: Instant,
    /// The end of the warm-up.
    pub(in crate::bench) from: Instant,
    pub(in crate::bench) until: Instant,
}

/// The pacing of one producer's requests.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(in crate::bench) enum Pace {
    /// Closed loop: each request is sent when the previous response arrives.
    Closed,
    /// Open loop: requests are scheduled at fixed times, so a delay caused by earlier requests counts as latency.
    Open {
        /// The time from the start of the run to the first request.
        first: Duration,
        /// The interval between requests.
        every: Duration,
    },
}

impl Schedule {
    /// Creates a schedule that starts now.
    pub(in crate::bench) fn begin(span: &DurationArgs) -> Self {
        let began = Instant::now();
        let from = began + span.warm_up;
        Self { began, from, until: from + span.duration }
    }

    /// Creates a schedule that has already ended, for work that is not timed.
    pub(in crate::bench) fn now() -> Self {
        let now = Instant::now();
        Self { began: now, from: now, until: now }
    }

    /// Returns the length of the measurement window.
    pub(in crate::bench) fn window(&self) -> Duration {
        self.until - self.from
    }

    /// Returns the microseconds from the start of the run to `at`.
    pub(in crate::bench) fn us(&self, at: Instant) -> u64 {
        let since = at.saturating_duration_since(self.began);
        u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
    }
}

impl Pace {
    /// Returns the pacing of one producer. Producers are staggered, so that their requests are evenly spaced.
    pub(in crate::bench) fn new(load: &Load, producer: u32) -> Self {
        let Some(rate) = load.records_per_second else { return Self::Closed };
        let records = u64::try_from(load.records_per_request).unwrap_or(u64::MAX);
        let between = rounded(records) / rounded(rate);
        let every = Duration::from_secs_f64(between * f64::from(load.producers));
        Self::Open { first: Duration::from_secs_f64(between * f64::from(producer)), every }
    }

    /// Returns a request's scheduled time relative to the start of the run, or `None` in a closed loop.
    pub(in crate::bench) fn due(self, request: u64) -> Option<Duration> {
        match self {
            Self::Closed => None,
            Self::Open { first, every } => {
                let nanos = every.as_nanos().saturating_mul(u128::from(request));
                let nanos = nanos.saturating_add(first.as_nanos());
                Some(Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)))
            }
        }
    }

    /// Returns the number of requests that are scheduled within `time` of the start.
    pub(in crate::bench) fn due_within(self, time: Duration) -> u64 {
        match self {
            Self::Closed => 0,
            Self::Open { first, every } => {
                let after = time.saturating_sub(first).as_nanos();
                u64::try_from(after.div_ceil(every.as_nanos().max(1))).unwrap_or(u64::MAX)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_loop_requests_are_scheduled_at_fixed_times() {
        let (first, every) = (Duration::from_millis(5), Duration::from_millis(20));
        let pace = Pace::Open { first, every };
        let due = |n| pace.due(n).unwrap().as_millis();
        assert_eq!((due(0), due(1), due(50)), (5, 25, 1005));
        assert_eq!(pace.due_within(Duration::from_millis(5)), 0);
        assert_eq!(pace.due_within(Duration::from_millis(6)), 1);
        assert_eq!(pace.due_within(Duration::from_secs(1)), 50);
        assert_eq!((Pace::Closed.due(7), Pace::Closed.due_within(first)), (None, 0));
    }
}
