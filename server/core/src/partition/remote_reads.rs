//! Reads, counts and searches the records that a replica has evicted to its [tier](crate::tier).
//!
//! Offsets below [`Partition::local_start`] are read from the tier, and all others from the log. An
//! eviction can overtake a read of the log and remove its records or their aborts, so the reader
//! checks the local start again afterwards.

use super::isolation::StoredBatches;
use super::{Partition, PartitionReadError, end_offset};
use crate::records::records_within;
use crate::tasks::blocking;
use crate::tier::{
    Block, Object, ObjectError, ObjectIndex, Piece, RemoteTier, Summary, Tier, TierReadError,
};
use crate::transaction::AbortedSet;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use protocol::api::Isolation;
use protocol::batch::RecordBatch;
use raft::Offset;
use std::ops::Range;
use std::sync::Arc;
use storage::{ReadPlan, planted};
use tokio::time::timeout;

/// The minimum size of a read that counts as sequential, and so prefetches the next blocks.
const SEQUENTIAL_BYTES_MIN: usize = 16 << 10;

/// The block that contains an offset.
struct Loaded {
    end: u64,
    batches: Arc<Vec<RecordBatch>>,
    index: Arc<ObjectIndex>,
    /// The path of its object and its place there, unless its offsets were discarded.
    source: Option<(String, Block)>,
}

/// Consecutive offsets of the tier.
enum Stretch {
    /// Their summary in the object list or in an index is sufficient.
    Summarized {
        end: u64,
        summary: Summary,
    },
    Loaded(Loaded),
}

impl Partition {
    /// Returns the offset below which records are read from the tier, or 0 if the partition is not
    /// tiered.
    pub fn local_start(&self) -> u64 {
        // The survivor of a recovery may lack records whose eviction it has never applied.
        let local_start = |evicted: u64| evicted.max(self.group.log().first_offset().get());
        self.tier().evicted().map_or(0, local_start)
    }

