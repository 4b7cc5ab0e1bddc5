//! The released types of `server::partition` that cannot gain a field or a variant. Each is a view
//! of a private type, and no code of a node uses it.

use crate::partition::{
    self as internal, BatchAppend, CompactionDecisions, EpochEnd, Freshness, LogEnds,
    PartitionFetchParams, PartitionFetchResult, PartitionMachine, PartitionState,
    PartitionTransactions, Receipt, StableEnds,
};
use crate::producers::ProducerStateManager;
use crate::queue::PartitionQueues;
use protocol::batch::{RecordBatch, Sequenced};
use raft::{Group, NodeId, Offset, Outcome, ProposalObserver, ReadRefused};
use std::io;
use std::sync::Arc;
use tokio::time::Instant;

/// A handle to the data of a replica's state machine. Clones share the same state.
#[derive(Clone, Default)]
pub struct ReplicatedState {
    /// The state of the partition's idempotent producers.
    pub producers: Arc<ProducerStateManager>,
    /// The partition's compaction decisions.
    pub compactions: CompactionDecisions,
    /// The partition's open and aborted transactions.
    pub transactions: Arc<PartitionTransactions>,
    /// The progress of the queues that read the partition.
    pub queues: Arc<PartitionQueues>,
}

impl PartitionMachine {
    /// Creates a state machine that stores its state in `state`, which must be empty.
    pub fn with_state(state: ReplicatedState) -> Self {
        let ReplicatedState { producers, compactions, transactions, queues } = state;
        let state =
            PartitionState { producers, compactions, queues, ..PartitionState::new(transactions) };
        Self::sharing(Arc::new(state))
    }

    /// The constructor of earlier releases.
    #[doc(hidden)]
    pub fn new(state: Replicated) -> Self {
        let Replicated { producers, compactions } = state;
        Self::with_state(ReplicatedState { producers, compactions, ..ReplicatedState::default() })
    }
}

/// The [`ReplicatedState`] of earlier releases, which programs may construct field by field.
#[doc(hidden)]
#[derive(Clone, Default)]
pub struct Replicated {
    pub producers: Arc<ProducerStateManager>,
    pub compactions: CompactionDecisions,
}

/// The reason why this replica cannot serve a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PartitionReadError {
    /// This replica is not the leader, or is a new leader that does not know the commit index yet.
    NotLeader {
        /// The current leader, if known.
        leader: Option<NodeId>,
    },
    /// The offset is not in the valid range `start..=end`.
    OutOfRange {
        /// The requested offset.
        offset: u64,
        /// The first offset that can be read.
        start: u64,
        /// The high watermark.
        end: u64,
    },
    /// Leadership could not be confirmed in time.
    TimedOut,
    /// The replica has stopped or is temporarily unreadable.
    Broken(String),
    /// The log is corrupt at the requested position, or the disk is failing.
    Damaged(String),
}

impl From<internal::PartitionReadError> for PartitionReadError {
    fn from(error: internal::PartitionReadError) -> Self {
        use internal::PartitionReadError as Internal;
        match error {
            Internal::NotLeader { leader } => Self::NotLeader { leader },
            Internal::OutOfRange { offset, start, end } => Self::OutOfRange { offset, start, end },
            Internal::TimedOut | Internal::NoMemory => Self::TimedOut,
            Internal::Broken(reason) => Self::Broken(reason),
            Internal::Damaged(reason) => Self::Damaged(reason),
            Internal::Tier(error) => Self::Broken(error.to_string()),
            Internal::Missing(missing) => Self::Broken(missing.to_string()),
        }
    }
}

impl From<ReadRefused> for PartitionReadError {
    fn from(error: ReadRefused) -> Self {
        internal::PartitionReadError::from(error).into()
    }
}

impl From<io::Error> for PartitionReadError {
    fn from(error: io::Error) -> Self {
        internal::PartitionReadError::from(error).into()
    }
}

/// The replica of a partition on this node.
#[derive(Clone)]
pub struct Partition {
    inner: internal::Partition,
}

impl Partition {
    /// Creates the interface of the replica of `group` on `node`, whose log has no transactions.
    pub fn new(group: Group, node: NodeId) -> Self {
        Self::with_transactions(group, node, Arc::default())
    }

    /// Creates the interface of a replica whose state machine maintains `transactions`.
    pub fn with_transactions(
        group: Group,
        node: NodeId,
        transactions: Arc<PartitionTransactions>,
    ) -> Self {
        Self {
            inner: internal::Partition::new(
                group,
                node,
                Arc::new(PartitionState::new(transactions)),
            ),
        }
    }

