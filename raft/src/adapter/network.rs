//! `RaftNetworkV2` over the transport: the requests that a replica sends to its peers.
//!
//! Votes, pre-votes, heartbeats and leadership transfers use the control lane, while entries and snapshot markers use
//! the data lane, so a saturated data connection never causes an election. Catch-up traffic for a lagging replica has
//! its own lane, and is throttled if the replica is new. Each request has its own deadline: openraft's is too short for
//! a large batch on a slow disk, and without one a hung peer would block log purging forever.

use crate::adapter::checkpoint::Checkpoint;
use crate::adapter::codec::{self, Kind};
use crate::adapter::config::{Entry, Types, Vote, position};
use crate::adapter::replica::Replica;
use crate::followers::{AcknowledgedEntries, FollowerLogChange, StoredBy};
use crate::throttle::CatchUpRateLimiters;
use crate::transport::{CallError, Lane, Transport};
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
const APPEND_WITHIN: Duration = Duration::from_secs(5);
/// The slowest link that large entries must get through: a request's timeout grows with its size at this rate.
/// With a fixed timeout, an entry that takes longer to send would be sent again forever.
const APPEND_BYTES_PER_SECOND_MIN: usize = 1 << 20;
/// The AppendEntries timeout for a new replica, whose writes queue behind those of other new replicas on its node.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(30);
/// How long a commit index update waits to be piggybacked on the next entries before it is sent on its own.
const COMMIT_WITHIN: Duration = Duration::from_millis(10);
/// The commit index delay after record batches. It is longer because only leaders serve records, so nothing on a
/// follower waits for their commit.
const RECORDS_COMMIT_WITHIN: Duration = Duration::from_millis(100);
/// The size of the pieces sent to a new replica. Live traffic that shares its disk or thread waits for at most one
/// piece.
const PIECE_BYTES: usize = 256 << 10;
/// The timeout for a snapshot marker, which is at most 16 MiB and is made durable before the response.
const MARKER_WITHIN: Duration = Duration::from_secs(10);

/// The factory for one group's per-peer clients.
#[derive(Clone)]
pub(crate) struct Network {
    transport: Transport,
    replica: Arc<Replica>,
    timing: Timing,
    paces: Arc<CatchUpRateLimiters>,
}

impl Network {
    pub(crate) fn new(
        transport: Transport,
        replica: Arc<Replica>,
        timing: Timing,
        paces: Arc<CatchUpRateLimiters>,
    ) -> Self {
        Self { transport, replica, timing, paces }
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

/// Returns whether an entry is a record batch.
pub(crate) fn is_records(entry: &Entry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(data) if data.kind == EntryKind::Data)
}

/// Splits the leading entries off `request` into a new request: at least one entry, and otherwise at most
/// [`PIECE_BYTES`].
fn first_piece(request: &mut AppendEntriesRequest<Types>) -> AppendEntriesRequest<Types> {
    let mut bytes = 0;
    let is_beyond = |entry: &Entry| {
        bytes += payload_bytes(entry);
        bytes > PIECE_BYTES
    };
    let count = request.entries.iter().position(is_beyond);
    let count = count.map_or(request.entries.len(), |count| count.max(1));
    let piece =
        AppendEntriesRequest { entries: request.entries.drain(..count).collect(), ..*request };
    request.prev_log_id = piece.entries.last().map(RaftEntry::log_id).or(piece.prev_log_id);
    piece
}

/// Drops requests that only update the commit index if a later request soon carries the same update. This saves two
/// frames for each individually produced record.
fn without_lone_commits(
    requests: impl Stream<Item = AppendEntriesRequest<Types>> + Unpin,
) -> impl Stream<Item = AppendEntriesRequest<Types>> {
    stream::unfold((requests.fuse(), COMMIT_WITHIN), async |(mut requests, within)| {
        let mut request = requests.next().await?;
        let until = Instant::now() + within;
        while request.entries.is_empty() {
            let Ok(Some(next)) = timeout_at(until, requests.next()).await else { break };
            request = next;
        }
        let are_records = !request.entries.is_empty() && request.entries.iter().all(is_records);
        let within = if are_records { RECORDS_COMMIT_WITHIN } else { COMMIT_WITHIN };
        Some((request, (requests, within)))
    })
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> Peer {
        let target = Member::of(target);
        Peer { network: self.clone(), target, acknowledged: AcknowledgedEntries::default() }
    }
}

/// The responses to a stream of AppendEntries requests.
type AppendResponseStream<'s> = BoxStream<'s, Result<StreamAppendResult<Types>, RPCError<Types>>>;

/// The client for one peer of one group.
pub(crate) struct Peer {
    network: Network,
    target: Member,
    acknowledged: AcknowledgedEntries,
}

impl Peer {
    /// Sends one AppendEntries request and records the follower's progress.
    async fn append(
        &mut self,
        request: AppendEntriesRequest<Types>,
        lane: Lane,
        within: Duration,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let bytes: usize = request.entries.iter().map(payload_bytes).sum();
        let seconds = u32::try_from(bytes / APPEND_BYTES_PER_SECOND_MIN).unwrap_or(u32::MAX);
        let within = within + Duration::from_secs(seconds.into());
        let previous = request.prev_log_id;
        let ends = request.entries.first().zip(request.entries.last());
        let entries =
            ends.map(|(first, last)| position(&first.log_id())..=position(&last.log_id()));
        let (asked, body) = (Instant::now(), codec::encode_append(request));
        let (answer, stored_within) = self.ask_timed(lane, Kind::Append, body, within).await?;
        let has = entries.as_ref().map(|entries| entries.end().index);
        let previous = previous.map(|previous| Index::new(previous.index));
        self.watch(previous, has, &answer);
        if let (Some(entries), Some(took), AppendEntriesResponse::Success) =
            (entries, stored_within, &answer)
            && self.network.replica.votes(self.target)
        {
            let on_the_way = asked.elapsed().saturating_sub(took);
            let began = (asked + on_the_way / 2).into_std();
            let by = StoredBy { follower: self.target.node, began, took };
            self.network.replica.followers.note(self.network.replica.group, &entries, by);
        }
        Ok(answer)
    }

