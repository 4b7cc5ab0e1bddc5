//! Sizes the replication window: how many AppendEntries requests a follower may have in flight.
//!
//! Entries that wait for a response share the next request, which saves CPU time on both nodes.
//! Sending them earlier pays only while the previous request spends its time on the wire. The
//! window therefore grows with the network's round trip, and shrinks as the time in queues and on
//! the follower's disk comes to dominate.

use std::time::Duration;

/// The maximum number of requests in flight from one group to one follower.
pub(crate) const WINDOW_REQUESTS_MAX: u32 = 32;
/// The payload in flight from one group to one follower at which no further request is sent.
pub(crate) const WINDOW_BYTES_MAX: usize = 4 << 20;
/// The shortest average interval between requests that a window is sized for.
const INTERVAL_MIN: Duration = Duration::from_micros(500);
/// The number of requests that a window allows per service time.
const REQUESTS_PER_SERVICE_TIME: u32 = 4;
/// The weight of a new sample in the service time is the inverse of this.
const SMOOTHING: u32 = 8;

/// The number of small requests that may be in flight, and their pace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Window {
    /// The size of the window, from 1.
    pub(crate) requests: u32,
    /// The interval between the requests that exceed the burst. It spreads them over a round trip,
    /// so that a busy group does not use up its window at once and then wait.
    pub(crate) interval: Duration,
}

impl Default for Window {
    fn default() -> Self {
        Self { requests: 1, interval: Duration::ZERO }
    }
}

impl Window {
    pub(crate) fn new(round_trip: Duration, service_time: ServiceTime) -> Self {
        let per_request = (service_time.0 / REQUESTS_PER_SERVICE_TIME).max(INTERVAL_MIN);
        let extra = u32::try_from(round_trip.as_micros() / per_request.as_micros());
        let requests = 1 + extra.unwrap_or(u32::MAX).min(WINDOW_REQUESTS_MAX - 1);
        Self { requests, interval: round_trip / requests.div_ceil(2) }
    }

    /// Returns how many requests may be sent back to back.
    pub(crate) fn burst(self) -> u32 {
        self.requests / 2 + 1
    }
}

/// The moving average of the time that a request takes beyond the network's round trip.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ServiceTime(Duration);

impl ServiceTime {
    pub(crate) fn record(&mut self, sample: Duration) {
        // A single stall of the follower's disk must not close the window.
        let sample = sample.min(2 * self.0 + INTERVAL_MIN * REQUESTS_PER_SERVICE_TIME);
        self.0 = (self.0 * (SMOOTHING - 1) + sample) / SMOOTHING;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requests(round_trip_us: u64, service_us: u64) -> u32 {
        let service_time = ServiceTime(Duration::from_micros(service_us));
        Window::new(Duration::from_micros(round_trip_us), service_time).requests
    }

    #[test]
    fn the_window_follows_the_share_of_the_network_in_a_request() {
        assert_eq!(requests(100, 500), 1, "one machine or one rack");
        assert_eq!(requests(2_000, 1_000), 5, "neighboring zones");
        assert_eq!(requests(2_000, 10_000), 1, "overloaded nodes in neighboring zones");
        assert_eq!(requests(200_000, 1_000), WINDOW_REQUESTS_MAX);
    }

    #[test]
    fn only_a_lasting_slowdown_closes_the_window() {
        let mut service_time = ServiceTime(Duration::from_millis(1));
        let sizes = [(); 50].map(|()| {
            service_time.record(Duration::from_secs(1));
            Window::new(Duration::from_millis(20), service_time).requests
        });
        assert_eq!((sizes[0], sizes[49]), (WINDOW_REQUESTS_MAX, 1));
    }
}
