//! The broker's entry points for the fuzzer: the codecs of the inter-broker calls.

use crate::census::{GetDifferences, GetDisk, GetDistrusted, GetReplicaEnds, Probe};
use crate::health::{CheckTlsFiles, GetBlockers, GetCertificates, GetObstacles};
use crate::limits::GetLimits;
use crate::monitor::{GetActivity, GetEventHistory, GetLagHistory, GetSavedSamples};
use crate::repair::compare::{
    ComparePage, GetContents, GetExpiryLimit, GetStateDigest, RepairFrom, ShareDifferences,
};
use crate::repair::diagnose::Diagnose;
use crate::repair::discard::{DiscardEntries, HealAt, SettleLoss};
use crate::repair::recover::InspectReplicas;
use bytes::Bytes;
use server_broker::cluster::{AwaitReconciliation, Change, GetInSync, Register};
use server_broker::copies::{
    CheckClaim, GetMirrors, GetRounds, MirrorSessionHeartbeat, ReportRound,
};
use server_broker::disks::{DiskTopics, ReportDiskUsage, ReportScarceInodes};
use server_broker::groups::{
    BeginPoll, CheckPollDelivery, Commit, CommitForward, CommitReceived, DeleteGroup,
    DeleteOffsets, DescribeGroup, EndPoll, ExportOffsets, GetCommitted, GetOffsetsWithStability,
    GetPartitionCommits, GetPositions, GetResets, Join, Leave, ListGroups, MemberHeartbeat, Seek,
    Subscribe,
};
use server_broker::keys::KeepIndex;
use server_broker::lag::{GetFirstReads, ShareReadStarts};
use server_broker::liveness::{GetCondition, GetStatus};
use server_broker::queues::{
    Acquire, AwaitRecords, CountAtRisk, CountDead, CountParked, DiscardDead, ExportProgress,
    GetQueueDetails, GetRecordProgress, GetSchedules, ImportProgress, ListDead, ListJobs, MarkJobs,
    Redrive, Settle,
};
use server_broker::replicas::{
    AppendBatch, AppendIdempotent, AppendLetter, AwaitReadable, BulkLetters, ClaimIdempotencyKey,
    Conditional, ConfirmFollower, CopyBatches, CopyTransactions, CountRecords, EndCopied,
    FetchBatches, FindIdempotencyKey, FindOldest, GetExpiryEnd, GetHeldBack, GetHistory,
    GetStableEnds, GetTail, GetTransactionHistory, QueryKey, ReadBatches, ReadForLeader,
    ReadReplica, ReadUndecided, ReadWithMarkers, SkipRecords, TrimLog,
};
use server_broker::routing::{
    Call, ConfirmRevision, GetLeaders, GetPermit, reencode_reply, reencode_request,
};
use server_broker::transactions::{
    AbortTransaction, AppendInTransaction, BeginRequest, CommitInTransaction, CommitRequest,
    DescribeTransaction, EndParticipant, Enlist, GetMomentEnds, GetOrphanDecision,
    ListTransactions, PauseCommits, ResumeCommits,
};
use std::io;

/// A function that decodes a message and encodes it again.
pub type Reread = fn(Bytes) -> io::Result<Vec<u8>>;

/// An inter-broker call: its kind, and the codecs of its request and its reply.
#[derive(Debug, Clone, Copy)]
pub struct Row {
    /// The number that identifies the call on the wire.
    pub kind: u8,
    /// Decodes a request and encodes it again.
    pub request: Reread,
    /// Decodes a reply and encodes it again.
    pub reply: Reread,
}

const fn codec<C: Call>() -> Row {
    Row { kind: C::KIND, request: reencode_request::<C>, reply: reencode_reply::<C> }
}