    /// Sends catch-up entries to a new replica in pieces, throttled to this node's catch-up rate.
    async fn fill(
        &mut self,
        mut request: AppendEntriesRequest<Types>,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let mut is_first = true;
        loop {
            let piece = first_piece(&mut request);
            self.network.paces.sent.pass(piece.entries.iter().map(payload_bytes).sum()).await;
            match self.append(piece, Lane::CatchUp, CATCH_UP_WITHIN).await? {
                AppendEntriesResponse::Success if !request.entries.is_empty() => is_first = false,
                // openraft would misread this as a conflict at the start of the whole request.
                AppendEntriesResponse::Conflict if !is_first => {
                    let why = "the follower lost entries between two pieces";
                    return Err(RPCError::Network(NetworkError::from_string(why)));
                }
                answer @ (AppendEntriesResponse::Success
                | AppendEntriesResponse::PartialSuccess(_)
                | AppendEntriesResponse::Conflict
                | AppendEntriesResponse::HigherVote(_)) => return Ok(answer),
            }
        }
    }

    /// Detects and logs a follower that has lost entries it had acknowledged.
    fn watch(
        &mut self,
        previous: Option<Index>,
        last: Option<Index>,
        answer: &AppendEntriesResponse<Types>,
    ) {
        let setback = match answer {
            AppendEntriesResponse::Success => {
                last.or(previous).and_then(|last| self.acknowledged.stored(last))
            }
            AppendEntriesResponse::Conflict => {
                previous.and_then(|previous| self.acknowledged.lacks(previous))
            }
            AppendEntriesResponse::PartialSuccess(_) | AppendEntriesResponse::HigherVote(_) => None,
        };
        let (log, follower) = (self.network.replica.log.name(), self.target.node);
        match setback {
            Some(FollowerLogChange::Lost(last)) => {
                self.network.replica.followers.note_setback(follower, last);
                tracing::error!(
                    "{log}: node {follower} lost acknowledged entries up to {last}; resending them. \
                        Its disk was restored from an older copy, or does not persist flushed data"
                );
            }
            Some(FollowerLogChange::Over) => {
                tracing::info!("{log}: node {follower} has recovered its lost entries");
            }
            None => {}
        }
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        lane: Lane,
        kind: Kind,
        body: Vec<Bytes>,
        within: Duration,
    ) -> Result<T, RPCError<Types>> {
        Ok(self.ask_timed(lane, kind, body, within).await?.0)
    }

    /// Sends a request. Returns the response and, for entries, the time the peer took to store them.
    async fn ask_timed<T: DeserializeOwned>(
        &self,
        lane: Lane,
        kind: Kind,
        body: Vec<Bytes>,
        within: Duration,
    ) -> Result<(T, Option<Duration>), RPCError<Types>> {
        let Network { transport, replica, .. } = &self.network;
        let deadline = Instant::now() + within;
        let body = codec::address(self.target.incarnation, body);
        let reply = transport
            .call(self.target.node, lane, kind.byte(), replica.group, body, deadline)
            .await
            .map_err(|error| match error {
                // openraft backs off from an unreachable peer.
                CallError::NotSent { .. } => Unreachable::from_string(error).into(),
                // The peer was reachable, so openraft retries without backing off.
                CallError::Unanswered { .. } => RPCError::Network(NetworkError::from_string(error)),
            })?;
        match codec::decode_reply(&reply) {
            Ok((Ok(answer), stored_within)) => Ok((answer, stored_within)),
            Ok((Err(why), _)) => Err(Unreachable::from_string(why).into()),
            Err(error) => Err(Unreachable::from_string(error).into()),
        }
    }

