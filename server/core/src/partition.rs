//! A partition: the produce and fetch interface on top of a Raft group.
//!
//! ```text
//!   append               ── appends batches, deduplicating those of idempotent producers
//!   transactional_append ── appends the batches and markers of transactions
//!   counts               ── counts the records in a range of offsets
//!   copied               ── the transactions that a mirror or a restore has copied only in part
//!   copied_append        ── ends them
//!   damaged              ── reads for a damaged leader, and settles a discard
//!   stand_ins, losses    ── the entries that replace lost ones, and the state that follows
//!   digest               ── summarizes the committed records, to compare replicas
//!   follower             ── reads from a follower, under a lease from its leader
//!   isolation            ── hides markers and aborted batches from readers
//!   key_indexing         ── keeps the index of keys up to date
//!   key_reads, key_check ── read the records of a key, and check conditions on it
//!   lookup               ── looks up epoch end offsets, the maximum timestamp, and whether records
//!                           are available
//!   plan                 ── finds the size of a read, and loads it within its reserved memory
//!   read                 ── waits for batches, and reads them
//!   streamed             ── reads a backlog in pieces while its response is sent
//!   remote_reads         ── reads the records that were evicted to the tier
//!   tiering              ── builds the objects of the tier, and checks them
//!   machine, state       ── the replicated state other than records, and its checkpoints
//!   transactions, aborts ── the open transactions, and the index of aborted ones
//! ```
//!
//! Invariants: no record at or above the high watermark is ever returned. Only a replica in the
//! `Leading` role serves requests, so the high watermark that it reports covers every acknowledged
//! record. The exception is a read under a follower's lease, which may be stale. A replica that
//! lacks records fails their reads and counts, and never reports them as removed.

mod aborts;
mod append;
mod copied;
mod copied_append;
mod counts;
mod damaged;
mod digest;
mod follower;
mod isolation;
mod key_check;
mod key_indexing;
mod key_reads;
mod lookup;
mod losses;
mod machine;
mod plan;
mod read;
mod record_time;
mod remote_reads;
#[cfg(test)]
mod repair_tests;
pub mod stand_ins;
mod state;
mod streamed;
mod tiering;
mod transactional_append;
mod transactions;

pub use crate::transaction::AbortedTransaction;
pub use append::{BatchAppend, Receipt, Started, Submitter};
pub use copied::{COPIED_ABORT_SEQUENCE, COPIED_SEQUENCE};
pub use digest::{Contents, Digest, DigestError};
pub use follower::{FollowerLease, FollowerState};
pub use isolation::ReadView;
pub use isolation::{PartitionRead, StableEnds};
pub use key_check::{KeyCheck, KeyRefusal};
pub use key_indexing::{KeyError, PartitionKeys};
pub use key_reads::{KeyPage, KeyQuery};
pub use lookup::EpochEnd;
pub use lookup::epoch_starts;
pub use machine::encode_queue_command;
pub use machine::{Command, PartitionMachine};
pub use plan::{Load, LoadedRead, PlannedRead};
pub use state::{CompactionDecisions, PartitionState};
pub use streamed::{StreamError, StreamedRead};
pub use tiering::{Loss, Unconfirmed};
pub use transactional_append::Enlistment;
pub use transactions::{OPEN_TRANSACTIONS_MAX, OpenTransaction, PartitionTransactions};

use crate::memory::{attach, decompression};
use crate::stages::{self, Stage};
use crate::tasks::blocking;
use crate::tier::TierReadError;

use protocol::api::Isolation;
use protocol::batch::RecordBatch;
use raft::{
    FlushPolicy, Group, GroupHealth, MissingRecords, NodeId, Offset, Outcome, ReadRefused, Role,
    Term, Watermark,
};
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use storage::planted;
use thread_safe::ThreadSafe;
use tokio::time::Instant;

/// The bytes that a lookup by time reads at once to pass markers and aborted records.
const LOOKUP_PAGE_BYTES: usize = 256 * 1024;

/// The start position of a fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FetchFrom {
    /// At this offset.
    Offset(u64),
    /// At the log start offset.
    Earliest,
    /// At the end of the readable log, so that only new records are returned.
    Latest,
    /// This many records before the end of the readable log.
    Last(u64),
    /// At the first record with this timestamp (ms) or a later one.
    Timestamp(i64),
}

/// The consistency level of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Freshness {
    /// Reads the records that the leader knows to be committed, and never an uncommitted record. An
    /// isolated leader keeps serving reads until its lease expires, even if a new leader has been
    /// elected. The read can therefore miss records acknowledged during the last five sixths of
    /// `election-min-ms`.
    #[default]
    Leader,
    /// Reads every record that was acknowledged before the request began (ReadIndex).
    Linearizable,
}

