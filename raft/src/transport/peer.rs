//! The local state for each peer: its addresses, pending calls and liveness.

use super::call_error::CallError;
use super::calls::{InFlightCall, OutboundRequest, PendingCalls};
use super::handshake::{HandshakeRejection, Hello};
use super::lane::{ConnectionClass, PerClass};
use super::local::{LocalNodeContext, PeerEvent};
use super::node_id::NodeId;
use super::presence::Unreachable;
use super::presence::{ConnectionEffect, PeerLiveness};
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use uuid::Uuid;

/// The maximum number of addresses kept per peer.
const ADDRESSES_MAX: usize = 4;
/// The number of missed heartbeats after which a process counts as dead, even if its connections
/// are still open.
const MISSED_HEARTBEATS_MAX: u32 = 5;

/// All peers by id.
#[derive(Default)]
pub(super) struct Peers {
    by_id: RwLock<BTreeMap<NodeId, Arc<Peer>>>,
}

impl Peers {
    pub(super) fn get(&self, node: NodeId) -> Option<Arc<Peer>> {
        self.by_id.read().expect("nothing panics under this lock").get(&node).map(Arc::clone)
    }

    /// Sets the primary address of a peer. Returns the peer if it is new.
    pub(super) fn set(
        &self,
        local: &Arc<LocalNodeContext>,
        node: NodeId,
        address: &str,
        disk: Option<Uuid>,
    ) -> Option<Arc<Peer>> {
        let mut by_id = self.by_id.write().expect("nothing panics under this lock");
        if let Some(peer) = by_id.get(&node) {
            peer.target.send_if_modified(|target| {
                target.disk = disk.unwrap_or(target.disk);
                target.set_primary(address)
            });
            return None;
        }
        let peer = Arc::new(Peer::new(local, node, address, disk));
        by_id.insert(node, Arc::clone(&peer));
        Some(peer)
    }

    /// Returns the currently unreachable peers, with the addresses tried and the errors.
    pub(super) fn unreachable(&self) -> Vec<(NodeId, String)> {
        let by_id = self.by_id.read().expect("nothing panics under this lock");
        let failure = |peer: &Arc<Peer>| Some((peer.node, peer.reachable().err()?.to_string()));
        by_id.values().filter_map(failure).collect()
    }

    /// Returns whether there are peers and all of them have authenticated with the cluster secret
    /// since startup.
    pub(super) fn all_authenticated(&self) -> bool {
        let by_id = self.by_id.read().expect("nothing panics under this lock");
        !by_id.is_empty() && by_id.values().all(|peer| peer.authenticated.load(Ordering::Relaxed))
    }

    /// Returns the number of peers and the total size of their unsent calls.
    pub(super) fn queue_usage(&self) -> (usize, usize) {
        let by_id = self.by_id.read().expect("nothing panics under this lock");
        let calls = by_id.values().flat_map(|peer| peer.all_calls());
        (by_id.len(), calls.map(|calls| calls.waiting_bytes()).sum())
    }

    /// Fails all current and future calls.
    pub(super) fn close(&self) {
        for peer in self.by_id.read().expect("nothing panics under this lock").values() {
            for calls in peer.all_calls() {
                calls.close();
            }
        }
    }
}

/// The addresses and identity of a peer. Any change triggers an immediate connection attempt.
#[derive(Debug, Clone)]
pub(super) struct DialTarget {
    /// The addresses, in the order in which they are tried.
    pub(super) addresses: Vec<String>,
    /// The peer's expected disk id, or nil if unknown.
    disk: Uuid,
    inbound_handshakes: u64,
}

impl DialTarget {
    /// Makes `address` the primary address. Returns whether anything changed.
    fn set_primary(&mut self, address: &str) -> bool {
        if self.addresses.first().is_some_and(|first| first == address) {
            return false;
        }
        self.addresses.retain(|known| known != address);
        self.addresses.insert(0, address.to_owned());
        self.addresses.truncate(ADDRESSES_MAX);
        true
    }

    /// Inserts `address` after the primary address. Returns whether it is new.
    fn add_fallback(&mut self, address: &str) -> bool {
        if self.addresses.iter().any(|known| known == address) {
            return false;
        }
        self.addresses.insert(self.addresses.len().min(1), address.to_owned());
        self.addresses.truncate(ADDRESSES_MAX);
        true
    }
}

/// The connections to one peer.
pub(super) struct Peer {
    pub(super) node: NodeId,
    pub(super) calls: PerClass<Arc<PendingCalls>>,
    /// The calls of the data connections after the first.
    pub(super) extra_data: Vec<Arc<PendingCalls>>,
    /// Ends the established connections that were made to one of several addresses of a name.
    pub(super) next_address: Notify,
    target: watch::Sender<DialTarget>,
    liveness: Mutex<PeerLiveness>,
    /// Whether the peer has authenticated with the cluster secret.
    authenticated: AtomicBool,
    last_contact: Mutex<Option<Instant>>,
    last_close: Mutex<Option<Instant>>,
    /// The peer process that connected to this node most recently.
    process: watch::Sender<PeerProcess>,
}

