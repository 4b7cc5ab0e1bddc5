//! The partitions assigned to a consumer and their fetched pages that have not been consumed yet.
//! This module does no I/O.
//!
//! Invariant: a partition's position is the offset of the next record to return to the application.

use super::batch::{PartitionEvent, Polled};
use super::fetcher::{FetcherEvent, FetcherEventKind, Gap, Page};
use super::record::Record;
use crate::Error;
use protocol::TopicPartition;
use protocol::batch::RecordBatch;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio_util::sync::DropGuard;

/// The maximum decompressed size of a batch.
const DECOMPRESSED_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The read state of all assigned partitions.
#[derive(Debug, Default)]
pub(super) struct FetchBuffer {
    states: BTreeMap<Arc<TopicPartition>, PartitionReadState>,
    /// The partition that returned records most recently. It comes last in the next round-robin
    /// pass.
    last_polled: Option<Arc<TopicPartition>>,
    /// The gaps that have not been reported, at most one per partition.
    gaps: BTreeMap<Arc<TopicPartition>, Gap>,
}

/// Whether a partition's records are returned to the application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PartitionFlowState {
    /// The records are returned.
    Active,
    /// The partition is paused, and its records stay buffered.
    Paused,
}

/// The read state of one partition.
#[derive(Debug)]
pub(super) struct PartitionReadState {
    fetcher_id: u64,
    /// The offset of the next record to return, or `None` until the start offset is resolved.
    position: Option<u64>,
    flow: PartitionFlowState,
    /// Whether the position has changed since the last commit.
    is_dirty: bool,
    /// Decompressed records that have not been returned yet.
    records: VecDeque<Record>,
    /// The batch that `records` came from, while any of them are left.
    current: Option<RecordBatch>,
    page: Option<Page>,
    /// The offset at which reading stops, if any.
    end: Option<u64>,
    /// Whether the fetcher has reached `end`, and that has not been reported yet.
    is_finished: bool,
    error: Option<Error>,
    /// Cancels the partition's fetcher when dropped.
    fetcher_guard: Option<DropGuard>,
}

impl FetchBuffer {
    /// Starts reading a partition, up to `end` if given. Discards any earlier position and buffered
    /// records, but keeps the partition paused if it was.
    pub(super) fn start(
        &mut self,
        partition: Arc<TopicPartition>,
        fetcher_id: u64,
        end: Option<u64>,
        fetcher_guard: Option<DropGuard>,
    ) {
        let flow =
            self.states.get(&partition).map_or(PartitionFlowState::Active, |state| state.flow);
        let state = PartitionReadState {
            fetcher_id,
            position: None,
            flow,
            is_dirty: false,
            records: VecDeque::new(),
            current: None,
            page: None,
            end,
            is_finished: false,
            error: None,
            fetcher_guard,
        };
        self.gaps.remove(&partition);
        self.states.insert(partition, state);
    }

    /// Stops reading a partition and returns its position.
    pub(super) fn stop(&mut self, partition: &TopicPartition) -> Option<u64> {
        self.gaps.remove(partition);
        self.states.remove(partition)?.position
    }

    /// Returns the partitions that the consumer reads.
    pub(super) fn partitions(&self) -> impl Iterator<Item = &Arc<TopicPartition>> {
        self.states.keys()
    }

    /// Returns the position of every partition whose start offset is resolved.
    pub(super) fn positions(&self) -> impl Iterator<Item = (&Arc<TopicPartition>, u64)> {
        self.states.iter().filter_map(|(partition, state)| Some((partition, state.position?)))
    }

    /// Returns the positions that have changed since the last commit.
    pub(super) fn dirty_positions(&self) -> impl Iterator<Item = (&Arc<TopicPartition>, u64)> {
        let dirty = self.states.iter().filter(|(_, state)| state.is_dirty);
        dirty.filter_map(|(partition, state)| Some((partition, state.position?)))
    }

