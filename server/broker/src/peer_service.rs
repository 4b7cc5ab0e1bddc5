//! Serves calls from other brokers: admits the peer, decodes the call, and dispatches it to the
//! component of the data path that handles it. The broker dispatches the other calls.

use crate::cluster::{AwaitReconciliation, Change, GetInSync, Register};
use crate::copies::{CheckClaim, GetMirrors, GetRounds, MirrorSessionHeartbeat, ReportRound};
use crate::data_path::DataPath;
use crate::disks::{DiskTopics, ReportDiskUsage, ReportScarceInodes};
use crate::groups::{
    BeginPoll, CheckPollDelivery, Commit, CommitForward, CommitReceived, DeleteGroup,
    DeleteOffsets, DescribeGroup, EndPoll, ExportOffsets, GetCommitted, GetExpiringOffsets,
    GetGroupActivity, GetGroupHolds, GetHolds, GetOffsetsWithStability, GetPartitionCommits,
    GetPositions, GetResets, Join, Leave, ListGroups, MemberHeartbeat, Seek, StartAddedPartitions,
    Subscribe,
};
use crate::keys::KeepIndex;
use crate::lag::{GetFirstReads, ShareReadStarts};
use crate::liveness::GetCondition;
use crate::queues::{
    Acquire, AwaitRecords, CountAtRisk, CountDead, CountParked, DiscardDead, ExportProgress,
    GetQueueDetails, GetRecordProgress, GetSchedules, ImportProgress, ListDead, ListJobs, MarkJobs,
    Redrive, Settle,
};
use crate::replicas::{
    AppendBatch, AppendIdempotent, AppendLetter, AwaitReadable, BulkLetters, ClaimIdempotencyKey,
    Conditional, ConfirmFollower, CopyBatches, CopyTransactions, CountRecords, EndCopied,
    FetchBatches, FindIdempotencyKey, FindOldest, GetExpiryEnd, GetHeldBack, GetHistory,
    GetStableEnds, GetTail, GetTransactionHistory, QueryKey, ReadBatches, ReadForLeader,
    ReadReplica, ReadUndecided, ReadWithMarkers, SkipRecords, TrimLog,
};
use crate::routing::{
    Call, ConfirmRevision, GET_REVISION_KIND, GetLeaders, GetPermit, Lateness, NotServed, Peers,
    Permit, RELAY_KIND, Serve, Target, decode_request, encode_not_served, encode_reply,
    undecodable, with_stages,
};
use crate::schemas::ChangeSchemas;
use crate::standing::GetForks;
use crate::transactions::{
    AbortTransaction, AppendInTransaction, BeginRequest, CommitInTransaction, CommitRequest,
    DescribeTransaction, EndParticipant, Enlist, GetMomentEnds, GetOrphanDecision,
    ListTransactions, PauseCommits, ResumeCommits,
};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use raft::transport::{Handler, HandlerResult, HandshakeRejection, Hello, Request};
use raft::{GroupId, NodeId};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::METADATA_GROUP;
use server_core::stages::Stages;
use std::sync::{Arc, OnceLock, Weak};
use tokio::time::Instant;
use uuid::Uuid;

/// The interface through which the peer service reaches the broker.
pub trait PeerServiceOwner: Send + Sync {
    fn data_path(&self) -> &DataPath;

    /// Prepares a call of a kind that the data path does not serve.
    fn prepare<'a>(&'a self, kind: u8, raw: &'a RawPeerCall<'_>)
    -> Result<Prepared<'a>, NotServed>;

    /// Makes the current task part of the caller's trace.
    fn join_trace(&self, trace: u128);
}

/// The broker's side of the transport.
#[derive(Debug)]
pub struct PeerService {
    peers: Arc<Peers>,
    /// A weak reference, because the transport must not keep the broker alive.
    owner: OnceLock<Weak<dyn PeerServiceOwner>>,
}

impl PeerService {
    pub fn new(peers: Arc<Peers>) -> Self {
        Self { peers, owner: OnceLock::new() }
    }

    /// Starts serving calls.
    pub fn open(&self, owner: Weak<dyn PeerServiceOwner>) {
        self.owner.get_or_init(|| owner);
    }

    fn owner(&self) -> Option<Arc<dyn PeerServiceOwner>> {
        self.owner.get().and_then(Weak::upgrade)
    }