    /// Starts the download that a read of `offset` needs, and returns its completion if the read
    /// would have to wait.
    pub fn pending_download(&self, offset: u64) -> Option<BoxFuture<'static, ()>> {
        let is_remote =
            offset < self.local_start() && offset >= self.group.watermark().log_start.get();
        if !is_remote || self.read_term().is_err() {
            return None;
        }
        let partition = self.clone();
        let download =
            async move { drop(partition.load(&partition.tier().snapshot(), offset).await) };
        let mut download = download.boxed();
        (&mut download).now_or_never().is_none().then_some(download)
    }

    /// Plans a read from `offset`. It downloads the first block, so that the read does not hold its
    /// memory while it waits for the bucket.
    pub(super) async fn plan_remote(
        &self,
        offset: u64,
        plan: &mut ReadPlan,
    ) -> Result<(), PartitionReadError> {
        let block = match self.load(&self.tier().snapshot(), offset).await {
            Err(_) if offset < self.group.watermark().log_start.get() => return Ok(()),
            loaded => loaded?,
        };
        for batch in block.batches_from(offset) {
            plan.add_block(end_offset(batch), batch.bytes().len(), 1);
        }
        // The later blocks are not loaded, so plan as if they were large enough to fill any limit.
        plan.add_block(Offset::new(u64::MAX), usize::MAX / 2, block.batches.len() + 1);
        if let Some((path, block)) = block.source {
            self.remote()?.pin_block(path, &block);
        }
        Ok(())
    }

    /// Reads batches as [`raft::Group::read_below`] does. It waits only for the first block.
    pub(super) async fn read_remote(
        &self,
        offsets: Range<u64>,
        bytes_max: usize,
    ) -> Result<StoredBatches, PartitionReadError> {
        let tier = self.tier().snapshot();
        let end = self.local_start().min(offsets.end);
        let is_trimmed = || offsets.start < self.group.watermark().log_start.get();
        let mut stored = StoredBatches::default();
        if offsets.is_empty() || is_trimmed() {
            return Ok(stored);
        }
        let mut block = match self.load(&tier, offsets.start).await {
            Err(_) if is_trimmed() => return Ok(stored),
            loaded => loaded?,
        };
        let mut next = offsets.start;
        let mut bytes = 0;
        loop {
            let from = next;
            for batch in block.batches_from(from) {
                bytes += batch.bytes().len();
                let is_full = bytes > bytes_max && !stored.batches.is_empty();
                if is_full || end_offset(batch).get() > offsets.end {
                    break;
                }
                next = end_offset(batch).get();
                stored.batches.push(detach(batch));
            }
            stored.aborted.extend(block.index.aborted_in(&(from..next)));
            if next < block.end || bytes >= bytes_max || next >= end {
                break;
            }
            let Some(Ok(following)) = self.load(&tier, next).now_or_never() else { break };
            block = following;
        }
        if bytes_max >= SEQUENTIAL_BYTES_MIN && next < end {
            self.remote()?.read_ahead(&tier, next..end);
        }
        Ok(stored)
    }

    /// Counts the records among offsets below the local start.
    pub(super) async fn count_remote(
        &self,
        offsets: Range<u64>,
        isolation: Isolation,
    ) -> Result<u64, PartitionReadError> {
        let tier = self.tier().snapshot();
        let mut records = 0;
        let mut next = offsets.start;
        while next < offsets.end {
            let suffices = |part: &Range<u64>, summary: &Summary| {
                let is_dense = summary.records(isolation) == part.end - part.start;
                is_dense || (part.start == next && part.end <= offsets.end)
            };
            match self.stretch_at(&tier, next, &suffices).await? {
                Stretch::Summarized { end, summary } => {
                    records += summary.records(isolation).min(end.min(offsets.end) - next);
                    next = end;
                }
                Stretch::Loaded(block) => {
                    let wanted = next..offsets.end;
                    next = block.end;
                    let counted = blocking(move || block.count(&wanted, isolation)).await;
                    records +=
                        counted.map_err(|error| PartitionReadError::Broken(error.to_string()))?;
                }
            }
        }
        Ok(records)
    }

    /// Returns the first batch among offsets below the local start whose latest timestamp is at
    /// least `timestamp`.
    pub(super) async fn find_remote(
        &self,
        timestamp: i64,
        mut offsets: Range<u64>,
    ) -> Result<Option<RecordBatch>, PartitionReadError> {
        let tier = self.tier().snapshot();
        let is_earlier =
            |_: &Range<u64>, summary: &Summary| summary.max_timestamp < Some(timestamp);
        while !offsets.is_empty() {
            offsets.start = match self.stretch_at(&tier, offsets.start, &is_earlier).await? {
                Stretch::Summarized { end, .. } => end,
                Stretch::Loaded(block) => {
                    let mut batches = block.batches_from(offsets.start).iter();
                    if let Some(found) = batches.find(|it| it.max_timestamp() >= timestamp) {
                        return Ok(Some(found.clone()));
                    }
                    block.end
                }
            };
        }
        Ok(None)
    }

    /// Returns the latest timestamp of the batches among offsets below the local start.
    pub(super) async fn latest_remote_time(
        &self,
        mut offsets: Range<u64>,
    ) -> Result<Option<i64>, PartitionReadError> {
        let tier = self.tier().snapshot();
        let mut latest = None;
        while !offsets.is_empty() {
            let is_whole = |part: &Range<u64>, _: &Summary| part.start == offsets.start;
            let (end, time) = match self.stretch_at(&tier, offsets.start, &is_whole).await? {
                Stretch::Summarized { end, summary } => (end, summary.max_timestamp),
                Stretch::Loaded(block) => {
                    let times =
                        block.batches_from(offsets.start).iter().map(RecordBatch::max_timestamp);
                    (block.end, times.max())
                }
            };
            latest = latest.max(time);
            offsets.start = end;
        }
        Ok(latest.filter(|time| *time >= 0))
    }

    /// Returns the page, the object or else the block at an offset if its summary `suffices`, and
    /// downloads the block otherwise.
    async fn stretch_at(
        &self,
        tier: &Tier,
        offset: u64,
        suffices: &(dyn Fn(&Range<u64>, &Summary) -> bool + Sync),
    ) -> Result<Stretch, PartitionReadError> {
        if let Piece::Object(entry) = tier.piece_at(offset) {
            let summarized = |object: &Object| {
                let is_enough = suffices(&object.offsets(), &object.summary)
                    && tier.is_intact(&object.offsets());
                is_enough.then_some(Stretch::Summarized {
                    end: object.name.next,
                    summary: object.summary,
                })
            };
            if let Some(stretch) = summarized(&entry) {
                return Ok(stretch);
            }
            let object = self.object_in(tier, entry, offset).await?;
            if let Some(stretch) = summarized(&object) {
                return Ok(stretch);
            }
            let (_, block) = self.locate(tier, &object, offset).await?;
            if suffices(&block.offsets, &block.summary) {
                return Ok(Stretch::Summarized { end: block.offsets.end, summary: block.summary });
            }
        }
        self.load(tier, offset).await.map(Stretch::Loaded)
    }

    async fn load(&self, tier: &Tier, offset: u64) -> Result<Loaded, PartitionReadError> {
        let entry = match tier.piece_at(offset) {
            Piece::Object(entry) => entry,
            Piece::Discarded { end } => return Ok(Loaded::without_records(offset..end)),
            Piece::Unlisted => {
                return Err(PartitionReadError::Tier(TierReadError::Unlisted { offset }));
            }
        };
        let load = async {
            let object = self.object_in(tier, entry, offset).await?;
            let path = tier.path_of(&object);
            let (index, block) = self.locate(tier, &object, offset).await?;
            let batches = self.remote()?.block(&path, &block).await;
            let batches = batches.map_err(|error| self.report(&path, &block.offsets, &error))?;
            Ok(Loaded { end: block.offsets.end, batches, index, source: Some((path, block)) })
        };
        timeout(RemoteTier::WAIT_MAX, load).await.unwrap_or_else(|_elapsed| {
            let reason = ObjectError::slow().to_string();
            let offsets = entry.offsets();
            Err(PartitionReadError::Tier(TierReadError::Unreadable { offsets, reason }))
        })
    }

    /// Returns the object with an offset, given its entry in the list.
    async fn object_in(
        &self,
        tier: &Tier,
        entry: Object,
        offset: u64,
    ) -> Result<Object, PartitionReadError> {
        if entry.page.is_none() {
            return Ok(entry);
        }
        let path = tier.path_of(&entry);
        let objects = self.remote()?.page(&path, &entry).await;
        let objects = objects.map_err(|error| self.report(&path, &entry.offsets(), &error))?;
        let object = objects.get(objects.partition_point(|it| it.name.next <= offset));
        object.copied().ok_or(PartitionReadError::Tier(TierReadError::Unlisted { offset }))
    }

    /// Returns the index of an object, and the block that contains an offset.
    async fn locate(
        &self,
        tier: &Tier,
        object: &Object,
        offset: u64,
    ) -> Result<(Arc<ObjectIndex>, Block), PartitionReadError> {
        let path = tier.path_of(object);
        let failure = |error| self.report(&path, &object.offsets(), &error);
        let index = self.remote()?.index(&path, object).await.map_err(failure)?;
        let block = index.blocks_from(offset).first().cloned();
        let block = block
            .ok_or_else(|| failure(ObjectError::Damaged("its index ends early".to_owned())))?;
        Ok((index, block))
    }

    pub(super) fn remote(&self) -> Result<&Arc<RemoteTier>, PartitionReadError> {
        self.tier().remote().ok_or(PartitionReadError::Tier(TierReadError::NoLocation))
    }

    /// Returns the error for offsets that cannot be read, and remembers them.
    pub(super) fn report(
        &self,
        path: &str,
        offsets: &Range<u64>,
        error: &ObjectError,
    ) -> PartitionReadError {
        if planted!(MissingAsOutOfRange) && *error == ObjectError::Missing {
            let end = self.group.watermark().high_watermark.get();
            return PartitionReadError::OutOfRange {
                offset: offsets.start,
                start: offsets.end,
                end,
            };
        }
        let reason = format!("{error} ({path})");
        let is_lost = !matches!(error, ObjectError::Unavailable(_));
        if self.tier().add_failure(offsets, &reason, is_lost) {
            let partition = self.group.name();
            tracing::error!(partition, ?offsets, reason, "tiered records cannot be read");
        }
        PartitionReadError::Tier(TierReadError::Unreadable { offsets: offsets.clone(), reason })
    }
}

