//! The simulated faults with their weights, and the cluster states in which they can occur.

simulation::faults! {
    Kill        = 8 "kill"          "a process is killed, possibly between two disk operations";
    PowerCut    = 8 "power-cut"     "a machine loses power, possibly between two disk operations";
    Blackout    = 2 "blackout"      "all machines lose power at once";
    Restart     = 4 "restart"       "a process shuts down gracefully and restarts";
    Isolate     = 6 "isolate"       "a node is partitioned from all other nodes, but clients can reach it";
    OneWay      = 6 "one-way"       "a node can receive from the other nodes but not send to them";
    PairCut     = 4 "pair-cut"      "two nodes cannot reach each other, but both reach the rest";
    SlowLinks   = 4 "slow-links"    "traffic to and from a node is delayed";
    ClientCut   = 6 "client-cut"    "the link between the clients and a node is cut in one or both directions";
    Reset       = 4 "reset"         "every connection is reset";
    SlowDisk    = 5 "slow-disk"     "a node's commit cycles are slow";
    StalledDisk = 3 "stalled-disk"  "a disk completes no write for up to half a minute";
    FailedSync  = 2 "failed-sync"   "a disk fails to sync";
    FailedWrite = 2 "failed-write"  "a disk fails after a partial write";
    FailedRead  = 2 "failed-read"   "a disk fails to read";
    FullDisk    = 3 "full-disk"     "a disk is full for a while";
    ClockJump   = 2 "clock-jump"    "the wall clock jumps forward or back by minutes on all machines";
    ClockSkew   = 3 "clock-skew"    "one node's wall clock is off by minutes or weeks";
    Move        = 8 "move"          "a partition is reassigned to between one and five nodes";
}

/// A state that the cluster can be in when a fault is injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// None of the other states applies.
    Calm,
    /// Another fault is still active.
    OtherFault,
    /// The metadata group has no leader.
    NoController,
    /// A partition has no leader.
    NoLeader,
    /// A replica is not in sync.
    CatchingUp,
    /// A replica move is in progress.
    Moving,
    /// An operation is in progress, such as a broker replacement or an upgrade.
    Operation,
}

impl State {
    /// The names of the states, in declaration order.
    pub const NAMES: [&str; 7] =
        ["calm", "other-fault", "no-controller", "no-leader", "catching-up", "moving", "operation"];

    /// Returns the name of the state.
    pub const fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}
