//! Decides whether the next wave waits for the producers of the previous one.
//!
//! Producers with a full window send more as soon as they get a response. Without a wait they split
//! into alternating sets: one is being replicated while the other prepares its next records. With
//! it, all of them share each wave. MySQL's `binlog_group_commit_sync_no_delay_count` does the same
//! with a fixed count.
//!
//! Waiting only delays records that arrive independently of responses. The expected batches then do
//! not arrive in time, and lingering pauses for longer and longer.

use std::time::Duration;
use tokio::time::Instant;

/// The consecutive useless waits that start a pause. A single one may mean that a producer has
/// left.
const MISSES_MAX: u32 = 2;
/// The consecutive successes after which a pause is short again. One or two can be chance.
const HITS_MIN: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(16);

/// The recent results of lingering.
#[derive(Debug, Default)]
pub(super) struct Linger {
    hits: u32,
    misses: u32,
    last_pause: Duration,
    paused_until: Option<Instant>,
}

impl Linger {
    pub(super) fn is_paused(&self) -> bool {
        self.paused_until.is_some_and(|until| Instant::now() < until)
    }

    /// Records whether the expected batches arrived in time.
    pub(super) fn record(&mut self, is_hit: bool) {
        (self.hits, self.misses) =
            if is_hit { (self.hits.saturating_add(1), 0) } else { (0, self.misses + 1) };
        if self.hits >= HITS_MIN {
            self.last_pause = Duration::ZERO;
        }
        if self.misses == MISSES_MAX {
            self.misses = 0;
            self.last_pause = (2 * self.last_pause).clamp(PAUSE_MIN, PAUSE_MAX);
            self.paused_until = Some(Instant::now() + self.last_pause);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn pauses_grow_until_lingering_pays_again() {
        let mut linger = Linger::default();
        for (hits, pauses) in [(0, 1), (1, 2), (1, 4), (HITS_MIN, 1)] {
            (0..hits).for_each(|_| linger.record(true));
            linger.record(false);
            assert!(!linger.is_paused());
            linger.record(false);
            for _ in 0..pauses {
                assert!(linger.is_paused());
                advance(PAUSE_MIN).await;
            }
            assert!(!linger.is_paused());
        }
    }
}
