//! The time for which a cluster has been running, by which holds expire.
//!
//! The controller records a [`Beat`] every hour. Time counts only up to the last beat, and not
//! within an outage, so a node that returns from a shutdown expires nothing before the controller
//! has recorded that shutdown. The state is in the metadata, so a failover does not change it.
//!
//! Invariants:
//! - The outages are in order, do not overlap, and end by the last beat.
//! - There are at most `OUTAGES_MAX`.
//!
//! The constants decide how a beat is applied, so changing one needs a feature level.

use super::IDLE_MS_MAX;
use crate::invariants::{CheckResult, ensure};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use storage::planted;

const BEAT_INTERVAL_MS: i64 = 3_600_000;
/// The shortest outage. A restart can follow the last beat by a whole interval.
const OUTAGE_MS_MIN: i64 = 2 * BEAT_INTERVAL_MS;
/// The maximum number of outages. Beyond it, the oldest two are merged, which only prolongs holds.
const OUTAGES_MAX: usize = 256;

/// A statement of the controller that the cluster is running.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beat {
    /// The time since which this node has seen the cluster with a controller.
    pub since_ms: i64,
    pub at_ms: i64,
}

/// The recent outages of a cluster. Times are milliseconds since the Unix epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningTime {
    /// Without a beat, all time counts.
    last_beat_ms: Option<i64>,
    outages: Vec<Range<i64>>,
}

impl RunningTime {
    /// Returns whether the controller should record a beat. That includes a clock that was set
    /// back.
    pub fn is_beat_due(&self, now_ms: i64) -> bool {
        self.last_beat_ms.is_none_or(|last| last.abs_diff(now_ms).cast_signed() >= BEAT_INTERVAL_MS)
    }

    /// Returns the time since which the cluster has been running for `period_ms`.
    pub fn before(&self, period_ms: i64, now_ms: i64) -> i64 {
        let mut at_ms = self.counted_until(now_ms);
        let mut left_ms = period_ms;
        for outage in self.outages.iter().rev() {
            let ran_ms = at_ms.saturating_sub(outage.end).max(0);
            if ran_ms >= left_ms {
                break;
            }
            left_ms -= ran_ms;
            at_ms = at_ms.min(outage.start);
        }
        at_ms.saturating_sub(left_ms)
    }

    /// Returns the time for which the cluster has been running since `start_ms`.
    pub fn since(&self, start_ms: i64, now_ms: i64) -> i64 {
        let end_ms = self.counted_until(now_ms);
        let overlap = |it: &Range<i64>| it.end.min(end_ms).saturating_sub(it.start.max(start_ms));
        let stopped_ms: i64 = self.outages.iter().map(|outage| overlap(outage).max(0)).sum();
        end_ms.saturating_sub(start_ms).saturating_sub(stopped_ms).max(0)
    }

    fn counted_until(&self, now_ms: i64) -> i64 {
        self.last_beat_ms.map_or(now_ms, |last| last.min(now_ms))
    }

    pub(crate) fn apply(&mut self, Beat { since_ms, at_ms }: Beat) {
        let previous = self.last_beat_ms.replace(at_ms);
        let resumed_ms = since_ms.min(at_ms);
        if let Some(last) = previous
            && resumed_ms.saturating_sub(last) >= OUTAGE_MS_MIN
        {
            self.outages.push(last..resumed_ms);
        }
        if planted!(ShutdownCounts) {
            self.outages.clear();
        }
        // An outage after this beat was recorded by a clock that was ahead.
        self.outages.retain(|outage| outage.end <= at_ms);
        let oldest_ms = self.before(IDLE_MS_MAX, at_ms);
        self.outages.retain(|outage| outage.end > oldest_ms);
        if self.outages.len() > OUTAGES_MAX {
            let oldest = self.outages.remove(0);
            self.outages.first_mut().expect("the limit is above zero").start = oldest.start;
        }
    }

    /// Returns the number of integers in the encoded state.
    pub(crate) fn numbers(&self) -> usize {
        self.last_beat_ms.map_or(0, |_| 4 + 2 * self.outages.len())
    }

    pub(crate) fn check_invariants(&self) -> CheckResult {
        let times = self.outages.iter().flat_map(|outage| [outage.start, outage.end]);
        ensure!(times.chain(self.last_beat_ms).is_sorted(), "the outages are out of order");
        ensure!(self.outages.len() <= OUTAGES_MAX, "there are too many outages");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 24 * BEAT_INTERVAL_MS;

    /// Applies beats, each given by the day on which its node has started and its own day.
    fn after(beats: &[(i64, i64)]) -> RunningTime {
        let mut time = RunningTime::default();
        for (since, at) in beats {
            time.apply(Beat { since_ms: since * DAY_MS, at_ms: at * DAY_MS });
            time.check_invariants().unwrap();
        }
        time
    }

    #[test]
    fn only_the_time_between_beats_of_a_running_cluster_counts() {
        for (beats, today, days) in [
            (&[][..], 9, 9),
            (&[(0, 0), (0, 9)], 9, 9),
            // The controller has yet to record the shutdown.
            (&[(0, 2)], 50, 2),
            (&[(0, 2), (50, 50)], 50, 2),
            (&[(0, 2), (50, 53), (60, 61)], 61, 6),
            // The new controller has been running all along.
            (&[(0, 2), (1, 5)], 5, 5),
            // The clocks were a year ahead, and are corrected.
            (&[(0, 2), (365, 365)], 3, 2),
            (&[(0, 2), (365, 365), (365, 3)], 3, 3),
        ] {
            let time = after(beats);
            assert_eq!(time.since(0, today * DAY_MS), days * DAY_MS, "{beats:?}");
            assert_eq!(time.before(days * DAY_MS, today * DAY_MS), 0, "{beats:?}");
        }
    }

    #[test]
    fn outages_are_kept_only_while_they_matter_and_are_bounded() {
        assert_eq!(after(&[(0, 0), (5, 34)]).outages.len(), 1);
        assert_eq!(after(&[(0, 0), (5, 36)]).outages.len(), 0);
        let daily: Vec<_> = (0..1000).map(|day| (day, day)).collect();
        let time = after(&daily);
        assert_eq!((time.outages.len(), time.since(0, 999 * DAY_MS)), (OUTAGES_MAX, 0));
    }

    #[test]
    fn a_beat_is_due_hourly_and_after_the_clock_was_set_back() {
        let time = after(&[(0, 1)]);
        let due = [0, DAY_MS + 1, DAY_MS + BEAT_INTERVAL_MS].map(|now| time.is_beat_due(now));
        assert_eq!(due, [true, false, true]);
    }
}
