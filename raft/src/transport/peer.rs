//! The local state for each peer: its addresses, pending calls and liveness.

use super::calls::Calls;
use super::handshake::Hello;
use super::lane::{Lane, PerLane};
use super::local::{LocalNodeContext, PeerEvent};
use super::node_id::NodeId;
use super::presence::{ConnectionEffect, PeerLiveness};
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

/// The maximum number of addresses kept per peer.
const ADDRESSES_MAX: usize = 4;
/// The number of missed heartbeats after which a process counts as dead, even if its connections are still open.
const SIGNS_MISSING: u32 = 5;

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
                target.lead_with(address)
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
        let failure = |peer: &Arc<Peer>| Some((peer.node, peer.reachable().err()?));
        by_id.values().filter_map(failure).collect()
    }

    /// Returns whether there are peers and all of them have authenticated with the cluster secret since startup.
    pub(super) fn all_proved(&self) -> bool {
        let by_id = self.by_id.read().expect("nothing panics under this lock");
        !by_id.is_empty() && by_id.values().all(|peer| peer.proved.load(Ordering::Relaxed))
    }

    /// Returns the number of peers and the total size of their unsent calls.
    pub(super) fn waiting(&self) -> (usize, usize) {
        let by_id = self.by_id.read().expect("nothing panics under this lock");
        let calls = by_id.values().flat_map(|peer| Lane::ALL.map(|lane| peer.calls.of(lane)));
        (by_id.len(), calls.map(|calls| calls.waiting_bytes()).sum())
    }

    /// Fails all current and future calls.
    pub(super) fn close(&self) {
        for peer in self.by_id.read().expect("nothing panics under this lock").values() {
            for lane in Lane::ALL {
                peer.calls.of(lane).close();
            }
        }
    }
}

/// The addresses and identity of a peer. Any change triggers an immediate connection attempt.
#[derive(Debug, Clone)]
pub(super) struct Target {
    /// The addresses, in the order in which they are tried.
    pub(super) addresses: Vec<String>,
    /// The peer's expected disk id, or nil if unknown.
    disk: Uuid,
    greetings: u64,
}

impl Target {
    /// Makes `address` the primary address. Returns whether anything changed.
    fn lead_with(&mut self, address: &str) -> bool {
        if self.addresses.first().is_some_and(|first| first == address) {
            return false;
        }
        self.addresses.retain(|known| known != address);
        self.addresses.insert(0, address.to_owned());
        self.addresses.truncate(ADDRESSES_MAX);
        true
    }

    /// Inserts `address` after the primary address. Returns whether it is new.
    fn also(&mut self, address: &str) -> bool {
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
    pub(super) calls: PerLane<Arc<Calls>>,
    target: watch::Sender<Target>,
    presence: Mutex<PeerLiveness>,
    /// Whether the peer has authenticated with the cluster secret.
    proved: AtomicBool,
    heard: Mutex<Option<Instant>>,
    /// The peer process that connected to this node most recently.
    process: watch::Sender<Process>,
}

/// A peer process and the number of its inbound connections.
#[derive(Debug, Clone, Copy, Default)]
struct Process {
    run: Uuid,
    connections: usize,
}

/// A guard that counts an inbound connection from a peer process until it is dropped.
pub(super) struct InboundConnectionGuard {
    peer: Arc<Peer>,
    run: Uuid,
}

impl Drop for InboundConnectionGuard {
    fn drop(&mut self) {
        self.peer.process.send_if_modified(|process| {
            let is_its = process.run == self.run;
            process.connections -= usize::from(is_its);
            is_its
        });
    }
}

impl Peer {
    fn new(local: &LocalNodeContext, node: NodeId, address: &str, disk: Option<Uuid>) -> Self {
        let disk = disk.unwrap_or_default();
        let queue = &local.limits.queue_bytes_max;
        Self {
            node,
            calls: PerLane::from_fn(|lane| {
                let written_max =
                    (lane == Lane::Read).then_some(local.limits.requests_in_flight_max);
                Arc::new(Calls::new(node, *queue.of(lane), written_max))
            }),
            target: watch::Sender::new(Target {
                addresses: vec![address.to_owned()],
                disk,
                greetings: 0,
            }),
            presence: Mutex::default(),
            proved: AtomicBool::new(false),
            heard: Mutex::default(),
            process: watch::Sender::default(),
        }
    }

    /// Subscribes to the peer's addresses.
    pub(super) fn target(&self) -> watch::Receiver<Target> {
        self.target.subscribe()
    }

    /// Returns the peer's expected disk id, or nil if unknown.
    pub(super) fn disk(&self) -> Uuid {
        self.target.borrow().disk
    }

