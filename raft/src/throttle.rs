//! Throttling: new replicas get their logs without starving other traffic of disk and network.
//!
//! The sender limits its rate. The receiver writes one piece at a time, then pauses for as long as the write took:
//! however slow the disk is, clients' records get half of its time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep_until};

/// Smaller writes are not throttled: they put little load on the disk, and may be metadata that other operations wait
/// for.
const SMALL_BYTES: usize = 64 << 10;
/// The maximum timer delay that is compensated. Timers fire up to a millisecond late, which would otherwise cost a
/// fifth of the rate.
const LATE_MAX: Duration = Duration::from_millis(2);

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
    /// The scheduled start of the write; `takes` is the time that its bytes take at the configured rate.
    due: Instant,
    takes: Duration,
    since: Instant,
}

impl CatchUpWritePermit<'_> {
    /// Releases the permit after the write. The next write waits for as long as this one took, or longer if the rate
    /// limit requires it.
    pub(crate) fn end(mut self) {
        *self.next = self.due + self.takes.max(2 * self.since.elapsed());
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
    pub(crate) async fn pass(&self, bytes: usize) {
        if self.rate() == 0 || bytes < SMALL_BYTES {
            return;
        }
        let mut next = self.next.lock().await;
        *next = wait_until(*next).await + self.takes(bytes);
    }

    /// Waits until the previous write and the pause after it are over. Returns `None` if `bytes` is exempt from
    /// throttling.
    pub(crate) async fn turn(&self, bytes: usize) -> Option<CatchUpWritePermit<'_>> {
        if self.rate() == 0 || bytes < SMALL_BYTES {
            return None;
        }
        let next = self.next.lock().await;
        let due = wait_until(*next).await;
        Some(CatchUpWritePermit { next, due, takes: self.takes(bytes), since: Instant::now() })
    }

    fn rate(&self) -> u64 {
        self.bytes_per_second.load(Ordering::Relaxed)
    }

    /// Returns the time that `bytes` take at the configured rate.
    fn takes(&self, bytes: usize) -> Duration {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        let micros = bytes.saturating_mul(1_000_000).checked_div(self.rate());
        Duration::from_micros(micros.unwrap_or(0))
    }
}

/// Sleeps until `due`. Returns the time from which the next delay is measured: `due`, unless that is long past.
async fn wait_until(due: Instant) -> Instant {
    if due > Instant::now() {
        sleep_until(due).await;
    }
    Instant::now() - due.elapsed().min(LATE_MAX)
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
    pub(crate) fn set(&self, bytes_per_second: u64) {
        for pace in [&self.sent, &self.received] {
            pace.bytes_per_second.store(bytes_per_second, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn rate_limiter_delays_each_transfer_behind_earlier_ones() {
        let pace = ByteRateLimiter::new(1 << 20);
        assert_eq!(pace.takes(3 << 19), Duration::from_millis(1500));
        let began = Instant::now();
        for _ in 0..3 {
            pace.pass(SMALL_BYTES).await;
        }
        assert!(began.elapsed() >= pace.takes(2 * SMALL_BYTES), "the third waits for two");
        assert_eq!(ByteRateLimiter::new(0).takes(usize::MAX), Duration::ZERO);
    }

    #[tokio::test]
    async fn paced_write_is_followed_by_a_pause_of_equal_length() {
        let pace = ByteRateLimiter::new(1 << 30);
        assert!(ByteRateLimiter::new(0).turn(SMALL_BYTES).await.is_none());
        assert!(pace.turn(SMALL_BYTES - 1).await.is_none());
        let mut turn = pace.turn(SMALL_BYTES).await.unwrap();
        assert!(futures::poll!(Box::pin(pace.turn(SMALL_BYTES))).is_pending(), "one at a time");
        let (wrote, now) = (Duration::from_hours(1), Instant::now());
        turn.since = now.checked_sub(wrote).unwrap();
        turn.end();
        assert!(*pace.next.lock().await >= now + wrote);
    }

    #[tokio::test(start_paused = true)]
    async fn fast_disk_reaches_the_full_configured_rate() {
        let (pace, began) = (ByteRateLimiter::new(64 << 20), Instant::now());
        for _ in 0..=256 {
            let turn = pace.turn(256 << 10).await.unwrap();
            tokio::time::advance(Duration::from_millis(1)).await;
            turn.end();
        }
        assert!((1000..1005).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());
    }
}
