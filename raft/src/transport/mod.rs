//! Framed TCP between nodes that prove each other the cluster's secret. Each node dials each peer once per lane; a dialled connection carries the
//! dialler's requests and the peer's replies. A frame packs every message that waits, so the
//! heartbeats of hundreds of groups leave in one write.
//!
//! ```text
//! Transport::call ─▶ Calls ─▶ dialler ══ greeting, frames ══▶ listener ─▶ serving ─▶ Handler
//!                      ▲         │                                          │
//!                      ╰─ reply ─┴═════════════════ frames ═════════════════╯
//! ```
//!
//! | file        | noun                                                                |
//! |-------------|---------------------------------------------------------------------|
//! | `frame`     | the bytes of messages, packed and taken apart                       |
//! | `network`   | what is listened on and dialled by: TCP, or a simulation            |
//! | `tls`       | a socket that may be encrypted; whose certificate is at its end     |
//! | `greeting`  | the first exchange on a connection; `secret` is what it proves      |
//! | `wire`      | a socket in frames                                                  |
//! | `calls`     | what waits for the socket or for a reply; decides what a call was   |
//! | `dialler`   | keeps a lane connected and uses it                                  |
//! | `listener`  | accepts and admits; `crowd` counts                                  |
//! | `serving`   | requests of one inbound connection, with back-pressure              |
//! | `probe`     | a connection that is dialled by hand                                |
//! | `peer`      | a peer's address, lanes and `presence`                              |
//! | `local`     | what all tasks share: identity, `limits`, `counters`, `tasks`       |
//! | `memory`    | the bytes that wait, by where they wait                             |
//!
//! Invariants: every queue is bounded (`limits`); `CallError::NotSent` means that no byte of the
//! request was handed to a socket; nothing of ours waits for a peer without a deadline.

mod backoff;
mod call_error;
mod calls;
mod counters;
mod crowd;
mod dialler;
mod frame;
#[cfg(fuzzing)]
pub(crate) mod fuzzing;
mod greeting;
mod handler;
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

pub use call_error::CallError;
pub use counters::Counters;
pub use frame::MESSAGE_BYTES_MAX;
pub use greeting::Hello;
pub use handler::{Answer, Breach, Handler, Request};
pub use lane::{Lane, PerLane};
pub use limits::*;
pub use local::PeerEvent;
pub use network::{Endpoint, Network, Socket, Stream};
pub use node_id::NodeId;
pub use probe::Probe;
pub use secret::ClusterSecret;
pub use tls::{NODE_NAME, PeerTls, Secured, begins_with_tls};

use bytes::Bytes;
use calls::OutboundRequest;
use listener::Listener;
use local::Local;
use peer::Peers;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use storage::GroupId;
use tokio::sync::broadcast;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

/// Who we are to peers.
#[derive(Debug, Clone)]
pub struct TransportOptions {
    /// The id of this node.
    pub node: NodeId,
    /// The identity of our data directory.
    pub disk: Uuid,
    /// Our cluster, nil before we belong to one.
    pub cluster: Uuid,
    /// Where peers reach us; they learn it when we greet them.
    pub address: String,
    /// What we prove to have, and ask of peers.
    pub secret: ClusterSecret,
    /// Whether known peers of a version that proves nothing are talked to all the same, for as long as a
    /// cluster is upgraded.
    pub takes_unproven: bool,
    /// What we show peers and ask of them, if connections between nodes are encrypted.
    pub tls: Option<Arc<dyn PeerTls>>,
}