/// The offset range of a partition, with its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnds {
    /// The first offset that can be read.
    pub log_start: u64,
    /// The offset after the last committed record.
    pub high_watermark: u64,
    /// The node that leads the partition.
    pub leader: NodeId,
    /// The leader epoch, which is the leader's Raft term.
    pub leader_epoch: u64,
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
    /// The tier has failed. The replica is intact, and another attempt may succeed.
    Tier(TierReadError),
    /// The leader lacks the requested records, and no replica that has them can take over.
    Missing(MissingRecords),
    /// Other readers are using the memory, and the turn of this read has not come in time.
    NoMemory,
}

impl From<ReadRefused> for PartitionReadError {
    fn from(error: ReadRefused) -> Self {
        match error {
            ReadRefused::NotLeader { leader } => Self::NotLeader { leader },
            ReadRefused::TimedOut => Self::TimedOut,
            ReadRefused::Broken(reason) => Self::Broken(reason),
        }
    }
}

impl From<io::Error> for PartitionReadError {
    fn from(error: io::Error) -> Self {
        match storage::fault::of_storage(&error) {
            Some(fault) if !fault.is_transient() => Self::Damaged(error.to_string()),
            Some(_) | None => Self::Broken(error.to_string()),
        }
    }
}

/// The parameters of a fetch from one partition.
#[derive(Debug, Clone, Copy)]
pub struct PartitionFetchParams {
    /// The start position of the fetch.
    pub from: FetchFrom,
    /// The size at which no more batches are added. The first batch is returned even if it is
    /// larger.
    pub bytes_max: usize,
    /// The minimum number of bytes to wait for.
    pub bytes_min: usize,
    /// The time at which to stop waiting for `bytes_min`.
    pub wait_until: Instant,
    /// Whether the leader is confirmed before the read.
    pub freshness: Freshness,
    /// The deadline for confirming leadership, if that is required.
    pub deadline: Instant,
    /// Whether an offset below the log start offset is moved up to it instead of being rejected. In
    /// a topic that is only compacted, a fetch of a removed offset returns the next available
    /// record.
    pub skips_removed: bool,
}

/// The result of a fetch.
#[derive(Debug, Clone)]
pub struct PartitionFetchResult {
    /// The resolved start offset.
    pub from: u64,
    /// Whole batches; the first may begin before `from`.
    pub batches: Vec<RecordBatch>,
    /// The partition's offset range at the time of the read.
    pub tail: LogEnds,
}

/// The replica of a partition on this node.
#[derive(Clone, ThreadSafe)]
pub struct Partition {
    group: Group,
    node: NodeId,
    state: Arc<PartitionState>,
    /// The lease under which this handle reads from a follower. Without one, only a leader serves
    /// reads.
    follower_lease: Option<Arc<FollowerLease>>,
}

impl Partition {
    /// Creates the interface of the replica of `group` on `node`, whose machine maintains `state`.
    pub fn new(group: Group, node: NodeId, state: Arc<PartitionState>) -> Self {
        Self { group, node, state, follower_lease: None }
    }

    /// Returns whether this replica is the leader and ready to serve.
    pub fn is_leader(&self) -> bool {
        self.leader_term().is_ok()
    }

    /// Returns the number of in-sync replicas, or `None` if this replica is not the leader. The
    /// leader counts unless its disk has stalled.
    pub fn in_sync(&self) -> Option<usize> {
        let followers = self.group.replicas()?;
        let leader = usize::from(!self.group.is_stalled());
        Some(
            leader + followers.iter().filter(|follower| follower.voter && follower.in_sync).count(),
        )
    }

    /// Advances the log start offset to `offset`, which must not exceed the high watermark.
    pub async fn trim(
        &self,
        offset: Offset,
        deadline: Instant,
    ) -> Result<Outcome, PartitionReadError> {
        let ends = self.log_ends(Freshness::Linearizable, deadline).await?;
        if offset.get() > ends.high_watermark {
            return Err(out_of_range(offset.get(), &ends));
        }
        Ok(self.group.trim(offset, deadline).await)
    }

