//! Serves calls from other brokers: admits the peer, decodes the call, and dispatches it to the
//! component that handles it.

use super::BrokerComponents;
use super::cluster::{
    AwaitReconciliation, Change, CheckTlsFiles, GetBlockers, GetCertificates, GetCondition,
    GetDifferences, GetDisk, GetDistrusted, GetForks, GetInSync, GetObstacles, GetReplicaEnds,
    GetSharedSettings, GetStatus, InspectReplicas, Probe, ReadProbe, RecreateCoordinators,
    Register,
};
use super::comparison::{
    ComparePage, GetContents, GetExpiryLimit, GetStateDigest, RepairFrom, ShareDifferences,
};
use super::copies::{CheckClaim, GetMirrors, MirrorSessionHeartbeat};
use super::groups::{
    BeginPoll, CheckPollDelivery, Commit, CommitForward, CommitReceived, DeleteGroup,
    DeleteOffsets, DescribeGroup, EndPoll, ExportOffsets, GetCommitted, GetOffsetsWithStability,
    GetPartitionCommits, GetPositions, GetResets, Join, Leave, ListGroups, MemberHeartbeat, Seek,
    Subscribe,
};
use super::lag::{GetFirstReads, ShareReadStarts};
use super::limits::GetLimits;
use super::loss::{DiscardEntries, HealAt, SettleLoss};
use super::monitor::{
    GetActivity, GetEventHistory, GetEvents, GetLagHistory, GetSavedSamples, Monitor,
};
use super::queues::{
    Acquire, AwaitRecords, CountAtRisk, ExportProgress, GetQueueDetails, GetQueueStats,
    GetRecordProgress, GetSchedules, ImportProgress, ListDead, ListJobs, MarkJobs, Redrive, Settle,
};
use super::replicas::{
    AppendBatch, AppendKeyed, AppendLetter, ClaimKey, ConfirmFollower, CopyBatches,
    CopyTransactions, CountRecords, DiskTopics, EndCopied, FetchBatches, FindKey, FindOldest,
    GetHeldBack, GetHistory, GetRevision, GetStableEnds, GetTail, GetTransactionHistory,
    ReadBatches, ReadForLeader, ReadReplica, ReadWithMarkers, ReportDiskUsage, SkipRecords,
    TrimLog,
};
use super::routing::{
    Call, GetLeaders, GetPermit, NotServed, Peers, Permit, RELAY_KIND, Router, Serve, Target,
    decode_request, encode_not_served, encode_reply, undecodable, with_stages,
};
use super::schemas::ChangeSchemas;
use super::tiering::{
    ChangeLocation, CheckLocation, DiscardOffsets, ForceDiscard, GetLevel5TierStatus, GetTierStatus,
};
use super::transactions::{
    AbortTransaction, AppendInTransaction, BeginRequest, CommitInTransaction, CommitRequest,
    DescribeTransaction, EndParticipant, Enlist, GetOrphanDecision, ListTransactions,
};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use protocol::levels::ERROR_DETAILS_LEVEL;
use raft::transport::HandshakeRejection;
use raft::transport::{Handler, HandlerResult, Hello, Request};
use raft::{GroupId, NodeId};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::METADATA_GROUP;
use server_core::stages::Stages;
use std::sync::{Arc, OnceLock, Weak};
use tokio::time::Instant;
use uuid::Uuid;

/// The broker's side of the transport.
#[derive(Debug)]
pub(super) struct PeerService {
    peers: Arc<Peers>,
    /// A weak reference, because the transport must not keep the broker alive.
    components: OnceLock<Weak<BrokerComponents>>,
}

impl PeerService {
    pub(super) fn new(peers: Arc<Peers>) -> Self {
        Self { peers, components: OnceLock::new() }
    }

    /// Starts serving calls.
    pub(super) fn open(&self, components: &Arc<BrokerComponents>) {
        self.components.get_or_init(|| Arc::downgrade(components));
    }

    fn components(&self) -> Option<Arc<BrokerComponents>> {
        self.components.get().and_then(Weak::upgrade)
    }

