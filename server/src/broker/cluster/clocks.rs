//! Protection against clock skew between brokers. Retention runs on the partition leader, so a leader whose clock is
//! days ahead would delete all records on every replica. Time-based deletion therefore uses the median of the brokers'
//! clocks. A broker whose clock is behind the median uses its own, because the records that it timestamped are younger
//! than they appear.

use super::Cluster;
use crate::metadata::Image;
use parking_lot::Mutex;
use raft::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The clock skew above which a clock is reported as wrong.
const TOLERATED_MS: i64 = 60_000;

/// The last clock reading of each other broker: when it was taken, and its value in milliseconds since the Unix epoch.
#[derive(Debug, Default)]
pub(super) struct Clocks(Mutex<BTreeMap<NodeId, (Instant, i64)>>);

impl Clocks {
    /// Records the clock reading `ms` from a broker's response to a request that was sent at `asked`.
    pub(super) fn note(&self, broker: NodeId, asked: Instant, ms: i64) {
        // Assume that the broker read its clock halfway through the round trip.
        let at = asked + asked.elapsed() / 2;
        self.0.lock().insert(broker, (at, ms));
    }

    /// Discards the clock readings of removed brokers.
    pub(super) fn forget_removed(&self, image: &Image) {
        self.0.lock().retain(|broker, _| image.broker(*broker).is_some());
    }

    /// Returns the estimated current reading of every broker's clock, including this broker's.
    fn now(&self, me: NodeId, own_ms: i64) -> BTreeMap<NodeId, i64> {
        let told = self.0.lock();
        let on = |(at, ms): &(Instant, i64)| ms.saturating_add(millis(at.elapsed()));
        told.iter().map(|(broker, told)| (*broker, on(told))).chain([(me, own_ms)]).collect()
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// Returns the median time. For an even count it picks the earlier one, which deletes less.
fn middle(times: &BTreeMap<NodeId, i64>) -> i64 {
    let mut sorted: Vec<i64> = times.values().copied().collect();
    sorted.sort_unstable();
    sorted.get((sorted.len().saturating_sub(1)) / 2).copied().unwrap_or_default()
}

/// Returns the time that a broker whose clock reads `own_ms` uses for time-based deletion.
fn removal_time(times: &BTreeMap<NodeId, i64>, own_ms: i64) -> i64 {
    middle(times).min(own_ms)
}

/// Describes the skew of a broker's clock.
fn told(broker: NodeId, ahead_ms: i64) -> String {
    let minutes = ahead_ms.unsigned_abs() / 60_000;
    let span = match minutes {
        0..120 => format!("{minutes} minutes"),
        120..2880 => format!("{} hours", minutes / 60),
        _ => format!("{} days", minutes / 1440),
    };
    let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
    format!("the clock of broker {broker} is {span} {side} the others'")
}

impl Cluster {
    /// Returns the time to use for time-based deletion, in milliseconds since the Unix epoch.
    pub(in crate::broker) fn now_ms(&self) -> i64 {
        let own = self.replicas.now_ms();
        removal_time(&self.liveness.clocks.now(self.router.id(), own), own)
    }

    /// Returns a description of each clock that differs from the median by more than the tolerance.
    pub(super) fn wrong_clocks(&self) -> BTreeMap<NodeId, String> {
        let times = self.liveness.clocks.now(self.router.id(), self.replicas.now_ms());
        let middle = middle(&times);
        let wrong = times.into_iter().map(|(broker, ms)| (broker, ms - middle));
        let wrong = wrong.filter(|(_, ahead)| ahead.abs() > TOLERATED_MS);
        wrong.map(|(broker, ahead)| (broker, told(broker, ahead))).collect()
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
            assert_eq!(middle(&times), expected, "{all:?}");
            assert_eq!(removal_time(&times, 15 * DAY), expected, "{all:?}");
            assert_eq!(removal_time(&times, 0), 0, "a slow clock must not expire its own records");
        }
    }

    #[test]
    fn removed_brokers_clock_is_ignored() {
        let clocks = Clocks::default();
        clocks.note(NodeId(2), Instant::now(), 1_000_000);
        clocks.forget_removed(&Image::default());
        assert_eq!(clocks.now(NodeId(1), 5), [(NodeId(1), 5)].into());
    }

    #[test]
    fn reported_peer_clock_advances_with_local_time() {
        let clocks = Clocks::default();
        let asked = Instant::now().checked_sub(Duration::from_secs(20)).unwrap();
        clocks.note(NodeId(2), asked, 1_000_000);
        let now = clocks.now(NodeId(1), 5);
        assert!(now[&NodeId(2)] >= 1_010_000 && now[&NodeId(1)] == 5, "{now:?}");
        assert_eq!(
            told(NodeId(2), 8 * 86_400_000),
            "the clock of broker 2 is 8 days ahead of the others'"
        );
    }
}
