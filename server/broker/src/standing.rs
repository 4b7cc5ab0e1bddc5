//! The standing of this node in its cluster: whether it has caught up, is stopping or is rejected.
//!
//! Stops a node that would otherwise create or continue a second history of its cluster.
//!
//! | finding | evidence | ends with |
//! |---|---|---|
//! | an initial member has lost its disk | a member rejects it before it has joined | a handshake that this member accepts |
//! | a recovery abandoned entries that this node has | the forks in a snapshot, or of a peer | `ottla recover metadata` |
//!
//! The finding is stored, because the peer may be down when a supervisor restarts this node.

use crate::replicas::Replicas;
use crate::routing::{NotServed, Router, Serve, Target, declare_call, plain_messages};
use raft::transport::{NEW_DISK_STEPS, RejectionCode};
use raft::{Group, Node, NodeId};
use serde::{Deserialize, Serialize};
use server_core::config::InitialMember;
use server_core::fan_out::join_all;
use server_core::metadata::fork::{Fork, Lineage, lineage};
use server_core::metadata::{Identity, Image, METADATA_GROUP};
use server_core::tasks::boxed;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use storage::{Index, State, Store, Table, codec, planted};
use thread_safe::ThreadSafe;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const HALT_KEY: &[u8] = b"halt";
/// The interval at which a node that has not joined checks for rejections.
const REJECTION_INTERVAL: Duration = Duration::from_millis(100);
/// The interval and the timeout of the queries for the peers' forks.
const FORKS_INTERVAL: Duration = Duration::from_secs(2);

/// The reason why a node must not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Halt {
    /// This member knows the node's id with another disk.
    RejectedBy(NodeId),
    /// The cluster continues from this fork, without entries that the node has.
    Diverged(Fork),
}

impl Halt {
    pub fn read(state: &State) -> io::Result<Option<Self>> {
        state.get(Table::Node, HALT_KEY)?.map(|row| codec::decode(&row)).transpose()
    }

    pub fn clear(state: &State) -> io::Result<()> {
        state.delete(Table::Node, HALT_KEY)?;
        state.durable_flush()
    }

    fn write(self, state: &State) -> io::Result<()> {
        state.put(Table::Node, HALT_KEY, &codec::encode(&self))?;
        state.durable_flush()
    }

    fn describe(self, node: NodeId, store: &Store) -> String {
        match self {
            Self::RejectedBy(peer) => format!(
                "node {peer} does not accept node {node} with this disk, so this node bootstraps no \
                 cluster; see the log of node {peer} for the reason. {NEW_DISK_STEPS}. Keep the disk \
                 of node {peer}, which may be the last copy of \
                 the cluster: if most disks are lost, run `ottla recover metadata` on it"
            ),
            Self::Diverged(Fork { number, survivor, .. }) => format!(
                "the metadata of node {node} has diverged: the cluster was recovered from node \
                 {survivor}, without changes that this node has. Keep this disk. To drop those \
                 changes and rejoin with all logs, run `ottla recover metadata --data {} --rejoin \
                 {number}`. To continue the cluster from this node instead, run it with --lost in \
                 place of --rejoin",
                store.dir().display()
            ),
        }
    }
}

/// Frees a directory for `node` if another id has only tried to start in it. It blocks.
pub fn release_unused_directory(store: &Store, node: NodeId) -> io::Result<()> {
    let Some(identity) = Identity::read(store.state())? else { return Ok(()) };
    if identity.node == node || !identity.cluster.is_nil() {
        return Ok(());
    }
    // An initial member writes the first entry by itself. It may have acknowledged any other.
    let last = store.outline(METADATA_GROUP)?.last();
    let has_acknowledged = last.is_some_and(|last| last.index > Index::ZERO);
    if has_acknowledged || store.groups()?.iter().any(|group| *group != METADATA_GROUP) {
        return Ok(());
    }
    store.remove(METADATA_GROUP)?;
    Halt::clear(store.state())?;
    Identity::remove(store.state())
}