    /// Serves one call and returns the encoded reply.
    async fn dispatch(&self, request: Request) -> Result<Vec<Bytes>, NotServed> {
        let components = self.components().ok_or_else(NotServed::no_leader)?;
        let replicas = &*components.replicas;
        let cluster = &*components.cluster;
        let groups = &*components.groups;
        let transactions = &*components.transactions;
        let queues = &*components.queues;
        let comparisons = &*components.comparisons;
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
        let raw = RawPeerCall { from, target, body, router, monitor: &components.monitor };
        match kind {
            AppendBatch::KIND => {
                let (call, terms) = raw.decode::<AppendBatch>()?;
                let _permit = replicas.admission().produce(call.batch.bytes().len())?;
                raw.run(replicas, replicas.validate_append(&raw.target, call).await?, terms).await
            }
            AppendKeyed::KIND => {
                let (mut call, terms) = raw.decode::<AppendKeyed>()?;
                let _permit = replicas.admission().produce(call.append.batch.bytes().len())?;
                call.append = replicas.validate_append(&raw.target, call.append).await?;
                raw.run(replicas, call, terms).await
            }
            ClaimKey::KIND => raw.serve::<ClaimKey>(replicas).await,
            FindKey::KIND => raw.serve::<FindKey>(replicas).await,
            AppendLetter::KIND => {
                let (AppendLetter(call), terms) = raw.decode::<AppendLetter>()?;
                let _permit = replicas.admission().produce(call.batch.bytes().len())?;
                let call = AppendLetter(replicas.validate_append(&raw.target, call).await?);
                raw.run(replicas, call, terms).await
            }
            CopyBatches::KIND => {
                let (call, terms) = raw.decode::<CopyBatches>()?;
                let _permit = replicas.admission().produce(call.bytes())?;
                raw.run(replicas, call, terms).await
            }
            CopyTransactions::KIND => {
                let (call, terms) = raw.decode::<CopyTransactions>()?;
                let _permit = replicas.admission().produce(call.0.bytes())?;
                raw.run(replicas, call, terms).await
            }
            EndCopied::KIND => raw.serve::<EndCopied>(replicas).await,
            GetTransactionHistory::KIND => raw.serve::<GetTransactionHistory>(replicas).await,
            GetHeldBack::KIND => raw.serve::<GetHeldBack>(replicas).await,
            ReadWithMarkers::KIND => {
                let _permit = replicas.admission().fetch()?;
                raw.serve::<ReadWithMarkers>(replicas).await
            }
            FetchBatches::KIND => {
                let _permit = replicas.admission().fetch()?;
                raw.serve::<FetchBatches>(replicas).await
            }
            ReadBatches::KIND => {
                let _permit = replicas.admission().fetch()?;
                raw.serve::<ReadBatches>(replicas).await
            }
            ReadReplica::KIND => {
                let _permit = replicas.admission().fetch()?;
                raw.serve::<ReadReplica>(replicas).await
            }
            ConfirmFollower::KIND => raw.serve::<ConfirmFollower>(replicas).await,
            GetStableEnds::KIND => raw.serve::<GetStableEnds>(replicas).await,
            CountRecords::KIND => raw.serve::<CountRecords>(replicas).await,
            SkipRecords::KIND => raw.serve::<SkipRecords>(replicas).await,
            RELAY_KIND => Box::pin(components.router.serve_relay(from, group, raw.body)).await,
            GetTail::KIND => raw.serve::<GetTail>(replicas).await,
            TrimLog::KIND => raw.serve::<TrimLog>(replicas).await,
            ReportDiskUsage::KIND => {
                replicas.record_disk_report(from, raw.decode()?.0);
                Ok(encode_reply(()))
            }
            DiskTopics::KIND => {
                replicas.record_disk_topics(from, raw.decode()?.0);
                Ok(encode_reply(()))
            }
            Register::KIND => {
                let (call, terms) = raw.decode::<Register>()?;
                check_self_registration(&call, from, disk)?;
                raw.run(cluster, call, terms).await
            }
            GetLeaders::KIND => raw.serve::<GetLeaders>(router).await,
            GetPermit::KIND => raw.serve::<GetPermit>(router).await,
            Change::KIND => raw.serve::<Change>(cluster).await,
            GetStatus::KIND => raw.serve::<GetStatus>(cluster).await,
            GetBlockers::KIND => raw.serve::<GetBlockers>(cluster).await,
            GetCertificates::KIND => raw.serve::<GetCertificates>(cluster).await,
            CheckTlsFiles::KIND => raw.serve::<CheckTlsFiles>(cluster).await,
            GetSharedSettings::KIND => raw.serve::<GetSharedSettings>(cluster).await,
            GetCondition::KIND => raw.serve::<GetCondition>(cluster).await,
            GetInSync::KIND => raw.serve::<GetInSync>(cluster).await,
            GetReplicaEnds::KIND => raw.serve::<GetReplicaEnds>(cluster).await,
            InspectReplicas::KIND => raw.serve::<InspectReplicas>(cluster).await,
            RecreateCoordinators::KIND => raw.serve::<RecreateCoordinators>(cluster).await,
            GetForks::KIND => raw.serve::<GetForks>(cluster).await,
            Probe::KIND => raw.serve::<Probe>(cluster).await,
            GetActivity::KIND => raw.serve::<GetActivity>(&*components.monitor).await,
            GetLagHistory::KIND => raw.serve::<GetLagHistory>(&*components.monitor).await,
            GetFirstReads::KIND => raw.serve::<GetFirstReads>(groups.read_starts()).await,
            ShareReadStarts::KIND => raw.serve::<ShareReadStarts>(groups.read_starts()).await,
            FindOldest::KIND => raw.serve::<FindOldest>(replicas).await,
            GetLimits::KIND => raw.serve::<GetLimits>(&*components).await,
            GetEventHistory::KIND => raw.serve::<GetEventHistory>(&*components.monitor).await,
            GetSavedSamples::KIND => raw.serve::<GetSavedSamples>(&*components.monitor).await,
            GetEvents::KIND => raw.serve::<GetEvents>(&*components.monitor).await,
            AwaitReconciliation::KIND => raw.serve::<AwaitReconciliation>(cluster).await,
            Join::KIND => raw.serve::<Join>(groups).await,
            MemberHeartbeat::KIND => raw.serve::<MemberHeartbeat>(groups).await,
            Subscribe::KIND => raw.serve::<Subscribe>(groups).await,
            Leave::KIND => raw.serve::<Leave>(groups).await,
            Commit::KIND => raw.serve::<Commit>(groups).await,
            CommitReceived::KIND => raw.serve::<CommitReceived>(groups).await,
            DeleteOffsets::KIND => raw.serve::<DeleteOffsets>(groups).await,
            DeleteGroup::KIND => raw.serve::<DeleteGroup>(groups).await,
            ListGroups::KIND => raw.serve::<ListGroups>(groups).await,
            DescribeGroup::KIND => raw.serve::<DescribeGroup>(groups).await,
            GetCommitted::KIND => raw.serve::<GetCommitted>(groups).await,
            BeginPoll::KIND => raw.serve::<BeginPoll>(groups).await,
            EndPoll::KIND => raw.serve::<EndPoll>(groups).await,
            Seek::KIND => raw.serve::<Seek>(groups).await,
            GetPositions::KIND => raw.serve::<GetPositions>(groups).await,
            GetPartitionCommits::KIND => raw.serve::<GetPartitionCommits>(groups).await,
            ExportOffsets::KIND => raw.serve::<ExportOffsets>(groups).await,
            CommitForward::KIND => raw.serve::<CommitForward>(groups).await,
            GetHistory::KIND => raw.serve::<GetHistory>(replicas).await,
            MirrorSessionHeartbeat::KIND => {
                raw.serve::<MirrorSessionHeartbeat>(replicas.copies()).await
            }
            GetMirrors::KIND => raw.serve::<GetMirrors>(replicas.copies()).await,
            CheckClaim::KIND => raw.serve::<CheckClaim>(replicas.copies()).await,
            CheckPollDelivery::KIND => raw.serve::<CheckPollDelivery>(groups).await,
            GetOffsetsWithStability::KIND => raw.serve::<GetOffsetsWithStability>(groups).await,
            GetResets::KIND => raw.serve::<GetResets>(groups).await,
            AbortTransaction::KIND => raw.serve::<AbortTransaction>(transactions).await,
            AppendInTransaction::KIND => raw.serve::<AppendInTransaction>(transactions).await,
            BeginRequest::KIND => raw.serve::<BeginRequest>(transactions).await,
            CommitInTransaction::KIND => raw.serve::<CommitInTransaction>(transactions).await,
            CommitRequest::KIND => raw.serve::<CommitRequest>(transactions).await,
            DescribeTransaction::KIND => raw.serve::<DescribeTransaction>(transactions).await,
            EndParticipant::KIND => raw.serve::<EndParticipant>(transactions).await,
            Enlist::KIND => raw.serve::<Enlist>(transactions).await,
            GetOrphanDecision::KIND => raw.serve::<GetOrphanDecision>(transactions).await,
            ListTransactions::KIND => raw.serve::<ListTransactions>(transactions).await,
            Acquire::KIND => raw.serve::<Acquire>(queues).await,
            AwaitRecords::KIND => raw.serve::<AwaitRecords>(queues).await,
            Settle::KIND => raw.serve::<Settle>(queues).await,
            Redrive::KIND => raw.serve::<Redrive>(queues).await,
            GetQueueDetails::KIND => raw.serve::<GetQueueDetails>(queues).await,
            GetRecordProgress::KIND => raw.serve::<GetRecordProgress>(queues).await,
            ListDead::KIND => raw.serve::<ListDead>(queues).await,
            ListJobs::KIND => raw.serve::<ListJobs>(queues).await,
            MarkJobs::KIND => raw.serve::<MarkJobs>(queues).await,
            CountAtRisk::KIND => raw.serve::<CountAtRisk>(queues).await,
            GetSchedules::KIND => raw.serve::<GetSchedules>(queues).await,
            ExportProgress::KIND => raw.serve::<ExportProgress>(queues).await,
            ImportProgress::KIND => raw.serve::<ImportProgress>(queues).await,
            GetQueueStats::KIND => raw.serve::<GetQueueStats>(queues).await,
            ReadProbe::KIND => raw.serve::<ReadProbe>(cluster).await,
            GetTierStatus::KIND => raw.serve::<GetTierStatus>(&*components.tiering).await,
            DiscardOffsets::KIND => raw.serve::<DiscardOffsets>(&*components.tiering).await,
            GetLevel5TierStatus::KIND => {
                raw.serve::<GetLevel5TierStatus>(&*components.tiering).await
            }
            DiscardEntries::KIND => raw.serve::<DiscardEntries>(&components.losses).await,
            HealAt::KIND => raw.serve::<HealAt>(&*components.losses).await,
            SettleLoss::KIND => raw.serve::<SettleLoss>(&*components.losses).await,
            ReadForLeader::KIND => raw.serve::<ReadForLeader>(replicas).await,
            ForceDiscard::KIND => raw.serve::<ForceDiscard>(&*components.tiering).await,
            ChangeLocation::KIND => raw.serve::<ChangeLocation>(&*components.tiering).await,
            CheckLocation::KIND => raw.serve::<CheckLocation>(&*components.tiering).await,
            ShareDifferences::KIND => raw.serve::<ShareDifferences>(comparisons).await,
            GetStateDigest::KIND => raw.serve::<GetStateDigest>(comparisons).await,
            GetContents::KIND => raw.serve::<GetContents>(comparisons).await,
            GetExpiryLimit::KIND => raw.serve::<GetExpiryLimit>(comparisons).await,
            ComparePage::KIND => raw.serve::<ComparePage>(comparisons).await,
            RepairFrom::KIND => raw.serve::<RepairFrom>(comparisons).await,
            GetDifferences::KIND => raw.serve::<GetDifferences>(cluster).await,
            GetDistrusted::KIND => raw.serve::<GetDistrusted>(cluster).await,
            GetDisk::KIND => raw.serve::<GetDisk>(cluster).await,
            GetObstacles::KIND => raw.serve::<GetObstacles>(cluster).await,
            GetRevision::KIND => raw.serve::<GetRevision>(replicas).await,
            ChangeSchemas::KIND => raw.serve::<ChangeSchemas>(&components.schemas).await,
            _ => {
                // The call comes from a newer version during a rolling upgrade, so the error is
                // retriable.
                let message = format!("call of kind {kind} is not known to this version of Ottla");
                Err(Error::new(ErrorKind::NotReady, message).into())
            }
        }
    }
}

