//! The data path of a node: the components that requests for records pass through. Any node accepts
//! any request. A request for remote data is forwarded in one hop, or in two around a cut link, and
//! never loops. This crate is optimized for speed, so administration belongs in `server-admin`.
//!
//! ```text
//!   DataPath ── wires the components; each depends only on those above it
//!     ├── routing  ── finds the leader of a group; typed calls between brokers
//!     ├── copies   ── sessions of mirrors and restores; keeps other writers out of their topics
//!     ├── disks    ── the low disks of the cluster, and the writes that they reject
//!     ├── replicas ── partitions: produce, fetch, trim; the replicas of this node
//!     ├── read     ── fetches from several partitions, and topic search
//!     ├── keys     ── the newest record, the history and the stream of a key
//!     ├── standing ── the catch-up, shutdown and rejection state of this node
//!     ├── liveness ── the liveness, impairments and clocks of the brokers
//!     ├── cluster  ── this node's copy of the metadata, and requests to change it
//!     ├── access   ── authentication and authorization
//!     ├── lag      ── what counts as the lag of a consumer group
//!     ├── groups   ── consumer groups and their coordinators
//!     ├── transactions ── transactions and their coordinators
//!     ├── queues   ── work queues, which Kafka clients know as share groups
//!     └── schemas  ── the schema registry
//!
//!   peer_service ── dispatches calls from other brokers to the component that handles them
//! ```
//!
//! This crate is private to the workspace. Other programs use the `server` crate.

#![allow(missing_docs, reason = "the crate is private to the workspace")]

pub mod access;
pub mod cluster;
pub mod copies;
pub mod data_path;
pub mod disks;
pub mod groups;
pub mod keys;
pub mod lag;
pub mod liveness;
pub mod peer_service;
pub mod queues;
mod read;
pub mod replicas;
pub mod routing;
pub mod schemas;
pub mod standing;
pub mod text;
pub mod transactions;

pub use access::{
    Access, AccessOptions, AuditOutcome, Credential, Identity, LoginPolicy, Meter, Principal,
    Requester, check_audit_file, hash_password, is_secure_url,
};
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
pub use keys::{FoundKey, KeyAddress, KeyFollower, Keys, Lookup, StreamPosition};
pub use lag::{ConnectionReads, ReadStarts};
pub use queues::{
    AcquireLimits, Acquired, DeliveredRange, JobFilter, PartitionDetails, PendingCommit, QueueEdit,
    QueueLeader, Queues, RECEIVE_BYTES_MAX, Receive,
};
pub use read::{
    DecodedText, Holes, MissingPartition, OnMissing, PageMatcher, PartitionReadResult,
    RecordFilter, SearchConditions, SearchStep, TopicFetch, TopicSearch, Wait, long_poll,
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
pub use transactions::{
    AtomicWrite, BlockedPartition, Connection, LISTED_TRANSACTIONS_MAX, ProducerRequest,
    TransactionFilter, TransactionStats, TransactionalWrite, Transactions,
};
