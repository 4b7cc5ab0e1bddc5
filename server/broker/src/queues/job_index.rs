//! Finds the scheduled jobs of a queue in one partition.
//!
//! The replicated schedule says only where in the log they are. The first request that needs single
//! jobs reads those parts and the unread one, and the leader keeps what it finds for later
//! requests. An entry describes a committed record, so it never changes. Whether its job still
//! waits is for the dispatcher to say.

use super::Queues;
use super::leader::QueueLeader;
use super::reader::{LogRead, READ_BYTES, SEARCH_BYTES, arrival_of};
use crate::replicas::ReadPurpose;
use crate::routing::NotServed;
use protocol::batch::RecordRef;
use protocol::partitioner::murmur2;
use server_core::error::{Error, ErrorKind};
use server_core::queue::{Dispatcher, Slot};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

/// The maximum memory of the indexes of all queues on a node, which is enough for five million
/// jobs. Any others are read for each request.
pub(super) const NODE_BYTES_MAX: usize = 128 << 20;
/// The time after which an unused index is dropped.
const IDLE_MAX: Duration = Duration::from_mins(10);
/// The number of jobs at which a block takes no more.
const BLOCK_JOBS_MAX: usize = 4096;
/// The estimated memory of a block besides its jobs.
const BLOCK_BYTES: usize = 128;

/// A record that has a delivery time.
#[derive(Debug, Clone, Copy)]
pub(super) struct IndexedJob {
    pub(super) slot: Slot,
    pub(super) key_hash: Option<u32>,
}

/// All such records in a range of offsets, in order.
struct Block {
    end: u64,
    jobs: Vec<IndexedJob>,
    memory: OwnedSemaphorePermit,
}

/// The blocks by their first offset. They do not overlap.
#[derive(Default)]
pub(super) struct JobIndex {
    blocks: BTreeMap<u64, Block>,
    used_at: Option<Instant>,
}

impl JobIndex {
    /// Drops the blocks below `start`, or all of them if the index is idle.
    pub(super) fn prune(&mut self, start: u64) {
        if self.used_at.is_some_and(|at| at.elapsed() > IDLE_MAX) {
            self.blocks.clear();
        }
        while let Some(block) = self.blocks.first_entry().filter(|it| it.get().end <= start) {
            block.remove();
        }
    }

    fn block_at(&self, offset: u64) -> Option<&Block> {
        let (_, block) = self.blocks.range(..=offset).next_back()?;
        (offset < block.end).then_some(block)
    }

    /// Adds the jobs among `offsets`, if the node's budget allows it.
    fn keep(&mut self, offsets: Range<u64>, mut jobs: Vec<IndexedJob>, budget: &Arc<Semaphore>) {
        let before = self.blocks.range_mut(..offsets.start).next_back().map(|(_, block)| block);
        let adjacent =
            before.filter(|it| it.end == offsets.start && it.jobs.len() < BLOCK_JOBS_MAX);
        let bytes = size_of_val(jobs.as_slice()) + if adjacent.is_some() { 0 } else { BLOCK_BYTES };
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        let Ok(memory) = Arc::clone(budget).try_acquire_many_owned(permits) else { return };
        if let Some(block) = adjacent {
            block.end = offsets.end;
            block.jobs.reserve_exact(jobs.len());
            block.jobs.append(&mut jobs);
            block.memory.merge(memory);
        } else {
            jobs.shrink_to_fit();
            self.blocks.insert(offsets.start, Block { end: offsets.end, jobs, memory });
        }
    }
}

