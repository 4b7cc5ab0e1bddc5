//! Framed TCP between nodes that authenticate each other with the cluster secret. Each node opens
//! one connection per class to each peer, and a large node several for data. A connection carries
//! the dialler's requests and the peer's replies. A frame packs all queued messages, so the
//! heartbeats of hundreds of groups are sent in one write.
//!
//! ```text
//! Transport::call ─▶ Calls ─▶ dialler ══ handshake, frames ═▶ listener ─▶ serving ─▶ Handler
//!                      ▲         │                                          │
//!                      ╰─ reply ─┴═════════════════ frames ═════════════════╯
//! ```
//!
//! | file        | contents                                                            |
//! |-------------|---------------------------------------------------------------------|
//! | `frame`     | encoding and decoding of frames and messages                        |
//! | `network`   | listening and connecting, over TCP or a simulated network           |
//! | `tls`       | optionally encrypted sockets and peer certificate checks            |
//! | `handshake` | the handshake; `secret` computes its proofs                         |
//! | `wire`      | reading and writing frames on a socket                              |
//! | `calls`     | calls waiting to be written or for a reply, and their results       |
//! | `dialler`   | keeps a connection up and sends its calls                           |
//! | `extra_data`| the further data connections of a large node                        |
//! | `addresses` | finds a peer among the addresses of a name                          |
//! | `listener`  | accepts and admits connections, within `connection_limits`          |
//! | `serving`   | requests of one inbound connection, with back-pressure              |
//! | `probe`     | a manually driven connection                                        |
//! | `peer`      | a peer's addresses, connections and `presence`                      |
//! | `local`     | state shared by all tasks: identity, `limits`, `counters`, `tasks`  |
//! | `memory`    | memory accounting per queue                                         |
//!
//! Invariants: every queue is bounded (`limits`); `CallError::NotSent` means that no byte of the
//! request was passed to a socket; every wait for a peer has a deadline.

mod addresses;
mod backoff;
mod call_error;
mod calls;
mod connection_limits;
mod counters;
mod dialler;
mod extra_data;
mod frame;
#[cfg(fuzzing)]
pub(crate) mod fuzzing;
mod handler;
mod handshake;
mod lane;
mod limits;
mod listener;
mod local;
mod memory;
mod network;
mod node_id;
mod peer;
mod presence;
mod probe;
mod read_ahead;
mod secret;
mod serving;
mod tasks;
mod tls;
mod wire;

pub use addresses::{Cause, DialError};
pub use call_error::CallError;
pub(crate) use calls::OutboundRequest;
pub use counters::Counters;
pub use frame::MESSAGE_BYTES_MAX;
pub use handler::{Handler, HandlerResult, ProtocolViolation, Request};
pub use handshake::Hello;
pub use handshake::{HandshakeRejection, NEW_DISK_STEPS, RejectionCode};
pub use lane::{ConnectionClass, PerClass};
pub use limits::*;
pub use local::PeerEvent;
pub use network::{Endpoint, Network, Socket, Stream};
pub use node_id::NodeId;
pub use presence::Unreachable;
pub use probe::Probe;
pub use secret::ClusterSecret;
pub use tls::{NODE_NAME, PeerTls, Secured, begins_with_tls};

use bytes::Bytes;
use listener::Listener;
use local::LocalNodeContext;
use peer::Peers;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use storage::GroupId;
use thread_safe::ThreadSafe;
use tokio::sync::broadcast;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

/// The identity and credentials that this node presents to peers.
#[derive(Debug, Clone)]
pub struct TransportOptions {
    /// The id of this node.
    pub node: NodeId,
    /// The identity of this node's data directory.
    pub disk: Uuid,
    /// The cluster id, or nil if this node has not joined a cluster yet.
    pub cluster: Uuid,
    /// The address at which peers reach this node, advertised in the handshake.
    pub address: String,
    /// The shared secret with which this node and its peers authenticate each other.
    pub secret: ClusterSecret,
    /// The TLS configuration for peer connections, if they are encrypted.
    pub tls: Option<Arc<dyn PeerTls>>,
}

