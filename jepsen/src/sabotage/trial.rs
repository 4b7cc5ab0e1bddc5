//! The trial for each planted bug: a short, fixed fault schedule in which only the targets vary.
//!
//! A bug counts as detected only if the run shows one of the symptoms listed for it.

use std::fmt;

use crate::check::Name;
use crate::fault::Kind;
use crate::run::schedule::{PlannedFault, Schedule};
use crate::run::{LOW_DISK, NARROW_SPREAD, UNATTENDED};
use crate::workload::Workload;

/// A symptom of a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Symptom {
    /// The checker reports this anomaly.
    Anomaly(Name),
    /// The cluster does not recover to its previous state.
    DoesNotHeal,
}

impl fmt::Display for Symptom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anomaly(name) => f.write_str(name.word()),
            Self::DoesNotHeal => f.write_str("does-not-heal"),
        }
    }
}

/// The environment variable that enables a bug in a server built with the `sabotage` feature.
pub(super) const VARIABLE: &str = "OTTLA_SABOTAGE";

/// The workload and faults that expose one planted bug.
#[derive(Debug)]
pub struct Trial {
    /// The name of the planted bug, as the server knows it.
    pub bug: &'static str,
    /// The client workload.
    pub workload: Workload,
    /// The number of partitions.
    pub partitions: u32,
    /// Command-line flags for every node.
    pub flags: &'static [&'static str],
    /// The minimum load duration, in seconds.
    pub load: u64,
    /// The start time, kind and duration of each fault, in milliseconds. The faults run one at a
    /// time.
    pub acts: &'static [(u64, Kind, u64)],
    /// The expected symptoms, any of which counts as detecting the bug.
    pub signs: &'static [Symptom],
}

/// The default minimum load duration, in seconds.
pub(super) const LOAD_SECONDS: u64 = 6;

/// Returns a trial with the `log` workload on four partitions.
const fn log(
    bug: &'static str,
    acts: &'static [(u64, Kind, u64)],
    signs: &'static [Symptom],
) -> Trial {
    Trial {
        bug,
        workload: Workload::Log,
        partitions: 4,
        flags: &[],
        load: LOAD_SECONDS,
        acts,
        signs,
    }
}

/// Returns a trial with idempotent producers on four partitions.
const fn idempotent(
    bug: &'static str,
    acts: &'static [(u64, Kind, u64)],
    signs: &'static [Symptom],
) -> Trial {
    Trial {
        bug,
        workload: Workload::Idempotent,
        partitions: 4,
        flags: &[],
        load: LOAD_SECONDS,
        acts,
        signs,
    }
}

/// Returns a trial with consumer groups on four partitions. Members join, leave and stall on their
/// own.
const fn group(
    bug: &'static str,
    acts: &'static [(u64, Kind, u64)],
    signs: &'static [Symptom],
) -> Trial {
    Trial { bug, workload: Workload::Group, partitions: 4, flags: &[], load: 20, acts, signs }
}

/// Returns a trial with transactions. Producers abort, stall, disappear and fence each other on
/// their own.
const fn transactions(
    bug: &'static str,
    acts: &'static [(u64, Kind, u64)],
    signs: &'static [Symptom],
) -> Trial {
    Trial { workload: Workload::Transactions, partitions: 1, load: 20, ..log(bug, acts, signs) }
}

/// Returns a trial with a queue. Its clients hold long locks and block dead letters on their own.
const fn queues(
    bug: &'static str,
    acts: &'static [(u64, Kind, u64)],
    signs: &'static [Symptom],
) -> Trial {
    Trial { workload: Workload::Queues, partitions: 1, load: 15, ..log(bug, acts, signs) }
}

/// Returns a trial with clients of the schema registry, whose registrations race on their own.
const fn schemas(
    bug: &'static str,
    acts: &'static [(u64, Kind, u64)],
    signs: &'static [Symptom],
) -> Trial {
    Trial { workload: Workload::Schemas, ..log(bug, acts, signs) }
}

