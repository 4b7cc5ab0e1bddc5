//! The requests with which a replica reads the log of another. They need no running Raft core on
//! either side, so replicas that are damaged in different places can heal each other.

use crate::adapter::codec::{RpcKind, decode_reply, encode_reply};
use crate::adapter::differences::Differences;
use crate::adapter::log_store::blocking;
use crate::adapter::refusal::Refusal;
use crate::group::handle::Group;
use crate::group::state::GroupHealth;
use crate::role::Role;
use crate::transport::{ConnectionClass, HandlerResult, NodeId, ProtocolViolation, Transport};
use bytes::{Buf, Bytes};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::io;
use std::ops::Range;
use std::time::Duration;
use storage::damage::Outline;
use storage::{GroupId, Header, Index, Note, Position, Store, StoredEntry, Term, codec};
use tokio::time::Instant;

/// The payload limit of a reply. Its first entry is sent regardless of its size.
const REPLY_BYTES_MAX: usize = 1 << 20;
/// The maximum number of indexes that one request covers.
pub const REQUEST_ENTRIES_MAX: u64 = 4096;
/// The timeout of a request, for which the other replica may read a whole segment.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A replica's description of itself.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Report {
    /// The positions that its log has or had.
    pub outline: Outline,
    /// The part that only a running replica knows.
    pub running: Option<Running>,
}

/// The state of a running replica.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Running {
    /// The number of voters, if this replica is one of them.
    pub voters: Option<usize>,
    /// The term in which it leads.
    pub leads_in: Option<Term>,
    /// Its own floor, until it has caught up with it.
    pub floor: Option<Position>,
    /// Whether its log ends with a tail whose loss an operator has accepted.
    pub has_accepted_loss: bool,
}

#[derive(Debug, Serialize, Deserialize)]
enum Request {
    Report,
    /// The first intact entries of this range.
    Entries(Range<Index>),
}

/// Serves a request. A reply is the length of its head in four bytes, the head, and the payloads.
pub(crate) async fn serve(
    store: &Store,
    id: GroupId,
    group: Option<Group>,
    body: &[u8],
) -> HandlerResult {
    let request = codec::decode(body)
        .map_err(|error| ProtocolViolation(format!("healing request: {error}")))?;
    Ok(match request {
        Request::Report => match report(store, id, group).await {
            Ok((report, differences)) => {
                [frame(Ok(report)), vec![codec::encode(&differences).into()]].concat()
            }
            Err(error) => frame::<()>(Err(error)),
        },
        Request::Entries(range) => match read_local(store, id, range).await {
            Ok(entries) => {
                let mut reply = frame(Ok(entries.iter().map(|it| it.header).collect::<Vec<_>>()));
                reply.extend(entries.into_iter().map(|entry| entry.payload));
                reply
            }
            Err(error) => frame::<()>(Err(error)),
        },
    })
}

fn frame<T: Serialize>(result: io::Result<T>) -> Vec<Bytes> {
    let head = encode_reply(result.map_err(Refusal::declined), None).concat();
    let len = u32::try_from(head.len()).expect("a head is limited by the codec");
    vec![Bytes::copy_from_slice(&len.to_be_bytes()), head.into()]
}

async fn report(
    store: &Store,
    id: GroupId,
    group: Option<Group>,
) -> io::Result<(Report, Differences)> {
    let store = store.clone();
    let (outline, stored) =
        blocking(move || Ok((store.outline(id)?, Differences::load(&store, id)?))).await?;
    let differences = group.as_ref().map_or(stored, Group::shared_differences);
    let group = group.filter(|group| group.health() == GroupHealth::Running);
    let mut skipped_to = None;
    if let Some(log) = group.as_ref().map(|group| group.log().clone()) {
        // Sync first, because the peer may adopt the reported last entry as its vote floor. No log
        // could reach that floor if a crash then lost the entry.
        let note = blocking(move || log.sync().and_then(|()| log.note(Note::SkippedTo))).await?;
        skipped_to = note.map(|row| codec::decode(&row)).transpose()?;
    }
    let running = group.map(|group| {
        let (voters, _) = group.members();
        let last_term = outline.last().map(|last| last.term);
        Running {
            voters: voters.contains(&group.member().node).then_some(voters.len()),
            leads_in: last_term.filter(|term| group.role() == Role::Leading { term: *term }),
            // Omit the floor that a doubt adds (see `doubt`). Resolving the doubt may need the
            // requesting replica, so the doubt must not keep that replica from opening.
            floor: group.inner.replica.unreached_stored_floor(),
            has_accepted_loss: skipped_to.is_some() && skipped_to == outline.last(),
        }
    });
    Ok((Report { outline, running }, differences))
}

/// Reads the first intact entries of a range from this node's store.
pub async fn read_local(
    store: &Store,
    id: GroupId,
    range: Range<Index>,
) -> io::Result<Vec<StoredEntry>> {
    let store = store.clone();
    let end = range.end.min(Index::new(range.start.get().saturating_add(REQUEST_ENTRIES_MAX)));
    blocking(move || store.read_intact(id, range.start..end, REPLY_BYTES_MAX)).await
}

/// The log of another replica. A request returns `None` if that node does not respond, or cannot
/// read the log.
pub struct PeerLog {
    transport: Transport,
    node: NodeId,
    group: GroupId,
}

impl PeerLog {
    pub(crate) fn new(transport: Transport, node: NodeId, group: GroupId) -> Self {
        Self { transport, node, group }
    }

    /// Returns the replica's report, and the differences that it knows of.
    pub async fn report(&self) -> Option<(Report, Differences)> {
        let (report, rest) = self.call(&Request::Report).await?;
        Some((report, codec::decode(&rest).ok()?))
    }

    /// Returns the first intact entries of a range.
    pub async fn read(&self, range: Range<Index>) -> Option<Vec<StoredEntry>> {
        let (headers, mut payloads): (Vec<Header>, _) =
            self.call(&Request::Entries(range.clone())).await?;
        let to_entry = |header: Header| {
            let len = usize::try_from(header.payload_len).ok()?;
            let is_valid = len <= payloads.len() && range.contains(&header.position.index);
            is_valid.then(|| StoredEntry { header, payload: payloads.split_to(len) })
        };
        headers.into_iter().map(to_entry).collect()
    }

    /// Returns the header of the reply and its payloads. A plain rejection yields `None`, because
    /// its first four bytes, read as the header's length, exceed the size of the reply.
    async fn call<T: DeserializeOwned>(&self, request: &Request) -> Option<(T, Bytes)> {
        let Self { node, group, .. } = *self;
        let (body, deadline) = (vec![codec::encode(request).into()], Instant::now() + TIMEOUT);
        let class = ConnectionClass::CatchUp;
        let call = self.transport.call(node, class, RpcKind::HEAL, group, body, deadline);
        let mut reply = call.await.ok()?;
        let len = usize::try_from(reply.try_get_u32().ok()?).ok()?;
        let (head, _) = decode_reply(reply.get(..len)?).ok()?;
        let head =
            head.inspect_err(|why| tracing::debug!(%group, %node, %why, "cannot read a replica"));
        Some((head.ok()?, reply.slice(len..)))
    }
}