/// All peer connections of a node. Clones refer to the same transport.
#[derive(Clone, ThreadSafe)]
pub struct Transport {
    local: Arc<LocalNodeContext>,
    peers: Arc<Peers>,
    address: SocketAddr,
}

impl Transport {
    /// Listens and serves within these limits. Must be called inside a tokio runtime.
    pub fn start(
        limits: Limits,
        options: TransportOptions,
        listener: impl Into<Endpoint>,
        handler: Arc<dyn Handler>,
    ) -> io::Result<Self> {
        Self::start_with_cores(limits, 1, options, listener.into(), handler)
    }

    /// Starts a transport whose number of data connections suits a node with `cores` cores.
    pub fn start_with_cores(
        limits: Limits,
        cores: usize,
        options: TransportOptions,
        endpoint: Endpoint,
        handler: Arc<dyn Handler>,
    ) -> io::Result<Self> {
        let address = endpoint.local_addr()?;
        let local = Arc::new(LocalNodeContext::new(options, limits, cores, endpoint.outbound()));
        let peers = Arc::new(Peers::default());
        let acceptor = Listener::new(Arc::clone(&local), Arc::clone(&peers), handler);
        local.tasks.spawn("listener", Arc::new(acceptor).run(endpoint));
        Ok(Self { local, peers, address })
    }

    /// Sets the primary address (`host:port`) of a peer. Its previous addresses become fallbacks.
    /// This node's own id is ignored.
    pub fn set_peer(&self, node: NodeId, address: &str) {
        if node != self.local.node {
            self.dial(node, address, None);
        }
    }

    /// Sets the primary address and disk id of a peer. From then on, only a node with that disk id
    /// is accepted as this peer.
    pub fn set_peer_with_disk(&self, node: NodeId, address: &str, disk: Uuid) {
        if node != self.local.node {
            self.dial(node, address, Some(disk));
        }
    }

    /// Sets the primary address of a peer and, if the peer is new, starts a connection for every
    /// class.
    fn dial(&self, node: NodeId, address: &str, disk: Option<Uuid>) {
        let Some(peer) = self.peers.set(&self.local, node, address, disk) else { return };
        for class in ConnectionClass::ALL {
            let task = dialler::run(Arc::clone(&self.local), Arc::clone(&peer), class);
            self.local.tasks.spawn("dialler", task);
        }
        for (calls, number) in peer.extra_data.iter().zip(1..) {
            let (local, calls) = (Arc::clone(&self.local), Arc::clone(calls));
            self.local
                .tasks
                .spawn("dialler", extra_data::run(local, Arc::clone(&peer), number, calls));
        }
    }

    /// Adds a fallback address for a known peer.
    pub fn add_fallback_address(&self, node: NodeId, address: &str) {
        if let Some(peer) = self.peers.get(node) {
            peer.add_fallback_address(address);
        }
    }

    /// Returns the currently unreachable peers, with the addresses tried and the errors.
    pub fn unreachable(&self) -> Vec<(NodeId, String)> {
        self.peers.unreachable()
    }

    /// Returns whether this node has peers and all of them have authenticated with the cluster
    /// secret since startup.
    pub fn all_peers_authenticated(&self) -> bool {
        self.peers.all_authenticated()
    }

    /// Checks whether the node at `address` accepts this node. The inner error is its reason for
    /// rejecting it.
    pub async fn probe(&self, address: &str) -> io::Result<Result<(), DialError>> {
        dialler::probe(&self.local, address).await
    }

    pub(crate) fn try_next_join_address(&self) {
        if let Some(peer) = self.peers.get(NodeId::WHOEVER) {
            peer.next_address.notify_waiters();
        }
    }

    /// Sets the cluster id sent in future handshakes.
    pub fn set_cluster(&self, cluster: Uuid) {
        self.local.set_cluster(cluster);
    }

    /// Returns the address on which this node listens.
    pub fn local_address(&self) -> SocketAddr {
        self.address
    }

    /// Returns `Ok` if the peer is connected, and the last connection error otherwise.
    pub fn reachable(&self, node: NodeId) -> Result<(), Unreachable> {
        match self.peers.get(node) {
            Some(peer) => peer.reachable(),
            None => Err(Unreachable::UnknownAddress),
        }
    }