/// A call of another broker, before it is decoded.
struct RawPeerCall<'a> {
    from: NodeId,
    target: Target,
    body: Bytes,
    router: &'a Router,
    monitor: &'a Monitor,
}

/// The conditions under which a decoded call runs.
#[derive(Clone, Copy)]
struct Terms {
    permit: Option<Permit>,
    deadline: Instant,
}

impl RawPeerCall<'_> {
    fn decode<C: Call>(&self) -> Result<(C, Terms), NotServed> {
        let decoded = decode_request(self.body.clone());
        let (call, context, permit) = decoded.map_err(|error| undecodable(self.from, &error))?;
        if let Some(trace) = context.trace {
            self.monitor.join_trace(trace);
        }
        Ok((call, Terms { permit, deadline: Instant::now() + context.budget }))
    }

    /// Decodes the call, serves it with `component`, and encodes the reply.
    async fn serve<C: Call>(&self, component: &impl Serve<C>) -> Result<Vec<Bytes>, NotServed> {
        let (call, terms) = self.decode::<C>()?;
        self.run(component, call, terms).await
    }

    async fn run<C: Call>(
        &self,
        component: &impl Serve<C>,
        call: C,
        Terms { permit, deadline }: Terms,
    ) -> Result<Vec<Bytes>, NotServed> {
        let reply =
            self.router.serve_permitted(component, &self.target, call, permit, deadline).await?;
        Ok(encode_reply(reply))
    }
}

