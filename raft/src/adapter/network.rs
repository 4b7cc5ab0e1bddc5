//! `RaftNetworkV2` over the transport: the requests that a replica sends to its peers.
//!
//! Votes, pre-votes, heartbeats and leadership transfers use the control connection, while entries and snapshot markers
//! use the data connection, so saturating the latter never causes an election. Catch-up traffic for a lagging replica has
//! its own connection, and is throttled if the replica is new. Each request has its own deadline: openraft's is too short for
//! a large batch on a slow disk, and without one a hung peer would block log purging forever.

use crate::adapter::checkpoint::Checkpoint;
use crate::adapter::codec::{self, RpcKind};
use crate::adapter::config::{Entry, Types, Vote, position};
use crate::adapter::replica::Replica;
use crate::followers::{AcknowledgedEntries, FollowerLogChange, StoredBy};
use crate::throttle::CatchUpRateLimiters;
use crate::transport::{CallError, ConnectionClass, Transport};
use crate::{Member, Timing};
use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::entry::RaftEntry;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::impls::EmptyNode;
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use openraft::{EntryPayload, OptionalSend};
use serde::{Serialize, de::DeserializeOwned};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use storage::{EntryKind, Index};
use tokio::time::{Instant, timeout_at};

/// The AppendEntries timeout. A follower responds once the entries are on disk, and a disk may stall for seconds.
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);
/// The slowest link that large entries must get through: a request's timeout grows with its size at this rate.
/// With a fixed timeout, an entry that takes longer to send would be sent again forever.
const APPEND_BYTES_PER_SECOND_MIN: usize = 1 << 20;
/// The AppendEntries timeout for a new replica, whose writes queue behind those of other new replicas on its node.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a commit index update waits to be piggybacked on the next entries before it is sent on its own.
const COMMIT_DELAY: Duration = Duration::from_millis(10);
/// The commit index delay after record batches. It is longer because only leaders serve records, so nothing on a
/// follower waits for their commit.
const RECORDS_COMMIT_DELAY: Duration = Duration::from_millis(100);
/// The size of the chunks sent to a new replica. Live traffic that shares its disk or thread waits for at most one
/// chunk.
const CHUNK_BYTES: usize = 256 << 10;
/// The timeout for a snapshot marker, which is at most 16 MiB and is made durable before the response.
const MARKER_TIMEOUT: Duration = Duration::from_secs(10);

/// The factory for one group's per-peer clients.
#[derive(Clone)]
pub(crate) struct Network {
    transport: Transport,
    replica: Arc<Replica>,
    timing: Timing,
    rate_limiters: Arc<CatchUpRateLimiters>,
}

impl Network {
    pub(crate) fn new(
        transport: Transport,
        replica: Arc<Replica>,
        timing: Timing,
        rate_limiters: Arc<CatchUpRateLimiters>,
    ) -> Self {
        Self { transport, replica, timing, rate_limiters }
    }
}

/// Returns the payload size of a catch-up request, or `None` for any other request. A catch-up request contains only
/// committed entries, so its target is lagging and no proposal waits for it.
pub(crate) fn catch_up_bytes(request: &AppendEntriesRequest<Types>) -> Option<usize> {
    let last = request.entries.last()?.log_id();
    let is_behind = last.index < request.leader_commit?.index;
    is_behind.then(|| request.entries.iter().map(payload_bytes).sum())
}

fn payload_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(data) => data.payload.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

/// Returns whether an entry is a batch that a producer wrote, as opposed to a transaction marker or a command.
pub(crate) fn has_produced_records(entry: &Entry) -> bool {
    let is_marker = matches!(&entry.payload, EntryPayload::Normal(data) if protocol::batch::is_control(&data.payload));
    is_record_batch(entry) && !is_marker
}

/// Returns whether an entry is a record batch.
fn is_record_batch(entry: &Entry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(data) if data.kind == EntryKind::Data)
}

