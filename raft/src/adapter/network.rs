//! `RaftNetworkV2` over the transport: the requests that a replica sends to its peers.
//!
//! Votes, pre-votes, heartbeats and leadership transfers use the control connection, while entries
//! and snapshot markers use the data connection, so saturating the latter never causes an election.
//! Catch-up traffic for a lagging replica has its own connection, and is throttled if the replica
//! is new. Each request has its own deadline: openraft's is too short for a large batch on a slow
//! disk, and without one a hung peer would block log purging forever.

use crate::adapter::append::{has_only_records, last_log_id, request_bytes, split_first_chunk};
use crate::adapter::checkpoint::Checkpoint;
use crate::adapter::codec::{self, RpcKind};
use crate::adapter::config::{Types, Vote, position};
use crate::adapter::gap::may_close_gap;
use crate::adapter::generations::Generations;
use crate::adapter::holes::until_hole;
use crate::adapter::log_store::blocking;
use crate::adapter::messages::{
    AppendReply, MarkerReply, TransferMessage, TransferRefusal, VoteMessage, VoteReply,
};
use crate::adapter::pipeline::{
    self, AppendResult, Follower, Link, Links, Route, ServiceTime, StreamItem, Window,
};
use crate::adapter::refusal::Refusal;
use crate::adapter::replica::Replica;
use crate::counters::RaftCounters;
use crate::followers::{FollowerLog, FollowerLogChange, StoredBy};
use crate::throttle::CatchUpRateLimiters;
use crate::transport::{CallError, ConnectionClass, OutboundRequest, Transport};
use crate::{Member, Timing};
use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt};
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::entry::RaftEntry;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::impls::EmptyNode;
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use serde::{Serialize, de::DeserializeOwned};
use std::future::Future;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use storage::{Index, Position, Term};
use thread_safe::ThreadSafe;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The AppendEntries timeout. A follower responds once the entries are on disk, and a disk may
/// stall for seconds.
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);
/// The slowest link that large entries must get through: a request's timeout grows with its size at
/// this rate. With a fixed timeout, an entry that takes longer to send would be sent again forever.
const APPEND_BYTES_PER_SECOND_MIN: usize = 1 << 20;
/// The AppendEntries timeout for a new replica, whose writes queue behind those of other new
/// replicas on its node.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long requests are sent one at a time after one has overtaken another. Followers of earlier
/// releases do not keep pipelined requests in order.
const REORDER_PAUSE: Duration = Duration::from_secs(5);
/// The timeout for a snapshot marker, which is at most 16 MiB and is made durable before the
/// response.
const MARKER_TIMEOUT: Duration = Duration::from_secs(10);

/// The factory for one group's per-peer clients.
#[derive(Clone, ThreadSafe)]
pub(crate) struct Network {
    pub(crate) transport: Transport,
    pub(crate) generations: Arc<Generations>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) timing: Timing,
    pub(crate) rate_limiters: Arc<CatchUpRateLimiters>,
    pub(crate) links: Arc<Links>,
    pub(crate) counters: Arc<RaftCounters>,
    /// Cancelled when the group closes.
    pub(crate) closing: CancellationToken,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> PeerClient {
        let target = Member::from_raft_id(target);
        let link = self.links.to(target.node);
        let observed = Mutex::default();
        PeerClient { network: self.clone(), target, link, observed, sends_heartbeats: false }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &EmptyNode) -> PeerClient {
        PeerClient { sends_heartbeats: true, ..self.new_client(target, node).await }
    }
}

/// The client for one peer of one group.
pub(crate) struct PeerClient {
    network: Network,
    target: Member,
    link: Arc<Link>,
    observed: Mutex<Observed>,
    sends_heartbeats: bool,
}

/// What the responses of a follower have shown.
#[derive(Default)]
struct Observed {
    service_time: ServiceTime,
    /// Whether the last request failed. openraft then delays every request that is taken before the
    /// next success.
    has_failed: bool,
    reordered_at: Option<Instant>,
}