    /// Returns whether any position has changed since the last commit.
    pub(super) fn is_dirty(&self) -> bool {
        self.states.values().any(|state| state.is_dirty)
    }

    /// Marks all positions as committed.
    pub(super) fn mark_committed(&mut self) {
        for state in self.states.values_mut() {
            state.is_dirty = false;
        }
    }

    /// Returns a partition's position.
    pub(super) fn position(&self, partition: &TopicPartition) -> Option<u64> {
        self.states.get(partition)?.position
    }

    /// Returns the offset at which the reading of a partition stops, if it has one.
    pub(super) fn end_offset(&self, at: &TopicPartition) -> Option<u64> {
        self.states.get(at)?.end
    }

    /// Returns each partition with the ID of its current fetcher.
    pub(super) fn fetchers(&self) -> impl Iterator<Item = (&Arc<TopicPartition>, u64)> {
        self.states.iter().map(|(at, reading)| (at, reading.fetcher_id))
    }

    /// Pauses or resumes a partition. Returns `false` if the partition is not assigned.
    pub(super) fn set_flow(
        &mut self,
        partition: &TopicPartition,
        flow: PartitionFlowState,
    ) -> bool {
        let Some(state) = self.states.get_mut(partition) else { return false };
        state.flow = flow;
        true
    }

    /// Applies an event from a fetcher, unless that fetcher has been replaced.
    pub(super) fn apply(&mut self, event: FetcherEvent) {
        let FetcherEvent { partition, fetcher_id, kind } = event;
        let Some(state) =
            self.states.get_mut(&partition).filter(|state| state.fetcher_id == fetcher_id)
        else {
            return;
        };
        match kind {
            FetcherEventKind::StartOffset(offset) => {
                state.position = Some(offset);
                // The start offset is committed even if no record is returned, as in Kafka's
                // consumers. The group's lag is measured from it, and the partition's next owner
                // starts there too.
                state.is_dirty = true;
            }
            FetcherEventKind::Page(page) => {
                // If the fetcher had to reset its offset, the position follows it.
                state.is_dirty |= state.position != Some(page.start_offset);
                state.position = Some(page.start_offset);
                state.page = Some(page);
            }
            FetcherEventKind::Gap(gap) => {
                self.gaps.entry(partition).or_insert(gap);
            }
            FetcherEventKind::Finished => state.is_finished = true,
            FetcherEventKind::Failed(error) => {
                state.error = Some(error);
                state.fetcher_guard = None;
            }
        }
    }

    /// Returns a gap that has not been reported.
    pub(super) fn first_gap(&self) -> Option<(Arc<TopicPartition>, Gap)> {
        self.gaps.first_key_value().map(|(at, gap)| (Arc::clone(at), gap.clone()))
    }

    /// Records that the gap of a partition was reported. A position before it is not committed
    /// again, because that would report it to the next member too.
    pub(super) fn remove_gap(&mut self, at: &TopicPartition) {
        let start = self.gaps.remove(at).and_then(|gap| gap.group_start);
        if let Some(state) = self.states.get_mut(at).filter(|state| state.position < start) {
            state.is_dirty = false;
        }
    }

    /// Returns up to `records_max` records, draining one partition before moving to the next. A
    /// partly consumed batch is continued first if it can fill the request. A partition's error is
    /// returned once, after its buffered records.
    pub(super) fn take(&mut self, records_max: usize) -> Result<Vec<Record>, Error> {
        // Fast path: enough records are already decompressed, so the other partitions need not be
        // scanned.
        if let Some(last_polled) = &self.last_polled
            && let Some(state) = self.states.get_mut(last_polled)
            && state.flow == PartitionFlowState::Active
            && state.records.len() >= records_max
        {
            let mut records = Vec::with_capacity(records_max);
            state.drain_into(&Arc::clone(last_polled), records_max, &mut records)?;
            return Ok(records);
        }
        let mut records = Vec::new();
        for partition in self.poll_order() {
            let Some(state) = self.states.get_mut(&partition) else { continue };
            if state.flow == PartitionFlowState::Paused {
                continue;
            }
            let before = records.len();
            let result = state.drain_into(&partition, records_max, &mut records);
            if records.len() > before {
                self.last_polled = Some(partition);
            }
            match result {
                Ok(()) => {}
                // Defer the error to the next call, so that the records collected so far are not
                // lost.
                Err(error) if records.is_empty() => return Err(error),
                Err(error) => state.error = Some(error),
            }
            if records.len() >= records_max {
                break;
            }
        }
        Ok(records)
    }

