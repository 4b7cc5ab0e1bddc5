//! The state that all groups of a node share about the path to one peer: its round trip, and the
//! pipelined requests on it.

use crate::NodeId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// The payload of pipelined requests to one peer at which each group falls back to one request at a
/// time. It keeps many full windows from overflowing the transport's queues.
const PIPELINED_BYTES_MAX: usize = 8 << 20;
/// The number of pipelined requests to one peer at which each group falls back to one request at a
/// time.
const PIPELINED_REQUESTS_MAX: usize = 512;
/// The round trip is the minimum over the current and the previous period of this length.
const ROUND_TRIP_PERIOD: Duration = Duration::from_secs(1);
/// Why the locks here are never poisoned.
const UNPOISONED: &str = "nothing panics under this lock";

/// The links to the peers that this node currently sends Raft messages to.
#[derive(Debug, Default)]
pub(crate) struct Links(Mutex<BTreeMap<NodeId, Weak<Link>>>);

impl Links {
    pub(crate) fn to(&self, peer: NodeId) -> Arc<Link> {
        let mut links = self.0.lock().expect(UNPOISONED);
        links.get(&peer).and_then(Weak::upgrade).unwrap_or_else(|| {
            let link = Arc::default();
            links.retain(|_, link| link.strong_count() > 0);
            links.insert(peer, Arc::downgrade(&link));
            link
        })
    }
}

/// The path to one peer.
#[derive(Debug, Default)]
pub(crate) struct Link(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The start of the current period and its shortest round trip.
    current: Option<(Instant, Duration)>,
    round_trip: Duration,
    pipelined_requests: usize,
    pipelined_bytes: usize,
}

impl Link {
    /// Records the time that a request and its response spent between the nodes.
    pub(crate) fn record_round_trip(&self, sample: Duration, now: Instant) {
        let State { current, round_trip, .. } = &mut *self.lock();
        match current {
            Some((start, shortest)) if now < *start + ROUND_TRIP_PERIOD => {
                *shortest = sample.min(*shortest);
                *round_trip = sample.min(*round_trip);
            }
            _ => {
                let previous = current.replace((now, sample));
                *round_trip = previous.map_or(sample, |(_, shortest)| shortest.min(sample));
            }
        }
    }

    /// Returns the shortest recent round trip, which is the best estimate of the delay without
    /// queueing.
    pub(crate) fn round_trip(&self) -> Duration {
        self.lock().round_trip
    }

    /// Returns the payload of the pipelined requests of all groups.
    pub(crate) fn pipelined_bytes(&self) -> usize {
        self.lock().pipelined_bytes
    }

    /// Returns whether another request may be pipelined.
    pub(super) fn has_room(&self) -> bool {
        let state = self.lock();
        state.pipelined_requests < PIPELINED_REQUESTS_MAX
            && state.pipelined_bytes < PIPELINED_BYTES_MAX
    }

    /// Counts a pipelined request until the result is dropped.
    pub(super) fn reserve(&self, bytes: usize) -> Reservation<'_> {
        let mut state = self.lock();
        state.pipelined_requests += 1;
        state.pipelined_bytes += bytes;
        Reservation { link: self, bytes }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect(UNPOISONED)
    }
}

/// The share of one pipelined request in the limits of its link.
pub(super) struct Reservation<'a> {
    link: &'a Link,
    bytes: usize,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let mut state = self.link.lock();
        state.pipelined_requests -= 1;
        state.pipelined_bytes -= self.bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_round_trip_ignores_queueing_and_follows_a_lasting_change() {
        let link = Link::default();
        let start = Instant::now();
        let estimates = [(0, 5), (0, 2), (0, 90), (1, 20), (2, 21), (2, 3)].map(|(period, ms)| {
            link.record_round_trip(Duration::from_millis(ms), start + ROUND_TRIP_PERIOD * period);
            link.round_trip().as_millis()
        });
        assert_eq!(estimates, [5, 2, 2, 2, 20, 3]);
    }

    #[test]
    fn groups_share_the_limit_of_a_peer() {
        let links = Links::default();
        let [first, second, other] = [1, 1, 2].map(|peer| links.to(NodeId(peer)));
        let reservation = first.reserve(PIPELINED_BYTES_MAX);
        assert!(!second.has_room() && other.has_room());
        drop(reservation);
        assert!(second.has_room());
    }
}
