//! Throttling: new replicas get their logs without starving other traffic of disk and network.
//!
//! The sender limits its rate. The receiver writes one chunk at a time, then pauses for as long as
//! the write took: however slow the disk is, clients' records get half of its time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep_until};

/// Smaller writes are not throttled: they put little load on the disk, and may be metadata that
/// other operations wait for.
const THROTTLED_BYTES_MIN: usize = 64 << 10;
/// The maximum timer delay that is compensated. Timers fire up to a millisecond late, which would
/// otherwise cost a fifth of the rate.
const TIMER_DELAY_MAX: Duration = Duration::from_millis(2);

/// A first-come, first-served limiter of bytes per second.
#[derive(Debug)]
pub(crate) struct ByteRateLimiter {
    /// The rate limit; 0 disables throttling.
    bytes_per_second: AtomicU64,
    /// The earliest time at which the next bytes may pass.
    next: Mutex<Instant>,
}

/// An exclusive permit to write catch-up entries of a new replica to disk.
#[derive(Debug)]
pub(crate) struct CatchUpWritePermit<'a> {
    next: MutexGuard<'a, Instant>,
    /// The scheduled start of the write; `transfer_time` is the time that its bytes take at the
    /// configured rate.
    due: Instant,
    transfer_time: Duration,
    started: Instant,
}

impl CatchUpWritePermit<'_> {
    /// Releases the permit after the write. The next write waits for as long as this one took, or
    /// longer if the rate limit requires it.
    pub(crate) fn release(mut self) {
        *self.next = self.due + self.transfer_time.max(2 * self.started.elapsed());
    }
}

/// The catch-up rate limits for new replicas, shared by all groups of a node.
#[derive(Debug)]
pub(crate) struct CatchUpRateLimiters {
    /// The limit for entries sent to other nodes.
    pub(crate) sent: ByteRateLimiter,
    /// The limit for entries received from other nodes.
    pub(crate) received: ByteRateLimiter,
}

impl ByteRateLimiter {
    fn new(bytes_per_second: u64) -> Self {
        Self {
            bytes_per_second: AtomicU64::new(bytes_per_second),
            next: Mutex::new(Instant::now()),
        }
    }

    /// Waits until the rate limit admits `bytes`.
    pub(crate) async fn acquire(&self, bytes: usize) {
        if self.rate() == 0 || bytes < THROTTLED_BYTES_MIN {
            return;
        }
        let mut next = self.next.lock().await;
        *next = wait_until(*next).await + self.transfer_time(bytes);
    }

    /// Waits until the previous write and the pause after it are over. Returns `None` if `bytes` is
    /// exempt from throttling.
    pub(crate) async fn acquire_write_permit(
        &self,
        bytes: usize,
    ) -> Option<CatchUpWritePermit<'_>> {
        if self.rate() == 0 || bytes < THROTTLED_BYTES_MIN {
            return None;
        }
        let next = self.next.lock().await;
        let due = wait_until(*next).await;
        Some(CatchUpWritePermit {
            next,
            due,
            transfer_time: self.transfer_time(bytes),
            started: Instant::now(),
        })
    }

    fn rate(&self) -> u64 {
        self.bytes_per_second.load(Ordering::Relaxed)
    }

    /// Returns the time that `bytes` take at the configured rate.
    fn transfer_time(&self, bytes: usize) -> Duration {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        let micros = bytes.saturating_mul(1_000_000).checked_div(self.rate());
        Duration::from_micros(micros.unwrap_or(0))
    }
}

/// Sleeps until `due`. Returns the time from which the next delay is measured: `due`, unless that
/// is long past.
async fn wait_until(due: Instant) -> Instant {
    if due > Instant::now() {
        sleep_until(due).await;
    }
    Instant::now() - due.elapsed().min(TIMER_DELAY_MAX)
}

impl CatchUpRateLimiters {
    /// Creates limiters with the same rate in both directions.
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        Self {
            sent: ByteRateLimiter::new(bytes_per_second),
            received: ByteRateLimiter::new(bytes_per_second),
        }
    }

    /// Changes the rate in both directions.
    pub(crate) fn set_rate(&self, bytes_per_second: u64) {
        for limiter in [&self.sent, &self.received] {
            limiter.bytes_per_second.store(bytes_per_second, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn rate_limiter_delays_each_transfer_behind_earlier_ones() {
        let limiter = ByteRateLimiter::new(1 << 20);
        assert_eq!(limiter.transfer_time(3 << 19), Duration::from_millis(1500));
        let started = Instant::now();
        for _ in 0..3 {
            limiter.acquire(THROTTLED_BYTES_MIN).await;
        }
        assert!(
            started.elapsed() >= limiter.transfer_time(2 * THROTTLED_BYTES_MIN),
            "the third waits for two"
        );
        assert_eq!(ByteRateLimiter::new(0).transfer_time(usize::MAX), Duration::ZERO);
    }

    #[tokio::test]
    async fn paced_write_is_followed_by_a_pause_of_equal_length() {
        let limiter = ByteRateLimiter::new(1 << 30);
        assert!(ByteRateLimiter::new(0).acquire_write_permit(THROTTLED_BYTES_MIN).await.is_none());
        assert!(limiter.acquire_write_permit(THROTTLED_BYTES_MIN - 1).await.is_none());
        let mut permit = limiter.acquire_write_permit(THROTTLED_BYTES_MIN).await.unwrap();
        assert!(
            futures::poll!(Box::pin(limiter.acquire_write_permit(THROTTLED_BYTES_MIN)))
                .is_pending(),
            "one at a time"
        );
        let write_time = Duration::from_hours(1);
        let now = Instant::now();
        permit.started = now.checked_sub(write_time).unwrap();
        permit.release();
        assert!(*limiter.next.lock().await >= now + write_time);
    }

    #[tokio::test(start_paused = true)]
    async fn fast_disk_reaches_the_full_configured_rate() {
        let limiter = ByteRateLimiter::new(64 << 20);
        let started = Instant::now();
        for _ in 0..=256 {
            let permit = limiter.acquire_write_permit(256 << 10).await.unwrap();
            tokio::time::advance(Duration::from_millis(1)).await;
            permit.release();
        }
        assert!((1000..1005).contains(&started.elapsed().as_millis()), "{:?}", started.elapsed());
    }
}
