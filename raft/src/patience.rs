//! How long a leader may be silent before its followers let their election clocks run.
//!
//! A heartbeat that is late is not always a leader that is gone. This node may not have run itself, or many
//! groups share few cores and wait for each other; then elections only add to the work, and the next leaders are
//! as late. So the silence that counts grows:
//!
//! | what | adds |
//! |---|---|
//! | this node's rounds were late | that time: nothing could be heard in it |
//! | many groups | a little for each: their heartbeats come one after another |
//! | many elections of late | up to three times `election_min`, until it is calm |
//!
//! A leader whose process ended is succeeded at once, regardless of this table: its closed connection shows that it is gone.

use std::time::Duration;
use tokio::time::Instant;

/// What each group adds.
const PER_GROUP: Duration = Duration::from_micros(200);
/// Over how long lateness and elections count.
const MEMORY: Duration = Duration::from_secs(5);
/// Elections within [`MEMORY`] that are nothing unusual; and one in so many groups.
const CALM_ELECTIONS_MAX: u64 = 4;
const CALM_GROUPS_PER_ELECTION: u64 = 50;
/// How many times `election_min` unrest adds at most.
const UNREST_MAX: u32 = 3;

/// The patience of one node.
#[derive(Debug)]
pub(crate) struct Patience {
    heartbeat: Duration,
    election_min: Duration,
    last_round: Option<Instant>,
    /// How much rounds were late, in this stretch of [`MEMORY`] and in the one before.
    late: [Duration; 2],
    /// Elections since the start, as of the beginning of this stretch.
    elections: u64,
    stretch_began: Option<Instant>,
    unrest: u32,
}

impl Patience {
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

    /// The silence that counts in a round that begins `now`, with so many groups and elections since the start.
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

    /// The silence after so many rounds, with so many more elections in each.
    fn after(
        patience: &mut Patience,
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
    fn a_quiet_node_with_few_groups_waits_for_the_election_timeout() {
        let mut patience = Patience::new(HEARTBEAT, ELECTION_MIN);
        let (mut now, mut elections) = (Instant::now(), 0);
        assert_eq!(after(&mut patience, &mut now, 100, &mut elections, 0), ELECTION_MIN);
        assert_eq!(patience.silence(now, 1000, 0), ELECTION_MIN + Duration::from_millis(200));
    }

    #[test]
    fn time_in_which_this_node_did_not_run_is_no_silence() {
        let mut patience = Patience::new(HEARTBEAT, ELECTION_MIN);
        let (mut now, mut elections) = (Instant::now(), 0);
        after(&mut patience, &mut now, 1, &mut elections, 0);
        now += Duration::from_secs(2);
        let silence = patience.silence(now, 0, 0);
        assert_eq!(silence + HEARTBEAT, ELECTION_MIN + Duration::from_secs(2));
        assert_eq!(after(&mut patience, &mut now, 100, &mut elections, 0), ELECTION_MIN);
    }

    #[test]
    fn unrest_adds_patience_until_it_is_calm() {
        let mut patience = Patience::new(HEARTBEAT, ELECTION_MIN);
        let (mut now, mut elections) = (Instant::now(), 0);
        assert_eq!(after(&mut patience, &mut now, 200, &mut elections, 1), ELECTION_MIN * 4);
        assert_eq!(after(&mut patience, &mut now, 200, &mut elections, 0), ELECTION_MIN);
    }
}