    /// Returns the next event of any partition. A page is drained before the next partition gets
    /// its turn.
    pub(super) fn take_event(&mut self) -> Option<Polled> {
        use std::ops::Bound::{Excluded, Unbounded};
        let poll = |(at, reading): (&Arc<TopicPartition>, &mut PartitionReadState)| {
            reading.take_event().map(|event| (Arc::clone(at), event))
        };
        let polled = match &self.last_polled {
            Some(turn) => {
                let current = self.states.get_mut(turn).filter(|reading| reading.page.is_some());
                current.and_then(|reading| poll((turn, reading))).or_else(|| {
                    let later = (Excluded(turn), Unbounded);
                    self.states.range_mut::<Arc<TopicPartition>, _>(later).find_map(poll)
                })
            }
            None => None,
        };
        let (at, event) = polled.or_else(|| self.states.iter_mut().find_map(poll))?;
        self.last_polled = Some(Arc::clone(&at));
        Some((at, event))
    }

    /// Returns all partitions in round-robin order, starting after the one that returned records
    /// last.
    fn poll_order(&self) -> Vec<Arc<TopicPartition>> {
        use std::ops::Bound::{Excluded, Included, Unbounded};
        let Some(last_polled) = &self.last_polled else {
            return self.states.keys().cloned().collect();
        };
        let after = self.states.range::<Arc<TopicPartition>, _>((Excluded(last_polled), Unbounded));
        let before =
            self.states.range::<Arc<TopicPartition>, _>((Unbounded, Included(last_polled)));
        after.chain(before).map(|(partition, _)| Arc::clone(partition)).collect()
    }
}

impl PartitionReadState {
    /// Returns the next batch, or else the reason why the fetcher stopped.
    fn take_event(&mut self) -> Option<PartitionEvent> {
        if self.flow == PartitionFlowState::Paused {
            return None;
        }
        self.records.clear();
        while let Some(batch) = self.current.take().or_else(|| self.next_batch()) {
            let start = self.position.unwrap_or(0);
            let end = self.clamp(u64::try_from(batch.next_offset()).unwrap_or(0));
            if start < end {
                self.position = Some(end);
                self.is_dirty = true;
                return Some(PartitionEvent::Batch { batch, offsets: start..end });
            }
        }
        if std::mem::take(&mut self.is_finished) {
            return Some(PartitionEvent::End);
        }
        self.error.take().map(PartitionEvent::Failed)
    }

    /// Removes the next batch from the page. If there is none, advances the position past the page
    /// and releases it.
    fn next_batch(&mut self) -> Option<RecordBatch> {
        if let Some(page) = &mut self.page {
            if let Some(batch) = page.batches.pop_front() {
                return Some(batch);
            }
            // A page may end with offsets that have no records.
            let next = page.next_offset;
            let position = Some(self.clamp(next));
            self.is_dirty |= self.position != position;
            self.position = position;
            self.page = None;
        }
        if self.is_finished {
            self.position = self.position.max(self.end);
        }
        None
    }

    /// Limits an offset to the end offset.
    fn clamp(&self, offset: u64) -> u64 {
        self.end.map_or(offset, |end| offset.min(end))
    }

