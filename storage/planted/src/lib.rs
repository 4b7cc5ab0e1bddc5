//! Deliberately planted bugs, which verify that the test harness can detect bugs of their kind.
//!
//! The bugs exist only with the `sabotage` feature, and at most one is active: the one that
//! [`VARIABLE`] names. Without the feature, [`planted!`] is the constant `false`, so neither the
//! buggy code nor the bug's name ends up in a binary. `tests/it/repo/sabotage.rs` verifies this.
//!
//! Each bug is a mistake that has been made in practice, or that could easily be made here. It has
//! an `if` of its own, which starts with `planted!` and has no `else`, so that deleting the `if`
//! leaves the correct code.

use std::sync::OnceLock;

/// The environment variable that names the planted bug.
pub const VARIABLE: &str = "OTTLA_SABOTAGE";

macro_rules! bugs {
    ($($bug:ident = $name:literal $about:literal;)*) => {
        /// A planted bug.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Bug { $(#[doc = $about] $bug,)* }

        impl Bug {
            /// All planted bugs.
            pub const ALL: &'static [Self] = &[$(Self::$bug,)*];

            /// Returns the name that selects the bug.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$bug => $name,)* }
            }

            /// Returns a description of the incorrect behavior.
            pub const fn about(self) -> &'static str {
                match self { $(Self::$bug => $about,)* }
            }
        }
    };
}

