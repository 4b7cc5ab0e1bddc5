//! Back-off between connection attempts.

use std::time::Duration;

/// A connection that lasted this long counts as healthy and resets the back-off.
pub(super) const HEALTHY_AFTER: Duration = Duration::from_secs(1);

/// Capped exponential back-off with jitter. The first attempt is immediate. The n-th waits between
/// half and all of `2 × min × 2^(n-2)`, capped at `max`, so that many nodes do not reconnect to a
/// peer in lockstep.
#[derive(Debug)]
pub(super) struct Backoff {
    attempts: u32,
    min: Duration,
    max: Duration,
}

impl Backoff {
    /// Creates a back-off whose delays are bounded by `min` and `max`.
    pub(super) fn new(min: Duration, max: Duration) -> Self {
        Self { attempts: 0, min, max }
    }

    /// Counts an attempt and returns the delay before it. `jitter` must be in `0..1`.
    pub(super) fn next_delay(&mut self, jitter: f64) -> Duration {
        let doublings = self.attempts;
        self.attempts = self.attempts.saturating_add(1);
        match doublings {
            0 => Duration::ZERO,
            n => {
                let upper_bound = self.min.saturating_mul(1 << n.min(16)).min(self.max);
                upper_bound / 2 + (upper_bound / 2).mul_f64(jitter)
            }
        }
    }

    /// Makes the next attempt immediate.
    pub(super) fn reset(&mut self) {
        self.attempts = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backoff() -> Backoff {
        Backoff::new(Duration::from_millis(50), Duration::from_secs(1))
    }

    #[test]
    fn backoff_doubles_up_to_one_second() {
        let mut backoff = backoff();
        let delays: Vec<u128> = (0..8).map(|_| backoff.next_delay(1.0).as_millis()).collect();
        assert_eq!(delays, [0, 100, 200, 400, 800, 1000, 1000, 1000]);
    }

    #[test]
    fn jitter_reduces_the_delay_by_at_most_half() {
        let mut backoff = backoff();
        let delays: Vec<u128> = (0..6).map(|_| backoff.next_delay(0.0).as_millis()).collect();
        assert_eq!(delays, [0, 50, 100, 200, 400, 500]);
    }

    #[test]
    fn after_a_reset_the_dial_is_immediate() {
        let mut backoff = backoff();
        backoff.next_delay(0.5);
        backoff.next_delay(0.5);
        backoff.reset();
        assert_eq!(backoff.next_delay(0.5), Duration::ZERO);
    }

    #[test]
    fn a_thousand_failures_do_not_overflow() {
        let mut backoff = Backoff { attempts: u32::MAX - 1, ..backoff() };
        backoff.next_delay(1.0);
        assert_eq!(backoff.next_delay(1.0), Duration::from_secs(1));
    }
}
