//! Locks records for a receiver in the partitions that this node leads.
//!
//! A record is handed out only after its lock is replicated, so a new leader does not deliver it
//! again while the receiver works on it. The lock runs from the moment that it is taken, so every
//! wait after the first lock ends at a cutoff.

use super::Queues;
use super::leader::{PendingCommit, QueueLeader};
use super::reader::{Chunk, LogRecord};
use crate::routing::NotServed;
use futures::future::select_ok;
use protocol::TopicPartition;
use protocol::batch::RecordBatch;
use raft::GroupId;
use serde::{Deserialize, Serialize};
use server_core::client_limits::MemoryReservation;
use server_core::error::{Error, ErrorKind};
use server_core::loss;
use server_core::memory::{attach, memory_of};
use server_core::queue::{DeliveryReceipt, Dispatcher, Holder, Next};
use server_core::tasks::boxed;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout_at};

/// The size at which no more records are added to a response.
pub const RECEIVE_BYTES_MAX: usize = 8 << 20;
/// The size of the reads after which a receiver gets what was found so far. Locked records keep
/// their reads in memory.
const SCANNED_BYTES_MAX: usize = 16 << 20;
/// The maximum number of unreadable ranges that one receiver tries in a partition. It then takes
/// only local records.
const UNREADABLE_MAX: usize = 8;
/// Locked records wait for those of other partitions for at most their lock duration divided by
/// this.
pub(super) const LOCK_WAIT_DIVISOR: u32 = 4;

/// Who receives records, and how many more.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct AcquireLimits {
    holder: Holder,
    lock_ms: Option<u64>,
    records: usize,
    bytes: usize,
    has_records: bool,
}

impl AcquireLimits {
    /// Allows `records` records, and stops after the one that reaches `bytes`. `lock_ms` overrides
    /// the queue's setting.
    pub fn new(holder: Holder, lock_ms: Option<u64>, records: usize, bytes: usize) -> Self {
        Self {
            holder,
            lock_ms,
            records,
            bytes: bytes.clamp(1, RECEIVE_BYTES_MAX),
            has_records: false,
        }
    }

    /// Returns whether the receiver takes no more records.
    pub fn is_exhausted(&self) -> bool {
        self.records == 0 || self.bytes == 0
    }

    /// Returns whether a record may join the response. One that must be delivered `alone` needs a
    /// response of its own. So does an oversized one: it can fail its response, which must not cost
    /// other records a delivery.
    fn admits(&self, bytes: usize, alone: bool) -> bool {
        let needs_own_response = alone || bytes > RECEIVE_BYTES_MAX;
        !(needs_own_response && self.has_records)
    }

    /// Counts a locked record against the limits.
    fn charge(&mut self, bytes: usize, alone: bool) {
        self.records = if alone { 0 } else { self.records - 1 };
        self.bytes = self.bytes.saturating_sub(bytes);
        self.has_records = true;
    }
}

/// The records that a receiver has locked in one partition.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Acquired {
    /// The partition of the records.
    pub partition: TopicPartition,
    /// Exactly the locked records, in offset order.
    #[serde(skip)]
    pub batches: Vec<RecordBatch>,
    /// The offsets of those records, in the same order.
    pub ranges: Vec<DeliveredRange>,
    /// When the locks end, in milliseconds since the Unix epoch.
    pub locked_until_ms: i64,
    /// The receipt of any of the records, except for its offset.
    receipt: DeliveryReceipt,
}

/// Consecutive records with the same delivery count.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveredRange {
    /// The offsets of the records.
    pub offsets: Range<u64>,
    /// The number of this delivery, from 1.
    pub delivery_count: u16,
}

impl Acquired {
    /// Returns the receipt and the delivery count of each record, in order.
    pub fn deliveries(&self) -> impl Iterator<Item = (DeliveryReceipt, u16)> {
        self.ranges.iter().flat_map(move |range| {
            range.offsets.clone().map(move |offset| {
                (DeliveryReceipt { offset, ..self.receipt }, range.delivery_count)
            })
        })
    }
}

/// Records that are locked but not handed out yet. Dropping them takes the deliveries back.
struct Locks<'a> {
    leader: &'a Arc<QueueLeader>,
    holder: Holder,
    /// When the locks end. The first record sets it for all.
    until_ms: Option<i64>,
    records: Vec<LockedRecord>,
    /// The size of the reads for these records and for those of the receiver in earlier partitions.
    scanned_bytes: usize,
    /// The decoded reads that these records keep in memory.
    memory: MemoryReservation,
}

