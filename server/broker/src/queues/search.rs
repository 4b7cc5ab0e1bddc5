//! The reads of a leader that look for scattered records, and that fill its
//! [copies](super::upcoming) and its [index](super::job_index).

use super::Queues;
use super::job_index::IndexedJob;
use super::leader::QueueLeader;
use super::log_read::{LogRead, READ_BYTES, SEARCH_BYTES};
use super::reader::{Chunk, Reader, arrival_of};
use crate::routing::NotServed;
use protocol::batch::RecordRef;
use protocol::partitioner::murmur2;
use server_core::error::{Error, ErrorKind};
use server_core::queue::{Dispatcher, Slot};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

impl Queues {
    /// Reads the chunk at an offset for a receiver. After a jump back in the log, it also copies
    /// the upcoming records of the same batches.
    pub(super) async fn read_to_deliver(
        &self,
        leader: &QueueLeader,
        reader: &mut Reader,
        offset: u64,
        deadline: Instant,
    ) -> Result<Chunk, NotServed> {
        let is_jump = !reader.continues_at(offset)
            && leader.update(|dispatcher, end| offset < dispatcher.unread(end).offsets.start);
        let is_evicted = offset < leader.log.local_start();
        let bytes = if is_jump && is_evicted { SEARCH_BYTES } else { READ_BYTES };
        let batches = LogRead::read(self, leader, offset, bytes, deadline).await?;
        let upcoming = &mut reader.upcoming;
        let mut wanted = BTreeSet::new();
        if is_jump {
            wanted = leader.update(|dispatcher, _| {
                dispatcher.wanted_in(&batches.offsets, upcoming.horizon(dispatcher, &self.upcoming))
            });
            wanted.retain(|it| *it != offset && upcoming.get(*it).is_none());
        }
        let (chunk, copies) = batches.into_chunk(wanted).await?;
        upcoming.keep(copies, &self.upcoming);
        Ok(chunk)
    }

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
        index.mark_used();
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
                let next_block = index.next_block(from);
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
        match LogRead::read(self, leader, from, bytes, deadline).await {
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
