//! The kinds of anomaly that the checks can find in a history.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Serialize, Serializer};

use crate::history::{Header, Key, SubscribedBy};
use crate::index::{Index, OpId};

/// The maximum number of anomalies of one kind that are kept with their details. The rest are only
/// counted.
const EXAMPLES_MAX: u64 = 32;

/// Defines `Name` from a list of variants, each with its name in reports and a one-line
/// description.
macro_rules! names {
    ($($variant:ident $word:literal $meaning:literal,)*) => {
        /// The kind of an anomaly. Kinds that `jepsen.tests.kafka` also reports have the same names
        /// as there.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Name {
            $(#[doc = $meaning] $variant,)*
        }

        impl Name {
            /// All kinds of anomaly.
            pub const ALL: &[Name] = &[$(Name::$variant,)*];

            /// Returns the name used in reports, such as `lost-write`.
            pub fn word(self) -> &'static str {
                match self { $(Name::$variant => $word,)* }
            }

            /// Returns a one-line description of the anomaly.
            pub fn meaning(self) -> &'static str {
                match self { $(Name::$variant => $meaning,)* }
            }
        }
    };
}

names! {
    InconsistentOffsets "inconsistent-offsets" "several values were observed at one offset",
    Duplicate "duplicate" "one value appears at several offsets",
    DuplicateAfterInfo "duplicate-after-info" "a value whose send had an unknown outcome appears at several offsets",
    LostWrite "lost-write" "a value that must exist was never read, though later ones were",
    Unseen "unseen" "an acknowledged value was never read",
    G1a "G1a" "a value was read although its send definitely failed",
    PrecommittedRead "precommitted-read" "a transaction read a value that it had sent itself",
    PollSkip "poll-skip" "a consumer skipped records between two polls",
    NonmonotonicPoll "nonmonotonic-poll" "a consumer's position moved backwards between two polls",
    NonmonotonicSend "nonmonotonic-send" "a producer's later send precedes its earlier send in the log",
    IntPollSkip "int-poll-skip" "records were skipped within one poll",
    IntNonmonotonicPoll "int-nonmonotonic-poll" "one poll returned records out of order or repeated a record",
    IntSendSkip "int-send-skip" "other records are interleaved with the records of one send",
    IntNonmonotonicSend "int-nonmonotonic-send" "the records of one send are out of order in the log",
    G0 "G0" "write dependencies form a cycle",
    G0Process "G0-process" "write dependencies and per-process order form a cycle",
    G0Realtime "G0-realtime" "write dependencies and real-time order form a cycle",
    G1c "G1c" "read and write dependencies form a cycle",
    G1cProcess "G1c-process" "read and write dependencies and per-process order form a cycle",
    G1cRealtime "G1c-realtime" "read and write dependencies and real-time order form a cycle",
    NonlinearAppend "nonlinear-append" "in the log, a send precedes another send that completed before it began",
    StaleFetch "stale-fetch" "a linearizable read missed a record that was acknowledged before the read began",
    HighWatermarkBack "high-watermark-back" "a high watermark moved backwards",
    UnstableRead "unstable-read" "a record that a read returned is not in the final log",
    InventedRecord "invented-record" "a log contains a record that was never sent or whose bytes were altered",
    MissingAcked "missing-acked" "an acknowledged record is not in the final log",
    IdempotenceBroken "idempotence-broken" "one sequence number of a producer has several offsets",
    ZombieWrite "zombie-write" "a producer wrote with an older epoch after writing with a newer one",
    TornBatch "torn-batch" "a batch is incomplete or not contiguous",
    ReplicaDivergence "replica-divergence" "replicas differ below the high watermark",
    LogStartBack "log-start-back" "a log start offset moved backwards",
    TrimmedTooFar "trimmed-too-far" "a log start offset is higher than any trim requested",
    RefusedInside "refused-inside" "an offset within the log was rejected as out of range",
    TwoOwners "two-owners" "two members own one partition in one generation",
    UnownedPartition "unowned-partition" "a stable group leaves a subscribed partition unassigned",
    AssignmentMismatch "assignment-mismatch" "a member holds a partition that is not in its target assignment",
    GenerationBack "generation-back" "a group's generation decreased",
    Unfenced "unfenced" "a request from a fenced member was accepted",
    NonlinearCommit "nonlinear-commit" "offset commits and fetches are not linearizable",
    CommitBack "commit-back" "a committed offset moved backwards",
    CommitTooFar "commit-too-far" "a committed offset is beyond the records that the group polled",
    Undelivered "undelivered" "a record below the committed offset was not delivered to any member",
    Redelivered "redelivered" "a record was redelivered to a member without a failed poll, a rebalance or a reset",
    NonlinearRegister "nonlinear-register" "operations on topics or settings are not linearizable",
    NeedlessElection "needless-election" "idle partitions elected new leaders although no node was disrupted",
    UntoldQuorumLoss "untold-quorum-loss" "a node without a quorum reported itself healthy",
    NoRoomKept "no-room-kept" "a filling disk stopped replicas before writes were rejected",
    LastingShortage "lasting-shortage" "stopped work did not resume after a resource shortage ended",
    StrangerObeyed "stranger-obeyed" "a Raft group did not reject a non-member",
    RightsExceeded "rights-exceeded" "a user performed an operation without permission",
    QuotaShared "quota-shared" "a user was throttled for another user's usage",
    CopyDiffers "copy-differs" "a copy of a log has different records from the original",
    MoveUnsafe "move-unsafe" "a partition under reassignment did not tolerate the failure of one node",
    RemovedReturned "removed-returned" "a permanently removed node was readmitted",
    AbortedRead "aborted-read" "a committed read returned a record of an aborted transaction",
    OpenRead "open-read" "a committed read returned a record of an open transaction",
    TornTransaction "torn-transaction" "only some of the records and offsets of a transaction were committed",
    LostOutput "lost-output" "a committed record is missing or was skipped, or a consumed input has no copy",
    DuplicateOutput "duplicate-output" "a record of a transaction was stored twice, or an input was copied twice",
    StableOffsetBack "stable-offset-back" "a last stable offset moved backwards",
    StuckStableOffset "stuck-stable-offset" "a transaction still blocks a partition long after its timeout",
    LostJob "lost-job" "a record of a queue was neither acknowledged, dead-lettered nor expired",
    FinishedRedelivered "finished-redelivered" "a record was delivered after its confirmed acknowledgement or rejection, or despite its cancellation",
    WrongDeliveryCount "wrong-delivery-count" "a delivery count did not rise when it had to, rose when it must not, or exceeded the limit",
    BrokenLock "broken-lock" "a record was delivered while another worker held its lock, or before its delivery time",
    KeyOutOfOrder "key-out-of-order" "a record was delivered before an earlier one with its key was finished",
    WrongDeadLetter "wrong-dead-letter" "a dead letter has no cause, has a wrong delivery count, or is a duplicate",
    WrongQueueTotals "wrong-queue-totals" "the totals of a queue contradict what its workers saw",
    StuckQueue "stuck-queue" "a queue in a healthy cluster does not finish its records",
    SharedSchemaId "shared-schema-id" "one id was assigned to two schemas",
    DuplicateSchema "duplicate-schema" "one schema got two ids",
    SharedSchemaVersion "shared-schema-version" "one version of a subject was assigned to two schemas",
    LostSchema "lost-schema" "a lookup of an acknowledged id found no schema, or another one",
    StaleKeyRead "stale-key-read" "a read of a key returned an outdated record, or a false 404",
    BrokenCondition "broken-condition" "a conditional write was stored although its condition did not hold",
    FalseConflict "false-conflict" "a conditional write was refused although its conditions held",
    PhantomKeyRecord "phantom-key-record" "a record of a key was refused, was not yet sent, or is a duplicate",
    LostKeyWrite "lost-key-write" "a committed record of a key is missing, was replaced, or follows a later write",
}

