//! The broker.

pub use server_broker::{
    AUTO_COMMIT, AUTO_OFFSET_RESET, AbortedTransaction, Access, AccessOptions, AcquireLimits,
    Acquired, Append, AppendOptions, AppendResult, AtomicWrite, AuditOutcome, BLOCKING_AGE_MS,
    BlockedPartition, Broker, BrokerLimits, BrokerOptions, ClassicError, ClassicSession, Cluster,
    ClusterBootstrap, CommitOffsets, Connection, ConsumerGroups, Copies, Created, Credential,
    CurrentGroup, Delivered, DeliveredRange, Durability, Fetch, FetchFrom, Fetched, Freshness,
    Heartbeat, Idempotence, Identity, JoinGroup, Joined, LAG_SERIES_MAX, LISTED_TRANSACTIONS_MAX,
    LeaderRequirement, Leaders, LedPartition, LocalAppendResult, LocalPartition, LocalProduce,
    LocalRead, LogEnds, LoginPolicy, MetadataQuorum, Meter, Metrics, Monitor, MoveRequest,
    NewOffset, NewRecord, NewTopic, NotServed, OffsetReset, OpenTransaction, PartitionMove,
    PartitionRead, PendingCommit, Poll, Polled, PolledPartition, Produce, Produced,
    ProducerRequest, QUEUE_TOPICS_MAX, QueueEdit, QueueLeader, Queues, RECEIVE_BYTES_MAX,
    REPLICATION_FACTORS, ReadLimits, Receipt, Receive, RecordResult, ReplicaAssignment, Replicas,
    RequestKey, RequestView, Requester, ResetOffsets, ResetTo, SeekTo, StableEnds,
    TransactionFilter, TransactionStats, TransactionalWrite, Transactions, hash_password,
    record_recovery,
};
#[doc(hidden)]
pub use server_broker::{
    MetadataRecovery, MetadataReport, check_rejoin, rejoin_metadata, unknown_logs,
};
