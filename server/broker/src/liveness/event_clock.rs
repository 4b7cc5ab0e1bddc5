//! The clock of the event history: the median of the brokers' clocks, so that a broker with a wrong
//! clock does not reorder the history. Unlike the clock for deletions, it must not jitter with the
//! round-trip time, because events are milliseconds apart.

use parking_lot::Mutex;
use raft::NodeId;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// Smaller differences from the local clock are rounding errors.
const ROUNDING_MS: u64 = 5;

/// An estimate of each other broker's clock at an instant.
#[derive(Debug, Default)]
pub(crate) struct EventClock(Mutex<BTreeMap<NodeId, (Instant, i64)>>);

fn extrapolate(&(at, ms): &(Instant, i64)) -> i64 {
    ms.saturating_add(i64::try_from(at.elapsed().as_millis()).unwrap_or(i64::MAX))
}

impl EventClock {
    /// Records that a broker read `ms` after `sent_at`. The estimate starts at the local clock, and
    /// moves only as far as a reading requires.
    pub(super) fn record(&self, broker: NodeId, sent_at: Instant, ms: i64, local_ms: i64) {
        let mut estimates = self.0.lock();
        let previous = estimates.get(&broker).map_or(local_ms, extrapolate);
        let estimate = previous.clamp(ms, extrapolate(&(sent_at, ms)));
        estimates.insert(broker, (Instant::now(), estimate));
    }

    pub(crate) fn has_read(&self, broker: NodeId) -> bool {
        self.0.lock().contains_key(&broker)
    }

    /// Returns the median of the local clock and those of `peers`, and forgets all others. An
    /// unread clock counts as equal to the local one.
    pub(super) fn now_ms(&self, peers: &[NodeId], local_ms: i64) -> i64 {
        let mut estimates = self.0.lock();
        estimates.retain(|broker, _| peers.contains(broker));
        let mut times: Vec<i64> = estimates.values().map(extrapolate).collect();
        times.resize(peers.len() + 1, local_ms);
        times.sort_unstable();
        let median = times.get(peers.len() / 2).copied();
        median.filter(|ms| ms.abs_diff(local_ms) > ROUNDING_MS).unwrap_or(local_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn a_wrong_clock_is_outvoted_and_a_slow_response_changes_nothing() {
        let peers = [NodeId(2), NodeId(3)];
        let clock = EventClock::default();
        let sent_at = Instant::now();
        clock.record(peers[0], sent_at, 1_000, 90_000);
        assert_eq!(clock.now_ms(&peers, 90_000), 90_000);
        clock.record(peers[1], sent_at, 1_000, 90_000);
        assert_eq!(clock.now_ms(&peers, 90_000), 1_000);
        tokio::time::advance(Duration::from_millis(1_500)).await;
        for peer in peers {
            clock.record(peer, sent_at, 2_400, 91_500);
        }
        assert_eq!(clock.now_ms(&peers, 91_500), 2_500);
    }
}