impl Queues {
    /// Calls `visit` once for each record among `ranges` that has a delivery time. What was read
    /// before a timeout stays in the index.
    pub(super) async fn visit_jobs(
        &self,
        leader: &QueueLeader,
        ranges: Vec<Range<u64>>,
        deadline: Instant,
        mut visit: impl FnMut(&Dispatcher, IndexedJob) + Send,
    ) -> Result<(), NotServed> {
        let timed_out = || {
            let message = format!(
                "{}: timed out reading the scheduled jobs and the backlog of queue {}; a repeated request continues from there",
                leader.target.name, leader.queue_name
            );
            NotServed::from(Error::new(ErrorKind::ReadTimedOut, message))
        };
        let mut visit_all = |jobs: &[IndexedJob], offsets: &Range<u64>| {
            let jobs = jobs.iter().skip(jobs.partition_point(|it| it.slot.offset < offsets.start));
            let jobs = jobs.take_while(|it| it.slot.offset < offsets.end);
            leader.update(|dispatcher, _| jobs.for_each(|job| visit(dispatcher, *job)));
        };
        let index = timeout_at(deadline, leader.job_index.lock()).await;
        let mut index = index.map_err(|_elapsed| timed_out())?;
        index.used_at = Some(Instant::now());
        for mut offsets in ranges {
            while !offsets.is_empty() {
                if let Some(block) = index.block_at(offsets.start) {
                    visit_all(&block.jobs, &offsets);
                    offsets.start = block.end;
                    tokio::task::coop::consume_budget().await;
                    continue;
                }
                if Instant::now() >= deadline {
                    return Err(timed_out());
                }
                let from = offsets.start;
                let next_block = index.blocks.range(from..).next().map_or(u64::MAX, |(it, _)| *it);
                let Some(batches) = self.search(leader, from, SEARCH_BYTES, deadline).await? else {
                    offsets.start = leader.replica.watermark().log_start.get();
                    continue;
                };
                let end = batches.offsets.end.min(next_block);
                let jobs =
                    batches.select(move |at, it| indexed(at, it).filter(|_| at < end)).await?;
                visit_all(&jobs, &offsets);
                index.keep(from..end, jobs, &self.job_indexes);
                offsets.start = end;
            }
        }
        Ok(())
    }

    /// Returns what `select` makes of the committed records at `offsets`, which must be below the
    /// last stable offset. It decodes each batch once.
    pub(super) async fn select_at<T: Send + 'static>(
        &self,
        leader: &QueueLeader,
        offsets: BTreeSet<u64>,
        deadline: Instant,
        select: impl Fn(&RecordRef<'_>) -> Option<T> + Clone + Send + 'static,
    ) -> Result<BTreeMap<u64, T>, NotServed> {
        let offsets = Arc::new(offsets);
        let mut selected = BTreeMap::new();
        let mut from = 0;
        while let Some(offset) = offsets.range(from..).next().copied() {
            let Some(batches) = self.search(leader, offset, READ_BYTES, deadline).await? else {
                from = leader.replica.watermark().log_start.get();
                continue;
            };
            from = batches.offsets.end;
            let (offsets, select) = (Arc::clone(&offsets), select.clone());
            let found = batches.select(move |offset, record| {
                offsets.contains(&offset).then(|| Some((offset, select(record)?)))?
            });
            selected.extend(found.await?);
        }
        Ok(selected)
    }

    /// Reads from an offset. Returns `None` if the log starts after it.
    async fn search<'a>(
        &'a self,
        leader: &'a QueueLeader,
        from: u64,
        bytes: u64,
        deadline: Instant,
    ) -> Result<Option<LogRead<'a>>, NotServed> {
        let purpose = ReadPurpose::Bookkeeping;
        match LogRead::read(self, &leader.target, from, bytes, purpose, deadline).await {
            Err(_) if from < leader.replica.watermark().log_start.get() => Ok(None),
            result => result.map(Some),
        }
    }
}

fn indexed(offset: u64, record: &RecordRef<'_>) -> Option<IndexedJob> {
    let arrival = arrival_of(record);
    let slot = Slot { due_ms: arrival.due_ms?, offset };
    Some(IndexedJob { slot, key_hash: arrival.key.map(murmur2) })
}
