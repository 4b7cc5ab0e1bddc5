//! Rate limiting that keeps many streams on a busy log from using all of a node's CPU time.
//!
//! A chunk costs about the same for one record as for twenty: a fetch, a system call and a packet.
//! Above a certain rate of chunks, a stream that has caught up therefore pauses briefly and then
//! sends more records in one chunk. Below that rate, no stream pauses.

use parking_lot::Mutex;
use std::thread::available_parallelism;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The chunk rate limit per second and core. It corresponds to about a tenth of a core.
const CHUNKS_PER_CORE: u32 = 1000;
/// The longest pause. It is also the burst size: this much time's worth of chunks may be sent
/// without a pause.
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// Pauses end at multiples of this interval.
const ALIGNMENT: Duration = Duration::from_millis(25);

/// The rate limiter that all streams of a node share.
pub(crate) struct StreamPace {
    chunk_interval: Duration,
    started: Instant,
    /// The time at which all chunks so far would have been sent at the rate limit.
    scheduled_until: Mutex<Instant>,
}

impl StreamPace {
    pub(crate) fn new() -> Self {
        let cores =
            available_parallelism().map_or(1, |cores| u32::try_from(cores.get()).unwrap_or(1));
        Self {
            chunk_interval: Duration::from_secs(1) / (CHUNKS_PER_CORE * cores),
            started: Instant::now(),
            scheduled_until: Mutex::new(Instant::now()),
        }
    }

    /// Counts a chunk and returns the pause before it. Pauses are aligned, so that streams reach
    /// the same offset and share chunks.
    pub(crate) fn next_chunk(&self) -> impl Future<Output = ()> + use<> {
        let now = Instant::now();
        let align = |until: Instant| {
            until
                - Duration::from_nanos_u128(
                    (until - self.started).as_nanos() % ALIGNMENT.as_nanos(),
                )
        };
        let until = self.pause(now).map(align).filter(|until| *until > now);
        async move {
            if let Some(until) = until {
                sleep_until(until).await;
            }
        }
    }

    /// Counts a chunk and returns the end of its stream's pause, if there is one.
    fn pause(&self, now: Instant) -> Option<Instant> {
        let mut scheduled_until = self.scheduled_until.lock();
        *scheduled_until =
            ((*scheduled_until).max(now) + self.chunk_interval).min(now + 2 * PAUSE_MAX);
        (*scheduled_until > now + PAUSE_MAX).then(|| *scheduled_until - PAUSE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_are_throttled_only_above_the_rate_and_pauses_are_bounded() {
        let now = Instant::now();
        let pace = StreamPace {
            chunk_interval: PAUSE_MAX / 10,
            started: now,
            scheduled_until: Mutex::new(now),
        };
        assert!((0..10).all(|_| pace.pause(now).is_none()));
        assert_eq!(pace.pause(now), Some(now + pace.chunk_interval));
        assert_eq!((0..100).filter_map(|_| pace.pause(now)).max(), Some(now + PAUSE_MAX));
        assert_eq!(pace.pause(now + 2 * PAUSE_MAX), None);
    }
}
