//! Bugs that are planted on purpose, so that the harness can prove that it finds such.
//!
//! They exist only under the feature `sabotage`, and then at most one is awake: the one that
//! [`VARIABLE`] names. Without the feature [`planted!`](crate::planted) is `false` where it stands, so
//! neither the code behind it nor a name reaches a binary; a test of the server's says so.
//!
//! Each is what somebody really got wrong, or easily could here: one `if` where the right thing is done.

use std::sync::OnceLock;

/// The environment variable that names the planted bug.
pub const VARIABLE: &str = "OTTLA_SABOTAGE";

macro_rules! bugs {
    ($($bug:ident = $name:literal $about:literal;)*) => {
        /// A planted bug.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Bug { $(#[doc = $about] $bug,)* }

        impl Bug {
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$bug,)*];

            /// What it is called.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$bug => $name,)* }
            }

            /// What goes wrong.
            pub const fn about(self) -> &'static str {
                match self { $(Self::$bug => $about,)* }
            }
        }
    };
}

bugs! {
    AckBeforeFsync      = "ack-before-fsync"      "an append counts as flushed before it is";
    IgnoreSyncError     = "ignore-fsync-error"    "a failed fsync is taken for one that went well";
    JournalIgnored      = "journal-ignored"       "what a power cut took from segments is not written again from the journal";
    JournalReusedEarly  = "journal-reused-early"  "the journal begins anew before the segments in it are synced";
    JournalOldLap       = "journal-old-lap"       "what is left of an earlier lap of the journal is written again too";
    ChecksumUnchecked   = "checksum-unchecked"    "the checksum of a payload on disk is not verified";
    WrongCursor         = "wrong-cursor"          "a reader that comes back is put one entry too far";
    AckOnLeaderAlone    = "ack-on-leader-alone"   "the leader's own disk is enough for an acknowledgement";
    AckTruncated        = "ack-truncated"         "what the log was given is acknowledged in the end, whatever came of it";
    VoteNotStored       = "vote-not-stored"       "votes are forgotten in a restart";
    TailCommitted       = "tail-committed"        "a tail that others had replaced counts as committed after a power cut";
    TruncateNothing     = "truncate-nothing"      "a follower keeps its own entries where the leader has others";
    FollowerDiffers     = "follower-differs"      "a follower writes other bytes than it was sent";
    ServeUncommitted    = "serve-uncommitted"     "records are served before they are committed";
    ServeDeposed        = "serve-deposed"         "a deposed leader goes on to serve reads";
    NoReadIndex         = "no-read-index"         "a linearizable read does not confirm leadership";
    LeadTooEarly        = "lead-too-early"        "a new leader serves before it knows what was committed";
    OffsetOffByOne      = "offset-off-by-one"     "after a change of leader the offsets told are one too large";
    StaleLatest         = "stale-latest"          "the end of the log is told without its last record";
    DropRecord          = "drop-record"           "the third record of a batch is acknowledged and dropped";
    BatchInPieces       = "batch-in-pieces"       "a batch is appended record by record";
    MergedOffsets       = "merged-offsets"        "batches that were merged are all told the offset of the first";
    WrongPartition      = "wrong-partition"       "now and then a record goes to the next partition";
    UnknownAsFailed     = "unknown-as-failed"     "an unknown outcome is called a definite failure";
    RetryUnknown        = "retry-unknown"         "a write whose outcome is unknown is sent again";
    RetentionTooFar     = "retention-too-far"     "retention removes sealed segments though there is no limit";
    CompactTooFar       = "compact-too-far"       "compaction takes the last record of a key as well";
    ReuseWipedId        = "reuse-wiped-id"        "a node that lost its disk is let in under its old id";
    DuplicateOnRetry    = "duplicate-on-retry"    "a batch that was sent again is appended again";
    ForgetProducers     = "forget-producers"      "a new leader knows no producers";
    EpochUnchecked      = "epoch-unchecked"       "an epoch of a producer that has a newer one is let write";
    NoGenerationCheck   = "no-generation-check"   "offsets are committed by whoever comes";
    CommitInMemory      = "commit-in-memory"      "committed offsets live in the coordinator's memory alone";
    TwoOwners           = "two-owners"            "a group gives one partition to several members";
    RoomUnchecked       = "room-unchecked"        "records are taken though the disk is full";
    StrangerHeard       = "stranger-heard"        "a group hears who is no member of it";
    SilentAtRest        = "silent-at-rest"        "the leaders of some partitions at rest send no heartbeats";
    QuorumLossUntold    = "quorum-loss-untold"    "a node without a quorum says that it is ready";
    AnswersOvertake     = "answers-overtake"      "an answer to one of several produces on a connection overtakes the one before";
    EpochEndTooLow      = "epoch-end-too-low"     "an epoch is said to end before the last record that was served of it";
    MoveUnready         = "move-unready"          "a partition counts as moved before its new replicas have its records";
    MoveDropsSource     = "move-drops-source"     "a replica that is to move deletes its files before the new one has them";
    NewcomerFounds      = "newcomer-founds"       "a new replica begins a group of its own instead of waiting for its leader";
    JointStays          = "joint-stays"           "a group stays between two sets of voters, if its leader died there";
    LeavesFirst         = "leaves-first"          "a replica leaves its group before the one that comes for it is there";
    GivenUpEarly        = "given-up-early"        "a move that is called off has its new replicas deleted though they are members by then";
    MemberIdReused      = "member-id-reused"      "a replica that comes back to a node has the id of the one that was deleted there";
    NewcomerVotes       = "newcomer-votes"        "an empty replica votes in the place of the one that was on its node before";
    RemovedReturns      = "removed-returns"       "a broker that left for good is let in again";
    DenyIgnored         = "deny-ignored"          "what one access rule denies another one allows";
    PrefixTooWide       = "prefix-too-wide"       "a rule about names that begin with a word holds for the word without its end";
    RightOutlives       = "right-outlives"        "a stream goes on when its reader may no longer have it";
    QuotaByClientId     = "quota-by-client-id"    "users whose software calls itself the same share a quota that each should have for himself";
    PeerUnchecked       = "peer-unchecked"        "a node is taken for whom it says it is, whatever its certificate says";
    CopyUnchecked       = "copy-unchecked"        "a copy of a log goes on wherever it ends";
    ShortageStays       = "shortage-stays"        "what stopped over a full disk or for want of files stays stopped";
    ClaimIgnored        = "claim-ignored"         "a topic that a mirror has claimed accepts other writers";
    OriginNotStored     = "origin-not-stored"     "checkpoints of the metadata leave out the origins of copies";
    CopyJoinsTopics     = "copy-joins-topics"     "a copy continues from a source topic that was created again";
    CopyIgnoresRecovery = "copy-ignores-recovery" "a copy continues from a source log that a recovery shortened";
    CopyKeepsDeleted    = "copy-keeps-deleted"    "a copy keeps keys whose tombstones it has missed";
    CopyRewindsGroups   = "copy-rewinds-groups"   "a copy moves the offsets of consumer groups backwards";
    CopyAltersRefused   = "copy-alters-refused"   "a topic gets the source's settings although it is refused";
    BackupKeepsLost     = "backup-keeps-lost"     "a backup reuses files of a log that a recovery shortened";
    BackupKeepsDeleted  = "backup-keeps-deleted"  "a backup reuses files of a log that was compacted since";
}

