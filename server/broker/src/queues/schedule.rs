//! Reads the log for a queue's [schedule](server_core::queue), so that no receiver has to.
//!
//! A leader passes scheduled records as they arrive, which keeps any number of them from delaying a
//! later job. It looks for them only as far ahead as it could admit other records, so a backlog
//! without any costs one short read.

use super::Queues;
use super::leader::QueueLeader;
use super::reader::Chunk;
use crate::routing::NotServed;
use server_core::queue::UNFINISHED_MAX;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const READ_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

impl Queues {
    /// Keeps the schedule of a leader current. It never returns.
    pub(super) async fn keep_schedule(&self, leader: &QueueLeader) {
        let mut compaction = leader.compactions.watch_progress();
        // Start with a recount, because a previous leader may not have seen what compaction has
        // removed from this replica.
        let mut is_compacted = true;
        loop {
            if is_compacted {
                let progress = *compaction.borrow_and_update();
                let end = progress.clean.max(progress.reached.upto).get();
                leader.update(|dispatcher, _| dispatcher.compacted_below(end));
            }
            // A read fails when the log is trimmed or the leader changes, and the next attempt
            // takes that into account.
            if Box::pin(self.update_schedule(leader)).await.is_err() {
                sleep(RETRY_BACKOFF).await;
            }
            is_compacted = tokio::select! {
                biased;
                Ok(()) = compaction.changed() => true,
                () = leader.should_scan.notified() => false,
            };
        }
    }

    /// Reads the scheduled records that are due soon or that have arrived.
    pub(super) async fn update_schedule(&self, leader: &QueueLeader) -> Result<(), NotServed> {
        while self.scan_span(leader).await? || self.look_ahead(leader).await? {
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Reads one span again. Returns false if none needs that.
    async fn scan_span(&self, leader: &QueueLeader) -> Result<bool, NotServed> {
        let Some(mut scan) = leader.update(|dispatcher, _| dispatcher.begin_scan()) else {
            return Ok(false);
        };
        let mut offsets = scan.span.offsets.clone();
        while !offsets.is_empty() {
            let chunk = self.inspect(leader, offsets.start).await?;
            chunk.slots().for_each(|slot| scan.add(slot));
            offsets.start = chunk.offsets.end;
        }
        leader.update(|dispatcher, _| dispatcher.finish_scan(scan));
        Ok(true)
    }

    /// Examines the next unread chunk, and admits all records up to its last scheduled one. Returns
    /// false if there is none.
    async fn look_ahead(&self, leader: &QueueLeader) -> Result<bool, NotServed> {
        let window = leader.update(|dispatcher, end| {
            let next = dispatcher.next_unread(end)?;
            Some(next..end.min(next + dispatcher.room()))
        });
        let unscheduled_below = leader.state.lock().unscheduled_below;
        let from = window
            .and_then(|it| Some(it.start.max(unscheduled_below)).filter(|from| *from < it.end));
        let Some(from) = from else { return Ok(false) };
        let chunk = self.inspect(leader, from).await?;
        let wall_ms = leader.wall_ms();
        let Some(last) = chunk.slots().filter(|slot| slot.due_ms > wall_ms).last() else {
            leader.state.lock().unscheduled_below = chunk.offsets.end;
            return Ok(true);
        };
        while let Some(earlier) = admit_from(leader, &chunk, last.offset) {
            admit_from(leader, &self.inspect(leader, earlier).await?, last.offset);
        }
        Ok(true)
    }

    /// Counts the unread records that are not due yet. An ordered queue cannot admit them while a
    /// due record has to go first, and taking that record without a receiver would make it too late
    /// to cancel.
    ///
    /// Like the look-ahead, the count ends at a window without scheduled records, so it does not
    /// read a whole backlog. After a failed or slow read, the result is a lower bound.
    pub(super) async fn count_unread_scheduled(
        &self,
        leader: &QueueLeader,
        deadline: Instant,
    ) -> u64 {
        let unread = leader.update(|dispatcher, end| {
            let is_blocked =
                dispatcher.settings.order_by_key && dispatcher.next_unread(end).is_none();
            is_blocked.then(|| dispatcher.unread(end).offsets)
        });
        let mut unread = unread.unwrap_or_default();
        let wall_ms = leader.wall_ms();
        let mut scheduled = 0;
        while !unread.is_empty() {
            let window = unread.start..unread.end.min(unread.start + UNFINISHED_MAX);
            unread.start = window.end;
            let mut has_jobs = false;
            let visited = self.visit_jobs(leader, vec![window], deadline, |dispatcher, job| {
                has_jobs = true;
                scheduled +=
                    u64::from(job.slot.due_ms > wall_ms && dispatcher.is_waiting(job.slot));
            });
            if visited.await.is_err() || !has_jobs {
                break;
            }
        }
        scheduled
    }

    /// Reads a chunk that is not for a receiver.
    pub async fn inspect(&self, leader: &QueueLeader, offset: u64) -> Result<Chunk, NotServed> {
        Chunk::read(self, leader, offset, Instant::now() + READ_TIMEOUT).await
    }
}

/// Admits the unread records up to the offset `last`, for as long as `chunk` has the next one.
/// Returns the offset that has to be read to continue.
fn admit_from(leader: &QueueLeader, chunk: &Chunk, last: u64) -> Option<u64> {
    leader.update(|dispatcher, end| {
        loop {
            let offset = dispatcher.next_unread(end).filter(|offset| *offset <= last)?;
            if !chunk.offsets.contains(&offset) {
                return Some(offset);
            }
            match chunk.get(offset) {
                Ok(record) => dispatcher.admit(offset, record.arrival()),
                Err(gap) => dispatcher.skip(gap),
            }
        }
    })
}
