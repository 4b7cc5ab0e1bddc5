//! The table of faults. Each fault is injected and healed, and its effect is measured.
//!
//! A `FaultInjection` is one injection of a fault. It claims the affected nodes from the
//! [`Budget`], records its start and end in the history, and measures its effect externally: terms
//! advanced, bytes lost, packets dropped or system calls failed. A fault without a measured effect
//! proves nothing.

mod bit_flip;
mod bucket;
mod budget;
mod clock;
mod copies;
mod deposed;
mod descriptors;
mod disk_full;
mod effect;
mod flap;
mod full_window;
mod idle;
mod injection;
mod kill;
mod link;
mod moves;
mod non_member;
mod partition;
mod pause;
mod power;
mod quorum;
mod restart;
mod security_target;
mod sync;
mod temporary_node;
mod topics;
mod torn;
mod unauthorized;
mod wipe;

use std::fmt;
use std::str::FromStr;

pub use budget::{Budget, Claim};
pub use effect::Effect;
pub(crate) use effect::describe_counter;
pub use injection::{FaultContext, FaultInjection, InjectionError};
pub use non_member::send_forged_requests;
pub use security_target::{AttackTarget, Login, ViolationCallback};
pub use unauthorized::attempt_unauthorized;

use crate::doctor::Prerequisite;

macro_rules! kinds {
    ($($(#[doc = $about:literal])+ $kind:ident = $name:literal $class:literal [$($need:ident)*] $inject:expr;)*) => {
        /// A kind of fault.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Kind { $($(#[doc = $about])+ $kind,)* }

        impl Kind {
            /// Every kind, in the table's order.
            pub const ALL: &'static [Self] = &[$(Self::$kind,)*];

            /// Returns the name used in histories.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$kind => $name,)* }
            }

            /// Returns a one-line description.
            pub fn about(self) -> &'static str {
                match self { $(Self::$kind => concat!($($about),+).trim(),)* }
            }

            /// Returns the fault's class, as accepted by `--faults`.
            pub const fn class(self) -> &'static str {
                match self { $(Self::$kind => $class,)* }
            }

            /// Returns the fault's prerequisites.
            pub const fn needs(self) -> &'static [Prerequisite] {
                match self { $(Self::$kind => &[$(Prerequisite::$need),*],)* }
            }

            /// Injects the fault, heals it, and returns its measured effect.
            pub(crate) async fn inject(self, injection: &mut FaultInjection) -> Result<Effect, InjectionError> {
                match self { $(Self::$kind => Box::pin($inject(injection)).await,)* }
            }
        }
    };
}

