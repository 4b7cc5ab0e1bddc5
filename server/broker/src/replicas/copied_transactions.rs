//! Reads committed transactions with their markers, appends them to a copy, and ends those that a
//! copy leaves unfinished.
//!
//! A copy that lacks the rest of a transaction hides its records. They are aborted when the topic
//! stops being a copy: by the promotion, by the first write of another client, or else by a sweep.

use super::copy::CopyBatches;
use super::{Fetch, FetchBatches, READ_TIMEOUT, Replicas};
use crate::routing::{
    Call, Lateness, Message, NotServed, RetrySafety, Serve, Target, declare_call, plain_messages,
};
use bytes::Bytes;
use futures::{StreamExt, stream};
use protocol::api::Isolation;
use protocol::batch::RecordBatch;
use protocol::{PartitionId, TopicName};
use raft::{NotAppended, Offset, Outcome};
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use server_core::fan_out::FanOut;
use server_core::metadata::Origin;
use server_core::partition::{Freshness, LogEnds, Partition, PartitionRead, ReadView};
use server_core::tasks::boxed;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// The interval at which a node looks for unfinished transactions in topics that are no longer
/// copies.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
/// The maximum number of partitions in which one promotion or sweep aborts transactions
/// concurrently.
const ABORTS_IN_FLIGHT_MAX: usize = 16;

/// Reads committed batches together with their commit markers.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ReadWithMarkers(FetchBatches);

/// Reads like [`ReadWithMarkers`], but up to the high watermark, with open transactions and abort
/// markers.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ReadUndecided(FetchBatches);

/// Appends batches like [`CopyBatches`], but keeps their transactions.
#[derive(Debug, Clone)]
pub struct CopyTransactions(pub CopyBatches);

/// Ends the unfinished transactions of a copy.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum EndCopied {
    /// Commits the transactions that began below this offset.
    CommitBelow(u64),
    /// Aborts the transactions, after which the copy cannot continue.
    Abort,
}

plain_messages!(ReadWithMarkers, ReadUndecided, EndCopied);
declare_call!(ReadUndecided => PartitionRead, 116, Safe);

declare_call!(ReadWithMarkers => PartitionRead, 120, Safe);

impl Call for CopyTransactions {
    type Reply = LogEnds;
    const KIND: u8 = 121;

    /// A late attempt is harmless, because the batches specify their offsets.
    fn lateness(&self) -> Lateness<Self::Reply> {
        Lateness::Harmless
    }

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Idempotent
    }
}

declare_call!(EndCopied => (), 122, Idempotent);

impl Message for CopyTransactions {
    type Control = ();

    fn into_parts(self) -> ((), Vec<RecordBatch>) {
        self.0.into_parts()
    }

    fn from_parts((): (), batches: Bytes) -> io::Result<Self> {
        CopyBatches::from_parts((), batches).map(Self)
    }
}

impl Replicas {
    /// Reads committed batches with their commit markers, without waiting for any. An uncommitted
    /// read also has the open transactions and the abort markers, but no aborted records.
    #[boxed]
    pub async fn read_with_markers(
        &self,
        fetch: Fetch,
        isolation: Isolation,
    ) -> Result<PartitionRead, Error> {
        let Fetch { topic, partition, from, bytes_max, freshness, .. } = fetch;
        let target = self.router.partition(&topic, partition)?;
        let transfer_time = self.router.image().topic(&topic)?.settings.transfer_time();
        let bytes_max = bytes_max.clamp(1, super::FETCH_BYTES_MAX).try_into().unwrap_or(u64::MAX);
        let call = FetchBatches { from, bytes_max, bytes_min: 1, wait: Duration::ZERO, freshness };
        let _permit = self.admission.fetch()?;
        let deadline = Instant::now() + READ_TIMEOUT + transfer_time;
        if isolation == Isolation::Uncommitted {
            let send = |call| self.router.route(self, &target, ReadUndecided(call), deadline);
            return Box::pin(self.read_within_memory(&target, call, deadline, send)).await;
        }
        let send = |call| self.router.route(self, &target, ReadWithMarkers(call), deadline);
        self.read_within_memory(&target, call, deadline, send).await
    }

    /// Appends batches and markers of another log at their original offsets, for the session
    /// that claimed the topic.
    #[boxed]
    pub async fn copy_transactions(
        &self,
        session: Uuid,
        topic: &TopicName,
        partition: PartitionId,
        batches: Vec<RecordBatch>,
        deadline: Instant,
    ) -> Result<LogEnds, Error> {
        let target = self.claimed_partition(session, topic, partition)?;
        self.copy_to(&target, batches, CopyTransactions, deadline).await
    }

    /// Ends the unfinished transactions of a copy, for the session that claimed the topic.
    #[boxed]
    pub async fn end_copied(
        &self,
        session: Uuid,
        topic: &TopicName,
        partition: PartitionId,
        end: EndCopied,
        deadline: Instant,
    ) -> Result<(), Error> {
        let target = self.claimed_partition(session, topic, partition)?;
        self.router.route(self, &target, end, deadline).await
    }