impl Follower for PeerClient {
    fn send(
        &self,
        request: AppendEntriesRequest<Types>,
        route: Route,
    ) -> BoxFuture<'_, AppendResult> {
        // A lagging voter is needed for the quorum, so it catches up without throttling.
        if route.class == ConnectionClass::CatchUp && !self.is_voter() {
            // openraft lets a request finish after its group has closed, which could take minutes.
            let sent =
                self.network.closing.run_until_cancelled(self.append_throttled(request, route));
            let closed = || Err(Unreachable::from_string("the group is closed").into());
            return sent.map(move |result| result.unwrap_or_else(closed)).boxed();
        }
        self.append(request, route, APPEND_TIMEOUT).boxed()
    }

    fn window(&self) -> Option<Window> {
        let Observed { service_time, has_failed, reordered_at, .. } = *self.observed();
        let is_paused = has_failed || reordered_at.is_some_and(|at| at.elapsed() < REORDER_PAUSE);
        // Pipeline only to voters. No commit waits for a learner, and its throttled requests would
        // overtake each other.
        (!is_paused && self.is_voter()).then(|| Window::new(self.link.round_trip(), service_time))
    }

    fn record_reordering(&self) {
        self.observed().reordered_at = Some(Instant::now());
    }

    fn wants_prompt_commits(&self) -> bool {
        self.network.replica.prompt_commits.is_subscribed(self.target.node)
    }

    fn link(&self) -> &Link {
        &self.link
    }
}

impl PeerClient {
    fn is_voter(&self) -> bool {
        self.network.replica.is_voter(self.target)
    }