    /// Returns why entries for the peer would fail at once, on both connections that carry them.
    pub(crate) fn entries_refusal(&self, node: NodeId) -> Option<String> {
        let peer = self.peers.get(node)?;
        peer.calls.of(ConnectionClass::Data).unavailability()?;
        peer.calls.of(ConnectionClass::CatchUp).unavailability()
    }

    /// Returns whether the connection of this class to the peer is established.
    pub fn is_connected(&self, node: NodeId, class: ConnectionClass) -> bool {
        self.peers.get(node).is_some_and(|peer| peer.is_connected(class))
    }

    /// Returns when the connection to the peer was last closed or reset, as it is when the peer
    /// exits. A timeout does not count.
    pub fn last_close(&self, node: NodeId) -> Option<Instant> {
        self.peers.get(node)?.last_close()
    }

    /// Returns when data last arrived from the peer. A running peer sends something every
    /// [`Limits::sign_of_life`].
    pub fn last_contact(&self, node: NodeId) -> Option<Instant> {
        self.peers.get(node)?.last_contact()
    }

    /// Returns the id of the peer's latest process, or nil if none has connected.
    pub fn process_id(&self, node: NodeId) -> Uuid {
        self.peers.get(node).map_or_else(Uuid::nil, |peer| peer.process_id())
    }

    /// Returns the peer's reason if it rejected the last handshake.
    pub fn rejection_reason(&self, node: NodeId) -> Option<String> {
        self.rejection(node).map(|rejection| rejection.reason)
    }

    pub(crate) fn rejection(&self, node: NodeId) -> Option<HandshakeRejection> {
        self.peers.get(node)?.rejection()
    }

    pub(crate) fn is_first_dial_pending(&self, node: NodeId) -> bool {
        self.peers.get(node).is_some_and(|peer| peer.is_first_dial_pending())
    }

    pub(crate) fn refuses_secret(&self, node: NodeId) -> bool {
        self.peers.get(node).is_some_and(|peer| peer.refuses_secret())
    }

    /// Returns the first authenticated peer that expected this node to have a different disk id, if
    /// any.
    pub fn disk_mismatch(&self) -> Option<&(NodeId, String)> {
        self.local.disk_mismatch.get()
    }

    /// Subscribes to peer liveness events. `Down` reports an exited process well before an election
    /// timeout. A peer that merely stops responding produces no event.
    pub fn peer_events(&self) -> broadcast::Receiver<PeerEvent> {
        self.local.events.subscribe()
    }

    /// Returns the traffic counters since startup.
    pub fn counters(&self) -> Counters {
        self.local.traffic.snapshot()
    }

    /// Sends a request and waits for its reply until `deadline`. Dropping the future abandons the
    /// call. The peer may still process the request, except on a read connection, where it is
    /// cancelled.
    pub async fn call(
        &self,
        to: NodeId,
        class: ConnectionClass,
        kind: u8,
        group: GroupId,
        body: Vec<Bytes>,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        self.send(to, class, OutboundRequest { kind, group, body, batches: 0 }, deadline).await
    }

    pub(crate) async fn send(
        &self,
        to: NodeId,
        class: ConnectionClass,
        request: OutboundRequest,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        let Some(peer) = self.peers.get(to) else {
            return Err(CallError::NotSent { to, why: "the peer's address is unknown".into() });
        };
        peer.enqueue(class, request, deadline)?.wait(deadline).await
    }

    /// Stops accepting connections and calls, and waits up to `grace_period` for in-flight calls to
    /// complete.
    pub async fn drain(&self, grace_period: Duration) {
        self.local.draining.cancel();
        self.local.call_connections.close();
        if timeout(grace_period, self.local.call_connections.wait()).await.is_err() {
            let remaining = self.local.call_connections.len();
            tracing::warn!(
                "calls from {remaining} nodes are still in flight after {grace_period:?}"
            );
        }
    }

    /// Closes every connection, fails every pending call and joins every task.
    pub async fn shutdown(&self) {
        self.local.tasks.stop().await;
        self.peers.close();
    }
}