/// Returns a trial without faults, in which the clients of a few keys race on their own.
const fn keys(bug: &'static str, signs: &'static [Symptom]) -> Trial {
    Trial { workload: Workload::Keys, partitions: 1, ..log(bug, &[], signs) }
}

/// Restarts that make every replica restore its checkpoint.
const RESTARTS: &[(u64, Kind, u64)] =
    &[(8_000, Kind::RollingRestart, 300), (12_000, Kind::RollingRestart, 300)];

/// An outage of the bucket. A trial with this fault runs with tiered storage.
const OUTAGE: (u64, Kind, u64) = (3_000, Kind::BucketOutage, 3_000);

/// The symptoms of evicted records that no listed object has.
const EVICTED_AND_LOST: &[Symptom] = &[Symptom::Anomaly(Name::TrimmedTooFar), Symptom::DoesNotHeal];

/// The symptoms of records that are visible although their transaction has not committed.
const UNCOMMITTED: &[Symptom] =
    &[Symptom::Anomaly(Name::AbortedRead), Symptom::Anomaly(Name::OpenRead)];
/// The symptoms of a transaction that ends differently in its partitions, or never ends in one of
/// them.
const NOT_ATOMIC: &[Symptom] = &[
    Symptom::Anomaly(Name::TornTransaction),
    Symptom::Anomaly(Name::AbortedRead),
    Symptom::Anomaly(Name::OpenRead),
    Symptom::Anomaly(Name::LostOutput),
    Symptom::Anomaly(Name::StuckStableOffset),
];

/// The symptoms of acknowledged records that are lost or overwritten.
const LOST: &[Symptom] = &[Symptom::Anomaly(Name::MissingAcked), Symptom::Anomaly(Name::LostWrite)];
/// The symptoms of a retried batch that is appended twice.
const DUPLICATED: &[Symptom] =
    &[Symptom::Anomaly(Name::Duplicate), Symptom::Anomaly(Name::IdempotenceBroken)];

/// The symptoms of moved replicas that lost data or diverged.
const MOVE_SYMPTOMS: &[Symptom] = &[
    Symptom::DoesNotHeal,
    Symptom::Anomaly(Name::MissingAcked),
    Symptom::Anomaly(Name::LostWrite),
    Symptom::Anomaly(Name::ReplicaDivergence),
];

/// The symptom of an unauthorized operation that succeeded.
const UNAUTHORIZED: &[Symptom] = &[Symptom::Anomaly(Name::RightsExceeded)];

/// The bugs whose trial is the unattended scenario, each with a part of the failure that shows it.
const UNATTENDED_FAILURES: [(&str, &str); 2] =
    [("space-ignored", LOW_DISK), ("spread-not-restored", NARROW_SPREAD)];

