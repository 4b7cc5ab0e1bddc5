//! The state shared by all tasks of one transport.

use super::TransportOptions;
use super::counters::Traffic;
use super::handshake::Hello;
use super::lane::{ConnectionClass, PerClass, data_connections};
use super::limits::Limits;
use super::network::OutboundNetwork;
use super::node_id::NodeId;
use super::secret::ClusterSecret;
use super::tasks::Tasks;
use super::tls::PeerTls;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use tokio::sync::{Semaphore, broadcast};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

/// A change in a peer's liveness, as observed through its connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerEvent {
    /// This node connected to the peer, for the first time or after it was down.
    Up(NodeId),
    /// The peer's process has exited: an established connection closed and its port refuses new
    /// ones. A peer that is slow, suspended or partitioned away is not reported.
    Down(NodeId),
}

/// The number of events by which a slow subscriber may lag; more than the number of nodes in a
/// cluster.
const EVENTS_MAX: usize = 256;

/// This node's identity, limits, counters and event channel.
pub(super) struct LocalNodeContext {
    pub(super) node: NodeId,
    pub(super) disk: Uuid,
    /// The first peer that expected this node to have a different disk id, with a description of
    /// the mismatch.
    pub(super) disk_mismatch: OnceLock<(NodeId, String)>,
    /// The unique id of this process.
    process_id: Uuid,
    cluster: Mutex<Uuid>,
    address: String,
    pub(super) secret: ClusterSecret,
    pub(super) tls: Option<Arc<dyn PeerTls>>,
    pub(super) limits: Limits,
    /// The number of data connections that this node opens to each peer.
    pub(super) data_connections: u8,
    pub(super) network: OutboundNetwork,
    pub(super) traffic: Arc<Traffic>,
    pub(super) events: broadcast::Sender<PeerEvent>,
    pub(super) tasks: Tasks,
    /// Cancelled when this node is about to shut down.
    pub(super) draining: CancellationToken,
    /// The call connections whose requests are completed before shutdown.
    pub(super) call_connections: TaskTracker,
    /// The remaining budget for request bodies being served, in bytes.
    pub(super) request_bytes: PerClass<Arc<Semaphore>>,
    /// The remaining budget for partially received frames, in bytes.
    pub(super) frame_bytes: PerClass<Arc<Semaphore>>,
    /// The remaining reply queue budget of each inbound connection, in bytes.
    reply_bytes: Mutex<Vec<Weak<Semaphore>>>,
}

impl LocalNodeContext {
    pub(super) fn new(
        options: TransportOptions,
        limits: Limits,
        cores: usize,
        network: OutboundNetwork,
    ) -> Self {
        let TransportOptions { node, disk, cluster, address, secret, tls, .. } = options;
        let request_budget =
            |class: ConnectionClass| Arc::new(Semaphore::new(*limits.request_bytes_max.of(class)));
        Self {
            node,
            disk,
            disk_mismatch: OnceLock::new(),
            process_id: Uuid::new_v4(),
            cluster: Mutex::new(cluster),
            address,
            secret,
            tls,
            limits,
            data_connections: data_connections(cores),
            network,
            traffic: Arc::default(),
            events: broadcast::Sender::new(EVENTS_MAX),
            tasks: Tasks::default(),
            draining: CancellationToken::new(),
            call_connections: TaskTracker::new(),
            request_bytes: PerClass::from_fn(request_budget),
            frame_bytes: PerClass::from_fn(|_| Arc::new(Semaphore::new(limits.frame_bytes_max))),
            reply_bytes: Mutex::default(),
        }
    }

    /// Creates the reply queue budget for a new inbound connection.
    pub(super) fn new_reply_budget(&self) -> Arc<Semaphore> {
        let budget = Arc::new(Semaphore::new(self.limits.reply_bytes_max));
        let mut budgets = self.reply_bytes.lock().expect("nothing panics under this lock");
        budgets.retain(|budget| budget.strong_count() > 0);
        budgets.push(Arc::downgrade(&budget));
        budget
    }

    /// Returns the reply queue budgets of all inbound connections.
    pub(super) fn reply_budgets(&self) -> Vec<Arc<Semaphore>> {
        let budgets = self.reply_bytes.lock().expect("nothing panics under this lock");
        budgets.iter().filter_map(Weak::upgrade).collect()
    }

    pub(super) fn cluster(&self) -> Uuid {
        *self.cluster.lock().expect("nothing panics under this lock")
    }

    pub(super) fn set_cluster(&self, cluster: Uuid) {
        *self.cluster.lock().expect("nothing panics under this lock") = cluster;
    }

    /// Builds the handshake message for a peer.
    pub(super) fn hello(&self, to: NodeId, to_disk: Uuid) -> Hello {
        Hello {
            from: self.node,
            to,
            to_disk,
            cluster: self.cluster(),
            disk: self.disk,
            address: self.address.clone(),
            run: self.process_id,
            proved: false,
        }
    }
}