impl Name {
    /// Returns whether a correct system may exhibit this anomaly in the kind of run that `header`
    /// describes.
    pub fn is_allowed(self, header: &Header) -> bool {
        match self {
            Name::IntSendSkip
            | Name::DuplicateAfterInfo
            | Name::G0
            | Name::G0Process
            | Name::G0Realtime => true,
            Name::PollSkip | Name::NonmonotonicPoll => {
                header.subscribed_by == SubscribedBy::Subscribe
            }
            Name::G1c | Name::G1cProcess | Name::G1cRealtime => header.ww_deps,
            Name::InconsistentOffsets
            | Name::Duplicate
            | Name::LostWrite
            | Name::Unseen
            | Name::G1a
            | Name::PrecommittedRead
            | Name::NonmonotonicSend
            | Name::IntPollSkip
            | Name::IntNonmonotonicPoll
            | Name::IntNonmonotonicSend
            | Name::NonlinearAppend
            | Name::StaleFetch
            | Name::HighWatermarkBack
            | Name::UnstableRead
            | Name::InventedRecord
            | Name::MissingAcked
            | Name::IdempotenceBroken
            | Name::ZombieWrite
            | Name::TornBatch
            | Name::ReplicaDivergence
            | Name::LogStartBack
            | Name::TrimmedTooFar
            | Name::RefusedInside
            | Name::TwoOwners
            | Name::UnownedPartition
            | Name::AssignmentMismatch
            | Name::GenerationBack
            | Name::Unfenced
            | Name::NonlinearCommit
            | Name::CommitBack
            | Name::CommitTooFar
            | Name::Undelivered
            | Name::Redelivered
            | Name::NonlinearRegister
            | Name::NeedlessElection
            | Name::UntoldQuorumLoss
            | Name::NoRoomKept
            | Name::LastingShortage
            | Name::StrangerObeyed
            | Name::RightsExceeded
            | Name::QuotaShared
            | Name::CopyDiffers
            | Name::MoveUnsafe
            | Name::RemovedReturned
            | Name::AbortedRead
            | Name::OpenRead
            | Name::TornTransaction
            | Name::LostOutput
            | Name::DuplicateOutput
            | Name::StableOffsetBack
            | Name::StuckStableOffset
            | Name::LostJob
            | Name::FinishedRedelivered
            | Name::WrongDeliveryCount
            | Name::BrokenLock
            | Name::KeyOutOfOrder
            | Name::WrongDeadLetter
            | Name::WrongQueueTotals
            | Name::StuckQueue
            | Name::SharedSchemaId
            | Name::DuplicateSchema
            | Name::SharedSchemaVersion
            | Name::LostSchema
            | Name::StaleKeyRead
            | Name::BrokenCondition
            | Name::FalseConflict
            | Name::PhantomKeyRecord
            | Name::LostKeyWrite => false,
        }
    }

