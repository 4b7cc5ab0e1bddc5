//! Limits the rate at which a mirror reads its source.

use crate::text::to_f64;
use parking_lot::Mutex;
use std::num::NonZeroU64;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// How much unused time a reader may make up for, so that the time spent on appends does not lower
/// the rate.
const CREDIT_MAX: Duration = Duration::from_millis(250);
/// The number of pages into which one second's bytes are divided. That many partitions are read at
/// a time.
const PAGES_PER_SECOND: u64 = 16;

/// A rate that all partitions share.
#[derive(Debug)]
pub(super) struct Throttle {
    bytes_per_second: NonZeroU64,
    /// The time by which the rate has allowed all bytes that were read.
    paid_at: Mutex<Instant>,
}

impl Throttle {
    pub(super) fn new(bytes_per_second: NonZeroU64) -> Self {
        Self { bytes_per_second, paid_at: Mutex::new(Instant::now()) }
    }

    /// Returns the page size that keeps bursts to about one second's bytes.
    pub(super) fn page_bytes(&self) -> u64 {
        self.bytes_per_second.get().div_ceil(PAGES_PER_SECOND)
    }

    /// Waits until the rate allows bytes that were just read.
    pub(super) async fn pay_for(&self, bytes: u64) {
        if bytes > 0 {
            sleep_until(self.charge(bytes, Instant::now())).await;
        }
    }

    fn charge(&self, bytes: u64, now: Instant) -> Instant {
        let cost = Duration::from_secs_f64(to_f64(bytes) / to_f64(self.bytes_per_second.get()));
        let mut paid_at = self.paid_at.lock();
        *paid_at = now.checked_sub(CREDIT_MAX).unwrap_or(now).max(*paid_at) + cost;
        *paid_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_share_the_rate_and_idle_time_is_not_saved_up() {
        let throttle = Throttle::new(NonZeroU64::new(1000).unwrap());
        let later = Instant::now() + Duration::from_hours(1);
        assert_eq!(throttle.charge(1000, later) - later, Duration::from_millis(750));
        assert_eq!(throttle.charge(2000, later) - later, Duration::from_millis(2750));
    }
}