    /// Returns the log start offset and the high watermark at the requested consistency level.
    pub async fn log_ends(
        &self,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<LogEnds, PartitionReadError> {
        Ok(self.stable_ends(freshness, deadline).await?.ends)
    }

    /// Returns the offset range and the last stable offset at the requested consistency level.
    pub async fn stable_ends(
        &self,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<StableEnds, PartitionReadError> {
        let term = self.read_term()?;
        let _confirm_stage = stages::begin(Stage::Confirm, Some(self.group.id()));
        let watermark = match freshness {
            Freshness::Leader => {
                self.confirm_lease(deadline).await?;
                self.group.watermark()
            }
            Freshness::Linearizable => self.group.linearize(deadline).await?,
        };
        let mut stable = self.ends_from(term, &watermark);
        if planted!(StaleLatest) && freshness == Freshness::Linearizable {
            let ends = &mut stable.ends;
            ends.high_watermark = ends.high_watermark.saturating_sub(1).max(ends.log_start);
            stable.last_stable_offset = stable.last_stable_offset.min(ends.high_watermark);
        }
        Ok(stable)
    }

    /// Fails if this replica lacks any of the offsets that it would read from its log, or is known
    /// to have wrong records there.
    fn check_present(&self, offsets: &Range<u64>) -> Result<(), PartitionReadError> {
        // A replica with wrong records can win an election, and leads until it has handed over, so
        // it must refuse the read.
        if self.group.differences().forbids_read(self.group.member(), offsets) {
            return Err(PartitionReadError::NotLeader { leader: None });
        }
        let Some(missing) = self.group.missing_records() else { return Ok(()) };
        let first = offsets.start.max(self.local_start()).max(missing.offsets.start.get());
        if first >= offsets.end.min(missing.offsets.end.get()) {
            return Ok(());
        }
        self.leader_term()?;
        Err(match missing.successor {
            Some(successor) => PartitionReadError::NotLeader { leader: Some(successor) },
            None => PartitionReadError::Missing(missing),
        })
    }

    /// Returns the batch that contains an offset, or the next one.
    async fn batch_at(&self, offset: Offset) -> Result<Option<RecordBatch>, PartitionReadError> {
        let planned = self.plan(offset, 1, Isolation::Uncommitted).await?;
        let (loaded, reservation) = self.reserve_and_load(planned, true).await?;
        let mut batches = self.read_stored(loaded, Isolation::Uncommitted).await?.batches;
        attach(&mut batches, vec![reservation]);
        Ok(batches.into_iter().next())
    }

    /// Returns the batches from `offset` on as `view` shows them, with holes for the hidden ones.
    async fn batches_at(
        &self,
        offset: Offset,
        bytes_max: usize,
        view: ReadView,
    ) -> Result<Vec<RecordBatch>, PartitionReadError> {
        let planned = self.plan(offset, bytes_max, view.isolation).await?;
        let (loaded, reservation) = self.reserve_and_load(planned, true).await?;
        let mut stored = self.read_stored(loaded, view.isolation).await?;
        isolation::hide_batches(&mut stored.batches, &stored.aborted, view);
        attach(&mut stored.batches, vec![reservation]);
        Ok(stored.batches)
    }

    /// Returns the first batch that ends after `from` and whose latest timestamp is at least
    /// `timestamp`.
    async fn first_batch_since(
        &self,
        timestamp: i64,
        mut from: Offset,
    ) -> Result<Option<RecordBatch>, PartitionReadError> {
        self.check_present(&(from.get()..u64::MAX))?;
        loop {
            let evicted = from.get()..self.local_start();
            if !evicted.is_empty() {
                from = Offset::new(evicted.end);
                if let Some(batch) = Box::pin(self.find_remote(timestamp, evicted)).await? {
                    return Ok(Some(batch));
                }
            }
            let found = self.group.find_timestamp(timestamp, from).await?;
            if from.get() >= self.local_start() {
                let Some(header) = found else { return Ok(None) };
                // The log start offset may be inside a batch, and reads below it return nothing.
                return self.batch_at(header.base_offset.max(from)).await;
            }
        }
    }

    /// Resolves the start position of `params` to an offset.
    async fn resolve(
        &self,
        params: &PartitionFetchParams,
        view: ReadView,
    ) -> Result<Offset, PartitionReadError> {
        let isolation = view.isolation;
        // `latest` must follow every previously acknowledged record, whichever leader acknowledged
        // it.
        let freshness = match params.from {
            FetchFrom::Latest => Freshness::Linearizable,
            FetchFrom::Offset(_)
            | FetchFrom::Earliest
            | FetchFrom::Last(_)
            | FetchFrom::Timestamp(_) => params.freshness,
        };
        let stable = self.stable_ends(freshness, params.deadline).await?;
        let ends = stable.ends;
        let end = stable.end(isolation);
        let offset = match params.from {
            FetchFrom::Offset(offset) => offset,
            FetchFrom::Earliest => ends.log_start,
            FetchFrom::Latest => end,
            FetchFrom::Last(count) => {
                let back = i64::try_from(count).map_or(i64::MIN, |count| -count);
                Box::pin(self.skip_records(end, back, ends.log_start..end, isolation)).await?
            }
            FetchFrom::Timestamp(timestamp) => {
                let log_start = Offset::new(ends.log_start);
                let first = Box::pin(self.first_since(timestamp, log_start, view)).await?;
                first.map_or(end, |offset| offset.get().min(end))
            }
        };
        let ends = if offset > ends.high_watermark {
            // An isolated leader may not know that it was deposed, so an offset above its high
            // watermark may have been acknowledged by a new leader. "Out of range" is a definitive
            // error, so confirm first.
            self.log_ends(Freshness::Linearizable, params.deadline).await?
        } else {
            ends
        };
        if offset < ends.log_start && params.skips_removed {
            return Ok(Offset::new(ends.log_start));
        }
        if offset < ends.log_start || offset > ends.high_watermark {
            return Err(out_of_range(offset, &ends));
        }
        Ok(Offset::new(offset))
    }

    /// Returns the offset of the first record at or after `from` whose timestamp is at least
    /// `timestamp`. Markers and aborted records count only if `view` returns them.
    pub async fn first_since(
        &self,
        timestamp: i64,
        mut from: Offset,
        view: ReadView,
    ) -> Result<Option<Offset>, PartitionReadError> {
        loop {
            let Some(mut batch) = self.first_batch_since(timestamp, from).await? else {
                return Ok(None);
            };
            if batch.is_transactional() && !view.is_raw {
                // A marker's timestamp is its append time, so every marker among older records can
                // match. Read a whole page, to skip many markers with one lookup.
                let start = Offset::new(u64::try_from(batch.base_offset()).unwrap_or(0)).max(from);
                drop(batch);
                let page = Box::pin(self.batches_at(start, LOOKUP_PAGE_BYTES, view)).await?;
                // An open transaction ends the reader's view before this batch.
                let Some(page_end) = page.last().map(end_offset) else { return Ok(Some(start)) };
                let is_match =
                    |it: &RecordBatch| it.record_count() > 0 && it.max_timestamp() >= timestamp;
                let Some(visible) = page.into_iter().find(is_match) else {
                    from = page_end;
                    continue;
                };
                batch = visible;
            }
            let base = Offset::new(u64::try_from(batch.base_offset()).unwrap_or(0));
            let end = end_offset(&batch);
            // Decompression takes milliseconds, so it must not block a runtime thread.
            let decoded = blocking(move || {
                let records = decompression::decode(&batch)?;
                let from = i64::try_from(from.get()).unwrap_or(i64::MAX);
                let mut matching = records.iter_from(from).filter(|record| {
                    record.as_ref().map_or(true, |record| record.timestamp >= timestamp)
                });
                matching.next().transpose().map(|matching| matching.map(|record| record.offset))
            });
            match decoded.await {
                Ok(Ok(Some(offset))) => {
                    return Ok(Some(Offset::new(u64::try_from(offset).unwrap_or(0))));
                }
                // All matching records of this batch were trimmed or compacted away.
                Ok(Ok(None)) => from = end,
                // A batch that cannot be decompressed matches at its first record.
                Ok(Err(_)) | Err(_) => return Ok(Some(base.max(from))),
            }
        }
    }

    /// Returns the current term if this replica is the leader and ready to serve.
    fn leader_term(&self) -> Result<Term, PartitionReadError> {
        if let GroupHealth::Broken(reason) = self.group.health() {
            return Err(PartitionReadError::Broken(reason));
        }
        match self.group.role() {
            Role::Leading { term } => Ok(term),
            Role::Following { .. } | Role::Electing { .. } | Role::Taking { .. } => {
                let leader = self.group.leader().filter(|leader| *leader != self.node);
                Err(PartitionReadError::NotLeader { leader })
            }
        }
    }

    fn ends_from(&self, term: Term, watermark: &Watermark) -> StableEnds {
        let ends = LogEnds {
            log_start: watermark.log_start.get(),
            high_watermark: watermark.high_watermark.get(),
            leader: self.follower_lease.as_ref().map_or(self.node, |lease| lease.state.leader),
            leader_epoch: term.get(),
        };
        StableEnds {
            ends,
            last_stable_offset: self.state.transactions.last_stable_offset(watermark),
        }
    }
}

/// Returns whether, under `policy`, a quorum acknowledgement means that the write has been flushed
/// to disk.
pub fn is_durable(policy: FlushPolicy) -> bool {
    match policy {
        FlushPolicy::Always => true,
        FlushPolicy::Interval { .. } | FlushPolicy::Os => false,
    }
}

fn out_of_range(offset: u64, ends: &LogEnds) -> PartitionReadError {
    PartitionReadError::OutOfRange { offset, start: ends.log_start, end: ends.high_watermark }
}

fn shutting_down() -> PartitionReadError {
    PartitionReadError::NotLeader { leader: None }
}

fn end_offset(batch: &RecordBatch) -> Offset {
    Offset::new(u64::try_from(batch.next_offset()).unwrap_or(0))
}