    /// Returns the name of this anomaly in `jepsen.tests.kafka`, or `None` if that checker does not
    /// detect it.
    pub fn jepsen_name(self) -> Option<&'static str> {
        match self {
            Name::InconsistentOffsets
            | Name::Duplicate
            | Name::LostWrite
            | Name::Unseen
            | Name::G1a
            | Name::PrecommittedRead
            | Name::PollSkip
            | Name::NonmonotonicPoll
            | Name::NonmonotonicSend
            | Name::IntPollSkip
            | Name::IntNonmonotonicPoll
            | Name::IntSendSkip
            | Name::IntNonmonotonicSend
            | Name::G0
            | Name::G0Realtime
            | Name::G1c
            | Name::G1cRealtime => Some(self.word()),
            // Jepsen reports every duplicate, whatever the outcome of the send.
            Name::DuplicateAfterInfo => Some(Name::Duplicate.word()),
            // Jepsen adds only real-time edges, which subsume per-process order.
            Name::G0Process => Some(Name::G0Realtime.word()),
            Name::G1cProcess => Some(Name::G1cRealtime.word()),
            Name::NonlinearAppend
            | Name::StaleFetch
            | Name::HighWatermarkBack
            | Name::UnstableRead
            | Name::InventedRecord
            | Name::MissingAcked
            | Name::IdempotenceBroken
            | Name::ZombieWrite
            | Name::TornBatch
            | Name::ReplicaDivergence
            | Name::LogStartBack
            | Name::TrimmedTooFar
            | Name::RefusedInside
            | Name::TwoOwners
            | Name::UnownedPartition
            | Name::AssignmentMismatch
            | Name::GenerationBack
            | Name::Unfenced
            | Name::NonlinearCommit
            | Name::CommitBack
            | Name::CommitTooFar
            | Name::Undelivered
            | Name::Redelivered
            | Name::NonlinearRegister
            | Name::NeedlessElection
            | Name::UntoldQuorumLoss
            | Name::NoRoomKept
            | Name::LastingShortage
            | Name::StrangerObeyed
            | Name::RightsExceeded
            | Name::QuotaShared
            | Name::CopyDiffers
            | Name::MoveUnsafe
            | Name::RemovedReturned
            | Name::AbortedRead
            | Name::OpenRead
            | Name::TornTransaction
            | Name::LostOutput
            | Name::DuplicateOutput
            | Name::StableOffsetBack
            | Name::StuckStableOffset
            | Name::LostJob
            | Name::FinishedRedelivered
            | Name::WrongDeliveryCount
            | Name::BrokenLock
            | Name::KeyOutOfOrder
            | Name::WrongDeadLetter
            | Name::WrongQueueTotals
            | Name::StuckQueue
            | Name::SharedSchemaId
            | Name::DuplicateSchema
            | Name::SharedSchemaVersion
            | Name::LostSchema
            | Name::StaleKeyRead
            | Name::BrokenCondition
            | Name::FalseConflict
            | Name::PhantomKeyRecord
            | Name::LostKeyWrite => None,
        }
    }

    /// Parses the name used in reports.
    pub fn parse(text: &str) -> Option<Name> {
        Name::ALL.iter().copied().find(|name| name.word() == text)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

impl Serialize for Name {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.word())
    }
}