/// Checks that a broker registers only itself, because other nodes dial the address that it
/// provides.
fn check_self_registration(call: &Register, from: NodeId, disk: Uuid) -> Result<(), Error> {
    if (call.broker.id, call.broker.disk) == (from, disk) {
        return Ok(());
    }
    let message = format!(
        "node {from} tried to register node {} with an ID or disk that is not its own",
        call.broker.id
    );
    tracing::warn!("rejected a registration: {message}");
    Err(Error::new(ErrorKind::InvalidRequest, message))
}

impl Handler for PeerService {
    fn admit(&self, hello: &Hello) -> Result<(), HandshakeRejection> {
        // Empty nodes with the ids of removed initial members could bootstrap a second cluster.
        if let Some(components) = self.components().filter(|_| hello.cluster.is_nil()) {
            let is_member = components.router.image().check_not_removed(hello.from);
            is_member.map_err(|removed| HandshakeRejection::not_admitted(removed.message))?;
        }
        self.peers.admit(hello)
    }

    fn takes_part_in(&self, group: GroupId) -> bool {
        group != METADATA_GROUP || self.components().is_none_or(|it| it.cluster.check_standing())
    }

    fn accepts_snapshot(&self, group: GroupId, state: &[u8]) -> bool {
        group != METADATA_GROUP
            || self.components().is_some_and(|it| it.cluster.check_snapshot(state))
    }

    fn may_replicate(&self, group: GroupId, node: NodeId) -> bool {
        if group == METADATA_GROUP {
            // Every broker replicates the metadata, and one may have joined while this node was
            // down.
            return true;
        }
        let image = self.components().map(|components| components.router.image());
        image.is_some_and(|image| image.may_have_replica(group, node))
    }

    fn name_of(&self, group: GroupId) -> String {
        self.components()
            .map_or_else(|| format!("group {group}"), |components| components.router.name_of(group))
    }

    fn handle(self: Arc<Self>, request: Request) -> BoxFuture<'static, HandlerResult> {
        async move {
            let stages = Stages::since(std::time::Instant::now());
            let result = stages.scope(self.dispatch(request)).await;
            let reply = result.unwrap_or_else(|error| {
                let image = self.components().map(|components| components.router.image());
                encode_not_served(&error, image.is_some_and(|it| it.has_level(ERROR_DETAILS_LEVEL)))
            });
            Ok(with_stages(&stages, reply))
        }
        .boxed()
    }
}
