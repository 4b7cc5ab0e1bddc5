//! Transactions, accessible through any node. Each transactional id belongs to one coordinator,
//! whose state machine is [`server_core::coordinator::transactions`].
//!
//! ```text
//!   producer    ── the requests of Kafka producers to their coordinator: init, add, end
//!   write       ── records and offsets in a transaction, on the leader of each participant
//!   request     ── a whole transaction in one HTTP request
//!   coordinator ── a coordinator's replica, and what its leader remembers
//!   driver      ── the leader's background work: markers, timeouts and expiry
//!   orphans     ── ends transactions that their coordinator has lost
//!   barrier     ── the moments of backups and mirrors, at which no transaction is committing
//!   gate        ── the pause of one coordinator's commits for such a moment
//!   describe    ── listing, descriptions, aborts by an operator, and statistics
//!   calls       ── the calls between brokers
//! ```
//!
//! A participant is registered at the coordinator before it accepts a write, and the decision is
//! replicated before any marker is written. Every leader of the coordinator sends the markers until
//! all are committed.

mod archive;
mod barrier;
mod calls;
mod coordinator;
mod describe;
mod driver;
mod gate;
mod orphans;
mod producer;
mod request;
mod write;

pub use barrier::{GetMomentEnds, PauseCommits, ResumeCommits};
pub use calls::{
    AbortTransaction, AppendInTransaction, CommitInTransaction, DescribeTransaction,
    EndParticipant, Enlist, GetOrphanDecision, ListTransactions, TransactionFilter,
};
pub use coordinator::Connection;
pub use describe::{BlockedPartition, LISTED_TRANSACTIONS_MAX, TransactionStats};
pub use producer::ProducerRequest;
pub use request::AtomicWrite;
pub use server_core::coordinator::transactions::{BeginRequest, CommitRequest};
pub use write::TransactionalWrite;

use super::cluster::Cluster;
use super::groups::ConsumerGroups;
use super::replicas::Replicas;
use super::routing::{Call, NotServed, Router, Serve, Target};
use coordinator::Coordinator;
use describe::EndCounters;
use driver::MarkerPermits;
use parking_lot::Mutex;
use raft::{Group, GroupId};
use server_core::config::LiveConfig;
use server_core::coordinator::TransactionsReader;
use server_core::coordinator::transactions::MEMORY_BYTES_MAX;
use server_core::error::{Error, ErrorKind};
use server_core::tasks::Tasks;
use server_core::transaction::TransactionalId;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage::MemoryPart;
use thread_safe::ThreadSafe;
use tokio::time::Instant;

/// The transactions of the cluster, and their coordinators on this node.
#[derive(ThreadSafe)]
pub struct Transactions {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    cluster: Arc<Cluster>,
    groups: Arc<ConsumerGroups>,
    live: LiveConfig,
    /// The coordinators whose replicas are open on this node.
    coordinators: Mutex<BTreeMap<GroupId, Arc<Coordinator>>>,
    marker_permits: MarkerPermits,
    counters: EndCounters,
    tasks: Tasks,
}

impl Transactions {
    pub fn new(
        router: Arc<Router>,
        replicas: Arc<Replicas>,
        cluster: Arc<Cluster>,
        groups: Arc<ConsumerGroups>,
        live: LiveConfig,
        tasks: Tasks,
    ) -> Self {
        let (coordinators, marker_permits, counters) = Default::default();
        Self {
            router,
            replicas,
            cluster,
            groups,
            live,
            coordinators,
            marker_permits,
            counters,
            tasks,
        }
    }

    /// Starts coordinating the transactions of a replica that was just opened, until it is closed.
    pub fn add_coordinator(self: &Arc<Self>, group: Group, state: TransactionsReader) {
        let coordinator = Arc::new(Coordinator::new(group, state));
        self.coordinators.lock().insert(coordinator.group.id(), Arc::clone(&coordinator));
        self.tasks.spawn("transactions", Arc::clone(self).drive(coordinator));
    }

    /// Drops a coordinator whose replica was removed from this node.
    pub fn remove_coordinator(&self, group: GroupId) {
        self.coordinators.lock().remove(&group);
    }

    /// Returns the memory used by the transactions of the local coordinators.
    pub fn memory(&self) -> MemoryPart {
        let coordinators = self.coordinators.lock();
        let bytes = coordinators
            .values()
            .map(|local| {
                local.state.with(server_core::coordinator::transactions::Transactions::memory_bytes)
            })
            .sum();
        MemoryPart::new("transactions", bytes, coordinators.len() * MEMORY_BYTES_MAX)
    }

    /// Returns a coordinator whose replica is open on this node.
    fn coordinator(&self, group: GroupId) -> Result<Arc<Coordinator>, NotServed> {
        self.coordinators.lock().get(&group).cloned().ok_or_else(NotServed::no_leader)
    }

    /// Returns the coordinators that this node leads.
    fn led_coordinators(&self) -> Vec<Arc<Coordinator>> {
        self.coordinators.lock().values().filter(|it| it.term().is_some()).cloned().collect()
    }

    /// Returns the coordinator of a transactional id, and creates all coordinators on first use.
    async fn coordinator_of(
        &self,
        id: &TransactionalId,
        deadline: Instant,
    ) -> Result<Target, Error> {
        let hashed = self.groups.coordinator_for(id.as_str(), deadline).await?;
        let image = self.router.image();
        let internal =
            id.internal_coordinator().and_then(|number| image.coordinators().nth(number));
        Ok(internal.map_or(hashed, |(name, placement)| Target::from_placement(name, placement)))
    }

    /// Sends a call to the leader of the id's coordinator.
    async fn call_coordinator<C: Call>(
        &self,
        id: &TransactionalId,
        call: C,
        deadline: Instant,
    ) -> Result<C::Reply, Error>
    where
        Self: Serve<C>,
    {
        let target = self.coordinator_of(id, deadline).await?;
        Box::pin(self.router.route(self, &target, call, deadline)).await
    }

    /// Returns the target of a Raft group, which has no candidates if this node does not know the
    /// group.
    fn target(&self, group: GroupId) -> Target {
        let image = self.router.image();
        let candidates = image.placement(group).map(server_core::metadata::Placement::candidates);
        Target { group, name: image.name_of(group), candidates: candidates.unwrap_or_default() }
    }
}

fn unexpected(reply: &server_core::coordinator::transactions::Reply) -> Error {
    Error::new(ErrorKind::Internal, format!("unexpected response from the coordinator: {reply:?}"))
}