    /// Serves one call and returns the encoded reply.
    async fn dispatch(&self, request: Request) -> Result<Vec<Bytes>, NotServed> {
        let owner = self.owner().ok_or_else(NotServed::no_leader)?;
        let components = owner.data_path();
        let replicas = &*components.replicas;
        let cluster = &*components.cluster;
        let groups = &*components.groups;
        let transactions = &*components.transactions;
        let queues = &*components.queues;
        let Request { from, disk, kind, group, body, .. } = request;
        if kind != Register::KIND && !self.peers.contains(from) {
            // Every broker informs a removed node of its removal, because that node's own metadata
            // may be stale. The error lets its client move to another broker.
            let removed =
                |it: Error| NotServed::Removed(Error::new(ErrorKind::ShuttingDown, it.message));
            components.router.image().check_not_removed(from).map_err(removed)?;
            // If the node has registered, this broker will learn of it soon.
            return Err(NotServed::no_leader());
        }
        let name = components.router.name_of(group);
        let target = Target { group, name, candidates: Vec::new() };
        let router = &*components.router;
        let raw = RawPeerCall { from, disk, target, body, owner: &*owner };
        // Admission lasts until the call has been served.
        let _admitted;
        let prepared = match kind {
            AppendBatch::KIND => {
                let (call, terms) = raw.decode::<AppendBatch>()?;
                _admitted = replicas.admission().produce(call.batch.bytes().len())?;
                Ok(raw.prepare_decoded(
                    replicas,
                    replicas.validate_append(&raw.target, call).await?,
                    terms,
                ))
            }
            AppendIdempotent::KIND => {
                let (mut call, terms) = raw.decode::<AppendIdempotent>()?;
                _admitted = replicas.admission().produce(call.append.batch.bytes().len())?;
                call.append = replicas.validate_append(&raw.target, call.append).await?;
                Ok(raw.prepare_decoded(replicas, call, terms))
            }
            Conditional::<AppendBatch>::KIND => {
                let (mut call, terms) = raw.decode::<Conditional<AppendBatch>>()?;
                _admitted = replicas.admission().produce(call.call.batch.bytes().len())?;
                call.call = replicas.validate_append(&raw.target, call.call).await?;
                Ok(raw.prepare_decoded(replicas, call, terms))
            }
            Conditional::<AppendIdempotent>::KIND => {
                let (mut call, terms) = raw.decode::<Conditional<AppendIdempotent>>()?;
                _admitted = replicas.admission().produce(call.call.append.batch.bytes().len())?;
                call.call.append = replicas.validate_append(&raw.target, call.call.append).await?;
                Ok(raw.prepare_decoded(replicas, call, terms))
            }
            Conditional::<AppendInTransaction>::KIND => {
                raw.prepare::<Conditional<AppendInTransaction>>(transactions)
            }
            QueryKey::KIND => {
                _admitted = replicas.admission().fetch()?;
                raw.prepare::<QueryKey>(replicas)
            }
            KeepIndex::KIND => raw.prepare::<KeepIndex>(replicas),
            ClaimIdempotencyKey::KIND => raw.prepare::<ClaimIdempotencyKey>(replicas),
            FindIdempotencyKey::KIND => raw.prepare::<FindIdempotencyKey>(replicas),
            AppendLetter::KIND => {
                let (AppendLetter(call), terms) = raw.decode::<AppendLetter>()?;
                _admitted = replicas.admission().produce(call.batch.bytes().len())?;
                let call = AppendLetter(replicas.validate_append(&raw.target, call).await?);
                Ok(raw.prepare_decoded(queues.letters(), call, terms))
            }
            BulkLetters::KIND => {
                let (call, terms) = raw.decode::<BulkLetters>()?;
                _admitted = replicas.admission().produce(call.bytes())?;
                let call = Box::pin(queues.letters().validate_letters(&raw.target, call)).await?;
                Ok(raw.prepare_decoded(queues.letters(), call, terms))
            }
            CopyBatches::KIND => {
                let (call, terms) = raw.decode::<CopyBatches>()?;
                _admitted = replicas.admission().produce(call.bytes())?;
                Ok(raw.prepare_decoded(replicas, call, terms))
            }
            CopyTransactions::KIND => {
                let (call, terms) = raw.decode::<CopyTransactions>()?;
                _admitted = replicas.admission().produce(call.0.bytes())?;
                Ok(raw.prepare_decoded(replicas, call, terms))
            }
            EndCopied::KIND => raw.prepare::<EndCopied>(replicas),
            GetTransactionHistory::KIND => raw.prepare::<GetTransactionHistory>(replicas),
            GetHeldBack::KIND => raw.prepare::<GetHeldBack>(replicas),
            ReadWithMarkers::KIND => {
                _admitted = replicas.admission().fetch()?;
                raw.prepare::<ReadWithMarkers>(replicas)
            }
            FetchBatches::KIND => {
                _admitted = replicas.admission().fetch()?;
                raw.prepare::<FetchBatches>(replicas)
            }
            ReadBatches::KIND => {
                _admitted = replicas.admission().fetch()?;
                raw.prepare::<ReadBatches>(replicas)
            }
            AwaitReadable::KIND => {
                _admitted = replicas.admission().fetch()?;
                raw.prepare::<AwaitReadable>(replicas)
            }
            ReadReplica::KIND => {
                _admitted = replicas.admission().fetch()?;
                raw.prepare::<ReadReplica>(replicas)
            }
            ConfirmFollower::KIND => raw.prepare::<ConfirmFollower>(replicas),
            GetStableEnds::KIND => raw.prepare::<GetStableEnds>(replicas),
            CountRecords::KIND => raw.prepare::<CountRecords>(replicas),
            GetExpiryEnd::KIND => raw.prepare::<GetExpiryEnd>(replicas),
            SkipRecords::KIND => raw.prepare::<SkipRecords>(replicas),
            RELAY_KIND => {
                return Box::pin(components.router.serve_relay(from, group, raw.body.clone()))
                    .await;
            }
            GetTail::KIND => raw.prepare::<GetTail>(replicas),
            TrimLog::KIND => raw.prepare::<TrimLog>(replicas),
            ReportDiskUsage::KIND => {
                replicas.disks().record_disk_report(from, raw.decode()?.0);
                return Ok(encode_reply(()));
            }
            ReportScarceInodes::KIND => {
                replicas.disks().record_scarce_inodes(from, raw.decode()?.0);
                return Ok(encode_reply(()));
            }
            DiskTopics::KIND => {
                replicas.disks().record_disk_topics(from, raw.decode()?.0);
                return Ok(encode_reply(()));
            }
            GetLeaders::KIND => raw.prepare::<GetLeaders>(router),
            ConfirmRevision::KIND | GET_REVISION_KIND => raw.prepare::<ConfirmRevision>(router),
            GetPermit::KIND => raw.prepare::<GetPermit>(router),
            Change::KIND => raw.prepare::<Change>(cluster),
            GetCondition::KIND => raw.prepare::<GetCondition>(&**cluster.liveness()),
            GetInSync::KIND => raw.prepare::<GetInSync>(cluster),
            GetForks::KIND => raw.prepare::<GetForks>(&**cluster.standing()),
            GetFirstReads::KIND => raw.prepare::<GetFirstReads>(groups.read_starts()),
            ShareReadStarts::KIND => raw.prepare::<ShareReadStarts>(groups.read_starts()),
            FindOldest::KIND => raw.prepare::<FindOldest>(replicas),
            AwaitReconciliation::KIND => raw.prepare::<AwaitReconciliation>(cluster),
            Join::KIND => raw.prepare::<Join>(groups),
            MemberHeartbeat::KIND => raw.prepare::<MemberHeartbeat>(groups),
            Subscribe::KIND => raw.prepare::<Subscribe>(groups),
            Leave::KIND => raw.prepare::<Leave>(groups),
            Commit::KIND => raw.prepare::<Commit>(groups),
            CommitReceived::KIND => raw.prepare::<CommitReceived>(groups),
            DeleteOffsets::KIND => raw.prepare::<DeleteOffsets>(groups),
            DeleteGroup::KIND => raw.prepare::<DeleteGroup>(groups),
            ListGroups::KIND => raw.prepare::<ListGroups>(groups),
            DescribeGroup::KIND => raw.prepare::<DescribeGroup>(groups),
            GetCommitted::KIND => raw.prepare::<GetCommitted>(groups),
            BeginPoll::KIND => raw.prepare::<BeginPoll>(groups),
            EndPoll::KIND => raw.prepare::<EndPoll>(groups),
            Seek::KIND => raw.prepare::<Seek>(groups),
            GetPositions::KIND => raw.prepare::<GetPositions>(groups),
            GetPartitionCommits::KIND => raw.prepare::<GetPartitionCommits>(groups),
            GetGroupActivity::KIND => raw.prepare::<GetGroupActivity>(groups),
            GetHolds::KIND => raw.prepare::<GetHolds>(groups),
            GetGroupHolds::KIND => raw.prepare::<GetGroupHolds>(groups),
            GetExpiringOffsets::KIND => raw.prepare::<GetExpiringOffsets>(groups),
            StartAddedPartitions::KIND => raw.prepare::<StartAddedPartitions>(groups),
            ExportOffsets::KIND => raw.prepare::<ExportOffsets>(groups),
            CommitForward::KIND => raw.prepare::<CommitForward>(groups),
            GetHistory::KIND => raw.prepare::<GetHistory>(replicas),
            MirrorSessionHeartbeat::KIND => {
                raw.prepare::<MirrorSessionHeartbeat>(replicas.copies())
            }
            GetMirrors::KIND => raw.prepare::<GetMirrors>(replicas.copies()),
            ReportRound::KIND => raw.prepare::<ReportRound>(replicas.copies()),
            GetRounds::KIND => raw.prepare::<GetRounds>(replicas.copies()),
            PauseCommits::KIND => raw.prepare::<PauseCommits>(transactions),
            ResumeCommits::KIND => raw.prepare::<ResumeCommits>(transactions),
            GetMomentEnds::KIND => raw.prepare::<GetMomentEnds>(transactions),
            ReadUndecided::KIND => raw.prepare::<ReadUndecided>(replicas),
            CheckClaim::KIND => raw.prepare::<CheckClaim>(replicas.copies()),
            CheckPollDelivery::KIND => raw.prepare::<CheckPollDelivery>(groups),
            GetOffsetsWithStability::KIND => raw.prepare::<GetOffsetsWithStability>(groups),
            GetResets::KIND => raw.prepare::<GetResets>(groups),
            AbortTransaction::KIND => raw.prepare::<AbortTransaction>(transactions),
            AppendInTransaction::KIND => raw.prepare::<AppendInTransaction>(transactions),
            BeginRequest::KIND => raw.prepare::<BeginRequest>(transactions),
            CommitInTransaction::KIND => raw.prepare::<CommitInTransaction>(transactions),
            CommitRequest::KIND => raw.prepare::<CommitRequest>(transactions),
            DescribeTransaction::KIND => raw.prepare::<DescribeTransaction>(transactions),
            EndParticipant::KIND => raw.prepare::<EndParticipant>(transactions),
            Enlist::KIND => raw.prepare::<Enlist>(transactions),
            GetOrphanDecision::KIND => raw.prepare::<GetOrphanDecision>(transactions),
            ListTransactions::KIND => raw.prepare::<ListTransactions>(transactions),
            Acquire::KIND => raw.prepare::<Acquire>(queues),
            AwaitRecords::KIND => raw.prepare::<AwaitRecords>(queues),
            Settle::KIND => raw.prepare::<Settle>(queues),
            Redrive::KIND => raw.prepare::<Redrive>(queues),
            DiscardDead::KIND => raw.prepare::<DiscardDead>(queues),
            CountDead::KIND => raw.prepare::<CountDead>(queues),
            CountParked::KIND => raw.prepare::<CountParked>(queues),
            GetQueueDetails::KIND => raw.prepare::<GetQueueDetails>(queues),
            GetRecordProgress::KIND => raw.prepare::<GetRecordProgress>(queues),
            ListDead::KIND => raw.prepare::<ListDead>(queues),
            ListJobs::KIND => raw.prepare::<ListJobs>(queues),
            MarkJobs::KIND => raw.prepare::<MarkJobs>(queues),
            CountAtRisk::KIND => raw.prepare::<CountAtRisk>(queues),
            GetSchedules::KIND => raw.prepare::<GetSchedules>(queues),
            ExportProgress::KIND => raw.prepare::<ExportProgress>(queues),
            ImportProgress::KIND => raw.prepare::<ImportProgress>(queues),
            ReadForLeader::KIND => raw.prepare::<ReadForLeader>(replicas),
            ChangeSchemas::KIND => raw.prepare::<ChangeSchemas>(&components.schemas),
            _ => owner.prepare(kind, &raw),
        };
        let Prepared { permit, is_once, served } = prepared?;
        router.serve_permitted(&raw.target, permit, is_once, served).await
    }
}

