//! The timing of a group's heartbeats and elections.

use std::time::Duration;

/// The Raft timing parameters, with `heartbeat < election_min < election_max`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// The interval between a node's heartbeat rounds. Its groups are spread over the rounds; see
    /// `liveness::ticker`.
    pub heartbeat: Duration,
    /// The minimum time without leader contact before a follower starts an election.
    pub election_min: Duration,
    /// The maximum time without leader contact before a follower starts an election.
    pub election_max: Duration,
}

impl Timing {
    /// Returns how long a leader may serve reads after a quorum last responded to it. This is
    /// longer than the interval between its heartbeats.
    ///
    /// The lease bounds how stale such a read can be; it does not make the read linearizable. A
    /// follower normally refuses to vote for [`Timing::election_max`], but a fast failover and a
    /// leadership transfer override that. Writes and `ReadIndex` do not
    /// depend on the lease for safety.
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
