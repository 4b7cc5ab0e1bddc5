//! What can happen to the cluster, how often, and in which state it was then.

simulation::faults! {
    Kill        = 8 "kill"          "a process dies, perhaps between two calls of its disk";
    PowerCut    = 8 "power-cut"     "a machine loses its power, perhaps between two calls of its disk";
    Blackout    = 2 "blackout"      "all machines lose their power at once";
    Restart     = 4 "restart"       "a process stops in order and comes back";
    Isolate     = 6 "isolate"       "a node hears none of the others, and they do not hear it; clients reach it";
    OneWay      = 6 "one-way"       "a node hears the others, but they do not hear it";
    PairCut     = 4 "pair-cut"      "two nodes do not hear each other, and both hear the rest";
    SlowLinks   = 4 "slow-links"    "what a node sends and gets takes long";
    ClientCut   = 6 "client-cut"    "clients do not hear a node, or it does not hear them";
    Reset       = 4 "reset"         "every connection is reset";
    SlowDisk    = 5 "slow-disk"     "commit cycles of a node take long";
    FailedSync  = 2 "failed-sync"   "a disk fails to sync";
    FailedWrite = 2 "failed-write"  "a disk writes a part and fails";
    FailedRead  = 2 "failed-read"   "a disk fails to read";
    FullDisk    = 3 "full-disk"     "a disk is full for a while";
    ClockJump   = 2 "clock-jump"    "the time of day jumps by minutes, forth or back, on all machines";
    ClockSkew   = 3 "clock-skew"    "the time of day of one node is wrong, by minutes or weeks";
    Move        = 8 "move"          "the replicas of a partition are to be on other nodes, one to five";
}

/// A state in which a fault can meet the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// None of the following.
    Calm,
    /// Another fault is not over.
    OtherFault,
    /// Nobody leads the metadata.
    NoController,
    /// A partition has no leader.
    NoLeader,
    /// A replica is not in sync.
    CatchingUp,
    /// Replicas are on their way to other nodes.
    Moving,
    /// An operation is under way: a broker is replaced, or the cluster is upgraded.
    Operation,
}

impl State {
    /// What each is called.
    pub const NAMES: [&str; 7] =
        ["calm", "other-fault", "no-controller", "no-leader", "catching-up", "moving", "operation"];

    /// What it is called.
    pub const fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}