/// A call of another broker, before it is decoded.
pub struct RawPeerCall<'a> {
    pub from: NodeId,
    /// The ID of the caller's disk.
    pub disk: Uuid,
    target: Target,
    body: Bytes,
    owner: &'a dyn PeerServiceOwner,
}

/// The conditions under which a decoded call runs.
#[derive(Clone, Copy)]
pub struct Terms {
    permit: Option<Permit>,
    deadline: Instant,
}

/// A decoded call without its type, so that the code that awaits it is compiled once.
pub struct Prepared<'a> {
    permit: Option<Permit>,
    is_once: bool,
    /// Serves the call and encodes its reply.
    served: BoxFuture<'a, Result<Vec<Bytes>, NotServed>>,
}

impl RawPeerCall<'_> {
    pub fn decode<C: Call>(&self) -> Result<(C, Terms), NotServed> {
        let decoded = decode_request(self.body.clone());
        let (call, context, permit) = decoded.map_err(|error| undecodable(self.from, &error))?;
        if let Some(trace) = context.trace {
            self.owner.join_trace(trace);
        }
        Ok((call, Terms { permit, deadline: Instant::now() + context.budget }))
    }

    /// Decodes the call, and prepares to serve it with `component`.
    pub fn prepare<'a, C: Call>(
        &'a self,
        component: &'a impl Serve<C>,
    ) -> Result<Prepared<'a>, NotServed> {
        let (call, terms) = self.decode::<C>()?;
        Ok(self.prepare_decoded(component, call, terms))
    }

    pub fn prepare_decoded<'a, C: Call>(
        &'a self,
        component: &'a impl Serve<C>,
        call: C,
        Terms { permit, deadline }: Terms,
    ) -> Prepared<'a> {
        let is_once = matches!(call.lateness(), Lateness::Once(_));
        let served = Box::pin(async move {
            Ok(encode_reply(component.serve(&self.target, call, deadline).await?))
        });
        Prepared { permit, is_once, served }
    }
}

