//! Protection against clock skew between brokers. Retention runs on the partition leader, so a
//! leader whose clock is days ahead would delete all records on every replica. Time-based deletion
//! therefore uses the median of the brokers' clocks. A broker whose clock is behind the median uses
//! its own, because the records that it timestamped are younger than they appear. A broker that has
//! read no other clock since its start deletes nothing by time.

use super::Liveness;
use parking_lot::Mutex;
use raft::NodeId;
use server_core::maps::CollectMap;
use server_core::metadata::Image;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The clock skew above which a clock is reported as wrong.
const SKEW_MAX_MS: i64 = 60_000;

/// The last clock reading of each other broker: when it was taken, and its value in milliseconds
/// since the Unix epoch.
#[derive(Debug, Default)]
pub(crate) struct Clocks(Mutex<BTreeMap<NodeId, (Instant, i64)>>);

impl Clocks {
    /// Records the clock reading `ms` from a broker's response to a request that was sent at
    /// `sent_at`.
    pub(super) fn record(&self, broker: NodeId, sent_at: Instant, ms: i64) {
        // Assume that the broker read its clock halfway through the round trip.
        let read_at = sent_at + sent_at.elapsed() / 2;
        self.0.lock().insert(broker, (read_at, ms));
    }

    /// Discards the clock readings of removed brokers.
    pub(crate) fn prune_removed(&self, image: &Image) {
        self.0.lock().retain(|broker, _| image.broker(*broker).is_some());
    }

    /// Returns the estimated current reading of every broker's clock, including this broker's.
    fn readings(&self, local_id: NodeId, local_ms: i64) -> BTreeMap<NodeId, i64> {
        let readings = self.0.lock();
        let extrapolate = |(at, ms): &(Instant, i64)| ms.saturating_add(millis(at.elapsed()));
        readings
            .iter()
            .map(|(broker, readings)| (*broker, extrapolate(readings)))
            .chain([(local_id, local_ms)])
            .collect_map()
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// Returns the median time. For an even count it picks the earlier one, which deletes less.
fn median(times: &BTreeMap<NodeId, i64>) -> i64 {
    let mut sorted: Vec<i64> = times.values().copied().collect();
    sorted.sort_unstable();
    sorted.get((sorted.len().saturating_sub(1)) / 2).copied().unwrap_or_default()
}

/// Returns the time that a broker whose clock reads `local_ms` uses for time-based deletion.
fn deletion_time(times: &BTreeMap<NodeId, i64>, local_ms: i64) -> i64 {
    median(times).min(local_ms)
}

/// Describes the skew of a broker's clock.
fn describe_skew(broker: NodeId, ahead_ms: i64) -> String {
    let minutes = ahead_ms.unsigned_abs() / 60_000;
    let amount = match minutes {
        0..120 => format!("{minutes} minutes"),
        120..2880 => format!("{} hours", minutes / 60),
        _ => format!("{} days", minutes / 1440),
    };
    let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
    format!("the clock of broker {broker} is {amount} {direction} the others'")
}

impl Liveness {
    /// Returns the time to use for time-based deletion, in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> i64 {
        let local_ms = self.replicas.now_ms();
        deletion_time(&self.clocks.readings(self.router.id(), local_ms), local_ms)
    }

    /// Returns whether [`Self::now_ms`] is protected against a skew of this broker's clock, as far
    /// as it can be. A broker can win an election before its first poll of the others has returned.
    pub fn has_compared_clocks(&self) -> bool {
        let is_alone = || self.router.image().brokers().all(|broker| broker.id == self.router.id());
        let has_reading = !self.clocks.0.lock().is_empty();
        has_reading || is_alone()
    }

    /// Returns a description of each clock that differs from the median by more than the tolerance.
    pub fn skewed_clocks(&self) -> BTreeMap<NodeId, String> {
        let times = self.clocks.readings(self.router.id(), self.replicas.now_ms());
        let median_ms = median(&times);
        let skews = times.into_iter().map(|(broker, ms)| (broker, ms - median_ms));
        let skews = skews.filter(|(_, ahead)| ahead.abs() > SKEW_MAX_MS);
        skews.map(|(broker, ahead)| (broker, describe_skew(broker, ahead))).collect_map()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_skewed_clock_does_not_expire_records_early() {
        const DAY: i64 = 86_400_000;
        let times = |all: &[i64]| (1..).map(NodeId).zip(all.iter().copied()).collect();
        for (all, expected) in [
            (vec![7 * DAY], 7 * DAY),
            (vec![15 * DAY, 7 * DAY], 7 * DAY),
            (vec![15 * DAY, 7 * DAY, 7 * DAY + 9], 7 * DAY + 9),
            (vec![0, 7 * DAY, 7 * DAY + 9], 7 * DAY),
        ] {
            let times = times(&all);
            assert_eq!(median(&times), expected, "{all:?}");
            assert_eq!(deletion_time(&times, 15 * DAY), expected, "{all:?}");
            assert_eq!(deletion_time(&times, 0), 0, "a slow clock must not expire its own records");
        }
    }

    #[test]
    fn removed_brokers_clock_is_ignored() {
        let clocks = Clocks::default();
        clocks.record(NodeId(2), Instant::now(), 1_000_000);
        clocks.prune_removed(&Image::default());
        assert_eq!(clocks.readings(NodeId(1), 5), [(NodeId(1), 5)].into());
    }

    #[test]
    fn reported_peer_clock_advances_with_local_time() {
        let clocks = Clocks::default();
        let sent_at = Instant::now().checked_sub(Duration::from_secs(20)).unwrap();
        clocks.record(NodeId(2), sent_at, 1_000_000);
        let now = clocks.readings(NodeId(1), 5);
        assert!(now[&NodeId(2)] >= 1_010_000 && now[&NodeId(1)] == 5, "{now:?}");
        assert_eq!(
            describe_skew(NodeId(2), 8 * 86_400_000),
            "the clock of broker 2 is 8 days ahead of the others'"
        );
    }
}