struct LockedRecord {
    stored: LogRecord,
    delivery_count: u16,
}

/// The locks that one receiver has taken on this node, before they are replicated.
struct Acquisition<'a> {
    /// The partitions that have locked records, each with the update that replicates its locks.
    locked: Vec<(Locks<'a>, PendingCommit)>,
    /// The partitions that failed before they locked a record.
    failed: Vec<(GroupId, NotServed)>,
    /// When the records that are already locked stop waiting for other partitions.
    cutoff: Instant,
}

impl Queues {
    /// Counts a receiver against this node's limit on concurrent fetches, until the permit is
    /// dropped.
    pub fn admit_receiver(&self) -> Result<OwnedSemaphorePermit, Error> {
        self.replicas.admission().fetch()
    }

    /// Locks available records, in the order of `leaders`, and returns them once the locks are
    /// replicated. It does not wait for records. The result omits the partitions that have neither
    /// records nor an error.
    #[boxed]
    pub async fn acquire(
        &self,
        leaders: &[Arc<QueueLeader>],
        limits: &mut AcquireLimits,
        deadline: Instant,
    ) -> Vec<(GroupId, Result<Acquired, NotServed>)> {
        let acquisition = self.lock_partitions(leaders, limits, deadline).await;
        acquisition.await_first_commit(deadline).await;
        let outcomes = acquisition.hand_out_committed(deadline).await;
        for acquired in outcomes.iter().flat_map(|(_, outcome)| outcome) {
            self.replicas.record_sent_batches(
                &acquired.partition.topic,
                &acquired.batches,
                0..u64::MAX,
            );
        }
        outcomes
    }

    /// Locks records in one partition after another, and starts to replicate the locks of each.
    async fn lock_partitions<'a>(
        &self,
        leaders: &'a [Arc<QueueLeader>],
        limits: &mut AcquireLimits,
        deadline: Instant,
    ) -> Acquisition<'a> {
        let mut acquisition =
            Acquisition { locked: Vec::new(), failed: Vec::new(), cutoff: deadline };
        let memory = &self.replicas.node_memory().reads;
        for leader in leaders {
            if limits.is_exhausted() || acquisition.is_past_cutoff() {
                break;
            }
            let is_first = acquisition.locked.is_empty();
            let mut locks = Locks {
                leader,
                holder: limits.holder,
                until_ms: None,
                records: Vec::new(),
                scanned_bytes: acquisition.scanned_bytes(),
                memory: memory.charge(0),
            };
            let locking = self.lock_records(&mut locks, limits, deadline);
            let result = if is_first {
                locking.await
            } else {
                // Do not fail on a slow read: the receiver gets the records that were locked by the
                // cutoff.
                tokio::select! {
                    biased;
                    locked = timeout_at(acquisition.cutoff, locking) => locked.unwrap_or(Ok(())),
                    () = memory.contended() => Ok(()),
                }
            };

            // An error after the first lock is not reported, because the locked records can still
            // be delivered.
            let Some(until_ms) = locks.until_ms else {
                if let Err(error) = result {
                    acquisition.failed.push((leader.group(), error));
                }
                continue;
            };
            acquisition.replicate(locks, until_ms);

            // Serve a slow partition alone. One that always commits after the cutoff would
            // otherwise be starved by faster ones.
            if is_first && leader.was_too_slow.swap(false, Ordering::Relaxed) {
                break;
            }
        }
        acquisition
    }

    /// Returns the offsets at which a gap means that records were given up. A reader can meet a
    /// stand-in before the partition has recorded the discard.
    fn discarded(&self, leader: &QueueLeader) -> Vec<Range<u64>> {
        let lost = self.router.lost(leader.group()).into_iter().map(|part| part.offsets);
        loss::merged(lost.filter(|it| it.end < u64::MAX).chain(leader.log.discarded()))
    }

    /// Locks the available records of one partition, and reads the log wherever the dispatcher
    /// needs a record.
    async fn lock_records(
        &self,
        locks: &mut Locks<'_>,
        limits: &mut AcquireLimits,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        let leader = locks.leader;
        if leader.closed.is_cancelled() || !leader.replica.has_quorum() {
            return Err(NotServed::no_leader());
        }
        if !leader.has_records() {
            return Ok(());
        }
        // A failed count blocks only the unread records, so it is reported after the others are
        // locked.
        let mut result = timeout_at(deadline, self.count_expired(leader)).await.unwrap_or(Ok(()));
        let Ok(mut reader) = timeout_at(deadline, leader.reader.lock()).await else {
            return Ok(());
        };
        let mut chunk = None::<Arc<Chunk>>;
        let mut unreadable = Vec::new();
        let mut discarded = self.discarded(leader);
        while let Some(offset) = leader.update(|dispatcher, end| {
            dispatcher.release_unreadable(&unreadable);
            locks.fill(dispatcher, end, chunk.as_deref(), &unreadable, &discarded, limits)
        }) {
            chunk = reader.cached(offset);
            if chunk.is_some() {
                continue;
            }
            let memory = &self.replicas.node_memory().reads;
            if locks.records.is_empty() {
                locks.memory.settle(0);
            } else if memory.is_short() {
                break;
            }
            if locks.scanned_bytes >= SCANNED_BYTES_MAX || Instant::now() >= deadline {
                break;
            }
            match Box::pin(self.read_to_deliver(leader, &mut reader, offset, deadline)).await {
                Ok(read) => {
                    discarded = self.discarded(leader);
                    locks.scanned_bytes += read.bytes;
                    locks.memory.settle(locks.memory.bytes() + read.bytes);
                    reader.keep(chunk.insert(Arc::new(read)), &self.read_ahead);
                }
                // The log was trimmed meanwhile, which the next update takes into account.
                Err(NotServed::Failed(error))
                    if error.kind == ErrorKind::OffsetOutOfRange
                        && offset < leader.replica.watermark().log_start.get() => {}
                Err(NotServed::Failed(error)) if error.kind == ErrorKind::Busy => {
                    return Err(error.into());
                }
                // Skip an evicted record that cannot be read, so that it does not block other
                // records.
                Err(error @ NotServed::Failed(_)) if offset < leader.log.local_start() => {
                    result = Err(error);
                    unreadable.push(if unreadable.len() < UNREADABLE_MAX {
                        leader.log.failing_with(offset)
                    } else {
                        0..leader.log.local_start()
                    });
                }
                // Skip a lost record, so that it does not block other records.
                Err(NotServed::Failed(error)) if unreadable.len() < UNREADABLE_MAX => {
                    let lost = error.details.lost.clone().filter(|it| it.contains(&offset));
                    let Some(lost) = lost else { return Err(error.into()) };
                    unreadable.push(lost);
                    result = Err(error.into());
                }
                Err(error) => return Err(error),
            }
        }
        for record in &locks.records {
            reader.upcoming.remove(record.stored.offset);
        }
        result
    }
}