impl Handler for PeerService {
    fn admit(&self, hello: &Hello) -> Result<(), HandshakeRejection> {
        // Empty nodes with the ids of removed initial members could bootstrap a second cluster.
        if let Some(owner) = self.owner().filter(|_| hello.cluster.is_nil()) {
            let is_member = owner.data_path().router.image().check_not_removed(hello.from);
            is_member.map_err(|removed| HandshakeRejection::not_admitted(removed.message))?;
        }
        self.peers.admit(hello)
    }

    fn takes_part_in(&self, group: GroupId) -> bool {
        group != METADATA_GROUP
            || self.owner().is_none_or(|it| it.data_path().cluster.standing().check_standing())
    }

    fn accepts_snapshot(&self, group: GroupId, state: &[u8]) -> bool {
        group != METADATA_GROUP
            || self
                .owner()
                .is_some_and(|it| it.data_path().cluster.standing().check_snapshot(state))
    }

    fn may_replicate(&self, group: GroupId, node: NodeId) -> bool {
        if group == METADATA_GROUP {
            // Every broker replicates the metadata, and one may have joined while this node was
            // down.
            return true;
        }
        let image = self.owner().map(|owner| owner.data_path().router.image());
        image.is_some_and(|image| image.may_have_replica(group, node))
    }

    fn name_of(&self, group: GroupId) -> String {
        self.owner().map_or_else(
            || format!("group {group}"),
            |owner| owner.data_path().router.name_of(group),
        )
    }

    fn handle(self: Arc<Self>, request: Request) -> BoxFuture<'static, HandlerResult> {
        async move {
            let stages = Stages::since(std::time::Instant::now());
            let result = stages.scope(self.dispatch(request)).await;
            let reply = result.unwrap_or_else(|error| encode_not_served(&error));
            Ok(with_stages(&stages, reply))
        }
        .boxed()
    }
}
