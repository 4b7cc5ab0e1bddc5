//! Serves calls from other brokers: admits the peer, decodes the call, and dispatches it to the component that handles
//! it.

use super::BrokerComponents;
use super::cluster::{
    AwaitReconciliation, Change, GetInSync, GetReplicaEnds, GetStatus, Probe, Register,
};
use super::copies::{CheckClaim, GetMirrors, MirrorSessionHeartbeat};
use super::groups::{
    BeginPoll, CheckPollDelivery, Commit, CommitForward, CommitReceived, DeleteGroup,
    DeleteOffsets, DescribeGroup, EndPoll, ExportOffsets, GetCommitted, GetPositions, Join, Leave,
    ListGroups, MemberHeartbeat, Seek, Subscribe,
};
use super::monitor::{GetActivity, GetEvents, GetLagHistory, Monitor};
use super::replicas::{
    AppendBatch, CopyBatches, FetchBatches, GetHistory, GetTail, ReportDiskUsage, TrimLog,
};
use super::routing::{
    Call, GetLeaders, NotServed, Peers, Serve, Target, decode_request, encode_not_served,
    encode_reply, unreadable, with_stages,
};
use crate::error::{Error, ErrorKind};
use crate::metadata::METADATA_GROUP;
use crate::stages::Stages;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use raft::transport::{Answer, Handler, Hello, Request};
use raft::{GroupId, NodeId};
use std::sync::{Arc, OnceLock, Weak};
use tokio::time::Instant;
use uuid::Uuid;

/// The broker's side of the transport.
#[derive(Debug)]
pub(super) struct PeerService {
    peers: Arc<Peers>,
    /// A weak reference, because the transport must not keep the broker alive.
    parts: OnceLock<Weak<BrokerComponents>>,
}

impl PeerService {
    pub(super) fn new(peers: Arc<Peers>) -> Self {
        Self { peers, parts: OnceLock::new() }
    }

    /// Starts serving calls.
    pub(super) fn open(&self, parts: &Arc<BrokerComponents>) {
        self.parts.get_or_init(|| Arc::downgrade(parts));
    }

    fn parts(&self) -> Option<Arc<BrokerComponents>> {
        self.parts.get().and_then(Weak::upgrade)
    }

