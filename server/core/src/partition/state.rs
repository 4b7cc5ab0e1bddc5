//! The state that a replica's state machine shares with the request paths.

use super::counts::RecordCounts;
use super::losses::AcceptedLosses;
use super::transactions::PartitionTransactions;
use crate::compaction::{Compactions, Goal, Progress};
use crate::memory::ReadMemory;
use crate::producers::ProducerStateManager;
use crate::queue::PartitionQueues;
use crate::record_keys::KeyState;
use crate::tier::ReplicaTier;
use parking_lot::{Mutex, MutexGuard};
use protocol::api::TransactionHistory;
use raft::Offset;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use thread_safe::ThreadSafe;
use tokio::sync::{RwLock, watch};

/// Everything that a replica derives from its committed entries.
#[derive(Default, ThreadSafe)]
pub struct PartitionState {
    pub producers: Arc<ProducerStateManager>,
    pub compactions: CompactionDecisions,
    pub transactions: Arc<PartitionTransactions>,
    /// The progress of the queues that read the partition.
    pub queues: Arc<PartitionQueues>,
    /// The records that are kept in a bucket.
    pub tier: ReplicaTier,
    pub losses: Mutex<AcceptedLosses>,
    /// The numbers of records that committed reads return. They are a local cache.
    pub counts: RecordCounts,
    pub keys: KeyState,
    /// Held exclusively while a compaction goal is proposed, and shared by comparisons, which need
    /// all replicas at one goal.
    pub goal_lock: RwLock<()>,
    /// The number of repairs of the log, each of which voids the running compaction pass. It is
    /// locked during a repair, and while a pass stores its progress.
    pub repairs: tokio::sync::Mutex<u64>,
    /// The offset below which the last pass has left no record.
    pub first_kept: Mutex<Offset>,
    /// The memory that the reads of all partitions of the node share.
    pub read_memory: Arc<ReadMemory>,
    /// Whether a streamed read has failed, so that the next read must be loaded whole.
    pub has_failed_stream: AtomicBool,
}

impl PartitionState {
    /// Creates a state that is empty apart from `transactions`.
    pub fn new(transactions: Arc<PartitionTransactions>) -> Self {
        Self { transactions, ..Self::default() }
    }

    /// Records how far this replica has compacted its files.
    pub fn set_compaction_progress(&self, progress: Progress) {
        self.counts.set_compaction_reached(progress.reached);
        self.compactions.progress.send_replace(progress);
    }

    /// Returns whether the replica has missed commands, and waits for the leader's state.
    pub fn awaits_adoption(&self) -> bool {
        self.losses.lock().awaits_adoption
    }

    pub(super) fn discarded(&self) -> Vec<Range<u64>> {
        let in_log = self.losses.lock().discarded.clone();
        crate::loss::merged(in_log.into_iter().chain(self.tier.snapshot().discarded.clone()))
    }

    /// Returns what a copy needs to know about the transactions. `high_watermark` must be that of
    /// the leader.
    pub fn transaction_history(&self, high_watermark: u64) -> TransactionHistory {
        let mut history = self.transactions.history(high_watermark);
        // Discarded offsets may have had the commit marker of any earlier batch.
        let discarded_below = self.discarded().last().map_or(0, |last| last.end);
        history.unmarked_below = history.unmarked_below.max(discarded_below);
        history
    }
}

/// A partition's compaction decisions as of the last applied entry. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub struct CompactionDecisions {
    compactions: Arc<Mutex<Compactions>>,
    /// How far this replica has carried them out, which is not replicated.
    progress: watch::Sender<Progress>,
}

impl CompactionDecisions {
    /// Returns a snapshot of the current decisions.
    pub fn snapshot(&self) -> Compactions {
        self.lock().clone()
    }

    /// Returns the last goal that this replica has reached.
    pub fn reached(&self) -> Goal {
        self.progress().reached
    }

    /// Returns how far this replica has compacted its files.
    pub fn progress(&self) -> Progress {
        *self.progress.borrow()
    }

    /// Subscribes to changes of [`Self::progress`].
    pub fn watch_progress(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Compactions> {
        self.compactions.lock()
    }
}
