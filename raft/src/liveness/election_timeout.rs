//! The adaptive election timeout: how long a leader may be silent before its followers start their
//! election timers.
//!
//! A late heartbeat does not always mean that the leader has failed. This node may have been
//! stalled itself, or many groups may be competing for a few CPU cores. Elections would then only
//! add load, and the new leaders would be just as late. The timeout therefore grows:
//!
//! | condition | added time |
//! |---|---|
//! | this node's heartbeat rounds were late | the delay, since no message could be received during it |
//! | many groups | a little per group, since their heartbeats arrive one after another |
//! | many recent elections | up to three times `election_min`, until elections subside |
//!
//! If a leader's process exits, its groups fail over immediately regardless of this table, because
//! the closed connection shows that it is gone.

use std::time::Duration;
use tokio::time::Instant;

/// The time added to the timeout per group.
const PER_GROUP: Duration = Duration::from_micros(200);
/// The window over which late rounds and elections are counted.
const WINDOW: Duration = Duration::from_secs(5);
/// The number of elections within [`WINDOW`] that counts as normal. One election per
/// `GROUPS_PER_NORMAL_ELECTION` groups also counts as normal.
const NORMAL_ELECTIONS_MAX: u64 = 4;
const GROUPS_PER_NORMAL_ELECTION: u64 = 50;
/// The maximum multiple of `election_min` that frequent elections add.
const BACKOFF_FACTOR_MAX: u32 = 3;

/// The adaptive election timeout of one node.
#[derive(Debug)]
pub(crate) struct AdaptiveElectionTimeout {
    heartbeat: Duration,
    election_min: Duration,
    last_round: Option<Instant>,
    /// The largest round delay in the current [`WINDOW`] window and in the previous one.
    delays: [Duration; 2],
    /// The total election count at the start of the current window.
    elections: u64,
    window_start: Option<Instant>,
    backoff_factor: u32,
}

impl AdaptiveElectionTimeout {
    pub(crate) fn new(heartbeat: Duration, election_min: Duration) -> Self {
        Self {
            heartbeat,
            election_min,
            last_round: None,
            delays: [Duration::ZERO; 2],
            elections: 0,
            window_start: None,
            backoff_factor: 0,
        }
    }

    /// Returns the timeout for the round that starts at `now`, given the number of groups and the
    /// total election count since startup.
    pub(crate) fn next_timeout(&mut self, now: Instant, groups: usize, elections: u64) -> Duration {
        let groups = u32::try_from(groups).unwrap_or(u32::MAX);
        let window_start = *self.window_start.get_or_insert(now);
        if now.duration_since(window_start) >= WINDOW {
            let normal = NORMAL_ELECTIONS_MAX.max(u64::from(groups) / GROUPS_PER_NORMAL_ELECTION);
            self.backoff_factor = if elections - self.elections > normal {
                (self.backoff_factor + 1).min(BACKOFF_FACTOR_MAX)
            } else {
                self.backoff_factor.saturating_sub(1)
            };
            self.elections = elections;
            self.window_start = Some(now);
            self.delays = [Duration::ZERO, self.delays[0]];
        }
        if let Some(last) = self.last_round.replace(now) {
            let delay = now.duration_since(last).saturating_sub(self.heartbeat);
            self.delays[0] = self.delays[0].max(delay);
        }
        let [delay, previous_delay] = self.delays;
        self.election_min * (1 + self.backoff_factor)
            + delay.max(previous_delay)
            + PER_GROUP * groups
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEARTBEAT: Duration = Duration::from_millis(150);
    const ELECTION_MIN: Duration = Duration::from_millis(600);

    /// Runs `rounds` rounds with `per_round` elections in each, and returns the resulting timeout.
    fn run_rounds(
        adaptive: &mut AdaptiveElectionTimeout,
        now: &mut Instant,
        rounds: u32,
        elections: &mut u64,
        per_round: u64,
    ) -> Duration {
        let mut timeout = Duration::ZERO;
        for _ in 0..rounds {
            *now += HEARTBEAT;
            *elections += per_round;
            timeout = adaptive.next_timeout(*now, 0, *elections);
        }
        timeout
    }

    #[test]
    fn stable_node_with_few_groups_uses_the_base_election_timeout() {
        let mut adaptive = AdaptiveElectionTimeout::new(HEARTBEAT, ELECTION_MIN);
        let mut now = Instant::now();
        let mut elections = 0;
        assert_eq!(run_rounds(&mut adaptive, &mut now, 100, &mut elections, 0), ELECTION_MIN);
        assert_eq!(adaptive.next_timeout(now, 1000, 0), ELECTION_MIN + Duration::from_millis(200));
    }

    #[test]
    fn local_pause_does_not_count_as_leader_silence() {
        let mut adaptive = AdaptiveElectionTimeout::new(HEARTBEAT, ELECTION_MIN);
        let mut now = Instant::now();
        let mut elections = 0;
        run_rounds(&mut adaptive, &mut now, 1, &mut elections, 0);
        now += Duration::from_secs(2);
        let timeout = adaptive.next_timeout(now, 0, 0);
        assert_eq!(timeout + HEARTBEAT, ELECTION_MIN + Duration::from_secs(2));
        assert_eq!(run_rounds(&mut adaptive, &mut now, 100, &mut elections, 0), ELECTION_MIN);
    }

    #[test]
    fn frequent_elections_extend_the_timeout_until_they_stop() {
        let mut adaptive = AdaptiveElectionTimeout::new(HEARTBEAT, ELECTION_MIN);
        let mut now = Instant::now();
        let mut elections = 0;
        assert_eq!(run_rounds(&mut adaptive, &mut now, 200, &mut elections, 1), ELECTION_MIN * 4);
        assert_eq!(run_rounds(&mut adaptive, &mut now, 200, &mut elections, 0), ELECTION_MIN);
    }
}