/// All trials, in execution order.
pub const TRIALS: &[Trial] = &[
    log("ack-before-fsync", &[(2_000, Kind::PowerAll, 300)], LOST),
    log("ignore-fsync-error", &[(2_000, Kind::PowerAllAfterError, 1_000)], LOST),
    log("journal-ignored", &[(2_000, Kind::PowerAll, 300)], LOST),
    log(
        "checksum-unchecked",
        &[(5_000, Kind::BitFlip, 300), (5_500, Kind::BitFlip, 300)],
        &[
            Symptom::DoesNotHeal,
            Symptom::Anomaly(Name::InventedRecord),
            Symptom::Anomaly(Name::ReplicaDivergence),
        ],
    ),
    log("wrong-cursor", &[], &[Symptom::Anomaly(Name::PollSkip)]),
    log(
        "ack-on-leader-alone",
        &[
            (1_500, Kind::IsolateLeader, 50),
            (2_000, Kind::IsolateLeader, 50),
            (2_500, Kind::IsolateLeader, 50),
        ],
        LOST,
    ),
    log(
        "ack-truncated",
        &[(1_500, Kind::IsolateLeader, 50), (2_000, Kind::IsolateLeader, 50)],
        LOST,
    ),
    Trial {
        // With one partition, all clients share a window.
        partitions: 1,
        ..log(
            "ack-whole-window",
            &[
                (1_000, Kind::FullWindow, 0),
                (1_500, Kind::FullWindow, 0),
                (2_000, Kind::FullWindow, 0),
            ],
            LOST,
        )
    },
    log(
        "vote-not-stored",
        &[(2_000, Kind::DeposedReturns, 1_000)],
        &[
            Symptom::Anomaly(Name::MissingAcked),
            Symptom::Anomaly(Name::ReplicaDivergence),
            Symptom::Anomaly(Name::UnstableRead),
            Symptom::DoesNotHeal,
        ],
    ),
    Trial {
        // A node that leads many partitions has many uncommitted tails, which are replaced one
        // after another.
        partitions: 24,
        ..log(
            "tail-committed",
            &[
                (1_500, Kind::PowerWhileReplaced, 500),
                (2_000, Kind::PowerWhileReplaced, 500),
                (2_500, Kind::PowerWhileReplaced, 500),
                (3_000, Kind::PowerWhileReplaced, 500),
                (3_500, Kind::PowerWhileReplaced, 500),
            ],
            // A debug assertion in openraft stops the replica; without the assertion, the replica
            // diverges.
            &[
                Symptom::DoesNotHeal,
                Symptom::Anomaly(Name::ReplicaDivergence),
                Symptom::Anomaly(Name::UnstableRead),
            ],
        )
    },
    log(
        "truncate-nothing",
        &[(1_500, Kind::IsolateLeader, 300), (2_000, Kind::IsolateLeader, 300)],
        &[Symptom::Anomaly(Name::ReplicaDivergence), Symptom::Anomaly(Name::MissingAcked)],
    ),
    log(
        "follower-differs",
        &[],
        &[Symptom::Anomaly(Name::ReplicaDivergence), Symptom::Anomaly(Name::InventedRecord)],
    ),
    log(
        "serve-uncommitted",
        &[(1_500, Kind::PowerAllWhileHanging, 1_500), (2_000, Kind::PowerAllWhileHanging, 1_500)],
        &[Symptom::Anomaly(Name::UnstableRead)],
    ),
    Trial {
        // Keep the load running after the pause, so that a read reaches the deposed leader.
        load: 12,
        ..log(
            "serve-deposed",
            &[(1_500, Kind::PauseLeader, 300)],
            &[Symptom::Anomaly(Name::StaleFetch)],
        )
    },
    log(
        "no-read-index",
        &[(1_500, Kind::IsolateLeader, 1_500)],
        &[Symptom::Anomaly(Name::StaleFetch)],
    ),
    idempotent(
        "lead-too-early",
        &[(1_500, Kind::KillLeader, 300), (2_000, Kind::KillLeader, 300)],
        DUPLICATED,
    ),
    log(
        "offset-off-by-one",
        &[(1_500, Kind::Transfer, 300)],
        &[Symptom::Anomaly(Name::InconsistentOffsets), Symptom::Anomaly(Name::MissingAcked)],
    ),
    log("stale-latest", &[], &[Symptom::Anomaly(Name::StaleFetch)]),
    log(
        "drop-record",
        &[],
        &[Symptom::Anomaly(Name::InconsistentOffsets), Symptom::Anomaly(Name::MissingAcked)],
    ),
    Trial {
        // With one partition, requests arrive while an earlier one is still in flight.
        partitions: 1,
        ..log(
            "merged-offsets",
            &[
                (1_000, Kind::KillLeader, 300),
                (1_500, Kind::SlowLink, 2_000),
                (2_000, Kind::SlowLink, 2_000),
            ],
            &[Symptom::Anomaly(Name::InconsistentOffsets), Symptom::Anomaly(Name::MissingAcked)],
        )
    },
    // The workload pipelines two Kafka requests on one connection.
    log(
        "answers-overtake",
        &[],
        &[Symptom::Anomaly(Name::IntNonmonotonicSend), Symptom::Anomaly(Name::InconsistentOffsets)],
    ),
    log(
        "epoch-end-too-low",
        &[],
        &[Symptom::Anomaly(Name::StaleFetch), Symptom::Anomaly(Name::HighWatermarkBack)],
    ),
    log("batch-in-pieces", &[], &[Symptom::Anomaly(Name::TornBatch)]),
    log(
        "wrong-partition",
        &[],
        &[Symptom::Anomaly(Name::InventedRecord), Symptom::Anomaly(Name::MissingAcked)],
    ),
    log(
        "unknown-as-failed",
        &[
            (1_500, Kind::PauseLeader, 300),
            (2_000, Kind::OneWay, 1_500),
            (2_500, Kind::KillLeader, 300),
            (3_000, Kind::OneWay, 1_500),
        ],
        &[Symptom::Anomaly(Name::G1a)],
    ),
    // The leader must fail after it has replicated a forwarded write and before it responds.
    // Without network delay, that interval is shorter than a millisecond. With one partition, all
    // clients would be pinned to the leader.
    Trial {
        partitions: 2,
        ..log(
            "retry-unknown",
            &[(1_500, Kind::FullWindow, 300); 3],
            &[Symptom::Anomaly(Name::Duplicate)],
        )
    },
    Trial {
        partitions: 1,
        flags: &["--segment-bytes", "65536", "--retention-check-ms", "500"],
        ..log("retention-too-far", &[], &[Symptom::Anomaly(Name::TrimmedTooFar)])
    },
    Trial {
        workload: Workload::Compacted,
        partitions: 2,
        load: 12,
        ..log("compact-too-far", &[], &[Symptom::Anomaly(Name::MissingAcked)])
    },
    log(
        "move-unready",
        &[(1_500, Kind::Move, 300)],
        &[
            Symptom::DoesNotHeal,
            Symptom::Anomaly(Name::MissingAcked),
            Symptom::Anomaly(Name::LostWrite),
        ],
    ),
    log(
        "move-drops-source",
        &[(1_500, Kind::Move, 300)],
        &[
            Symptom::DoesNotHeal,
            Symptom::Anomaly(Name::MissingAcked),
            Symptom::Anomaly(Name::LostWrite),
        ],
    ),
    // A leader must die just after a reassignment or between two of its steps, so this takes
    // several attempts.
    log(
        "newcomer-founds",
        &[(1_500, Kind::MoveAgain, 4_000), (2_000, Kind::MoveAgain, 4_000)],
        MOVE_SYMPTOMS,
    ),
    log(
        "joint-stays",
        &[
            (1_500, Kind::MoveAgain, 1_000),
            (2_000, Kind::MoveAgain, 1_000),
            (2_500, Kind::MoveAgain, 1_000),
        ],
        MOVE_SYMPTOMS,
    ),
    log("given-up-early", &[(1_500, Kind::MoveAgain, 1_000)], MOVE_SYMPTOMS),
    log("leaves-first", &[(1_500, Kind::Guest, 1_500)], &[Symptom::Anomaly(Name::MoveUnsafe)]),
    log(
        "removed-returns",
        &[(1_500, Kind::Guest, 300)],
        &[Symptom::Anomaly(Name::RemovedReturned)],
    ),
    log("space-ignored", &[], &[Symptom::DoesNotHeal]),
    log("spread-not-restored", &[], &[Symptom::DoesNotHeal]),
    log("reuse-wiped-id", &[(1_500, Kind::Wipe, 300)], &[Symptom::DoesNotHeal]),
    idempotent(
        "duplicate-on-retry",
        &[(1_500, Kind::ResponseCut, 1_500), (2_000, Kind::KillLeader, 300)],
        DUPLICATED,
    ),
    idempotent(
        "forget-producers",
        &[(1_500, Kind::KillLeader, 300), (2_000, Kind::PauseLeader, 300)],
        DUPLICATED,
    ),
    idempotent("deny-ignored", &[(1_500, Kind::Trespass, 300)], UNAUTHORIZED),
    idempotent("prefix-too-wide", &[(1_500, Kind::Trespass, 300)], UNAUTHORIZED),
    idempotent("right-outlives", &[(1_500, Kind::Trespass, 300)], UNAUTHORIZED),
    idempotent(
        "quota-by-client-id",
        &[(1_500, Kind::Trespass, 300)],
        &[Symptom::Anomaly(Name::QuotaShared)],
    ),
    idempotent("peer-unchecked", &[(1_500, Kind::Trespass, 300)], UNAUTHORIZED),
    log("copy-unchecked", &[(1_500, Kind::Copy, 300)], &[Symptom::Anomaly(Name::CopyDiffers)]),
    log("claim-ignored", &[(1_500, Kind::Copy, 300)], &[Symptom::Anomaly(Name::CopyDiffers)]),
    idempotent("epoch-unchecked", &[], &[Symptom::Anomaly(Name::ZombieWrite)]),
    Trial {
        // A member must miss its session timeout, then commit for a partition that has been
        // reassigned.
        load: 60,
        ..group(
            "no-generation-check",
            &[],
            &[Symptom::Anomaly(Name::Unfenced), Symptom::Anomaly(Name::NonlinearCommit)],
        )
    },
    group(
        "commit-in-memory",
        &[(4_000, Kind::KillCoordinator, 300), (5_000, Kind::KillCoordinator, 300)],
        &[Symptom::Anomaly(Name::NonlinearCommit), Symptom::Anomaly(Name::CommitBack)],
    ),
    group("two-owners", &[], &[Symptom::Anomaly(Name::TwoOwners)]),
    log(
        "stranger-heard",
        &[(1_500, Kind::Stranger, 300)],
        &[Symptom::Anomaly(Name::StrangerObeyed)],
    ),
    log("room-unchecked", &[(1_500, Kind::DisksFull, 500)], &[Symptom::Anomaly(Name::NoRoomKept)]),
    // The observed idle interval is longer than the election timeout.
    log(
        "silent-at-rest",
        &[(1_500, Kind::Rest, 3_000)],
        // On a slow machine, some partition has no leader at every check.
        &[Symptom::Anomaly(Name::NeedlessElection), Symptom::DoesNotHeal],
    ),
    log(
        "quorum-loss-untold",
        &[(1_500, Kind::QuorumLost, 300)],
        &[Symptom::Anomaly(Name::UntoldQuorumLoss)],
    ),
    // A running replica must roll a segment during the shortage. The fault's new replicas do not
    // show the bug, because reconciliation retries a replica that has never opened.
    Trial {
        partitions: 1,
        flags: &["--segment-bytes", "65536"],
        ..log(
            "shortage-stays",
            &[(1_500, Kind::Descriptors, 6_000)],
            &[Symptom::Anomaly(Name::LastingShortage)],
        )
    },
    transactions("lso-is-hw", &[], UNCOMMITTED),
    transactions("aborts-unlisted", &[], UNCOMMITTED),
    transactions("aborts-lost-on-restart", RESTARTS, UNCOMMITTED),
    transactions("late-end-taken", &[], NOT_ATOMIC),
    transactions("timeout-keeps-epoch", &[], NOT_ATOMIC),
    transactions("aborted-supersedes", &[], NOT_ATOMIC),
    queues(
        "settle-before-commit",
        &[
            (2_000, Kind::IsolateLeader, 300),
            (5_000, Kind::IsolateLeader, 300),
            (8_000, Kind::IsolateLeader, 300),
            (11_000, Kind::IsolateLeader, 300),
            (14_000, Kind::IsolateLeader, 300),
        ],
        &[Symptom::Anomaly(Name::FinishedRedelivered)],
    ),
    queues(
        "unfinished-not-checkpointed",
        &[(6_000, Kind::KillAll, 300), (11_000, Kind::KillAll, 300), (16_000, Kind::KillAll, 300)],
        &[Symptom::Anomaly(Name::LostJob), Symptom::Anomaly(Name::WrongQueueTotals)],
    ),
    queues("dead-before-dead-letter", &[], &[Symptom::Anomaly(Name::LostJob)]),
    queues("deliveries-forgotten", RESTARTS, &[Symptom::Anomaly(Name::WrongDeliveryCount)]),
    queues("locks-forgotten", RESTARTS, &[Symptom::Anomaly(Name::BrokenLock)]),
    queues("cancelled-delivered", &[], &[Symptom::Anomaly(Name::FinishedRedelivered)]),
    queues("delivered-early", &[], &[Symptom::Anomaly(Name::BrokenLock)]),
    Trial {
        workload: Workload::Topics,
        ..log("retry-repartitioned", &[], &[Symptom::Anomaly(Name::IdempotenceBroken)])
    },
    schemas("schema-id-shared", &[], &[Symptom::Anomaly(Name::SharedSchemaId)]),
    schemas(
        "schema-read-stale",
        &[(2_000, Kind::IsolateLeader, 4_000)],
        &[Symptom::Anomaly(Name::LostSchema)],
    ),
    keys(
        "stale-key-index",
        &[Symptom::Anomaly(Name::StaleKeyRead), Symptom::Anomaly(Name::BrokenCondition)],
    ),
    keys("condition-ignores-in-flight", &[Symptom::Anomaly(Name::BrokenCondition)]),
    idempotent("evict-without-add", &[OUTAGE], EVICTED_AND_LOST),
    idempotent("tier-not-checkpointed", &[OUTAGE], EVICTED_AND_LOST),
    transactions("upload-past-lso", &[OUTAGE], UNCOMMITTED),
];

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut faults: Vec<&str> = self.acts.iter().map(|(_, kind, _)| kind.name()).collect();
        faults.dedup();
        faults.extend(self.unattended_failure().map(|_| UNATTENDED));
        let faults = if faults.is_empty() { "load only".to_owned() } else { faults.join(", ") };
        let symptoms: Vec<String> = self.signs.iter().map(Symptom::to_string).collect();
        write!(f, "{:<22} {faults}: {}", self.bug, symptoms.join(" or "))
    }
}