    fn observed(&self) -> MutexGuard<'_, Observed> {
        self.observed.lock().expect("nothing panics under this lock")
    }

    /// Sends one AppendEntries request and records the follower's progress.
    async fn append(
        &self,
        request: AppendEntriesRequest<Types>,
        route: Route,
        timeout: Duration,
    ) -> AppendResult {
        let bytes = request_bytes(&request)
            + route.bytes_ahead.unwrap_or(0).max(self.link.pipelined_bytes());
        let seconds = u32::try_from(bytes / APPEND_BYTES_PER_SECOND_MIN).unwrap_or(u32::MAX);
        let timeout = timeout + Duration::from_secs(seconds.into());
        // A pipelined request may conflict only because it overtook another one.
        let previous = request.prev_log_id.filter(|_| route.bytes_ahead.is_none());
        let bounds = request.entries.first().zip(request.entries.last());
        let entries =
            bounds.map(|(first, last)| position(&first.log_id())..=position(&last.log_id()));
        let term = Term::new(request.vote.leader_id.term);
        if self.network.replica.full_followers.is_silent(term) {
            return Err(Unreachable::from_string("the leader waits to be replaced").into());
        }
        let vote = request.vote;
        let sent_at = Instant::now();
        let batches = if has_only_records(&request) { request.entries.len() } else { 0 };
        let body = codec::encode_append(request);
        let reply = self.exchange(route.class, RpcKind::Append, body, batches, timeout).await;
        self.observed().has_failed = !matches!(reply, Ok((Ok(_), _)));
        let (response, store_time) = reply?;
        if matches!(response, Err(Refusal::DiskFull)) {
            Box::pin(self.relieve_full_follower(vote)).await;
        }
        if matches!(response, Err(Refusal::DiskLow))
            && self.network.replica.promotions.is_promoted(self.target)
        {
            // Ignore a failure, because the follower's next refusal repeats this request.
            drop(Box::pin(self.call_control::<()>(RpcKind::Promoted, &vote)).await);
        }
        let response = response.map_err(Unreachable::from_string)?;
        let last_index = entries.as_ref().map(|entries| entries.end().index);
        let previous = previous.map(|previous| Index::new(previous.index));
        self.detect_lost_entries(term, previous, last_index, &response);
        if matches!(response, AppendReply::Success) {
            self.record_timing(entries, sent_at, store_time.unwrap_or_default());
        }
        Ok(response)
    }

    /// Sends a request that follows no other one.
    async fn append_alone(&self, request: AppendEntriesRequest<Types>) -> StreamItem {
        let (previous, last) = (request.prev_log_id, last_log_id(&request));
        let route = Route::of(&request);
        // openraft sends a follower no heartbeat while the previous one is unanswered.
        let timeout =
            if self.sends_heartbeats { self.network.timing.lease() } else { APPEND_TIMEOUT };
        Ok(self.append(request, route, timeout).await?.into_result(previous, last))
    }

    /// Helps a follower that has refused records to free its disk.
    async fn relieve_full_follower(&self, vote: Vote) {
        let Network { replica, timing, .. } = &self.network;
        let term = Term::new(vote.leader_id.term);
        if self.is_voter()
            && replica.full_followers.record_refusal(
                term,
                self.target,
                replica.voter_count(),
                *timing,
            )
        {
            tracing::warn!(
                "{}: the disks of most replicas are full; giving up the leadership, so that \
                 uncommitted records do not block trims and evictions",
                replica.log.name()
            );
        }
        // Release only purged offsets, because the purge has made the entries that release them
        // durable on this leader. Exclude packed records, which are purged but still needed.
        let Some(purged) = replica.log.state().purged else { return };
        let below = purged.next_offset.min(replica.released_by_entries());
        // Ignore a failure, because the follower's next refusal repeats this request.
        drop(self.call_control::<()>(RpcKind::Release, &codec::Release { vote, below }).await);
    }

    /// Returns whether a snapshot, which replaces the follower's log, would give it this leader's
    /// gap although the records may still exist.
    async fn would_spread_gap(&self, vote: Vote) -> bool {
        let replica = Arc::clone(&self.network.replica);
        let watermark = *replica.watermark.borrow();
        let leader = Member::from_raft_id(vote.leader_id.voted_for);
        let may_lack_less =
            |member| member != leader && replica.follower_gaps.end_of(member) < replica.gap.end();
        // For a learner, check whether any voter may have the records. The learner has none to
        // lose, but it would keep the gap even after a more complete replica took over.
        let holders = if self.is_voter() { vec![self.target] } else { replica.voters() };
        if !holders.into_iter().any(may_lack_less) {
            return false;
        }
        if watermark.term.get() == vote.leader_id.term || replica.gap.is_lasting() {
            return true;
        }
        // Allow the snapshot if a pending entry may close this leader's gap, because a new leader
        // may need this follower to commit that entry.
        let may_close = blocking(move || may_close_gap(&replica.log, watermark.applied));
        !may_close.await.unwrap_or(false)
    }

    /// Records the duration of a successful request, of which the follower spent `store_time` on
    /// storing `entries`.
    fn record_timing(
        &self,
        entries: Option<RangeInclusive<Position>>,
        sent_at: Instant,
        store_time: Duration,
    ) {
        let now = Instant::now();
        let replica = &self.network.replica;
        let network_time = (now - sent_at).saturating_sub(store_time);
        self.link.record_round_trip(network_time, now);
        let Some(entries) = entries.filter(|_| self.is_voter()) else { return };
        let service_time = (now - sent_at).saturating_sub(self.link.round_trip());
        self.observed().service_time.record(service_time);
        let began = (sent_at + network_time / 2).into_std();
        let stored_by = StoredBy { follower: self.target.node, began, took: store_time };
        replica.followers.record_stored(replica.group, &entries, stored_by);
        replica.record_window(self.target, self.window().unwrap_or_default(), now);
    }

    /// Sends catch-up entries to a new replica in chunks, throttled to this node's catch-up rate.
    async fn append_throttled(
        &self,
        mut request: AppendEntriesRequest<Types>,
        route: Route,
    ) -> AppendResult {
        let mut is_first = true;
        loop {
            let chunk = split_first_chunk(&mut request);
            self.network.rate_limiters.sent.acquire(request_bytes(&chunk)).await;
            match self.append(chunk, route, CATCH_UP_TIMEOUT).await? {
                AppendReply::Success if !request.entries.is_empty() => is_first = false,
                // openraft would misread this as a conflict at the start of the whole request.
                AppendReply::Conflict if !is_first => {
                    let reason = "the follower lost entries between two pieces";
                    return Err(RPCError::Network(NetworkError::from_string(reason)));
                }
                response @ (AppendReply::Success
                | AppendReply::PartialSuccess(_)
                | AppendReply::Conflict
                | AppendReply::HigherVote(_)) => return Ok(response),
            }
        }
    }

    /// Detects and logs a follower that has lost entries it had acknowledged.
    fn detect_lost_entries(
        &self,
        term: Term,
        previous: Option<Index>,
        last: Option<Index>,
        response: &AppendReply,
    ) {
        let shown = match response {
            AppendReply::Success => last.or(previous).map(FollowerLog::Has),
            AppendReply::Conflict => previous.map(FollowerLog::Lacks),
            AppendReply::PartialSuccess(_) | AppendReply::HigherVote(_) => None,
        };
        let replica = &self.network.replica;
        let log = replica.log.name();
        let follower = self.target.node;
        match shown.and_then(|shown| replica.followers.record_response(self.target, term, shown)) {
            Some(FollowerLogChange::Lost(last)) => {
                tracing::error!(
                    "{log}: node {follower} lost acknowledged entries up to {last}; resending them. \
                        Its disk was restored from an older copy, or does not persist flushed data"
                );
            }
            Some(FollowerLogChange::Recovered) => {
                tracing::info!("{log}: node {follower} has recovered its lost entries");
            }
            None => {}
        }
    }

    async fn call<T: DeserializeOwned>(
        &self,
        class: ConnectionClass,
        kind: RpcKind,
        body: Vec<Bytes>,
        timeout: Duration,
    ) -> Result<T, RPCError<Types>> {
        let (response, _) = self.exchange(class, kind, body, 0, timeout).await?;
        Ok(response.map_err(Unreachable::from_string)?)
    }

    /// Sends a request. Returns the response or the reason for its rejection, and for entries the
    /// time the peer took to store them. The last `batches` buffers of the body are record batches.
    async fn exchange<T: DeserializeOwned>(
        &self,
        class: ConnectionClass,
        kind: RpcKind,
        body: Vec<Bytes>,
        batches: usize,
        timeout: Duration,
    ) -> Result<(Result<T, Refusal>, Option<Duration>), RPCError<Types>> {
        let Network { transport, replica, .. } = &self.network;
        let deadline = Instant::now() + timeout;
        let body = codec::prefix_incarnation(self.target.incarnation, body);
        let request = OutboundRequest { kind: kind.byte(), group: replica.group, body, batches };
        let encoded =
            transport.send(self.target.node, class, request, deadline).await.map_err(|error| {
                match error {
                    // openraft backs off from an unreachable peer.
                    CallError::NotSent { .. } => Unreachable::from_string(error).into(),
                    // The peer was reachable, so openraft retries without backing off.
                    CallError::Unanswered { .. } => {
                        RPCError::Network(NetworkError::from_string(error))
                    }
                }
            })?;
        Ok(codec::decode_reply(&encoded).map_err(Unreachable::from_string)?)
    }

    async fn call_control<T: DeserializeOwned>(
        &self,
        kind: RpcKind,
        request: &(impl Serialize + Sync),
    ) -> Result<T, RPCError<Types>> {
        let body = vec![storage::codec::encode(request).into()];
        self.call(ConnectionClass::Control, kind, body, self.network.timing.election_min).await
    }

    async fn request_vote(
        &self,
        kind: RpcKind,
        request: &VoteRequest<Types>,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let Network { transport, generations, replica, .. } = &self.network;
        // A candidate counts its own vote, which this peer may be about to disqualify.
        if !generations.consult(transport, self.target.node).await {
            return Err(Unreachable::from_string(
                "the peer has not said which generation it remembers",
            )
            .into());
        }
        if !replica.election_standing().campaigns() {
            return Err(Unreachable::from_string("this log may lack committed entries").into());
        }
        self.call_control::<VoteReply>(kind, &VoteMessage::new(request)).await.map(Into::into)
    }
}

