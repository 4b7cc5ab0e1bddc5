//! A whole transaction in one request. The receiving node is the producer, under an id that a
//! coordinator leases to it.
//!
//! ```text
//!   begin with all participants ──► batches and offsets, concurrently ──► commit ──► markers ──► response
//! ```
//!
//! The request's key chooses the coordinator. A retry therefore finds the receipt of an attempt
//! that committed, or aborts an attempt that is still open.

use super::calls::{AbortTransaction, AppendInTransaction, CommitInTransaction};
use super::producer::REQUEST_TIMEOUT;
use super::{Transactions, unexpected};
use crate::groups::{CommitOffsets, TransactionOffsets};
use crate::replicas::{Append, Conditional, PartitionBatches};
use crate::routing::{Call, NotServed, Serve, Target};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use protocol::api::{AppendedBatch, TransactionReceipt};
use raft::GroupId;
use server_core::coordinator::transactions::{
    AbortCause, Action, BeginRequest, CommitRequest, IdempotencyKey, Lease, Reply,
};
use server_core::error::{Error, ErrorKind, WriteOutcome};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The maximum number of batches in one request.
const BATCHES_MAX: usize = 1000;
/// The maximum number of partitions that one request writes concurrently.
const PARTITIONS_IN_FLIGHT_MAX: usize = 64;
/// The timeout of the transaction, which bounds how long consumers wait if this node dies during
/// the request.
const TRANSACTION_TIMEOUT_MS: u32 = 15_000;
/// The delay before a write is repeated after the coordinator could not be asked.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// Records and offsets to commit atomically.
pub struct AtomicWrite<'a> {
    /// The records of each topic. They must not have an idempotent producer.
    pub appends: Vec<Append<'a>>,
    /// The offsets of a consumer group.
    pub offsets: Option<CommitOffsets>,
    /// The identity by which a retry of the request is recognized.
    pub key: Option<IdempotencyKey>,
}

/// Aborts a request's transaction if the request fails or is cancelled, so that consumers need not
/// wait for its timeout.
struct AbortOnDrop<'a> {
    transactions: &'a Arc<Transactions>,
    lease: Option<Lease>,
}

impl Drop for AbortOnDrop<'_> {
    fn drop(&mut self) {
        let Some(Lease { id, serial, .. }) = self.lease.take() else { return };
        let transactions = Arc::clone(self.transactions);
        self.transactions.tasks.spawn("abort transaction", async move {
            let call = AbortTransaction { id: id.clone(), serial, cause: AbortCause::Producer };
            if let Err(error) =
                transactions.call_coordinator(&id, call, Instant::now() + REQUEST_TIMEOUT).await
            {
                tracing::debug!(%error, "cannot abort the transaction of a failed request");
            }
        });
    }
}

impl Transactions {
    /// Appends records to several topics and commits offsets, all or nothing. On success the
    /// transaction is committed. Its records are also readable, unless a partition is unavailable
    /// or an earlier transaction is still open in it.
    pub async fn write(
        self: &Arc<Self>,
        write: AtomicWrite<'_>,
        deadline: Instant,
    ) -> Result<TransactionReceipt, Error> {
        let AtomicWrite { appends, offsets, key } = write;
        let partitions = seal(appends, offsets.is_some())?;
        let offsets =
            match offsets.map(|offsets| self.groups.request_offsets(offsets)).transpose()? {
                Some(offsets) => Some((
                    self.groups.coordinator_for(offsets.group.as_str(), deadline).await?,
                    offsets,
                )),
                None => None,
            };
        let targets =
            partitions.iter().map(|it| &it.target).chain(offsets.iter().map(|(target, _)| target));
        let participants = targets.map(|target| target.group).collect();
        let (target, reply) = self.begin(key, participants, deadline).await?;
        let lease = match reply {
            Reply::Leased(lease) => lease,
            reply @ (Reply::Done
            | Reply::Producer(_)
            | Reply::Serial(_)
            | Reply::Duplicate { .. }) => return duplicate_receipt(reply),
        };
        let mut guard = AbortOnDrop { transactions: self, lease: Some(lease.clone()) };
        let written = self.write_all(&lease, partitions, offsets, deadline).boxed();
        let batches = written.await.map_err(not_committed)?;
        let remembered = if key.is_some() { batches.clone() } else { Vec::new() };
        let commit = CommitRequest { lease, key, batches: remembered };
        // Use a single routed call for all attempts. It remembers an unanswered attempt, so it
        // never reports such a commit as not appended.
        let reply = Box::pin(self.router.route(&**self, &target, commit, deadline)).await?;
        guard.lease = None;
        // If the first response was lost and the id has been leased again, the retry finds this
        // attempt's own receipt.
        let is_own_receipt =
            matches!(&reply, Reply::Duplicate { batches: Some(found), .. } if *found == batches);
        if reply == Reply::Done || is_own_receipt {
            Ok(TransactionReceipt::new(false, Some(batches)))
        } else {
            duplicate_receipt(reply)
        }
    }