impl Loaded {
    fn without_records(offsets: Range<u64>) -> Self {
        let span = i32::try_from(offsets.end - offsets.start).unwrap_or(i32::MAX).cast_unsigned();
        let hole = RecordBatch::hole(offsets.start.cast_signed(), span);
        Self {
            end: end_offset(&hole).get(),
            batches: Arc::new(vec![hole]),
            index: Arc::default(),
            source: None,
        }
    }

    /// Returns the batches that end after an offset.
    fn batches_from(&self, offset: u64) -> &[RecordBatch] {
        self.batches.split_at(self.batches.partition_point(|it| end_offset(it).get() <= offset)).1
    }

    fn count(&self, offsets: &Range<u64>, isolation: Isolation) -> u64 {
        let aborted = match isolation {
            Isolation::Committed => AbortedSet::new(&self.index.aborted_in(offsets)),
            Isolation::Uncommitted => AbortedSet::default(),
        };
        let visible =
            self.batches_from(offsets.start).iter().filter(|batch| !aborted.has_batch(batch));
        visible.map(|batch| records_within(batch, offsets)).sum()
    }
}

/// Copies a batch, so that a response does not keep its whole block in memory after the cache has
/// evicted it.
fn detach(batch: &RecordBatch) -> RecordBatch {
    RecordBatch::stored(Bytes::copy_from_slice(batch.bytes()))
        .unwrap_or_else(|_invalid| batch.clone())
}
