//! The faults that the simulation injects, their weights, and the cluster states in which they can
//! occur.

simulation::faults! {
    Kill        = 8 "kill"          "a process is killed, possibly between two disk operations";
    PowerCut    = 8 "power-cut"     "a machine loses power, possibly between two disk operations";
    Blackout    = 3 "blackout"      "all machines lose power at once";
    Restart     = 3 "restart"       "a process stops gracefully and restarts";
    Isolate     = 6 "isolate"       "all links to and from a node are cut";
    OneWay      = 6 "one-way"       "a node's outgoing links are cut";
    PairCut     = 4 "pair-cut"      "the link between two nodes is cut; both reach all other nodes";
    SlowLinks   = 4 "slow-links"    "all links to and from a node have high latency";
    Reset       = 4 "reset"         "every connection is reset";
    SlowDisk    = 5 "slow-disk"     "a node's commit cycles are slow";
    FailedSync  = 3 "failed-sync"   "a disk fails to sync";
    FailedWrite = 2 "failed-write"  "a disk write fails after writing part of the data";
    FailedRead  = 2 "failed-read"   "a disk fails to read";
    FullDisk    = 3 "full-disk"     "a disk is temporarily full";
    Transfer    = 6 "transfer"      "a leader transfers leadership to another node";
    Move        = 10 "move"          "a group is reassigned to one, three or five nodes";
    Reorder     = 4 "reorder"       "a busy leader's requests and responses are late, reordered or lost";
    FullWindow  = 4 "full-window"   "a leader fails while its replication windows are full";
}

/// A cluster state in which a fault can occur.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// None of the other states applies.
    Calm,
    /// Another fault is still active.
    OtherFault,
    /// A group has no serving leader.
    NoLeader,
    /// A replica lags behind its leader's commit index.
    CatchingUp,
    /// A replica started purging trimmed entries within the last second.
    Purging,
    /// A group is idle and exchanges no heartbeats.
    Quiescent,
}

impl State {
    /// The names of all states.
    pub const NAMES: [&str; 6] =
        ["calm", "other-fault", "no-leader", "catching-up", "purging", "quiescent"];

    /// Returns the name of the state.
    pub const fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}