bugs! {
    AckBeforeFsync      = "ack-before-fsync"      "an append is reported as flushed before it is synced";
    IgnoreSyncError     = "ignore-fsync-error"    "a failed fsync is treated as successful";
    JournalIgnored      = "journal-ignored"       "segment writes lost in a power cut are not replayed from the journal";
    JournalReusedEarly  = "journal-reused-early"  "the journal is reused before its segments are synced";
    JournalOldLap       = "journal-old-lap"       "stale records from an earlier lap of the journal are replayed too";
    ChecksumUnchecked   = "checksum-unchecked"    "the checksum of a payload on disk is not verified";
    WrongCursor         = "wrong-cursor"          "a consumer's next read resumes one entry too far";
    AckOnLeaderAlone    = "ack-on-leader-alone"   "a write is acknowledged once only the leader has stored it";
    AckTruncated        = "ack-truncated"         "an appended write is eventually acknowledged even if it was truncated";
    VoteNotStored       = "vote-not-stored"       "votes are lost on restart";
    TailCommitted       = "tail-committed"        "a divergent log tail is treated as committed after a power cut";
    TruncateNothing     = "truncate-nothing"      "a follower keeps entries that conflict with the leader's";
    FollowerDiffers     = "follower-differs"      "a follower writes different bytes than it received";
    ServeUncommitted    = "serve-uncommitted"     "records are served before they are committed";
    ServeDeposed        = "serve-deposed"         "a deposed leader continues to serve reads";
    NoReadIndex         = "no-read-index"         "a linearizable read does not confirm leadership";
    LeadTooEarly        = "lead-too-early"        "a new leader serves requests before it knows the commit index";
    OffsetOffByOne      = "offset-off-by-one"     "after a leader change, reported offsets are too large by one";
    StaleLatest         = "stale-latest"          "the reported end of the log omits the last record";
    DropRecord          = "drop-record"           "the third record of a batch is acknowledged and dropped";
    BatchInPieces       = "batch-in-pieces"       "a batch is appended record by record";
    MergedOffsets       = "merged-offsets"        "all merged batches are acknowledged with the offset of the first";
    InboxReordered      = "inbox-reordered"       "the proposals of a round enter the log in reverse order";
    WrongPartition      = "wrong-partition"       "a record is occasionally written to the next partition";
    UnknownAsFailed     = "unknown-as-failed"     "an unknown outcome is reported as a definite failure";
    RetryUnknown        = "retry-unknown"         "a write whose outcome is unknown is sent again";
    RetentionTooFar     = "retention-too-far"     "retention removes sealed segments although no limit is set";
    CompactTooFar       = "compact-too-far"       "compaction also removes the latest record of a key";
    ReuseWipedId        = "reuse-wiped-id"        "a node that lost its disk rejoins under its old id";
    DuplicateOnRetry    = "duplicate-on-retry"    "a retried batch is appended twice";
    ForgetProducers     = "forget-producers"      "a new leader loses all producer state";
    EpochUnchecked      = "epoch-unchecked"       "a producer with a fenced epoch is allowed to write";
    NoGenerationCheck   = "no-generation-check"   "offset commits are accepted without checking the member's generation";
    CommitInMemory      = "commit-in-memory"      "committed offsets are kept only in the coordinator's memory";
    TwoOwners           = "two-owners"            "a group assigns one partition to several members";
    RoomUnchecked       = "room-unchecked"        "records are accepted although the disk is full";
    StrangerHeard       = "stranger-heard"        "a Raft group accepts messages from a non-member";
    SilentAtRest        = "silent-at-rest"        "the leaders of some idle partitions send no heartbeats";
    QuorumLossUntold    = "quorum-loss-untold"    "a node without a quorum reports that it is ready";
    AnswersOvertake     = "answers-overtake"      "responses to pipelined produce requests on a connection are sent out of order";
    EpochEndTooLow      = "epoch-end-too-low"     "the reported end of a leader epoch precedes the last record served from it";
    MoveUnready         = "move-unready"          "a reassignment completes before the new replicas have the records";
    MoveDropsSource     = "move-drops-source"     "a replica that is being moved deletes its files before the new replica has them";
    NewcomerFounds      = "newcomer-founds"       "a new replica bootstraps its own group instead of waiting for the leader";
    JointStays          = "joint-stays"           "a group stays in joint consensus if its leader dies during the change";
    LeavesFirst         = "leaves-first"          "a replica leaves its group before its replacement has joined";
    GivenUpEarly        = "given-up-early"        "canceling a reassignment deletes new replicas that have already become members";
    MemberIdReused      = "member-id-reused"      "a replica that returns to a node reuses the id of the replica deleted there";
    NewcomerVotes       = "newcomer-votes"        "an empty replica votes in place of the previous replica on its node";
    RemovedReturns      = "removed-returns"       "a permanently removed broker is allowed to rejoin";
    RecoveryReusesIds   = "recovery-reuses-ids"   "recovered metadata assigns the group ids and revisions of the lost history again";
    DenyIgnored         = "deny-ignored"          "an ACL that allows an operation overrides one that denies it";
    PrefixTooWide       = "prefix-too-wide"       "a prefixed ACL also matches a truncated form of its prefix";
    RightOutlives       = "right-outlives"        "a stream continues after its reader has lost the permission";
    QuotaByClientId     = "quota-by-client-id"    "users with the same client id share a quota that should be per user";
    PeerUnchecked       = "peer-unchecked"        "a peer's claimed identity is not checked against its certificate";
    CopyUnchecked       = "copy-unchecked"        "a copy of a log continues without checking where the target log ends";
    ShortageStays       = "shortage-stays"        "a replica stopped by a full disk or a lack of file descriptors is never restarted";
    ClaimIgnored        = "claim-ignored"         "a topic that a mirror has claimed accepts other writers";
    NameNotReserved     = "name-not-reserved"     "the name of a deleted topic is reused while its replicas accept writes";
    OriginNotStored     = "origin-not-stored"     "checkpoints of the metadata leave out the origins of copies";
    CopyJoinsTopics     = "copy-joins-topics"     "a copy continues from a source topic that was created again";
    CopyIgnoresRecovery = "copy-ignores-recovery" "a copy continues from a source log that a recovery shortened";
    CopyKeepsDeleted    = "copy-keeps-deleted"    "a copy keeps keys whose tombstones it has missed";
    CopyRewindsGroups   = "copy-rewinds-groups"   "a copy moves the offsets of consumer groups backwards";
    CopyAltersRefused   = "copy-alters-refused"   "a topic receives the source's settings although its copy is rejected";
    BackupKeepsLost     = "backup-keeps-lost"     "a backup reuses files of a log that a recovery shortened";
    BackupKeepsDeleted  = "backup-keeps-deleted"  "a backup reuses files of a log that was compacted since";
    LsoIsHw             = "lso-is-hw"             "committed reads continue past an open transaction";
    AbortsUnlisted      = "aborts-unlisted"       "a read omits aborted transactions that began before its first offset";
    AbortsLostOnRestart = "aborts-lost-on-restart" "a replica that restores a checkpoint forgets the aborts before it";
    OpenNotCheckpointed = "open-not-checkpointed" "checkpoints of a partition leave out its open transactions";
    GuardIgnored        = "guard-ignored"         "a batch opens a transaction whose marker has already passed the partition";
    MarkerAnySerial     = "marker-any-serial"     "a marker ends whichever transaction its producer has open";
    LateEndTaken        = "late-end-taken"        "a delayed `EndTxn` on an abandoned connection ends the next transaction";
    MarkersBeforeDecision = "markers-before-decision" "commit markers are written before the decision is replicated";
    CompleteBeforeMarkers = "complete-before-markers" "a transaction is completed although a marker could not be written";
    TimeoutKeepsEpoch   = "timeout-keeps-epoch"   "a producer keeps its epoch after its transaction has timed out";
    ArchiveNotCheckpointed = "archive-not-checkpointed" "a checkpoint omits the runs of archived idempotency keys";
    RetentionIgnoresReaders = "retention-ignores-readers" "default retention removes records that a group or queue needs";
    ParkedNotCheckpointed = "parked-not-checkpointed" "a checkpoint omits the parked jobs of queues";
    ShutdownCounts      = "shutdown-counts"       "the time for which a cluster was stopped counts against holds";
    MirrorHoldIgnored   = "mirror-hold-ignored"   "default retention removes records that a mirror holds";
    OpenProducerEvicted = "open-producer-evicted" "a partition evicts the sequence numbers of a producer with an open transaction";
    CompactPastLso      = "compact-past-lso"      "compaction covers the records of open transactions";
    AbortedSupersedes   = "aborted-supersedes"    "compaction lets an aborted record replace a committed one";
    PendingOffsetsStable = "pending-offsets-stable" "a consumer gets the old offset while a transaction is committing a new one";
    CopyTakesAborted    = "copy-takes-aborted"    "backups and mirrors copy the records of aborted transactions";
    AckWholeWindow      = "ack-whole-window"      "a follower's response counts for all entries that are in flight to it";
    SettleBeforeCommit  = "settle-before-commit"  "a worker's acknowledgement is confirmed before it is replicated";
    UnfinishedNotCheckpointed = "unfinished-not-checkpointed" "checkpoints of a partition leave out the unfinished records of its queues";
    DeadBeforeDeadLetter = "dead-before-dead-letter" "a failed record is finished before its dead letter is written";
    DeliveriesForgotten = "deliveries-forgotten"  "a new leader counts the deliveries of a queue's records from zero";
    LocksForgotten      = "locks-forgotten"       "a new leader delivers records that HTTP workers have locked";
    CutSplitsTransaction = "cut-splits-transaction" "backups, restores and mirrors end in the middle of a transaction";
    OffsetsAheadOfOutput = "offsets-ahead-of-output" "a copy has group offsets without the output that was committed with them";
    CommitIgnoresBarrier = "commit-ignores-barrier" "a coordinator commits transactions while a backup or a mirror takes its moment";
    DeliveredEarly      = "delivered-early"       "a queue ignores the delivery time of a record";
    CancelledDelivered  = "cancelled-delivered"   "a queue confirms the cancellation of a job and keeps it in its schedule";
    RewindPastCommit    = "rewind-past-commit"    "a lost poll response is redelivered although the member has committed its records";
    ReplacedUnfenced    = "replaced-unfenced"     "a process whose member id another process has taken over can still commit";
    MemberUnchecked     = "member-unchecked"      "the member of a Kafka commit is checked before a wait and not when it is applied";
    NeverRepacked       = "never-repacked"        "one old record keeps all later entries of a compacted log on disk";
    EpochSkipsEmptied   = "epoch-skips-emptied"   "a leader epoch ends after its last record that compaction has kept";
    OffsetsAsRecords    = "offsets-as-records"    "markers, aborted records and gaps are counted as records";
    SchemaIdShared      = "schema-id-shared"      "concurrent registrations are appended without checking that the registry is unchanged";
    SchemaReadStale     = "schema-read-stale"     "a node reports a schema as missing without catching up with the registry";
    RecordsBeforeSchemas = "records-before-schemas" "a mirror copies records before the schemas that they name";
    LostSchemaIdReused  = "lost-schema-id-reused" "a restored or recreated registry assigns the ids of lost schemas again";
    ResetNotRecorded    = "reset-not-recorded"    "the event id of a group stream undoes a later reset";
    EvictWithoutAdd     = "evict-without-add"     "local records are evicted although no listed object has them";
    TierNotCheckpointed = "tier-not-checkpointed" "a checkpoint leaves out the list of objects";
    QueuesPassLoss      = "queues-pass-loss"      "a queue applies the updates that follow a lost one";
    UploadPastLso       = "upload-past-lso"       "the records of open transactions are uploaded";
    SweepStateFirst     = "sweep-state-first"     "a sweep deletes the objects that a state from before its listing lacks";
    MissingAsOutOfRange = "missing-as-out-of-range" "a read of a missing object is told to continue after it";
    AbortWithoutMarker  = "abort-without-marker"  "a Kafka fetch lists an aborted transaction whose marker a repack has removed";
    CloneUsesLocation   = "clone-uses-location"   "a cluster that runs on copies of another's disks writes and deletes in its location";
    EvictUnverified     = "evict-unverified"      "local records are evicted although only the index of their object was read";
    PacksPurged         = "packs-purged"          "a replica that starts from a snapshot purges the packs that it is receiving";
    PacksLostUnseen     = "packs-lost-unseen"     "a replica purges the packs that it is receiving, and counts as complete";
    ExpiredUncompacted  = "expired-uncompacted"   "a tombstone expires although a replica has not compacted the values before it";
    LateCallApplied     = "late-call-applied"     "a call between brokers takes effect although its retry was answered";
    RetryRepartitioned  = "retry-repartitioned"   "a retry with an idempotency key is partitioned by the current partition count";
    SpaceIgnored        = "space-ignored"         "the planner places replicas without checking the free space of their disks";
    SpreadNotRestored   = "spread-not-restored"   "replicas that a repair has put in one rack stay there";
    HealedFromOtherHistory = "healed-from-other-history" "a damaged entry is replaced with whatever another replica has at its index";
    VotesBelowFloor     = "votes-below-floor"     "a replica that has lost the end of its log votes as if it never had those entries";
    AbortEndsAtStandIn  = "abort-ends-at-stand-in" "a Kafka client is told of an abort that the marker of a discard ends too early";
    HeadersUnverified   = "headers-unverified"    "a replica applies the header of a batch without verifying the batch";
    CompactionUndone    = "compaction-undone"     "the journal restores a lost segment as it was before its compaction";
    AppliedPastHole     = "applied-past-hole"     "a replica skips damaged entries, and does not apply them once they are healed";
    WriteCountsAsSynced = "write-counts-as-synced" "a write counts as covered by the sync that it overlaps";
    StaleKeyIndex       = "stale-key-index"       "a lookup of a key does not bring the index up to the high watermark";
    ConditionIgnoresInFlight = "condition-ignores-in-flight" "the condition on a key is checked without waiting for writes in flight";
}

impl Bug {
    /// Returns the bug with the given name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|bug| bug.name() == name)
    }
}

/// Returns whether `bug` is active in this process. Call it only through [`planted!`].
///
/// # Panics
/// Panics if the environment variable names an unknown bug, because such a test run would prove
/// nothing.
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

/// Evaluates to whether a planted bug is active. Always `false` unless the calling crate is built
/// with the `sabotage` feature.
#[macro_export]
macro_rules! planted {
    ($bug:ident) => {
        cfg!(feature = "sabotage") && $crate::is_planted($crate::Bug::$bug)
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_injected_bug_is_selected_by_its_name() {
        for bug in Bug::ALL {
            assert_eq!(Bug::named(bug.name()), Some(*bug));
        }
        assert_eq!(Bug::named("no-such-bug"), None);
    }

    #[test]
    fn no_bug_is_injected_unless_requested() {
        for bug in Bug::ALL {
            assert!(!is_planted(*bug));
        }
        assert!(!planted!(AckBeforeFsync));
    }
}
