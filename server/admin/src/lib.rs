//! The administration of a cluster, and the [`Broker`] that joins it to the data path of
//! `server-broker`. No record passes through this crate, so it is optimized for size.
//!
//! ```text
//!   Broker ── wires the components; each depends only on the data path and on those above it
//!     ├── planner    ── replica placement, as pure functions
//!     ├── census     ── gathers the state of brokers, disks and replicas
//!     ├── controller ── plans and proposes the changes of the metadata
//!     ├── membership ── registers this node, and chooses the voters of the metadata group
//!     ├── health     ── the health report and the safe-to-stop check
//!     ├── moves      ── starts, lists and cancels replica moves
//!     ├── guard      ── previews data loss, and refuses changes that do not accept it
//!     ├── tiering    ── uploads old records to a bucket, and removes unused objects
//!     ├── repair     ── finds, explains and repairs damaged and differing replicas
//!     ├── monitor    ── events, traffic of topics, lag of consumer groups
//!     └── maintenance ── replica reconciliation, preferred-leader election, retention
//!
//!   service ── dispatches calls from other brokers to the component that handles them
//!   limits, metrics, memory ── this node's limits, counters and memory accounting
//! ```
//!
//! This crate is private to the workspace. Other programs use the `server` crate.

#![allow(missing_docs, reason = "the crate is private to the workspace")]

mod census;
mod controller;
#[cfg(fuzzing)]
pub mod fuzzing;
mod guard;
mod health;
mod limits;
mod maintenance;
mod membership;
mod memory;
mod metrics;
mod monitor;
mod moves;
mod periodic;
mod planner;
mod repair;
mod service;
mod start;
mod tiering;

pub use census::capacity::{connections_max, descriptor_limit};
pub use census::{Census, LedPartition};
pub use guard::{Consent, Guard, GuardedChange, NewStarts};
pub use health::{BLOCKING_AGE_MS, Health};
pub use limits::LimitUse;
pub use maintenance::{HeldTopic, Holds};
pub use membership::Membership;
pub use metrics::Metrics;
pub use monitor::{EventGap, EventPosition, LAG_SERIES_MAX, Monitor, RequestView, Timeline};
pub use moves::Moves;
pub use repair::Repairs;
pub use repair::discard::AcceptedLoss;
pub use repair::recover::{
    MetadataRecovery, MetadataReport, check_rejoin, record_recovery, rejoin_metadata, unknown_logs,
};
pub use start::{BrokerLimits, BrokerOptions};
pub use tiering::{NodeFingerprint, StoredPartition, TierBounds, TierStatus, Tiering};

use controller::Controller;
use maintenance::KeyMemory;
use protocol::TopicName;
use protocol::api::TopicSummary;
use server_broker::data_path::DataPath;
use server_broker::{
    Access, Cluster, ConsumerGroups, Copies, Keys, Queues, ReplicaAssignment, Replicas, Requester,
    Schemas, Transactions,
};
use server_core::error::Error;
use server_core::tasks::Tasks;
use std::fmt;
use std::sync::Arc;
use thread_safe::ThreadSafe;
use tokio::time::Instant;

/// A handle to a broker. Clones refer to the same broker.
#[derive(Clone, ThreadSafe)]
pub struct Broker {
    components: Arc<BrokerComponents>,
}

/// The components of a broker.
struct BrokerComponents {
    data: DataPath,
    census: Arc<Census>,
    controller: Arc<Controller>,
    membership: Arc<Membership>,
    health: Arc<Health>,
    moves: Arc<Moves>,
    tiering: Arc<Tiering>,
    repairs: Arc<Repairs>,
    monitor: Arc<Monitor>,
    holds: Arc<Holds>,
    /// The memory used by the running compaction.
    compaction: KeyMemory,
    /// The maximum number of replicas per broker.
    replicas_max: usize,
    tasks: Tasks,
}

impl Broker {
    /// Returns the interface for producing to and fetching from the cluster's partitions.
    pub fn replicas(&self) -> &Replicas {
        &self.components.data.replicas
    }

    /// Returns the interface for requests by key.
    pub fn keys(&self) -> &Arc<Keys> {
        &self.components.data.keys
    }

    /// Returns the interface for topics, brokers and their settings.
    pub fn cluster(&self) -> &Cluster {
        &self.components.data.cluster
    }

    /// Returns the interface for the state of replicas on all brokers.
    pub fn census(&self) -> &Census {
        &self.components.census
    }

    /// Returns the interface for readiness and health.
    pub fn health(&self) -> &Health {
        &self.components.health
    }

    /// Returns the interface for this node's membership of its cluster.
    pub fn membership(&self) -> &Membership {
        &self.components.membership
    }

    /// Returns the interface for replica moves.
    pub fn moves(&self) -> &Moves {
        &self.components.moves
    }

    /// Grows a topic to `count` partitions, with the new ones on the brokers of `assignment` if
    /// there is one. The groups that read the topic start at their first record.
    pub async fn add_partitions(
        &self,
        requester: Requester<'_>,
        (name, count): (&TopicName, u32),
        assignment: Option<ReplicaAssignment>,
        deadline: Instant,
    ) -> Result<TopicSummary, Error> {
        let checked = assignment.clone();
        let preparation = async {
            // Check first, so that a refusal leaves no offsets of partitions that do not exist.
            self.cluster().check_placement(name, count, checked, deadline).await?;
            self.groups().start_added_partitions(name, count, deadline).await
        };
        self.access()
            .add_partitions(requester, (name, count), assignment, preparation, deadline)
            .await
    }

    /// Returns the guard that every change must pass which can destroy data.
    pub fn guard(&self) -> Guard {
        let DataPath { router, cluster, replicas, groups, queues, .. } = &self.components.data;
        Guard::new(
            Arc::clone(router),
            Arc::clone(cluster),
            Arc::clone(replicas),
            Arc::clone(groups),
            Arc::clone(queues),
        )
    }

    /// Returns the holds that delay the default retention.
    pub fn holds(&self) -> &Holds {
        &self.components.holds
    }

    /// Returns the interface for consumer groups.
    pub fn groups(&self) -> &ConsumerGroups {
        &self.components.data.groups
    }

    /// Returns the interface for transactions.
    pub fn transactions(&self) -> &Arc<Transactions> {
        &self.components.data.transactions
    }

    /// Returns the interface for work queues.
    pub fn queues(&self) -> &Queues {
        &self.components.data.queues
    }

    /// Returns the schema registry.
    pub fn schemas(&self) -> &Schemas {
        &self.components.data.schemas
    }

    /// Returns the interface for diagnosing, comparing and repairing replicas.
    pub fn repairs(&self) -> &Repairs {
        &self.components.repairs
    }

    /// Returns the tiered storage.
    pub fn tiering(&self) -> &Tiering {
        &self.components.tiering
    }

    /// Returns the sessions of the mirrors and restores that write to this cluster.
    pub fn copies(&self) -> &Copies {
        self.components.data.replicas.copies()
    }

    /// Returns the interface for events, activity and consumer lag.
    pub fn monitor(&self) -> &Monitor {
        &self.components.monitor
    }

    /// Returns the interface for authentication, authorization and quotas.
    pub fn access(&self) -> &Access {
        &self.components.data.access
    }
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broker")
            .field("id", &self.components.data.router.id())
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for BrokerComponents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parts").field("id", &self.data.router.id()).finish_non_exhaustive()
    }
}