impl Bug {
    /// The bug of that name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|bug| bug.name() == name)
    }
}

/// Whether this bug is planted in this process. Asked through [`planted!`](crate::planted) only.
///
/// # Panics
/// If the variable names no bug: a run of it would prove nothing.
#[doc(hidden)]
pub fn is_planted(bug: Bug) -> bool {
    static PLANTED: OnceLock<Option<Bug>> = OnceLock::new();
    let planted = PLANTED.get_or_init(|| {
        let name = std::env::var(VARIABLE).ok()?;
        let bug = Bug::named(&name).unwrap_or_else(|| panic!("{VARIABLE}: no bug {name:?}"));
        tracing::warn!(bug = name, "planted: {}", bug.about());
        Some(bug)
    });
    *planted == Some(bug)
}

/// Whether a bug is planted: `false` in every build without the feature `sabotage` of the crate that asks.
#[macro_export]
macro_rules! planted {
    ($bug:ident) => {
        cfg!(feature = "sabotage") && $crate::sabotage::is_planted($crate::sabotage::Bug::$bug)
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_means_its_bug() {
        for bug in Bug::ALL {
            assert_eq!(Bug::named(bug.name()), Some(*bug));
        }
        assert_eq!(Bug::named("no-such-bug"), None);
    }

    #[test]
    fn nothing_is_planted_unless_it_is_asked_for() {
        for bug in Bug::ALL {
            assert!(!is_planted(*bug));
        }
        assert!(!planted!(AckBeforeFsync));
    }
}
