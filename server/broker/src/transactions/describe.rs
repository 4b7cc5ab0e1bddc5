//! What operators see of transactions, and how they abort one.

use super::Transactions;
use super::calls::{
    AbortTransaction, DescribeTransaction, Description, ListTransactions, TransactionFilter,
};
use super::coordinator::Leader;
use super::producer::REQUEST_TIMEOUT;
use crate::replicas::READ_TIMEOUT;
use crate::routing::{NotServed, Serve, Target};
use futures::future::try_join_all;
use protocol::api::{
    TransactionPage, TransactionPartition, TransactionState, TransactionSummary, TransactionView,
};
use protocol::{PartitionId, TopicName};
use server_core::coordinator::transactions::{AbortCause, Action, Ending, Producer};
use server_core::error::{Error, ErrorKind};
use server_core::tasks::boxed;
use server_core::transaction::TransactionalId;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The maximum number of ids in one page of a listing.
pub const LISTED_TRANSACTIONS_MAX: usize = 1000;

/// The transactions of the coordinators and partitions that a node leads.
#[derive(Debug, Clone)]
pub struct TransactionStats {
    /// The number of transactional ids.
    pub ids: usize,
    /// The number of transactions that are open or whose markers are being written.
    pub active: usize,
    /// The number of commits since the node started.
    pub committed: u64,
    /// The number of aborts that producers requested.
    pub aborted_by_producer: u64,
    /// The number of transactions that timed out.
    pub aborted_by_timeout: u64,
    /// The number of aborts that operators requested.
    pub aborted_by_operator: u64,
    /// The number of transactions that were aborted because another producer took over.
    pub aborted_by_fencing: u64,
    /// The partitions in which an open transaction holds consumers back.
    pub blocked: Vec<BlockedPartition>,
}

/// A partition whose last stable offset is below its high watermark.
#[derive(Debug, Clone)]
pub struct BlockedPartition {
    /// The topic of the partition.
    pub topic: TopicName,
    /// The partition number.
    pub partition: PartitionId,
    /// The age of the partition's oldest open transaction.
    pub age: Duration,
    /// The number of offsets that committed reads cannot reach.
    pub offsets: u64,
}

/// Counts the transactions whose markers this node has sent. One that spans a failover counts on
/// both leaders.
#[derive(Default)]
pub(super) struct EndCounters {
    committed: AtomicU64,
    by_producer: AtomicU64,
    by_timeout: AtomicU64,
    by_operator: AtomicU64,
    by_fencing: AtomicU64,
}