impl Trial {
    /// Returns the trial for the bug with this name.
    pub fn of(bug: &str) -> Option<&'static Self> {
        TRIALS.iter().find(|trial| trial.bug == bug)
    }

    /// Returns a part of the expected failure, if the trial is the unattended scenario.
    pub(super) fn unattended_failure(&self) -> Option<&'static str> {
        UNATTENDED_FAILURES.iter().find(|(bug, _)| *bug == self.bug).map(|(_, failure)| *failure)
    }

    /// Returns the trial's schedule. The seed determines only the targets of the faults.
    pub fn schedule(&self, seed: u64) -> Schedule {
        sequential_schedule(self.acts.iter().copied(), seed)
    }

    /// Returns the schedule of a control run, with one fault of each kind from the trials of
    /// `workload`.
    pub fn control(workload: Workload, trials: &[&Self], seed: u64) -> Schedule {
        let matching = trials.iter().filter(|trial| trial.workload == workload);
        let mut faults: Vec<(u64, Kind, u64)> =
            matching.flat_map(|trial| trial.acts).copied().collect();
        // Omit bucket outages, which would make the control run tiered, unlike most of its trials.
        faults.retain(|(_, kind, _)| *kind != Kind::BucketOutage);
        faults.sort_by_key(|(at_ms, kind, _)| (*kind, *at_ms));
        faults.dedup_by_key(|(_, kind, _)| *kind);
        faults.sort_by_key(|(at_ms, _, _)| *at_ms);
        sequential_schedule(faults.into_iter(), seed)
    }
}

