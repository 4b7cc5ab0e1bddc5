//! Log lookups: the end offset of a leader epoch, the maximum timestamp, and whether new records
//! are available.

use super::{Freshness, Partition, PartitionReadError, StableEnds};
use crate::memory::decompression;
use crate::stages::{self, Stage};
use crate::tasks::blocking;
use protocol::api::{EpochStart, Isolation};
use raft::{Index, Offset};
use std::io;
use storage::pack::PackIndex;
use storage::{Log, planted};
use tokio::time::Instant;

/// The maximum number of leader epochs in a partition's history. Older epochs are omitted.
const EPOCHS_MAX: usize = 1000;

/// The end offset of a leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochEnd {
    /// The requested epoch, or the latest earlier epoch that has records.
    pub epoch: u64,
    /// The offset after the last record of the epoch.
    pub end: u64,
}

impl Partition {
    /// Returns the partition's offset range if `offset` equals the end that `isolation` sets, and
    /// `None` otherwise. Fails unless a quorum still follows this replica.
    ///
    /// Consumers poll idle partitions with this call constantly, so it does not prevent a group
    /// from becoming quiescent.
    pub async fn ends_if_nothing_to_read(
        &self,
        offset: u64,
        isolation: Isolation,
        deadline: Instant,
    ) -> Result<Option<StableEnds>, PartitionReadError> {
        let term = self.leader_term()?;
        let ends = self.ends_from(term, &self.group.watermark());
        let is_at_end = (ends.end(isolation)..=ends.ends.high_watermark).contains(&offset);
        if !(is_at_end && self.group.is_unchallenged()) {
            let _confirm_stage = stages::begin(Stage::Confirm, Some(self.group.id()));
            self.group.renew_lease(deadline).await?;
        }
        Ok(is_at_end.then_some(ends))
    }

    /// Waits until the high watermark exceeds `end` or this replica is no longer the leader.
    pub async fn wait_for_records(self, end: u64) {
        self.wait_for_readable(end, Isolation::Uncommitted).await;
    }