impl<'a> Acquisition<'a> {
    fn is_past_cutoff(&self) -> bool {
        !self.locked.is_empty() && Instant::now() >= self.cutoff
    }

    /// Returns the size of the reads that the locked records keep in memory.
    fn scanned_bytes(&self) -> usize {
        self.locked.last().map_or(0, |(locks, _)| locks.scanned_bytes)
    }

    /// Starts to replicate locks that end at `until_ms`, and brings the cutoff forward to leave
    /// most of their time to the receiver.
    fn replicate(&mut self, locks: Locks<'a>, until_ms: i64) {
        let wait_max = locks.leader.time_until(until_ms) / LOCK_WAIT_DIVISOR;
        self.cutoff = self.cutoff.min(Instant::now() + wait_max);
        let commit = locks.leader.commit();
        self.locked.push((locks, commit));
    }

    /// Waits until one partition has replicated its locks. That may take until the deadline,
    /// because the receiver has nothing to lose before then.
    async fn await_first_commit(&self, deadline: Instant) {
        // Only a lock brings the cutoff forward, so `select_ok` gets at least one future.
        if self.cutoff < deadline {
            let commits = self.locked.iter().map(|(_, commit)| Box::pin(commit.wait(deadline)));
            drop(select_ok(commits).await);
        }
    }

    /// Returns the records whose locks are replicated by the cutoff, and takes the other deliveries
    /// back.
    async fn hand_out_committed(
        self,
        deadline: Instant,
    ) -> Vec<(GroupId, Result<Acquired, NotServed>)> {
        let mut awaited = Vec::new();
        for (locks, commit) in self.locked {
            let committed = commit.wait(self.cutoff).await;
            let was_too_slow = committed.is_err() && Instant::now() < deadline;
            locks.leader.was_too_slow.store(was_too_slow, Ordering::Relaxed);
            awaited.push((locks, committed));
        }

        // Hand out records only after the last wait, so that cancelling the receiver takes all
        // deliveries back.
        let mut outcomes: Vec<_> =
            self.failed.into_iter().map(|(group, error)| (group, Err(error))).collect();
        for (locks, committed) in awaited {
            let group = locks.leader.group();
            outcomes.push((group, committed.map(|()| locks.hand_out())));
        }
        outcomes
    }
}

