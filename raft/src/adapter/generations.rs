//! Detects a data directory that was restored from an older copy, such as a disk snapshot.
//!
//! Such a node has forgotten entries that it acknowledged, and nothing on its own disk shows that.
//! So it keeps a *generation* for each peer, which rises at every start and every few seconds, and
//! which that peer remembers. If a peer remembers a higher one, the directory is stale, and every
//! replica [doubts](crate::doubt) the end of its log.
//!
//! Invariants:
//! - A generation is durable before it is announced, so a crash never looks like a restore.
//! - A peer's generation rises only after that peer has replied in this run, so a stale node cannot
//!   outgrow the evidence while the peer is down.
//! - A node neither gives a vote to a peer nor asks for one until that peer has replied.

use crate::NodeId;
use crate::adapter::codec::{RpcKind, decode_reply, encode_reply};
use crate::adapter::log_store::blocking;
use crate::transport::{ConnectionClass, HandlerResult, ProtocolViolation, Transport};
use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use storage::{DiskState, GroupId, Store, Table, codec};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

const PEER_PREFIX: &[u8] = b"generation/";
const STALE_KEY: &[u8] = b"stale-directory";
/// The interval at which the generations rise. A younger copy may not be detected.
const RAISE_INTERVAL: Duration = Duration::from_secs(5);
/// The interval at which a peer that has not replied is asked again.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// The generations of one node.
#[derive(Default)]
pub(crate) struct Generations {
    /// `None` on a node that keeps none.
    state: Mutex<Option<State>>,
    /// The number of times that the directory was found to be stale.
    detections: watch::Sender<u64>,
    /// Notified when there is something to store that should not wait for the interval.
    changed: Notify,
}

struct State {
    peers: BTreeMap<NodeId, Peer>,
    /// Whether a replica that opens now may lack acknowledged entries.
    is_stale: bool,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct Peer {
    /// This node's durable generation for the peer.
    own: u64,
    /// The highest generation that the peer has announced.
    theirs: u64,
    /// The highest generation that the peer remembers of this node, once it has replied.
    #[serde(skip)]
    remembered: Option<u64>,
    /// Whether a generation of this run has reached the peer.
    #[serde(skip)]
    knows_this_run: bool,
}

#[derive(Serialize, Deserialize)]
struct Announcement {
    generation: u64,
    /// Whether the peer should store it at once, because it marks a start.
    is_urgent: bool,
}

impl Peer {
    /// Records a reply, and returns whether it is new proof of a stale directory.
    fn record_reply(&mut self, remembered: u64) -> bool {
        let is_ahead = remembered > self.own.max(self.remembered.unwrap_or(0));
        self.remembered = self.remembered.max(Some(remembered));
        is_ahead
    }

    fn next_generation(&self) -> u64 {
        self.remembered.map_or(self.own, |remembered| self.own.max(remembered) + 1)
    }
}

impl Generations {
    /// Loads the stored generations. It blocks, and must precede the opening of any group.
    pub(crate) fn load(&self, store: &Store) -> io::Result<()> {
        let mut peers = BTreeMap::new();
        for (key, row) in store.state().scan(Table::Node, PEER_PREFIX)? {
            let id = key.last_chunk().map_or(0, |id| u64::from_be_bytes(*id));
            peers.insert(NodeId(id), codec::decode(&row)?);
        }
        let is_stale = store.state().get(Table::Node, STALE_KEY)?.is_some();
        self.detections.send_replace(is_stale.into());
        *self.state.lock() = Some(State { peers, is_stale });
        Ok(())
    }

    /// Returns the count of detections, and the part of it that concerns no log which opens now.
    pub(crate) fn watch(&self) -> (watch::Receiver<u64>, u64) {
        let state = self.state.lock();
        let is_stale = state.as_ref().is_some_and(|state| state.is_stale);
        (self.detections.subscribe(), if is_stale { 0 } else { *self.detections.borrow() })
    }

    pub(crate) fn is_stale(&self) -> bool {
        self.state.lock().as_ref().is_some_and(|state| state.is_stale)
    }

    /// Declares the directory current if `is_resolved`, which no detection can overtake.
    pub(crate) fn end_staleness_if(&self, is_resolved: impl FnOnce() -> bool) {
        if let Some(state) = self.state.lock().as_mut() {
            state.is_stale &= !is_resolved();
        }
    }

    /// Returns whether `node` has said which generation it remembers, and asks it if necessary.
    pub(crate) async fn consult(&self, transport: &Transport, node: NodeId) -> bool {
        let has_replied = || self.peer(node, |peer| peer.remembered.is_some()).unwrap_or(true);
        if !has_replied() {
            Box::pin(self.announce(transport, node)).await;
        }
        has_replied()
    }