    /// Waits until a reader with this isolation can read beyond `end`, or this replica no longer
    /// serves reads.
    pub async fn wait_for_readable(self, end: u64, isolation: Isolation) {
        let mut watermarks = self.group.watch_watermark();
        let mut roles = self.group.watch_role();
        loop {
            roles.borrow_and_update();
            let watermark = *watermarks.borrow_and_update();
            let Ok(term) = self.read_term() else { return };
            if self.ends_from(term, &watermark).end(isolation) > end {
                return;
            }
            // An error means that the group is shutting down, so this replica no longer leads.
            let changed = tokio::select! {
                changed = watermarks.changed() => changed,
                changed = roles.changed() => changed,
                () = self.lease_revoked() => return,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Returns a future that completes at the next applied entry or role change, provided that this
    /// replica leads and still has the `known` offsets. The future does not keep the replica in
    /// memory.
    pub fn watch_ends(&self, known: StableEnds) -> Option<impl Future<Output = ()> + use<>> {
        // Subscribing before the comparison ensures that no change is missed.
        let mut watermarks = self.group.watch_watermark();
        let mut roles = self.group.watch_role();
        let current = self.ends_from(self.leader_term().ok()?, &self.group.watermark());
        (current == known).then_some(async move {
            tokio::select! {
                biased;
                _ = watermarks.changed() => {}
                _ = roles.changed() => {}
            }
        })
    }

    /// Returns the maximum record timestamp, or `None` if there are no records.
    pub async fn latest_time(&self) -> Result<Option<i64>, PartitionReadError> {
        self.leader_term()?;
        let (from, mut latest) = self.latest_time_of_first_batch().await?;
        // Binary search for the largest time at or after which a record exists.
        let mut low = latest.unwrap_or(0);
        let mut high = i64::MAX;
        while low <= high {
            let middle = i64::midpoint(low, high);
            match self
                .group
                .find_timestamp(middle, from.max(Offset::new(self.local_start())))
                .await?
            {
                Some(header) => {
                    latest = Some(header.max_timestamp.max(middle));
                    low = header.max_timestamp.max(middle).saturating_add(1);
                    if low == i64::MAX {
                        break;
                    }
                }
                None => high = middle - 1,
            }
        }
        // The tier comes last, so that it has whatever was evicted during the search.
        Ok(latest.max(Box::pin(self.latest_remote_time(from.get()..self.local_start())).await?))
    }

    /// Returns the offset from which batch headers describe only readable records, and the latest
    /// timestamp between the log start and that offset. After a trim into a batch, its header may
    /// have the timestamp of a deleted record.
    async fn latest_time_of_first_batch(
        &self,
    ) -> Result<(Offset, Option<i64>), PartitionReadError> {
        let log_start = self.group.watermark().log_start;
        let start = i64::try_from(log_start.get()).unwrap_or(i64::MAX);
        let first = self.batch_at(log_start).await?;
        let Some(batch) = first.filter(|batch| batch.base_offset() < start) else {
            return Ok((log_start, None));
        };
        let end = super::end_offset(&batch);
        let latest = blocking(move || {
            let records = decompression::decode(&batch).ok()?;
            records.iter_from(start).map_while(Result::ok).map(|record| record.timestamp).max()
        });
        Ok((end, latest.await.ok().flatten().filter(|timestamp| *timestamp >= 0)))
    }

    /// Returns the leader epochs that have offsets below `high_watermark`, oldest first.
    pub async fn epoch_starts(
        &self,
        high_watermark: u64,
    ) -> Result<Vec<EpochStart>, PartitionReadError> {
        let log = self.group.log().clone();
        let read = blocking(move || epoch_starts(&log, high_watermark));
        let local = read.await.map_err(|error| PartitionReadError::Broken(error.to_string()))??;
        // The tier comes last, so that it has whatever was evicted during the read.
        let mut epochs = self.tier().snapshot().epochs_with(local);
        epochs.retain(|it| it.start_offset < high_watermark);
        Ok(epochs)
    }

    /// Returns the end offset of a leader epoch (KIP-320), or `None` if the epoch is newer than the
    /// current one. The result is never below an offset that a consumer has read in that epoch.
    pub async fn end_of_epoch(
        &self,
        epoch: u64,
        deadline: Instant,
    ) -> Result<Option<EpochEnd>, PartitionReadError> {
        let ends = self.log_ends(Freshness::Linearizable, deadline).await?;
        if epoch > ends.leader_epoch {
            return Ok(None);
        }
        if epoch == ends.leader_epoch {
            let mut end = ends.high_watermark;
            if planted!(EpochEndTooLow) {
                end = end.saturating_sub(1);
            }
            return Ok(Some(EpochEnd { epoch, end }));
        }
        let starts = self.epoch_starts(ends.high_watermark).await?;
        let (earlier, later) = starts.split_at(starts.partition_point(|it| it.epoch <= epoch));
        let mut end = later.first().map_or(ends.high_watermark, |next| next.start_offset);
        if planted!(EpochSkipsEmptied) {
            end = self.end_of_last_record_below(end).await?;
        }
        let epoch = earlier.last().map_or(epoch, |found| found.epoch);
        Ok(Some(EpochEnd { epoch, end: end.max(ends.log_start) }))
    }

    /// Returns the end of the last batch below `below` that has a record, for the planted bug
    /// [`EpochSkipsEmptied`](storage::sabotage::Bug::EpochSkipsEmptied).
    async fn end_of_last_record_below(&self, below: u64) -> io::Result<u64> {
        let start = self.group.watermark().log_start;
        let batches = self.group.read_below(start, Offset::new(below), usize::MAX).await?;
        let last = batches.iter().rfind(|batch| batch.record_count() > 0);
        Ok(last.map_or(start, super::end_offset).get())
    }
}

/// Returns the leader epochs that have offsets below `below`, oldest first. They follow from the
/// terms of the log's entries and from its index of packs, so compaction does not change them.
/// Blocks on the disk.
pub fn epoch_starts(log: &Log, below: u64) -> io::Result<Vec<EpochStart>> {
    loop {
        let purged = log.state().purged;
        let packs = log.packs();
        let starts = read_epoch_starts(log, packs.as_deref(), below)?;
        // After a purge, the first terms would seem to begin where the remaining entries do.
        if log.state().purged == purged {
            return Ok(starts);
        }
    }
}

fn read_epoch_starts(
    log: &Log,
    packs: Option<&PackIndex>,
    below: u64,
) -> io::Result<Vec<EpochStart>> {
    let entries_start = packs.map_or_else(|| log.first_offset(), PackIndex::end).get();
    let terms = log.terms();
    let end_of = |last: Index| log.next_offset_after(last).map(Offset::get);
    let mut end = terms.last().map_or(Ok(0), |(_, last)| end_of(*last))?;
    let mut starts = Vec::new();
    for (index, (term, _)) in terms.iter().enumerate().rev() {
        let previous = index.checked_sub(1).and_then(|previous| terms.get(previous));
        let start_offset = previous.map_or(Ok(0), |(_, last)| end_of(*last))?.max(entries_start);
        if start_offset < end.min(below) {
            starts.push(EpochStart { epoch: term.get(), start_offset });
        }
        end = start_offset;
        if starts.len() == EPOCHS_MAX {
            break;
        }
    }
    for (term, start) in packs.iter().flat_map(|packs| packs.epochs()).rev() {
        // An epoch may begin in the packs and continue in the entries.
        starts.pop_if(|later| later.epoch == term.get());
        if start.get() < below && starts.len() < EPOCHS_MAX {
            starts.push(EpochStart { epoch: term.get(), start_offset: start.get() });
        }
    }
    starts.reverse();
    Ok(starts)
}