impl Locks<'_> {
    /// Locks records for as long as `chunk` has the next one. Returns the offset that has to be
    /// read to continue.
    fn fill(
        &mut self,
        dispatcher: &mut Dispatcher,
        end: u64,
        chunk: Option<&Chunk>,
        unreadable: &[Range<u64>],
        discarded: &[Range<u64>],
        limits: &mut AcquireLimits,
    ) -> Option<u64> {
        // A very short lock may end during a slow read. Its record must not be added a second time.
        let now_ms = dispatcher.lock_end(Some(0));
        if self.until_ms.is_some_and(|until_ms| until_ms <= now_ms) {
            return None;
        }
        while !limits.is_exhausted() {
            let next = dispatcher.next_readable(end, unreadable)?;
            let (Next::Deliver { offset, .. } | Next::Read(offset)) = next;
            let Some(chunk) = chunk.filter(|chunk| chunk.offsets.contains(&offset)) else {
                return Some(offset);
            };
            match (chunk.get(offset), next) {
                (Err(gap), _) => {
                    dispatcher.skip_gap(gap, discarded);
                }
                (Ok(found), Next::Read(_)) => dispatcher.admit(offset, found.arrival()),
                (Ok(found), Next::Deliver { alone, .. }) => {
                    let bytes = found.record.len_bytes();
                    if !limits.admits(bytes, alone) {
                        break;
                    }
                    self.lock(dispatcher, found, limits.lock_ms);
                    limits.charge(bytes, alone);
                }
            }
        }
        None
    }

    fn lock(&mut self, dispatcher: &mut Dispatcher, record: &LogRecord, lock_ms: Option<u64>) {
        let until_ms = *self.until_ms.get_or_insert(dispatcher.lock_end(lock_ms));
        let delivery_count = dispatcher.lock(record.offset, self.holder, until_ms);
        self.records.push(LockedRecord { stored: record.clone(), delivery_count });
    }

    /// Passes the records to the receiver. From here on, only a settlement or the end of their
    /// locks frees them.
    fn hand_out(mut self) -> Acquired {
        let leader = self.leader;
        let mut records = std::mem::take(&mut self.records);
        records.sort_by_key(|record| record.stored.offset);
        let mut batches = excerpts(&records);
        let memory = self.memory.budget().charge(memory_of(&batches));
        attach(&mut batches, vec![memory]);
        Acquired {
            partition: leader.partition.clone(),
            batches,
            ranges: delivered_ranges(&records),
            locked_until_ms: self.until_ms.unwrap_or_default(),
            receipt: DeliveryReceipt {
                queue: leader.queue_id,
                group: leader.group(),
                cursor: leader.cursor,
                offset: 0,
                token: self.holder.token(),
            },
        }
    }
}

impl Drop for Locks<'_> {
    fn drop(&mut self) {
        if !self.records.is_empty() {
            self.leader.update(|dispatcher, _| {
                for record in &self.records {
                    dispatcher.unlock(record.stored.offset, self.holder);
                }
            });
        }
    }
}

impl LockedRecord {
    fn precedes(&self, next: &Self) -> bool {
        self.stored.offset + 1 == next.stored.offset
    }
}

/// Builds one batch for each run of consecutive records that come from the same stored batch.
fn excerpts(records: &[LockedRecord]) -> Vec<RecordBatch> {
    records
        .chunk_by(|a, b| a.precedes(b) && Arc::ptr_eq(&a.stored.batch, &b.stored.batch))
        .filter_map(|run| {
            let first = &run.first()?.stored;
            let records = run.iter().map(|locked| &locked.stored.record);
            Some(first.batch.excerpt(first.offset.cast_signed(), records))
        })
        .collect()
}

/// Returns one range for each run of consecutive records that have the same delivery count.
fn delivered_ranges(records: &[LockedRecord]) -> Vec<DeliveredRange> {
    records
        .chunk_by(|a, b| a.precedes(b) && a.delivery_count == b.delivery_count)
        .filter_map(|run| {
            let first = run.first()?;
            let offsets = first.stored.offset..run.last()?.stored.offset + 1;
            Some(DeliveredRange { offsets, delivery_count: first.delivery_count })
        })
        .collect()
}