/// All connections of a node; clones are the same transport.
#[derive(Clone)]
pub struct Transport {
    local: Arc<Local>,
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
        let endpoint = listener.into();
        let address = endpoint.local_addr()?;
        let local = Arc::new(Local::new(options, limits, endpoint.dialling()));
        let peers = Arc::new(Peers::default());
        let accepting = Listener::new(Arc::clone(&local), Arc::clone(&peers), handler);
        local.tasks.spawn("listener", Arc::new(accepting).run(endpoint));
        Ok(Self { local, peers, address })
    }

    /// Tells where a peer is reached (`host:port`) and dials it there first; where it was before comes
    /// after. This node itself is no peer and is ignored.
    pub fn set_peer(&self, node: NodeId, address: &str) {
        if node != self.local.node {
            self.dial(node, address, None);
        }
    }

    /// The same for a peer whose disk is known: from now on only a node with that disk is talked to.
    pub fn set_peer_with_disk(&self, node: NodeId, address: &str, disk: Uuid) {
        if node != self.local.node {
            self.dial(node, address, Some(disk));
        }
    }

    /// Sets where a peer is dialled first; a new one is dialled on every lane.
    fn dial(&self, node: NodeId, address: &str, disk: Option<Uuid>) {
        let Some(peer) = self.peers.set(&self.local, node, address, disk) else { return };
        for lane in Lane::ALL {
            let dialling = dialler::run(Arc::clone(&self.local), Arc::clone(&peer), lane);
            self.local.tasks.spawn("dialler", dialling);
        }
    }

    /// Tells where a known peer may be reached as well, should it not be where it was.
    pub fn also_at(&self, node: NodeId, address: &str) {
        if let Some(peer) = self.peers.get(node) {
            peer.also_at(address);
        }
    }

    /// The peers that cannot be reached now, with where each was tried and what came of it.
    pub fn unreachable(&self) -> Vec<(NodeId, String)> {
        self.peers.unreachable()
    }

    /// Whether there are peers, and each has proved the cluster's secret since the start.
    pub fn all_proved(&self) -> bool {
        self.peers.all_proved()
    }

    /// From now on nobody is talked to who does not prove the cluster's secret.
    pub fn require_proof(&self) {
        self.local.require_proof();
    }

    /// Asks whoever listens there whether it takes this node; the inner error is its refusal in words.
    pub async fn probe(&self, address: &str) -> io::Result<Result<(), String>> {
        let hello = self.local.hello(NodeId::WHOEVER, Uuid::nil());
        let connecting = dialler::connect(&self.local, NodeId::WHOEVER, address);
        let secret = &self.local.secret;
        let greeted = Probe::greet_over(connecting, Lane::Control, &hello, secret).await?;
        Ok(greeted.map(drop))
    }

    /// From now on we say this cluster in our greeting.
    pub fn set_cluster(&self, cluster: Uuid) {
        self.local.set_cluster(cluster);
    }

    /// Our own listening address.
    pub fn local_address(&self) -> SocketAddr {
        self.address
    }

    /// Whether a connection to the peer is up, and what went wrong last if none is.
    pub fn reachable(&self, node: NodeId) -> Result<(), String> {
        match self.peers.get(node) {
            Some(peer) => peer.reachable(),
            None => Err("its address is unknown".into()),
        }
    }

    /// Whether this lane to the peer is connected.
    pub fn is_connected(&self, node: NodeId, lane: Lane) -> bool {
        self.peers.get(node).is_some_and(|peer| peer.is_connected(lane))
    }

    /// When the peer was heard last. While its process runs, something comes every [`Limits::sign_of_life`].
    pub fn last_heard(&self, node: NodeId) -> Option<Instant> {
        self.peers.get(node)?.heard()
    }

    /// The peer's words, if it refused our greeting when it was last dialled.
    pub fn refused_by(&self, node: NodeId) -> Option<String> {
        self.peers.get(node)?.refusal()
    }

    /// Which peer has dialled this node and expected another disk, if one that proved the secret has.
    pub fn known_with_another_disk(&self) -> Option<&(NodeId, String)> {
        self.local.known_with_another_disk.get()
    }

    /// Tells of peers that come and go from now on. `Down` means that the process is gone, well
    /// before an election timeout; silence means nothing.
    pub fn peer_events(&self) -> broadcast::Receiver<PeerEvent> {
        self.local.events.subscribe()
    }

    /// What was sent and received since the start.
    pub fn counters(&self) -> Counters {
        self.local.traffic.snapshot()
    }

    /// Sends a request and waits for its reply until `deadline`. Dropped, it is forgotten; the peer
    /// may serve it all the same, but gives it up on the read lane.
    #[expect(clippy::too_many_arguments, reason = "each is one part of the request")]
    pub async fn call(
        &self,
        to: NodeId,
        lane: Lane,
        kind: u8,
        group: GroupId,
        body: Vec<Bytes>,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        let Some(peer) = self.peers.get(to) else {
            return Err(CallError::NotSent { to, why: "its address is unknown".into() });
        };
        let lane = lane.stand_in().filter(|_| !peer.is_connected(lane)).unwrap_or(lane);
        let ticket =
            peer.calls.of(lane).enqueue(OutboundRequest { kind, group, body }, deadline)?;
        ticket.wait(deadline).await
    }

    /// Takes no new connections and calls, and waits until those that came are answered, or `patience` is over.
    pub async fn leave(&self, patience: Duration) {
        self.local.leaving.cancel();
        self.local.callers.close();
        if timeout(patience, self.local.callers.wait()).await.is_err() {
            let left = self.local.callers.len();
            tracing::warn!("{left} nodes have calls here that are not answered after {patience:?}");
        }
    }

    /// Closes every connection, settles every call and joins every task.
    pub async fn shutdown(&self) {
        self.local.tasks.stop().await;
        self.peers.close();
    }
}
