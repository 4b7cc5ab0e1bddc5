//! The adaptive election timeout: how long a leader may be silent before its followers start their election timers.
//!
//! A late heartbeat does not always mean that the leader has failed. This node may have been stalled itself, or many
//! groups may be competing for a few CPU cores. Elections would then only add load, and the new leaders would be just
//! as late. The timeout therefore grows:
//!
//! | condition | added time |
//! |---|---|
//! | this node's heartbeat rounds were late | the delay, since no message could be received during it |
//! | many groups | a little per group, since their heartbeats arrive one after another |
//! | many recent elections | up to three times `election_min`, until elections subside |
//!
//! If a leader's process exits, its groups fail over immediately regardless of this table, because the closed
//! connection shows that it is gone.

use std::time::Duration;
use tokio::time::Instant;

/// The time added to the timeout per group.
const PER_GROUP: Duration = Duration::from_micros(200);
/// The window over which late rounds and elections are counted.
const MEMORY: Duration = Duration::from_secs(5);
/// The number of elections within [`MEMORY`] that counts as normal. One election per `CALM_GROUPS_PER_ELECTION` groups
/// also counts as normal.
const CALM_ELECTIONS_MAX: u64 = 4;
const CALM_GROUPS_PER_ELECTION: u64 = 50;
/// The maximum multiple of `election_min` that frequent elections add.
const UNREST_MAX: u32 = 3;

/// The adaptive election timeout of one node.
#[derive(Debug)]
pub(crate) struct AdaptiveElectionTimeout {
    heartbeat: Duration,
    election_min: Duration,
    last_round: Option<Instant>,
    /// The largest round delay in the current [`MEMORY`] window and in the previous one.
    late: [Duration; 2],
    /// The total election count at the start of the current window.
    elections: u64,
    stretch_began: Option<Instant>,
    unrest: u32,
}

impl AdaptiveElectionTimeout {
    pub(crate) fn new(heartbeat: Duration, election_min: Duration) -> Self {
        Self {
            heartbeat,
            election_min,
            last_round: None,
            late: [Duration::ZERO; 2],
            elections: 0,
            stretch_began: None,
            unrest: 0,
        }
    }

    /// Returns the timeout for the round that starts at `now`, given the number of groups and the total election count
    /// since startup.
    pub(crate) fn silence(&mut self, now: Instant, groups: usize, elections: u64) -> Duration {
        let groups = u32::try_from(groups).unwrap_or(u32::MAX);
        let began = *self.stretch_began.get_or_insert(now);
        if now.duration_since(began) >= MEMORY {
            let usual = CALM_ELECTIONS_MAX.max(u64::from(groups) / CALM_GROUPS_PER_ELECTION);
            self.unrest = if elections - self.elections > usual {
                (self.unrest + 1).min(UNREST_MAX)
            } else {
                self.unrest.saturating_sub(1)
            };
            (self.elections, self.stretch_began) = (elections, Some(now));
            self.late = [Duration::ZERO, self.late[0]];
        }
        if let Some(last) = self.last_round.replace(now) {
            let late = now.duration_since(last).saturating_sub(self.heartbeat);
            self.late[0] = self.late[0].max(late);
        }
        let [late, late_before] = self.late;
        self.election_min * (1 + self.unrest) + late.max(late_before) + PER_GROUP * groups
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEARTBEAT: Duration = Duration::from_millis(150);
    const ELECTION_MIN: Duration = Duration::from_millis(600);

    /// Runs `rounds` rounds with `more` elections in each, and returns the resulting timeout.
    fn after(
        patience: &mut AdaptiveElectionTimeout,
        from: &mut Instant,
        rounds: u32,
        elections: &mut u64,
        more: u64,
    ) -> Duration {
        let mut silence = Duration::ZERO;
        for _ in 0..rounds {
            *from += HEARTBEAT;
            *elections += more;
            silence = patience.silence(*from, 0, *elections);
        }
        silence
    }

    #[test]
    fn stable_node_with_few_groups_uses_the_base_election_timeout() {
        let mut patience = AdaptiveElectionTimeout::new(HEARTBEAT, ELECTION_MIN);
        let (mut now, mut elections) = (Instant::now(), 0);
        assert_eq!(after(&mut patience, &mut now, 100, &mut elections, 0), ELECTION_MIN);
        assert_eq!(patience.silence(now, 1000, 0), ELECTION_MIN + Duration::from_millis(200));
    }

    #[test]
    fn local_pause_does_not_count_as_leader_silence() {
        let mut patience = AdaptiveElectionTimeout::new(HEARTBEAT, ELECTION_MIN);
        let (mut now, mut elections) = (Instant::now(), 0);
        after(&mut patience, &mut now, 1, &mut elections, 0);
        now += Duration::from_secs(2);
        let silence = patience.silence(now, 0, 0);
        assert_eq!(silence + HEARTBEAT, ELECTION_MIN + Duration::from_secs(2));
        assert_eq!(after(&mut patience, &mut now, 100, &mut elections, 0), ELECTION_MIN);
    }

    #[test]
    fn frequent_elections_extend_the_timeout_until_they_stop() {
        let mut patience = AdaptiveElectionTimeout::new(HEARTBEAT, ELECTION_MIN);
        let (mut now, mut elections) = (Instant::now(), 0);
        assert_eq!(after(&mut patience, &mut now, 200, &mut elections, 1), ELECTION_MIN * 4);
        assert_eq!(after(&mut patience, &mut now, 200, &mut elections, 0), ELECTION_MIN);
    }
}