kinds! {
    /// `kill -9` of a partition's leader.
    KillLeader        = "kill-leader"         "kill"      []          kill::leader;
    /// `kill -9` of a consumer group's coordinator.
    KillCoordinator   = "kill-coordinator"    "kill"      [Groups]    kill::coordinator;
    /// `kill -9` of the node that leads the fewest partitions.
    KillFollower      = "kill-follower"       "kill"      []          kill::follower;
    /// `kill -9` of a majority at once.
    KillMajority      = "kill-majority"       "kill"      []          kill::majority;
    /// `kill -9` of all nodes at once.
    KillAll           = "kill-all"            "kill"      []          kill::all;
    /// SIGSTOP and SIGCONT of a partition's leader.
    PauseLeader       = "pause-leader"        "pause"     []          pause::leader;
    /// SIGSTOP of a majority at once; the remaining nodes must report the loss of quorum.
    QuorumLost        = "quorum-lost"         "pause"     []          quorum::lost;
    /// SIGSTOP and SIGCONT of the node that leads the fewest partitions.
    PauseFollower     = "pause-follower"      "pause"     []          pause::follower;
    /// SIGTERM of a leader, which transfers its leaderships, followed by a restart.
    Transfer          = "transfer"            "restart"   []          restart::leader;
    /// SIGTERM and restart of every node, one at a time.
    RollingRestart    = "rolling-restart"     "restart"   []          restart::rolling;
    /// A leader is partitioned from all other nodes, but clients can still reach it.
    IsolateLeader     = "isolate-leader"      "partition" []          partition::isolate_leader;
    /// The network is partitioned into a minority and a majority.
    Halves            = "partition"           "partition" []          partition::halves;
    /// A leader can send to the other nodes but not receive from them, or vice versa.
    OneWay            = "one-way"             "partition" []          partition::one_way;
    /// The network is split into two halves, and only one node can reach both.
    Bridge            = "bridge"              "partition" [FiveNodes] partition::bridge;
    /// Every node can reach a majority, but no two nodes reach the same majority.
    Ring              = "ring"                "partition" [FiveNodes] partition::ring;
    /// A deposed leader reconnects to voters that were killed and restarted.
    DeposedReturns    = "deposed-returns"     "partition" []          deposed::reconnect;
    /// Clients cannot reach a leader, but the other nodes can.
    ClientCut         = "client-cut"          "partition" []          partition::client_cut;
    /// A leader receives client requests, but its responses do not reach the clients.
    ResponseCut       = "response-cut"        "partition" []          partition::response_cut;
    /// A follower's links go down and up many times.
    Flap              = "flap"                "partition" []          flap::follower;
    /// All traffic to and from a node is delayed.
    SlowLink          = "slow-link"           "link"      []          link::slow;
    /// A node's links have low bandwidth.
    NarrowLink        = "narrow-link"         "link"      []          link::narrow;
    /// A node's links lose packets.
    LossyLink         = "lossy-link"          "link"      [Packets]   link::lossy;
    /// A node's links duplicate packets.
    DoublingLink      = "doubling-link"       "link"      [Packets]   link::duplicating;
    /// One node loses power.
    PowerOne          = "power-cut"           "power"     [Volumes]   power::one;
    /// The nodes lose power one after another, without waiting for the previous one to catch up.
    PowerRotating     = "power-cut-rotating"  "power"     [Volumes]   power::rotating;
    /// All nodes lose power at once.
    PowerAll          = "power-cut-all"       "power"     [Volumes]   power::all;
    /// The quorum moves to a node that was paused and a node that lost power.
    RotatedQuorum     = "rotated-quorum"      "power"     [Volumes]   power::rotated_quorum;
    /// A previously isolated leader loses power while its uncommitted records are being replaced.
    PowerWhileReplaced = "power-cut-while-replaced" "power" [Volumes Tampering] power::while_replaced;
    /// A leader whose syncs fail loses power.
    PowerAfterError   = "fsync-error-power-cut" "power" [Volumes Tampering] power::after_sync_error;
    /// All nodes lose power while all their syncs fail.
    PowerAllAfterError = "fsync-error-power-cut-all" "power" [Volumes Tampering] power::all_after_sync_error;
    /// All nodes lose power while all their syncs hang.
    PowerAllWhileHanging = "fsync-hangs-power-cut-all" "power" [Volumes Tampering] power::all_while_sync_hangs;
    /// A leader's syncs fail.
    SyncError         = "fsync-error"         "disk"      [Tampering] sync::error;
    /// A node's syncs report success without doing anything.
    SyncLie           = "fsync-lie"           "disk"      [Tampering] sync::lie;
    /// A node's syncs are slow.
    SyncSlow          = "fsync-slow"          "disk"      [Tampering] sync::slow;
    /// A node's file writes fail with `ENOSPC`.
    NoSpace           = "no-space"            "disk"      [Tampering] sync::no_space;
    /// A node's disk is completely full for a while.
    DiskFull          = "disk-full"           "disk"      [Volumes]   disk_full::one;
    /// The disks of a majority are full for a while.
    DisksFull         = "disks-full"          "disk"      [Volumes]   disk_full::majority;
    /// A node runs out of file descriptors for a while.
    Descriptors       = "descriptors"         "disk"      []          descriptors::shortage;
    /// Garbage is written past the end of a killed node's logs, as a torn write would leave it.
    TornTail          = "torn-tail"           "data"      [Segments]  torn::inject;
    /// A bit is flipped in a log of a killed follower.
    BitFlip           = "bit-flip"            "data"      [Segments]  bit_flip::inject;
    /// A node restarts with an empty disk under its old id.
    Wipe              = "wipe"                "data"      []          wipe::inject;
    /// A node's clock jumps forward and back.
    ClockJump         = "clock-jump"          "clock"     [Clock]     clock::jump;
    /// Hundreds of partitions are left idle, without any fault; none may change its leader.
    Rest              = "rest"                "rest"      []          idle::inject;
    /// A non-member that knows the cluster secret sends vote requests, appends and malformed
    /// messages.
    Stranger          = "stranger"            "stranger"  [Open]      non_member::inject;
    /// Clients of a secured cluster attempt operations that they are not authorized for.
    Trespass          = "trespass"            "trespass"  [Closed]    unauthorized::inject;
    /// A partition moves from node to node while nodes involved in the move are killed.
    Move              = "move"                "moves"     []          moves::inject;
    /// A partition is reassigned before its previous move completes, over slow links, while its
    /// leaders are killed.
    MoveAgain         = "move-again"          "moves"     []          moves::reassign_repeatedly;
    /// A node joins, receives a replica while paused, leaves permanently, and tries to rejoin.
    Guest             = "guest"               "moves"     [Open]      temporary_node::inject;
    /// A node's partitions and coordinators move to other nodes while it and another node are
    /// killed.
    Empty             = "empty-node"          "moves"     [FiveNodes] moves::drain_node;
    /// A partition is copied to another topic, each chunk twice, while the destination's leader is
    /// killed.
    Copy              = "copy"                "copies"    []          copies::inject;
    /// Topics are repeatedly created, expanded and deleted.
    TopicChurn        = "topic-churn"         "topics"    []          topics::churn;
    /// SIGSTOP and SIGCONT of a majority, while the remaining node keeps its leaderships.
    PauseMajority     = "pause-majority"      "pause"     []          pause::majority;
    /// SIGSTOP and SIGCONT of a partition's leader, which may be too short for a failover.
    StallLeader       = "stall-leader"        "pause"     []          pause::stall_leader;
    /// Each sync on a majority of the nodes takes more than a second.
    SyncSlowMajority  = "fsync-slow-majority" "disk"      [Tampering] sync::slow_majority;
    /// `kill -9` of a leader whose followers have received only a part of its pipelined requests.
    FullWindow        = "full-window"         "link"      []          full_window::inject;
    /// No node can reach the location of tiered storage.
    BucketOutage      = "bucket-outage"       "bucket"    [Tiering]   bucket::outage;
}