    /// Records an inbound handshake. The peer is evidently up, so this triggers a connection attempt and adds its
    /// advertised address.
    pub(super) fn greeted(&self, hello: &Hello) {
        self.has_proved();
        self.target.send_modify(|target| {
            target.greetings += 1;
            if let Some(address) = hello.reached_at() {
                target.also(address);
            }
        });
    }

    pub(super) fn has_proved(&self) {
        self.proved.store(true, Ordering::Relaxed);
    }

    /// Records that data arrived on the peer's control lane.
    pub(super) fn hear(&self) {
        *self.heard.lock().expect("nothing panics under this lock") = Some(Instant::now());
    }

    /// Returns when data last arrived on the peer's control lane.
    pub(super) fn heard(&self) -> Option<Instant> {
        *self.heard.lock().expect("nothing panics under this lock")
    }

    /// Registers an inbound connection from the peer process `run`.
    pub(super) fn connected_by(self: &Arc<Self>, run: Uuid) -> InboundConnectionGuard {
        self.process.send_modify(|process| {
            let before = if process.run == run { process.connections } else { 0 };
            *process = Process { run, connections: before + 1 };
        });
        InboundConnectionGuard { peer: Arc::clone(self), run }
    }

    /// Returns whether a live process other than `run` is connected as this peer. A process counts as live if it sends
    /// data during the wait. One that has exited closes its connections, and one whose machine is off sends nothing.
    pub(super) async fn runs_besides(&self, run: Uuid, sign_of_life: Duration) -> bool {
        let (asked, mut process) = (Instant::now(), self.process.subscribe());
        while asked.elapsed() < sign_of_life * SIGNS_MISSING {
            let is_other = {
                let known = process.borrow_and_update();
                known.connections > 0 && known.run != run
            };
            if !is_other {
                return false;
            }
            if self.heard() > Some(asked) {
                return true;
            }
            drop(timeout(sign_of_life / 4, process.changed()).await);
        }
        false
    }

    /// Adds a fallback address.
    pub(super) fn also_at(&self, address: &str) {
        self.target.send_if_modified(|target| target.also(address));
    }

    pub(super) fn is_connected(&self, lane: Lane) -> bool {
        self.presence().is_connected(lane)
    }

    pub(super) fn reachable(&self) -> Result<(), String> {
        self.presence().reachable()
    }

    pub(super) fn refusal(&self) -> Option<String> {
        self.presence().refusal().map(str::to_owned)
    }

    /// Returns the peer's name for log messages.
    fn name(&self) -> String {
        match self.node {
            NodeId::WHOEVER => "the node to join".to_owned(),
            node => format!("node {node}"),
        }
    }

    pub(super) fn connected(&self, local: &LocalNodeContext, lane: Lane) {
        let node = self.node;
        match self.presence().connected(lane) {
            ConnectionEffect::Peer => {
                tracing::info!(peer = %node, "connected to {}", self.name());
                // There may be no subscribers.
                drop(local.events.send(PeerEvent::Up(node)));
            }
            ConnectionEffect::Contact => {
                tracing::info!(peer = %node, "connected to {} again", self.name());
            }
            ConnectionEffect::Lane => tracing::debug!(peer = %node, ?lane, "connected to a peer"),
        }
    }

    pub(super) fn disconnected(&self, lane: Lane, why: &io::Error) {
        let last = self.presence().broken(lane, &why.to_string());
        let telling = [io::ErrorKind::InvalidData, io::ErrorKind::TimedOut].contains(&why.kind());
        if last || telling {
            tracing::warn!(peer = %self.node, ?lane, "connection to {} lost: {why}", self.name());
        } else {
            tracing::debug!(peer = %self.node, ?lane, "lost the connection to a peer: {why}");
        }
    }

    pub(super) fn failed(&self, lane: Lane, why: &str) {
        self.presence().broken(lane, why);
        tracing::debug!(peer = %self.node, ?lane, "dial failed: {why}");
    }

    pub(super) fn refused(&self, lane: Lane, why: &str) {
        if self.presence().refused(lane, why) {
            tracing::warn!(peer = %self.node, "{} rejected this node: {why}", self.name());
        } else {
            tracing::debug!(peer = %self.node, ?lane, "rejected again");
        }
    }

    pub(super) fn gone(&self, local: &LocalNodeContext) {
        if self.presence().gone() {
            tracing::debug!(peer = %self.node, "the peer's process has exited");
            // There may be no subscribers.
            drop(local.events.send(PeerEvent::Down(self.node)));
        }
    }

    fn presence(&self) -> MutexGuard<'_, PeerLiveness> {
        self.presence.lock().expect("nothing panics under this lock")
    }
}