    /// Returns the receipt of an earlier attempt of a request that is no longer valid. If there is
    /// none, no attempt that has begun will commit.
    pub fn find_receipt(
        self: &Arc<Self>,
        key: IdempotencyKey,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Option<TransactionReceipt>, Error>> {
        Box::pin(async move {
            let (target, reply) = self.begin(Some(key), Vec::new(), deadline).await?;
            let Reply::Leased(Lease { id, serial, .. }) = reply else {
                return duplicate_receipt(reply).map(Some);
            };
            // Abort the empty transaction, so that the key is free for the corrected request.
            let abort = AbortTransaction { id, serial, cause: AbortCause::Producer };
            self.call(&target, abort, deadline).await.map(|()| None)
        })
    }

    /// Begins a request's transaction, and returns its coordinator with the reply.
    async fn begin(
        &self,
        key: Option<IdempotencyKey>,
        participants: Vec<GroupId>,
        deadline: Instant,
    ) -> Result<(Target, Reply), Error> {
        let attempt: u64 = rand::random();
        let name = key.map_or(attempt.into(), |key| key.key).to_string();
        let target = self.groups.coordinator_for(&name, deadline).await?;
        let number =
            self.router.image().coordinators().position(|(_, it)| it.group == target.group);
        let begin = BeginRequest {
            coordinator: number.unwrap_or(0),
            attempt,
            key,
            timeout_ms: TRANSACTION_TIMEOUT_MS,
            participants,
        };
        match self.call(&target, begin, deadline).await {
            Ok(reply) => Ok((target, reply)),
            // Do not report `not_committed`, because an earlier attempt with the key may have
            // committed.
            Err(error) if key.is_some() => Err(error),
            Err(error) => Err(not_committed(error)),
        }
    }

    async fn write_all(
        &self,
        lease: &Lease,
        partitions: Vec<PartitionBatches>,
        offsets: Option<(Target, TransactionOffsets)>,
        deadline: Instant,
    ) -> Result<Vec<AppendedBatch>, Error> {
        // A condition waits for other transactions that have written its key. All requests list
        // their partitions in the same order, so writing them one by one rules out a deadlock.
        let has_conditions = partitions.iter().any(|it| !it.conditions.is_empty());
        let in_flight = if has_conditions { 1 } else { PARTITIONS_IN_FLIGHT_MAX };
        let appends: Vec<_> = partitions
            .into_iter()
            .map(|it| self.append_batches(lease, it, deadline).boxed())
            .collect();
        let appended = stream::iter(appends).buffered(in_flight).try_concat();
        let committed = async {
            let Some((target, offsets)) = offsets else { return Ok(()) };
            let call =
                CommitInTransaction { id: lease.id.clone(), producer: lease.producer, offsets };
            self.call(&target, call, deadline).await
        };
        Ok(futures::try_join!(appended, committed)?.0)
    }

    /// Appends the batches of one partition in order.
    async fn append_batches(
        &self,
        lease: &Lease,
        partition: PartitionBatches,
        deadline: Instant,
    ) -> Result<Vec<AppendedBatch>, Error> {
        let PartitionBatches { topic, partition, target, batches, conditions } = partition;
        let mut appended = Vec::new();
        let mut sequence = 0;
        for batch in batches {
            let records = batch.record_count();
            let batch = batch
                .with_producer(lease.producer.id, lease.producer.epoch, sequence)
                .into_transactional();
            sequence += records.cast_signed();
            let call = AppendInTransaction { id: lease.id.clone(), batch, check: None };
            let produced = if conditions.is_empty() {
                self.call(&target, call, deadline).await?
            } else {
                let call = Conditional { call, conditions: conditions.clone() };
                Box::pin(self.call(&target, call, deadline)).await?
            };
            appended.push(AppendedBatch {
                topic: topic.to_string(),
                partition,
                offset: produced.base_offset,
                records,
            });
        }
        Ok(appended)
    }

    /// Sends a call that precedes the commit, and repeats it while an election leaves its result
    /// open.
    async fn call<C: Call>(
        &self,
        target: &Target,
        call: C,
        deadline: Instant,
    ) -> Result<C::Reply, Error>
    where
        Self: Serve<C>,
    {
        loop {
            let result = Box::pin(self.router.route(self, target, call.clone(), deadline)).await;
            let is_open = |error: &Error| {
                matches!(error.kind, ErrorKind::OutcomeUnknown | ErrorKind::ConcurrentTransactions)
            };
            if !result.as_ref().is_err_and(is_open) || Instant::now() + RETRY_BACKOFF >= deadline {
                return result;
            }
            sleep(RETRY_BACKOFF).await;
        }
    }
}

impl Serve<BeginRequest> for Transactions {
    async fn serve(
        &self,
        target: &Target,
        call: BeginRequest,
        deadline: Instant,
    ) -> Result<Reply, NotServed> {
        let leader = self.leader(target, deadline)?;
        let key = call.key;
        let reply = leader.execute(Action::BeginRequest(call)).await?;
        if let (Reply::Leased(Lease { id, serial, .. }), Some(key)) = (&reply, key) {
            let is_archived = Box::pin(leader.is_archived(key)).await;
            if is_archived != Ok(false) {
                // Ignore a failed abort. No request gets the lease, so the transaction then times
                // out.
                let (id, serial, cause) = (id.clone(), *serial, AbortCause::Producer);
                Box::pin(leader.execute(Action::Abort { id, serial, cause })).await.ok();
                return is_archived.map(|_| Reply::Duplicate { batches: None, ending: None });
            }
        }
        if let Reply::Duplicate { ending: Some(id), .. } = &reply {
            // The transaction is committed whether or not its markers arrive in time.
            leader.await_markers(id).await.ok();
        }
        Ok(reply)
    }
}

impl Serve<CommitRequest> for Transactions {
    async fn serve(
        &self,
        target: &Target,
        call: CommitRequest,
        deadline: Instant,
    ) -> Result<Reply, NotServed> {
        let leader = self.leader(target, deadline)?;
        let id = call.lease.id.clone();
        let reply = leader.execute(Action::CommitRequest(call)).await?;
        // The transaction is committed whether or not its markers arrive in time.
        leader.await_markers(&id).await.ok();
        Ok(reply)
    }
}

/// Finishes the batches of a request and checks their number.
fn seal(appends: Vec<Append<'_>>, has_offsets: bool) -> Result<Vec<PartitionBatches>, Error> {
    let mut partitions = Vec::new();
    for append in appends {
        partitions.extend(append.into_batches()?);
    }
    let count: usize = partitions.iter().map(|partition| partition.batches.len()).sum();
    if count > BATCHES_MAX {
        let message = format!(
            "the transaction needs {count} batches, at least one per partition; the limit is {BATCHES_MAX}"
        );
        return Err(Error::new(ErrorKind::BodyTooLarge, message));
    }
    if count == 0 && !has_offsets {
        return Err(Error::new(
            ErrorKind::InvalidRequest,
            "a transaction needs records or offsets",
        ));
    }
    Ok(partitions)
}

fn duplicate_receipt(reply: Reply) -> Result<TransactionReceipt, Error> {
    let Reply::Duplicate { batches, .. } = reply else { return Err(unexpected(&reply)) };
    Ok(TransactionReceipt::new(true, batches))
}

/// Converts an error from before the commit. The commit is never sent afterwards, so the outcome is
/// certain.
fn not_committed(error: Error) -> Error {
    use ErrorKind::{
        ConcurrentTransactions, InvalidTransactionState, OutOfOrderSequence, ProducerFenced,
        UnknownTransaction,
    };
    let is_about_lease = matches!(
        error.kind,
        ConcurrentTransactions
            | InvalidTransactionState
            | OutOfOrderSequence
            | ProducerFenced
            | UnknownTransaction
    );
    if is_about_lease || error.row().outcome == WriteOutcome::Unknown {
        return Error::new(
            ErrorKind::TransactionAborted,
            format!("the transaction was aborted: {error}"),
        );
    }
    error
}
