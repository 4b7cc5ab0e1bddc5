//! What every task of one transport shares.

use super::TransportOptions;
use super::counters::Traffic;
use super::greeting::Hello;
use super::lane::{Lane, PerLane};
use super::limits::Limits;
use super::network::Dialling;
use super::node_id::NodeId;
use super::secret::ClusterSecret;
use super::tasks::Tasks;
use super::tls::PeerTls;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use tokio::sync::{Semaphore, broadcast};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

/// A peer came or went, as far as its connections tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerEvent {
    /// We are connected to it, for the first time or after it was down.
    Up(NodeId),
    /// Its process is gone: an established connection closed and its port refuses a new one. A peer
    /// that is slow, stopped or cut off is not reported.
    Down(NodeId),
}

/// Events that a slow listener may fall behind; more than a cluster has nodes.
const EVENTS_MAX: usize = 256;

/// Who we are, what bounds us, what we count and whom we tell.
pub(super) struct Local {
    pub(super) node: NodeId,
    pub(super) disk: Uuid,
    /// The first peer that meant this node with another disk, and the same in words.
    pub(super) known_with_another_disk: OnceLock<(NodeId, String)>,
    /// Names this process.
    run: Uuid,
    cluster: Mutex<Uuid>,
    address: String,
    pub(super) secret: ClusterSecret,
    takes_unproven: AtomicBool,
    pub(super) tls: Option<Arc<dyn PeerTls>>,
    pub(super) limits: Limits,
    pub(super) dialling: Dialling,
    pub(super) traffic: Arc<Traffic>,
    pub(super) events: broadcast::Sender<PeerEvent>,
    pub(super) tasks: Tasks,
    /// Cancelled when this node is about to shut down.
    pub(super) leaving: CancellationToken,
    /// The connections whose calls are answered before that.
    pub(super) callers: TaskTracker,
    /// Bytes of request bodies that may still be taken in.
    pub(super) request_bytes: PerLane<Arc<Semaphore>>,
    /// Bytes of frames that may still begin to arrive.
    pub(super) frame_bytes: PerLane<Arc<Semaphore>>,
    /// Of each inbound connection, bytes of replies that may still wait for its socket.
    reply_bytes: Mutex<Vec<Weak<Semaphore>>>,
}

impl Local {
    pub(super) fn new(options: TransportOptions, limits: Limits, dialling: Dialling) -> Self {
        let TransportOptions { node, disk, cluster, address, secret, takes_unproven, tls } =
            options;
        let bytes = |lane: Lane| Arc::new(Semaphore::new(*limits.request_bytes_max.of(lane)));
        Self {
            node,
            disk,
            known_with_another_disk: OnceLock::new(),
            run: Uuid::new_v4(),
            cluster: Mutex::new(cluster),
            address,
            secret,
            takes_unproven: AtomicBool::new(takes_unproven),
            tls,
            limits,
            dialling,
            traffic: Arc::default(),
            events: broadcast::Sender::new(EVENTS_MAX),
            tasks: Tasks::default(),
            leaving: CancellationToken::new(),
            callers: TaskTracker::new(),
            request_bytes: PerLane::from_fn(bytes),
            frame_bytes: PerLane::from_fn(|_| Arc::new(Semaphore::new(limits.frame_bytes_max))),
            reply_bytes: Mutex::default(),
        }
    }

    /// Room for the replies of one more inbound connection.
    pub(super) fn reply_room(&self) -> Arc<Semaphore> {
        let room = Arc::new(Semaphore::new(self.limits.reply_bytes_max));
        let mut all = self.reply_bytes.lock().expect("nothing panics under this lock");
        all.retain(|room| room.strong_count() > 0);
        all.push(Arc::downgrade(&room));
        room
    }

    /// The room for replies of every inbound connection.
    pub(super) fn reply_rooms(&self) -> Vec<Arc<Semaphore>> {
        let all = self.reply_bytes.lock().expect("nothing panics under this lock");
        all.iter().filter_map(Weak::upgrade).collect()
    }

    pub(super) fn cluster(&self) -> Uuid {
        *self.cluster.lock().expect("nothing panics under this lock")
    }

    pub(super) fn set_cluster(&self, cluster: Uuid) {
        *self.cluster.lock().expect("nothing panics under this lock") = cluster;
    }

    /// Whether peers are talked to that do not prove the cluster's secret.
    pub(super) fn takes_unproven(&self) -> bool {
        self.takes_unproven.load(Ordering::Relaxed)
    }

    pub(super) fn require_proof(&self) {
        self.takes_unproven.store(false, Ordering::Relaxed);
    }

    /// How we greet a peer now.
    pub(super) fn hello(&self, to: NodeId, to_disk: Uuid) -> Hello {
        Hello {
            from: self.node,
            to,
            to_disk,
            cluster: self.cluster(),
            disk: self.disk,
            address: self.address.clone(),
            run: self.run,
            proved: false,
        }
    }
}
