//! The timing of a group's heartbeats and elections.

use std::time::Duration;

/// Raft's clock. `heartbeat < election_min < election_max`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// Between two rounds of heartbeats of a node. Its groups take turns in them, see `heartbeat`.
    pub heartbeat: Duration,
    /// The shortest silence after which a follower stands for election.
    pub election_min: Duration,
    /// The longest silence before a follower stands for election.
    pub election_max: Duration,
}

impl Timing {
    /// How long a leader answers reads after a majority answered it. Its heartbeats are less than that apart.
    ///
    /// The lease bounds how stale such a read can be; it does not make the read linearizable. A follower normally refuses to
    /// vote for [`Timing::election_min`], but a restarted follower has forgotten the lease, and a leadership transfer
    /// overrides it. Writes and `ReadIndex` do not depend on the lease for safety.
    pub(crate) fn lease(&self) -> Duration {
        self.election_min * 5 / 6
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(150),
            election_min: Duration::from_millis(600),
            election_max: Duration::from_secs(1),
        }
    }
}