    /// Aborts the unfinished transactions of topics that were just promoted. The sweep covers the
    /// partitions that fail.
    #[boxed]
    pub async fn abort_promoted(&self, topics: &[TopicName], deadline: Instant) {
        let held = self.held_back(Some(topics)).await;
        let targets = held.into_iter().filter(|it| it.is_unfinished_copy).filter_map(|held| {
            self.router
                .partition(&TopicName::new(&held.topic).ok()?, PartitionId(held.partition))
                .ok()
        });
        self.abort_all(targets.collect(), deadline).await;
    }

    /// Aborts the unfinished transactions of topics that are no longer copies, for the lifetime of
    /// the broker.
    pub(crate) async fn sweep_copies(self: Arc<Self>) {
        loop {
            sleep(SWEEP_INTERVAL).await;
            let image = self.router.image();
            let ended = image.origins().iter().filter(|(_, origin)| !origin.is_guarded());
            let topics = ended.filter_map(|(id, _)| image.topic_of(id));
            let placements = topics.flat_map(|(_, topic)| topic.partitions.iter());
            let unfinished = placements.filter(|placement| {
                let replica = self.local_replica(placement.group);
                replica.is_some_and(|it| it.is_leader() && it.has_unfinished_copy())
            });
            let targets = unfinished.map(|it| Target::from_placement(image.name_of(it.group), it));
            let targets = targets.collect();
            self.abort_all(targets, Instant::now() + READ_TIMEOUT).await;
        }
    }

    async fn abort_all(&self, targets: Vec<Target>, deadline: Instant) {
        let aborts = stream::iter(targets).map(|target| async move {
            let abort = self.router.route(self, &target, EndCopied::Abort, deadline);
            if let Err(error) = Box::pin(abort).await {
                tracing::debug!(partition = target.name, %error, "cannot abort copied transactions");
            }
        });
        aborts.in_any_order(ABORTS_IN_FLIGHT_MAX).collect::<()>().await;
    }

    /// Aborts the unfinished copied transactions of a partition that this node leads.
    pub(super) async fn abort_copied(
        &self,
        target: &Target,
        partition: &Partition,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        loop {
            let ends = partition.log_ends(Freshness::Linearizable, deadline).await;
            let end = ends.map_err(|error| self.router.read_error(target, error))?.high_watermark;
            let markers = partition.copy_abort_markers(self.now_ms());
            if markers.is_empty() {
                return Ok(());
            }
            let transactions = markers.len();
            let outcome = partition.append_copied(markers, Offset::new(end), deadline).await;
            if matches!(outcome, Outcome::NotAppended(NotAppended::Conflict { .. })) {
                continue;
            }
            match self.router.check_appended(target, outcome) {
                // Report a retriable error, because the write that waits for the abort has not been
                // appended, whatever became of the markers.
                Err(NotServed::Failed(error)) => {
                    return Err(Error::new(ErrorKind::NotReady, error.message).into());
                }
                appended => appended?,
            };
            tracing::info!(
                partition = target.name,
                transactions,
                "aborted transactions that were copied only in part"
            );
        }
    }
}

impl Serve<ReadWithMarkers> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        ReadWithMarkers(fetch): ReadWithMarkers,
        deadline: Instant,
    ) -> Result<PartitionRead, NotServed> {
        self.read_log(target, fetch, ReadView::COPIED, deadline).await
    }
}

impl Serve<ReadUndecided> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        ReadUndecided(fetch): ReadUndecided,
        deadline: Instant,
    ) -> Result<PartitionRead, NotServed> {
        let mut read = self.read_log(target, fetch, ReadView::UNDECIDED, deadline).await?;
        let (partition, _) = self.partition(target)?;
        let hidden = partition.hide_aborted(&mut read.fetched.batches).await;
        hidden.map_err(|error| self.router.read_error(target, error))?;
        Ok(read)
    }
}

impl Serve<CopyTransactions> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        CopyTransactions(call): CopyTransactions,
        deadline: Instant,
    ) -> Result<LogEnds, NotServed> {
        // Refuse until this node's metadata has the claim, because its sweep would otherwise abort
        // the copied transactions.
        let (_, topic) = self.partition(target)?;
        if !self.router.image().origins().get(topic.id).is_some_and(Origin::is_guarded) {
            let message = format!("the leader of {} does not know of a claim", target.name);
            return Err(Error::new(ErrorKind::NotReady, message).into());
        }
        self.append_copy(target, call, true, deadline).await
    }
}

impl Serve<EndCopied> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        call: EndCopied,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        let (partition, _) = self.partition(target)?;
        match call {
            EndCopied::Abort => self.abort_copied(target, &partition, deadline).await,
            EndCopied::CommitBelow(offset) => {
                let ends = partition.log_ends(Freshness::Linearizable, deadline).await;
                let ends = ends.map_err(|error| self.router.read_error(target, error))?;
                let outcome =
                    partition.commit_copied(offset.min(ends.high_watermark), deadline).await;
                self.router.check_appended(target, outcome).map(drop)
            }
        }
    }
}
