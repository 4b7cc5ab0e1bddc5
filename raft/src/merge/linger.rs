//! Whether the next merge waits for the callers of the last one.
//!
//! Callers that send their next record as soon as they are answered fall into two groups that take turns: one is replicated while the
//! other comes back. If the next merge waits for those who were just answered, all of them share one round, and there are half as many
//! rounds. MySQL's `binlog_group_commit_sync_no_delay_count` does the same with a fixed number.
//!
//! Records that come at their own pace, whatever was answered, would only be delayed. They show themselves by not coming in time, and
//! then nothing lingers for a while.

use std::time::Duration;
use tokio::time::Instant;

/// Fewer batches in a merge promise no more for the next one.
const BATCHES_MIN: usize = 3;
/// A merge lingers for at most so many times what the last one took, and never longer than [`LINGER_MAX`].
const ROUNDS_MAX: u32 = 4;
const LINGER_MAX: Duration = Duration::from_millis(10);
/// After so many waits in a row that were in vain, there is none for [`PAUSE`]. One may be a caller who has left.
const MISSES_MAX: u32 = 2;
const PAUSE: Duration = Duration::from_secs(1);

/// What came of lingering in one group.
#[derive(Debug, Default)]
pub(super) struct Linger {
    misses: u32,
    paused_until: Option<Instant>,
}

impl Linger {
    /// How long to wait, after a merge of so many batches that took so long, for as many further ones.
    pub(super) fn after(&self, batches: usize, took: Duration, now: Instant) -> Option<Duration> {
        let is_paused = self.paused_until.is_some_and(|until| now < until);
        (batches >= BATCHES_MIN && !is_paused).then(|| (took * ROUNDS_MAX).min(LINGER_MAX))
    }

    /// Notes whether all batches came in that time.
    pub(super) fn ended(&mut self, were_in_time: bool, now: Instant) {
        self.misses = if were_in_time { 0 } else { self.misses + 1 };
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
        let (linger, now) = (Linger::default(), Instant::now());
        assert_eq!(linger.after(BATCHES_MIN - 1, ROUND, now), None);
        assert_eq!(linger.after(BATCHES_MIN, ROUND, now), Some(ROUND * ROUNDS_MAX));
        assert_eq!(linger.after(BATCHES_MIN, Duration::from_secs(2), now), Some(LINGER_MAX));
    }

    #[test]
    fn nothing_lingers_for_a_while_after_two_waits_in_vain() {
        let (mut linger, now) = (Linger::default(), Instant::now());
        for were_in_time in [false, true, false] {
            linger.ended(were_in_time, now);
            assert!(linger.after(10, ROUND, now).is_some());
        }
        linger.ended(false, now);
        assert_eq!(linger.after(10, ROUND, now + PAUSE / 2), None);
        assert!(linger.after(10, ROUND, now + PAUSE).is_some());
    }
}
