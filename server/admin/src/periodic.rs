//! The schedule of work that visits every segment once per period.
//!
//! A hash assigns each segment a time within the period. That spreads the work evenly and leaves no
//! progress to lose in a restart. The time differs in each period, so a node that is down at the
//! same time every week does not always miss the same segments.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

/// Returns whether the segment is scheduled within `time_ms`. Checking the last two intervals
/// suffices, because a longer range covers one of them entirely.
pub(crate) fn is_due(segment: impl Hash, period_ms: u64, time_ms: &Range<u64>) -> bool {
    let Some(last) = time_ms.end.checked_div(period_ms) else { return false };
    (last.saturating_sub(1)..=last).any(|interval| {
        let mut hasher = DefaultHasher::new();
        (&segment, interval).hash(&mut hasher);
        time_ms.contains(&(interval * period_ms).saturating_add(hasher.finish() % period_ms))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD_MS: u64 = 1000;

    /// Returns which of the hundred checks within `interval` find the segment due.
    fn due_checks(segment: u32, interval: u64) -> Vec<u64> {
        let time =
            |check: u64| interval * PERIOD_MS + check * 10..interval * PERIOD_MS + check * 10 + 10;
        (0..100).filter(|check| is_due(segment, PERIOD_MS, &time(*check))).collect()
    }

    #[test]
    fn each_segment_is_scrubbed_once_per_interval_and_checks_are_spread_out() {
        let mut due_at = [0; 100];
        for segment in 0..2000 {
            let [check] = due_checks(segment, 7)[..] else {
                panic!("{:?}", due_checks(segment, 7))
            };
            due_at[usize::try_from(check).unwrap()] += 1;
        }
        assert!(due_at.iter().all(|count| *count < 50), "{due_at:?}");
    }

    #[test]
    fn the_scrub_time_of_a_segment_varies_between_intervals() {
        assert!((1..10).any(|interval| due_checks(1, interval) != due_checks(1, 0)));
    }

    #[test]
    fn all_segments_are_due_after_a_long_gap_and_none_if_off_or_time_goes_back() {
        let early = 3 * PERIOD_MS;
        let late = 90 * PERIOD_MS + 1;
        for segment in 0..100 {
            assert!(is_due(segment, PERIOD_MS, &(early..late)));
            assert!(!is_due(segment, PERIOD_MS, &(late..early)));
            assert!(!is_due(segment, 0, &(early..late)));
        }
    }
}