/// Fails the start of a node that has halted, and shuts `node` down. It must run before the
/// metadata group is opened.
pub async fn check_not_halted(
    node: &Node,
    store: &Store,
    initial_members: &[InitialMember],
) -> io::Result<()> {
    let Some(halt) = Halt::read(store.state())? else { return Ok(()) };
    // The rejection may have had a cause that was since corrected, such as a wrong address.
    if let Some(member) = initial_members.iter().find(|it| halt == Halt::RejectedBy(NodeId(it.id)))
        && matches!(Box::pin(node.probe(&member.peer)).await, Ok(Ok(())))
    {
        return Halt::clear(store.state());
    }
    node.shutdown().await;
    Err(io::Error::new(io::ErrorKind::InvalidInput, halt.describe(node.id(), store)))
}

/// Requests the recoveries that a broker's metadata descends from.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetForks;

declare_call!(GetForks => Vec<Fork>, 239, Safe);

plain_messages!(GetForks);

impl Serve<GetForks> for Standing {
    async fn serve(&self, _: &Target, _: GetForks, _: Instant) -> Result<Vec<Fork>, NotServed> {
        Ok(self.router.image().forks().to_vec())
    }
}

/// The catch-up, shutdown and rejection state of this node.
#[derive(ThreadSafe)]
pub struct Standing {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    metadata: Group,
    /// The initial members of the cluster, if this node is one of them.
    initial_members: Vec<NodeId>,
    /// Whether this node has applied all metadata that was committed before it started. Until then,
    /// an object that it does not know may still exist.
    caught_up: watch::Sender<bool>,
    /// The reason why the cluster rejects this node, if it does.
    rejection: watch::Sender<Option<String>>,
    /// The reason why this node must stop at once and stay stopped, if it must.
    halt: OnceLock<String>,
    /// Cancelled when this node begins to shut down. It keeps serving, but reports that it is not
    /// ready.
    stopping: CancellationToken,
}

impl Standing {
    pub fn new(
        router: Arc<Router>,
        replicas: Arc<Replicas>,
        metadata: Group,
        initial_members: Vec<NodeId>,
    ) -> Self {
        Self {
            router,
            replicas,
            metadata,
            initial_members,
            caught_up: watch::Sender::new(false),
            rejection: watch::Sender::new(None),
            halt: OnceLock::new(),
            stopping: CancellationToken::new(),
        }
    }

    /// Returns whether this node must stop at once, without serving or draining.
    pub fn is_halted(&self) -> bool {
        self.halt.get().is_some()
    }

    /// Halts this node if a member has rejected it. Returns whether it may take part in the
    /// metadata group.
    pub(crate) fn check_standing(&self) -> bool {
        if !self.initial_members.is_empty() && self.router.peers().cluster().is_nil() {
            let node = self.router.node();
            let rejects = |peer: &NodeId| {
                node.rejection(*peer)
                    .is_some_and(|rejection| rejection.code == RejectionCode::NotAdmitted)
            };
            let dialled = self.initial_members.iter().copied().find(rejects);
            let mismatch = node.disk_mismatch().filter(|_| !planted!(ReuseWipedId));
            if let Some(peer) = dialled.or(mismatch.map(|(peer, _)| *peer)) {
                self.halt(Halt::RejectedBy(peer));
            }
        }
        !self.is_halted()
    }

    /// Returns whether every initial member has either accepted this node or is unreachable.
    pub fn may_bootstrap(&self) -> bool {
        let is_pending = |peer: &NodeId| self.router.node().is_first_dial_pending(*peer);
        !self.initial_members.iter().any(is_pending) && self.check_standing()
    }