/// Splits the leading entries off `request` into a new request: at least one entry, and otherwise at most
/// [`CHUNK_BYTES`].
fn split_first_chunk(request: &mut AppendEntriesRequest<Types>) -> AppendEntriesRequest<Types> {
    let mut bytes = 0;
    let exceeds_limit = |entry: &Entry| {
        bytes += payload_bytes(entry);
        bytes > CHUNK_BYTES
    };
    let count = request.entries.iter().position(exceeds_limit);
    let count = count.map_or(request.entries.len(), |count| count.max(1));
    let chunk =
        AppendEntriesRequest { entries: request.entries.drain(..count).collect(), ..*request };
    request.prev_log_id = chunk.entries.last().map(RaftEntry::log_id).or(chunk.prev_log_id);
    chunk
}

/// Drops requests that only update the commit index if a later request soon carries the same update. This saves two
/// frames for each individually produced record.
fn coalesce_commit_updates(
    requests: impl Stream<Item = AppendEntriesRequest<Types>> + Unpin,
) -> impl Stream<Item = AppendEntriesRequest<Types>> {
    stream::unfold((requests.fuse(), COMMIT_DELAY), async |(mut requests, delay)| {
        let mut request = requests.next().await?;
        let deadline = Instant::now() + delay;
        while request.entries.is_empty() {
            let Ok(Some(next)) = timeout_at(deadline, requests.next()).await else { break };
            request = next;
        }
        let only_records =
            !request.entries.is_empty() && request.entries.iter().all(is_record_batch);
        let delay = if only_records { RECORDS_COMMIT_DELAY } else { COMMIT_DELAY };
        Some((request, (requests, delay)))
    })
}

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> PeerClient {
        let target = Member::from_raft_id(target);
        PeerClient { network: self.clone(), target, acknowledged: AcknowledgedEntries::default() }
    }
}

/// The responses to a stream of AppendEntries requests.
type AppendResponseStream<'s> = BoxStream<'s, Result<StreamAppendResult<Types>, RPCError<Types>>>;

/// The client for one peer of one group.
pub(crate) struct PeerClient {
    network: Network,
    target: Member,
    acknowledged: AcknowledgedEntries,
}

impl PeerClient {
    /// Sends one AppendEntries request and records the follower's progress.
    async fn append(
        &mut self,
        request: AppendEntriesRequest<Types>,
        class: ConnectionClass,
        timeout: Duration,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let bytes: usize = request.entries.iter().map(payload_bytes).sum();
        let seconds = u32::try_from(bytes / APPEND_BYTES_PER_SECOND_MIN).unwrap_or(u32::MAX);
        let timeout = timeout + Duration::from_secs(seconds.into());
        let previous = request.prev_log_id;
        let bounds = request.entries.first().zip(request.entries.last());
        let entries =
            bounds.map(|(first, last)| position(&first.log_id())..=position(&last.log_id()));
        let (sent_at, body) = (Instant::now(), codec::encode_append(request));
        let (response, store_time) = self.call_timed(class, RpcKind::Append, body, timeout).await?;
        let last_index = entries.as_ref().map(|entries| entries.end().index);
        let previous = previous.map(|previous| Index::new(previous.index));
        self.detect_lost_entries(previous, last_index, &response);
        if let (Some(entries), Some(took), AppendEntriesResponse::Success) =
            (entries, store_time, &response)
            && self.network.replica.is_voter(self.target)
        {
            let network_time = sent_at.elapsed().saturating_sub(took);
            let started = (sent_at + network_time / 2).into_std();
            let stored_by = StoredBy { follower: self.target.node, began: started, took };
            self.network.replica.followers.record_stored(
                self.network.replica.group,
                &entries,
                stored_by,
            );
        }
        Ok(response)
    }