/// All calls that a broker serves.
pub const CALLS: &[Row] = &[
    codec::<AppendBatch>(),
    codec::<MemberHeartbeat>(),
    codec::<BeginPoll>(),
    codec::<Change>(),
    codec::<Commit>(),
    codec::<CommitReceived>(),
    codec::<CopyBatches>(),
    codec::<DeleteGroup>(),
    codec::<DeleteOffsets>(),
    codec::<DescribeGroup>(),
    codec::<EndPoll>(),
    codec::<FetchBatches>(),
    codec::<GetActivity>(),
    codec::<GetCommitted>(),
    codec::<GetReplicaEnds>(),
    codec::<GetEventHistory>(),
    codec::<GetSavedSamples>(),
    codec::<GetInSync>(),
    codec::<GetCondition>(),
    codec::<GetLagHistory>(),
    codec::<GetFirstReads>(),
    codec::<ShareReadStarts>(),
    codec::<FindOldest>(),
    codec::<GetLeaders>(),
    codec::<GetPermit>(),
    codec::<AppendIdempotent>(),
    codec::<ClaimIdempotencyKey>(),
    codec::<FindIdempotencyKey>(),
    codec::<GetLimits>(),
    codec::<GetPositions>(),
    codec::<GetStatus>(),
    codec::<GetTail>(),
    codec::<CheckPollDelivery>(),
    codec::<Join>(),
    codec::<Leave>(),
    codec::<ListGroups>(),
    codec::<ReportDiskUsage>(),
    codec::<Register>(),
    codec::<Seek>(),
    codec::<AwaitReconciliation>(),
    codec::<Subscribe>(),
    codec::<TrimLog>(),
    codec::<Probe>(),
    codec::<CheckClaim>(),
    codec::<CommitForward>(),
    codec::<MirrorSessionHeartbeat>(),
    codec::<ExportOffsets>(),
    codec::<GetHistory>(),
    codec::<GetMirrors>(),
    codec::<AbortTransaction>(),
    codec::<AppendInTransaction>(),
    codec::<BeginRequest>(),
    codec::<CommitInTransaction>(),
    codec::<CommitRequest>(),
    codec::<DescribeTransaction>(),
    codec::<EndParticipant>(),
    codec::<Enlist>(),
    codec::<GetOrphanDecision>(),
    codec::<ListTransactions>(),
    codec::<GetOffsetsWithStability>(),
    codec::<GetResets>(),
    codec::<GetStableEnds>(),
    codec::<ReadBatches>(),
    codec::<ConfirmFollower>(),
    codec::<ReadReplica>(),
    codec::<ReadForLeader>(),
    codec::<DiscardEntries>(),
    codec::<HealAt>(),
    codec::<SettleLoss>(),
    codec::<Acquire>(),
    codec::<AwaitRecords>(),
    codec::<Settle>(),
    codec::<Redrive>(),
    codec::<DiscardDead>(),
    codec::<CountDead>(),
    codec::<CountParked>(),
    codec::<GetQueueDetails>(),
    codec::<ListDead>(),
    codec::<GetRecordProgress>(),
    codec::<GetPartitionCommits>(),
    codec::<ListJobs>(),
    codec::<MarkJobs>(),
    codec::<CountAtRisk>(),
    codec::<GetSchedules>(),
    codec::<ExportProgress>(),
    codec::<ImportProgress>(),
    codec::<AppendLetter>(),
    codec::<BulkLetters>(),
    codec::<CountRecords>(),
    codec::<SkipRecords>(),
    codec::<GetExpiryEnd>(),
    codec::<AwaitReadable>(),
    codec::<ReportRound>(),
    codec::<GetRounds>(),
    codec::<PauseCommits>(),
    codec::<ResumeCommits>(),
    codec::<GetMomentEnds>(),
    codec::<ReadUndecided>(),
    codec::<GetBlockers>(),
    codec::<ReadWithMarkers>(),
    codec::<CopyTransactions>(),
    codec::<EndCopied>(),
    codec::<GetTransactionHistory>(),
    codec::<GetHeldBack>(),
    codec::<GetCertificates>(),
    codec::<CheckTlsFiles>(),
    codec::<ShareDifferences>(),
    codec::<GetStateDigest>(),
    codec::<GetContents>(),
    codec::<GetExpiryLimit>(),
    codec::<ComparePage>(),
    codec::<RepairFrom>(),
    codec::<Diagnose>(),
    codec::<GetDifferences>(),
    codec::<GetDistrusted>(),
    codec::<GetDisk>(),
    codec::<GetObstacles>(),
    codec::<DiskTopics>(),
    codec::<ReportScarceInodes>(),
    codec::<QueryKey>(),
    codec::<KeepIndex>(),
    codec::<ConfirmRevision>(),
    codec::<Conditional<AppendBatch>>(),
    codec::<Conditional<AppendIdempotent>>(),
    codec::<Conditional<AppendInTransaction>>(),
];