    /// Returns whether a snapshot continues the local metadata, and halts this node if it has
    /// diverged. A recovery purges the log, so every other node receives it as a snapshot.
    pub(crate) fn check_snapshot(&self, state: &[u8]) -> bool {
        // Accept a snapshot that this version cannot decode, because the state machine reports
        // that.
        Image::decode(state).map_or(true, |image| self.check_lineage(image.forks()))
    }

    fn check_lineage(&self, peer: &[Fork]) -> bool {
        let last = self.metadata.log().state().last;
        let lineage = lineage(self.router.image().forks(), last, peer);
        if let Lineage::Diverged(fork) = lineage {
            self.halt(Halt::Diverged(fork));
        }
        lineage == Lineage::Shared
    }

    /// Looks for reasons to halt, for the lifetime of the broker.
    pub(crate) async fn watch_standing(self: Arc<Self>) {
        while self.router.peers().cluster().is_nil() && self.check_standing() {
            sleep(REJECTION_INTERVAL).await;
        }
        // Poll the other brokers' forks, because two nodes that were both recovered are both
        // leaders and may never exchange a snapshot.
        let mut images = self.router.images();
        while images.wait_for(|image| !image.forks().is_empty()).await.is_ok() {
            let image = self.router.image();
            let others =
                image.brokers().map(|broker| broker.id).filter(|id| *id != self.router.id());
            let deadline = Instant::now() + FORKS_INTERVAL;
            let queries =
                others.map(|id| self.router.call_broker(id, METADATA_GROUP, GetForks, deadline));
            for forks in join_all(queries).await.into_iter().flatten().flatten() {
                self.check_lineage(&forks);
            }
            sleep(FORKS_INTERVAL).await;
        }
    }

    fn halt(&self, halt: Halt) {
        self.halt.get_or_init(|| {
            let store = self.replicas.store();
            if let Err(error) = halt.write(store.state()) {
                tracing::error!(%error, "cannot record that this node must not start again");
            }
            halt.describe(self.router.id(), store)
        });
        self.caught_up.send_replace(false);
        self.begin_shutdown();
        self.rejection.send_replace(self.halt.get().cloned());
    }

    /// Makes this node shut down because the cluster rejects it.
    pub fn shut_down_rejected(&self, reason: String) {
        // Prefer a halt, because it explains the rejection better and must be stored before the
        // process exits.
        if self.check_standing() {
            self.rejection.send_replace(Some(reason));
        }
    }

    /// Waits until the cluster rejects this node, and returns the reason. Never returns otherwise.
    #[boxed]
    pub async fn await_rejection(&self) -> String {
        let mut rejection = self.rejection.subscribe();
        let reason = rejection.wait_for(Option::is_some).await.map(|reason| reason.clone());
        match reason {
            Ok(Some(reason)) => reason,
            Ok(None) | Err(_) => std::future::pending().await,
        }
    }

    /// Marks this node as not ready, so that clients move to other nodes.
    pub fn begin_shutdown(&self) {
        self.stopping.cancel();
    }

    /// Waits until this node has applied all metadata that was committed before it started.
    pub async fn await_caught_up(&self) {
        let mut caught_up = self.caught_up.subscribe();
        // This cannot fail, because `self` owns the sender.
        drop(caught_up.wait_for(|is_caught_up| *is_caught_up).await);
    }

    /// Returns whether this node has applied all metadata that was committed before it started.
    pub fn is_caught_up(&self) -> bool {
        *self.caught_up.borrow()
    }

    /// Records that this node has caught up with the metadata.
    pub fn mark_caught_up(&self) {
        self.caught_up.send_replace(true);
    }

    /// Returns whether this node has begun to shut down.
    pub(crate) fn is_shutting_down(&self) -> bool {
        self.stopping.is_cancelled()
    }

    /// Returns whether the cluster rejects this node.
    pub fn is_rejected(&self) -> bool {
        self.rejection.borrow().is_some()
    }

    /// Returns why this node must stop at once, if it must.
    pub(crate) fn halt_reason(&self) -> Option<String> {
        self.halt.get().cloned()
    }
}