    async fn control<T: DeserializeOwned>(
        &self,
        kind: Kind,
        request: &(impl Serialize + Sync),
    ) -> Result<T, RPCError<Types>> {
        let body = vec![storage::codec::encode(request).into()];
        self.ask(Lane::Control, kind, body, self.network.timing.election_min).await
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = Box<Checkpoint>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let lane = match catch_up_bytes(&request) {
            // A lagging voter is needed for the quorum, so it catches up without throttling.
            Some(_) if self.network.replica.votes(self.target) => Lane::CatchUp,
            Some(_) => return Box::pin(self.fill(request)).await,
            None if request.entries.is_empty() => Lane::Control,
            None => Lane::Data,
        };
        self.append(request, lane, APPEND_WITHIN).await
    }

    fn stream_append<S>(
        &mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'_, Result<AppendResponseStream<'_>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        stream_append_sequential(self, Box::pin(without_lone_commits(input)), option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.control(Kind::Vote, &request).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.control(Kind::PreVote, &request).await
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
            answer = self.ask(Lane::Data, Kind::Marker, body, MARKER_WITHIN) => Ok(answer?),
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        self.control(Kind::TransferLeader, &request).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::adapter::config::{LogId, ProposedData, log_id};
    use futures::channel::mpsc;
    use storage::{Index, Position, Term};

    fn at(index: u64) -> LogId {
        log_id(Position::new(Term::new(1), Index::new(index)))
    }

    /// Builds a request that carries either the entry after `committed` or no entries.
    fn request(committed: u64, has_entry: bool) -> AppendEntriesRequest<Types> {
        let entry = Entry { log_id: at(committed + 1), payload: EntryPayload::Blank };
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(at(committed)),
            entries: has_entry.then_some(entry).into_iter().collect(),
            leader_commit: Some(at(committed)),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn commit_index_is_piggybacked_on_entries_or_sent_after_a_delay() {
        let (sender, receiver) = mpsc::unbounded();
        let mut sent = Box::pin(without_lone_commits(receiver));
        let mut next = async || sent.next().await.map(|it| (it.leader_commit, it.entries.len()));

        sender.unbounded_send(request(1, false)).unwrap();
        sender.unbounded_send(request(2, false)).unwrap();
        sender.unbounded_send(request(3, true)).unwrap();
        assert_eq!(next().await, Some((Some(at(3)), 1)), "earlier commit updates are superseded");

        let before = Instant::now();
        sender.unbounded_send(request(4, false)).unwrap();
        assert_eq!(next().await, Some((Some(at(4)), 0)));
        assert_eq!(before.elapsed(), COMMIT_WITHIN);

        sender.unbounded_send(request(5, false)).unwrap();
        drop(sender);
        assert_eq!(next().await, Some((Some(at(5)), 0)), "the last update is still sent");
        assert_eq!(next().await, None);
    }

    /// Builds a request with batches of the given sizes, starting at index 1.
    fn batches(sizes: &[usize]) -> AppendEntriesRequest<Types> {
        let entry = |(bytes, index): (&usize, u64)| {
            let payload = vec![0; *bytes].into();
            let data = ProposedData { kind: EntryKind::Data, payload, placed: None, ticket: None };
            Entry { log_id: at(index), payload: EntryPayload::Normal(data) }
        };
        let entries = sizes.iter().zip(1..).map(entry).collect();
        AppendEntriesRequest { entries, ..request(0, false) }
    }

    #[tokio::test(start_paused = true)]
    async fn commit_update_is_delayed_longer_for_records_than_for_commands() {
        let requests = stream::iter([batches(&[100]), request(1, false)]).chain(stream::pending());
        let before = Instant::now();
        assert_eq!(without_lone_commits(requests).take(2).count().await, 2);
        assert_eq!(before.elapsed(), RECORDS_COMMIT_WITHIN);
    }

    #[test]
    fn split_append_requests_are_contiguous() {
        let half = PIECE_BYTES / 2;
        let mut request = batches(&[half, half, 1, 2 * PIECE_BYTES, 1, 1]);
        for (previous, count) in [(0, 2), (2, 1), (3, 1), (4, 2)] {
            let piece = first_piece(&mut request);
            assert_eq!((piece.prev_log_id, piece.entries.len()), (Some(at(previous)), count));
        }
        assert!(request.entries.is_empty());
    }
}
