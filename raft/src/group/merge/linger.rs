//! Decides whether the next merge waits for the callers of the previous one.
//!
//! Callers that send their next record as soon as they get a response split into two alternating
//! sets: one set is being replicated while the other prepares its next records. If the next merge
//! waits for the callers that just got a response, all of them share one replication round, which
//! halves the number of rounds. MySQL's `binlog_group_commit_sync_no_delay_count` does the same
//! with a fixed count.
//!
//! Waiting would only delay records that arrive independently of responses. That workload is
//! detected when the expected batches do not arrive in time, and lingering is then paused for a
//! while.

use std::time::Duration;
use tokio::time::Instant;

/// The minimum number of batches in a merge for the next merge to linger.
const BATCHES_MIN: usize = 3;
/// A merge lingers for at most this multiple of the previous merge's duration, and never longer
/// than [`LINGER_MAX`].
const DURATION_FACTOR: u32 = 4;
const LINGER_MAX: Duration = Duration::from_millis(10);
/// After this many consecutive timeouts, lingering is suspended for [`PAUSE`]. A single timeout may
/// just mean that a caller has left.
const MISSES_MAX: u32 = 2;
const PAUSE: Duration = Duration::from_secs(1);

/// The recent results of lingering in one group.
#[derive(Debug, Default)]
pub(super) struct Linger {
    misses: u32,
    paused_until: Option<Instant>,
}

impl Linger {
    /// Returns how long to wait for another `batches` batches after a merge of that many batches
    /// lasted `elapsed`.
    pub(super) fn duration_after(
        &self,
        batches: usize,
        elapsed: Duration,
        now: Instant,
    ) -> Option<Duration> {
        let is_paused = self.paused_until.is_some_and(|until| now < until);
        (batches >= BATCHES_MIN && !is_paused).then(|| (elapsed * DURATION_FACTOR).min(LINGER_MAX))
    }

    /// Records whether all expected batches arrived in time.
    pub(super) fn record_result(&mut self, in_time: bool, now: Instant) {
        self.misses = if in_time { 0 } else { self.misses + 1 };
        if self.misses == MISSES_MAX {
            *self = Self { misses: 0, paused_until: Some(now + PAUSE) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND: Duration = Duration::from_millis(1);

    #[test]
    fn a_merge_lingers_after_several_batches_for_a_few_rounds() {
        let linger = Linger::default();
        let now = Instant::now();
        assert_eq!(linger.duration_after(BATCHES_MIN - 1, ROUND, now), None);
        assert_eq!(linger.duration_after(BATCHES_MIN, ROUND, now), Some(ROUND * DURATION_FACTOR));
        assert_eq!(
            linger.duration_after(BATCHES_MIN, Duration::from_secs(2), now),
            Some(LINGER_MAX)
        );
    }

    #[test]
    fn linger_is_paused_after_two_consecutive_useless_waits() {
        let mut linger = Linger::default();
        let now = Instant::now();
        for in_time in [false, true, false] {
            linger.record_result(in_time, now);
            assert!(linger.duration_after(10, ROUND, now).is_some());
        }
        linger.record_result(false, now);
        assert_eq!(linger.duration_after(10, ROUND, now + PAUSE / 2), None);
        assert!(linger.duration_after(10, ROUND, now + PAUSE).is_some());
    }
}
