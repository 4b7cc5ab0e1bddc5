//! The commit delay: a pause between two shared writes, so that more small writes share one
//! barrier, like `commit_delay` in Postgres.
//!
//! When all cores are busy, writes wait for CPU time anyway, and fewer barriers leave more of it
//! for them. When a core is idle, a pause would only add latency. The delay therefore adapts to the
//! machine's idle time:
//!
//! | idle time across all cores | delay |
//! |---|---|
//! | less than [`IDLE_PERCENT_LOW`] | grows by [`STEP`], up to [`DELAY_MAX`] |
//! | more than [`IDLE_PERCENT_HIGH`] | is halved |
//! | unknown, as on systems without `/proc/stat` | is zero |
//!
//! The delay is measured from the start of a write, so a slow disk causes no additional pause.
//! There is also no delay after a write with few operations or with large ones.

use crate::log::{LogCore, Turn};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::time::{Duration, Instant};

const DELAY_MAX: Duration = Duration::from_millis(2);
const STEP: Duration = Duration::from_millis(1);
const IDLE_PERCENT_LOW: u64 = 10;
const IDLE_PERCENT_HIGH: u64 = 20;
/// The kernel counts idle time in hundredths of a second.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// The minimum number of operations in a write that suggests that a delay would collect more of
/// them.
const OPS_MIN: usize = 3;
/// The write size above which no delay is applied, because the barrier's cost is already amortized.
const BYTES_MAX: usize = 64 << 10;

/// The delay of one store.
#[derive(Debug)]
pub(super) struct CommitDelay {
    delay: Duration,
    sampled_at: Instant,
    sample: Option<CpuTime>,
}

/// The CPU time of all cores since boot, in ticks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct CpuTime {
    idle: u64,
    total: u64,
}

impl CommitDelay {
    pub(super) fn new(now: Instant) -> Self {
        Self { delay: Duration::ZERO, sampled_at: now, sample: None }
    }

    /// Returns the minimum time between the start of a shared write and the start of the next.
    pub(super) fn for_write(&mut self, turns: &[Turn<LogCore>], now: Instant) -> Duration {
        if !is_worth_waiting(turns.iter().flat_map(|turn| &turn.ops).map(|op| op.bytes)) {
            return Duration::ZERO;
        }
        if now >= self.sampled_at + SAMPLE_INTERVAL {
            self.sampled_at = now;
            self.adapt(CpuTime::read());
        }
        self.delay
    }

    fn adapt(&mut self, sample: Option<CpuTime>) {
        let previous = std::mem::replace(&mut self.sample, sample);
        let idle =
            sample.zip(previous).and_then(|(now, previous)| now.idle_percent_since(previous));
        self.delay = match idle {
            Some(idle) if idle < IDLE_PERCENT_LOW => (self.delay + STEP).min(DELAY_MAX),
            Some(idle) if idle > IDLE_PERCENT_HIGH => self.delay / 2,
            Some(_) => self.delay,
            None => Duration::ZERO,
        };
    }
}

/// Returns whether the operations are numerous and small enough to justify a delay.
fn is_worth_waiting(sizes: impl Iterator<Item = usize> + Clone) -> bool {
    sizes.clone().count() >= OPS_MIN && sizes.sum::<usize>() <= BYTES_MAX
}

impl CpuTime {
    fn read() -> Option<Self> {
        let file = File::open("/proc/stat").ok()?;
        Self::parse(&BufReader::new(file).lines().next()?.ok()?)
    }

    /// Parses the first line of `proc_stat(5)`. I/O wait counts as idle. Guest time is skipped,
    /// because user time already includes it.
    fn parse(line: &str) -> Option<Self> {
        let columns = line.strip_prefix("cpu ")?.split_whitespace().take(8);
        let ticks: Vec<u64> = columns.map(|ticks| ticks.parse().ok()).collect::<Option<_>>()?;
        Some(Self { idle: ticks.get(3..5)?.iter().sum(), total: ticks.iter().sum() })
    }

    fn idle_percent_since(self, previous: Self) -> Option<u64> {
        let idle = self.idle.saturating_sub(previous.idle);
        (idle * 100).checked_div(self.total.checked_sub(previous.total)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the delay in microseconds after each sample. A sample is a percentage of idle time.
    fn delays<const N: usize>(samples: [Option<u64>; N]) -> [u128; N] {
        let mut delay = CommitDelay::new(Instant::now());
        let mut time = CpuTime { idle: 0, total: 0 };
        delay.adapt(Some(time));
        samples.map(|idle| {
            time = CpuTime { idle: time.idle + idle.unwrap_or(0), total: time.total + 100 };
            delay.adapt(idle.map(|_| time));
            delay.delay.as_micros()
        })
    }

    #[test]
    fn the_delay_grows_while_cores_are_busy_and_shrinks_once_they_idle() {
        let idle = [0, 5, 5, 15, 40, 90, 0].map(Some);
        assert_eq!(delays(idle), [1000, 2000, 2000, 2000, 1000, 500, 1500]);
    }

    #[test]
    fn idle_machine_has_no_delay() {
        assert_eq!(delays([90, 50, 15].map(Some)), [0, 0, 0]);
    }

    #[test]
    fn there_is_no_delay_without_two_samples_in_a_row() {
        assert_eq!(delays([Some(0), None, Some(0), Some(0)]), [1000, 0, 0, 1000]);
        let frozen = CpuTime { idle: 0, total: 0 };
        assert_eq!(
            frozen.idle_percent_since(frozen),
            None,
            "the counters stand still in some sandboxes"
        );
    }

    #[test]
    fn the_commit_delay_applies_only_to_many_small_writes() {
        assert!(is_worth_waiting([200; OPS_MIN].into_iter()));
        assert!(!is_worth_waiting([200].into_iter()));
        assert!(!is_worth_waiting([BYTES_MAX; OPS_MIN].into_iter()));
    }

    #[test]
    fn idle_time_is_parsed_from_proc_stat() {
        let line = "cpu  100 1 20 3000 400 0 5 7 90 1";
        assert_eq!(CpuTime::parse(line), Some(CpuTime { idle: 3400, total: 3533 }));
        for invalid in ["", "cpu0 1 2 3 4 5", "cpu  1 2 3", "cpu  1 2 x 4 5"] {
            assert_eq!(CpuTime::parse(invalid), None, "{invalid}");
        }
    }
}