    /// Sends catch-up entries to a new replica in chunks, throttled to this node's catch-up rate.
    async fn append_throttled(
        &mut self,
        mut request: AppendEntriesRequest<Types>,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let mut is_first = true;
        loop {
            let chunk = split_first_chunk(&mut request);
            self.network
                .rate_limiters
                .sent
                .acquire(chunk.entries.iter().map(payload_bytes).sum())
                .await;
            match self.append(chunk, ConnectionClass::CatchUp, CATCH_UP_TIMEOUT).await? {
                AppendEntriesResponse::Success if !request.entries.is_empty() => is_first = false,
                // openraft would misread this as a conflict at the start of the whole request.
                AppendEntriesResponse::Conflict if !is_first => {
                    let reason = "the follower lost entries between two pieces";
                    return Err(RPCError::Network(NetworkError::from_string(reason)));
                }
                response @ (AppendEntriesResponse::Success
                | AppendEntriesResponse::PartialSuccess(_)
                | AppendEntriesResponse::Conflict
                | AppendEntriesResponse::HigherVote(_)) => return Ok(response),
            }
        }
    }

    /// Detects and logs a follower that has lost entries it had acknowledged.
    fn detect_lost_entries(
        &mut self,
        previous: Option<Index>,
        last: Option<Index>,
        response: &AppendEntriesResponse<Types>,
    ) {
        let change = match response {
            AppendEntriesResponse::Success => {
                last.or(previous).and_then(|last| self.acknowledged.record_stored(last))
            }
            AppendEntriesResponse::Conflict => {
                previous.and_then(|previous| self.acknowledged.record_conflict(previous))
            }
            AppendEntriesResponse::PartialSuccess(_) | AppendEntriesResponse::HigherVote(_) => None,
        };
        let (log, follower) = (self.network.replica.log.name(), self.target.node);
        match change {
            Some(FollowerLogChange::Lost(last)) => {
                self.network.replica.followers.record_loss(follower, last);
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
        Ok(self.call_timed(class, kind, body, timeout).await?.0)
    }

    /// Sends a request. Returns the response and, for entries, the time the peer took to store them.
    async fn call_timed<T: DeserializeOwned>(
        &self,
        class: ConnectionClass,
        kind: RpcKind,
        body: Vec<Bytes>,
        timeout: Duration,
    ) -> Result<(T, Option<Duration>), RPCError<Types>> {
        let Network { transport, replica, .. } = &self.network;
        let deadline = Instant::now() + timeout;
        let body = codec::prefix_incarnation(self.target.incarnation, body);
        let encoded = transport
            .call(self.target.node, class, kind.byte(), replica.group, body, deadline)
            .await
            .map_err(|error| match error {
                // openraft backs off from an unreachable peer.
                CallError::NotSent { .. } => Unreachable::from_string(error).into(),
                // The peer was reachable, so openraft retries without backing off.
                CallError::Unanswered { .. } => RPCError::Network(NetworkError::from_string(error)),
            })?;
        match codec::decode_reply(&encoded) {
            Ok((Ok(response), store_time)) => Ok((response, store_time)),
            Ok((Err(reason), _)) => Err(Unreachable::from_string(reason).into()),
            Err(error) => Err(Unreachable::from_string(error).into()),
        }
    }

    async fn call_control<T: DeserializeOwned>(
        &self,
        kind: RpcKind,
        request: &(impl Serialize + Sync),
    ) -> Result<T, RPCError<Types>> {
        let body = vec![storage::codec::encode(request).into()];
        self.call(ConnectionClass::Control, kind, body, self.network.timing.election_min).await
    }
}

impl RaftNetworkV2<Types> for PeerClient {
    type SnapshotData = Box<Checkpoint>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let class = match catch_up_bytes(&request) {
            // A lagging voter is needed for the quorum, so it catches up without throttling.
            Some(_) if self.network.replica.is_voter(self.target) => ConnectionClass::CatchUp,
            Some(_) => return Box::pin(self.append_throttled(request)).await,
            None if request.entries.is_empty() => ConnectionClass::Control,
            None => ConnectionClass::Data,
        };
        self.append(request, class, APPEND_TIMEOUT).await
    }

    fn stream_append<S>(
        &mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'_, Result<AppendResponseStream<'_>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        stream_append_sequential(self, Box::pin(coalesce_commit_updates(input)), option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.call_control(RpcKind::Vote, &request).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.call_control(RpcKind::PreVote, &request).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<Types, Box<Checkpoint>>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let marker = codec::SnapshotMarker { vote, checkpoint: *snapshot.snapshot };
        let body = vec![storage::codec::encode(&marker).into()];
        tokio::select! {
            response = self.call(ConnectionClass::Data, RpcKind::Marker, body, MARKER_TIMEOUT) => Ok(response?),
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        self.call_control(RpcKind::TransferLeader, &request).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::adapter::config::{LogId, ProposedData, log_id};
    use futures::channel::mpsc;
    use storage::{Index, Position, Term};

    fn id(index: u64) -> LogId {
        log_id(Position::new(Term::new(1), Index::new(index)))
    }

    /// Builds a request that carries either the entry after `committed` or no entries.
    fn request(committed: u64, has_entry: bool) -> AppendEntriesRequest<Types> {
        let entry = Entry { log_id: id(committed + 1), payload: EntryPayload::Blank };
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(id(committed)),
            entries: has_entry.then_some(entry).into_iter().collect(),
            leader_commit: Some(id(committed)),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn commit_index_is_piggybacked_on_entries_or_sent_after_a_delay() {
        let (sender, receiver) = mpsc::unbounded();
        let mut sent = Box::pin(coalesce_commit_updates(receiver));
        let mut next = async || sent.next().await.map(|it| (it.leader_commit, it.entries.len()));

        sender.unbounded_send(request(1, false)).unwrap();
        sender.unbounded_send(request(2, false)).unwrap();
        sender.unbounded_send(request(3, true)).unwrap();
        assert_eq!(next().await, Some((Some(id(3)), 1)), "earlier commit updates are superseded");

        let before = Instant::now();
        sender.unbounded_send(request(4, false)).unwrap();
        assert_eq!(next().await, Some((Some(id(4)), 0)));
        assert_eq!(before.elapsed(), COMMIT_DELAY);

        sender.unbounded_send(request(5, false)).unwrap();
        drop(sender);
        assert_eq!(next().await, Some((Some(id(5)), 0)), "the last update is still sent");
        assert_eq!(next().await, None);
    }

    /// Builds a request with batches of the given sizes, starting at index 1.
    fn batches(sizes: &[usize]) -> AppendEntriesRequest<Types> {
        let entry = |(bytes, index): (&usize, u64)| {
            let payload = vec![0; *bytes].into();
            let data = ProposedData { kind: EntryKind::Data, payload, placed: None, ticket: None };
            Entry { log_id: id(index), payload: EntryPayload::Normal(data) }
        };
        let entries = sizes.iter().zip(1..).map(entry).collect();
        AppendEntriesRequest { entries, ..request(0, false) }
    }

    #[tokio::test(start_paused = true)]
    async fn commit_update_is_delayed_longer_for_records_than_for_commands() {
        let requests = stream::iter([batches(&[100]), request(1, false)]).chain(stream::pending());
        let before = Instant::now();
        assert_eq!(coalesce_commit_updates(requests).take(2).count().await, 2);
        assert_eq!(before.elapsed(), RECORDS_COMMIT_DELAY);
    }

    #[test]
    fn split_append_requests_are_contiguous() {
        let half = CHUNK_BYTES / 2;
        let mut request = batches(&[half, half, 1, 2 * CHUNK_BYTES, 1, 1]);
        for (previous, count) in [(0, 2), (2, 1), (3, 1), (4, 2)] {
            let chunk = split_first_chunk(&mut request);
            assert_eq!((chunk.prev_log_id, chunk.entries.len()), (Some(id(previous)), count));
        }
        assert!(request.entries.is_empty());
    }
}