/// A peer process and the number of its inbound connections.
#[derive(Debug, Clone, Copy, Default)]
struct PeerProcess {
    id: Uuid,
    connections: usize,
}

/// A guard that counts an inbound connection from a peer process until it is dropped.
pub(super) struct InboundConnectionGuard {
    peer: Arc<Peer>,
    process_id: Uuid,
}

impl Drop for InboundConnectionGuard {
    fn drop(&mut self) {
        self.peer.process.send_if_modified(|process| {
            let is_same_process = process.id == self.process_id;
            process.connections -= usize::from(is_same_process);
            is_same_process
        });
    }
}

impl Peer {
    fn new(local: &LocalNodeContext, node: NodeId, address: &str, disk: Option<Uuid>) -> Self {
        let disk = disk.unwrap_or_default();
        let queue_limits = &local.limits.queue_bytes_max;
        let unconnected = |_| {
            let calls = PendingCalls::new(node, queue_limits.data, None);
            calls.mark_unavailable("not connected yet");
            Arc::new(calls)
        };
        Self {
            node,
            extra_data: (1..local.data_connections).map(unconnected).collect(),
            calls: PerClass::from_fn(|class| {
                let written_max =
                    (class == ConnectionClass::Read).then_some(local.limits.requests_in_flight_max);
                Arc::new(PendingCalls::new(node, *queue_limits.of(class), written_max))
            }),
            next_address: Notify::new(),
            target: watch::Sender::new(DialTarget {
                addresses: vec![address.to_owned()],
                disk,
                inbound_handshakes: 0,
            }),
            liveness: Mutex::default(),
            authenticated: AtomicBool::new(false),
            last_contact: Mutex::default(),
            last_close: Mutex::default(),
            process: watch::Sender::default(),
        }
    }

    fn all_calls(&self) -> impl Iterator<Item = &Arc<PendingCalls>> {
        ConnectionClass::ALL.into_iter().map(|class| self.calls.of(class)).chain(&self.extra_data)
    }

    /// Queues a call on the connection that carries it at the moment.
    pub(super) fn enqueue(
        &self,
        class: ConnectionClass,
        request: OutboundRequest,
        deadline: Instant,
    ) -> Result<InFlightCall, CallError> {
        let class = class.fallback().filter(|_| !self.is_connected(class)).unwrap_or(class);
        let first = self.calls.of(class);
        if class != ConnectionClass::Data || self.extra_data.is_empty() {
            return first.enqueue(request, 0, deadline);
        }
        let all = || [first].into_iter().chain(&self.extra_data);
        // A broker often leads every third group, or every n-th, so the ids are scattered first.
        let hash = crc32c::crc32c(&request.group.get().to_le_bytes());
        let number = usize::try_from(hash).unwrap_or_default() % (self.extra_data.len() + 1);
        let calls = all().nth(number).filter(|calls| calls.is_open()).unwrap_or(first);
        let others = all().filter(|other| !Arc::ptr_eq(other, calls));
        calls.enqueue(request, others.map(|other| other.waiting_bytes()).sum(), deadline)
    }

    /// Subscribes to the peer's addresses.
    pub(super) fn target(&self) -> watch::Receiver<DialTarget> {
        self.target.subscribe()
    }

    /// Returns the peer's expected disk id, or nil if unknown.
    pub(super) fn disk(&self) -> Uuid {
        self.target.borrow().disk
    }

    /// Records an inbound handshake. The peer is evidently up, so this triggers a connection
    /// attempt and adds its advertised address.
    pub(super) fn on_inbound_handshake(&self, hello: &Hello) {
        self.mark_authenticated();
        self.target.send_modify(|target| {
            target.inbound_handshakes += 1;
            if let Some(address) = hello.advertised_address() {
                target.add_fallback(address);
            }
        });
    }

    pub(super) fn mark_authenticated(&self) {
        self.authenticated.store(true, Ordering::Relaxed);
    }

    /// Records that data arrived on the peer's control connection.
    pub(super) fn record_contact(&self) {
        *self.last_contact.lock().expect("nothing panics under this lock") = Some(Instant::now());
    }

    /// Returns when data last arrived on the peer's control connection.
    pub(super) fn last_contact(&self) -> Option<Instant> {
        *self.last_contact.lock().expect("nothing panics under this lock")
    }

    /// Registers an inbound connection from the peer process `process_id`.
    pub(super) fn track_inbound(self: &Arc<Self>, process_id: Uuid) -> InboundConnectionGuard {
        self.process.send_modify(|process| {
            let previous = if process.id == process_id { process.connections } else { 0 };
            *process = PeerProcess { id: process_id, connections: previous + 1 };
        });
        InboundConnectionGuard { peer: Arc::clone(self), process_id }
    }

