//! Reports the leader epochs and the compaction of a partition, by which a copy recognizes its
//! source, and its transactions.

use super::{READ_TIMEOUT, Replicas};
use crate::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use protocol::api::{CompactionMark, PartitionEnds, PartitionHistory, TransactionHistory};
use protocol::{PartitionId, TopicName};
use serde::{Deserialize, Serialize};
use server_core::compaction::Goal;
use server_core::error::Error;
use server_core::partition::{Freshness, StableEnds};
use server_core::tasks::boxed;
use server_core::transaction::TransactionalId;
use tokio::time::Instant;

/// Requests a partition's leader epochs and offsets from its leader.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetHistory;

declare_call!(GetHistory => PartitionHistory, 8, Safe);

/// Requests a partition's leader epochs, offsets and transactions from its leader.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetTransactionHistory {
    lists_open: bool,
}

/// The history of a partition with its transactions.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct HistoryWithTransactions {
    pub history: PartitionHistory,
    pub transactions: TransactionHistory,
    /// The ids of the open transactions, if they were requested.
    pub open: Vec<TransactionalId>,
}

declare_call!(GetTransactionHistory => HistoryWithTransactions, 123, Safe);

plain_messages!(GetHistory, PartitionHistory, GetTransactionHistory, HistoryWithTransactions);

impl Replicas {
    /// Returns the history of a partition with its transactions.
    #[boxed]
    pub async fn transaction_history(
        &self,
        topic: &TopicName,
        partition: PartitionId,
        lists_open: bool,
    ) -> Result<HistoryWithTransactions, Error> {
        let target = self.router.partition(topic, partition)?;
        let call = GetTransactionHistory { lists_open };
        self.router.route(self, &target, call, Instant::now() + READ_TIMEOUT).await
    }
}

impl Serve<GetHistory> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        _: GetHistory,
        deadline: Instant,
    ) -> Result<PartitionHistory, NotServed> {
        let (partition, topic) = self.partition(target)?;
        let to_error = |error| self.router.read_error(target, error);
        let StableEnds { ends, last_stable_offset } =
            partition.stable_ends(Freshness::Linearizable, deadline).await.map_err(to_error)?;
        let epochs = partition.epoch_starts(ends.high_watermark).await.map_err(to_error)?;
        let state = self.replicated(target.group).ok_or_else(NotServed::no_leader)?;
        let decided = state.compactions.snapshot().goal();
        // A topic that is no longer compacted makes no further progress towards its goal.
        let is_compacted = topic.settings.cleaning().is_some();
        let applied = if is_compacted { state.compactions.reached() } else { decided };
        Ok(PartitionHistory {
            topic_id: topic.id,
            ends: PartitionEnds {
                log_start_offset: ends.log_start,
                high_watermark: ends.high_watermark,
                leader_epoch: ends.leader_epoch,
            },
            last_stable_offset,
            epochs,
            compaction_decided: to_mark(decided),
            compaction_applied: to_mark(applied),
        })
    }
}

impl Serve<GetTransactionHistory> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        call: GetTransactionHistory,
        deadline: Instant,
    ) -> Result<HistoryWithTransactions, NotServed> {
        let history = self.serve(target, GetHistory, deadline).await?;
        let state = self.replicated(target.group).ok_or_else(NotServed::no_leader)?;
        let mut transactions = state.transaction_history(history.ends.high_watermark);
        transactions.unmarked_below =
            transactions.unmarked_below.max(history.compaction_decided.compacted_below);
        let open = if call.lists_open { state.transactions.open() } else { Vec::new() };
        let open = open.into_iter().map(|open| open.id).collect();
        Ok(HistoryWithTransactions { history, transactions, open })
    }
}

fn to_mark(goal: Goal) -> CompactionMark {
    CompactionMark {
        compacted_below: goal.upto.get(),
        tombstones_removed_below: goal.tombstones_below.get(),
    }
}
