//! The broker: one node's share of the cluster, and the single interface to the whole cluster. Any
//! node accepts any request. A request for remote data is forwarded in one hop, or in two around a
//! cut link, and never loops.
//!
//! ```text
//!   Broker ── wires the components; each depends only on those above it
//!     ├── routing  ── finds the leader of a group; typed calls between brokers
//!     ├── copies   ── sessions of mirrors and restores; keeps other writers out of their topics
//!     ├── replicas ── partitions: produce, fetch, trim; the replicas and the disk of this node
//!     ├── read     ── fetches from several partitions, and topic search
//!     ├── planner  ── which brokers have which replicas, as pure functions
//!     ├── cluster  ── topics, brokers, health; changes of the metadata; membership
//!     ├── keys     ── the newest record, the history and the stream of a key
//!     ├── access   ── authentication and authorization
//!     ├── lag      ── what counts as the lag of a consumer group
//!     ├── groups   ── consumer groups and their coordinators
//!     ├── transactions ── transactions and their coordinators
//!     ├── queues   ── work queues, which Kafka clients know as share groups
//!     ├── guard    ── what a change would destroy, and whether its request accepts that
//!     ├── schemas  ── the schema registry
//!     ├── tiering  ── uploads old records to a bucket, and removes unused objects
//!     ├── repair   ── finds, explains and repairs damaged and differing replicas
//!     ├── monitor  ── events, traffic of topics, lag of consumer groups
//!     └── maintenance ── replica reconciliation, preferred-leader election, retention
//!
//!   service ── dispatches calls from other brokers to the component that handles them
//!   metrics, memory ── this node's counters and memory accounting
//! ```
//!
//! This crate is private to the workspace. Other programs use the `server` crate.

#![allow(missing_docs, reason = "the crate is private to the workspace")]

mod access;
mod census;
mod cluster;
mod controller;
mod copies;
mod data_path;
mod disks;
#[cfg(fuzzing)]
pub mod fuzzing;
mod groups;
mod guard;
mod health;
mod keys;
mod lag;
mod limits;
mod liveness;
mod maintenance;
mod membership;
mod memory;
mod metrics;
mod monitor;
mod moves;
mod peer_service;
mod periodic;
mod planner;
mod queues;
mod read;
mod repair;
mod replicas;
mod routing;
mod schemas;
mod service;
mod standing;
mod start;
mod text;
mod tiering;
mod transactions;

pub use access::{
    Access, AccessOptions, AuditOutcome, Credential, Identity, LoginPolicy, Meter, Principal,
    Requester, check_audit_file, hash_password, is_secure_url,
};
pub use census::capacity::{connections_max, descriptor_limit};
pub use census::{Census, LedPartition};
pub use cluster::{
    Cluster, ClusterBootstrap, Created, DeclaredSetting, MetadataQuorum, MoveRequest, NewTopic,
    PartitionMove, QUEUE_TOPICS_MAX, ReplicaAssignment, SettingSource, Unready, UnreadyPart,
};
pub use copies::Copies;
pub use groups::{
    AT_MOST_ONCE, AUTO_COMMIT, AUTO_OFFSET_RESET, ClassicError, ClassicSession, CommitOffsets,
    Confirmation, ConsumerGroups, CurrentGroup, Delivered, FIRST_EPOCH, Gaps, Heartbeat, JoinGroup,
    Joined, NewOffset, OffsetReset, Poll, Polled, PolledPartition, Receipt, ResetOffsets, ResetTo,
    SeekTo, member_host,
};
pub use guard::{Consent, Guard, GuardedChange, NewStarts};
pub use health::{BLOCKING_AGE_MS, Health};
pub use keys::{FoundKey, KeyAddress, KeyFollower, Keys, Lookup, StreamPosition};
pub use lag::{ConnectionReads, ReadStarts};
pub use limits::LimitUse;
pub use maintenance::{HeldTopic, Holds};
pub use membership::Membership;
pub use metrics::Metrics;
pub use monitor::{
    EventGap, EventPosition, GapReason, LAG_SERIES_MAX, Monitor, RequestView, Timeline,
};
pub use moves::Moves;
pub use queues::{
    AcquireLimits, Acquired, DeliveredRange, JobFilter, PartitionDetails, PendingCommit, QueueEdit,
    QueueLeader, Queues, RECEIVE_BYTES_MAX, Receive,
};
pub use read::{
    DecodedText, Holes, MissingPartition, OnMissing, PageMatcher, PartitionReadResult,
    RecordFilter, SearchConditions, SearchStep, TopicFetch, TopicSearch, Wait, long_poll,
};
pub use repair::Repairs;
pub use repair::discard::AcceptedLoss;
pub use repair::recover::{
    MetadataRecovery, MetadataReport, check_rejoin, record_recovery, rejoin_metadata, unknown_logs,
};
pub use replicas::{
    Append, AppendOptions, AppendResult, Backlog, Durability, EndCopied, Fetch, Fetched,
    Idempotence, IdempotentRequest, LocalAppendResult, LocalFetched, LocalPartition, LocalProduce,
    LocalRead, NewRecord, Produce, Produced, ReadLimits, ReadSource, RecordResult, Replicas,
    StartedAppend,
};
pub use routing::{LeaderRequirement, Leaders, NotServed};
pub use schemas::{SchemaTopicOwner, Schemas};
pub use server_core::coordinator::transactions::IdempotencyKey;
pub use server_core::partition::{
    AbortedTransaction, FetchFrom, Freshness, LogEnds, OpenTransaction, PartitionRead, StableEnds,
};
pub use standing::release_unused_directory;
pub use start::{BrokerLimits, BrokerOptions};
pub use tiering::{
    DiscardedOffsets, NodeFingerprint, PartitionTierStatus, StoredPartition, TierBounds,
    TierStatus, Tiering, UnreadableOffsets,
};
pub use transactions::{
    AtomicWrite, BlockedPartition, Connection, LISTED_TRANSACTIONS_MAX, ProducerRequest,
    TransactionFilter, TransactionStats, TransactionalWrite, Transactions,
};

use controller::Controller;
use data_path::DataPath;
use maintenance::KeyMemory;
use protocol::TopicName;
use protocol::api::TopicSummary;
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