    /// Serves one call and returns the encoded reply.
    #[expect(clippy::too_many_lines, reason = "one match lists all calls")]
    async fn answer(&self, request: Request) -> Result<Vec<Bytes>, NotServed> {
        let parts = self.parts().ok_or_else(NotServed::no_leader)?;
        let (replicas, cluster, groups) = (&*parts.replicas, &*parts.cluster, &*parts.groups);
        let Request { from, disk, kind, group, body, .. } = request;
        if kind != Register::KIND && !self.peers.knows(from) {
            // Every broker informs a removed node of its removal, because that node's own metadata may be stale. The
            // error lets its client move to another broker.
            let removed =
                |it: Error| NotServed::Removed(Error::new(ErrorKind::ShuttingDown, it.message));
            parts.router.image().check_not_removed(from).map_err(removed)?;
            // If the node has registered, this broker will learn of it soon.
            return Err(NotServed::no_leader());
        }
        let name = parts.router.name_of(group);
        let target = Target { group, name, candidates: Vec::new() };
        let asked = RawPeerCall { from, target, body, monitor: &parts.monitor };
        match kind {
            AppendBatch::KIND => {
                let (call, deadline) = asked.decode::<AppendBatch>()?;
                let _place = replicas.admission().produce(call.batch.bytes().len())?;
                let call = replicas.checked(&asked.target, call).await?;
                Ok(encode_reply(replicas.serve(&asked.target, call, deadline).await?))
            }
            CopyBatches::KIND => {
                let (call, deadline) = asked.decode::<CopyBatches>()?;
                let _place = replicas.admission().produce(call.bytes())?;
                Ok(encode_reply(Box::pin(replicas.serve(&asked.target, call, deadline)).await?))
            }
            FetchBatches::KIND => {
                let _place = replicas.admission().fetch()?;
                asked.by::<FetchBatches>(replicas).await
            }
            GetTail::KIND => asked.by::<GetTail>(replicas).await,
            TrimLog::KIND => asked.by::<TrimLog>(replicas).await,
            ReportDiskUsage::KIND => {
                replicas.note_disk(from, asked.decode()?.0);
                Ok(encode_reply(()))
            }
            Register::KIND => {
                let (call, deadline) = asked.decode::<Register>()?;
                check_own(&call, from, disk)?;
                Ok(encode_reply(cluster.serve(&asked.target, call, deadline).await?))
            }
            GetLeaders::KIND => asked.by::<GetLeaders>(&*parts.router).await,
            Change::KIND => asked.by::<Change>(cluster).await,
            GetStatus::KIND => asked.by::<GetStatus>(cluster).await,
            GetInSync::KIND => asked.by::<GetInSync>(cluster).await,
            GetReplicaEnds::KIND => asked.by::<GetReplicaEnds>(cluster).await,
            Probe::KIND => asked.by::<Probe>(cluster).await,
            GetActivity::KIND => asked.by::<GetActivity>(&*parts.monitor).await,
            GetLagHistory::KIND => asked.by::<GetLagHistory>(&*parts.monitor).await,
            GetEvents::KIND => asked.by::<GetEvents>(&*parts.monitor).await,
            AwaitReconciliation::KIND => asked.by::<AwaitReconciliation>(cluster).await,
            Join::KIND => asked.by::<Join>(groups).await,
            MemberHeartbeat::KIND => asked.by::<MemberHeartbeat>(groups).await,
            Subscribe::KIND => asked.by::<Subscribe>(groups).await,
            Leave::KIND => asked.by::<Leave>(groups).await,
            Commit::KIND => asked.by::<Commit>(groups).await,
            CommitReceived::KIND => asked.by::<CommitReceived>(groups).await,
            DeleteOffsets::KIND => asked.by::<DeleteOffsets>(groups).await,
            DeleteGroup::KIND => asked.by::<DeleteGroup>(groups).await,
            ListGroups::KIND => asked.by::<ListGroups>(groups).await,
            DescribeGroup::KIND => asked.by::<DescribeGroup>(groups).await,
            GetCommitted::KIND => asked.by::<GetCommitted>(groups).await,
            BeginPoll::KIND => asked.by::<BeginPoll>(groups).await,
            EndPoll::KIND => asked.by::<EndPoll>(groups).await,
            Seek::KIND => asked.by::<Seek>(groups).await,
            GetPositions::KIND => asked.by::<GetPositions>(groups).await,
            ExportOffsets::KIND => asked.by::<ExportOffsets>(groups).await,
            CommitForward::KIND => asked.by::<CommitForward>(groups).await,
            GetHistory::KIND => asked.by::<GetHistory>(replicas).await,
            MirrorSessionHeartbeat::KIND => {
                asked.by::<MirrorSessionHeartbeat>(replicas.copies()).await
            }
            GetMirrors::KIND => asked.by::<GetMirrors>(replicas.copies()).await,
            CheckClaim::KIND => asked.by::<CheckClaim>(replicas.copies()).await,
            CheckPollDelivery::KIND => asked.by::<CheckPollDelivery>(groups).await,
            _ => {
                // The call comes from a newer version during a rolling upgrade, so the error is retriable.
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
    monitor: &'a Monitor,
}

impl RawPeerCall<'_> {
    fn decode<C: Call>(&self) -> Result<(C, Instant), NotServed> {
        let decoded = decode_request(self.body.clone());
        let (call, terms) = decoded.map_err(|error| unreadable(self.from, &error))?;
        if let Some(trace) = terms.trace {
            self.monitor.join_trace(trace);
        }
        Ok((call, Instant::now() + terms.budget))
    }

    /// Decodes the call, serves it with `part`, and encodes the reply.
    async fn by<C: Call>(&self, part: &impl Serve<C>) -> Result<Vec<Bytes>, NotServed> {
        let (call, deadline) = self.decode::<C>()?;
        // Boxed, because every request's future would otherwise be as large as that of the largest call.
        let reply = Box::pin(part.serve(&self.target, call, deadline)).await?;
        Ok(encode_reply(reply))
    }
}

/// Checks that a broker registers only itself, because other nodes dial the address that it provides.
fn check_own(call: &Register, from: NodeId, disk: Uuid) -> Result<(), Error> {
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
    fn admit(&self, hello: &Hello) -> Result<(), String> {
        self.peers.admit(hello)
    }

    fn may_replicate(&self, group: GroupId, node: NodeId) -> bool {
        if group == METADATA_GROUP {
            // Every broker replicates the metadata, and one may have joined while this node was down.
            return true;
        }
        let image = self.parts().map(|parts| parts.router.image());
        image.is_some_and(|image| image.may_have_replica(group, node))
    }

    fn name_of(&self, group: GroupId) -> String {
        self.parts().map_or_else(|| format!("group {group}"), |parts| parts.router.name_of(group))
    }

    fn handle(self: Arc<Self>, request: Request) -> BoxFuture<'static, Answer> {
        async move {
            let stages = Stages::since(std::time::Instant::now());
            let answer = stages.follow(self.answer(request)).await;
            let reply = answer.unwrap_or_else(|why| encode_not_served(&why));
            Ok(with_stages(&stages, reply))
        }
        .boxed()
    }
}
