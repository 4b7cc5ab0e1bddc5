//! The broker's entry points for the fuzzer: the codecs of the inter-broker calls.

use super::cluster::{
    AwaitReconciliation, Change, GetInSync, GetReplicaEnds, GetStatus, Probe, Register,
};
use super::copies::{CheckClaim, GetMirrors, MirrorSessionHeartbeat};
use super::groups::{
    BeginPoll, CheckPollDelivery, Commit, CommitForward, CommitReceived, DeleteGroup,
    DeleteOffsets, DescribeGroup, EndPoll, ExportOffsets, GetCommitted, GetPositions, Join, Leave,
    ListGroups, MemberHeartbeat, Seek, Subscribe,
};
use super::monitor::{GetActivity, GetEvents, GetLagHistory};
use super::replicas::{
    AppendBatch, CopyBatches, FetchBatches, GetHistory, GetTail, ReportDiskUsage, TrimLog,
};
use super::routing::{Call, GetLeaders, reread_reply, reread_request};
use bytes::Bytes;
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

const fn row<C: Call>() -> Row {
    Row { kind: C::KIND, request: reread_request::<C>, reply: reread_reply::<C> }
}

/// All calls that a broker serves.
pub const CALLS: &[Row] = &[
    row::<AppendBatch>(),
    row::<MemberHeartbeat>(),
    row::<BeginPoll>(),
    row::<Change>(),
    row::<Commit>(),
    row::<CommitReceived>(),
    row::<CopyBatches>(),
    row::<DeleteGroup>(),
    row::<DeleteOffsets>(),
    row::<DescribeGroup>(),
    row::<EndPoll>(),
    row::<FetchBatches>(),
    row::<GetActivity>(),
    row::<GetCommitted>(),
    row::<GetReplicaEnds>(),
    row::<GetEvents>(),
    row::<GetInSync>(),
    row::<GetLagHistory>(),
    row::<GetLeaders>(),
    row::<GetPositions>(),
    row::<GetStatus>(),
    row::<GetTail>(),
    row::<CheckPollDelivery>(),
    row::<Join>(),
    row::<Leave>(),
    row::<ListGroups>(),
    row::<ReportDiskUsage>(),
    row::<Register>(),
    row::<Seek>(),
    row::<AwaitReconciliation>(),
    row::<Subscribe>(),
    row::<TrimLog>(),
    row::<Probe>(),
    row::<CheckClaim>(),
    row::<CommitForward>(),
    row::<MirrorSessionHeartbeat>(),
    row::<ExportOffsets>(),
    row::<GetHistory>(),
    row::<GetMirrors>(),
];