fn sequential_schedule(faults: impl Iterator<Item = (u64, Kind, u64)>, seed: u64) -> Schedule {
    let planned = (0..).zip(faults).map(|(index, (at_ms, kind, hold_ms))| PlannedFault {
        at_ms,
        kind,
        hold_ms,
        seed: seed.wrapping_add(index),
    });
    Schedule { strikes: planned.collect(), one_by_one: true }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::sabotage::{self, Bug};

    /// Bugs that the clients of a single cluster rarely or never observe. In `.ci/nightly planted`,
    /// they are detected by the simulation, a test of `raft`, and integration tests.
    const DETECTED_ELSEWHERE: [Bug; 58] = [
        Bug::AbortEndsAtStandIn,
        Bug::HeadersUnverified,
        Bug::CompactionUndone,
        Bug::AppliedPastHole,
        Bug::HealedFromOtherHistory,
        Bug::VotesBelowFloor,
        Bug::PacksLostUnseen,
        Bug::ExpiredUncompacted,
        Bug::PacksPurged,
        Bug::InboxReordered,
        Bug::CloneUsesLocation,
        Bug::EvictUnverified,
        Bug::RewindPastCommit,
        Bug::ReplacedUnfenced,
        Bug::MemberUnchecked,
        Bug::NeverRepacked,
        Bug::QueuesPassLoss,
        Bug::EpochSkipsEmptied,
        Bug::OffsetsAsRecords,
        Bug::JournalReusedEarly,
        Bug::JournalOldLap,
        Bug::WriteCountsAsSynced,
        Bug::MemberIdReused,
        Bug::NewcomerVotes,
        Bug::OriginNotStored,
        Bug::NameNotReserved,
        Bug::RecoveryReusesIds,
        Bug::CopyJoinsTopics,
        Bug::CopyIgnoresRecovery,
        Bug::CopyKeepsDeleted,
        Bug::CopyRewindsGroups,
        Bug::CopyAltersRefused,
        Bug::BackupKeepsLost,
        Bug::BackupKeepsDeleted,
        Bug::OpenNotCheckpointed,
        Bug::GuardIgnored,
        Bug::MarkerAnySerial,
        Bug::MarkersBeforeDecision,
        Bug::CompleteBeforeMarkers,
        Bug::CompactPastLso,
        Bug::PendingOffsetsStable,
        Bug::OpenProducerEvicted,
        Bug::RetentionIgnoresReaders,
        Bug::ParkedNotCheckpointed,
        Bug::ShutdownCounts,
        Bug::MirrorHoldIgnored,
        Bug::ArchiveNotCheckpointed,
        Bug::CopyTakesAborted,
        Bug::CutSplitsTransaction,
        Bug::OffsetsAheadOfOutput,
        Bug::CommitIgnoresBarrier,
        Bug::RecordsBeforeSchemas,
        Bug::LostSchemaIdReused,
        Bug::ResetNotRecorded,
        Bug::SweepStateFirst,
        Bug::MissingAsOutOfRange,
        Bug::AbortWithoutMarker,
        Bug::LateCallApplied,
    ];

    #[test]
    fn every_bug_has_one_trial_and_an_expected_symptom() {
        for bug in Bug::ALL.iter().filter(|bug| !DETECTED_ELSEWHERE.contains(bug)) {
            let trials = TRIALS.iter().filter(|trial| trial.bug == bug.name());
            let symptoms: Vec<&[Symptom]> = trials.map(|trial| trial.signs).collect();
            assert!(matches!(symptoms.as_slice(), [[_, ..]]), "{}: {symptoms:?}", bug.name());
        }
        assert_eq!(TRIALS.len() + DETECTED_ELSEWHERE.len(), Bug::ALL.len());
        assert_eq!(VARIABLE, sabotage::VARIABLE);
    }

    #[test]
    fn control_run_injects_each_fault_kind_of_the_trials_once() {
        let trials: Vec<&Trial> = TRIALS.iter().collect();
        let control = Trial::control(Workload::Log, &trials, 1);
        let mut kinds: Vec<Kind> = control.strikes.iter().map(|fault| fault.kind).collect();
        kinds.sort_unstable();
        assert_eq!(kinds, control.kinds());
        for trial in trials.iter().filter(|trial| trial.workload == Workload::Log) {
            for kind in trial.schedule(1).kinds() {
                assert!(kinds.contains(&kind), "{kind}");
            }
        }
    }
}
