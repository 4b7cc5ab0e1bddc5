//! What can happen to the cluster, how often, and in which state it was then.

simulation::faults! {
    Kill        = 8 "kill"          "a process dies, perhaps between two calls of its disk";
    PowerCut    = 8 "power-cut"     "a machine loses its power, perhaps between two calls of its disk";
    Blackout    = 3 "blackout"      "all machines lose their power at once";
    Restart     = 3 "restart"       "a process stops in order and comes back";
    Isolate     = 6 "isolate"       "a node hears none of the others, and they do not hear it";
    OneWay      = 6 "one-way"       "a node hears the others, but they do not hear it";
    PairCut     = 4 "pair-cut"      "two nodes do not hear each other, and both hear the rest";
    SlowLinks   = 4 "slow-links"    "what a node sends and gets takes long";
    Reset       = 4 "reset"         "every connection is reset";
    SlowDisk    = 5 "slow-disk"     "commit cycles of a node take long";
    FailedSync  = 3 "failed-sync"   "a disk fails to sync";
    FailedWrite = 2 "failed-write"  "a disk writes a part and fails";
    FailedRead  = 2 "failed-read"   "a disk fails to read";
    FullDisk    = 3 "full-disk"     "a disk is full for a while";
    Transfer    = 6 "transfer"      "a leader hands over to another node";
    Move        = 10 "move"          "the replicas of a group are to be on other nodes, one to five";
}

/// A state in which a fault can meet the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// None of the following.
    Calm,
    /// Another fault is not over.
    OtherFault,
    /// A group has no leader that serves.
    NoLeader,
    /// A replica lacks what its leader has committed.
    CatchingUp,
    /// A replica has begun to remove what was trimmed within the last second.
    Purging,
    /// A group is idle and exchanges no heartbeats.
    Quiescent,
}

impl State {
    /// What each is called.
    pub const NAMES: [&str; 6] =
        ["calm", "other-fault", "no-leader", "catching-up", "purging", "quiescent"];

    /// What it is called.
    pub const fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}