    /// Returns whether a live process other than `process_id` is connected as this peer. A process
    /// counts as live if it sends data during the wait. One that has exited closes its connections,
    /// and one whose machine is off sends nothing.
    pub(super) async fn has_other_process(
        &self,
        process_id: Uuid,
        heartbeat_interval: Duration,
    ) -> bool {
        let started = Instant::now();
        let mut process = self.process.subscribe();
        while started.elapsed() < heartbeat_interval * MISSED_HEARTBEATS_MAX {
            let is_other = {
                let current = process.borrow_and_update();
                current.connections > 0 && current.id != process_id
            };
            if !is_other {
                return false;
            }
            if self.last_contact() > Some(started) {
                return true;
            }
            drop(timeout(heartbeat_interval / 4, process.changed()).await);
        }
        false
    }

    /// Returns the id of the process that last connected as this peer, or nil.
    pub(super) fn process_id(&self) -> Uuid {
        self.process.borrow().id
    }

    /// Returns when the control connection last ended other than by a timeout.
    pub(super) fn last_close(&self) -> Option<Instant> {
        *self.last_close.lock().expect("nothing panics under this lock")
    }

    /// Adds a fallback address.
    pub(super) fn add_fallback_address(&self, address: &str) {
        self.target.send_if_modified(|target| target.add_fallback(address));
    }

    pub(super) fn is_connected(&self, class: ConnectionClass) -> bool {
        self.liveness().is_connected(class)
    }

    pub(super) fn reachable(&self) -> Result<(), Unreachable> {
        self.liveness().reachable()
    }

    pub(super) fn rejection(&self) -> Option<HandshakeRejection> {
        self.liveness().rejection().cloned()
    }

    pub(super) fn is_first_dial_pending(&self) -> bool {
        self.liveness().is_first_dial_pending()
    }

    pub(super) fn refuses_secret(&self) -> bool {
        self.liveness().refuses_secret
    }

    pub(super) fn set_refuses_secret(&self, refuses: bool) {
        self.liveness().refuses_secret = refuses;
    }

    /// Returns the peer's name for log messages.
    fn name(&self) -> String {
        match self.node {
            NodeId::WHOEVER => "the node to join".to_owned(),
            node => format!("node {node}"),
        }
    }

    pub(super) fn on_connected(&self, local: &LocalNodeContext, class: ConnectionClass) {
        let node = self.node;
        match self.liveness().on_connected(class) {
            ConnectionEffect::PeerUp => {
                tracing::info!(peer = %node, "connected to {}", self.name());
                // There may be no subscribers.
                drop(local.events.send(PeerEvent::Up(node)));
            }
            ConnectionEffect::Reconnected => {
                tracing::info!(peer = %node, "connected to {} again", self.name());
            }
            ConnectionEffect::Additional => {
                tracing::debug!(peer = %node, lane = ?class, "connected to a peer");
            }
        }
    }

    pub(super) fn on_disconnected(&self, class: ConnectionClass, error: &io::Error) {
        if class == ConnectionClass::Control && error.kind() != io::ErrorKind::TimedOut {
            *self.last_close.lock().expect("nothing panics under this lock") = Some(Instant::now());
        }
        let was_last = self.liveness().on_broken(class, &error.to_string());
        let is_abnormal =
            [io::ErrorKind::InvalidData, io::ErrorKind::TimedOut].contains(&error.kind());
        if was_last || is_abnormal {
            tracing::warn!(peer = %self.node, lane = ?class, "connection to {} lost: {error}", self.name());
        } else {
            tracing::debug!(peer = %self.node, lane = ?class, "lost the connection to a peer: {error}");
        }
    }

    pub(super) fn on_dial_failed(&self, class: ConnectionClass, reason: &str) {
        self.liveness().on_broken(class, reason);
        tracing::debug!(peer = %self.node, lane = ?class, "dial failed: {reason}");
    }

    pub(super) fn on_rejected(&self, class: ConnectionClass, rejection: &HandshakeRejection) {
        if self.liveness().on_rejected(class, rejection) {
            let reason = &rejection.reason;
            tracing::warn!(peer = %self.node, "{} rejected this node: {reason}", self.name());
        } else {
            tracing::debug!(peer = %self.node, lane = ?class, "rejected again");
        }
    }

    pub(super) fn on_exited(&self, local: &LocalNodeContext) {
        if self.liveness().on_exited() {
            tracing::debug!(peer = %self.node, "the peer's process has exited");
            // There may be no subscribers.
            drop(local.events.send(PeerEvent::Down(self.node)));
        }
    }

    fn liveness(&self) -> MutexGuard<'_, PeerLiveness> {
        self.liveness.lock().expect("nothing panics under this lock")
    }
}
