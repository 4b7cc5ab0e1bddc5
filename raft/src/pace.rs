//! Throttling: new replicas get their logs without starving other traffic of disk and network.
//!
//! The sender limits its rate. The receiver writes one piece at a time, then pauses for as long as the write took:
//! however slow the disk is, clients' records get half of its time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep_until};

/// What is smaller passes at once: it fills no disk, and may be the metadata, which others wait for.
const SMALL_BYTES: usize = 64 << 10;
/// How much lateness is made up for: timers end up to a millisecond late, which would cost a fifth of the rate.
const LATE_MAX: Duration = Duration::from_millis(2);

/// Lets so many bytes a second pass, first come, first served.
#[derive(Debug)]
pub(crate) struct Pace {
    /// All bytes pass at once, if it is 0.
    bytes_per_second: AtomicU64,
    /// When the next bytes may pass.
    next: Mutex<Instant>,
}

/// The right to write to the disk what a new replica lacks.
#[derive(Debug)]
pub(crate) struct Turn<'a> {
    next: MutexGuard<'a, Instant>,
    /// When it was due, and how long its bytes take at the rate.
    due: Instant,
    takes: Duration,
    since: Instant,
}

impl Turn<'_> {
    /// It is written. The next turn comes after as long a time as this one took, or as the rate says.
    pub(crate) fn end(mut self) {
        *self.next = self.due + self.takes.max(2 * self.since.elapsed());
    }
}

/// How fast the replicas that are new to their groups get their logs, over all groups of a node.
#[derive(Debug)]
pub(crate) struct CatchUpPaces {
    /// To other nodes.
    pub(crate) sent: Pace,
    /// From other nodes.
    pub(crate) received: Pace,
}

impl Pace {
    fn new(bytes_per_second: u64) -> Self {
        Self {
            bytes_per_second: AtomicU64::new(bytes_per_second),
            next: Mutex::new(Instant::now()),
        }
    }

    /// Waits until so many bytes may pass.
    pub(crate) async fn pass(&self, bytes: usize) {
        if self.rate() == 0 || bytes < SMALL_BYTES {
            return;
        }
        let mut next = self.next.lock().await;
        *next = wait_until(*next).await + self.takes(bytes);
    }

    /// Waits until nothing else is written, and enough time has gone by since. Nothing, if these bytes need not wait.
    pub(crate) async fn turn(&self, bytes: usize) -> Option<Turn<'_>> {
        if self.rate() == 0 || bytes < SMALL_BYTES {
            return None;
        }
        let next = self.next.lock().await;
        let due = wait_until(*next).await;
        Some(Turn { next, due, takes: self.takes(bytes), since: Instant::now() })
    }

    fn rate(&self) -> u64 {
        self.bytes_per_second.load(Ordering::Relaxed)
    }

    /// How long no others pass after so many bytes.
    fn takes(&self, bytes: usize) -> Duration {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        let micros = bytes.saturating_mul(1_000_000).checked_div(self.rate());
        Duration::from_micros(micros.unwrap_or(0))
    }
}

/// Waits for a moment. Returns the moment from which the next wait counts: that one, unless it is long past.
async fn wait_until(due: Instant) -> Instant {
    if due > Instant::now() {
        sleep_until(due).await;
    }
    Instant::now() - due.elapsed().min(LATE_MAX)
}

impl CatchUpPaces {
    /// The same in both directions.
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        Self { sent: Pace::new(bytes_per_second), received: Pace::new(bytes_per_second) }
    }

    /// Another rate from now on.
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
    async fn bytes_pass_one_after_the_other() {
        let pace = Pace::new(1 << 20);
        assert_eq!(pace.takes(3 << 19), Duration::from_millis(1500));
        let began = Instant::now();
        for _ in 0..3 {
            pace.pass(SMALL_BYTES).await;
        }
        assert!(began.elapsed() >= pace.takes(2 * SMALL_BYTES), "the third waits for two");
        assert_eq!(Pace::new(0).takes(usize::MAX), Duration::ZERO);
    }

    #[tokio::test]
    async fn a_disk_rests_for_as_long_as_it_wrote() {
        let pace = Pace::new(1 << 30);
        assert!(Pace::new(0).turn(SMALL_BYTES).await.is_none());
        assert!(pace.turn(SMALL_BYTES - 1).await.is_none());
        let mut turn = pace.turn(SMALL_BYTES).await.unwrap();
        assert!(futures::poll!(Box::pin(pace.turn(SMALL_BYTES))).is_pending(), "one at a time");
        let (wrote, now) = (Duration::from_hours(1), Instant::now());
        turn.since = now.checked_sub(wrote).unwrap();
        turn.end();
        assert!(*pace.next.lock().await >= now + wrote);
    }

    #[tokio::test(start_paused = true)]
    async fn a_fast_disk_takes_the_whole_rate() {
        let (pace, began) = (Pace::new(64 << 20), Instant::now());
        for _ in 0..=256 {
            let turn = pace.turn(256 << 10).await.unwrap();
            tokio::time::advance(Duration::from_millis(1)).await;
            turn.end();
        }
        assert!((1000..1005).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());
    }
}