/// One occurrence of an anomaly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Anomaly {
    /// The kind of anomaly.
    pub name: Name,
    /// The affected partition, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<Key>,
    /// The indices of the events that demonstrate the anomaly, in ascending order.
    pub events: Vec<u64>,
    /// A description with the specific values and offsets.
    pub what: String,
}

/// The anomalies that a check found.
#[derive(Default)]
pub struct Findings {
    /// The number of anomalies of each kind.
    pub counts: BTreeMap<Name, u64>,
    /// The first few anomalies of each kind, with their details.
    pub shown: Vec<Anomaly>,
}

/// The evidence for an anomaly: operations, whose invocation and completion are both shown, and
/// individual events.
pub(super) struct Evidence<'a> {
    /// The operations that demonstrate the anomaly.
    pub ops: &'a [OpId],
    /// The individual events that demonstrate the anomaly.
    pub events: &'a [Option<u32>],
}

impl<'a> Evidence<'a> {
    /// Creates a proof that consists only of operations.
    pub(super) fn ops(ops: &'a [OpId]) -> Evidence<'a> {
        Evidence { ops, events: &[] }
    }

    /// Creates a proof that consists only of events.
    pub(super) fn events(events: &'a [Option<u32>]) -> Evidence<'a> {
        Evidence { ops: &[], events }
    }
}

impl Findings {
    /// Counts an anomaly, and keeps its details if it is among the first `EXAMPLES_MAX` of its
    /// kind.
    pub(super) fn add(
        &mut self,
        index: &Index,
        name: Name,
        key: Option<Key>,
        evidence: &Evidence<'_>,
        describe: impl FnOnce() -> String,
    ) {
        let count = self.counts.entry(name).or_default();
        *count += 1;
        if *count > EXAMPLES_MAX {
            return;
        }
        let mut events = index.events_of(evidence.ops);
        events.extend(evidence.events.iter().flatten().map(|event| u64::from(*event)));
        events.sort_unstable();
        events.dedup();
        self.shown.push(Anomaly { name, key, events, what: describe() });
    }

    /// Adds the anomalies that another check found.
    pub fn merge(&mut self, other: Findings) {
        for (name, count) in other.counts {
            *self.counts.entry(name).or_default() += count;
        }
        self.shown.extend(other.shown);
    }
}