    /// Returns whether this replica is the leader and ready to serve.
    pub fn is_leader(&self) -> bool {
        self.inner.is_leader()
    }

    /// Returns the number of in-sync replicas including the leader, or `None` on a follower.
    pub fn in_sync(&self) -> Option<usize> {
        self.inner.in_sync()
    }

    /// Appends a batch without a producer id. `observer` is notified when it is in the local log.
    pub async fn append(
        &self,
        append: BatchAppend,
        observer: Option<Arc<dyn ProposalObserver>>,
    ) -> Outcome {
        self.inner.append(append, observer).await
    }

    /// Appends a batch of an idempotent producer at most once and in sequence order. `producers`
    /// must be those of this partition's state machine.
    pub async fn append_once(
        &self,
        append: BatchAppend,
        batch: Sequenced,
        producers: &Arc<ProducerStateManager>,
    ) -> Receipt {
        self.inner.append_once(append, batch, producers).await
    }

    /// Appends batches of another log, the first at exactly `base_offset`.
    pub async fn append_copied(
        &self,
        batches: Vec<RecordBatch>,
        base_offset: Offset,
        deadline: Instant,
    ) -> Outcome {
        self.inner.append_copied(batches, base_offset, deadline).await
    }

    /// Advances the log start offset to `offset`, which must not exceed the high watermark.
    pub async fn trim(
        &self,
        offset: Offset,
        deadline: Instant,
    ) -> Result<Outcome, PartitionReadError> {
        Ok(self.inner.trim(offset, deadline).await?)
    }

    /// Returns the log start offset and the high watermark.
    pub async fn log_ends(
        &self,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<LogEnds, PartitionReadError> {
        Ok(self.inner.log_ends(freshness, deadline).await?)
    }

    /// Returns the offset range and the last stable offset.
    pub async fn stable_ends(
        &self,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<StableEnds, PartitionReadError> {
        Ok(self.inner.stable_ends(freshness, deadline).await?)
    }

    /// Reads committed batches up to the last stable offset. Markers and aborted batches are
    /// returned as holes.
    pub async fn fetch(
        &self,
        params: PartitionFetchParams,
    ) -> Result<PartitionFetchResult, PartitionReadError> {
        Ok(self.inner.fetch(params).await?)
    }

    /// Returns the offset range if `offset` equals the high watermark. Fails unless a quorum still
    /// follows this replica.
    pub async fn ends_if_caught_up(
        &self,
        offset: u64,
        deadline: Instant,
    ) -> Result<Option<LogEnds>, PartitionReadError> {
        Ok(self.inner.ends_if_caught_up(offset, deadline).await?)
    }

    /// Waits until the high watermark exceeds `end` or this replica is no longer the leader.
    pub async fn wait_for_records(self, end: u64) {
        self.inner.wait_for_records(end).await;
    }

    /// Returns the maximum record timestamp, or `None` if there are no records.
    pub async fn latest_time(&self) -> Result<Option<i64>, PartitionReadError> {
        Ok(self.inner.latest_time().await?)
    }

    /// Returns the end offset of a leader epoch (KIP-320), or `None` if the epoch is newer than the
    /// current one.
    pub async fn end_of_epoch(
        &self,
        epoch: u64,
        deadline: Instant,
    ) -> Result<Option<EpochEnd>, PartitionReadError> {
        Ok(self.inner.end_of_epoch(epoch, deadline).await?)
    }
}

#[doc(hidden)]
impl Partition {
    #[deprecated(note = "renamed to `is_leader`")]
    pub fn leads_here(&self) -> bool {
        self.is_leader()
    }

    #[deprecated(note = "renamed to `log_ends`")]
    pub async fn tail(
        &self,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<LogEnds, PartitionReadError> {
        self.log_ends(freshness, deadline).await
    }

    #[deprecated(note = "renamed to `ends_if_caught_up`")]
    pub async fn has_nothing_at(
        &self,
        offset: u64,
        deadline: Instant,
    ) -> Result<Option<LogEnds>, PartitionReadError> {
        self.ends_if_caught_up(offset, deadline).await
    }

    #[deprecated(note = "renamed to `wait_for_records`")]
    pub async fn grows(self, end: u64) {
        self.wait_for_records(end).await;
    }
}