impl RaftNetworkV2<Types> for PeerClient {
    type SnapshotData = Checkpoint;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> StreamItem {
        self.append_alone(request).await
    }

    fn stream_append<S>(
        &mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'_, Result<BoxStream<'_, StreamItem>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        let client = &*self;
        let Network { replica, counters, transport, .. } = &client.network;
        // Fail early, because each attempt would otherwise read entries from the disk for as long
        // as the follower is down.
        if !client.sends_heartbeats
            && let Some(reason) = transport.entries_refusal(client.target.node)
        {
            client.observed().has_failed = true;
            return std::future::ready(Err(Unreachable::from_string(reason).into())).boxed();
        }
        let responses = if client.sends_heartbeats {
            input.then(|request| client.append_alone(request)).boxed()
        } else {
            let (requests, failure) = until_hole(input, replica.log.clone());
            let responses = pipeline::run(client, requests, replica.log_end.subscribe(), counters);
            responses.chain(failure).boxed()
        };
        std::future::ready(Ok(responses)).boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.request_vote(RpcKind::Vote, &request).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.request_vote(RpcKind::PreVote, &request).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<Types, Checkpoint>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        if self.would_spread_gap(vote).await {
            let reason = "another replica may have records that this leader lacks";
            return Err(RPCError::from(Unreachable::from_string(reason)).into());
        }
        let marker = codec::SnapshotMarker { vote, checkpoint: snapshot.snapshot };
        let body = vec![storage::codec::encode(&marker).into()];
        let reply =
            self.call::<MarkerReply>(ConnectionClass::Data, RpcKind::Marker, body, MARKER_TIMEOUT);
        tokio::select! {
            reply = reply => Ok(reply?.into()),
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let message = TransferMessage::from(request);
        self.call_control(RpcKind::TransferLeader, &message).await.map(TransferRefusal::decode)
    }
}