impl Kind {
    /// Returns the distinct fault classes, sorted by name.
    pub fn classes() -> Vec<&'static str> {
        let mut classes: Vec<_> = Self::ALL.iter().map(|kind| kind.class()).collect();
        classes.dedup();
        classes.sort_unstable();
        classes.dedup();
        classes
    }

    /// Resolves the name of a fault or of a class to the matching faults.
    pub fn named(name: &str) -> Result<Vec<Self>, String> {
        let matching: Vec<Self> = Self::ALL
            .iter()
            .copied()
            .filter(|kind| kind.name() == name || kind.class() == name)
            .collect();
        // A fault may have the same name as its class; the class takes precedence.
        let in_class: Vec<Self> =
            matching.iter().copied().filter(|kind| kind.class() == name).collect();
        match (in_class.is_empty(), matching.is_empty()) {
            (false, _) => Ok(in_class),
            (true, false) => Ok(matching),
            (true, true) => Err(format!(
                "unknown fault {name:?}; the classes are {}",
                Self::classes().join(", ")
            )),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Kind {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let kind = Self::ALL.iter().copied().find(|kind| kind.name() == name);
        kind.ok_or_else(|| format!("unknown fault {name:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_name_selects_one_kind_and_class_name_selects_all_its_kinds() {
        for kind in Kind::ALL {
            assert_eq!(kind.name().parse(), Ok(*kind));
            assert!(Kind::named(kind.class()).unwrap().contains(kind));
        }
        assert_eq!(Kind::named("kill-all").unwrap(), [Kind::KillAll]);
        assert_eq!(Kind::named("partition").unwrap().len(), 9);
        assert!(Kind::named("flood").unwrap_err().contains("partition"));
    }
}
