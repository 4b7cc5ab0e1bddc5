//! The timing of a run: the warm-up, the measurement window, and the scheduled time of each
//! request.

use crate::options::{DurationArgs, Load};
use cli::size::to_f64;
use std::time::Duration;
use tokio::time::Instant;

/// The start, the end of the warm-up, and the end of a run. `began <= from < until`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Schedule {
    pub(crate) start: Instant,
    /// The end of the warm-up.
    pub(crate) warm_up_end: Instant,
    pub(crate) end: Instant,
}

/// The pacing of one producer's requests.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Pace {
    /// Closed loop: each request is sent when the previous response arrives.
    Closed,
    /// Open loop: requests are scheduled at fixed times, so a delay caused by earlier requests
    /// counts as latency.
    Open {
        /// The time from the start of the run to the first request.
        first: Duration,
        /// The interval between requests.
        interval: Duration,
    },
}

impl Schedule {
    /// Creates a schedule that starts now.
    pub(crate) fn begin(durations: &DurationArgs) -> Self {
        let start = Instant::now();
        let warm_up_end = start + durations.warm_up;
        Self { start, warm_up_end, end: warm_up_end + durations.duration }
    }

    /// Creates a schedule that has already ended, for work that is not timed.
    pub(crate) fn untimed() -> Self {
        let now = Instant::now();
        Self { start: now, warm_up_end: now, end: now }
    }

    /// Returns the length of the measurement window.
    pub(crate) fn window(&self) -> Duration {
        self.end - self.warm_up_end
    }

    /// Returns the microseconds from the start of the run to `at`.
    pub(crate) fn micros_since_start(&self, at: Instant) -> u64 {
        let elapsed = at.saturating_duration_since(self.start);
        u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX)
    }
}

impl Pace {
    /// Returns the pacing of one producer. Producers are staggered, so that their requests are
    /// evenly spaced.
    pub(crate) fn new(load: &Load, producer: u32) -> Self {
        let Some(rate) = load.records_per_second else { return Self::Closed };
        let records = u64::try_from(load.records_per_request).unwrap_or(u64::MAX);
        let spacing = to_f64(records) / to_f64(rate);
        let interval = Duration::from_secs_f64(spacing * f64::from(load.producers));
        Self::Open { first: Duration::from_secs_f64(spacing * f64::from(producer)), interval }
    }

    /// Returns a request's scheduled time relative to the start of the run, or `None` in a closed
    /// loop.
    pub(crate) fn due(self, request: u64) -> Option<Duration> {
        match self {
            Self::Closed => None,
            Self::Open { first, interval } => {
                let nanos = interval.as_nanos().saturating_mul(u128::from(request));
                let nanos = nanos.saturating_add(first.as_nanos());
                Some(Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)))
            }
        }
    }

    /// Returns the number of requests that are scheduled within `time` of the start.
    pub(crate) fn due_within(self, time: Duration) -> u64 {
        match self {
            Self::Closed => 0,
            Self::Open { first, interval } => {
                let since_first = time.saturating_sub(first).as_nanos();
                u64::try_from(since_first.div_ceil(interval.as_nanos().max(1))).unwrap_or(u64::MAX)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_loop_requests_are_scheduled_at_fixed_times() {
        let first = Duration::from_millis(5);
        let interval = Duration::from_millis(20);
        let pace = Pace::Open { first, interval };
        let due = |n| pace.due(n).unwrap().as_millis();
        assert_eq!((due(0), due(1), due(50)), (5, 25, 1005));
        assert_eq!(pace.due_within(Duration::from_millis(5)), 0);
        assert_eq!(pace.due_within(Duration::from_millis(6)), 1);
        assert_eq!(pace.due_within(Duration::from_secs(1)), 50);
        assert_eq!((Pace::Closed.due(7), Pace::Closed.due_within(first)), (None, 0));
    }
}
