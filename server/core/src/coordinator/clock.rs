//! The clock on which sessions and rebalance timeouts run. It stops while the coordinator cannot
//! serve its members.
//!
//! A member must not be removed for missed heartbeats that the coordinator caused by being paused
//! or losing its quorum. The leader therefore confirms its quorum every [`CONFIRM_INTERVAL`], and
//! the clock runs for at most `UNCONFIRMED_MAX` after the last confirmation. An outage of any
//! length thus uses up at most that much of a session timeout.

use std::time::{Duration, Instant};

/// How often the leader of a coordinator with members confirms its quorum.
pub const CONFIRM_INTERVAL: Duration = Duration::from_millis(250);
/// How long the clock runs after the last confirmation.
const UNCONFIRMED_MAX: Duration = CONFIRM_INTERVAL.saturating_mul(2);

/// One reading of the leader's clocks.
#[derive(Debug, Clone, Copy)]
pub struct Moment {
    /// The monotonic clock, for timeouts.
    pub now: Instant,
    /// The wall clock, for stored timestamps, in milliseconds since the Unix epoch.
    pub ms: i64,
}

/// Converts real time into session time, which leaves out the coordinator's outages.
///
/// Before the first confirmation the two are equal.
#[derive(Debug, Clone, Copy, Default)]
pub struct SessionClock {
    confirmed: Option<ClockReading>,
}

/// One moment on both clocks.
#[derive(Debug, Clone, Copy)]
struct ClockReading {
    real: Instant,
    session: Instant,
}

impl SessionClock {
    /// Records that the coordinator could serve its members at the real time `now`.
    pub fn confirm(&mut self, now: Instant) {
        if self.confirmed_at().is_none_or(|last| last < now) {
            self.confirmed = Some(ClockReading { real: now, session: self.read(now) });
        }
    }

    /// Returns the real time of the last confirmation.
    pub fn confirmed_at(&self) -> Option<Instant> {
        self.confirmed.map(|last| last.real)
    }

    /// Returns the session time at the real time `now`.
    pub fn read(&self, now: Instant) -> Instant {
        self.confirmed.map_or(now, |last| {
            last.session + now.saturating_duration_since(last.real).min(UNCONFIRMED_MAX)
        })
    }

    /// Returns the real time at which to check whether the session time `due` has come.
    pub fn wake_at(&self, due: Instant, now: Instant) -> Instant {
        let remaining = due.saturating_duration_since(self.read(now));
        let is_stopped = self.confirmed_at().is_some_and(|last| last + UNCONFIRMED_MAX <= now);
        // A stopped clock gets no closer to `due`, so a short wait would become a busy loop.
        now + if is_stopped { remaining.max(CONFIRM_INTERVAL) } else { remaining }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OUTAGE: Duration = Duration::from_secs(10);

    #[test]
    fn a_confirmed_clock_keeps_real_time() {
        let mut clock = SessionClock::default();
        let start = Instant::now();
        for step in 0..100 {
            let now = start + CONFIRM_INTERVAL * step;
            clock.confirm(now);
            assert_eq!(clock.read(now + CONFIRM_INTERVAL), now + CONFIRM_INTERVAL);
            assert_eq!(clock.wake_at(now + OUTAGE, now), now + OUTAGE);
        }
    }

    #[test]
    fn the_session_clock_excludes_an_outage() {
        let mut clock = SessionClock::default();
        let start = Instant::now();
        clock.confirm(start);
        let stopped = start + UNCONFIRMED_MAX;
        let end = start + OUTAGE;
        assert_eq!(clock.read(end), stopped);
        assert_eq!(clock.wake_at(stopped + Duration::from_millis(1), end), end + CONFIRM_INTERVAL);
        clock.confirm(end);
        assert_eq!(clock.read(end + CONFIRM_INTERVAL), stopped + CONFIRM_INTERVAL);
        assert_eq!(clock.wake_at(stopped + OUTAGE, end), end + OUTAGE);
    }
}