impl EndCounters {
    pub(super) fn record(&self, ending: Ending) {
        let counter = match ending {
            Ending::Committed => &self.committed,
            Ending::Aborted(AbortCause::Producer) => &self.by_producer,
            Ending::Aborted(AbortCause::Timeout) => &self.by_timeout,
            Ending::Aborted(AbortCause::Operator) => &self.by_operator,
            Ending::Aborted(AbortCause::Fencing) => &self.by_fencing,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

impl Transactions {
    /// Describes a transactional id.
    #[boxed]
    pub async fn describe(&self, id: &TransactionalId) -> Result<TransactionView, Error> {
        let call = DescribeTransaction { id: id.clone() };
        self.call_coordinator(id, call, Instant::now() + READ_TIMEOUT).await.map(to_view)
    }

    /// Describes a transactional id that this node coordinates.
    #[boxed]
    pub async fn describe_local(&self, id: &TransactionalId) -> Result<TransactionView, NotServed> {
        let deadline = Instant::now() + READ_TIMEOUT;
        let target = self.coordinator_of(id, deadline).await?;
        self.serve(&target, DescribeTransaction { id: id.clone() }, deadline).await.map(to_view)
    }

    /// Lists one page of the cluster's transactional ids.
    #[boxed]
    pub async fn list(&self, filter: TransactionFilter) -> Result<TransactionPage, Error> {
        self.cluster.check_caught_up()?;
        let image = self.router.image();
        let deadline = Instant::now() + READ_TIMEOUT;
        let limit = filter.limit.clamp(1, LISTED_TRANSACTIONS_MAX);
        // One more than the limit shows whether another page follows.
        let call = ListTransactions(TransactionFilter { limit: limit + 1, ..filter });
        let queries = image.coordinators().map(|(name, placement)| {
            let target = Target::from_placement(name, placement);
            let call = call.clone();
            async move { Box::pin(self.router.route(self, &target, call, deadline)).await }
        });
        let mut transactions = try_join_all(queries.collect::<Vec<_>>()).await?.concat();
        transactions.sort_unstable_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
        let has_more = transactions.len() > limit;
        transactions.truncate(limit);
        let next =
            transactions.last().filter(|_| has_more).map(|last| last.transactional_id.clone());
        Ok(TransactionPage { transactions, next })
    }

    /// Lists all ids of the coordinators that this node leads.
    #[boxed]
    pub async fn list_local(&self) -> Result<Vec<TransactionSummary>, NotServed> {
        let deadline = Instant::now() + READ_TIMEOUT;
        let all = TransactionFilter {
            states: Vec::new(),
            prefix: String::new(),
            age_min_ms: None,
            after: None,
            limit: usize::MAX,
        };
        let led = self.led_coordinators();
        let queries = led.iter().map(|coordinator| {
            let target = self.target(coordinator.group.id());
            let call = ListTransactions(all.clone());
            async move { self.serve(&target, call, deadline).await }
        });
        Ok(try_join_all(queries.collect::<Vec<_>>()).await?.concat())
    }

    /// Aborts the open transaction of an id, fences its epoch, and returns the id's new state.
    #[boxed]
    pub async fn abort(
        &self,
        id: &TransactionalId,
        started_at_ms: Option<i64>,
    ) -> Result<TransactionView, Error> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let call = DescribeTransaction { id: id.clone() };
        let (summary, _, _, serial) = self.call_coordinator(id, call, deadline).await?;
        let Some(serial) = serial else {
            let message = format!("{id} has no open transaction: its state is {}", summary.state);
            return Err(Error::new(ErrorKind::InvalidTransactionState, message));
        };
        if started_at_ms.is_some_and(|seen| Some(seen) != summary.started_at_ms) {
            let message = format!(
                "nothing was aborted: that transaction of {id} has ended, and another is open"
            );
            return Err(Error::new(ErrorKind::InvalidTransactionState, message));
        }
        let call = AbortTransaction { id: id.clone(), serial, cause: AbortCause::Operator };
        self.call_coordinator(id, call, deadline).await?;
        tracing::info!(transactional_id = %id, "an operator aborted a transaction");
        self.describe(id).await
    }

    /// Returns the statistics of the coordinators and partitions that this node leads.
    pub fn stats(&self) -> TransactionStats {
        let mut ids = 0;
        let mut active = 0;
        for coordinator in self.led_coordinators() {
            let counts = coordinator
                .state
                .with(server_core::coordinator::transactions::Transactions::counts);
            (ids, active) = (ids + counts.0, active + counts.1);
        }
        let image = self.router.image();
        let now_ms = self.cluster.liveness().now_ms();
        let blocked = self.replicas.open_transactions().into_iter().filter_map(|unstable| {
            let (topic, partition, _, _) =
                image.group(unstable.group).filter(|_| unstable.unstable_offsets > 0)?;
            let oldest_ms = unstable.open.iter().map(|open| open.opened_at_ms).min()?;
            let age = Duration::from_millis(age_ms(oldest_ms, now_ms));
            Some(BlockedPartition {
                topic: topic.clone(),
                partition,
                age,
                offsets: unstable.unstable_offsets,
            })
        });
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        TransactionStats {
            ids,
            active,
            committed: count(&self.counters.committed),
            aborted_by_producer: count(&self.counters.by_producer),
            aborted_by_timeout: count(&self.counters.by_timeout),
            aborted_by_operator: count(&self.counters.by_operator),
            aborted_by_fencing: count(&self.counters.by_fencing),
            blocked: blocked.collect(),
        }
    }
}

impl Leader<'_> {
    fn summary(
        &self,
        id: &TransactionalId,
        producer: &Producer,
        now_ms: i64,
    ) -> TransactionSummary {
        let finished = self.leadership().finished.get(id).copied();
        // Treat the transaction as complete after its last marker, because the replicated state
        // records that slightly later.
        let active = producer.active.as_ref().filter(|active| Some(active.key.serial) != finished);
        let state = match producer.state() {
            TransactionState::Committing if active.is_none() => TransactionState::Committed,
            TransactionState::Aborting if active.is_none() => TransactionState::Aborted,
            state @ (TransactionState::Empty
            | TransactionState::Open
            | TransactionState::Committing
            | TransactionState::Aborting
            | TransactionState::Committed
            | TransactionState::Aborted) => state,
        };
        let started_at_ms = active.map(|active| active.started_at_ms);
        TransactionSummary {
            transactional_id: id.to_string(),
            state,
            producer_id: producer.current.id.to_string(),
            producer_epoch: producer.current.epoch,
            timeout_ms: producer.timeout_ms,
            started_at_ms,
            age_ms: started_at_ms.map(|started| age_ms(started, now_ms)),
            updated_at_ms: producer.updated_at_ms,
            coordinator: self.transactions.router.id().0,
        }
    }
}

impl Serve<DescribeTransaction> for Transactions {
    async fn serve(
        &self,
        target: &Target,
        call: DescribeTransaction,
        deadline: Instant,
    ) -> Result<Description, NotServed> {
        let leader = self.leader(target, deadline)?;
        leader.confirm().await?;
        let producer = leader.coordinator.state.with(|state| state.get(&call.id).cloned())?;
        let summary = leader.summary(&call.id, &producer, self.cluster.liveness().now_ms());
        let image = self.router.image();
        let active = producer.active.iter().filter(|_| summary.state.is_active());
        let participants: Vec<_> =
            active.flat_map(|active| &active.participants).copied().collect();
        let mut partitions: Vec<_> = participants
            .iter()
            .filter_map(|group| image.group(*group))
            .map(|(topic, partition, _, _)| TransactionPartition {
                topic: topic.to_string(),
                partition: partition.0,
            })
            .collect();
        partitions.sort_unstable_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        let has_offsets = participants.iter().any(|group| image.is_coordinator(*group));
        Ok((summary, partitions, has_offsets, producer.open().map(|open| open.key.serial)))
    }
}

impl Serve<ListTransactions> for Transactions {
    async fn serve(
        &self,
        target: &Target,
        ListTransactions(filter): ListTransactions,
        deadline: Instant,
    ) -> Result<Vec<TransactionSummary>, NotServed> {
        let leader = self.leader(target, deadline)?;
        leader.confirm().await?;
        let TransactionFilter { states, prefix, age_min_ms, after, limit } = filter;
        let start = match after.as_deref() {
            Some(after) if after >= prefix.as_str() => Bound::Excluded(after),
            Some(_) | None => Bound::Included(prefix.as_str()),
        };
        let now_ms = self.cluster.liveness().now_ms();
        Ok(leader.coordinator.state.with(|state| {
            let ids = state.iter_from(start).take_while(|(id, _)| id.as_str().starts_with(&prefix));
            ids.map(|(id, producer)| leader.summary(id, producer, now_ms))
                .filter(|summary| {
                    (states.is_empty() || states.contains(&summary.state))
                        && summary.age_ms >= age_min_ms
                })
                .take(limit)
                .collect()
        }))
    }
}

impl Serve<AbortTransaction> for Transactions {
    async fn serve(
        &self,
        target: &Target,
        call: AbortTransaction,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        let AbortTransaction { id, serial, cause } = call;
        let leader = self.leader(target, deadline)?;
        leader.execute(Action::Abort { id: id.clone(), serial, cause }).await?;
        // The transaction is aborted whether or not its markers arrive in time.
        leader.await_markers(&id).await.ok();
        Ok(())
    }
}

fn to_view((summary, partitions, has_offsets, _): Description) -> TransactionView {
    TransactionView { summary, partitions, has_offsets }
}

fn age_ms(since_ms: i64, now_ms: i64) -> u64 {
    u64::try_from(now_ms.saturating_sub(since_ms)).unwrap_or(0)
}