    fn drain_into(
        &mut self,
        partition: &Arc<TopicPartition>,
        records_max: usize,
        output: &mut Vec<Record>,
    ) -> Result<(), Error> {
        while output.len() < records_max {
            if let Some(record) = self.records.pop_front() {
                self.position = Some(record.offset + 1);
                self.is_dirty = true;
                output.push(record);
                if self.records.is_empty() {
                    self.current = None;
                }
                continue;
            }
            let Some(batch) = self.next_batch() else {
                return self.error.take().map_or(Ok(()), Err);
            };
            self.records = match (
                decode_records(partition, &batch, self.position.unwrap_or(0)),
                &mut self.page,
            ) {
                (Ok(records), _) => records,
                // Keep the batch for a call that can return the error, so that no later record
                // overtakes the error.
                (Err(_), Some(page)) if !output.is_empty() => {
                    page.batches.push_front(batch);
                    return Ok(());
                }
                (Err(error), _) => return Err(error),
            };
            if let Some(end) = self.end {
                self.records.retain(|record| record.offset < end);
            }
            self.current = (!self.records.is_empty()).then_some(batch);
        }
        Ok(())
    }
}

fn decode_records(
    partition: &Arc<TopicPartition>,
    batch: &RecordBatch,
    start_offset: u64,
) -> Result<VecDeque<Record>, Error> {
    let unreadable = |reason: String| {
        Error::Unreadable(format!(
            "{partition}, the batch at offset {}: {reason}",
            batch.base_offset()
        ))
    };
    let decoded =
        batch.decode(DECOMPRESSED_BYTES_MAX).map_err(|error| unreadable(error.to_string()))?;
    let start_offset = i64::try_from(start_offset).unwrap_or(i64::MAX);
    let mut records = VecDeque::new();
    for record in decoded.iter_from(start_offset) {
        let record = record.map_err(|error| unreadable(error.to_string()))?;
        let record = Record::from_record_ref(partition, &record);
        records.push_back(record.ok_or_else(|| unreadable("a negative offset".to_owned()))?);
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;
    use protocol::batch::{BatchBuilder, Compression, stamped_prefix};
    use protocol::{PartitionId, TopicName};
    use tokio::sync::Semaphore;

    fn topic_partition(partition: u32) -> Arc<TopicPartition> {
        Arc::new(TopicPartition::new(TopicName::new("t").unwrap(), PartitionId(partition)))
    }

    fn batch(base_offset: u64, count: u64) -> RecordBatch {
        let mut builder = BatchBuilder::new();
        for offset in base_offset..base_offset + count {
            builder.push(0, None, Some(offset.to_string().as_bytes()), []);
        }
        let built = builder.finish(Compression::Lz4).into_bytes();
        let mut bytes = BytesMut::from(&built[..]);
        let base_offset = i64::try_from(base_offset).unwrap();
        bytes[..16].copy_from_slice(&stamped_prefix(&built, base_offset, 1));
        RecordBatch::stored(bytes.freeze()).unwrap()
    }

    fn page(start_offset: u64, batches: Vec<RecordBatch>, next_offset: u64) -> FetcherEventKind {
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        FetcherEventKind::Page(Page {
            start_offset,
            batches: batches.into(),
            next_offset,
            _permit: permit,
        })
    }

    struct Reader(FetchBuffer);

    impl Reader {
        fn new(partitions: u32) -> Self {
            let mut fetch_buffer = FetchBuffer::default();
            for partition in 0..partitions {
                fetch_buffer.start(topic_partition(partition), 0, None, None);
            }
            Self(fetch_buffer)
        }

        fn apply(&mut self, partition: u32, fetcher_id: u64, kind: FetcherEventKind) {
            self.0.apply(FetcherEvent { partition: topic_partition(partition), fetcher_id, kind });
        }

        fn take(&mut self, records_max: usize) -> Vec<(u32, u64)> {
            let records = self.0.take(records_max).unwrap();
            records.iter().map(|record| (record.at.partition.0, record.offset)).collect()
        }
    }

    #[test]
    fn position_advances_per_record_and_skips_offset_gaps() {
        let mut reader = Reader::new(1);
        assert_eq!(reader.0.position(&topic_partition(0)), None);
        reader.apply(0, 0, FetcherEventKind::StartOffset(3));
        assert_eq!(reader.0.position(&topic_partition(0)), Some(3));
        assert_eq!(reader.0.dirty_positions().count(), 1, "the start offset is committed too");
        reader.apply(0, 0, page(3, vec![batch(2, 3), batch(5, 2)], 9));
        assert_eq!(reader.take(3), [(0, 3), (0, 4), (0, 5)]);
        assert_eq!(reader.0.position(&topic_partition(0)), Some(6));
        assert_eq!(reader.take(3), [(0, 6)]);
        assert_eq!(reader.0.position(&topic_partition(0)), Some(9));
    }

    #[test]
    fn partitions_are_polled_round_robin() {
        let mut reader = Reader::new(3);
        for partition in 0..3 {
            reader.apply(partition, 0, page(0, vec![batch(0, 4)], 4));
        }
        assert_eq!(reader.take(2), [(0, 0), (0, 1)]);
        assert_eq!(reader.take(2), [(0, 2), (0, 3)], "a partly consumed batch is continued");
        assert_eq!(reader.take(3), [(1, 0), (1, 1), (1, 2)]);
        assert_eq!(reader.take(5), [(2, 0), (2, 1), (2, 2), (2, 3), (1, 3)]);
    }

    #[test]
    fn paused_partition_keeps_its_buffered_records() {
        let mut reader = Reader::new(2);
        for partition in 0..2 {
            reader.apply(partition, 0, page(0, vec![batch(0, 1)], 1));
        }
        assert!(reader.0.set_flow(&topic_partition(0), PartitionFlowState::Paused));
        assert_eq!(reader.take(9), [(1, 0)]);
        assert!(reader.0.set_flow(&topic_partition(0), PartitionFlowState::Active));
        assert_eq!(reader.take(9), [(0, 0)]);
        assert!(!reader.0.set_flow(&topic_partition(7), PartitionFlowState::Paused));
    }

    #[test]
    fn stale_fetch_results_are_ignored_after_a_seek() {
        let mut reader = Reader::new(1);
        reader.0.start(topic_partition(0), 1, None, None);
        reader.apply(0, 0, page(0, vec![batch(0, 1)], 1));
        assert_eq!(reader.take(9), []);
        reader.apply(0, 1, page(5, vec![batch(5, 1)], 6));
        assert_eq!(reader.take(9), [(0, 5)]);
    }

    #[test]
    fn an_undecodable_batch_is_reported_before_later_records() {
        let mut damaged = batch(2, 2).into_bytes().to_vec();
        // The compressed records start after the batch header of 61 bytes.
        damaged[61..].fill(0xff);
        let damaged = RecordBatch::stored(damaged.into()).unwrap();
        let mut reader = Reader::new(1);
        reader.apply(0, 0, page(0, vec![batch(0, 2), damaged, batch(4, 1)], 5));
        assert_eq!(reader.take(9), [(0, 0), (0, 1)]);
        assert!(matches!(reader.0.take(9), Err(Error::Unreadable(_))));
        assert_eq!(reader.take(9), [(0, 4)]);
    }

    #[test]
    fn error_is_returned_once_after_buffered_records() {
        let mut reader = Reader::new(1);
        reader.apply(0, 0, page(0, vec![batch(0, 2)], 2));
        reader.apply(0, 0, FetcherEventKind::Failed(Error::Closed));
        assert_eq!(reader.take(9), [(0, 0), (0, 1)]);
        assert_eq!(reader.0.take(9), Err(Error::Closed));
        assert_eq!(reader.take(9), []);
    }
}