    /// Serves a peer's announcement.
    pub(crate) fn receive(&self, from: NodeId, body: &[u8]) -> HandlerResult {
        let Announcement { generation, is_urgent } = codec::decode(body)
            .map_err(|error| ProtocolViolation(format!("generation: {error}")))?;
        let remembered = self.peer(from, |peer| {
            if is_urgent && generation > peer.theirs {
                self.changed.notify_one();
            }
            peer.theirs = peer.theirs.max(generation);
            peer.theirs
        });
        Ok(encode_reply(Ok(remembered.unwrap_or(0)), None))
    }

    /// Raises, stores and announces the generations for `peers`, and waits until that is due again.
    pub(crate) async fn advance(&self, transport: &Transport, store: &Store, peers: &[NodeId]) {
        // A full or failing disk only delays the next generation. The last one stays valid.
        if store.space().state != DiskState::Full
            && let Err(error) = self.raise(store).await
        {
            tracing::debug!(%error, "cannot store the generations");
        }
        let due = Instant::now() + RAISE_INTERVAL;
        join_all(peers.iter().map(|node| self.announce(transport, *node))).await;
        while let Some(left) = due.checked_duration_since(Instant::now()).filter(|it| !it.is_zero())
        {
            let has_replied = |node: &NodeId| self.peer(*node, |it| it.remembered.is_some());
            let awaits_peer = peers.iter().any(|node| has_replied(node) == Some(false));
            let pause = if awaits_peer { left.min(RETRY_INTERVAL) } else { left };
            if timeout(pause, self.changed.notified()).await.is_ok() {
                return;
            }
            join_all(peers.iter().map(|node| self.consult(transport, *node))).await;
        }
    }

    async fn raise(&self, store: &Store) -> io::Result<()> {
        let (raised, is_stale) = {
            let state = self.state.lock();
            let Some(State { peers, is_stale }) = state.as_ref() else { return Ok(()) };
            let raise = |peer: &Peer| Peer { own: peer.next_generation(), ..*peer };
            (Vec::from_iter(peers.iter().map(|(node, peer)| (*node, raise(peer)))), *is_stale)
        };
        if raised.is_empty() {
            return Ok(());
        }
        let key = |node: &NodeId| [PEER_PREFIX, &node.0.to_be_bytes()].concat();
        let rows = raised.iter().map(|(node, peer)| (key(node), Some(codec::encode(peer))));
        // One atomic write, because a raised generation erases the proof of staleness.
        let rows = rows.chain([(STALE_KEY.to_vec(), is_stale.then(Vec::new))]).collect();
        let store = store.clone();
        blocking(move || {
            store.state().change(Table::Node, rows)?;
            store.state().durable_flush()
        })
        .await?;
        for (node, stored) in raised {
            self.peer(node, |peer| peer.own = stored.own);
        }
        Ok(())
    }

    async fn announce(&self, transport: &Transport, node: NodeId) {
        let Some(before) = self.peer(node, |peer| *peer) else { return };
        let announcement =
            Announcement { generation: before.own, is_urgent: !before.knows_this_run };
        let body = vec![codec::encode(&announcement).into()];
        let (class, deadline) = (ConnectionClass::Control, Instant::now() + REPLY_TIMEOUT);
        let call =
            transport.call(node, class, RpcKind::GENERATION, GroupId::new(0), body, deadline);
        let Ok(Ok((reply, _))) = call.await.map(|reply| decode_reply::<u64>(&reply)) else {
            return;
        };
        let mut state = self.state.lock();
        let Some(State { peers, is_stale }) = state.as_mut() else { return };
        let peer = peers.entry(node).or_default();
        if peer.remembered.is_none() {
            self.changed.notify_one();
        }
        peer.knows_this_run |= before.remembered.is_some_and(|remembered| before.own > remembered);
        // A release without generations rejects the request, and remembers none.
        if peer.record_reply(reply.unwrap_or(0)) {
            tracing::warn!(
                "node {node} has seen a later state of this data directory, so it was restored from \
                 an older copy; its replicas withhold their votes until they have caught up"
            );
            *is_stale = true;
            self.detections.send_modify(|count| *count += 1);
        }
    }

    fn peer<T>(&self, node: NodeId, access: impl FnOnce(&mut Peer) -> T) -> Option<T> {
        self.state.lock().as_mut().map(|state| access(state.peers.entry(node).or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_higher_memory_proves_a_stale_directory_and_only_once() {
        // Each case is the stored generation, the replies, the detections, and the next generation.
        for (own, replies, detections, next) in [
            (5, vec![], 0, 5),
            (5, vec![0], 0, 6),
            (5, vec![5, 5], 0, 6),
            (5, vec![9, 9], 1, 10),
            (0, vec![1], 1, 2),
        ] {
            let mut peer = Peer { own, ..Peer::default() };
            assert_eq!(replies.iter().filter(|it| peer.record_reply(**it)).count(), detections);
            assert_eq!(peer.next_generation(), next, "{own} {replies:?}");
        }
    }
}
