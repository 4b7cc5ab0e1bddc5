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
mod cluster;
mod copies;
#[cfg(fuzzing)]
pub mod fuzzing;
mod groups;
mod guard;
mod keys;
mod lag;
mod limits;
mod maintenance;
mod memory;
mod metrics;
mod monitor;
mod periodic;
mod planner;
mod queues;
mod read;
mod repair;
mod replicas;
mod routing;
mod schemas;
mod service;
mod start;
mod tiering;
mod transactions;

pub use access::{
    Access, AccessOptions, AuditOutcome, Credential, Identity, LoginPolicy, Meter, Requester,
    check_audit_file, hash_password,
};
pub use access::{Principal, is_secure_url};
pub use cluster::{BLOCKING_AGE_MS, DeclaredSetting, SettingSource};
pub use cluster::{
    Cluster, ClusterBootstrap, Created, LedPartition, MetadataQuorum, MoveRequest, NewTopic,
    PartitionMove, ReplicaAssignment, Unready, UnreadyPart,
};
pub use cluster::{QUEUE_TOPICS_MAX, REPLICATION_FACTORS};
pub use cluster::{connections_max, descriptor_limit, release_unused_directory};
pub use copies::Copies;
pub use groups::{
    AT_MOST_ONCE, AUTO_COMMIT, AUTO_OFFSET_RESET, ClassicError, ClassicSession, CommitOffsets,
    Confirmation, ConsumerGroups, CurrentGroup, Delivered, Gaps, Heartbeat, JoinGroup, Joined,
    NewOffset, OffsetReset, Poll, Polled, PolledPartition, Receipt, ResetOffsets, ResetTo, SeekTo,
};
pub use groups::{FIRST_EPOCH, member_host};
pub use guard::{Consent, Guard, GuardedChange, NewStarts};
pub use keys::{FoundKey, KeyAddress, KeyFollower, Keys, Lookup, StreamPosition};
pub use lag::{ConnectionReads, ReadStarts};
pub use limits::LimitUse;
pub use maintenance::{HeldTopic, Holds};
pub use metrics::Metrics;
pub use monitor::{EventGap, EventPosition, GapReason, Timeline};
pub use monitor::{LAG_SERIES_MAX, Monitor, RequestView};
pub use queues::PartitionDetails;
pub use queues::{
    AcquireLimits, Acquired, DeliveredRange, JobFilter, PendingCommit, QueueEdit, QueueLeader,
    Queues, RECEIVE_BYTES_MAX, Receive,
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
pub use replicas::EndCopied;
pub use replicas::IdempotentRequest;
pub use replicas::ReadSource;
pub use replicas::{
    Append, AppendOptions, AppendResult, Backlog, Durability, Fetch, Fetched, Idempotence,
    LocalAppendResult, LocalFetched, LocalPartition, LocalProduce, LocalRead, NewRecord, Produce,
    Produced, ReadLimits, RecordResult, Replicas, StartedAppend,
};
pub use routing::{LeaderRequirement, Leaders, NotServed};
pub use schemas::{SchemaTopicOwner, Schemas};
pub use server_core::coordinator::transactions::IdempotencyKey;
pub use server_core::partition::{
    AbortedTransaction, FetchFrom, Freshness, LogEnds, OpenTransaction, PartitionRead, StableEnds,
};
pub use start::{BrokerLimits, BrokerOptions};
pub use tiering::{
    DiscardedOffsets, NodeFingerprint, PartitionTierStatus, StoredPartition, TierBounds,
    TierStatus, Tiering, UnreadableOffsets,
};
pub use transactions::{
    AtomicWrite, BlockedPartition, Connection, LISTED_TRANSACTIONS_MAX, ProducerRequest,
    TransactionFilter, TransactionStats, TransactionalWrite, Transactions,
};

use maintenance::KeyMemory;
use protocol::TopicName;
use protocol::api::TopicSummary;
use routing::Router;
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
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    cluster: Arc<Cluster>,
    keys: Arc<Keys>,
    groups: Arc<ConsumerGroups>,
    transactions: Arc<Transactions>,
    queues: Arc<Queues>,
    schemas: Schemas,
    tiering: Arc<Tiering>,
    repairs: Arc<Repairs>,
    access: Arc<Access>,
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
        &self.components.replicas
    }

    /// Returns the interface for requests by key.
    pub fn keys(&self) -> &Arc<Keys> {
        &self.components.keys
    }

    /// Returns the interface for topics, brokers and health.
    pub fn cluster(&self) -> &Cluster {
        &self.components.cluster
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
        let BrokerComponents { router, cluster, replicas, groups, queues, .. } = &*self.components;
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
        &self.components.groups
    }

    /// Returns the interface for transactions.
    pub fn transactions(&self) -> &Arc<Transactions> {
        &self.components.transactions
    }

    /// Returns the interface for work queues.
    pub fn queues(&self) -> &Queues {
        &self.components.queues
    }

    /// Returns the schema registry.
    pub fn schemas(&self) -> &Schemas {
        &self.components.schemas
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
        self.components.replicas.copies()
    }

    /// Returns the interface for events, activity and consumer lag.
    pub fn monitor(&self) -> &Monitor {
        &self.components.monitor
    }

    /// Returns the interface for authentication, authorization and quotas.
    pub fn access(&self) -> &Access {
        &self.components.access
    }
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broker").field("id", &self.components.router.id()).finish_non_exhaustive()
    }
}

impl fmt::Debug for BrokerComponents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parts").field("id", &self.router.id()).finish_non_exhaustive()
    }
}
